//! Placement: which node should own which replica set.

use std::collections::BTreeMap;

use headwater_cluster::needs::Abilities;
use headwater_cluster::placement::{NodeHealth, NodeReports, NodeTimeouts, choose, plan};
use headwater_cluster::succession::{Candidate, better_connected, successor};
use headwater_cluster::{Command, NodeId, State};
use headwater_model::ability::{Ability, Need};
use headwater_model::{Epoch, Phase};

use crate::samples::{done, set, unable, wrapped};

const PATIENCE: NodeTimeouts = NodeTimeouts {
    lost_ms: 2000,
    steady_ms: 30_000,
};

/// Three nodes that own so many replica sets, one deployment each, all with a complete initial sync.
fn owning(counts: [usize; 3]) -> State {
    let mut state = State::default();
    let nodes = (1..=3).map(|id| (NodeId(id), format!("node-{id}:1"))).collect();
    let cluster = "c".to_owned();
    done(&mut state, &Command::BeginCluster { cluster, nodes });
    for (node, count) in (1..).zip(counts) {
        for n in 0..count {
            let name: headwater_model::DeploymentName = format!("d{node}-{n}").parse().unwrap();
            let add = Command::AddDeployment {
                name: name.clone(),
                uri: "mongodb://a".to_owned(),
                snapshot_interval_s: 60,
                created_ms: 1,
                key: None,
                directory: None,
                filter: None,
            };
            done(&mut state, &add);
            let register = Command::RegisterReplicaSet {
                set: format!("{name}/rs0").parse().unwrap(),
                node: NodeId(node),
                source_version: "6.0.5".to_owned(),
            };
            done(&mut state, &register);
        }
    }
    set_phases(&mut state, Phase::Complete);
    state
}

fn set_phases(state: &mut State, phase: Phase) {
    for set in state.replica_sets.clone().keys() {
        state.replica_sets.get_mut(set).unwrap().phase = phase;
    }
}

fn all_well() -> NodeReports {
    let well = NodeHealth {
        steady_ms: 60_000,
        ..NodeHealth::default()
    };
    NodeReports {
        health: (1..=3).map(|id| (NodeId(id), well)).collect(),
        ..NodeReports::default()
    }
}

/// How many replica sets each node would own after the plan, and how many moves that takes.
fn after(state: &State, sights: &NodeReports) -> ([usize; 3], usize) {
    let moves = plan(state, sights, PATIENCE);
    let mut state = state.clone();
    moves.iter().for_each(|command| drop(done(&mut state, command)));
    let owned = |id| state.replica_sets.values().filter(|set| set.node == NodeId(id)).count();
    ([owned(1), owned(2), owned(3)], moves.len())
}

fn with(id: u64, change: impl Fn(&mut NodeHealth)) -> NodeReports {
    let mut sights = all_well();
    change(sights.health.get_mut(&NodeId(id)).unwrap());
    sights
}

#[test]
fn everything_stays_while_all_is_well() {
    for counts in [[0, 0, 0], [1, 0, 0], [2, 1, 1], [3, 3, 3]] {
        assert_eq!(after(&owning(counts), &all_well()), (counts, 0));
    }
}

#[test]
fn what_a_lost_a_leaving_or_a_drained_node_owns_is_spread_over_the_others() {
    let silent = with(1, |health| health.silent_ms = 2000);
    let leaving = with(1, |health| health.leaving = true);
    let refusing = with(1, |health| health.refusing = true);
    for sights in [&silent, &leaving, &refusing] {
        assert_eq!(after(&owning([4, 1, 0]), sights), ([0, 3, 2], 4));
    }
    assert_eq!(
        after(&owning([4, 1, 0]), &with(1, |health| health.silent_ms = 1999)).1,
        1
    );
    let mut drained = owning([2, 0, 0]);
    let command = Command::SetDraining {
        node: NodeId(1),
        draining: true,
    };
    done(&mut drained, &command);
    assert_eq!(after(&drained, &all_well()), ([0, 1, 1], 2));
}

#[test]
fn what_a_removed_node_owned_is_spread_too() {
    let mut state = owning([1, 0, 1]);
    done(&mut state, &Command::RemoveNode { node: NodeId(3) });
    assert_eq!(after(&state, &all_well()), ([1, 1, 0], 1));
}

#[test]
fn without_another_node_every_replica_set_stays() {
    let mut sights = all_well();
    sights.health.values_mut().for_each(|health| health.silent_ms = 9000);
    assert_eq!(after(&owning([2, 1, 0]), &sights), ([2, 1, 0], 0));
    assert_eq!(choose(&owning([0, 0, 0]), &set(), &sights, PATIENCE), None);
}

#[test]
fn balance_moves_one_at_a_time_to_a_node_that_is_steady() {
    assert_eq!(after(&owning([3, 1, 0]), &all_well()), ([2, 1, 1], 1));
    assert_eq!(after(&owning([2, 2, 1]), &all_well()).1, 0);
    assert_eq!(
        after(&owning([3, 2, 0]), &with(3, |health| health.steady_ms = 100)).1,
        0
    );
}

#[test]
fn a_replica_set_in_initial_sync_is_not_moved_for_balance() {
    let mut state = owning([3, 0, 0]);
    set_phases(&mut state, Phase::Building);
    assert_eq!(after(&state, &all_well()).1, 0);
}

#[test]
fn a_new_replica_set_goes_to_the_node_with_the_fewest() {
    assert_eq!(
        choose(&owning([1, 2, 0]), &set(), &all_well(), PATIENCE),
        Some(NodeId(3))
    );
    assert_eq!(
        choose(&owning([1, 1, 1]), &set(), &all_well(), PATIENCE),
        Some(NodeId(1))
    );
}

#[test]
fn a_move_names_the_epoch_it_ends() {
    let moves = plan(&owning([1, 0, 0]), &with(1, |health| health.silent_ms = 5000), PATIENCE);
    assert!(matches!(
        &moves[..],
        [Command::Assign {
            node: NodeId(2),
            expected: Epoch(1),
            ..
        }]
    ));
}

/// Three nodes that answer, and report this of one need. They have the store and their disks, unless that is the need.
fn reporting(need: &Need, abilities: [Ability; 3]) -> NodeReports {
    let of_node = |ability| {
        Abilities::from_iter([
            (Need::Store, Ability::Able),
            (Need::Disk, Ability::Able),
            (need.clone(), ability),
        ])
    };
    NodeReports {
        abilities: (1..).map(NodeId).zip(abilities.map(of_node)).collect(),
        ..all_well()
    }
}

#[test]
fn a_replica_set_leaves_an_unable_owner_only_for_a_node_with_proof() {
    use Ability::{Able, Failing, Unproven};
    let owned_after = |abilities| after(&owning([1, 0, 0]), &reporting(&Need::Store, abilities)).0;
    assert_eq!(owned_after([unable(), Unproven, Able]), [0, 0, 1]);
    assert_eq!(owned_after([unable(), Failing, unable()]), [1, 0, 0]);
    assert_eq!(owned_after([Failing, Able, Able]), [1, 0, 0]);
}

#[test]
fn a_missing_master_key_concerns_only_its_deployments() {
    let mut state = owning([2, 1, 1]);
    state.deployments.get_mut(&"d1-0".parse().unwrap()).unwrap().key = Some(wrapped(1));
    let key = Need::MasterKey(wrapped(1).master);
    let reports = reporting(&key, [unable(), unable(), Ability::Able]);
    assert_eq!(after(&state, &reports), ([1, 1, 2], 1));
}

#[test]
fn neither_a_failover_nor_the_balance_gives_work_to_a_node_in_trouble() {
    let mut reports = reporting(&Need::Store, [Ability::Unproven, Ability::Failing, Ability::Unproven]);
    assert_eq!(after(&owning([3, 0, 2]), &reports).1, 0);
    assert_eq!(choose(&owning([1, 0, 2]), &set(), &reports, PATIENCE), Some(NodeId(1)));

    reports.health.get_mut(&NodeId(1)).unwrap().silent_ms = 2000;
    assert_eq!(after(&owning([2, 0, 2]), &reports).0, [0, 0, 4]);
}

#[test]
fn a_silent_owner_keeps_what_no_other_node_could_work_on() {
    let mut reports = reporting(&Need::Store, [Ability::Able, unable(), unable()]);
    reports.health.get_mut(&NodeId(1)).unwrap().silent_ms = 2000;
    assert_eq!(after(&owning([2, 0, 0]), &reports).0, [2, 0, 0]);

    reports.health.get_mut(&NodeId(1)).unwrap().refusing = true;
    assert_eq!(after(&owning([2, 0, 0]), &reports).0, [0, 1, 1]);
}

/// The other nodes, as node 1 sees them.
fn candidates(reports: &NodeReports) -> BTreeMap<NodeId, Candidate> {
    let candidate = |abilities: &Abilities| Candidate {
        abilities: abilities.clone(),
        reaches_majority: true,
        ..Candidate::default()
    };
    let others = reports.abilities.iter().skip(1);
    others.map(|(id, abilities)| (*id, candidate(abilities))).collect()
}

#[test]
fn a_leader_hands_over_to_a_node_that_reaches_its_copy_and_a_majority() {
    let mut state = owning([0, 0, 0]);
    state.copies.insert("vault".to_owned(), Default::default());
    let copy = Need::Copy("vault".to_owned());
    let next =
        |reports: &NodeReports, candidates| successor(&state, NodeId(1), &reports.abilities[&NodeId(1)], &candidates);

    let reports = reporting(&copy, [unable(), unable(), Ability::Able]);
    assert_eq!(next(&reports, candidates(&reports)), Some(NodeId(3)));
    let mut cut_off = candidates(&reports);
    cut_off.get_mut(&NodeId(3)).unwrap().reaches_majority = false;
    assert_eq!(next(&reports, cut_off), None);

    for abilities in [[unable(), unable(), unable()], [Ability::Able, unable(), Ability::Able]] {
        let reports = reporting(&copy, abilities);
        assert_eq!(next(&reports, candidates(&reports)), None);
    }
}

#[test]
fn a_leader_that_is_cut_off_from_the_only_able_node_hands_over_to_one_between() {
    let state = owning([0, 0, 0]);
    let reports = reporting(&Need::Store, [unable(), unable(), Ability::Able]);
    let own = &reports.abilities[&NodeId(1)];
    let mut reached = candidates(&reports);
    reached.remove(&NodeId(3));
    assert_eq!(successor(&state, NodeId(1), own, &reached), None);

    reached.get_mut(&NodeId(2)).unwrap().able_peers.insert(NodeId(3));
    assert_eq!(successor(&state, NodeId(1), own, &reached), Some(NodeId(2)));
}

#[test]
fn only_an_able_node_that_reaches_more_than_the_leader_is_better_connected() {
    let state = owning([0, 0, 0]);
    let better = |of_second: Ability, reached_by_leader: &[u64]| {
        let mut reached = candidates(&reporting(&Need::Store, [Ability::Able, of_second, Ability::Able]));
        reached.retain(|id, _| reached_by_leader.contains(&id.0));
        reached.get_mut(&NodeId(2)).unwrap().able_peers = [1, 3].map(NodeId).into();
        better_connected(&state, NodeId(1), &reached)
    };

    assert_eq!(better(Ability::Able, &[2]), Some(NodeId(2)));
    assert_eq!(better(Ability::Unproven, &[2]), Some(NodeId(2)));
    assert_eq!(better(Ability::Able, &[2, 3]), None);
    assert_eq!(better(unable(), &[2]), None);
}
