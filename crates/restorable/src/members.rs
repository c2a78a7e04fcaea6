//! The backups of the members of a sharded cluster, present and former ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{BoxFuture, try_join_all};
use futures::{StreamExt, TryStreamExt};
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_cluster::State;
use headwater_cluster::sharding::Role;
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_protocol::error::{RequestError, RequestErrorKind};

/// The replica sets of a cluster, opened for reading. Only [`super::eras`] says which of them it had at an instant.
pub struct Members {
    /// The config servers.
    pub config: Arc<ReplicaSetContext>,
    /// All that have a backup, by the name of the replica set.
    pub sets: BTreeMap<String, Arc<ReplicaSetContext>>,
}

/// The ids of a cluster's replica sets.
pub struct Names {
    config: ReplicaSetId,
    all: Vec<ReplicaSetId>,
}

impl Names {
    /// The members of a deployment; `None` if it is no sharded cluster.
    pub fn of(state: &State, name: &DeploymentName) -> Option<Names> {
        let members = &state.deployments.get(name)?.sharding.as_ref()?.members;
        let id = |set: &String| ReplicaSetId::new(name.clone(), set).ok();
        let (config, _) = members.iter().find(|(_, member)| member.role == Role::ConfigServers)?;
        Some(Names {
            config: id(config)?,
            all: members.keys().map(id).collect::<Option<_>>()?,
        })
    }

    /// The members that have a backup.
    pub fn stored(&self, state: &State) -> Vec<ReplicaSetId> {
        let stored = self.all.iter().filter(|id| state.replica_sets.contains_key(*id));
        stored.cloned().collect()
    }

    /// The members; `opened` has those that can be read.
    pub fn members(self, opened: Vec<Arc<ReplicaSetContext>>) -> Result<Members, RequestError> {
        let config = opened.iter().find(|set| set.id == self.config).cloned();
        let config = config.ok_or_else(|| refused(format!("there is no backup of {} yet", self.config)))?;
        let sets = opened.into_iter().map(|set| (set.id.set().to_owned(), set));
        Ok(Members {
            config,
            sets: sets.collect(),
        })
    }
}

impl Members {
    /// Opens the members for reading, whichever node owns them.
    pub async fn open(anchor: &ReplicaSetContext) -> Result<Members, RequestError> {
        let ctx = &anchor.ctx;
        let name = anchor.id.deployment();
        let state = ctx.control.state();
        let names = Names::of(&state, name).ok_or_else(|| refused(format!("{name} is not a sharded cluster")))?;

        let opening = names
            .stored(&state)
            .into_iter()
            .map(|id| ReplicaSetContext::open_to_read(ctx.clone(), id));
        names.members(try_join_all(opening).await?)
    }

    /// The results of work on members, in their order. Several run at once, so that their waits for the store overlap.
    pub async fn concurrently<T>(
        &self,
        work: Vec<BoxFuture<'_, Result<T, RequestError>>>,
    ) -> Result<Vec<T>, RequestError> {
        let at_once = self.config.ctx.host.parallelism().members_opened();
        futures::stream::iter(work).buffered(at_once).try_collect().await
    }

    /// The backup behind a row of `config.shards`. The name of a shard may pass from one replica set to another.
    pub fn backup_of(&self, shard: &str, set: &str) -> Result<&Arc<ReplicaSetContext>, RequestError> {
        self.sets.get(set).ok_or_else(|| {
            refused(format!(
                "shard {shard} was in the cluster then, and there is no backup of it; choose a point in time from \
                 `headwater timeline NAME`"
            ))
        })
    }
}

/// The error for a point in time that cannot be restored.
pub fn refused(message: String) -> RequestError {
    RequestError::new(RequestErrorKind::NotRestorable, message)
}
