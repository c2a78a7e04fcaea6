//! Which agent shall stream which deployment, and from where.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;

use headwater_cluster::{Deployment, State, checkpoints};
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_peers::sharding;
use headwater_protocol::agent::{DeploymentOrder, MemberOrder, OrdersReply, OrdersRequest};

/// The orders that follow from a control state. Every agent asks each second, so only those of changed deployments are
/// built again.
#[derive(Default)]
pub(crate) struct Orders {
    state: Arc<State>,
    leased: BTreeMap<DeploymentName, LeasedOrder>,
}

/// The order for an active deployment, and the agent that has its lease.
struct LeasedOrder {
    agent: String,
    order: DeploymentOrder,
    digest: u64,
}

impl Orders {
    /// The orders for an agent. They are left out if the digest in the request shows that the agent has them already.
    pub(crate) fn reply(&mut self, state: Arc<State>, request: &OrdersRequest) -> OrdersReply {
        self.refresh(state);

        // The digest must tell nothing of the passwords outside the scope, and must change with the scope.
        let is_own = |leased: &&LeasedOrder| leased.agent == request.agent && request.covers(&leased.order.deployment);
        let own = || self.leased.values().filter(is_own);
        let digest = Some(digest(Vec::from_iter(own().map(|leased| leased.digest))));
        OrdersReply {
            deployments: if digest == request.known {
                Vec::new()
            } else {
                own().map(|leased| leased.order.clone()).collect()
            },
            trials: Vec::new(),
            digest,
            probes: Vec::new(),
            is_cut_off: false,
        }
    }

    /// Builds the orders of those deployments again that have changed since the last state.
    fn refresh(&mut self, state: Arc<State>) {
        let mut changed = state.changed_since(&self.state);
        changed.extend(state.leases.differing(&self.state.leases).into_iter().cloned());
        for name in changed {
            match build_order(&state, &name) {
                Some(leased) => self.leased.insert(name, leased),
                None => self.leased.remove(&name),
            };
        }
        self.state = state;
    }
}

/// Another release may hash differently, which costs one full reply.
fn digest(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

/// The order for a deployment, if it is active.
pub(crate) fn order_for(state: &State, name: &DeploymentName) -> Option<DeploymentOrder> {
    let deployment = state.deployments.get(name).filter(|deployment| deployment.active)?;
    Some(DeploymentOrder {
        deployment: name.clone(),
        uri: deployment.uri.clone(),
        members: sharding::orders(deployment),
        stored_as: deployment.stored_as.clone(),
        seeds: seeds(state, name, deployment),
    })
}

fn build_order(state: &State, name: &DeploymentName) -> Option<LeasedOrder> {
    let order = order_for(state, name)?;
    Some(LeasedOrder {
        agent: state.leases.get(name)?.agent.clone(),
        digest: digest(&order),
        order,
    })
}

/// Where the servers that a deployment's connection string should lead to were last seen.
pub(crate) fn seeds(state: &State, name: &DeploymentName, deployment: &Deployment) -> Option<MemberOrder> {
    if deployment.sharding.is_some() {
        let config = checkpoints::config_server_set(state, name)?;
        return sharding::orders(deployment)
            .into_iter()
            .find(|member| member.set == config.set());
    }

    let mut sets = state.replica_sets.range(ReplicaSetId::all_of(name));
    let (stored, record) = sets.find(|(_, record)| !record.members.is_empty())?;
    let renamed = deployment.stored_as.iter().find(|(_, former)| *former == stored.set());
    Some(MemberOrder {
        set: renamed.map_or(stored.set(), |(present, _)| present).to_owned(),
        hosts: record.members.clone(),
    })
}

#[cfg(test)]
mod tests {
    use headwater_cluster::apply::apply;
    use headwater_cluster::{Command, Level, NodeId};
    use headwater_model::Incarnation;
    use serde_json::json;

    use super::*;

    #[test]
    fn kept_orders_follow_every_change_of_the_state() {
        let (set, mut state): (ReplicaSetId, _) = ("shop/rs0".parse().unwrap(), State::default());
        state.level = Level::THIRD;
        let (name, mut kept) = (set.deployment().clone(), Orders::default());
        let mut after = |command: Command| {
            assert!(!apply(&mut state, &command).is_refused(), "{command:?}");
            let request = serde_json::from_value(json!({ "agent": "a", "host": "h", "version": "0.3.0" })).unwrap();
            let reply = kept.reply(Arc::new(state.clone()), &request);
            let fresh = Orders::default().reply(Arc::new(state.clone()), &request);
            assert_eq!((&reply.deployments, reply.digest), (&fresh.deployments, fresh.digest));
            reply.deployments
        };
        let grant = |agent: &str, expected| Command::GrantLease {
            deployment: name.clone(),
            agent: agent.to_owned(),
            expected,
        };
        after(Command::AddDeployment {
            name: name.clone(),
            uri: "mongodb://h".into(),
            snapshot_interval_s: 3600,
            created_ms: 0,
            key: None,
            directory: None,
            filter: None,
        });
        assert_eq!(after(grant("a", 0)).len(), 1);
        after(Command::RegisterReplicaSet {
            set: set.clone(),
            node: NodeId(1),
            source_version: "8.0.0".into(),
        });
        let seen = after(Command::RecordMembers {
            set: set.clone(),
            incarnation: Incarnation(1),
            members: vec!["h:1".to_owned()],
        });
        assert_eq!(seen[0].seeds.as_ref().unwrap().hosts, ["h:1"]);
        assert_eq!(after(grant("b", 1)), []);
        assert_eq!(after(grant("a", 2)), seen);
        assert_eq!(after(Command::RemoveDeployment { name: name.clone() }), []);
    }
}
