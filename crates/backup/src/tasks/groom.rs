//! The Groom actor: removes what nothing refers to any more. Unreferenced image manifests and sync slices go in every round
//! ([`leftovers`]). Packs of blocks go when it is worth the work ([`when`]), after their live blocks were counted ([`packs`]).
//!
//! A pack goes in three steps: its live blocks are copied to other packs, the control state *condemns* it, and it is deleted.
//! `asked` is a user's request for a groom, which skips the pauses and the thresholds. Begin at `step`, at the end of this file.
//!
//! The actor can be interrupted anywhere: unfinished work is in the control state, or is found again.

mod leftovers;
mod marks;
mod packs;
pub mod when;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::grooms::{Asked, Grooming, PACKS_PER_COMMAND};
use headwater_cluster::{Command, GroomReport, ReplicaSet, State};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::history;
use headwater_daemon_context::submit::submit;
use headwater_daemon_context::work::{Gauge, NextStep, Progress, Work, WorkError};
use headwater_model::erasure::Sweep;
use headwater_model::{Feature, Incarnation, Phase, ReplicaSetId, limits};
use headwater_store::pack::groom::Thresholds;
use headwater_store::saved_listing::Extent;
use tokio::time::Instant;

use crate::replica_set::ReplicaSetContext;
use crate::replica_set::head_requests::HeadOwner;
use crate::tasks::window_images;
use when::{Decision, GroomInputs};

/// How often all images are listed. Daily is enough: images that a saved listing lacks only take space meanwhile.
const WHOLE_LISTING_EVERY: Duration = Duration::from_secs(24 * 3600);

/// The actor that removes what nothing of a replica set refers to.
pub struct GroomActor {
    set: Arc<ReplicaSetContext>,
    head: Arc<dyn HeadOwner>,
    next_round: Instant,
    /// The ended incarnations whose sync slices are gone.
    emptied: BTreeSet<Incarnation>,
    /// When condemned packs are deleted next. They rest after the store has rejected a deletion.
    next_removal: Instant,
    /// When all images are listed next. That finds those which a former owner stored late, or which a user has undeleted.
    next_whole_listing: Instant,
    /// What was in use when leftovers were last removed.
    in_use_at_last_removal: Option<InUse>,
}

/// What a replica set uses. Its images and sync slices become leftovers when this changes.
#[derive(PartialEq, Eq)]
struct InUse {
    incarnation: Incarnation,
    phase: Phase,
    images: BTreeSet<leftovers::ImageName>,
}

impl GroomActor {
    /// Begins without memory. `is_retry`: the former work failed, so a round is due at once.
    pub fn new(set: Arc<ReplicaSetContext>, head: Arc<dyn HeadOwner>, is_retry: bool) -> Self {
        let delay = if is_retry {
            Duration::ZERO
        } else {
            set.ctx.tuning.maintenance_interval()
        };
        let next_round = Instant::now() + delay;
        GroomActor {
            set,
            head,
            next_round,
            emptied: BTreeSet::new(),
            next_removal: Instant::now(),
            next_whole_listing: Instant::now(),
            in_use_at_last_removal: None,
        }
    }

    /// Deletes condemned packs that are still there: a former owner, or this actor before it was interrupted, did not get to it.
    async fn remove_condemned(&mut self, state: &State, record: &ReplicaSet) -> Result<(), WorkError> {
        let is_due = |grooming: &&Grooming| grooming.asked.is_some() || self.next_removal <= Instant::now();
        let Some(grooming) = state.grooms.get(&self.set.id).filter(is_due) else {
            return Ok(());
        };

        let condemned: Vec<String> = grooming.condemned.iter().cloned().collect();
        for packs in condemned.chunks(PACKS_PER_COMMAND) {
            delete_condemned(&self.set, record, packs).await?;
        }
        if !condemned.is_empty() && self.set.ctx.store_health.rejection().is_some() {
            self.next_removal = Instant::now() + Duration::from_secs(limits::REJECTED_DELETION_REST_SECONDS);
        }
        Ok(())
    }

    /// Removes unreferenced images and sync slices. Where requests are billed, it looks only on request, once a day,
    /// or after what is in use has changed.
    async fn remove_leftovers(&mut self, is_asked: bool) -> Result<(), WorkError> {
        let now = Instant::now();
        let (state, record) = self.set.record()?;
        let in_use = self.set.ctx.saves_requests().then(|| InUse {
            incarnation: record.incarnation,
            phase: record.phase,
            images: leftovers::referenced_images(&state, &self.set.id),
        });

        if is_asked || self.next_whole_listing <= now {
            leftovers::remove(&self.set, &mut self.emptied, Extent::Whole).await?;
            self.next_whole_listing = now + WHOLE_LISTING_EVERY;
        } else if in_use.is_none() || in_use != self.in_use_at_last_removal {
            leftovers::remove(&self.set, &mut self.emptied, Extent::Recent).await?;
        }
        self.in_use_at_last_removal = in_use;
        Ok(())
    }

    /// Drops the window images if none are wanted, and returns the reason then.
    async fn give_up_window_images(
        &self,
        record: &ReplicaSet,
        asked: Option<Asked>,
    ) -> Result<Option<&'static str>, WorkError> {
        if record.window_images.is_empty() || asked.is_some_and(|asked| asked.dry_run) {
            return Ok(None);
        }
        let reason = window_images::why_unwanted(&self.set);
        if let Some(reason) = reason {
            window_images::drop_all(&self.set, reason).await?;
        }
        Ok(reason)
    }

    /// Whether to groom the packs now, with a reason for users either way.
    fn decide(&self, state: &State, record: &ReplicaSet, asked: Option<Asked>) -> Decision {
        if record.phase != Phase::Complete {
            let why = format!(
                "packs are groomed once the initial sync is complete; it is {}",
                record.phase.text()
            );
            return Decision::Wait { why };
        }

        when::decide(
            &self.set.ctx.tuning.groom,
            &GroomInputs {
                asked: asked.is_some(),
                last: state
                    .grooms
                    .get(&self.set.id)
                    .and_then(|grooming| grooming.last.as_ref()),
                packs_bytes: self.set.repository.blocks().known_bytes(),
                is_full: self.set.ctx.store_health.is_full(),
                must_sweep: due_sweep(&self.set.ctx, &self.set.id).is_some(),
                now_ms: self.set.ctx.now_ms(),
            },
        )
    }

    /// Grooms the packs, and records the report. A failure goes into that report, unless another daemon owns the set by now.
    async fn groom_packs(&self, why: String, asked: Option<Asked>, record: &ReplicaSet) -> Result<(), WorkError> {
        tracing::info!(why, "groom begins");
        let mut report = GroomReport {
            asked_ms: asked.map(|asked| asked.at_ms),
            began_ms: self.set.ctx.now_ms(),
            why,
            dry_run: asked.is_some_and(|asked| asked.dry_run),
            ..GroomReport::default()
        };

        let thresholds = if asked.is_some() || self.set.ctx.store_health.is_full() {
            Thresholds::all_dead_blocks()
        } else {
            self.set.ctx.tuning.groom.thresholds
        };
        let ended = packs::groom(&self.set, &*self.head, record, thresholds, &mut report).await;
        report.ended_ms = self.set.ctx.now_ms();
        report.error = match ended {
            Ok(()) => None,
            Err(WorkError::Fenced(message)) => return Err(WorkError::Fenced(message)),
            Err(WorkError::Retry(message) | WorkError::Blocked(message)) => Some(message),
        };

        tracing::info!(
            packs = report.packs_removed,
            before = report.bytes_before,
            after = report.bytes_after,
            copied = report.copied_bytes,
            seconds = (report.ended_ms - report.began_ms) / 1000,
            error = report.error,
            "groom ended"
        );

        let command = Command::ReportGroom {
            set: self.set.id.clone(),
            epoch: record.epoch,
            report,
        };
        submit(&self.set.ctx.control, command).await?;
        Ok(())
    }
}

/// The record of a replica set whose next groom must [sweep](headwater_model::erasure).
pub fn due_sweep(ctx: &NodeContext, set: &ReplicaSetId) -> Option<Sweep> {
    let state = ctx.control.state();
    let sweep = state.grooms.get(set)?.sweep.as_ref()?;
    let period = ctx.erasure_period(state.deployments.get(set.deployment())?.schedule.retention);

    let is_due = sweep.is_due(period, &set.to_string(), ctx.expiry_time_ms());
    (is_due && !ctx.lacks_space_for(limits::PACK_TARGET_BYTES as u64)).then(|| sweep.clone())
}

async fn record_sweep(set: &ReplicaSetContext, record: &ReplicaSet, sweep: Sweep) -> Result<(), WorkError> {
    let command = Command::RecordSweep {
        set: set.id.clone(),
        epoch: record.epoch,
        sweep,
    };
    submit(&set.ctx.control, command).await?;
    Ok(())
}

/// Deletes packs that the control state lists as condemned, then reports that they are gone.
pub async fn delete_condemned(set: &ReplicaSetContext, record: &ReplicaSet, packs: &[String]) -> Result<(), WorkError> {
    if !history::agrees(&set.ctx, history::RECENT).await? {
        // They stay condemned, so a later round deletes them.
        return Ok(());
    }
    let gone = set.repository.blocks().remove_condemned(packs).await?;
    report_removed(set, record, &gone).await
}

async fn report_removed(set: &ReplicaSetContext, record: &ReplicaSet, packs: &[String]) -> Result<(), WorkError> {
    let removal = Command::PacksRemoved {
        set: set.id.clone(),
        epoch: record.epoch,
        packs: packs.to_vec(),
    };
    submit(&set.ctx.control, removal).await?;
    Ok(())
}

impl Work for GroomActor {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let (state, record) = self.set.record()?;
        let asked = state.grooms.get(&self.set.id).and_then(|grooming| grooming.asked);
        let now = Instant::now();
        let is_asked_now = asked.is_some() && record.phase == Phase::Complete;
        if now < self.next_round && !is_asked_now {
            return Ok(NextStep::After(self.next_round - now));
        }

        let has_sweep = state
            .grooms
            .get(&self.set.id)
            .is_some_and(|grooming| grooming.sweep.is_some());
        if !has_sweep && state.has(Feature::Sweeps) {
            record_sweep(&self.set, &record, Sweep::counting_from(self.set.ctx.expiry_time_ms())).await?;
        }

        self.remove_condemned(&state, &record).await?;
        let reason_for_drop = self.give_up_window_images(&record, asked).await?;
        self.remove_leftovers(asked.is_some()).await?;
        self.next_round = now + self.set.ctx.tuning.maintenance_interval() * self.set.ctx.upkeep_intervals();

        let decision = match reason_for_drop {
            // Dropping the window images has freed blocks that the last groom counted as live, so `decide` would not know.
            Some(why) if asked.is_none() && record.phase == Phase::Complete => Decision::Run { why: why.to_owned() },
            _ => self.decide(&state, &record, asked),
        };
        match decision {
            Decision::Wait { why } => self.set.live_status.set_groom_decision(why),
            Decision::Run { why } => {
                self.set.live_status.set_groom_decision(format!("running now: {why}"));
                self.groom_packs(why, asked, &record).await?;
                let (state, record) = self.set.record()?;
                let next = match self.decide(&state, &record, None) {
                    Decision::Wait { why } => why,
                    Decision::Run { why } => format!("due now: {why}"),
                };
                self.set.live_status.set_groom_decision(next);
            }
        }
        Ok(NextStep::After(
            self.next_round.saturating_duration_since(Instant::now()),
        ))
    }

    fn gauge(&self) -> Option<Gauge> {
        let blocks = self.set.block_gauge();
        // The head writes blocks too, so only fewer packs show that a groom works.
        let set = self.set.clone();
        let fewest_packs = Cell::new(u64::MAX);
        Some(Box::new(move || {
            fewest_packs.set(fewest_packs.get().min(set.repository.blocks().stats().packs));
            Progress {
                achieved: fewest_packs.get(),
                ..blocks()
            }
        }))
    }
}
