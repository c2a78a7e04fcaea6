//! Drills: their records and their alerts.

use headwater_cluster::alerts::{AlertInputs, AlertKind, Thresholds, evaluate};
use headwater_cluster::drills::{Drill, DrillEvent};
use headwater_cluster::{Command, Level, RestoreState, State, apply};

use crate::samples::{deployment, done, progress, read_back, restore, routine};

const DAY_MS: i64 = 86_400_000;

pub fn begun(id: u64) -> Command {
    Command::RecordDrill {
        name: deployment(),
        event: DrillEvent::Begun(id),
    }
}

pub fn ended(ended_ms: i64, failure: Option<&str>) -> Command {
    let drill = Drill {
        restore: None,
        ended_ms,
        failure: failure.map(str::to_owned),
    };
    Command::RecordDrill {
        name: deployment(),
        event: DrillEvent::Ended(drill),
    }
}

fn at_level_6() -> State {
    let mut state = routine();
    state.level = Level::SIXTH;
    state
}

fn alerts(state: &State, interval_days: u64, now_ms: i64) -> Vec<AlertKind> {
    let thresholds = Thresholds {
        drill_interval_s: interval_days * 86_400,
        ..Thresholds::default()
    };
    let problems = evaluate(state, &AlertInputs::default(), &thresholds, now_ms);
    let kinds = problems.into_iter().map(|problem| problem.kind);
    kinds.filter(|kind| kind.name().starts_with("drill")).collect()
}

#[test]
fn a_drill_ends_with_its_restore_if_its_command_says_nothing() {
    let mut state = at_level_6();
    assert!(apply(&mut state, &begun(1)).is_refused());
    for token in 1..=4 {
        done(&mut state, &restore(token));
    }

    done(&mut state, &progress(1, RestoreState::Failed));
    assert_eq!(alerts(&state, 0, 0), [], "that restore is no drill yet");
    done(&mut state, &begun(1));
    assert_eq!(alerts(&state, 0, 0), [AlertKind::DrillFailed]);

    done(&mut state, &begun(2));
    done(&mut state, &progress(2, RestoreState::Finished));
    assert_eq!(alerts(&state, 0, 0), [AlertKind::DrillFailed], "it has no verdict yet");
    done(&mut state, &read_back(2, None, true));
    assert_eq!(alerts(&state, 0, 0), []);

    done(&mut state, &progress(3, RestoreState::Failed));
    assert_eq!(alerts(&state, 0, 0), []);
    done(&mut state, &begun(4));
    done(&mut state, &Command::CancelRestore { id: 4, ended_ms: None });
    assert_eq!(alerts(&state, 0, 0), [AlertKind::DrillFailed]);
}

#[test]
fn a_drill_is_late_only_if_one_is_expected() {
    let mut state = at_level_6();
    state.deployments.get_mut(&deployment()).unwrap().created_ms = 0;
    assert_eq!(alerts(&state, 0, 100 * DAY_MS), []);
    assert_eq!(alerts(&state, 7, 8 * DAY_MS), []);
    assert_eq!(alerts(&state, 7, 9 * DAY_MS), [AlertKind::DrillLate]);

    done(&mut state, &ended(9 * DAY_MS, None));
    assert_eq!(alerts(&state, 7, 17 * DAY_MS), []);
    assert_eq!(alerts(&state, 7, 18 * DAY_MS), [AlertKind::DrillLate]);

    // A daemon with a wrong clock must not silence the alert for years.
    done(&mut state, &ended(9000 * DAY_MS, None));
    assert_eq!(alerts(&state, 7, 18 * DAY_MS), [AlertKind::DrillLate]);
}
