//! The listings of a bucket. The layout of the store chooses among them.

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
        // The whole directory is listed, so the answer may have further objects.
        let directory = &prefix[..prefix.rfind('/').map_or(0, |slash| slash + 1)];
        let offset = start
            .and_then(name_before)
            .filter(|name| self.takes_offsets && name.as_str() > directory);
        let first = PaginatedListOptions {
            offset: offset.map(|name| format!("{}{name}", self.prefix)),
            ..PaginatedListOptions::default()
        };

        let part = start.map_or(Part::All, Part::After);
        let is_wanted = |key: &str| key.starts_with(prefix) && part.admits(key);
        Ok(self.all_pages(directory, first, &is_wanted).await?.objects)
    }

    async fn one_level(&self, directory: &str) -> Result<Level, StoreError> {
        let first = PaginatedListOptions {
            delimiter: Some("/".into()),
            ..PaginatedListOptions::default()
        };
        self.all_pages(directory, first, &|_: &str| true).await
    }
}

impl BucketObjects {
    /// Lists a directory to its end, or fails.
    async fn all_pages(
        &self,
        directory: &str,
        first: PaginatedListOptions,
        is_wanted: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<Level, StoreError> {
        let prefix = Some(format!("{}{directory}", self.prefix)).filter(|prefix| !prefix.is_empty());
        let mut objects: Vec<ObjectMeta> = Vec::new();
        let mut below: Vec<String> = Vec::new();

        let mut next = Some(first);
        while let Some(asked) = next {
            let page = self.store.list_paginated(prefix.as_deref(), asked.clone()).await;
            let page = page.map_err(|error| listing_failure(directory, &error))?;
            next = pages::next(asked, &page).map_err(|cut| StoreError::unavailable(directory, cut))?;

            let listed = page.result.objects.iter().filter_map(|meta| self.object(meta));
            objects.extend(listed.filter(|object| is_wanted(&object.key)));
            let directories = page.result.common_prefixes.iter().filter_map(|path| self.key_of(path));
            below.extend(directories.map(|key| format!("{key}/")));
        }

        // A page that starts at a name may repeat it.
        objects.sort_by(|a, b| a.key.cmp(&b.key));
        objects.dedup_by(|a, b| a.key == b.key);
        below.sort();
        below.dedup();
        Ok(Level { objects, below })
    }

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

    fn key_of<'a>(&self, path: &'a Path) -> Option<&'a str> {
        path.as_ref().strip_prefix(self.prefix.as_str())
    }

    fn object(&self, meta: &object_store::ObjectMeta) -> Option<ObjectMeta> {
        let key = self.key_of(&meta.location)?.to_owned();
        Some(ObjectMeta { key, size: meta.size })
    }
}

/// A name just before `start`, such that a directory of that name has no key after `start`. SeaweedFS skips the directory at whose
/// name a listing starts, and lists nothing after a name that sorts before the listed directory.
///
/// It adds only letters and digits, since clients and proxies differ in how they encode other characters for a signature.
fn name_before(start: &str) -> Option<String> {
    start.char_indices().rev().find_map(|(place, last)| {
        let lower = ('0'..last).rfind(char::is_ascii_alphanumeric)?;
        Some(format!("{}{lower}z", &start[..place]))
    })
}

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
