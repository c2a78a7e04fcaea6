//! No command goes below the floor.

use headwater_cluster::trash::{self, Span, TrashCommand};
use headwater_cluster::{Catalog, Command, Level, RejectionKind, Retention, State, apply};
use headwater_model::retention::{Floor, RetentionChange};

use crate::catalog::recovered;
use crate::samples::{self, deployment, done, set, snapshot};
use crate::trash::requested;

const DAY_S: u32 = 86_400;
const DAY_MS: i64 = 86_400_000;
const DELAY_MS: u64 = 600_000;

fn floor(base_days: u32, window_hours: u32) -> Floor {
    let retention = RetentionChange {
        snapshot_retention_days: Some(base_days),
        daily_snapshot_retention_days: Some(30),
        point_in_time_window_hours: Some(window_hours),
        ..RetentionChange::default()
    };
    Floor {
        retention,
        requires_encryption: true,
    }
}

fn set_floor(state: &mut State, wanted: Floor) {
    let command = trash::plan_floor(state, wanted).unwrap();
    done(state, &Command::Trash(command));
    assert_eq!(trash::plan_floor(state, wanted), None);
}

/// Snapshots on demand of the days 1, 5 and 9, on day 10.
fn floored(floor: Floor) -> State {
    let mut state = State {
        level: Level::OWN,
        ..samples::routine()
    };
    done(
        &mut state,
        &Command::Trash(TrashCommand::SetDelay {
            seconds: DELAY_MS / 1000,
        }),
    );
    set_floor(&mut state, floor);
    for (id, day) in [("a", 1), ("b", 5), ("c", 9)] {
        done(&mut state, &samples::request(id));
        done(&mut state, &samples::complete_at(id, day * DAY_S));
    }
    state.expiry_time_ms = Some(10 * DAY_MS);
    state
}

fn is_rejected(state: &mut State, command: Command) -> bool {
    let before = state.clone();
    let rejection = apply(state, &requested(command)).rejection();
    assert!(rejection.is_none() || (rejection == Some(RejectionKind::Conflict) && *state == before));
    rejection.is_some()
}

fn delete(id: &str) -> Command {
    Command::DropSnapshot {
        set: set(),
        id: snapshot(id),
    }
}

fn date(id: &str, keep: bool, day: Option<i64>) -> Command {
    Command::UpdateSnapshot {
        set: set(),
        id: snapshot(id),
        keep,
        expires_ms: day.map(|day| day * DAY_MS),
    }
}

fn age(state: &mut State, elapsed_ms: u64) {
    let span = Span {
        round: state.deletions.round,
        last_id: state.deletions.last_id,
        elapsed_ms,
    };
    done(state, &Command::Trash(TrashCommand::Age(span)));
}

#[test]
fn schedules_rise_to_the_floor_and_stay_there() {
    let mut state = floored(floor(6, 48));
    let risen = state.deployments[&deployment()].schedule.retention;
    let expected = Retention {
        snapshot_retention_days: 6,
        daily_snapshot_retention_days: 30,
        point_in_time_window_hours: 48,
        ..Retention::default()
    };
    assert_eq!(risen, expected);

    let schedule = |change: fn(&mut Retention, &mut u64)| {
        let mut command = samples::schedule();
        if let Command::SetSchedule {
            retention, interval_s, ..
        } = &mut command
        {
            *retention = risen;
            change(retention, interval_s);
        }
        command
    };
    assert!(is_rejected(
        &mut state,
        schedule(|retention, _| retention.daily_snapshot_retention_days = 29)
    ));
    assert!(is_rejected(
        &mut state,
        schedule(|retention, _| retention.point_in_time_window_hours = 0)
    ));
    assert!(is_rejected(&mut state, schedule(|_, interval_s| *interval_s = 86_401)));
    assert!(!is_rejected(
        &mut state,
        schedule(|retention, _| retention.weekly_snapshot_retention_weeks = 0)
    ));
}

#[test]
fn a_new_deployment_is_encrypted_and_begins_at_the_floor() {
    let mut state = floored(floor(6, 48));
    let add = |is_encrypted: bool| {
        let mut command = samples::add();
        if let Command::AddDeployment { name, key, .. } = &mut command {
            *name = "second".parse().unwrap();
            key.take_if(|_| !is_encrypted);
        }
        command
    };
    assert!(is_rejected(&mut state, add(false)) && !is_rejected(&mut state, add(true)));
    assert!(
        state
            .deployments
            .values()
            .all(|known| known.schedule.retention.snapshot_retention_days == 6)
    );
}

#[test]
fn a_required_snapshot_is_neither_deleted_nor_dated_earlier() {
    let mut state = floored(floor(6, 1));
    assert!(is_rejected(&mut state, delete("b")) && is_rejected(&mut state, date("b", false, Some(10))));
    assert!(!is_rejected(&mut state, date("b", true, Some(1))));
    assert!(is_rejected(&mut state, date("b", false, None)) && is_rejected(&mut state, delete("b")));
    assert!(!is_rejected(&mut state, date("b", false, Some(11))) && !is_rejected(&mut state, delete("a")));

    done(&mut state, &samples::request("d"));
    done(&mut state, &date("d", false, Some(10)));
    done(&mut state, &samples::complete_at("d", 10 * DAY_S));
    assert_eq!(state.snapshots[&(set(), snapshot("d"))].expires_ms, Some(16 * DAY_MS));
}

#[test]
fn the_window_keeps_the_last_snapshot_before_it() {
    let mut state = floored(floor(0, 48));
    assert!(is_rejected(&mut state, delete("c")) && is_rejected(&mut state, delete("b")));
    assert!(!is_rejected(&mut state, delete("a")));
}

#[test]
fn a_removed_deployment_stays_in_the_trash_while_a_snapshot_is_required() {
    let mut state = floored(floor(6, 1));
    done(&mut state, &requested(Command::RemoveDeployment { name: deployment() }));
    age(&mut state, 5 * DAY_MS as u64 - 1);
    assert_eq!(state.trash.len(), 1);
    age(&mut state, 1);
    assert!(state.trash.is_empty());
}

#[test]
fn a_floor_rises_at_once_falls_after_the_delay_and_outlasts_a_recovery() {
    let mut state = floored(floor(6, 1));
    set_floor(&mut state, floor(2, 48));
    assert_eq!(state.deletions.floor, floor(6, 48));
    assert_eq!(recovered(&Catalog::of(&state)).deletions.floor, floor(6, 48));

    age(&mut state, DELAY_MS - 1);
    set_floor(&mut state, Floor::default());
    age(&mut state, DELAY_MS - 1);
    assert_eq!(state.deletions.floor, floor(6, 48));
    age(&mut state, 1);
    assert!(state.deletions.floor.is_empty() && state.deletions.floor_lowering.is_none());
}

#[test]
fn a_snapshot_that_lacks_a_collection_keeps_its_required_tier_beside_a_successor() {
    let expiry_of_first = |wanted: Floor| {
        let mut state = floored(wanted);
        for (id, missing) in [("first", 1), ("second", 0)] {
            let mut request = samples::request(id);
            if let Command::RequestSnapshot { reason, .. } = &mut request {
                "schedule".clone_into(reason);
            }
            let mut complete = samples::complete_at(id, 10 * DAY_S);
            if let Command::CompleteSnapshot { image, .. } = &mut complete {
                image.coverage.missing = missing;
            }
            done(&mut state, &request);
            done(&mut state, &complete);
        }
        state.snapshots[&(set(), snapshot("first"))].expires_ms.unwrap()
    };

    let only_encryption = Floor {
        requires_encryption: true,
        ..Floor::default()
    };
    assert_eq!(expiry_of_first(only_encryption), 12 * DAY_MS);
    assert!(expiry_of_first(floor(0, 0)) >= 40 * DAY_MS);
}
