//! Schedules and retention: what is kept, and that a decision is repeated when its command is carried out.

use std::collections::{BTreeMap, BTreeSet};

use headwater_cluster::command::PinnedImage;
use headwater_cluster::copies::{CopyCommand, Reach};
use headwater_cluster::retention::{Retention, Tier};
use headwater_cluster::timetable::ReferenceTime;
use headwater_cluster::{Command, Hold, HoldCause, Level, RejectionKind, Response, State, apply, codec, retention};
use headwater_model::{Epoch, Incarnation, KeepReason, Phase, ReplicaSetId};

use crate::samples::*;

const HOUR_S: u32 = 3600;
const DAY_S: u32 = 86_400;
/// 2026-01-01T00:00:00Z.
const NEW_YEAR_S: u32 = 1_767_225_600;

fn set_schedule(retention: Retention) -> Command {
    Command::SetSchedule {
        name: deployment(),
        interval_s: 21_600,
        reference: ReferenceTime::default(),
        retention,
        now_ms: 0,
    }
}

fn scheduled(id: &str) -> Command {
    let Command::RequestSnapshot {
        set,
        id,
        incarnation,
        asked_ms,
        ..
    } = request(id)
    else {
        panic!()
    };
    Command::RequestSnapshot {
        set,
        id,
        incarnation,
        reason: "schedule".to_owned(),
        asked_ms,
    }
}

/// Takes a scheduled snapshot, moves the head to it, and expires what may expire.
fn take_and_expire(state: &mut State, seconds: u32) {
    let id = format!("s{seconds}");
    done(state, &scheduled(&id));
    done(state, &complete_at(&id, seconds));
    done(state, &recovery_image(seconds));
    expire_all(state, seconds);
}

fn expire_all(state: &mut State, seconds: u32) {
    let now_ms = i64::from(seconds) * 1000;
    for id in retention::plan(state, &set(), now_ms).unwrap().dropped {
        done(state, &expire(id.as_str(), now_ms));
    }
}

fn ages_h(state: &State, now_s: u32) -> Vec<u32> {
    let mut ages: Vec<u32> = state
        .snapshots
        .values()
        .filter_map(|snapshot| Some((now_s - snapshot.image.as_ref()?.at.ts.seconds()) / HOUR_S))
        .collect();
    ages.sort_unstable();
    ages
}

#[test]
fn four_years_of_snapshots_leave_what_the_policy_says() {
    // Days of base, daily, weeks, months → how many there are, by age in days.
    let table = [
        (
            (2, 7, 4, 13),
            [(0, 2, 8, 8), (2, 7, 5, 5), (7, 28, 2, 4), (28, 400, 11, 13)],
        ),
        (
            (1, 0, 0, 0),
            [(0, 1, 4, 4), (1, 2, 1, 1), (2, 7, 0, 0), (7, 4000, 0, 0)],
        ),
        (
            (5, 30, 0, 0),
            [(0, 5, 20, 20), (5, 30, 25, 25), (30, 60, 0, 1), (60, 4000, 0, 0)],
        ),
        (
            (0, 0, 0, 36),
            [(0, 1, 1, 4), (1, 2, 0, 1), (2, 1000, 30, 34), (1000, 4000, 2, 5)],
        ),
    ];
    for ((base, daily, weekly, monthly), expected) in table {
        let mut state = routine();
        done(
            &mut state,
            &set_schedule(Retention {
                snapshot_retention_days: base,
                daily_snapshot_retention_days: daily,
                weekly_snapshot_retention_weeks: weekly,
                monthly_snapshot_retention_months: monthly,
                yearly_snapshot_retention_years: 0,
                point_in_time_window_hours: 24,
            }),
        );
        let last = NEW_YEAR_S + 4 * 365 * DAY_S;
        for seconds in (NEW_YEAR_S..=last).step_by(6 * HOUR_S as usize) {
            take_and_expire(&mut state, seconds);
        }
        let ages = ages_h(&state, last);
        for (from, to, least, most) in expected {
            let count = ages.iter().filter(|age| (from * 24..to * 24).contains(*age)).count();
            assert!(
                (least..=most).contains(&count),
                "policy {base}/{daily}/{weekly}/{monthly}: {count} from {from} d to {to} d: {ages:?}"
            );
        }
    }
}

#[test]
fn the_first_of_a_period_is_promoted_and_one_on_demand_never_is() {
    let mut state = routine();
    done(&mut state, &request("mine"));
    done(&mut state, &complete_at("mine", NEW_YEAR_S));
    for (id, seconds) in [("first", NEW_YEAR_S + 60), ("second", NEW_YEAR_S + 120)] {
        done(&mut state, &scheduled(id));
        done(&mut state, &complete_at(id, seconds));
    }
    let tiers = |id: &str| state.snapshots[&(set(), snapshot(id))].tiers.clone();
    let expires = |id: &str| state.snapshots[&(set(), snapshot(id))].expires_ms.unwrap() / 1000;
    assert_eq!(tiers("mine"), BTreeSet::from([Tier::Base]));
    assert_eq!(
        tiers("first"),
        BTreeSet::from([Tier::Base, Tier::Daily, Tier::Weekly, Tier::Monthly])
    );
    assert_eq!(tiers("second"), BTreeSet::from([Tier::Base]));
    assert_eq!(expires("second"), i64::from(NEW_YEAR_S + 120 + 2 * DAY_S));
    assert!(expires("first") > i64::from(NEW_YEAR_S + 390 * DAY_S));
}

#[test]
fn yearly_snapshots_outlive_the_monthly_ones() {
    let mut state = routine();
    let policy = |years| {
        set_schedule(Retention {
            yearly_snapshot_retention_years: years,
            ..Retention::default()
        })
    };
    assert!(apply(&mut state, &policy(101)).rejection().is_some());
    done(&mut state, &policy(3));
    let days = (0..6 * 365).step_by(5);
    days.for_each(|day| take_and_expire(&mut state, NEW_YEAR_S + day * DAY_S));
    let ages = ages_h(&state, NEW_YEAR_S + 6 * 365 * DAY_S);
    let old = ages.iter().map(|hours| hours / 24).filter(|days| *days > 400);
    assert_eq!(Vec::from_iter(old.map(|days| (days + 10) / 365)), [2, 3], "{ages:?}");
}

#[test]
fn a_smaller_policy_leaves_existing_snapshots_their_dates() {
    let mut state = routine();
    take_and_expire(&mut state, NEW_YEAR_S);
    let before = state.snapshots.clone();
    done(
        &mut state,
        &set_schedule(Retention {
            monthly_snapshot_retention_months: 0,
            ..Retention::default()
        }),
    );
    assert_eq!(state.snapshots, before);
}

#[test]
fn a_users_choice_to_keep_a_snapshot_holds_before_and_after_it_completes() {
    let mut state = routine();
    done(&mut state, &request("a"));
    let update = |keep, expires_ms| Command::UpdateSnapshot {
        set: set(),
        id: snapshot("a"),
        keep,
        expires_ms,
    };
    done(&mut state, &update(false, Some(5)));
    done(&mut state, &complete_at("a", NEW_YEAR_S));
    assert_eq!(state.snapshots[&(set(), snapshot("a"))].expires_ms, Some(5));
    take_and_expire(&mut state, NEW_YEAR_S + 3 * DAY_S);
    take_and_expire(&mut state, NEW_YEAR_S + 6 * DAY_S);
    assert!(!state.snapshots.contains_key(&(set(), snapshot("a"))), "it expired");
    let gone = apply(&mut state, &update(true, None));
    assert_eq!(gone.rejection(), Some(RejectionKind::NotFound));
}

/// A state with snapshots of days 0, 10 and 20, all past their expiry on day 30.
fn three() -> State {
    let mut state = routine();
    done(
        &mut state,
        &set_schedule(Retention {
            daily_snapshot_retention_days: 0,
            weekly_snapshot_retention_weeks: 0,
            monthly_snapshot_retention_months: 0,
            ..Retention::default()
        }),
    );
    for day in [0, 10, 20] {
        let id = format!("d{day}");
        done(&mut state, &scheduled(&id));
        done(&mut state, &complete_at(&id, NEW_YEAR_S + day * DAY_S));
    }
    done(&mut state, &recovery_image(NEW_YEAR_S + 30 * DAY_S));
    state
}

const DAY_30_MS: i64 = (NEW_YEAR_S + 30 * DAY_S) as i64 * 1000;

fn reasons(state: &State, id: &str) -> Vec<KeepReason> {
    let plan = retention::plan(state, &set(), DAY_30_MS).unwrap();
    let kept = plan.kept.into_iter().find(|(kept, _)| kept.as_str() == id);
    kept.map_or_else(Vec::new, |(_, reasons)| reasons.into_iter().collect())
}

#[test]
fn what_a_copy_lacks_stays_until_it_is_copied_or_three_days_old() {
    let mut state = three();
    let nothing = Retention {
        snapshot_retention_days: 0,
        daily_snapshot_retention_days: 0,
        weekly_snapshot_retention_weeks: 0,
        monthly_snapshot_retention_months: 0,
        yearly_snapshot_retention_years: 0,
        point_in_time_window_hours: 0,
    };
    done(&mut state, &set_schedule(nothing));
    let copies = [("vault".to_owned(), ("file:vault".to_owned(), 120))].into();
    done(&mut state, &Command::Copy(CopyCommand::Configure { copies, now_ms: 0 }));
    let day = |n: u32| NEW_YEAR_S + n * DAY_S;
    (31..=36).for_each(|n| take_and_expire(&mut state, day(n)));
    let kept = |state: &State| {
        let plan = retention::plan(state, &set(), i64::from(day(36)) * 1000).unwrap();
        let awaited = plan
            .kept
            .iter()
            .filter(|(_, reasons)| reasons.contains(&KeepReason::Copy));
        (awaited.count(), plan.oplog_needed_from.unwrap().ts.seconds())
    };
    assert_eq!(kept(&state), (2, day(33)));
    let reach = Some(Box::new(Reach {
        newest: Some((Incarnation(1), at(day(34)), snapshot(&format!("s{}", day(34))))),
        oplog: Some((Incarnation(1), at(day(34) + 5))),
        ..Reach::default()
    }));
    done(
        &mut state,
        &Command::Copy(CopyCommand::SetReach {
            copy: "vault".to_owned(),
            set: set(),
            reach,
        }),
    );
    assert_eq!(kept(&state), (1, day(34) + 5));
}

#[test]
fn the_last_good_the_kept_and_the_used_are_never_expired() {
    let mut state = three();
    assert_eq!(reasons(&state, "d20"), [KeepReason::Window, KeepReason::LastGood]);
    let keep = |keep| Command::UpdateSnapshot {
        set: set(),
        id: snapshot("d0"),
        keep,
        expires_ms: Some(0),
    };
    done(&mut state, &keep(true));
    let create = Command::CreateRestore {
        token: 1,
        set: set(),
        request_json: "{}".to_owned(),
        created_ms: 0,
        uses: uses(10, 10),
    };
    done(&mut state, &create);
    assert_eq!(reasons(&state, "d10"), [KeepReason::InUse]);
    for id in ["d0", "d10", "d20"] {
        let refused = apply(&mut state, &expire(id, DAY_30_MS));
        assert_eq!(refused.rejection(), Some(RejectionKind::OutOfOrder), "{id}");
    }
    done(&mut state, &keep(false));
    done(&mut state, &expire("d0", DAY_30_MS));
    done(&mut state, &progress(1, headwater_cluster::RestoreState::Failed));
    done(&mut state, &expire("d10", DAY_30_MS));
    let stale = Command::ExpireSnapshot {
        set: set(),
        id: snapshot("d20"),
        epoch: Epoch(9),
        now_ms: DAY_30_MS,
    };
    assert_eq!(apply(&mut state, &stale).rejection(), Some(RejectionKind::Stale));
    assert_eq!(state.snapshots.len(), 1);
}

fn uses(day: u32, until_day: u32) -> BTreeMap<ReplicaSetId, PinnedImage> {
    let image = image(NEW_YEAR_S + day * DAY_S);
    let until = at(NEW_YEAR_S + until_day * DAY_S).ts;
    BTreeMap::from([(set(), PinnedImage { image, until })])
}

#[test]
fn a_restore_cannot_begin_with_an_expired_image_or_released_oplog() {
    let mut state = three();
    let create = |token, day: u32, until_day: u32| Command::CreateRestore {
        token,
        set: set(),
        request_json: "{}".to_owned(),
        created_ms: 0,
        uses: uses(day, until_day),
    };
    done(&mut state, &expire("d0", DAY_30_MS));
    let refused = apply(&mut state, &create(1, 0, 0));
    assert_eq!(refused.rejection(), Some(RejectionKind::OutOfOrder));
    done(&mut state, &trim(NEW_YEAR_S + 19 * DAY_S, DAY_30_MS));
    let refused = apply(&mut state, &create(2, 10, 11));
    assert_eq!(
        refused.rejection(),
        Some(RejectionKind::OutOfOrder),
        "its oplog is released"
    );
    done(&mut state, &create(3, 10, 10));
    done(&mut state, &create(4, 30, 30));
}

#[test]
fn the_oplog_is_released_only_before_what_is_needed_and_permanently() {
    let mut state = three();
    let day = |day: u32| NEW_YEAR_S + day * DAY_S;
    let refused = apply(&mut state, &trim(day(20), DAY_30_MS));
    assert_eq!(
        refused.rejection(),
        Some(RejectionKind::OutOfOrder),
        "it is replayed from a second before"
    );
    done(&mut state, &trim(day(15), DAY_30_MS));
    done(&mut state, &trim(day(12), DAY_30_MS));
    assert_eq!(
        retention::oplog_floor(&state, &set(), Incarnation(1)),
        Some(at(day(15)))
    );
    // A head that lags needs the oplog that it has not applied, and the window stretches.
    let mut lagging = three();
    lagging.replica_sets.get_mut(&set()).unwrap().recovery_image = Some(image(day(5)));
    let refused = apply(&mut lagging, &trim(day(5), DAY_30_MS));
    assert_eq!(refused.rejection(), Some(RejectionKind::OutOfOrder));
}

#[test]
fn window_images_stay_evenly_spread_and_expire_with_their_oplog() {
    let mut state = three();
    let hour = |hour: u32| NEW_YEAR_S + 30 * DAY_S + hour * 3600;
    let keep = |seconds| Command::KeepWindowImage {
        set: set(),
        epoch: Epoch(1),
        name: image(seconds).name,
    };
    let kept = |state: &State| {
        let images = &state.replica_sets.get(&set()).unwrap().window_images;
        Vec::from_iter(images.iter().map(|image| image.at.ts.seconds()))
    };
    for seconds in (1..=200).map(hour) {
        done(&mut state, &recovery_image(seconds));
        // The second is repeated, and the third is late.
        for command in [keep(seconds), keep(seconds), keep(seconds - 1)] {
            done(&mut state, &command);
        }
    }
    let all = kept(&state);
    assert_eq!((all.len(), all[0], all[all.len() - 1]), (64, hour(1), hour(200)));
    assert!(
        all.windows(2)
            .all(|pair| (3600..=5 * 3600).contains(&(pair[1] - pair[0]))),
        "{all:?}"
    );
    done(&mut state, &scheduled("new"));
    done(&mut state, &complete_at("new", hour(150)));
    done(&mut state, &trim(hour(140), i64::from(hour(200)) * 1000));
    assert_eq!(
        kept(&state),
        Vec::from_iter(all.into_iter().filter(|at| *at >= hour(140)))
    );
}

#[test]
fn an_ended_incarnation_stays_restorable_until_the_current_one_is_and_its_window_has_passed() {
    let mut state = three();
    done(
        &mut state,
        &Command::StartIncarnation {
            set: set(),
            expected: Incarnation(1),
        },
    );
    let tip = at(NEW_YEAR_S + 30 * DAY_S);
    let late_ms = DAY_30_MS + 100 * i64::from(DAY_S) * 1000;
    assert!(!retention::is_over(&state, &set(), Incarnation(1), tip, late_ms));
    let record = state.replica_sets.get_mut(&set()).unwrap();
    record.phase = Phase::Complete;
    let mut of_now = image(NEW_YEAR_S + 31 * DAY_S);
    of_now.incarnation = Incarnation(2);
    record.recovery_image = Some(of_now.clone());
    assert!(!retention::is_over(&state, &set(), Incarnation(1), tip, late_ms));
    let snapshot_of_now = headwater_cluster::Snapshot {
        incarnation: Incarnation(2),
        image: Some(of_now),
        ..state.snapshots[&(set(), snapshot("d20"))].clone()
    };
    state.snapshots.insert((set(), snapshot("now")), snapshot_of_now);
    assert!(retention::is_over(&state, &set(), Incarnation(1), tip, late_ms));
    let mut held = state.clone();
    done(&mut held, &hold_at(tip.ts.seconds()));
    assert!(!retention::is_over(&held, &set(), Incarnation(1), tip, late_ms));
    assert!(!retention::is_over(&state, &set(), Incarnation(1), tip, DAY_30_MS));
    // The oplog expires as a whole, so that a slice after the tip which is stored late is no longer needed either.
    assert!(!retention::is_expired(&state, &set(), Incarnation(1)));
    done(&mut state, &trim(NEW_YEAR_S + 30 * DAY_S, late_ms));
    assert!(retention::is_expired(&state, &set(), Incarnation(1)));
}

#[test]
fn the_copy_of_a_collection_stays_while_an_older_snapshot_could_be_replayed_past_it() {
    let day = |day: u32| NEW_YEAR_S + day * DAY_S;
    let now_ms = i64::from(day(40)) * 1000;
    let mut state = three();
    state.level = Level::SIXTH;
    state.snapshots.get_mut(&(set(), snapshot("d20"))).unwrap().keep = true;

    let mut copy = repair("copied", day(31));
    if let Command::PublishRepair { repaired, .. } = &mut copy {
        repaired.is_copy = true;
    }
    done(&mut state, &copy);
    for (id, seconds) in [("d33", day(33)), ("d38", day(38))] {
        done(&mut state, &scheduled(id));
        done(&mut state, &complete_at(id, seconds));
    }
    done(&mut state, &recovery_image(day(40)));

    // The window begins after the copy, but the oplog from day 20 on is stored, and stays whole once its incarnation ends.
    let mut ended = state.clone();
    let resync = Command::StartIncarnation {
        set: set(),
        expected: Incarnation(1),
    };
    done(&mut ended, &resync);

    let may_expire = |state: &State| retention::may_expire(state, &set(), &snapshot("copied"), now_ms);
    for state in [&mut state, &mut ended] {
        assert!(!may_expire(state));
        assert!(apply(state, &expire("copied", now_ms)).is_refused());
    }

    // An older daemon would accept the command, and all must come to the same state.
    let mut mixed = state.clone();
    mixed.level = Level::FIFTH;
    assert!(!may_expire(&mixed));
    done(&mut mixed, &expire("copied", now_ms));

    done(&mut state, &trim(day(35), now_ms));
    assert!(may_expire(&state));
    done(&mut state, &expire("copied", now_ms));
}

fn hold_at(seconds: u32) -> Command {
    let hold = Hold {
        at: at(seconds).ts,
        window_hours: 0,
        cause: HoldCause::Loss,
        reason: "every database was dropped".to_owned(),
        placed_ms: 0,
        released_ms: None,
        extent: None,
    };
    Command::PlaceHold {
        name: deployment(),
        hold,
    }
}

#[test]
fn what_a_hold_names_stays_until_it_is_released() {
    let mut state = three();
    let day = |day: u32| NEW_YEAR_S + day * DAY_S;
    // A loss ten days ago: its window reaches back to the day before, where restores begin with the snapshot of day 10.
    done(&mut state, &hold_at(day(20)));
    assert_eq!(reasons(&state, "d0"), [KeepReason::Hold]);
    assert_eq!(reasons(&state, "d10"), [KeepReason::Hold]);
    for id in ["d0", "d10"] {
        assert!(apply(&mut state, &expire(id, DAY_30_MS)).is_refused(), "{id}");
    }
    assert!(apply(&mut state, &trim(day(10), DAY_30_MS)).is_refused());
    done(&mut state, &trim(day(9), DAY_30_MS));
    let release = Command::ReleaseHold {
        name: deployment(),
        number: 1,
        released_ms: DAY_30_MS,
    };
    done(&mut state, &release);
    done(&mut state, &expire("d0", DAY_30_MS));
    done(&mut state, &trim(day(15), DAY_30_MS));
}

#[test]
fn oplog_between_a_hold_and_the_window_goes_and_nothing_is_restored_through_it() {
    let mut state = three();
    let day = |day: u32| NEW_YEAR_S + day * DAY_S;
    let between = |after: u32, until: u32| Command::TrimOplogBetween {
        set: set(),
        incarnation: Incarnation(1),
        epoch: Epoch(1),
        after: at(after),
        until: at(until),
        now_ms: DAY_30_MS,
    };
    assert!(apply(&mut state, &between(day(12), day(15))).is_refused(), "no hold");
    done(&mut state, &hold_at(day(11)));
    for (after, until) in [(10, 15), (12, 20), (15, 15), (16, 15)] {
        let refused = apply(&mut state, &between(day(after), day(until)));
        assert_eq!(
            refused.rejection(),
            Some(RejectionKind::OutOfOrder),
            "{after} to {until}"
        );
    }
    done(&mut state, &between(day(12), day(13)));
    done(&mut state, &between(day(14), day(16)));
    done(&mut state, &between(day(13), day(14)));
    let gaps = |state: &State| retention::oplog_gaps(state, &set(), Incarnation(1)).collect::<Vec<_>>();
    assert_eq!(gaps(&state), [(at(day(12)), at(day(16)))]);
    let create = |token, from: u32, until: u32| Command::CreateRestore {
        token,
        set: set(),
        request_json: "{}".to_owned(),
        created_ms: 0,
        uses: uses(from, until),
    };
    assert!(apply(&mut state, &create(1, 10, 13)).is_refused());
    assert!(apply(&mut state, &create(1, 10, 17)).is_refused());
    // A running restore needs everything after its image.
    done(&mut state, &create(2, 10, 11));
    assert!(apply(&mut state, &between(day(16), day(17))).is_refused());
    done(&mut state, &progress(1, headwater_cluster::RestoreState::Finished));
    done(&mut state, &between(day(16), day(17)));
    let release = Command::ReleaseHold {
        name: deployment(),
        number: 1,
        released_ms: DAY_30_MS,
    };
    done(&mut state, &release);
    done(&mut state, &trim(day(19), DAY_30_MS));
    assert_eq!(gaps(&state), []);
}

#[test]
fn a_hold_keeps_nothing_that_was_made_after_its_instant() {
    let mut state = three();
    done(&mut state, &hold_at(NEW_YEAR_S + 5 * DAY_S));
    assert_eq!(reasons(&state, "d0"), [KeepReason::Hold]);
    assert_eq!(reasons(&state, "d10"), []);
}

#[test]
fn settings_out_of_bounds_are_refused() {
    let mut state = routine();
    let wrong = set_schedule(Retention {
        monthly_snapshot_retention_months: 121,
        ..Retention::default()
    });
    assert_eq!(apply(&mut state, &wrong).rejection(), Some(RejectionKind::Limit));
    let Command::SetSchedule { name, retention, .. } = wrong else {
        panic!()
    };
    let wrong = Command::SetSchedule {
        name,
        interval_s: 59,
        reference: ReferenceTime::default(),
        retention: Retention {
            monthly_snapshot_retention_months: 1,
            ..retention
        },
        now_ms: 0,
    };
    assert_eq!(apply(&mut state, &wrong).rejection(), Some(RejectionKind::Limit));
    let schedule = state.deployments[&deployment()].schedule.clone();
    assert_eq!(schedule.timetable.interval_s, 21_600);
    assert_eq!(apply(&mut state, &set_schedule(Retention::default())), Response::Done);
    assert_eq!(
        state.deployments[&deployment()].schedule.timetable,
        schedule.timetable,
        "a change of the retention does not move the timetable"
    );
}

#[test]
fn a_zone_with_a_name_is_stored_in_format_2_and_kept() {
    let named = |zone: Option<&str>| Command::SetSchedule {
        name: deployment(),
        interval_s: 21_600,
        reference: ReferenceTime {
            minute: 120,
            offset_minutes: 60,
            zone: zone.map(str::to_owned),
        },
        retention: Retention::default(),
        now_ms: 0,
    };
    // Daemons of 0.1.0 can read format 1; a command in format 2 is refused as long as one of them is left.
    let format = |command: &Command| codec::format_of(&codec::encode(command).unwrap());
    assert_eq!(format(&named(None)), 1);
    assert_eq!(format(&named(Some("Europe/Berlin"))), 2);
    let mut state = routine();
    assert_eq!(apply(&mut state, &named(Some("Europe/Berlin"))), Response::Done);
    let read: State = codec::decode(&codec::encode(&state).unwrap()).unwrap();
    let reference = &read.deployments[&deployment()].schedule.timetable.reference;
    assert_eq!(reference.zone.as_deref(), Some("Europe/Berlin"));
}
