//! The members of a sharded cluster become known.

use headwater_model::{DeploymentName, Feature, limits};

use super::schedules;
use crate::queries::deployments;
use crate::records::levels::Level;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::records::sharding::{Role, Sharding, merged};
use crate::records::timetable::Timetable;
use crate::state::State;

pub(crate) fn set(state: &mut State, name: &DeploymentName, found: &Sharding, interval_s: Option<u64>) -> Answer {
    check(found)?;

    let non_member = state
        .sets_of(name)
        .find(|set| !found.members.contains_key(set.set()))
        .map(|set| set.set().to_owned());
    let level = state.level;
    let deployment = deployments::find(state, name)?;

    let sharding = match &deployment.sharding {
        Some(known) if known.cluster != found.cluster => {
            require_restored(name, known, found, level)?;
            merged(known, found)
        }
        Some(known) => merged(known, found),
        None => match non_member {
            Some(non_member) => {
                let message = format!(
                    "deployment {name} protects replica set {non_member}, but the source is now a sharded cluster; if \
                     that is intended, remove the deployment and add it again"
                );
                return Err(Response::refused(RejectionKind::Conflict, message));
            }
            None => found.clone(),
        },
    };

    if sharding.members.len() > limits::REPLICA_SETS_PER_DEPLOYMENT {
        let message = format!(
            "a deployment has at most {} replica sets",
            limits::REPLICA_SETS_PER_DEPLOYMENT
        );
        return Err(Response::refused(RejectionKind::Limit, message));
    }

    if let Some(interval_s) = interval_s {
        // The timetable is computed from scratch: under the former interval, the next snapshot may be hours away.
        let reference = deployment.schedule.timetable.reference.clone();
        let timetable = Timetable::changed(None, interval_s, reference, deployment.created_ms);
        deployment.schedule.timetable = timetable.map_err(schedules::rejection)?;
    }

    deployment.sharding = Some(sharding);
    Ok(Response::Done)
}

/// Accepts a source with another cluster id only if it looks like a restore of the known cluster.
///
/// A restored cluster has a new id, and the names of the old one. Each member begins its new incarnation when its own stream
/// shows the change.
fn require_restored(name: &DeploymentName, known: &Sharding, found: &Sharding, level: Level) -> Result<(), Response> {
    let config_servers = |sharding: &Sharding| {
        let mut members = sharding.members.iter();
        members.find_map(|(set, member)| (member.role == Role::ConfigServers).then(|| set.clone()))
    };
    let has_same_config_servers = config_servers(known) == config_servers(found);
    if has_same_config_servers && level.has(Feature::RestoredClusters) {
        return Ok(());
    }

    let fix = if has_same_config_servers {
        "the backup continues once every daemon runs release 0.4.0".to_owned()
    } else {
        format!(
            "its config servers have another name, so add it with `headwater deployment add NAME --uri URI`, and run `headwater \
             deployment stop {name}`"
        )
    };

    let message = format!(
        "deployment {name} protects the sharded cluster {}, but the source is now {}: {fix}",
        known.cluster, found.cluster
    );
    Err(Response::refused(RejectionKind::Conflict, message))
}

fn check(found: &Sharding) -> Result<(), Response> {
    let config_servers = found
        .members
        .values()
        .filter(|member| member.role == Role::ConfigServers);
    if config_servers.count() != 1 {
        let message = "a sharded cluster must have exactly one config server replica set";
        return Err(Response::refused(RejectionKind::Limit, message));
    }

    let has_valid_length = |text: &str| (1..=limits::NAME_MAX_BYTES).contains(&text.len());
    let are_names_valid = found.members.iter().all(|(set, member)| match &member.role {
        Role::ConfigServers => has_valid_length(set),
        Role::Shard(shard) => has_valid_length(set) && has_valid_length(shard),
    });
    if !are_names_valid || !has_valid_length(&found.cluster) {
        let message = "the name of the cluster, a shard or a replica set is empty or too long";
        return Err(Response::refused(RejectionKind::Limit, message));
    }
    Ok(())
}
