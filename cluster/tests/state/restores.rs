//! Restores.

use std::collections::BTreeMap;

use headwater_cluster::command::TextPiece;
use headwater_cluster::restores::{end_time, stored_warnings};
use headwater_cluster::{Command, Level, NodeId, RejectionKind, Response, RestoreState, State, apply};
use headwater_model::{Epoch, limits};

use crate::samples::*;

#[test]
fn a_restore_asked_for_twice_with_one_token_is_one_restore() {
    let mut state = routine();
    assert_eq!(done(&mut state, &restore(42)), Response::RestoreCreated { id: 1 });
    assert_eq!(done(&mut state, &restore(42)), Response::RestoreCreated { id: 1 });
    assert_eq!(done(&mut state, &restore(43)), Response::RestoreCreated { id: 2 });
    let again = |set: &str| Command::CreateRestore {
        token: 42,
        set: set.parse().unwrap(),
        request_json: "{}".to_owned(),
        created_ms: 0,
        uses: BTreeMap::new(),
    };
    let before = state.restores.clone();
    let planned_again = done(&mut state, &again("shop/rs0"));
    assert_eq!(planned_again, Response::RestoreCreated { id: 1 });
    assert_eq!(state.restores, before, "the first plan stays");
    let other = apply(&mut state, &again("other/rs0"));
    assert_eq!(other.rejection(), Some(RejectionKind::Conflict));
}

#[test]
fn an_ended_restore_stays_as_it_is() {
    let mut state = routine();
    done(&mut state, &restore(42));
    done(&mut state, &progress(1, RestoreState::Running));
    assert!(!state.restores[&1].cursor_json.is_empty());
    done(&mut state, &progress(1, RestoreState::Finished));
    assert!(state.restores[&1].cursor_json.is_empty(), "no node continues it");
    assert_eq!(
        apply(&mut state, &progress(1, RestoreState::Running)).rejection(),
        Some(RejectionKind::OutOfOrder)
    );
    assert_eq!(
        apply(&mut state, &progress(1, RestoreState::Failed)).rejection(),
        Some(RejectionKind::OutOfOrder)
    );
    assert_eq!(apply(&mut state, &progress(1, RestoreState::Finished)), Response::Done);
}

#[test]
fn a_restore_that_a_user_ended_is_over_whatever_its_owner_says() {
    let mut state = routine();
    done(&mut state, &restore(42));
    done(&mut state, &progress(1, RestoreState::Running));
    let cancel = Command::CancelRestore { id: 1, ended_ms: None };
    for _ in 0..2 {
        assert_eq!(
            apply(&mut state, &cancel),
            Response::Done,
            "the second time changes nothing"
        );
        assert_eq!(state.restores[&1].state, RestoreState::Cancelled);
    }
    assert!(state.restores[&1].cursor_json.is_empty(), "no node continues it");
    for late in [RestoreState::Running, RestoreState::Finished, RestoreState::Failed] {
        assert_eq!(
            apply(&mut state, &progress(1, late)).rejection(),
            Some(RejectionKind::OutOfOrder)
        );
    }
    done(&mut state, &restore(43));
    done(&mut state, &progress(2, RestoreState::Finished));
    let too_late = apply(&mut state, &Command::CancelRestore { id: 2, ended_ms: None });
    assert_eq!(too_late.rejection(), Some(RejectionKind::OutOfOrder));
    let unknown = apply(&mut state, &Command::CancelRestore { id: 3, ended_ms: None });
    assert_eq!(unknown.rejection(), Some(RejectionKind::NotFound));
}

#[test]
fn a_restore_that_failed_goes_on_where_it_was_and_no_other_does() {
    let resume = |state: &mut State, id: u64| {
        apply(
            state,
            &Command::ResumeRestore {
                id,
                uses: BTreeMap::new(),
            },
        )
    };
    let mut state = routine();
    state.level = Level(2);
    for id in 1..=4 {
        done(&mut state, &restore(40 + id));
    }
    done(&mut state, &progress(1, RestoreState::Failed));
    done(&mut state, &progress(2, RestoreState::Finished));
    done(&mut state, &Command::CancelRestore { id: 3, ended_ms: None });
    assert_eq!(resume(&mut state, 1), Response::Done);
    let resumed = &state.restores[&1];
    assert_eq!((resumed.state, &resumed.error), (RestoreState::Running, &None));
    assert!(!resumed.cursor_json.is_empty());
    for (id, refusal) in [
        (2, Some(RejectionKind::OutOfOrder)),
        (3, Some(RejectionKind::OutOfOrder)),
        (4, None),
        (5, Some(RejectionKind::NotFound)),
    ] {
        assert_eq!(resume(&mut state, id).rejection(), refusal, "{id}");
    }
}

#[test]
fn the_end_of_a_restore_is_kept_until_it_is_resumed() {
    let mut state = routine();
    assert_eq!(
        end_time(&state, 7000),
        None,
        "a node of the first release could not read it"
    );
    state.level = Level(2);
    assert_eq!(end_time(&state, 7000), Some(7000));
    done(&mut state, &restore(42));
    let mut failed = progress(1, RestoreState::Failed);
    if let Command::UpdateRestore { progress, .. } = &mut failed {
        progress.ended_ms = Some(7000);
    }
    done(&mut state, &failed);
    assert_eq!(state.restores[&1].ended_ms, Some(7000));
    let uses = BTreeMap::new();
    done(&mut state, &Command::ResumeRestore { id: 1, uses });
    assert_eq!(state.restores[&1].ended_ms, None);
    let ended_ms = Some(8000);
    done(&mut state, &Command::CancelRestore { id: 1, ended_ms });
    assert_eq!(state.restores[&1].ended_ms, Some(8000));
}

#[test]
fn what_a_restore_left_out_is_remembered_within_bounds() {
    let mut state = routine();
    done(&mut state, &restore(42));
    let remarks: Vec<String> = (0..100).map(|n| format!("{n}: {}", "x".repeat(1000))).collect();
    let Command::UpdateRestore {
        id,
        epoch,
        mut progress,
    } = progress(1, RestoreState::Finished)
    else {
        panic!()
    };
    let left_out: Vec<String> = (0..20).map(|n| format!("index {n}")).collect();
    (progress.left_out, progress.remarks) = stored_warnings(&left_out, &remarks);
    done(&mut state, &Command::UpdateRestore { id, epoch, progress });
    let kept = &state.restores[&1];
    let last = |remarks: &[String]| remarks.last().cloned();
    assert_eq!(last(&kept.left_out).as_deref(), Some("and 8 more"));
    assert_eq!(last(&kept.remarks).as_deref(), Some("and 97 more"));
    assert_eq!(
        kept.left_out.len() + kept.remarks.len(),
        limits::RESTORE_REMARKS_KEPT + 1
    );
    assert!(
        kept.remarks
            .iter()
            .all(|remark| remark.len() <= limits::RESTORE_REMARK_MAX_BYTES)
    );
    assert_eq!(stored_warnings(&[], &remarks).1.len(), limits::RESTORE_REMARKS_KEPT + 1);
}

#[test]
fn a_former_owner_cannot_report_on_a_restore() {
    let mut state = routine();
    done(&mut state, &restore(42));
    done(
        &mut state,
        &Command::Assign {
            set: set(),
            node: NodeId(2),
            expected: Epoch(1),
        },
    );
    assert_eq!(
        apply(&mut state, &progress(1, RestoreState::Finished)).rejection(),
        Some(RejectionKind::Stale)
    );
}

#[test]
fn running_restores_are_limited_and_old_ended_ones_are_forgotten() {
    let mut state = routine();
    for token in 0..limits::RESTORES_RUNNING_MAX as u64 {
        done(&mut state, &restore(token));
    }
    assert_eq!(
        apply(&mut state, &restore(9999)).rejection(),
        Some(RejectionKind::NotReady)
    );
    for id in 2..=limits::RESTORES_RUNNING_MAX as u64 {
        done(&mut state, &progress(id, RestoreState::Finished));
    }
    for token in 10_000..10_000 + limits::RESTORES_KEPT as u64 {
        let Response::RestoreCreated { id } = done(&mut state, &restore(token)) else {
            panic!()
        };
        done(&mut state, &progress(id, RestoreState::Failed));
    }
    assert_eq!(state.restores.len(), limits::RESTORES_KEPT);
    assert_eq!(
        state.restores[&1].state,
        RestoreState::Running,
        "a running one is never forgotten"
    );
}

#[test]
fn a_verdict_comes_from_the_owner_or_once_after_the_end_and_outlasts_its_restore() {
    let mut state = routine();
    state.level = Level::FIFTH;
    done(&mut state, &restore(1));
    assert!(apply(&mut state, &read_back(1, Some(Epoch(0)), true)).is_refused());
    assert!(apply(&mut state, &read_back(1, None, true)).is_refused());

    done(&mut state, &progress(1, RestoreState::Finished));
    done(&mut state, &read_back(1, None, false));
    done(&mut state, &read_back(1, None, false));
    assert_eq!(state.restores[&1].state, RestoreState::Failed);
    assert!(apply(&mut state, &read_back(1, None, true)).is_refused());

    for id in 2..=limits::RESTORES_KEPT as u64 + 1 {
        done(&mut state, &restore(id));
        done(&mut state, &progress(id, RestoreState::Finished));
    }
    assert!(!state.restores.contains_key(&1));
    let last = state.integrity_of(&set()).unwrap().verified_restore.as_ref().unwrap();
    assert_eq!((last.id, last.is_equal), (1, false));
}

fn named(name: &str) -> TextPiece {
    TextPiece {
        name: name.to_owned(),
        text: format!("the text of {name}"),
    }
}

pub fn piece(name: &str) -> Command {
    Command::SaveTextPiece {
        id: 1,
        epoch: Epoch(1),
        piece: named(name),
    }
}

#[test]
fn a_cursor_in_pieces_is_replaced_at_once_and_goes_with_its_restore() {
    let report = |names: &[&str], restore_state| {
        let mut command = progress(1, restore_state);
        if let Command::UpdateRestore { progress, .. } = &mut command {
            progress.cursor_json = TextPiece::list(&Vec::from_iter(names.iter().copied().map(named)));
        }
        command
    };
    let kept = |state: &State| Vec::from_iter(state.restores[&1].text_pieces.keys().cloned());
    let mut state = routine();
    state.level = Level::OWN;
    for command in [
        restore(42),
        piece("a"),
        piece("b"),
        report(&["a", "b"], RestoreState::Running),
    ] {
        done(&mut state, &command);
    }

    done(&mut state, &piece("c"));
    done(&mut state, &report(&["a", "b"], RestoreState::Running));
    assert_eq!(
        kept(&state),
        ["a", "b", "c"],
        "a report of progress spares the next cursor"
    );
    done(&mut state, &report(&["a", "c"], RestoreState::Running));
    assert_eq!(kept(&state), ["a", "c"]);

    let late = apply(&mut state, &report(&["a", "b"], RestoreState::Running));
    assert_eq!(late.rejection(), Some(RejectionKind::OutOfOrder));

    done(&mut state, &piece("rules:0"));
    done(&mut state, &report(&["c"], RestoreState::Running));
    assert_eq!(kept(&state), ["c", "rules:0"]);
    done(&mut state, &report(&["c"], RestoreState::Finished));
    assert!(kept(&state).is_empty());
}
