//! Wrapped data keys in the store, so that the store and a master key alone are enough to read what is sealed. They are
//! records of kind `data-key` with the key `keys/<deployment>/<data key>-<revision>`; the revision is 16 hexadecimal
//! digits, and the highest counts. These records are not sealed.
//!
//! Write order: the record of a data key is durable before the first object that is sealed with it, and the record of a
//! new revision before older ones are removed.

use std::collections::BTreeMap;

use headwater_model::{DataKeyId, DeploymentName, WrappedKey};
use serde::{Deserialize, Serialize};

use crate::json_record;
use crate::layout::data_keys;
use crate::objects::{Objects, Put, StoreError, log_failed_cleanup};

const KIND: &str = "data-key";

#[derive(PartialEq, Serialize, Deserialize)]
struct Record {
    deployment: DeploymentName,
    #[serde(flatten)]
    wrapped: WrappedKey,
}

/// Makes the wrapped key durable in the store. Repeating it is harmless.
pub async fn store_wrapped(
    objects: &dyn Objects,
    deployment: &DeploymentName,
    wrapped: &WrappedKey,
) -> Result<(), StoreError> {
    let key = data_keys::key(deployment, wrapped);
    let record = Record {
        deployment: deployment.clone(),
        wrapped: wrapped.clone(),
    };
    // `json_record::seal` adds a checksum, and does not encrypt.
    let encoded = json_record::seal(KIND, &record)?;

    let present = objects.list(&data_keys::revisions(deployment, wrapped.key)).await?;
    let is_listed = present.iter().any(|object| object.key == key);
    if !is_listed && objects.put_new(&key, encoded.clone()).await? == Put::Created {
        tracing::debug!(%deployment, "wrote the wrapped data key to the store");
        return Ok(());
    }

    let stored = objects.get(&key).await?;
    if json_record::open::<Record>(KIND, &key, &stored).ok() != Some(record) {
        // The stored record differs. The control state decides which key is right.
        objects.put(&key, encoded).await?;
    }
    Ok(())
}

/// Stores this wrapping of a data key, and removes the earlier ones if the store allows it.
pub async fn replace(
    objects: &dyn Objects,
    deployment: &DeploymentName,
    wrapped: &WrappedKey,
) -> Result<(), StoreError> {
    store_wrapped(objects, deployment, wrapped).await?;
    log_failed_cleanup(
        "an earlier wrapping of a data key",
        remove_earlier(objects, deployment, wrapped).await,
    );
    Ok(())
}

/// Removes the earlier wrappings of a data key, so that former master keys open it no longer. This wrapping must be stored.
pub async fn remove_earlier(
    objects: &dyn Objects,
    deployment: &DeploymentName,
    wrapped: &WrappedKey,
) -> Result<(), StoreError> {
    let key = data_keys::key(deployment, wrapped);
    let present = objects.list(&data_keys::revisions(deployment, wrapped.key)).await?;
    for lower in present.iter().filter(|object| object.key < key) {
        objects.delete(&lower.key).await?;
    }
    Ok(())
}

/// The wrapped keys of a deployment, each at its highest revision. There is more than one only if a deployment of that
/// name was removed before and some of its objects are left. A damaged record is an error only if no record can be
/// read.
pub async fn read(objects: &dyn Objects, deployment: &DeploymentName) -> Result<Vec<WrappedKey>, StoreError> {
    let mut found: BTreeMap<DataKeyId, WrappedKey> = BTreeMap::new();
    let mut last_error = None;
    for object in objects.list(&data_keys::directory(deployment)).await? {
        match json_record::open::<Record>(KIND, &object.key, &objects.get(&object.key).await?) {
            Ok(record)
                if record.deployment == *deployment && data_keys::key(deployment, &record.wrapped) == object.key =>
            {
                // The listing is sorted by key, so a higher revision comes later and replaces a lower one.
                found.insert(record.wrapped.key, record.wrapped);
            }
            Ok(_) => last_error = Some(StoreError::damaged(&object.key, "it has another data key")),
            Err(damaged) => last_error = Some(damaged),
        }
    }

    match last_error {
        Some(error) if found.is_empty() => Err(error),
        _ => Ok(found.into_values().collect()),
    }
}

/// Removes a data key permanently: what is sealed with it can never be read again.
pub async fn remove(objects: &dyn Objects, deployment: &DeploymentName, key: DataKeyId) -> Result<(), StoreError> {
    for object in objects.list(&data_keys::revisions(deployment, key)).await? {
        objects.delete(&object.key).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use headwater_model::MasterKeyId;

    use super::*;
    use crate::backend::memory::MemoryObjects;

    fn wrapped(revision: u64) -> WrappedKey {
        WrappedKey {
            revision,
            key: DataKeyId([7; 8]),
            master: MasterKeyId::new(&format!("k{revision}")).unwrap(),
            sealed: format!("{revision:02}"),
        }
    }

    #[tokio::test]
    async fn the_newest_wrapping_is_found_and_the_one_before_is_gone() {
        let objects = MemoryObjects::new();
        let shop = DeploymentName::new("shop").unwrap();
        assert_eq!(read(&objects, &shop).await.unwrap(), []);
        for revision in [1, 1, 2] {
            store_wrapped(&objects, &shop, &wrapped(revision)).await.unwrap();
            remove_earlier(&objects, &shop, &wrapped(revision)).await.unwrap();
            assert_eq!(read(&objects, &shop).await.unwrap(), [wrapped(revision)]);
        }
        assert_eq!(objects.contents().len(), 1);
        let name = data_keys::key(&shop, &wrapped(2));
        assert_eq!(name, "keys/shop/0707070707070707-0000000000000002");
        objects.put(&name, "damaged".into()).await.unwrap();
        assert!(read(&objects, &shop).await.is_err());
        store_wrapped(&objects, &shop, &wrapped(2)).await.unwrap();
        assert_eq!(read(&objects, &shop).await.unwrap(), [wrapped(2)]);
        remove(&objects, &shop, DataKeyId([7; 8])).await.unwrap();
        assert!(objects.contents().is_empty());
    }
}
