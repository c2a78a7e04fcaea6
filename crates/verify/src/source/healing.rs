//! Reads the ranges that the head has lost from the source again.
//!
//! The comparison takes the lost subtrees for empty, so it copies their documents. When every lost document of a collection is
//! settled, its subtrees are removed, at the same position at which the copies take effect. Until then they stay, and no image
//! lacks a document without showing it.
//!
//! Documents that have not changed give the same blocks again, which makes every snapshot whole. Otherwise earlier snapshots
//! keep the hole.

use std::collections::BTreeSet;

use headwater_backup::replica_set::lost_blocks;
use headwater_backup::tasks::snapshot;
use headwater_cluster::State;
use headwater_cluster::integrity::{CheckProgress, Damage};
use headwater_daemon_context::work::WorkError;
use headwater_head::collection::Layer;
use headwater_head::tree::Hole;
use headwater_head::{Collection, Head, LostRange, Repair, loss};
use headwater_model::{BlockId, ReplicaSetId, SnapshotId, limits};
use headwater_oplog::key::DocumentKey;
use tokio::time::Instant;

use super::comparer::{Comparer, Mode};
use super::documents::Suspects;
use super::ranges::{ComparedCollection, Ranges, Summary};
use super::sides::Sides;
use super::{POSITION_MAX_AGE, is_readable};
use crate::run::Run;

/// Holes, which are lost subtrees, that are compared together: the keys after `after`, up to `until`. `None` is no bound.
#[derive(Debug, PartialEq, Eq)]
struct Span {
    after: Option<DocumentKey>,
    until: Option<DocumentKey>,
    /// How many records the holes had.
    records: u64,
}

/// Groups holes: those that overlap, and adjacent ones up to the size of one range of a comparison. If the source cannot read
/// from some bound, the whole collection is one span.
fn spans(holes: &[Hole], is_bound: impl Fn(&DocumentKey) -> bool) -> Vec<Span> {
    let span = |hole: &Hole| Span {
        after: hole.after.clone().map(DocumentKey),
        until: Some(DocumentKey(hole.until.clone())),
        records: hole.records,
    };
    let mut all: Vec<Span> = holes.iter().map(span).collect();
    let mut bounds = all.iter().flat_map(|span| span.after.iter().chain(&span.until));
    if !bounds.all(is_bound) {
        all.iter_mut().for_each(|span| (span.after, span.until) = (None, None));
    }

    all.sort_by(|a, b| a.after.cmp(&b.after));
    // Where this returns `true`, `next` was merged into the span before it, and is removed.
    all.dedup_by(|next, kept| {
        let has_room = kept.records < limits::COMPARED_RANGE_DOCUMENTS as u64;
        let overlaps = kept.until.is_none() || next.after < kept.until;
        let is_adjacent = next.after == kept.until;
        let joins = overlaps || (is_adjacent && has_room);
        if joins {
            kept.until = kept.until.take().max(next.until.take());
            kept.records += next.records;
        }
        joins
    });
    all
}

fn block_damage<'a>(state: &'a State, set: &ReplicaSetId) -> impl Iterator<Item = &'a Damage> {
    let known = state.integrity_of(set).into_iter();
    known
        .flat_map(|known| known.damage.values())
        .filter(|damage| damage.kind.is_of_blocks())
}

fn newest_snapshot<'a>(state: &'a State, set: &'a ReplicaSetId) -> Option<&'a SnapshotId> {
    let newest = state.snapshots_of(set).max_by_key(|(_, snapshot)| snapshot.sequence());
    newest.map(|((_, id), _)| id)
}

/// Whether any block is lost. The head may need one that its recovery image does not, because it has moved on since.
pub(super) fn may_help(state: &State, set: &ReplicaSetId) -> bool {
    block_damage(state, set).next().is_some()
}

/// Whether the recovery image or the newest snapshot needs a lost block.
pub(crate) fn is_due(state: &State, set: &ReplicaSetId) -> bool {
    let newest = || newest_snapshot(state, set);
    block_damage(state, set).any(|damage| damage.head || newest().is_some_and(|id| damage.snapshots.contains(id)))
}

impl Run {
    /// Replaces what the head has lost, and records what that leaves of the damage.
    pub(super) async fn heal(&mut self) -> Result<(), WorkError> {
        let mut comparer = Comparer::new(
            Sides::open(&self.set, &self.reach).await?,
            CheckProgress::default(),
            Mode::Heal,
        );
        let stacks = |head: &Head, _: &Repair| -> Vec<(ComparedCollection, Vec<Layer>)> {
            let readable = head.collections().filter(|collection| is_readable(collection));
            readable
                .map(|collection| (ComparedCollection::of(head, collection), collection.layers().to_vec()))
                .collect()
        };

        let mut survey = lost_blocks::survey(&self.set).await?;
        let mut healed = 0;
        for (compared, layers) in comparer.sides.read_head(stacks).await? {
            let holes = survey.layers(&layers).await?;
            if holes.is_empty() {
                continue;
            }

            let namespace = &compared.namespace;
            let name = self.set.id.deployment();
            if compared.awaits_trim {
                // The head trims a capped collection in the order of insertion, which is unknown for documents that are read
                // again.
                comparer.warn(format!(
                    "{namespace}: the order of its lost documents cannot be read again; run `headwater deployment resync {name}`"
                ));
                continue;
            }

            let lost: BTreeSet<BlockId> = holes.iter().map(|hole| hole.block).collect();
            self.set.repository.blocks().add_lost(lost.iter().copied());
            comparer.sides.repair.omit(compared.uuid, lost.clone());
            let ranges = holes.iter().map(|hole| LostRange::of(compared.uuid, namespace, hole));
            comparer.lost = LostRange::joined(ranges.collect());

            let mut is_settled = true;
            for span in spans(&holes, |key| compared.bound(key).is_some()) {
                is_settled &= compare_span(&mut comparer, &compared, &span).await?;
            }

            // Removing one hole reads its neighbours, so all go at once.
            if is_settled {
                comparer.sides.repair.replace(compared.uuid, lost);
                healed += comparer.lost.len() as u64;
                comparer.warn(format!(
                    "{namespace}: what the backup had lost was read from the source again"
                ));
            }
        }

        // Copies take effect even if a hole stays, so that the next attempt has less to copy.
        if healed > 0 || comparer.durable_progress().is_none() {
            comparer.repair().await?;
        }

        self.progress.repaired += healed;
        self.progress.findings.append(&mut comparer.progress.findings);
        self.reassess_blocks().await?;
        self.replace_damaged_snapshot().await
    }

    /// Requests a snapshot if the head is whole and the newest snapshot is not: only snapshots give restorable ranges.
    async fn replace_damaged_snapshot(&self) -> Result<(), WorkError> {
        let (state, record) = self.set.record()?;
        let id = &self.set.id;
        let is_damaged = newest_snapshot(&state, id).is_some_and(|newest| state.damage_of(id, newest).is_some());
        if !is_damaged || block_damage(&state, id).any(|damage| damage.head) {
            return Ok(());
        }
        snapshot::request(&self.set, record.incarnation, snapshot::REPAIR).await
    }
}

/// Compares a span with the source. Returns whether every document in it is settled.
async fn compare_span(comparer: &mut Comparer, compared: &ComparedCollection, span: &Span) -> Result<bool, WorkError> {
    // Forget what earlier spans have left unsettled.
    comparer.sides.take_unsettled();
    let mut from = span.after.as_ref().and_then(|key| compared.bound(key));
    // Each round opens the ranges at a newer position of the head, and compares at least one.
    loop {
        let uuid = compared.uuid;
        let end = span.until.clone();
        let begin = from.take();
        let open = move |head: &Head, _: &Repair| {
            let open = |collection: &Collection| Ranges::open(head, collection, begin).map(|ranges| ranges.ending(end));
            head.collection(uuid)
                .filter(|collection| is_readable(collection))
                .map(open)
                .transpose()
        };
        let Some(mut ranges) = comparer.sides.read_head(open).await?? else {
            return Ok(false);
        };

        let opened = Instant::now();
        while from.is_none() || opened.elapsed() < POSITION_MAX_AGE {
            let range = ranges.next().await?;
            comparer.compare_range(&ranges, &range).await?;
            if ranges.was_last() {
                // The span includes its upper bound, which a range leaves out. So that document is compared by itself.
                let last: Suspects = span.until.iter().filter_map(suspect).collect();
                comparer.settle(&ranges.collection, last).await?;
                return Ok(!comparer.sides.take_unsettled());
            }
            from = range.bounds.to;
        }
    }
}

/// A suspect of which only the key is known.
fn suspect(key: &DocumentKey) -> Option<(DocumentKey, Summary)> {
    let summary = Summary {
        id: loss::id_of(key)?.to_vec(),
        fingerprint: 0,
        length: 0,
    };
    Some((key.clone(), summary))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn holes_that_overlap_are_one_span_and_adjacent_ones_up_to_a_size() {
        let key = |n: u8| Bytes::from(vec![n]);
        let hole = |after: u8, until: u8, records| Hole {
            block: BlockId([until; 32]),
            after: (after > 0).then(|| key(after)),
            until: key(until),
            records,
        };
        let holes = [
            hole(8, 9, 1),
            hole(0, 2, 1),
            hole(2, 3, 50_000),
            hole(3, 5, 1),
            hole(4, 6, 1),
        ];
        let found = |is_bound: fn(&DocumentKey) -> bool| -> Vec<_> {
            let first = |key: Option<DocumentKey>| key.map(|key| key.0[0]);
            let all = spans(&holes, is_bound).into_iter();
            all.map(|span| (first(span.after), first(span.until), span.records))
                .collect()
        };
        assert_eq!(
            found(|_| true),
            [(None, Some(3), 50_001), (Some(3), Some(6), 2), (Some(8), Some(9), 1)]
        );
        assert_eq!(found(|key| key.0[0] != 9), [(None, None, 50_004)]);
    }
}
