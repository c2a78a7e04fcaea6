//! Finds the first `_id`s at which a collection differs from what was sent, in bounded memory.
//!
//! Both sides are listed as keys with fingerprints. If they are too large for that, a pass before divides the keys into *buckets*
//! by their hash, and sums up each. Only buckets whose sums differ are then listed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use headwater_model::CollectionUuid;
use headwater_oplog::key::DocumentKey;
use headwater_point_in_time::source::{Source, SourceError, shown_id};
use headwater_protocol::comparison::{ContentDigest, Layout};

use super::{fingerprint, fold};
use crate::load::data_collection::DataCollection;
use crate::load::{LoadError, Target};

/// How many `_id`s are named. A report keeps only a short text for each collection.
const NAMED: usize = 5;
/// How many documents of both sides are listed, at about 100 bytes each.
const LISTED_MAX: u64 = 200_000;
/// With so many buckets, one of them fits into that list up to six billion documents.
const BUCKETS: usize = 1 << 16;

/// Where the documents that were sent can be had again.
#[derive(Clone, Copy)]
pub enum SentDocuments<'a> {
    /// A collection of the backup.
    Of(&'a dyn Source, CollectionUuid),
    /// What was kept of a stream, which cannot be repeated.
    Kept(&'a Fingerprints),
}

impl SentDocuments<'_> {
    async fn fold<T: Tally>(self, mut tally: T) -> Result<T, SourceError> {
        match self {
            SentDocuments::Kept(kept) => kept.iter().for_each(|(key, fingerprint)| tally.add(key, fingerprint)),
            SentDocuments::Of(source, uuid) => {
                let mut rows = source.rows(uuid, None).await?;
                while let batch @ [_, ..] = &rows.next_batch().await?[..] {
                    batch.iter().for_each(|row| tally.add_document(&row.doc));
                }
            }
        }
        Ok(tally)
    }
}

/// The key and the fingerprint of each document, packed.
#[derive(Debug, Default)]
pub struct Fingerprints {
    keys: Vec<u8>,
    /// Where each key ends, and its fingerprint.
    entries: Vec<(usize, u64)>,
}

impl Fingerprints {
    /// Adds a document, and returns how many bytes that takes.
    pub fn add(&mut self, document: &[u8]) -> usize {
        let before = self.bytes();
        // What there is of a malformed key is the same on both sides.
        _ = DocumentKey::append(&mut self.keys, document);
        self.entries.push((self.keys.len(), fingerprint(document)));
        self.bytes() - before
    }

    /// How many bytes all take.
    pub fn bytes(&self) -> usize {
        self.keys.len() + size_of_val(&self.entries[..])
    }

    fn iter(&self) -> impl Iterator<Item = (&[u8], u64)> {
        let mut start = 0;
        self.entries
            .iter()
            .map(move |(end, fingerprint)| (&self.keys[std::mem::replace(&mut start, *end)..*end], *fingerprint))
    }
}

/// What a pass keeps of the documents of one side.
trait Tally: Send {
    fn add(&mut self, key: &[u8], fingerprint: u64);

    fn add_document(&mut self, document: &[u8]) {
        let mut key = Vec::new();
        _ = DocumentKey::append(&mut key, document);
        self.add(&key, fingerprint(document));
    }
}

fn bucket_of(key: &[u8]) -> usize {
    Layout::Indexed.fingerprint(key) as usize % BUCKETS
}

/// The digest of each bucket.
struct Sums(Vec<ContentDigest>);

impl Sums {
    fn new() -> Sums {
        Sums(vec![ContentDigest::default(); BUCKETS])
    }

    /// The buckets that differ, as many as fit into a list, and at least one.
    fn differing(&self, other: &Sums) -> BTreeSet<usize> {
        let pairs = self.0.iter().zip(&other.0).enumerate();
        let mut listed = 0;
        let fitting = pairs
            .filter(|(_, (one, other))| one != other)
            .take_while(|(_, (one, other))| {
                let is_first = listed == 0;
                listed += one.documents + other.documents;
                is_first || listed <= LISTED_MAX
            });
        fitting.map(|(bucket, _)| bucket).collect()
    }
}

impl Tally for Sums {
    fn add(&mut self, key: &[u8], fingerprint: u64) {
        self.0[bucket_of(key)].add(fingerprint);
    }
}

/// The documents of some buckets, or of all.
#[derive(Clone)]
struct Listing {
    buckets: Option<Arc<BTreeSet<usize>>>,
    documents: BTreeMap<DocumentKey, u64>,
}

impl Listing {
    fn of(buckets: Option<BTreeSet<usize>>) -> Listing {
        Listing {
            buckets: buckets.map(Arc::new),
            documents: BTreeMap::new(),
        }
    }

    /// The first documents in which `found` differs, for people.
    fn culprits(&self, found: &Listing) -> Option<String> {
        let keys: BTreeSet<&DocumentKey> = self.documents.keys().chain(found.documents.keys()).collect();
        let mut described = keys.into_iter().filter_map(|key| {
            let how = match (self.documents.get(key), found.documents.get(key)) {
                (sent, found) if sent == found => return None,
                (_, None) => "is missing",
                (None, _) => "was not sent",
                _ => "is changed",
            };
            Some(format!("_id {} {how}", shown_id(key)))
        });

        let mut named: Vec<String> = described.by_ref().take(NAMED).collect();
        named.extend(described.next().map(|_| "and more".to_owned()));
        (!named.is_empty()).then(|| named.join(", "))
    }
}

impl Tally for Listing {
    fn add(&mut self, key: &[u8], fingerprint: u64) {
        let is_listed = |buckets: &Arc<BTreeSet<usize>>| buckets.contains(&bucket_of(key));
        if self.buckets.as_ref().is_none_or(is_listed) {
            self.documents.insert(DocumentKey(key.to_vec().into()), fingerprint);
        }
    }
}

/// Names the first documents that differ; `None` if only their order does. `total` is the number of those on both sides.
pub(super) async fn name(
    target: &Target,
    data: &DataCollection,
    sent: SentDocuments<'_>,
    total: u64,
) -> Result<Option<String>, LoadError> {
    let mut buckets = None;
    if total > LISTED_MAX {
        let found = fold(target, data, Sums::new, Tally::add_document).await?;
        let differing = sent.fold(Sums::new()).await?.differing(&found);
        if differing.is_empty() {
            return Ok(None);
        }
        buckets = Some(differing);
    }

    let empty = Listing::of(buckets);
    let found = fold(target, data, || empty.clone(), Tally::add_document).await?;
    Ok(sent.fold(empty).await?.culprits(&found))
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;

    use super::*;

    fn filled<T: Tally>(mut tally: T, documents: impl Iterator<Item = (i32, i32)>) -> T {
        let mut kept = Fingerprints::default();
        for (id, value) in documents {
            kept.add(rawdoc! { "_id": id, "value": value }.as_bytes());
        }
        kept.iter().for_each(|(key, fingerprint)| tally.add(key, fingerprint));
        tally
    }

    /// What both passes find, and how many documents the second one lists.
    fn search(sent: &[(i32, i32)], found: &[(i32, i32)]) -> (Option<String>, u64) {
        let [sent_sums, found_sums] = [sent, found].map(|side| filled(Sums::new(), side.iter().copied()));
        let empty = Listing::of(Some(sent_sums.differing(&found_sums)));
        let [sent, found] = [sent, found].map(|side| filled(empty.clone(), side.iter().copied()));
        let listed = sent.documents.len() + found.documents.len();
        (sent.culprits(&found), listed as u64)
    }

    #[test]
    fn a_few_differences_among_many_documents_are_named_in_their_order() {
        let sent = Vec::from_iter((0..150_000).map(|id| (id, 0)));
        let mut found = sent.clone();
        found[70_000].1 = 1;
        found.remove(3);
        found.push((-1, 0));

        let (named, listed) = search(&sent, &found);
        assert_eq!(
            named.unwrap(),
            "_id -1 was not sent, _id 3 is missing, _id 70000 is changed"
        );
        assert!(listed < 100, "{listed}");
    }

    #[test]
    fn if_everything_differs_the_list_stays_bounded() {
        let [sent, found] = [0, 1].map(|value| Vec::from_iter((0..150_000).map(|id| (id, value))));
        let (named, listed) = search(&sent, &found);
        assert!(named.unwrap().ends_with("is changed, and more"));
        assert!(listed <= LISTED_MAX, "{listed}");
    }
}
