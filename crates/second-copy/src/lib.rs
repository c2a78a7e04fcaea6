//! Second copies. A copy is an ordinary store with its own claim, keys and catalog, so `--store` and a recovery need nothing
//! else. It is no mirror of objects: each snapshot is read, verified and written anew, and no deletion is passed on.
//!
//! Write order: data key → packs → image → oplog → catalog → record in the control state, which lets the first store go on.
//!
//! The leader writes a copy, and not the owners of the replica sets: a copy has one catalog, a checkpoint enters it as a whole,
//! and it outlives the deployments. The leader only reads the first store, and shares no lock with the backup.
//!
//! Begin with [`Copier`], the actor. `writer.rs` has its rounds, and `contents.rs` decides what a copy keeps. The *first store*
//! is the one that the backups are written to.
//!
//! A *round* is short: it copies new oplog, and publishes the catalog. A *job* may take hours: it copies the blocks of a
//! snapshot, or scrubs and grooms. At most one job runs, across many rounds. It is no task of its own, but a future that the
//! actor polls during each round and during the pause after it. `queue.rs` chooses the next one.

mod audit_log;
mod blocks;
mod catalog;
mod checks;
mod claim;
mod contents;
mod deletions;
mod jobs;
mod oplog;
mod queue;
mod writer;

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::time::Duration;

pub use claim::has_writer;
use futures::future::{Either, MaybeDone, join_all, maybe_done, select};
use headwater_cluster::Command;
use headwater_cluster::copies::{self, CopyCommand, NewStore};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::copies::CopyTarget;
use headwater_daemon_context::history;
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_model::redact::short_reason;
use headwater_model::{Feature, limits};
use headwater_peers::shared_settings::SharedSettings;
use headwater_store::objects::StoreError;
use headwater_store::{layout, markers};
use writer::{Running, Writer};

/// The longest pause between two rounds, and so before a new snapshot is copied. Even a round without work shows another cluster
/// that asks that this copy has a writer.
const PAUSE: Duration = Duration::from_secs(5);

/// How long the new store of a copy may take to list its few markers. All other copies wait meanwhile.
const NEW_STORE_ANSWERS_WITHIN: Duration = Duration::from_secs(10);

/// Looks into the store that the settings now give to a known copy, which may have been moved there.
async fn inspect_new_store(ctx: &NodeContext, target: &CopyTarget) -> NewStore {
    let list = async { markers::list(target.objects(&ctx.host).await?.as_ref()).await };
    let listed = tokio::time::timeout(NEW_STORE_ANSWERS_WITHIN, list).await;
    let listed = listed.map_err(|_| "it does not answer".to_owned())?;
    let listed = listed.map_err(|error| short_reason(&error.to_string()))?;

    let state = ctx.control.state();
    let own = listed.into_iter().filter(|marker| marker.cluster == state.cluster);
    Ok(own.map(|marker| (marker.number, marker.token)).collect())
}

/// Submits commands to the control state, several at once.
async fn record_all(ctx: &NodeContext, commands: Vec<CopyCommand>) -> Result<(), StoreError> {
    for commands in commands.chunks(limits::COPY_OPLOGS_AT_ONCE) {
        let submitted = commands
            .iter()
            .map(|command| ctx.control.submit(Command::Copy(command.clone())));
        for answer in join_all(submitted).await {
            answer.map_err(|error| StoreError::unavailable("the control state", error))?;
        }
    }
    Ok(())
}

/// Since when something fails, and the latest reason. The time of a `known` failure is kept. `None` without a `reason`.
fn failure_record(known: Option<&(i64, String)>, reason: Option<&str>, now_ms: i64) -> Option<(i64, String)> {
    Some((known.map_or(now_ms, |(since_ms, _)| *since_ms), short_reason(reason?)))
}

/// The actor that writes one copy, on the leader.
pub struct Copier {
    ctx: NodeContext,
    /// The settings of its copy; for `None`, see [`Copier::needed`].
    target: Option<CopyTarget>,
    /// `None` until the copy is claimed, and again after the right to write it was lost.
    writer: Option<Writer>,
    /// `Gone` without a job, `Future` while one runs, and `Done` while its result waits for the next round.
    job: MaybeDone<Running>,
}

impl Copier {
    /// The target of each worker that the leader needs. If its settings name no copy but the control state does, one worker
    /// without a target keeps those records up to date.
    pub fn needed(ctx: &NodeContext) -> Vec<Option<CopyTarget>> {
        if ctx.tuning.copies.is_empty() && !ctx.control.state().copies.is_empty() {
            vec![None]
        } else {
            ctx.tuning.copies.iter().cloned().map(Some).collect()
        }
    }

    /// Starts without memory.
    pub fn new(ctx: NodeContext, target: Option<CopyTarget>) -> Copier {
        Copier {
            ctx,
            target,
            writer: None,
            job: MaybeDone::Gone,
        }
    }

    /// Makes the records follow the settings. Returns whether the record of this worker's copy matches its settings.
    async fn configure(&self) -> Result<bool, StoreError> {
        let ctx = &self.ctx;
        let state = self.ctx.control.state();
        let own = SharedSettings::of(&ctx.tuning).copies;
        // The other daemons are asked for their settings only if the control state has a copy that the leader's settings lack.
        let mut others = BTreeMap::new();
        if copies::unknown_to(&state, &own).next().is_some() {
            let all = SharedSettings::of_others(ctx).await.into_iter();
            others.extend(all.map(|(node, settings)| (node, settings.map(|settings| settings.copies))));
        }

        let mut new_stores = BTreeMap::new();
        for target in &ctx.tuning.copies {
            if copies::unknown_to(&state, &own).any(|name| *name == target.name) {
                new_stores.insert(target.name.clone(), inspect_new_store(ctx, target).await);
            }
        }

        for command in copies::configure(&ctx.control.state(), ctx.node, &own, &others, &new_stores, ctx.now_ms()) {
            let answer = ctx.control.submit(command).await;
            answer.map_err(|error| StoreError::unavailable("the control state", error))?;
        }

        let state = ctx.control.state();
        let lacks = |name: &str| !own.contains_key(name) || copies::unknown_to(&state, &own).any(|other| other == name);
        checks::fail_if(ctx, |name| {
            lacks(name).then(|| "the leader's settings lack this copy, or give it another store".to_owned())
        })
        .await?;

        Ok(!self.target.as_ref().is_some_and(|target| lacks(&target.name)))
    }

    /// Runs a round while the job goes on.
    async fn round(&mut self, target: &CopyTarget) -> Result<(), StoreError> {
        if !history::agrees(&self.ctx, Duration::MAX).await? {
            // The copy would follow a control state that lacks holds and snapshots. As an error of the claim, this also ends the
            // writer and its job.
            return Err(catalog::claim_error(
                "it is not written while the control state and the store differ in their history",
            ));
        }

        let writer = match &mut self.writer {
            Some(writer) => writer,
            none => none.insert(Writer::open(&self.ctx, target).await?),
        };
        if let Some((set, done)) = Pin::new(&mut self.job).take_output() {
            writer.finish(&set, done);
        }

        let may_start_job = matches!(self.job, MaybeDone::Gone);
        if may_start_job {
            self.job = writer.round(may_start_job).await?.map_or(MaybeDone::Gone, maybe_done);
            return Ok(());
        }

        // Drive the running job during the round. If it ends first, its result waits in `self.job` for the next round.
        match select(pin!(writer.round(may_start_job)), &mut self.job).await {
            Either::Left((outcome, _)) => outcome.map(drop),
            Either::Right(((), round)) => round.await.map(drop),
        }
    }

    /// Runs a round, records whether it has failed, and gives the pause after it to the job.
    async fn run_round_and_report(&mut self, target: &CopyTarget) -> Result<NextStep, StoreError> {
        let error = self.round(target).await.err();

        // Without the right to write the copy, the writer and its job end. `catalog::claim_error` reports that under the key of
        // the claim. After any other error the job goes on, so that a network fault does not restart hours of work.
        let is_fenced = matches!(&error, Some(StoreError::Fenced { .. }));
        let is_claim_error = matches!(&error, Some(StoreError::Refused { key, .. }) if key == layout::CLAIM);
        if is_fenced || is_claim_error {
            self.writer = None;
            self.job = MaybeDone::Gone;
        }

        let copy = target.name.clone();
        let reason = error.map(|error| error.to_string());
        // The checks that wait for this copy fail with its round.
        checks::fail_if(&self.ctx, |name| if name == copy { reason.clone() } else { None }).await?;

        let known = self
            .ctx
            .control
            .state()
            .copies
            .get(&copy)
            .and_then(|known| known.problem.clone());
        let problem = failure_record(known.as_ref(), reason.as_deref(), self.ctx.now_ms());
        if problem != known {
            record_all(&self.ctx, vec![CopyCommand::SetProblem { copy, problem }]).await?;
        }

        let mut pause = if reason.is_none() && self.writer.as_ref().is_some_and(Writer::has_backlog) {
            Duration::ZERO
        } else {
            PAUSE.min(target.interval)
        };
        if !matches!(self.job, MaybeDone::Gone) {
            // The job runs only while it is awaited, so it uses up the pause.
            tokio::time::timeout(pause, &mut self.job).await.ok();
            pause = Duration::ZERO;
        }

        Ok(match reason {
            Some(reason) => NextStep::Retry(pause, format!("copy {}: {reason}", target.name)),
            None => NextStep::After(pause),
        })
    }
}

impl Work for Copier {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let state = self.ctx.control.state();
        if !state.has(Feature::Copies) || state.cluster.is_empty() {
            return Ok(NextStep::After(PAUSE));
        }

        let next = match (self.configure().await, self.target.clone()) {
            (Ok(true), Some(target)) => self.run_round_and_report(&target).await,
            (configured, _) => configured.map(|_| NextStep::After(PAUSE)),
        };
        // No failure of a copy may end the daemon.
        Ok(next.unwrap_or_else(|error| NextStep::Retry(PAUSE, error.to_string())))
    }
}
