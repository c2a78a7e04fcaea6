//! The audit log in a store: objects that never change, each with the hash of its predecessor.
//!
//! A link also says when its object expires. So a reader can tell an expired object from one that somebody has removed, and
//! expiry needs no write. This module does not know what a record is.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use futures::{StreamExt, stream};
use headwater_model::audit::{AuditLink, AuditObjectName};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use crate::json_record;
use crate::layout::{self, AUDIT};
use crate::objects::{Objects, Part, Put, StoreError, unless_immutable};

const KIND: &str = "audit";
/// A page ends after this many objects, which a bucket returns within a few seconds.
const PAGE_OBJECTS: usize = 256;
/// A page also ends once it has this many records, which take some megabytes.
const PAGE_RECORDS: usize = 5000;
/// Requests in flight for one page.
const READS_AT_ONCE: usize = 8;

/// The contents of one object.
#[derive(Serialize, Deserialize)]
pub struct Batch<T> {
    /// The object before it; `None` for the first.
    pub previous: Option<AuditLink>,
    /// See [`AuditLink::newest_ms`].
    pub newest_ms: i64,
    /// See [`AuditLink::expires_ms`].
    pub expires_ms: i64,
    /// The records, the oldest first.
    pub records: Vec<T>,
}

/// An object that is not as it was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// It is gone before its time. So may be others right before it.
    Missing(AuditObjectName),
    /// It has other bytes.
    Changed(AuditObjectName),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Fault::Missing(name) => write!(f, "{} is missing from the store before its expiry", layout::audit(name)),
            Fault::Changed(name) => write!(f, "{} was changed in the store", layout::audit(name)),
        }
    }
}

/// Consecutive objects, verified.
pub struct Page<T> {
    /// Their records.
    pub records: Vec<T>,
    /// What is wrong with them, or with the objects that they link to.
    pub faults: BTreeSet<Fault>,
    /// The last object, if others follow it.
    pub continues_after: Option<AuditObjectName>,
}

fn hash(bytes: &[u8]) -> String {
    blake3::hash(bytes).to_hex().to_string()
}

/// The bytes of an object; `None` if it does not exist.
async fn get(objects: &dyn Objects, name: AuditObjectName) -> Result<Option<Bytes>, StoreError> {
    match objects.get(&layout::audit(name)).await {
        Err(StoreError::NotFound(_)) => Ok(None),
        read => read.map(Some),
    }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<Batch<T>> {
    json_record::open(KIND, AUDIT, bytes).ok()
}

/// The link to an object as it is now; `None` if it is missing or damaged.
async fn link_to(objects: &dyn Objects, name: AuditObjectName) -> Result<Option<AuditLink>, StoreError> {
    let link = |bytes: Bytes| Some(decode::<IgnoredAny>(&bytes)?.link(name, &bytes));
    Ok(get(objects, name).await?.and_then(link))
}

impl<T> Batch<T> {
    fn link(&self, name: AuditObjectName, bytes: &[u8]) -> AuditLink {
        AuditLink {
            name,
            hash: hash(bytes),
            newest_ms: self.newest_ms,
            expires_ms: self.expires_ms,
        }
    }
}

/// The names of the objects after one, or of all, in order.
pub async fn list(objects: &dyn Objects, after: Option<AuditObjectName>) -> Result<Vec<AuditObjectName>, StoreError> {
    let start = after.map(layout::audit);
    let part = start.as_deref().map_or(Part::All, Part::After);
    let listed = objects.list_part(AUDIT, part).await?;
    Ok(Vec::from_iter(
        listed.iter().filter_map(|object| layout::parse_audit(&object.key)),
    ))
}

/// The object that the next one of a cluster must link to. `known` is the newest that its control state has recorded. That link
/// is never renewed from the store, or a change of its object would be forgotten.
pub async fn tip(
    objects: &dyn Objects,
    recoveries: u64,
    known: Option<&AuditLink>,
) -> Result<Option<AuditLink>, StoreError> {
    let later = list(objects, known.map(|link| link.name)).await?;
    let Some(&name) = later.iter().rfind(|name| name.recoveries <= recoveries) else {
        return Ok(known.cloned());
    };

    // A damaged object has taken its name. Readers report it for as long as it exists.
    let damaged = AuditLink {
        name,
        hash: String::new(),
        newest_ms: known.map_or(0, |link| link.newest_ms),
        expires_ms: 0,
    };
    Ok(Some(link_to(objects, name).await?.unwrap_or(damaged)))
}

/// Writes the successor of `batch.previous`. Returns `None` if another writer has taken its name.
pub async fn append<T: Serialize>(
    objects: &dyn Objects,
    recoveries: u64,
    batch: &Batch<T>,
) -> Result<Option<AuditLink>, StoreError> {
    let number = batch
        .previous
        .as_ref()
        .map_or(1, |link| link.name.number.saturating_add(1));
    let name = AuditObjectName { recoveries, number };
    let bytes = json_record::seal(KIND, batch)?;
    let link = batch.link(name, &bytes);

    let put = objects.put_new(&layout::audit(name), bytes).await?;
    Ok((put == Put::Created).then_some(link))
}

/// Leaves out the objects that have only entries before a time. It bisects the objects of each recovery, whose times rise.
async fn since(objects: &dyn Objects, names: &[AuditObjectName], ms: i64) -> Result<Vec<AuditObjectName>, StoreError> {
    let mut wanted = Vec::new();
    for names in names.chunk_by(|a, b| a.recoveries == b.recoveries) {
        let mut undecided = 0..names.len();
        while !undecided.is_empty() {
            let middle = undecided.start.midpoint(undecided.end);
            match link_to(objects, names[middle]).await? {
                Some(link) if link.newest_ms < ms => undecided.start = middle + 1,
                _ => undecided.end = middle,
            }
        }
        wanted.extend(&names[undecided.start..]);
    }
    Ok(wanted)
}

/// What a reader wants.
pub struct Wanted<'a> {
    /// The time of the oldest entry, in milliseconds since 1970. The page may also have older ones.
    pub since_ms: i64,
    /// The end of the previous page.
    pub after: Option<AuditObjectName>,
    /// The newest object by the control state. Without it, a loss of the newest objects cannot be noticed.
    pub tip: Option<&'a AuditLink>,
    /// The present time, which decides whether a missing object has expired.
    pub now_ms: i64,
}

/// Reads and verifies one page.
pub async fn read<T: DeserializeOwned>(objects: &dyn Objects, wanted: Wanted<'_>) -> Result<Page<T>, StoreError> {
    let names = since(objects, &list(objects, wanted.after).await?, wanted.since_ms).await?;
    let mut page = Page {
        records: Vec::new(),
        faults: BTreeSet::new(),
        continues_after: None,
    };

    let mut hashes = BTreeMap::new();
    let mut links = Vec::new();
    let reads = stream::iter(names.clone()).map(|name| async move { (name, get(objects, name).await) });
    let mut reads = reads.buffered(READS_AT_ONCE);
    while let Some((name, bytes)) = reads.next().await {
        let Some(bytes) = bytes? else { continue };
        hashes.insert(name, hash(&bytes));
        match decode::<T>(&bytes) {
            Some(batch) => {
                links.extend(batch.previous);
                page.records.extend(batch.records);
            }
            None => _ = page.faults.insert(Fault::Changed(name)),
        }

        let is_full = hashes.len() >= PAGE_OBJECTS || page.records.len() >= PAGE_RECORDS;
        if is_full && names.last() != Some(&name) {
            page.continues_after = Some(name);
            break;
        }
    }

    if page.continues_after.is_none() {
        links.extend(wanted.tip.cloned());
    }
    for link in links {
        let found = match hashes.get(&link.name) {
            Some(hash) => Some(hash.clone()),
            None => get(objects, link.name).await?.map(|bytes| hash(&bytes)),
        };
        page.faults.extend(judge(&link, found.as_deref(), wanted.now_ms));
    }
    Ok(page)
}

fn judge(link: &AuditLink, found_hash: Option<&str>, now_ms: i64) -> Option<Fault> {
    match found_hash {
        Some(hash) => (hash != link.hash).then_some(Fault::Changed(link.name)),
        None => (now_ms < link.expires_ms).then_some(Fault::Missing(link.name)),
    }
}

/// Deletes the oldest objects, as far as they have expired and are older than `keep_ms`. So a shorter setting deletes nothing that
/// was written before it, and a longer one applies to everything.
pub async fn expire(objects: &dyn Objects, now_ms: i64, keep_ms: i64) -> Result<(), StoreError> {
    let names = list(objects, None).await?;
    for names in names.chunk_by(|a, b| a.recoveries == b.recoveries) {
        // A damaged object has no time, and leaves with its successor.
        let mut passed = Vec::new();
        for &name in names {
            passed.push(name);
            match link_to(objects, name).await? {
                None => continue,
                Some(link) if now_ms < link.expires_ms.max(link.newest_ms.saturating_add(keep_ms)) => break,
                Some(_) => {}
            }

            for name in passed.drain(..) {
                unless_immutable(objects.delete(&layout::audit(name)).await)?;
            }
        }
    }
    Ok(())
}

/// Copies an object as it is, unless it is gone. An object of the copy is never replaced.
pub async fn copy(from: &dyn Objects, to: &dyn Objects, name: AuditObjectName) -> Result<(), StoreError> {
    if let Some(bytes) = get(from, name).await? {
        to.put_new(&layout::audit(name), bytes).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::memory::MemoryObjects;

    const KEEP_MS: i64 = 1000;

    fn name(number: u64) -> AuditObjectName {
        AuditObjectName { recoveries: 0, number }
    }

    fn batch(previous: Option<AuditLink>, at_ms: i64) -> Batch<i64> {
        Batch {
            previous,
            newest_ms: at_ms,
            expires_ms: at_ms + KEEP_MS,
            records: vec![at_ms],
        }
    }

    /// Object N has the record N, of the time N.
    async fn chain(length: i64) -> (MemoryObjects, AuditLink) {
        let objects = MemoryObjects::new();
        let mut tip = None;
        for at_ms in 1..=length {
            tip = append(&objects, 0, &batch(tip, at_ms)).await.unwrap();
        }
        (objects, tip.unwrap())
    }

    async fn read_all(objects: &dyn Objects, tip: &AuditLink, since_ms: i64, now_ms: i64) -> (Vec<i64>, Vec<Fault>) {
        let (mut records, mut faults, mut after) = (Vec::new(), BTreeSet::new(), None);
        loop {
            let wanted = Wanted {
                since_ms,
                after,
                tip: Some(tip),
                now_ms,
            };
            let page = read::<i64>(objects, wanted).await.unwrap();
            records.extend(page.records);
            faults.extend(page.faults);
            after = page.continues_after;
            if after.is_none() {
                return (records, Vec::from_iter(faults));
            }
        }
    }

    #[tokio::test]
    async fn a_long_log_is_read_in_pages_from_any_time() {
        let (objects, tip) = chain(600).await;
        for since_ms in [0, 1, 2, 88, 344, 345, 600, 601] {
            let expected = Vec::from_iter(since_ms.max(1)..=600);
            assert_eq!(read_all(&objects, &tip, since_ms, 600).await, (expected, vec![]));
        }
    }

    #[tokio::test]
    async fn every_missing_damaged_or_rewritten_object_is_noticed() {
        for number in 1..=5 {
            let (objects, tip) = chain(5).await;
            let key = layout::audit(name(number));
            let original = objects.get(&key).await.unwrap();

            // The forgery has a valid checksum, and a time that hides it from a search.
            let mut forged = decode::<i64>(&original).unwrap();
            (forged.records, forged.newest_ms) = (vec![], -1);
            for bytes in [json_record::seal(KIND, &forged).unwrap(), original.slice(..40)] {
                objects.put(&key, bytes).await.unwrap();
                assert_eq!(read_all(&objects, &tip, 0, 9).await.1, [Fault::Changed(name(number))]);
            }

            objects.delete(&key).await.unwrap();
            assert_eq!(read_all(&objects, &tip, 0, 9).await.1, [Fault::Missing(name(number))]);
        }
    }

    #[tokio::test]
    async fn objects_expire_by_the_longer_of_both_settings_and_are_not_missed() {
        let (objects, tip) = chain(5).await;
        expire(&objects, KEEP_MS, 0).await.unwrap();
        expire(&objects, KEEP_MS + 5, 2 * KEEP_MS).await.unwrap();
        assert_eq!(list(&objects, None).await.unwrap().len(), 5);

        objects.put(&layout::audit(name(1)), "rot".into()).await.unwrap();
        expire(&objects, KEEP_MS + 2, KEEP_MS).await.unwrap();
        assert_eq!(read_all(&objects, &tip, 0, KEEP_MS + 2).await, (vec![3, 4, 5], vec![]));
    }

    #[tokio::test]
    async fn a_recovery_from_a_copy_that_lags_continues_the_log_in_every_store() {
        let (complete, _) = chain(3).await;
        let lagging = MemoryObjects::new();
        copy(&complete, &lagging, name(1)).await.unwrap();

        let previous = tip(&lagging, 1, None).await.unwrap();
        let link = append(&lagging, 1, &batch(previous, 4)).await.unwrap().unwrap();
        copy(&lagging, &complete, link.name).await.unwrap();

        assert_eq!(read_all(&lagging, &link, 0, 9).await, (vec![1, 4], vec![]));
        assert_eq!(read_all(&complete, &link, 0, 9).await, (vec![1, 2, 3, 4], vec![]));
    }

    #[tokio::test]
    async fn a_writer_follows_an_unconfirmed_object_but_never_a_changed_one() {
        let (objects, known) = chain(2).await;
        objects.put(&layout::audit(name(2)), "changed".into()).await.unwrap();
        assert_eq!(tip(&objects, 0, Some(&known)).await.unwrap(), Some(known.clone()));

        let unconfirmed = append(&objects, 0, &batch(Some(known.clone()), 3)).await.unwrap();
        assert_eq!(append(&objects, 0, &batch(Some(known.clone()), 4)).await.unwrap(), None);
        assert_eq!(tip(&objects, 0, Some(&known)).await.unwrap(), unconfirmed);
    }
}
