//! Merging small slices into segments, and trimming entries that are no longer needed: from the start, or between those
//! that a hold keeps and the point-in-time window.
//!
//! ```text
//! at first:        [segment A][segment B][1][2][3][4]
//! `merge_small`:   [segment A][segment B][segment C][4]     slices 1 to 3 became one object
//! `trim_between`:  [segment A]    gap    [segment C][4]     C has `follows_gap`
//! `trim`:                                [segment C][4]     the start has moved
//! ```
//!
//! Write order: segment durable → manifest that refers to it → slices removed. A crash after the first step leaves a
//! segment without a reference, after the second some slices that no longer count: readers ignore both, and the next
//! clean removes them. Reversed, entries would be missing. A manifest is made from the previous one and written with
//! `put_new` under the next number: of two maintainers one wins, and the other has changed nothing that counts.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use headwater_model::{Optime, limits};
use tokio::time::Instant;

use super::index::{ChainPosition, Index, KeyIndexRef, Manifest, SegmentRef};
use super::key_index::{self, KeyHash, KeysOf};
use super::load::{Listing, Opened};
use super::lost::unless_lost;
use super::{MANIFEST, OplogSlice, OplogStore, keys, segment};
use crate::json_record;
use crate::objects::{Put, StoreError, log_failed_cleanup, put_unless_same};

/// How often maintenance without work lists a store that bills nothing, to notice a damaged manifest or a lost first slice.
/// A listing visits up to 1280 slices, so one for each of 1000 idle replica sets costs about 2000 `stat` calls a second.
const LIST_EVERY: Duration = Duration::from_mins(10);

/// When slices are merged.
#[derive(Clone, Copy, Debug)]
pub struct MergeSettings {
    /// A segment is closed at this size; it is held in memory while it is made.
    pub segment_bytes: u64,
    /// Fewer slices than this are not merged, unless they fill a segment.
    pub min_slices: usize,
    /// How many of the newest slices are never merged.
    pub keep_slices: usize,
    /// Finds the keys for the key index. `None` writes segments without one, which release 0.1.0 can read.
    pub keys_of: Option<KeysOf>,
}

impl Default for MergeSettings {
    fn default() -> Self {
        MergeSettings {
            segment_bytes: 24 * limits::MIB as u64,
            min_slices: 1024,
            keep_slices: 256,
            keys_of: None,
        }
    }
}

impl MergeSettings {
    fn may_merge(&self, index: &Index) -> bool {
        index.slices.len() >= self.keep_slices + self.min_slices.max(1)
            || index.slices.values().sum::<u64>() >= self.segment_bytes
    }
}

/// The result of a merge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Merged {
    /// Slices that are in a new segment now; 0 if there were too few.
    pub slices: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// Consecutive slices that become a segment.
pub(super) struct SegmentBuilder {
    /// The position before the first slice.
    previous: Optime,
    /// The end of the last slice, which the next one must follow.
    end: ChainPosition,
    /// The stored bytes of each slice, with the position before it.
    frames: Vec<(Optime, Bytes)>,
    /// The key index so far; `None` if the segment gets none.
    keys: Option<(KeysOf, key_index::Builder)>,
    /// The length of all frames.
    pub bytes: u64,
}

impl SegmentBuilder {
    pub fn new(start: ChainPosition, keys_of: Option<KeysOf>) -> SegmentBuilder {
        SegmentBuilder {
            previous: start.after,
            end: start,
            frames: Vec::new(),
            keys: keys_of.map(|keys_of| (keys_of, key_index::Builder::default())),
            bytes: 0,
        }
    }

    /// Adds the next slice. Only the key index needs its entries.
    pub fn add(&mut self, frame: Bytes, entries: &Bytes, end: ChainPosition) {
        if let Some((keys_of, keys)) = &mut self.keys {
            keys.add(&KeyHash::of_slice(entries, *keys_of));
        }
        self.bytes += frame.len() as u64;
        let previous = std::mem::replace(&mut self.end, end).after;
        self.frames.push((previous, frame));
    }

    /// Adds the next slice, as a reader has returned it.
    pub fn add_slice(&mut self, slice: OplogSlice) {
        let end = ChainPosition {
            after: slice.header.last,
            slice: slice.checksum,
        };
        self.add(slice.frame, &slice.payload, end);
    }

    /// Adds a stored slice, if it follows the last one and gives what the key index needs.
    fn add_if_intact(&mut self, slice: &Opened) -> bool {
        if slice.header.previous != self.end.after || slice.header.previous_slice != self.end.slice {
            return false;
        }
        let entries = if self.keys.is_some() {
            slice.frame.payload()
        } else {
            Ok(Bytes::new())
        };
        let Ok(entries) = entries else { return false };

        self.add(slice.frame.bytes().clone(), &entries, slice.end());
        true
    }

    /// The segment for the manifest of this number.
    pub fn finish(self, number: u64) -> (SegmentRef, Bytes) {
        let (key_index, pages) = self.keys.map(|(_, keys)| keys.finish()).unzip();
        let bytes = segment::write(&self.frames, &key_index.unwrap_or_default(), self.end.after);
        let segment = SegmentRef {
            number,
            previous: self.previous,
            end: self.end,
            size: bytes.len() as u64,
            slices: self.frames.len() as u64,
            follows_gap: false,
            is_lost: false,
            keys: pages.map(|pages| KeyIndexRef {
                offset: self.bytes,
                pages,
            }),
        };
        (segment, bytes)
    }
}

impl OplogStore {
    /// Merges the oldest unmerged slices into one segment, which is held in memory meanwhile. Call it again until it
    /// returns 0 slices. It ends before a damaged slice, and reports that.
    pub async fn merge_small(&self, settings: MergeSettings) -> Result<Merged, StoreError> {
        self.merge_past(settings, &[]).await
    }

    /// Like [`OplogStore::merge_small`], and goes on behind damaged slices within `lost`: stretches that no other store
    /// could heal.
    pub async fn merge_past(&self, settings: MergeSettings, lost: &[(Optime, Optime)]) -> Result<Merged, StoreError> {
        let _one_at_a_time = self.maintaining.lock().await;
        if self.can_skip_listing(|index| !settings.may_merge(index)) {
            return Ok(Merged::default());
        }

        self.refresh().await?;
        // The oldest slices, up to and including the one that fills the segment.
        let (manifest, run, fills_segment) = self.read_index(|index| {
            let mergeable = index.slices.len().saturating_sub(settings.keep_slices);
            let mut bytes = 0;
            let run = index.slices.iter().take(mergeable).take_while(|(_, size)| {
                let more = bytes < settings.segment_bytes;
                bytes += **size;
                more
            });
            let run: Vec<Optime> = run.map(|(previous, _)| *previous).collect();
            (index.manifest.clone(), run, bytes >= settings.segment_bytes)
        })?;

        let has_enough_slices = run.len() >= settings.min_slices.max(1);
        let has_enough_bytes = fills_segment && run.len() > 1;
        if !has_enough_slices && !has_enough_bytes {
            *self.found_idle.lock() = Some(Instant::now());
            return Ok(Merged::default());
        }

        let floor = manifest.floor().after;
        let mut built = self.build_segment(&manifest, run, settings.keys_of).await?;
        // If the very first slice is lost for good, a segment that records the loss lets later merges get past it.
        if built.is_none() && lost.iter().any(|(after, until)| *after <= floor && floor < *until) {
            built = self.build_lost_segment(&manifest, settings.segment_bytes).await?;
        }
        let Some((segment, bytes)) = built else {
            return Ok(Merged::default());
        };

        let merged = Merged {
            slices: segment.slices,
            bytes: segment.size,
        };
        let won = self.add_segment(manifest, segment, bytes).await?;
        Ok(if won { merged } else { Merged::default() })
    }

    /// Whether this process knows of enough slices for a merge. It makes no request.
    pub fn may_merge(&self, settings: MergeSettings) -> bool {
        self.index().as_ref().is_some_and(|index| settings.may_merge(index))
    }

    /// Whether the known index shows that there is no work, and the store need not be listed to confirm that.
    fn can_skip_listing(&self, has_no_work: impl FnOnce(&Index) -> bool) -> bool {
        let is_recent = self.found_idle.lock().is_some_and(|at| at.elapsed() < LIST_EVERY);
        (is_recent || self.objects.bills_requests(&self.directory)) && self.index().as_ref().is_some_and(has_no_work)
    }

    /// Stores a segment and the successor of `manifest`. Returns `false` if another maintainer was quicker.
    pub(super) async fn add_segment(
        &self,
        mut manifest: Manifest,
        segment: SegmentRef,
        bytes: Bytes,
    ) -> Result<bool, StoreError> {
        // The key says exactly which slices and version the segment has, so an existing object has the same content.
        put_unless_same(self.objects.as_ref(), &self.segment_key(&segment), bytes).await?;
        manifest.segments.push(segment);
        let won = self.publish(manifest).await?;
        self.clean().await?;
        Ok(won)
    }

    /// Puts a segment with the healed slices into the place of a lost one. Returns whether that worked.
    pub(super) async fn replace_lost_segment(
        &self,
        lost: &SegmentRef,
        healed: SegmentBuilder,
    ) -> Result<bool, StoreError> {
        let mut manifest = self.read_index(|index| index.manifest.clone())?;
        let (mut segment, bytes) = healed.finish(manifest.number + 1);
        segment.follows_gap = lost.follows_gap;
        if segment.end != lost.end {
            return Ok(false);
        }
        let Some(position) = manifest.segments.iter().position(|other| other == lost) else {
            return Ok(false);
        };

        put_unless_same(self.objects.as_ref(), &self.segment_key(&segment), bytes).await?;
        manifest.segments[position] = segment;
        let won = self.publish(manifest).await?;
        self.clean().await?;
        Ok(won)
    }

    /// Joins consecutive slices after the segments, verified and linked, up to the first damage. `None` if that leaves none.
    async fn build_segment(
        &self,
        manifest: &Manifest,
        run: Vec<Optime>,
        keys_of: Option<KeysOf>,
    ) -> Result<Option<(SegmentRef, Bytes)>, StoreError> {
        let mut builder = SegmentBuilder::new(manifest.floor().clone(), keys_of);
        let slices = stream::iter(run).map(|previous| self.open_slice(previous));
        let mut slices = slices.buffered(limits::OPLOG_READS_AT_ONCE);
        while let Some(opened) = slices.next().await {
            let is_added = unless_lost(opened)?.is_some_and(|opened| builder.add_if_intact(&opened));
            if !is_added {
                self.note_damage(builder.end.after);
                break;
            }
        }

        if builder.frames.is_empty() {
            return Ok(None);
        }
        Ok(Some(builder.finish(manifest.number + 1)))
    }

    /// Removes whole slices and segments before `keep_after`; every entry after it stays stored. Returns where the
    /// oplog starts now.
    ///
    /// The caller must hold the replica set's epoch and know that the entries are no longer needed.
    pub async fn trim(&self, keep_after: Optime) -> Result<Optime, StoreError> {
        let _one_at_a_time = self.maintaining.lock().await;
        if self.can_skip_listing(|index| !index.can_trim(keep_after)) {
            return self.read_index(|index| index.manifest.start.after);
        }

        self.refresh().await?;
        let (mut manifest, tip, slice) = self.read_index(|index| {
            let slice = index
                .slices
                .range(..=keep_after)
                .next_back()
                .map(|(previous, _)| *previous);
            (index.manifest.clone(), index.tip.clone(), slice)
        })?;

        // The new start is the last boundary at or before `keep_after`: the tip, the beginning of the unmerged slice that
        // contains that position, or the end of a segment.
        let start = if keep_after >= tip.after {
            tip
        } else if let Some(previous) = slice {
            match unless_lost(self.open_slice(previous).await)? {
                Some(opened) => ChainPosition {
                    after: previous,
                    slice: opened.header.previous_slice,
                },
                // The new start needs the checksum of its predecessor, which is in the lost slice. So only the segments can go
                // for now.
                None => {
                    self.note_damage(previous);
                    manifest.floor().clone()
                }
            }
        } else {
            let last_removable = manifest
                .segments
                .iter()
                .rev()
                .find(|segment| segment.end.after <= keep_after);
            last_removable.map_or(manifest.start.clone(), |segment| segment.end.clone())
        };

        if start.after > manifest.start.after {
            manifest.segments.retain(|segment| segment.end.after > start.after);
            manifest.start = start;
            // Entries between the start and a gap were all removed, so the oplog starts after the gap.
            if let Some(first) = manifest.segments.first_mut().filter(|first| first.follows_gap) {
                first.follows_gap = false;
                let previous = first.previous;
                let Some(slice) = unless_lost(self.checksum_before(first).await)? else {
                    // The trim waits until it passes this segment too.
                    self.note_damage(previous);
                    return self.read_index(|index| index.manifest.start.after);
                };
                manifest.start = ChainPosition { after: previous, slice };
            }
            self.publish(manifest).await?;
        }

        self.clean().await?;
        self.read_index(|index| index.manifest.start.after)
    }

    /// The checksum of the slice before a segment, which the segment's first slice contains.
    async fn checksum_before(&self, segment: &SegmentRef) -> Result<String, StoreError> {
        let key = self.segment_key(segment);
        let parts = self.segment_parts(segment).await?;
        let first = parts
            .first()
            .ok_or_else(|| StoreError::damaged(&key, "the segment has no slice"))?;
        let bytes = self.objects.get_range(&key, first.range()).await?;
        Ok(self.verify_slice(&key, first.previous, bytes)?.header.previous_slice)
    }

    /// What [`OplogStore::trim_between`] would remove: entries after the first position, up to the second. `None` if no
    /// whole segment lies between `after` and `until`.
    pub fn removable_between(&self, after: Optime, until: Optime) -> Option<(Optime, Optime)> {
        self.index().as_ref()?.segments_between(after, until)
    }

    /// Removes the whole segments between two positions, while earlier ones stay.
    ///
    /// The caller must hold the replica set's epoch and know that the entries are no longer needed.
    pub async fn trim_between(&self, after: Optime, until: Optime) -> Result<(), StoreError> {
        let _one_at_a_time = self.maintaining.lock().await;
        if self.removable_between(after, until).is_none() {
            return Ok(());
        }

        self.refresh().await?;
        let (mut manifest, removed) =
            self.read_index(|index| (index.manifest.clone(), index.segments_between(after, until)))?;
        let Some((first, last)) = removed else { return Ok(()) };

        let is_removed = |segment: &SegmentRef| first <= segment.previous && segment.end.after <= last;
        manifest.segments.retain(|segment| !is_removed(segment));
        if let Some(next) = manifest.segments.iter_mut().find(|segment| last <= segment.previous) {
            next.follows_gap = true;
        }

        self.publish(manifest).await?;
        self.clean().await
    }

    /// Makes `next`, which still has the number of the manifest it was made from, the current manifest, unless another
    /// maintainer was quicker.
    async fn publish(&self, mut next: Manifest) -> Result<bool, StoreError> {
        next.number += 1;
        let key = keys::manifest(&self.directory, next.number);
        let put = self.objects.put_new(&key, json_record::seal(MANIFEST, &next)?).await?;
        // The key of a manifest that was replaced and removed long ago is free again, but its number is no longer the
        // highest.
        let won = put == Put::Created && self.newest_manifest().await? == Some(next.number);
        self.refresh().await?;
        Ok(won)
    }

    /// Removes what does not count: slices before the end of the segments, segments without a reference, manifests that
    /// were replaced.
    ///
    /// A segment with a higher number than the current manifest stays: the manifest that refers to it may be about to
    /// be written.
    async fn clean(&self) -> Result<(), StoreError> {
        let listing = self.listing_with_leftovers().await?;
        self.refresh().await?;
        let manifest = self.read_index(|index| index.manifest.clone())?;
        self.unmerged_keys.lock().forget_before(manifest.floor().after);

        // Another process may have written the manifest, and failed to sync it.
        if listing.manifests.iter().any(|number| *number < manifest.number) {
            self.objects
                .make_durable(&keys::manifest(&self.directory, manifest.number))
                .await?;
        }

        log_failed_cleanup(
            "oplog that is merged or trimmed",
            self.delete_unused(listing, &manifest).await,
        );
        Ok(())
    }

    /// The order matters: writers rely on the oldest slice going first (`freed.rs`), and listings on the manifests going last.
    async fn delete_unused(&self, listing: Listing, manifest: &Manifest) -> Result<(), StoreError> {
        let floor = manifest.floor().after;
        for previous in listing.slices.into_keys().filter(|previous| *previous < floor) {
            self.objects.delete(&keys::slice(&self.directory, previous)).await?;
        }

        let referenced: Vec<String> = manifest
            .segments
            .iter()
            .map(|segment| self.segment_key(segment))
            .collect();
        for (number, key) in listing.segments {
            if number <= manifest.number && !referenced.contains(&key) {
                self.objects.delete(&key).await?;
            }
        }

        for number in listing.manifests.into_iter().filter(|number| *number < manifest.number) {
            self.objects.delete(&keys::manifest(&self.directory, number)).await?;
        }
        Ok(())
    }

    /// Removes the oplog of this incarnation. The newest slices are removed first and the manifests last, so that after
    /// a crash an unbroken chain is left, which another call removes. Returns the number of removed objects.
    pub async fn remove_all(&self) -> Result<u64, StoreError> {
        let _one_at_a_time = self.maintaining.lock().await;
        // In a bucket, a listing of an oplog that is gone would pass the delete markers of all its slices.
        if self.objects.bills_requests(&self.directory) && self.newest_manifest().await?.is_none() {
            return Ok(0);
        }

        let listing = self.listing_with_leftovers().await?;
        let slices = listing.slices.into_keys().rev();
        let slices = slices.map(|previous| keys::slice(&self.directory, previous));
        let segments = listing.segments.into_iter().map(|(_, key)| key);
        let manifests = listing.manifests.into_iter();
        let manifests = manifests.map(|number| keys::manifest(&self.directory, number));

        let mut removed = 0;
        for key in slices.chain(segments).chain(manifests) {
            self.objects.delete(&key).await?;
            removed += 1;
        }
        *self.index() = None;
        Ok(removed)
    }
}
