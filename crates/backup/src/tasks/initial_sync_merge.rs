//! Merges the slices of an initial sync into a head. Sorted runs are built from the slices that have arrived while
//! others still arrive.
//!
//! The agent scans each collection in one or more *parts*, and sends each part as numbered *slices*. A *run* is a sequence of
//! documents that is sorted by key, and stored as blocks.
//!
//! ```text
//! slices of a part  ->  groups of slices  ->  runs of each group  ->  one layer for each collection
//!                groups()            runs_of()              merge_into()
//! ```
//!
//! Nothing here is durable. After a crash the same slices give the same runs, whose blocks are in the store already.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::stream::{self, FuturesUnordered, StreamExt};
use headwater_daemon_context::work::WorkError;
use headwater_head::{Begin, Builder, Built, Head, HeadError, SlicePayload, SortedRun};
use headwater_host::{Host, Task, TaskEnded};
use headwater_model::owner::{COMPACTING, Role};
use headwater_model::{CollectionUuid, Feature, Namespace, limits};
use headwater_protocol::agent::{CollectionMeta, SyncBeginHeader};
use headwater_protocol::slices::SMALL_COLLECTIONS;
use headwater_store::sync_store::{Arrived, SliceContent, SliceRef, SyncStore};

use crate::replica_set::ReplicaSetContext;
use crate::replica_set::blocks::blocks;

/// Consecutive slices of one part that become runs together. Groups sort in the order of the runs in their collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    collection: CollectionUuid,
    part: u32,
    /// The number of its first slice.
    from: u32,
    /// The number after that of its last slice.
    to: u32,
}

/// How many slices of each part are in groups already.
type Grouped = BTreeMap<(CollectionUuid, u32), u32>;

/// Forms groups of the slices that have arrived: full ones, and the rest of each part that is done. With `ended` all
/// parts count as done, even if their collection was dropped during the scan.
fn groups(arrived: &[Arrived], grouped: &mut Grouped, ended: bool) -> Vec<Group> {
    let mut groups = Vec::new();
    for part in arrived {
        let next = grouped.entry((part.collection, part.part)).or_default();
        while *next < part.slices {
            let to = (*next + limits::BUILD_RUN_SLICES).min(part.slices);
            if to - *next < limits::BUILD_RUN_SLICES && !part.done && !ended {
                break;
            }
            groups.push(Group {
                collection: part.collection,
                part: part.part,
                from: *next,
                to,
            });
            *next = to;
        }
    }
    groups
}

type Running<T> = FuturesUnordered<Task<Result<T, HeadError>>>;

/// An initial sync on its way into a head.
pub struct InitialSyncMerge {
    host: Host,
    builder: Builder,
    sync: Arc<SyncStore>,
    begin: SyncBeginHeader,
    /// The collections that the start of the sync lists.
    metas: BTreeMap<CollectionUuid, Arc<CollectionMeta>>,
    grouped: Grouped,
    /// The groups that have no task yet. Each moves on to `building`, and then to `runs`.
    waiting: std::collections::VecDeque<Group>,
    building: Running<(Group, Vec<SortedRun>)>,
    runs: BTreeMap<Group, Vec<SortedRun>>,
}

impl InitialSyncMerge {
    /// Opens the sync; `None` before the agent has begun it, and after its slices were removed.
    pub async fn open(set: &ReplicaSetContext, sync: &Arc<SyncStore>) -> Result<Option<InitialSyncMerge>, WorkError> {
        let Some((begin, metas)) = sync.begun().await? else {
            return Ok(None);
        };

        let mut builder = Builder::new(blocks(set));
        if set.ctx.control.state().has(Feature::LeafSlices) {
            builder.allow_columns();
        }
        Ok(Some(InitialSyncMerge {
            host: set.ctx.host.clone(),
            builder,
            sync: sync.clone(),
            begin,
            metas: metas.into_iter().map(|meta| (meta.uuid, Arc::new(meta))).collect(),
            grouped: Grouped::new(),
            waiting: std::collections::VecDeque::new(),
            building: FuturesUnordered::new(),
            runs: BTreeMap::new(),
        }))
    }

    /// Starts runs that can be built and collects finished ones. Waits only if the greatest number of runs is being
    /// built already.
    pub async fn start_runs(&mut self) -> Result<(), WorkError> {
        let has_scan_ended = false;
        self.start_groups(has_scan_ended).await
    }

    /// Starts a task for each new group. Once the scan has ended, that includes the groups that are not full.
    async fn start_groups(&mut self, has_scan_ended: bool) -> Result<(), WorkError> {
        self.waiting
            .extend(groups(&self.sync.arrived(), &mut self.grouped, has_scan_ended));
        while let Some(Some(run)) = self.building.next().now_or_never() {
            self.store_run(run)?;
        }

        while let Some(group) = self.waiting.pop_front() {
            if self.building.len() >= self.host.parallelism().runs_built()
                && let Some(run) = self.building.next().await
            {
                self.store_run(run)?;
            }
            self.start(group);
        }
        Ok(())
    }

    /// Whether runs are being built.
    pub fn is_busy(&self) -> bool {
        !self.building.is_empty()
    }

    fn start(&mut self, group: Group) {
        // The start of the sync lists all collections that are copied. Slices of any other are ignored.
        let Some(meta) = self.metas.get(&group.collection).cloned() else {
            return;
        };
        let builder = self.builder.clone();
        let sync = self.sync.clone();
        let run = async move { Ok((group, runs_of(group, &meta, &sync, &builder).await?)) };
        let task = self.host.spawn_watched(run);
        self.building.push(task);
    }

    fn store_run(
        &mut self,
        run: Result<Result<(Group, Vec<SortedRun>), HeadError>, TaskEnded>,
    ) -> Result<(), WorkError> {
        let (group, run) = run??;
        self.runs.insert(group, run);
        Ok(())
    }

    /// Called when every slice has arrived: finishes the runs, merges those of each collection, and returns the head at
    /// the start of the scan.
    pub async fn finish(&mut self, set: &ReplicaSetContext) -> Result<Head, WorkError> {
        let has_scan_ended = true;
        self.start_groups(has_scan_ended).await?;
        while let Some(run) = self.building.next().await {
            self.store_run(run)?;
        }

        let begin_at = Begin {
            tail_after: self.begin.tail_after,
            begin_applying: self.begin.begin_applying,
        };
        let mut head = Head::new(blocks(set), &self.begin.server_version, begin_at)?;
        head.set_filter(self.begin.filter.clone());

        let mut runs: BTreeMap<CollectionUuid, Vec<SortedRun>> = BTreeMap::new();
        for (group, run) in std::mem::take(&mut self.runs) {
            runs.entry(group.collection).or_default().extend(run);
        }
        runs.extend(self.small_collections().await?);
        let mut unscanned = self.unscanned(&runs);
        unscanned.extend(self.sync.ended().await?.into_iter().flat_map(|end| end.left_out));

        self.merge_into(&mut head, runs).await?;
        for uuid in unscanned {
            head.leave_out(uuid);
        }
        Ok(head)
    }

    /// Merges the runs of each collection, several at once, and adds the collections to the head.
    async fn merge_into(
        &self,
        head: &mut Head,
        mut runs: BTreeMap<CollectionUuid, Vec<SortedRun>>,
    ) -> Result<(), WorkError> {
        let mut merging: Running<(Arc<CollectionMeta>, Built)> = FuturesUnordered::new();
        for meta in self.metas.values() {
            let meta = meta.clone();
            let builder = self.builder.clone();
            let runs = runs.remove(&meta.uuid).unwrap_or_default();
            // With at most one run there is nothing to merge, so a task would only cost time.
            if runs.len() <= 1 {
                head.add_collection(&meta, builder.merge(runs).await?);
                continue;
            }

            let runs = merge_interleaved(&self.host, &builder, runs).await?;
            if merging.len() >= self.host.parallelism().runs_built()
                && let Some(built) = merging.next().await
            {
                let (meta, built) = built??;
                head.add_collection(&meta, built);
            }
            let merge = self
                .host
                .spawn_watched(async move { Ok((meta, builder.merge(runs).await?)) });
            merging.push(merge);
        }

        while let Some(built) = merging.next().await {
            let (meta, built) = built??;
            head.add_collection(&meta, built);
        }
        Ok(())
    }

    /// The collections that the filter may include although no agent was asked to scan them. Daemons before 0.5.0 did not know
    /// to which collection the state of a Queryable Encryption compaction belongs. They must be copied later, instead of
    /// counting as empty.
    fn unscanned(&self, runs: &BTreeMap<CollectionUuid, Vec<SortedRun>>) -> Vec<CollectionUuid> {
        if self.begin.filter.is_empty() {
            return Vec::new();
        }

        let unscanned = self.metas.values().filter(|meta| {
            let name = Namespace::new(&meta.db, &meta.name);
            matches!(name.owner(), Some((_, Role::State(COMPACTING)))) && !runs.contains_key(&meta.uuid)
        });
        unscanned.map(|meta| meta.uuid).collect()
    }

    /// The runs of the small collections, which came whole in slices that they share. They replace any other runs of those
    /// collections.
    async fn small_collections(&self) -> Result<BTreeMap<CollectionUuid, Vec<SortedRun>>, WorkError> {
        let end = self.sync.ended().await?;
        let end =
            end.ok_or_else(|| WorkError::Blocked("the end of the scan is gone; resync this replica set".into()))?;

        let mut runs = BTreeMap::new();
        for number in 0..end.small_slices {
            let slice = SliceRef {
                collection: SMALL_COLLECTIONS,
                part: 0,
                number,
            };
            let SliceContent::Leaves(collections) = self.sync.read(&slice).await? else {
                return Err(WorkError::Blocked(
                    "a slice of small collections has no leaves; resync this replica set".into(),
                ));
            };
            for (uuid, leaves) in collections {
                if let Some(meta) = self.metas.get(&uuid) {
                    runs.insert(uuid, self.builder.adopt(meta, &leaves).await?);
                }
            }
        }
        Ok(runs)
    }
}

/// Merges runs that interleave, in a task for each range of keys.
async fn merge_interleaved(host: &Host, builder: &Builder, runs: Vec<SortedRun>) -> Result<Vec<SortedRun>, WorkError> {
    let ranges = builder.ranges(&runs, host.parallelism()).await?;
    if ranges.len() == 1 {
        return Ok(runs);
    }

    let tasks = stream::iter(ranges).map(|range| {
        let builder = builder.clone();
        let runs = runs.clone();
        host.spawn_watched(async move { builder.merge_range(runs, range).await })
    });
    let mut tasks = tasks.buffer_unordered(host.parallelism().ranges_merged());

    // The results do not overlap, so their order does not matter.
    let mut merged = Vec::new();
    while let Some(run) = tasks.next().await {
        merged.push(run??);
    }
    Ok(merged)
}

/// The runs of a group, in the order of its slices. Some have documents and some have leaves if the agent was upgraded
/// between them.
async fn runs_of(
    group: Group,
    meta: &CollectionMeta,
    sync: &SyncStore,
    builder: &Builder,
) -> Result<Vec<SortedRun>, HeadError> {
    let mut runs = Vec::new();
    let mut documents = Vec::new();
    let mut leaves = Vec::new();
    let Group { collection, part, .. } = group;
    for number in group.from..group.to {
        let slice = SliceRef {
            collection,
            part,
            number,
        };
        // At most one of `documents` and `leaves` has contents: a slice of one kind ends the run of the other kind.
        match sync.read(&slice).await? {
            SliceContent::Documents(payload) => {
                runs.extend(builder.adopt(meta, &std::mem::take(&mut leaves)).await?);
                documents.push(SlicePayload { number, payload });
            }
            SliceContent::Leaves(more) => {
                runs.push(builder.run(meta, &std::mem::take(&mut documents)).await?);
                leaves.extend(more.into_iter().flat_map(|(_, leaves)| leaves));
            }
        }
    }

    runs.push(builder.run(meta, &documents).await?);
    runs.extend(builder.adopt(meta, &leaves).await?);
    Ok(runs)
}

#[cfg(test)]
mod tests {
    use headwater_protocol::agent::SyncEnd;
    use headwater_protocol::slices::SyncSliceHeader;

    use super::*;
    use crate::replica_set::ingest::tests::{COLLECTION, at, begin, header, leaves, raise_level, registered, slice};

    #[tokio::test(flavor = "multi_thread")]
    async fn of_two_copies_of_a_small_collection_only_that_of_the_ending_agent_counts() {
        for (count, small_slices, documents) in [(5, 0, 1), (5, 1, 5), (0, 1, 0)] {
            let set = registered().await;
            raise_level(&set, headwater_cluster::Level::SECOND).await;
            set.sync_begin(begin(&set).bytes().clone()).await.unwrap();
            let small = SyncSliceHeader {
                collection: SMALL_COLLECTIONS,
                count,
                last: false,
                ..header(&set)
            };
            let incarnation = small.incarnation;
            set.sync_slice(leaves(small)).await.unwrap();
            set.sync_slice(slice(&set)).await.unwrap();
            set.sync_end(SyncEnd {
                incarnation,
                stop: at(9),
                dropped: Vec::new(),
                small_slices,
                left_out: Vec::new(),
            })
            .await
            .unwrap();
            let sync = set.stores(incarnation).await.unwrap().sync;
            let head = InitialSyncMerge::open(&set, &sync)
                .await
                .unwrap()
                .unwrap()
                .finish(&set)
                .await
                .unwrap();
            assert_eq!(head.collection(COLLECTION).unwrap().documents(), documents);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn interleaved_runs_give_the_same_layer_by_columns_once_every_daemon_reads_those() {
        let mut results = Vec::new();
        for is_raised in [false, true] {
            let set = registered().await;
            if is_raised {
                raise_level(&set, headwater_cluster::Level::SECOND).await;
            }
            set.sync_begin(begin(&set).bytes().clone()).await.unwrap();
            let sync = set.stores(header(&set).incarnation).await.unwrap().sync;
            let InitialSyncMerge {
                host, builder, metas, ..
            } = InitialSyncMerge::open(&set, &sync).await.unwrap().unwrap();

            let mut runs = Vec::new();
            for number in 0..10 {
                let ids = (i64::from(number)..40_000).step_by(10);
                let payload = ids
                    .flat_map(|id| bson::rawdoc! { "_id": id, "n": id * 7 }.into_bytes())
                    .collect();
                runs.push(
                    builder
                        .run(&metas[&COLLECTION], &[SlicePayload { number, payload }])
                        .await
                        .unwrap(),
                );
            }
            blocks(&set).flush().await.unwrap();

            let runs = merge_interleaved(&host, &builder, runs).await.unwrap();
            let root = builder.merge(runs).await.unwrap().layer.unwrap().root;
            blocks(&set).flush().await.unwrap();
            assert_eq!(root.records, 40_000);
            assert!(set.repository.blocks().verify().await.unwrap().is_empty());
            results.push((root, set.repository.blocks().stats().stored_bytes));
        }
        assert_eq!(results[0].0, results[1].0);
        assert!(results[1].1 < results[0].1, "{results:?}");
    }

    fn arrived(part: u32, slices: u32, done: bool) -> Arrived {
        Arrived {
            collection: CollectionUuid([7; 16]),
            part,
            slices,
            done,
        }
    }

    fn spans(groups: &[Group]) -> Vec<(u32, u32, u32)> {
        groups.iter().map(|g| (g.part, g.from, g.to)).collect()
    }

    #[test]
    fn groups_close_when_full_or_when_their_part_is_done() {
        const FULL: u32 = limits::BUILD_RUN_SLICES;
        let mut grouped = Grouped::new();
        assert_eq!(spans(&groups(&[arrived(0, FULL - 1, false)], &mut grouped, false)), []);
        let more = [arrived(0, 2 * FULL + 1, false), arrived(1, 1, true)];
        assert_eq!(
            spans(&groups(&more, &mut grouped, false)),
            [(0, 0, FULL), (0, FULL, 2 * FULL), (1, 0, 1)]
        );
        assert_eq!(
            spans(&groups(&more, &mut grouped, false)),
            [],
            "nothing is grouped twice"
        );
        assert_eq!(spans(&groups(&more, &mut grouped, true)), [(0, 2 * FULL, 2 * FULL + 1)]);
    }
}
