//! Compares the documents at a target with those that were sent to it, by a digest of each collection.
//!
//! The sender's digest is taken after rules, renames and the merging of shards, so the comparison knows none of them.

mod caveat;
mod culprits;

use std::collections::BTreeSet;

use bson::doc;
use futures::TryStreamExt;
use headwater_model::limits;
use headwater_oplog::raw;
use headwater_protocol::comparison::{ContentDigest, Layout};
use headwater_protocol::read_back::{CollectionReadBack, ReadBackReport, ReadBackVerdict};
use mongodb::error::Error;
use mongodb::options::{ReadPreference, SelectionCriteria};

use crate::load::data_collection::DataCollection;
use crate::load::{LoadError, Target};

pub use caveat::Caveat;
pub use culprits::{Fingerprints, SentDocuments};

/// The digest of the documents of one collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    /// Whether the order counts. Only a capped collection promises one.
    pub is_ordered: bool,
    /// The number of documents, and their sum.
    pub content: ContentDigest,
}

impl Digest {
    /// The digest of no documents.
    pub fn new(is_ordered: bool) -> Digest {
        Digest {
            is_ordered,
            content: ContentDigest::default(),
        }
    }

    /// Adds the next document.
    pub fn add(&mut self, document: &[u8]) {
        let fingerprint = fingerprint(document);
        if self.is_ordered {
            self.content.append(fingerprint);
        } else {
            self.content.add(fingerprint);
        }
    }

    /// How the documents that were found differ from these, for people.
    fn difference(&self, found: &Digest) -> Option<String> {
        if found == self {
            return None;
        }

        let sent = self.content.documents;
        let held = found.content.documents;
        Some(if held != sent {
            other_count(held, sent)
        } else if self.is_ordered {
            "its documents have other contents or another order than those that were sent".to_owned()
        } else {
            "its documents have other contents than those that were sent".to_owned()
        })
    }
}

/// The difference of a collection that has another number of documents.
pub(crate) fn other_count(held: u64, sent: u64) -> String {
    format!("it holds {held} documents, but {sent} were sent")
}

/// Whether a document has other fields before its `_id`. `applyOps` can store it so, but an insert moves `_id` to the front.
pub(crate) fn has_late_id(document: &[u8]) -> bool {
    // The name of the first field follows the length of the document and the type of that field.
    document.get(5..9) != Some(b"_id\0") && raw::id_of(document).is_ok()
}

/// The hash of a document as a server stores it.
fn fingerprint(document: &[u8]) -> u64 {
    if !has_late_id(document) {
        return Layout::Indexed.fingerprint(document);
    }

    let (ids, others): (Vec<_>, Vec<_>) = raw::elements(document)
        .flatten()
        .partition(|field| field.name == b"_id");
    let mut stored = document[..4].to_vec();
    for field in ids.into_iter().chain(others) {
        raw::name(&mut stored, field.kind, field.name);
        stored.extend_from_slice(field.value);
    }
    stored.push(0);
    Layout::Indexed.fingerprint(&stored)
}

/// Reads every document of a collection, and returns how they differ from those that were sent. With `documents`, a difference
/// is searched for its first `_id`s, which reads both sides up to twice more.
pub async fn compare(
    target: &Target,
    data: &DataCollection,
    sent: Digest,
    documents: Option<SentDocuments<'_>>,
) -> Result<Option<String>, LoadError> {
    let found = fold(target, data, || Digest::new(sent.is_ordered), Digest::add).await?;
    let Some(difference) = sent.difference(&found) else {
        return Ok(None);
    };

    // Rules may hide an `_id`, and an empty collection lacks all of them.
    if target.withholds_messages || found.content.documents == 0 {
        return Ok(Some(difference));
    }
    let Some(documents) = documents else {
        return Ok(Some(difference));
    };

    let total = sent.content.documents + found.content.documents;
    Ok(Some(match culprits::name(target, data, documents, total).await {
        Ok(Some(culprits)) => format!("{difference} ({culprits})"),
        Ok(None) => difference,
        // The difference is the result, whatever goes wrong afterwards.
        Err(error) => format!("{difference} (the search for their _ids failed: {error})"),
    }))
}

/// Adds every document of a collection to a new state. After a temporary error, it begins again with another one.
async fn fold<T: Send>(
    target: &Target,
    data: &DataCollection,
    new: impl Fn() -> T + Sync,
    add: fn(&mut T, &[u8]),
) -> Result<T, LoadError> {
    let folded = target.retrying(|| fold_once(target, data, new(), add)).await;
    folded.map_err(|error| target.error(&format!("find in {}", data.name), &error))
}

/// Takes the documents from the server's replies, without copying or decoding them.
async fn fold_once<T>(
    target: &Target,
    data: &DataCollection,
    mut state: T,
    add: fn(&mut T, &[u8]),
) -> Result<T, Error> {
    // The defaults of the server or the connection string must neither limit the scan nor show it an older state.
    let find = doc! {
        "find": &data.name.coll, "hint": { "$natural": 1 }, "readConcern": { "level": "local" }, "maxTimeMS": 0,
    };
    if target.transport.is_some() {
        for document in target.documents(&data.name.db, data.reading(find)).await? {
            add(&mut state, document.as_bytes());
        }
        return Ok(state);
    }

    let primary = SelectionCriteria::ReadPreference(ReadPreference::Primary);
    let database = target.client().await?.database(&data.name.db);
    let mut replies = database
        .run_cursor_command(data.reading(find))
        .selection_criteria(primary)
        .batch()
        .await?;

    while let Some(reply) = replies.try_next().await? {
        for document in raw::elements(reply.doc_slices()?.as_bytes()) {
            let document = document.map_err(|error| Error::custom(error.to_string()))?;
            add(&mut state, document.value);
        }
    }
    Ok(state)
}

/// What was read back so far, from one server or several.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// The versions of those servers.
    pub versions: BTreeSet<String>,
    /// The time spent reading, in milliseconds.
    pub read_ms: u64,
    /// The collections that were read.
    pub collections: Vec<CollectionReadBack>,
    /// What could not be checked, for people.
    pub unchecked: Vec<String>,
}

impl Findings {
    /// How many collections differ.
    pub fn differing(&self) -> usize {
        self.collections
            .iter()
            .filter(|collection| collection.difference.is_some())
            .count()
    }

    /// The report for users. Its verdict is meaningful only if something differs, or everything was read.
    pub fn report(mut self) -> ReadBackReport {
        let differing = self.differing();
        // The collections that differ come first, since `shortened` cuts off the end of a long list.
        self.collections
            .sort_by_key(|collection| collection.difference.is_none());

        ReadBackReport {
            verdict: if differing == 0 {
                ReadBackVerdict::Equal
            } else {
                ReadBackVerdict::Differs
            },
            target_version: Vec::from_iter(self.versions).join(", "),
            read_ms: self.read_ms,
            documents: self.collections.iter().map(|collection| collection.documents).sum(),
            collections_read: self.collections.len() as u64,
            collections_differing: differing as u64,
            collections: self.collections,
            unchecked: self.unchecked,
        }
    }
}

/// The report with as many collections as the control state takes. Its counts stay those of all.
pub fn shortened(mut report: ReadBackReport) -> ReadBackReport {
    let shorten = |text: &mut String| text.truncate(text.floor_char_boundary(limits::RESTORE_REMARK_MAX_BYTES));
    if report.unchecked.len() > limits::RESTORE_REMARKS_KEPT {
        let more = report.unchecked.split_off(limits::RESTORE_REMARKS_KEPT - 1);
        report.unchecked.push(format!("and {} more", more.len()));
    }
    report.unchecked.iter_mut().for_each(shorten);

    let all = std::mem::take(&mut report.collections);
    let mut bytes = json_bytes(&report);
    for mut collection in all {
        collection.difference.iter_mut().for_each(shorten);
        bytes += json_bytes(&collection) + ",".len();
        if bytes > limits::READ_BACK_REPORT_MAX_BYTES {
            break;
        }
        report.collections.push(collection);
    }
    report
}

fn json_bytes(value: &impl serde::Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_of_thousands_of_collections_keeps_its_counts_and_its_difference() {
        let collection = |number| CollectionReadBack {
            namespace: format!("shop.c{number}"),
            member: None,
            documents: 2,
            difference: (number == 9000).then(|| "€".repeat(20_000)),
        };
        let findings = Findings {
            collections: (0..10_000).map(collection).collect(),
            ..Findings::default()
        };

        let json = serde_json::to_string(&shortened(findings.report())).unwrap();
        assert!(json.len() <= limits::READ_BACK_REPORT_MAX_BYTES);

        let kept: ReadBackReport = serde_json::from_str(&json).unwrap();
        assert_eq!((kept.collections_read, kept.documents), (10_000, 20_000));
        assert!(kept.collections.len() > 300 && kept.differences()[0].starts_with("shop.c9000: €"));
    }

    #[test]
    fn only_the_place_of_the_id_is_no_difference() {
        let of = |document: bson::Document| fingerprint(&bson::serialize_to_vec(&document).unwrap());
        let stored = of(doc! { "_id": 77, "a": 1, "b": 2 });
        assert_eq!(of(doc! { "a": 1, "_id": 77, "b": 2 }), stored);
        assert_eq!(of(doc! { "a": 1, "b": 2, "_id": 77 }), stored);
        assert_ne!(of(doc! { "b": 2, "a": 1, "_id": 77 }), stored);
    }

    #[test]
    fn every_change_shows_but_the_order_of_a_collection_that_is_not_capped() {
        for is_ordered in [false, true] {
            let digest = |documents: &str| {
                let mut digest = Digest::new(is_ordered);
                documents.bytes().for_each(|document| digest.add(&[document]));
                digest
            };
            let differs = |found| digest("aabc").difference(&digest(found)).is_some();

            assert!(!differs("aabc"));
            assert!(["", "abc", "aabcc", "aabd", "ddbc"].into_iter().all(differs));
            assert_eq!(differs("aacb"), is_ordered);
        }
    }
}
