//! Narrows a range down to the documents that differ, in three steps: the digest of the range, a fingerprint of each
//! document, and the documents themselves.
//!
//! The first two steps give *suspects* only, since the source may have been read after the head's position. The third
//! step watches the oplog, and so knows which differences an entry explains.

use std::collections::BTreeMap;

use bytes::Bytes;
use headwater_daemon_context::work::WorkError;
use headwater_head::{Head, Repair};
use headwater_model::limits;
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw;
use headwater_protocol::comparison::{ComparedMember, FINGERPRINT, LENGTH, Layout, Wanted, is_view_of_buckets};

use super::ranges::{ComparedCollection, Range, Ranges, Summary, id_document};
use super::sides::{HeadPosition, Sides, malformed};

/// Documents that may differ.
pub(super) type Suspects = BTreeMap<DocumentKey, Summary>;

/// The suspects of a range; `None` if the source has too many documents there to list them.
pub(super) async fn suspects(
    sides: &Sides,
    member: ComparedMember,
    ranges: &Ranges,
    range: &Range,
) -> Result<Option<Suspects>, WorkError> {
    let read = |wanted: Wanted| sides.read_source(member, ranges.at.ts, ranges.collection.read_request(wanted));

    // If the collection is gone, a later entry drops it here too.
    let source = match read(Wanted::Digest(range.bounds.clone())).await? {
        Some(source) if source.digest.documents > limits::COMPARED_RANGE_MAX_DOCUMENTS as u64 => {
            if !ranges.at.may_lag(&source) {
                return Ok(None);
            }
            // The source was read later than the head, so a bulk load may explain this. The next attempt has it.
            sides.await_position(source.until).await?;
            let namespace = &ranges.collection.namespace;
            let name = sides.set.id.deployment();
            return Err(WorkError::Retry(format!(
                "{namespace} has far more documents there; unless they are being loaded, run `headwater deployment resync {name}`"
            )));
        }
        Some(source) if source.digest != range.digest => read(Wanted::Fingerprints(range.bounds.clone())).await?,
        _ => None,
    };
    let Some(source) = source else {
        return Ok(Some(Suspects::new()));
    };

    let source = by_key(source.documents.iter().map(|sent| summary(sent)))?;
    let backup = by_key(range.documents.iter().cloned())?;
    Ok(Some(unequal(backup, source, ranges.collection.awaits_trim)))
}

/// Reads what the agent sends in place of a document: its `_id`, fingerprint and length.
fn summary(sent: &[u8]) -> Summary {
    let number = |name: &str| Some(raw::find(sent, name).ok()??.number()?.cast_unsigned());
    Summary {
        id: id_document(sent),
        fingerprint: number(FINGERPRINT).unwrap_or(0),
        length: number(LENGTH).unwrap_or(0),
    }
}

fn by_key(all: impl Iterator<Item = Summary>) -> Result<Suspects, WorkError> {
    all.map(|summary| Ok((DocumentKey::of_document(&summary.id).map_err(malformed)?, summary)))
        .collect()
}

/// The documents that only one side has, or whose fingerprints differ. With `awaits_trim`, the backup may have more.
fn unequal(mut backup: Suspects, mut source: Suspects, awaits_trim: bool) -> Suspects {
    source.retain(|key, theirs| {
        backup
            .remove(key)
            .is_none_or(|ours| ours.fingerprint != theirs.fingerprint)
    });
    if !awaits_trim {
        source.append(&mut backup);
    }
    source
}

/// Takes as many suspects as one order and its answer can hold, and at least one.
pub(super) fn next_batch(suspects: &mut Suspects) -> Suspects {
    let mut batch = Suspects::new();
    let mut id_bytes = 0;
    let mut bytes = 0;
    while batch.len() < limits::FETCH_BATCH
        && id_bytes < limits::FETCH_BATCH_BYTES
        && bytes < limits::COMPARED_RANGE_BYTES
        && let Some((key, suspect)) = suspects.pop_first()
    {
        // An order carries the ids in hexadecimal, which doubles their size.
        id_bytes += 2 * suspect.id.len();
        bytes += suspect.length;
        batch.insert(key, suspect);
    }
    batch
}

/// A document that differs.
pub(super) struct Difference {
    pub key: DocumentKey,
    pub suspect: Summary,
    pub what: &'static str,
    /// The document at the source; `None` if it has none.
    pub source: Option<Bytes>,
}

/// What a look at some suspects has shown.
#[derive(Default)]
pub(super) struct Verdicts {
    /// The head watches them for changes until the next comparison.
    pub different: Vec<Difference>,
    pub equal: Vec<Summary>,
    /// They changed while they were read.
    pub undecided: Suspects,
}

/// Reads suspects on both sides.
///
/// The head is read first, and watches these keys from then on. The source is read next, perhaps at a later position. Once the
/// head has reached that too, it knows whether an entry in between explains a difference. If the collection is gone on either
/// side, there are no verdicts.
pub(super) async fn compare(
    sides: &Sides,
    collection: &ComparedCollection,
    member: ComparedMember,
    suspects: Suspects,
) -> Result<Verdicts, WorkError> {
    let mut verdicts = Verdicts::default();
    if suspects.is_empty() {
        return Ok(verdicts);
    }

    let uuid = collection.uuid;
    let keys = suspects.keys().cloned().collect::<Vec<_>>();
    let watch = move |head: &Head, repair: &Repair| {
        head.collection(uuid).filter(|collection| !collection.is_partial())?;
        Some((HeadPosition::of(head), head.watch(repair, uuid, &keys)))
    };
    let Some((at, backup)) = sides.read_head(watch).await? else {
        return Ok(verdicts);
    };

    let backup = backup?;
    let ids = suspects.values().map(|suspect| hex::encode(&suspect.id));
    let Some(answer) = sides
        .read_source(member, at.ts, collection.read_request(Wanted::Copies(ids.collect())))
        .await?
    else {
        return Ok(verdicts);
    };
    sides.await_position(answer.until).await?;

    let may_lag = at.may_lag(&answer);
    let mut copies = BTreeMap::new();
    for copy in answer.documents {
        copies.insert(DocumentKey::of_document(&copy).map_err(malformed)?, copy);
    }

    for (key, suspect) in suspects {
        let source = copies.remove(&key);
        match difference(collection, backup.get(&key).await?.as_deref(), source.as_deref()) {
            None => verdicts.equal.push(suspect),
            Some(_) if may_lag && sides.repair.was_changed(uuid, &key) => {
                verdicts.undecided.insert(key, suspect);
            }
            Some(what) => verdicts.different.push(Difference {
                key,
                suspect,
                what,
                source,
            }),
        }
    }
    Ok(verdicts)
}

/// How the two versions of a document differ, for users; `None` if they count as equal.
fn difference(collection: &ComparedCollection, backup: Option<&[u8]>, source: Option<&[u8]>) -> Option<&'static str> {
    match (backup, source) {
        (None, None) => None,
        (None, Some(_)) => Some("is missing in the backup"),
        (Some(_), None) if collection.awaits_trim => None,
        // A listing leaves out the view of a time series that has lost its buckets.
        (Some(view), None) if collection.layout == Layout::Views && is_view_of_buckets(view) => None,
        (Some(_), None) => Some("does not exist at the source"),
        (Some(ours), Some(theirs)) => (collection.layout.fingerprint(ours) != collection.layout.fingerprint(theirs))
            .then_some("has different contents at the source"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summaries(all: impl IntoIterator<Item = (i32, u64)>, length: u64) -> Suspects {
        let one = |(id, fingerprint): (i32, u64)| Summary {
            id: bson::rawdoc! { "_id": id }.into_bytes(),
            fingerprint,
            length,
        };
        by_key(all.into_iter().map(one)).unwrap()
    }

    #[test]
    fn documents_on_one_side_and_with_other_fingerprints_are_suspects() {
        let backup = summaries([(1, 10), (2, 20), (3, 30)], 9);
        let source = summaries([(2, 20), (3, 31), (4, 40)], 9);
        assert_eq!(
            unequal(backup.clone(), source.clone(), false),
            summaries([(1, 10), (3, 31), (4, 40)], 9)
        );
        assert_eq!(unequal(backup, source, true), summaries([(3, 31), (4, 40)], 9));
    }

    #[test]
    fn a_batch_is_limited_by_number_and_size() {
        for (length, taken) in [(9, limits::FETCH_BATCH), (1 << 20, 8), (16 << 20, 1)] {
            let mut all = summaries((0..1500).map(|id| (id, 0)), length);
            assert_eq!((next_batch(&mut all).len(), all.len()), (taken, 1500 - taken));
        }
    }
}
