//! Decides which actors a replica set needs; the supervisor starts and ends them.

use headwater_model::Phase;

/// The actors that a replica set can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ActorKind {
    /// Builds the head from the initial sync.
    Sync,
    /// Applies the oplog to the head; writes images on request.
    OplogApply,
    /// Takes snapshots that are due or requested.
    Snapshot,
    /// Removes what nothing refers to any more.
    Groom,
    /// Carries out restores.
    Restore,
    /// Removes expired snapshots and oplog.
    Retention,
    /// Verifies stored data.
    Check,
}

/// The actors for a phase. Restores, retention, grooms and checks run in every phase, because old snapshots can still
/// be restored during a resync.
pub fn wanted(phase: Phase, active: bool) -> Vec<ActorKind> {
    use ActorKind::{Check, Groom, OplogApply, Restore, Retention, Snapshot, Sync};
    match phase {
        _ if !active => vec![Groom, Restore, Retention, Check],
        Phase::Starting => vec![Groom, Restore, Retention, Check],
        Phase::Transferring | Phase::Building | Phase::ApplyingOplog | Phase::FetchingMissing | Phase::Validating => {
            vec![Sync, Groom, Restore, Retention, Check]
        }
        Phase::Complete => vec![OplogApply, Snapshot, Groom, Restore, Retention, Check],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_is_never_worked_on_by_two_children() {
        for phase in Phase::ALL {
            for active in [true, false] {
                let kinds = wanted(phase, active);
                let owners = kinds
                    .iter()
                    .filter(|k| matches!(k, ActorKind::Sync | ActorKind::OplogApply))
                    .count();
                assert!(owners <= 1, "{phase:?}");
                assert!(
                    kinds.contains(&ActorKind::Restore),
                    "{phase:?}: restores must always work"
                );
            }
        }
    }
}
