//! The live status of a replica set, in memory only: what its actors publish for status pages and for the agent.
//! Losing it costs a repeated request, never data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use headwater_model::{Epoch, Incarnation, Namespace, Optime, Ts};
use headwater_protocol::admin::ClocksView;
use headwater_protocol::agent::{FetchRequest, ScanProgress, StreamProblem};
use headwater_protocol::comparison::CompareOrder;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;

use super::sightings::Sightings;
use crate::loss::shards::History;

/// Unknown fields of `collMod` that are reported for one replica set at once. A release of MongoDB adds two or three.
const UNKNOWN_OPTIONS_MAX: usize = 8;

/// The last report of an agent about a replica set.
#[derive(Clone, Debug, Default)]
pub struct AgentReport {
    /// The agent's name.
    pub agent: String,
    /// When the report came; `None` before the first one.
    pub received: Option<Instant>,
    /// The newest entry at the source that a majority of its members has.
    pub source_last: Option<Optime>,
    /// The newest entry at the source, whether or not a majority has it.
    pub source_newest: Option<Optime>,
    /// Since when `source_last` has been far behind `source_newest`. [`LiveStatus::record_agent_report`] sets it.
    pub gap_since: Option<Instant>,
    /// When the source had its recent positions. [`LiveStatus::record_agent_report`] sets it.
    pub sightings: Sightings,
    /// When the source last answered the agent.
    pub source_heard: Option<Instant>,
    /// How the clocks of the source and the agent differ from this node's.
    pub clocks: Option<ClocksView>,
    /// What the source's clock showed when the report was made, in milliseconds since 1970.
    pub source_time_ms: Option<i64>,
    /// The progress of the scan.
    pub scan: Option<ScanProgress>,
    /// What keeps the agent from streaming.
    pub fault: Option<StreamProblem>,
    /// Since when this fault has lasted.
    pub fault_since: Option<Instant>,
    /// The name of the shard that the source says it is.
    pub shard: Option<String>,
    /// The address of the secondary, if the agent reads only that server.
    pub only_secondary: Option<String>,
    /// The server's own collections that the agent may not read; `None` until a stream has reported.
    pub unreadable: Option<BTreeSet<Namespace>>,
}

/// How far the majority may lag behind the primary before this is reported, in seconds: an idle primary writes an entry
/// every 10 s, so shorter gaps are normal.
const UNCONFIRMED_SECONDS: u32 = 15;
/// How long such a gap must last. The first entry after a pause is far ahead too, until a majority has it. So the gap must
/// outlast two of the heartbeats by which a secondary learns of the majority.
const GAP_LASTS: Duration = Duration::from_secs(5);

/// An agent that reported within this time counts as streaming.
const STREAMS_WITHIN: Duration = Duration::from_secs(5);

impl AgentReport {
    /// The newest entry that the source is known to have.
    pub fn newest(&self) -> Option<Optime> {
        self.source_last.max(self.source_newest)
    }

    /// Whether the agent has reported that it may not read a collection.
    pub fn is_unreadable(&self, name: &Namespace) -> bool {
        self.unreadable.as_ref().is_some_and(|all| all.contains(name))
    }

    /// Whether the backup must have a collection that its filter includes. Accounts and settings count once they are known
    /// to be readable.
    pub fn is_expected(&self, name: &Namespace) -> bool {
        !name.is_optional() || self.unreadable.as_ref().is_some_and(|all| !all.contains(name))
    }

    /// Whether an agent reads the source without a fault.
    pub fn is_streamed(&self) -> bool {
        self.fault.is_none() && self.received.is_some_and(|heard| heard.elapsed() < STREAMS_WITHIN)
    }

    /// Whether the source has shown a gap between its newest entry and the majority for longer than a confirmation takes.
    pub fn has_lasting_gap(&self) -> bool {
        let seen = self.gap_since.zip(self.source_heard);
        seen.is_some_and(|(first, last)| last.saturating_duration_since(first) >= GAP_LASTS)
    }

    /// The time of the last confirmed entry, in seconds since 1970, if the newest entry is far ahead of it.
    pub fn unconfirmed_since(&self) -> Option<u32> {
        let newest = self.source_newest?.ts.seconds();
        let last = self.source_last?.ts.seconds();
        (newest.saturating_sub(last) >= UNCONFIRMED_SECONDS).then_some(last)
    }
}

/// How long an unknown field of `collMod` is reported: until the daily comparison has copied the options from the source.
const UNKNOWN_OPTION_LASTS: Duration = Duration::from_secs(86_400);

/// How long entries count as awaited. An idle source writes its next one within 20 seconds.
const AWAITED_FOR: Duration = Duration::from_secs(30);

/// What a head lacks although the user expects it, with a text that says so.
#[derive(Clone, Debug)]
pub enum Uncovered {
    /// Collections that are not copied yet.
    Missing(String),
    /// All collections of users, since the filter keeps none.
    Everything(String),
}

#[derive(Debug, Default)]
struct Inner {
    report: AgentReport,
    /// Whether a user has stopped the backup.
    is_stopped: bool,
    /// See [`LiveStatus::restarted`].
    restarted: Option<Instant>,
    applied: Option<(Incarnation, Optime)>,
    watched: Option<(Incarnation, Optime)>,
    /// The counts of a shard up to `watched`.
    history: Option<History>,
    last_write: Option<(Incarnation, Ts)>,
    /// When something last waited for an oplog entry.
    entries_awaited: Option<Instant>,
    memtable_bytes: usize,
    /// Since when changes have met no document, and the text that says so.
    missing: Option<(Instant, String)>,
    /// When changes last met no document.
    missing_ms: i64,
    /// Since when the head lacks collections because of a filter.
    uncovered: Option<(Instant, Uncovered)>,
    /// The names of the source's collections, also of those that the filter leaves out.
    collections: Option<Arc<[Namespace]>>,
    /// See [`LiveStatus::undecided_from`].
    undecided_from: Option<Ts>,
    fetches: Vec<FetchRequest>,
    next_request: u64,
    groom_decision: String,
    /// Unknown fields of `collMod`, each with the time when it was last met.
    unknown_options: BTreeMap<String, Instant>,
}

/// The live status that the ingest of a replica set, its actors and its status pages share.
#[derive(Debug, Default)]
pub struct LiveStatus {
    inner: Mutex<Inner>,
    /// The open order to the agent for a comparison with the source.
    pub compare_order: watch::Sender<Option<CompareOrder>>,
}

impl LiveStatus {
    /// Makes a status whose request numbers begin with the epoch, so that an agent's late answer to a former owner
    /// matches no request of this one.
    pub fn of(epoch: Epoch) -> LiveStatus {
        let status = LiveStatus::default();
        status.lock().next_request = epoch.0 << 32;
        status
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Records a report of an agent. If the agent does not know the state of the source, the last known one is kept.
    pub fn record_agent_report(&self, mut report: AgentReport) {
        let mut inner = self.lock();
        report.sightings = std::mem::take(&mut inner.report.sightings);
        if let Some((newest, heard)) = report.newest().zip(report.source_heard) {
            report.sightings.record(newest.ts, heard);
        }

        let known = &inner.report;
        if report.source_last.is_none() && report.source_newest.is_none() {
            report.source_last = known.source_last;
            report.source_newest = known.source_newest;
            report.source_heard = known.source_heard;
            report.unreadable.clone_from(&known.unreadable);
        }
        report.gap_since = if report.unconfirmed_since().is_some() {
            known.gap_since.or(report.source_heard)
        } else {
            None
        };

        let is_same = |a: &StreamProblem, b: &StreamProblem| std::mem::discriminant(a) == std::mem::discriminant(b);
        if let (Some(fault), Some(former)) = (&report.fault, &known.fault)
            && is_same(fault, former)
        {
            report.fault_since = known.fault_since;
        }
        inner.report = report;
    }

    /// Forgets the last report: another incarnation has begun. The shard stays, since the agent may have opened its stream
    /// already.
    pub fn forget_report(&self) {
        let mut inner = self.lock();
        let shard = inner.report.shard.take();
        inner.report = AgentReport {
            shard,
            ..AgentReport::default()
        };
        inner.restarted = Some(Instant::now());
    }

    /// Records whether the backup runs, or a user has stopped it.
    pub fn set_active(&self, is_active: bool) {
        let mut inner = self.lock();
        if inner.is_stopped && is_active {
            inner.restarted = Some(Instant::now());
        }
        inner.is_stopped = !is_active;
    }

    /// When an active backup last began again, after a stop or with a new incarnation.
    pub fn restarted(&self) -> Option<Instant> {
        let inner = self.lock();
        if inner.is_stopped {
            // The caller has seen the restart in the control state before the supervisor has.
            return Some(Instant::now());
        }
        inner.restarted
    }

    /// Records which shard the source says it is.
    pub fn set_shard(&self, shard: Option<String>) {
        self.lock().report.shard = shard;
    }

    /// The last report of an agent.
    pub fn last_report(&self) -> AgentReport {
        self.lock().report.clone()
    }

    /// Records a field of a `collMod` that the head ignored.
    pub fn record_unknown_option(&self, name: &str) {
        let known = &mut self.lock().unknown_options;
        known.retain(|_, last_seen| last_seen.elapsed() < UNKNOWN_OPTION_LASTS);
        if known.len() < UNKNOWN_OPTIONS_MAX {
            // The name becomes a part of an alert's id, so its length is limited.
            known.insert(format!("{name:.64}"), Instant::now());
        }
    }

    /// The fields of `collMod` that the head ignored lately.
    pub fn unknown_options(&self) -> Vec<String> {
        let known = &self.lock().unknown_options;
        let recent = known
            .iter()
            .filter(|(_, last_seen)| last_seen.elapsed() < UNKNOWN_OPTION_LASTS);
        recent.map(|(name, _)| name.clone()).collect()
    }

    /// Records that something waits for an oplog entry, so that the agent holds none back.
    pub fn expect_entries(&self) {
        self.lock().entries_awaited = Some(Instant::now());
    }

    /// Whether something has waited for an oplog entry lately.
    pub fn awaits_entries(&self) -> bool {
        self.lock().entries_awaited.is_some_and(|at| at.elapsed() < AWAITED_FOR)
    }

    /// Records how far the head is.
    pub fn set_applied(&self, incarnation: Incarnation, applied: Optime) {
        self.lock().applied = Some((incarnation, applied));
    }

    /// How far the head of this incarnation is. The head of the former one may still report, until its supervisor stops it.
    pub fn applied(&self, incarnation: Incarnation) -> Option<Optime> {
        self.lock()
            .applied
            .and_then(|(applied_in, at)| (applied_in == incarnation).then_some(at))
    }

    /// Records that every loss that shows up to this position has its hold.
    pub fn set_watched(&self, incarnation: Incarnation, until: Optime, history: Option<History>) {
        let mut inner = self.lock();
        inner.watched = Some((incarnation, until));
        inner.history = history;
    }

    /// Records the last applied entry in which a user has changed data.
    pub fn set_last_write(&self, incarnation: Incarnation, at: Option<Ts>) {
        self.lock().last_write = at.map(|at| (incarnation, at));
    }

    /// The last applied entry of this incarnation in which a user has changed data.
    pub fn last_write(&self, incarnation: Incarnation) -> Option<Ts> {
        let (written_in, at) = self.lock().last_write?;
        (written_in == incarnation).then_some(at)
    }

    /// What the source's clock shows now, in milliseconds since 1970; `None` until an agent has reported it. Every span back from
    /// the present begins here. It counts the running time since that report, so no clock of a daemon can shift it.
    pub fn source_time_ms(&self) -> Option<i64> {
        let report = &self.lock().report;
        Some(report.source_time_ms? + report.received?.elapsed().as_millis() as i64)
    }

    /// The counts of a shard, as far as this incarnation has been watched for losses.
    pub fn history(&self, incarnation: Incarnation) -> Option<History> {
        self.watched(incarnation).and_then(|_| self.lock().history.clone())
    }

    /// How far this incarnation has been watched for losses.
    pub fn watched(&self, incarnation: Incarnation) -> Option<Optime> {
        self.lock()
            .watched
            .and_then(|(watched_in, at)| (watched_in == incarnation).then_some(at))
    }

    /// Records how many bytes of changes the head holds in memory.
    pub fn set_memtable_bytes(&self, bytes: usize) {
        self.lock().memtable_bytes = bytes;
    }

    /// How many bytes of changes the head holds in memory.
    pub fn memtable_bytes(&self) -> usize {
        self.lock().memtable_bytes
    }

    /// Records the problem that oplog entries changed documents which the head lacks.
    pub fn set_missing(&self, text: String, now_ms: i64) {
        let mut inner = self.lock();
        let since = inner.missing.take().map_or_else(Instant::now, |(since, _)| since);
        inner.missing = Some((since, text));
        inner.missing_ms = now_ms;
    }

    /// Ends the problem of missing documents, unless it came again after this time.
    pub fn clear_missing(&self, until_ms: i64) {
        let mut inner = self.lock();
        if inner.missing_ms <= until_ms {
            inner.missing = None;
        }
    }

    /// The problem of missing documents, and since when it lasts.
    pub fn missing(&self) -> Option<(Instant, String)> {
        self.lock().missing.clone()
    }

    /// Records what the head lacks because of a filter, and should have.
    pub fn set_uncovered(&self, uncovered: Option<Uncovered>) {
        let mut inner = self.lock();
        let since = inner.uncovered.take().map_or_else(Instant::now, |(since, _)| since);
        inner.uncovered = uncovered.map(|uncovered| (since, uncovered));
    }

    /// What the head lacks because of a filter, and since when.
    pub fn uncovered(&self) -> Option<(Instant, Uncovered)> {
        self.lock().uncovered.clone()
    }

    /// Records which transaction a comparison waits for.
    pub fn set_undecided_from(&self, prepared: Option<Ts>) {
        self.lock().undecided_from = prepared;
    }

    /// When the oldest transaction was prepared for which the last request of a comparison waits.
    pub fn undecided_from(&self) -> Option<Ts> {
        self.lock().undecided_from
    }

    /// Records the names of the source's collections.
    pub fn set_collections(&self, names: Arc<[Namespace]>) {
        self.lock().collections = Some(names);
    }

    /// The names of the source's collections; `None` until this owner has seen an initial sync begin, or has opened the head.
    pub fn collections(&self) -> Option<Arc<[Namespace]>> {
        self.lock().collections.clone()
    }

    /// Records the decision about the next groom, with its reason.
    pub fn set_groom_decision(&self, decision: String) {
        self.lock().groom_decision = decision;
    }

    /// The decision about the next groom, with its reason.
    pub fn groom_decision(&self) -> String {
        self.lock().groom_decision.clone()
    }

    /// The number for a new request to the agent.
    pub fn next_request(&self) -> u64 {
        let mut inner = self.lock();
        inner.next_request += 1;
        inner.next_request
    }

    /// Publishes the requests for documents that the agent shall answer next.
    pub fn set_fetches(&self, fetches: Vec<FetchRequest>) {
        self.lock().fetches = fetches;
    }

    /// The requests for documents that the agent shall answer next.
    pub fn fetches(&self) -> Vec<FetchRequest> {
        self.lock().fetches.clone()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn an_agent_that_lost_the_source_takes_nothing_back() {
        let board = LiveStatus::default();
        let at = |n| Optime::new(Ts::new(n, 1), 1);
        let began = Instant::now();
        let after = |seconds: u64| Some(began + Duration::from_secs(seconds));
        let report = |seconds: u64, newest: Option<Optime>, fault: Option<StreamProblem>| AgentReport {
            received: after(seconds),
            source_newest: newest,
            source_heard: after(seconds),
            fault,
            fault_since: after(seconds),
            ..AgentReport::default()
        };
        let unreachable = |detail: &str| {
            let detail = detail.to_owned();
            Some(StreamProblem::Unreachable { detail })
        };
        board.record_agent_report(report(1, Some(at(7)), None));
        board.record_agent_report(report(2, None, unreachable("connection refused")));
        board.record_agent_report(report(3, None, unreachable("timeout")));
        let known = board.last_report();
        assert_eq!((known.source_newest, known.source_heard), (Some(at(7)), after(1)));
        assert_eq!((known.received, known.fault_since), (after(3), after(2)));
        board.record_agent_report(report(4, Some(at(9)), None));
        assert_eq!(board.last_report().source_heard, after(4));
    }

    /// An agent sends an answer again until a node accepts it, and by then another node may be the owner.
    #[test]
    fn an_answer_to_a_former_owner_is_none_for_its_successor() {
        let former = LiveStatus::of(Epoch(5));
        let present = LiveStatus::of(Epoch(6));
        assert_ne!(former.next_request(), present.next_request());
    }

    #[test]
    fn a_comparison_ends_only_the_trouble_from_before_its_start() {
        let board = LiveStatus::default();
        board.set_missing("first".to_owned(), 10);
        board.set_missing("second".to_owned(), 30);
        board.clear_missing(20);
        assert!(board.missing().unwrap().1.contains("second"));
        board.clear_missing(40);
        assert_eq!(board.missing(), None);
    }
}
