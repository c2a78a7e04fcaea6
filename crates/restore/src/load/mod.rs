//! Restores into a running MongoDB.
//!
//! Order, and what breaks if it is changed:
//! 1. The target is checked and all names are claimed before anything is written, so that a refusal leaves no trace.
//! 2. All collections are created and the cursor is saved before any document is written. So a resumed load knows which
//!    collections are its own, and refuses those that another client created meanwhile instead of dropping them.
//! 3. Documents are written into collections without secondary indexes, several collections and batches at once. Capped
//!    collections take one batch after the other, because their order is part of the data.
//! 4. Each collection is counted before its indexes are built and its expiry is switched on: a TTL index or `expireAfterSeconds`
//!    makes the server delete old documents within a minute, as it would have at the source.
//! 5. Indexes, views and expiry follow in this order; users and roles come last, so that no application works on half a database.
//!
//! Every write waits for a majority of the target's members, but for a minute at most: then the load ends as if the target could
//! not be reached. The [`Cursor`] records how far each collection is, and a load that gets its cursor back continues there.
//! Batches that may have arrived before are sent again; a document that exists already is then one of ours. The user of the
//! connection string needs the roles `restore` and `readWriteAnyDatabase`.

mod accounts;
mod address;
pub(crate) mod batch;
mod create;
mod create_items;
mod cursor;
pub(crate) mod data_collection;
pub(crate) mod documents;
mod fault;
pub(crate) mod features;
mod finish;
mod preflight;
pub(crate) mod prepare;
mod progress;
mod rights;
pub(crate) mod target;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use headwater_model::Namespace;
use tokio::sync::Semaphore;

use crate::naming::{Chosen, Item, Kind};
use crate::source::Source;

pub use address::stray_database;
pub use cursor::{Cursor, Stage};
pub use fault::LoadFault;
pub use preflight::{PredictedFault, predict_faults};
pub use target::{OnBlocked, Target};

use create::CreatePlan;
pub(crate) use create::{never_expiring, widened};
use features::Features;
use progress::ProgressStore;

/// How a load is carried out.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Insert commands that run at once.
    pub writers: usize,
    /// Collections that are loaded at once.
    pub collections: usize,
    /// Whether collections that exist at the target are dropped. Otherwise they make the load refuse.
    pub drop: bool,
    /// Whether the target may be older than the source. It cannot take time series then, and options that it does not
    /// know are replaced.
    pub allow_older_target: bool,
    /// `buildInfo.version` of the backup's source.
    pub source_version: String,
    /// Whether collections keep their UUIDs. All shards of a cluster must have the same ones.
    pub keep_uuids: bool,
    /// Whether definitions that the target refuses are left out and reported. Otherwise a refusal ends the load.
    pub leaves_out: bool,
    /// `host:port` of the source's members. A target among them is refused; empty to allow it.
    pub source_hosts: Vec<String>,
}

impl Settings {
    /// Four writers, four collections, nothing dropped.
    pub fn new(source_version: &str) -> Self {
        let source_version = source_version.to_owned();
        Settings {
            writers: 4,
            collections: 4,
            drop: false,
            allow_older_target: false,
            keep_uuids: false,
            leaves_out: true,
            source_version,
            source_hosts: Vec::new(),
        }
    }
}

/// The step that a load is at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The target is checked.
    Preparing,
    /// Documents are written and counted.
    Documents,
    /// Indexes are built, views and users are created.
    Indexes,
    /// The target is compared with the plan.
    Verifying,
}

impl Step {
    /// The name that users see.
    pub fn text(self) -> &'static str {
        match self {
            Step::Preparing => "preparing",
            Step::Documents => "documents",
            Step::Indexes => "indexes",
            Step::Verifying => "verifying",
        }
    }
}

/// Receives the progress of a load.
#[async_trait]
pub trait Observer: Send + Sync {
    /// Saves the cursor. Called between the steps of a load, and every few seconds during them; `Err` ends the load.
    async fn persist(&self, cursor: &Cursor) -> Result<(), String>;

    /// Documents and bytes of BSON at the target so far. Called after every batch.
    fn progress(&self, step: Step, documents: u64, bytes: u64);
}

/// The result of a complete load.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Loaded {
    /// Everything that was restored.
    pub collections: Vec<LoadedCollection>,
    /// Differences from the source, for people.
    pub remarks: Vec<String>,
    /// What the target refused, each with the reason. Everything else was restored.
    pub left_out: Vec<String>,
}

/// One restored and verified collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedCollection {
    /// Its name in the backup.
    pub from: Namespace,
    /// Its name at the target.
    pub to: Namespace,
    /// Number of documents, as counted at the target.
    pub documents: u64,
    /// Size in bytes of BSON.
    pub bytes: u64,
    /// Number of secondary indexes.
    pub indexes: u64,
}

/// Restores `chosen` of `source` into `target`. `cursor` is empty, or the last one that an earlier attempt with exactly the same
/// plan saved.
pub async fn load(
    source: &dyn Source,
    chosen: &Chosen,
    target: &Target,
    settings: &Settings,
    cursor: Cursor,
    observer: &dyn Observer,
) -> Result<Loaded, LoadFault> {
    let resumed = cursor != Cursor::default();
    let ledger = ProgressStore::new(cursor, observer);
    ledger.step(Step::Preparing);
    let about = prepare::examine(source, chosen, target, settings).await?;
    let features = Features::of(&about);
    let items = chosen.items.iter();
    let load = Load {
        source,
        target,
        settings,
        features,
        writers: Semaphore::new(settings.writers.max(1)),
        resumed,
        ledger,
        items: items.map(|item| (item, create::making(item, features))).collect(),
    };
    load.claim_names().await?;
    load.ledger.step(Step::Documents);
    load.each(|item, making| load.begin(item, making)).await?;
    load.ledger.persist().await?;
    load.each(|item, making| load.documents(item, making)).await?;
    // From here on documents may expire. Save the cursor, so that a resumed load neither counts nor writes any of them again.
    load.ledger.persist().await?;
    load.ledger.step(Step::Indexes);
    load.each(|item, making| load.indexes(item, making, about.in_a_set))
        .await?;
    load.views().await?;
    load.last_settings().await?;
    load.settings().await?;
    let mut remarks = chosen.remarks.clone();
    load.accounts(&mut remarks).await?;
    load.ledger.step(Step::Verifying);
    load.each(|item, making| load.verify(item, making)).await?;
    load.finish(remarks).await
}

struct Load<'a> {
    source: &'a dyn Source,
    target: &'a Target,
    settings: &'a Settings,
    features: Features,
    writers: Semaphore,
    /// Whether an earlier attempt may have written something.
    resumed: bool,
    ledger: ProgressStore<'a>,
    items: Vec<(&'a Item, CreatePlan)>,
}

impl Load<'_> {
    /// Runs `act` for every collection with documents of its own, several at once.
    async fn each<'s, F>(&'s self, act: impl Fn(&'s Item, &'s CreatePlan) -> F) -> Result<(), LoadFault>
    where
        F: Future<Output = Result<(), LoadFault>>,
    {
        let mut waiting = self.items.iter().filter(|(item, _)| is_own(item));
        let mut under_way = FuturesUnordered::new();
        let mut outcome = Ok(());
        loop {
            // After a failure no new collection is started, but those in progress are finished.
            while outcome.is_ok()
                && under_way.len() < self.settings.collections.max(1)
                && let Some((item, making)) = waiting.next()
            {
                under_way.push(act(item, making));
            }
            match under_way.next().await {
                Some(result) => outcome = outcome.and(result),
                None => return outcome,
            }
        }
    }

    /// The fault for a refused definition. It only counts as one that can be left out if this load can report omissions at the
    /// end.
    fn definition_fault(&self, what: &str, error: &mongodb::error::Error) -> LoadFault {
        match self.settings.leaves_out {
            true => self.target.definition_fault(what, error),
            false => self.target.fault(what, error),
        }
    }

    async fn finish(self, mut remarks: Vec<String>) -> Result<Loaded, LoadFault> {
        let mut collections = Vec::new();
        for (item, making) in &self.items {
            remarks.extend(making.remarks.iter().cloned());
            if self.ledger.is_left_out(&item.to.to_string()) {
                continue;
            }
            let (documents, bytes) = self.ledger.stage(&item.to).map_or((0, 0), |s| s.amount());
            if is_own(item) {
                self.ledger.advance(&item.to, Stage::Done { documents, bytes }).await?;
            }
            let (from, to) = (item.from.clone(), item.to.clone());
            collections.push(LoadedCollection {
                from,
                to,
                documents,
                bytes,
                indexes: making.indexes.len() as u64,
            });
        }
        self.ledger.persist().await?;
        remarks.extend(self.ledger.remarks());
        Ok(Loaded {
            collections,
            remarks,
            left_out: self.ledger.left_out(),
        })
    }
}

/// Whether the item becomes a collection of its own, with documents.
fn is_own(item: &Item) -> bool {
    matches!(item.kind, Kind::Collection | Kind::TimeSeries)
}
