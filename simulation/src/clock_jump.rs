//! The drill of a wrong time server: the clocks of daemons, agents and source all jump, and are corrected. Neither the store nor
//! the copy may lose anything, until a user accepts such a clock.

use std::rc::Rc;
use std::time::Duration;

use headwater_cluster::alerts::AlertKind;
use headwater_model::{SnapshotId, Ts};
use headwater_protocol::admin::{At, Timeline};
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::time::sleep;

use crate::follow::Standby;
use crate::oracle::Violation;
use crate::scenario::Draw;
use crate::store::Store;
use crate::store_drill::{self, failed};
use crate::user::UserRequest;
use crate::world::World;
use crate::{copy, drill, names, time, trace, user_actions};

/// Longer than either store keeps a snapshot that a user has taken.
const JUMP_MS: i64 = 100 * 86_400_000;
/// Longer than the point-in-time window, and than a scheduled snapshot is kept.
const SMALL_JUMP_MS: i64 = 3 * 86_400_000;
/// Enough for a recovery image and a round of retention, in both stores.
const SETTLES: Duration = Duration::from_secs(70);

/// Sets all clocks back or forward by days or months, and corrects them.
pub async fn jump_for_a_while(world: &World, rng: &mut SmallRng) {
    let by_ms = [-JUMP_MS, -SMALL_JUMP_MS, SMALL_JUMP_MS, JUMP_MS][rng.random_range(0..4)];
    trace::mark("all clocks jumped");
    trace::line(&format!("all clocks jump by {by_ms} ms"));
    world.time_server_error_ms.set(by_ms);
    time::jump_all(by_ms);

    sleep(Duration::from_millis(rng.random_range(1..40_000))).await;
    trace::line("all clocks are right");
    time::jump_all(-world.time_server_error_ms.take());
}

/// Three daemons with a copy and a target. Users drop nothing, so no hold keeps what the retention would not.
pub fn adapt(draw: &mut Draw) {
    store_drill::adapt(draw);
    draw.daemons = 3;
    draw.has_copy = true;
    draw.has_target = true;
    draw.deletion_delay_s = Some(0);
    draw.workload.ddl = 0;
    draw.workload.rate = 1;
}

/// Runs the drill.
pub async fn drill(world: &Rc<World>) -> Result<(), Violation> {
    let copy = world.parts.copy.as_ref().ok_or_else(|| failed("there is no copy"))?;
    let (set, source) = world.parts.sets().pop().ok_or_else(|| failed("there is no source"))?;
    let mut rng = world.parts.rng("clock jump");
    copy.heal();
    store_drill::protect(world).await?;
    sleep(SETTLES).await;

    let mut taken = vec![take_snapshot(world).await?];
    let point = drill::newest(&source);

    for (by_ms, is_wrong) in [(-JUMP_MS, true), (JUMP_MS, false), (JUMP_MS, true), (-JUMP_MS, false)] {
        trace::line(&format!("all clocks jump by {by_ms} ms"));
        time::jump_all(by_ms);
        let daemon = world.daemons[rng.random_range(0..world.daemons.len())].clone();
        World::bounce_daemon(daemon, world.parts.clone(), rng.random(), Duration::from_secs(5)).await;
        sleep(SETTLES / 2).await;
        taken.push(take_snapshot(world).await?);

        for (store, timeline) in timelines(world, copy).await? {
            require_offered(store, &timeline, &taken, point)?;
        }
        require_alert(world, is_wrong).await?;
    }
    let restored = user_actions::restore(world, 0, &set, At::Position(point.into()), true).await;
    restored.ok_or_else(|| failed(format!("{point} was not restored")))?;

    accept_a_jump(world, copy, &taken[0]).await?;
    follow_while_clocks_are_behind(world).await
}

/// A follower keeps the point in time of its first load for three days, which a clock that is behind must not use up.
async fn follow_while_clocks_are_behind(world: &Rc<World>) -> Result<(), Violation> {
    let standby = Standby::of(world).ok_or_else(|| failed("there is no target"))?;
    time::jump_all(-JUMP_MS);
    sleep(SETTLES / 2).await;

    let outage = async {
        time::jump_all(JUMP_MS);
        sleep(SETTLES).await;
        let newest = take_snapshot(world).await?;
        delete_all_but(world, &newest).await
    };
    standby.begin_with(outage).await
}

async fn delete_all_but(world: &World, kept: &SnapshotId) -> Result<(), Violation> {
    let name = names::deployment().ok_or_else(|| failed("there is no deployment"))?;
    let timeline = user_actions::timeline(world, 0).await;
    let timeline = timeline.ok_or_else(|| failed("the store offers nothing"))?;

    for snapshot in timeline.snapshots.into_iter().filter(|snapshot| snapshot.id != *kept) {
        world.parts.oracle.may_vanish(&snapshot.id);
        // The one that the follower uses is rejected.
        user_actions::ask(world, 0, UserRequest::DeleteSnapshot(name.clone(), snapshot.id)).await;
    }
    sleep(SETTLES).await;
    Ok(())
}

/// This also shows that nothing but the expiry time has kept the snapshot.
async fn accept_a_jump(world: &World, copy: &Store, expiring: &SnapshotId) -> Result<(), Violation> {
    time::jump_all(JUMP_MS);
    sleep(SETTLES / 2).await;
    user_actions::accept_clock(world).await?;
    sleep(SETTLES).await;

    for (store, timeline) in timelines(world, copy).await? {
        if timeline.snapshots.iter().any(|snapshot| snapshot.id == *expiring) {
            return Err(failed(format!(
                "{store} keeps {expiring}, although the clock was accepted"
            )));
        }
    }
    require_alert(world, false).await
}

async fn take_snapshot(world: &World) -> Result<SnapshotId, Violation> {
    let taken = user_actions::snapshot(world, 0)
        .await
        .ok_or_else(|| failed("no snapshot was taken"))?;
    sleep(SETTLES).await;
    Ok(taken.id)
}

async fn timelines(world: &World, copy: &Store) -> Result<[(&'static str, Timeline); 2], Violation> {
    let first = user_actions::timeline(world, 0).await;
    let copied = copy::judge(world, copy::save(world, copy).await).await?;
    Ok([
        ("the store", first.ok_or_else(|| failed("the store offers nothing"))?),
        ("the copy", copied.ok_or_else(|| failed("the copy offers nothing"))?),
    ])
}

/// The snapshots must be listed in the order in which they were taken, which is not that of their dates.
fn require_offered(store: &str, timeline: &Timeline, taken: &[SnapshotId], point: Ts) -> Result<(), Violation> {
    let ids = timeline.snapshots.iter().map(|snapshot| snapshot.id.clone());
    let listed: Vec<_> = ids.filter(|id| taken.contains(id)).collect();
    if listed != taken {
        return Err(failed(format!("{store} lists {listed:?} instead of {taken:?}")));
    }

    let mut ranges = timeline.ranges.iter().map(|offered| &offered.range);
    if !ranges.any(|range| Ts::from(range.from) <= point && point <= Ts::from(range.to)) {
        return Err(failed(format!("{store} lacks {point}: {:?}", timeline.ranges)));
    }
    Ok(())
}

async fn require_alert(world: &World, is_expected: bool) -> Result<(), Violation> {
    let status = user_actions::status(world, 0)
        .await
        .ok_or_else(|| failed("no daemon answers"))?;
    let is_open = status
        .open_alerts
        .iter()
        .any(|alert| alert.kind == AlertKind::ClockJumped);
    if is_open != is_expected {
        return Err(failed(format!(
            "the alerts do not fit the clocks: {:?}",
            status.open_alerts
        )));
    }
    Ok(())
}
