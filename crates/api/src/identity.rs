//! Decides whether a user's connection string leads to the source of a protected deployment.
//!
//! Names, UUIDs, oplog positions and the id of a cluster all repeat in a clone. So this daemon uses a new session through the
//! string, and the deployment's agent looks for that session at the source. Only where no agent can tell, names and terms decide.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use headwater_backup::replica_set::catch_up::Patience;
use headwater_backup::replica_set::progress::BackupPosition;
use headwater_backup::replica_set::sessions::SessionSearch;
use headwater_cluster::State;
use headwater_cluster::sharding::Role;
use headwater_daemon_context::context::NodeContext;
use headwater_follow::daemon::Likeness;
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_past::Lines;
use headwater_past::live::LiveDatabase;
use headwater_peers::rpc::PeerRequest;
use headwater_protocol::admin::{RestorePlanView, ServerView};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restore::load::{Server, Target};

use crate::present::Presence;
use crate::router::{Router, SHORT};

/// The deployments whose agents a plan asks whether its target is their source. Only those that look like the target count.
const SOURCES_ASKED_MAX: usize = 16;

/// How many sessions are tried. An election, or the refresh of the server's sessions, can hide one from the agent.
const SEARCHES: usize = 3;

/// Compares servers with the sources.
pub(crate) struct SourceIdentity {
    pub(crate) ctx: NodeContext,
    pub(crate) router: Arc<Router>,
    pub(crate) present: Arc<Presence>,
}

/// The replica set of a deployment whose agent would find a session of this server: one with its name, or for a mongos any shard.
fn set_to_ask(state: &State, name: &DeploymentName, server: &Server) -> Option<ReplicaSetId> {
    let deployment = state.deployments.get(name)?;
    let set = match &server.set {
        Some(set) => deployment.stored_as.get(set).unwrap_or(set),
        None => {
            if !server.is_router {
                return None;
            }
            // `false` sorts first, so the config servers are chosen only if there is no shard.
            let members = deployment.sharding.as_ref()?.present();
            members.min_by_key(|(_, member)| member.role == Role::ConfigServers)?.0
        }
    };

    let set = ReplicaSetId::new(name.clone(), set).ok()?;
    state.replica_sets.contains_key(&set).then_some(set)
}

/// Whether a server announces none of the members that were last seen of a replica set.
fn has_other_members(state: &State, set: &ReplicaSetId, server: &Server) -> bool {
    let known = state.replica_sets.get(set).map_or(&[][..], |record| &record.members);
    !server.is_router && !known.is_empty() && !server.members.iter().any(|member| known.contains(member))
}

impl SourceIdentity {
    /// Whether the server belongs to the source of a replica set; `None` if no agent can tell.
    async fn is_source(&self, set: &ReplicaSetId, target: &Target, server: &Server) -> Option<bool> {
        if self.present.member.only_reads() || !server.is_writable {
            return None;
        }

        let mut member = None;
        for _ in 0..SEARCHES {
            let request = PeerRequest::FindSession(set.clone(), target.use_session(member.as_deref()).await?);
            let timeout = Patience::Brief.limit() + SHORT;
            let call = || self.router.call_owner(set, request.clone(), Bytes::new(), timeout);
            let search = self.router.across_failover(call).await;
            let SessionSearch {
                is_known,
                only_secondary,
            } = search.ok()?;
            // `is_known` is `None` if the agent cannot tell.
            if is_known? {
                return Some(true);
            }

            // If the agent sees only one secondary, the next session must be used on that member.
            let is_reachable = |only: &String| {
                server.is_whole_set && server.members.iter().any(|member| member.eq_ignore_ascii_case(only))
            };
            if only_secondary.as_ref().is_some_and(|only| !is_reachable(only)) {
                return None;
            }
            member = only_secondary;
        }
        Some(false)
    }

    /// Compares a server with the sources of all deployments, beginning with `first`.
    pub(crate) async fn compare(&self, target: &Target, server: &Server, first: &DeploymentName) -> Likeness {
        let state = self.ctx.control.state();
        let others = state.deployments.keys().filter(|name| *name != first);
        let candidates: Vec<_> = std::iter::once(first)
            .chain(others)
            .filter_map(|name| set_to_ask(&state, name, server))
            .filter(|set| !has_other_members(&state, set, server))
            .collect();

        let asked = &candidates[..candidates.len().min(SOURCES_ASKED_MAX)];
        let mut answers = join_all(asked.iter().map(|set| self.is_source(set, target, server))).await;
        // The candidates beyond the limit count as undecided.
        answers.resize(candidates.len(), None);

        let with_answer = |wanted: Option<bool>| {
            let sets = candidates
                .iter()
                .zip(&answers)
                .filter(move |(_, answer)| **answer == wanted);
            sets.map(|(set, _)| set.deployment().clone())
        };
        Likeness {
            source_of: with_answer(Some(true)).next(),
            undecided: with_answer(None).collect(),
        }
    }

    /// Adds to the plan of a restore which server answered, and whether it is the source of any deployment. Returns a deployment
    /// of which that is not known.
    pub(crate) async fn describe(&self, target: &Target, plan: &mut RestorePlanView) -> Option<DeploymentName> {
        let Ok(server) = target.server().await else {
            return Some(plan.replica_set.deployment().clone());
        };

        let Likeness { source_of, undecided } = self.compare(target, &server, plan.replica_set.deployment()).await;
        if let (None, Some(name)) = (&source_of, undecided.first()) {
            let unchecked =
                format!("whether the target is the source of {name}: it looks alike, and no agent can tell");
            plan.unchecked.push(unchecked);
        }

        let pinned = server.pinned.as_ref();
        plan.remarks
            .extend(pinned.map(|reason| format!("only the server in the connection string is used: {reason}")));
        plan.server = Some(ServerView {
            source_of,
            ..server.view()
        });
        undecided.into_iter().next()
    }

    /// Rejects a server that takes no writes, and one that is not the source of the deployment, unless the user allows that.
    pub(crate) async fn require_source(
        &self,
        name: &DeploymentName,
        live: &LiveDatabase,
        allows_other: bool,
        out: &Lines,
    ) -> Result<ServerView, RequestError> {
        let server = live.server().await?;
        if !server.is_writable {
            let message = format!(
                "the server at --to-uri ({}) takes no writes; pass the address of the primary, or the members with \
                 ?replicaSet={} and without directConnection",
                server.view(),
                server.set.as_deref().unwrap_or("NAME")
            );
            return Err(RequestError::new(RequestErrorKind::Conflict, message));
        }

        let mut is_source = false;
        if let Some(set) = set_to_ask(&self.ctx.control.state(), name, &server) {
            let proof = self.is_source(&set, live.target(), &server).await;
            is_source = match proof {
                Some(is_source) => is_source,
                None => self.looks_alike(&set, live, &server).await?,
            };
            if is_source && proof.is_none() {
                let remark = format!(
                    "no agent can confirm that {} is the source of {name}; it could also be a copy with the same names",
                    server.address
                );
                out.warn(remark).await?;
            }
        }

        let view = ServerView {
            source_of: is_source.then(|| name.clone()),
            ..server.view()
        };
        if !is_source && !allows_other {
            let message = format!(
                "the server at --to-uri ({view}) is not the source of {name}; pass the address of the source, or \
                 --allow-other-server to rehearse on a copy"
            );
            return Err(RequestError::new(RequestErrorKind::Conflict, message));
        }
        Ok(view)
    }

    /// Whether nothing contradicts that the server is the source. A copy holds its own elections, so its term seldom fits.
    async fn looks_alike(
        &self,
        set: &ReplicaSetId,
        live: &LiveDatabase,
        server: &Server,
    ) -> Result<bool, RequestError> {
        let state = self.ctx.control.state();
        let name = set.deployment();
        if let Some(sharding) = state.deployments.get(name).and_then(|known| known.sharding.as_ref()) {
            let id = live.target().cluster_id().await.ok().flatten();
            return Ok(id.is_none_or(|id| id == sharding.cluster));
        }
        if has_other_members(&state, set, server) {
            return Ok(false);
        }

        let present = self.present.present(name, None, Patience::Long).await;
        if let Some(behind) = present.behind(present.stored) {
            let message = format!("the server cannot be compared with the source: {}", behind.reason);
            return Err(RequestError::new(RequestErrorKind::Unavailable, message));
        }

        let request = PeerRequest::Standing(set.clone());
        let call = || self.router.call_owner(set, request.clone(), Bytes::new(), SHORT);
        let backup: BackupPosition = self.router.across_failover(call).await?;
        // The backup has caught up between the two looks at the server. If that is the source, the backup's last term therefore
        // lies between the committed term of the first look and the newest term of the second.
        let terms_now = live.server().await?.terms;
        match (server.terms, terms_now, backup.tip) {
            (Some((before, _)), Some((_, after)), Some(tip)) => Ok((before..=after).contains(&tip.term)),
            _ => Ok(false),
        }
    }
}
