//! Capped collections of sources with a feature compatibility below 5.0. Such a server removes the oldest documents of
//! a full collection without logging it, so the head has to remove the same ones.
//!
//! This need not happen after each insert. On these servers only inserts change such a collection (its documents cannot
//! be deleted one by one, nor change their size). What is left is always the longest sequence of newest documents that
//! fits, so trimming late gives the same result as trimming at once.
//!
//! This no longer holds after the source is upgraded. From then on it logs the removals; and from 6.0 on, documents can
//! also be deleted and grow, and bounds can shrink, while nothing is removed before the next insert. So the head keeps
//! the state of the collection at the upgrade, and the next trim finds in that state what the source had removed by
//! then.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_model::{CollectionUuid, Namespace};
use headwater_oplog::collection::Capped;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::record::{Record, ResolvedRecord};
use headwater_oplog::source::Compatibility;
use headwater_store::blocks::Blocks;

use super::Head;
use crate::collection::Collection;
use crate::error::HeadError;
use crate::scan::{self, Scan};
use crate::stack;
use crate::tree::Expected;

/// Documents by their place in natural order, oldest first. Within a capped collection places are unique.
type Places = BTreeSet<(u64, DocumentKey)>;

/// Turns the loss of a block into an empty result. That collection is then not trimmed, but the others and the image go on.
fn default_if_lost<T: Default>(read: Result<T, HeadError>) -> Result<T, HeadError> {
    match read {
        Err(error) if error.is_loss() => Ok(T::default()),
        read => read,
    }
}

impl Head {
    /// Removes the oldest documents of full capped collections, if the source does so without logging it.
    ///
    /// Call it before each image, and before documents are read.
    ///
    /// Collections whose layers exceed their bounds by at most `slack_percent` are left alone. 0 trims all of them,
    /// which an image for reading needs; a larger value saves work in a head that continues.
    pub async fn trim_capped(&mut self, slack_percent: u64) -> Result<(), HeadError> {
        if self.interpreter.source().compatibility().is_none() {
            self.learn_compatibility().await?;
        }
        self.trim_by_saved_states().await?;
        if self.interpreter.source().logs_capped_overflow() {
            return Ok(());
        }

        let capped: Vec<CollectionUuid> = self
            .collections()
            .filter(|collection| collection.is_capped() && collection.keeps_documents() && !collection.is_partial())
            .map(|collection| collection.uuid())
            .collect();
        for uuid in capped {
            if !may_exceed_bounds(self.readable(uuid)?, slack_percent)? {
                continue;
            }
            let evicted = default_if_lost(evicted_documents(&self.blocks, self.readable(uuid)?, &Places::new()).await)?;
            self.delete(uuid, evicted.into_iter().map(|(_, key)| key))?;
        }
        Ok(())
    }

    /// Reads the feature compatibility version from the data of the initial sync or image.
    pub(super) async fn learn_compatibility(&mut self) -> Result<(), HeadError> {
        let namespace = Namespace::new("admin", "system.version");
        let Some(versions) = self
            .collections()
            .find(|collection| *collection.namespace() == namespace)
        else {
            return Ok(());
        };

        let id = bson::rawdoc! { "_id": Compatibility::ID };
        let key =
            DocumentKey::of_document(id.as_bytes()).map_err(|error| HeadError::document(versions.uuid(), error))?;
        let record = match scan::record_of(&self.blocks, versions, &key).await {
            Ok(Some(record)) => record,
            // The version in the image is nearly as good, and the loss of this one block must not make every collection
            // unreadable.
            Ok(None) | Err(HeadError::Lost { .. }) => return Ok(()),
            Err(error) => return Err(error),
        };

        if let ResolvedRecord::Document { doc, .. } = stack::resolve(versions.uuid(), &key.0, record)? {
            let source = self.interpreter.source().with_compatibility(Compatibility::of(&doc));
            self.interpreter.set_source(source);
        }
        Ok(())
    }

    /// Keeps the present state of all capped collections, because from now on the source logs what it removes from
    /// them.
    pub(super) fn save_untrimmed_states(&mut self) {
        for collection in self
            .collections
            .values_mut()
            .filter(|collection| collection.is_capped())
        {
            collection.save_untrimmed_state();
        }
    }

    /// Deletes the documents that the source had evicted before it began to log evictions, as the saved states show.
    async fn trim_by_saved_states(&mut self) -> Result<(), HeadError> {
        let untrimmed = self
            .collections()
            .filter(|collection| !collection.untrimmed_states.is_empty() && !collection.is_partial());
        for uuid in untrimmed.map(|collection| collection.uuid()).collect::<Vec<_>>() {
            let collection = self.readable(uuid)?;
            let mut gone = Places::new();
            for saved_state in &collection.untrimmed_states {
                let more = default_if_lost(evicted_documents(&self.blocks, saved_state, &gone).await)?;
                gone.extend(more);
            }

            // A document with the same key that was inserted later has another place, and stays.
            let present = default_if_lost(places(&self.blocks, collection).await)?;
            let present = present.into_iter().map(|(place, _, key)| (place, key));
            let evicted: Vec<_> = present.filter(|document| gone.contains(document)).collect();
            self.delete(uuid, evicted.into_iter().map(|(_, key)| key))?;
            if let Some(collection) = self.collections.get_mut(&uuid) {
                collection.untrimmed_states.clear();
            }
        }

        // Until its collections are trimmed, an image states the old version although its data show the new one. By
        // that, `open` knows that they still have to be trimmed.
        let release = self.interpreter.source().at_least();
        if release > self.source_version.parse()? {
            self.source_version = release.to_string();
        }
        Ok(())
    }

    fn delete(&mut self, uuid: CollectionUuid, keys: impl Iterator<Item = DocumentKey>) -> Result<(), HeadError> {
        let Some(collection) = self.collections.get_mut(&uuid) else {
            return Ok(());
        };
        for key in keys {
            if let Some(repair) = self.repair.upgrade() {
                repair.lock().change(uuid, &key, || Record::Deleted);
            }
            let put = collection.put(key.0.clone(), Record::Deleted, None);
            let grown = put.map_err(|error| HeadError::change(uuid, &key.0, error))?;
            self.memory = self.memory.saturating_add_signed(grown);
        }
        Ok(())
    }
}

fn bounds(collection: &Collection) -> Result<Option<Capped>, HeadError> {
    Capped::of(collection.options()).map_err(|error| HeadError::document(collection.uuid(), error))
}

/// Whether the layers may exceed the bounds by more than `slack_percent`.
fn may_exceed_bounds(collection: &Collection, slack_percent: u64) -> Result<bool, HeadError> {
    let Some(bounds) = bounds(collection)? else {
        return Ok(false);
    };
    let with_slack = |bound: u64| bound.saturating_add(bound.saturating_mul(slack_percent) / 100);

    // Several layers may have records of the same document. So these sums are upper limits, which a compaction makes
    // exact.
    let records: u64 = collection.layers().iter().map(|layer| layer.root.records).sum();
    let bytes: u64 = collection.layers().iter().map(|layer| layer.root.bytes).sum();
    let is_large = bytes.saturating_add(collection.memory() as u64) > with_slack(bounds.size);
    let has_too_many = bounds.max > 0 && records > with_slack(bounds.max);
    Ok(slack_percent == 0 || is_large || has_too_many)
}

/// Place, length and key of each document, oldest first.
async fn places(blocks: &Arc<dyn Blocks>, collection: &Collection) -> Result<Vec<(u64, u64, DocumentKey)>, HeadError> {
    let mut oldest_first = Vec::new();
    let mut scan = Scan::new(blocks, collection, None, Expected::All);
    loop {
        let batch = scan.next_batch().await?;
        if batch.is_empty() {
            break;
        }
        oldest_first.extend(
            batch
                .into_iter()
                .map(|(key, doc, place)| (place, doc.len() as u64, key)),
        );
    }

    oldest_first.sort_by_key(|(place, ..)| *place);
    Ok(oldest_first)
}

/// The documents that the source has removed, beyond those in `gone`.
async fn evicted_documents(
    blocks: &Arc<dyn Blocks>,
    collection: &Collection,
    gone: &Places,
) -> Result<Places, HeadError> {
    let Some(bounds) = bounds(collection)? else {
        return Ok(Places::new());
    };

    let present = places(blocks, collection).await?.into_iter();
    let present: Vec<_> = present
        .map(|(place, bytes, key)| ((place, key), bytes))
        .filter(|(found, _)| !gone.contains(found))
        .collect();

    let count = bounds.overflow(present.iter().rev().map(|(_, bytes)| *bytes));
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    Ok(present.into_iter().take(count).map(|(found, _)| found).collect())
}
