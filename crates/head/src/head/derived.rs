//! Follows which collections are only results of `$out`. Applications drop such results as a matter of course.

use headwater_model::CollectionUuid;
use headwater_oplog::effect::Effect;

use super::Head;
use crate::collection::Collection;

/// Every manifest lists them. A further result counts as ordinary data.
const DERIVED_MAX: usize = 256;

impl Head {
    /// Whether a collection is a result of `$out` that could be computed again: it has replaced no documents, nobody has written
    /// to it, and no other collection of users has gone since.
    pub fn is_derived(&self, uuid: CollectionUuid) -> bool {
        self.derived.contains(&uuid)
    }

    /// Takes an effect before it is applied.
    pub(super) fn follow_derived(&mut self, effect: &Effect) {
        match effect {
            Effect::Rename {
                collection,
                drop_target,
                ..
            } => {
                let replaced = drop_target.filter(|target| target != collection);
                let replaced_documents = replaced.filter(|target| self.estimate_documents(*target) > Some(0));
                let name = self.collection(*collection).map(Collection::namespace);
                let is_output = name.is_some_and(|name| name.is_unfinished_output());

                match (replaced_documents, replaced) {
                    (Some(target), _) => self.follow_drop(target),
                    (None, Some(empty)) => _ = self.derived.remove(&empty),
                    (None, None) => {}
                }
                if is_output && replaced_documents.is_none() && self.derived.len() < DERIVED_MAX {
                    self.derived.insert(*collection);
                }
            }
            _ if self.derived.is_empty() => {}
            Effect::Drop { collection } => self.follow_drop(*collection),
            Effect::Put { collection, .. } | Effect::Change { collection, .. } | Effect::Delete { collection, .. } => {
                self.derived.remove(collection);
            }
            _ => {}
        }
    }

    /// Any result may be the last copy of a collection that has gone.
    fn follow_drop(&mut self, uuid: CollectionUuid) {
        let is_of_users = |gone: &Collection| gone.is_user_collection() && !gone.namespace().is_transient();
        if !self.derived.remove(&uuid) && self.collection(uuid).is_some_and(is_of_users) {
            self.derived.clear();
        }
    }
}
