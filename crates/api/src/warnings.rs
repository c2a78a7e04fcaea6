//! What may be a mistake although a backup works. A warning changes no state, and raises no alert.

use headwater_cluster::sharding::member_of;
use headwater_cluster::{RestoreState, State};
use headwater_model::{DeploymentName, Namespace, Ts};
use headwater_protocol::admin::ReplicaSetStatus;

/// A week also covers a job that runs only on weekends.
const PROMOTION_MENTIONED_MS: i64 = 7 * 86_400_000;

/// The warnings of a deployment.
pub(crate) fn of_deployment(
    state: &State,
    name: &DeploymentName,
    sets: &[ReplicaSetStatus],
    now_ms: i64,
) -> Vec<String> {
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
        .chain(written_after_promotion(state, name, sets, now_ms))
        .collect()
}

/// A forgotten application may still write to the old source. That is no alert, since a rehearsal promotes a target too.
fn written_after_promotion(
    state: &State,
    name: &DeploymentName,
    sets: &[ReplicaSetStatus],
    now_ms: i64,
) -> Option<String> {
    let newest_first = state.restores.iter().rev();
    let mut finished = newest_first
        .filter(|(_, restore)| restore.state == RestoreState::Finished && restore.replica_set.deployment() == name);
    let (id, promotion, ended_ms) =
        finished.find_map(|(id, restore)| Some((id, restore.following.as_ref()?.promotion?, restore.ended_ms?)))?;

    // A later initial sync has probably read the promoted server.
    let is_of_old_source = |set: &&ReplicaSetStatus| {
        let began = state
            .replica_sets
            .get(&set.name)
            .and_then(|record| record.consistent_from);
        began.is_some_and(|began| began.ts <= promotion.at)
    };
    let writes = sets.iter().filter(is_of_old_source).filter_map(|set| set.last_write);
    let last = writes.map(Ts::from).max()?;

    // A promotion to an earlier point in time has left writes out on purpose.
    let is_new = promotion.latest.is_some() || i64::from(last.seconds()) >= ended_ms / 1000;
    let at = promotion.at;
    (last > at && is_new && now_ms - ended_ms < PROMOTION_MENTIONED_MS).then(|| {
        format!(
            "the source has taken writes since follower {id} was promoted, and that target lacks them; \
             `headwater changes {name} --since {at}` lists them"
        )
    })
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
