//! Chooses how a collection is read.
//!
//! Natural order costs the server least. But the daemon must compress documents a second time if they are further from the order
//! of `_id` than the agent's window can sort, as with UUIDs. Such a collection is read through the index of `_id` if it is
//! small enough for the server's cache. A large one is not, since each of its documents would cost the server a read from disk.

use bson::{Bson, RawArrayBuf, RawDocumentBuf, doc, rawdoc};

use super::listing::FoundCollection;
use super::plan::{self, DocumentCount, Method, Stretches};
use crate::context::StreamContext;
use crate::source::{Member, SourceError, uuid};

/// Documents to sample for each part, to find its boundaries.
const SAMPLE_PER_PART: u32 = 24;
/// Documents to read at each end of a collection and of its index, to judge the order. The two ends of the index together have
/// about as many as a leaf, so they show stray documents that are frequent enough to lie in most leaves.
///
/// `$sample` is too expensive for this: MongoDB 6.0 reads 4 MiB of random documents for it however few are requested, which took
/// 1.4 GB of pages for a source of 3.2 GB.
const AT_EACH_END: i32 = 128;
/// The outermost documents are left out, since single ones with unusual ids gather there.
const OUTERMOST: i32 = 8;
/// From this size on, finding a document in the index costs little beside sending it.
const LARGE_DOCUMENT_BYTES: u64 = 4 << 10;

/// The size according to the collection's statistics; 0 if there are none.
pub async fn size(node: &Member, found: &FoundCollection) -> DocumentCount {
    let command = doc! { "collStats": &found.namespace.coll };
    // The collection may have been renamed just now. For an estimate, 0 is good enough.
    let stats = node.command(&found.namespace.db, command).await.unwrap_or_default();
    let number = |name: &str| match stats.get(name) {
        Some(Bson::Int32(number)) => (*number).max(0) as u64,
        Some(Bson::Int64(number)) => (*number).max(0) as u64,
        Some(Bson::Double(number)) => *number as u64,
        _ => 0,
    };
    DocumentCount {
        documents: number("count"),
        bytes: number("size"),
    }
}

/// The method for a collection of this size.
pub async fn choose(
    ctx: &StreamContext,
    node: &Member,
    found: &FoundCollection,
    size: DocumentCount,
) -> Result<Method, SourceError> {
    let settings = &ctx.settings;
    if !found.may_split() {
        return Ok(Method::Natural);
    }

    // A large collection is split: into stretches in natural order if possible, and otherwise into ranges of `_id`.
    let parts = plan::parts_wanted(size.bytes, settings.split_over_bytes, settings.split_max_parts);
    if parts > 1 {
        let ids = sample(node, found, parts * SAMPLE_PER_PART).await?;
        let bounds = plan::boundaries(&ids, parts);
        if bounds.is_empty() {
            return Ok(Method::Natural);
        }
        let planned = if ctx.sends_stretches && size.average_bytes() < LARGE_DOCUMENT_BYTES {
            stretches(node, found, &ids, &bounds).await
        } else {
            None
        };
        return Ok(planned.map_or(Method::Ranges(bounds), Method::Stretches));
    }

    // Any other is read in natural order if the sorting window can make up for its disorder.
    let window_bytes = settings.window_bytes() as u64;
    let document_bytes = size.average_bytes();
    if !ctx.sends_leaves || size.bytes <= window_bytes / 2 {
        return Ok(Method::Natural);
    }
    if document_bytes >= LARGE_DOCUMENT_BYTES {
        return Ok(Method::Ranges(Vec::new()));
    }

    // Only speed depends on the answers, so a server may reject them.
    let records = record_ids_of_ends(node, found).await.unwrap_or_default();
    if disorder(&records).saturating_mul(document_bytes) <= window_bytes / 2 {
        return Ok(Method::Natural);
    }

    let parts = settings.split_max_parts.min(settings.scans_at_once as u32);
    Ok(Method::Ranges(boundaries(node, found, parts).await.unwrap_or_default()))
}

/// Plans `bounds.len() + 1` stretches of similar size from a sample of ids. `None` if the server does not tell its record ids.
async fn stretches(
    node: &Member,
    found: &FoundCollection,
    ids: &[RawDocumentBuf],
    bounds: &[RawDocumentBuf],
) -> Option<Stretches> {
    let process = node.hello().await.ok()?.process?;
    let mut records = record_ids(node, found, ids).await.ok()?;
    records.sort_unstable();

    let end = |n: usize| i64::try_from(*records.get(n * records.len() / (bounds.len() + 1))?).ok();
    let mut ends = (1..=bounds.len()).map(end).collect::<Option<Vec<_>>>()?;
    ends.dedup();
    Some(Stretches {
        member: node.address().to_owned(),
        process,
        ends,
        bounds: bounds.to_vec(),
    })
}

/// The boundaries of so many parts of about equal size.
async fn boundaries(node: &Member, found: &FoundCollection, parts: u32) -> Result<Vec<RawDocumentBuf>, SourceError> {
    let ids = sample(node, found, parts * SAMPLE_PER_PART).await?;
    Ok(plan::boundaries(&ids, parts))
}

/// The [`record_ids`] of the first and the last documents, in natural order and in that of `_id`.
async fn record_ids_of_ends(node: &Member, found: &FoundCollection) -> Result<Vec<u64>, SourceError> {
    let mut ids = Vec::new();
    for sort in [1, -1]
        .into_iter()
        .flat_map(|direction| [rawdoc! { "$natural": direction }, rawdoc! { "_id": direction }])
    {
        let command = rawdoc! {
            "find": uuid(found.uuid), "filter": {}, "sort": sort, "skip": OUTERMOST, "limit": AT_EACH_END,
            "projection": { "_id": 1 }, "readConcern": { "level": "majority" },
        };
        ids.extend(read_all(node, found, command).await?);
    }
    record_ids(node, found, &ids).await
}

/// How far the natural order is from that of `_id`, in documents. `records` are record ids in the order of `_id`, and the result
/// is the greatest step back from an earlier one: 0 for `[1, 2, 9]`, and 7 for `[1, 9, 2]`.
fn disorder(records: &[u64]) -> u64 {
    let behind = |greatest: &mut u64, record_id: &u64| {
        *greatest = (*greatest).max(*record_id);
        Some(*greatest - record_id)
    };
    records.iter().scan(0, behind).max().unwrap_or(0)
}

/// Random `{_id: …}` documents in index order; none if the collection was renamed or dropped in the meantime.
async fn sample(node: &Member, found: &FoundCollection, size: u32) -> Result<Vec<RawDocumentBuf>, SourceError> {
    let command = rawdoc! {
        "aggregate": found.namespace.coll.as_str(),
        "pipeline": [{ "$sample": { "size": i64::from(size) } }, { "$project": { "_id": 1 } }, { "$sort": { "_id": 1 } }],
        "cursor": { "batchSize": 10_000 },
        "readConcern": { "level": "majority" },
    };
    read_all(node, found, command).await
}

/// The numbers under which the server stores these documents, in the order of `_id`. It counts them up as it inserts.
async fn record_ids(node: &Member, found: &FoundCollection, ids: &[RawDocumentBuf]) -> Result<Vec<u64>, SourceError> {
    let ids: RawArrayBuf = ids.iter().filter_map(|id| id.get("_id").ok().flatten()).collect();
    let command = rawdoc! {
        "find": uuid(found.uuid), "filter": { "_id": { "$in": ids } }, "sort": { "_id": 1 }, "projection": { "_id": 1 },
        "showRecordId": true, "readConcern": { "level": "majority" },
    };
    let record_id = |document: &RawDocumentBuf| u64::try_from(document.get_i64("$recordId").ok()?).ok();
    Ok(read_all(node, found, command)
        .await?
        .iter()
        .filter_map(record_id)
        .collect())
}

async fn read_all(
    node: &Member,
    found: &FoundCollection,
    command: RawDocumentBuf,
) -> Result<Vec<RawDocumentBuf>, SourceError> {
    let mut documents = Vec::new();
    let mut batches = node.batches(&found.namespace.db, command, None).await?;
    while let Some(batch) = batches.next().await? {
        for document in batch.documents()? {
            documents.push(document?.to_owned());
        }
    }
    Ok(documents)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disorder_is_the_longest_step_back() {
        assert_eq!(
            [&[][..], &[1, 5, 900], &[1, 50, 40, 20, 60], &[900, 5, 1]].map(disorder),
            [0, 0, 30, 899]
        );
    }
}
