//! Plans which oplog between a hold and the point-in-time window is deleted, in the primary store and in copies.

use headwater_cluster::{State, sharding};
use headwater_model::{Optime, ReplicaSetId, Ts};
use headwater_store::oplog_store::OplogStore;

/// A member of a sharded cluster keeps so many seconds of oplog behind the last offered point in time before a gap: a restore
/// reads there how prepared transactions ended. They end within seconds, unless their coordinator's shard is down.
const DECIDED_WITHIN_S: u32 = 3600;

/// Oplog between a hold and the point-in-time window that is given up.
pub struct Gap {
    /// The last position that stays restorable.
    pub after: Optime,
    /// The last entry that stays stored.
    pub deleted_after: Optime,
    /// The last entry that is deleted.
    pub until: Optime,
}

/// The whole segments of these stretches that can be deleted.
pub fn gaps(state: &State, set: &ReplicaSetId, oplog: &OplogStore, unneeded: &[(Optime, Optime)]) -> Vec<Gap> {
    let is_member = sharding::member_of(state, set).is_some();
    let within =
        |(after, until): &(Optime, Optime)| gap(*after, is_member, |from| oplog.removable_between(from, *until));
    unneeded.iter().filter_map(within).collect()
}

/// The gap after the position `held`. `removable_from` gives the range of the whole segments after a position.
fn gap(held: Optime, is_member: bool, removable_from: impl Fn(Optime) -> Option<(Optime, Optime)>) -> Option<Gap> {
    let (after, _) = removable_from(held)?;
    let decided = Optime::new(
        Ts::new(after.ts.seconds().saturating_add(DECIDED_WITHIN_S), 0),
        after.term,
    );
    let (deleted_after, until) = removable_from(if is_member { decided } else { after })?;
    Some(Gap {
        after,
        deleted_after,
        until,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_keeps_the_entries_that_decide_transactions_before_a_gap() {
        let at = |minute: u32| Optime::new(Ts::new(minute * 60, 1), 1);
        let planned = |is_member, starts: &[u32]| {
            let removable = |from| Some((starts.iter().copied().map(at).find(|start| *start >= from)?, at(500)));
            gap(at(5), is_member, removable).map(|gap| [gap.after, gap.deleted_after, gap.until])
        };
        assert_eq!(planned(false, &[0, 10, 68, 80]), Some([10, 10, 500].map(at)));
        assert_eq!(planned(true, &[0, 10, 68, 80]), Some([10, 80, 500].map(at)));
        assert_eq!(planned(true, &[0, 10, 68]), None, "the next round deletes nothing more");
    }
}
