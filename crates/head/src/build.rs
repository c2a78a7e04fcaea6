//! Initial sync: the slices of a collection, in the order of its scan, become its bottom layer.
//!
//! 1. Consecutive slices of one part become *runs*, trees of their own. [`Builder::adopt`] adds parents to the leaves that the
//!    agent made, and [`Builder::run`] sorts plain documents in memory. This needs only those slices, so several runs are built
//!    at once while the transfer continues.
//! 2. If many runs overlap, as those of random `_id`s do, they *interleave*, and every leaf must be rewritten.
//!    [`Builder::ranges`] then divides the keys, so that several calls of [`Builder::merge_range`] can share the work.
//! 3. [`Builder::merge`] makes one tree. Runs that overlap form a *group*, which is merged. The groups are concatenated, which
//!    takes whole subtrees over.
//!
//! ```text
//! keys of the runs:  1..40  35..60     61..90     95..99
//! groups:            [ merged    ]     [ kept ]   [ kept ]
//! ```
//!
//! One merge takes at most [`limits::MERGE_FAN_IN`] runs. So memory is bounded for any collection: by the slices of the runs
//! being built, or by one node per level of each run being merged. Merges leave blocks behind that nothing refers to.

mod interleave;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use headwater_block::boundary;
use headwater_block::list::ListedLeaf;
use headwater_block::node::record_len;
use headwater_block::sort::Window;
use headwater_model::{Parallelism, limits};
use headwater_protocol::agent::CollectionMeta;
use headwater_store::blocks::Blocks;

use crate::collection::{Layer, is_capped};
use crate::error::HeadError;
use crate::merge::{Merge, Run, Step, Value};
use crate::stack;
use crate::tree::{self, Cursor, Expected, Position, Root, TreeWriter};
use crate::yield_budget::YieldBudget;

/// Ranges of keys are only roughly equal. So a large collection has so many times more than are merged at once, and no core idles
/// during a long last one.
const MERGED_RANGES_ROUNDS: u64 = 4;
/// The least bytes for each further range. A range begins by decoding a leaf of every run, which is a twentieth of this.
const MERGED_RANGE_MIN_BYTES: u64 = 80 * limits::MIB as u64;

/// So many runs may overlap only at their ends, where parts meet or a scan was interrupted. Their merge rewrites little.
const TOUCHING_RUNS_MAX: usize = 3;

/// A range of keys. The default has all keys.
#[derive(Clone, Debug, Default)]
pub struct KeyRange {
    /// Inclusive.
    start: Option<Bytes>,
    /// Exclusive.
    end: Option<Bytes>,
}

impl KeyRange {
    fn ends_after(&self, key: &[u8]) -> bool {
        self.end.as_ref().is_none_or(|end| key < end)
    }
}

/// One sync slice.
#[derive(Clone, Debug)]
pub struct SlicePayload {
    /// The number of the slice within its part.
    pub number: u32,
    /// Raw BSON documents, concatenated in the order of the scan.
    pub payload: Bytes,
}

/// A collection's bottom layer; for [`crate::Head::add_collection`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Built {
    /// The layer; `None` when there are no documents.
    pub layer: Option<Layer>,
    /// In a capped collection, the place of the next new document: its number in the order of insertion.
    pub next_place: u64,
}

/// Some consecutive slices of one part of a collection, sorted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SortedRun {
    /// `None` if it has no documents.
    root: Option<Root>,
    /// None of its keys is below this one. A root names only the last.
    first: Bytes,
    /// See [`Built::next_place`].
    next_place: u64,
}

/// Builds the bottom layers of collections.
#[derive(Clone)]
pub struct Builder {
    blocks: Arc<dyn Blocks>,
    allows_columns: bool,
}

impl Builder {
    /// Writes to `blocks`.
    pub fn new(blocks: Arc<dyn Blocks>) -> Self {
        Builder {
            blocks,
            allows_columns: false,
        }
    }

    /// Lets merges store leaves by columns, as agents do. Every daemon must be able to read those.
    pub fn allow_columns(&mut self) {
        self.allows_columns = true;
    }

    /// Makes a run of these slices of one part; all of them are held in memory. If a document comes twice, the later
    /// one counts.
    pub async fn run(&self, meta: &CollectionMeta, slices: &[SlicePayload]) -> Result<SortedRun, HeadError> {
        let mut window = Window::default();
        for slice in slices {
            window
                .push(slice.payload.clone())
                .map_err(|error| HeadError::document(meta.uuid, error))?;
        }
        let sorted = window.take_all();
        let capped = is_capped(meta.options.as_bytes());

        let mut writer = TreeWriter::new(self.blocks.clone());
        let mut yield_budget = YieldBudget::default();
        let mut value = Vec::new();
        for item in sorted.iter() {
            let slice = &slices[item.piece];
            let place = first_place(slice.number) + u64::from(item.at);
            value.clear();
            stack::bottom_record(slice.payload.slice_ref(item.document), place, capped).encode(&mut value);
            writer.add(item.key, &value).await?;
            yield_budget.step().await;
        }

        Ok(SortedRun {
            root: writer.finish().await?,
            first: Bytes::copy_from_slice(sorted.iter().next().map_or(&[], |item| item.key)),
            next_place: slices.last().map_or(0, end_place),
        })
    }

    /// Makes runs of consecutive leaves of one part, without reading them.
    pub async fn adopt(&self, meta: &CollectionMeta, leaves: &[ListedLeaf]) -> Result<Vec<SortedRun>, HeadError> {
        if !leaves.is_empty() && is_capped(meta.options.as_bytes()) {
            return Err(HeadError::document(
                meta.uuid,
                "its order in a capped collection was not sent; resync this deployment",
            ));
        }

        let mut runs = Vec::new();
        for run in leaves.chunk_by(are_neighbours) {
            let mut writer = TreeWriter::new(self.blocks.clone());
            for ListedLeaf { entry, .. } in run {
                if !self.blocks.contains(entry.id) {
                    return Err(HeadError::document(
                        meta.uuid,
                        format!("the store has lost its block {}; resync this deployment", entry.id),
                    ));
                }
                writer.append(0, entry.clone()).await?;
            }
            runs.push(SortedRun {
                root: writer.finish().await?,
                first: run[0].first.clone(),
                next_place: 0,
            });
        }
        Ok(runs)
    }

    /// Merges all runs of a collection, ordered by part, then by number, into its bottom layer. If a document is in two
    /// of them, the one in the later run counts.
    pub async fn merge(&self, runs: Vec<SortedRun>) -> Result<Built, HeadError> {
        let SortedRun { root, next_place, .. } = self.merge_range(runs, KeyRange::default()).await?;
        Ok(Built {
            layer: root.map(|root| Layer { root, plain: true }),
            next_place,
        })
    }

    /// Divides the keys of these runs into ranges that take about equally long to merge: a single one, unless runs interleave.
    pub async fn ranges(&self, runs: &[SortedRun], parallelism: Parallelism) -> Result<Vec<KeyRange>, HeadError> {
        let is_worth_dividing = |group: &Vec<Root>| {
            let is_large = group.iter().map(|root| root.bytes).sum::<u64>() > MERGED_RANGE_MIN_BYTES;
            group.len() > limits::OVERLAPPING_RUNS_MAX.get() || (is_large && group.len() > TOUCHING_RUNS_MAX)
        };
        let interleaved = group_overlapping(runs.to_vec()).into_iter().filter(is_worth_dividing);

        // Runs of random ids each span all keys, but those of a writer that lags overlap only their neighbours. So the
        // distribution of the keys is sampled from many runs.
        let mut roots = Vec::from_iter(interleaved.flatten());
        roots.sort_by(|a, b| a.last.cmp(&b.last));
        let sample = roots
            .iter()
            .step_by(roots.len().div_ceil(limits::MERGE_FAN_IN.get()).max(1));
        let mut subtrees = try_join_all(sample.map(|root| self.children(root))).await?.concat();
        subtrees.sort();

        let bytes: u64 = roots.iter().map(|root| root.bytes).sum();
        let at_once = parallelism.ranges_merged() as u64;
        let rounds = bytes / MERGED_RANGE_MIN_BYTES / at_once;
        let count = at_once * rounds.clamp(1, MERGED_RANGES_ROUNDS);

        // A range ends with the subtree at which the running sum of bytes passes the next equal share of the total.
        let total = subtrees.iter().map(|(_, bytes)| bytes).sum::<u64>();
        // Dividing by more than the total keeps the last byte in the last range, and avoids a division by zero.
        let range_at = |bytes: u64| bytes * count / (total + 1);
        let mut bounds = Vec::new();
        let mut bytes_before = 0;
        for (last_key, bytes) in &subtrees {
            let bytes_after = bytes_before + *bytes;
            if range_at(bytes_before) < range_at(bytes_after) {
                bounds.push(last_key);
            }
            bytes_before = bytes_after;
        }
        bounds.dedup();

        let bound = |n: usize| bounds.get(n).copied().cloned();
        Ok((0..=bounds.len())
            .map(|n| KeyRange {
                start: n.checked_sub(1).and_then(bound),
                end: bound(n),
            })
            .collect())
    }

    /// The last key and the bytes of each child of a root.
    async fn children(&self, root: &Root) -> Result<Vec<(Bytes, u64)>, HeadError> {
        let mut cursor = Cursor::new(self.blocks.clone(), Some(root), None);
        let mut children = Vec::new();
        if root.level > 0 {
            cursor.open().await?;
        }

        while let Position::Subtree { entry, .. } = cursor.position() {
            children.push((entry.last.clone(), entry.bytes));
            cursor.skip();
        }
        Ok(children)
    }

    /// Like [`Builder::merge`] for a range of keys. The results for all [`Builder::ranges`] are runs that do not overlap.
    pub async fn merge_range(&self, mut runs: Vec<SortedRun>, range: KeyRange) -> Result<SortedRun, HeadError> {
        let next_place = runs.iter().map(|run| run.next_place).max().unwrap_or_default();
        let first = range.start.clone().unwrap_or_default();
        runs.retain(|run| range.ends_after(&run.first) && run.root.as_ref().is_some_and(|root| root.last >= first));

        let mut groups = group_overlapping(runs);
        // First shrink each group to as many runs as one merge can take.
        for roots in &mut groups {
            let mut at = 0;
            while let Some(adjacent) = next_merge(roots.len(), at) {
                let merged = self.merge_groups(&[roots[adjacent.clone()].to_vec()], &range).await?;
                at = adjacent.start + 1;
                // The result replaces its inputs. It is `None` if they have no key in the range.
                roots.splice(adjacent, merged);
            }
        }

        let root = self.merge_groups(&groups, &range).await?;
        Ok(SortedRun {
            root,
            first,
            next_place,
        })
    }

    /// One tree of these groups of runs; all keys of a group are below those of the next.
    async fn merge_groups(&self, groups: &[Vec<Root>], range: &KeyRange) -> Result<Option<Root>, HeadError> {
        // A single run that is wanted whole is the result already.
        if let ([group], KeyRange { start: None, end: None }) = (groups, range)
            && let [only] = &group[..]
        {
            return Ok(Some(only.clone()));
        }

        let mut writer = TreeWriter::new(self.blocks.clone());
        if self.allows_columns {
            writer.allow_columns();
        }

        let mut yield_budget = YieldBudget::default();
        for group in groups {
            self.merge_into(&mut writer, group, range, &mut yield_budget).await?;
        }
        writer.finish().await
    }

    /// Merges one group of runs, and appends the records within `range` to `writer`.
    async fn merge_into(
        &self,
        writer: &mut TreeWriter,
        runs: &[Root],
        range: &KeyRange,
        yield_budget: &mut YieldBudget,
    ) -> Result<(), HeadError> {
        let from = range.start.as_ref();
        if limits::OVERLAPPING_RUNS_MAX.is_exceeded_by(runs.len()) {
            let cursors = tree::cursors(&self.blocks, runs.iter(), from, Expected::AllCompressed);
            return interleave::merge(cursors, range, writer).await;
        }

        let mut cursors = tree::cursors(&self.blocks, runs.iter(), from, Expected::Some);
        // The first subtree of a cursor may begin before the range, and must not be taken whole.
        if from.is_some() {
            try_join_all(cursors.iter_mut().map(Cursor::descend)).await?;
        }

        let mut merge = Merge::<()>::new(cursors.into_iter().map(Run::Tree).collect());
        loop {
            let step = merge
                .next(|_, level, entry| range.ends_after(&entry.last) && writer.could_reuse(level, entry))
                .await?;
            match step {
                Some(Step::Subtree { level, entry, .. }) => {
                    writer.reuse(level, &entry).await?;
                }
                Some(Step::Record { key, oldest, mut newer }) if range.ends_after(&key) => {
                    // Of a document that was scanned twice, the later copy counts.
                    let (_, latest) = newer.pop().unwrap_or(oldest);
                    if let Value::Stored(value) = latest {
                        writer.add(key, &value).await?;
                    }
                }
                None | Some(Step::Record { .. }) => return Ok(()),
            }
            yield_budget.step().await;
        }
    }
}

/// The indexes of the runs to merge next, if those before `at` were merged in this pass. A merge writes its runs again, so this
/// takes only as many as are needed for the rest to fit into one final merge.
fn next_merge(runs: usize, at: usize) -> Option<std::ops::Range<usize>> {
    if !limits::MERGE_FAN_IN.is_exceeded_by(runs) {
        return None;
    }

    let fan_in = limits::MERGE_FAN_IN.get();
    let count = (runs - fan_in + 1).min(fan_in);
    let start = if at + 1 < runs { at } else { 0 };
    Some(start..runs.min(start + count))
}

/// Groups the runs whose ranges of keys overlap. The groups are in the order of their keys, and the runs of each keep theirs.
///
/// A merge knows only the last key of a subtree, so it would read leaves of every run to find out that they do not overlap.
fn group_overlapping(runs: Vec<SortedRun>) -> Vec<Vec<Root>> {
    let numbered = runs.into_iter().enumerate();
    let mut runs: Vec<(Bytes, usize, Root)> = numbered
        .filter_map(|(number, run)| Some((run.first, number, run.root?)))
        .collect();
    runs.sort_by(|a, b| a.0.cmp(&b.0));

    let mut groups = Vec::<BTreeMap<usize, Root>>::new();
    let mut last = Bytes::new();
    for (first, number, root) in runs {
        let overlaps = first <= last;
        last = last.max(root.last.clone());
        match groups.last_mut() {
            Some(group) if overlaps => group.extend([(number, root)]),
            _ => groups.push([(number, root)].into()),
        }
    }
    groups.into_iter().map(|group| group.into_values().collect()).collect()
}

/// The place of a slice's first document. Each later one adds its offset in the slice, so places ascend in scan order.
fn first_place(number: u32) -> u64 {
    u64::from(number) << 32
}

/// The place after a slice.
fn end_place(slice: &SlicePayload) -> u64 {
    first_place(slice.number) + slice.payload.len() as u64
}

/// Whether a tree would have these two leaves next to each other.
///
/// A leaf ends either by its own content, or because a large record follows, which gets a leaf of its own.
fn are_neighbours(leaf: &ListedLeaf, next: &ListedLeaf) -> bool {
    let len = record_len(next.first.len(), next.entry.bytes as usize);
    leaf.entry.last < next.first
        && (leaf.entry.sealed || (next.entry.records == 1 && boundary::is_always_boundary(len)))
}

#[cfg(test)]
mod tests;
