//! Checks that loaded collections are still there, and still have their documents.
//!
//! Index builds take hours, in which another client can drop a collection, or the target can restart without its data. A repeated
//! `createIndexes` then creates an empty collection with the right name. So a load confirms each collection before it is done,
//! and all of them once more at its end.

use std::collections::BTreeMap;

use headwater_model::Namespace;
use headwater_point_in_time::naming::Item;

use super::create::CreatePlan;
use super::data_collection::DataCollection;
use super::{Load, LoadError, Stage, Step, is_user_collection};
use crate::read_back::{Caveat, other_count};

/// A collection as the load has left it.
struct Expected {
    /// Its present name, which may be the temporary one.
    name: Namespace,
    /// The name of what stores its documents, which for a time series may be a collection of buckets.
    stored_as: Namespace,
    data: DataCollection,
    /// `None` if an older release has saved the cursor.
    uuid: Option<String>,
    documents: u64,
    /// Whether it has taken the place of an old collection, so that applications may use it already.
    is_swapped_in: bool,
}

/// The UUIDs of what a target has, by name. The view of a time series has none.
type Listing = BTreeMap<Namespace, Option<String>>;

/// What has happened to a collection since it was loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Dropped,
    Replaced,
    Emptied,
    /// It has this number of documents instead.
    Count(u64),
}

impl Change {
    fn text(self, sent: u64) -> String {
        match self {
            Change::Dropped => "it no longer exists".to_owned(),
            Change::Replaced => "another collection has taken its name".to_owned(),
            Change::Emptied => other_count(0, sent),
            Change::Count(held) => other_count(held, sent),
        }
    }
}

impl Expected {
    /// What has happened, unless the target still has this very collection.
    fn identify(&self, listing: &Listing) -> Option<Change> {
        if !listing.contains_key(&self.name) {
            return Some(Change::Dropped);
        }

        let is_ours = |name| listing.get(name) == Some(&self.uuid);
        let is_same = self.uuid.is_none() || is_ours(&self.name) || is_ours(&self.stored_as);
        (!is_same).then_some(Change::Replaced)
    }
}

impl Load<'_> {
    /// Confirms the collections among these items that are loaded and have not failed. One that has changed fails.
    pub(super) async fn confirm(&self, item_indexes: &[usize]) -> Result<(), LoadError> {
        let mut expected = BTreeMap::new();
        let mut loaded = Vec::new();
        for index in item_indexes {
            let (item, plan) = &self.items[*index];
            if let Some(collection) = self.expected(item, plan) {
                expected.insert(&item.to, collection);
                loaded.push(*index);
            }
        }

        let listing = self.list(expected.values()).await?;
        let confirm = |item, plan| self.confirm_one(item, plan, &expected, &listing);
        self.for_each(&loaded, Step::Verifying, confirm).await
    }

    fn expected(&self, item: &Item, plan: &CreatePlan) -> Option<Expected> {
        if !is_user_collection(item) || self.outcomes.has_failed(&item.to) {
            return None;
        }

        let (name, documents, uuid) = match self.progress.stage(&item.to)? {
            stage if stage == Stage::NOTHING_TO_LOAD => return None,
            Stage::Counted { documents, uuid, .. } => (&plan.name, documents, uuid),
            Stage::Done { documents, uuid, .. } => (&item.to, documents, uuid),
            Stage::Claimed | Stage::Documents { .. } => return None,
        };
        Some(Expected {
            name: name.clone(),
            stored_as: item.data_of(name),
            data: plan.data.renamed(item, name),
            uuid,
            documents,
            is_swapped_in: *name != plan.name,
        })
    }

    async fn list(&self, collections: impl Iterator<Item = &Expected>) -> Result<Listing, LoadError> {
        let names = collections.flat_map(|collection| [collection.name.clone(), collection.stored_as.clone()]);
        let existing = self.target.existing_among(names.collect()).await?;
        Ok(existing.into_iter().map(|(name, found)| (name, found.uuid)).collect())
    }

    async fn confirm_one(
        &self,
        item: &Item,
        plan: &CreatePlan,
        expected: &BTreeMap<&Namespace, Expected>,
        listing: &Listing,
    ) -> Result<(), LoadError> {
        let to = item.to.clone();
        let expected = &expected[&to];
        // Documents that were added since an earlier attempt missed some do not make the collection equal.
        if let Some(difference) = self.progress.difference(&to) {
            return Err(LoadError::Differs { to, difference });
        }

        let change = match expected.identify(listing) {
            None if plan.can_expire() => return self.doubt(&to, Caveat::Expires),
            None => self.recount(expected).await?,
            lost => lost,
        };
        match change {
            None => Ok(()),
            Some(Change::Count(held)) if expected.is_swapped_in && held > expected.documents => {
                self.doubt(&to, Caveat::InUse)
            }
            Some(change) => self.fail(to, expected, change).await,
        }
    }

    /// Without `--verify`, applications may begin to write during the index builds. So only an empty collection counts then.
    async fn recount(&self, expected: &Expected) -> Result<Option<Change>, LoadError> {
        if !self.settings.reads_back {
            let is_emptied = expected.documents > 0 && self.target.is_empty(&expected.data).await?;
            return Ok(is_emptied.then_some(Change::Emptied));
        }

        Ok(match self.count(&expected.data, expected.documents).await? {
            held if held == expected.documents => None,
            0 => Some(Change::Emptied),
            held => Some(Change::Count(held)),
        })
    }

    fn doubt(&self, to: &Namespace, caveat: Caveat) -> Result<(), LoadError> {
        if self.settings.reads_back {
            self.progress.add_caveat(to, caveat);
        }
        Ok(())
    }

    async fn fail(&self, to: Namespace, expected: &Expected, change: Change) -> Result<(), LoadError> {
        let how = change.text(expected.documents);
        if self.settings.reads_back {
            self.progress.record_difference(&to, expected.documents, how.clone());
        }

        // The documents that were loaded are gone, so a resumed load begins this collection again.
        if !matches!(change, Change::Count(_)) {
            match change {
                _ if expected.name != to => {}
                Change::Dropped => self.outcomes.record_absence(&to),
                _ => self.outcomes.record_loss(&to),
            }
            self.progress.advance(&to, Stage::Claimed).await?;
        }

        Err(if self.settings.reads_back {
            LoadError::Differs { to, difference: how }
        } else {
            LoadError::Lost { to, how }
        })
    }
}
