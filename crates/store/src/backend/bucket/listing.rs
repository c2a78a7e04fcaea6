//! Listings of a bucket that avoid the delete markers of oplog slices, packs and images; see [`Part`].

use futures::{StreamExt, TryStreamExt, stream};
use headwater_model::limits;
use object_store::path::Path;
use object_store::{Error, ObjectStore};

use super::BucketObjects;
use super::failure::failure;
use crate::objects::{ObjectMeta, Part, StoreError};
use crate::oplog_store::{after_all_slices, before_live_slices};
use crate::saved_listing;

/// The objects that a listing has found, and the directories that are still to be listed.
type Level = (Vec<ObjectMeta>, Vec<String>);

impl BucketObjects {
    pub(super) async fn list_prefix(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
        if let Some(past) = &self.past {
            let below = past
                .range(prefix.to_owned()..)
                .take_while(|(key, _)| key.starts_with(prefix));
            return Ok(below
                .filter(|(key, _)| part.admits(key))
                .map(|(key, &(_, size))| ObjectMeta { key: key.clone(), size })
                .collect());
        }
        // The crate lists whole directories; other objects in this one are ignored.
        let directory = &prefix[..prefix.rfind('/').map_or(0, |slash| slash + 1)];
        let start = match part {
            Part::After(start) => name_before(start).filter(|name| name.as_str() > directory),
            Part::All | Part::Outline | Part::Live => None,
        };
        let directory = self.location(directory)?;
        let found = match start {
            Some(start) => self.store.list_with_offset(Some(&directory), &self.location(&start)?),
            None => self.store.list(Some(&directory)),
        };
        let listed = found.try_filter_map(|meta| {
            let object = self.object(&meta);
            std::future::ready(Ok(object.filter(|o| o.key.starts_with(prefix) && part.admits(&o.key))))
        });
        let mut listed: Vec<_> = listed.try_collect().await.map_err(|e| listing_failure(prefix, &e))?;
        listed.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(listed)
    }

    /// Descends level by level to the directories of the oplogs, and lists those from the end of their slices.
    pub(super) async fn list_by_levels(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
        let (mut all, mut directories) = (Vec::new(), vec![prefix.to_owned()]);
        while !directories.is_empty() {
            let levels = stream::iter(std::mem::take(&mut directories)).map(|directory| self.level(directory, part));
            let mut levels = levels.buffered(limits::LISTINGS_AT_ONCE);
            while let Some((objects, below)) = levels.try_next().await? {
                all.extend(objects);
                directories.extend(below);
            }
        }
        all.sort_by(|a, b| a.key.cmp(&b.key));
        Ok(all)
    }

    async fn level(&self, prefix: String, part: Part<'_>) -> Result<Level, StoreError> {
        let whole = async || Ok((self.list_prefix(&prefix, Part::All).await?, Vec::new()));
        match prefix.split('/').collect::<Vec<_>>()[..] {
            ["rs", _, _, ""] if part == Part::Outline => self.without_saved(&prefix).await,
            [""] | ["rs", ""] | ["rs", _, ""] | ["rs", _, _, ""] | ["rs", _, _, "oplog", ""] => {
                self.one_level(&prefix).await
            }
            ["rs", _, _, "oplog", _, ""] => {
                let others = self
                    .list_prefix(&prefix, Part::After(&after_all_slices(&prefix)))
                    .await?;
                if others.is_empty() {
                    whole().await
                } else if part == Part::Live {
                    let start = before_live_slices(&prefix, others.iter().map(|object| object.key.as_str()));
                    Ok((self.list_prefix(&prefix, Part::After(&start)).await?, Vec::new()))
                } else {
                    Ok((others, Vec::new()))
                }
            }
            _ => whole().await,
        }
    }

    /// The level of a replica set, with each saved listing in place of its directory.
    async fn without_saved(&self, prefix: &str) -> Result<Level, StoreError> {
        let (mut objects, mut below) = self.one_level(prefix).await?;
        let [listings, images] = [saved_listing::DIRECTORY, "images/"].map(|name| format!("{prefix}{name}"));
        if below.contains(&listings) {
            let (strays, incarnations) = self.one_level(&images).await?;
            objects.extend(strays);
            objects.extend(self.list_prefix(&listings, Part::All).await?);
            below.extend(incarnations);
            below.retain(|directory| {
                let saved = saved_listing::key(prefix, directory);
                ![&listings, &images].contains(&directory) && objects.iter().all(|object| object.key != saved)
            });
        }
        Ok((objects, below))
    }

    async fn one_level(&self, prefix: &str) -> Result<Level, StoreError> {
        let found = self.store.list_with_delimiter(Some(&self.location(prefix)?)).await;
        let found = found.map_err(|e| listing_failure(prefix, &e))?;
        let below = found.common_prefixes.iter().filter_map(|path| self.key_of(path));
        Ok((
            found.objects.iter().filter_map(|meta| self.object(meta)).collect(),
            below.map(|key| format!("{key}/")).collect(),
        ))
    }

    fn location(&self, name: &str) -> Result<Path, StoreError> {
        Path::parse(format!("{}{name}", self.prefix)).map_err(|e| StoreError::refused(name, e))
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
