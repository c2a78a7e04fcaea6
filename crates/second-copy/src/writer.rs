//! Brings one copy up to date, in rounds: oplog, finished snapshots, expiry, the catalog, and then deletions.
//!
//! A snapshot takes several rounds. One round starts a *job* (`jobs.rs`), which copies its blocks in the background.
//! [`Writer::finish`] then puts it into `arrived`. A later round transfers the oplog of all its members, admits it, and
//! publishes a catalog. Only then does the control state get the new [`Reach`], which says what the copy can restore.
//!
//! Begin with [`Writer::round`]. `first` is what the first store contains, and `catalog.contents` what the copy does. Changes to
//! the latter are in memory until `publish`. To *follow* a deployment is to take over its settings, and a *transfer* copies
//! oplog. Deployments and replica sets go by their directories here, since a copy outlives their names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use futures::stream::{self, StreamExt};
use headwater_cluster::copies::{CopyCommand, Reach};
use headwater_cluster::persistent_map::PersistentMap;
use headwater_cluster::{Command, State, expiry_time};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::copies::CopyTarget;
use headwater_daemon_context::encryption::Location;
use headwater_model::erasure::Sweep;
use headwater_model::{DeploymentName, Epoch, Feature, Incarnation, Optime, ReplicaSetId, Ts, WrappedKey, limits};
use headwater_store::health::{Monitored, StoreHealth};
use headwater_store::objects::{StoreError, log_failed_cleanup};
use headwater_store::sealed::record;
use tokio::time::Instant;

use super::audit_log::CopiedLog;
use super::catalog::CopyCatalog;
use super::checks::{self, AskedCheck};
use super::claim::claim;
use super::contents::{Contents, Group};
use super::deletions::Deletions;
use super::jobs::{Done, Job, open_unfenced};
use super::oplog::{Oplogs, Transfer};
use super::queue::{LastTurn, Upkeep};
use super::{failure_record, record_all};

/// A job that runs, and the replica set for which it does.
pub type Running = LocalBoxFuture<'static, (ReplicaSetId, Done)>;

/// A job that waits in the queue.
enum Waiting {
    /// The next snapshot to copy, and those after it.
    Copying(Group, Vec<Group>),
    Maintenance(Option<AskedCheck>),
}

/// What the leader remembers of a replica set.
#[derive(Default)]
struct Progress {
    /// What the copy can restore. `Writer::report` records it in the control state.
    reach: Reach,
    /// When its oplog is copied next; `None` for at once.
    due: Option<Instant>,
    /// Why the last transfer of oplog has failed.
    oplog_error: Option<String>,
    copying: LastTurn,
    maintenance: LastTurn,
    /// Whether a snapshot has entered or left since the last groom.
    has_changed: bool,
}

impl Progress {
    /// Applies the copy's retention to `contents`, and notes which snapshots are left. `tips` has the end of each oplog.
    fn expire(
        &mut self,
        contents: &mut Contents,
        set: &ReplicaSetId,
        tips: &BTreeMap<Incarnation, Optime>,
        ctx: &NodeContext,
    ) {
        let reach = &mut self.reach;
        let mut now_ms = ctx.expiry_time_ms();
        if !ctx.control.state().has(Feature::ExpiryTime) {
            // Until the upgrade is complete, only the source can confirm the clock.
            let confirmed_ms = reach.restorable_to.map(|to| i64::from(to.seconds()) * 1000);
            now_ms = now_ms.min(confirmed_ms.max(reach.aged_ms).unwrap_or(0));
        }

        reach.aged_ms = Some(now_ms);
        contents.expire(set, tips, now_ms);

        let snapshots = contents.images(set).count() as u64;
        let newest = contents.newest(set);
        self.has_changed |= (reach.snapshots, &reach.newest) != (snapshots, &newest);
        reach.snapshots = snapshots;
        reach.newest = newest;
    }
}

/// A copy that is open for writing.
pub struct Writer {
    ctx: NodeContext,
    target: CopyTarget,
    catalog: CopyCatalog,
    sets: BTreeMap<ReplicaSetId, Progress>,
    /// Snapshots whose blocks are copied, and that wait for their oplog.
    arrived: Vec<Group>,
    /// The wrapped keys that this leader has stored.
    keys: BTreeMap<DeploymentName, WrappedKey>,
    /// What the requests to the copy have shown.
    health: Arc<StoreHealth>,
    deletions: Deletions,
    audit_log: CopiedLog,
}

/// What the control state says of each replica set in a copy.
fn recorded_reaches(state: &State, copy: &str) -> PersistentMap<ReplicaSetId, Reach> {
    state.copies.get(copy).map(|copy| copy.sets.clone()).unwrap_or_default()
}

/// Takes an epoch that nobody has had. Only the leader gets one.
async fn take_epoch(ctx: &NodeContext) -> Result<Epoch, StoreError> {
    loop {
        let epoch = Epoch(ctx.control.state().last_epoch.0 + 1);
        let answer = ctx.control.submit(Command::Copy(CopyCommand::TakeEpoch(epoch))).await;
        let response = answer.map_err(|error| StoreError::unavailable("the control state", error))?;
        if !response.is_refused() {
            return Ok(epoch);
        }
    }
}

impl Writer {
    /// Claims the copy, and takes it over from former leaders.
    pub async fn open(ctx: &NodeContext, target: &CopyTarget) -> Result<Writer, StoreError> {
        let state = ctx.control.state();
        let health = Arc::<StoreHealth>::default();
        let objects = Arc::new(Monitored {
            objects: target.objects(&ctx.host).await?,
            health: health.clone(),
        });

        let recorded = recorded_reaches(&state, &target.name);
        let has_had_snapshots = recorded.values().any(|reach| reach.snapshots > 0);
        let marking = claim(ctx, target, has_had_snapshots).await?;
        // The claim changes these records if the copy was reclaimed.
        let known = recorded_reaches(&ctx.control.state(), &target.name);

        let progress = |(set, reach): (&ReplicaSetId, &Reach)| {
            (
                set.clone(),
                Progress {
                    reach: reach.clone(),
                    ..Progress::default()
                },
            )
        };
        Ok(Writer {
            catalog: CopyCatalog::open(objects, marking, take_epoch(ctx).await?, state.level).await?,
            ctx: ctx.clone(),
            target: target.clone(),
            sets: known.iter().map(progress).collect(),
            arrived: Vec::new(),
            keys: BTreeMap::new(),
            health,
            deletions: Deletions::default(),
            audit_log: CopiedLog::default(),
        })
    }

    fn progress(&mut self, set: &ReplicaSetId) -> &mut Progress {
        self.sets.entry(set.clone()).or_default()
    }

    fn is_due(&self, set: &ReplicaSetId) -> bool {
        self.sets
            .get(set)
            .and_then(|progress| progress.due)
            .is_none_or(|due| due <= Instant::now())
    }

    /// Whether a round is due at once.
    pub fn has_backlog(&self) -> bool {
        self.catalog
            .contents
            .state
            .replica_sets
            .keys()
            .any(|set| self.is_due(set))
    }

    /// Does what is due, and returns the next job if `may_start_job`. It fails if the whole store does; the failure of one
    /// deployment is recorded, and holds up no other.
    pub async fn round(&mut self, may_start_job: bool) -> Result<Option<Running>, StoreError> {
        let state = self.ctx.control.state();
        let began_ms = self.ctx.now_ms();
        let first = Contents::of_first(&state);
        self.catalog.mark_if_due(&self.ctx).await?;
        let due = self.follow_due(&first).await?;
        // A repair is in the catalog before the oplog after it is offered.
        self.catalog.publish(&self.ctx, &first).await?;

        let transfers: Vec<_> = due.iter().map(|set| self.transfer(&first, set)).collect();
        let transfers: Vec<_> = stream::iter(transfers)
            .buffered(limits::COPY_OPLOGS_AT_ONCE)
            .collect()
            .await;
        let transfers: BTreeMap<_, _> = due.into_iter().zip(transfers).collect();

        // A snapshot is admitted once each member has all the oplog that it can get, so an interrupted transfer counts too.
        let has_oplog = |set: &ReplicaSetId| match transfers.get(set) {
            Some(Ok((_, transfer))) => *transfer != Transfer::Unfinished,
            _ => false,
        };
        for group in self.arrived.extract_if(.., |group| group.members.keys().all(has_oplog)) {
            tracing::info!(copy = self.target.name, snapshot = %group.id, "a snapshot is copied");
            self.catalog.contents.admit(group);
        }
        for (set, transfer) in transfers {
            match transfer {
                Ok((oplogs, transfer)) => self.record_transfer(&first, &set, &oplogs, transfer, began_ms),
                Err(error) => self.postpone(&set, &error),
            }
        }

        self.end_removed(&first);
        self.catalog.publish(&self.ctx, &first).await?;
        self.report(&first).await?;

        let catalog = &mut self.catalog;
        let deleted = self
            .deletions
            .turn(catalog.objects.as_ref(), &mut catalog.contents.state);
        log_failed_cleanup("what a copy no longer needs", deleted.await);

        // The backups of this copy go on without its audit log. A failure of the whole store has already ended the round.
        if let Err(error) = self.audit_log.turn(&self.ctx, catalog.objects.as_ref()).await {
            tracing::warn!(copy = self.target.name, %error, "cannot copy the audit log; trying again");
        }

        if may_start_job {
            self.next_job(&first).await
        } else {
            Ok(None)
        }
    }

    /// Updates the records of the deployments that are due, and returns their replica sets. Those of a deployment are due
    /// together, so that they reach the same point in time.
    async fn follow_due(&mut self, first: &Contents) -> Result<Vec<ReplicaSetId>, StoreError> {
        let all: BTreeSet<_> = first
            .state
            .deployments
            .keys()
            .chain(self.catalog.directories())
            .cloned()
            .collect();

        let mut due = Vec::new();
        let mut is_checked = false;
        for directory in &all {
            let known = self.sets.range(ReplicaSetId::all_of(directory)).map(|(set, _)| set);
            let copied = self.catalog.contents.state.sets_of(directory);
            let sets: BTreeSet<_> = first
                .state
                .sets_of(directory)
                .chain(copied)
                .chain(known)
                .cloned()
                .collect();
            if sets.is_empty() {
                // Without its master key, a removed deployment stays as it is.
                self.catalog.unseal(&self.ctx, directory, None).await.ok();
            }
            if !sets.iter().any(|set| self.is_due(set)) {
                continue;
            }

            // One check of the claim serves the whole round.
            if !is_checked {
                is_checked = true;
                self.catalog.check(&self.ctx).await?;
            }
            match self.follow(first, directory).await {
                Ok(()) => due.extend(sets),
                Err(error) => sets.iter().for_each(|set| self.postpone(set, &error)),
            }
        }
        Ok(due)
    }

    /// Updates the record of a deployment, and its wrapped data key in the copy.
    async fn follow(&mut self, first: &Contents, directory: &DeploymentName) -> Result<(), StoreError> {
        let ctx = &self.ctx;
        let theirs = first.state.deployments.get(directory);
        self.catalog
            .unseal(ctx, directory, theirs.and_then(|theirs| theirs.key.as_ref()))
            .await?;
        let contents = &mut self.catalog.contents;
        if contents.conflicts_with(first, directory) {
            let detail = "the copy has another deployment of this name, or a later initial sync of it: give the copy an empty store";
            return Err(StoreError::refused(directory.as_str(), detail));
        }

        // An older leader could not read a catalog with a newer tier.
        let retention = self.target.retention.readable_at(ctx.control.state().level);
        let now_ms = expiry_time::start_of_period_ms(&ctx.control.state(), ctx.now_ms());
        contents.follow(first, directory, retention, now_ms);

        let Some(key) = contents
            .state
            .deployments
            .get_mut(directory)
            .and_then(|own| own.key.as_mut())
        else {
            return Ok(());
        };
        // `key rotate` does not know a deployment that only the copy has.
        if theirs.is_none()
            && let Some(rewrapped) = ctx
                .tuning
                .keyring
                .rewrap(directory, key, ctx.host.entropy.as_ref())
                .await?
        {
            *key = rewrapped;
        }

        if self.keys.get(directory) != Some(key) {
            record::replace(self.catalog.objects.as_ref(), directory, key).await?;
            self.keys.insert(directory.clone(), key.clone());
        }
        Ok(())
    }

    /// Copies new oplog of a replica set, for the snapshots that the copy has and for those that it is about to get.
    async fn transfer(&self, first: &Contents, set: &ReplicaSetId) -> Result<(Oplogs, Transfer), StoreError> {
        let ctx = &self.ctx;
        let contents = &self.catalog.contents;
        let wanted = contents.wanted(first, set);
        let coming = wanted
            .iter()
            .chain(&self.arrived)
            .filter_map(|group| group.image_of(set));
        let images: Vec<_> = contents.images(set).chain(coming).cloned().collect();
        let newest = images.iter().map(|image| image.incarnation).max().unwrap_or_default();

        let copy = open_unfenced(ctx, &self.catalog.objects, &contents.state, set).await?;
        let oplogs = Oplogs::open(&copy, &contents.state, newest).await?;
        let source = open_unfenced(ctx, &ctx.objects, &contents.state, set).await?;
        let transfer = if first.state.replica_sets.contains_key(set) {
            oplogs.transfer(ctx, set, &source, &images).await?
        } else {
            Transfer::Complete
        };
        Ok((oplogs, transfer))
    }

    /// Records why a replica set got no transfer, and when to try again.
    fn postpone(&mut self, set: &ReplicaSetId, error: &StoreError) {
        let progress = self.sets.entry(set.clone()).or_default();
        progress.due = Some(Instant::now() + self.target.interval.min(super::PAUSE));
        progress.oplog_error = Some(error.to_string());
        // Only expiry and a groom make room, and the groom would spare a snapshot that waits for its oplog.
        if matches!(error, StoreError::Full(_)) {
            progress.expire(&mut self.catalog.contents, set, &BTreeMap::new(), &self.ctx);
            progress.copying.give_way(self.ctx.now_ms());
            self.arrived.retain(|group| !group.members.contains_key(set));
        }
    }

    /// Applies the retention to a replica set after a transfer that began at `began_ms`, and works out how far it reaches.
    fn record_transfer(
        &mut self,
        first: &Contents,
        set: &ReplicaSetId,
        oplogs: &Oplogs,
        transfer: Transfer,
        began_ms: i64,
    ) {
        let contents = &mut self.catalog.contents;
        let progress = self.sets.entry(set.clone()).or_default();
        // An unfinished transfer is due again at once.
        progress.due = (transfer != Transfer::Unfinished).then(|| Instant::now() + self.target.interval);
        progress.oplog_error = match &transfer {
            Transfer::Interrupted(reason) => Some(reason.clone()),
            _ => None,
        };

        let mut tips = oplogs.tips();
        progress.expire(contents, set, &oplogs.ends(), &self.ctx);

        let reach = &mut progress.reach;
        reach.master_key = self.keys.get(set.deployment()).map(|key| key.master.clone());
        let incarnation = reach.newest.as_ref().map(|(incarnation, ..)| *incarnation);
        let oplog = incarnation.and_then(|incarnation| oplogs.open.get(&incarnation));
        let (range, gaps) = oplog.map(|oplog| (oplog.range(), oplog.gaps())).unwrap_or_default();
        reach.restorable_to = contents.restorable_to(set, range, &gaps);
        reach.oplog = tips.pop_last();
        if self.ctx.control.state().has(Feature::CopyReach) {
            reach.restorable_from = contents.images(set).map(|image| image.at.ts).min();
            reach.rejection = self.health.rejection();
            reach.lacking = contents.lacking(first, set, began_ms);
        }

        // The copy is current only if it reaches the newest snapshot of the first store. Incarnations compare before times.
        let reached = incarnation.zip(reach.restorable_to);
        if transfer == Transfer::Complete
            && reached.is_some()
            && reached >= first.newest(set).map(|(of, at, _)| (of, at.ts))
        {
            reach.current_ms = Some(began_ms);
        }
    }

    /// Ends the removed deployments whose backups have expired in the copy.
    fn end_removed(&mut self, first: &Contents) {
        let contents = &mut self.catalog.contents;
        for directory in contents.state.deployments.clone().keys() {
            let times = contents.state.sets_of(directory).map(|set| {
                let reach = &self.sets.get(set)?.reach;
                Some((reach.restorable_to.unwrap_or(Ts::ZERO), reach.aged_ms?))
            });
            // A deployment stays until the retention was applied to each of its replica sets.
            let times: Option<Vec<_>> = times.collect();
            if let Some((end, aged_ms)) = times.into_iter().flatten().max() {
                contents.end_if_over(first, directory, end, aged_ms);
            }
        }

        self.arrived.retain(|group| {
            group
                .members
                .keys()
                .all(|set| contents.state.replica_sets.contains_key(set))
        });
    }

    /// Tells the cluster what the published catalog offers.
    async fn report(&mut self, first: &Contents) -> Result<(), StoreError> {
        let directories: BTreeSet<_> = self
            .catalog
            .directories()
            .chain(first.state.deployments.keys())
            .collect();
        self.sets.retain(|set, _| directories.contains(set.deployment()));

        let state = self.ctx.control.state();
        let copy = &self.target.name;
        let known = recorded_reaches(&state, copy);
        // A reach of `None` removes the record of a replica set that neither store has any more.
        let mut changed: Vec<_> = known
            .keys()
            .filter(|set| !self.sets.contains_key(set))
            .map(|set| (set, None))
            .collect();

        for (set, progress) in &mut self.sets {
            let error = progress
                .oplog_error
                .as_deref()
                .or(progress.copying.error())
                .or(progress.maintenance.error());
            progress.reach.problem = failure_record(progress.reach.problem.as_ref(), error, self.ctx.now_ms());
            if known.get(set) != Some(&progress.reach) {
                changed.push((set, Some(Box::new(progress.reach.clone()))));
            }
        }

        let commands = changed.into_iter().map(|(set, reach)| CopyCommand::SetReach {
            copy: copy.clone(),
            set: set.clone(),
            reach,
        });
        record_all(&self.ctx, commands.collect()).await
    }

    /// The next check of each replica set, by its id in the copy. One for which the copy has nothing fails.
    async fn asked_checks(&self) -> Result<BTreeMap<ReplicaSetId, AskedCheck>, StoreError> {
        let state = self.ctx.control.state();
        let mut next = BTreeMap::new();
        for check in checks::running(&state).filter(|check| check.copy == self.target.name) {
            let id = Location::of(&state, &check.set)?.id;
            match self.sets.get(&id) {
                Some(progress) if progress.reach.snapshots == 0 => {
                    check.end(&self.ctx, Err("the copy has no snapshot of it yet")).await?;
                }
                Some(Progress {
                    oplog_error: Some(reason),
                    ..
                }) if !self.catalog.contents.state.replica_sets.contains_key(&id) => {
                    check.end(&self.ctx, Err(reason)).await?;
                }
                _ => _ = next.entry(id).or_insert(check),
            }
        }
        Ok(next)
    }

    /// The jobs that are due, each with its place in the queue. A failure to copy is forgotten once nothing is left to copy.
    fn queue(
        &mut self,
        first: &Contents,
        mut checks: BTreeMap<ReplicaSetId, AskedCheck>,
    ) -> Vec<(i64, ReplicaSetId, Waiting)> {
        let contents = &self.catalog.contents;
        let now_ms = self.ctx.now_ms();
        let is_known = |set: &ReplicaSetId| contents.state.replica_sets.contains_key(set);

        let mut queue = Vec::new();
        for (set, progress) in &mut self.sets {
            if !is_known(set) || contents.conflicts_with(first, set.deployment()) {
                continue;
            }

            let check = checks.remove(set);
            let upkeep = Upkeep {
                reach: &progress.reach,
                has_changed: progress.has_changed,
                has_failed: progress.maintenance.error().is_some(),
                rest_ms: self.ctx.tuning.groom.rest_ms,
                asked_ms: check.as_ref().map(|check| check.asked_ms),
            };
            let due_ms = upkeep.due_ms(now_ms);
            if let Some(place) = due_ms.and_then(|due_ms| progress.maintenance.place(due_ms, now_ms)) {
                queue.push((place, set.clone(), Waiting::Maintenance(check)));
            }

            let mut wanted = contents
                .wanted(first, set)
                .into_iter()
                .take_while(|group| group.members.keys().all(is_known));
            let Some(group) = wanted.next() else {
                progress.copying = LastTurn::default();
                continue;
            };

            // No catalog lists an arrived snapshot yet, so a job would copy it again.
            let mut arrived = self.arrived.iter().flat_map(|group| group.members.keys());
            let awaits_admission = arrived.any(|other| other.deployment() == set.deployment());
            if !awaits_admission
                && !contents.would_overtake(first, &group)
                && let Some(place) = progress.copying.place(group.completed_ms(), now_ms)
            {
                queue.push((place, set.clone(), Waiting::Copying(group, wanted.collect())));
            }
        }
        queue
    }

    /// The record of a replica set whose next groom must [sweep](headwater_model::erasure). That is within a day of its turn.
    fn due_sweep(&mut self, set: &ReplicaSetId) -> Option<Sweep> {
        let now_ms = self.ctx.expiry_time_ms();
        let period = self.ctx.erasure_period(self.target.retention);
        let may_sweep = !self.health.is_full();
        if !self.ctx.control.state().has(Feature::Sweeps) {
            return None;
        }

        let progress = self.progress(set);
        let sweep = progress.reach.sweep.get_or_insert_with(|| Sweep::counting_from(now_ms));
        (may_sweep && sweep.is_due(period, &set.to_string(), now_ms)).then(|| sweep.clone())
    }

    /// Starts the job that has been due longest.
    async fn next_job(&mut self, first: &Contents) -> Result<Option<Running>, StoreError> {
        let checks = self.asked_checks().await?;
        let queue = self.queue(first, checks);
        let Some((_, set, waiting)) = queue.into_iter().min_by_key(|(place, ..)| *place) else {
            return Ok(None);
        };

        let job = Job {
            ctx: self.ctx.clone(),
            objects: self.catalog.objects.clone(),
            published: self.catalog.contents.clone(),
            arrived: self.arrived.clone(),
            epoch: take_epoch(&self.ctx).await?,
        };
        let work = match waiting {
            Waiting::Copying(group, later) => job.copy(group, later).map(Done::Copied).boxed_local(),
            Waiting::Maintenance(check) => job
                .maintain(
                    set.clone(),
                    self.progress(&set).reach.clone(),
                    check,
                    self.due_sweep(&set),
                )
                .map(Done::Maintained)
                .boxed_local(),
        };
        Ok(Some(work.map(|done| (set, done)).boxed_local()))
    }

    /// Takes the result of a job. The next round publishes it.
    pub fn finish(&mut self, set: &ReplicaSetId, done: Done) {
        let now_ms = self.ctx.now_ms();
        match done {
            Done::Copied(Err(reason)) => self.progress(set).copying = LastTurn::ended(now_ms, Some(reason)),
            Done::Maintained(Err(reason)) => self.progress(set).maintenance = LastTurn::ended(now_ms, Some(reason)),
            Done::Copied(Ok(group)) => {
                for member in group.members.keys() {
                    let progress = self.progress(member);
                    progress.due = None;
                    progress.copying = LastTurn::ended(now_ms, None);
                }
                self.arrived.push(group);
            }
            Done::Maintained(Ok(done)) => {
                let progress = self.progress(set);
                progress.maintenance = LastTurn::ended(now_ms, None);
                progress.reach.maintained_ms = Some(now_ms);
                progress.reach.is_unchecked = false;
                progress.reach.damage = done.damage.into_iter().next_back();
                // An unfinished sweep goes on after the short rest.
                progress.has_changed = done.sweep.as_ref().is_some_and(|sweep| sweep.last_pack.is_some());
                progress.reach.sweep = done.sweep.or(progress.reach.sweep.take());

                let grooming = self.catalog.contents.state.grooms.get_or_default(set);
                grooming.condemned.extend(done.condemned);
            }
        }
    }
}
