//! What may be a mistake although a backup works. A warning changes no state, and raises no alert.

use headwater_cluster::State;
use headwater_cluster::sharding::member_of;
use headwater_model::DeploymentName;
use headwater_protocol::admin::ReplicaSetStatus;

/// The warnings of a deployment.
pub(crate) fn of_deployment(state: &State, name: &DeploymentName, sets: &[ReplicaSetStatus]) -> Vec<String> {
    let is_present = |set: &&ReplicaSetStatus| member_of(state, &set.name).is_none_or(|member| !member.removed);
    let own = Vec::from_iter(sets.iter().filter(is_present));
    // Any member may have the collection, also one that has not reported yet.
    let members = state.deployments.get(name).and_then(|known| known.sharding.as_ref());
    let expected = members.map_or(1, |sharding| {
        sharding.members.values().filter(|member| !member.removed).count()
    });
    let is_unmatched = |pattern: &&String| {
        own.len() >= expected
            && own
                .iter()
                .all(|set| set.unmatched_patterns.as_ref().is_some_and(|all| all.contains(pattern)))
    };
    let candidates = own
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
    unmatched.collect()
}
