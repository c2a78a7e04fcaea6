//! Deployments, as users add, change and remove them.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use headwater_cluster::catalog::pieces_of;
use headwater_cluster::trash::Remains;
use headwater_cluster::{Command, Deployment, State, holds};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::eraser::Eraser;
use headwater_daemon_context::submit::{submit, submit_by};
use headwater_model::{DeploymentName, Feature, KeyName, NamespaceFilter, ReplicaSetId, Ts, limits, readable, redact};
use headwater_mongo::lookalikes;
use headwater_peers::rpc::PeerRequest;
use headwater_protocol::admin::{AddDeployment, ChangeSource, DeploymentView};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_store::objects::log_failed_cleanup;

use crate::present::Presence;
use crate::router::{Router, SHORT};
use crate::source_guard;
use crate::status::StatusViews;

/// The shortest interval between snapshots that users can set.
const SNAPSHOT_INTERVAL_MIN_S: u64 = 60;

/// Sets whether the balancer of a sharded cluster is stopped for checkpoints.
pub(crate) async fn set_stop_balancer(
    ctx: &NodeContext,
    name: &DeploymentName,
    stop: bool,
) -> Result<(), RequestError> {
    let name = name.clone();
    submit(&ctx.control, Command::SetStopBalancer { name, stop })
        .await
        .map(drop)
}

/// Adds, changes and removes deployments.
pub struct Deployments {
    pub(crate) ctx: NodeContext,
    pub(crate) router: Arc<Router>,
    pub(crate) present: Arc<Presence>,
    pub(crate) status: Arc<StatusViews>,
}

impl Deployments {
    /// All deployments.
    pub async fn deployments(&self) -> Result<Vec<DeploymentView>, RequestError> {
        let names: Vec<_> = self.ctx.control.state().deployments.keys().cloned().collect();
        let mut views = Vec::new();
        for name in names {
            views.push(self.deployment(&name).await?);
        }
        Ok(views)
    }

    /// One deployment.
    pub async fn deployment(&self, name: &DeploymentName) -> Result<DeploymentView, RequestError> {
        self.status.deployment_view(name).await
    }

    /// Checks a connection string for a source.
    pub(crate) fn checked_uri(&self, uri: &str) -> Result<String, RequestError> {
        let uri = uri.trim();
        if !(uri.starts_with("mongodb://") || uri.starts_with("mongodb+srv://")) {
            return Err(RequestError::invalid(
                "the URI must begin with mongodb:// or mongodb+srv://",
            ));
        }

        headwater_mongo::check(uri)
            .map_err(|error| RequestError::invalid(format!("the connection string cannot be used: {error}")))?;
        if let Some(reason) = lookalikes::by_hosts(&source_guard::hosts_of(uri)) {
            return Err(RequestError::invalid(format!("{reason}; {}", lookalikes::FIX)));
        }
        source_guard::check_uri(uri, &self.ctx.tuning.backing_sets)?;
        Ok(uri.to_owned())
    }

    /// Adds a deployment; an agent begins with it at its next orders. If the deployment exists, it gets the connection
    /// string, as by [`Deployments::change_source`].
    pub async fn add_deployment(&self, request: AddDeployment, by: &KeyName) -> Result<DeploymentView, RequestError> {
        let uri = self.checked_uri(&request.uri)?;
        if let Some(filter) = &request.filter {
            filter.check().map_err(RequestError::invalid)?;
        }

        let state = self.ctx.control.state();
        let existing = state.deployments.get(&request.name);
        // A deployment that was recovered from a store has no secrets, and waits for its connection string.
        if let Some(existing) = existing.filter(|existing| existing.uri != uri && !redact::is_withheld(&existing.uri)) {
            return self.add_again(existing, request).await;
        }

        let interval = request
            .snapshot_interval_seconds
            .or(existing.map(|existing| existing.schedule.timetable.interval_s))
            .unwrap_or(self.ctx.tuning.snapshot_interval_s);
        if interval < SNAPSHOT_INTERVAL_MIN_S {
            let message = format!("the snapshot interval must be at least {SNAPSHOT_INTERVAL_MIN_S} seconds");
            return Err(RequestError::new(RequestErrorKind::Invalid, message));
        }

        let name = request.name.clone();
        let encrypt = request.encrypt.or(existing.map(|existing| existing.key.is_some()));
        let directory = match existing {
            Some(existing) => existing.directory.clone(),
            None => self.free_directory(&state, &name)?,
        };
        let key = self
            .key_for(directory.as_ref().unwrap_or(&name), existing, encrypt)
            .await?;

        let command = Command::AddDeployment {
            name: request.name,
            uri,
            snapshot_interval_s: interval,
            created_ms: self.ctx.now_ms(),
            key,
            directory,
            // Without a filter, daemons of earlier releases can read the command.
            filter: request
                .filter
                .clone()
                .filter(|filter| !filter.is_empty() && existing.is_none()),
        };
        submit(&self.ctx.control, command).await?;
        if request.stop_balancer {
            set_stop_balancer(&self.ctx, &name, true).await?;
        }

        let is_change = |filter: &NamespaceFilter| {
            existing.is_some_and(|existing| existing.filter.clone().unwrap_or_default() != *filter)
        };
        match request.filter.filter(is_change) {
            Some(filter) => self.set_filter(&name, filter, by).await,
            None => self.deployment(&name).await,
        }
    }

    /// Changes the connection string of a deployment that is added again. All other settings in the request must match
    /// the present ones.
    async fn add_again(&self, existing: &Deployment, request: AddDeployment) -> Result<DeploymentView, RequestError> {
        let name = &request.name;
        let conflict = |message: String| Err(RequestError::new(RequestErrorKind::Conflict, message));
        if request.encrypt.is_some_and(|encrypt| encrypt != existing.key.is_some()) {
            let encryption = if existing.key.is_some() {
                "encrypted"
            } else {
                "not encrypted"
            };
            return conflict(format!(
                "{name} already exists, {encryption}; encryption cannot be changed later: remove the deployment first"
            ));
        }

        let interval_s = existing.schedule.timetable.interval_s;
        if request
            .snapshot_interval_seconds
            .is_some_and(|wanted| wanted != interval_s)
        {
            return conflict(format!(
                "{name} already exists with another interval: `headwater schedule set {name} --interval …` changes it"
            ));
        }

        if request
            .filter
            .is_some_and(|wanted| wanted != existing.filter.clone().unwrap_or_default())
        {
            return conflict(format!(
                "{name} already exists with another filter: `headwater deployment update {name} --ns-include …` changes it"
            ));
        }

        let change = ChangeSource {
            uri: request.uri,
            new_source: false,
        };
        let changed = self.change_source(name, change).await?;
        if request.stop_balancer {
            set_stop_balancer(&self.ctx, name, true).await?;
        }
        Ok(changed.deployment)
    }

    /// Another directory in the store for a new deployment, if the one with its name is taken, as by a deployment in the trash.
    fn free_directory(&self, state: &State, name: &DeploymentName) -> Result<Option<DeploymentName>, RequestError> {
        if !state.has(Feature::Trash) || !state.is_directory_taken(name) {
            return Ok(None);
        }

        let suffix = format!(".{:08x}", self.ctx.host.entropy.number() >> 32);
        let directory = format!("{:.*}{suffix}", limits::NAME_MAX_BYTES - suffix.len(), name.as_str());
        DeploymentName::new(&directory)
            .map(Some)
            .map_err(RequestError::internal)
    }

    /// Removes a deployment with every snapshot. Its objects are deleted once it has left the trash.
    pub async fn remove_deployment(&self, name: &DeploymentName, by: &KeyName) -> Result<(), RequestError> {
        let before = self.ctx.control.state();
        if !before.has(Feature::Trash)
            && let Some((number, _)) = holds::active(&before, name).next()
        {
            let message = format!(
                "hold {number} keeps {name}, and there is no trash before every daemon is upgraded: finish the upgrade, or run \
                 `headwater hold release {name} {number}`"
            );
            return Err(RequestError::new(RequestErrorKind::Conflict, message));
        }

        submit_by(&self.ctx, by, Command::RemoveDeployment { name: name.clone() }).await?;

        let state = self.ctx.control.state();
        if !state.has(Feature::Trash) && !state.deployments.contains_key(name) {
            // During an upgrade the control state cannot record this work for the leader.
            self.erase_in_background(&before, name);
        }
        Ok(())
    }

    /// Deletes the objects of a removed deployment. `before` is a control state that still has it.
    fn erase_in_background(&self, before: &State, name: &DeploymentName) {
        let mut remains = Remains::of(&pieces_of(before, name));
        let key = remains.key.take();
        let mut eraser = Eraser::new(name.clone(), remains);

        let ctx = self.ctx.clone();
        let name = name.clone();
        let erase = async move {
            // Without a trash, adding the deployment again reuses its directory, which ends this work. So the key goes first.
            if let Some(key) = key {
                headwater_store::sealed::record::remove(ctx.objects.as_ref(), &name, key).await?;
            }
            while ctx.known(&name).is_err() && !eraser.step(ctx.objects.as_ref()).await? {}
            Ok(())
        };
        self.ctx
            .host
            .spawn(async move { log_failed_cleanup("the objects of a removed deployment", erase.await) })
            .detach();
    }

    /// Changes which collections are backed up. Earlier points in time keep what they have.
    pub async fn set_filter(
        &self,
        name: &DeploymentName,
        filter: NamespaceFilter,
        by: &KeyName,
    ) -> Result<DeploymentView, RequestError> {
        filter.check().map_err(RequestError::invalid)?;

        let mut agents = self
            .deployment(name)
            .await?
            .replica_sets
            .into_iter()
            .filter_map(|set| set.agent);
        if let Some(old) = agents.find(|agent| ["0.1.", "0.2."].iter().any(|series| agent.version.starts_with(series)))
        {
            let message = format!(
                "the agent on {} runs {}, which has no filters; upgrade it first",
                old.host, old.version
            );
            return Err(RequestError::new(RequestErrorKind::Conflict, message));
        }

        let leaving = self.describe_leaving(name, &filter).await;
        let has_trash = self.ctx.control.state().has(Feature::FilterTrash);
        let command = Command::SetFilter {
            name: name.clone(),
            filter,
            leaving: if has_trash { leaving.clone() } else { None },
        };
        submit_by(&self.ctx, by, command).await?;

        let view = self.deployment(name).await?;
        Ok(DeploymentView { leaving, ..view })
    }

    /// The collections that would leave the backup with a filter, for people; `None` if none would.
    async fn describe_leaving(&self, name: &DeploymentName, filter: &NamespaceFilter) -> Option<String> {
        let current = self.ctx.control.state().filter_of(name).cloned().unwrap_or_default();
        if filter.is_empty() || *filter == current {
            return None;
        }

        let ask = async |set: ReplicaSetId| -> Option<BTreeSet<String>> {
            let request = PeerRequest::Leaving(set.clone(), filter.clone());
            self.router.call_owner(&set, request, Bytes::new(), SHORT).await.ok()?
        };
        let answers = join_all(self.ctx.sets_of(name).into_iter().map(ask)).await;

        let names: BTreeSet<&String> = answers.iter().flatten().flatten().collect();
        match names.len() {
            // An owner could not tell, so some collections may leave all the same.
            0 if answers.contains(&None) => Some("any that the new filter does not keep".to_owned()),
            0 => None,
            count => Some(readable::some_of(names, count)),
        }
    }

    /// Stops the backup of a deployment, or starts it again, and shows the result.
    pub async fn set_active(&self, name: &DeploymentName, active: bool) -> Result<DeploymentView, RequestError> {
        if !active {
            // The agent sends what it holds when its stream ends, but the user may restore before it has heard of the stop.
            self.present.flush(name, None, Ts::MAX).await;
        }

        submit(
            &self.ctx.control,
            Command::SetDeploymentActive {
                name: name.clone(),
                active,
            },
        )
        .await?;
        self.deployment(name).await
    }

    /// Begins a new incarnation with a new initial sync. Snapshots of the old one can still be restored.
    pub async fn resync_deployment(&self, name: &DeploymentName) -> Result<DeploymentView, RequestError> {
        self.ctx.known(name)?;
        let control = &self.ctx.control;
        for set in self.ctx.sets_of(name) {
            if let Some(expected) = control.state().replica_sets.get(&set).map(|record| record.incarnation) {
                submit(control, Command::StartIncarnation { set, expected }).await?;
            }
        }
        self.deployment(name).await
    }
}
