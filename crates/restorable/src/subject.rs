//! What a restore or a read of the past is about: one replica set, or a sharded cluster.

use std::sync::Arc;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_model::Ts;
use headwater_protocol::admin::At;
use headwater_protocol::error::RequestError;

use super::eras::cluster_time;
use super::members::Members;
use super::plan::plan_at;

/// What a request reads.
pub enum Subject {
    /// One replica set.
    Set(Arc<ReplicaSetContext>),
    /// A sharded cluster as a whole.
    Cluster(Members),
}

impl Subject {
    /// The subject of a stored restore, which belongs to `anchor`.
    pub async fn of_restore(anchor: &Arc<ReplicaSetContext>, is_cluster: bool) -> Result<Subject, RequestError> {
        if is_cluster {
            Members::open(anchor).await.map(Subject::Cluster)
        } else {
            Ok(Subject::Set(anchor.clone()))
        }
    }

    /// The same subject without an owner's open stores, if this node has lost one of its replica sets since it opened them.
    pub async fn reopened_if_moved(&self) -> Result<Option<Subject>, RequestError> {
        if !self.has_moved() {
            return Ok(None);
        }
        let anchor = ReplicaSetContext::open_to_read(self.anchor().ctx.clone(), self.anchor().id.clone()).await?;
        Subject::of_restore(&anchor, self.is_cluster()).await.map(Some)
    }

    /// Whether a member has got another owner or incarnation since it was opened.
    pub fn has_moved(&self) -> bool {
        self.sets().iter().any(|set| set.state().is_err())
    }

    /// The replica set, or the config servers.
    pub fn anchor(&self) -> &Arc<ReplicaSetContext> {
        match self {
            Subject::Set(set) => set,
            Subject::Cluster(members) => &members.config,
        }
    }

    /// Whether it is a sharded cluster as a whole.
    pub fn is_cluster(&self) -> bool {
        matches!(self, Subject::Cluster(_))
    }

    /// The newest instant that can be read.
    pub async fn latest(&self) -> Result<Ts, RequestError> {
        let at = match self {
            Subject::Set(_) => At::Latest,
            Subject::Cluster(members) => cluster_time(members, &At::Latest).await?,
        };
        Ok(plan_at(self.anchor(), &at).await?.until)
    }

    /// All replica sets, each once.
    pub fn sets(&self) -> Vec<&Arc<ReplicaSetContext>> {
        let mut sets = vec![self.anchor()];
        if let Subject::Cluster(members) = self {
            sets.extend(members.sets.values().filter(|shard| shard.id != members.config.id));
        }
        sets
    }
}
