//! Reads documents and definitions at the source, so that the service can compare them with its backup.
//!
//! 1. The reply to a poll brings an *order*, which names what to read. One is open at a time, and a new one cancels the old.
//! 2. [`Comparisons::carry_out`] reads it, beside the poll. Definitions, documents and fingerprints go to the service in frames.
//! 3. The next poll has the *report*: a digest of the documents, and `until`, the last position of the oplog that they may
//!    reflect. That can be later than the order's position, since the source keeps changing.

use bson::raw::cstr;
use bson::{RawDocumentBuf, rawdoc};
use headwater_model::{CollectionUuid, Optime, Ts, limits};
use headwater_oplog::raw::{self, BsonError, Writer};
use headwater_protocol::agent::CollectionMeta;
use headwater_protocol::comparison::{
    CompareOrder, CompareOutcome, CompareRead, CompareReport, ComparedMember, ContentDigest, DocumentsRead,
    FINGERPRINT, IdRange, LENGTH, Layout, Wanted, is_page_full,
};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::context::{StreamContext, StreamError};
use crate::documents;
use crate::scan::{begin, listing};
use crate::slicer::{ClosedSlice, Slicer};
use crate::source::oplog::ReadConcern;
use crate::source::{Member, SourceError, uuid};

/// A range is read in up to twenty batches with pauses between them, so that no write waits behind a long read.
const BATCH_DOCUMENTS: i32 = limits::COMPARED_RANGE_DOCUMENTS as i32 / 20;

/// For an older cluster time, the present documents are read: a server would have to fetch their old versions from its disk.
const SNAPSHOT_MAX_AGE_S: u32 = 60;

/// The open order of the service, and the report about it.
#[derive(Default)]
pub(crate) struct Comparisons {
    order: watch::Sender<Option<CompareOrder>>,
    report: Mutex<Option<CompareReport>>,
    ended: Notify,
}

impl Comparisons {
    /// Takes the order that is open now. Reads for another order end.
    pub fn follow(&self, order: Option<CompareOrder>) {
        if *self.order.borrow() != order {
            *self.report.lock() = order.as_ref().map(|order| CompareReport {
                number: order.number,
                outcome: CompareOutcome::Reading,
            });
            self.order.send_replace(order);
        }
    }

    /// What the next poll reports.
    pub fn report(&self) -> Option<CompareReport> {
        self.report.lock().clone()
    }

    /// Waits until an order was carried out.
    pub async fn ended(&self) {
        self.ended.notified().await;
    }

    /// Carries out each order once.
    pub async fn carry_out(&self, ctx: &StreamContext) -> ! {
        let mut orders = self.order.subscribe();
        loop {
            let order = orders.borrow_and_update().clone();
            let work = async {
                if let Some(order) = order {
                    let number = order.number;
                    let outcome = outcome(ctx, &order).await;
                    *self.report.lock() = Some(CompareReport { number, outcome });
                    self.ended.notify_one();
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                _ = orders.changed() => {}
                () = work => {}
            }
        }
    }
}

/// Why an order was not carried out.
#[derive(Debug, thiserror::Error)]
enum ComparisonError {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error("{0}")]
    Stream(String),
}

impl From<StreamError> for ComparisonError {
    fn from(error: StreamError) -> Self {
        ComparisonError::Stream(match error {
            StreamError::Reopen(reason) => reason,
            StreamError::Fault(problem) => problem.to_string(),
        })
    }
}

async fn outcome(ctx: &StreamContext, order: &CompareOrder) -> CompareOutcome {
    match read(ctx, order).await {
        Ok(outcome) => outcome,
        Err(ComparisonError::Source(error)) if error.is_dropped() => CompareOutcome::Gone,
        Err(error) => CompareOutcome::Failed { why: error.to_string() },
    }
}

async fn read(ctx: &StreamContext, order: &CompareOrder) -> Result<CompareOutcome, ComparisonError> {
    let (member, newest) = match order.member {
        ComparedMember::Secondary => ctx.source.reader_at(order.at, None).await?,
        ComparedMember::Primary => {
            let (primary, _) = ctx.source.primary().await?;
            let newest = primary.reach(order.at).await?;
            (primary, newest)
        }
    };

    let mut answer = Answer {
        ctx,
        number: order.number,
        member,
        slicer: Slicer::new(ctx.settings.slice_bytes, limits::SYNC_SLICE_MAX_BYTES),
        digest: ContentDigest::default(),
    };

    let until = match &order.read {
        CompareRead::Definitions => answer.definitions().await?,
        CompareRead::Documents(read) if read.layout == Layout::Views => answer.views(read).await?,
        CompareRead::Documents(read) => {
            let _slot = ctx.budget.comparisons.take().await;
            let is_recent = newest.ts.seconds() - order.at.seconds() <= SNAPSHOT_MAX_AGE_S;
            let at = (read.has_snapshots && is_recent).then_some(order.at);
            match answer.documents(read, at).await {
                // A server rejects a cluster time from before its start or before a change of the definition, and every
                // one if it keeps no old versions. The service allows for a later state.
                Err(ComparisonError::Source(SourceError::Server { .. })) if at.is_some() => {
                    answer.documents(read, None).await?
                }
                until => until?,
            }
        }
    };

    if let Some(rest) = answer.slicer.close() {
        answer.send(rest).await?;
    }
    let digest = answer.digest;
    Ok(CompareOutcome::Read { digest, until })
}

/// The answer to one order. Each read returns the last position that can have had an effect on it.
struct Answer<'a> {
    ctx: &'a StreamContext,
    /// The number of the order.
    number: u64,
    member: Member,
    slicer: Slicer,
    digest: ContentDigest,
}

impl Answer<'_> {
    async fn definitions(&mut self) -> Result<Ts, ComparisonError> {
        let before = self.member.newest(ReadConcern::Local).await?;
        let version = &self.ctx.server_version;
        for found in listing::list(&self.member, self.ctx).await?.collections.into_values() {
            let Some(indexes) = listing::indexes(&self.member, &found, version).await? else {
                continue;
            };
            let meta = CollectionMeta {
                db: found.namespace.db,
                name: found.namespace.coll,
                uuid: found.uuid,
                options: found.options,
                indexes,
            };
            self.push(&bson::serialize_to_vec(&meta).map_err(SourceError::answer)?)
                .await?;
        }

        self.end_of_listing(before).await
    }

    async fn views(&mut self, read: &DocumentsRead) -> Result<Ts, ComparisonError> {
        let before = self.member.newest(ReadConcern::Local).await?;
        let listing = listing::list_databases(&self.member, vec![read.db.clone()], &self.ctx.server_version).await?;
        for view in listing.views.into_values().flatten() {
            self.add(read, view.as_bytes()).await?;
        }
        self.end_of_listing(before).await
    }

    /// A listing shows changes before a majority has them, so the newest entry counts, and must not be rolled back.
    async fn end_of_listing(&self, before: Optime) -> Result<Ts, ComparisonError> {
        let after = self.member.newest(ReadConcern::Local).await?;
        begin::confirm_no_rollback(&self.member, before).await?;
        if before.term != after.term || !self.member.has(after).await? {
            return Err(ComparisonError::Stream(
                "the source elected a primary meanwhile".to_owned(),
            ));
        }
        Ok(after.ts)
    }

    /// Reads the documents as of the cluster time `at`, or else the present ones.
    async fn documents(&mut self, read: &DocumentsRead, at: Option<Ts>) -> Result<Ts, ComparisonError> {
        self.digest = ContentDigest::default();
        let mut asked_at = Instant::now();
        let version = &self.ctx.server_version;
        let mut command = find(read, at)?;
        if let Some(token) = self.capped_resume_token(read).await? {
            command.append(cstr!("$_requestResumeToken"), true);
            command.append(cstr!("$_resumeAfter"), token);
        }

        let mut batches = self.member.stored_batches(&read.db, command, version).await?;
        let is_page = matches!(read.wanted, Wanted::Page { .. });
        let mut total = 0;
        while !(is_page && is_page_full(self.digest.documents, total))
            && let Some(batch) = batches.next().await?
        {
            let took = asked_at.elapsed();
            let mut bytes = 0;
            for document in batch.documents()? {
                let document = document?.as_bytes();
                bytes += document.len() as u64;
                self.add(read, document).await?;
            }

            // The pause is at least as long as the read, so the slower the source answers, the less it is asked.
            tokio::time::sleep(self.ctx.budget.rate.pause(bytes).max(took)).await;
            asked_at = Instant::now();
            total += bytes;
        }

        match at {
            Some(at) => Ok(at),
            None => Ok(self.member.newest(ReadConcern::Majority).await?.ts),
        }
    }

    /// Where a page of a capped collection begins on this member. If the last document of the page before was evicted, so were all
    /// earlier ones, and the page begins with the collection.
    async fn capped_resume_token(&self, read: &DocumentsRead) -> Result<Option<RawDocumentBuf>, SourceError> {
        let Wanted::Page {
            after: Some(after),
            is_capped: true,
        } = &read.wanted
        else {
            return Ok(None);
        };

        let wanted = Wanted::Copies(vec![after.clone()]);
        let mut command = find(&DocumentsRead { wanted, ..read.clone() }, None)?;
        command.append(cstr!("projection"), rawdoc! { "_id": 1 });
        command.append(cstr!("showRecordId"), true);

        let Some(batch) = self.member.batches(&read.db, command, None).await?.next().await? else {
            return Ok(None);
        };
        let Some(found) = batch.documents()?.next().transpose()? else {
            return Ok(None);
        };
        Ok(Some(
            rawdoc! { "$recordId": found.get_i64("$recordId").map_err(SourceError::answer)? },
        ))
    }

    /// Adds a document to the digest, and sends as much of it as the order wants.
    async fn add(&mut self, read: &DocumentsRead, document: &[u8]) -> Result<(), ComparisonError> {
        let fingerprint = read.layout.fingerprint(document);
        self.digest.add(fingerprint);
        match read.wanted {
            Wanted::Digest(_) => Ok(()),
            Wanted::Fingerprints(_) => {
                self.push(&summary(document, fingerprint).map_err(SourceError::answer)?)
                    .await
            }
            Wanted::Copies(_) | Wanted::Page { .. } => self.push(document).await,
        }
    }

    /// Adds a document to the open frame, and sends the frames that are full.
    async fn push(&mut self, document: &[u8]) -> Result<(), ComparisonError> {
        let closed = [self.slicer.close_if_full(document.len()), self.slicer.add(document)];
        for slice in closed.into_iter().flatten() {
            self.send(slice).await?;
        }
        Ok(())
    }

    /// Sends a frame. The service uses only the order's number from its header: the poll's report has the position and the end.
    async fn send(&self, slice: ClosedSlice) -> Result<(), ComparisonError> {
        let no_collection = CollectionUuid([0; 16]);
        let has_more = true;
        documents::send(self.ctx, self.number, no_collection, Optime::ZERO, slice, has_more).await?;
        Ok(())
    }
}

/// What [`Wanted::Fingerprints`] sends of a document.
fn summary(document: &[u8], fingerprint: u64) -> Result<Vec<u8>, BsonError> {
    let mut out = Vec::new();
    let writer = Writer::begin(&mut out);
    raw::element(&mut out, raw::id_of(document)?);
    for (name, number) in [(FINGERPRINT, fingerprint), (LENGTH, document.len() as u64)] {
        raw::name(&mut out, raw::kind::INT64, name.as_bytes());
        out.extend(number.to_le_bytes());
    }
    writer.end(&mut out)?;
    Ok(out)
}

/// The command for a read.
fn find(read: &DocumentsRead, at: Option<Ts>) -> Result<RawDocumentBuf, SourceError> {
    let concern = documents::read_concern(at);
    // One document more than the limit shows the service that the range is too large.
    let limit = limits::COMPARED_RANGE_MAX_DOCUMENTS as i64 + 1;
    let mut command = rawdoc! {
        "find": uuid(read.collection), "batchSize": BATCH_DOCUMENTS, "limit": limit, "readConcern": concern,
    };

    match &read.wanted {
        Wanted::Digest(range) | Wanted::Fingerprints(range) => restrict(&mut command, read.layout, range)?,
        Wanted::Page { after, is_capped } => {
            if after.is_some() && !is_capped {
                let from = after.clone();
                restrict(&mut command, read.layout, &IdRange { from, to: None })?;
            }
            // Buckets are stored in the order of `_id`.
            if *is_capped || read.layout == Layout::Buckets {
                command.append(cstr!("hint"), rawdoc! { "$natural": 1 });
            } else if after.is_none() {
                command.append(cstr!("hint"), rawdoc! { "_id": 1 });
            }
        }
        Wanted::Copies(ids) => {
            let ids = documents::ids(ids).map_err(SourceError::answer)?;
            command.append(cstr!("filter"), rawdoc! { "_id": { "$in": ids } });
        }
    }
    Ok(command)
}

/// Restricts a command to a range. Bounds of the index hold for values of all types, which those of a filter do not.
fn restrict(command: &mut RawDocumentBuf, layout: Layout, range: &IdRange) -> Result<(), SourceError> {
    if *range == IdRange::default() {
        command.append(cstr!("hint"), rawdoc! { "$natural": 1 });
        return Ok(());
    }

    let mut filter = RawDocumentBuf::new();
    for (option, operator, bound) in [
        (cstr!("min"), cstr!("$gte"), &range.from),
        (cstr!("max"), cstr!("$lt"), &range.to),
    ] {
        let Some(bound) = bound else { continue };
        let bytes = hex::decode(bound).map_err(SourceError::answer)?;
        let bound = RawDocumentBuf::from_bytes(bytes).map_err(SourceError::answer)?;
        match layout {
            Layout::Buckets => filter.append(operator, bound.get_object_id("_id").map_err(SourceError::answer)?),
            _ => command.append(option, bound),
        }
    }

    match layout {
        Layout::Buckets => command.append(cstr!("filter"), rawdoc! { "_id": filter }),
        _ => command.append(cstr!("hint"), rawdoc! { "_id": 1 }),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_read_between_its_bounds_at_its_cluster_time() {
        let read = |layout, from, to| DocumentsRead {
            db: "shop".to_owned(),
            collection: CollectionUuid([7; 16]),
            layout,
            wanted: Wanted::Digest(IdRange { from, to }),
            has_snapshots: true,
        };
        let bound = |id: RawDocumentBuf| Some(hex::encode(id.as_bytes()));
        let range = read(
            Layout::Indexed,
            bound(rawdoc! { "_id": 5 }),
            bound(rawdoc! { "_id": 9 }),
        );
        let command = find(&range, Some(Ts::new(8, 1))).unwrap();
        assert_eq!(command.get_document("min").unwrap(), &*rawdoc! { "_id": 5 });
        assert_eq!(command.get_document("max").unwrap(), &*rawdoc! { "_id": 9 });
        let concern = command.get_document("readConcern").unwrap();
        assert_eq!(
            concern.get_timestamp("atClusterTime").unwrap(),
            bson::Timestamp { time: 8, increment: 1 }
        );
        let whole = find(&read(Layout::Indexed, None, None), None).unwrap();
        assert!(whole.get("min").unwrap().is_none());
        assert_eq!(whole.get_document("hint").unwrap(), &*rawdoc! { "$natural": 1 });
        let id = bson::oid::ObjectId::from_bytes([1; 12]);
        let buckets = find(&read(Layout::Buckets, bound(rawdoc! { "_id": id }), None), None).unwrap();
        assert_eq!(
            buckets.get_document("filter").unwrap(),
            &*rawdoc! { "_id": { "$gte": id } }
        );
        assert!(find(&read(Layout::Indexed, Some("5".to_owned()), None), None).is_err());
    }
}
