//! Leases of agents: which agent gets one, and which one keeps it.

use std::collections::BTreeMap;

use headwater_cluster::leases::{AGENT_LOST_MS, AgentContact, plan};
use headwater_cluster::{RejectionKind, State, apply};
use headwater_model::ability::Ability;

use crate::samples::*;

const LONG: u64 = AGENT_LOST_MS * 10;

fn heard(agents: &[(&str, u64)]) -> BTreeMap<String, AgentContact> {
    let heard = |silent_ms| AgentContact {
        silent_ms,
        ..AgentContact::default()
    };
    agents
        .iter()
        .map(|(agent, silent)| ((*agent).to_owned(), heard(*silent)))
        .collect()
}

fn held_by(agent: &str) -> State {
    let mut state = registered();
    done(&mut state, &grant(agent, 0));
    state
}

#[test]
fn an_agent_that_was_lost_takes_no_lease_over_before_its_second_report() {
    let mut agents = heard(&[("a", 0), ("b", AGENT_LOST_MS)]);
    agents.get_mut("a").unwrap().has_just_returned = true;
    assert_eq!(plan(&held_by("b"), &agents, LONG), []);
    assert_eq!(plan(&registered(), &agents, LONG), [grant("a", 0)]);
}

#[test]
fn a_deployment_has_one_agent_until_that_one_is_lost() {
    assert_eq!(plan(&registered(), &heard(&[]), LONG), []);
    assert_eq!(
        plan(&registered(), &heard(&[("a", 0), ("b", 0)]), LONG),
        [grant("a", 0)]
    );
    let held = held_by("b");
    assert_eq!(plan(&held, &heard(&[("a", 0), ("b", AGENT_LOST_MS - 1)]), LONG), []);
    assert_eq!(
        plan(&held, &heard(&[("a", 0), ("b", AGENT_LOST_MS)]), LONG),
        [grant("a", 1)]
    );
    assert_eq!(plan(&held, &heard(&[("a", 0)]), LONG), [grant("a", 1)]);
}

#[test]
fn an_agent_gets_only_what_its_key_is_for() {
    let with_scope = |scope: &str| {
        let mut agents = heard(&[("a", 0), ("b", 0)]);
        agents.get_mut("a").unwrap().scope = [scope.parse().unwrap()].into();
        agents
    };
    assert_eq!(plan(&registered(), &with_scope("shop"), LONG), [grant("a", 0)]);
    assert_eq!(plan(&registered(), &with_scope("blog"), LONG), [grant("b", 0)]);
    assert_eq!(plan(&held_by("a"), &with_scope("shop"), LONG), []);
    assert_eq!(plan(&held_by("a"), &with_scope("blog"), LONG), [grant("b", 1)]);
}

#[test]
fn a_new_leader_gives_the_holder_time_to_be_heard() {
    assert_eq!(plan(&held_by("b"), &heard(&[("a", 0)]), AGENT_LOST_MS - 1), []);
}

#[test]
fn without_another_agent_the_lease_stays() {
    assert_eq!(plan(&held_by("b"), &heard(&[("b", LONG)]), LONG), []);
}

#[test]
fn of_two_that_were_chosen_at_once_one_gets_it() {
    let mut state = registered();
    done(&mut state, &grant("a", 0));
    assert_eq!(
        apply(&mut state, &grant("b", 0)).rejection(),
        Some(RejectionKind::Stale)
    );
    done(&mut state, &grant("b", 1));
    assert_eq!(
        apply(&mut state, &grant("a", 1)).rejection(),
        Some(RejectionKind::Stale)
    );
    assert_eq!(state.leases[&deployment()].agent, "b");
}

#[test]
fn an_agent_without_its_source_loses_the_lease_only_to_one_with_proof() {
    let reporting = |abilities: [Ability; 2]| {
        let mut agents = heard(&[("a", 0), ("b", 0)]);
        for (contact, ability) in agents.values_mut().zip(abilities) {
            contact.abilities.insert(deployment(), [(None, ability)].into());
        }
        agents
    };
    let grants = |abilities| plan(&held_by("a"), &reporting(abilities), LONG);
    assert_eq!(grants([unable(), Ability::Able]), [grant("b", 1)]);
    assert_eq!(grants([unable(), Ability::Unproven]), []);
    assert_eq!(grants([unable(), unable()]), []);
    assert_eq!(grants([Ability::Failing, Ability::Able]), []);

    let without_holder = plan(&registered(), &reporting([unable(), Ability::Unproven]), LONG);
    assert_eq!(without_holder, [grant("b", 0)]);
}
