//! Reads past damage through the same oplog in other stores, and stores those slices again.
//!
//! A slice has the same bytes in every store, but each store merges other slices into a segment. So a damaged segment is built
//! again, from its own intact slices and those of the others.
//!
//! There are two separate steps. A reader that meets damage takes a *detour*: it reads from another store up to the end of the
//! damaged object, and writes nothing. Later the owner calls [`OplogStore::heal`], which reads the same way and stores the
//! result.

use std::sync::Arc;

use async_trait::async_trait;
use headwater_model::Optime;

use super::index::{ChainPosition, SegmentRef, SliceLocation};
use super::maintain::SegmentBuilder;
use super::{KeysOf, OplogReader, OplogSlice, OplogStore, keys};
use crate::objects::{StoreError, unless_immutable};

/// The same oplog in other stores.
#[async_trait]
pub trait OtherOplogs: Send + Sync {
    /// Opens it in each store that answers.
    async fn open(&self) -> Vec<Arc<OplogStore>>;
    /// Learns that the entry after this position cannot be read in the own store.
    fn note_damage(&self, _after: Optime) {}
}

/// A reader of another store, which stands in for a damaged object.
pub(super) struct Detour {
    reader: Box<OplogReader>,
    /// The last entry of that object.
    until: Optime,
}

impl Detour {
    /// The next slice; `None` once the damaged object is passed, or the other store fails too.
    pub async fn next(&mut self) -> Option<OplogSlice> {
        if self.reader.position() >= self.until {
            return None;
        }
        let slice = self.reader.next_stored().await.ok()??;
        (slice.header.last <= self.until).then_some(slice)
    }
}

impl OplogStore {
    /// Lets readers turn to other stores where this one is damaged. Checks still see the damage.
    pub fn with_others(self, others: Arc<dyn OtherOplogs>) -> OplogStore {
        OplogStore {
            others: Some(others),
            ..self
        }
    }

    async fn open_others(&self) -> Vec<Arc<OplogStore>> {
        match &self.others {
            Some(others) => others.open().await,
            None => Vec::new(),
        }
    }

    pub(super) fn note_damage(&self, after: Optime) {
        if let Some(others) = &self.others {
            others.note_damage(after);
        }
    }

    /// The slice with the entry after `after` from the first other store that has it. `link` is the checksum that its
    /// predecessor must have, if that is known.
    pub(super) async fn detour(&self, after: Optime, link: Option<&str>) -> Option<(OplogSlice, Detour)> {
        let until = self.read_index(|index| index.locate(after)).ok()??.last();
        for other in self.open_others().await {
            let mut detour = Detour {
                reader: Box::new(other.read(after)),
                until,
            };
            let slice = detour.next().await;
            if let Some(slice) = slice.filter(|slice| link.is_none_or(|link| link == slice.header.previous_slice)) {
                return Some((slice, detour));
            }
        }
        None
    }

    /// Stores the object with the entry after `after` again, if it is damaged and other stores have its slices. Returns its key
    /// then. The caller must hold the replica set's epoch.
    pub async fn heal(self: &Arc<Self>, after: Optime, keys_of: KeysOf) -> Result<Option<String>, StoreError> {
        if self.others.is_none() {
            return Ok(None);
        }

        // No merge may free the name of a slice before it is written again.
        let _one_at_a_time = self.maintaining.lock().await;
        self.refresh().await?;

        let (is_trimmed, location) = self.read_index(|index| {
            let is_trimmed = after < index.manifest.start.after;
            (is_trimmed, if is_trimmed { None } else { index.locate(after) })
        })?;
        let healed = match location {
            None if is_trimmed => Ok(None),
            None => self.heal_end().await,
            Some(SliceLocation::Segment(segment)) => self.heal_segment(&segment, keys_of).await,
            Some(SliceLocation::Slice { previous, last, .. }) => self.heal_slices(previous, last).await,
        };
        let healed = unless_immutable(healed)?.flatten();

        self.refresh().await?;
        Ok(healed)
    }

    /// Calls `each` with the slices between two positions. Returns whether there is something to heal with: all of them could be
    /// read, and at least one came from another store.
    async fn gather(
        self: &Arc<Self>,
        previous: Optime,
        last: Optime,
        mut each: impl FnMut(OplogSlice),
    ) -> Result<bool, StoreError> {
        let mut reader = self.read(previous);
        let mut needed_others = false;
        while reader.position() < last {
            let before = reader.position();
            match reader.next_anywhere().await {
                Ok(Some(slice)) if slice.header.previous == before && slice.header.last <= last => each(slice),
                Ok(_) | Err(StoreError::Damaged { .. } | StoreError::Refused { .. }) => return Ok(false),
                Err(error) => return Err(error),
            }
            needed_others |= reader.is_on_detour();
        }
        Ok(needed_others)
    }

    /// Builds a segment again, and returns its key if it was stored. A damaged segment is overwritten. A *lost* one only stands
    /// in for slices that were damaged before their merge, so replacing it takes a new manifest.
    async fn heal_segment(
        self: &Arc<Self>,
        segment: &SegmentRef,
        keys_of: KeysOf,
    ) -> Result<Option<String>, StoreError> {
        let start = ChainPosition {
            after: segment.previous,
            slice: String::new(),
        };
        // The new segment gets a key index only if the old one has one.
        let mut builder = SegmentBuilder::new(start, segment.keys.map(|_| keys_of));
        // The index of the segment may be what is damaged.
        *self.segment.lock() = None;
        let add = |slice: OplogSlice| builder.add_slice(slice);
        if !self.gather(segment.previous, segment.end.after, add).await? {
            return Ok(None);
        }

        if segment.is_lost {
            let is_replaced = self.replace_lost_segment(segment, builder).await?;
            return Ok(is_replaced.then(|| self.segment_key(segment)));
        }

        let (mut built, bytes) = builder.finish(segment.number);
        built.follows_gap = segment.follows_gap;
        // The last checksum proves all slices, since each has that of the one before.
        if built != *segment {
            return Ok(None);
        }

        let key = self.segment_key(segment);
        self.objects.put(&key, bytes).await?;
        Ok(Some(key))
    }

    /// Stores the unmerged slices between two neighbours in the index again. That is more than one slice if some are missing.
    async fn heal_slices(self: &Arc<Self>, previous: Optime, last: Optime) -> Result<Option<String>, StoreError> {
        let mut frames = Vec::new();
        let keep = |slice: OplogSlice| frames.push((slice.header.previous, slice.frame, slice.checksum));
        if !self.gather(previous, last, keep).await? {
            return Ok(None);
        }

        // The slice after the healed ones must still link to them.
        let end = frames.last().map(|(.., checksum)| checksum);
        if self
            .open_slice(last)
            .await
            .is_ok_and(|next| Some(&next.header.previous_slice) != end)
        {
            return Ok(None);
        }

        for (previous, frame, _) in frames {
            self.objects.put(&keys::slice(&self.directory, previous), frame).await?;
        }
        Ok(Some(keys::slice(&self.directory, previous)))
    }

    /// Replaces the unreadable slices after the tip.
    async fn heal_end(&self) -> Result<Option<String>, StoreError> {
        let mut healed = None;
        for other in self.open_others().await {
            while self.broken_end().is_some() {
                let tip = self.read_index(|index| index.tip.clone())?;
                let follows =
                    |slice: &OplogSlice| slice.header.previous == tip.after && slice.header.previous_slice == tip.slice;
                let key = keys::slice(&self.directory, tip.after);
                let slice = other.read(tip.after).next_stored().await.ok().flatten().filter(follows);
                let Some(slice) = slice else { break };
                // Writing this slice has not helped, so do not repeat it forever.
                if healed.as_ref() == Some(&key) {
                    break;
                }

                self.objects.put(&key, slice.frame).await?;
                healed = Some(key);
                self.refresh().await?;
            }
        }
        Ok(healed)
    }
}
