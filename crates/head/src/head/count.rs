//! How many documents a collection has, and how many bytes they take.
//!
//! An `Amount` is the running count that a collection keeps. Its *tally* has the writes that the head counted without keeping
//! their documents. A [`Count`] is the answer to a caller: the count of the stack, corrected by the tally.

use headwater_model::{CollectionUuid, limits};
use headwater_oplog::collection::Capped;
use headwater_oplog::record::ResolvedRecord;

use super::Head;
use crate::collection::{Amount, Collection, document_bytes};
use crate::error::HeadError;
use crate::merge::{Merge, Step};
use crate::scan;
use crate::stack;
use crate::touched;
use crate::tree::Expected;

/// The result of [`Head::count`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// Documents.
    pub documents: u64,
    /// Bytes of BSON.
    pub bytes: u64,
    /// Whether `documents` is exact.
    pub is_exact: bool,
}

/// Reduces the count to what a capped collection can hold, for sources that do not log the documents that it loses.
fn clamp_to_capacity(options: &[u8], count: &mut Count) {
    let Ok(Some(bounds)) = Capped::of(options) else { return };
    let fits = match count.bytes {
        0 => count.documents,
        bytes => (u128::from(count.documents) * u128::from(bounds.size) / u128::from(bytes)) as u64,
    };
    let capacity = if bounds.max == 0 { fits } else { fits.min(bounds.max) };
    if count.documents > capacity {
        count.bytes = (u128::from(count.bytes) * u128::from(capacity) / u128::from(count.documents)) as u64;
        count.documents = capacity;
        count.is_exact = false;
    }
}

impl Head {
    /// Counts a collection's documents, without reading those that did not change since its bottom layer was written.
    ///
    /// `documents` is exact, with these exceptions:
    ///
    /// * If reading the changes would take too long ([`limits::COUNT_CHANGES_MAX`]) or meets a lost block, it is the running count of
    ///   inserts and deletions. The changes of a capped collection are read however many they are.
    /// * If the head only counts the documents and does not keep them, `bytes` is an estimate. So is `documents` if a capped
    ///   collection lost some without a log entry.
    pub async fn count(&self, uuid: CollectionUuid) -> Result<Count, HeadError> {
        let collection = self.collections.get(&uuid).ok_or(HeadError::UnknownCollection(uuid))?;
        let mut count = self.count_stack(collection).await?;
        let Some(tally) = collection.tally else {
            return Ok(count);
        };

        let documents = count.documents.saturating_add_signed(tally.documents);
        let documents_seen = count.documents + tally.written_documents;
        let bytes_seen = count.bytes + tally.written_bytes;
        // The size of deleted and replaced documents is not known without reading them, so the average is used.
        count.bytes = match documents_seen {
            0 => 0,
            seen => (u128::from(bytes_seen) * u128::from(documents) / u128::from(seen)) as u64,
        };
        count.documents = documents;

        if collection.is_capped()
            && (tally.may_have_unlogged_evictions || !self.interpreter.source().logs_capped_overflow())
        {
            clamp_to_capacity(collection.options(), &mut count);
        }
        Ok(count)
    }

    /// About how many documents a collection has, without reading any block.
    pub fn estimate_documents(&self, uuid: CollectionUuid) -> Option<u64> {
        let collection = self.collections.get(&uuid)?;
        let bottom = || Amount::of_bottom(collection.layers(), collection.is_capped());
        let stored = collection.amount().unwrap_or_else(bottom).documents;
        Some(stored.saturating_add_signed(collection.tally.map_or(0, |tally| tally.documents)))
    }

    async fn count_stack(&self, collection: &Collection) -> Result<Count, HeadError> {
        if collection.is_settled() {
            return Ok(Count {
                documents: collection.documents(),
                bytes: collection.bytes(),
                is_exact: true,
            });
        }

        let layers = collection.layers();
        let has_plain_bottom = layers.first().is_some_and(|layer| layer.plain);
        let table_records = collection.tables().map(|table| table.len()).sum::<usize>();
        let newer = layers.iter().skip(usize::from(has_plain_bottom));
        let changes = newer.map(|layer| layer.root.records).sum::<u64>() + table_records as u64;

        let estimate = |Amount { documents, bytes }| Count {
            documents,
            bytes,
            is_exact: false,
        };
        let has_too_many_changes =
            !collection.is_capped() && limits::COUNT_CHANGES_MAX.is_exceeded_by(changes as usize);
        match collection.amount() {
            Some(running) if has_too_many_changes => Ok(estimate(running)),
            running => match self.count_merged(collection, has_plain_bottom).await {
                // The loss matters to a reader of those documents only.
                Err(error) if error.is_loss() => Ok(estimate(
                    running.unwrap_or_else(|| Amount::of_bottom(layers, collection.is_capped())),
                )),
                counted => counted,
            },
        }
    }

    /// Lets the images of this head store how many documents each collection has, and counts those without a running count.
    /// Releases before feature level 3 take such an image for damaged, since they count only the bottom layers.
    pub async fn count_for_images(&mut self) -> Result<(), HeadError> {
        let unknown = self
            .collections
            .values()
            .filter(|collection| collection.amount().is_none());
        for uuid in unknown.map(Collection::uuid).collect::<Vec<_>>() {
            let Count {
                documents,
                bytes,
                is_exact,
            } = self.count(uuid).await?;
            if let Some(collection) = self.collections.get_mut(&uuid) {
                collection.running_amount = is_exact.then_some(Amount { documents, bytes });
            }
        }

        self.stores_amounts = true;
        Ok(())
    }

    /// Counts by merging the stack. The untouched subtrees of a plain bottom layer are counted unread.
    async fn count_merged(&self, collection: &Collection, has_plain_bottom: bool) -> Result<Count, HeadError> {
        let runs = |expected| scan::runs(&self.blocks, collection, None, expected);
        let expected = match collection.layers().first() {
            Some(bottom) if has_plain_bottom && bottom.root.level > 0 && collection.lost_subtrees.is_none() => {
                // Run 0 is the bottom layer.
                let changes = Merge::new(runs(Expected::Some).split_off(1));
                let touched = touched::survey(&self.blocks, &bottom.root, changes, u64::MAX).await?;
                Expected::Listed(touched.leaves)
            }
            _ => Expected::Some,
        };

        let mut merge = Merge::new(runs(expected));
        let mut count = Count {
            is_exact: true,
            ..Count::default()
        };
        while let Some(step) = merge.next(|run, _, _| has_plain_bottom && run == 0).await? {
            match step {
                Step::Subtree { entry, .. } => {
                    count.documents += entry.records;
                    count.bytes += document_bytes(entry.records, entry.bytes, collection.is_capped());
                }
                Step::Record {
                    key,
                    oldest: (_, oldest),
                    newer,
                } => {
                    let record = stack::compose_all(collection.uuid(), &key, oldest, newer)?;
                    if let ResolvedRecord::Document { doc, .. } = stack::resolve(collection.uuid(), &key, record)? {
                        count.documents += 1;
                        count.bytes += doc.len() as u64;
                    }
                }
            }
        }
        Ok(count)
    }
}
