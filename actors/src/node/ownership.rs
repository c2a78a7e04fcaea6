//! The replica sets that this node owns: opens, supervises and closes them as the control state says.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix::Actor;
use futures::future::join_all;
use headwater_cluster::State;
use headwater_host::ExitReason;
use headwater_model::{DeploymentName, Epoch, ReplicaSetId};
use headwater_protocol::agent::{Refusal, RefusalKind};
use headwater_store::objects::StoreError;

use crate::node::{Node, Running, membership};
use crate::replica_set::ReplicaSetContext;
use crate::runtime::supervisor::{Shutdown, Supervisor};

impl Node {
    fn lock(&self) -> parking_lot::MutexGuard<'_, BTreeMap<ReplicaSetId, Running>> {
        self.running.lock()
    }

    /// The replica set, opened and supervised. Refused if another node owns it.
    pub async fn set(&self, id: &ReplicaSetId) -> Result<Arc<ReplicaSetContext>, Refusal> {
        let state = self.ctx.control.state();
        let Some(record) = state.replica_sets.get(id) else {
            let message = format!("replica set {id} is not known here");
            return Err(Refusal::new(RefusalKind::NotFound, message));
        };
        if !self.owns(record) {
            let message = format!("{id} is owned by node {} now, or it is being taken over", record.node);
            return Err(Refusal::new(RefusalKind::Unavailable, message));
        }
        Ok(self.opened(id, record.epoch).await?)
    }

    async fn opened(&self, id: &ReplicaSetId, epoch: Epoch) -> Result<Arc<ReplicaSetContext>, StoreError> {
        if let Some(found) = self.running_at(id, epoch) {
            return Ok(found);
        }
        let set = ReplicaSetContext::open(self.ctx.clone(), id.clone(), epoch).await?;
        let mut running = self.lock();
        // Another task may have opened it meanwhile. Then one of the two is dropped before it was used.
        if let Some(found) = running.get(id)
            && found.epoch >= epoch
            && found.supervisor.connected()
        {
            return Ok(found.set.clone());
        }
        if let Some(former) = running.remove(id) {
            former.supervisor.do_send(Shutdown);
        }
        let supervised = set.clone();
        let supervisor = match running.len().checked_rem(self.arbiters.len()) {
            Some(turn) => {
                let arbiter = self.arbiters[turn].handle();
                Supervisor::start_in_arbiter(&arbiter, move |_| Supervisor::new(supervised))
            }
            None => Supervisor::new(supervised).start(),
        };
        let entry = Running {
            set: set.clone(),
            epoch,
            supervisor,
        };
        running.insert(id.clone(), entry);
        tracing::info!(set = %id, %epoch, "this node owns the replica set");
        Ok(set)
    }

    fn running_at(&self, id: &ReplicaSetId, epoch: Epoch) -> Option<Arc<ReplicaSetContext>> {
        let running = self.lock();
        let found = running.get(id)?;
        (found.epoch == epoch && found.supervisor.connected()).then(|| found.set.clone())
    }

    /// Follows the control state: closes replica sets that this process no longer owns, and opens those that it owns.
    pub async fn follow(&self) {
        let state = self.ctx.control.state();
        let owned: BTreeMap<&ReplicaSetId, Epoch> = state
            .replica_sets
            .iter()
            .filter(|(_, record)| self.owns(record))
            .map(|(id, record)| (id, record.epoch))
            .collect();
        self.lock().retain(|id, running| {
            let keep = owned.get(id) == Some(&running.epoch);
            if !keep {
                tracing::info!(set = %id, epoch = %running.epoch, "this node no longer owns the replica set");
                running.supervisor.do_send(Shutdown);
            }
            keep
        });
        let missing = owned
            .into_iter()
            .filter(|(id, epoch)| self.running_at(id, *epoch).is_none());
        let opening = missing.map(|(id, epoch)| async move {
            match self.opened(id, epoch).await {
                Ok(_) => {}
                Err(error @ StoreError::Fenced { .. }) => {
                    self.report_conflicting_owner(id, epoch, &error.to_string()).await
                }
                Err(error) => tracing::warn!(set = %id, %error, "the replica set cannot be opened; trying again"),
            }
        });
        join_all(opening).await;
        self.resolve_conflicting_owner(&state).await;
    }

    /// Handles children that were refused as stale although the control state names this process as the owner. Either
    /// the control state is about to change, or two clusters write to one store.
    async fn resolve_conflicting_owner(&self, state: &State) {
        let doubtful: Vec<_> = self
            .lock()
            .iter()
            .filter(|(id, running)| state.replica_sets.contains_key(*id) && running.set.has_unexplained_fencing())
            .map(|(id, running)| (id.clone(), running.epoch))
            .collect();
        for (id, epoch) in doubtful {
            self.report_conflicting_owner(&id, epoch, "a task was refused as stale")
                .await;
        }
    }

    /// Ends the process if the whole cluster agrees that it is the owner, while the store refuses its epoch.
    async fn report_conflicting_owner(&self, id: &ReplicaSetId, epoch: Epoch, why: &str) {
        // The leader answers this, so the state that is read next is current.
        if membership::confirm(self).await.is_err() {
            return;
        }
        let state = self.ctx.control.state();
        let still = state.replica_sets.get(id);
        if still.is_some_and(|record| record.epoch == epoch && self.owns(record)) {
            let text = format!("this node owns {id} at epoch {epoch}, but the store says otherwise: {why}");
            self.ctx.host.exit.exit(ExitReason::Fenced(text));
        }
    }

    /// Lets the supervisors of a deployment read the control state at once.
    pub fn wake_supervisors(&self, name: &DeploymentName) {
        for (_, running) in self.lock().range(ReplicaSetId::all_of(name)) {
            running.set.supervisor_waker.wake();
        }
    }
}
