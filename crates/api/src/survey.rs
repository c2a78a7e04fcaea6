//! The state of all backups at this moment. The owners of the replica sets report theirs, and the leader reports what agents say.
//!
//! Spans are measured by monotonic time, so a wrong clock makes no figure wrong. After a restart of a daemon, the open
//! alerts show what holds until an agent reports.
//!
//! A *survey* asks once for every replica set; status pages and alerts are both made from one. The status of a replica set is as
//! full as its owner and its store allow:
//!
//! | function | used | has |
//! |---|---|---|
//! | `plain_status` | by the other two | the control state, and the range of the oplog |
//! | `unopened_status` | if the owner or its store does not answer | also the problems that are known without them |
//! | `opened_status` | on the owner | also the agent's report, the head and the actors |
//!
//! A *condition* is a [`Problem`]; in a view, it is one of the `troubles`.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::replica_set::batching;
use headwater_backup::replica_set::health::{self, HealthInputs};
use headwater_backup::replica_set::live_status::{AgentReport, Uncovered};
use headwater_cluster::alerts::{self, AlertInputs, AlertKind, Problem, Progress, ReplicaSetHealth};
use headwater_cluster::sharding::member_of;
use headwater_cluster::{ReplicaSet, State, history};
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::probed_store;
use headwater_model::{BackupState, DeploymentName, Incarnation, ReplicaSetId, server_version};
use headwater_peers::rpc::PeerRequest;
use headwater_peers::sharding;
use headwater_point_in_time::plan::ContiguousRange;
use headwater_protocol::admin::{AgentView, DeploymentStatus, Health, Phase, ReplicaSetStatus, Status, StoreView};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::locks::LocksView;
use headwater_restorable::oplog_range;
use headwater_store::objects::StoreError;
use tokio::time::{Instant, timeout};

use crate::checkpoints;
use crate::kit_watch::Asker;
use crate::status::{StatusViews, restorable};
use crate::unopened::{self, Unopened};

/// How long the owner of a replica set may take to report its state.
const OWNER_TIMEOUT: Duration = Duration::from_secs(2);
/// After so many seconds, the status of a replica set does without its stores. Opening them usually takes less than one.
const OPENING_WAIT_SECONDS: u32 = 5;
/// How long the store may take to show the oplog of a replica set whose owner does not answer.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);

/// The status of one replica set in a survey.
struct SetReport {
    status: ReplicaSetStatus,
    /// Why the owner did not answer. The status then has only what the control state and the store show.
    unanswered: Option<String>,
}

/// The result of a survey.
pub(crate) struct Survey {
    sets: BTreeMap<ReplicaSetId, SetReport>,
    /// Why agents cannot open a stream, for the deployments that the leader can judge. The problems of known replica sets are in `sets`.
    unopened: BTreeMap<DeploymentName, Vec<Problem>>,
    /// The replica sets whose state is not known, each with the reason.
    errors: BTreeMap<ReplicaSetId, RequestError>,
}

impl Survey {
    /// The survey, or an error if any replica set is missing in it.
    pub fn require_complete(mut self) -> Result<Survey, RequestError> {
        match self.errors.pop_last() {
            Some((_, error)) => Err(error),
            None => Ok(self),
        }
    }

    /// The replica sets, as users see them.
    fn into_statuses(self, views: &StatusViews, state: &State) -> Vec<ReplicaSetStatus> {
        self.sets
            .into_values()
            .map(|report| views.with_last_snapshot(state, report.status))
            .collect()
    }

    /// The facts from which alerts are made.
    pub fn alert_inputs(&self, views: &StatusViews) -> AlertInputs {
        let answered = self.sets.iter().filter(|(_, report)| report.unanswered.is_none());
        let reports = self.sets.iter();
        let silent = reports.filter_map(|(set, report)| Some((set.clone(), report.unanswered.clone()?)));
        let failed = self
            .errors
            .iter()
            .map(|(set, error)| (set.clone(), error.message.clone()));

        let now_ms = views.ctx.now_ms();
        let health_of = |status: &ReplicaSetStatus| ReplicaSetHealth {
            tip_s: status.tip.map(|at| at.t),
            applied_s: if status.phase == Phase::Complete {
                status.applied.map(|at| at.t)
            } else {
                None
            },
            progress: progress(status),
            problems: health::problems(&status.troubles, now_ms),
            clocks: status
                .clocks
                .map(|clocks| (clocks.agent_ahead_seconds, clocks.source_ahead_seconds)),
            unknown_options: status.unknown_options.clone(),
            reads_accounts: crate::warnings::reads_accounts(status),
        };

        AlertInputs {
            sets: answered
                .map(|(set, report)| (set.clone(), health_of(&report.status)))
                .collect(),
            unanswered: silent.chain(failed).collect(),
            standstills: None,
            unreached: self.unopened.clone(),
            nodes: views.peers.health(),
            abilities: views.peers.abilities(),
            directories: views.peers.directories(),
            failing: views.peers.failing(),
            stores: probed_store::safeties(&views.ctx),
            leader_now_ms: Some(views.peers.leader_now_ms()),
            given_source: views.ctx.given_source.lock().clone(),
            kit: views.kit.standing(&views.ctx.control.state()),
        }
    }

    /// The state of a deployment: the worst of its own and those of its replica sets.
    pub fn health(&self, state: &State, name: &DeploymentName, now_ms: i64) -> Health {
        let is_current_member = |set: &ReplicaSetId| member_of(state, set).is_none_or(|member| !member.removed);
        let sets: Vec<&ReplicaSetStatus> = self
            .sets
            .range(ReplicaSetId::all_of(name))
            .filter(|(set, _)| is_current_member(set))
            .map(|(_, report)| &report.status)
            .collect();
        let is_complete = !sets.is_empty() && sets.iter().all(|set| set.phase == Phase::Complete);

        let mut problems: Vec<Problem> = Vec::new();
        for set in &sets {
            for mut problem in health::problems(&set.troubles, now_ms) {
                if sets.len() > 1 && problem.state != BackupState::Stopped {
                    problem.reason = format!("{}: {}", set.name.set(), problem.reason);
                }
                problems.push(problem);
            }
        }

        let mut unseen = self.errors.range(ReplicaSetId::all_of(name));
        if let Some((_, error)) = unseen.find(|(set, _)| is_current_member(set)) {
            problems.push(Problem::hindered(now_ms, error.message.clone()));
        }
        if state.deployments.get(name).is_some_and(|deployment| !deployment.active) {
            problems.push(alerts::stopped(state, name));
        } else {
            problems.extend(self.unopened.get(name).into_iter().flatten().cloned());
            problems.extend(alerts::stall(state, name.as_str()));
        }
        health::of(problems, is_complete, now_ms)
    }
}

/// What shows whether a backup advances.
fn progress(status: &ReplicaSetStatus) -> Progress {
    if status.phase == Phase::Complete {
        return match status.tip {
            Some(_) if status.lag_seconds == Some(0) => Progress::Content,
            Some(tip) => Progress::Stored(status.incarnation, tip.into()),
            None => Progress::Unknown,
        };
    }

    let scanned = status.scan.map(|scan| scan.documents + scan.bytes);
    match (status.phase, status.sync_activity) {
        // The daemon works on slices as they arrive, but only the scan brings this phase to its end.
        (Phase::Starting | Phase::Transferring, _) => Progress::Syncing(status.phase, scanned.unwrap_or(0)),
        (phase, Some(activity)) => Progress::Syncing(phase, activity),
        // An owner that has the replica set open knows its size, so this one is older than release 0.6.0.
        (_, None) if status.storage.is_some() => Progress::Content,
        (_, None) => Progress::Unknown,
    }
}

/// Replaces the owner's condition that no agent reports by the reason that the leader knows: agents run, but cannot
/// open a stream.
fn add_agent_problem(status: &mut ReplicaSetStatus, unopened: &[Problem], now_ms: i64) {
    if unopened.is_empty() {
        return;
    }

    let mut problems = health::problems(&status.troubles, now_ms);
    problems.retain(|problem| problem.state != BackupState::NoAgent);
    problems.extend(unopened.iter().cloned());
    status.problem = unopened.first().map(|problem| problem.reason.clone());
    set_problems(status, problems, now_ms);
}

fn set_problems(status: &mut ReplicaSetStatus, problems: Vec<Problem>, now_ms: i64) {
    let health = health::of(problems, status.phase == Phase::Complete, now_ms);
    status.state = Some(health.state);
    status.troubles = health.troubles;
}

/// The stored oplog. `None` if its end is damaged: it can still be read, but nobody knows its tip.
async fn range_to_tip(
    set: &ReplicaSetContext,
    state: &State,
    incarnation: Incarnation,
) -> Result<Option<ContiguousRange>, RequestError> {
    match set.stores(incarnation).await {
        Err(StoreError::Damaged { .. }) => Ok(None),
        _ => oplog_range(set, state, incarnation).await,
    }
}

impl StatusViews {
    /// Collects the state of all deployments, or of one.
    pub(crate) async fn survey(&self, state: &State, only: Option<&DeploymentName>) -> Survey {
        let now_ms = self.ctx.now_ms();
        let unopened = match self.router.try_call_leader(PeerRequest::Unopened).await {
            Ok(views) => unopened::problems(views, now_ms),
            Err(_) => self.agents.unopened(),
        };
        let unopened = Unopened::sort(state, unopened);

        let wanted = state.replica_sets.keys();
        let wanted = wanted.filter(|set| only.is_none_or(|name| set.deployment() == name));
        let requests = wanted.map(|set| async move { (set.clone(), self.replica_set_status(state, set).await) });
        let mut sets = BTreeMap::new();
        let mut errors = BTreeMap::new();
        for (set, answer) in join_all(requests).await {
            let mut report = match answer {
                Ok(found) => found,
                // The replica set was removed meanwhile.
                Err(error) if error.kind == RequestErrorKind::NotFound => continue,
                Err(error) => {
                    errors.insert(set, error);
                    continue;
                }
            };
            if let Some(reported) = unopened.of_sets.get(&set) {
                add_agent_problem(&mut report.status, reported, now_ms);
            }
            if let Some(lost_key) = alerts::lost_master_key(state, set.deployment()) {
                let mut problems = health::problems(&report.status.troubles, now_ms);
                problems.push(lost_key);
                set_problems(&mut report.status, problems, now_ms);
            }
            sets.insert(set, report);
        }

        Survey {
            sets,
            unopened: unopened.of_deployments,
            errors,
        }
    }

    /// A complete survey for a user, who may just have exported a recovery kit.
    pub(crate) async fn survey_for_user(&self, state: &State) -> Result<Survey, RequestError> {
        let kit = self.kit.refresh(&self.ctx, state, Asker::User);
        let (survey, ()) = futures::join!(self.survey(state, None), kit);
        survey.require_complete()
    }

    /// The replica sets of one deployment, and its state.
    pub(crate) async fn health_of(
        &self,
        name: &DeploymentName,
    ) -> Result<(Vec<ReplicaSetStatus>, Health), RequestError> {
        let state = self.ctx.control.state();
        let survey = self.survey(&state, Some(name)).await.require_complete()?;
        let health = survey.health(&state, name, self.ctx.now_ms());
        Ok((survey.into_statuses(self, &state), health))
    }

    /// The status of the whole cluster.
    pub async fn status(&self) -> Result<Status, RequestError> {
        let control = &self.ctx.control;
        let state = control.state();
        let survey = self.survey_for_user(&state).await?;

        let deployments = state.deployments.keys().map(|name| {
            let health = survey.health(&state, name, self.ctx.now_ms());
            DeploymentStatus {
                name: name.clone(),
                state: health.state,
                troubles: health.troubles,
                filter: state.filter_of(name).cloned().unwrap_or_default(),
                warnings: Vec::new(),
                followers: headwater_follow::daemon::view::of_deployment(&state, name, self.ctx.now_ms()),
            }
        });
        let mut deployments: Vec<_> = deployments.collect();

        let open_alerts: Vec<_> = self.all_alerts(&state, &survey);
        let open_alerts: Vec<_> = open_alerts.into_iter().filter(|alert| alert.ended.is_none()).collect();
        let mut messages: Vec<String> = open_alerts.iter().map(|alert| alert.text.clone()).collect();
        messages.extend(checkpoints::problems(&state));
        if control.leader().is_none() || self.peers.lack_majority() {
            messages.push(headwater_cluster::ControlError::NoLeader.to_string());
        }

        let locks = state.locks.iter().map(|locks| LocksView {
            store: locks.store.clone(),
            mode: locks.mode.clone(),
            days: locks.days,
            until: locks.until_ms().map(headwater_cluster::times::rfc3339),
        });

        let replica_sets = survey.into_statuses(self, &state);
        // Both lists come from maps, and so are sorted by deployment.
        for sets in replica_sets.chunk_by(|a, b| a.name.deployment() == b.name.deployment()) {
            let name = sets[0].name.deployment();
            if let Ok(index) = deployments.binary_search_by(|deployment| deployment.name.cmp(name)) {
                deployments[index].warnings = crate::warnings::of_deployment(&state, name, sets, self.ctx.now_ms());
            }
        }

        Ok(Status {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            deployments,
            replica_sets,
            alerts: messages,
            open_alerts,
            locks: locks.collect(),
            copies: crate::copies::views(&state, self.peers.leader_now_ms()),
            store: Some(self.store_view(&state)),
        })
    }

    fn store_view(&self, state: &State) -> StoreView {
        let (uri, oplog_uri) = self.ctx.tuning.store_uris.clone();
        let own = history::problems(state).filter(|problem| problem.subject == history::FIRST_STORE);
        let problems = self.store.problems().into_iter().chain(own);
        let former_keys = std::collections::BTreeSet::from_iter(state.pending_rotations.values().flatten());
        StoreView {
            former_master_keys: former_keys.into_iter().cloned().collect(),
            uri,
            oplog_uri,
            problems: problems.map(|problem| problem.reason).collect(),
            warning: self.ctx.store_health.rejection(),
            kit: self.kit.view(state),
        }
    }

    /// The status that the owner reports or, if it does not answer, what this node can see.
    async fn replica_set_status(&self, state: &State, id: &ReplicaSetId) -> Result<SetReport, RequestError> {
        let answer = if self.router.is_local(id) {
            self.local_status(id).await
        } else {
            self.router
                .call_owner(id, PeerRequest::Status(id.clone()), Bytes::new(), OWNER_TIMEOUT)
                .await
        };

        match answer {
            Err(error) if error.kind == RequestErrorKind::Unavailable => {
                let record = state.replica_sets.get(id).ok_or_else(|| not_found("replica set", id))?;
                let read = async { range_to_tip(&*self.ownership.to_read(id).await?, state, record.incarnation).await };
                let oplog_range = match timeout(STORE_TIMEOUT, read).await {
                    Ok(Ok(range)) => range,
                    // Neither a missing master key nor a store that does not answer may hide the state of all others.
                    Ok(Err(other)) if other.kind != RequestErrorKind::Unavailable => return Err(other),
                    _ => None,
                };

                let mut problems = alerts::open_problems(state, &id.to_string());
                problems.push(Problem::hindered(self.ctx.now_ms(), error.message.clone()));
                let mut status = self.unopened_status(state, id, record, oplog_range, problems);
                status.problem.get_or_insert(error.message.clone());
                Ok(SetReport {
                    status,
                    unanswered: Some(error.message),
                })
            }
            answer => Ok(SetReport {
                status: answer?,
                unanswered: None,
            }),
        }
    }

    /// The status of a replica set that is not open here, with these conditions and those that always hold.
    fn unopened_status(
        &self,
        state: &State,
        id: &ReplicaSetId,
        record: &ReplicaSet,
        oplog_range: Option<ContiguousRange>,
        mut problems: Vec<Problem>,
    ) -> ReplicaSetStatus {
        problems.extend(self.permanent_problems(state, id));
        let health = health::of(problems, record.phase == Phase::Complete, self.ctx.now_ms());
        ReplicaSetStatus {
            state: Some(health.state),
            troubles: health.troubles,
            ..self.plain_status(state, id, record, oplog_range)
        }
    }

    /// The conditions that hold even if no task works on the backup: stopped, stalled, damage, and a disagreement with a store.
    fn permanent_problems(&self, state: &State, id: &ReplicaSetId) -> Vec<Problem> {
        let has_left = member_of(state, id).is_some_and(|member| member.removed);
        let is_stopped = state
            .deployments
            .get(id.deployment())
            .is_none_or(|deployment| !deployment.active);
        let stopped = if has_left {
            let reason = "the shard left its cluster; its snapshots stay".to_owned();
            Some(Problem::new(BackupState::Stopped, None, reason))
        } else if is_stopped {
            Some(alerts::stopped(state, id.deployment()))
        } else {
            None
        };

        let disagreements = history::problems(state);
        stopped
            .into_iter()
            .chain(alerts::stall(state, &id.to_string()))
            .chain(alerts::damage(state, id))
            .chain(disagreements)
            .collect()
    }

    /// The status according to the control state and the stores.
    fn plain_status(
        &self,
        state: &State,
        id: &ReplicaSetId,
        record: &ReplicaSet,
        oplog_range: Option<ContiguousRange>,
    ) -> ReplicaSetStatus {
        let ranges = restorable(state, id, record, record.incarnation, oplog_range);
        let role = sharding::role(state, id, &AgentReport::default());
        let support = server_version::support(&record.source_version, role.is_some());

        ReplicaSetStatus {
            name: id.clone(),
            role,
            server_version: support.map(|_| record.source_version.clone()),
            version_support: support.map(|support| support.text().to_owned()),
            node: Some(record.node.0),
            incarnation: record.incarnation,
            phase: record.phase,
            tip: oplog_range.map(|range| range.tip.ts.into()),
            applied: None,
            lag_seconds: None,
            restorable: ranges.last().copied(),
            last_snapshot: None,
            scan: None,
            sync_activity: None,
            problem: record.problem.clone(),
            state: None,
            troubles: Vec::new(),
            agent: None,
            clocks: None,
            source_time_ms: None,
            last_write: None,
            unknown_options: Vec::new(),
            unmatched_patterns: None,
            unreadable: None,
            store_warning: None,
            removed: member_of(state, id).is_some_and(|member| member.removed),
            storage: None,
            integrity: crate::checks::integrity_status(state, id, self.ctx.now_ms()),
        }
    }

    /// Completes a status for users. Alerts do without the last snapshot, because its view needs a costly retention plan.
    pub(crate) fn with_last_snapshot(&self, state: &State, mut status: ReplicaSetStatus) -> ReplicaSetStatus {
        let id = &status.name;
        status.last_snapshot = status.last_snapshot.or_else(|| {
            let mut views = self.snapshot_views_in(state, id.deployment()).into_iter();
            views.rfind(|view| view.complete && (view.replica_set == *id || view.members.contains(id)))
        });
        status
    }

    /// The status of a replica set that this node owns. It may have to open the stores first, so it is answered without them
    /// once they are known to be in trouble.
    pub(crate) async fn local_status(&self, id: &ReplicaSetId) -> Result<ReplicaSetStatus, RequestError> {
        // `None` unless this node is the owner, and knows of a problem with the store.
        let without_store = || {
            let state = self.ctx.control.state();
            let problems = self.store.problems();
            let record = state
                .replica_sets
                .get(id)
                .filter(|record| self.ownership.owns(record))?;
            if problems.is_empty() {
                return None;
            }
            Some(self.unopened_status(&state, id, record, None, problems))
        };

        let mut opened = std::pin::pin!(self.opened_status(id));
        for _ in 0..OPENING_WAIT_SECONDS {
            match timeout(Duration::from_secs(1), &mut opened).await {
                Ok(Ok(status)) => return Ok(status),
                Ok(Err(error)) => return without_store().or_else(|| self.failed_status(id, &error)).ok_or(error),
                Err(_) => {}
            }
            if let Some(status) = without_store() {
                return Ok(status);
            }
        }

        let message = format!("{id} is still being opened, since its store is large or slow");
        Err(RequestError::new(RequestErrorKind::Unavailable, message))
    }

    /// The status of a replica set that this node owns and fails to open, as without its master key.
    fn failed_status(&self, id: &ReplicaSetId, error: &RequestError) -> Option<ReplicaSetStatus> {
        let state = self.ctx.control.state();
        let record = state.replica_sets.get(id)?;
        let failing_for = self.ownership.unopened_for(id, record.epoch)?;

        let since_ms = self.ctx.now_ms() - failing_for.as_millis() as i64;
        let reason = format!("node {} cannot open the backup: {}", self.ctx.node, error.message);
        let problems = vec![Problem::hindered(since_ms, reason.clone())];
        let mut status = self.unopened_status(&state, id, record, None, problems);
        status.problem.get_or_insert(reason);
        Some(status)
    }

    /// The problems of the store. If it has none, a missing oplog after the initial sync is one.
    fn store_problems_of(&self, id: &ReplicaSetId, phase: Phase, has_oplog: bool) -> Vec<Problem> {
        let mut problems = self.store.problems();
        if problems.is_empty() && phase == Phase::Complete && !has_oplog {
            let name = id.deployment();
            let reason = format!(
                "the oplog in the store is missing or damaged, so nothing new is stored: `headwater verify data \
                 {name}` shows what is left, and `headwater deployment resync {name}` starts a new initial sync"
            );
            problems.push(Problem::general(BackupState::Damaged, None, reason));
        }
        problems
    }

    /// The full status of a replica set that this node owns. Waits until its stores are open.
    async fn opened_status(&self, id: &ReplicaSetId) -> Result<ReplicaSetStatus, RequestError> {
        let owned = self.ownership.owned(id).await?;
        let set = &owned.set;
        let state = self.ctx.control.state();
        let record = set.record_in(&state)?;
        // Read before the tip of the oplog, so that the head is never shown ahead of the tip.
        let applied = set.live_status.applied(record.incarnation);
        let oplog_range = range_to_tip(set, &state, record.incarnation).await?;

        let report = set.live_status.last_report();
        let known = self
            .agents
            .known()
            .find(&report.agent, id.deployment())
            .map(|known| (known.request.host.clone(), known.request.version.clone()));
        let (host, version) = known.unwrap_or_default();

        // The open alerts stand in until an agent has reported, and while a gap to the source's majority may be an old one.
        let is_report_conclusive = report.received.is_some() && report.gap_since.is_none();
        let of_store = self.store_problems_of(id, record.phase, oplog_range.is_some());
        let inputs = HealthInputs {
            now: Instant::now(),
            now_ms: self.ctx.now_ms(),
            owned: set.opened,
            restarted: set.live_status.restarted(),
            is_complete: record.phase == Phase::Complete,
            tip: oplog_range.map(|range| range.tip),
            report: &report,
            host: &host,
            of_store,
            trouble: owned.problem(),
            open: if is_report_conclusive {
                Vec::new()
            } else {
                alerts::open_problems(&state, &id.to_string())
            },
            behind_s: batching::behind_s(&self.ctx.tuning),
        };

        let mut problems = self.permanent_problems(&state, id);
        if !problems.iter().any(|problem| problem.state == BackupState::Stopped) {
            problems.extend(inputs.problems());
            if let Some((since, Uncovered::Missing(text) | Uncovered::Everything(text))) = set.live_status.uncovered() {
                problems.push(Problem::hindered(
                    inputs.now_ms - since.elapsed().as_millis() as i64,
                    text,
                ));
            }
        }

        let obstacles = problems
            .iter()
            .filter(|problem| matches!(problem.kind, AlertKind::BackupProblem | AlertKind::AgentDown));
        let worst_obstacle = obstacles
            .min_by(|a, b| a.by_severity(b))
            .map(|problem| problem.reason.clone());
        let actor_problem = inputs.trouble.as_ref().map(|(_, text)| text.clone());
        let health = health::of(problems, inputs.is_complete, inputs.now_ms);

        let oplog = match oplog_range {
            Some(_) => set.stores(record.incarnation).await.ok().and_then(|stores| {
                let (start, tip) = stores.oplog.range()?;
                let (_, bytes) = stores.oplog.slices_between(start, tip);
                Some((start, tip, bytes))
            }),
            None => None,
        };

        Ok(ReplicaSetStatus {
            role: sharding::role(&state, id, &report),
            applied: applied.map(|a| a.ts.into()),
            lag_seconds: inputs.lag_s(),
            scan: report.scan,
            sync_activity: (record.phase != Phase::Complete).then(|| set.sync_activity(record.incarnation)),
            problem: record.problem.clone().or(worst_obstacle).or(actor_problem),
            state: Some(health.state),
            troubles: health.troubles,
            agent: (!report.agent.is_empty()).then(|| AgentView {
                id: report.agent.clone(),
                host: host.clone(),
                version,
                seen_seconds_ago: report.received.map_or(0, |heard| heard.elapsed().as_secs()),
            }),
            clocks: report.clocks,
            source_time_ms: set.live_status.source_time_ms(),
            last_write: set.live_status.last_write(record.incarnation).map(Into::into),
            unknown_options: set.live_status.unknown_options(),
            unreadable: report.unreadable.as_ref().map(|names| {
                let left_out = names.iter().filter(|name| name.is_optional());
                left_out.map(ToString::to_string).collect()
            }),
            store_warning: self.ctx.store_health.rejection(),
            removed: member_of(&state, id).is_some_and(|member| member.removed),
            unmatched_patterns: state.filter_of(id.deployment()).zip(set.live_status.collections()).map(
                |(filter, names)| {
                    filter
                        .unmatched(&names)
                        .map(|pattern| pattern.text().to_owned())
                        .collect()
                },
            ),
            storage: Some(set.storage(&state, oplog, inputs.now_ms)),
            ..self.plain_status(&state, id, record, oplog_range)
        })
    }
}
