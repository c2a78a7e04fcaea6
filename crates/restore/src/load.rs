//! Restores into a running MongoDB.
//!
//! Order, and what breaks if it is changed:
//! 1. The target is checked and all names are claimed before anything is written, so that a refusal leaves no trace.
//! 2. All collections of a round (see `schedule`) are created and the cursor is saved before any document is written. So a resumed
//!    load knows which collections are its own, and refuses those that another client created meanwhile instead of dropping them.
//! 3. Documents are written into collections without secondary indexes, several collections and batches at once. Capped
//!    collections take one batch after the other, because their order is part of the data.
//! 4. Each collection is counted, or read back, before its indexes are built and its expiry is switched on: a TTL index or
//!    `expireAfterSeconds` makes the server delete old documents within a minute, as it would have at the source.
//! 5. Its definitions are verified, and only then it replaces the collection that the target has.
//!    Its search indexes follow at once.
//! 6. Views follow; settings, users and roles come last, so that no application works on half a database.
//!
//! A fault of one collection costs only that one: the others are completed, and the error lists the state of each.
//!
//! Every write waits for a majority of the target's members, but for a minute at most: then the load ends as if the target could
//! not be reached. The [`Cursor`] records how far each collection is, and a load that gets its cursor back continues there.
//! Batches that may have arrived before are sent again; a document that exists already is then one of ours.

mod accounts;
mod address;
mod advice;
pub mod batch;
mod compare;
pub mod create;
mod create_items;
mod cursor;
pub mod data_collection;
pub(crate) mod documents;
mod error;
pub mod features;
mod finish;
mod guard;
mod outcomes;
mod pending_indexes;
mod preflight;
pub(crate) mod prepare;
mod progress;
mod replace;
mod rights;
mod schedule;
mod search_indexes;
mod server;
pub(crate) mod server_settings;
pub mod target;
mod transaction;
mod transport;
pub(crate) mod withheld;

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use headwater_model::Namespace;
use headwater_point::naming::{Chosen, Item, Kind};
use headwater_point::source::Source;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::reconcile::{Written, reconcile};

pub use address::stray_database;
pub use create_items::NO_COLLECTION;
pub use cursor::{Cursor, Stage};
pub use error::LoadError;
pub use guard::{Guard, takes_transactions};
pub use pending_indexes::build_indexes;
pub use preflight::{PredictedError, predict_errors};
pub use prepare::source_fcv;
pub use search_indexes::create_search_index;
pub use server::Server;
pub use target::{OnBlocked, Target};
pub use transaction::{Transaction, start_transaction};

use create::CreatePlan;
pub(crate) use create::{compatible, index_of, never_expiring, widened};
use features::Features;
use outcomes::Outcomes;
use prepare::{Survey, databases, free_bytes, names_in, needs_a_name};
use progress::ProgressStore;
use schedule::{Round, Schedule, schedule};
use search_indexes::{Endangered, SearchIndexes};

/// A server keeps the files of a dropped collection for snapshot reads, five minutes by default, and until its next checkpoint.
const FILES_GO_WITHIN: Duration = Duration::from_secs(6 * 60);
/// Pause between two looks at the free space.
const SPACE_EVERY: Duration = Duration::from_secs(5);

/// How a load is carried out.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Insert commands that run at once.
    pub writers: usize,
    /// Collections that are loaded at once.
    pub collections: usize,
    /// Whether collections that exist at the target are replaced. Otherwise they make the load refuse.
    pub drop: bool,
    /// Whether a replacement may be built under a temporary name. A daemon before feature level 3 could not resume that.
    pub sets_aside: bool,
    /// Whether the target may be older than the source. It cannot take time series then, and options that it does not
    /// know are replaced.
    pub allow_older_target: bool,
    /// `buildInfo.version` of the backup's source.
    pub source_version: String,
    /// Whether collections keep their UUIDs. All shards of a cluster must have the same ones.
    pub keep_uuids: bool,
    /// Whether definitions that the target refuses are left out and reported. Otherwise a refusal ends the load.
    pub leaves_out: bool,
    /// Whether every document is read back. Otherwise they are counted. The cursor gets the findings.
    pub reads_back: bool,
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
            sets_aside: true,
            allow_older_target: false,
            keep_uuids: false,
            leaves_out: true,
            reads_back: false,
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
    /// What could not be restored, each as `what: why`. Everything else was restored.
    pub left_out: Vec<String>,
    /// What the target has of the plan.
    pub written: Written,
}

/// One restored and verified collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedCollection {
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
pub fn load<'a>(
    source: &'a dyn Source,
    chosen: &'a Chosen,
    target: &'a Target,
    settings: &'a Settings,
    cursor: Cursor,
    observer: &'a dyn Observer,
) -> BoxFuture<'a, Result<Loaded, LoadError>> {
    Box::pin(load_unboxed(source, chosen, target, settings, cursor, observer))
}

async fn load_unboxed(
    source: &dyn Source,
    chosen: &Chosen,
    target: &Target,
    settings: &Settings,
    mut cursor: Cursor,
    observer: &dyn Observer,
) -> Result<Loaded, LoadError> {
    let resumed = cursor != Cursor::default();
    let (documents, bytes) = cursor.amount();
    observer.progress(Step::Preparing, documents, bytes);
    let survey = Survey::of(source, chosen, target, settings, &cursor).await?;
    let Schedule {
        items, rounds, groups, ..
    } = schedule(chosen, &survey, settings, &cursor);
    let mut remarks = Vec::from_iter(chosen.remarks.iter().cloned().chain(survey.staying(chosen)));
    if !resumed {
        let own = Endangered::at(target, &survey, chosen, settings).await?;
        remarks.extend(own.doubt().map(|doubt| format!("it is not known {doubt}")));
        cursor.search_indexes = own.indexes;
    }
    let (wanted, of_search) = search_indexes::wanted(&cursor.search_indexes, chosen);
    remarks.extend(of_search);
    let (mut search, outcomes) = (SearchIndexes::new(wanted), Outcomes::default());
    for (item, making) in items.iter().filter(|(item, _)| needs_a_name(item)) {
        if !survey.has(item) {
            outcomes.record_absence(&item.to);
        }
        cursor.claim(&item.to, making.name != item.to);
        for (what, why) in &making.left_out {
            cursor.leave_out(what.clone(), why.clone());
        }
    }
    let load = Load {
        source,
        target,
        settings,
        features: survey.features,
        survey: &survey,
        writers: Semaphore::new(settings.writers.max(1)),
        resumed,
        ledger: ProgressStore::new(cursor, observer),
        outcomes,
        items,
    };
    load.ledger.persist().await?;
    load.collections(&rounds, &groups, &mut search).await?;
    let views = load
        .items
        .iter()
        .enumerate()
        .filter(|(_, (item, _))| matches!(item.kind, Kind::View(_)));
    // One at a time, since the server checks each view against all others.
    for (at, _) in views {
        load.each(&[at], Step::Indexes, |item, making| load.view(item, making))
            .await?;
    }
    load.search_indexes(&mut search, true).await?;
    if load.outcomes.first().is_none() {
        let done = async {
            load.server_settings().await?;
            load.accounts().await
        };
        load.isolate(None, Step::Indexes, done.await)?;
    }
    load.finish(chosen, search, remarks).await
}

struct Load<'a> {
    source: &'a dyn Source,
    target: &'a Target,
    settings: &'a Settings,
    features: Features,
    survey: &'a Survey,
    writers: Semaphore,
    /// Whether an earlier attempt may have written something.
    resumed: bool,
    ledger: ProgressStore<'a>,
    outcomes: Outcomes,
    items: Vec<(&'a Item, CreatePlan)>,
}

impl Load<'_> {
    async fn collections(
        &self,
        rounds: &[Round],
        groups: &BTreeMap<Namespace, Namespace>,
        search: &mut SearchIndexes,
    ) -> Result<(), LoadError> {
        for (number, round) in rounds.iter().enumerate() {
            match round {
                Round::Safe(round) => {
                    if number > 0 {
                        self.wait_for_space(round).await?;
                    }
                    self.round(round, groups).await?;
                }
                // The cause of a fault may hit the next collection too, which would then be lost as well.
                Round::DropFirst(_) if self.outcomes.first().is_some() => {}
                Round::DropFirst(group) => {
                    if self.rehearse_all(group).await? {
                        self.round(group, groups).await?;
                    }
                }
            }
            self.search_indexes(search, false).await?;
        }
        Ok(())
    }

    async fn round(&self, round: &[usize], groups: &BTreeMap<Namespace, Namespace>) -> Result<(), LoadError> {
        self.ledger.step(Step::Documents);
        self.each(round, Step::Documents, |item, making| self.begin(item, making))
            .await?;
        self.ledger.persist().await?;
        self.each(round, Step::Documents, |item, making| self.documents(item, making))
            .await?;
        // From here on documents may expire. Save the cursor, so that a resumed load neither counts nor writes any of them again.
        self.ledger.persist().await?;
        self.ledger.step(Step::Indexes);
        self.each(round, Step::Indexes, |item, making| self.indexes(item, making))
            .await?;
        self.each(round, Step::Indexes, |item, making| self.limits(item, making))
            .await?;
        self.ledger.step(Step::Verifying);
        self.each(round, Step::Verifying, |item, making| self.verify(item, making))
            .await?;
        if self.settings.drop {
            // A resumed load does not look at a collection that was renamed, so it must find what was left out of it.
            self.ledger.persist().await?;
        }
        let (mut grouped, single): (Vec<usize>, Vec<usize>) =
            round.iter().partition(|at| groups.contains_key(&self.items[**at].0.to));
        self.each(&single, Step::Indexes, |item, making| self.replace(item, making))
            .await?;
        // One at a time, so that a fault stops the rest of its group. The server is strictest with the encrypted collection.
        grouped.sort_by_key(|at| !self.items[*at].0.is_encrypted());
        for at in grouped {
            let own = groups.get(&self.items[at].0.to);
            let group: Vec<_> = groups
                .iter()
                .filter(|(_, first)| Some(*first) == own)
                .map(|(name, _)| name)
                .collect();
            self.each(&[at], Step::Indexes, |item, making| {
                self.replace_with(item, making, &group)
            })
            .await?;
        }
        Ok(())
    }

    /// Waits until the server has deleted the files of the collections that were replaced, if the next round needs that space.
    async fn wait_for_space(&self, round: &[usize]) -> Result<(), LoadError> {
        let items = || round.iter().map(|at| self.items[*at].0);
        let bytes: u64 = items()
            .filter_map(|item| item.data.as_ref())
            .map(|data| data.bytes)
            .sum();
        let (began, db) = (Instant::now(), items().next().map(|item| item.to.db.as_str()));
        while began.elapsed() < FILES_GO_WITHIN && free_bytes(self.target, db).await?.is_some_and(|free| free < bytes) {
            tokio::time::sleep(SPACE_EVERY).await;
        }
        Ok(())
    }

    /// Runs `act` for those of some items that are neither done nor failed, several at once.
    async fn each<'s, F>(
        &'s self,
        some: &[usize],
        step: Step,
        act: impl Fn(&'s Item, &'s CreatePlan) -> F,
    ) -> Result<(), LoadError>
    where
        F: Future<Output = Result<(), LoadError>>,
    {
        let mut waiting = some.iter();
        let mut under_way = FuturesUnordered::new();
        let mut outcome = Ok(());
        loop {
            // After a general failure no new collection is started, but those in progress are finished.
            while outcome.is_ok()
                && under_way.len() < self.settings.collections.max(1)
                && let Some(at) = waiting.next()
            {
                let (item, making) = &self.items[*at];
                let is_done = matches!(self.ledger.stage(&item.to), Some(Stage::Done { .. }));
                if !is_done && !self.outcomes.has_failed(&item.to) {
                    let acting = act(item, making);
                    under_way.push(async move { self.isolate(Some(&item.to), step, acting.await) });
                }
            }
            match under_way.next().await {
                Some(result) => outcome = outcome.and(result),
                None => return outcome,
            }
        }
    }

    /// Records the fault of one part, so that the load goes on without it. Returns only a general one.
    fn isolate(&self, name: Option<&Namespace>, step: Step, result: Result<(), LoadError>) -> Result<(), LoadError> {
        match result {
            Err(error @ LoadError::Differs { .. }) => {
                self.outcomes.record_error(name, Step::Verifying, error);
                Ok(())
            }
            Err(fault) if !fault.is_general() => {
                self.outcomes.record_error(name, step, fault);
                Ok(())
            }
            other => other,
        }
    }

    /// The fault for a refused definition. It only counts as one that can be left out if this load can report omissions at the
    /// end.
    fn definition_error(&self, what: &str, error: &mongodb::error::Error) -> LoadError {
        if self.settings.leaves_out {
            self.target.definition_error(what, error)
        } else {
            self.target.error(what, error)
        }
    }

    async fn finish(
        self,
        chosen: &Chosen,
        search: SearchIndexes,
        mut remarks: Vec<String>,
    ) -> Result<Loaded, LoadError> {
        self.ledger.persist().await?;
        if let Some((step, first)) = self.outcomes.first() {
            self.ledger.step(step);
            let named = self.items.iter().filter(|(item, _)| item.kind != Kind::AuthSchema);
            let states = self.outcomes.states(named.map(|(item, making)| {
                let stage = self
                    .ledger
                    .stage(&item.to)
                    .filter(|stage| making.name == item.to || matches!(stage, Stage::Done { .. }));
                (
                    &item.to,
                    stage.filter(|_| !self.ledger.is_left_out(&item.to.to_string())),
                )
            }));
            return Err(LoadError::Partial {
                first: Box::new(first),
                states,
            });
        }
        let (mut collections, mut written, mut left_out) = (Vec::new(), Written::default(), self.ledger.left_out());
        let names = names_in(self.target, &databases(chosen)).await?;
        for (item, making) in &self.items {
            remarks.extend(making.remarks.iter().cloned());
            if self.ledger.is_left_out(&item.to.to_string()) {
                continue;
            }
            // Its indexes or accounts were compared with the target's before it was done.
            let Some(Stage::Done { documents, bytes }) = self.ledger.stage(&item.to) else {
                continue;
            };
            if !needs_a_name(item) || item.is_view_on_buckets() || names.contains(&item.to) {
                written.add_item(item, chosen);
            }
            collections.push(LoadedCollection {
                to: item.to.clone(),
                documents,
                bytes,
                indexes: making.indexes.len() as u64,
            });
        }
        for (index, why) in search.tried {
            match why {
                Some(why) => left_out.push(format!("{index}: {why}")),
                None => written.add(&index),
            }
        }
        remarks.extend(self.ledger.warnings());
        Ok(Loaded {
            collections,
            remarks,
            left_out: reconcile(chosen, &written, left_out),
            written,
        })
    }
}

/// Whether the item becomes a collection of its own, with documents.
fn is_own(item: &Item) -> bool {
    matches!(item.kind, Kind::Collection | Kind::TimeSeries)
}
