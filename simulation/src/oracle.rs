//! The oracles check invariants, which must hold whatever happens. Each has its own file and its own type of violation.
//!
//! They see acknowledgements before these leave a process, read the store directly, and compare it with the model of the
//! source. They share no code with what they judge, except for reading stored formats.

pub mod acknowledged;
pub mod applied;
pub mod catalog;
pub mod chain;
pub mod checkpoint;
pub mod consistency;
pub mod history;
pub mod holds;
pub mod integrity;
pub mod level;
pub mod limits;
pub mod own_disk;
pub mod progress;
pub mod raft;
pub mod restored;
pub mod shown;
pub mod standby;
pub mod tasks;
pub mod window;

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use headwater_cluster::{RaftFigures, State};
use headwater_model::{Incarnation, Optime, ReplicaSetId};
use headwater_protocol::admin::{Status, Timeline};
use headwater_protocol::agent::OplogAck;

use crate::mongo::Shared;
use crate::store::Store;
use crate::{time, trace};

/// An invariant, with the reason why it must hold.
#[derive(Clone, Copy, Debug)]
pub struct Invariant {
    /// The name that violations use.
    pub name: &'static str,
    /// What users would lose without it.
    pub reason: &'static str,
}

/// Every invariant that is checked.
pub const INDEX: [Invariant; 30] = [
    Invariant {
        name: "shown as protected means protected",
        reason: "a user who sees a healthy status must not learn at a restore that nothing was backed up",
    },
    Invariant {
        name: "old daemons are understood",
        reason: "while a cluster is upgraded an old daemon may have to take over at any moment",
    },
    Invariant {
        name: "acknowledged means durable",
        reason: "the agent deletes what was acknowledged, and the source may have removed it from its oplog",
    },
    Invariant {
        name: "acknowledged survives",
        reason: "no crash, restart or error may lose acknowledged data",
    },
    Invariant {
        name: "the chain has no hole",
        reason: "a missing entry makes every later instant wrong, silently",
    },
    Invariant {
        name: "stored entries are the source's",
        reason: "an entry that was rolled back or altered restores data that never existed",
    },
    Invariant {
        name: "the tip never goes back",
        reason: "if the last stored position goes back, acknowledged entries are lost",
    },
    Invariant {
        name: "the head never leads the tip",
        reason: "the head may contain only entries that are stored",
    },
    Invariant {
        name: "the catalog is monotone",
        reason: "epochs fence writers and incarnations identify oplogs only if neither ever goes back",
    },
    Invariant {
        name: "a snapshot is whole or absent",
        reason: "a listed snapshot that cannot be read is noticed only when it is needed",
    },
    Invariant {
        name: "offered means restorable",
        reason: "users rely on the timeline",
    },
    Invariant {
        name: "a restore equals the source",
        reason: "it is what a backup is for",
    },
    Invariant {
        name: "a standby is where it is said to be",
        reason: "nobody compares a standby with its source before the day on which that is lost",
    },
    Invariant {
        name: "a checkpoint is one cut",
        reason: "shards that are restored to different instants duplicate or lose documents that moved between them",
    },
    Invariant {
        name: "a checkpoint is sealed for all or for none",
        reason: "a snapshot of a cluster without one of its shards is no snapshot of the cluster",
    },
    Invariant {
        name: "one writer per epoch",
        reason: "an owner that was replaced without noticing must not be able to change anything",
    },
    Invariant {
        name: "one log",
        reason: "members with different entries under one index have different states, and none of them notices",
    },
    Invariant {
        name: "an entry has one content",
        reason: "two contents under one name make two states of one log, and no member notices",
    },
    Invariant {
        name: "what is committed stays",
        reason: "a leader without a committed entry undoes what was confirmed to users",
    },
    Invariant {
        name: "a vote never goes back",
        reason: "a member that forgets its vote makes two leaders possible, each with a majority",
    },
    Invariant {
        name: "a rotten disk is refused",
        reason: "a member that misreads its vote or log breaks the guarantees of the whole cluster",
    },
    Invariant {
        name: "nothing grows without end",
        reason: "without a limit, memory or disk runs out on one daemon, and then on the one that takes over",
    },
    Invariant {
        name: "a check says what is so",
        reason: "after a false report of damage a user resyncs for nothing, and no longer trusts any check",
    },
    Invariant {
        name: "a hold says what happened",
        reason: "after a false alert about a loss, users ignore the next one",
    },
    Invariant {
        name: "only another history is reported as one",
        reason: "a false report stops all deletions, and asks for a recovery that nobody needs",
    },
    Invariant {
        name: "a task ends with its owner",
        reason: "each successor would begin the same work beside it, until the daemon has no time for backups",
    },
    Invariant {
        name: "everything converges",
        reason: "when faults end the backup must catch up without help",
    },
    Invariant {
        name: "work goes to a process that can do it",
        reason: "a process that answers pings and lacks its store stops a backup for as long as nobody looks",
    },
    Invariant {
        name: "a backup that stops has an alert",
        reason: "the source's oplog wraps while nobody knows, and no later repair fills that gap",
    },
    Invariant {
        name: "nothing panics",
        reason: "a panic is an unforeseen state; restarting the task does not repair it",
    },
];

/// A violated invariant.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Violation {
    /// An acknowledged slice is lost: see [`acknowledged`].
    #[error(transparent)]
    Acknowledged(#[from] acknowledged::Lost),
    /// The stored oplog differs from the source's: see [`chain`].
    #[error(transparent)]
    Chain(#[from] chain::Broken),
    /// The status shows impossible progress: see [`applied`].
    #[error(transparent)]
    Applied(#[from] applied::HeadAhead),
    /// The control state went back: see [`catalog`].
    #[error(transparent)]
    Catalog(#[from] catalog::StateRegression),
    /// The logs of two Raft members differ: see [`raft`].
    #[error(transparent)]
    Raft(#[from] raft::LogDivergence),
    /// A Raft member broke a promise: see [`raft`].
    #[error(transparent)]
    Promise(#[from] raft::Broken),
    /// A daemon received a message that it is too old to read: see [`level`].
    #[error(transparent)]
    Level(#[from] level::TooNew),
    /// A daemon started with a damaged disk: see [`own_disk`].
    #[error(transparent)]
    OwnDisk(#[from] own_disk::Trusted),
    /// A limit was exceeded: see [`limits`].
    #[error(transparent)]
    Limits(#[from] limits::LimitExceeded),
    /// A hold has no cause: see [`holds`].
    #[error(transparent)]
    Hold(#[from] holds::SpuriousHold),
    /// A disagreement has no cause: see [`history`].
    #[error(transparent)]
    History(#[from] history::FalseDisagreement),
    /// A backup is shown as better than it is: see [`shown`].
    #[error(transparent)]
    Shown(#[from] shown::OverstatedStatus),
    /// An offered instant cannot be restored: see [`window`].
    #[error(transparent)]
    Window(#[from] window::BrokenOffer),
    /// A restore differs from the source: see [`restored`].
    #[error(transparent)]
    Restored(#[from] restored::RestoreMismatch),
    /// The target of a follower differs from the source: see [`standby`].
    #[error(transparent)]
    Standby(#[from] standby::WrongStandby),
    /// Restored members do not fit each other: see [`consistency`].
    #[error(transparent)]
    Consistency(#[from] consistency::InconsistentMembers),
    /// A checkpoint is incomplete: see [`checkpoint`].
    #[error(transparent)]
    Checkpoint(#[from] checkpoint::Partial),
    /// A verification reports damage where there is none: see [`integrity`].
    #[error(transparent)]
    Integrity(#[from] integrity::WrongCheckResult),
    /// A task has outlived its owner: see [`tasks`].
    #[error(transparent)]
    Task(#[from] tasks::Outlived),
    /// Under lasting faults, work is not done or a stop is not reported: see [`progress`].
    #[error(transparent)]
    Progress(#[from] progress::Standstill),
    /// Two processes wrote blocks under one epoch.
    #[error("one writer per epoch: two processes wrote under {0}")]
    SharedEpoch(String),
    /// The world did not become idle in time.
    #[error("everything converges: after {0} s without faults {1}")]
    Stuck(u64, String),
    /// A drill failed: see [`crate::run::Drill`].
    #[error("the drill: {0}")]
    Drill(String),
    /// A panic in production code.
    #[error("nothing panics: {0}")]
    Panic(String),
}

/// All oracles of a world. Clones share their state.
#[derive(Clone)]
pub struct Oracle {
    inner: Rc<RefCell<Inner>>,
    store: Store,
    sets: Vec<Shared>,
    promised: raft::DurableState,
    readable: level::Readable,
}

struct Inner {
    acknowledged: acknowledged::Acknowledged,
    applied: applied::Applied,
    catalog: catalog::Catalog,
    checkpoints: checkpoint::Checkpoints,
    shown: shown::Shown,
    slices: limits::Slices,
    has_diverged: bool,
    has_two_histories: bool,
    /// The control state that was shown last.
    state: State,
    violation: Option<Violation>,
}

impl Oracle {
    /// Oracles for a world with this store and this source.
    pub fn new(store: Store, sets: Vec<Shared>) -> Oracle {
        Oracle {
            inner: Rc::new(RefCell::new(Inner {
                acknowledged: acknowledged::Acknowledged::default(),
                applied: applied::Applied::default(),
                catalog: catalog::Catalog::default(),
                checkpoints: checkpoint::Checkpoints::default(),
                shown: shown::Shown::default(),
                slices: limits::Slices::default(),
                has_diverged: false,
                has_two_histories: false,
                state: State::default(),
                violation: None,
            })),
            store,
            sets,
            promised: raft::DurableState::default(),
            readable: level::Readable::default(),
        }
    }

    /// Watches what Raft writes to this disk.
    pub fn promises(&self, owner: raft::Owner) -> raft::DurableWrites {
        self.promised.of(owner)
    }

    /// Reports a violation. Only the first one is kept.
    pub fn report(&self, violation: impl Into<Violation>) {
        let violation = violation.into();
        trace::line(&format!("VIOLATION {violation}"));
        let mut inner = self.inner.borrow_mut();
        if inner.violation.is_none() {
            inner.violation = Some(violation);
        }
    }

    /// The first violation so far.
    pub fn violation(&self) -> Option<Violation> {
        let shared = self.store.shared_epoch().map(Violation::SharedEpoch);
        let broken = || self.promised.broken().map(Violation::Promise);
        let unread = || self.readable.broken().map(Violation::Level);
        self.inner
            .borrow()
            .violation
            .clone()
            .or(shared)
            .or_else(broken)
            .or_else(unread)
            .or_else(|| tasks::broken().map(Violation::Task))
    }

    /// The store, without its faults.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The source: one replica set, or the config servers and the shards of a cluster.
    pub fn sets(&self) -> &[Shared] {
        &self.sets
    }

    fn judge<V: Into<Violation>>(&self, judge: impl FnOnce(&mut Inner, &Store) -> Result<(), V>) {
        let judged = judge(&mut self.inner.borrow_mut(), &self.store);
        if let Err(violation) = judged {
            self.report(violation);
        }
    }

    /// Records the size of an oplog slice. A head may apply it even if it is never acknowledged.
    pub fn oplog_slice_received(&self, frame: &Bytes) {
        self.inner.borrow_mut().slices.add(frame);
    }

    /// Judges the acknowledgement of an oplog slice before it is sent.
    pub fn oplog_slice_acknowledged(&self, frame: &Bytes, ack: &OplogAck) {
        self.judge(|inner, store| inner.acknowledged.oplog(store, frame, ack, &inner.catalog.oplog_starts));
    }

    /// Judges the acknowledgement of a sync slice before it is sent.
    pub fn sync_slice_acknowledged(&self, frame: &Bytes) {
        self.judge(|inner, store| inner.acknowledged.sync(store, frame));
    }

    /// Judges the status that a process of a daemon, one of `several`, was asked for at `asked_ms`.
    pub fn status(&self, process: u64, several: bool, asked_ms: u64, status: &Status) {
        self.judge(|inner, _| inner.applied.status(process, several, status));
        let span_ms = (asked_ms, time::elapsed_ms());
        self.judge(|inner, _| inner.shown.status(span_ms, &self.sets, status));
        if let Some(since_ms) = self.store().hangs_since_ms() {
            self.judge(|_, _| shown::Shown::hanging(asked_ms.saturating_sub(since_ms), status));
        }
    }

    /// The control state that a daemon has shown last.
    pub fn last_state(&self) -> State {
        self.inner.borrow().state.clone()
    }

    /// See [`catalog::Catalog::just_expired`].
    pub fn just_expired(&self) -> Vec<headwater_model::SnapshotId> {
        self.inner.borrow().catalog.just_expired()
    }

    /// Judges a new control state of a daemon.
    pub fn state(&self, daemon: u64, state: &State) {
        self.inner.borrow_mut().state = state.clone();
        self.judge(|inner, store| inner.catalog.state(daemon, state, store));
        self.judge(|inner, _| inner.checkpoints.state(daemon, state));
        self.judge(|_, _| limits::state(state));
        self.judge(|inner, _| {
            if inner.has_two_histories {
                Ok(())
            } else {
                history::state(state)
            }
        });
        self.judge(|inner, _| {
            if inner.has_diverged {
                Ok(())
            } else {
                holds::state(state)
            }
        });
    }

    /// Records that the source differs from its oplog from now on.
    pub fn expect_divergence(&self) {
        self.inner.borrow_mut().has_diverged = true;
    }

    /// Records that a copy was set back, or that this world is a clone.
    pub fn expect_two_histories(&self) {
        self.inner.borrow_mut().has_two_histories = true;
    }

    /// Records that the store was set back, with the oplog that it had acknowledged since.
    pub fn store_was_set_back(&self) {
        self.expect_two_histories();
        let mut inner = self.inner.borrow_mut();
        (inner.acknowledged, inner.applied) = Default::default();
    }

    /// Records that all daemons were set back, with all that they had committed since.
    pub fn daemons_were_set_back(&self) {
        self.expect_two_histories();
        self.promised.forget();
        let mut inner = self.inner.borrow_mut();
        inner.catalog.forget_states();
        inner.applied = Default::default();
    }

    /// Records that backups may expire by a clock that has jumped.
    pub fn clock_was_accepted(&self) {
        self.inner.borrow_mut().catalog.is_clock_accepted = true;
    }

    /// Judges what daemons with feature level 1 receive.
    pub fn readable(&self) -> level::Readable {
        self.readable.clone()
    }

    /// Judges the queue of a Raft member.
    pub fn figures(&self, figures: RaftFigures) {
        self.judge(|_, _| limits::figures(figures));
    }

    /// Judges the metrics of a daemon whose heads have a memory budget of so many bytes.
    pub fn metrics(&self, metrics: &str, budget: usize) {
        self.judge(|inner, _| inner.slices.memory(metrics, budget));
    }

    /// Whether a replica set has an ended incarnation.
    pub fn had_new_initial_sync(&self, set: &ReplicaSetId) -> bool {
        self.inner.borrow().catalog.had_new_initial_sync(set)
    }

    /// Whether the whole oplog of an incarnation has expired.
    pub fn is_expired(&self, set: &ReplicaSetId, incarnation: Incarnation) -> bool {
        self.inner.borrow().catalog.is_expired(set, incarnation)
    }

    /// Judges a timeline that a user sees.
    pub fn offered(&self, timeline: &Timeline) {
        if self.sets.len() > 1 {
            self.judge(|_, _| checkpoint::offered(timeline, self.sets.len()));
        }
    }

    /// Records that a user asked to delete this snapshot, or its deployment.
    pub fn may_vanish(&self, snapshot: &headwater_model::SnapshotId) {
        self.inner.borrow_mut().catalog.may_vanish(snapshot.clone());
    }

    /// How far the oplog of a replica set was acknowledged.
    pub fn acknowledged_tip(&self, set: &ReplicaSetId) -> Option<Optime> {
        self.inner.borrow().acknowledged.tip(set)
    }

    /// Checks that every acknowledged slice is within the stored oplog of its incarnation.
    pub fn acknowledged_within(&self, set: &ReplicaSetId, stored: &[chain::Stored]) -> Result<(), Violation> {
        let inner = self.inner.borrow();
        Ok(inner.acknowledged.within(set, stored, &inner.catalog.oplog_starts)?)
    }
}
