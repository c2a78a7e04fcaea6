//! Key files rotate keys, and outdated ones change nothing.

use headwater_cluster::alerts::{AlertInputs, Problem, Thresholds, evaluate};
use headwater_cluster::catalog::Catalog;
use headwater_cluster::keys::SuppliedKey;
use headwater_cluster::{Command, Key, Level, NodeId, State, apply, codec, key_files};
use headwater_model::{KeyRole, limits};

use crate::catalog::recovered;
use crate::samples::{add_node, begun, done, start_node};

pub fn supplied(node: u64, id: &str) -> SuppliedKey {
    let key = Key {
        name: "supplied-agent".parse().unwrap(),
        role: KeyRole::Agent,
        scope: [].into(),
        hash: id.repeat(32),
        expires_ms: None,
        created_by: None,
        person: None,
        created_ms: 1,
    };
    SuppliedKey {
        node: NodeId(node),
        id: id.to_owned(),
        key,
    }
}

fn read_file(state: &mut State, node: u64, id: &str) {
    for command in key_files::plan(state, supplied(node, id)) {
        done(state, &command);
    }
    assert_eq!(
        key_files::plan(state, supplied(node, id)),
        [],
        "files are read twice a second"
    );
}

/// Two nodes had the key `aa`, and node 2 has replaced it by `bb`.
fn rotated(level: Level) -> State {
    let mut state = State { level, ..begun() };
    done(&mut state, &add_node(7));
    read_file(&mut state, 1, "aa");
    read_file(&mut state, 2, "aa");
    read_file(&mut state, 2, "bb");
    state
}

fn valid(state: &State) -> Vec<&str> {
    state.keys.keys().map(String::as_str).collect()
}

fn alerts(state: &State) -> Vec<String> {
    let problems = evaluate(state, &AlertInputs::default(), &Thresholds::default(), 0);
    problems.iter().map(Problem::id).collect()
}

#[test]
fn an_outdated_file_changes_no_key_and_has_an_alert_until_it_is_replaced() {
    // The cluster has never seen `cc`, so it may be of any age.
    for (node, id) in [(1, "aa"), (2, "aa"), (1, "cc")] {
        let mut state = rotated(Level::OWN);
        read_file(&mut state, node, id);
        assert_eq!(valid(&state), ["bb"]);
        assert_eq!(
            alerts(&state),
            [format!("key_file_outdated:node {node}:supplied-agent")]
        );
        assert_eq!(codec::decode::<State>(&codec::encode(&state).unwrap()).unwrap(), state);

        read_file(&mut state, node, "bb");
        assert!(alerts(&state).is_empty());

        read_file(&mut state, node, "dd");
        assert_eq!(valid(&state), ["dd"]);
    }
}

#[test]
fn a_revoked_key_returns_under_no_name_and_by_no_command() {
    let mut state = rotated(Level::OWN);
    done(&mut state, &Command::RemoveKey { id: "bb".to_owned() });

    for id in ["aa", "bb"] {
        let mut moved = supplied(2, id);
        moved.key.name = "node-2-admin".parse().unwrap();
        moved.key.role = KeyRole::Admin;
        done(&mut state, &Command::SupplyKey(moved.clone()));
        apply(
            &mut state,
            &Command::AddKey {
                id: moved.id,
                key: moved.key,
            },
        );
        read_file(&mut state, 2, id);
        assert!(valid(&state).is_empty());
    }

    read_file(&mut state, 1, "cc");
    assert_eq!(valid(&state), ["cc"]);
}

#[test]
fn a_key_that_is_rejected_does_not_end_the_former_one() {
    let mut state = rotated(Level::OWN);
    assert!(apply(&mut state, &Command::SupplyKey(supplied(2, "zz"))).is_refused());
    assert_eq!(state, rotated(Level::OWN));
}

#[test]
fn the_alert_ends_with_the_process_and_a_removed_node_holds_up_no_rotation() {
    let mut state = rotated(Level::OWN);
    read_file(&mut state, 1, "cc");
    done(&mut state, &start_node(99));
    assert!(alerts(&state).is_empty());

    done(&mut state, &Command::RemoveNode { node: NodeId(2) });
    read_file(&mut state, 1, "cc");
    assert_eq!(valid(&state), ["cc"]);
}

#[test]
fn keys_rotate_among_older_daemons_and_are_guarded_after_the_upgrade() {
    let mut state = rotated(Level::FOURTH);
    assert_eq!(valid(&state), ["bb"]);
    assert!(state.key_files.is_empty() && state.revoked_keys.is_empty());

    state.level = Level::OWN;
    read_file(&mut state, 2, "bb");
    read_file(&mut state, 1, "aa");
    assert_eq!(valid(&state), ["bb"]);
}

#[test]
fn the_oldest_revoked_key_of_a_kind_makes_room_and_a_recovery_keeps_the_others() {
    let mut state = rotated(Level::OWN);
    // Hashes descend, so that their order is not that of the revocations.
    let hash = |number: usize| format!("{:064x}", usize::MAX - number);
    for number in 0..=limits::REVOKED_KEYS_KEPT {
        let SuppliedKey { id, mut key, .. } = supplied(1, "cc");
        key.name = "j".repeat(limits::NAME_MAX_BYTES).parse().unwrap();
        key.hash = hash(number);
        done(&mut state, &Command::AddKey { id: id.clone(), key });
        done(&mut state, &Command::RemoveKey { id });
    }

    assert_eq!(state.revoked_keys.len(), limits::REVOKED_KEYS_KEPT + 1);
    assert!(!state.revoked_keys.contains_key(&hash(0)));
    assert!(state.revoked_keys.contains_key(&"aa".repeat(32)));
    assert_eq!(recovered(&Catalog::of(&state)).revoked_keys, state.revoked_keys);
}

#[test]
fn a_created_key_in_a_file_revokes_the_key_of_that_file_and_stays_itself() {
    // The file of node 1 has never had `bb`, and an older daemon would not revoke it.
    for (level, node, left) in [
        (Level::OWN, 2, &["cc"][..]),
        (Level::OWN, 1, &["bb", "cc"]),
        (Level::FIFTH, 2, &["bb", "cc"]),
    ] {
        let mut state = rotated(level);
        let SuppliedKey { id, mut key, .. } = supplied(node, "cc");
        key.name = "created".parse().unwrap();
        done(&mut state, &Command::AddKey { id, key });

        read_file(&mut state, node, "cc");
        assert_eq!(valid(&state), left, "{level:?}, node {node}");
        read_file(&mut state, node, "dd");
        assert!(valid(&state).contains(&"cc"));
    }
}

#[test]
fn the_keys_of_a_person_share_a_name_have_a_limit_and_leave_no_trace() {
    const WEEK_MS: i64 = 7 * 86_400_000;
    let sign_in = |state: &mut State, subject: &str, at_ms: i64| {
        let person = headwater_model::sign_in::Person {
            issuer: "https://login.example.com".to_owned(),
            subject: subject.to_owned(),
        };
        let key = Key {
            name: "ann".parse().unwrap(),
            role: KeyRole::Viewer,
            scope: Default::default(),
            hash: format!("{at_ms:064x}"),
            created_ms: at_ms,
            expires_ms: Some(at_ms + WEEK_MS),
            created_by: None,
            person: Some(Box::new(person)),
        };
        let id = format!("{at_ms:08x}");
        !apply(state, &Command::AddKey { id, key }).is_refused()
    };

    let mut state = State::default();
    assert!((1..=20).all(|at_ms| sign_in(&mut state, "ann", at_ms)));
    assert_eq!(state.keys.len(), limits::KEYS_OF_PERSON_MAX);
    assert_eq!(state.keys.values().map(|key| key.created_ms).min(), Some(5));
    assert!(!sign_in(&mut state, "another ann", 21));

    assert!(sign_in(&mut state, "ann", 2 * WEEK_MS));
    assert_eq!((state.keys.len(), state.revoked_keys.len()), (1, 0));
}
