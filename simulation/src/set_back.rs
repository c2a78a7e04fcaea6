//! The drill of two histories: the directory of one daemon or of all, the store or the copy returns to an earlier state, or a clone
//! of cluster and store runs beside the original. No snapshot that a store still had may be deleted, the oplog must be stored
//! meanwhile, and a lasting disagreement must reach a channel.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use headwater_cluster::alerts::AlertKind;
use headwater_model::{BackupState, Incarnation, SnapshotId, Ts};
use headwater_protocol::admin::{Status, Timeline};
use headwater_protocol::copies::{ReclaimRequest, Reclaimed};
use headwater_protocol::integrity::AlertEvent;
use headwater_protocol::retention::GroomRequest;
use headwater_store::backend::memory::MemoryObjects;
use headwater_store::layout;
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::time::{Instant, sleep};

use crate::drill::newest;
use crate::machine::{Machine, Upgrade};
use crate::names::{AGENTS, DAEMONS, deployment};
use crate::oracle::{Oracle, Violation};
use crate::parts::Parts;
use crate::scenario::Draw;
use crate::store::Store;
use crate::store_drill::{self, failed};
use crate::time::Clock;
use crate::user::UserRequest;
use crate::world::World;
use crate::{copy, run, trace, user_actions};

/// Enough for a catalog, a transfer to the copy, and a round of retention and of the groom.
const SETTLES: Duration = Duration::from_secs(40);
/// How long the status may take to show what is expected.
const SHOWN_WITHIN: Duration = Duration::from_secs(300);
/// The machine of the clone. The one after it reads stores.
const CLONE: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    OneDaemon,
    AllDaemons,
    Store,
    Copy,
    Clone,
    /// The daemons keep running, so they continue the oplog after the part that is gone.
    StoreInUse,
    /// A transfer is under way, and then writes a manifest that names segments which are gone.
    CopyInUse,
}

fn fault_of(draw: &Draw) -> Fault {
    [
        Fault::OneDaemon,
        Fault::AllDaemons,
        Fault::Store,
        Fault::Copy,
        Fault::Clone,
        Fault::StoreInUse,
        Fault::CopyInUse,
    ][(draw.seed % 7) as usize]
}

/// Sets up one quiet replica set that keeps all snapshots, with a copy and the channels.
pub fn adapt(draw: &mut Draw) {
    store_drill::adapt(draw);
    (draw.has_channels, draw.has_copy, draw.workload.rate) = (true, true, 2);
    draw.daemons = match fault_of(draw) {
        Fault::OneDaemon => 3,
        Fault::Clone => 1,
        _ => draw.daemons.min(3),
    };
    if fault_of(draw) == Fault::CopyInUse && draw.seed % 3 == 2 {
        // The first store then no longer has the segments that the copy loses.
        (draw.short_window, draw.deletion_delay_s) = (Some(0), Some(0));
    }
}

/// The volumes as they were at some moment of the faults, to which an ordinary seed sets one daemon and the copy back.
pub struct EarlierState {
    volumes: Volumes,
    /// How many disks each machine had had. An older disk would belong to a node that has left the cluster.
    disks: Vec<u64>,
}

impl EarlierState {
    /// Waits for that moment, if the seed has set-backs.
    pub async fn remember(world: &World) -> Option<EarlierState> {
        let draw = &world.parts.draw;
        if !draw.has_set_backs {
            return None;
        }

        let moment_s = world.parts.rng("earlier state").random_range(20..draw.safety_s);
        sleep(Duration::from_secs(moment_s)).await;
        let is_whole = !world.replacing.get() && world.daemons.iter().all(|daemon| !daemon.borrow().is_rotten());
        is_whole.then(|| EarlierState {
            volumes: Volumes::of(world),
            disks: world.daemons.iter().map(|daemon| daemon.borrow().disks()).collect(),
        })
    }

    /// The world must be idle: Raft loses entries if a member forgets them before the others have them.
    pub async fn set_back(self, world: &World) -> Result<(), Violation> {
        let rng = &mut world.parts.rng("set back");
        let number = rng.random_range(0..world.daemons.len());
        let is_same_node = world.daemons[number].borrow().disks() == self.disks[number];
        if world.daemons.len() >= 3 && is_same_node {
            trace::mark("set back: one daemon");
            trace::line(&format!("{} is set back", DAEMONS[number]));
            set_back_daemons(world, &self.volumes, Some(number), rng);
            world.heal();
            sleep(SETTLES).await;
            run::converge(world).await.map_or(Ok(()), Err)?;
        }

        // A copy that was still empty then counts as a wrong volume, and is not reclaimed.
        let was_written = self.volumes.copy.keys().any(|key| key.starts_with("catalog/"));
        let Some(copy) = world.parts.copy.as_ref().filter(|_| was_written) else {
            return Ok(());
        };
        trace::mark("set back: the copy");
        trace::line("the copy is set back");
        world.parts.oracle.expect_two_histories();
        copy.set_contents(&self.volumes.copy).await.map_err(failed)?;
        work(world).await?;

        let is_disputed = |status: &Status| {
            let mut open = status.open_alerts.iter();
            open.any(|alert| alert.kind == AlertKind::HistoryDiffers)
        };
        until(world, "that the copy was set back", is_disputed).await?;
        reclaim(world, Some("vault".to_owned())).await?;
        until(world, "that the copy was reclaimed", |status| !is_disputed(status)).await?;
        copy::catch_up(world, copy).await
    }
}

/// Continues with the copy of this name as it is, or with the first store.
async fn reclaim(world: &World, copy: Option<String>) -> Result<(), Violation> {
    let request = UserRequest::Reclaim(ReclaimRequest { copy, force: false });
    let done = user_actions::ask_for::<Reclaimed>(world, 0, request).await;
    done.map(drop).ok_or_else(|| failed("the store is not reclaimed"))
}

/// Reclaims the copy, which must have all that it offers as soon as it shows no problem, and again as soon as it reaches `at`.
async fn reclaim_copy(world: &World, copy: &Store, at: Ts) -> Result<(), Violation> {
    reclaim(world, Some("vault".to_owned())).await?;

    let has_no_problem = |status: &Status| {
        let mut sets = status.copies.iter().flat_map(|copy| &copy.replica_sets);
        status.copies.iter().all(|copy| copy.problem.is_none()) && sets.all(|set| set.problem.is_none())
    };
    until(world, "that the copy has no problem", has_no_problem).await?;
    let first = copy::save(world, copy).await;
    until_copied(world, at).await?;
    let current = copy::save(world, copy).await;

    copy::judge(world, first).await?;
    copy::judge(world, current).await.map(drop)
}

/// The earlier objects of a store, and the newest manifest of its oplog from a later state.
fn with_newest_manifest(
    mut earlier: BTreeMap<String, Bytes>,
    later: &BTreeMap<String, Bytes>,
) -> BTreeMap<String, Bytes> {
    let newest = later.iter().rfind(|(key, _)| layout::oplog::is_manifest(key));
    earlier.extend(newest.map(|(key, bytes)| (key.clone(), bytes.clone())));
    earlier
}

/// What a snapshot of every volume has.
struct Volumes {
    disks: Vec<BTreeMap<Vec<u8>, Vec<u8>>>,
    store: BTreeMap<String, Bytes>,
    copy: BTreeMap<String, Bytes>,
}

impl Volumes {
    fn of(world: &World) -> Volumes {
        let copy = world.parts.copy.as_ref();
        Volumes {
            disks: world
                .daemons
                .iter()
                .map(|daemon| daemon.borrow().disk.durable())
                .collect(),
            store: world.parts.oracle.store().bare().contents(),
            copy: copy.map(|copy| copy.bare().contents()).unwrap_or_default(),
        }
    }
}

async fn until(world: &World, what: &str, is_shown: impl Fn(&Status) -> bool) -> Result<(), Violation> {
    let began = Instant::now();
    loop {
        let status = user_actions::status(world, 0).await;
        if status.as_ref().is_some_and(&is_shown) {
            return Ok(());
        }
        if began.elapsed() > SHOWN_WITHIN {
            return Err(failed(format!("the status does not show {what}: {status:?}")));
        }
        sleep(Duration::from_secs(2)).await;
    }
}

fn is_protected(status: &Status) -> bool {
    status
        .deployments
        .iter()
        .all(|deployment| deployment.state == BackupState::Protected)
}

async fn until_copied(world: &World, at: Ts) -> Result<(), Violation> {
    let is_copied = |status: &Status| {
        let mut copied = status.copies.iter().flat_map(|copy| &copy.replica_sets).peekable();
        copied.peek().is_some()
            && copied.all(|set| set.restorable_to.map(Ts::from) >= Some(at) && set.problem.is_none())
    };
    until(world, "that the copy is current", is_copied).await
}

/// Takes a snapshot, asks for a groom, and lets both settle.
async fn work(world: &World) -> Result<SnapshotId, Violation> {
    let name = deployment().ok_or_else(|| failed("there is no deployment"))?;
    for _ in 0..SHOWN_WITHIN.as_secs() {
        if let Some(snapshot) = user_actions::snapshot(world, 0).await {
            user_actions::ask(world, 0, UserRequest::Groom(name, GroomRequest { dry_run: false })).await;
            sleep(SETTLES).await;
            return Ok(snapshot.id);
        }
        sleep(Duration::from_secs(1)).await;
    }
    Err(failed("no snapshot can be taken"))
}

/// Begins the second incarnation, and lets its initial sync end.
async fn resync(world: &World) -> Result<(), Violation> {
    let name = deployment().ok_or_else(|| failed("there is no deployment"))?;
    user_actions::ask(world, 0, UserRequest::Resync(name)).await;
    sleep(SETTLES).await;

    let has_ended = |status: &Status| {
        let is_new = status.replica_sets.iter().any(|set| set.incarnation > Incarnation(1));
        is_new && is_protected(status)
    };
    until(world, "that the resync has ended", has_ended).await
}

/// Requires that a recovery from a store has these snapshots and loses nothing, and that its restores equal the source.
async fn has_snapshots(world: &World, store: &Store, wanted: &[SnapshotId]) -> Result<(), Violation> {
    let saved = (Vec::new(), MemoryObjects::holding(store.bare().contents()));
    lists(copy::judge(world, saved).await?, wanted)
}

fn lists(timeline: Option<Timeline>, wanted: &[SnapshotId]) -> Result<(), Violation> {
    let found = timeline.map(|timeline| timeline.snapshots).unwrap_or_default();
    match wanted
        .iter()
        .find(|id| !found.iter().any(|one| one.id == **id && one.complete))
    {
        Some(id) => Err(failed(format!("snapshot {id} was deleted before its date"))),
        None => Ok(()),
    }
}

fn set_back_daemons(world: &World, earlier: &Volumes, only: Option<usize>, rng: &mut SmallRng) {
    for (number, daemon) in world.daemons.iter().enumerate() {
        if only.is_none_or(|only| only == number) {
            let mut daemon = daemon.borrow_mut();
            daemon.kill(rng.random());
            daemon.set_disk(&earlier.disks[number]);
        }
    }
}

/// Starts a daemon on copies of the first daemon's disk and of the store, with the same second copy.
async fn start_clone(world: &World, volumes: &Volumes) -> Result<Machine, Violation> {
    let parts = &world.parts;
    let store = Store::new(parts.seed_of("clone", 0), parts.draw.store);
    store.heal();
    store.set_contents(&volumes.store).await.map_err(failed)?;
    let oracle = Oracle::new(store, parts.oracle.sets().to_vec());
    oracle.expect_two_histories();
    let mut clone = Machine::new(CLONE, Clock::new(0, 0), parts.draw.tuning(), Upgrade::default());
    clone.set_disk(&volumes.disks[0]);
    clone.boot(&Parts {
        oracle,
        ..parts.clone()
    });
    Ok(clone)
}

/// Runs the drill.
pub async fn drill(world: &Rc<World>) -> Result<(), Violation> {
    let (parts, fault, mut rng) = (&world.parts, fault_of(&world.parts.draw), world.parts.rng("set back"));
    let (Some(copy), Some(pager), Some((_, source))) = (&parts.copy, &parts.pager, parts.sets().pop()) else {
        return Err(failed("the world lacks its copy, its channel or its source"));
    };
    let store = parts.oracle.store();
    store_drill::protect(world).await?;
    let before = [work(world).await?];
    until_copied(world, newest(&source)).await?;
    let earlier = Volumes::of(world);
    if fault == Fault::CopyInUse && parts.draw.seed % 2 == 1 {
        // The lost segments are then of an incarnation of which the copy has no snapshot.
        resync(world).await?;
    }
    let all = [before[0].clone(), work(world).await?];
    until_copied(world, newest(&source)).await?;
    let copied = copy.bare().contents();

    if fault == Fault::StoreInUse {
        // No daemon can notice that a slice is taken away between its write and its acknowledgement, so none is on that way.
        for (agent, daemon) in AGENTS
            .into_iter()
            .flat_map(|agent| DAEMONS.map(|daemon| (agent, daemon)))
        {
            parts.network.interrupt(agent, daemon);
        }
        sleep(Duration::from_secs(2)).await;
    }
    trace::line(&format!("set back: {fault:?}"));
    let (some_daemon, mut clone) = (rng.random_range(0..world.daemons.len()), None);
    match fault {
        Fault::OneDaemon => set_back_daemons(world, &earlier, Some(some_daemon), &mut rng),
        Fault::AllDaemons => {
            set_back_daemons(world, &earlier, None, &mut rng);
            parts.oracle.daemons_were_set_back();
        }
        Fault::Store | Fault::StoreInUse => {
            for daemon in world.daemons.iter().filter(|_| fault == Fault::Store) {
                daemon.borrow_mut().kill(rng.random());
            }
            parts.oracle.store_was_set_back();
            store.set_contents(&earlier.store).await.map_err(failed)?;
        }
        Fault::Copy => {
            parts.oracle.expect_two_histories();
            copy.set_contents(&earlier.copy).await.map_err(failed)?;
        }
        Fault::CopyInUse => {
            parts.oracle.expect_two_histories();
            let torn = with_newest_manifest(earlier.copy, &copied);
            copy.set_contents(&torn).await.map_err(failed)?;
        }
        // It knows every marker that the original has written so far.
        Fault::Clone => clone = Some(start_clone(world, &Volumes::of(world)).await?),
    }
    world.heal();
    world.faults.set(true);
    if fault == Fault::OneDaemon {
        // The others must have brought it up to date, since a majority needs it now.
        sleep(SETTLES).await;
        let other = &world.daemons[if some_daemon == 1 { 2 } else { 1 }];
        other.borrow_mut().kill(rng.random());
    } else {
        pager.until(AlertEvent::Begin, AlertKind::HistoryDiffers.name()).await?;
        let daemon = world.daemons[some_daemon].clone();
        World::bounce_daemon(daemon, parts.clone(), rng.random(), Duration::from_secs(5)).await;
    }
    let meanwhile = work(world).await?;
    let (now, is_disputed) = (newest(&source), !matches!(fault, Fault::OneDaemon | Fault::Clone));
    let goes_on = |status: &Status| {
        let mut tips = status.replica_sets.iter().map(|set| set.tip.map(Ts::from));
        tips.all(|tip| tip >= Some(now)) && is_protected(status) != is_disputed
    };
    until(world, "that the oplog is stored, in the right state", goes_on).await?;
    if let Some(clone) = &mut clone {
        clone.kill(0);
    }
    if fault == Fault::AllDaemons {
        has_snapshots(world, copy, &all).await?;
        return has_snapshots(world, store, &all).await;
    }

    if is_disputed {
        if matches!(fault, Fault::Copy | Fault::CopyInUse) {
            reclaim_copy(world, copy, now).await?;
        } else {
            reclaim(world, None).await?;
        }
        pager.until(AlertEvent::End, AlertKind::HistoryDiffers.name()).await?;
    }
    let last = work(world).await?;
    if fault == Fault::StoreInUse {
        // The head may refer to blocks that neither store has, so the backup needs a new initial sync.
        let is_damaged = |status: &Status| status.deployments.iter().all(|one| one.state == BackupState::Damaged);
        until(world, "the hole in the oplog", is_damaged).await?;
        let kept = copy.bare().contents();
        let mut images = copied.keys().filter(|key| key.contains("/images/"));
        if let Some(key) = images.find(|key| !kept.contains_key(*key)) {
            return Err(failed(format!("{key} was deleted from the copy before its date")));
        }
        return lists(user_actions::timeline(world, 0).await, &all);
    }
    until_copied(world, now).await?;
    sleep(SETTLES).await;
    let all = [&all[..], &[meanwhile, last]].concat();
    has_snapshots(world, copy, &all).await?;
    until(world, "that the store is whole again", is_protected).await?;
    has_snapshots(world, store, &all).await
}
