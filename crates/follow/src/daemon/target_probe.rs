//! Probes whether this daemon reaches the servers that a running restore or follower writes to.

use headwater_cluster::followers::MarkId;
use headwater_cluster::{Restore, RestoreState};
use headwater_daemon_context::reach::{self, Finding, PROBE_TIMEOUT};
use headwater_host::Host;
use headwater_model::{DeploymentName, redact};
use headwater_protocol::admin::Destination;
use headwater_restore::load::Target;
use headwater_restore_jobs::stored_request;
use tokio::time::timeout;

use crate::{FollowError, Standby};

/// The probe of one restore.
#[derive(Clone)]
pub struct TargetProbe {
    deployment: DeploymentName,
    uris: Vec<String>,
    /// The mark that a follower has left there.
    mark: Option<MarkId>,
}

impl TargetProbe {
    /// `None` if the restore has no target that another daemon could find.
    ///
    /// A loopback address names another server on each machine. Only the mark of a follower proves that it is the same one.
    pub fn of(id: u64, restore: &Restore) -> Option<TargetProbe> {
        if restore.state != RestoreState::Running {
            return None;
        }
        let uris = match stored_request(id, restore).ok()?.request.to {
            Destination::Uri(uri) => vec![uri],
            Destination::Cluster(members) => members.into_values().collect(),
            Destination::Archive | Destination::Dbpath(_) => return None,
        };

        let mark = restore.following.as_ref().and_then(|following| following.mark);
        let is_local = |uri: &String| redact::hosts(uri).split(',').any(headwater_model::address::is_local);
        (mark.is_some() || !uris.iter().any(is_local)).then(|| TargetProbe {
            deployment: restore.replica_set.deployment().clone(),
            uris,
            mark,
        })
    }

    /// Runs the probe.
    pub async fn run(&self, host: &Host) -> Finding {
        let servers = self.uris.iter().map(|uri| self.reach(host, uri));
        match timeout(PROBE_TIMEOUT, futures::future::try_join_all(servers)).await {
            Ok(Ok(_)) => Finding::Proved,
            Ok(Err(error)) => Finding::Failed(error.to_string()),
            Err(_) => reach::no_answer(),
        }
    }

    async fn reach(&self, host: &Host, uri: &str) -> Result<(), FollowError> {
        let Some(own) = self.mark else {
            let target = Target::connect_to_inspect(&self.deployment, uri).await?;
            target.on(host).server().await?;
            return Ok(());
        };

        let standby = Standby::inspect(host, &self.deployment, uri).await?;
        match standby.mark().await? {
            Some(found) if found.restore == own.restore && found.created_ms == own.created_ms => Ok(()),
            _ => Err(FollowError::NoMark),
        }
    }
}
