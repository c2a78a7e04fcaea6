//! Which collections belong to another one.
//!
//! A time series keeps its documents in a collection of buckets, and a collection with Queryable Encryption keeps counters in
//! state collections. Neither works with parts of different points in time, and a query then misses documents without an error.
//! So whatever selects, renames or replaces a collection asks for its [owner](Namespace::owner).

use std::borrow::Cow;

use crate::Namespace;

/// How the name of a collection with buckets begins, with a feature compatibility version below 9.0.
pub const BUCKETS: &str = "system.buckets.";
/// How the name of a state collection begins.
const STATE: &str = "enxcol_.";
/// The kind of state that a compaction works on. It stays until the next compaction if that one is interrupted.
pub const COMPACTING: &str = "ecoc.compact";

/// The field in which the server keeps the tags by which encrypted queries find a document.
pub const SEARCH_TAGS: &str = "__safeContent__";

/// What a collection is to its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role<'a> {
    /// It has the buckets of a time series.
    Buckets,
    /// It has this kind of state of Queryable Encryption, such as `esc`.
    State(&'a str),
}

impl Role<'_> {
    /// The collection that has this role for an owner.
    pub fn of(self, owner: &Namespace) -> Namespace {
        let coll = match self {
            Role::Buckets => format!("{BUCKETS}{}", owner.coll),
            Role::State(kind) => format!("{STATE}{}.{kind}", owner.coll),
        };
        Namespace::new(&owner.db, coll)
    }
}

impl Namespace {
    /// The collection that this one belongs to by its name, and its role there.
    pub fn owner(&self) -> Option<(Namespace, Role<'_>)> {
        if let Some(series) = self.coll.strip_prefix(BUCKETS) {
            return Some((Namespace::new(&self.db, series), Role::Buckets));
        }

        let rest = self.coll.strip_prefix(STATE)?;
        let (owner, kind) = match rest.strip_suffix(COMPACTING).and_then(|rest| rest.strip_suffix('.')) {
            Some(owner) => (owner, COMPACTING),
            // Any last part counts as a kind. Stored filters rely on that, and the kinds differ between releases of MongoDB.
            None => rest.rsplit_once('.')?,
        };
        Some((Namespace::new(&self.db, owner), Role::State(kind)))
    }

    /// The owner, if this is a state collection.
    pub fn encrypted_owner(&self) -> Option<Namespace> {
        match self.owner()? {
            (owner, Role::State(_)) => Some(owner),
            (_, Role::Buckets) => None,
        }
    }

    /// The collection with the files, if this one is named like their chunks in GridFS. That is only a convention of the
    /// drivers, so both keep their own names for users.
    pub fn gridfs_files(&self) -> Option<Namespace> {
        let bucket = self.coll.strip_suffix(".chunks")?;
        Some(Namespace::new(&self.db, format!("{bucket}.files")))
    }

    /// The name by which users know this collection: that of its owner, or else its own.
    pub fn as_users_see(&self) -> Cow<'_, Namespace> {
        self.owner().map_or(Cow::Borrowed(self), |(owner, _)| Cow::Owned(owner))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_leads_back_to_its_owner_whatever_that_is_called() {
        let states = ["esc", "ecc", "ecoc", COMPACTING].map(Role::State);
        for coll in ["patients", "a.b", "a.ecoc", "ecoc.compact", "enxcol_"] {
            let owner = Namespace::new("clinic", coll);
            assert_eq!(owner.owner(), None);
            for role in states.into_iter().chain([Role::Buckets]) {
                assert_eq!(role.of(&owner).owner(), Some((owner.clone(), role)));
            }
        }
    }
}
