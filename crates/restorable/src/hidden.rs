//! The instants of a sharded cluster that its timeline does not offer, although every member has them.
//!
//! An instant inside a rename or a drop needs the oplog of all members since that operation began. If the backup of a member begins
//! in the middle of it, after a resync or a gap, the cluster is restorable again when the operation has ended.
//!
//! For example, a rename runs from 10 to 14, and the backup of one shard begins at 12. Then 12 and 13 are hidden, and the
//! timeline *resumes* at 14.
//!
//! The old and the new range of a member meet if it is idle during a resync, and an operation then ends only in the new one. So
//! each begin hides no more than the ranges that contain it, and the begin of the new range hides the rest.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_model::Ts;
use headwater_oplog::key::DocumentKey;
use headwater_point_in_time::routing::history::{Change, Step, Watched};
use headwater_point_in_time::routing::operations::Operation;
use headwater_protocol::admin::{At, Range, TimelineRange};
use headwater_protocol::error::{RequestError, RequestErrorKind};

use super::history::steps;
use super::materialize::definitions_at;
use super::plan::plan_at;
use super::shared::intersect;

/// How long after the begin of a backup a running rename or drop is expected to take its next step, in seconds. A transaction
/// that blocks it lasts a minute at most.
const OPERATION_SHOWS_WITHIN_S: u32 = 90;

/// Removes the instants that the header describes from the ranges of a `whole` cluster. `members` has each restorable range of
/// each member, with that member's backup.
pub async fn remove_unresolvable(
    whole: Vec<Range>,
    config: &ReplicaSetContext,
    members: &[(&TimelineRange, Arc<ReplicaSetContext>)],
) -> Result<Vec<Range>, RequestError> {
    let state = config.ctx.control.state();
    // A checkpoint has waited for all operations, unless it says otherwise.
    let snapshots = state.snapshots_of(&config.id).map(|(_, snapshot)| snapshot);
    let clean_checkpoints: BTreeSet<Ts> = snapshots
        .filter(|snapshot| snapshot.possibly_inconsistent.is_none())
        .filter_map(|snapshot| snapshot.checkpoint)
        .collect();

    let mut offered = whole.clone();
    let begins: BTreeSet<Ts> = members.iter().map(|(member, _)| member.range.from.into()).collect();
    for begin in begins.difference(&clean_checkpoints).copied() {
        let contains_begin = |range: &Range| Ts::from(range.from) <= begin && begin <= Ts::from(range.to);
        let Some(until) = whole
            .iter()
            .find(|range| contains_begin(range))
            .map(|range| Ts::from(range.to))
        else {
            continue;
        };

        let key = (config.repository.replica_set().clone(), begin);
        let resumes = match config.ctx.eras.resumption(&key) {
            Some(cached) => cached,
            None => {
                let (resumes, is_final) = resumption(members, begin, until).await?;
                if is_final && resumes <= until {
                    config.ctx.eras.keep_resumption(key, resumes);
                }
                resumes
            }
        };

        if resumes > begin {
            let range = |from: Ts, to: Ts| Range {
                from: from.into(),
                to: to.into(),
            };
            let outside = [range(Ts::ZERO, Ts(begin.0.saturating_sub(1))), range(resumes, Ts::MAX)];
            offered = intersect(&offered, &outside);
        }
    }
    Ok(offered)
}

/// The first instant that the operations in progress at `begin` do not hide, and whether that result may be cached.
async fn resumption(
    members: &[(&TimelineRange, Arc<ReplicaSetContext>)],
    begin: Ts,
    until: Ts,
) -> Result<(Ts, bool), RequestError> {
    let mut resumes = begin;
    let mut is_final = until >= horizon(begin);
    for (member, set) in continuing_from(members, begin) {
        let last = until.min(member.range.to.into());
        match operations_end(set, begin, last).await {
            Ok(end) => resumes = resumes.max(end.min(Ts(last.0 + 1))),
            Err(error) if error.kind == RequestErrorKind::Unavailable => return Err(error),
            // Damage or an expired image must not fail the timeline: a restore reports the damage, and the range of an
            // expired image disappears. The result lacks this member, so it is not cached.
            Err(_) => is_final = false,
        }
    }
    Ok((resumes, is_final))
}

/// For each member, the range that contains `begin` and reaches furthest. Pure.
fn continuing_from<'a, 'r, T>(members: &'a [(&'r TimelineRange, T)], begin: Ts) -> Vec<&'a (&'r TimelineRange, T)> {
    let contains_begin = |range: Range| Ts::from(range.from) <= begin && begin <= Ts::from(range.to);
    let mut containing: Vec<_> = members
        .iter()
        .filter(|(member, _)| contains_begin(member.range))
        .collect();
    containing.sort_by_key(|(member, _)| (&member.replica_set, Reverse(Ts::from(member.range.to))));
    containing.dedup_by(|(one, _), (other, _)| one.replica_set == other.replica_set);
    containing
}

/// The position by which an operation that is in progress at `begin` is expected to show in the oplog.
fn horizon(begin: Ts) -> Ts {
    Ts::new(begin.seconds().saturating_add(OPERATION_SHOWS_WITHIN_S), 0)
}

/// When the operations end that a member coordinates at `begin`: `begin` itself if there are none, and [`Ts::MAX`] if one has not
/// ended by `until`.
async fn operations_end(set: &ReplicaSetContext, begin: Ts, until: Ts) -> Result<Ts, RequestError> {
    let plan = plan_at(set, &At::Position(begin.into())).await?;
    let operations = Operation::needing_history(&definitions_at(set, &plan).await?).await?;
    let running_keys = || operations.iter().map(|operation| operation.key.clone());

    // Read the oplog up to the horizon first, and the rest only if an operation still runs there.
    let near = until.min(horizon(begin));
    match end_of(running_keys(), &steps(set, &plan.base, near).await?, begin) {
        Ts::MAX if near < until => Ok(end_of(running_keys(), &steps(set, &plan.base, until).await?, begin)),
        end => Ok(end),
    }
}

/// Computes [`operations_end`] from the steps of the member. A backup may not be allowed to read the list of operations, so one
/// that began before the initial sync shows only by a later step. Pure.
fn end_of(known: impl Iterator<Item = DocumentKey>, steps: &[Step], begin: Ts) -> Ts {
    // The end of each operation: `Ts::MAX` while it runs, and `None` if it began later or needs no history.
    let mut ends: BTreeMap<DocumentKey, Option<Ts>> = known.map(|key| (key, Some(Ts::MAX))).collect();
    for step in steps
        .iter()
        .filter(|step| step.at > begin && step.watched() == Some(Watched::Operations))
    {
        let (Change::Inserted(_, key) | Change::Updated(_, key) | Change::Deleted(_, key)) = &step.change else {
            continue;
        };
        let end = ends.entry(key.clone()).or_insert_with(|| {
            let was_running = !matches!(step.change, Change::Inserted(..));
            (was_running && Operation::of_key(key).is_none_or(|operation| operation.needs_history())).then_some(Ts::MAX)
        });
        if *end == Some(Ts::MAX) && matches!(step.change, Change::Deleted(..)) {
            *end = Some(step.at);
        }
    }
    ends.into_values().flatten().max().unwrap_or(begin)
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;
    use headwater_model::Incarnation;

    use super::*;

    #[test]
    fn of_two_ranges_that_meet_at_the_begin_only_the_later_one_is_read() {
        let range = |set: &str, incarnation, from, to| TimelineRange {
            replica_set: set.parse().unwrap(),
            incarnation: Incarnation(incarnation),
            range: Range {
                from: Ts(from).into(),
                to: Ts(to).into(),
            },
            damaged: false,
        };
        let ranges = [
            range("shop/sh0", 1, 1, 10),
            range("shop/sh1", 1, 1, 7),
            range("shop/sh0", 2, 10, 30),
            range("shop/sh1", 2, 9, 30),
        ];
        let members: Vec<_> = ranges.iter().zip(0..).collect();
        let read = |begin| -> Vec<i32> {
            let continuing = continuing_from(&members, Ts(begin));
            continuing.iter().map(|(_, index)| *index).collect()
        };

        assert_eq!(read(10), [2, 3]);
        assert_eq!(read(9), [0, 3]);
    }

    #[test]
    fn only_operations_that_ran_at_the_begin_and_need_a_history_count() {
        let key = |kind: &str| {
            let document = rawdoc! { "_id": { "namespace": "d.c", "operationType": kind } };
            DocumentKey::of_document(document.as_bytes()).unwrap()
        };
        type Made = fn(Watched, DocumentKey) -> Change;
        let (inserted, updated, deleted): (Made, Made, Made) = (Change::Inserted, Change::Updated, Change::Deleted);
        let (drop, resharding) = ("dropCollection_V2", "reshardCollection");
        for (known, steps, end) in [
            (None, vec![], Ts(10)),
            (Some(drop), vec![], Ts::MAX),
            (
                Some(drop),
                vec![(12, deleted, drop), (13, inserted, drop), (14, deleted, drop)],
                Ts(12),
            ),
            (None, vec![(11, updated, drop)], Ts::MAX),
            (None, vec![(11, updated, drop), (15, deleted, drop)], Ts(15)),
            (
                None,
                vec![(9, deleted, drop), (11, inserted, drop), (15, deleted, drop)],
                Ts(10),
            ),
            (None, vec![(15, deleted, resharding)], Ts(10)),
        ] {
            let step = |(at, change, kind): &(u64, Made, &str)| Step {
                at: Ts(*at),
                change: change(Watched::Operations, key(kind)),
            };
            let steps: Vec<Step> = steps.iter().map(step).collect();
            assert_eq!(end_of(known.map(key).into_iter(), &steps, Ts(10)), end, "{steps:?}");
        }
    }
}
