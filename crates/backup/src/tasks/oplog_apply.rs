//! The OplogApply actor: once the initial sync is complete, it owns the head, applies the stored oplog, writes images
//! on request, and publishes recovery images and repairs.
//!
//! Begin at `step`, at the end of this file. It applies a few slices, and then serves whatever waits for the head.
//!
//! A *recovery image* is the one from which the head is opened after a restart or a failover. Other actors never hold the head:
//! they leave requests in `image_requests`, `read` and `repair`, which wait there until the head is at a suitable position.
//!
//! The checkpoint of a sharded cluster limits how far the head may go. For its image, the head also applies the later commits of
//! transactions that were prepared by then. It is then *ahead* of its position, and gives no recovery image and no other snapshot
//! until the oplog has reached those commits.
//!
//! After a failover the former owner may still store slices. This actor looks for them, and *adopts* them into its index.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_cluster::checkpoints::{self, ApplyLimit, MemberImage};
use headwater_cluster::integrity::RepairedImage;
use headwater_cluster::{Command, ImageRef};
use headwater_daemon_context::submit::submit;
use headwater_daemon_context::work::{Gauge, NextStep, Work, WorkError};
use headwater_host::Backoff;
use headwater_model::{Feature, Optime, SnapshotId, Ts};
use headwater_point_in_time::materialize::{MaterializeError, look_ahead};
use headwater_protocol::error::RequestErrorKind;
use headwater_store::oplog_store::{OplogReader, OplogSlice, OplogStore};
use tokio::time::Instant;

use crate::replica_set::ReplicaSetContext;
use crate::replica_set::head_requests::{ImageRequest, ReadRequest, RepairKind, RepairRequest};
use crate::tasks::head_store::HeadStore;
use crate::tasks::replay_backlog::ReplayBacklog;
use crate::tasks::source_watch::SourceWatch;
use crate::tasks::window_images::WindowImages;
use crate::tasks::{ddl_in_progress, snapshot};

/// The most slices that one step applies, so that requests for images never wait long.
const SLICES_PER_STEP: usize = 8;

/// The actor that owns a head, and keeps it current.
pub struct OplogApplyActor {
    set: Arc<ReplicaSetContext>,
    head: HeadStore,
    /// Entries reach the head through this watch, which looks out for losses at the source.
    watch: SourceWatch,
    reader: OplogReader,
    /// A slice with entries that an open checkpoint does not let through yet.
    held_slice: Option<OplogSlice>,
    /// The position of the last recovery image.
    recovery_image_at: Optime,
    /// When that image was published, or else when this actor began.
    recovery_image_ms: i64,
    /// The oplog that was applied since then, which a new owner would have to replay.
    backlog: ReplayBacklog,
    /// Decides which recovery images are kept as window images.
    window: WindowImages,
    /// The head has all repairs up to this position, and no later one.
    has_repairs_until: Optime,
    oplog: Arc<OplogStore>,
    /// When to look for slices of a former owner.
    next_adoption: Instant,
    adoption_backoff: Backoff,
    /// Whether the former head failed, and this one has not published a recovery image yet.
    is_retry: bool,
    /// The requests for images that wait for the head, each with the number of compactions that must have ended.
    image_requests: Vec<(ImageRequest, u64)>,
    /// A read for the comparison with the source. That waits for each answer, so a request replaces the one before.
    pub read: Option<ReadRequest>,
    /// The corrections that the comparison wants to take effect.
    pub repair: Option<RepairRequest>,
}

/// The pause between two looks for slices that a former owner may still store. It doubles while there are none, since each
/// look is a request to the store.
const LOOK_PAUSE: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(10);
/// After so many looks that found nothing, new slices are taken to come from the agent, and not from a former owner.
const LOOKS_UNTIL_SETTLED: u32 = 5;
/// While the agent's slices arrive, the next look waits until they stop for this long: longer than the ten seconds between the
/// no-ops of an idle server. The wait grows with the cluster, since a large agent sends several no-ops at once.
const AGENT_GONE_AFTER: Duration = Duration::from_secs(15);

/// Opens the head from its recovery image. If damage has left nothing of that, the newest snapshot and more oplog give the same.
async fn open_head(set: &Arc<ReplicaSetContext>, recovery_image: &ImageRef) -> Result<HeadStore, WorkError> {
    let state = set.state()?;
    let is_usable = |id, image| state.is_readable(&set.id, id, image);
    let snapshots = state
        .snapshots_of(&set.id)
        .filter_map(|((_, id), snapshot)| Some((id, snapshot.image.as_ref()?)));
    let usable =
        snapshots.filter(|(id, image)| image.incarnation == recovery_image.incarnation && is_usable(Some(id), image));
    let fallback = usable.map(|(_, image)| image).max_by_key(|image| image.at);

    match (HeadStore::open(set.clone(), recovery_image).await, fallback) {
        (Err(error), Some(image)) if !is_usable(None, recovery_image) => {
            tracing::warn!(set = %set.id, "the head begins with a snapshot, since its recovery image is damaged: {error}");
            HeadStore::open(set.clone(), image).await
        }
        (opened, _) => opened,
    }
}

impl OplogApplyActor {
    /// Opens the head from the last recovery image. `is_retry`: the former head failed.
    pub async fn open(set: Arc<ReplicaSetContext>, is_retry: bool) -> Result<Self, WorkError> {
        let (_, record) = set.record()?;
        let recovery_image = record
            .recovery_image
            .clone()
            .ok_or_else(|| WorkError::Retry("no recovery image yet".into()))?;

        let stores = set.stores(record.incarnation).await?;
        let mut head = open_head(&set, &recovery_image).await?;
        let watch = SourceWatch::new(set.clone(), head.incarnation, &mut head.head);
        let applied = head.head.applied();
        set.live_status.set_applied(head.incarnation, applied);
        let reader = stores.oplog.read(applied);
        let recovery_image_ms = set.ctx.host.clock.now_ms();

        Ok(OplogApplyActor {
            window: WindowImages::new(&set, &stores.oplog, recovery_image.incarnation, applied),
            set,
            head,
            watch,
            reader,
            held_slice: None,
            recovery_image_at: recovery_image.at,
            recovery_image_ms,
            backlog: ReplayBacklog::default(),
            has_repairs_until: applied,
            oplog: stores.oplog,
            next_adoption: Instant::now(),
            adoption_backoff: Backoff::new(LOOK_PAUSE.start, LOOK_PAUSE.end),
            is_retry,
            image_requests: Vec::new(),
            read: None,
            repair: None,
        })
    }

    /// Accepts a request for an image. A groom's request waits for the compactions that run now: they may have written blocks
    /// before the groom began to count, and only their results refer to those.
    pub fn request_image(&mut self, request: ImageRequest) {
        let compactions = if request.is_snapshot {
            0
        } else {
            self.head.compactions_begun()
        };
        self.image_requests.push((request, compactions));
    }

    /// The head, ready for an image from which the watch can go on.
    fn head_with_notes(&mut self) -> &mut HeadStore {
        self.watch.leave_notes(&mut self.head.head);
        &mut self.head
    }

    async fn publish_recovery_image(&mut self) -> Result<(), WorkError> {
        let began = Instant::now();
        let (_, record) = self.set.record()?;
        self.head_with_notes().publish_recovery_image(&record).await?;
        self.recovery_image_at = self.head.head.applied();
        self.recovery_image_ms = self.set.ctx.now_ms();
        self.is_retry = false;
        self.backlog = ReplayBacklog::default();
        self.window.keep_if_due(&self.set, began).await
    }

    async fn apply_watched(&mut self, slice: &OplogSlice, until: Ts) -> Result<(), WorkError> {
        let head = &mut self.head.head;
        for entry in slice.entries(head.applied().ts, until)? {
            self.watch.apply(&entry, head).await?;
        }
        Ok(())
    }

    /// Applies a slice, and records in the control state whether an entry stops the head: no later point in time can be
    /// restored then.
    async fn apply(&mut self, slice: &OplogSlice, until: Ts) -> Result<(), WorkError> {
        self.backlog.add(&slice.payload);
        let outcome = self.apply_watched(slice, until).await;

        let (state, record) = self.set.record()?;
        let applied = self.head.head.applied();
        let recorded_stop = record.head_stop().map(|stop| stop.after);
        let stop = match &outcome {
            // An entry stops the head, and the control state does not say so yet.
            Err(WorkError::Blocked(reason)) if recorded_stop != Some(applied) && state.has(Feature::HeadStops) => {
                Some((applied, reason.clone()))
            }
            // The head has passed the entry that had stopped it, as after an upgrade. So the stop is cleared.
            Ok(()) if recorded_stop.is_some_and(|after| applied > after) => None,
            _ => return outcome,
        };

        let command = Command::SetHeadStop {
            set: self.set.id.clone(),
            incarnation: self.head.incarnation,
            epoch: record.epoch,
            stop,
        };
        let recorded = submit(&self.set.ctx.control, command).await;
        outcome.and(recorded.map(drop).map_err(WorkError::from))
    }

    /// Records the filter of the head if the control state has none: a recovery without the newest catalog has lost it.
    async fn recover_filter(&self) -> Result<(), WorkError> {
        let control = &self.set.ctx.control;
        let name = self.set.id.deployment();
        let filter = self.head.head.filter();
        if !filter.is_empty() && control.state().filter_of(name).is_none() {
            let command = Command::SetFilter {
                name: name.clone(),
                filter: filter.clone(),
                leaving: None,
            };
            submit(control, command).await?;
        }
        Ok(())
    }

    /// How far an open checkpoint lets the head go.
    fn checkpoint_limit(&self) -> Result<ApplyLimit, WorkError> {
        Ok(checkpoints::bound(&*self.set.state()?, &self.set.id))
    }

    /// The last position that may be applied; `None` for any.
    fn last_allowed(&self, bound: &ApplyLimit) -> Option<Ts> {
        match bound {
            ApplyLimit::Free => None,
            ApplyLimit::Here => Some(self.head.head.applied().ts),
            ApplyLimit::UpTo(at) | ApplyLimit::CheckpointTime(_, _, at) => Some(*at),
        }
    }

    /// Writes the image of a checkpoint once the head is exactly there: everything up to the checkpoint time is
    /// applied, and every transaction that was prepared by then is decided. Otherwise the next step tries again.
    ///
    /// Returns whether the control state has accepted an image.
    async fn write_checkpoint_image(&mut self, id: &SnapshotId, attempt: u32, at: Ts) -> Result<bool, WorkError> {
        let (state, record) = self.set.record()?;
        let applied = self.head.head.applied();
        if applied.ts > at {
            let why = format!(
                "the head of {} is at {}, past the checkpoint at {at}",
                self.set.id, applied.ts
            );
            let command = Command::FailCheckpoint {
                name: self.set.id.deployment().clone(),
                id: id.clone(),
                why,
            };
            submit(&self.set.ctx.control, command).await?;
            return Ok(false);
        }

        // This member may have no entry at the checkpoint time. A later entry then proves that no earlier one is to come.
        let has_reached_checkpoint =
            applied.ts == at || self.held_slice.as_ref().is_some_and(|slice| slice.header.last.ts > at);
        if !has_reached_checkpoint {
            return Ok(false);
        }
        let Some(commits) = self.later_commits(at).await? else {
            return Ok(false);
        };

        self.head.head.commit_early(&commits)?;
        let written = self.head_with_notes().snapshot_image(record.consistent_from).await?;
        let open = checkpoints::open_of(&state, self.set.id.deployment());
        let members: Vec<&str> = open
            .iter()
            .flat_map(|(_, open)| open.members.keys())
            .map(String::as_str)
            .collect();
        let command = Command::ReportCheckpointImage {
            set: self.set.id.clone(),
            id: id.clone(),
            attempt,
            epoch: record.epoch,
            image: MemberImage {
                image: written.image.clone(),
                stored_bytes: written.stored_bytes,
                under_way: ddl_in_progress::read(&self.head.head, &members).await?,
                completed_ms: self.set.ctx.host.clock.now_ms(),
            },
        };

        let submitted = submit(&self.set.ctx.control, command).await;
        if submitted
            .as_ref()
            .is_err_and(|error| error.kind == RequestErrorKind::Unavailable)
        {
            // The command may still be applied, so the image is kept for as long as that can take.
            return submitted.map(|_| false).map_err(WorkError::from);
        }

        self.set.image_published(&written.image);
        drop(written.groom_guard);
        match submitted {
            Ok(_) => Ok(true),
            Err(error) if error.kind == RequestErrorKind::Stale => Err(WorkError::Fenced(error.message)),
            // The checkpoint has failed meanwhile.
            Err(error) => {
                let reason = error.message;
                tracing::info!("an image for checkpoint {id} was not taken: {reason}");
                Ok(false)
            }
        }
    }

    /// The later commits that belong to the checkpoint; `None` while a transaction that was prepared by then is undecided.
    async fn later_commits(&self, at: Ts) -> Result<Option<Vec<Bytes>>, WorkError> {
        let mut lookahead = self.head.head.lookahead(at);
        let read = look_ahead(&mut lookahead, self.oplog.read(self.head.head.applied()), at).await;
        read.map_err(|error| match error {
            MaterializeError::Oplog(error) => error.into(),
            other => WorkError::Blocked(other.to_string()),
        })?;
        Ok((lookahead.undecided() == 0).then(|| lookahead.into_commits()))
    }

    /// After the initial sync, a change to a document that the head does not have means that something went wrong before.
    fn report_missing(&mut self) {
        let missing = self.head.take_missing();
        if !missing.is_empty() {
            let text = format!(
                "{} changes matched no document; `headwater verify source {} --full` repairs the backup",
                missing.len(),
                self.set.id.deployment()
            );
            tracing::error!("{text}");
            self.watch.changed_without_oplog(
                self.recovery_image_at.ts,
                &format!("{} changes matched no document", missing.len()),
            );
            self.set.live_status.set_missing(text, self.set.ctx.host.clock.now_ms());
        }
    }

    /// Answers the requests of a comparison with the source. A read waits only for the transactions that were prepared by its
    /// own position, since a busy shard may never be without one.
    async fn answer_comparison(&mut self) -> Result<(), WorkError> {
        let head = &mut self.head.head;
        let applied = head.applied();
        let is_asked = self.read.is_some() || self.repair.is_some();
        if !is_asked || head.is_ahead() {
            return Ok(());
        }

        let wanted = self.read.as_ref().map(|request| request.at_least);
        self.set
            .live_status
            .set_undecided_from(wanted.and_then(|at| head.undecided_by(at)));
        if let Some(request) = self.read.take_if(|request| head.has_all_until(request.at_least)) {
            (request.read)(head);
        }

        let state = self.set.state()?;
        // The repaired image must be later than every image without the repair, and no checkpoint may be open.
        let may_repair = self.repair.is_some()
            && matches!(checkpoints::bound(&state, &self.set.id), ApplyLimit::Free)
            && self.head.last_image_at < Some(applied)
            && state.may_repair_at(&self.set.id, applied.ts);
        if may_repair
            && let Some(request) = self.repair.take()
            && !request.answer.is_closed()
            && self.head.head.is_followed_by(&request.repair)
        {
            self.repair(request).await?;
        }
        Ok(())
    }

    /// Lets a repair take effect, and publishes the image that preserves it. After an error the head is opened again, so
    /// that it never goes on with a repair that the control state lacks.
    async fn repair(&mut self, request: RepairRequest) -> Result<(), WorkError> {
        let (_, record) = self.set.record()?;
        self.head.apply_repair(&request.repair).await?;
        // `is_copy`: the repair corrects no difference, but adds collections that the backup has not had before.
        let (example, is_copy) = match request.kind {
            RepairKind::Difference(example) => (example, false),
            RepairKind::Copy => (String::new(), true),
            RepairKind::Healing => {
                // The head has what the oplog says again, so earlier images can be replayed across this position.
                self.publish_recovery_image().await?;
                let _ = request.answer.send(self.recovery_image_at.ts);
                return Ok(());
            }
        };

        let written = self.head_with_notes().snapshot_image(record.consistent_from).await?;
        let now_ms = self.set.ctx.host.clock.now_ms();
        let command = Command::PublishRepair {
            set: self.set.id.clone(),
            epoch: record.epoch,
            repaired: RepairedImage {
                snapshot: snapshot::next_id(&self.set.ctx.host, &self.set.ctx.control.state(), &self.set.id)?,
                image: written.image.clone(),
                stored_bytes: written.stored_bytes,
                completed_ms: now_ms,
                example,
                is_copy,
            },
        };
        submit(&self.set.ctx.control, command).await?;
        self.set.image_published(&written.image);

        self.recovery_image_at = written.image.at;
        self.recovery_image_ms = now_ms;
        self.has_repairs_until = written.image.at;
        if !is_copy {
            self.head.take_missing();
            self.set.live_status.clear_missing(i64::MAX);
        }
        // The comparison may have stopped waiting.
        let _ = request.answer.send(written.image.at.ts);
        Ok(())
    }

    /// Fails if the head lacks a repair: a command that seemed to have failed was applied after the head was opened again.
    fn require_repairs(&self) -> Result<(), WorkError> {
        let state = self.set.ctx.control.state();
        let record = self.set.record_in(&state)?;
        match state.repair_after(&self.set.id, record.incarnation, self.has_repairs_until.ts) {
            Some(_) => Err(WorkError::Retry(
                "the head is opened again from its repaired image".to_owned(),
            )),
            None => Ok(()),
        }
    }

    /// In how many milliseconds a recovery image is due; `None` if there is nothing for one.
    fn recovery_image_in_ms(&self, is_caught_up: bool) -> Option<i64> {
        let head = &self.head.head;
        // An image of a head that is ahead shows more than its position says. Only its checkpoint takes that into account.
        // No-ops count as news too, since snapshots age by the position of this image.
        let has_news = head.applied() > self.recovery_image_at && !head.is_ahead();

        // A new image also replaces a damaged one, and spares a new owner damaged oplog.
        let ctx = &self.set.ctx;
        let state = self.set.ctx.control.state();
        let is_sound = state
            .integrity_of(&self.set.id)
            .is_none_or(|known| known.damage.is_empty());
        let intervals = if is_sound {
            self.backlog.intervals(ctx.saves_requests(), ctx.upkeep_intervals())
        } else {
            1
        };
        let due_ms = self.recovery_image_ms + i64::from(intervals) * ctx.tuning.recovery_image_seconds as i64 * 1000;

        // The image may be what failed, so the head has recovered only once it has written one.
        let is_urgent =
            (self.is_retry && is_caught_up) || self.window.is_due(&self.set, self.head.incarnation, head.applied());
        let clock_was_set_back = headwater_cluster::times::is_misdated(self.recovery_image_ms, ctx.now_ms());
        if !has_news {
            None
        } else if is_urgent || clock_was_set_back {
            Some(0)
        } else {
            Some(due_ms - self.set.ctx.now_ms())
        }
    }

    /// Looks for slices that a former owner has stored, if it is time to. Returns whether there are any.
    /// `is_waited_for` says that an image or a checkpoint waits for the head, which shortens the pause between two looks.
    async fn adopt_slices(&mut self, is_waited_for: bool) -> Result<bool, WorkError> {
        let now = Instant::now();
        if is_waited_for {
            self.adoption_backoff.reset();
            self.next_adoption = self.next_adoption.min(now + LOOK_PAUSE.start);
        }
        if now < self.next_adoption {
            return Ok(false);
        }

        let is_found = self.held_slice.is_none() && self.oplog.adopt_next().await?;
        if is_found {
            self.adoption_backoff.reset();
        }
        self.next_adoption = now + self.adoption_backoff.next_pause();
        Ok(is_found)
    }

    /// Applies up to [`SLICES_PER_STEP`] slices. Returns whether more may be waiting, and the limit that a checkpoint sets.
    async fn apply_next_slices(&mut self) -> Result<(NextStep, ApplyLimit), WorkError> {
        let mut next_step = NextStep::Idle;
        let mut has_applied = false;
        let mut bound = ApplyLimit::Free;
        for _ in 0..SLICES_PER_STEP {
            let next = match self.held_slice.take() {
                None => self.reader.next().await?,
                held_slice => held_slice,
            };
            let Some(slice) = next else {
                next_step = NextStep::Idle;
                break;
            };

            // Read the control state after the slice. The agent writes a no-op entry only after its checkpoint is known
            // here, so a slice from before that has nothing that must wait.
            bound = self.checkpoint_limit()?;
            let last_allowed = self.last_allowed(&bound);
            self.apply(&slice, last_allowed.unwrap_or(Ts::MAX)).await?;
            if last_allowed.is_some_and(|last_allowed| slice.header.last.ts > last_allowed) {
                self.held_slice = Some(slice);
                break;
            }

            self.head.flush_if_needed().await?;
            self.window.count(&slice);
            next_step = NextStep::Again;
            has_applied = true;
        }

        // The loop may have ended before it read the limit, or the limit may have changed while it waited for a slice.
        if next_step == NextStep::Idle {
            bound = self.checkpoint_limit()?;
        }
        // Slices arrive although the looks find none, so the agent sends them here. The next look can wait.
        if has_applied && self.adoption_backoff.failures() >= LOOKS_UNTIL_SETTLED {
            self.next_adoption = Instant::now() + AGENT_GONE_AFTER * self.set.ctx.upkeep_intervals();
        }
        Ok((next_step, bound))
    }

    /// Writes an image for each request that the head can fulfil at this position.
    async fn answer_image_requests(&mut self, applied: Optime) -> Result<(), WorkError> {
        let is_exact = !self.head.head.is_ahead();
        let is_ready = |(request, compactions): &mut (ImageRequest, u64)| {
            is_exact && request.at_least <= applied.ts && self.head.has_ended_compactions(*compactions)
        };
        let ready: Vec<_> = self.image_requests.extract_if(.., is_ready).collect();

        for (request, _) in ready {
            let (_, record) = self.set.record()?;
            let image = if request.is_snapshot {
                self.head_with_notes().snapshot_image(record.consistent_from).await?
            } else {
                self.head_with_notes().image(record.consistent_from).await?
            };
            // If the receiver has stopped waiting, a groom removes the image.
            let _ = request.answer.send(image);
        }
        Ok(())
    }
}

/// Applies a slice, up to and including `until`; entries at or before the head's position are ignored.
pub fn apply_slice(head: &mut HeadStore, slice: &OplogSlice, until: Ts) -> Result<(), WorkError> {
    for entry in slice.entries(head.head.applied().ts, until)? {
        head.head.apply(entry)?;
    }
    Ok(())
}

impl Work for OplogApplyActor {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        self.require_repairs()?;
        let (mut next_step, bound) = self.apply_next_slices().await?;
        if let ApplyLimit::CheckpointTime(id, attempt, at) = bound
            && self.write_checkpoint_image(&id, attempt, at).await?
        {
            next_step = NextStep::Again;
        }

        self.image_requests.retain(|(request, _)| !request.answer.is_closed());
        let is_waited_for = !self.image_requests.is_empty() || !matches!(self.checkpoint_limit()?, ApplyLimit::Free);
        if next_step == NextStep::Idle && self.adopt_slices(is_waited_for).await? {
            next_step = NextStep::Again;
        }

        let applied = self.head.head.applied();
        self.set.live_status.set_applied(self.head.incarnation, applied);
        self.head.give_erasure_turns();
        self.head.flush_if_needed().await?;
        self.report_missing();
        self.recover_filter().await?;
        self.watch.report(&mut self.head.head).await;

        self.answer_comparison().await?;
        if self.read.is_some() || self.repair.is_some() || self.head.head.is_ahead() {
            self.set.live_status.expect_entries();
        }

        self.answer_image_requests(applied).await?;
        if self
            .recovery_image_in_ms(next_step == NextStep::Idle)
            .is_some_and(|ms| ms <= 0)
        {
            self.publish_recovery_image().await?;
        }

        let look_in_ms = self.next_adoption.saturating_duration_since(Instant::now()).as_millis() as i64 + 1;
        Ok(match next_step {
            NextStep::Idle if self.head.is_busy() => NextStep::Soon,
            NextStep::Idle => NextStep::after_ms(self.recovery_image_in_ms(true).unwrap_or(i64::MAX).min(look_in_ms)),
            next_step => next_step,
        })
    }

    fn gauge(&self) -> Option<Gauge> {
        Some(self.set.block_gauge())
    }
}

#[cfg(test)]
mod tests;
