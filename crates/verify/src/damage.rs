//! Handles damage: repairs it if possible, and otherwise records what it affects.
//!
//! Damage counts only if the control state of that moment still names something that needs the object.
//!
//! - **Repair.** Blocks that are in memory, in another pack or a second copy, or readable in their place are written again. Then the
//!   damaged pack is condemned and deleted. If an image needs a lost block, the pack stays, and no groom touches it. A
//!   pack with an unreadable index is deleted if no image misses a block.
//! - **Copies.** If a block is stored twice, it is read from where it was written last, since that copy was made from
//!   verified bytes, and otherwise from any other copy that is whole.
//! - **Lost blocks.** A lost block counts as absent when it is written again, also after a restart, which looks at
//!   damaged packs again. An image that is being written either sees which blocks are lost, or is seen by the check
//!   that finds the damage (`ReplicaSetContext::images`).
//! - **The head.** Blocks that only the head needs are rebuilt: an image that needs lost blocks is refused, and the
//!   head starts again from its last image.
//! - **Lasting damage.** The control state records the object, the kind of damage, the snapshots, and the ranges of
//!   documents. A restore prefers the least damaged image, and fails only if it needs such a range. None replays a lost
//!   stretch of oplog. A snapshot of a damaged head counts as damaged until a check finds it whole.
//!
//! `source/healing.rs` reads the ranges that the head has lost from the source again.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::replica_set::blocks::manifest;
use headwater_backup::tasks::groom::delete_condemned;
use headwater_backup::tasks::window_images;
use headwater_cluster::integrity::{CheckKind, CheckProgress, Damage, DamageKind};
use headwater_cluster::{Command, Restore, RestoreState, checkpoints};
use headwater_daemon_context::encryption::key_of;
use headwater_daemon_context::submit::{ask_check, submit};
use headwater_daemon_context::work::WorkError;
use headwater_head::loss::{ImageLoss, Known, Survey};
use headwater_head::{Image, LostRange};
use headwater_model::{BlockId, Feature, Phase, SnapshotId, limits};
use headwater_store::blocks::Blocks;

use super::finding::Finding;
use super::from_copies::heal_blocks;
use super::living::living_images;

/// Ranges of documents that are listed for one damaged object; the others are only counted.
const LOST_RANGES_KEPT: usize = 16;

/// How a finding was handled.
pub(super) struct RecordedDamage {
    /// The result, for users.
    pub text: String,
    /// Whether it was repaired at once.
    pub repaired: bool,
}

/// Repairs a finding as far as possible, and records what remains, with the snapshots that it affects. `is_partial`
/// means that not every image was checked, so what is already known of the object stays recorded.
pub(super) async fn repair_or_record(
    set: &Arc<ReplicaSetContext>,
    mut finding: Finding,
    is_partial: bool,
) -> Result<RecordedDamage, WorkError> {
    // The pack is about to be removed because no snapshot needs it, but a window image still might.
    if finding.is_needless {
        window_images::drop_after_damage(set).await?;
    }
    if let Some(repaired) = try_repair(set, &mut finding).await? {
        return Ok(repaired);
    }

    // An image that is being written now either sees which blocks are lost, or is seen here.
    let _no_new_image = set.images.write().await;
    if finding.kind.is_of_blocks() || finding.kind == DamageKind::Image {
        window_images::drop_after_damage(set).await?;
    }

    // A finding about a manifest says itself what needs the image. For lost blocks, the images are walked.
    let Affected {
        mut snapshots,
        mut head,
        ranges,
        unreadable,
        is_unsure,
    } = match &finding.needed {
        Some(needed) => Affected {
            snapshots: needed.snapshots.clone(),
            head: needed.head,
            ..Affected::default()
        },
        None if finding.lost.is_empty() => Affected::default(),
        None => find_affected(set, &finding.lost).await?,
    };

    let (state, record) = set.record()?;
    // An initial sync needs blocks that no image refers to yet.
    let is_needed = head || is_unsure || !snapshots.is_empty() || record.phase != Phase::Complete;
    let store = set.repository.blocks();
    // If nothing needs the lost blocks, the pack can be repaired without them.
    if !is_needed && !finding.lost.is_empty() && finding.lost.is_subset(&store.blocks_in(&finding.object)) {
        store.give_up(&std::mem::take(&mut finding.lost));
        if let Some(repaired) = try_repair(set, &mut finding).await? {
            return Ok(repaired);
        }
    }

    let ranges = describe_ranges(ranges, key_of(&set.ctx, set.id.deployment()).is_some());
    let known = state
        .integrity_of(&set.id)
        .and_then(|known| known.damage.get(&finding.object));
    let mut blocks = finding.lost.len() as u64;
    if let Some(known) = known
        && is_partial
    {
        snapshots.extend(known.snapshots.iter().cloned());
        head |= known.head;
        blocks = blocks.max(known.blocks);
    }

    let text = describe(&finding, &snapshots, head, &ranges);
    let has_ranges = state.has(Feature::DamagedRanges);
    tracing::error!("damage: {text}");
    let command = Command::ReportDamage {
        set: set.id.clone(),
        epoch: record.epoch,
        object: finding.object,
        damage: Damage {
            kind: finding.kind,
            detail: finding.detail,
            found_ms: set.ctx.host.clock.now_ms(),
            blocks,
            snapshots,
            head,
            oplog: finding.oplog,
            ranges: if has_ranges { ranges } else { Vec::new() },
            unreadable: if has_ranges { unreadable } else { BTreeSet::new() },
        },
    };
    submit(&set.ctx.control, command).await?;
    Ok(RecordedDamage { text, repaired: false })
}

/// Repairs a pack, and clears its damage. `None` if something stays lost.
async fn try_repair(set: &Arc<ReplicaSetContext>, finding: &mut Finding) -> Result<Option<RecordedDamage>, WorkError> {
    if !finding.kind.is_of_blocks() {
        return Ok(None);
    }
    let Some(how) = repair(set, finding).await? else {
        return Ok(None);
    };

    let text = format!("{}: {}; {how}", finding.object, finding.detail);
    tracing::error!("damage, repaired: {text}");
    clear_damage(set, &finding.object).await?;
    Ok(Some(RecordedDamage { text, repaired: true }))
}

/// Writes blocks again that other copies still have. Returns a description if nothing is lost any more; otherwise the
/// finding lists what is.
async fn repair(set: &Arc<ReplicaSetContext>, finding: &mut Finding) -> Result<Option<String>, WorkError> {
    let store = set.repository.blocks();
    if finding.is_needless {
        remove(set, &finding.object).await?;
        return Ok(Some(
            "repaired: nothing of it is missing, and it will be removed".to_owned(),
        ));
    }

    let wanted = store.blocks_in(&finding.object);
    // Either it is not known which blocks the pack had, or the finding is about no pack: nothing can be written again.
    let is_unknown = finding.lost.is_empty() && store.damaged_packs().contains(&finding.object);
    if is_unknown || !finding.lost.is_subset(&wanted) {
        return Ok(None);
    }

    // If nothing is lost, this completes an interrupted repair: readers on other nodes may still use the old pack.
    let plan = store.plan_repair(&finding.object).await?;
    tracing::warn!(
        pack = plan.pack,
        in_memory = plan.in_memory.len(),
        elsewhere = plan.elsewhere.len(),
        in_place = plan.in_place.len(),
        lost = plan.lost.len(),
        "a damaged pack is repaired as far as possible"
    );

    finding.lost = store.repair(&plan).await?;
    let healed = heal_blocks(set, &finding.lost).await;
    if healed > 0 {
        finding.lost = store.repair(&store.plan_repair(&plan.pack).await?).await?;
    }
    if !finding.lost.is_empty() {
        return Ok(None);
    }

    remove(set, &plan.pack).await?;
    let memory = plan.in_memory.len();
    let packs = plan.elsewhere.len();
    let copied = if healed > 0 {
        format!(" {healed} in a second copy,")
    } else {
        String::new()
    };
    Ok(Some(format!(
        "repaired: {memory} blocks were in memory, {packs} in other packs,{copied} the others were moved; nothing is lost"
    )))
}

/// Records that a pack from which nothing is read any more will be deleted, and deletes it. The next owner must not
/// rely on that pack, because this deletion may take effect late. If it fails here, the next groom deletes the pack.
async fn remove(set: &Arc<ReplicaSetContext>, pack: &str) -> Result<(), WorkError> {
    let (_, record) = set.record()?;
    let packs = vec![pack.to_owned()];
    let condemn = Command::CondemnPacks {
        set: set.id.clone(),
        epoch: record.epoch,
        packs: packs.clone(),
    };
    submit(&set.ctx.control, condemn).await?;
    delete_condemned(set, &record, &packs).await
}

/// Records that an object is whole, or no longer needed.
pub(super) async fn clear_damage(set: &Arc<ReplicaSetContext>, object: &str) -> Result<(), WorkError> {
    let (_, record) = set.record()?;
    let command = Command::ClearDamage {
        set: set.id.clone(),
        epoch: record.epoch,
        object: object.to_owned(),
    };
    tracing::info!(object, "a damaged object was repaired, or is no longer needed");
    submit(&set.ctx.control, command).await?;
    Ok(())
}

/// What lost blocks cost.
#[derive(Default)]
struct Affected {
    snapshots: BTreeSet<SnapshotId>,
    /// Whether the recovery image needs one.
    head: bool,
    ranges: Vec<LostRange>,
    /// See [`Damage::unreadable`].
    unreadable: BTreeSet<String>,
    /// Whether an image was not looked at: its manifest is damaged, or only a restore or a checkpoint keeps it.
    is_unsure: bool,
}

/// Walks every image that is in use, to find out which of them need the `lost` blocks.
async fn find_affected(set: &Arc<ReplicaSetContext>, lost: &BTreeSet<BlockId>) -> Result<Affected, WorkError> {
    let blocks: Arc<dyn Blocks> = Arc::new(set.repository.blocks().read_stored().await?);
    let mut survey = Survey::new(blocks, |id| if lost.contains(&id) { Known::Lost } else { Known::Whole });
    let state = set.state()?;
    let living = living_images(&state, &set.id);
    // Only images outside `living` count here: a follower is a restore that runs for months, mostly on images that are walked
    // below.
    let pins_other_image = |restore: &Restore| {
        let mut pinned = restore.pinned(&set.id);
        restore.state == RestoreState::Running
            && pinned.any(|image| !living.contains_key(&(image.incarnation, image.name.clone())))
    };
    let mut affected = Affected {
        is_unsure: state.restores.values().any(pins_other_image) || checkpoints::images(&state, &set.id).is_some(),
        ..Affected::default()
    };

    for ((incarnation, name), needed) in living {
        // An image with an unreadable manifest is a finding of its own.
        let stored = manifest(set, incarnation, &name).await.ok();
        let Some(image) = stored.and_then(|bytes| Image::decode(&bytes).ok()) else {
            affected.is_unsure = true;
            continue;
        };

        match survey.image(&image).await? {
            loss if loss.is_nothing() => continue,
            ImageLoss::Ranges(ranges) => affected.ranges = LostRange::joined([affected.ranges, ranges].concat()),
            ImageLoss::Everything if affected.unreadable.len() < limits::DAMAGE_KEPT_PER_SET.get() => {
                _ = affected.unreadable.insert(name)
            }
            ImageLoss::Everything => {}
        }
        affected.snapshots.extend(needed.snapshots);
        affected.head |= needed.head;
    }
    Ok(affected)
}

/// The first ranges, as text. Findings and alerts are not encrypted, so they have no `_id` of a deployment that is.
fn describe_ranges(ranges: Vec<LostRange>, is_encrypted: bool) -> Vec<String> {
    let line = |range: LostRange| {
        if is_encrypted {
            format!("{}: some documents", range.namespace)
        } else {
            range.to_string()
        }
    };
    let mut lines: Vec<String> = ranges.into_iter().map(line).collect();
    lines.dedup();

    if lines.len() > LOST_RANGES_KEPT {
        let more = lines.len() - LOST_RANGES_KEPT;
        lines.truncate(LOST_RANGES_KEPT);
        lines.push(format!("and {more} more"));
    }
    lines
}

fn describe(finding: &Finding, snapshots: &BTreeSet<SnapshotId>, head: bool, ranges: &[String]) -> String {
    let Finding { object, detail, .. } = finding;
    let mut concerned: Vec<String> = snapshots.iter().map(ToString::to_string).collect();
    if head {
        concerned.push("the head".to_owned());
    }
    if finding.kind == DamageKind::Source {
        return format!("{object}: {detail}");
    }

    let concerned = match (&finding.oplog, concerned.is_empty()) {
        (Some((_, after, until)), _) => {
            format!("no point in time after {} up to {} can be restored", after.ts, until.ts)
        }
        (None, true) => "no snapshot needs it".to_owned(),
        (None, false) => format!("needed by {}", concerned.join(", ")),
    };
    let lost = match ranges {
        [] => String::new(),
        [only] => format!("; lost: {only}"),
        [first, ..] => format!("; lost: {first}, and more"),
    };
    format!("{object}: {detail}{lost}; {concerned}")
}

/// Handles damaged blocks that readers found in daily work like those that a check finds.
pub(super) async fn record_damage_from_reads(set: &Arc<ReplicaSetContext>) -> Result<(), WorkError> {
    let store = set.repository.blocks();
    let mut repaired = Vec::new();
    for (id, pack) in store.take_read_errors() {
        // The block was repaired since.
        if !store.blocks_in(&pack).contains(&id) {
            tracing::trace!(target: "mark", "integrity: a reader met what is repaired by now");
            continue;
        }

        let state = set.state()?;
        let known = state.integrity_of(&set.id);
        if known.is_some_and(|known| known.damage.contains_key(&pack)) {
            continue;
        }

        let finding = Finding {
            lost: BTreeSet::from([id]),
            ..Finding::blocks(
                &pack,
                &format!("block {id} does not match its id (detected during a read)"),
            )
        };
        let is_partial = true;
        let recorded = repair_or_record(set, finding, is_partial).await?;
        repaired.extend(recorded.repaired.then_some(recorded.text));
    }
    count_repairs(set, repaired).await
}

/// Begins a check of the structure with these repairs as its first findings: a disk that has failed once may have lost more, and
/// users see the repairs among the checks.
pub(super) async fn count_repairs(set: &ReplicaSetContext, findings: Vec<String>) -> Result<(), WorkError> {
    if findings.is_empty() {
        return Ok(());
    }

    // The queue of checks may be full; the log has the repairs too.
    let Ok(number) = ask_check(&set.ctx, &set.id, CheckKind::Structure, set.ctx.now_ms()).await else {
        return Ok(());
    };

    let standing = Box::new(CheckProgress {
        repaired: findings.len() as u64,
        findings,
        ..CheckProgress::default()
    });
    let (_, record) = set.record()?;
    let command = Command::UpdateCheck {
        set: set.id.clone(),
        epoch: record.epoch,
        number,
        standing,
    };
    submit(&set.ctx.control, command).await?;
    Ok(())
}
