//! The members of a replica set: how much of the oplog each has, which one is primary, and what a majority has.

use std::sync::Arc;
use std::time::Duration;

use bson::doc;
use headwater_model::{CollectionUuid, Optime, Ts};
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
use tokio::time::Instant;

use super::oplog::{Count, Effect, Oplog};
use crate::{time, trace};

/// What a replica set consists of.
#[derive(Clone, Debug)]
pub struct MongoDraw {
    /// Members, 1 to 5.
    pub members: usize,
    /// `buildInfo.version`.
    pub version: &'static str,
    /// The maximum duration of a command, in milliseconds.
    pub latency_ms: u64,
    /// The usual maximum lag of a secondary, in milliseconds.
    pub lag_ms: u64,
    /// Number of documents in a batch of a cursor.
    pub batch: usize,
    /// Scans may miss documents that are changed while they run.
    pub scan_misses: bool,
    /// Seconds by which its clocks are fast.
    pub skew_s: u32,
}

/// The role of a replica set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A deployment of its own.
    Plain,
    /// The config servers of a sharded cluster.
    ConfigServers,
    /// A shard, which has the name of its replica set.
    Shard,
}

/// One server.
#[derive(Clone, Debug)]
pub struct Member {
    /// `host:port`.
    pub address: String,
    /// How much of the oplog it has.
    pub applied: Count,
    /// How much of it this member knows to be majority-committed, which may be less than the truth.
    pub known: Count,
    /// When it answers again, if it is down or unreachable.
    pub down_until: Option<Instant>,
    /// When it replicates again, if that has stopped.
    pub stuck_until: Option<Instant>,
    /// Changes with each restart, which closes the cursors.
    pub boot: u64,
}

/// A replica set of the source.
pub struct Mongo {
    /// Its description.
    pub draw: MongoDraw,
    /// Its name.
    pub name: String,
    /// What it is.
    pub role: Role,
    /// The greatest cluster time that it has received from others.
    pub clock: Ts,
    /// The oplog of the primary, with the state after each entry.
    pub oplog: Oplog,
    /// The collections that a filter has left out of its backup, each from one second up to another.
    pub excluded: Vec<(String, u32, u32)>,
    /// The members.
    pub members: Vec<Member>,
    /// Which of them is primary.
    pub primary: usize,
    /// The election term.
    pub term: i64,
    /// How much of the oplog a majority has.
    pub committed: Count,
    /// The length of the oplog when all collections were last listed. The oplog of an initial sync begins earlier.
    pub listed: Count,
    rng: SmallRng,
    last_write: Option<Instant>,
    /// The next number for the name of a new collection.
    pub next_name: u32,
}

/// A replica set that several tasks share.
pub type Shared = Arc<Mutex<Mongo>>;

/// Locks the replica set.
pub fn lock(mongo: &Shared) -> MutexGuard<'_, Mongo> {
    mongo.lock()
}

/// An idle primary writes a no-op entry at this interval.
const NOOP_EVERY: Duration = Duration::from_secs(10);

impl Mongo {
    /// A replica set that was just initiated.
    pub fn new(seed: u64, name: &str, role: Role, draw: MongoDraw) -> Mongo {
        let prefix = if role == Role::Plain {
            String::new()
        } else {
            format!("{name}-")
        };
        let members = (0..draw.members).map(|at| Member {
            address: format!("{prefix}m{at}:27017"),
            applied: 0,
            known: 0,
            down_until: None,
            stuck_until: None,
            boot: 0,
        });
        let mut mongo = Mongo {
            members: members.collect(),
            draw,
            name: name.to_owned(),
            role,
            clock: Ts::ZERO,
            oplog: Oplog::default(),
            excluded: Vec::new(),
            primary: 0,
            term: 1,
            committed: 0,
            listed: 0,
            rng: SmallRng::seed_from_u64(seed),
            last_write: None,
            next_name: 0,
        };
        mongo.noop("initiating set");
        mongo.noop("new primary");
        mongo.level();
        mongo
    }

    /// Lets every member replicate everything at once.
    pub fn level(&mut self) {
        let newest = self.oplog.count();
        for member in &mut self.members {
            member.applied = newest;
        }
        self.settle();
    }

    /// Whether update entries carry diffs.
    pub fn writes_diffs(&self) -> bool {
        !self.draw.version.starts_with("4.")
    }

    /// Whether inserts carry `o2`.
    pub fn writes_insert_keys(&self) -> bool {
        !self.draw.version.starts_with("4.") && !self.draw.version.starts_with("5.")
    }

    /// The UUID for a new collection.
    pub fn new_uuid(&mut self) -> CollectionUuid {
        let mut bytes = [0; 16];
        self.rng.fill_bytes(&mut bytes);
        CollectionUuid(bytes)
    }

    /// The primary writes an entry.
    pub fn write(&mut self, fields: bson::Document, effects: Vec<Effect>) -> Count {
        let seconds = u32::try_from(time::served_ms() / 1000).unwrap_or(u32::MAX);
        let seconds = seconds.saturating_add(self.draw.skew_s);
        let count = self.oplog.push(seconds, self.clock, self.term, fields, effects);
        self.members[self.primary].applied = count;
        self.last_write = Some(Instant::now());
        self.settle();
        count
    }

    fn noop(&mut self, message: &str) {
        self.write(doc! { "op": "n", "ns": "", "o": { "msg": message } }, Vec::new());
    }

    /// The newest cluster time that it knows.
    pub fn now(&self) -> Ts {
        self.clock.max(self.oplog.position(self.oplog.count()).ts)
    }

    /// Receives a cluster time: all later writes come after it.
    pub fn learn(&mut self, time: Ts) {
        self.clock = self.clock.max(time);
    }

    /// Whether a majority has an entry; `None` if the entry was rolled back.
    pub fn is_durable(&self, (count, position): (Count, Optime)) -> Option<bool> {
        (self.oplog.position(count) == position).then_some(self.committed >= count)
    }

    /// Whether a member answers.
    pub fn is_up(&self, member: usize) -> bool {
        self.members[member]
            .down_until
            .is_none_or(|until| Instant::now() >= until)
    }

    /// Whether the primary accepts writes.
    pub fn is_writable(&self) -> bool {
        self.is_up(self.primary)
    }

    /// Recomputes what a majority has.
    fn settle(&mut self) {
        let mut applied: Vec<Count> = self.members.iter().map(|member| member.applied).collect();
        applied.sort_unstable();
        self.committed = self.committed.max(applied[(applied.len() - 1) / 2]);
        if self.members.len() == 1 {
            self.members[0].known = self.committed;
        }
    }

    /// One step: secondaries replicate and learn what is committed; an idle primary writes a no-op entry.
    pub fn tick(&mut self) {
        let now = Instant::now();
        let newest = self.oplog.count();
        for at in 0..self.members.len() {
            let stuck = self.members[at].stuck_until.is_some_and(|until| now < until);
            if !self.is_up(at) || stuck || !self.is_up(self.primary) {
                continue;
            }
            let most = self.draw.lag_ms.max(1);
            let behind = newest - self.members[at].applied.min(newest);
            let copies = behind.min(1 + self.rng.random_range(0..=(behind * 100 / most as usize).max(3)));
            let member = &mut self.members[at];
            member.applied += copies;
            member.known = member.known.max(self.committed.min(member.applied));
        }
        self.settle();
        if self.is_writable() && self.last_write.is_none_or(|last| last.elapsed() >= NOOP_EVERY) {
            self.noop("periodic noop");
        }
    }

    /// Elects another primary. Entries that it does not have are rolled back everywhere.
    pub fn elect(&mut self) {
        let candidates: Vec<usize> = (0..self.members.len())
            .filter(|at| self.is_up(*at) && self.members[*at].applied >= self.committed)
            .collect();
        if candidates.is_empty() {
            return;
        }
        self.primary = candidates[self.rng.random_range(0..candidates.len())];
        self.term += 1;
        let kept = self.members[self.primary].applied;
        if kept < self.oplog.count() {
            trace::mark("source: rollback");
        }
        trace::mark("source: election");
        trace::line(&format!(
            "source: {} leads term {}, {} entries are taken back",
            self.members[self.primary].address,
            self.term,
            self.oplog.count() - kept
        ));
        self.oplog.roll_back(kept);
        for member in &mut self.members {
            if member.applied > kept {
                member.applied = kept;
                member.boot += 1;
            }
        }
        self.noop("new primary");
        self.abort_open();
    }

    /// A new primary aborts the transactions that the old one had not prepared yet.
    fn abort_open(&mut self) {
        let now = self.oplog.count();
        let open: Vec<usize> = (0..self.oplog.transactions.len())
            .filter(|at| {
                let transaction = &self.oplog.transactions[*at];
                transaction.decided.is_none() && !transaction.prepared && transaction.first.0 <= now
            })
            .collect();
        for at in open {
            trace::mark("source: transaction aborted by an election");
            self.decide(at, None);
        }
    }

    /// Writes the end of an open transaction: a commit at a cluster time, or an abort.
    pub fn decide(&mut self, at: usize, commit: Option<Ts>) -> Count {
        let transaction = self.oplog.transactions[at].clone();
        let (session, number) = transaction.session.clone();
        let o = match commit {
            Some(time) => doc! { "commitTransaction": 1, "commitTimestamp": bson::Timestamp::from(time) },
            None => doc! { "abortTransaction": 1 },
        };
        let fields = doc! {
            "op": "c", "ns": "admin.$cmd", "o": o, "lsid": session, "txnNumber": number,
            "prevOpTime": { "ts": bson::Timestamp::from(transaction.last.1.ts), "t": transaction.last.1.term },
        };
        let effects = if commit.is_some() {
            transaction.effects
        } else {
            Vec::new()
        };
        let count = self.write(fields, effects);
        let transaction = &mut self.oplog.transactions[at];
        (transaction.decided, transaction.commit) = (Some(count), commit);
        count
    }

    /// Ends a transaction in which no other replica set takes part.
    pub fn decide_alone(&mut self, at: usize, commit: bool) {
        let prepared = self.oplog.transactions[at].last.1.ts;
        self.decide(at, commit.then_some(prepared));
    }

    /// Restarts a member: it is down for a while, and then knows less of what is committed than before.
    pub fn restart(&mut self, at: usize, span: Duration) {
        trace::mark("source: member restarted");
        trace::line(&format!(
            "source: {} is away for {} ms",
            self.members[at].address,
            span.as_millis()
        ));
        let forgets = self.rng.random_range(0..20);
        let member = &mut self.members[at];
        member.down_until = Some(Instant::now() + span);
        member.known = member.known.saturating_sub(forgets).max(2.min(member.known));
        member.boot += 1;
    }

    /// Stops replication to a member for a while.
    pub fn stick(&mut self, at: usize, span: Duration) {
        trace::mark("source: member lags");
        self.members[at].stuck_until = Some(Instant::now() + span);
    }

    /// Truncates the oldest part of the oplog.
    pub fn truncate(&mut self, keep: Count) {
        let upto = self.committed.saturating_sub(keep);
        if upto > self.oplog.truncated {
            trace::mark("source: oplog truncated");
            self.oplog.truncated = upto;
        }
    }

    /// Ends all faults of members.
    pub fn heal(&mut self) {
        for member in &mut self.members {
            (member.down_until, member.stuck_until) = (None, None);
        }
    }
}
