//! The API of a node: everything that the service calls, as plain async functions, usable from any thread. Each subject
//! has a file of its own beside this one.

use std::sync::Arc;

use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_protocol::agent::{Refusal, RefusalKind};

use crate::base::error::not_found;
use crate::node::{Node, sharding};
use crate::replica_set::ReplicaSetContext;

/// The backup engine of a node. Cheap to clone.
#[derive(Clone)]
pub struct Backup {
    pub(crate) node: Arc<Node>,
}

impl Backup {
    pub(crate) fn now_ms(&self) -> i64 {
        self.node.ctx.host.clock.now_ms()
    }

    pub(crate) fn known(&self, name: &DeploymentName) -> Result<(), Refusal> {
        let known = self.node.ctx.control.state().deployments.contains_key(name);
        if known {
            Ok(())
        } else {
            Err(not_found("deployment", name))
        }
    }

    pub(crate) fn sets_of(&self, name: &DeploymentName) -> Vec<ReplicaSetId> {
        let state = self.node.ctx.control.state();
        state.sets_of(name).cloned().collect()
    }

    pub(crate) fn only_set(&self, name: &DeploymentName) -> Result<ReplicaSetId, Refusal> {
        self.known(name)?;
        let mut sets = self.sets_of(name);
        if sets.len() > 1 {
            let message = format!(
                "{name} is a sharded cluster; name one of its members: {}",
                sharding::names(&sets)
            );
            return Err(Refusal::new(RefusalKind::Conflict, message));
        }
        sets.pop().ok_or_else(|| {
            let message = format!("no agent has reached deployment {name} yet: see `headwater status`");
            Refusal::new(RefusalKind::Conflict, message)
        })
    }

    /// A replica set to read from: the opened one if this node owns it, otherwise its stores as they are now.
    pub(crate) async fn to_read(&self, id: &ReplicaSetId) -> Result<Arc<ReplicaSetContext>, Refusal> {
        let ctx = &self.node.ctx;
        match self.node.set(id).await {
            Err(refusal) if refusal.kind == RefusalKind::Unavailable => {
                let opened = ReplicaSetContext::open_to_read(ctx.clone(), id.clone()).await;
                Ok(opened?)
            }
            answer => answer,
        }
    }
}
