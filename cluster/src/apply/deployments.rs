//! Deployments are added, changed and removed.

use std::collections::BTreeMap;

use headwater_model::{
    DeploymentName, Feature, Incarnation, MasterKeyId, NamespaceFilter, ReplicaSetId, WrappedKey, limits, redact,
};

use super::{replica_sets, restores, schedules};
use crate::queries::deployments::find;
use crate::records::balancer::Balancer;
use crate::records::deployments::Deployment;
use crate::records::drills::Drills;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;

pub(crate) fn add(
    state: &mut State,
    name: &DeploymentName,
    uri: &str,
    interval_s: u64,
    created_ms: i64,
    key: Option<&WrappedKey>,
    directory: Option<&DeploymentName>,
) -> Answer {
    let schedule = schedules::begin(interval_s, created_ms)?;
    check_uri(uri)?;

    if let Some(known) = state.deployments.get_mut(name)
        && redact::is_withheld(&known.uri)
        && !redact::is_withheld(uri)
    {
        // This deployment was recovered from a store, which has no secrets, and now gets its connection string again.
        uri.clone_into(&mut known.uri);
        known.active = true;
        return Ok(Response::Done);
    }
    if let Some(known) = state.deployments.get(name) {
        return add_again(known, name, uri, interval_s, key.is_some());
    }

    check_room(state)?;
    if state.has(Feature::Trash) && state.is_directory_taken(directory.unwrap_or(name)) {
        let message = format!("another deployment called {name} was removed just now; try again");
        return Err(Response::refused(RejectionKind::Conflict, message));
    }

    let deployment = Deployment {
        uri: uri.to_owned(),
        active: true,
        created_ms,
        schedule,
        key: key.cloned(),
        sharding: None,
        balancer: Balancer::default(),
        stored_as: BTreeMap::new(),
        directory: directory.cloned(),
        filter: None,
        drills: Drills::default(),
    };
    state.deployments.insert(name.clone(), deployment);
    Ok(Response::Done)
}

/// Answers a request to add a deployment that exists. Nothing changes, not even the key: stored data may be encrypted with it.
fn add_again(known: &Deployment, name: &DeploymentName, uri: &str, interval_s: u64, is_encrypted: bool) -> Answer {
    if known.key.is_some() != is_encrypted {
        let encryption = if known.key.is_some() {
            "encrypted"
        } else {
            "not encrypted"
        };
        let message = format!(
            "{name} already exists, {encryption}; encryption cannot be changed later: remove the deployment first"
        );
        return Err(Response::refused(RejectionKind::Conflict, message));
    }

    // A sharded cluster that was added without an interval has another default.
    let interval_matches = known.schedule.timetable.interval_s == interval_s || known.sharding.is_some();
    if known.uri == uri && interval_matches {
        return Ok(Response::Done);
    }

    let message = format!(
        "{name} already exists with another source or interval: `headwater deployment update {name} --uri URI` \
             changes the source, `headwater schedule set {name} --interval DURATION` the interval"
    );
    Err(Response::refused(RejectionKind::Conflict, message))
}

pub(crate) fn set_filter(state: &mut State, name: &DeploymentName, filter: &NamespaceFilter) -> Answer {
    let deployment = find(state, name)?;
    // An empty filter is recorded only if it replaces a filter, since agents must then announce the change to the heads.
    if deployment.filter.is_some() || !filter.is_empty() {
        deployment.filter = Some(filter.clone());
    }
    Ok(Response::Done)
}

pub(super) fn check_room(state: &State) -> Result<(), Response> {
    if state.deployments.len() < limits::DEPLOYMENTS_MAX {
        return Ok(());
    }
    let message = format!(
        "cannot add the deployment: the limit of {} deployments is reached. Remove one first",
        limits::DEPLOYMENTS_MAX
    );
    Err(Response::refused(RejectionKind::Limit, message))
}

fn check_uri(uri: &str) -> Result<(), Response> {
    if uri.is_empty() || uri.len() > limits::URI_MAX_BYTES {
        let message = format!("a connection string must have 1 to {} bytes", limits::URI_MAX_BYTES);
        Err(Response::refused(RejectionKind::Limit, message))
    } else {
        Ok(())
    }
}

/// Changes the connection string of a deployment, and begins a new incarnation in the place of each that is `ending`.
pub(crate) fn set_source(
    state: &mut State,
    name: &DeploymentName,
    uri: &str,
    stored_as: &BTreeMap<String, String>,
    ending: &BTreeMap<ReplicaSetId, Incarnation>,
) -> Answer {
    check_uri(uri)?;
    if stored_as.len() > limits::REPLICA_SETS_PER_DEPLOYMENT {
        let message = "the deployment has too many replica sets";
        return Err(Response::refused(RejectionKind::Limit, message));
    }

    find(state, name)?;
    for (set, incarnation) in ending {
        replica_sets::check_incarnation(set, replica_sets::find(state, set)?, *incarnation)?;
    }

    let known = find(state, name)?;
    // A deployment that was recovered from a store stands still until its connection string is given again.
    known.active |= redact::is_withheld(&known.uri);
    uri.clone_into(&mut known.uri);
    known.stored_as.clone_from(stored_as);

    // The members of the former source must not lead an agent back to it.
    for set in state.sets_of(name).cloned().collect::<Vec<_>>() {
        replica_sets::find(state, &set)?.members.clear();
    }

    for (set, incarnation) in ending {
        replica_sets::start_incarnation(state, set, *incarnation)?;
    }
    Ok(Response::Done)
}

pub(crate) fn remove(state: &mut State, name: &DeploymentName) -> Answer {
    find(state, name)?;

    // A replica set that is added again under the same name continues after this incarnation.
    for (set, known) in state.replica_sets.range(ReplicaSetId::all_of(name)) {
        let last = state.retired.entry(set.clone()).or_default();
        *last = known.incarnation.max(*last);
    }

    forget(state, name);
    restores::fail_all_of(state, name);
    Ok(Response::Done)
}

/// Takes a deployment out of every list.
pub fn forget(state: &mut State, name: &DeploymentName) {
    state.deployments.remove(name);
    state.leases.remove(name);
    state.replica_sets.retain(|set, _| set.deployment() != name);
    state.integrity.retain(|set, _| set.deployment() != name);
    state.snapshots.retain(|(set, _), _| set.deployment() != name);
    state.oplog_starts.retain(|(set, _), _| set.deployment() != name);
    state.oplog_gaps.retain(|(set, _), _| set.deployment() != name);
    state.grooms.retain(|set, _| set.deployment() != name);
    state.checkpoints.remove(name);
    state.holds.remove(name);
}

pub(crate) fn set_active(state: &mut State, name: &DeploymentName, active: bool) -> Answer {
    let known = find(state, name)?;
    if active && redact::is_withheld(&known.uri) {
        let message = format!(
            "the store of a recovered cluster keeps no passwords: give the connection string again with `headwater deployment \
             add {name} --uri …`"
        );
        return Err(Response::refused(RejectionKind::NotReady, message));
    }
    known.active = active;
    Ok(Response::Done)
}

pub(crate) fn set_snapshot_interval(state: &mut State, name: &DeploymentName, seconds: u64) -> Answer {
    let known = find(state, name)?;
    schedules::check_interval(seconds)?;
    known.schedule.timetable.interval_s = seconds;
    Ok(Response::Done)
}

/// Stores the same data key, wrapped again. Each revision must follow the one before, so that one of two concurrent
/// changes is refused.
pub(crate) fn rewrap(state: &mut State, name: &DeploymentName, wrapped: &WrappedKey) -> Answer {
    let deployment = find(state, name)?;
    let directory = deployment.directory.clone().unwrap_or_else(|| name.clone());
    let former = replace_key(deployment, name, wrapped)?;
    super::rotations::begin(state, &directory, former);
    Ok(Response::Done)
}

/// Returns the former master key; `None` if nothing has changed.
pub(super) fn replace_key(
    deployment: &mut Deployment,
    name: &DeploymentName,
    wrapped: &WrappedKey,
) -> Result<Option<MasterKeyId>, Response> {
    let Some(known) = &mut deployment.key else {
        let message = format!("{name} is not encrypted");
        return Err(Response::refused(RejectionKind::Conflict, message));
    };

    if known == wrapped {
        return Ok(None);
    }
    if known.key != wrapped.key || known.revision.checked_add(1) != Some(wrapped.revision) {
        let message = format!("the data key of {name} was rotated concurrently; try again");
        return Err(Response::refused(RejectionKind::Conflict, message));
    }

    Ok(Some(std::mem::replace(known, wrapped.clone()).master))
}
