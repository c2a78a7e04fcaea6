//! Followers.

use std::collections::BTreeMap;

use headwater_cluster::alerts::{AlertInputs, AlertKind, Thresholds, evaluate};
use headwater_cluster::followers::{FollowCommand, Following, MarkId, Promotion, Standing};
use headwater_cluster::{Command, Hold, HoldCause, NodeId, RejectionKind, RestoreState, State, apply, retention};
use headwater_model::limits::followers::{PIN_MAX_SECONDS, RUNNING_PER_DEPLOYMENT};
use headwater_model::{Epoch, limits};

use crate::samples::*;

const MARK: MarkId = MarkId {
    restore: 1,
    created_ms: 0,
};
const DELAY_S: u64 = 1000;

pub fn start(token: u64, following: Following) -> Command {
    Command::Follow(FollowCommand::Start {
        token,
        set: set(),
        request_json: "{}".to_owned(),
        created_ms: 0,
        uses: BTreeMap::new(),
        following: Box::new(following),
    })
}

/// Follower 1, whose target is at second 110.
fn following() -> State {
    let mut state = routine();
    let delayed = Following {
        delay_s: DELAY_S,
        ..Following::default()
    };
    done(&mut state, &start(1, delayed));
    assert_eq!(report_at(&mut state, 110, None), None);
    state
}

fn report_at(state: &mut State, second: u32, to: Option<u32>) -> Option<RejectionKind> {
    let command = FollowCommand::Report {
        id: 1,
        epoch: Epoch(1),
        standing: Standing {
            mark: MARK,
            at: Some(at(second).ts),
            to: to.map(|to| at(to).ts),
            milestone: None,
        },
        progress: Box::new(state.restores[&1].progress()),
    };
    apply(state, &Command::Follow(command)).rejection()
}

fn promote(second: u32) -> Command {
    Command::Follow(FollowCommand::Promote {
        id: 1,
        promotion: Promotion {
            at: at(second).ts,
            verify: false,
            has_arrived: false,
            latest: None,
        },
        request_json: "{}".to_owned(),
    })
}

fn pinned(state: &State) -> Vec<u32> {
    retention::used(state, &set())
        .map(|image| image.at.ts.seconds())
        .collect()
}

fn alert(state: &State, second: i64) -> Option<String> {
    let problems = evaluate(state, &AlertInputs::default(), &Thresholds::default(), second * 1000);
    let own = problems
        .into_iter()
        .find(|problem| problem.kind == AlertKind::FollowerBehind);
    own.map(|problem| problem.reason)
}

#[test]
fn the_pin_moves_with_the_target() {
    let mut state = following();
    done(&mut state, &recovery_image(200));
    report_at(&mut state, 150, Some(210));
    assert_eq!(pinned(&state), [100, 200]);

    done(&mut state, &recovery_image(300));
    report_at(&mut state, 210, None);
    assert_eq!(pinned(&state), [200]);

    done(
        &mut state,
        &Command::Assign {
            set: set(),
            node: NodeId(2),
            expected: Epoch(1),
        },
    );
    assert_eq!(report_at(&mut state, 310, None), Some(RejectionKind::Stale));
    assert_eq!(pinned(&state), [200]);
}

#[test]
fn a_follower_that_is_too_late_keeps_nothing_until_it_catches_up() {
    let mut state = following();
    let limit_ms = i64::try_from(110 + DELAY_S + PIN_MAX_SECONDS).unwrap() * 1000;
    for (to_ms, kept) in [(limit_ms, vec![100]), (limit_ms + 1000, vec![])] {
        let from_ms = state.expiry_time_ms;
        done(&mut state, &Command::SetExpiryTime { from_ms, to_ms });
        assert_eq!(pinned(&state), kept);
    }

    report_at(&mut state, 110, Some(120));
    assert!(pinned(&state).is_empty());
    report_at(&mut state, 120, None);
    assert_eq!(pinned(&state), [100]);
}

#[test]
fn a_follower_that_runs_again_does_not_pin_an_image_that_has_expired() {
    let mut state = following();
    done(&mut state, &progress(1, RestoreState::Failed));
    done(&mut state, &recovery_image(200));
    done(&mut state, &promote(210));

    assert_eq!(state.restores[&1].state, RestoreState::Running);
    assert!(pinned(&state).is_empty());
}

#[test]
fn followers_have_their_own_limit_and_one_mark_has_one_follower() {
    let mut state = following();
    for token in 2..=RUNNING_PER_DEPLOYMENT as u64 {
        done(&mut state, &start(token, Following::default()));
    }
    assert!(apply(&mut state, &start(50, Following::default())).is_refused());
    for token in 0..limits::RESTORES_RUNNING_MAX as u64 {
        done(&mut state, &restore(100 + token));
    }

    let continued = start(
        51,
        Following {
            mark: Some(MARK),
            ..Following::default()
        },
    );
    done(&mut state, &continued);
    done(&mut state, &continued);
    assert_eq!(state.restores[&1].state, RestoreState::Cancelled);
    assert_eq!(state.restores[&state.last_restore].state, RestoreState::Running);
}

#[test]
fn a_promotion_can_get_another_point_until_the_target_has_arrived() {
    let mut state = following();
    done(&mut state, &promote(120));
    done(&mut state, &promote(130));
    report_at(&mut state, 130, None);

    done(&mut state, &promote(130));
    assert_eq!(
        apply(&mut state, &promote(140)).rejection(),
        Some(RejectionKind::Conflict)
    );
}

#[test]
fn a_late_paused_or_failed_follower_raises_an_alert() {
    let mut state = following();
    assert_eq!(alert(&state, 1410), None);
    assert!(alert(&state, 1411).unwrap().contains("is behind"));

    let hold = Hold {
        at: at(120).ts,
        window_hours: 0,
        cause: HoldCause::Loss,
        reason: "gone".to_owned(),
        placed_ms: 0,
        released_ms: None,
        extent: None,
    };
    done(
        &mut state,
        &Command::PlaceHold {
            name: deployment(),
            hold,
        },
    );
    assert_eq!(alert(&state, 200), None);
    for (second, text) in [(120, "paused before"), (121, "paused after")] {
        report_at(&mut state, second, None);
        assert!(alert(&state, 200).unwrap().contains(text));
    }

    let losses = [at(120).ts].into();
    done(&mut state, &Command::Follow(FollowCommand::Resume { id: 1, losses }));
    assert_eq!(alert(&state, 200), None);

    done(&mut state, &progress(1, RestoreState::Failed));
    assert!(alert(&state, 200).unwrap().contains("has stopped"));
    done(&mut state, &Command::CancelRestore { id: 1, ended_ms: None });
    assert_eq!(alert(&state, 200), None);
}

#[test]
fn later_restores_do_not_end_the_alert_of_a_failed_follower() {
    let mut state = following();
    done(&mut state, &progress(1, RestoreState::Failed));

    for id in 2..=limits::RESTORES_KEPT as u64 + 1 {
        done(&mut state, &restore(id));
        done(&mut state, &progress(id, RestoreState::Finished));
    }
    assert_eq!(state.restores.len(), limits::RESTORES_KEPT);
    assert!(alert(&state, 200).unwrap().contains("has stopped"));
}
