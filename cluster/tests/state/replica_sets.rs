//! Replica sets: which commands are accepted, and when.

use headwater_cluster::{Command, NodeId, RejectionKind, Response, apply};
use headwater_model::{ClockStep, Epoch, Incarnation, Phase, Ts, limits};

use crate::samples::*;

/// A state in which epoch 1 has ended: node 1 was replaced by node 2.
fn overtaken() -> headwater_cluster::State {
    let mut state = routine();
    let assign = Command::Assign {
        set: set(),
        node: NodeId(2),
        expected: Epoch(1),
    };
    let answer = done(&mut state, &assign);
    assert_eq!(
        answer,
        Response::Assigned {
            node: NodeId(2),
            epoch: Epoch(2),
            incarnation: Incarnation(1)
        }
    );
    state
}

#[test]
fn a_former_owner_cannot_publish_a_recovery_image() {
    assert_eq!(
        apply(&mut overtaken(), &recovery_image(200)).rejection(),
        Some(RejectionKind::Stale)
    );
}

#[test]
fn a_former_owner_cannot_complete_a_snapshot() {
    let mut state = overtaken();
    done(&mut state, &request("daily-1"));
    assert_eq!(
        apply(&mut state, &complete("daily-1")).rejection(),
        Some(RejectionKind::Stale)
    );
    assert!(state.snapshots[&(set(), snapshot("daily-1"))].image.is_none());
}

#[test]
fn a_former_owner_cannot_set_the_phase() {
    let mut state = registered();
    done(
        &mut state,
        &Command::Assign {
            set: set(),
            node: NodeId(1),
            expected: Epoch(1),
        },
    );
    assert_eq!(
        apply(&mut state, &phase(Phase::Transferring)).rejection(),
        Some(RejectionKind::Stale)
    );
}

#[test]
fn a_former_owner_cannot_say_where_images_are_consistent() {
    let say = Command::SetConsistentFrom {
        set: set(),
        incarnation: Incarnation(1),
        epoch: Epoch(1),
        from: at(300),
    };
    assert_eq!(apply(&mut overtaken(), &say).rejection(), Some(RejectionKind::Stale));
}

#[test]
fn two_takeovers_of_one_epoch_cannot_both_succeed() {
    let again = Command::Assign {
        set: set(),
        node: NodeId(3),
        expected: Epoch(1),
    };
    assert_eq!(apply(&mut overtaken(), &again).rejection(), Some(RejectionKind::Stale));
}

#[test]
fn what_belongs_to_an_ended_incarnation_is_refused() {
    let mut state = routine();
    done(
        &mut state,
        &Command::StartIncarnation {
            set: set(),
            expected: Incarnation(1),
        },
    );
    for late in [
        phase(Phase::Transferring),
        recovery_image(200),
        request("daily-1"),
        Command::SetSyncStop {
            set: set(),
            incarnation: Incarnation(1),
            stop: at(1),
        },
        Command::SetProblem {
            set: set(),
            incarnation: Incarnation(1),
            problem: None,
        },
        Command::StartIncarnation {
            set: set(),
            expected: Incarnation(1),
        },
    ] {
        assert_eq!(
            apply(&mut state, &late).rejection(),
            Some(RejectionKind::Stale),
            "{late:?}"
        );
    }
}

#[test]
fn a_new_incarnation_starts_empty_and_keeps_what_is_restorable() {
    let mut state = full();
    let answer = done(
        &mut state,
        &Command::StartIncarnation {
            set: set(),
            expected: Incarnation(1),
        },
    );
    assert_eq!(
        answer,
        Response::Assigned {
            node: NodeId(1),
            epoch: Epoch(1),
            incarnation: Incarnation(2)
        }
    );
    let known = &state.replica_sets[&set()];
    assert_eq!(
        (known.phase, &known.recovery_image, known.sync_stop),
        (Phase::Starting, &None, None)
    );
    let left: Vec<_> = state.snapshots.keys().map(|(_, id)| id.as_str()).collect();
    assert_eq!(left, ["daily-0", "daily-1"], "complete ones stay, those asked for go");
}

#[test]
fn phases_follow_the_table() {
    let mut state = registered();
    assert_eq!(
        apply(&mut state, &phase(Phase::Complete)).rejection(),
        Some(RejectionKind::OutOfOrder)
    );
    done(&mut state, &phase(Phase::Transferring));
    done(&mut state, &phase(Phase::Transferring));
    assert_eq!(
        apply(&mut state, &phase(Phase::Starting)).rejection(),
        Some(RejectionKind::OutOfOrder)
    );
}

#[test]
fn a_late_end_of_the_transfer_takes_nothing_back() {
    let mut state = registered();
    for step in [
        Phase::Transferring,
        Phase::Building,
        Phase::ApplyingOplog,
        Phase::Validating,
    ] {
        done(&mut state, &phase(step));
        for late in [Phase::Transferring, Phase::Building] {
            let before = state.replica_sets[&set()].phase;
            if late < before {
                done(&mut state, &phase(late));
                assert_eq!(state.replica_sets[&set()].phase, before);
            }
        }
    }
    let refused = apply(&mut state, &phase(Phase::ApplyingOplog)).rejection();
    assert_eq!(refused, Some(RejectionKind::OutOfOrder));
}

#[test]
fn an_initial_sync_is_not_complete_without_a_recovery_image() {
    let mut state = registered();
    for step in [
        Phase::Transferring,
        Phase::Building,
        Phase::ApplyingOplog,
        Phase::Validating,
    ] {
        done(&mut state, &phase(step));
    }
    assert_eq!(
        apply(&mut state, &phase(Phase::Complete)).rejection(),
        Some(RejectionKind::OutOfOrder)
    );
    done(&mut state, &recovery_image(100));
    done(&mut state, &phase(Phase::Complete));
}

/// Of two recovery images at one position, the second was written after the initial sync was validated; the first may
/// come late or twice.
#[test]
fn after_the_initial_sync_a_recovery_image_does_not_replace_one_at_the_same_position() {
    let mut state = full();
    let mut late = recovery_image(250);
    done(&mut state, &late);
    if let Command::PublishRecoveryImage { image, .. } = &mut late {
        image.name = format!("{}-late", image.name);
    }
    assert_eq!(apply(&mut state, &late).rejection(), Some(RejectionKind::OutOfOrder));
    done(&mut state, &recovery_image(250));
}

#[test]
fn recovery_images_and_consistency_never_go_back() {
    let mut state = full();
    assert_eq!(
        apply(&mut state, &recovery_image(249)).rejection(),
        Some(RejectionKind::OutOfOrder)
    );
    done(&mut state, &recovery_image(250));
    let say = |from| Command::SetConsistentFrom {
        set: set(),
        incarnation: Incarnation(1),
        epoch: Epoch(1),
        from,
    };
    assert_eq!(
        apply(&mut state, &say(at(80))).rejection(),
        Some(RejectionKind::OutOfOrder)
    );
    done(&mut state, &say(at(95)));
}

#[test]
fn the_end_of_the_scan_is_fixed_once_building_begins() {
    let mut state = registered();
    let stop = |stop| Command::SetSyncStop {
        set: set(),
        incarnation: Incarnation(1),
        stop,
    };
    done(&mut state, &stop(at(10)));
    done(&mut state, &phase(Phase::Transferring));
    done(&mut state, &stop(at(11)));
    done(&mut state, &phase(Phase::Building));
    done(&mut state, &stop(at(11)));
    assert_eq!(
        apply(&mut state, &stop(at(12))).rejection(),
        Some(RejectionKind::OutOfOrder)
    );
}

#[test]
fn a_known_replica_set_keeps_its_owner_and_takes_its_new_version() {
    let mut state = overtaken();
    let upgraded = Command::RegisterReplicaSet {
        set: set(),
        node: NodeId(9),
        source_version: "7.0.2".to_owned(),
    };
    let answer = done(&mut state, &upgraded);
    assert_eq!(
        answer,
        Response::Assigned {
            node: NodeId(2),
            epoch: Epoch(2),
            incarnation: Incarnation(1)
        }
    );
    assert_eq!(state.replica_sets[&set()].source_version, "7.0.2");
}

#[test]
fn a_long_problem_is_shortened() {
    let mut state = registered();
    let problem = Some("ü".repeat(limits::PROBLEM_MAX_BYTES));
    done(
        &mut state,
        &Command::SetProblem {
            set: set(),
            incarnation: Incarnation(1),
            problem,
        },
    );
    assert_eq!(
        state.replica_sets[&set()].problem.as_ref().unwrap().len(),
        limits::PROBLEM_MAX_BYTES
    );
}

#[test]
fn neither_restarts_nor_outages_push_out_the_steps_of_a_wrong_clock() {
    let mut state = routine();
    let wrong_clock = [(1000, 8200), (8260, 1060)];
    let restarts = (2000..2100).map(|second| (8260, second));
    let outages = (100..200).map(|hour| (hour * 3600, hour * 3600 + 60));

    for (at, (from_s, to_s)) in (1..).zip(wrong_clock.into_iter().chain(restarts).chain(outages)) {
        let step = ClockStep {
            incarnation: Incarnation(1),
            at: Ts(at),
            from_s,
            to_s,
        };
        done(&mut state, &Command::RecordClockStep { set: set(), step });
    }

    let steps = &state.replica_sets[&set()].clock_steps;
    assert_eq!(steps.len(), limits::CLOCK_STEPS_KEPT);
    assert_eq!([steps[0], steps[1]].map(|step| (step.from_s, step.to_s)), wrong_clock);
}
