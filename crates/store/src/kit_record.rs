//! What the last exported recovery kit contains: one record, `kit`.
//!
//! It is in the store because an export needs no daemon and no API key, and because it then outlasts a recovery.

use std::collections::BTreeSet;

use bytes::Bytes;
use headwater_model::{MasterKeyId, StoreUri};
use serde::{Deserialize, Serialize};

use crate::layout::KIT;
use crate::objects::{Objects, StoreError};
use crate::{json_record, revisions};

const KIND: &str = "kit";

/// The description of a kit. It has no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KitRecord {
    /// When it was exported, in milliseconds since 1970.
    pub exported_ms: i64,
    /// The names of its master keys.
    pub master_keys: BTreeSet<MasterKeyId>,
    /// Its stores and second copies.
    pub stores: BTreeSet<StoreDigest>,
}

/// The place of a store, without credentials and options. It is hashed, so that a store does not tell where its copies are.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StoreDigest(String);

impl StoreDigest {
    /// The digest of a store's address.
    pub fn of(store: &StoreUri) -> StoreDigest {
        let shown = store.to_string();
        let at = |service: &Option<String>| format!("{shown} {}", service.as_deref().unwrap_or_default());
        let place = match store {
            StoreUri::File(directory) => {
                let absolute = std::path::absolute(directory).unwrap_or_else(|_| directory.clone());
                absolute.components().as_path().display().to_string()
            }
            StoreUri::S3(bucket) => at(&bucket.endpoint),
            StoreUri::Google(bucket) => at(&bucket.endpoint),
            StoreUri::Azure(container) => at(&container.endpoint.clone().or(container.account.clone())),
            StoreUri::Mongodb(_) => shown.split('?').next().unwrap_or_default().to_owned(),
        };
        StoreDigest(blake3::hash(place.as_bytes()).to_hex()[..32].to_owned())
    }
}

impl KitRecord {
    /// The bytes of the record.
    pub fn sealed(&self) -> Result<Bytes, StoreError> {
        json_record::seal(KIND, self)
    }

    /// Makes this kit the last one.
    pub async fn write(&self, objects: &dyn Objects) -> Result<(), StoreError> {
        revisions::write(objects, KIT, self.sealed()?).await
    }

    /// The last kit; `None` if no export is known. The next export replaces a damaged record.
    pub async fn read(objects: &dyn Objects) -> Result<Option<KitRecord>, StoreError> {
        let stored = revisions::read(objects, KIT).await;
        let opened = stored.and_then(|bytes| bytes.map(|bytes| json_record::open(KIND, KIT, &bytes)).transpose());
        match opened {
            Err(StoreError::Damaged { .. }) => Ok(None),
            opened => opened,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::memory::MemoryObjects;

    #[test]
    fn a_store_keeps_its_digest_until_it_moves() {
        let digest = |uri: &str| StoreDigest::of(&uri.parse().unwrap());
        for (one, other, is_same) in [
            ("file:/srv/store", "file:/srv/store/", true),
            ("file:/srv/store", "file:/mnt/store", false),
            ("s3://b/p?credentialsFile=a", "s3://id:key@b/p", true),
            ("s3://b/p", "s3://b/q", false),
            ("s3://b/p", "s3://b/p?endpoint=http://minio:9000", false),
            ("mongodb://a/store?tlsCAFile=a", "mongodb://a/store?tlsCAFile=b", true),
            ("mongodb://a/store", "mongodb://b/store", false),
        ] {
            assert_eq!(digest(one) == digest(other), is_same, "{one} {other}");
        }
    }

    #[tokio::test]
    async fn the_format_of_the_record_stays_and_a_damaged_one_counts_as_none() {
        let objects = MemoryObjects::default();
        assert_eq!(KitRecord::read(&objects).await.unwrap(), None);

        let json = serde_json::json!({ "exported_ms": 7, "master_keys": ["k1"], "stores": ["0a"] });
        let record: KitRecord = serde_json::from_value(json).unwrap();
        record.write(&objects).await.unwrap();
        assert_eq!(KitRecord::read(&objects).await.unwrap(), Some(record));

        objects.put(KIT, "damaged".into()).await.unwrap();
        assert_eq!(KitRecord::read(&objects).await.unwrap(), None);
    }
}
