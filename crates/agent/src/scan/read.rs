//! Reads the documents of one part, from any position, and splits them into pieces.
//!
//! `read_with_retries` makes attempts until the part is read. An attempt counts as progress only if it gets further than all
//! before it. After a failed one, `recover` decides *where and how* to read on, and `Retries` decides *when and from which
//! member*. As failures without progress add up, another member is read, then the status names the collection, and at last the
//! stream is opened again, unless the source still answers. An overloaded server only causes longer pauses and that status.
//!
//! Reading also ends if the collection is dropped, if the check for a drop fails, or if a privilege is missing.
//!
//! A part continues after its last `_id` or resume token. A token is valid only for the server process that issued it. With
//! another process, a whole collection *starts over*, and a stretch is *abandoned*; `plan.rs` explains both.

use std::time::Duration;

use bson::raw::cstr;
use bson::{Document, RawDocument, RawDocumentBuf, rawdoc};
use headwater_host::Backoff;
use headwater_model::Namespace;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::node::ScanNode;
use super::part::{Job, Outcome};
use super::plan::{DocumentCount, ResumeToken, ScanPosition};
use super::{listing, stalls};
use crate::budget::ScanSlot;
use crate::context::{StreamContext, StreamError};
use crate::repeats::repeated;
use crate::source::member::major_minor;
use crate::source::{Batch, Member, Piece, SourceError, privileges, uuid};

/// Some documents of a part, and the position at which the scan continues after them.
#[derive(Debug)]
pub struct ScannedRun {
    /// The documents.
    pub piece: Piece,
    /// The position after these documents; see [`mod@super::plan`].
    pub resume: Document,
    /// Whether this is the end of the part.
    pub last: bool,
}

/// Into how many pieces the documents of a slice are divided. A piece is sorted by itself, and should fit into the cache of a
/// processor.
const PIECES_PER_SLICE: usize = 10;
/// The size of a batch. Server and driver copy each several times, which at their default of 16 MiB takes fresh memory and
/// misses the processor's cache. This size still gives 400 MB/s at a round trip of 10 ms.
const BATCH_BYTES: u64 = 4 << 20;
/// The fewest documents to ask for, since the statistics of a collection can be wrong after a crash.
const BATCH_MIN_DOCUMENTS: u64 = 16;
/// After so many attempts without progress another member is read. One failure may be chance, and a part in natural order has to
/// begin again there.
const OTHER_MEMBER_AFTER: u32 = 3;
/// After so many attempts the status names the collection: two members have failed, or one for some seconds.
const STALLED_AFTER: u32 = 6;
/// After so many attempts the stream is opened again, if the source has not answered the last one.
const REOPEN_AFTER: u32 = 9;
/// How often documents that are read again after the loss of a server count as progress. Servers do restart, but a document
/// that crashes each of them must not keep a scan going round for ever.
const FRESH_STARTS: u32 = 2;
/// A `limit` that changes the shape of a command, but not its result.
const UNREACHABLE_LIMIT: i64 = i64::MAX / 2;
/// A longer `_id` is not used as a position, because the size of a slice's header is limited.
const POSITION_MAX_BYTES: usize = 64 << 10;
/// The first release with `$_startAt`. Unlike `$_resumeAfter`, it also continues after a document that was deleted.
const START_AT_SINCE: (u32, u32) = (8, 0);

/// Reads until the end of the part, or of its collection.
pub async fn run(
    ctx: &StreamContext,
    scan_node: &ScanNode,
    job: Job,
    slot: &ScanSlot<'_>,
    out: mpsc::Sender<ScannedRun>,
) -> Result<Outcome, StreamError> {
    let stall_key = Some((job.part.collection, job.part.part));
    let outcome = read_with_retries(ctx, scan_node, job, slot, out).await?;
    ctx.status.stalls.progress(stall_key);
    Ok(outcome)
}

async fn read_with_retries(
    ctx: &StreamContext,
    scan_node: &ScanNode,
    job: Job,
    slot: &ScanSlot<'_>,
    out: mpsc::Sender<ScannedRun>,
) -> Result<Outcome, StreamError> {
    let piece_bytes = ctx.settings.slice_bytes.div_ceil(PIECES_PER_SLICE);
    let mut reader = Reader::new(job, piece_bytes, out);
    reader.has_start_at = major_minor(&ctx.server_version) >= START_AT_SINCE;

    // The agent may not read some collections of views or versions. The job then brings their documents along.
    if let Some(rebuilt) = reader.job.rebuilt.take() {
        for document in rebuilt {
            reader.send(Piece::of([document]), false).await;
        }
        reader.finish().await;
        return Ok(Outcome::Complete);
    }

    let mut retries = Retries::new();
    loop {
        let (member, error) = match scan_node.get().await {
            Ok(member) => match reader.read(ctx, scan_node, &member).await {
                Ok(()) => {
                    reader.finish().await;
                    return Ok(reader.outcome());
                }
                Err(error) => (Some(member), error),
            },
            Err(error) => (None, error),
        };

        reader.progress.has_lost_server = error.is_server_gone();
        if reader.progress.has_advanced {
            reader.progress.has_advanced = false;
            retries.reset();
        }

        if retries.is_stalled() {
            ctx.status
                .stalls
                .record(reader.stall_key(), stalls::problem(&reader.job.name, &error));
            // This may last for ever, and must not keep other collections and sources from their scans.
            slot.give_way().await;
        }

        if error.is_overloaded() {
            // The server works, so there is no better one to look for, however long this lasts.
            let wait = retries.overloads.after_failure(ctx.host.entropy.number());
            repeated!(warn, &ctx.set, collection = %reader.job.name, "the scan pauses for {} s: {error}", wait.as_secs());
            tokio::time::sleep(wait).await;
            continue;
        }
        if let Some(member) = &member
            && let Some(outcome) = recover(ctx, scan_node, &mut reader, member, &error).await?
        {
            return Ok(outcome);
        }

        let wait = retries.errors.after_failure(ctx.host.entropy.number());
        if retries.needs_new_stream(&error) {
            return Err(error.into());
        }
        if let Some(member) = member
            && retries.needs_other_member(&error)
        {
            scan_node.avoid(&member).await;
        }
        repeated!(warn, &ctx.set, collection = %reader.job.name, part = reader.job.part.part, "the scan was interrupted: {error}");
        tokio::time::sleep(wait).await;
    }
}

/// Counts the failed attempts since the last progress, and says what follows from their number.
struct Retries {
    /// The attempts that an overloaded server rejected.
    overloads: Backoff,
    /// All other failed attempts.
    errors: Backoff,
}

impl Retries {
    fn new() -> Self {
        Retries {
            overloads: Backoff::new(Duration::from_secs(1), Duration::from_secs(60)),
            errors: Backoff::new(Duration::from_millis(100), Duration::from_secs(5)),
        }
    }

    fn reset(&mut self) {
        self.errors.reset();
        self.overloads.reset();
    }

    /// Whether the status should name the collection. This is asked before the present failure is counted.
    fn is_stalled(&self) -> bool {
        let earlier_failures = self.errors.failures().max(self.overloads.failures());
        earlier_failures + 1 >= STALLED_AFTER
    }

    /// A source that answers is not helped by a new stream, and the tail must go on meanwhile.
    fn needs_new_stream(&self, error: &SourceError) -> bool {
        self.errors.failures() >= REOPEN_AFTER && !matches!(error, SourceError::Server { .. })
    }

    /// Query settings hold for every member, so another one would reject the command too.
    fn needs_other_member(&self, error: &SourceError) -> bool {
        self.errors.failures() >= OTHER_MEMBER_AFTER && !error.is_rejected_by_query_settings()
    }
}

/// Tells whether attempts get further. It affects only the retries and the status, not the position.
#[derive(Default)]
struct Progress {
    /// The highest count of documents that an attempt has reached.
    furthest: u64,
    /// Whether the present attempt has raised `furthest`.
    has_advanced: bool,
    /// Whether the last attempt lost its server.
    has_lost_server: bool,
    /// How often the loss of a server has reset `furthest`.
    fresh_starts: u32,
}

impl Progress {
    /// Records how many documents of the part are read. Returns whether that is progress.
    fn record(&mut self, documents: u64) -> bool {
        if documents <= self.furthest {
            return false;
        }
        self.furthest = documents;
        self.has_advanced = true;
        true
    }

    /// Notes that the part starts over with another server process; see [`FRESH_STARTS`].
    fn note_new_process(&mut self) {
        if self.has_lost_server && self.fresh_starts < FRESH_STARTS {
            self.furthest = 0;
            self.fresh_starts += 1;
        }
    }
}

/// Prepares to read on after an error of this server; `Some` if there is nothing left to read.
async fn recover(
    ctx: &StreamContext,
    scan_node: &ScanNode,
    reader: &mut Reader,
    member: &Member,
    error: &SourceError,
) -> Result<Option<Outcome>, StreamError> {
    // A member may have an older version than the one that was asked when the stream was opened.
    if error.is_unknown_option() && reader.has_start_at {
        reader.has_start_at = false;
        return Ok(None);
    }

    if error.is_dropped() {
        return Ok(Some(Outcome::Dropped));
    }

    if error.is_plan_killed() {
        // The collection was renamed or dropped: find out which.
        if !listing::exists(member, &reader.job.db, reader.job.part.collection).await? {
            return Ok(Some(Outcome::Dropped));
        }
    } else if error.is_position_lost() {
        let is_stretch = reader.job.part.stretches().is_some();
        if is_stretch && reader.position == reader.start_position() {
            // Without `$_startAt`, a stretch cannot begin after a document that was deleted.
            reader.abandon("the document before one of its parts was deleted");
        } else {
            reader.start_over(ctx);
        }
    } else if error.is_rejected_by_query_settings() {
        reader.has_other_shape = !reader.has_other_shape;
    } else if error.is_unauthorized() {
        // A collection that is private to servers is never restored, so the backup can do without it.
        if Namespace::parse(&reader.job.name).is_some_and(|name| name.is_private_to_servers()) {
            reader.finish().await;
            return Ok(Some(Outcome::Complete));
        }
        let what = format!("read collection {}", reader.job.name);
        return Err(StreamError::Fault(privileges::missing(&what, member).await));
    } else {
        scan_node.failed(member).await;
    }
    Ok(None)
}

struct Reader {
    job: Job,
    /// The position after all documents so far, if it can be expressed.
    position: ScanPosition,
    /// Whether the server is taken to know `$_startAt`.
    has_start_at: bool,
    /// Whether the command's `limit` is toggled. Query settings reject commands by their shape, which includes having a limit.
    has_other_shape: bool,
    /// What was read since the beginning of the part.
    counted: DocumentCount,
    progress: Progress,
    piece_bytes: usize,
    out: mpsc::Sender<ScannedRun>,
}

impl Reader {
    fn new(job: Job, piece_bytes: usize, out: mpsc::Sender<ScannedRun>) -> Self {
        let position = job.part.position.clone();
        let counted = job.part.counted;
        Reader {
            position,
            has_start_at: false,
            has_other_shape: false,
            progress: Progress {
                furthest: counted.documents,
                ..Progress::default()
            },
            counted,
            piece_bytes,
            out,
            job,
        }
    }

    /// Makes the quick scan (a first attempt without resume tokens), if one is due, and returns whether it has read everything.
    /// It does not count as progress, since no attempt can continue where it ended.
    async fn read_quickly(
        &mut self,
        ctx: &StreamContext,
        scan_node: &ScanNode,
        member: &Member,
    ) -> Result<bool, SourceError> {
        let Some(quick) = self.job.quick.take() else {
            return Ok(false);
        };

        let began = Instant::now();
        let mut batches = member
            .stored_batches(&self.job.db, self.command(false), &ctx.server_version)
            .await?;
        while !quick.is_too_slow(began.elapsed(), self.counted.bytes) {
            let asked_at = Instant::now();
            let Some(batch) = batches.next().await? else {
                return Ok(true);
            };
            let took = asked_at.elapsed();
            let bytes = batch.bytes();

            self.take_batch(&batch, None).await?;
            drop(batch);
            scan_node.pause(took, bytes).await;
        }

        tracing::info!(collection = %self.job.name, "the scan is slow, so it starts again in a way that can be resumed");
        Ok(false)
    }

    /// Makes one attempt to read the rest of the part from this server.
    async fn read(&mut self, ctx: &StreamContext, scan_node: &ScanNode, member: &Member) -> Result<(), SourceError> {
        if self.job.has_resume_tokens && self.read_quickly(ctx, scan_node, member).await? {
            return Ok(());
        }

        let process = self.process_id(member).await?;
        if self.is_at_end() {
            return Ok(());
        }

        if self
            .job
            .part
            .stretches()
            .is_some_and(|plan| process.as_ref() != Some(&plan.process))
        {
            self.abandon("its server changed or was restarted");
            return Ok(());
        }

        if let ScanPosition::Natural(Some(token)) = &self.position
            && process.as_ref() != Some(&token.process)
        {
            repeated!(info, (&ctx.set, self.job.part.collection),
                collection = %self.job.name,
                "reading the collection again from the start: its server changed or was restarted"
            );
            self.start_over(ctx);
            self.progress.note_new_process();
        } else if self.position == self.start_position() {
            // An earlier attempt may have read documents without getting a position. They must not be counted twice.
            self.start_over(ctx);
        }

        let mut batches = member
            .stored_batches(
                &self.job.db,
                self.command(self.job.has_resume_tokens),
                &ctx.server_version,
            )
            .await?;
        // If the process is the same before and after, the cursor belongs to it.
        if self.process_id(member).await? != process {
            return Err(SourceError::Lost(format!("{} was restarted", member.address())));
        }

        while !self.is_at_end() {
            let asked_at = Instant::now();
            let Some(batch) = batches.next().await? else {
                return Ok(());
            };
            let took = asked_at.elapsed();
            let bytes = batch.bytes();

            self.take_batch(&batch, process.as_deref()).await?;
            drop(batch);
            if self.progress.record(self.counted.documents) {
                ctx.status.stalls.progress(self.stall_key());
            }
            scan_node.pause(took, bytes).await;
        }
        Ok(())
    }

    /// The outcome after a successful attempt. `Abandoned` reports that the collection has more parts now. A stretch that began
    /// as abandoned adds none: it only had to send its end.
    fn outcome(&self) -> Outcome {
        let was_abandoned = self.job.part.position == ScanPosition::Abandoned;
        if self.position == ScanPosition::Abandoned && !was_abandoned {
            Outcome::Abandoned
        } else {
            Outcome::Complete
        }
    }

    fn start_position(&self) -> ScanPosition {
        self.job.part.method.start(self.job.part.part)
    }

    /// Whether a stretch has nothing left to read. Its cursor may go on into the next one.
    fn is_at_end(&self) -> bool {
        self.position == ScanPosition::Abandoned || self.job.part.records_left(&self.position) == Some(0)
    }

    fn abandon(&mut self, reason: &str) {
        tracing::warn!(collection = %self.job.name, "reading the collection again, through its index of _id: {reason}");
        self.position = ScanPosition::Abandoned;
    }

    fn stall_key(&self) -> stalls::ScanPart {
        Some((self.job.part.collection, self.job.part.part))
    }

    /// The id of the server process, if resume tokens are used.
    async fn process_id(&self, member: &Member) -> Result<Option<String>, SourceError> {
        if self.job.has_resume_tokens && self.job.part.is_natural() {
            Ok(member.hello().await?.process)
        } else {
            Ok(None)
        }
    }

    fn command(&self, with_tokens: bool) -> RawDocumentBuf {
        let mut command = rawdoc! {
            "find": uuid(self.job.part.collection),
            "readConcern": { "level": "majority" },
            "batchSize": (BATCH_BYTES / self.job.document_bytes.max(1)).max(BATCH_MIN_DOCUMENTS) as i32,
        };

        // A limit ends the cursor with its stretch, unless documents of the stretch were deleted. In the other shape, a stretch
        // has no limit, and any other part has one that it never reaches.
        let limit = match self.job.part.records_left(&self.position) {
            Some(_) if self.has_other_shape => None,
            None if self.has_other_shape => Some(UNREACHABLE_LIMIT),
            records_left => records_left,
        };
        if let Some(limit) = limit {
            command.append(cstr!("limit"), limit);
        }

        match (self.job.part.is_natural(), &self.position) {
            (false, position) => {
                command.append(cstr!("hint"), rawdoc! { "_id": 1 });
                let (below, above) = self.job.part.bounds();
                let from = match position {
                    ScanPosition::Range(Some(after)) => Some(after),
                    _ => below,
                };
                if let Some(from) = from {
                    command.append(cstr!("min"), from.clone());
                }
                if let Some(above) = above {
                    command.append(cstr!("max"), above.clone());
                }
            }
            (true, position) => {
                command.append(cstr!("hint"), rawdoc! { "$natural": 1 });
                if with_tokens {
                    command.append(cstr!("$_requestResumeToken"), true);
                    if let ScanPosition::Natural(Some(token)) = position {
                        let option = if self.has_start_at {
                            cstr!("$_startAt")
                        } else {
                            cstr!("$_resumeAfter")
                        };
                        command.append(option, token.token.clone());
                    }
                }
            }
        }
        command
    }

    async fn take_batch(&mut self, batch: &Batch, process: Option<&str>) -> Result<(), SourceError> {
        let mut pieces = batch.pieces(self.piece_bytes)?;
        // The batch's token is the position after its last piece, so the earlier pieces carry the old position.
        let last = pieces.pop();
        for piece in pieces {
            self.send(piece, false).await;
        }

        if let (Some(process), Some(token)) = (process, batch.resume_token()) {
            let process = process.to_owned();
            self.position = ScanPosition::Natural(Some(ResumeToken { token, process }));
        }
        if let Some(piece) = last {
            self.send(piece, false).await;
        }
        Ok(())
    }

    /// Moves the position after a piece; only when scanning by `_id`.
    fn advance_past(&mut self, piece: &Piece) {
        if !self.job.part.is_natural()
            && let Some(Ok(document)) = piece.documents().next_back().map(RawDocument::from_bytes)
            && let Ok(Some(id)) = document.get("_id")
        {
            let mut position = RawDocumentBuf::new();
            position.append(cstr!("_id"), id);
            if position.as_bytes().len() <= POSITION_MAX_BYTES {
                self.position = ScanPosition::Range(Some(position));
            }
        }
    }

    async fn finish(&mut self) {
        self.send(Piece::default(), true).await;
    }

    /// Reads everything again, in slices with new numbers. Documents that come twice are harmless: the later one counts.
    fn start_over(&mut self, ctx: &StreamContext) {
        let given_up = std::mem::take(&mut self.counted);
        ctx.status.change(|state| {
            state.given_up.documents += given_up.documents;
            state.given_up.bytes += given_up.bytes;
        });
        self.position = self.start_position();
    }

    async fn send(&mut self, piece: Piece, last: bool) {
        self.advance_past(&piece);
        self.counted.documents += piece.spans.len() as u64;
        self.counted.bytes += piece.bytes as u64;
        let resume = self.job.part.resume(&self.position, self.counted);

        // A piece with a huge document waits for as much space as several usual ones would take.
        let space = (piece.bytes / self.piece_bytes).clamp(1, self.out.max_capacity());
        let permits = self.out.reserve_many(space).await;
        match permits.ok().and_then(|mut permits| permits.next()) {
            Some(permit) => permit.send(ScannedRun { piece, resume, last }),
            // The steps after this one failed, and their error is about to end it.
            None => std::future::pending().await,
        }
    }
}
