//! Reads entries and groups them into runs, by size or age. Survives elections, lost connections and lagging servers.
//!
//! A *run* has the entries of one oplog slice. `Reader::follow` finds a server that has the last entry that was read, and
//! `Reader::read` tails it until an error or a `Pause`. Then `keep_reading` flushes the open run, and either tries again or ends
//! the stream. `waits.rs` decides how long a run stays open, and `width.rs` how large it gets.
//!
//! No entry may be missed, and positions do not show a gap. So each cursor starts *at* the last entry that was read, not after
//! it:
//!
//! ```text
//! last entry read: 17     the cursor gives 17, 20, 26     17 is dropped, and the tail continues
//!                         the cursor gives 20, 26         entries may be missing, so a server is chosen again
//! ```

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bson::RawDocument;
use headwater_host::Backoff;
use headwater_model::{Namespace, Optime, limits};
use headwater_oplog::entry::Entry;
use headwater_oplog::filter;
use headwater_oplog::raw::BsonError;
use headwater_protocol::agent::StreamProblem;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Stop;
use super::chain::Run;
use super::resume_point::{self, ResumeCheck, ResumePoint};
use super::waits::{Content, Waits};
use super::width::{Load, Width};
use crate::capacity;
use crate::context::{Demand, StreamContext, StreamError};
use crate::repeats::repeated;
use crate::slicer::{ClosedSlice, Slicer};
use crate::source::oplog::ReadConcern;
use crate::source::{Member, SourceError};

/// How long a server may send nothing before the primary is asked. The primary writes a no-op every 10 s, so there
/// should always be new entries.
const SILENCE: Duration = Duration::from_secs(15);
/// If a server is this much further behind than the primary, another one is chosen; in seconds of the source's clock.
const LAG_MAX_SECS: u32 = 30;
/// Failures in a row before a problem is reported.
const TROUBLE_AFTER: u32 = 3;
/// Failures in a row before the source is connected to again. The driver forgets a member that left the set for a
/// moment, and if it knows none any more, it never looks for them again.
const RECONNECT_AFTER: u32 = 3;

/// How long to gather entries: what the service asks for, within the limits for how far a backup may be behind.
pub fn slice_age(asked_ms: Option<u64>) -> Duration {
    let shortest = limits::OPLOG_SLICE_MAX_AGE_MS;
    let longest = limits::OPLOG_SLICE_MAX_AGE_CHOSEN_MS;
    Duration::from_millis(asked_ms.unwrap_or(shortest).clamp(shortest, longest))
}

/// Reads entries after `after` until the stream ends. Runs go to `out`; when it is full, reading waits.
pub async fn run(ctx: &StreamContext, after: Optime, slice_age: Duration, out: mpsc::Sender<Run>) -> Result<!, Stop> {
    let mut reader = Reader {
        ctx,
        last: after,
        has_announced: false,
        width: Width::new(&ctx.budget.wide_tails),
        splitter: RunSplitter::new(slice_age),
        closed: VecDeque::new(),
        out,
    };

    tokio::select! {
        biased;
        () = ctx.status.until_ending() => {}
        failed = keep_reading(&mut reader) => return failed,
    }

    let rest = reader.splitter.flush();
    reader.send(rest).await;
    Err(StreamError::ended().into())
}

/// Reads from one server after the other, until an error ends the stream. Wherever this is dropped, `reader` has every entry that
/// was read and not handed on.
async fn keep_reading(reader: &mut Reader<'_>) -> Result<!, Stop> {
    let ctx = reader.ctx;
    let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
    let mut primary_first = false;
    loop {
        let before = reader.last;
        let paused = reader.follow(primary_first).await;
        // The source may be gone for good, and then the agent has the only copy of these entries.
        let rest = reader.splitter.flush();
        reader.send(rest).await;
        if reader.last > before {
            backoff.reset();
        }

        let reason = match paused {
            Ok(Pause::GapFilled) => continue,
            Ok(Pause::Behind(reason)) => reason,
            Ok(Pause::Overtaken(reason)) => {
                primary_first = true;
                reason
            }
            Ok(Pause::OtherVersion(version)) => {
                return Err(StreamError::Reopen(format!("the source runs MongoDB {version} now")).into());
            }
            Ok(Pause::Replaced) => return Err(StreamError::Reopen("the source has another id now".to_owned()).into()),
            Ok(Pause::Lost(detail)) => return Err(StreamError::Fault(StreamProblem::OplogLost { detail }).into()),
            Err(error) if error.is_unauthorized() => {
                let (member, _) = ctx.source.reader().await?;
                let problem = crate::source::privileges::missing("read the oplog", &member).await;
                return Err(StreamError::Fault(problem).into());
            }
            Err(error) if backoff.failures() >= RECONNECT_AFTER => return Err(error.into()),
            Err(error) => error.to_string(),
        };

        let wait = backoff.after_failure(ctx.host.entropy.number());
        repeated!(warn, &ctx.set, set = %ctx.set, after = %reader.last, "the tail was interrupted: {reason}");
        if backoff.failures() >= TROUBLE_AFTER {
            ctx.status
                .set_problem(Some(StreamProblem::Unreachable { detail: reason }));
        }
        tokio::time::sleep(wait).await;
    }
}

/// Why reading a cursor paused.
enum Pause {
    /// A peer has supplied what the only member of a direct connection lacks.
    GapFilled,
    /// No server has the entry to continue from yet.
    Behind(String),
    /// The primary has newer entries than this server.
    Overtaken(String),
    /// The entry to continue from is permanently gone.
    Lost(String),
    /// The source has another `replicaSetId` than when the stream was opened.
    Replaced,
    /// The source has another version than when the stream was opened. The version decides how collections are read.
    OtherVersion(String),
}

/// Whether an entry changes the feature compatibility version, which is the last step of an upgrade: all members run the
/// new program by then, and begin to store data in its formats.
fn changes_compatibility(entry: &RawDocument) -> bool {
    matches!(headwater_oplog::raw::find(entry.as_bytes(), "ns"), Ok(Some(ns)) if ns.text() == Some(b"admin.system.version"))
        && entry
            .get_document("o2")
            .and_then(|key| key.get_str("_id"))
            .is_ok_and(|id| id == "featureCompatibilityVersion")
}

struct Reader<'a> {
    ctx: &'a StreamContext,
    /// The last entry that was read.
    last: Optime,
    /// Whether the filter was attached to an entry. The first one gets it, since an earlier agent may have had another filter.
    has_announced: bool,
    width: Width<'a>,
    splitter: RunSplitter,
    /// The runs that wait for room in `out`. One that was lost there would leave a gap that nothing shows.
    closed: VecDeque<Run>,
    out: mpsc::Sender<Run>,
}

impl Reader<'_> {
    /// Chooses a server at which the tail can continue, and reads from it for as long as possible.
    async fn follow(&mut self, primary_first: bool) -> Result<Pause, SourceError> {
        if let Some(known) = &self.ctx.source_id
            && self.ctx.source.differing_id(known).await?.is_some()
        {
            return Ok(Pause::Replaced);
        }

        let point = resume_point::locate(&self.ctx.source, self.last, primary_first).await?;
        if !matches!(point, ResumePoint::Unknown(_)) {
            self.ctx.status.peer_wait.end();
        }

        match point {
            ResumePoint::At(member) => self.read(member, None).await,
            ResumePoint::AtPeer { peer, until } => {
                repeated!(info, &self.ctx.set,
                    set = %self.ctx.set, peer = peer.address(), after = %self.last, %until,
                    "the member in the connection string lacks oplog entries: reading them from another one"
                );
                self.read(peer, Some(until)).await
            }
            ResumePoint::Wait(reason) => Ok(Pause::Behind(reason)),
            ResumePoint::Unknown(reason) if self.ctx.status.peer_wait.keep_waiting(self.last, Instant::now()) => {
                Ok(Pause::Behind(reason))
            }
            ResumePoint::Unknown(detail) | ResumePoint::Lost(detail) => Ok(Pause::Lost(detail)),
        }
    }

    /// Reads from one server, at most up to the entry `until`.
    async fn read(&mut self, member: Member, until: Option<Optime>) -> Result<Pause, SourceError> {
        let mut batch_entries = self.width.batch_entries();
        let mut batches = member.tail(self.last.ts, batch_entries).await?;
        // A new cursor must begin with the last entry that was read. Only that proves that no entry is missing.
        let mut is_continuous = false;
        let mut demand = self.ctx.status.demand.subscribe();
        let mut silent_since = Instant::now();
        let mut lag_checked_at = Instant::now();

        loop {
            if batch_entries != self.width.batch_entries() {
                // The driver fixes the size of batches when it opens a cursor.
                batch_entries = self.width.batch_entries();
                batches = member.tail(self.last.ts, batch_entries).await?;
                is_continuous = false;
            }
            self.configure_splitter(*demand.borrow_and_update());

            // `None` means that the open run is due before the next batch has come.
            let batch = match self.splitter.due() {
                Some(due) => tokio::select! {
                    batch = batches.next() => Some(batch),
                    () = tokio::time::sleep_until(due) => None,
                    _ = demand.changed() => continue,
                },
                None => Some(batches.next().await),
            };
            let Some(batch) = batch else {
                let rest = self.splitter.flush();
                self.send(rest).await;
                continue;
            };
            let Some(batch) = batch? else {
                return Ok(Pause::Behind(format!("{} closed the cursor", member.address())));
            };

            let mut has_new_entries = false;
            let mut entries = 0;
            for entry in batch.documents()? {
                entries += 1;
                let entry = entry?;
                let at = position(entry)?;
                if !is_continuous {
                    // The oplog may have been truncated after the check and before the cursor was opened.
                    if resume_point::classify_first_entry(self.last, Some(at), None) != ResumeCheck::Here {
                        return Ok(Pause::Behind(format!(
                            "{} no longer begins at {}",
                            member.address(),
                            self.last
                        )));
                    }
                    is_continuous = true;
                    self.ctx.status.set_problem(None);
                    continue;
                }

                if at.ts <= self.last.ts {
                    return Err(SourceError::Answer(format!(
                        "entry {at} came after entry {}",
                        self.last
                    )));
                }
                if changes_compatibility(entry)
                    && let Some(version) = self.ctx.source.changed_version(&self.ctx.server_version).await?
                {
                    return Ok(Pause::OtherVersion(version));
                }

                has_new_entries = true;
                let entry = self.apply_filter(entry.as_bytes()).map_err(SourceError::answer)?;
                if let Some(run) = self.splitter.close_if_full(entry.len()) {
                    self.send(Some(run)).await;
                }
                self.last = at;
                if let Some(run) = self.splitter.add(at, &entry) {
                    self.send(Some(run)).await;
                }
                if until == Some(at) {
                    return Ok(Pause::GapFilled);
                }
            }

            if has_new_entries {
                silent_since = Instant::now();
                self.ctx.status.set_source_position(self.last);
                tracing::debug!(set = %self.ctx.set, last = %self.last.ts, "oplog entries were read");
            } else if silent_since.elapsed() > SILENCE {
                if let Some(reason) = self.check_overtaken(&member).await? {
                    return Ok(Pause::Overtaken(reason));
                }
                silent_since = Instant::now();
            }

            if lag_checked_at.elapsed() > SILENCE {
                if let Some(pause) = self.check_lag_and_version(&member).await {
                    return Ok(pause);
                }
                lag_checked_at = Instant::now();
            }

            let load = Load {
                entries,
                bytes: batch.bytes() as usize,
                has_queue: self.ctx.status.unacknowledged.load(Ordering::Relaxed) > super::READ_AHEAD,
                streams: self.ctx.service.streams(),
            };
            let rest = self.splitter.close_if_due(self.width.is_full(load));
            self.width.adapt(load);
            self.send(rest).await;
        }
    }

    /// Sets the size and the age at which runs are closed.
    fn configure_splitter(&mut self, demand: Demand) {
        self.splitter.slicer.set_target(self.width.slice_bytes());
        self.splitter.waits = Waits {
            may_hold_noops: self.ctx.may_hold_noops,
            of_many_streams: capacity::noop_wait(self.ctx.service.streams(), &self.ctx.settings),
            demand,
            ..self.splitter.waits
        };
    }

    /// A reason to stop reading that the entries themselves do not show.
    async fn check_lag_and_version(&self, member: &Member) -> Option<Pause> {
        // Without a primary to compare with, no better server is known.
        if let Ok(Some(reason)) = self.check_lag(member).await {
            return Some(Pause::Overtaken(reason));
        }

        // A downgrade changes the programs after the compatibility version, and a patch release writes no entry at all.
        let version = self.ctx.source.changed_version(&self.ctx.server_version).await;
        version.ok().flatten().map(Pause::OtherVersion)
    }

    /// The entry as it is stored: without changes to collections that the filter excludes, or that the login cannot read.
    fn apply_filter<'e>(&mut self, entry: &'e [u8]) -> Result<Cow<'e, [u8]>, BsonError> {
        let StreamContext {
            filter: wanted, access, ..
        } = self.ctx;
        let is_kept =
            |name: &Namespace| !access.leaves_out(name) && wanted.as_ref().is_none_or(|wanted| wanted.includes(name));
        let mut entry = match wanted {
            _ if !access.unreadable.is_empty() => filter::retain(&is_kept, entry)?,
            Some(wanted) => filter::apply(wanted, entry)?,
            None => entry.into(),
        };

        if let Some(wanted) = wanted
            && !self.has_announced
        {
            entry = filter::announce(wanted, &entry)?.into();
            self.has_announced = true;
        }
        Ok(entry)
    }

    /// The primary; `None` if the tail cannot change to it. The poll then reports how far the only member is behind.
    async fn reachable_primary(&self) -> Result<Option<Member>, SourceError> {
        match self.ctx.source.primary().await {
            Err(SourceError::NoPrimary(_)) => Ok(None),
            found => found.map(|(primary, _)| Some(primary)),
        }
    }

    /// A server that is isolated from the others keeps answering with nothing. Asks the primary whether there are newer
    /// entries.
    async fn check_overtaken(&self, member: &Member) -> Result<Option<String>, SourceError> {
        let Some(primary) = self.reachable_primary().await? else {
            return Ok(None);
        };

        let newest = primary.newest(ReadConcern::Majority).await?;
        if newest.ts <= self.last.ts {
            return Ok(None);
        }
        Ok(Some(format!(
            "{} has nothing after {}, {} is at {newest}",
            member.address(),
            self.last,
            primary.address()
        )))
    }

    /// A server that is slow, or delayed on purpose, keeps sending entries, but old ones. Compares it with the primary.
    async fn check_lag(&self, member: &Member) -> Result<Option<String>, SourceError> {
        let Some(primary) = self.reachable_primary().await? else {
            return Ok(None);
        };

        let here = member.newest(ReadConcern::Majority).await?;
        let there = primary.newest(ReadConcern::Majority).await?;
        let lag = there.ts.seconds().saturating_sub(here.ts.seconds());
        let member = member.address();
        let primary = primary.address();
        Ok((lag > LAG_MAX_SECS).then(|| format!("{member} is {lag} s behind {primary}")))
    }

    /// Hands a closed run on to the upload, and waits while that has no room.
    async fn send(&mut self, run: Option<Run>) {
        if let Some(run) = run {
            self.ctx.status.unacknowledged.fetch_add(1, Ordering::Relaxed);
            self.closed.push_back(run);
        }

        while !self.closed.is_empty() {
            let Ok(room) = self.out.reserve().await else {
                // The next steps are being dropped, and so is this one.
                return std::future::pending().await;
            };
            if let Some(run) = self.closed.pop_front() {
                room.send(run);
            }
        }
    }
}

/// The position of an entry, without decoding the rest.
fn position(entry: &RawDocument) -> Result<Optime, SourceError> {
    headwater_oplog::entry::position(entry.as_bytes()).map_err(SourceError::answer)
}

/// Groups entries into runs. A run closes at a certain size, or when its oldest entry has waited long enough.
struct RunSplitter {
    slicer: Slicer,
    /// The first and the last entry of the open run.
    first: Optime,
    last: Optime,
    /// When the open run got its first entry; `None` while it is empty.
    since: Option<Instant>,
    waits: Waits,
    /// The most urgent kind of entry in the open run, which decides how long it may wait.
    content: Content,
    /// Whether the last entry is known to be a periodic no-op.
    follows_periodic_noop: bool,
    /// Whether the last batch was full.
    has_backlog: bool,
}

impl RunSplitter {
    fn new(age: Duration) -> Self {
        let slicer = Slicer::new(limits::OPLOG_SLICE_TARGET_BYTES, limits::DOCUMENT_MAX_BYTES);
        RunSplitter {
            slicer,
            first: Optime::ZERO,
            last: Optime::ZERO,
            since: None,
            waits: Waits {
                usual: age,
                ..Waits::default()
            },
            content: Content::Silence,
            follows_periodic_noop: false,
            has_backlog: false,
        }
    }

    /// When the open run must be closed; `None` while it is empty.
    fn due(&self) -> Option<Instant> {
        Some(self.since? + self.waits.of(self.first.ts, self.content))
    }

    fn finish_run(&mut self, slice: Option<ClosedSlice>) -> Option<Run> {
        let slice = slice?;
        self.since = None;
        Some(Run {
            first: self.first,
            last: self.last,
            slice,
        })
    }

    /// Closes the open run if an entry of this length would not fit. Call it before `add`.
    fn close_if_full(&mut self, len: usize) -> Option<Run> {
        let slice = self.slicer.close_if_full(len);
        self.finish_run(slice)
    }

    /// Adds an entry, and returns the run if that has reached its size.
    fn add(&mut self, at: Optime, entry: &[u8]) -> Option<Run> {
        if self.slicer.is_empty() {
            self.first = at;
            self.since = Some(Instant::now());
            self.content = Content::Silence;
        }

        // The entries of a busy source are not parsed, except the first of each run.
        if self.content != Content::Writes {
            self.content = self.content.max(Content::of(entry, self.follows_periodic_noop));
        }
        self.follows_periodic_noop =
            self.content != Content::Writes && Entry::read(entry).is_ok_and(|entry| entry.is_periodic_noop());

        self.last = at;
        let slice = self.slicer.add(entry);
        self.finish_run(slice)
    }

    /// Called after each batch. The end of a backlog is due at once, since its entries have waited at the server already.
    fn close_if_due(&mut self, batch_is_full: bool) -> Option<Run> {
        let ends_backlog = self.has_backlog && !batch_is_full;
        self.has_backlog = batch_is_full;
        let is_due = ends_backlog || self.due().is_some_and(|due| due <= Instant::now());
        if is_due { self.flush() } else { None }
    }

    fn flush(&mut self) -> Option<Run> {
        let slice = self.slicer.close();
        self.finish_run(slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bson::{RawDocumentBuf, Timestamp, rawdoc};
    use headwater_model::Ts;

    fn entry(n: u32, len: usize) -> RawDocumentBuf {
        rawdoc! { "op": "i", "o": { "x": "x".repeat(len) }, "ts": Timestamp { time: n, increment: 1 }, "t": 7_i64 }
    }

    #[test]
    fn the_position_of_an_entry_is_found_wherever_it_stands() {
        assert_eq!(position(&entry(4, 10)).unwrap(), Optime::new(Ts::new(4, 1), 7));
        assert!(position(&rawdoc! { "op": "n" }).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn the_end_of_a_backlog_does_not_wait_for_its_age() {
        let mut cutter = RunSplitter::new(slice_age(None));
        let closed = (1..).zip([false, true, true, false, false]).map(|(n, is_full)| {
            let entry = entry(n, 10);
            assert!(cutter.add(position(&entry).unwrap(), entry.as_bytes()).is_none());
            cutter.close_if_due(is_full).map_or(0, |run| run.slice.count)
        });
        assert_eq!(closed.collect::<Vec<_>>(), [0, 0, 0, 4, 0]);
        tokio::time::advance(slice_age(None)).await;
        assert!(cutter.close_if_due(false).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_run_of_plain_noops_waits_longer() {
        let noop =
            |ns: &str| rawdoc! { "op": "n", "ns": ns, "o": {}, "ts": Timestamp { time: 1, increment: 1 }, "t": 7_i64 };
        let (usual, long) = (slice_age(None), Duration::from_secs(21));
        let mut cutter = RunSplitter::new(usual);
        cutter.waits.may_hold_noops = true;
        cutter.waits.of_many_streams = Some(long);
        cutter.waits.demand.batching.noops_ms = 55_000;
        let periodic = || rawdoc! { "op": "n", "ns": "", "o": { "msg": "periodic noop" }, "ts": Timestamp { time: 1, increment: 1 }, "t": 7_i64 };
        for (entries, age) in [
            (vec![noop(""), noop("")], long),
            (vec![noop(""), entry(1, 10)], usual),
            (vec![entry(1, 10), noop("")], usual),
            (vec![noop("shop.orders")], usual),
            (vec![noop("")], long),
            (vec![periodic()], long),
            (vec![periodic(), periodic()], Duration::from_secs(55)),
            (vec![periodic(), entry(1, 10)], usual),
            (vec![periodic()], long),
            (vec![periodic(), noop("")], long),
        ] {
            for entry in &entries {
                assert!(cutter.add(position(entry).unwrap(), entry.as_bytes()).is_none());
            }
            assert_eq!(cutter.due(), Some(Instant::now() + age), "{entries:?}");
            assert!(cutter.flush().is_some() && cutter.due().is_none());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn runs_close_at_their_size_or_at_their_age_and_join_without_a_gap() {
        assert_eq!(slice_age(Some(60_000)), slice_age(Some(3000)));
        let mut cutter = RunSplitter::new(slice_age(None));
        let mut runs = Vec::new();
        for n in 1..=20 {
            let entry = entry(n, 1 << 20);
            let at = position(&entry).unwrap();
            runs.extend(cutter.close_if_full(entry.as_bytes().len()));
            runs.extend(cutter.add(at, entry.as_bytes()));
        }
        assert_eq!(runs.len(), 5);
        assert!(
            runs.windows(2)
                .all(|pair| pair[1].first.ts.seconds() == pair[0].last.ts.seconds() + 1)
        );
        assert_eq!(cutter.due(), None, "nothing waits");

        let late = entry(21, 10);
        assert!(cutter.add(position(&late).unwrap(), late.as_bytes()).is_none());
        assert_eq!(
            cutter.due(),
            Some(Instant::now() + Duration::from_millis(limits::OPLOG_SLICE_MAX_AGE_MS))
        );
        assert_eq!(
            cutter.flush().map(|run| run.first),
            Some(Optime::new(Ts::new(21, 1), 7))
        );
    }
}
