//! Lists the objects of a bucket.
//!
//! Begin at [`BucketObjects::list_prefix`]. A bucket has two kinds of listing: all keys below a directory, or one level of it.
//! [`crate::layout::listing`] knows which is cheaper for a prefix, and calls back through [`Lister`]. Both kinds come in pages.
//!
//! A *key* is relative to the store. The service's name of an object is the store's prefix in the bucket, followed by the key.

use async_trait::async_trait;
use object_store::Error;
use object_store::list::PaginatedListOptions;
use object_store::path::Path;

use super::failure::failure;
use super::{BucketObjects, pages};
use crate::layout::listing::{self, Level, Lister};
use crate::objects::{ObjectMeta, Part, StoreError};

#[async_trait]
impl Lister for BucketObjects {
    async fn all_levels(&self, prefix: &str, start: Option<&str>) -> Result<Vec<ObjectMeta>, StoreError> {
        // The request is for the whole directory, and may start before `start`, so the answer is filtered afterwards.
        let directory = directory_of(prefix);
        let first_request = PaginatedListOptions {
            offset: start.and_then(|start| self.offset_for(directory, start)),
            ..PaginatedListOptions::default()
        };

        let part = start.map_or(Part::All, Part::After);
        let is_wanted = |key: &str| key.starts_with(prefix) && part.admits(key);
        Ok(self.all_pages(directory, first_request, &is_wanted).await?.objects)
    }

    async fn one_level(&self, directory: &str) -> Result<Level, StoreError> {
        let first_request = PaginatedListOptions {
            delimiter: Some("/".into()),
            ..PaginatedListOptions::default()
        };
        self.all_pages(directory, first_request, &|_: &str| true).await
    }
}

impl BucketObjects {
    /// The name after which the service should list `directory`, so that no key after `start` is missed. With `None` it
    /// lists from the beginning, which is slower but always correct.
    fn offset_for(&self, directory: &str, start: &str) -> Option<String> {
        if !self.takes_offsets {
            return None;
        }

        let name = name_before(start)?;
        // SeaweedFS lists nothing after a name that sorts before the listed directory.
        if name.as_str() <= directory {
            return None;
        }
        Some(format!("{}{name}", self.prefix))
    }

    /// Lists a directory to its end, or fails.
    async fn all_pages(
        &self,
        directory: &str,
        first_request: PaginatedListOptions,
        is_wanted: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<Level, StoreError> {
        let prefix = format!("{}{directory}", self.prefix);
        let prefix = if prefix.is_empty() { None } else { Some(prefix) };
        let mut objects: Vec<ObjectMeta> = Vec::new();
        let mut subdirectories: Vec<String> = Vec::new();

        let mut next_request = Some(first_request);
        while let Some(request) = next_request {
            let page = self.store.list_paginated(prefix.as_deref(), request.clone()).await;
            let page = page.map_err(|error| listing_failure(directory, &error))?;
            next_request = pages::next(request, &page).map_err(|error| StoreError::unavailable(directory, error))?;

            let listed = page.result.objects.iter().filter_map(|meta| self.object(meta));
            objects.extend(listed.filter(|object| is_wanted(&object.key)));
            let directories = page.result.common_prefixes.iter().filter_map(|path| self.key_of(path));
            subdirectories.extend(directories.map(|key| format!("{key}/")));
        }

        // A page that starts at a name may repeat it.
        objects.sort_by(|a, b| a.key.cmp(&b.key));
        objects.dedup_by(|a, b| a.key == b.key);
        subdirectories.sort();
        subdirectories.dedup();
        Ok(Level {
            objects,
            below: subdirectories,
        })
    }

    /// The objects of `part` whose keys begin with `prefix`, in the order of their keys.
    pub(super) async fn list_prefix(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
        let Some(past) = &self.past else {
            return listing::list(self, prefix, part).await;
        };

        // A bucket that is read as of an earlier time was listed when it was opened.
        let below = past
            .range(prefix.to_owned()..)
            .take_while(|(key, _)| key.starts_with(prefix));
        let wanted = below.filter(|(key, _)| part.admits(key));
        Ok(wanted
            .map(|(key, &(_, size))| ObjectMeta { key: key.clone(), size })
            .collect())
    }

    /// The key for a name of the service; `None` if that is outside the store.
    fn key_of<'a>(&self, path: &'a Path) -> Option<&'a str> {
        path.as_ref().strip_prefix(self.prefix.as_str())
    }

    fn object(&self, meta: &object_store::ObjectMeta) -> Option<ObjectMeta> {
        let key = self.key_of(&meta.location)?.to_owned();
        Some(ObjectMeta { key, size: meta.size })
    }
}

/// A prefix up to and including its last slash; empty if it has none.
fn directory_of(prefix: &str) -> &str {
    match prefix.rfind('/') {
        Some(slash) => &prefix[..=slash],
        None => "",
    }
}

/// A name that sorts shortly before `start` and is no prefix of it: `a/16z` for `a/17`, and `a/0z` for `a/10`.
///
/// A listing cannot begin at `start` itself. If that is also the name of a directory, SeaweedFS skips all keys in it.
///
/// It adds only letters and digits, since clients and proxies differ in how they encode other characters for a signature.
fn name_before(start: &str) -> Option<String> {
    // Lower the last character that can be lowered, and drop those after it. The `z` moves the name close to `start` again.
    for (index, character) in start.char_indices().rev() {
        if let Some(lower) = ('0'..character).rfind(char::is_ascii_alphanumeric) {
            return Some(format!("{}{lower}z", &start[..index]));
        }
    }
    None
}

/// An empty directory is no error, so "not found" means that the bucket is unavailable, and not that objects are missing.
fn listing_failure(prefix: &str, error: &Error) -> StoreError {
    match failure(prefix, error) {
        StoreError::NotFound(key) => StoreError::unavailable(&key, "the bucket cannot be listed"),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_starts_after_all_earlier_numbers() {
        for (start, before) in [
            ("d/0105", "d/0104z"),
            ("d/0100", "d/00z"),
            ("d/5-00", "d/4z"),
            ("d/1a", "d/1Zz"),
            ("d/", "cz"),
        ] {
            assert_eq!(name_before(start).as_deref(), Some(before));
        }
        assert_eq!(name_before("00/"), None);
    }
}
