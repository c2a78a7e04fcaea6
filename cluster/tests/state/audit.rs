//! The audit log.

use headwater_cluster::audit::AuditRecord;
use headwater_cluster::{Command, Level, RejectionKind, RestoreState, State, apply};
use headwater_model::limits;

use crate::samples::*;

fn outcome(state: &State) -> Option<&str> {
    state.audit.values().next_back()?.outcome.as_deref()
}

#[test]
fn an_audited_action_is_recorded_once_and_gets_one_outcome() {
    let mut state = State::default();
    assert_eq!(
        apply(&mut state, &end_audit(7, None)).rejection(),
        Some(RejectionKind::NotFound)
    );
    for _ in 0..2 {
        done(&mut state, &begin_audit(7));
    }
    assert_eq!((state.audit.len(), outcome(&state)), (1, None));
    for _ in 0..2 {
        done(&mut state, &end_audit(7, None));
    }
    assert_eq!(outcome(&state), Some("restore 1 begun"));
    assert_eq!(state.audit[&1].deployment, Some(deployment()));
}

#[test]
fn the_end_of_a_restore_is_the_outcome_of_the_action_that_began_it() {
    for ended_first in [false, true] {
        let mut state = full();
        done(&mut state, &begin_audit(7));
        if !ended_first {
            done(&mut state, &end_audit(7, Some(1)));
        }
        done(&mut state, &progress(1, RestoreState::Finished));
        if ended_first {
            done(&mut state, &end_audit(7, Some(1)));
        }
        assert_eq!(outcome(&state), Some("restore 1 finished"), "{ended_first}");
    }
}

fn read(state: &mut State, token: u64, key: &str, later_ms: u64) {
    let mut begin = begin_audit(token);
    if let Command::BeginAudit { entry } = &mut begin {
        (entry.what, entry.key) = ("open".to_owned(), key.to_owned());
        entry.at_ms += later_ms as i64;
    }
    done(state, &begin);
    done(state, &end_audit(token, None));
}

#[test]
fn reads_displace_only_reads_once_all_daemons_agree_on_that() {
    for (level, oldest, count) in [
        (Level::FIRST, "open", limits::AUDIT_KEPT),
        (Level(2), "restore start", limits::AUDIT_READS_KEPT + 1),
    ] {
        let mut state = State {
            level,
            ..State::default()
        };
        done(&mut state, &begin_audit(0));
        for token in 1..limits::AUDIT_READS_KEPT as u64 + 3 {
            read(&mut state, token, &token.to_string(), 0);
        }
        assert_eq!(
            (state.audit.values().next().unwrap().what.as_str(), state.audit.len()),
            (oldest, count)
        );
    }
}

#[test]
fn a_repeated_read_has_one_entry_for_each_key_and_hour() {
    let mut state = State {
        level: Level(2),
        ..State::default()
    };
    for (token, key, later_ms) in [(1, "a", 0), (2, "b", 1), (3, "a", 2), (4, "a", limits::AUDIT_REPEAT_MS)] {
        read(&mut state, token, key, later_ms);
    }
    assert_eq!(Vec::from_iter(state.audit.values().map(|entry| entry.token)), [1, 2, 4]);
}

#[test]
fn the_oldest_go() {
    let mut state = State::default();
    for token in 0..limits::AUDIT_KEPT as u64 + 3 {
        done(&mut state, &begin_audit(token));
    }
    assert_eq!(state.audit.len(), limits::AUDIT_KEPT);
    assert_eq!(state.audit.keys().next(), Some(&4));
}

#[test]
fn from_level_3_on_a_flood_displaces_a_limited_part_of_other_keys_entries() {
    let (all, refusals) = (limits::AUDIT_KEPT, limits::AUDIT_REFUSALS_KEPT);
    for (level, flood, left) in [
        (Level::SECOND, "refused: no", 0),
        (Level::THIRD, "refused: no", all - refusals - 1),
        (Level::THIRD, "done", all / 2),
    ] {
        let mut state = State {
            level,
            ..State::default()
        };
        for token in 0..2 * all as u64 {
            let (key, said) = if token < all as u64 {
                ("other", "done")
            } else {
                ("flood", flood)
            };
            let (mut begin, mut end) = (begin_audit(token), end_audit(token, None));
            if let (Command::BeginAudit { entry }, Command::EndAudit { outcome, .. }) = (&mut begin, &mut end) {
                (entry.key, *outcome) = (key.to_owned(), said.to_owned());
            }
            apply(&mut state, &begin);
            apply(&mut state, &end);
        }
        let others = state.audit.values().filter(|entry| entry.key == "other");
        assert_eq!((others.count(), state.audit.len()), (left, all), "{level:?} {flood}");
    }
}

/// The token and the outcome of each buffered entry.
fn buffered(state: &State) -> Vec<(u64, Option<&str>)> {
    let entries = state.audit_buffer.records.values().filter_map(|record| match record {
        AuditRecord::Entry { entry, .. } => Some((entry.token, entry.outcome.as_deref())),
        AuditRecord::Gap(_) => None,
    });
    entries.collect()
}

#[test]
fn every_change_of_an_entry_waits_for_the_store_until_it_is_confirmed() {
    let mut state = full();
    assert!(state.audit_buffer.is_unused());
    state.level = Level::SIXTH;
    done(&mut state, &begin_audit(7));
    assert_eq!(buffered(&state), [(77, None), (7, None)]);

    // The outcome arrives while the beginning is being written.
    let written = state.audit_buffer.last;
    done(&mut state, &end_audit(7, Some(1)));
    done(&mut state, &confirm_audit(written));
    assert_eq!(buffered(&state), [(7, Some("restore 1 begun"))]);

    let written = state.audit_buffer.last;
    done(&mut state, &confirm_audit(written));
    done(&mut state, &progress(1, RestoreState::Finished));
    assert_eq!(buffered(&state), [(7, Some("restore 1 finished"))]);

    done(&mut state, &confirm_audit(1));
    assert_eq!(state.audit_buffer.stored.unwrap().name.number, written);
}

#[test]
fn a_full_buffer_counts_what_it_loses_and_spares_the_entries_of_quiet_keys() {
    let mut state = State {
        level: Level::SIXTH,
        ..State::default()
    };
    let mut quiet = begin_audit(0);
    if let Command::BeginAudit { entry } = &mut quiet {
        entry.key = "quiet".to_owned();
    }
    done(&mut state, &quiet);

    // The buffer is filled directly, since thousands of commands would take seconds.
    let flood = limits::AUDIT_BUFFERED_MAX as u64 + 10;
    for token in 1..=flood {
        match begin_audit(token) {
            Command::BeginAudit { entry } if token < flood - 20 => {
                let buffer = &mut state.audit_buffer;
                let entry = Box::new(entry);
                buffer.last += 1;
                buffer
                    .records
                    .insert(buffer.last, AuditRecord::Entry { number: token, entry });
            }
            command => _ = done(&mut state, &command),
        }
    }

    let lost = state.audit_buffer.records.values().map(|record| match record {
        AuditRecord::Gap(gap) => gap.entries,
        AuditRecord::Entry { .. } => 0,
    });
    assert_eq!(state.audit_buffer.records.len(), limits::AUDIT_BUFFERED_MAX);
    assert_eq!(lost.sum::<u64>() + buffered(&state).len() as u64, flood + 1);
    assert_eq!(buffered(&state)[0], (0, None));
}
