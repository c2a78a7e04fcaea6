//! The versions of a bucket's objects, and which of them were current at a point in time.
//!
//! A store at an earlier time looks as if its writers had crashed then, which their order of writes makes safe to read.

use std::collections::BTreeMap;

use bytes::Bytes;
use jiff::Timestamp;
use object_store::signer::{Method, SignedUrlOptions, Url};
use serde::Deserialize;

use super::s3::{S3Bucket, add_permission_hint};
use crate::layout::listing::{queue_from, rank_in_queue};
use crate::objects::{StoreError, check_key};

/// The most versions that S3 returns for one request.
const VERSIONS_PER_PAGE: u32 = 1000;
/// Enough for all versions of one object: the object, its delete marker, and some of an intruder.
const VERSIONS_PER_PROBE: u32 = 16;

/// One version of an object, or a delete marker.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Version {
    /// The key of the object.
    pub key: String,
    pub(super) version_id: String,
    /// When it was written, by the clock of the service.
    pub last_modified: Timestamp,
    /// Its length in bytes; `None` for a delete marker.
    pub size: Option<u64>,
}

/// The versions of each key, the newest first.
pub type Histories = BTreeMap<String, Vec<Version>>;

/// A response. Versions and delete markers stay in one list, since only their order tells which is newer within one second.
#[derive(Deserialize)]
struct Page {
    #[serde(rename = "$value")]
    elements: Vec<Element>,
}

#[derive(Deserialize)]
enum Element {
    Version(Version),
    DeleteMarker(Version),
    IsTruncated(bool),
    NextKeyMarker(String),
    NextVersionIdMarker(String),
    #[serde(other)]
    Other,
}

/// Where a page starts. It takes both parts, since a page can end among the versions of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Marker {
    key: String,
    version: String,
}

impl Page {
    /// Adds the versions below `prefix`, without the keys that no store has. Returns the start of the next page.
    fn add_to(self, histories: &mut Histories, prefix: &str) -> Option<Marker> {
        let mut next = Marker::default();
        let mut continues = false;
        let mut add = |version: Version| {
            if let Some(key) = decode_key(&version.key)
                .strip_prefix(prefix)
                .filter(|key| check_key(key).is_ok())
            {
                let history = histories.entry(key.to_owned()).or_default();
                let index = history.partition_point(|known| known.last_modified >= version.last_modified);
                history.insert(
                    index,
                    Version {
                        key: key.to_owned(),
                        ..version
                    },
                );
            }
        };

        for element in self.elements {
            match element {
                Element::Version(version) => add(version),
                Element::DeleteMarker(marker) => add(Version { size: None, ..marker }),
                Element::IsTruncated(is_truncated) => continues = is_truncated,
                Element::NextKeyMarker(key) => next.key = decode_key(&key),
                Element::NextVersionIdMarker(version) => next.version = version,
                Element::Other => {}
            }
        }
        continues.then_some(next)
    }
}

/// Keys are listed encoded, since a control character in one of them would make the XML of the whole page invalid.
fn decode_key(key: &str) -> String {
    let url = Url::parse(&format!("s3:?key={key}")).ok();
    url.and_then(|url| Some(url.query_pairs().next()?.1.into_owned()))
        .unwrap_or_default()
}

/// The version that was current at that time, which may be a delete marker.
fn version_at(history: &[Version], at: Timestamp) -> Option<&Version> {
    history.iter().find(|version| version.last_modified <= at)
}

/// The directory and the rank of an object of a queue that had been deleted by `at`.
fn deleted_from_queue(history: &[Version], at: Timestamp) -> Option<(&str, u32)> {
    let version = version_at(history, at)?;
    let is_delete_marker = version.size.is_none();
    if is_delete_marker {
        rank_in_queue(&version.key)
    } else {
        None
    }
}

/// Lists versions page by page.
///
/// A *queue* is a directory whose objects are deleted in the order of their *ranks*, such as oplog slices by their seconds. It
/// leaves millions of versions a month. So a binary search finds the last object that had been deleted by `at`, and the listing
/// continues there.
pub struct VersionListing {
    pub(super) bucket: S3Bucket,
    prefix: String,
    pub(super) at: Timestamp,
    /// Where the next page starts; `None` at the end.
    next: Option<Marker>,
    /// The last key of the last page, which may have more versions.
    pending: Histories,
}

impl VersionListing {
    /// The next keys, each with all its versions; `None` at the end. After an error it can be called again.
    pub async fn next_page(&mut self) -> Result<Option<Histories>, StoreError> {
        let Some(from) = &self.next else { return Ok(None) };
        let mut histories = self.pending.clone();
        let mut next = self.page(from, VERSIONS_PER_PAGE, &mut histories).await?;
        if next.as_ref().is_some_and(|next| next == from || next.key.is_empty()) {
            return Err(StoreError::refused(
                &self.bucket.shown,
                "its listing of versions does not advance",
            ));
        }

        // The last key may have more versions on the next page, so it is held back.
        let mut pending = if next.is_some() { histories.pop_last() } else { None };
        // If the page ends among the deleted objects of a queue, jump to the last of those.
        if let Some((_, history)) = &pending
            && let Some((directory, rank)) = deleted_from_queue(history, self.at)
        {
            let last = self.last_deleted(directory, rank).await?;
            if last > rank {
                next = Some(self.marker(directory, last));
                pending = None;
            }
        }

        self.next = next;
        self.pending = pending.into_iter().collect();
        Ok(Some(histories))
    }

    /// Searches for the highest rank in a queue that had been deleted by `at`, starting from one that had been.
    async fn last_deleted(&self, directory: &str, mut deleted: u32) -> Result<u32, StoreError> {
        let mut beyond = u32::MAX;
        while beyond - deleted > 1 {
            let middle = deleted.midpoint(beyond);
            let mut found = Histories::new();
            self.page(&self.marker(directory, middle), VERSIONS_PER_PROBE, &mut found)
                .await?;
            let first_history = found.values().next();
            match first_history.and_then(|history| deleted_from_queue(history, self.at)) {
                Some((within, rank)) if within == directory && rank >= middle => deleted = middle,
                _ => beyond = middle,
            }
        }
        Ok(deleted)
    }

    fn marker(&self, directory: &str, rank: u32) -> Marker {
        Marker {
            key: format!("{}{}", self.bucket.prefix, queue_from(directory, rank)),
            version: String::new(),
        }
    }

    async fn page(&self, from: &Marker, max_keys: u32, into: &mut Histories) -> Result<Option<Marker>, StoreError> {
        let max_keys = max_keys.to_string();
        let mut query = vec![
            ("encoding-type", "url"),
            ("max-keys", max_keys.as_str()),
            ("prefix", self.prefix.as_str()),
            ("key-marker", from.key.as_str()),
            ("version-id-marker", from.version.as_str()),
        ];
        query.retain(|(_, value)| !value.is_empty());
        query.push(("versions", ""));

        let page: Page = self
            .bucket
            .get_xml(None, &query)
            .await
            .map_err(add_permission_hint("s3:ListBucketVersions"))?;
        Ok(page.add_to(into, &self.bucket.prefix))
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Versioning {
    status: Option<String>,
}

impl S3Bucket {
    /// Rejects a bucket that never had versioning. One in which it is suspended still has the versions from before.
    pub async fn require_versions(&self) -> Result<(), StoreError> {
        let found = self.get_xml(None, &[("versioning", "")]).await;
        let Versioning { status } = found.map_err(add_permission_hint("s3:GetBucketVersioning"))?;
        let detail = "the bucket has no versioning, so it has not kept what was deleted or overwritten";
        status.map(drop).ok_or_else(|| StoreError::refused(&self.shown, detail))
    }

    /// The versions of the keys that begin with `prefix`. Objects of queues that had been deleted by `at` may be left out.
    pub fn versions(&self, prefix: &str, at: Timestamp) -> VersionListing {
        VersionListing {
            bucket: self.clone(),
            prefix: format!("{}{prefix}", self.prefix),
            at,
            next: Some(Marker::default()),
            pending: Histories::new(),
        }
    }

    /// Reads one version.
    pub async fn read(&self, version: &Version) -> Result<Bytes, StoreError> {
        let options = SignedUrlOptions::new().with_query([("versionId", &version.version_id)]);
        let read = self.send(Method::GET, Some(&version.key), &options, "").await;
        read.map_err(add_permission_hint("s3:GetObjectVersion"))
    }

    /// The version and the length of each object that existed at a time.
    pub(super) async fn objects_at(&self, at: Timestamp) -> Result<BTreeMap<String, (String, u64)>, StoreError> {
        self.require_versions().await?;
        let mut listing = self.versions("", at);
        let mut objects = BTreeMap::new();
        while let Some(histories) = listing.next_page().await? {
            objects.extend(histories.into_iter().filter_map(|(key, history)| {
                let version = version_at(&history, at)?;
                Some((key, (version.version_id.clone(), version.size?)))
            }));
        }
        Ok(objects)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn within_one_second_the_order_of_the_listing_decides() {
        let entry = |kind: &str, key: &str, id: &str, second: u8| {
            format!(
                "<{kind}><Key>{key}</Key><VersionId>{id}</VersionId><Owner><ID>o</ID></Owner><Size>0</Size>\
                 <LastModified>1970-01-01T00:00:0{second}.000Z</LastModified></{kind}>"
            )
        };
        let entries = [
            entry("Version", "p%2Fa", "again", 3),
            entry("DeleteMarker", "p%2Fa", "gone", 3),
            entry("DeleteMarker", "p%2Fa", "deleted", 2),
            entry("Version", "p%2Fa", "first", 2),
            entry("Version", "p/read+me%01", "note", 1),
        ];
        let text = format!(
            "<R><Name>b</Name><KeyMarker/><IsTruncated>true</IsTruncated><NextKeyMarker>p/read+me%01</NextKeyMarker>\
             <NextVersionIdMarker>note</NextVersionIdMarker>{}</R>",
            entries.concat()
        );
        let mut histories = Histories::new();
        let next = quick_xml::de::from_str::<Page>(&text)
            .unwrap()
            .add_to(&mut histories, "p/")
            .unwrap();
        assert_eq!(
            (next.key.as_str(), next.version.as_str(), histories.len()),
            ("p/read me\u{1}", "note", 1)
        );
        let at = |second| {
            version_at(&histories["a"], Timestamp::constant(second, 0)).map(|v| (v.version_id.as_str(), v.size))
        };
        assert_eq!(
            [1, 2, 3].map(at),
            [None, Some(("deleted", None)), Some(("again", Some(0)))]
        );
    }
}
