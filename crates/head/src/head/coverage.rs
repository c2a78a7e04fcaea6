//! Which collections the head has: the filter leaves some out, and one that enters the backup is copied page by page.
//!
//! A partial collection keeps its definition, so that it is known when a rename or another filter lets it in. While it is
//! copied it takes the oplog as usual. A page then replaces what is there for its documents, and the changes that they had
//! since the page was ordered are applied again. The copy belongs to a [`Repair`], and counts once that takes effect.
//!
//! A collection is *partial* while the head lacks its documents, and a *page* is the answer to one read of the source:
//!
//! ```text
//! begin_copy
//! begin_page     from here on, the repair records the effects on the collection
//!   the source reads {_id: 1, n: 5}; then an entry sets n to 6, and the head applies it
//! end_page       puts {_id: 1, n: 5}, and applies the recorded change again: n is 6
//! ```

use std::collections::BTreeSet;

use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace, NamespaceFilter};
use headwater_oplog::effect::Effect;
use headwater_oplog::entry::Entry;
use headwater_oplog::filter::announced;
use headwater_oplog::key::DocumentKey;

use super::Head;
use crate::collection::Collection;
use crate::error::ApplyError;
use crate::live::Counts;
use crate::repair::{PageBound, Repair};

/// What a copy needs next.
pub enum NextPage {
    /// The documents after this one, or from the beginning.
    After(Option<Bytes>),
    /// Nothing.
    None,
}

impl Head {
    /// The filter with which the last entry was stored.
    pub fn filter(&self) -> &NamespaceFilter {
        &self.filter
    }

    /// Removes the documents that a filter leaves out. The collections that it lets in stay partial until they are copied.
    pub fn set_filter(&mut self, filter: NamespaceFilter) {
        let excluded = self
            .collections()
            .filter(|collection| !filter.includes(collection.namespace()));
        for uuid in Vec::from_iter(excluded.map(Collection::uuid)) {
            self.leave_out(uuid);
        }
        self.filter = filter;
    }

    /// Takes over the filter that an entry announces, before its effects are applied.
    pub fn follow_filter(&mut self, entry: &Entry<'_>) -> Result<(), ApplyError> {
        if let Some(filter) = announced(entry).map_err(ApplyError::Unreadable)? {
            self.set_filter(filter);
        }
        Ok(())
    }

    /// By how much [`Head::live`] has changed since the last call only because collections left or entered the backup.
    pub fn take_coverage_change(&mut self) -> Counts {
        std::mem::take(&mut self.coverage_change)
    }

    /// Counts the difference between `before` and the present live counts as a change of coverage.
    fn record_coverage_change(&mut self, before: Counts) {
        for ((sum, now), before) in self.coverage_change.iter_mut().zip(self.live.counts()).zip(before) {
            *sum += now - before;
        }
    }

    /// Drops the target of a rename. If its successor is partial, that would look like the loss of all its documents. So as many
    /// of them as the successor is known to have count as a change of coverage instead.
    pub(super) fn drop_replaced(&mut self, target: CollectionUuid, successor: CollectionUuid) {
        let [documents, collections, databases] = self.live.counts();
        self.drop_collection(target);
        if let Some(successor) = self.collection(successor).filter(|collection| collection.is_partial) {
            let expected = (self.live.documents + successor.omitted_inserts) as i64;
            self.record_coverage_change([documents.min(expected), collections, databases]);
        }
    }

    /// The collections that a backup with this filter should have, and that the head lacks.
    pub fn uncopied<'a>(&'a self, filter: &'a NamespaceFilter) -> impl Iterator<Item = &'a Collection> {
        // The buffers of a resharding in `config` are never restored.
        let is_restored = |name: &Namespace| name.is_backed_up() && (name.db != "config" || name.is_optional());
        let candidates = self.had_partial.then(|| self.collections()).into_iter().flatten();
        let partial = candidates.filter(move |collection| collection.is_partial && is_restored(collection.namespace()));
        partial.filter(|collection| filter.includes(collection.namespace()))
    }

    /// Begins to copy a partial collection, in place of what an earlier attempt has left.
    pub fn begin_copy(&mut self, repair: &Repair, uuid: CollectionUuid) {
        if self
            .collection(uuid)
            .is_some_and(|collection| collection.is_partial && self.filter.includes(collection.namespace()))
        {
            self.clear(uuid);
            let mut corrections = repair.0.lock();
            corrections.copies.insert(uuid, false);
            corrections.bound = None;
        }
    }

    /// Prepares for a page that is read at the head's position or later. `None` if the collection has left the backup again.
    pub fn begin_page(&self, repair: &Repair, uuid: CollectionUuid) -> Option<&Collection> {
        let found = match self.collection(uuid) {
            Some(collection) if self.is_being_copied(uuid) => Some(collection),
            _ => None,
        };
        repair.0.lock().page = found.map(|_| (uuid, Vec::new()));
        found
    }

    /// Adds the page. The head must reach the position at which it was read before the repair takes effect, and for a capped
    /// collection before this call.
    pub fn end_page(&mut self, repair: &Repair, documents: Vec<Bytes>, is_last: bool) -> Result<NextPage, ApplyError> {
        let (page, bound) = {
            let mut corrections = repair.0.lock();
            (corrections.page.take(), corrections.bound.take())
        };
        let Some((uuid, later_effects)) = page.filter(|(uuid, _)| self.is_being_copied(*uuid)) else {
            return Ok(NextPage::None);
        };
        // The page of a capped collection may have skipped documents, so the copy starts again.
        if bound.is_some_and(|bound| bound.has_moved) {
            return Ok(NextPage::After(None));
        }

        let last = if is_last { None } else { documents.last().cloned() };
        let mut effects = effects_of_page(uuid, documents, &later_effects)?;
        self.apply_effects(self.applied, &mut effects)?;

        // The next page of a capped collection begins after this page's last document, so the repair watches whether that moves.
        let mut corrections = repair.0.lock();
        if let Some(last) = &last
            && self.collection(uuid).is_some_and(Collection::is_capped)
        {
            corrections.bound = Some(PageBound {
                collection: uuid,
                key: DocumentKey::of_document(last).map_err(ApplyError::Unreadable)?,
                has_moved: false,
            });
            for effect in &later_effects {
                corrections.follow_bound(effect);
            }
        }
        corrections.copies.insert(uuid, is_last);
        Ok(if is_last { NextPage::None } else { NextPage::After(last) })
    }

    /// Whether the effect changes a document of a collection that the head neither has nor copies.
    pub(super) fn is_outside_backup(&self, effect: &Effect) -> bool {
        let (Effect::Put { collection, .. } | Effect::Change { collection, .. } | Effect::Delete { collection, .. }) =
            effect
        else {
            return false;
        };
        self.had_partial
            && self.collection(*collection).is_some_and(Collection::is_partial)
            && !self.is_being_copied(*collection)
    }

    fn is_being_copied(&self, uuid: CollectionUuid) -> bool {
        self.repair
            .upgrade()
            .is_some_and(|repair| repair.lock().copies.contains_key(&uuid))
    }

    /// Removes the documents of a collection, which is partial from now on.
    pub fn leave_out(&mut self, collection: CollectionUuid) {
        let is_whole = self
            .collection(collection)
            .is_some_and(|collection| !collection.is_partial);
        if let Some(repair) = self.repair.upgrade()
            && (is_whole || self.is_being_copied(collection))
        {
            repair.lock().follow(collection, &Effect::Clear { collection });
        }
        if is_whole {
            self.set_partial(collection, true);
        }
        self.clear(collection);
    }

    pub(super) fn set_partial(&mut self, uuid: CollectionUuid, is_partial: bool) {
        let before = self.live.counts();
        self.reclassify(uuid, |collection| {
            collection.is_partial = is_partial;
            collection.running_amount = None;
        });
        self.had_partial = true;
        self.record_coverage_change(before);
    }
}

/// The documents of a page, followed by the effects that they overwrite. New documents are inserted again too, which puts them
/// behind the page in a capped collection.
fn effects_of_page(
    collection: CollectionUuid,
    documents: Vec<Bytes>,
    later_effects: &[Effect],
) -> Result<Vec<Effect>, ApplyError> {
    let mut effects = Vec::new();
    let mut replaced = BTreeSet::new();
    for doc in documents {
        let key = DocumentKey::of_document(&doc).map_err(ApplyError::Unreadable)?;
        // A frame may have arrived twice.
        if replaced.insert(key.clone()) {
            effects.push(Effect::Put {
                collection,
                named: Bytes::new(),
                key,
                doc,
                moves_to_capped_end: true,
                inserted: true,
            });
        }
    }

    for effect in later_effects {
        let is_applied_again = match effect {
            Effect::Put {
                key, inserted: true, ..
            } => {
                replaced.insert(key.clone());
                true
            }
            Effect::Put { key, .. } | Effect::Change { key, .. } | Effect::Delete { key, .. } => replaced.contains(key),
            _ => false,
        };
        if is_applied_again {
            effects.push(effect.clone());
        }
    }
    Ok(effects)
}
