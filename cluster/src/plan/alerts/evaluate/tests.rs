use super::*;
use crate::apply::apply;
use crate::command::Command;

pub const NOW_MS: i64 = 1_795_400_000_000;

pub fn set() -> ReplicaSetId {
    "shop/rs0".parse().unwrap()
}

pub fn state() -> State {
    let mut state = State::default();
    let add = Command::AddDeployment {
        name: set().deployment().clone(),
        uri: "mongodb://h".into(),
        snapshot_interval_s: 3600,
        created_ms: 0,
        key: None,
        directory: None,
        filter: None,
    };
    let register = Command::RegisterReplicaSet {
        set: set(),
        node: NodeId(1),
        source_version: "6.0.5".into(),
    };
    for command in [add, register] {
        assert!(!apply(&mut state, &command).is_refused());
    }
    state.replica_sets.get_mut(&set()).unwrap().phase = headwater_model::Phase::Complete;
    state
}

pub fn seeing(problems: Vec<Problem>) -> AlertInputs {
    let sight = ReplicaSetHealth {
        problems,
        ..ReplicaSetHealth::default()
    };
    AlertInputs {
        sets: [(set(), sight)].into(),
        ..AlertInputs::default()
    }
}

fn kinds(state: &State, inputs: &AlertInputs, limits: &Thresholds) -> Vec<String> {
    let found = evaluate(state, inputs, limits, NOW_MS);
    found.into_iter().map(|problem| problem.kind.to_string()).collect()
}

#[test]
fn each_threshold_is_met_on_one_side_only() {
    let (state, limits) = (state(), Thresholds::default());
    for (found, least_s, kind) in [
        (BackupState::NoAgent, 120, "agent_down"),
        (BackupState::Behind, 300, "oplog_behind"),
        (BackupState::SourceRefuses, 30, "backup_problem"),
        (BackupState::StoreFull, 0, "backup_problem"),
    ] {
        let lasting = |ms: i64| seeing(vec![Problem::new(found, Some(NOW_MS - ms), String::new())]);
        let due = [kind.to_owned()];
        assert_eq!(kinds(&state, &lasting(least_s * 1000), &limits), due);
        if least_s > 0 {
            assert_eq!(kinds(&state, &lasting(least_s * 1000 - 1), &limits), [""; 0]);
        }
        assert_eq!(kinds(&state, &lasting(0), &limits.at_once()), due);
    }
    let hindered = seeing(vec![Problem::hindered(NOW_MS - 30_000, String::new())]);
    assert_eq!(kinds(&state, &hindered, &limits), ["backup_problem"]);
    for (silent_ms, want) in [(300_000, vec![]), (300_001, vec!["node_down"])] {
        let sight = NodeHealth {
            silent_ms,
            ..NodeHealth::default()
        };
        let inputs = AlertInputs {
            nodes: [(NodeId(2), sight)].into(),
            ..AlertInputs::default()
        };
        assert_eq!(kinds(&state, &inputs, &limits), want, "{silent_ms}");
    }
}

#[test]
fn the_clock_that_is_wrong_is_named() {
    let text_of = |agent: i64, source: Option<i64>| {
        let sight = ReplicaSetHealth {
            clocks: Some((agent, source)),
            ..ReplicaSetHealth::default()
        };
        clocks_differ(&set(), &sight).map(|problem| problem.text())
    };
    assert_eq!(text_of(29, Some(-29)), None);
    for (agent, source, expected) in [
        (0, Some(7200), "the source's clock is 2 h ahead of the daemon's"),
        (-1, Some(-60), "the source's clock is 60 s behind the daemon's"),
        (600, Some(0), "the agent's clock is 10 min ahead of the daemon's"),
        (-600, Some(-601), "the daemon's clock is 10 min ahead of the clocks"),
        (7200, Some(7201), "the daemon's clock is 2 h behind the clocks"),
    ] {
        let text = text_of(agent, source).unwrap();
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn a_directory_is_nearly_full_until_there_is_clearly_more_space() {
    let mut state = state();
    let below = |state: &State, percent: u64, low_percent: u64| {
        let directory = Directory {
            path: "/store".to_owned(),
            free_bytes: percent,
            total_bytes: 100,
        };
        space_low(state, NodeId(1), &directory, low_percent)
    };
    let low = |state: &State, percent: u64| below(state, percent, SPACE_LOW_PERCENT);
    assert!(below(&state, 0, 0).is_none() && below(&state, 29, 30).is_some());
    assert_eq!(low(&state, 10), None);
    let problem = low(&state, 9).unwrap();
    assert_eq!(problem.id(), "space_low:node 1:/store");
    let alert = crate::records::alerts::Alert::begun(&problem.kind, &problem.subject, &problem.text(), 0);
    state.alerts.insert(problem.id(), alert);
    assert!(low(&state, 14).is_some() && low(&state, 15).is_none());
}

#[test]
fn a_head_that_falls_behind_the_stored_oplog_is_named() {
    let behind = |seconds: u32| {
        let mut inputs = seeing(vec![]);
        let sight = inputs.sets.get_mut(&set()).unwrap();
        (sight.tip_s, sight.applied_s) = (Some(5000 + seconds), Some(5000));
        kinds(&state(), &inputs, &Thresholds::default().at_once())
    };
    assert_eq!(behind(300), [""; 0]);
    assert_eq!(behind(301), ["head_behind"]);
}

#[test]
fn of_a_stopped_deployment_only_that_is_said() {
    let mut state = state();
    let inputs = seeing(vec![Problem::new(BackupState::NoAgent, Some(0), String::new())]);
    assert_eq!(kinds(&state, &inputs, &Thresholds::default()), ["agent_down"]);
    state.deployments.get_mut(set().deployment()).unwrap().active = false;
    assert_eq!(kinds(&state, &inputs, &Thresholds::default()), ["stopped"]);
}
