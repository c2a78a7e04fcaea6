//! Saved listings, by which a bucket lists packs and images without passing the markers of deleted ones.
//!
//! Those markers lie between live objects, so no starting point avoids them. The record `listings/<directory>` of a replica
//! set has the objects of a directory up to a name below which no more are written, and a listing continues from there.
//!
//! It is only a hint. It may name objects that were deleted since, and it lacks those that a user has undeleted. So a caller
//! skips what it cannot read, and lists the whole directory before it takes anything for missing, or a block for unused.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::json_record;
use crate::layout;
use crate::objects::{ObjectMeta, Objects, Part, StoreError, unless_immutable};

const KIND: &str = "listing";

/// Names are without their directory.
#[derive(Serialize, Deserialize)]
struct Record {
    before: String,
    /// Each with its length.
    objects: Vec<(String, u64)>,
}

/// The objects of a directory, sorted by key.
pub(crate) struct Listed {
    pub objects: Vec<ObjectMeta>,
    /// The objects with lower names than this one come from a saved listing. `None` if the whole directory was listed.
    pub saved_before: Option<String>,
}

/// How much of a directory the store itself is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// What follows the saved listing, or all if there is none.
    Recent,
    /// All.
    Whole,
}

/// The saved listing of one directory.
#[derive(Clone)]
pub(crate) struct SavedListing {
    objects: Arc<dyn Objects>,
    directory: String,
    key: String,
}

impl SavedListing {
    pub fn new(objects: &Arc<dyn Objects>, prefix: &str, directory: &str) -> SavedListing {
        SavedListing {
            objects: objects.clone(),
            directory: directory.to_owned(),
            key: layout::saved_listing(prefix, directory),
        }
    }

    /// Whether the store is a bucket. No other store keeps delete markers.
    pub fn is_useful(&self) -> bool {
        self.objects.bills_requests(&self.directory)
    }

    pub async fn list(&self, extent: Extent) -> Result<Listed, StoreError> {
        let record = match extent {
            Extent::Recent if self.is_useful() => self.read().await?,
            _ => None,
        };
        let Some(Record { before, objects }) = record else {
            return Ok(Listed {
                objects: self.objects.list(&self.directory).await?,
                saved_before: None,
            });
        };

        let start = format!("{}{before}", self.directory);
        let saved = objects.into_iter().map(|(name, size)| ObjectMeta {
            key: format!("{}{name}", self.directory),
            size,
        });
        let mut objects: Vec<ObjectMeta> = saved.collect();
        for object in &objects {
            self.objects.note_size(object);
        }

        objects.extend(self.objects.list_part(&self.directory, Part::After(&start)).await?);
        Ok(Listed {
            objects,
            saved_before: Some(before),
        })
    }

    async fn read(&self) -> Result<Option<Record>, StoreError> {
        let bytes = self.objects.get(&self.key).await;
        match bytes.and_then(|bytes| json_record::open(KIND, &self.key, &bytes)) {
            Err(StoreError::NotFound(_) | StoreError::Damaged { .. } | StoreError::Archived(_)) => Ok(None),
            read => read.map(Some),
        }
    }

    /// Saves those of `listed` whose names are lower than `before`, which must not be the name of an object itself. An
    /// empty directory keeps no record. A failure only costs time later, so it is logged.
    pub async fn save(&self, listed: &[ObjectMeta], before: &str) {
        let named = listed.iter().filter_map(|object| {
            let name = object.key.strip_prefix(&self.directory)?;
            (name < before).then(|| (name.to_owned(), object.size))
        });
        let record = Record {
            before: before.to_owned(),
            objects: named.collect(),
        };

        let record = if listed.is_empty() { None } else { Some(&record) };
        if let Err(error) = self.replace(record).await {
            tracing::warn!(%error, "a listing cannot be saved, so the next ones take longer");
        }
    }

    async fn replace(&self, record: Option<&Record>) -> Result<(), StoreError> {
        let replaced = match record {
            Some(record) => unless_immutable(self.objects.put(&self.key, json_record::seal(KIND, record)?).await)?,
            None => None,
        };
        // A store that forbids replacing the record allows deleting it later, and then takes a new one.
        if replaced.is_none() {
            unless_immutable(self.objects.delete(&self.key).await)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_has_this_key_and_these_bytes() {
        assert_eq!(
            layout::saved_listing("rs/a/b/", "rs/a/b/images/01/"),
            "rs/a/b/listings/images-01"
        );
        let record = Record {
            before: "b".to_owned(),
            objects: vec![("a".to_owned(), 7)],
        };
        let bytes = json_record::seal(KIND, &record).unwrap();
        assert!(bytes.starts_with(b"headwater-note 1 listing "));
        assert!(bytes.ends_with(b"\n{\"before\":\"b\",\"objects\":[[\"a\",7]]}\n"));
    }
}
