//! The catalog: the part of the control state that is copied to the store, so that a cluster can be recovered from the
//! store alone.
//!
//! Catalogs are objects `catalog/<recoveries>-<index>`, eight and sixteen hexadecimal digits: how often this store was
//! recovered, and the entry of the cluster's log up to which the catalog is complete. It may include later entries. A
//! name is written once. So the names sort by age, a former leader never overwrites the catalog of its successor, and
//! one of a cluster that was recovered elsewhere never sorts after that of its successor. Each is a record of kind
//! `catalog`, `{"version":1,"catalog":…}`; the last [`KEPT`] are kept.
//!
//! In a bucket, `catalog-floor/<name>` says that the catalogs up to that one were deleted, so that a listing can begin
//! behind their delete markers. It is only a hint: a listing that finds too few catalogs behind it is repeated without it.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::json_record;
use crate::layout::{self, CATALOG_FLOORS, CATALOGS};
use crate::objects::{ObjectMeta, Objects, Part, Put, StoreError, list_recent, log_failed_cleanup};

/// How many catalogs are kept.
pub const KEPT: usize = 8;
/// How many of 256 deleted catalogs become a floor. A listing then passes about 64 delete markers of catalogs. More floors would
/// not help, since replaced floors leave delete markers too: about 45 a day.
const FLOORS_IN_256: u8 = 4;
const KIND: &str = "catalog";
const VERSION: u32 = 1;

/// The name of a catalog; a greater one is newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CatalogName {
    /// How often the store had been recovered.
    pub recoveries: u64,
    /// The catalog includes everything up to this entry of the cluster's log.
    pub index: u64,
}

#[derive(Serialize)]
struct Written<'a, T> {
    version: u32,
    catalog: &'a T,
}

#[derive(Deserialize)]
struct Version {
    version: u32,
}

#[derive(Deserialize)]
struct Read<T> {
    catalog: T,
}

impl CatalogName {
    /// Its key.
    pub fn key(self) -> String {
        layout::catalog(self.recoveries, self.index)
    }

    /// Reads a key; `None` if it is not that of a catalog.
    pub fn parse(key: &str) -> Option<CatalogName> {
        let (recoveries, index) = layout::parse_catalog(key)?;
        Some(CatalogName { recoveries, index })
    }
}

/// The catalogs, the newest first. It may lack old ones that were put back after their deletion.
pub async fn list(objects: &dyn Objects) -> Result<Vec<CatalogName>, StoreError> {
    if objects.bills_requests(CATALOGS)
        && let Some(floor) = objects.list(CATALOG_FLOORS).await?.pop()
    {
        let start = layout::catalog_of_floor(&floor.key);
        let names = newest_first(&objects.list_part(CATALOGS, Part::After(&start)).await?);
        if names.len() >= KEPT {
            return Ok(names);
        }
    }
    Ok(newest_first(&objects.list(CATALOGS).await?))
}

fn newest_first(listed: &[ObjectMeta]) -> Vec<CatalogName> {
    let mut names: Vec<_> = listed
        .iter()
        .filter_map(|object| CatalogName::parse(&object.key))
        .collect();
    names.sort_by(|a, b| b.cmp(a));
    names
}

/// Reads a catalog. [`StoreError::Damaged`] if its bytes have changed, [`StoreError::Refused`] if a newer program wrote
/// it.
pub async fn read<T: DeserializeOwned>(objects: &dyn Objects, name: CatalogName) -> Result<T, StoreError> {
    open(&name.key(), &objects.get(&name.key()).await?)
}

/// Like [`read`], for bytes that were read already.
pub fn open<T: DeserializeOwned>(key: &str, bytes: &[u8]) -> Result<T, StoreError> {
    let Version { version } = json_record::open(KIND, key, bytes)?;
    if version != VERSION {
        let detail =
            format!("the catalog has version {version}, which this program does not know: use a newer release");
        return Err(StoreError::refused(key, detail));
    }
    Ok(json_record::open::<Read<T>>(KIND, key, bytes)?.catalog)
}

fn seal<T: Serialize>(catalog: &T) -> Result<Bytes, StoreError> {
    json_record::seal(
        KIND,
        &Written {
            version: VERSION,
            catalog,
        },
    )
}

/// Writes a catalog unless one of that name exists, then removes all but the newest [`KEPT`]. It fails if the store has a newer
/// one, since readers would not use this one.
pub async fn write<T: Serialize>(objects: &dyn Objects, name: CatalogName, catalog: &T) -> Result<Put, StoreError> {
    let put = objects.put_new(&name.key(), seal(catalog)?).await?;

    let key_of = |index| CatalogName { index, ..name }.key();
    let names = newest_first(&list_recent(objects, CATALOGS, name.index, key_of, KEPT + 1).await?);
    if let Some(newer) = names.first().filter(|newest| **newest > name) {
        let detail = format!("it has the newer catalog {}", newer.key());
        return Err(StoreError::refused(&name.key(), detail));
    }

    log_failed_cleanup(
        "old catalogs",
        remove(objects, names.get(KEPT..).unwrap_or_default()).await,
    );
    Ok(put)
}

async fn remove(objects: &dyn Objects, names: &[CatalogName]) -> Result<(), StoreError> {
    // The oldest first: a retention rule releases them in this order.
    for name in names.iter().rev() {
        objects.delete(&name.key()).await?;
    }

    // Floors are chosen by a hash of the name: indexes may advance in regular steps, and so never reach a given remainder.
    let is_floor = |name: &&CatalogName| blake3::hash(name.key().as_bytes()).as_bytes()[0] < FLOORS_IN_256;
    match names.iter().find(is_floor) {
        Some(floor) if objects.bills_requests(CATALOGS) => raise_floor(objects, *floor).await,
        _ => Ok(()),
    }
}

async fn raise_floor(objects: &dyn Objects, floor: CatalogName) -> Result<(), StoreError> {
    let key = layout::floor_of_catalog(&floor.key());
    let text = Bytes::from_static(b"Headwater has deleted the catalogs up to the one with this name.\n");
    objects.put_new(&key, text).await?;

    let floors = objects.list(CATALOG_FLOORS).await?;
    for other in floors.iter().filter(|other| other.key != key) {
        objects.delete(&other.key).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::memory::MemoryObjects;

    fn name(recoveries: u64, index: u64) -> CatalogName {
        CatalogName { recoveries, index }
    }

    #[tokio::test]
    async fn a_later_recovery_comes_before_any_index_and_a_name_is_written_once() {
        let objects = MemoryObjects::default();
        for (recoveries, index) in [(0, 9), (0, 10), (0, u64::MAX), (1, 2)] {
            let put = write(&objects, name(recoveries, index), &index).await.unwrap();
            assert_eq!(put, Put::Created);
        }
        assert_eq!(write(&objects, name(1, 2), &7).await.unwrap(), Put::Exists);
        assert_eq!(read::<u64>(&objects, name(1, 2)).await.unwrap(), 2);
        assert!(write(&objects, name(0, 9), &7).await.is_err(), "it is not the newest");
        let names = list(&objects).await.unwrap();
        assert_eq!(names, [name(1, 2), name(0, u64::MAX), name(0, 10), name(0, 9)]);
        assert_eq!(read::<u64>(&objects, name(0, 9)).await.unwrap(), 9);
    }

    #[tokio::test]
    async fn only_the_last_ones_stay_and_strangers_are_left_alone() {
        let objects = MemoryObjects::default();
        objects.put_new("catalog/notes.txt", Bytes::new()).await.unwrap();
        for index in 0..20 {
            write(&objects, name(0, index), &index).await.unwrap();
        }
        let names = list(&objects).await.unwrap();
        assert_eq!(names.len(), KEPT);
        assert_eq!((names[0].index, names[KEPT - 1].index), (19, 12));
        assert!(objects.get("catalog/notes.txt").await.is_ok());
    }

    #[test]
    fn a_catalog_of_another_version_is_refused_and_a_damaged_one_is_damaged() {
        let bytes = seal(&[1, 2]).unwrap();
        assert!(
            std::str::from_utf8(&bytes)
                .unwrap()
                .ends_with("\n{\"version\":1,\"catalog\":[1,2]}\n")
        );
        assert_eq!(open::<Vec<u8>>("k", &bytes).unwrap(), [1, 2]);
        let newer = json_record::seal(KIND, &serde_json::json!({ "version": 2 })).unwrap();
        assert!(matches!(open::<Vec<u8>>("k", &newer), Err(StoreError::Refused { .. })));
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(open::<Vec<u8>>("k", &damaged).is_err(), "bit {bit}");
        }
    }
}
