//! Compares the backup with its source, and repairs it. The head knows what the oplog says; the source may differ all the
//! same, after a fault of a server, of a member that ran alone, or of this program.
//!
//! A comparison looks at all [`definitions`], and then at [`ranges`] of [`documents`], collection after collection in the
//! order of their UUIDs. Each comparison continues where the last one ended, until everything was compared: that is a
//! cycle. If the head has lost blocks, [`healing`] comes first.

mod comparer;
mod definitions;
mod documents;
pub(super) mod entering;
pub(super) mod healing;
mod ranges;
pub(super) mod sides;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::replica_set::live_status::AgentReport;
use headwater_cluster::integrity::{CheckProgress, Comparison, DamageKind};
use headwater_cluster::scrub;
use headwater_daemon_context::work::WorkError;
use headwater_head::{Collection, Head, HeadError};
use headwater_model::{CollectionUuid, Phase};
use tokio::time::Instant;

use super::damage::clear_damage;
use super::run::Run;
use comparer::{Comparer, Mode};
use ranges::{Ranges, has_views};
use sides::{Reach, Sides};

/// How long ranges are read at one position of the head. If the source can only show its present state, more documents seem to
/// differ as the position gets older. But each new position costs a copy of the memtable's index.
const POSITION_MAX_AGE: Duration = Duration::from_secs(5);
/// After so many failures without progress the comparison ends with the last reason.
const FAILURES_MAX: u32 = 4;
/// The pause after each failure. Together the pauses outlast an election at the source, which takes up to 12 s.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);
/// Days in which the daily comparisons read everything once, as the daily scrubs do.
const CYCLE_DAYS: u64 = 7;
/// A daily comparison reads at least this much, so that small backups are compared every day.
const DAILY_BYTES: u64 = 1 << 30;

impl Run {
    /// Compares with the source: everything if `full` is set, otherwise a part, where the last comparison ended.
    pub async fn compare(&mut self, full: bool, dry_run: bool) -> Result<(), WorkError> {
        if self.progress.comparison.is_none() {
            let state = self.set.state()?;
            let last = state.integrity_of(&self.set.id).and_then(scrub::last_comparison);
            self.progress.comparison = Some(start(last, full, self.set.ctx.host.clock.now_ms()));
        }

        let mut failures = 0;
        loop {
            let before = self.progress.comparison.clone();
            let reason = match self.continue_comparison(full, dry_run).await {
                Err(WorkError::Retry(reason)) => reason,
                ended => return ended,
            };

            failures = if self.progress.comparison == before {
                failures + 1
            } else {
                1
            };
            if failures >= FAILURES_MAX {
                return Err(WorkError::Blocked(format!("the source cannot be compared: {reason}")));
            }
            tracing::info!("the comparison with the source is interrupted, and continues: {reason}");
            tokio::time::sleep(FAILURE_PAUSE).await;
        }
    }

    /// One attempt, from the last saved position until the cycle is complete or the budget of bytes is used up.
    async fn continue_comparison(&mut self, full: bool, dry_run: bool) -> Result<(), WorkError> {
        if self.set.record()?.1.phase != Phase::Complete {
            return Err(WorkError::Blocked(
                "the initial sync is not complete; compare after it".to_owned(),
            ));
        }
        if !dry_run && healing::may_help(&*self.set.state()?, &self.set.id) {
            self.heal().await?;
        }

        let mode = if dry_run { Mode::Report } else { Mode::Repair };
        let mut comparer = Comparer::new(Sides::open(&self.set, &self.reach).await?, self.progress.clone(), mode);
        let total = comparer.sides.read_head(|head, _| stored_bytes(head)).await?;
        let budget = if full {
            u64::MAX
        } else {
            (total / CYCLE_DAYS).max(DAILY_BYTES)
        };
        comparer.progress.counts.bytes_total = total.min(budget);

        if !comparer.position.has_definitions {
            comparer.compare_definitions().await?;
            comparer.position.has_definitions = true;
            self.save(&comparer).await?;
        }

        let mut is_complete = false;
        while !is_complete && comparer.progress.counts.bytes < budget {
            let position = comparer.position.clone();
            let report = self.set.live_status.last_report();
            let ranges = comparer
                .sides
                .read_head(move |head, _| open(head, position, &report))
                .await??;
            is_complete = match ranges {
                Some(ranges) => self.compare_ranges(&mut comparer, ranges).await?,
                None => true,
            };
        }
        comparer.repair().await?;

        if is_complete {
            // Earlier differences may have disappeared by themselves, with their documents or collections.
            let recorded = recorded_differences(&self.set)?;
            if !comparer.position.has_differences {
                for object in &recorded {
                    clear_damage(&self.set, object).await?;
                }
            }
            if full && !comparer.position.has_differences {
                // The warning about changes without a document advises a full comparison, so a clean one ends it.
                self.set.live_status.clear_missing(comparer.position.begun_ms);
            }
            comparer.position = end_of_cycle(&comparer.position);
        }
        self.save(&comparer).await
    }

    /// Compares ranges of one collection until their position of the head is too old. Returns whether no collection can follow.
    async fn compare_ranges(&mut self, comparer: &mut Comparer, mut ranges: Ranges) -> Result<bool, WorkError> {
        let opened = Instant::now();
        loop {
            let range = ranges.next().await?;
            comparer.compare_range(&ranges, &range).await?;

            // A range without an upper bound ends its collection. The next UUID need not exist: `open` takes the first from
            // there.
            comparer.position.collection = match range.bounds.to {
                Some(_) => Some(ranges.collection.uuid),
                None => next_uuid(ranges.collection.uuid),
            };
            comparer.position.from = range.bounds.to;
            self.save(comparer).await?;
            if comparer.position.from.is_none() || opened.elapsed() >= POSITION_MAX_AGE {
                return Ok(comparer.position.collection.is_none());
            }
        }
    }

    /// Takes over the progress of the comparer, unless corrections are pending: a new attempt must find those again.
    async fn save(&mut self, comparer: &Comparer) -> Result<(), WorkError> {
        if let Some(progress) = comparer.durable_progress() {
            self.progress = progress;
        }
        self.report_progress().await
    }
}

/// Where a comparison begins: a full one begins a cycle, and a part continues the last one's.
fn start(last: Option<&Comparison>, full: bool, now_ms: i64) -> Comparison {
    match last {
        Some(last) if !full && last.collection.is_some() => Comparison {
            documents: 0,
            copied_bytes: 0,
            has_definitions: false,
            ..last.clone()
        },
        _ => Comparison {
            begun_ms: now_ms,
            complete_ms: last.and_then(|last| last.complete_ms),
            ..Comparison::default()
        },
    }
}

/// The position after a cycle. If no range was left out, everything has been compared since the cycle began.
fn end_of_cycle(position: &Comparison) -> Comparison {
    Comparison {
        collection: None,
        from: None,
        complete_ms: if position.has_gaps {
            position.complete_ms
        } else {
            Some(position.begun_ms)
        },
        ..position.clone()
    }
}

fn stored_bytes(head: &Head) -> u64 {
    let layers = head.collections().flat_map(Collection::layers);
    layers.map(|layer| layer.root.bytes).sum()
}

/// The smallest UUID after this one.
fn next_uuid(uuid: CollectionUuid) -> Option<CollectionUuid> {
    let next = u128::from_be_bytes(uuid.0).checked_add(1)?;
    Some(CollectionUuid(next.to_be_bytes()))
}

/// Whether both sides can read a collection for a comparison.
fn is_readable(collection: &Collection) -> bool {
    let name = collection.namespace();
    !collection.is_partial() && name.is_backed_up() && !name.is_private_to_servers()
}

/// Opens the first collection at or after a position; `None` if there is none. Views are compared with the definitions.
fn open(head: &Head, position: Comparison, report: &AgentReport) -> Result<Option<Ranges>, HeadError> {
    let mut left = head
        .collections()
        .filter(|collection| Some(collection.uuid()) >= position.collection)
        .filter(|collection| !report.is_unreadable(collection.namespace()));
    let Some(next) = left.find(|collection| is_readable(collection) && !has_views(collection)) else {
        return Ok(None);
    };
    let from = if position.collection == Some(next.uuid()) {
        position.from
    } else {
        None
    };
    Ranges::open(head, next, from).map(Some)
}

/// The names under which differences are recorded as damage.
fn recorded_differences(set: &ReplicaSetContext) -> Result<BTreeSet<String>, WorkError> {
    let state = set.state()?;
    let damage = state.integrity_of(&set.id).into_iter().flat_map(|known| &known.damage);
    let damage = damage.filter(|(_, damage)| damage.kind == DamageKind::Source);
    Ok(damage.map(|(object, _)| object.clone()).collect())
}

/// Compares the definitions and records what differs, without a repair. Returns whether any of it was not known.
pub(super) async fn record_definitions(set: &Arc<ReplicaSetContext>, reach: &Reach) -> Result<bool, WorkError> {
    let known = recorded_differences(set)?;
    let mut comparer = Comparer::new(Sides::open(set, reach).await?, CheckProgress::default(), Mode::Report);
    comparer.compare_definitions().await?;
    Ok(!recorded_differences(set)?.is_subset(&known))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cycle_is_complete_as_of_its_begin_unless_it_left_documents_out() {
        let part = Comparison {
            collection: Some(CollectionUuid([5; 16])),
            documents: 9,
            ..start(None, false, 100)
        };
        let next = start(Some(&part), false, 200);
        assert_eq!(
            (next.collection, next.documents, next.begun_ms),
            (part.collection, 0, 100)
        );
        assert_eq!(start(Some(&part), true, 200).collection, None);
        let mut again = start(Some(&end_of_cycle(&next)), false, 300);
        assert_eq!((again.begun_ms, again.complete_ms), (300, Some(100)));
        again.has_gaps = true;
        assert_eq!(end_of_cycle(&again).complete_ms, Some(100));
    }
}
