//! The live status of a replica set, in memory only: hints for status pages, and the requests for missing documents.
//! Losing it costs a repeated request, never data.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use headwater_model::{CollectionUuid, Epoch, Optime, limits};
use headwater_protocol::admin::ClocksView;
use headwater_protocol::agent::{FetchRequest, ScanProgress, StreamFault};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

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
    /// When the source last answered the agent.
    pub source_heard: Option<Instant>,
    /// How the clocks of the source and the agent differ from this node's.
    pub clocks: Option<ClocksView>,
    /// The progress of the scan.
    pub scan: Option<ScanProgress>,
    /// What keeps the agent from streaming.
    pub fault: Option<StreamFault>,
    /// Since when this fault has lasted.
    pub fault_since: Option<Instant>,
    /// The name of the shard that the source says it is.
    pub shard: Option<String>,
    /// The address of the secondary, if the agent reads only that server.
    pub only_secondary: Option<String>,
}

/// How far the majority may lag behind the primary before this is reported, in seconds: an idle primary writes an entry
/// every 10 s, so shorter gaps are normal.
const UNCONFIRMED_SECONDS: u32 = 15;

/// An agent that reported within this time counts as streaming.
const STREAMS_WITHIN: Duration = Duration::from_secs(5);

impl AgentReport {
    /// Whether an agent reads the source without a fault.
    pub fn is_streamed(&self) -> bool {
        self.fault.is_none() && self.received.is_some_and(|heard| heard.elapsed() < STREAMS_WITHIN)
    }

    /// Since when no majority of the source's members has confirmed new writes, in seconds since 1970.
    pub fn unconfirmed_since(&self) -> Option<u32> {
        let (newest, last) = (self.source_newest?.ts.seconds(), self.source_last?.ts.seconds());
        (newest.saturating_sub(last) >= UNCONFIRMED_SECONDS).then_some(last)
    }
}

/// How many bytes of fetched documents may wait for the head. A frame is accepted below this limit, so the sum can
/// exceed it by one frame.
const FETCHED_WAITING_BYTES: usize = 64 * limits::MIB;

/// How long an unknown field of `collMod` is reported: until the daily comparison has copied the options from the source.
const UNKNOWN_OPTION_LASTS: Duration = Duration::from_secs(86_400);

/// The name of the trouble that changes met no document.
const MISSING: &str = "oplog";

/// The answer to a fetch, or a piece of it.
#[derive(Clone, Debug)]
pub struct FetchedDocuments {
    /// Their collection.
    pub collection: CollectionUuid,
    /// The documents found.
    pub documents: Vec<Bytes>,
    /// The optime that the head must pass before an image may be written.
    pub observed: Optime,
}

#[derive(Debug, Default)]
struct Inner {
    report: AgentReport,
    applied: Option<Optime>,
    memtable_bytes: usize,
    trouble: BTreeMap<&'static str, (Instant, String)>,
    /// When changes last met no document.
    missing_ms: i64,
    wanted: BTreeMap<u64, FetchRequest>,
    arrived: Vec<FetchedDocuments>,
    arrived_bytes: usize,
    next_request: u64,
    groom_decision: String,
    /// Unknown fields of `collMod`, each with the time when it was last met.
    unknown_options: BTreeMap<String, Instant>,
}

/// The live status that the ingest of a replica set, its children and its status pages share.
#[derive(Debug, Default)]
pub struct LiveStatus(Mutex<Inner>);

impl LiveStatus {
    /// Makes a status whose request numbers begin with the epoch, so that an agent's late answer to a former owner
    /// matches no request of this one.
    pub fn of(epoch: Epoch) -> LiveStatus {
        let board = LiveStatus::default();
        board.lock().next_request = epoch.0 << 32;
        board
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    /// Records a report of an agent. If the agent does not know the state of the source, the last known one is kept.
    pub fn record_agent_report(&self, mut report: AgentReport) {
        let mut inner = self.lock();
        let known = &inner.report;
        if report.source_last.is_none() && report.source_newest.is_none() {
            (report.source_last, report.source_newest) = (known.source_last, known.source_newest);
            report.source_heard = known.source_heard;
        }
        let is_same = |a: &StreamFault, b: &StreamFault| std::mem::discriminant(a) == std::mem::discriminant(b);
        if let (Some(fault), Some(former)) = (&report.fault, &known.fault)
            && is_same(fault, former)
        {
            report.fault_since = known.fault_since;
        }
        inner.report = report;
    }

    /// Forgets the last report: another incarnation begins.
    pub fn forget_source(&self) {
        self.lock().report = AgentReport::default();
    }

    /// Records which shard the source says it is.
    pub fn opened(&self, shard: Option<String>) {
        self.lock().report.shard = shard;
    }

    /// The last report of an agent.
    pub fn last_report(&self) -> AgentReport {
        self.lock().report.clone()
    }

    /// Records a field of a `collMod` that the head ignored.
    pub fn record_unknown_option(&self, name: &str) {
        let known = &mut self.lock().unknown_options;
        known.retain(|_, met| met.elapsed() < UNKNOWN_OPTION_LASTS);
        if known.len() < limits::UNKNOWN_OPTIONS_MAX {
            // The name becomes a part of an alert's id, so its length is limited.
            known.insert(format!("{name:.64}"), Instant::now());
        }
    }

    /// The fields of `collMod` that the head ignored lately.
    pub fn unknown_options(&self) -> Vec<String> {
        let known = &self.lock().unknown_options;
        let recent = known.iter().filter(|(_, met)| met.elapsed() < UNKNOWN_OPTION_LASTS);
        recent.map(|(name, _)| name.clone()).collect()
    }

    /// Records how far the head is.
    pub fn set_applied(&self, applied: Optime) {
        self.lock().applied = Some(applied);
    }

    /// How far the head is.
    pub fn applied(&self) -> Option<Optime> {
        self.lock().applied
    }

    /// Records how many bytes of changes the head holds in memory.
    pub fn set_memtable_bytes(&self, bytes: usize) {
        self.lock().memtable_bytes = bytes;
    }

    /// How many bytes of changes the head holds in memory.
    pub fn memtable_bytes(&self) -> usize {
        self.lock().memtable_bytes
    }

    /// Forgets how far the head was, since another head replaces it.
    pub fn forget_applied(&self) {
        self.lock().applied = None;
    }

    /// Records the trouble of a child; `None` clears it.
    pub fn set_trouble(&self, child: &'static str, trouble: Option<String>) {
        let mut inner = self.lock();
        match trouble {
            Some(text) => {
                let entry = inner.trouble.entry(child);
                entry.or_insert_with(|| (Instant::now(), String::new())).1 = text;
            }
            None => drop(inner.trouble.remove(child)),
        }
    }

    /// Records the trouble that changes met no document.
    pub fn set_missing(&self, text: String, now_ms: i64) {
        self.lock().missing_ms = now_ms;
        self.set_trouble(MISSING, Some(text));
    }

    /// Ends that trouble, unless it came again after this time.
    pub fn clear_missing(&self, until_ms: i64) {
        let mut inner = self.lock();
        if inner.missing_ms <= until_ms {
            inner.trouble.remove(MISSING);
        }
    }

    /// The troubles of all children as one text, and for how long there has been one.
    pub fn trouble(&self) -> Option<(Duration, String)> {
        let inner = self.lock();
        let since = inner.trouble.values().map(|(since, _)| *since).min()?;
        let all = inner
            .trouble
            .iter()
            .map(|(child, (_, text))| format!("{child}: {text}"));
        Some((since.elapsed(), all.collect::<Vec<_>>().join("; ")))
    }

    /// Records the decision about the next groom, with its reason.
    pub fn set_groom_decision(&self, decision: String) {
        self.lock().groom_decision = decision;
    }

    /// The decision about the next groom, with its reason.
    pub fn groom_decision(&self) -> String {
        self.lock().groom_decision.clone()
    }

    /// Asks the agent for documents by `{_id: …}`; returns the number of the request.
    pub fn request(&self, collection: CollectionUuid, ids: Vec<String>, at: Option<Optime>) -> u64 {
        let mut inner = self.lock();
        inner.next_request += 1;
        let request = inner.next_request;
        inner.wanted.insert(
            request,
            FetchRequest {
                request,
                collection,
                ids,
                at,
            },
        );
        request
    }

    /// A few open requests for the agent. Sending one twice is harmless.
    pub fn open_requests(&self) -> Vec<FetchRequest> {
        const AT_ONCE: usize = 4;
        self.lock().wanted.values().take(AT_ONCE).cloned().collect()
    }

    /// Takes an answer, or a piece of it if `more` follows. An answer to no open request is dropped. Returns `false` if
    /// the head already has so many documents to take in that the agent must send this piece again later.
    pub fn answer(&self, request: u64, fetched: FetchedDocuments, more: bool) -> bool {
        let mut inner = self.lock();
        if !inner.wanted.contains_key(&request) {
            return true;
        }
        if inner.arrived_bytes >= FETCHED_WAITING_BYTES {
            return false;
        }
        inner.arrived_bytes += fetched.documents.iter().map(Bytes::len).sum::<usize>();
        inner.arrived.push(fetched);
        if !more {
            inner.wanted.remove(&request);
        }
        true
    }

    /// Takes the documents that have arrived, and whether no request is open any more.
    pub fn take_arrived(&self) -> (Vec<FetchedDocuments>, bool) {
        let mut inner = self.lock();
        inner.arrived_bytes = 0;
        (std::mem::take(&mut inner.arrived), inner.wanted.is_empty())
    }

    /// Forgets every request and answer: the task that made them is gone.
    pub fn forget_requests(&self) {
        let mut inner = self.lock();
        inner.wanted.clear();
        inner.arrived.clear();
        inner.arrived_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use headwater_model::Ts;

    use super::*;

    fn fetched(bytes: usize) -> FetchedDocuments {
        FetchedDocuments {
            collection: CollectionUuid([1; 16]),
            documents: vec![Bytes::from(vec![0; bytes])],
            observed: Optime::ZERO,
        }
    }

    #[test]
    fn an_agent_that_lost_the_source_takes_nothing_back() {
        let board = LiveStatus::default();
        let at = |n| Optime::new(Ts::new(n, 1), 1);
        let began = Instant::now();
        let after = |seconds: u64| Some(began + Duration::from_secs(seconds));
        let report = |seconds: u64, newest: Option<Optime>, fault: Option<StreamFault>| AgentReport {
            received: after(seconds),
            source_newest: newest,
            source_heard: after(seconds),
            fault,
            fault_since: after(seconds),
            ..AgentReport::default()
        };
        let unreachable = |detail: &str| {
            let detail = detail.to_owned();
            Some(StreamFault::Unreachable { detail })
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

    #[test]
    fn a_fetch_is_over_when_every_request_has_its_last_piece() {
        let board = LiveStatus::default();
        let uuid = CollectionUuid([1; 16]);
        let (a, b) = (board.request(uuid, vec![], None), board.request(uuid, vec![], None));
        assert!(board.answer(a, fetched(5), true));
        assert!(board.answer(a, fetched(5), false));
        assert!(
            board.answer(a, fetched(5), false),
            "an answer that no caller waits for is dropped"
        );
        assert!(matches!(board.take_arrived(), (pieces, false) if pieces.len() == 2));
        assert!(board.answer(b, fetched(5), false));
        assert!(matches!(board.take_arrived(), (pieces, true) if pieces.len() == 1));
        assert!(board.open_requests().is_empty());
    }

    /// An agent sends an answer again until a node accepts it, and by then another node may be the owner.
    #[test]
    fn an_answer_to_a_former_owner_is_none_for_its_successor() {
        let (former, present) = (LiveStatus::of(Epoch(5)), LiveStatus::of(Epoch(6)));
        let uuid = CollectionUuid([1; 16]);
        let (theirs, ours) = (former.request(uuid, vec![], None), present.request(uuid, vec![], None));
        assert_ne!(theirs, ours);
        assert!(present.answer(theirs, fetched(5), false));
        assert!(matches!(present.take_arrived(), (pieces, false) if pieces.is_empty()));
    }

    #[test]
    fn a_comparison_ends_only_the_trouble_from_before_its_start() {
        let board = LiveStatus::default();
        board.set_missing("first".to_owned(), 10);
        board.set_missing("second".to_owned(), 30);
        board.clear_missing(20);
        assert!(board.trouble().unwrap().1.contains("second"));
        board.clear_missing(40);
        assert_eq!(board.trouble(), None);
    }

    #[test]
    fn pieces_wait_at_the_agent_while_the_head_has_enough_to_take_in() {
        let board = LiveStatus::default();
        let request = board.request(CollectionUuid([1; 16]), vec![], None);
        assert!(board.answer(request, fetched(FETCHED_WAITING_BYTES), true));
        assert!(!board.answer(request, fetched(5), false));
        assert_eq!(board.take_arrived().0.len(), 1);
        assert!(board.answer(request, fetched(5), false));
        assert!(board.take_arrived().1);
    }
}
