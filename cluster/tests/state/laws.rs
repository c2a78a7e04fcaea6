//! Laws that hold for every command in every state that commands can reach.

use std::collections::{BTreeMap, BTreeSet};

use headwater_cluster::command::{PinnedImage, RestoreProgress};
use headwater_cluster::integrity::CheckState;
use headwater_cluster::retention::Retention;
use headwater_cluster::timetable::ReferenceTime;
use headwater_cluster::{Command, NodeId, RejectionKind, RestoreState, State, apply};
use headwater_model::{DeploymentName, Epoch, Incarnation, Phase, ReplicaSetId};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::checkpoint_samples;
use crate::every_kind::{NAMES, every_kind};
use crate::samples::{self, at, image, snapshot};

#[test]
fn there_is_a_sample_of_every_kind() {
    let kinds: BTreeSet<&str> = every_kind().into_iter().map(|(name, _)| name).collect();
    assert_eq!(kinds, BTreeSet::from(NAMES));
}

#[test]
fn carried_out_twice_is_carried_out_once_and_a_refusal_changes_nothing() {
    for seed in 0..300 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut state = if seed % 2 == 0 {
            State::default()
        } else {
            samples::full()
        };
        for _ in 0..200 {
            let command = any(&mut rng);
            let before = state.clone();
            let response = apply(&mut state, &command);
            assert!(
                !response.is_refused() || state == before,
                "seed {seed}: {command:?} was refused and did something"
            );
            let once = state.clone();
            apply(&mut state, &command);
            assert_eq!(state, once, "seed {seed}: {command:?} does more when it comes twice");
            hold(&before, &state, seed);
        }
    }
}

#[test]
fn every_kind_of_command_succeeds_somewhere_and_is_refused_somewhere() {
    let (mut succeeded, mut refused) = (BTreeSet::new(), BTreeSet::new());
    for state in [
        State::default(),
        samples::registered(),
        samples::routine(),
        samples::full(),
        checkpoint_samples::with_noops(),
        samples::stopped(),
        samples::begun(),
    ] {
        for (name, command) in every_kind() {
            if apply(&mut state.clone(), &command).is_refused() {
                refused.insert(name)
            } else {
                succeeded.insert(name)
            };
        }
    }
    let add_key_only: BTreeSet<&str> =
        BTreeSet::from(["AddKey", "BeginAlert", "BeginAudit", "ConfirmAudit", "RecordLocks"]);
    assert_eq!(
        &BTreeSet::from(NAMES) - &refused,
        add_key_only,
        "these are refused for reasons of their own"
    );
    assert_eq!(
        &BTreeSet::from(NAMES) - &succeeded,
        BTreeSet::from(["ReleaseHold", "RemoveKey", "TrimOplogBetween"]),
        "they are tested with holds and keys"
    );
}

#[test]
fn nothing_an_owner_may_say_is_accepted_from_a_former_one() {
    let mut kinds = BTreeSet::new();
    for state in [
        samples::registered(),
        samples::routine(),
        samples::full(),
        samples::stopped(),
    ] {
        let of_owners = every_kind()
            .into_iter()
            .filter(|(_, command)| format!("{command:?}").contains("epoch: Epoch(1)"));
        for (name, command) in of_owners.filter(|(_, command)| !apply(&mut state.clone(), command).is_refused()) {
            let mut overtaken = state.clone();
            let assign = Command::Assign {
                set: samples::set(),
                node: NodeId(2),
                expected: Epoch(1),
            };
            samples::done(&mut overtaken, &assign);
            let refusal = apply(&mut overtaken, &command).rejection();
            assert_eq!(refusal, Some(RejectionKind::Stale), "{name}");
            kinds.insert(name);
        }
    }
    assert_eq!(kinds.len(), 20, "{kinds:?}");
}

/// Checks what no command may ever break.
fn hold(before: &State, after: &State, seed: u64) {
    assert!(
        after.last_epoch >= before.last_epoch && after.last_restore >= before.last_restore,
        "seed {seed}"
    );
    assert!(
        after.last_node >= before.last_node && after.nodes.keys().all(|id| id.0 <= after.last_node),
        "seed {seed}"
    );
    for id in after.nodes.keys().filter(|id| !before.nodes.contains_key(id)) {
        assert!(
            id.0 > before.last_node,
            "seed {seed}: node {id} came back under its old number"
        );
    }
    let epochs: BTreeSet<Epoch> = after.replica_sets.values().map(|known| known.epoch).collect();
    assert_eq!(
        epochs.len(),
        after.replica_sets.len(),
        "seed {seed}: an epoch was given twice"
    );
    assert!(epochs.iter().all(|epoch| *epoch <= after.last_epoch), "seed {seed}");
    for (set, known) in &after.replica_sets {
        assert!(
            after.deployments.contains_key(set.deployment()),
            "seed {seed}: {set} belongs to nothing"
        );
        assert!(
            known.phase != Phase::Complete || known.recovery_image.is_some(),
            "seed {seed}: {set} could be lost"
        );
        if let Some(was) = before.replica_sets.get(set) {
            assert!(
                known.incarnation >= was.incarnation && known.epoch >= was.epoch,
                "seed {seed}: {set} went back"
            );
        }
    }
    for set in before
        .replica_sets
        .keys()
        .filter(|set| after.replica_sets.contains_key(set))
    {
        for ((of, incarnation), floor) in after.oplog_starts.iter().filter(|((of, _), _)| of == set) {
            let was = before.oplog_starts.get(&(of.clone(), *incarnation));
            assert!(
                was.is_none_or(|was| was <= floor),
                "seed {seed}: what was released of {set} came back"
            );
        }
    }
    for ((set, id), snapshot) in &after.snapshots {
        assert!(
            after.replica_sets.contains_key(set),
            "seed {seed}: snapshot {id} belongs to nothing"
        );
        let was = before
            .snapshots
            .get(&(set.clone(), id.clone()))
            .and_then(|was| was.image.as_ref());
        assert!(
            was.is_none() || was == snapshot.image.as_ref(),
            "seed {seed}: a complete snapshot changed"
        );
    }
}

pub fn any(rng: &mut SmallRng) -> Command {
    let name = DeploymentName::new(["shop", "blog"][rng.random_range(0..2)]).unwrap();
    let set = ReplicaSetId::new(name.clone(), ["rs0", "rs1"][rng.random_range(0..2)]).unwrap();
    let (incarnation, epoch) = (Incarnation(rng.random_range(1..4)), Epoch(rng.random_range(1..6)));
    let id = snapshot(["a", "b", "daily-1"][rng.random_range(0..3)]);
    let seconds = rng.random_range(50..300);
    let mut image = image(seconds);
    image.incarnation = incarnation;
    match rng.random_range(0..33) {
        24..=29 => any_of_life(rng, name, set, epoch, incarnation),
        30 => any_of_integrity(rng),
        31 => any_of_alerts(rng),
        32 => Command::RewrapKey {
            name,
            key: samples::wrapped(rng.random_range(1..4)),
        },
        20 => samples::add_node(rng.random_range(1..4)),
        21 => samples::start_node(rng.random_range(1..4)),
        22 => samples::grant(["a", "b"][rng.random_range(0..2)], rng.random_range(0..4)),
        23 => any_of_nodes(rng),
        0 => Command::AddDeployment {
            name,
            uri: "mongodb://a".to_owned(),
            snapshot_interval_s: rng.random_range(59..62),
            created_ms: 1,
            key: rng.random_bool(0.5).then(|| samples::wrapped(1)),
            directory: None,
            filter: None,
        },
        // Rarely, because little is left to test after a removal.
        1 if rng.random_bool(0.1) => Command::RemoveDeployment { name },
        1 | 2 => Command::SetDeploymentActive {
            name,
            active: rng.random_bool(0.8),
        },
        3 if rng.random_bool(0.3) => Command::SetSource {
            name,
            uri: ["mongodb://a", "mongodb://b"][rng.random_range(0..2)].to_owned(),
            stored_as: BTreeMap::new(),
            ending: if rng.random_bool(0.3) {
                [(set, incarnation)].into()
            } else {
                BTreeMap::new()
            },
        },
        3 => Command::SetSnapshotInterval {
            name,
            seconds: rng.random_range(59..62),
        },
        4 => Command::RegisterReplicaSet {
            set,
            node: NodeId(rng.random_range(1..4)),
            source_version: "6.0.5".to_owned(),
        },
        5 => Command::Assign {
            set,
            node: NodeId(rng.random_range(1..4)),
            expected: epoch,
        },
        6 if rng.random_bool(0.2) => Command::StartIncarnation {
            set,
            expected: incarnation,
        },
        6..=8 => Command::SetPhase {
            set,
            incarnation,
            epoch,
            phase: Phase::ALL[rng.random_range(0..7)],
        },
        9 => Command::SetSyncStop {
            set,
            incarnation,
            stop: at(seconds),
        },
        10 => Command::SetConsistentFrom {
            set,
            incarnation,
            epoch,
            from: at(seconds),
        },
        11 => Command::PublishRecoveryImage { set, epoch, image },
        12 => Command::SetProblem {
            set,
            incarnation,
            problem: rng.random_bool(0.5).then(|| "full".to_owned()),
        },
        13 => Command::RequestSnapshot {
            set,
            id,
            incarnation,
            reason: "demand".to_owned(),
            asked_ms: 1,
        },
        14 => Command::CompleteSnapshot {
            set,
            id,
            epoch,
            image,
            stored_bytes: 1,
            completed_ms: 2,
        },
        15 => Command::DropSnapshot { set, id },
        16 => Command::ScheduleSnapshot {
            set,
            next_ms: rng.random_bool(0.5).then_some(5),
        },
        17 => Command::CreateRestore {
            token: rng.random_range(0..50),
            uses: if rng.random_bool(0.5) {
                BTreeMap::from([(
                    set.clone(),
                    PinnedImage {
                        image,
                        until: at(seconds).ts,
                    },
                )])
            } else {
                BTreeMap::new()
            },
            set,
            request_json: "{}".to_owned(),
            created_ms: 1,
        },
        18 if rng.random_bool(0.2) => Command::CancelRestore {
            id: rng.random_range(0..5),
            ended_ms: None,
        },
        18 if rng.random_bool(0.2) => Command::ResumeRestore {
            id: rng.random_range(0..5),
            uses: BTreeMap::new(),
        },
        18 => Command::UpdateRestore {
            id: rng.random_range(0..5),
            epoch,
            progress: any_progress(rng),
        },
        _ => {
            if rng.random_bool(0.5) {
                samples::add_key(["ab", "cd"][rng.random_range(0..2)])
            } else {
                Command::RemoveKey { id: "ab".to_owned() }
            }
        }
    }
}

fn any_of_integrity(rng: &mut SmallRng) -> Command {
    let object = ["p", "q"][rng.random_range(0..2)];
    match rng.random_range(0..4) {
        0 => samples::ask_check(rng.random_range(0..20)),
        1 => samples::update_check(
            rng.random_range(0..9),
            [CheckState::Running, CheckState::Finished][rng.random_range(0..2)],
        ),
        2 => samples::report_damage(object),
        _ => Command::ClearDamage {
            set: samples::set(),
            epoch: Epoch(1),
            object: object.to_owned(),
        },
    }
}

fn any_of_alerts(rng: &mut SmallRng) -> Command {
    let id = ["a", "b"][rng.random_range(0..2)];
    match rng.random_range(0..3) {
        0 => samples::begin_alert(id),
        1 => Command::EndAlert {
            id: id.to_owned(),
            ended_ms: rng.random_range(0..9),
        },
        _ => Command::AlertDelivered {
            id: id.to_owned(),
            begun_ms: 1_795_343_100_000,
            end: rng.random_bool(0.5),
            failure: rng.random_bool(0.5).then(|| "it answered 500".to_owned()),
        },
    }
}

fn any_of_life(
    rng: &mut SmallRng,
    name: DeploymentName,
    set: ReplicaSetId,
    epoch: Epoch,
    incarnation: Incarnation,
) -> Command {
    let id = snapshot(["a", "b", "daily-1"][rng.random_range(0..3)]);
    let now_ms = [0, 250_000, samples::LATER_MS][rng.random_range(0..3)];
    let packs = vec![["p1", "p2", ""][rng.random_range(0..3)].to_owned()];
    match rng.random_range(0..9) {
        7 => Command::TrimOplogBetween {
            set,
            incarnation,
            epoch,
            after: at(rng.random_range(50..200)),
            until: at(rng.random_range(100..300)),
            now_ms,
        },
        0 => Command::SetSchedule {
            name,
            interval_s: rng.random_range(59..62),
            reference: ReferenceTime {
                minute: rng.random_range(0..1500),
                offset_minutes: 0,
                zone: None,
            },
            retention: Retention {
                snapshot_retention_days: rng.random_range(0..2),
                point_in_time_window_hours: rng.random_range(0..2),
                ..Retention::default()
            },
            now_ms,
        },
        1 => Command::UpdateSnapshot {
            set,
            id,
            keep: rng.random_bool(0.3),
            expires_ms: rng.random_bool(0.5).then_some(7),
        },
        2 => Command::ExpireSnapshot { set, id, epoch, now_ms },
        3 => Command::TrimOplog {
            set,
            incarnation,
            epoch,
            keep_after: at(rng.random_range(50..300)),
            now_ms,
        },
        4 => Command::RequestGroom {
            set,
            dry_run: rng.random_bool(0.5),
            asked_ms: now_ms,
        },
        5 => Command::CondemnPacks { set, epoch, packs },
        6 => Command::PacksRemoved { set, epoch, packs },
        _ => Command::ReportGroom {
            set,
            epoch,
            report: samples::report(),
        },
    }
}

fn any_of_nodes(rng: &mut SmallRng) -> Command {
    let node = NodeId(rng.random_range(1..4));
    match rng.random_range(0..3) {
        0 => samples::begin(),
        1 => Command::SetDraining {
            node,
            draining: rng.random_bool(0.5),
        },
        _ => Command::RemoveNode { node },
    }
}

fn any_progress(rng: &mut SmallRng) -> RestoreProgress {
    let state = [RestoreState::Running, RestoreState::Finished, RestoreState::Failed][rng.random_range(0..3)];
    RestoreProgress {
        state,
        step: "documents".to_owned(),
        done_documents: rng.random_range(0..9),
        done_bytes: 1,
        total_bytes: 2,
        error: None,
        remarks: Vec::new(),
        left_out: Vec::new(),
        ended_ms: None,
        cursor_json: "{}".to_owned(),
    }
}
