//! Grooms the packs: counts live blocks, makes a plan, and carries it out in batches. Order of each batch: live blocks
//! durable elsewhere, packs condemned in the control state, packs deleted.
//!
//! Live are all blocks that a stored image refers to, whether the control state names it or not, and all blocks that are
//! written or asked for since the count began. What a running head has in memory is neither until it is flushed or compacted.
//! Therefore an image is requested after the count has begun: it waits for the compactions that run by then, and so includes
//! everything that the head had written before.
//!
//! A stopped deployment has no head. The groom then takes the lock of the head (`ReplicaSetContext::head`), so that no head
//! is still being closed, and none is opened meanwhile.
//!
//! In a full store the head cannot write that image, and fails. The groom then takes that lock too, and begins with the
//! packs that have no live block, which needs no write. For the others, a directory keeps a reserve.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use headwater_cluster::grooms::PACKS_PER_COMMAND;
use headwater_cluster::{Command, GroomReport, ReplicaSet};
use headwater_daemon_context::history::require_agreement;
use headwater_daemon_context::submit::submit;
use headwater_daemon_context::work::WorkError;
use headwater_model::{Feature, Phase, Ts, limits};
use headwater_store::pack::groom::{self, GroomPlan, LiveBlockScan, Thresholds};
use tokio::sync::OwnedMutexGuard;

use super::marks::{mark_needed, mark_window_images};
use super::{due_sweep, record_sweep, report_removed};
use crate::replica_set::ReplicaSetContext;
use crate::replica_set::head_requests::{HeadOwner, WrittenImage, image_from};

/// A groom ends once so many packs of a replica set wait for the store to allow their deletion: the control state lists them.
const UNDELETED_PACKS_MAX: usize = 1024;

/// How long the owner of the head may take to write an image, unless it goes on writing blocks.
const PATIENCE: Duration = Duration::from_secs(600);
/// The pause before the head is asked again: its shortest back-off.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// Grooms the packs, and records in `report` what was found and done, also if it fails. Any error ends the groom: a
/// block that is not known to be dead stays.
pub async fn groom(
    set: &Arc<ReplicaSetContext>,
    head: &dyn HeadOwner,
    record: &ReplicaSet,
    thresholds: Thresholds,
    report: &mut GroomReport,
) -> Result<(), WorkError> {
    let store = set.repository.blocks();
    // These stand if the groom ends before it has counted.
    report.bytes_before = store.known_bytes();
    report.bytes_after = report.bytes_before;

    // A block that dies after this time may still be counted as live.
    let began_ms = set.ctx.expiry_time_ms();
    require_agreement(&set.ctx).await?;
    let scan = store.begin_live_scan().await?;
    let mut scan = scan.ok_or_else(|| WorkError::Retry("another count of live blocks is running".to_owned()))?;
    // No image refers to the leaves of an initial sync. Those that arrive from now on count as alive.
    if set.record()?.1.phase != Phase::Complete {
        return Err(WorkError::Retry("a new initial sync has begun".to_owned()));
    }

    // The image is protected until its manifest is marked, so that it is not removed as unreferenced.
    let head = image_of_head(set, head).await?;
    let window_images = mark_needed(set, &mut scan).await?;
    let _no_head = match head {
        HeadState::Image(written) => {
            // No command will publish this image, so it no longer needs protection.
            set.image_published(&written.image);
            None
        }
        HeadState::None(guard) => Some(guard),
        // The next head begins with an image that is marked now, so it need not wait for the groom.
        HeadState::Failed(guard) => {
            drop(guard);
            None
        }
    };

    let window_bytes = Box::pin(mark_window_images(set, &mut scan, window_images, report.dry_run)).await?;
    let has_budget = set.state()?.has(Feature::WindowImageBudget);
    let stored = store.stored_size().await?;
    let sweep = due_sweep(&set.ctx, &set.id);
    let (plan, swept) = groom::plan_with(&scan.weigh().await?, thresholds, sweep.as_ref(), began_ms);

    (report.packs, report.bytes_before) = stored;
    report.bytes_after = report.bytes_before;
    report.window_image_bytes = has_budget.then_some(window_bytes);
    report.living_bytes = plan.living_bytes;
    report.dead_bytes = plan.dead_bytes;
    if report.dry_run {
        report.packs_removed = plan.packs.len() as u64;
        report.copied_bytes = plan.copied_bytes;
        report.bytes_after = report.bytes_before.saturating_sub(plan.freed_bytes);
        return Ok(());
    }

    carry_out(set, record, &scan, &plan, report).await?;
    match swept {
        Some(sweep) => record_sweep(set, record, sweep).await,
        None => Ok(()),
    }
}

/// Empties and deletes the packs of a plan, batch by batch. Any request may fail, so the report follows each one that succeeds.
async fn carry_out(
    set: &Arc<ReplicaSetContext>,
    record: &ReplicaSet,
    scan: &LiveBlockScan,
    plan: &GroomPlan,
    report: &mut GroomReport,
) -> Result<(), WorkError> {
    let store = set.repository.blocks();
    let mut undeleted = 0;
    for batch in groom::batches(plan, limits::PACK_TARGET_BYTES as u64, PACKS_PER_COMMAND) {
        let packs: Vec<String> = batch.iter().map(|pack| pack.key.clone()).collect();
        let copied_bytes = scan.condemn(&batch).await?;
        report.copied_bytes += copied_bytes;
        report.bytes_after += copied_bytes;

        require_agreement(&set.ctx).await?;
        let condemn = Command::CondemnPacks {
            set: set.id.clone(),
            epoch: record.epoch,
            packs: packs.clone(),
        };
        submit(&set.ctx.control, condemn).await?;

        let mut gone = Vec::new();
        for pack in &batch {
            if let Some(key) = scan.remove(std::slice::from_ref(pack)).await?.pop() {
                gone.push(key);
                report.packs_removed += 1;
                report.bytes_after = report.bytes_after.saturating_sub(pack.living_bytes + pack.dead_bytes);
            }
        }
        report_removed(set, record, &gone).await?;
        undeleted += packs.len() - gone.len();
        if undeleted >= UNDELETED_PACKS_MAX {
            break;
        }
    }

    (_, report.bytes_after) = store.stored_size().await?;
    if report.packs_removed > 0 && set.state()?.has(Feature::SavedListings) {
        store.save_listing(&[]).await?;
    }
    if undeleted > 0
        && let Some(reason) = set.ctx.store_health.rejection()
    {
        return Err(WorkError::Retry(format!(
            "{undeleted} packs stay in the store: {reason}"
        )));
    }
    Ok(())
}

/// How a groom learns which blocks only the head has.
enum HeadState {
    /// An image of the head as it is now.
    Image(WrittenImage),
    /// There is no head, and none can be opened while this lock is held.
    None(OwnedMutexGuard<()>),
    /// The same for a head that has failed in a full store.
    Failed(OwnedMutexGuard<()>),
}

/// Gets an image of the running head, or else the lock that proves that no head runs.
async fn image_of_head(set: &Arc<ReplicaSetContext>, head: &dyn HeadOwner) -> Result<HeadState, WorkError> {
    let state = set.state()?;
    let deployment = state.deployments.get(set.id.deployment());
    if !deployment.is_some_and(|deployment| deployment.active) {
        // The task that had the head may not have noticed yet that the deployment was stopped.
        let guard = set.head.clone().try_lock_owned();
        return guard.map(HeadState::None).map_err(|_| {
            WorkError::Retry(
                "the deployment was stopped, and its head is still being closed; groom again later".to_owned(),
            )
        });
    }

    let has_failed = AtomicBool::new(false);
    let written = async {
        // A head that has failed is rebuilt, and the next request waits for that.
        loop {
            match image_from(head, Ts::ZERO, false).await {
                Some(written) => return written,
                None => has_failed.store(true, Ordering::Relaxed),
            }
            tokio::time::sleep(ASK_AGAIN_AFTER).await;
        }
    };

    let failed = async {
        while !set.ctx.store_health.is_full() {
            tokio::time::sleep(ASK_AGAIN_AFTER).await;
        }
        set.head.clone().lock_owned().await
    };
    let mut seen = pin!(async {
        tokio::select! {
            biased;
            written = written => HeadState::Image(written),
            guard = failed => HeadState::Failed(guard),
        }
    });

    // Keep waiting for as long as the head writes blocks, and has not failed.
    let written_bytes = || set.repository.blocks().stats().stored_bytes_written;
    loop {
        let before = written_bytes();
        if let Ok(seen) = tokio::time::timeout(PATIENCE, &mut seen).await {
            return Ok(seen);
        }
        if written_bytes() == before || has_failed.swap(false, Ordering::Relaxed) {
            return Err(WorkError::Retry(
                "the head did not report its live blocks; groom again later".to_owned(),
            ));
        }
    }
}
