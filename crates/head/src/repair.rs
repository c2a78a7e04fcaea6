//! Corrections of a head that differs from its source.
//!
//! The head goes on applying the oplog while the source is read, so a copy from the source is out of date when it
//! arrives. A [`Repair`] therefore follows the oplog too. It records the changes of the documents that are being read
//! ([`crate::Head::watch`]), applies them to each copy, and keeps the copies up to date until all of them take effect at
//! one position ([`crate::Head::apply_repair`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use headwater_model::{BlockId, CollectionUuid};
use headwater_oplog::effect::Effect;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::record::{CappedOrder, Record};
use headwater_protocol::agent::CollectionMeta;
use parking_lot::Mutex;

/// The corrections that wait to take effect. Clones share them; when the last is dropped, the head records nothing more.
#[derive(Clone, Debug)]
pub struct Repair(pub(crate) Arc<Mutex<Corrections>>);

#[derive(Debug, Default)]
pub(crate) struct Corrections {
    /// The documents that are being read at the source, each with its changes since the watch began.
    watched: BTreeMap<(CollectionUuid, DocumentKey), Option<Record>>,
    /// The collections that were created, dropped, emptied or altered since the watch began.
    redefined: BTreeSet<CollectionUuid>,
    /// The correct documents as of the head's position.
    pub documents: BTreeMap<(CollectionUuid, DocumentKey), Record>,
    /// The correct definitions; `None` for a collection that the source does not have.
    pub definitions: BTreeMap<CollectionUuid, Option<CollectionMeta>>,
    /// The lost subtrees that are being replaced; see [`Repair::omit`].
    pub lost_subtrees: Option<(CollectionUuid, Arc<BTreeSet<BlockId>>)>,
    /// The lost subtrees that the corrections replace.
    pub replaced: BTreeMap<CollectionUuid, BTreeSet<BlockId>>,
    /// The partial collections that are being copied, each with whether it has its last page.
    pub copies: BTreeMap<CollectionUuid, bool>,
    /// The collection of which a page is being read, with its effects since then.
    pub page: Option<(CollectionUuid, Vec<Effect>)>,
    pub bound: Option<PageBound>,
    /// Whether an entry could not be applied to a correction, which is then out of date.
    pub is_void: bool,
}

/// The document after which the next page of a capped collection begins.
#[derive(Debug)]
pub(crate) struct PageBound {
    pub collection: CollectionUuid,
    pub key: DocumentKey,
    /// Whether its `_id` was inserted again. That moves it to the end, so the page would skip documents.
    pub has_moved: bool,
}

impl Repair {
    /// Whether an entry has changed this document or its collection since the watch began.
    pub fn was_changed(&self, collection: CollectionUuid, key: &DocumentKey) -> bool {
        let is_untouched = self.0.lock().watched.get(&(collection, key.clone())) == Some(&None);
        !is_untouched || self.was_redefined(collection)
    }

    /// Whether an entry has created, dropped or altered this collection since the watch began.
    pub fn was_redefined(&self, collection: CollectionUuid) -> bool {
        self.0.lock().redefined.contains(&collection)
    }

    /// Adds the correction of a watched document: what the source had when the watch began, or `None` if it had nothing.
    pub fn correct_document(&self, collection: CollectionUuid, key: DocumentKey, document: Option<&[u8]>) {
        let mut corrections = self.0.lock();
        let key = (collection, key);
        let at_watch = document.map_or(Record::Deleted, document_record);
        let now = match corrections.watched.remove(&key) {
            Some(Some(changes)) => Record::compose(at_watch, changes).ok(),
            Some(None) => Some(at_watch),
            // The document was not watched, so its changes are unknown.
            None => None,
        };

        corrections.is_void |= now.is_none();
        corrections.documents.extend(now.map(|now| (key, now)));
    }

    /// Lets the comparison of this collection treat lost subtrees as empty. It then finds their documents missing, and so
    /// corrects them.
    pub fn omit(&self, collection: CollectionUuid, lost: BTreeSet<BlockId>) {
        self.0.lock().lost_subtrees = Some((collection, Arc::new(lost)));
    }

    /// Removes omitted subtrees when the corrections take effect. Every document in their ranges must have been compared, and
    /// corrected if it differed.
    pub fn replace(&self, collection: CollectionUuid, lost: impl IntoIterator<Item = BlockId>) {
        self.0.lock().replaced.entry(collection).or_default().extend(lost);
    }

    /// Adds the correction of a definition. A collection that the head lacks is created without documents.
    pub fn correct_definition(&self, collection: CollectionUuid, definition: Option<CollectionMeta>) {
        let mut corrections = self.0.lock();
        corrections.is_void |= corrections.redefined.contains(&collection);
        corrections.definitions.insert(collection, definition);
    }
}

fn document_record(document: &[u8]) -> Record {
    Record::Document {
        doc: Bytes::copy_from_slice(document),
        place: CappedOrder::None,
    }
}

impl Corrections {
    /// Ends the last watch and begins another.
    pub fn watch(&mut self, documents: impl IntoIterator<Item = (CollectionUuid, DocumentKey)>) {
        self.watched = documents.into_iter().map(|document| (document, None)).collect();
        self.redefined.clear();
    }

    /// Follows an effect on this collection.
    pub fn follow(&mut self, collection: CollectionUuid, effect: &Effect) {
        self.follow_bound(effect);
        if let Some((_, effects)) = self.page.as_mut().filter(|(uuid, _)| *uuid == collection) {
            effects.push(effect.clone());
        }

        match effect {
            Effect::Put { key, doc, .. } => self.change(collection, key, || document_record(doc)),
            Effect::Change { key, change, .. } => {
                self.change(collection, key, || Record::Changes(vec![change.clone().detached()]));
            }
            Effect::Delete { key, .. } => self.change(collection, key, || Record::Deleted),
            Effect::Clear { .. } => {
                self.copies.remove(&collection);
                let mut concerned = self.watched.keys().chain(self.documents.keys());
                self.is_void |= concerned.any(|(uuid, _)| *uuid == collection);
                self.redefine(collection);
            }
            Effect::Rename {
                drop_target: Some(target),
                ..
            } => {
                self.redefine(*target);
                self.redefine(collection);
            }
            _ => self.redefine(collection),
        }
    }

    /// Notes if an effect inserts the document of the [`PageBound`] again.
    pub fn follow_bound(&mut self, effect: &Effect) {
        if let Some(bound) = &mut self.bound
            && let Effect::Put {
                collection,
                key,
                inserted: true,
                ..
            } = effect
        {
            bound.has_moved |= bound.collection == *collection && bound.key == *key;
        }
    }

    /// Follows the change of one document.
    pub fn change(&mut self, collection: CollectionUuid, key: &DocumentKey, newer: impl Fn() -> Record) {
        let key = (collection, key.clone());
        let mut composed = |older: Record| {
            let composed = Record::compose(older, newer());
            self.is_void |= composed.is_err();
            composed.unwrap_or(Record::Deleted)
        };

        if let Some(changes) = self.watched.get_mut(&key) {
            *changes = Some(changes.take().map_or_else(&newer, &mut composed));
        }
        if let Some(correct) = self.documents.get_mut(&key) {
            *correct = composed(std::mem::replace(correct, Record::Deleted));
        }
    }

    fn redefine(&mut self, collection: CollectionUuid) {
        self.redefined.insert(collection);
        self.is_void |= self.definitions.contains_key(&collection);
    }
}
