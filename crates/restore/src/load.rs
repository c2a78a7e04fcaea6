//! Restores into a running MongoDB.
//!
//! Order, and what breaks if it is changed:
//! 1. The target is checked and all names are claimed before anything is written, so that a rejection leaves no trace.
//! 2. All collections of a round (see `schedule`) are created and the cursor is saved before any document is written. So a resumed
//!    load knows which collections are its own, and rejects those that another client created meanwhile instead of dropping them.
//!    Behind a mongos, each is sharded and spread at once, while its chunks are empty and cheap to move (see `sharding`).
//! 3. Documents are written into collections without secondary indexes, several collections and batches at once. Capped
//!    collections take one batch after the other, because their order is part of the data.
//! 4. Each collection is counted before its indexes are built and its expiry is switched on: a TTL index or
//!    `expireAfterSeconds` makes the server delete old documents within a minute, as it would have at the source. For the same
//!    reason such a collection is read back now, and any other after its indexes.
//! 5. It is confirmed (see `confirm`) and its definitions are verified. Only then it replaces the collection that the target has.
//!    Its search indexes follow at once.
//! 6. Views follow; settings, users and roles come last, so that no application works on half a database.
//! 7. All collections are confirmed again, also those of earlier rounds and attempts.
//!
//! An error of one collection costs only that one: the others are completed, and the error lists the state of each.
//!
//! Every write waits for a majority of the target's members, but for a minute at most: then the load ends as if the target could
//! not be reached. The [`Cursor`] records how far each collection is, and a load that gets its cursor back continues there.
//! Batches that may have arrived before are sent again; a document that exists already is then one of ours. A capped
//! collection begins again instead, since the order in which its documents arrived is unknown.

mod about;
mod accounts;
mod address;
mod advice;
pub mod batch;
mod catalog;
pub mod compare;
mod confirm;
pub mod create;
mod create_items;
mod cursor;
pub mod data_collection;
pub(crate) mod documents;
mod error;
mod error_class;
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
mod sharding;
mod spread;
pub mod target;
mod transaction;
pub mod transaction_writer;
mod transport;
pub(crate) mod withheld;

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use headwater_model::Namespace;
use headwater_point_in_time::naming::{Chosen, Item, Kind};
use headwater_point_in_time::source::Source;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

use crate::reconcile::{Written, reconcile};

pub use address::stray_database;
pub use catalog::Catalog;
pub use create_items::NO_COLLECTION;
pub use cursor::{Cursor, Stage};
pub use error::LoadError;
pub use error_class::ErrorClass;
pub use guard::{Guard, takes_transactions};
pub use pending_indexes::build_indexes;
pub use preflight::{Preflight, predict_errors};
pub use prepare::source_fcv;
pub use search_indexes::create_search_index;
pub use server::Server;
pub use target::{OnBlocked, Target};
pub use transaction::{Transaction, start_transaction};

use create::CreatePlan;
pub(crate) use create::{index_label, make_expiry_creatable, portable_index, replace_nan_expiry, widen_capped};
use features::Features;
use outcomes::Outcomes;
use prepare::{Survey, databases, free_bytes, names_in, needs_a_name};
use progress::ProgressStore;
use schedule::{Round, Schedule, schedule};
use search_indexes::{Endangered, SearchIndexes};

/// A server keeps the files of a dropped collection for snapshot reads, five minutes by default, and until its next checkpoint.
const FILE_REMOVAL_TIMEOUT: Duration = Duration::from_secs(6 * 60);
/// Pause between two looks at the free space.
const SPACE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How a load is carried out.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Insert commands that run at once; behind a mongos, for each shard.
    pub writers: usize,
    /// Collections that are loaded at once.
    pub collections: usize,
    /// Shards of a new cluster that are loaded at once.
    pub shards: usize,
    /// Whether collections that exist at the target are replaced. Otherwise they make the load fail.
    pub drop: bool,
    /// Whether a replacement may be built under a temporary name. A daemon before feature level 3 could not resume that.
    pub sets_aside: bool,
    /// Whether the target may be a mongos. A daemon before feature level 6 could not resume that.
    pub takes_mongos: bool,
    /// Whether the target may be older than the source. It cannot take time series then, and options that it does not
    /// know are replaced.
    pub allow_older_target: bool,
    /// `buildInfo.version` of the backup's source.
    pub source_version: String,
    /// Whether collections keep their UUIDs. All shards of a cluster must have the same ones.
    pub keep_uuids: bool,
    /// Whether definitions that the target rejects are left out and reported. Otherwise a rejection ends the load.
    pub leaves_out: bool,
    /// Whether every document is read back. Otherwise they are counted. The cursor gets the findings.
    pub reads_back: bool,
    /// `host:port` of the source's members. A target among them is rejected; empty to allow it.
    pub source_hosts: Vec<String>,
    /// Whether accounts that the target has get the passwords and roles of the backup. Otherwise they stay as they are.
    pub replaces_accounts: bool,
    /// Whether the user cannot start again with other options, as with a follower. Errors then advise none.
    pub has_fixed_options: bool,
}

impl Settings {
    /// Four writers, four collections, nothing dropped.
    pub fn new(source_version: &str) -> Self {
        let source_version = source_version.to_owned();
        Settings {
            writers: 4,
            collections: 4,
            shards: headwater_model::Parallelism::default().shards_loaded(),
            drop: false,
            sets_aside: true,
            takes_mongos: true,
            allow_older_target: false,
            keep_uuids: false,
            leaves_out: true,
            reads_back: false,
            replaces_accounts: false,
            has_fixed_options: false,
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
    cursor.note_interruption();
    let (documents, bytes) = cursor.amount();
    observer.progress(Step::Preparing, documents, bytes);

    let survey = Survey::of(source, chosen, target, settings, &cursor).await?;
    let Schedule {
        items, rounds, groups, ..
    } = schedule(chosen, &survey, settings, &cursor);
    let mut remarks = chosen.remarks.clone();
    remarks.extend(survey.leftovers_remark(chosen));
    remarks.extend(sharding::warnings(&items, &survey, settings.drop));

    // Only the first attempt can list the target's search indexes, since they vanish with the replaced collections.
    let resumed = cursor != Cursor::default();
    if !resumed {
        let endangered = Endangered::at(target, &survey, chosen, settings).await?;
        remarks.extend(endangered.doubt().map(|doubt| format!("it is not known {doubt}")));
        cursor.search_indexes = endangered.indexes;
    }
    let (wanted, search_remarks) = search_indexes::wanted(&cursor.search_indexes, chosen);
    remarks.extend(search_remarks);
    let mut search = SearchIndexes::new(wanted);

    let outcomes = claim_names(&items, &survey, &mut cursor);
    let load = Load {
        source,
        target,
        settings,
        features: survey.features,
        survey: &survey,
        writers: Semaphore::new(survey.writers(settings)),
        migration: Mutex::default(),
        resumed,
        progress: ProgressStore::new(cursor, observer),
        outcomes,
        items,
    };
    load.progress.persist().await?;

    load.load_collections(&rounds, &groups, &mut search).await?;
    // One view at a time, since the server checks each against all others.
    for (index, (item, _)) in load.items.iter().enumerate() {
        if matches!(item.kind, Kind::View(_)) {
            load.for_each_item(&[index], Step::Indexes, |item, plan| load.create_view(item, plan))
                .await?;
        }
    }
    load.finish_search_indexes(&mut search).await?;

    if load.outcomes.first_error().is_none() {
        let done = async {
            load.restore_settings().await?;
            load.restore_accounts().await
        };
        load.isolate_error(None, Step::Indexes, done.await)?;
    }

    load.finish(chosen, search, remarks).await
}

/// Confirms the collections of a load that has ended with `cursor`, for a caller that has done other work since.
pub(crate) async fn confirm_again(
    source: &dyn Source,
    chosen: &Chosen,
    target: &Target,
    settings: &Settings,
    cursor: Cursor,
    observer: &dyn Observer,
) -> Result<(), LoadError> {
    let survey = Survey::of(source, chosen, target, settings, &cursor).await?;
    let load = Load {
        source,
        target,
        settings,
        features: survey.features,
        survey: &survey,
        writers: Semaphore::new(0),
        migration: Mutex::default(),
        resumed: true,
        items: schedule(chosen, &survey, settings, &cursor).items,
        progress: ProgressStore::new(cursor, observer),
        outcomes: Outcomes::default(),
    };
    load.require_all().await
}

/// Enters the name of every collection and view in the cursor. The result knows which of these names are free.
fn claim_names(items: &[(&Item, CreatePlan)], survey: &Survey, cursor: &mut Cursor) -> Outcomes {
    let outcomes = Outcomes::default();
    for (item, plan) in items.iter().filter(|(item, _)| needs_a_name(item)) {
        if !survey.has(item) {
            outcomes.record_absence(&item.to);
        }
        cursor.claim(&item.to, plan.name != item.to);
        for (what, reason) in &plan.left_out {
            cursor.leave_out(what.clone(), reason.clone());
        }
    }
    outcomes
}

/// One attempt of a load. The submodules implement its steps.
struct Load<'a> {
    source: &'a dyn Source,
    target: &'a Target,
    settings: &'a Settings,
    features: Features,
    survey: &'a Survey,
    writers: Semaphore,
    /// Held while chunks move, since a shard takes part in one migration at a time. It has how long the load has waited for those
    /// of others.
    migration: Mutex<Duration>,
    /// Whether an earlier attempt may have written something.
    resumed: bool,
    progress: ProgressStore<'a>,
    outcomes: Outcomes,
    items: Vec<(&'a Item, CreatePlan)>,
}

impl Load<'_> {
    async fn load_collections(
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
                    self.load_round(round, groups).await?;
                }
                // The cause of an error may hit the next collection too, which would then be lost as well.
                Round::DropFirst(_) if self.outcomes.first_error().is_some() => {}
                Round::DropFirst(group) => {
                    if self.rehearse_all(group).await? {
                        self.load_round(group, groups).await?;
                    }
                }
            }
            self.create_ready_search_indexes(search).await?;
        }
        Ok(())
    }

    /// Takes some collections, given as indexes into `items`, through all steps.
    async fn load_round(&self, round: &[usize], groups: &BTreeMap<Namespace, Namespace>) -> Result<(), LoadError> {
        self.progress.step(Step::Documents);
        self.for_each_item(round, Step::Documents, |item, plan| self.create_collection(item, plan))
            .await?;
        self.progress.persist().await?;

        self.for_each_item(round, Step::Documents, |item, plan| self.load_documents(item, plan))
            .await?;
        // From here on documents may expire. Save the cursor, so that a resumed load neither counts nor writes any of them again.
        self.progress.persist().await?;

        self.progress.step(Step::Indexes);
        self.for_each_item(round, Step::Indexes, |item, plan| self.build_indexes(item, plan))
            .await?;
        self.for_each_item(round, Step::Indexes, |item, plan| self.apply_limits(item, plan))
            .await?;

        self.progress.step(Step::Verifying);
        self.for_each_item(round, Step::Verifying, |item, plan| self.read_back(item, plan))
            .await?;
        self.confirm(round).await?;
        self.for_each_item(round, Step::Verifying, |item, plan| self.verify(item, plan))
            .await?;
        if self.settings.drop {
            // A resumed load does not look at a collection that was renamed, so it must find what was left out of it.
            self.progress.persist().await?;
        }

        self.replace_round(round, groups).await
    }

    /// Gives the complete collections of a round their final names.
    async fn replace_round(&self, round: &[usize], groups: &BTreeMap<Namespace, Namespace>) -> Result<(), LoadError> {
        let (mut grouped, single): (Vec<usize>, Vec<usize>) = round
            .iter()
            .partition(|index| groups.contains_key(&self.items[**index].0.to));
        self.for_each_item(&single, Step::Indexes, |item, plan| self.replace(item, plan))
            .await?;

        // One at a time, so that an error stops the rest of its group. The server is strictest with the encrypted collection.
        grouped.sort_by_key(|index| !self.items[*index].0.is_encrypted());
        for index in grouped {
            let group_name = groups.get(&self.items[index].0.to);
            let group: Vec<_> = groups
                .iter()
                .filter(|(_, first)| Some(*first) == group_name)
                .map(|(name, _)| name)
                .collect();
            self.for_each_item(&[index], Step::Indexes, |item, plan| {
                self.replace_in_group(item, plan, &group)
            })
            .await?;
        }
        Ok(())
    }

    /// Waits until the server has deleted the files of the collections that were replaced, if the next round needs that space.
    async fn wait_for_space(&self, round: &[usize]) -> Result<(), LoadError> {
        let items = || round.iter().map(|index| self.items[*index].0);
        let bytes: u64 = items()
            .filter_map(|item| item.data.as_ref())
            .map(|data| data.bytes)
            .sum();

        let began = Instant::now();
        let db = items().next().map(|item| item.to.db.as_str());
        while began.elapsed() < FILE_REMOVAL_TIMEOUT
            && free_bytes(self.target, db).await?.is_some_and(|free| free < bytes)
        {
            tokio::time::sleep(SPACE_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Runs `act` for those of the given items that are neither done nor failed, several at once.
    async fn for_each_item<'s, F>(
        &'s self,
        item_indexes: &[usize],
        step: Step,
        act: impl Fn(&'s Item, &'s CreatePlan) -> F,
    ) -> Result<(), LoadError>
    where
        F: Future<Output = Result<(), LoadError>>,
    {
        let is_open = |index: &usize| {
            let to = &self.items[*index].0.to;
            !matches!(self.progress.stage(to), Some(Stage::Done { .. })) && !self.outcomes.has_failed(to)
        };
        let open = Vec::from_iter(item_indexes.iter().copied().filter(is_open));
        self.for_each(&open, step, act).await
    }

    /// Runs `act` for all the given items, several at once.
    async fn for_each<'s, F>(
        &'s self,
        item_indexes: &[usize],
        step: Step,
        act: impl Fn(&'s Item, &'s CreatePlan) -> F,
    ) -> Result<(), LoadError>
    where
        F: Future<Output = Result<(), LoadError>>,
    {
        let mut waiting = item_indexes.iter();
        let mut running = FuturesUnordered::new();
        let mut outcome = Ok(());
        loop {
            // After a general failure no new collection is started, but those in progress are finished.
            while outcome.is_ok()
                && running.len() < self.settings.collections.max(1)
                && let Some(index) = waiting.next()
            {
                let (item, plan) = &self.items[*index];
                let acting = act(item, plan);
                running.push(async move { self.isolate_error(Some(&item.to), step, acting.await) });
            }

            match running.next().await {
                Some(result) => outcome = outcome.and(result),
                None => return outcome,
            }
        }
    }

    /// Records the error of one part, so that the load goes on without it. An error that would hit all parts is returned instead.
    fn isolate_error(
        &self,
        name: Option<&Namespace>,
        step: Step,
        result: Result<(), LoadError>,
    ) -> Result<(), LoadError> {
        match result {
            Err(error @ LoadError::Differs { .. }) => {
                self.outcomes.record_error(name, Step::Verifying, error);
                Ok(())
            }
            Err(error) if !error.is_general() => {
                self.outcomes.record_error(name, step, error);
                Ok(())
            }
            other => other,
        }
    }

    /// The error for a rejected definition. It only counts as one that can be left out if this load can report omissions at the
    /// end.
    fn definition_error(&self, what: &str, error: &mongodb::error::Error) -> LoadError {
        if self.settings.leaves_out {
            self.target.definition_error(what, error)
        } else {
            self.target.error(what, error)
        }
    }

    /// The stage of what has the item's final name; `None` if the item still has its temporary name, or was left out.
    fn visible_stage(&self, item: &Item, plan: &CreatePlan) -> Option<Stage> {
        let stage = self.progress.stage(&item.to)?;
        let has_final_name = plan.name == item.to || matches!(stage, Stage::Done { .. });
        if has_final_name && !self.progress.is_left_out(&item.to.to_string()) {
            Some(stage)
        } else {
            None
        }
    }

    /// Confirms all collections, and saves the cursor. Fails if any part has failed, now or before.
    async fn require_all(&self) -> Result<(), LoadError> {
        self.confirm(&Vec::from_iter(0..self.items.len())).await?;
        self.progress.persist().await?;
        let Some((step, first)) = self.outcomes.first_error() else {
            return Ok(());
        };

        self.progress.step(step);
        let named = self.items.iter().filter(|(item, _)| item.kind != Kind::AuthSchema);
        let stages = named.map(|(item, plan)| (&item.to, self.visible_stage(item, plan)));
        Err(LoadError::Partial {
            first: Box::new(first),
            states: self.outcomes.states(stages),
        })
    }

    /// Compares what was written with the plan. Fails if any part has failed.
    async fn finish(
        self,
        chosen: &Chosen,
        search: SearchIndexes,
        mut remarks: Vec<String>,
    ) -> Result<Loaded, LoadError> {
        let names = names_in(self.target, &databases(chosen)).await?;
        self.require_all().await?;

        let mut collections = Vec::new();
        let mut written = Written::default();
        let mut left_out = self.progress.left_out();
        for (item, plan) in &self.items {
            remarks.extend(plan.remarks.iter().cloned());
            if self.progress.is_left_out(&item.to.to_string()) {
                continue;
            }
            // Its indexes or accounts were compared with the target's before it was done.
            let Some(Stage::Done { documents, bytes, .. }) = self.progress.stage(&item.to) else {
                continue;
            };
            if !needs_a_name(item) || item.is_view_on_buckets() || names.contains(&item.to) {
                written.add_item(item, chosen);
            }
            collections.push(LoadedCollection {
                to: item.to.clone(),
                documents,
                bytes,
                indexes: plan.secondary_indexes(),
            });
        }

        for (index, reason) in search.tried {
            match reason {
                Some(reason) => left_out.push(format!("{index}: {reason}")),
                None => written.add(&index),
            }
        }

        remarks.extend(self.progress.warnings());
        Ok(Loaded {
            collections,
            remarks,
            left_out: reconcile(chosen, &written, left_out),
            written,
        })
    }
}

/// Whether the item becomes a collection of its own, with documents.
fn is_user_collection(item: &Item) -> bool {
    matches!(item.kind, Kind::Collection | Kind::TimeSeries)
}
