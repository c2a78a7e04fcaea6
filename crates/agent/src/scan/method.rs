//! Chooses how a collection is read.
//!
//! Natural order costs the server least, so small documents are read in it even if their ids are random. The daemon then has to
//! merge and compress them a second time, but the index of `_id` would cost the source up to ten times as much.

use bson::{Bson, RawArrayBuf, RawDocumentBuf, doc, rawdoc};

use super::listing::FoundCollection;
use super::plan::{self, DocumentCount, Method, Stretches};
use crate::context::StreamContext;
use crate::source::{Member, SourceError, uuid};

/// Documents to sample for each part, to find its boundaries.
const SAMPLE_PER_PART: u32 = 24;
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

    // Large documents come sorted at no cost, unless the sorting window holds all of them anyway.
    let exceeds_window = size.bytes > settings.window_bytes() as u64 / 2;
    if ctx.sends_leaves && exceeds_window && size.average_bytes() >= LARGE_DOCUMENT_BYTES {
        return Ok(Method::Ranges(Vec::new()));
    }
    Ok(Method::Natural)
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
