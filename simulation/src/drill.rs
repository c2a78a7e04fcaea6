//! The ransom drill: every database is dropped, ten days pass, and the last instant before can still be restored.

use std::rc::Rc;
use std::time::Duration;

use bson::{Document, doc};
use headwater_model::{ReplicaSetId, Ts};
use headwater_protocol::admin::{At, Timeline};

use crate::mongo::oplog::{Effect, binary};
use crate::mongo::{Shared, set};
use crate::names::deployment;
use crate::oracle::Violation;
use crate::scenario::Draw;
use crate::world::World;
use crate::{run, time, user_actions};

/// Clocks are set forward by this much at a time, so that a snapshot is due and expired ones are removed.
pub(crate) const STEP: Duration = Duration::from_hours(6);
/// Together ten days.
const STEPS: usize = 40;
/// The time for everything that is due after a step.
const SETTLES: Duration = Duration::from_secs(120);

/// Sets up a source with data to lose, one daemon, one agent, and the default schedule.
pub fn adapt(draw: &mut Draw) {
    (draw.daemons, draw.agents) = (1, 1);
    draw.cluster = None;
    draw.short_window = None;
    draw.deletion_delay_s = Some(60);
    draw.snapshot_interval_s = STEP.as_secs();
    draw.workload.documents = draw.workload.documents.max(200);
    draw.workload.collections = draw.workload.collections.max(3);
    // Users drop and delete nothing themselves, so that only the attack counts as a loss.
    draw.workload.ddl = 0;
    draw.chaos.user = None;
}

/// Runs the drill, and returns what went wrong, if anything.
pub async fn ransom(world: &Rc<World>) -> Option<Violation> {
    match drill(world).await {
        Ok(()) => world.parts.oracle.violation(),
        Err(why) => world.parts.oracle.violation().or(Some(Violation::Drill(why))),
    }
}

async fn drill(world: &Rc<World>) -> Result<(), String> {
    let protecting = world.clone();
    crate::process::spawn(async move { user_actions::protect(&protecting).await });
    tokio::time::sleep(Duration::from_secs(60)).await;
    world.heal();
    if let Some(stuck) = run::converge(world).await {
        return Err(stuck.to_string());
    }
    let (set, source) = world.parts.sets().into_iter().next().ok_or("there is no source")?;
    let last_good = newest(&source);
    drop_all(&source);
    tokio::time::sleep(SETTLES).await;

    let name = deployment().ok_or("no deployment")?;
    let held = user_actions::holds(world, &name).await;
    let held = held.ok_or("no daemon says what is held")?;
    let hold = held
        .holds
        .first()
        .ok_or("no hold was placed when every database was dropped")?;
    // The hold may begin a little earlier, if single documents were deleted just before the attack.
    let is_just_before = Ts::from(hold.at) <= last_good && hold.at.t + 10 >= last_good.seconds();
    if held.holds.len() != 1 || hold.cause != "loss" || !is_just_before {
        return Err(format!(
            "the last instant before the loss is {last_good}, and this is held: {held:?}"
        ));
    }
    let number = hold.number;
    advance_time(&source, STEPS / 2).await;
    let after_the_loss = newest(&source);
    advance_time(&source, STEPS / 2).await;
    if !is_offered(world, &set, last_good).await? {
        return Err(format!("after ten days {last_good} is no longer offered"));
    }
    if is_offered(world, &set, after_the_loss).await? {
        return Err(format!(
            "{after_the_loss} is after the hold and five days before the window, but its oplog is still stored"
        ));
    }
    let restored = user_actions::restore(world, 0, &set, At::Position(last_good.into()), true).await;
    restored.ok_or("the last instant before the loss was not restored")?;

    let released = user_actions::release_hold(world, &name, number).await;
    released.ok_or("the hold was not released")?;
    advance_time(&source, 2).await;
    match is_offered(world, &set, last_good).await? {
        true => Err("the hold was released, but the instant that it kept is still offered".to_owned()),
        false => Ok(()),
    }
}

pub(crate) fn newest(source: &Shared) -> Ts {
    let source = set::lock(source);
    source.oplog.position(source.oplog.count()).ts
}

/// Drops every collection, as an attacker would.
pub(crate) fn drop_all(source: &Shared) {
    let mut source = set::lock(source);
    let all = source.oplog.collections(source.oplog.count());
    let all: Vec<_> = all.map(|(uuid, meta)| (uuid, meta.clone())).collect();
    for (uuid, meta) in all.into_iter().filter(|(_, meta)| meta.db != "config") {
        let fields: Document =
            doc! { "op": "c", "ns": format!("{}.$cmd", meta.db), "ui": binary(uuid), "o": { "drop": meta.name } };
        source.write(fields, vec![Effect::Meta(uuid, None)]);
    }
}

/// Advances all clocks `steps` times by [`STEP`], while users go on writing to the source.
pub(crate) async fn advance_time(source: &Shared, steps: usize) {
    for _ in 0..steps {
        time::skip(STEP);
        for _ in 0..SETTLES.as_secs() {
            set::lock(source).write(doc! { "op": "n", "ns": "", "o": { "msg": "work" } }, Vec::new());
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

/// Whether every entry up to this position can be restored.
pub(crate) async fn is_offered(world: &World, set: &ReplicaSetId, at: Ts) -> Result<bool, String> {
    let timeline: Timeline = user_actions::timeline(world, 0)
        .await
        .ok_or("no daemon says what can be restored")?;
    let own = timeline.ranges.iter().filter(|range| range.replica_set == *set);
    let mut own = own.map(|range| (Ts::from(range.range.from), Ts::from(range.range.to)));
    Ok(own.any(|(from, to)| from <= at && at <= to))
}
