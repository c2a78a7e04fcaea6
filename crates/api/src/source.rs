//! Changes the connection string of a deployment: for a new password, other hosts or options, or a renamed replica set.
//!
//! Only agents can reach the sources, so one of them tries the string before it is stored. The leader sends the trial
//! with the agent's orders, and keeps it in memory. If the leader changes meanwhile, the caller asks the next one.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use headwater_backup::replica_set::progress::BackupPosition;
use headwater_cluster::alerts::GivenSource;
use headwater_cluster::{Command, ControlError, Deployment};
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::submit::submit;
use headwater_model::{DeploymentName, Feature, Optime, ReplicaSetId};
use headwater_peers::rpc::PeerRequest;
use headwater_protocol::admin::{ChangeSource, SourceChanged};
use headwater_protocol::agent::{SourceTrial, SourceTried, StreamProblem};
use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::deployments::Deployments;
use crate::router::SHORT;
use crate::source_guard;

/// How long to wait for the leader, including an election.
const LEADER_WITHIN: Duration = Duration::from_secs(35);
/// How long to wait until every daemon is known to be upgraded, since the former release does not know the command.
const AGREED_WITHIN: Duration = Duration::from_secs(5);

impl Deployments {
    /// Changes the connection string of a deployment. Either the backup goes on where it was, or nothing is changed,
    /// unless the request says that it is a new source.
    pub async fn change_source(
        &self,
        name: &DeploymentName,
        change: ChangeSource,
    ) -> Result<SourceChanged, RequestError> {
        let uri = self.checked_uri(&change.uri)?;
        let control = &self.ctx.control;

        // After an upgrade it takes the daemons a moment to agree that all of them know the command.
        let mut states = control.watch();
        let _ = tokio::time::timeout(AGREED_WITHIN, states.wait_for(|state| state.has(Feature::SourceChange))).await;
        let state = control.state();
        let known = state
            .deployments
            .get(name)
            .ok_or_else(|| not_found("deployment", name))?;
        if !state.has(Feature::SourceChange) {
            return Err(RequestError::new(
                RequestErrorKind::Conflict,
                ControlError::TooNew(Feature::SourceChange).to_string(),
            ));
        }

        let (order, sets) = self.prepare_trial(name, known, &uri).await?;
        let stored = if known.sharding.is_none() { sets.last() } else { None };
        let tried = self.run_trial(order).await?;
        let hosts = source_guard::hosts_of(&uri);

        // Read again after the trial: if the trial could not reach the source while the backup still streams, the new
        // string is wrong.
        let positions = self.positions(&sets).await?;
        let source = SourceChange {
            name,
            known,
            stored,
            has_same_hosts: !hosts.is_empty() && source_guard::hosts_of(&known.uri) == hosts,
            is_streamed: !positions.is_empty() && positions.iter().all(|position| position.is_streamed),
        };
        let decision = source.decide(tried, change.new_source)?;

        // A new initial sync ends the current incarnation of every replica set.
        let ending = state
            .replica_sets
            .iter()
            .filter(|(set, _)| decision.resync && set.deployment() == name);
        let command = Command::SetSource {
            name: name.clone(),
            uri,
            stored_as: decision.stored_as,
            ending: ending.map(|(set, record)| (set.clone(), record.incarnation)).collect(),
        };
        submit(control, command).await?;

        Ok(SourceChanged {
            resync: decision.resync,
            untried: decision.untried,
            deployment: self.deployment(name).await?,
        })
    }

    /// Records the source that a quickstart was started with, for the alert that it is not in use; `None` once it is.
    pub fn set_given_source(&self, given: Option<GivenSource>) {
        *self.ctx.given_source.lock() = given;
    }

    /// Whether an agent has ever reached the source of a deployment.
    pub fn has_backup(&self, name: &DeploymentName) -> bool {
        !self.ctx.sets_of(name).is_empty()
    }

    /// Whether an agent of a deployment finds any server at `uri`, even one that refuses it.
    pub async fn answers_at(&self, name: &DeploymentName, uri: &str) -> bool {
        let state = self.ctx.control.state();
        let Some(known) = state.deployments.get(name) else {
            return false;
        };
        let Ok((order, _)) = self.prepare_trial(name, known, uri.trim()).await else {
            return false;
        };

        let tried = self.run_trial(order).await.ok().flatten();
        tried.is_some_and(|tried| !matches!(tried.fault, Some(StreamProblem::Unreachable { .. })))
    }

    /// What an agent has found; `None` if none answered.
    pub(crate) async fn run_trial(&self, order: SourceTrial) -> Result<Option<SourceTried>, RequestError> {
        self.router
            .call_leader_with_retry(PeerRequest::TrySource(order), LEADER_WITHIN)
            .await
    }

    /// The order to try whether the backup can continue at `uri`, and the replica sets that it is about.
    pub(crate) async fn prepare_trial(
        &self,
        name: &DeploymentName,
        known: &Deployment,
        uri: &str,
    ) -> Result<(SourceTrial, Vec<ReplicaSetId>), RequestError> {
        let mut sets = self.ctx.sets_of(name);
        let members = known.sharding.as_ref().map(|sharding| &sharding.members);
        let has_left = |set: &ReplicaSetId| {
            members.is_some_and(|members| members.get(set.set()).is_some_and(|member| member.removed))
        };
        sets.retain(|set| !has_left(set));

        let positions = self.positions(&sets).await?;
        let tips = sets.iter().zip(&positions);
        let tips = tips.filter_map(|(set, position)| Some((set.set().to_owned(), position.tip?)));
        let mut members: BTreeMap<String, Optime> = tips.collect();
        // The agent looks for the last stored entries at the source: `after` for a replica set, and `members` for a cluster.
        let stored = if known.sharding.is_none() { sets.last() } else { None };
        let after = stored.and_then(|set| members.remove(set.set()));

        let state = self.ctx.control.state();
        let ids = sets.iter().filter_map(|set| {
            let id = state.replica_sets.get(set)?.source_id.clone()?;
            Some((set.set().to_owned(), id))
        });
        let mut member_ids: BTreeMap<String, String> = ids.collect();
        let source_id = stored.and_then(|set| member_ids.remove(set.set()));

        let order = SourceTrial {
            trial: self.ctx.host.entropy.number(),
            deployment: name.clone(),
            uri: uri.to_owned(),
            after,
            members,
            source_id,
            member_ids,
            filter: known.filter.clone().unwrap_or_default(),
        };
        Ok((order, sets))
    }

    async fn positions(&self, sets: &[ReplicaSetId]) -> Result<Vec<BackupPosition>, RequestError> {
        let ask = |set: &ReplicaSetId| {
            let set = set.clone();
            async move {
                let request = PeerRequest::Standing(set.clone());
                let call = || self.router.call_owner(&set, request.clone(), Bytes::new(), SHORT);
                self.router.across_failover(call).await
            }
        };
        try_join_all(sets.iter().map(ask)).await
    }
}

/// A deployment whose source is about to change.
struct SourceChange<'a> {
    name: &'a DeploymentName,
    known: &'a Deployment,
    /// The replica set whose data are stored; `None` for a sharded cluster, and if no agent has reached the source yet.
    stored: Option<&'a ReplicaSetId>,
    /// Whether the new string names the same hosts, so that only login and options differ.
    has_same_hosts: bool,
    /// Whether the source answers under its present connection string.
    is_streamed: bool,
}

/// The decision about a change.
#[derive(Debug, Default, PartialEq, Eq)]
struct Decision {
    /// If the replica set has a new name: that name, with the one under which its backup is stored.
    stored_as: BTreeMap<String, String>,
    /// Whether a new initial sync begins.
    resync: bool,
    /// Why no agent could try the string, if it is accepted all the same.
    untried: Option<String>,
}

impl SourceChange<'_> {
    fn rejection(&self, reason: &str) -> RequestError {
        let message = format!(
            "{reason}. Nothing was changed: {} keeps its connection string",
            self.name
        );
        RequestError::new(RequestErrorKind::Conflict, message)
    }

    /// Accepts or rejects the change by what an agent has found; `tried` is `None` if no agent answered.
    fn decide(&self, tried: Option<SourceTried>, new_source: bool) -> Result<Decision, RequestError> {
        let accept_untried = |reason: String| {
            if self.has_same_hosts && !new_source {
                // With the same hosts the new string is accepted untried. The agent then finds out whether the backup can
                // go on, as after every lost connection.
                Ok(Decision {
                    stored_as: self.known.stored_as.clone(),
                    untried: Some(reason),
                    ..Decision::default()
                })
            } else {
                Err(self.rejection(&reason))
            }
        };

        let Some(tried) = tried else {
            let reason = "no agent tested the connection string: start one with `headwater agent --key-file AGENT_KEY_FILE`, \
                       or upgrade the running agent";
            return accept_untried(reason.to_owned());
        };

        let is_oplog_lost = match &tried.fault {
            None => false,
            Some(StreamProblem::OplogLost { detail }) if !new_source => {
                return Err(self.rejection(&format!(
                    "the source does not hold the last stored oplog entry, so the backup cannot continue there: \
                     {detail}. If it is intended, `headwater deployment update {} --new-source --uri URI` starts a new \
                     initial sync, and the snapshots stay",
                    self.name
                )));
            }
            Some(StreamProblem::OplogLost { .. }) => true,
            Some(StreamProblem::Unreachable { detail }) if self.has_same_hosts && self.is_streamed => {
                return Err(self.rejection(&format!(
                    "the source is reachable with its current connection string, but not with the new one: {detail}"
                )));
            }
            Some(StreamProblem::Unreachable { detail }) => {
                return accept_untried(format!("the source is not reachable: {detail}"));
            }
            Some(StreamProblem::Refused { detail, cure }) => {
                return Err(self.rejection(&format!(
                    "cannot back up the source: {}; {cure}",
                    detail.trim_end_matches('.')
                )));
            }
        };

        let other_deployment = |what: &str| {
            let message = format!("{what}: add it as a separate deployment, and stop {}", self.name);
            Err(self.rejection(&message))
        };
        match (&self.known.sharding, &tried.cluster) {
            (Some(known), Some(found)) if known.cluster != *found => {
                return other_deployment(&format!("it is the sharded cluster {found}, not {}", known.cluster));
            }
            (Some(_), None) => return other_deployment("it is a replica set, not the sharded cluster"),
            (None, Some(_)) if self.stored.is_some() => {
                return other_deployment("it is a sharded cluster, not the replica set");
            }
            _ => {}
        }

        let mut stored_as = BTreeMap::new();
        if let Some(stored) = self.stored
            && let Some(found_name) = tried.set
            && stored.set() != found_name.as_str()
        {
            stored_as.insert(found_name, stored.set().to_owned());
        }
        Ok(Decision {
            stored_as,
            resync: is_oplog_lost || new_source,
            untried: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use headwater_cluster::{Sharding, State, apply};

    use super::*;

    fn known() -> Deployment {
        let name = DeploymentName::new("shop").unwrap();
        let mut state = State::default();
        let add = Command::AddDeployment {
            name: name.clone(),
            uri: "mongodb://a/?replicaSet=rs0".to_owned(),
            snapshot_interval_s: 3600,
            created_ms: 0,
            key: None,
            directory: None,
            filter: None,
        };
        assert!(!apply(&mut state, &add).is_refused());
        state.deployments[&name].clone()
    }

    fn tried(set: Option<&str>, cluster: Option<&str>, fault: Option<StreamProblem>) -> SourceTried {
        SourceTried {
            trial: 1,
            deployment: DeploymentName::new("shop").unwrap(),
            set: set.map(str::to_owned),
            cluster: cluster.map(str::to_owned),
            fault,
            machines: Vec::new(),
            source_id: None,
        }
    }

    struct Case {
        has_same_hosts: bool,
        is_streamed: bool,
        is_cluster: bool,
        new_source: bool,
    }

    fn decided(case: &Case, tried: Option<SourceTried>) -> Result<Decision, String> {
        let name = DeploymentName::new("shop").unwrap();
        let mut known = known();
        known.sharding = case.is_cluster.then(|| Sharding {
            cluster: "c1".to_owned(),
            members: BTreeMap::new(),
        });
        let stored = "shop/rs0".parse().unwrap();
        let source = SourceChange {
            name: &name,
            known: &known,
            stored: (!case.is_cluster).then_some(&stored),
            has_same_hosts: case.has_same_hosts,
            is_streamed: case.is_streamed,
        };
        source.decide(tried, case.new_source).map_err(|refusal| refusal.message)
    }

    const MOVED: Case = Case {
        has_same_hosts: false,
        is_streamed: false,
        is_cluster: false,
        new_source: false,
    };

    #[test]
    fn a_source_that_holds_the_last_entry_is_taken_and_a_renamed_set_keeps_its_place() {
        assert_eq!(
            decided(&MOVED, Some(tried(Some("rs0"), None, None))),
            Ok(Decision::default())
        );
        let renamed = decided(&MOVED, Some(tried(Some("rs1"), None, None))).unwrap();
        assert_eq!(renamed.stored_as["rs1"], "rs0");
        assert!(!renamed.resync);
    }

    #[test]
    fn another_oplog_is_accepted_only_on_purpose() {
        let lost = || {
            let detail = "truncated".to_owned();
            Some(tried(Some("rs0"), None, Some(StreamProblem::OplogLost { detail })))
        };
        assert!(
            decided(&MOVED, lost())
                .unwrap_err()
                .contains("update shop --new-source")
        );
        let confirmed = Case {
            new_source: true,
            ..MOVED
        };
        assert!(decided(&confirmed, lost()).unwrap().resync);
        assert!(
            decided(&confirmed, Some(tried(Some("rs0"), None, None)))
                .unwrap()
                .resync
        );
        assert!(decided(&confirmed, None).is_err(), "what is there is unknown");
    }

    #[test]
    fn a_new_password_for_the_same_hosts_does_not_need_them_to_answer_but_to_accept_it() {
        let same = Case {
            has_same_hosts: true,
            ..MOVED
        };
        let down = || {
            let detail = "connection refused".to_owned();
            Some(tried(None, None, Some(StreamProblem::Unreachable { detail })))
        };
        assert!(decided(&same, down()).unwrap().untried.is_some());
        assert!(decided(&same, None).unwrap().untried.is_some());
        let streamed = Case {
            is_streamed: true,
            ..same
        };
        let wrong_option = decided(&streamed, down()).unwrap_err();
        assert!(
            wrong_option.contains("with its current connection string"),
            "{wrong_option}"
        );
        assert!(decided(&MOVED, down()).is_err());
        assert!(decided(&MOVED, None).unwrap_err().contains("headwater agent"));
        let wrong = StreamProblem::Refused {
            detail: "the source does not accept the login".to_owned(),
            cure: "check it".to_owned(),
        };
        assert!(decided(&same, Some(tried(None, None, Some(wrong)))).is_err());
    }

    #[test]
    fn a_cluster_stays_the_same_cluster() {
        let cluster = Case {
            is_cluster: true,
            ..MOVED
        };
        assert_eq!(
            decided(&cluster, Some(tried(None, Some("c1"), None))),
            Ok(Decision::default())
        );
        assert!(decided(&cluster, Some(tried(None, Some("c2"), None))).is_err());
        assert!(decided(&cluster, Some(tried(Some("rs0"), None, None))).is_err());
        assert!(decided(&MOVED, Some(tried(None, Some("c1"), None))).is_err());
    }
}
