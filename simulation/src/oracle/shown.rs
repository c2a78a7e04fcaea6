//! Checks that a backup that is shown as protected is up to date, and has a store that answers.

use std::collections::BTreeMap;

use headwater_model::{BackupState, ReplicaSetId, Ts};
use headwater_protocol::admin::Status;

use crate::mongo::Shared;
use crate::mongo::set;

/// The maximum age of a status.
const WITHIN_MS: u64 = 10_000;
/// Tolerated difference of the lag: an election at the source, and differing clocks of shards, hide some seconds of it.
const TOLERANCE_S: u32 = 10;
/// The lag from which on a backup counts as behind.
const BEHIND_S: u32 = 300;
/// A store that hangs must show within this time.
const HANG_SHOWS_MS: u64 = 60_000;

/// A backup that is shown as better than it is.
#[derive(Clone, Debug, thiserror::Error)]
pub enum OverstatedStatus {
    /// Its lag is greater.
    #[error("shown as protected means protected: {set} shows a lag of {shown_s} s, and is {lag_s} s behind its source")]
    Lag {
        /// The replica set.
        set: ReplicaSetId,
        /// The lag that is shown.
        shown_s: u64,
        /// The true lag.
        lag_s: u32,
    },
    /// Its store hangs.
    #[error("shown as protected means protected: the store of {0} has not answered for a minute")]
    Store(ReplicaSetId),
}

/// The newest entries of the source's replica sets, by name, at each moment at which a status has arrived.
#[derive(Debug, Default)]
pub struct Shown(Vec<(u64, BTreeMap<String, Ts>)>);

impl Shown {
    /// Judges a status that was asked for when the store had hung for so long.
    pub fn hanging(hung_ms: u64, status: &Status) -> Result<(), OverstatedStatus> {
        let protected = status
            .replica_sets
            .iter()
            .find(|set| set.state == Some(BackupState::Protected));
        match protected.filter(|_| hung_ms >= HANG_SHOWS_MS) {
            Some(set) => Err(OverstatedStatus::Store(set.name.clone())),
            None => Ok(()),
        }
    }

    /// Judges the status that a daemon was asked for at `asked_ms`, and that arrived at `now_ms`.
    pub fn status(
        &mut self,
        (asked_ms, now_ms): (u64, u64),
        source: &[Shared],
        status: &Status,
    ) -> Result<(), OverstatedStatus> {
        let newest = source.iter().map(|of| {
            let of = set::lock(of);
            (of.name.clone(), of.oplog.position(of.oplog.count()).ts)
        });
        self.0.push((now_ms, newest.collect()));
        let until_ms = asked_ms.saturating_sub(WITHIN_MS);
        let Some((then_ms, then)) = self.0.iter().rfind(|(at, _)| *at <= until_ms) else {
            return Ok(());
        };

        for shown in &status.replica_sets {
            let is_protected = shown.state == Some(BackupState::Protected);
            // A daemon that has just started does not know the lag yet, and shows none.
            let (Some(tip), Some(shown_s), Some(newest)) = (shown.tip, shown.lag_seconds, then.get(shown.name.set()))
            else {
                continue;
            };
            let by_source_s = newest.seconds().saturating_sub(tip.t);
            // The source's clock may have jumped between the two entries. No lag is longer than the time that has really passed.
            let passed_ms = then_ms.saturating_sub(self.last_level_ms(shown.name.set(), tip.into()));
            let passed_s = u32::try_from(passed_ms / 1000).unwrap_or(u32::MAX);
            let lag_s = by_source_s.min(passed_s).saturating_sub(TOLERANCE_S);
            if is_protected && (u64::from(lag_s) > shown_s || lag_s > BEHIND_S) {
                return Err(OverstatedStatus::Lag {
                    set: shown.name.clone(),
                    shown_s,
                    lag_s: lag_s + TOLERANCE_S,
                });
            }
        }
        Ok(())
    }

    /// The last known moment at which a replica set of the source had nothing after `tip`.
    fn last_level_ms(&self, set: &str, tip: Ts) -> u64 {
        let is_level = |newest: &BTreeMap<String, Ts>| newest.get(set).is_some_and(|newest| *newest <= tip);
        let last = self.0.iter().rfind(|(_, newest)| is_level(newest));
        last.map_or(0, |(at_ms, _)| *at_ms)
    }
}
