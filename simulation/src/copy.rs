//! The drill of the second copy. A world with all its faults gets a copy that fails, lags and fills up. The state of the copy is
//! saved every few seconds, as if the first site were lost then, and what it offers is restored and compared with the source.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use headwater_api::Api;
use headwater_cluster::{CatalogEntry, Retention};
use headwater_cluster_recovery::{StoreContents, check_store, control_to_read, plan_recovery, scan_store};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::copies::CopyTarget;
use headwater_daemon_context::settings::Tuning;
use headwater_host::Host;
use headwater_model::{AlertKind, KeyRole, ReplicaSetId, SnapshotId, StoreUri, Ts};
use headwater_protocol::admin::Timeline;
use headwater_protocol::copies::CopiedSet;
use headwater_protocol::internal::ClusterKey;
use headwater_store::backend::memory::MemoryObjects;
use headwater_store::objects::Objects;
use headwater_store::ownership;
use headwater_store::sealed::Keyring;
use rand::RngExt;
use tokio::sync::{OnceCell, oneshot};
use tokio::time::{Instant, sleep};

use crate::http_server::SimulatedServer;
use crate::names::{DAEMONS, USER_KEY, deployment};
use crate::oracle::Violation;
use crate::parts::Parts;
use crate::process::{KillSwitch, Process};
use crate::scenario::Draw;
use crate::store::{Store, StoreDraw};
use crate::store_drill::failed;
use crate::time::Clock;
use crate::user::UserRequest;
use crate::world::World;
use crate::{cluster_restores, drill, run, time, trace, user_actions};

/// The machine that reads the copy, as a command with `--store` does.
const READER: usize = DAEMONS.len() - 1;
/// The faults of the copy, in every world.
pub const FAULTS: StoreDraw = StoreDraw {
    latency_ms: 20,
    slow: 20,
    before: 3,
    after: 3,
    late: 10,
};
/// Enough for a round of retention and a groom, in both stores.
const SETTLES: Duration = Duration::from_secs(70);

/// Adds the copy, and keeps a machine free for reading it.
pub fn add(draw: &mut Draw) {
    draw.has_copy = true;
    draw.daemons = draw.daemons.min(READER);
}

/// The first store keeps as little as it may, so only what a copy or the trash awaits stays there.
pub fn adapt(draw: &mut Draw) {
    add(draw);
    (draw.short_window, draw.deletion_delay_s) = (Some(0), Some(20));
    draw.chaos.resync = draw.chaos.resync.filter(|_| draw.seed % 4 < 2);
}

fn keeps_all(draw: &Draw) -> bool {
    let is_skewed = draw.workload.busy > 0;
    !is_skewed && (draw.short_window.is_none() || draw.seed.is_multiple_of(2))
}

/// For how long the copy keeps every snapshot.
pub fn retention_days(draw: &Draw) -> u32 {
    if keeps_all(draw) { 30 } else { 0 }
}

/// The setting of a daemon. In half of the seeds whose first store keeps nothing, neither does the copy, so that it is
/// groomed all the time.
pub fn target(draw: &Draw, store: Arc<dyn Objects>) -> CopyTarget {
    let days = retention_days(draw);
    CopyTarget {
        name: "vault".to_owned(),
        uri: StoreUri::File("vault".into()),
        retention: Retention {
            snapshot_retention_days: days,
            daily_snapshot_retention_days: 0,
            weekly_snapshot_retention_weeks: 0,
            monthly_snapshot_retention_months: 0,
            point_in_time_window_hours: days * 24,
            ..Retention::default()
        },
        interval: Duration::from_secs(3),
        store: Arc::new(OnceCell::from(store)),
        health: Arc::default(),
    }
}

/// A state of the copy, and what the status had said of it a moment before.
pub(crate) type Saved = (Vec<CopiedSet>, MemoryObjects);

/// What the status says of the copy.
pub(crate) async fn shown(world: &World) -> Vec<CopiedSet> {
    let shown = user_actions::status(world, 0)
        .await
        .and_then(|mut status| status.copies.pop());
    shown.map(|shown| shown.replica_sets).unwrap_or_default()
}

pub(crate) async fn save(world: &World, copy: &Store) -> Saved {
    (shown(world).await, MemoryObjects::holding(copy.bare().contents()))
}

/// Lets the copy fail while the faults last, and returns the states that it has had.
pub(crate) async fn disturb(world: &World, copy: &Store) -> Vec<Saved> {
    let (mut rng, mut saved) = (world.parts.rng("copy"), Vec::new());
    while world.faults.get() && world.parts.oracle.violation().is_none() {
        let (fault, span) = (
            rng.random_range(0..8),
            Duration::from_millis(rng.random_range(1..25_000)),
        );
        copy.set_hanging(fault == 0);
        copy.set_full(fault == 1);
        copy.outage(span * u32::from(fault == 2));
        user_actions::snapshot(world, 0).await;
        sleep(span).await;
        saved.push(save(world, copy).await);
    }
    saved
}

/// Ends the faults of the copy. It must then reach the present of the source, and have what it offers.
pub(crate) async fn catch_up(world: &World, copy: &Store) -> Result<(), Violation> {
    copy.set_hanging(false);
    copy.heal();
    let sets = world.parts.sets();
    let present = Vec::from_iter(sets.iter().map(|(id, source)| (id, drill::newest(source))));

    let began = Instant::now();
    loop {
        // A copy without a point-in-time window advances only with a snapshot.
        user_actions::snapshot(world, 0).await;
        sleep(SETTLES / 7).await;
        let saved = save(world, copy).await;
        let has_reached = |(id, at): &(&ReplicaSetId, Ts)| {
            let mut own = saved.0.iter().filter(|set| set.name == **id);
            own.any(|set| set.problem.is_none() && set.restorable_to.map(Ts::from) >= Some(*at))
        };
        if present.iter().all(has_reached) {
            trace::mark("copy: caught up");
            return judge(world, saved).await.map(drop);
        }
        if began.elapsed() > run::LIVENESS {
            let what = format!("the copy has not reached {present:?}: {:?}", saved.0);
            return Err(Violation::Stuck(run::LIVENESS.as_secs(), what));
        }
    }
}

/// Runs the drill.
pub async fn drill(world: &Rc<World>) -> Result<(), Violation> {
    let copy = world.parts.copy.as_ref().ok_or_else(|| failed("there is no copy"))?;
    let faults = async {
        let saved = disturb(world, copy).await;
        // The backup has to catch up without the copy.
        copy.set_hanging(true);
        saved
    };
    let (violation, saved) = futures::future::join(run::through_faults(world), faults).await;
    violation.map_or(Ok(()), Err)?;
    for saved in saved {
        judge(world, saved).await?;
    }
    let timeline = after_an_absence(world, copy, Duration::ZERO).await?;
    let mut stretches: Vec<_> = timeline
        .ranges
        .iter()
        .map(|range| (&range.replica_set, range.incarnation))
        .collect();
    stretches.dedup();
    if keeps_all(&world.parts.draw) && stretches.len() < timeline.ranges.len() {
        return Err(failed(format!(
            "the first store gave up what the copy awaited: {:?}",
            timeline.ranges
        )));
    }
    // For longer than the first store waits, and than a cycle of the scrub.
    let rotten = rot(copy).await?;
    after_an_absence(world, copy, Duration::from_hours(8 * 24)).await?;
    if copy.bare().contents().contains_key(&rotten) {
        return Err(failed(format!("the scrub has not replaced {rotten}")));
    }
    remove(world, copy).await
}

/// Flips a bit at the start of a pack. That hits no block, since the first store may no longer have those.
async fn rot(copy: &Store) -> Result<String, Violation> {
    let pack = copy
        .bare()
        .contents()
        .into_iter()
        .find(|(key, _)| key.ends_with(".pack"));
    let (key, mut bytes) = pack
        .map(|(key, bytes)| (key, bytes.to_vec()))
        .ok_or_else(|| failed("the copy has no pack"))?;
    bytes[0] ^= 1;
    copy.bare().put(&key, bytes.into()).await.map_err(failed)?;
    Ok(key)
}

/// The copy hangs until its alert is open, and then has to catch up. Returns what it offers.
async fn after_an_absence(world: &World, copy: &Store, skipped: Duration) -> Result<Timeline, Violation> {
    let is_behind = async || {
        let status = user_actions::status(world, 0).await?;
        Some(
            status
                .open_alerts
                .iter()
                .any(|alert| alert.kind == AlertKind::CopyBehind),
        )
    };
    copy.set_hanging(true);
    sleep(SETTLES / 2).await;
    time::skip(skipped);
    for _ in 0..3 {
        user_actions::snapshot(world, 0).await;
        sleep(SETTLES).await;
    }
    if is_behind().await != Some(true) {
        return Err(failed("a copy that hangs has no alert"));
    }
    copy.set_hanging(false);
    copy.heal();
    sleep(SETTLES * 2).await;
    let saved = save(world, copy).await;
    if is_behind().await != Some(false) || saved.0.iter().any(|set| set.restorable_to.is_none()) {
        return Err(failed(format!("the copy has not caught up: {:?}", saved.0)));
    }
    judge(world, saved)
        .await?
        .ok_or_else(|| failed("the copy offers nothing"))
}

/// A deployment that is purged from the first store stays in the copy until it has expired there, whatever the clocks say.
async fn remove(world: &World, copy: &Store) -> Result<(), Violation> {
    let name = deployment().ok_or_else(|| failed("there is no deployment"))?;
    user_actions::ask(world, 0, UserRequest::Active(name.clone(), false)).await;
    sleep(SETTLES / 4).await;
    for snapshot in user_actions::timeline(world, 0)
        .await
        .iter()
        .flat_map(|timeline| &timeline.snapshots)
    {
        world.parts.oracle.may_vanish(&snapshot.id);
    }
    let shown = shown(world).await;
    user_actions::ask(world, 0, UserRequest::RemoveDeployment(name)).await;
    sleep(SETTLES).await;
    time::jump_all(400 * 86_400_000);
    sleep(SETTLES / 2).await;
    if keeps_all(&world.parts.draw) {
        judge(world, (shown, save(world, copy).await.1)).await?;
    }

    // Nothing expires by a clock that has jumped. The copy may erase the deployment only once a user accepts that clock.
    user_actions::accept_clock(world).await?;
    sleep(SETTLES).await;
    Ok(())
}

/// Whether a recovery from the first store may report this loss. Its catalog follows deletions instead of preceding them.
fn has_just_expired(loss: &str, just_expired: &[SnapshotId]) -> bool {
    just_expired
        .iter()
        .any(|id| loss.starts_with(&format!("snapshot {id} of ")))
}

/// Whether a recovery from a copy may report this loss: the first snapshot of a replica set is on its way, or the first after a new
/// initial sync.
fn is_on_its_way(loss: &str, found: &StoreContents) -> bool {
    let catalogs = found.catalogs.iter().filter_map(|(_, catalog)| catalog.as_ref().ok());
    let listed = Vec::from_iter(
        catalogs
            .flat_map(|catalog| &catalog.pieces)
            .filter_map(|piece| match piece {
                CatalogEntry::Snapshot { set, .. } => Some(set),
                _ => None,
            }),
    );

    let mut unlisted = found.sets.keys().filter(|set| !listed.contains(set));
    // The copy has no oplog yet, or only the image of a snapshot that it has given up, from before its oplog.
    let is_about = |set: &ReplicaSetId| {
        loss.starts_with(&format!("the oplog of {set} ")) || loss.starts_with(&format!("no image of {set} "))
    };
    loss.contains("had begun incarnation") || unlisted.any(is_about)
}

/// Serves a store as a command with `--store` does. Fails if a recovery from it would lose anything.
async fn serve(parts: &Parts, host: Host, life: KillSwitch, objects: Arc<dyn Objects>) -> Result<(), Violation> {
    let just_expired = parts.oracle.just_expired();
    let keyring = Keyring::default();
    let claim = ownership::owner(objects.as_ref()).await.map_err(failed)?;
    let is_first_store = claim.is_some_and(|claim| !ownership::is_copy(&claim));
    let mut found = scan_store(&host, &objects, &keyring, None).await.map_err(failed)?;
    check_store(&host, &objects, &keyring, &mut found)
        .await
        .map_err(failed)?;
    let plan = plan_recovery(&found, host.clock.now_ms()).map_err(failed)?;
    let is_excused = |loss: &str| {
        if is_first_store {
            has_just_expired(loss, &just_expired)
        } else {
            is_on_its_way(loss, &found)
        }
    };
    if let Some(loss) = plan.report.losses.iter().find(|loss| !is_excused(loss)) {
        let store = if is_first_store { "the first store" } else { "the copy" };
        return Err(failed(format!("{store} lacks what it offers: {loss}")));
    }
    let control = control_to_read(&host, &found, plan).await.map_err(failed)?;
    let (api, server) = Api::reading(NodeContext::new(
        host,
        control,
        objects,
        Tuning {
            scratch: None,
            ..Tuning::default()
        },
    ));
    api.access
        .admit(USER_KEY, KeyRole::Admin, "user")
        .await
        .map_err(|refusal| failed(refusal.message))?;
    let nobody = headwater_service::PeerEndpoint {
        key: ClusterKey::new("key of no daemon"),
        cluster: String::new(),
        node: 0,
        server,
    };
    let door = SimulatedServer::new(headwater_service::wiring(api, nobody), parts.oracle.clone(), life).await;
    parts
        .network
        .listen(DAEMONS[READER], move |from, request| door.answer(from, request));
    Ok(())
}

/// Restores from a saved copy, which must reach as far as the status had shown. Returns what it offers.
pub(crate) async fn judge(world: &World, (shown, objects): Saved) -> Result<Option<Timeline>, Violation> {
    if shown.iter().all(|set| set.snapshots == 0) && !objects.contents().keys().any(|key| key.contains("/images/")) {
        return Ok(None);
    }
    let ((ready, started), parts) = (oneshot::channel(), world.parts.clone());
    let reader = Process::start(
        DAEMONS[READER],
        parts.draw.seed,
        Clock::new(0, 0),
        parts.draw.schedule,
        async move |host, life| {
            ready.send(serve(&parts, host, life, Arc::new(objects)).await).ok();
            std::future::pending().await
        },
    );
    started.await.map_err(failed)??;
    let timeline = user_actions::timeline(world, READER)
        .await
        .ok_or_else(|| failed("the copy has no timeline"))?;
    for set in shown {
        let own = timeline.ranges.iter().filter(|range| range.replica_set == set.name);
        if own.map(|range| Ts::from(range.range.to)).max() < set.restorable_to.map(Ts::from) {
            return Err(failed(format!(
                "the status had {set:?}, and the copy has {:?}",
                timeline.ranges
            )));
        }
    }
    let mut rng = world.parts.rng(&format!("copy at {}", time::elapsed_ms()));
    for _ in 0..3 {
        if world.cluster.is_some() {
            cluster_restores::some(world, READER, &timeline, &mut rng, true).await;
        } else if let Some((set, wanted)) = user_actions::choose(world, &timeline, &mut rng) {
            user_actions::restore(world, READER, &set, wanted, true).await;
        }
    }
    reader.kill();
    Ok(Some(timeline))
}
