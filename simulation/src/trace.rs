//! The trace of a run: one line for each event, and a hash over all lines. Two runs of a seed are identical only if their
//! traces are.
//!
//! A simulated world runs on one thread, and so does its trace. It includes the log lines of the program (from `info` on): if
//! the order of tasks differs anywhere, these soon differ as well.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// A trace that is being written.
#[derive(Default)]
struct Trace {
    print: bool,
    hasher: blake3::Hasher,
    lines: u64,
    /// The last lines, for the report of a failure.
    tail: std::collections::VecDeque<String>,
    marks: BTreeMap<String, u64>,
    panics: Vec<String>,
}

/// Number of lines that are kept for the report of a failure.
const TAIL: usize = 60;

/// Every mark. If a set of seeds does not reach one of them, it has not tested what the mark stands for.
pub const MARKS: &[&str] = &[
    "ability: the leader forwarded a request to an owner",
    "ability: the leader handed over",
    "actor: children stopped for a new incarnation",
    "actor: kept failing, and ended its process",
    "actor: message lost",
    "agent killed",
    "agent: request timed out",
    "all clocks jumped",
    "check: the oplog grew while it was read",
    "checkpoint: given up",
    "checkpoint: sealed",
    "clock set",
    "copy: a pack was groomed",
    "copy: caught up",
    "cut: all members restored",
    "cut: cluster restored as one",
    "cut: cluster restored while its shards differ",
    "cut: in the middle of a migration",
    "cut: transaction committed past it",
    "cut: transaction prepared by then, aborted",
    "cut: transaction prepared by then, committed later",
    "daemon killed",
    "daemon lost its disk",
    "daemon upgraded",
    "disk: a bit flipped",
    "disk: flush failed",
    "disk: full",
    "disk: refused for damage",
    "groom: packs condemned",
    "head: a busy document was written whole",
    "integrity: a reader met what is repaired by now",
    "integrity: a segment was found damaged again",
    "integrity: an image was checked for lost blocks",
    "integrity: damage stays",
    "integrity: damage was mended",
    "integrity: everything is sound",
    "integrity: no damage that matters",
    "join: the founder had not claimed its store",
    "lasting: a stop was reported",
    "lasting: slow disk",
    "lasting: the backup must advance",
    "mixture: all features",
    "network: answer broke off",
    "network: answer died with its process",
    "network: answer lost",
    "network: late message",
    "network: link cut",
    "network: members apart",
    "network: message doubled",
    "network: message lost",
    "node drained",
    "node removed",
    "oplog given up",
    "oplog: an ended incarnation was removed",
    "panic: ability monitor",
    "panic: agent registry",
    "panic: alert monitor",
    "panic: alert relay",
    "panic: audit writer",
    "panic: catalog writer",
    "panic: certificate reloader",
    "panic: check",
    "panic: checkpoint coordinator",
    "panic: copier",
    "panic: deployment supervisor",
    "panic: disk monitor",
    "panic: failure detector",
    "panic: feature level",
    "panic: follow",
    "panic: groom",
    "panic: leader alarm",
    "panic: leader supervisor",
    "panic: lock keeper",
    "panic: membership",
    "panic: node supervisor",
    "panic: oplog apply",
    "panic: pulse",
    "panic: restore",
    "panic: retention",
    "panic: rotation keeper",
    "panic: scheduler",
    "panic: snapshot",
    "panic: store guard",
    "panic: sync",
    "panic: time keeper",
    "panic: trash keeper",
    "power cut",
    "process ended itself",
    "process paused",
    "raft: an open change of the members was finished",
    "restore checked",
    "restore: an archive was interrupted",
    "restore: begun without a majority",
    "restore: refused, a transaction is undecided",
    "restore: the oplog is too damaged to open",
    "set back: one daemon",
    "set back: the copy",
    "settings: agent tuned anew",
    "settings: daemon tuned anew",
    "settings: schedule changed",
    "snapshot: the scheduled one waited for requested ones",
    "source: a range of ids scanned",
    "source: a stretch of record ids scanned",
    "source: a scan missed a document",
    "source: a scan went on at a token",
    "source: chunk has a new owner",
    "source: collection dropped",
    "source: collection renamed",
    "source: collection resharded",
    "source: election",
    "source: index built",
    "source: member lags",
    "source: member restarted",
    "source: migration",
    "source: migration given up",
    "source: note written",
    "source: oplog truncated",
    "source: prepared transaction",
    "source: rollback",
    "source: sharded collection dropped",
    "source: sharded collection renamed",
    "source: transaction aborted by an election",
    "source: transaction of several entries",
    "source: transaction over several shards",
    "source: transaction over several shards aborted",
    "source: transaction over several shards committed",
    "standby checked",
    "standby: a loss was accepted",
    "standby: continued after the trash",
    "standby: promoted",
    "store: a bit flipped",
    "store: failed after its effect",
    "store: failed without effect",
    "store: full",
    "store: outage",
    "store: refused, full",
    "store: took effect late",
    "sync: a slice waited for its predecessor",
    "sync: its end arrived again",
    "sync: its stored end was not recorded",
    "sync: only its oplog was begun",
    "sync: opened while it was removed",
    "target: a transaction was too costly",
    "target: an error out of the blue",
    "target: collection renamed",
    "target: election",
    "target: message lost",
    "target: the transaction of a former owner was aborted",
    "threshold: CHANGES_BYTES",
    "threshold: COLLECTIONS_PER_SLICE",
    "threshold: COUNT_CHANGES_MAX",
    "threshold: DAMAGE_KEPT_PER_SET",
    "threshold: MERGE_FAN_IN",
    "threshold: OVERLAPPING_RUNS_MAX",
    "threshold: PENDING_CHANGES_MAX_BYTES",
    "threshold: QUICK_SCAN_MIN_DOCUMENTS",
    "threshold: READ_AHEAD_LISTED_MAX",
    "threshold: STACK_MAX_LAYERS",
    "threshold: VALIDATE_READ_BYTES",
    "threshold: WINDOW_IMAGES_MAX",
    "trash: a deleted snapshot was taken back",
    "trash: the deployment was removed",
    "user: groom",
    "user: resync",
    "user: short retention",
    "user: snapshot asked for",
    "user: snapshot deleted",
    "user: snapshot kept or released",
    "user: stop and restart",
    "window: an image shortened a replay",
    "window: an image was kept",
];

thread_local! {
    static TRACE: RefCell<Option<Trace>> = const { RefCell::new(None) };
    static PROCESS: std::cell::Cell<&'static str> = const { std::cell::Cell::new("world") };
}

/// The result of a finished trace.
#[derive(Clone, Debug, Default)]
pub struct RunSummary {
    /// The hash of all lines, in hexadecimal.
    pub hash: String,
    /// The number of lines.
    pub lines: u64,
    /// The last lines.
    pub tail: Vec<String>,
    /// How often each mark was reached.
    pub marks: BTreeMap<String, u64>,
    /// Panics, wherever they were caught.
    pub panics: Vec<String>,
}

/// Begins the trace of this thread; `print` also prints every line.
pub fn begin(print: bool) {
    TRACE.set(Some(Trace {
        print,
        ..Trace::default()
    }));
}

/// Ends the trace of this thread.
pub fn end() -> RunSummary {
    let trace = TRACE.take().unwrap_or_default();
    RunSummary {
        hash: trace.hasher.finalize().to_hex()[..32].to_owned(),
        lines: trace.lines,
        tail: trace.tail.into(),
        marks: trace.marks,
        panics: trace.panics,
    }
}

/// Sets the name of the simulated process that runs now. Returns the former one, which the caller must restore.
pub fn process(name: &'static str) -> &'static str {
    PROCESS.replace(name)
}

/// Writes a line.
pub fn line(text: &str) {
    write(text, true);
}

/// Writes a line about a frequent event, such as a message or a call. It is not kept for the report of a failure.
pub fn fine(text: &str) {
    write(text, false);
}

fn write(text: &str, keep: bool) {
    // A formatter that logs would write a trace line while another is being written. Such lines are dropped.
    let _ = TRACE.try_with(|trace| {
        let Ok(mut trace) = trace.try_borrow_mut() else { return };
        let Some(trace) = trace.as_mut() else { return };
        let mut whole = String::with_capacity(text.len() + 24);
        let _ = write!(whole, "{:>9} {:<8} {text}", now_ms(), PROCESS.get());
        trace.hasher.update(whole.as_bytes());
        trace.hasher.update(b"\n");
        trace.lines += 1;
        if trace.print {
            println!("{whole}");
        }
        if keep {
            if trace.tail.len() == TAIL {
                trace.tail.pop_front();
            }
            trace.tail.push_back(whole);
        }
    });
}

/// Counts a mark.
pub fn mark(name: &str) {
    let _ = TRACE.try_with(|trace| {
        if let Ok(mut trace) = trace.try_borrow_mut()
            && let Some(trace) = trace.as_mut()
        {
            *trace.marks.entry(name.to_owned()).or_default() += 1;
        }
    });
}

/// Records a panic and returns true, if this thread simulates.
pub fn panicked(text: &str) -> bool {
    let simulates = TRACE.try_with(|trace| {
        let Ok(mut trace) = trace.try_borrow_mut() else {
            return false;
        };
        let Some(trace) = trace.as_mut() else { return false };
        trace.panics.push(text.to_owned());
        true
    });
    simulates.unwrap_or(false)
}

/// Virtual milliseconds since the world began; 0 outside of a runtime.
pub fn now_ms() -> u64 {
    crate::time::elapsed_ms()
}

/// Adds the log lines of the program to the trace, and counts its marks.
pub struct Log;

#[derive(Default)]
struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        match field.name() {
            "message" => self.0.insert_str(0, &format!("{value:?}")),
            // A certificate is in a temporary directory, whose name differs from run to run.
            "cert" => {}
            name => _ = write!(self.0, " {name}={value:?}"),
        }
    }
}

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_logged = *metadata.level() <= Level::INFO && metadata.target().starts_with("headwater");
        metadata.is_event() && (is_logged || metadata.target() == "mark")
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut text = Line::default();
        event.record(&mut text);
        if event.metadata().target() == "mark" {
            return mark(&text.0);
        }
        let target = event.metadata().target().trim_start_matches("headwater_");
        line(&format!("{} {target}: {}", event.metadata().level(), text.0));
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
