//! Plans a scan: which parts a collection has, and where each continues. Pure functions.
//!
//! A part is a *range* of `_id`, or a *stretch* of the natural order, in which the server stores the documents. A plan with the
//! ends `[100, 200]` and one boundary `m` has five parts. Parts 0 to 2 are the stretches of the record ids up to 100, up to 200
//! and above. Parts 3 and 4 are the ranges below `m` and from `m` on, which are read only if a stretch fails.
//!
//! An interrupted scan knows only the `resume` document of the last slice of each part that the service has stored. So
//! this document holds everything: the boundaries of all parts, the position in this one, and how much was counted.
//! BSON values of the source are written in it as hexadecimal text, because it returns as JSON, which would change
//! their types.
//!
//! A position in natural order ([`ResumeToken`]) is valid only for one process of one server. Another member, or the same one
//! after a crash, may store the documents in another order. It would accept the token all the same, and documents after
//! it would be left out without an error. So a token is used only with the process that issued it
//! (`hello.topologyVersion.processId`, read before and after the cursor is opened). Otherwise the part is scanned again
//! from its start. The same holds for the boundaries of [`Stretches`]: a stretch that has lost its process is *abandoned*, and
//! the whole collection is then read by ranges of `_id`, which are further parts of the same plan and valid on every member.

use std::collections::BTreeMap;

use bson::{Bson, Document, RawArrayBuf, RawDocumentBuf, doc, rawdoc};
use headwater_model::CollectionUuid;
use headwater_protocol::slices::PartProgress;

use crate::source::SourceError;

/// How the documents of a collection are read.
#[derive(Clone, Debug, PartialEq)]
pub enum Method {
    /// In natural order, as one part.
    Natural,
    /// In parts, ordered by `_id` and split at these boundaries, each a document `{_id: …}`.
    Ranges(Vec<RawDocumentBuf>),
    /// In natural order, as several parts.
    Stretches(Stretches),
}

/// The plan of a collection that is read in natural order by several cursors. Its parts are the stretches, then the ranges.
#[derive(Clone, Debug, PartialEq)]
pub struct Stretches {
    /// The address of the server that it was made for.
    pub member: String,
    /// The process of that server.
    pub process: String,
    /// The last record id of each stretch but the last, ascending.
    pub ends: Vec<i64>,
    /// The boundaries of the ranges that are read if a stretch is abandoned.
    pub bounds: Vec<RawDocumentBuf>,
}

impl Stretches {
    fn count(&self) -> u32 {
        self.ends.len() as u32 + 1
    }

    fn encode(&self) -> RawDocumentBuf {
        let ends: RawArrayBuf = self.ends.iter().copied().collect();
        let bounds: RawArrayBuf = self.bounds.iter().cloned().collect();
        rawdoc! { "member": self.member.as_str(), "process": self.process.as_str(), "ends": ends, "bounds": bounds }
    }

    fn decode(plan: &RawDocumentBuf) -> Option<Stretches> {
        let list = |name: &str| plan.get_array(name).ok().map(IntoIterator::into_iter);
        Some(Stretches {
            member: plan.get_str("member").ok()?.to_owned(),
            process: plan.get_str("process").ok()?.to_owned(),
            ends: list("ends")?.map(|end| end.ok()?.as_i64()).collect::<Option<_>>()?,
            bounds: list("bounds")?
                .map(|id| Some(id.ok()?.as_document()?.to_owned()))
                .collect::<Option<_>>()?,
        })
    }
}

impl Method {
    /// A name for the plan; equal boundaries give equal names.
    pub fn name(&self) -> String {
        match self {
            Method::Natural => "natural".to_owned(),
            Method::Ranges(bounds) => {
                let mut hasher = blake3::Hasher::new();
                for bound in bounds {
                    hasher.update(bound.as_bytes());
                }
                hasher.finalize().to_hex()[..32].to_owned()
            }
            Method::Stretches(plan) => blake3::hash(plan.encode().as_bytes()).to_hex()[..32].to_owned(),
        }
    }

    /// The number of its parts in natural order. They come before the ranges.
    fn natural_parts(&self) -> u32 {
        match self {
            Method::Natural => 1,
            Method::Ranges(_) => 0,
            Method::Stretches(plan) => plan.count(),
        }
    }

    /// The boundaries between its ranges.
    fn range_bounds(&self) -> &[RawDocumentBuf] {
        match self {
            Method::Natural => &[],
            Method::Ranges(bounds) => bounds,
            Method::Stretches(plan) => &plan.bounds,
        }
    }

    /// Where a part begins.
    pub fn start(&self, part: u32) -> ScanPosition {
        match self {
            _ if part >= self.natural_parts() => ScanPosition::Range(None),
            Method::Stretches(plan) if part > 0 => ScanPosition::Natural(Some(ResumeToken {
                token: rawdoc! { "$recordId": plan.ends[part as usize - 1] },
                process: plan.process.clone(),
            })),
            _ => ScanPosition::Natural(None),
        }
    }
}

/// Where a part continues.
#[derive(Clone, Debug, PartialEq)]
pub enum ScanPosition {
    /// In natural order, after this resume token; from the start without one.
    Natural(Option<ResumeToken>),
    /// From this `{_id: …}` on, which was read already; without one, from the lower boundary.
    Range(Option<RawDocumentBuf>),
    /// Nowhere: this stretch cannot be completed.
    Abandoned,
}

/// A position in natural order. It names a document by the number under which one server stores it (`$recordId`). Other
/// members use other numbers. So does the same server after a restart: operations since its last checkpoint are applied
/// again from the oplog, several at once. It would accept the token too, but documents that belong after it could be
/// stored before it.
#[derive(Clone, Debug, PartialEq)]
pub struct ResumeToken {
    /// The token as the server returned it.
    pub token: RawDocumentBuf,
    /// The server process that issued it.
    pub process: String,
}

impl ScanPosition {
    /// The record id up to which a scan in natural order has read. Record ids begin at 1.
    pub fn record(&self) -> Option<i64> {
        match self {
            ScanPosition::Natural(None) => Some(0),
            ScanPosition::Natural(Some(after)) => after.token.get_i64("$recordId").ok(),
            ScanPosition::Range(_) | ScanPosition::Abandoned => None,
        }
    }
}

/// One part to scan.
#[derive(Clone, Debug, PartialEq)]
pub struct Part {
    /// Its collection.
    pub collection: CollectionUuid,
    /// Its index.
    pub part: u32,
    /// The number of its next slice.
    pub number: u32,
    /// How it is read.
    pub method: Method,
    /// Where it continues.
    pub position: ScanPosition,
    /// What earlier slices contain.
    pub counted: DocumentCount,
}

/// Documents and bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DocumentCount {
    /// Documents.
    pub documents: u64,
    /// Bytes of BSON.
    pub bytes: u64,
}

impl DocumentCount {
    /// The average size of a document.
    pub fn average_bytes(self) -> u64 {
        self.bytes / self.documents.max(1)
    }
}

/// What is still to scan of a collection.
#[derive(Clone, Debug, PartialEq)]
pub enum RemainingScan {
    /// Not begun: the method can still be chosen.
    Everything,
    /// These parts; none if the collection is complete.
    Parts(Vec<Part>),
}

impl Part {
    /// Lower and upper boundary of a range.
    pub fn bounds(&self) -> (Option<&RawDocumentBuf>, Option<&RawDocumentBuf>) {
        let Some(range) = self.part.checked_sub(self.method.natural_parts()) else {
            return (None, None);
        };

        let bounds = self.method.range_bounds();
        let lower = range.checked_sub(1).and_then(|previous| bounds.get(previous as usize));
        (lower, bounds.get(range as usize))
    }

    /// Whether it is read in natural order, and not by `_id`.
    pub fn is_natural(&self) -> bool {
        self.part < self.method.natural_parts()
    }

    /// Its plan, if it is a stretch.
    pub fn stretches(&self) -> Option<&Stretches> {
        match &self.method {
            Method::Stretches(plan) if self.is_natural() => Some(plan),
            _ => None,
        }
    }

    /// How many record ids of a stretch lie after `position`; `None` if the part ends with its cursor.
    pub fn records_left(&self, position: &ScanPosition) -> Option<i64> {
        let end = self.stretches()?.ends.get(self.part as usize)?;
        Some(end.saturating_sub(position.record()?).max(0))
    }

    /// The `resume` document of a slice, from which the part can continue at `position`.
    pub fn resume(&self, position: &ScanPosition, counted: DocumentCount) -> Document {
        let mut resume = doc! { "documents": counted.documents as i64, "bytes": counted.bytes as i64 };
        resume.extend(match &self.method {
            Method::Natural => doc! {},
            Method::Ranges(bounds) => doc! { "bounds": bounds.iter().map(to_hex).collect::<Vec<_>>() },
            // An older agent fails at these bounds. Without them, it would take the first stretch for the whole collection.
            Method::Stretches(plan) => doc! { "bounds": ["needs 0.3.0"], "stretches": to_hex(&plan.encode()) },
        });
        resume.extend(match position {
            ScanPosition::Range(Some(after)) => doc! { "after": to_hex(after) },
            ScanPosition::Natural(Some(token)) => doc! { "token": to_hex(&token.token), "process": &token.process },
            ScanPosition::Abandoned => doc! { "abandoned": true },
            ScanPosition::Range(None) | ScanPosition::Natural(None) => doc! {},
        });
        resume
    }
}

/// The parts of a collection whose scan has not begun.
pub fn fresh(collection: CollectionUuid, method: Method) -> Vec<Part> {
    unread_parts(collection, &method, matches!(method, Method::Ranges(_)))
}

fn unread_parts(collection: CollectionUuid, method: &Method, with_ranges: bool) -> Vec<Part> {
    let natural = method.natural_parts();
    let bounds = method.range_bounds();
    let ranges = if with_ranges { bounds.len() as u32 + 1 } else { 0 };
    let part = |part| Part {
        collection,
        part,
        number: 0,
        method: method.clone(),
        position: method.start(part),
        counted: DocumentCount::default(),
    };
    (0..natural + ranges).map(part).collect()
}

/// What is still to scan of a collection, given what the service has stored.
pub fn left(collection: CollectionUuid, progress: &[PartProgress]) -> Result<RemainingScan, SourceError> {
    let known: BTreeMap<u32, &PartProgress> = progress.iter().map(|part| (part.part, part)).collect();
    let Some(any_part) = known.values().next() else {
        return Ok(RemainingScan::Everything);
    };

    let method = method(&any_part.resume)?;
    let is_abandoned = is_abandoned(progress);
    let mut parts = unread_parts(collection, &method, is_abandoned || matches!(method, Method::Ranges(_)));
    for part in &mut parts {
        if let Some(progress) = known.get(&part.part) {
            part.number = progress.next_number;
            part.position = position(part, &progress.resume)?;
            part.counted = counted(&progress.resume);
        }
        // The service requires an end of every part that has begun.
        if is_abandoned && part.is_natural() {
            part.position = ScanPosition::Abandoned;
        }
    }

    parts.retain(|part| !known.get(&part.part).is_some_and(|progress| progress.done));
    Ok(RemainingScan::Parts(parts))
}

fn is_abandoned(progress: &[PartProgress]) -> bool {
    progress.iter().any(|part| part.resume.contains_key("abandoned"))
}

/// The stored parts of a collection that count as progress: not those that are read again.
pub fn parts_that_count(progress: &[PartProgress]) -> impl Iterator<Item = &PartProgress> {
    let first = match progress.first() {
        Some(part) if is_abandoned(progress) => method(&part.resume).map_or(0, |method| method.natural_parts()),
        _ => 0,
    };
    progress.iter().filter(move |part| part.part >= first)
}

/// The server for which stretches were planned. That of an unfinished stretch is preferred.
pub fn member(progress: &[PartProgress]) -> Option<String> {
    let planned = progress.iter().filter_map(|part| match method(&part.resume) {
        Ok(Method::Stretches(plan)) if part.part < plan.count() => Some((part.done, plan.member)),
        _ => None,
    });
    planned.min().map(|(_, member)| member)
}

fn method(resume: &Document) -> Result<Method, SourceError> {
    Ok(match (resume.get("stretches"), resume.get_array("bounds")) {
        (Some(plan), _) => Method::Stretches(Stretches::decode(&from_hex(plan)?).ok_or_else(unreadable)?),
        (None, Ok(bounds)) => Method::Ranges(bounds.iter().map(from_hex).collect::<Result<_, _>>()?),
        (None, Err(_)) => Method::Natural,
    })
}

fn position(part: &Part, resume: &Document) -> Result<ScanPosition, SourceError> {
    let value = |name| resume.get(name).map(from_hex).transpose();
    Ok(if !part.is_natural() {
        ScanPosition::Range(value("after")?)
    } else {
        ScanPosition::Natural(value("token")?.and_then(|token| {
            let process = resume.get_str("process").ok()?.to_owned();
            Some(ResumeToken { token, process })
        }))
    })
}

/// How much was scanned before this `resume` document.
pub fn counted(resume: &Document) -> DocumentCount {
    DocumentCount {
        documents: number(resume, "documents"),
        bytes: number(resume, "bytes"),
    }
}

fn to_hex(document: &RawDocumentBuf) -> String {
    hex::encode(document.as_bytes())
}

fn from_hex(value: &Bson) -> Result<RawDocumentBuf, SourceError> {
    let bytes = value.as_str().and_then(|text| hex::decode(text).ok());
    bytes
        .and_then(|bytes| RawDocumentBuf::from_bytes(bytes).ok())
        .ok_or_else(unreadable)
}

fn unreadable() -> SourceError {
    SourceError::Answer("the scan position stored with a slice cannot be read".to_owned())
}

/// The value may return as int32 or int64, since JSON does not keep the width of a number.
fn number(resume: &Document, name: &str) -> u64 {
    let value = resume.get(name);
    let wide = value.and_then(|value| value.as_i64().or_else(|| value.as_i32().map(i64::from)));
    wide.and_then(|number| u64::try_from(number).ok()).unwrap_or(0)
}

/// Into how many parts to split a collection of this size.
pub fn parts_wanted(bytes: u64, split_over: u64, max_parts: u32) -> u32 {
    if bytes <= split_over {
        return 1;
    }
    let half = (split_over / 2).max(1);
    u32::try_from(bytes.div_ceil(half))
        .unwrap_or(max_parts)
        .clamp(1, max_parts.max(1))
}

/// The longest boundary, in bytes. It is limited because every slice of every part carries all boundaries in its header.
pub const BOUNDARY_MAX_BYTES: usize = 8 << 10;

/// Boundaries of `parts` parts, from a sample of `{_id: …}` documents in index order.
pub fn boundaries(sample: &[RawDocumentBuf], parts: u32) -> Vec<RawDocumentBuf> {
    let parts = parts.max(1) as usize;
    let picked = (1..parts).filter_map(|index| sample.get(index * sample.len() / parts));
    let mut bounds: Vec<RawDocumentBuf> = picked
        .filter(|id| id.as_bytes().len() <= BOUNDARY_MAX_BYTES)
        .cloned()
        .collect();
    bounds.dedup();
    bounds
}

#[cfg(test)]
mod tests;
