//! The promises of the manual about what stays, as properties of the planner, on random histories. A model of its own records
//! what was promised and when.

use std::collections::BTreeMap;

use headwater_cluster::holds::{self, Hold, HoldCause};
use headwater_cluster::retention::{self, Retention, Tier};
use headwater_cluster::timetable::ReferenceTime;
use headwater_cluster::trash::{Item, Span, TrashCommand};
use headwater_cluster::{Command, Coverage, ImageRef, Level, Snapshot, State, apply};
use headwater_model::{Epoch, Incarnation, NamespaceFilter, Phase, SnapshotId};
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use crate::samples::*;

const HOUR: u32 = 3600;
const DAY: u32 = 24 * HOUR;
/// 2026-01-01T00:00:00Z.
const NEW_YEAR: u32 = 1_767_225_600;

fn ms(seconds: u32) -> i64 {
    i64::from(seconds) * 1000
}

/// A second of an incarnation.
type Point = (Incarnation, u32);

struct History {
    state: State,
    rng: SmallRng,
    now: u32,
    /// Every point in time that the source has had since it had a head.
    points: Vec<Point>,
    /// The last entry of each ended incarnation.
    tips: BTreeMap<Incarnation, u32>,
    /// The filter of the head, which follows that of the deployment with the next entry.
    filter: NamespaceFilter,
    /// The last point in time of the filter that each entry of the trash has.
    filtered: BTreeMap<u64, Option<Point>>,
    /// The last expiry that a user has chosen.
    chosen: BTreeMap<SnapshotId, i64>,
    /// What each scheduled snapshot lacked, by its second.
    scheduled: BTreeMap<u32, u64>,
}

impl History {
    fn new(seed: u64) -> History {
        let mut state = routine();
        state.level = Level::OWN;
        done(
            &mut state,
            &Command::Trash(TrashCommand::SetDelay {
                seconds: 7 * u64::from(DAY),
            }),
        );
        History {
            state,
            rng: SmallRng::seed_from_u64(seed),
            now: NEW_YEAR,
            points: Vec::new(),
            tips: BTreeMap::new(),
            filter: NamespaceFilter::default(),
            filtered: BTreeMap::new(),
            chosen: BTreeMap::new(),
            scheduled: BTreeMap::new(),
        }
    }

    fn incarnation(&self) -> Incarnation {
        self.state.replica_sets[&set()].incarnation
    }

    fn has_head(&self) -> bool {
        self.state.replica_sets[&set()].phase == Phase::Complete
    }

    fn image(&self, missing: u64) -> ImageRef {
        ImageRef {
            incarnation: self.incarnation(),
            coverage: Coverage::new(&self.filter, 0..missing),
            ..image(self.now)
        }
    }

    /// Lets time pass. The head follows the source, if there is one.
    fn pass(&mut self, seconds: u32) {
        self.now += seconds;
        let span = Span {
            round: self.state.deletions.round,
            last_id: self.state.deletions.last_id,
            elapsed_ms: u64::from(seconds) * 1000,
        };
        done(&mut self.state, &Command::Trash(TrashCommand::Age(span)));
        if self.has_head() {
            self.advance_head();
        }
    }

    fn advance_head(&mut self) {
        let wanted = self.state.filter_of(&deployment()).cloned().unwrap_or_default();
        if std::mem::replace(&mut self.filter, wanted) != self.filter {
            let last = self.points.last().copied();
            self.filtered.values_mut().for_each(|point| *point = point.or(last));
        }
        let (epoch, image) = (Epoch(1), self.image(0));
        done(
            &mut self.state,
            &Command::PublishRecoveryImage {
                set: set(),
                epoch,
                image,
            },
        );
        self.points.push((self.incarnation(), self.now));
    }

    fn take(&mut self, reason: &str, missing: u64) -> SnapshotId {
        self.pass(1);
        let id = snapshot(&format!("s{}", self.now));
        let request = Command::RequestSnapshot {
            set: set(),
            id: id.clone(),
            incarnation: self.incarnation(),
            reason: reason.to_owned(),
            asked_ms: ms(self.now),
        };
        let complete = Command::CompleteSnapshot {
            set: set(),
            id: id.clone(),
            epoch: Epoch(1),
            image: self.image(missing),
            stored_bytes: 0,
            completed_ms: ms(self.now),
        };
        done(&mut self.state, &request);
        done(&mut self.state, &complete);
        self.scheduled
            .extend((reason != "demand").then_some((self.now, missing)));
        id
    }

    fn end_sync(&mut self) {
        for phase in [
            Phase::Transferring,
            Phase::Building,
            Phase::ApplyingOplog,
            Phase::Validating,
            Phase::Complete,
        ] {
            if phase == Phase::Complete {
                self.advance_head();
            }
            let (incarnation, epoch) = (self.incarnation(), Epoch(1));
            done(
                &mut self.state,
                &Command::SetPhase {
                    set: set(),
                    incarnation,
                    epoch,
                    phase,
                },
            );
        }
        self.take("sync", 0);
    }

    fn resync(&mut self) {
        let expected = self.incarnation();
        self.tips.insert(expected, self.now);
        done(&mut self.state, &Command::StartIncarnation { set: set(), expected });
    }

    fn schedule(&mut self, [base, daily, weekly, monthly, window]: [u32; 5]) {
        let command = Command::SetSchedule {
            name: deployment(),
            interval_s: u64::from(DAY),
            reference: ReferenceTime::default(),
            retention: Retention {
                snapshot_retention_days: base,
                daily_snapshot_retention_days: daily,
                weekly_snapshot_retention_weeks: weekly,
                monthly_snapshot_retention_months: monthly,
                yearly_snapshot_retention_years: 0,
                point_in_time_window_hours: window,
            },
            now_ms: ms(self.now),
        };
        done(&mut self.state, &command);
    }

    fn update(&mut self, id: SnapshotId, keep: bool, expires_ms: Option<i64>) {
        self.chosen.extend(expires_ms.map(|at_ms| (id.clone(), at_ms)));
        let expires_ms = expires_ms.or(self.state.snapshots[&(set(), id.clone())].expires_ms);
        done(
            &mut self.state,
            &Command::UpdateSnapshot {
                set: set(),
                id,
                keep,
                expires_ms,
            },
        );
    }

    fn change_filter(&mut self) {
        let exclude = vec![format!("shop.c{}", self.now).try_into().unwrap()];
        let command = Command::SetFilter {
            name: deployment(),
            filter: NamespaceFilter {
                include: Vec::new(),
                exclude,
            },
            leaving: Some("shop.c".to_owned()),
        };
        let before = self.state.deletions.last_id;
        done(&mut self.state, &command);
        assert_eq!(
            self.state.deletions.last_id,
            before + 1,
            "a narrower filter leaves an entry"
        );
        self.filtered.insert(before + 1, None);
    }

    /// Something that a user or the schedule does. `is_calm`: the policy stays, and nothing is deleted.
    fn event(&mut self, is_calm: bool) {
        let (name, now) = (deployment(), self.now);
        let any = self
            .state
            .snapshots
            .keys()
            .choose(&mut self.rng)
            .map(|(_, id)| id.clone());
        let days = self.rng.random_range(0..40) * DAY;
        match (self.rng.random_range(0..24), any) {
            _ if !self.has_head() && self.rng.random_bool(0.5) => self.end_sync(),
            _ if !self.has_head() => {}
            (0, _) => self.resync(),
            (1, _) if !is_calm => {
                let policy = [3, 8, 3, 3, 240].map(|most| self.rng.random_range(0..most));
                self.schedule(policy);
            }
            (2, _) => self.change_filter(),
            (3, _) => {
                let id = self.take("demand", 0);
                self.update(id, false, Some(ms(now + days)));
            }
            (4, Some(id)) => {
                let keep = self.rng.random_bool(0.5);
                self.update(id, keep, None);
            }
            (5, Some(id)) if !is_calm => self.update(id, false, Some(ms(now + days))),
            // A hold may reject it.
            (6, Some(id)) if !is_calm => _ = apply(&mut self.state, &Command::DropSnapshot { set: set(), id }),
            (7, _) if self.rng.random_bool(0.3) => {
                let hold = Hold {
                    at: at(now).ts,
                    window_hours: 0,
                    cause: HoldCause::User,
                    reason: String::new(),
                    placed_ms: ms(now),
                    released_ms: None,
                    extent: None,
                };
                done(&mut self.state, &Command::PlaceHold { name, hold });
            }
            (8, _) => {
                let first = holds::active(&self.state, &name).next().map(|(number, _)| number);
                if let Some(number) = first {
                    done(
                        &mut self.state,
                        &Command::ReleaseHold {
                            name,
                            number,
                            released_ms: ms(now),
                        },
                    );
                }
            }
            (9..15, _) => {
                let missing = self.rng.random_range(0..3);
                self.take("schedule", missing);
            }
            _ => {}
        }
    }

    /// Removes all that the planner gives up, as an owner with this clock does.
    fn expire(&mut self, now_ms: i64) {
        let (state, epoch, incarnation) = (&mut self.state, Epoch(1), self.tips.len() as u64 + 1);
        let (plan, incarnation) = (
            retention::plan(state, &set(), now_ms).unwrap(),
            Incarnation(incarnation),
        );
        for id in plan.dropped {
            done(state, &expire(id.as_str(), now_ms));
        }
        let plan = retention::plan(state, &set(), now_ms).unwrap();
        for (after, until) in plan.oplog_unneeded {
            done(
                state,
                &Command::TrimOplogBetween {
                    set: set(),
                    incarnation,
                    epoch,
                    after,
                    until,
                    now_ms,
                },
            );
        }
        let ended = self.tips.iter().map(|(ended, tip)| (*ended, at(*tip)));
        let over = Vec::from_iter(ended.filter(|(ended, tip)| retention::is_over(state, &set(), *ended, *tip, now_ms)));
        for (incarnation, keep_after) in over
            .into_iter()
            .chain(plan.oplog_needed_from.map(|from| (incarnation, from)))
        {
            done(
                state,
                &Command::TrimOplog {
                    set: set(),
                    incarnation,
                    epoch,
                    keep_after,
                    now_ms,
                },
            );
        }
    }

    /// Whether a stored snapshot and the oplog after it lead to a point.
    fn is_restorable(&self, (incarnation, second): Point) -> bool {
        let (state, set) = (&self.state, set());
        let images = state
            .stored_snapshots(&set)
            .filter_map(|(_, snapshot)| snapshot.image.as_ref());
        let mut earlier = images.filter(|image| image.incarnation == incarnation && image.at <= at(second));
        earlier.any(|image| {
            let mut gaps = retention::oplog_gaps(state, &set, incarnation);
            image.at == at(second)
                || retention::oplog_floor(state, &set, incarnation) <= Some(image.replay_from)
                    && !gaps.any(|(after, until)| image.replay_from < until && after < at(second))
        })
    }

    /// The active holds, and those whose release is in the trash.
    fn holds(&self) -> Vec<&Hold> {
        let released = self.state.trash.values().filter_map(|entry| match &entry.item {
            Item::Hold { hold, .. } => Some(hold),
            _ => None,
        });
        holds::active(&self.state, &deployment())
            .map(|(_, hold)| hold)
            .chain(released)
            .collect()
    }

    fn promised_points(&self) -> Vec<(&'static str, Point)> {
        let shortened = self.state.trash.values().filter_map(|entry| match entry.item {
            Item::Window { hours } => Some(hours),
            _ => None,
        });
        let own = self.state.deployments[&deployment()]
            .schedule
            .retention
            .point_in_time_window_hours;
        let within = |promise, to: u32, hours: u32| {
            let points = self
                .points
                .iter()
                .filter(move |(_, second)| (to - hours * HOUR..=to).contains(second));
            points.map(move |point| (promise, *point))
        };
        let mut all = Vec::from_iter(within("the window", self.now, shortened.fold(own, u32::max)));
        all.extend(
            self.holds()
                .into_iter()
                .flat_map(|hold| within("a hold", hold.at.seconds(), hold.window_hours)),
        );
        let filtered = self.filtered.iter().filter(|(id, _)| self.state.trash.contains_key(id));
        all.extend(filtered.filter_map(|(_, point)| Some(("a former filter", (*point)?))));
        all.retain(|(_, point)| self.is_restorable(*point));
        all
    }

    fn promised_snapshots(&self) -> Vec<(&'static str, SnapshotId)> {
        let (holds, now_ms) = (self.holds(), ms(self.now + 1));
        let complete = self
            .state
            .snapshots
            .iter()
            .filter(|(_, snapshot)| snapshot.missing() == 0);
        let last_good = complete.map(|((_, id), _)| id).max();
        let was_longer = |id: &SnapshotId| {
            self.state.trash.values().any(|entry| {
                matches!(&entry.item, Item::Expiry { id: of, keep, expires_ms } if of == id && (*keep || *expires_ms > Some(now_ms)))
            })
        };
        let promise = |id: &SnapshotId, snapshot: &Snapshot| {
            let promises = [
                ("keep", snapshot.keep),
                ("a chosen date", self.chosen.get(id) > Some(&now_ms)),
                ("its date", snapshot.expires_ms > Some(now_ms)),
                ("a hold", holds.iter().any(|hold| hold.keeps(snapshot))),
                ("the last good one", last_good == Some(id)),
                ("the trash", was_longer(id)),
            ];
            promises
                .into_iter()
                .find_map(|(promise, applies)| applies.then_some(promise))
        };
        let all = self.state.snapshots.iter();
        all.filter_map(|((_, id), snapshot)| Some((promise(id, snapshot)?, id.clone())))
            .collect()
    }

    /// Runs a round of retention, with a clock that is now and then a year ahead. Returns the promises that applied.
    fn expire_within_promises(&mut self, seed: u64) -> Vec<&'static str> {
        let (points, snapshots) = (self.promised_points(), self.promised_snapshots());
        let ahead = 365 * DAY * u32::from(self.rng.random_bool(0.1));
        self.expire(ms(self.now + ahead));
        for (promise, point) in &points {
            assert!(
                self.is_restorable(*point),
                "seed {seed}: {promise} has lost {point:?} at {}",
                self.now
            );
        }
        for (promise, id) in &snapshots {
            assert!(
                self.state.snapshots.contains_key(&(set(), id.clone())),
                "seed {seed}: {promise} has lost {id}"
            );
        }
        let of_points = points.into_iter().map(|(promise, _)| promise);
        of_points
            .chain(snapshots.into_iter().map(|(promise, _)| promise))
            .collect()
    }

    fn step(&mut self, is_calm: bool, seed: u64) -> Vec<&'static str> {
        let seconds = self.rng.random_range(1..12 * HOUR);
        self.pass(seconds);
        self.event(is_calm);
        self.expire_within_promises(seed)
    }
}

#[test]
fn retention_breaks_no_promise_whatever_users_do_and_whatever_the_clock_says() {
    let mut applied = std::collections::BTreeSet::new();
    for seed in 0..24 {
        let mut history = History::new(seed);
        history.schedule([1, 0, 0, 0, 168]);
        history.take("sync", 0);
        for _ in 0..200 {
            applied.extend(history.step(false, seed));
        }
    }
    assert_eq!(applied.len(), 8, "some promise never applied: {applied:?}");
}

#[test]
fn each_day_keeps_its_first_snapshot_that_lacks_least_and_no_other() {
    for seed in 0..12 {
        let mut history = History::new(seed);
        history.schedule([1, 100, 0, 0, 24]);
        history.take("sync", 0);
        (0..150).for_each(|_| drop(history.step(true, seed)));
        let mut best: BTreeMap<u32, (u64, u32)> = BTreeMap::new();
        for (second, missing) in &history.scheduled {
            let known = best.entry(second / DAY).or_insert((*missing, *second));
            *known = (*missing, *second).min(*known);
        }
        let daily = history
            .state
            .snapshots
            .values()
            .filter(|snapshot| snapshot.tiers.contains(&Tier::Daily));
        let daily =
            Vec::from_iter(daily.map(|snapshot| (snapshot.missing(), snapshot.completed_ms, snapshot.expires_ms)));
        let best = best
            .into_values()
            .map(|(missing, second)| (missing, Some(ms(second)), Some(ms(second + 100 * DAY))));
        assert_eq!(daily, Vec::from_iter(best), "seed {seed}");
    }
}

#[test]
fn whatever_nothing_promises_any_more_is_removed() {
    for seed in 0..8 {
        let mut history = History::new(seed);
        history.take("sync", 0);
        (0..100).for_each(|_| drop(history.step(false, seed)));
        if !history.has_head() {
            history.end_sync();
        }
        let (name, released_ms) = (deployment(), ms(history.now));
        for number in Vec::from_iter(holds::active(&history.state, &name).map(|(number, _)| number)) {
            done(
                &mut history.state,
                &Command::ReleaseHold {
                    name: deployment(),
                    number,
                    released_ms,
                },
            );
        }
        for (_, id) in Vec::from_iter(history.state.snapshots.keys().cloned()) {
            history.update(id, false, None);
        }
        history.pass(500 * DAY);
        let last = history.take("demand", 0);
        history.pass(20 * DAY);
        // The oplog of an ended incarnation goes first, and then the snapshot that began it.
        (0..2).for_each(|_| history.expire(ms(history.now)));
        assert_eq!(
            Vec::from_iter(history.state.snapshots.keys()),
            [&(set(), last)],
            "seed {seed}"
        );
        assert!(
            history
                .tips
                .keys()
                .all(|ended| retention::is_expired(&history.state, &set(), *ended))
        );
    }
}

/// The daemons of a cluster that is being upgraded must decide a command alike.
#[test]
fn below_level_4_the_base_of_an_ended_incarnation_expires_if_an_older_owner_asks() {
    for (level, is_rejected) in [(Level::THIRD, false), (Level::FOURTH, true)] {
        let mut history = History::new(0);
        history.state.level = level;
        history.schedule([1, 0, 0, 0, 168]);
        let base = history.take("sync", 0);
        history.pass(5 * DAY);
        history.resync();
        history.pass(HOUR);
        history.end_sync();
        let now_ms = ms(history.now);
        assert_eq!(retention::plan(&history.state, &set(), now_ms).unwrap().dropped, []);
        assert_eq!(
            apply(&mut history.state, &expire(base.as_str(), now_ms)).is_refused(),
            is_rejected
        );
    }
}
