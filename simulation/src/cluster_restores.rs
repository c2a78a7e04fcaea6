//! Restores of a whole sharded cluster: all members at one cluster time, or from a checkpoint.

use std::collections::BTreeMap;
use std::time::Duration;

use headwater_model::{SnapshotId, Ts};
use headwater_protocol::admin::{At, Position, Range, SnapshotView, Timeline};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use tokio::time::Instant;

use crate::mongo::catalog;
use crate::mongo::set::{self, Role};
use crate::mutants::{self, Mutant};
use crate::names::deployment;
use crate::oracle::{Violation, consistency, restored};
use crate::trace;
use crate::user::UserRequest;
use crate::user_actions;
use crate::world::World;

/// Without faults, a requested checkpoint is complete within this time. An earlier one may have to be abandoned first, which
/// takes two minutes.
const SEALED_WITHIN: Duration = Duration::from_secs(300);

/// How many steps of operations on the catalog are restored. A run has about forty, and half of them leave the shards different.
const STEPS: usize = 6;

/// Restores all members at one of the instants that are offered for the whole cluster.
pub async fn some(world: &World, at: usize, timeline: &Timeline, rng: &mut SmallRng, must: bool) {
    let snapshots: Vec<&SnapshotView> = checkpoints(timeline).collect();
    if !snapshots.is_empty() && rng.random_bool(0.3) {
        let chosen = snapshots[rng.random_range(0..snapshots.len())].id.clone();
        either(world, at, At::Snapshot(chosen), rng, must).await;
    } else if !timeline.whole_cluster.is_empty() {
        let range = timeline.whole_cluster[rng.random_range(0..timeline.whole_cluster.len())];
        let time = time(world, range, rng);
        either(world, at, At::Position(time.into()), rng, must).await;
    }
}

/// Restores the cluster right after some of the steps by which a shard follows an operation on the catalog.
pub async fn inside_operations(world: &World, timeline: &Timeline, rng: &mut SmallRng) {
    let (mut steps, commands) = (Vec::new(), format!("{}.$cmd", catalog::DB));
    for set in world.parts.oracle.sets() {
        let oplog = &set::lock(set).oplog;
        let entries = (1..=oplog.count()).filter_map(|count| oplog.entry(count));
        let of_catalog = entries.filter(|entry| entry.bytes.get_str("ns").is_ok_and(|ns| ns == commands));
        steps.extend(of_catalog.map(|entry| entry.at.ts));
    }
    let is_offered = |at: &Ts| {
        let mut ranges = timeline.whole_cluster.iter();
        ranges.any(|range| (Ts::from(range.from)..=Ts::from(range.to)).contains(at))
    };
    steps.retain(is_offered);
    let chosen: Vec<Ts> = steps.sample(rng, STEPS).copied().collect();
    for at in chosen {
        merged(world, 0, At::Position(at.into()), true).await;
    }
}

async fn either(world: &World, at: usize, wanted: At, rng: &mut SmallRng, must: bool) {
    match rng.random_bool(0.4) {
        true => merged(world, at, wanted, must).await,
        false => whole(world, at, wanted, must).await,
    }
}

/// The complete checkpoints in a timeline.
pub fn checkpoints(timeline: &Timeline) -> impl DoubleEndedIterator<Item = &SnapshotView> {
    let all = timeline.snapshots.iter();
    all.filter(|snapshot| snapshot.complete && !snapshot.members.is_empty())
}

/// A cluster time in a range: one of its ends, one at which a transaction is prepared, or any other.
fn time(world: &World, range: Range, rng: &mut SmallRng) -> Ts {
    let (from, to) = (Ts::from(range.from), Ts::from(range.to));
    let sets = world.parts.oracle.sets();
    let set = set::lock(&sets[rng.random_range(0..sets.len())]);
    let transactions = &set.oplog.transactions;
    let time = match rng.random_range(0..8) {
        0 => from,
        1 => to,
        2 => Ts(rng.random_range(from.0..=to.0)),
        3..6 if !transactions.is_empty() => {
            let transaction = &transactions[rng.random_range(0..transactions.len())];
            let decided = set.oplog.position(transaction.decided.unwrap_or_default()).ts;
            let prepared = transaction.first.1.ts;
            let times = [
                prepared,
                transaction.commit.unwrap_or(prepared),
                Ts(decided.0.saturating_sub(1)),
            ];
            times[rng.random_range(0..times.len())]
        }
        _ => {
            let (first, last) = (set.oplog.count_at(from), set.oplog.count_at(to));
            set.oplog.position(rng.random_range(first..=last.max(first))).ts
        }
    };
    time.clamp(from, to)
}

/// Restores all members at one instant. Compares each with its model, and all of them with each other.
pub async fn whole(world: &World, at: usize, wanted: At, must: bool) {
    let mut shards = BTreeMap::new();
    let (sets, mut time) = (world.parts.sets(), None);
    for (nth, (id, set)) in sets.iter().enumerate() {
        let (mut wanted, mut must) = (wanted.clone(), must);
        if nth + 1 == sets.len() && mutants::is(Mutant::MembersApart) {
            (wanted, must) = (earlier(wanted), false);
        }
        let Some((instant, restored)) = user_actions::restore(world, at, id, wanted, must).await else {
            return;
        };
        time = time.or(Some(instant.ts()));
        let set = set::lock(set);
        if set.role == Role::Shard {
            shards.insert(set.name.clone(), restored);
        }
    }
    let (Some(time), Some(draw), Some((_, config))) = (time, &world.parts.draw.cluster, sets.first()) else {
        return;
    };
    let judged = consistency::check(time, draw, &set::lock(config), &shards);
    match judged {
        Ok(()) => {
            trace::mark("cut: all members restored");
            trace::line(&format!("all members at {time} fit each other"));
        }
        Err(torn) => world.parts.oracle.report(torn),
    }
}

/// Restores the cluster as a single source, as its routers showed it.
pub async fn merged(world: &World, at: usize, wanted: At, must: bool) {
    let Some(instant) = user_actions::instant(world, at, &wanted)
        .await
        .map(|instant| instant.ts())
    else {
        return;
    };
    let (Some(name), Some(draw)) = (deployment(), &world.parts.draw.cluster) else {
        return;
    };
    let oracle = &world.parts.oracle;
    let had_new_initial_sync = world.parts.sets().iter().any(|(id, _)| oracle.had_new_initial_sync(id));
    let may_be_undecided = world.rotten.get() || had_new_initial_sync;
    // The ranges of a timeline have no instant without its history. A checkpoint may have one, and says so.
    let must = must && (matches!(wanted, At::Position(_)) || has_history(world, at, instant).await);
    let request = UserRequest::Restore(name, None, wanted);
    let Some(archive) = user_actions::granted(world, at, request, instant, (must, may_be_undecided)).await else {
        return;
    };
    match restored::check_merged(&archive, instant, oracle.sets()) {
        Ok(restored) => match consistency::total(instant, draw, |account| restored.balance(account)) {
            Ok(()) => {
                trace::mark("cut: cluster restored as one");
                trace::line(&format!("the cluster at {instant} is restored as one"));
            }
            Err(torn) => oracle.report(torn),
        },
        Err(differs) => oracle.report(differs),
    }
}

/// Whether every instant since the begin of the operation on the catalog that is in progress is offered, and no member's
/// backup began anew meanwhile. If not, its collection may be rejected.
async fn has_history(world: &World, at: usize, instant: Ts) -> bool {
    let begin = world.parts.oracle.sets().get(1).and_then(|primary| {
        let oplog = &set::lock(primary).oplog;
        let now = oplog.count_at(instant);
        let coordinators = oplog.named("config", catalog::COORDINATORS, now)?;
        let idle = (0..=now).rfind(|count| oplog.documents(coordinators, *count, 0).next().is_none())?;
        (idle < now).then(|| oplog.position(idle + 1).ts)
    });
    let Some(begin) = begin else { return true };
    let timeline = user_actions::timeline(world, at).await;
    // The cluster's range hides that two incarnations of a member touch.
    let of_members = || timeline.iter().flat_map(|timeline| &timeline.ranges);
    let began_anew = of_members().filter(|own| own.incarnation.0 > 1).any(|own| {
        let same =
            of_members().filter(|other| (&other.replica_set, other.incarnation) == (&own.replica_set, own.incarnation));
        let start = same.map(|other| Ts::from(other.range.from)).min();
        start.is_some_and(|start| (begin..=instant).contains(&start))
    });
    let mut ranges = timeline.iter().flat_map(|timeline| &timeline.whole_cluster);
    !began_anew && ranges.any(|range| Ts::from(range.from) < begin && instant <= Ts::from(range.to))
}

/// The position two seconds earlier.
fn earlier(wanted: At) -> At {
    match wanted {
        At::Position(position) => At::Position(Position {
            t: position.t - 2,
            ..position
        }),
        other => other,
    }
}

/// Requests a checkpoint until one is complete, and returns what can be restored then.
pub async fn sealed(world: &World) -> Result<Timeline, Violation> {
    let began = Instant::now();
    let mut asked: Option<SnapshotId> = None;
    while began.elapsed() < SEALED_WITHIN {
        match (&asked, user_actions::timeline(world, 0).await) {
            (None, _) => asked = user_actions::snapshot(world, 0).await.map(|view| view.id),
            (Some(id), Some(timeline)) => match timeline.snapshots.iter().find(|snapshot| snapshot.id == *id) {
                Some(snapshot) if snapshot.complete => {
                    trace::line(&format!(
                        "a checkpoint was sealed after {} ms",
                        began.elapsed().as_millis()
                    ));
                    return Ok(timeline);
                }
                Some(_) => {}
                None => asked = None,
            },
            (Some(_), None) => {}
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    let what = format!("a checkpoint that is asked for is not sealed: {asked:?}");
    Err(Violation::Stuck(SEALED_WITHIN.as_secs(), what))
}
