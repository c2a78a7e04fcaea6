//! Which phase may follow which.
//!
//! ```text
//! starting → transferring → building → applying oplog → fetching missing ⇄ validating → complete
//!                                            └───────────────────────────────↑
//! ```
//! No step leads back to the transfer or the build: both end with something durable, the sync slices and a recovery
//! image. (A command that was sent twice may arrive long after its phase has ended, and must not undo anything.)
//!
//! A new incarnation begins at `starting` from any phase, by a command of its own; there is no other way out of
//! `complete`. That phase requires a published recovery image, since the sync slices are removed then.

use headwater_model::Phase;

/// Whether `to` may follow `from`. To stay is always legal, because a command may come twice.
pub fn is_legal(from: Phase, to: Phase) -> bool {
    use Phase::*;
    let successors: &[Phase] = match from {
        Starting => &[Transferring],
        Transferring => &[Building],
        Building => &[ApplyingOplog],
        ApplyingOplog => &[FetchingMissing, Validating],
        FetchingMissing => &[Validating],
        // Validation compacts everything, which may show missing documents that no compaction before it has met.
        Validating => &[Complete, FetchingMissing],
        Complete => &[],
    };
    from == to || successors.contains(&to)
}

/// Whether `to` ended before `now` and is not entered again: a request for it comes from a late command, and changes
/// nothing. This is so only for phases that agents end; late requests of the head's owner are refused.
pub fn is_stale_transition(now: Phase, to: Phase) -> bool {
    to < now && matches!(to, Phase::Transferring | Phase::Building)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pair_of_phases_is_decided_as_drawn() {
        // Rows: from; columns: to; both in the order of Phase::ALL.
        let table = [
            "yy.....", // starting
            ".yy....", // transferring
            "..yy...", // building
            "...yyy.", // applying oplog
            "....yy.", // fetching missing
            "....yyy", // validating
            "......y", // complete
        ];
        for (from, row) in Phase::ALL.into_iter().zip(table) {
            for (to, cell) in Phase::ALL.into_iter().zip(row.chars()) {
                assert_eq!(is_legal(from, to), cell == 'y', "{} to {}", from.text(), to.text());
            }
        }
    }
}
