//! What may be a mistake although a backup works. A warning changes no state, and raises no alert.

use headwater_cluster::State;
use headwater_cluster::sharding::member_of;
use headwater_model::{DeploymentName, Namespace};
use headwater_protocol::admin::ReplicaSetStatus;

/// The warnings of a deployment.
pub(crate) fn of_deployment(state: &State, name: &DeploymentName, sets: &[ReplicaSetStatus]) -> Vec<String> {
    let is_present = |set: &&ReplicaSetStatus| member_of(state, &set.name).is_none_or(|member| !member.removed);
    let present_sets = Vec::from_iter(sets.iter().filter(is_present));

    // Any shard may have a matching collection, so a pattern is unmatched only once all members have reported that.
    let sharding = state.deployments.get(name).and_then(|known| known.sharding.as_ref());
    let expected = sharding.map_or(1, |sharding| {
        sharding.members.values().filter(|member| !member.removed).count()
    });
    let is_unmatched = |pattern: &&String| {
        present_sets.len() >= expected
            && present_sets
                .iter()
                .all(|set| set.unmatched_patterns.as_ref().is_some_and(|all| all.contains(pattern)))
    };

    let candidates = present_sets
        .first()
        .and_then(|set| set.unmatched_patterns.as_ref())
        .into_iter()
        .flatten();
    let unmatched = candidates.filter(is_unmatched).map(|pattern| {
        format!(
            "the include pattern {pattern} matches no collection; if it is misspelt, fix it with `headwater deployment \
             update {name} --ns-include …`"
        )
    });
    unmatched
        .chain(present_sets.iter().copied().filter_map(unreadable_warning))
        .collect()
}

/// Whether the agent of a replica set may read users and roles; `None` until it has reported.
pub(crate) fn reads_accounts(set: &ReplicaSetStatus) -> Option<bool> {
    let mut names = set
        .unreadable
        .as_ref()?
        .iter()
        .filter_map(|name| Namespace::parse(name));
    Some(!names.any(|name| name.holds_accounts()))
}

fn unreadable_warning(set: &ReplicaSetStatus) -> Option<String> {
    let names = Vec::from_iter(
        set.unreadable
            .as_ref()?
            .iter()
            .filter_map(|name| Namespace::parse(name)),
    );
    let what = match names.iter().filter(|name| name.holds_accounts()).count() {
        _ if names.is_empty() => return None,
        0 => "the settings of the server",
        count if count == names.len() => "users and roles",
        _ => "users, roles and the settings of the server",
    };
    Some(format!(
        "{what} are not backed up, since the agent may not read them; that takes the role backup, if the source offers it"
    ))
}
