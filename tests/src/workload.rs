//! A random workload from a seed: several concurrent writers, with every kind of operation that an oplog can contain.
//!
//! The seed decides the operations, but the server decides their order, so two runs do not give the same data. Many
//! operations fail by design (a drop of nothing, a duplicate key, a write conflict). Failures are counted by their code.
//! But the first writer begins with one success of every kind, and a kind that never succeeds fails the test.

mod crud;
mod ddl;
mod documents;
mod kinds;
mod series;
mod transactions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use bson::doc;
use mongodb::error::ErrorKind;
use mongodb::{Client, Database};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::replica_set::ReplicaSet;
use documents::{COLLECTIONS, DATABASES};
pub use kinds::Kind;

/// How often the opening round tries a kind. The least likely one succeeds about once in twenty attempts.
const OPENING_ATTEMPTS: usize = 500;

/// The options of a workload.
#[derive(Clone, Debug)]
pub struct WorkloadSpec {
    /// The seed for all operations.
    pub seed: u64,
    /// Concurrent writers; only the first does DDL.
    pub writers: usize,
    /// Operations per second of all writers together; `None` for as many as the server can handle.
    pub rate: Option<u32>,
    /// Whether collections, indexes, views and databases are created, changed and dropped.
    pub ddl: bool,
    /// Whether there are transactions…
    pub transactions: bool,
    /// …and among them prepared ones.
    pub prepared: bool,
}

impl WorkloadSpec {
    /// Four writers at full speed, with every kind of operation.
    pub fn seeded(seed: u64) -> Self {
        WorkloadSpec {
            seed,
            writers: 4,
            rate: None,
            ddl: true,
            transactions: true,
            prepared: true,
        }
    }

    /// Limits the number of operations per second.
    pub fn rate(mut self, per_second: u32) -> Self {
        self.rate = Some(per_second);
        self
    }

    /// Turns DDL off, so that collections and indexes stay as they are.
    pub fn without_ddl(mut self) -> Self {
        self.ddl = false;
        self
    }
}

/// Counts of all operations so far.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Operations that succeeded, by kind.
    pub done: BTreeMap<Kind, u64>,
    /// Operations that failed, by code.
    pub failed: BTreeMap<String, u64>,
}

impl Report {
    /// Number of successful operations.
    pub fn total(&self) -> u64 {
        self.done.values().sum()
    }
}

/// A running workload. Dropping it stops it at the next operation.
#[derive(Debug)]
pub struct Workload {
    shared: Arc<Shared>,
    writers: JoinSet<Result<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    stop: AtomicBool,
    report: Mutex<Report>,
}

impl Shared {
    fn count(&self, kind: Kind, outcome: &Result<()>) {
        let mut report = self.report.lock();
        match outcome {
            Ok(()) => *report.done.entry(kind).or_default() += 1,
            Err(error) => *report.failed.entry(code_of(error)).or_default() += 1,
        }
    }
}

impl Workload {
    /// Inserts the first documents and starts the writers.
    pub async fn start(source: &ReplicaSet, spec: WorkloadSpec) -> Result<Workload> {
        Workload::start_at(&source.uri(), spec).await
    }

    /// Starts a workload on any replica set.
    pub async fn start_at(uri: &str, spec: WorkloadSpec) -> Result<Workload> {
        let client = Client::with_uri_str(uri).await?;
        let server = ServerVersion::of(&client).await?;
        let mut rng = SmallRng::seed_from_u64(spec.seed);
        crud::fill(&client, &mut rng)
            .await
            .context("cannot write the first documents")?;
        let shared = Arc::new(Shared::default());
        let mut writers = JoinSet::new();
        let pause = spec
            .rate
            .map(|rate| Duration::from_secs(1) * spec.writers as u32 / rate.max(1));
        for number in 0..spec.writers {
            // Each writer has its own connections, so that none waits for another's.
            let writer = Writer {
                client: Client::with_uri_str(uri).await?,
                rng: SmallRng::seed_from_u64(rng.random()),
                spec: spec.clone(),
                server,
                is_first: number == 0,
                pause,
            };
            writers.spawn(writer.run(shared.clone()));
        }
        Ok(Workload { shared, writers })
    }

    /// The counts so far.
    pub fn report(&self) -> Report {
        self.shared.report.lock().clone()
    }

    /// Waits until so many operations have succeeded. It fails if the workload stalls, not if the machine is slow.
    pub async fn reach(&self, operations: u64) -> Result<()> {
        /// So many operations take seconds on the slowest machine.
        const STEP: u64 = 500;
        while self.report().total() < operations {
            let next = operations.min(self.report().total() + STEP);
            crate::until(&format!("{next} operations of the workload"), || async {
                Ok((self.report().total() >= next).then_some(()))
            })
            .await?;
        }
        Ok(())
    }

    /// Lets every writer finish its operation. Afterwards no transaction is open and nothing is written. Fails if a
    /// kind of operation never succeeded.
    pub async fn stop(mut self) -> Result<Report> {
        self.shared.stop.store(true, Ordering::Relaxed);
        while let Some(writer) = self.writers.join_next().await {
            writer.context("a writer of the workload panicked")??;
        }
        Ok(self.report())
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

/// The version of the server, which decides what operations it supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ServerVersion(u32, u32);

impl ServerVersion {
    async fn of(client: &Client) -> Result<Self> {
        let reply = client.database("admin").run_command(doc! { "buildInfo": 1 }).await?;
        let mut parts = reply
            .get_str("version")?
            .split('.')
            .map(|part| part.parse().unwrap_or(0));
        Ok(ServerVersion(parts.next().unwrap_or(0), parts.next().unwrap_or(0)))
    }
}

struct Writer {
    client: Client,
    rng: SmallRng,
    spec: WorkloadSpec,
    server: ServerVersion,
    /// Only the first writer uses capped collections: with several, the order on the primary may differ from that in its
    /// oplog.
    is_first: bool,
    pause: Option<Duration>,
}

impl Writer {
    async fn run(mut self, shared: Arc<Shared>) -> Result<()> {
        if self.is_first {
            for (kind, _) in self.kinds() {
                self.until_it_succeeds(kind, &shared).await?;
            }
        }
        let mut next = Instant::now();
        while !shared.stop.load(Ordering::Relaxed) {
            if let Some(pause) = self.pause {
                next += pause;
                sleep_until(next).await;
            }
            let kind = self.draw();
            // The outcome is counted.
            let _ = self.step(kind, &shared).await;
        }
        Ok(())
    }

    async fn until_it_succeeds(&mut self, kind: Kind, shared: &Shared) -> Result<()> {
        for _ in 1..OPENING_ATTEMPTS {
            if self.step(kind, shared).await.is_ok() {
                return Ok(());
            }
        }
        let last = self.step(kind, shared).await;
        last.with_context(|| format!("{kind:?} failed {OPENING_ATTEMPTS} times in the workload"))
    }

    async fn step(&mut self, kind: Kind, shared: &Shared) -> Result<()> {
        let outcome = self.perform(kind).await;
        if outcome
            .as_ref()
            .is_err_and(|error| code_of(error).starts_with("connection"))
        {
            // There is no primary for the moment. Without a pause, thousands of failures would be counted.
            sleep(Duration::from_millis(100)).await;
        }
        shared.count(kind, &outcome);
        outcome
    }

    fn database(&mut self) -> Database {
        let name = DATABASES.choose(&mut self.rng).copied().unwrap_or(DATABASES[0]);
        self.client.database(name)
    }

    fn collection_name(&mut self) -> &'static str {
        COLLECTIONS.choose(&mut self.rng).copied().unwrap_or(COLLECTIONS[0])
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.rng.random_bool(probability)
    }
}

/// The name of an error: the server's, if it has one.
fn code_of(error: &anyhow::Error) -> String {
    let Some(error) = error.downcast_ref::<mongodb::error::Error>() else {
        return "other".to_owned();
    };
    match error.kind.as_ref() {
        ErrorKind::Command(command) => command.code_name.clone(),
        ErrorKind::Write(failure) => match failure {
            mongodb::error::WriteFailure::WriteError(write) => format!("write {}", write.code),
            _ => "write concern".to_owned(),
        },
        ErrorKind::InsertMany(_) => "insert".to_owned(),
        ErrorKind::Io(_) | ErrorKind::ServerSelection { .. } | ErrorKind::ConnectionPoolCleared { .. } => {
            "connection".to_owned()
        }
        _ => "other".to_owned(),
    }
}
