//! A wrong clock deletes nothing, and has no effect on schedules once it is corrected.

use std::time::Duration;

use headwater_cluster::alerts::{AlertInputs, AlertKind, Thresholds, evaluate};
use headwater_cluster::timetable::{ReferenceTime, Timetable};
use headwater_cluster::{Catalog, Command, Level, State, apply, checkpoints, expiry_time, retention};

use crate::checkpoint_samples::{cluster, fail_checkpoint};
use crate::samples::{
    complete_at, deployment, done, expire, image, recovery_image, request, routine, set, snapshot, trim,
};

const DAY_S: u32 = 86_400;
const TODAY_S: u32 = 20_500 * DAY_S;
const AHEAD_S: u32 = TODAY_S + 100 * DAY_S;

fn ms(seconds: u32) -> i64 {
    i64::from(seconds) * 1000
}

/// Lets a leader run for so long, after which its clock shows `clock_s`.
fn lead(state: &mut State, elapsed_s: u32, clock_s: u32) {
    if let Some(command) = expiry_time::plan(state, Duration::from_secs(elapsed_s.into()), ms(clock_s)) {
        done(state, &command);
    }
}

/// Takes a snapshot of the position `at_s` while the daemon's clock shows `clock_s`.
fn take(state: &mut State, id: &str, at_s: u32, clock_s: u32) {
    let mut complete = complete_at(id, clock_s);
    if let Command::CompleteSnapshot { image: taken, .. } = &mut complete {
        *taken = image(at_s);
    }
    done(state, &request(id));
    done(state, &complete);
    done(state, &recovery_image(at_s));
}

/// Three snapshots of today, which stay for two days.
fn protected() -> State {
    let mut state = State {
        level: Level::OWN,
        ..routine()
    };
    for (id, at_s) in [("a", TODAY_S - 200), ("b", TODAY_S - 100), ("c", TODAY_S)] {
        take(&mut state, id, at_s, at_s);
    }
    lead(&mut state, 0, TODAY_S);
    state
}

fn expiring(state: &State, clock_s: u32) -> usize {
    let now_ms = expiry_time::now_ms(state, ms(clock_s));
    retention::plan(state, &set(), now_ms).unwrap().dropped.len()
}

fn has_alert(state: &State, kind: AlertKind, clock_s: u32) -> bool {
    let problems = evaluate(state, &AlertInputs::default(), &Thresholds::default(), ms(clock_s));
    problems.iter().any(|problem| problem.kind == kind)
}

#[test]
fn a_jump_of_source_and_daemon_together_deletes_nothing() {
    let mut state = protected();
    done(&mut state, &recovery_image(AHEAD_S));
    lead(&mut state, 60, AHEAD_S);
    assert_eq!(expiring(&state, AHEAD_S), 0);
    assert!(has_alert(&state, AlertKind::ClockJumped, AHEAD_S));

    let mut older = State {
        level: Level::FOURTH,
        expiry_time_ms: None,
        ..state.clone()
    };
    for deletion in [expire("a", ms(AHEAD_S)), trim(TODAY_S - 100, ms(AHEAD_S))] {
        assert!(apply(&mut state, &deletion).is_refused(), "{deletion:?}");
        done(&mut older, &deletion);
    }

    lead(&mut state, DAY_S, AHEAD_S + DAY_S);
    assert_eq!(expiring(&state, AHEAD_S + DAY_S), 2, "the clock may be right");
}

#[test]
fn a_stopped_deployment_survives_a_recovery_on_a_machine_with_a_wrong_clock() {
    let mut state = protected();
    done(
        &mut state,
        &Command::SetDeploymentActive {
            name: deployment(),
            active: false,
        },
    );
    state.expiry_time_ms = None;

    for _ in 0..3 {
        assert_eq!(expiring(&state, AHEAD_S), 0);
        lead(&mut state, 60, AHEAD_S);
    }
}

#[test]
fn the_expiry_time_makes_up_for_an_outage_in_as_long_again_and_changes_no_catalog() {
    let mut state = protected();
    let lags = [1, 2, 3, 4].map(|day| {
        let clock_s = TODAY_S + (3 + day) * DAY_S;
        lead(&mut state, DAY_S, clock_s);
        (ms(clock_s) - state.expiry_time_ms.unwrap()) / ms(DAY_S)
    });

    assert_eq!(lags, [2, 1, 0, 0]);
    assert_eq!(Catalog::of(&state), Catalog::of(&protected()));
}

#[test]
fn the_late_step_of_a_former_leader_is_rejected() {
    let mut state = protected();
    let late = expiry_time::plan(&state, Duration::from_secs(90), ms(AHEAD_S)).unwrap();
    lead(&mut state, 60, TODAY_S + 60);
    assert!(apply(&mut state, &late).is_refused());
}

#[test]
fn snapshots_that_were_taken_in_1970_outlive_the_correction_of_the_clock() {
    let mut state = protected();
    lead(&mut state, 60, 60);
    assert_eq!(expiry_time::now_ms(&state, ms(60)), ms(60));
    assert!(has_alert(&state, AlertKind::ClockJumped, 60));
    take(&mut state, "d", TODAY_S + 60, 60);
    take(&mut state, "e", TODAY_S + 90, 90);

    lead(&mut state, 120, TODAY_S + 120);
    assert_eq!(expiring(&state, TODAY_S + 120), 0);
    assert_eq!(
        state.snapshots[&(set(), snapshot("d"))].expires_ms,
        Some(ms(TODAY_S + 2 * DAY_S))
    );
    assert!(!has_alert(&state, AlertKind::ClockJumped, TODAY_S + 120));
}

#[test]
fn a_snapshot_with_a_date_in_the_future_hides_no_missing_ones() {
    let mut state = protected();
    take(&mut state, "d", TODAY_S + 60, AHEAD_S);
    assert!(!has_alert(&state, AlertKind::SnapshotLate, TODAY_S + 90));
    assert!(has_alert(&state, AlertKind::SnapshotLate, TODAY_S + 3 * DAY_S));
}

#[test]
fn a_schedule_that_was_set_by_a_clock_that_was_ahead_holds_today() {
    let timetable = Timetable::changed(None, 3600, ReferenceTime::default(), ms(AHEAD_S)).unwrap();
    for now_s in [TODAY_S, TODAY_S + 5] {
        assert_eq!(timetable.next_after(ms(now_s)), ms(TODAY_S + 3600));
    }
}

#[test]
fn checkpoints_go_on_in_order_after_a_clock_was_ahead() {
    let mut state = State {
        level: Level::OWN,
        ..cluster()
    };
    for (id, clock_s) in [("wrong", AHEAD_S), ("right", TODAY_S)] {
        let plan = checkpoints::plan(&state, ms(clock_s), |_, _| 0, || Some(snapshot(id)));
        assert_eq!(plan.len(), 1, "{id}");
        done(&mut state, &plan[0]);
        done(&mut state, &fail_checkpoint(id));
    }

    let all = &state.checkpoints[&deployment()].all;
    assert!(all[&snapshot("right")].sequence() > all[&snapshot("wrong")].sequence());
}
