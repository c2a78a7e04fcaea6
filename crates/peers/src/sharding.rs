//! Sharded clusters: turns the reports of agents into control state, and that into orders for agents and texts for users.

use std::collections::BTreeMap;

use headwater_backup::replica_set::live_status::AgentReport;
use headwater_cluster::sharding::{self, Member, Role};
use headwater_cluster::{Deployment, Response, Sharding, State, apply};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::submit::submit;
use headwater_model::ReplicaSetId;
use headwater_protocol::agent::{ClusterReport, MemberOrder, OrdersRequest};
use headwater_protocol::error::{RequestError, RequestErrorKind};

fn sharding_of(report: &ClusterReport) -> Sharding {
    let members = report.members.iter().map(|member| {
        let role = member.shard.clone().map_or(Role::ConfigServers, Role::Shard);
        let known = Member {
            role,
            hosts: member.hosts.clone(),
            removed: false,
        };
        (member.set.clone(), known)
    });
    Sharding {
        cluster: report.cluster.clone(),
        members: members.collect(),
    }
}

/// The members of a deployment to stream; empty for a replica set.
pub fn orders(deployment: &Deployment) -> Vec<MemberOrder> {
    let present = deployment.sharding.iter().flat_map(Sharding::present);
    present
        .map(|(set, member)| MemberOrder {
            set: set.clone(),
            hosts: member.hosts.clone(),
        })
        .collect()
}

/// Rejects a stream of a replica set that does not belong to its deployment.
pub fn check_belongs(state: &State, deployment: &Deployment, set: &ReplicaSetId) -> Result<(), RequestError> {
    let conflict = |message: String| Err(RequestError::new(RequestErrorKind::Conflict, message));
    if let Some(sharding) = &deployment.sharding {
        return match sharding.members.get(set.set()) {
            Some(member) if !member.removed => Ok(()),
            _ => conflict(format!(
                "replica set {} is not a member of the sharded cluster that {} protects",
                set.set(),
                set.deployment()
            )),
        };
    }

    let known = state.sets_of(set.deployment()).next();
    match known {
        Some(known) if known != set => conflict(format!(
            "deployment {0} protects replica set {1}, but the source now calls itself {2}; if it was renamed, `headwater \
             deployment update {0} --uri …` lets the backup continue",
            set.deployment(),
            known.set(),
            set.set()
        )),
        _ => Ok(()),
    }
}

/// The role of a replica set in its cluster, for users; `None` if it is in none.
pub fn role(state: &State, set: &ReplicaSetId, report: &AgentReport) -> Option<String> {
    let Some(member) = sharding::member_of(state, set) else {
        let shard = report.shard.as_ref()?;
        return Some(format!(
            "shard {shard} by itself: not consistent with the other shards, add its cluster instead"
        ));
    };

    let role = match &member.role {
        Role::ConfigServers => "config servers".to_owned(),
        Role::Shard(shard) => format!("shard {shard}"),
    };
    Some(if member.removed {
        format!("{role}, no longer in the cluster; its snapshots stay")
    } else {
        role
    })
}

/// The type of a deployment, for users.
pub fn kind(deployment: &Deployment) -> &'static str {
    match deployment.sharding {
        Some(_) => "sharded cluster",
        None => "replica set",
    }
}

/// Why the control state rejects a report. New shards are then not backed up.
pub(super) fn rejection(state: &State, report: &ClusterReport) -> Option<String> {
    // The default interval does not affect a rejection, so 0 stands in for it.
    let command = sharding::plan(state, &report.deployment, &sharding_of(report), 0)?;
    match apply(&mut state.clone(), &command) {
        Response::Refused { message, .. } => Some(message),
        _ => None,
    }
}

/// Publishes the members that an agent found, if they are new and the agent streams the deployment. The leader calls this.
pub async fn record_clusters(ctx: &NodeContext, request: &OrdersRequest) {
    let state = ctx.control.state();
    let reports: BTreeMap<_, _> = request
        .clusters
        .iter()
        .map(|report| (&report.deployment, report))
        .collect();
    for (name, report) in reports {
        let holds_lease = state.leases.get(name).is_some_and(|lease| lease.agent == request.agent);
        let default_s = ctx.tuning.snapshot_interval_s;
        let Some(command) = sharding::plan(&state, name, &sharding_of(report), default_s) else {
            continue;
        };
        // A report that would be rejected is not submitted; the status shows the reason.
        if !holds_lease || rejection(&state, report).is_some() {
            continue;
        }

        match submit(&ctx.control, command).await {
            Ok(_) => {
                tracing::info!(deployment = %name, members = report.members.len(), "a sharded cluster has these members now")
            }
            Err(error) => tracing::warn!(deployment = %name, "{}", error.message),
        }
    }
}
