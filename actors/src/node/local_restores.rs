//! Restores that only this process knows: those of a daemon without a majority, and that of a command with `--store`.
//!
//! Each is recorded in a control state in memory, so it is planned, carried out and shown by the same code as any other. It
//! only reads the store. It keeps nothing from expiring there, and it ends with the process.

use std::sync::Arc;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::restores;
use headwater_cluster::{NodeId, RestoreState, State};
use headwater_daemon_context::context::NodeContext;
use headwater_follow::daemon::{FollowActor, Sources};
use headwater_host::Lane;
use headwater_model::{DeploymentName, eviction, limits};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restore_jobs::runner::RestoreActor;
use parking_lot::{Mutex, MutexGuard};

use crate::tree::{ActorRef, ActorSlot, Child, Subject};

/// The number of a local restore is that of its node, followed by nine random digits. A cluster counts its own restores from 1.
const NUMBERS_PER_NODE: u64 = 1_000_000_000;

/// The only node that can know the restore; `None` for a restore of the cluster.
pub fn node_of(restore: u64) -> Option<NodeId> {
    (restore >= NUMBERS_PER_NODE).then_some(NodeId(restore / NUMBERS_PER_NODE))
}

/// The local restores of this process.
pub struct LocalRestores {
    ctx: NodeContext,
    tree: Arc<ActorSlot>,
    /// The oldest first.
    all: Mutex<Vec<LocalRestore>>,
}

struct LocalRestore {
    id: u64,
    token: Option<u64>,
    set: Arc<ReplicaSetContext>,
    _actor: Option<Child>,
}

impl LocalRestore {
    fn is_running(&self) -> bool {
        let state = self.set.ctx.control.state();
        state
            .restores
            .get(&self.id)
            .is_some_and(|restore| restore.state == RestoreState::Running)
    }

    fn has_token(&self, name: &DeploymentName, token: Option<u64>) -> bool {
        token.is_some() && self.token == token && self.set.id.deployment() == name
    }
}

impl LocalRestores {
    /// Begins without restores. Their actors will run below `tree`.
    pub fn new(ctx: NodeContext, tree: Arc<ActorSlot>) -> LocalRestores {
        LocalRestores {
            ctx,
            tree,
            all: Mutex::default(),
        }
    }

    /// A context for one new restore, with a copy of this node's control state.
    pub async fn fork(&self) -> Result<NodeContext, RequestError> {
        let ctx = &self.ctx;
        let last_restore = ctx.node.0 * NUMBERS_PER_NODE + ctx.host.entropy.number() % (NUMBERS_PER_NODE - 1);
        let forked = ctx.control.fork(&ctx.host, |state| {
            state.restores.clear();
            state.last_restore = last_restore;
        });
        let control = forked.await.map_err(RequestError::internal)?;
        Ok(NodeContext { control, ..ctx.clone() }.into_private())
    }

    /// Keeps a restore that was created in the control state of `set`, and carries it out. Returns its number, or that of a
    /// request with the same token that was faster.
    pub fn adopt(
        &self,
        id: u64,
        token: Option<u64>,
        set: Arc<ReplicaSetContext>,
        sources: Arc<dyn Sources>,
    ) -> Result<u64, RequestError> {
        let mut all = self.current();
        let name = set.id.deployment();
        if let Some(first) = all.iter().find(|local| local.has_token(name, token)) {
            return Ok(first.id);
        }

        let known = Vec::from_iter(all.iter().map(|local| (local.set.id.deployment(), local.is_running())));
        if let Some(displaced) = choose_eviction(name, &known)? {
            all.remove(displaced);
        }

        let lane = Lane::Data(all.len());
        let subject = Subject::Set(set.id.clone());
        let host = &self.ctx.host;
        let _actor = match set.ctx.control.state().restores.get(&id) {
            // A streamed restore needs no actor, since the user's command fetches it.
            Some(restore) if restores::is_streamed(restore) => None,
            Some(restore) if restore.following.is_some() => {
                let args = (set.clone(), id, sources);
                Some(
                    self.tree
                        .supervise::<FollowActor>(lane, subject, &ActorRef::new(host), args),
                )
            }
            _ => Some(
                self.tree
                    .supervise::<RestoreActor>(lane, subject, &ActorRef::new(host), set.clone()),
            ),
        };
        all.push(LocalRestore { id, token, set, _actor });
        Ok(id)
    }

    /// The number of each restore with the control state that has it, the newest first.
    pub fn states(&self) -> Vec<(u64, Arc<State>)> {
        let all = self.current();
        all.iter()
            .rev()
            .map(|local| (local.id, local.set.ctx.control.state()))
            .collect()
    }

    /// The context whose control state has the restore.
    pub fn by_id(&self, id: u64) -> Option<NodeContext> {
        self.current()
            .iter()
            .find(|local| local.id == id)
            .map(|local| local.set.ctx.clone())
    }

    /// The same for the restore that was ordered with a token.
    pub fn by_token(&self, name: &DeploymentName, token: Option<u64>) -> Option<NodeContext> {
        self.current()
            .iter()
            .find(|local| local.has_token(name, token))
            .map(|local| local.set.ctx.clone())
    }

    /// The restores, without those of a deployment that was removed: another one may have got its name.
    fn current(&self) -> MutexGuard<'_, Vec<LocalRestore>> {
        let mut all = self.all.lock();
        all.retain(|local| {
            let name = local.set.id.deployment();
            created_ms(&local.set.ctx, name) == created_ms(&self.ctx, name)
        });
        all
    }
}

fn created_ms(ctx: &NodeContext, name: &DeploymentName) -> Option<i64> {
    let state = ctx.control.state();
    state.deployments.get(name).map(|deployment| deployment.created_ms)
}

/// The index of the ended restore that must make room for a new one; `None` if there is room. Fails if too many are running.
///
/// `known` has the deployment of each restore, and whether it is running.
fn choose_eviction(name: &DeploymentName, known: &[(&DeploymentName, bool)]) -> Result<Option<usize>, RequestError> {
    let busy = || {
        let message = "this daemon runs too many restores by itself; wait for one of them, or cancel one";
        RequestError::new(RequestErrorKind::Conflict, message)
    };

    if known.iter().filter(|restore| **restore == (name, true)).count() >= limits::RESTORES_RUNNING_PER_DEPLOYMENT {
        return Err(busy());
    }
    if known.len() < limits::RESTORES_RUNNING_MAX {
        return Ok(None);
    }

    let ended = known.iter().enumerate().filter(|(_, (_, runs))| !runs);
    eviction::victim(ended.map(|(index, (deployment, _))| (deployment, index)))
        .map(Some)
        .ok_or_else(busy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deployment_has_a_share_and_no_running_restore_is_displaced() {
        let [busy, other] = ["busy", "other"].map(|name| DeploymentName::new(name).unwrap());
        let mut known = vec![(&busy, true); limits::RESTORES_RUNNING_PER_DEPLOYMENT];
        assert!(choose_eviction(&busy, &known).is_err());
        assert_eq!(choose_eviction(&other, &known).unwrap(), None);
        known.resize(limits::RESTORES_RUNNING_MAX, (&other, true));
        assert!(choose_eviction(&other, &known).is_err());
        known[3].1 = false;
        assert_eq!(choose_eviction(&other, &known).unwrap(), Some(3));
    }
}
