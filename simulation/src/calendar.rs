//! The drill of a month or a year. Each day has a random event, and then clocks skip to the next one. Whatever the daemons, the
//! store or the copy offer must restore equal, and whatever the manual promises must be offered.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use headwater_cluster::{State, codec};
use headwater_model::retention::RetentionChange;
use headwater_model::{DeploymentName, NamespaceFilter, SnapshotId, Ts};
use headwater_protocol::admin::{At, SnapshotView, Timeline};
use headwater_protocol::integrity::{CheckRequest, CheckState};
use headwater_protocol::retention::{ScheduleChange, SnapshotChange};
use headwater_store::backend::memory::MemoryObjects;
use headwater_store::objects::Objects;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt};
use tokio::time::sleep;

use crate::costs::{self, Costs};
use crate::mongo::{set, workload};
use crate::names::deployment;
use crate::oracle::Violation;
use crate::scenario::Draw;
use crate::store::Store;
use crate::store_drill::{self, failed};
use crate::user::UserRequest;
use crate::user_actions::{self, ask_for};
use crate::world::World;
use crate::{bit_rot, copy, time, trace};

pub(crate) const DAY_S: u32 = 86_400;
/// The part of a day before its event, and the part after it: time for a snapshot, a failover, or a resync.
pub(crate) const HALF: Duration = Duration::from_secs(12);
/// The kinds of events. They come in a random order, and each comes before any repeats.
const EVENTS: u32 = 10;
/// By the default retention: up to which age snapshots are at most how far apart, in days. A tier takes the first snapshot of
/// its period, and events move that by hours.
const TIERS: [(u32, u32); 3] = [(6, 2), (27, 8), (u32::MAX, 32)];

/// Three daemons with a copy, and one snapshot a day. Users drop nothing, so no hold keeps what the schedule would not.
pub fn adapt(draw: &mut Draw, aim: Aim) {
    store_drill::adapt(draw);
    (draw.daemons, draw.has_copy, draw.short_window, draw.deletion_delay_s) = (3, true, None, Some(60));
    (draw.workload.rate, draw.workload.ddl) = (1, 0);
    draw.workload.collections = draw.workload.collections.max(2);
    if aim == Aim::Costs {
        // Costs may grow with the data.
        draw.workload.most_documents = 50;
    }
    // The margins of the promises leave no room for wrong clocks, which the planner's own test has.
    (draw.snapshot_interval_s, draw.clock) = (DAY_S.into(), (0, 0));
}

/// What users may expect.
struct Promises {
    /// The point-in-time window, in hours.
    window_h: u32,
    /// Points in time that have been within the window ever since they were offered.
    points: Vec<Ts>,
    /// Snapshots that users have kept or dated, with the second until which they must stay.
    snapshots: BTreeMap<SnapshotId, u32>,
}

impl Promises {
    /// The margin of an hour covers the time until the next request.
    fn end_outdated(&mut self) {
        self.points
            .retain(|at| at.seconds() + (self.window_h - 1) * 3600 > now_s());
        self.snapshots.retain(|_, until_s| *until_s > now_s() + 3600);
    }
}

struct Calendar<'a> {
    world: &'a World,
    copy: &'a Store,
    name: DeploymentName,
    rng: SmallRng,
    promises: Promises,
    began_s: u32,
    aim: Aim,
}

fn now_s() -> u32 {
    (time::true_ms() / 1000) as u32
}

fn has_point(timeline: &Timeline, at: Ts) -> bool {
    let mut ranges = timeline.ranges.iter().filter(|range| !range.damaged);
    ranges.any(|range| Ts::from(range.range.from) <= at && at <= Ts::from(range.range.to))
}

/// What a drill judges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aim {
    /// The promises, with the default retention.
    Promises,
    /// The [`costs`] of each month, with a retention of three months. No snapshot is kept for longer.
    Costs,
}

/// Runs the drill for so many days.
pub async fn drill(world: &Rc<World>, days: u32, aim: Aim) -> Result<(), Violation> {
    store_drill::protect(world).await?;
    world.parts.copy.iter().for_each(Store::heal);
    sleep(HALF).await;
    let mut calendar = Calendar {
        world,
        copy: world.parts.copy.as_ref().ok_or_else(|| failed("there is no copy"))?,
        name: deployment().ok_or_else(|| failed("there is no deployment"))?,
        rng: world.parts.rng("calendar"),
        promises: Promises {
            window_h: 24,
            points: Vec::new(),
            snapshots: BTreeMap::new(),
        },
        began_s: now_s(),
        aim,
    };
    let (mut events, mut months) = (Vec::new(), Vec::new());
    if aim == Aim::Costs {
        let change = ScheduleChange {
            retention: RetentionChange {
                monthly_snapshot_retention_months: Some(3),
                ..RetentionChange::default()
            },
            ..ScheduleChange::default()
        };
        calendar
            .order(UserRequest::Schedule(calendar.name.clone(), change))
            .await?;
        world.parts.oracle.store().take_costs();
    }
    for day in 1..=days {
        if events.is_empty() {
            events.extend(0..EVENTS);
        }
        let event = events.swap_remove(calendar.rng.random_range(0..events.len()));
        trace::line(&format!("day {day} begins, with event {event}"));
        // No server keeps a transaction open for a day. Copies and comparisons wait for those that are prepared when they begin.
        workload::finish(&mut set::lock(&world.parts.oracle.sets()[0]));
        time::skip(Duration::from_secs(DAY_S.into()) - 2 * HALF);
        sleep(HALF).await;
        calendar.strike(event).await?;
        sleep(HALF).await;
        calendar.finish_snapshots().await?;
        calendar.judge_daemons().await?;
        match aim {
            Aim::Promises if day % 5 == 0 => calendar.judge_stores().await?,
            Aim::Costs if day % 30 == 0 => {
                let month = calendar.take_costs()?;
                months.push(month);
                println!("month {}: {}", months.len(), month.text());
            }
            _ => {}
        }
        world.parts.oracle.violation().map_or(Ok(()), Err)?;
    }
    costs::judge(&months).map_err(failed)
}

/// Repeats a request until it succeeds.
pub(crate) async fn ask<T: serde::de::DeserializeOwned>(world: &World, request: UserRequest) -> Result<T, Violation> {
    for _ in 0..120 {
        if let Some(answer) = ask_for(world, 0, request.clone()).await {
            return Ok(answer);
        }
        sleep(Duration::from_secs(1)).await;
    }
    Err(failed(format!("no daemon has granted {request:?}")))
}

impl Calendar<'_> {
    async fn ask<T: serde::de::DeserializeOwned>(&self, request: UserRequest) -> Result<T, Violation> {
        ask(self.world, request).await
    }

    fn take_costs(&self) -> Result<Costs, Violation> {
        // These lists take years to reach their limits, which another oracle judges.
        let state = State {
            audit: Default::default(),
            restores: Default::default(),
            alerts: Default::default(),
            ..self.world.parts.oracle.last_state()
        };
        Ok(Costs {
            state: codec::encode(&state).map_err(failed)?.len() as u64,
            ..self.world.parts.oracle.store().take_costs()
        })
    }

    async fn timeline(&self) -> Result<Timeline, Violation> {
        self.ask(UserRequest::Timeline(self.name.clone())).await
    }

    /// A snapshot may wait for minutes, which a real day has.
    async fn finish_snapshots(&self) -> Result<(), Violation> {
        for _ in 0..300 {
            if self
                .timeline()
                .await?
                .snapshots
                .iter()
                .all(|snapshot| snapshot.complete)
            {
                return Ok(());
            }
            sleep(Duration::from_secs(1)).await;
        }
        Err(failed("a snapshot is not complete after five minutes"))
    }

    async fn order(&self, request: UserRequest) -> Result<(), Violation> {
        self.ask::<serde_json::Value>(request).await.map(drop)
    }

    async fn strike(&mut self, event: u32) -> Result<(), Violation> {
        let (world, name) = (self.world, self.name.clone());
        match event {
            0 => self.order(UserRequest::Resync(name)).await?,
            1 => {
                let hours = [24, 72, 168, 336][self.rng.random_range(0..4)];
                let change = ScheduleChange {
                    retention: RetentionChange {
                        point_in_time_window_hours: Some(hours),
                        ..RetentionChange::default()
                    },
                    ..ScheduleChange::default()
                };
                self.order(UserRequest::Schedule(name, change)).await?;
                self.promises.end_outdated();
                self.promises.window_h = hours;
            }
            2 => self.change_filter().await?,
            3 | 4 => self.promise_snapshot(event == 3 && self.aim == Aim::Promises).await?,
            5 => self.delete_snapshot().await?,
            6 => {
                self.copy.set_hanging(true);
                sleep(HALF).await;
                time::skip(Duration::from_hours(1));
                self.copy.set_hanging(false);
            }
            7 => {
                let daemon = world.daemons[self.rng.random_range(0..world.daemons.len())].clone();
                World::bounce_daemon(daemon, world.parts.clone(), self.rng.next_u64(), HALF).await;
            }
            _ => self.damage(event == 8).await?,
        }
        Ok(())
    }

    /// Excludes a collection, or lets it in again.
    async fn change_filter(&mut self) -> Result<(), Violation> {
        let source = &self.world.parts.oracle.sets()[0];
        let mut filter = NamespaceFilter::default();
        {
            let mut source = set::lock(source);
            let all = source.oplog.collections(source.oplog.count());
            let names = all
                .filter(|(_, meta)| meta.db != "config")
                .map(|(_, meta)| format!("{}.{}", meta.db, meta.name));
            let name = names.min().ok_or_else(|| failed("the source has no collection"))?;
            match source.excluded.last_mut().filter(|(.., until_s)| *until_s == u32::MAX) {
                // It is copied by the next day.
                Some((.., until_s)) => *until_s = now_s() + 3 * DAY_S / 2,
                None => {
                    filter.exclude.push(name.clone().try_into().map_err(failed)?);
                    source.excluded.push((name, now_s() - 1, u32::MAX));
                }
            }
        }
        self.order(UserRequest::Filter(self.name.clone(), filter)).await
    }

    /// Keeps the newest snapshot, or gives it a date beyond the copy's own retention.
    async fn promise_snapshot(&mut self, keeps: bool) -> Result<(), Violation> {
        let newest = self
            .timeline()
            .await?
            .snapshots
            .into_iter()
            .rfind(|snapshot| snapshot.complete);
        let id = newest.ok_or_else(|| failed("there is no snapshot"))?.id;
        let until_s = if keeps { u32::MAX } else { now_s() + 45 * DAY_S };
        let change = SnapshotChange {
            keep: keeps.then_some(true),
            expires_ms: (!keeps).then_some(i64::from(until_s) * 1000),
        };
        self.order(UserRequest::ChangeSnapshot(self.name.clone(), id.clone(), change))
            .await?;
        self.promises.snapshots.insert(id, until_s);
        Ok(())
    }

    /// Takes a snapshot, which no tier and no window needs, and deletes it.
    async fn delete_snapshot(&mut self) -> Result<(), Violation> {
        let taken: SnapshotView = self.ask(UserRequest::Snapshot(self.name.clone())).await?;
        sleep(HALF / 2).await;
        self.world.parts.oracle.may_vanish(&taken.id);
        user_actions::ask(self.world, 0, UserRequest::DeleteSnapshot(self.name.clone(), taken.id)).await;
        Ok(())
    }

    /// Flips a bit in oplog that both stores have. Restores go on, and a check heals it.
    async fn damage(&mut self, of_copy: bool) -> Result<(), Violation> {
        let first = self.world.parts.oracle.store();
        let (own, other) = if of_copy {
            (self.copy, first)
        } else {
            (first, self.copy)
        };
        // A slice has the same bytes in every object that contains it.
        let (contents, others) = (own.bare().contents(), other.bare().contents());
        let is_oplog = |key: &String| key.contains("/oplog/") && !key.contains("/manifest/");
        let mut candidates = contents.iter().rev().filter(|(key, _)| is_oplog(key));
        let newest = candidates.clone().next().and_then(|(key, _)| key.split('/').nth(4));
        let is_shared = |start: &[u8]| {
            let mut objects = others
                .iter()
                .filter(|(key, _)| is_oplog(key) && key.split('/').nth(4) == newest);
            objects.any(|(_, bytes)| bytes.windows(start.len()).any(|window| window == start))
        };
        let Some((key, bytes)) = candidates.find(|(_, bytes)| bytes.get(..200).is_some_and(is_shared)) else {
            return Ok(());
        };
        own.record_rotten(bytes.clone());
        let mut rotten = bytes.to_vec();
        rotten[100] ^= 1;
        trace::line(&format!("a bit of {key} flips"));
        own.bare().put(key, rotten.into()).await.map_err(failed)?;
        self.judge_daemons().await?;
        let request = CheckRequest {
            data: true,
            copy: of_copy.then(|| "vault".to_owned()),
            ..CheckRequest::default()
        };
        let check = bit_rot::ended(self.world, UserRequest::Check(self.name.clone(), request), None).await?;
        if check.state != CheckState::Sound || own.bare().contents().get(key).is_some_and(|now| now != bytes) {
            return Err(failed(format!("{key} is not healed: {check:?}")));
        }
        trace::mark(if of_copy {
            "calendar: the copy was healed"
        } else {
            "calendar: the store was healed"
        });
        Ok(())
    }

    /// The snapshots that users have kept or dated, and the points in time within the window.
    fn require_promises(&self, of: &str, timeline: &Timeline) -> Result<(), Violation> {
        let is_listed = |id: &SnapshotId| timeline.snapshots.iter().any(|snapshot| snapshot.id == *id);
        if let Some(id) = self.promises.snapshots.keys().find(|id| !is_listed(id)) {
            return Err(failed(format!(
                "{of} lacks snapshot {id}, which a user has kept or dated"
            )));
        }
        match self.promises.points.iter().find(|at| !has_point(timeline, **at)) {
            Some(at) => Err(failed(format!(
                "{of} lacks {at} within the window: {:?}",
                timeline.ranges
            ))),
            None => Ok(()),
        }
    }

    fn require_tiers(&self, timeline: &Timeline) -> Result<(), Violation> {
        let mut times = Vec::from_iter(
            timeline
                .snapshots
                .iter()
                .filter_map(|snapshot| Some(snapshot.created.parse::<jiff::Timestamp>().ok()?.as_second() as u32)),
        );
        times.extend([self.began_s, now_s()]);
        times.sort_unstable();
        for (before, after) in times.iter().zip(&times[1..]) {
            // The part of the gap that is younger than a tier's retention must fit that tier.
            let is_too_wide = |(age, apart): &(u32, u32)| {
                let from = now_s().saturating_sub(age.saturating_mul(DAY_S)).max(*before);
                after.saturating_sub(from) > apart * DAY_S
            };
            if TIERS.iter().any(is_too_wide) {
                return Err(failed(format!("there is no snapshot between {before} and {after}")));
            }
        }
        Ok(())
    }

    async fn judge_daemons(&mut self) -> Result<(), Violation> {
        let timeline = self.timeline().await?;
        self.promises.end_outdated();
        self.require_promises("the cluster", &timeline)?;
        if self.aim == Aim::Promises {
            self.require_tiers(&timeline)?;
        }
        // A copy has it too by the time that it is asked.
        let copied = copy::shown(self.world).await.pop().and_then(|set| set.restorable_to);
        let point = copied.map(Ts::from).filter(|at| has_point(&timeline, *at));
        self.promises.points.extend(point);
        if let Some((at, range)) = self.promises.points.first().zip(timeline.ranges.first()) {
            user_actions::restore(self.world, 0, &range.replica_set, At::Position((*at).into()), true).await;
        }
        let Some((set, wanted)) = user_actions::choose(self.world, &timeline, &mut self.rng) else {
            return Ok(());
        };
        // Each day is judged just when the window passes an earlier snapshot, so the oldest points may expire before the request.
        if let At::Position(at) = wanted
            && Ts::from(at).seconds() + self.promises.window_h * 3600 < now_s()
            && (user_actions::restore(self.world, 0, &set, wanted.clone(), false)
                .await
                .is_some()
                || !has_point(&self.timeline().await?, at.into()))
        {
            return Ok(());
        }
        user_actions::restore(self.world, 0, &set, wanted, true).await;
        Ok(())
    }

    /// The copy, once it has reached the newest snapshot that a user has kept or dated, or else after five minutes. That snapshot may
    /// be seconds old and wait behind the daily maintenance of the copy, for which a real day has the time.
    async fn save_copy(&self) -> copy::Saved {
        let promised = self.promises.snapshots.keys().next_back();
        for _ in 0..300 {
            let shown = copy::shown(self.world).await;
            if shown.iter().all(|set| set.last_snapshot.as_ref() >= promised) {
                break;
            }
            sleep(Duration::from_secs(1)).await;
        }
        copy::save(self.world, self.copy).await
    }

    /// Reads each store as a command with `--store` does.
    async fn judge_stores(&mut self) -> Result<(), Violation> {
        let first = MemoryObjects::holding(self.world.parts.oracle.store().bare().contents());
        let copied = self.save_copy().await;
        for (of, saved) in [("the store", (Vec::new(), first)), ("the copy", copied)] {
            let timeline = copy::judge(self.world, saved).await?;
            let timeline = timeline.ok_or_else(|| failed(format!("{of} offers nothing")))?;
            self.require_promises(of, &timeline)?;
            if of == "the store" {
                self.require_tiers(&timeline)?;
            }
        }
        Ok(())
    }
}
