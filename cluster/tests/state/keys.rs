//! Keys.

use headwater_cluster::{Command, Key, RejectionKind, Response, State, apply};
use headwater_model::{KeyRole, limits};

use crate::samples;

fn with(change: impl FnOnce(&mut Key)) -> Command {
    let Command::AddKey { id, mut key } = samples::add_key("ab") else {
        unreachable!()
    };
    change(&mut key);
    Command::AddKey { id, key }
}

#[test]
fn a_key_is_added_once_and_never_changed() {
    let mut state = State::default();
    assert_eq!(apply(&mut state, &with(|_| ())), Response::Done);
    assert_eq!(apply(&mut state, &with(|key| key.created_ms = 9)), Response::Done);
    assert_eq!(state.keys["ab"].created_ms, 1);
    let changes: [fn(&mut Key); 3] = [
        |key| key.role = KeyRole::Admin,
        |key| key.scope.clear(),
        |key| key.hash = "cd".repeat(32),
    ];
    for change in changes {
        assert_eq!(
            apply(&mut state, &with(change)).rejection(),
            Some(RejectionKind::Conflict)
        );
    }
    let remove = Command::RemoveKey { id: "ab".to_owned() };
    assert_eq!(apply(&mut state, &remove), Response::Done);
    assert_eq!(apply(&mut state, &remove).rejection(), Some(RejectionKind::NotFound));
}

#[test]
fn two_keys_never_have_one_name() {
    let mut state = State::default();
    samples::done(&mut state, &samples::add_key("ab"));
    let Command::AddKey { key, .. } = with(|key| key.hash = "cd".repeat(32)) else {
        unreachable!()
    };
    let id = "cd".to_owned();
    assert_eq!(
        apply(&mut state, &Command::AddKey { id, key }).rejection(),
        Some(RejectionKind::Conflict)
    );
}

#[test]
fn a_key_itself_is_never_taken_for_its_hash_or_its_id() {
    let mut state = State::default();
    for wrong in ["", "hw_ab_secret", &"AB".repeat(32), &"ab".repeat(33), &"zz".repeat(32)] {
        let by_hash = with(|key| wrong.clone_into(&mut key.hash));
        assert_eq!(
            apply(&mut state, &by_hash).rejection(),
            Some(RejectionKind::Limit),
            "{wrong}"
        );
        let Command::AddKey { key, .. } = with(|_| ()) else {
            unreachable!()
        };
        let by_id = Command::AddKey {
            id: wrong.to_owned(),
            key,
        };
        assert_eq!(
            apply(&mut state, &by_id).rejection(),
            Some(RejectionKind::Limit),
            "{wrong}"
        );
    }
    assert!(state.keys.is_empty());
}

#[test]
fn an_expired_key_gives_up_its_name_and_its_room_without_a_record() {
    let mut state = State::default();
    let add = |number: usize, name: &str, created_ms: i64| {
        let Command::AddKey { mut key, .. } = samples::add_key("ab") else {
            unreachable!()
        };
        key.name = name.parse().unwrap();
        key.hash = format!("{number:064x}");
        (key.created_ms, key.expires_ms) = (created_ms, Some(created_ms + 100));
        let id = format!("{number:x}");
        Command::AddKey { id, key }
    };

    samples::done(&mut state, &add(0, "ann", 0));
    assert_eq!(
        apply(&mut state, &add(1, "ann", 99)).rejection(),
        Some(RejectionKind::Conflict)
    );
    samples::done(&mut state, &add(1, "ann", 100));
    assert_eq!(Vec::from_iter(state.keys.keys()), ["1"]);

    for number in 2..=limits::KEYS_MAX {
        samples::done(&mut state, &add(number, &format!("key{number}"), 150));
    }
    assert_eq!(
        apply(&mut state, &add(0, "bob", 199)).rejection(),
        Some(RejectionKind::Limit)
    );
    samples::done(&mut state, &add(0, "bob", 200));
    assert!(state.keys.len() == limits::KEYS_MAX && !state.keys.contains_key("1") && state.revoked_keys.is_empty());
}

#[test]
fn a_long_lived_key_that_has_expired_does_not_come_back() {
    const YEAR_MS: i64 = 365 * 86_400_000;
    let mut state = State::default();
    samples::done(&mut state, &with(|key| key.expires_ms = Some(YEAR_MS)));

    let Command::AddKey { mut key, .. } = with(|key| key.created_ms = YEAR_MS) else {
        unreachable!()
    };
    key.hash = "cd".repeat(32);
    let id = "cd".to_owned();
    samples::done(&mut state, &Command::AddKey { id, key });

    let renamed = with(|key| key.name = "supplied".parse().unwrap());
    assert_eq!(apply(&mut state, &renamed).rejection(), Some(RejectionKind::Conflict));
}
