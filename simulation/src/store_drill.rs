//! The store drill: while users write, the store hangs, fails an fsync, and loses a block of the head. Each must show in the
//! status, and the backup must become whole again without an initial sync.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_head::tree::{Cursor, Position};
use headwater_head::{Head, Image};
use headwater_host::Host;
use headwater_model::{BackupState, BlockId, ReplicaSetId};
use headwater_protocol::admin::At;
use headwater_protocol::integrity::{CheckRequest, CheckState};
use headwater_store::objects::Objects;
use headwater_store::pack::format::{PackIndex, read_end};
use headwater_store::repository::Repository;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use tokio::time::{Instant, sleep};

use crate::drill::newest;
use crate::oracle::Violation;
use crate::scenario::Draw;
use crate::user::UserRequest;
use crate::world::World;
use crate::{bit_rot, run, trace, user_actions};

/// The trouble of a store must show within this time.
const SHOWS_WITHIN: Duration = Duration::from_secs(60);
/// How long a backup may take to become protected.
const RECOVERS_WITHIN: Duration = Duration::from_secs(300);
/// Comparisons under load; a document that changes during each look is left to the next one.
const COMPARISONS: usize = 5;

/// Sets up one replica set and daemons of this release, and keeps all snapshots.
pub fn adapt(draw: &mut Draw) {
    (draw.cluster, draw.short_window) = (None, None);
    draw.workload.documents = draw.workload.documents.max(200);
    draw.workload.rate = draw.workload.rate.min(10);
}

pub(crate) fn failed(why: impl ToString) -> Violation {
    Violation::Drill(why.to_string())
}

pub(crate) async fn protect(world: &Rc<World>) -> Result<(), Violation> {
    let protecting = world.clone();
    crate::process::spawn(async move { user_actions::protect(&protecting).await });
    // Users go on writing, and all other faults end.
    world.heal();
    world.faults.set(true);
    until_shown(world, BackupState::Protected, "", RECOVERS_WITHIN).await
}

/// Runs the drill.
pub async fn drill(world: &Rc<World>) -> Result<(), Violation> {
    protect(world).await?;
    let (id, _) = world.parts.sets().pop().ok_or_else(|| failed("there is no source"))?;
    let store = world.parts.oracle.store();

    store.set_hanging(true);
    until_shown(
        world,
        BackupState::StoreUnreachable,
        "the store does not answer",
        SHOWS_WITHIN,
    )
    .await?;
    sleep(SHOWS_WITHIN).await;
    store.set_hanging(false);
    until_shown(world, BackupState::Protected, "", RECOVERS_WITHIN).await?;

    store.fail_next_fsync();
    until_shown(
        world,
        BackupState::StoreUnreachable,
        "an fsync of the store failed",
        SHOWS_WITHIN,
    )
    .await?;
    until_shown(world, BackupState::Protected, "", RECOVERS_WITHIN).await?;

    let mut rng = world.parts.rng("store drill");
    let incarnation = incarnation(world).await;
    lose_a_block(world, &id, &mut rng).await?;
    bit_rot::restart(world, &mut rng).await?;
    heal(world, &id).await?;
    restore_the_end(world, incarnation).await
}

/// Ends the writes, and restores the last of them. The incarnation must still be this one.
async fn restore_the_end(world: &Rc<World>, incarnation: Option<u64>) -> Result<(), Violation> {
    let (id, source) = world.parts.sets().pop().ok_or_else(|| failed("there is no source"))?;
    world.heal();
    let end = newest(&source);
    if let Some(stuck) = run::converge_despite(world, Some("damaged")).await {
        return Err(stuck);
    }
    if incarnation != self::incarnation(world).await {
        return Err(failed("a new initial sync began"));
    }
    let restored = user_actions::restore(world, 0, &id, At::Position(end.into()), true).await;
    restored
        .map(drop)
        .ok_or_else(|| failed(format!("{end} was not restored")))
}

/// Another drill: an old snapshot and old oplog are damaged, which the head does not need. Each check must report that, and the
/// backup must go on.
pub async fn rot_the_past(world: &Rc<World>) -> Result<(), Violation> {
    protect(world).await?;
    let (id, _) = world.parts.sets().pop().ok_or_else(|| failed("there is no source"))?;
    let (store, incarnation) = (world.parts.oracle.store(), incarnation(world).await);
    let snapshot = async || {
        user_actions::snapshot(world, 0).await;
        sleep(SHOWS_WITHIN).await;
    };
    snapshot().await;
    let (_, images) = images(world, &id).await?;
    sleep(SHOWS_WITHIN).await;
    let before = store.bare().contents();
    snapshot().await;
    for catalog in BTreeSet::from_iter(images.into_iter().filter_map(|image| Some(image.catalog?.id))) {
        lose(world, catalog).await?;
    }
    let is_old_segment = |key: &String| key.contains("/segment/") && before.contains_key(key);
    let old = store
        .bare()
        .contents()
        .into_iter()
        .rfind(|(key, _)| is_old_segment(key));
    let (key, segment) = old.ok_or_else(|| failed("there is no old segment"))?;
    flip(world, &key, segment.len() / 4, segment).await?;
    bit_rot::restart(world, &mut world.parts.rng("store drill")).await?;
    for _ in 0..2 {
        let check = bit_rot::ended(world, bit_rot::every_byte(id.deployment().clone(), None), None).await?;
        if check.state != CheckState::Damaged {
            return Err(failed(format!("the damage was not reported: {check:?}")));
        }
    }
    snapshot().await;
    restore_the_end(world, incarnation).await
}

/// Another drill: no upload of a pack succeeds, and each fails only after minutes. The backup is not protected meanwhile.
pub async fn fail_slowly(world: &Rc<World>) -> Result<(), Violation> {
    protect(world).await?;
    let store = world.parts.oracle.store();
    store.set_losing_packs(true);
    user_actions::snapshot(world, 0).await;
    // Until the first upload has failed, and the trouble has lasted long enough to count.
    sleep(Duration::from_secs(330)).await;
    for _ in 0..60 {
        sleep(Duration::from_secs(5)).await;
        let status = user_actions::status(world, 0).await;
        if status.is_some_and(|status| status.deployments.iter().all(|one| one.state.is_well())) {
            return Err(failed(
                "the backup was shown as protected while no snapshot could be written",
            ));
        }
    }
    store.set_losing_packs(false);
    until_shown(world, BackupState::Protected, "", RECOVERS_WITHIN).await
}

/// Another drill: the agents die after the oplog was begun and before the initial sync is. Random faults rarely hit that moment.
pub async fn begin_by_half(world: &Rc<World>) -> Result<(), Violation> {
    let store = world.parts.oracle.store();
    store.set_rejecting_sync_begin(true);
    let interrupt = async {
        sleep(SHOWS_WITHIN).await;
        world.agents.iter().for_each(|agent| agent.borrow_mut().kill());
        // Their last requests fail meanwhile.
        sleep(Duration::from_secs(10)).await;
        store.set_rejecting_sync_begin(false);
        world
            .agents
            .iter()
            .for_each(|agent| agent.borrow_mut().boot(&world.parts));
    };
    futures::future::join(protect(world), interrupt).await.0
}

/// Waits until the status has this state, with an open alert that has this text unless all is well.
async fn until_shown(world: &World, state: BackupState, text: &str, within: Duration) -> Result<(), Violation> {
    let (began, mut last) = (Instant::now(), None);
    while began.elapsed() < within {
        last = user_actions::status(world, 0).await;
        if let Some(status) = &last
            && status
                .deployments
                .first()
                .is_some_and(|deployment| deployment.state == state)
            && (state.is_well() || status.alerts.iter().any(|alert| alert.contains(text)))
        {
            return Ok(());
        }
        sleep(Duration::from_secs(1)).await;
    }
    Err(failed(format!(
        "the backup was not shown as {state} within {within:?}: {last:?}"
    )))
}

async fn incarnation(world: &World) -> Option<u64> {
    Some(
        user_actions::status(world, 0)
            .await?
            .replica_sets
            .first()?
            .incarnation
            .0,
    )
}

/// The stored images, from the oldest on.
async fn images(world: &World, id: &ReplicaSetId) -> Result<(Repository, Vec<Image>), Violation> {
    let incarnation = incarnation(world).await.ok_or_else(|| failed("there is no status"))?;
    let store = world.parts.oracle.store();
    let repository = Repository::open_to_read(Arc::new(store.bare()), &Host::real().map_err(failed)?, id);
    let (contents, mut images) = (store.bare().contents(), Vec::new());
    let keys = contents.keys().filter(|key| key.contains("/images/"));
    for name in keys.filter_map(|key| key.rsplit('/').next()) {
        let manifest = repository
            .images(headwater_model::Incarnation(incarnation))
            .get(name)
            .await;
        images.push(Image::decode(&manifest.map_err(failed)?).map_err(failed)?);
    }
    Ok((repository, images))
}

/// Loses one block of the newest image.
async fn lose_a_block(world: &World, id: &ReplicaSetId, rng: &mut SmallRng) -> Result<(), Violation> {
    let (repository, mut images) = images(world, id).await?;
    let image = images.pop().ok_or_else(|| failed("there is no image"))?;
    let head = Head::open(repository.blocks().clone(), image).await.map_err(failed)?;
    let mut blocks: Vec<BlockId> = Vec::new();
    for layer in head
        .collections()
        .filter(|one| one.namespace().is_backed_up())
        .flat_map(|one| one.layers())
    {
        let mut cursor = Cursor::new(head.blocks(), Some(&layer.root), None);
        while let Position::Subtree { level, entry } = cursor.position() {
            blocks.push(entry.id);
            match level {
                0 => cursor.skip(),
                _ => cursor.open().await.map_err(failed)?,
            }
        }
    }
    let lost = blocks.choose(rng).ok_or_else(|| failed("the image has no block"))?;
    lose(world, *lost).await
}

/// Flips a bit in every copy of a block.
async fn lose(world: &World, lost: BlockId) -> Result<(), Violation> {
    trace::line(&format!("block {lost} is lost"));
    let contents = world.parts.oracle.store().bare().contents();
    for (key, pack) in contents.into_iter().filter(|(key, _)| key.ends_with(".pack")) {
        if let Ok(PackIndex::Index(entries)) = read_end(pack.len() as u64, &pack)
            && let Some(entry) = entries.iter().find(|entry| entry.id == lost)
        {
            flip(world, &key, (entry.offset + entry.stored / 2) as usize, pack).await?;
        }
    }
    Ok(())
}

async fn flip(world: &World, key: &str, at: usize, object: Bytes) -> Result<(), Violation> {
    let (store, mut rotten) = (world.parts.oracle.store(), object.to_vec());
    rotten[at] ^= 0x10;
    store.record_rotten(object);
    world.rotten.set(true);
    store.bare().put(key, rotten.into()).await.map_err(failed)
}

/// Verifies all data, and compares with the source until nothing is left open.
async fn heal(world: &World, id: &ReplicaSetId) -> Result<(), Violation> {
    let mut last = None;
    for source in [false].into_iter().chain([true; COMPARISONS]) {
        let request = CheckRequest {
            source,
            data: true,
            ..CheckRequest::default()
        };
        let check = bit_rot::ended(world, UserRequest::Check(id.deployment().clone(), request), None).await?;
        trace::line(&format!("the check ended: {check:?}"));
        if source && check.state == CheckState::Sound {
            return Ok(());
        }
        last = Some(check);
    }
    Err(failed(format!("the lost block was not replaced: {last:?}")))
}
