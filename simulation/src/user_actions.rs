//! Users: send requests and check the answers. A missing answer has no meaning.

use std::time::Duration;

use bytes::Bytes;
use headwater_model::retention::RetentionChange;
use headwater_model::{DeploymentName, ReplicaSetId, Ts};
use headwater_protocol::admin::{
    AddDeployment, At, ClusterView, RestoreView, SnapshotView, Status, Timeline, TimelineRange, UNDECIDED,
};
use headwater_protocol::retention::{GroomRequest, HoldsView, ScheduleChange, SnapshotChange};
use rand::RngExt;
use rand::rngs::SmallRng;
use serde::de::DeserializeOwned;

use crate::mongo::{Shared, set};
use crate::names::deployment;
use crate::network::{Answer, NoReply, Request};
use crate::oracle::restored::{self, PointInTime, Restored};
use crate::oracle::window::BrokenOffer;
use crate::oracle::{Violation, consistency};
use crate::user::UserRequest;
use crate::world::World;
use crate::{cluster_restores, names, trace, trash, user};

/// How long users wait for an answer.
const PATIENCE: Duration = Duration::from_secs(40);

/// How often users repeat a request that is refused for the moment.
const PATIENT_TURNS: u32 = 5;

/// Sends a request to daemon `at`; `None` without an answer. For a restore, the answer is its archive.
pub async fn ask(world: &World, at: usize, request: UserRequest) -> Option<(u16, Bytes)> {
    let Answer { status, body, .. } = send(world, at, request.to_http()).await?.ok()?;
    match request {
        UserRequest::Restore(..) if status == 200 => archive(world, at, serde_json::from_slice(&body).ok()?).await,
        _ => Some((status, body)),
    }
}

async fn archive(world: &World, at: usize, restore: RestoreView) -> Option<(u16, Bytes)> {
    let place = format!("/api/v1/restores/{}", restore.id);
    match send(world, at, user::get(format!("{place}/archive"))).await? {
        Ok(answer) => Some((answer.status, answer.body)),
        Err(NoReply::Interrupted) => {
            // The archive broke off. Its restore has the reason, and a user may try again.
            let looked = send(world, at, user::get(place)).await?.ok()?;
            Some((503, looked.body))
        }
        Err(_) => None,
    }
}

async fn send(world: &World, at: usize, request: Request) -> Option<Result<Answer, NoReply>> {
    let socket = world.parts.network.socket();
    let asked = socket.ask("user", names::DAEMONS[at], request);
    tokio::time::timeout(PATIENCE, asked).await.ok()
}

/// Sends a request and parses the answer; `None` if it is refused.
pub async fn ask_for<T: DeserializeOwned>(world: &World, at: usize, request: UserRequest) -> Option<T> {
    let (status, body) = ask(world, at, request).await?;
    if status != 200 {
        return None;
    }
    serde_json::from_slice(&body).ok()
}

/// Adds the deployment, however long that takes.
pub async fn protect(world: &World) {
    let Some(name) = deployment() else { return };
    add(world, &name).await;
    if let Some(window) = world.parts.draw.short_window {
        trace::mark("user: short retention");
        schedule(world, 0, window).await;
    }
    world.is_protected.set(true);
}

/// Adds the source under this name. Repeats the request until it succeeds.
pub async fn add(world: &World, name: &DeploymentName) {
    for at in (0..world.daemons.len()).cycle() {
        let request = AddDeployment {
            name: name.clone(),
            uri: world.parts.source_uri().to_owned(),
            snapshot_interval_seconds: Some(world.parts.draw.snapshot_interval_s),
            encrypt: None,
            stop_balancer: false,
            filter: None,
        };
        match ask(world, at, UserRequest::Add(request)).await {
            // A conflict means that an earlier request was carried out and only its answer was lost.
            Some((200 | 409, _)) => break,
            _ => tokio::time::sleep(Duration::from_millis(500)).await,
        }
    }
}

/// Restarts the deployment, for a user who finds it stopped or removed. Returns whether that has certainly succeeded.
pub async fn start_again(world: &World) -> bool {
    let Some(name) = deployment() else { return false };
    if world.parts.draw.chaos.trash.is_some() {
        trash::take_deployment_back(world).await;
    }
    matches!(ask(world, 0, UserRequest::Active(name, true)).await, Some((200, _)))
}

/// Keeps every snapshot for so many days and the oplog for so many hours. Repeats the request until it succeeds.
pub async fn schedule(world: &World, days: u32, hours: u32) {
    let Some(name) = deployment() else { return };
    for at in (0..world.daemons.len()).cycle() {
        let change = ScheduleChange {
            retention: RetentionChange {
                snapshot_retention_days: Some(days),
                daily_snapshot_retention_days: Some(days),
                weekly_snapshot_retention_weeks: Some(days),
                monthly_snapshot_retention_months: Some(days),
                point_in_time_window_hours: Some(hours),
                ..RetentionChange::default()
            },
            ..ScheduleChange::default()
        };
        match ask(world, at, UserRequest::Schedule(name.clone(), change)).await {
            Some((200, _)) => return,
            _ => tokio::time::sleep(Duration::from_millis(500)).await,
        }
    }
}

/// The status that a daemon returns.
pub async fn status(world: &World, at: usize) -> Option<Status> {
    ask_for(world, at, UserRequest::Status).await
}

/// What can be restored.
pub async fn timeline(world: &World, at: usize) -> Option<Timeline> {
    let timeline = ask_for(world, at, UserRequest::Timeline(deployment()?)).await?;
    world.parts.oracle.offered(&timeline);
    Some(timeline)
}

/// Takes a snapshot.
pub async fn snapshot(world: &World, at: usize) -> Option<SnapshotView> {
    trace::mark("user: snapshot asked for");
    ask_for(world, at, UserRequest::Snapshot(deployment()?)).await
}

/// Accepts a clock that has jumped, so that backups expire by it.
pub async fn accept_clock(world: &World) -> Result<(), Violation> {
    world.parts.oracle.clock_was_accepted();
    match ask_for::<ClusterView>(world, 0, UserRequest::AcceptClock).await {
        Some(_) => Ok(()),
        None => Err(Violation::Drill("the clock was not accepted".to_owned())),
    }
}

/// Lists the holds of a deployment.
pub async fn holds(world: &World, name: &DeploymentName) -> Option<HoldsView> {
    ask_for(world, 0, UserRequest::Holds(name.clone())).await
}

/// Releases a hold, and returns the holds of the deployment.
pub async fn release_hold(world: &World, name: &DeploymentName, number: u64) -> Option<HoldsView> {
    ask_for(world, 0, UserRequest::ReleaseHold(name.clone(), number)).await
}

/// A random frequent request.
pub async fn some(world: &World, rng: &mut SmallRng) {
    let at = rng.random_range(0..world.daemons.len());
    match rng.random_range(0..7) {
        0 => {
            snapshot(world, at).await;
        }
        1 => delete(world, at, rng).await,
        2 => keep(world, at, rng).await,
        3 => {
            trace::mark("user: groom");
            let Some(name) = deployment() else { return };
            let dry_run = rng.random_bool(0.2);
            ask(world, at, UserRequest::Groom(name, GroomRequest { dry_run })).await;
        }
        _ => {
            let Some(timeline) = timeline(world, at).await else {
                return;
            };
            if world.cluster.is_some() && rng.random_bool(0.5) {
                cluster_restores::some(world, at, &timeline, rng, false).await;
                return;
            }
            let Some((set, wanted)) = choose(world, &timeline, rng) else {
                return;
            };
            restore(world, at, &set, wanted, false).await;
        }
    }
}

async fn delete(world: &World, at: usize, rng: &mut SmallRng) {
    let (Some(timeline), Some(name)) = (timeline(world, at).await, deployment()) else {
        return;
    };
    let complete: Vec<_> = timeline.snapshots.iter().filter(|snapshot| snapshot.complete).collect();
    // The last snapshot is not deleted, so that there is always one to restore.
    if complete.len() > 1 {
        let id = complete[rng.random_range(0..complete.len())].id.clone();
        trace::mark("user: snapshot deleted");
        world.parts.oracle.may_vanish(&id);
        ask(world, at, UserRequest::DeleteSnapshot(name, id)).await;
    }
}

async fn keep(world: &World, at: usize, rng: &mut SmallRng) {
    let (Some(timeline), Some(name)) = (timeline(world, at).await, deployment()) else {
        return;
    };
    if timeline.snapshots.is_empty() {
        return;
    }
    trace::mark("user: snapshot kept or released");
    let id = timeline.snapshots[rng.random_range(0..timeline.snapshots.len())]
        .id
        .clone();
    let change = SnapshotChange {
        keep: Some(rng.random_bool(0.5)),
        expires_ms: None,
    };
    ask(world, at, UserRequest::ChangeSnapshot(name, id, change)).await;
}

/// A random rare request: a resync, or a stop and a restart.
pub async fn random_admin_action(world: &World, rng: &mut SmallRng) {
    let Some(name) = deployment() else { return };
    let at = rng.random_range(0..world.daemons.len());
    if rng.random_bool(0.5) {
        trace::mark("user: resync");
        ask(world, at, UserRequest::Resync(name)).await;
    } else {
        trace::mark("user: stop and restart");
        world.was_stopped.set(true);
        ask(world, at, UserRequest::Active(name.clone(), false)).await;
        tokio::time::sleep(Duration::from_millis(rng.random_range(100..10_000))).await;
        // Repeated until it certainly succeeded: the backup of a stopped deployment would never catch up.
        while !matches!(
            ask(world, at, UserRequest::Active(name.clone(), true)).await,
            Some((200, _))
        ) {
            tokio::time::sleep(Duration::from_millis(700)).await;
        }
    }
}

/// An offered instant of a replica set: an end of a range, a snapshot, or an entry in between.
pub fn choose(world: &World, timeline: &Timeline, rng: &mut SmallRng) -> Option<(ReplicaSetId, At)> {
    let complete: Vec<_> = timeline.snapshots.iter().filter(|snapshot| snapshot.complete).collect();
    if !complete.is_empty() && rng.random_bool(0.3) {
        let chosen = complete[rng.random_range(0..complete.len())];
        return Some((chosen.replica_set.clone(), At::Snapshot(chosen.id.clone())));
    }
    let whole: Vec<_> = timeline.ranges.iter().filter(|range| !range.damaged).collect();
    if whole.is_empty() {
        return None;
    }
    let TimelineRange { replica_set, range, .. } = whole[rng.random_range(0..whole.len())];
    let sets = world.parts.sets();
    let (_, source) = sets.iter().find(|(id, _)| id == replica_set)?;
    let source = set::lock(source);
    let (from, to) = (
        source.oplog.count_at(range.from.into()),
        source.oplog.count_at(range.to.into()),
    );
    let count = match rng.random_range(0..6) {
        0 => from,
        1 => to,
        _ => rng.random_range(from..=to.max(from)),
    };
    // An offered range may begin after an entry.
    let time = source.oplog.position(count).ts.max(range.from.into());
    Some((replica_set.clone(), At::Position(time.into())))
}

/// The kind of an instant of a replica set; `None` if it is no longer offered.
pub async fn instant(world: &World, at: usize, wanted: &At) -> Option<PointInTime> {
    let is_cluster = world.cluster.is_some();
    match wanted {
        At::Position(position) if is_cluster => Some(PointInTime::Cluster(Ts::from(*position))),
        At::Position(position) => Some(PointInTime::Entry(Ts::from(*position))),
        At::Snapshot(id) => {
            let timeline = timeline(world, at).await?;
            let found = timeline.snapshots.into_iter().find(|s| s.id == *id)?;
            let time = Ts::from(found.at?);
            Some(match is_cluster {
                false => PointInTime::Entry(time),
                true if found.members.is_empty() => PointInTime::Member(time),
                true => PointInTime::Cluster(time),
            })
        }
        _ => None,
    }
}

/// Restores an instant of a replica set and compares it with the source. Returns what was restored. With `must` a refusal is
/// a violation: the instant was offered, and there are no more faults.
pub async fn restore(
    world: &World,
    at: usize,
    set: &ReplicaSetId,
    wanted: At,
    must: bool,
) -> Option<(PointInTime, Restored)> {
    let instant = instant(world, at, &wanted).await?;
    let may_be_undecided = world.rotten.get() || world.parts.oracle.had_new_initial_sync(set);
    let request = UserRequest::Restore(deployment()?, world.parts.named(set), wanted);
    let archive = granted(world, at, request, instant.ts(), (must, may_be_undecided)).await?;
    let (_, source) = world.parts.sets().into_iter().find(|(id, _)| id == set)?;
    match judge(&archive, instant, &source) {
        Ok(restored) => {
            trace::mark("restore checked");
            let documents = restored.documents();
            trace::line(&format!(
                "restored {}: {documents} documents, as they were",
                instant.ts()
            ));
            Some((instant, restored))
        }
        Err(violation) => {
            world.parts.oracle.report(violation);
            None
        }
    }
}

/// Requests a restore, and returns the archive. The last argument says whether a refusal is a violation, and whether it is
/// permitted because a transaction is undecided.
pub async fn granted(
    world: &World,
    at: usize,
    request: UserRequest,
    instant: Ts,
    (must, may_be_undecided): (bool, bool),
) -> Option<Bytes> {
    let mut answer = ask(world, at, request.clone()).await?;
    // A replica set that moves from one node to another is unavailable for a moment, so users repeat the request.
    for _ in 0..PATIENT_TURNS {
        if !must || answer.0 != 503 {
            break;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        answer = ask(world, at, request.clone()).await?;
    }
    let (status, body) = answer;
    if status == 200 {
        return Some(body);
    }
    let message = String::from_utf8_lossy(&body).into_owned();
    trace::line(&format!("a restore of {instant} was refused: {status} {message}"));
    if message.contains("would bring no document") && has_nothing(world, &request, instant) {
        return None;
    }
    let is_undecided = message.contains(UNDECIDED);
    if is_undecided {
        trace::mark("restore: refused, a transaction is undecided");
    }
    // If the oplog is damaged or an incarnation ended, the entry that decides a transaction may be lost. The same holds for the saved
    // state of a store, which a machine outside the cluster reads.
    let may_be_undecided = may_be_undecided || at >= world.daemons.len();
    if must && !(is_undecided && may_be_undecided) && is_offered_still(world, at, &request).await {
        let request = format!("{request:?}");
        world.parts.oracle.report(BrokenOffer::Refused {
            request,
            status,
            message,
        });
    }
    None
}

/// Whether the source had nothing that a request would restore. After a loss, the daemon must reject such a request.
fn has_nothing(world: &World, request: &UserRequest, at: Ts) -> bool {
    let UserRequest::Restore(_, member, _) = request else {
        return false;
    };

    let mut sets = world.parts.sets();
    sets.retain(|(id, _)| member.as_ref().is_none_or(|member| member == id.set()));
    sets.iter().all(|(_, source)| restored::is_empty(source, at))
}

/// A snapshot may expire between the timeline and the request.
async fn is_offered_still(world: &World, at: usize, request: &UserRequest) -> bool {
    match request {
        UserRequest::Restore(_, _, wanted @ At::Snapshot(_)) => instant(world, at, wanted).await.is_some(),
        _ => true,
    }
}

/// Compares what was restored of one replica set with the source.
fn judge(archive: &Bytes, instant: PointInTime, source: &Shared) -> Result<Restored, Violation> {
    Ok(match instant {
        PointInTime::Entry(_) => restored::check(archive, instant, source)?,
        PointInTime::Cluster(at) => {
            consistency::decided(&set::lock(source), at)?;
            restored::check(archive, instant, source)?
        }
        PointInTime::Member(at) => restored::check(archive, PointInTime::Cluster(at), source)
            .or_else(|_| restored::check(archive, PointInTime::Entry(at), source))?,
    })
}
