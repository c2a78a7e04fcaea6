//! Deployments, as users add, change and remove them.

use std::sync::Arc;

use headwater_backup::base::context::NodeContext;
use headwater_backup::base::source_guard;
use headwater_backup::base::submit::submit;
use headwater_cluster::{Command, Deployment};
use headwater_model::{DeploymentName, redact};
use headwater_protocol::admin::{AddDeployment, ChangeSource, DeploymentView};
use headwater_protocol::agent::{Refusal, RefusalKind};
use headwater_store::sealed::record;

use crate::router::Router;
use crate::status::StatusViews;

/// The shortest interval between snapshots that users can set.
const SNAPSHOT_INTERVAL_LEAST_S: u64 = 60;

/// Sets whether the balancer of a sharded cluster is stopped for checkpoints.
pub(crate) async fn set_stop_balancer(ctx: &NodeContext, name: &DeploymentName, stop: bool) -> Result<(), Refusal> {
    let name = name.clone();
    submit(&ctx.control, Command::SetStopBalancer { name, stop })
        .await
        .map(drop)
}

/// Adds, changes and removes deployments.
pub struct Deployments {
    pub(crate) ctx: NodeContext,
    pub(crate) router: Arc<Router>,
    pub(crate) status: Arc<StatusViews>,
}

impl Deployments {
    /// All deployments.
    pub async fn deployments(&self) -> Result<Vec<DeploymentView>, Refusal> {
        let names: Vec<_> = self.ctx.control.state().deployments.keys().cloned().collect();
        let mut views = Vec::new();
        for name in names {
            views.push(self.deployment(&name).await?);
        }
        Ok(views)
    }

    /// One deployment.
    pub async fn deployment(&self, name: &DeploymentName) -> Result<DeploymentView, Refusal> {
        self.status.deployment_view(name).await
    }

    /// Checks a connection string for a source.
    pub(crate) fn checked_uri(&self, uri: &str) -> Result<String, Refusal> {
        let uri = uri.trim();
        if !(uri.starts_with("mongodb://") || uri.starts_with("mongodb+srv://")) {
            let message = "the URI must begin with mongodb:// or mongodb+srv://";
            return Err(Refusal::new(RefusalKind::Invalid, message));
        }
        headwater_mongo::check(uri).map_err(|fault| {
            let message = format!("the connection string cannot be used: {fault}");
            Refusal::new(RefusalKind::Invalid, message)
        })?;
        source_guard::check_uri(uri, &self.ctx.tuning.backing_sets)?;
        Ok(uri.to_owned())
    }

    /// Adds a deployment; an agent begins with it at its next orders. If the deployment exists, it gets the connection
    /// string, as by [`Deployments::change_source`].
    pub async fn add_deployment(&self, request: AddDeployment) -> Result<DeploymentView, Refusal> {
        let uri = self.checked_uri(&request.uri)?;
        let state = self.ctx.control.state();
        let known = state.deployments.get(&request.name);
        // A deployment that was recovered from a store has no secrets, and waits for its connection string.
        if let Some(known) = known.filter(|known| known.uri != uri && !redact::is_withheld(&known.uri)) {
            return self.add_again(known, request).await;
        }
        let interval = request
            .snapshot_interval_seconds
            .or(known.map(|known| known.schedule.timetable.interval_s))
            .unwrap_or(self.ctx.tuning.snapshot_interval_s);
        if interval < SNAPSHOT_INTERVAL_LEAST_S {
            let message = format!("snapshots can be taken every {SNAPSHOT_INTERVAL_LEAST_S} seconds at the most");
            return Err(Refusal::new(RefusalKind::Invalid, message));
        }
        let name = request.name.clone();
        let encrypt = request.encrypt.or(known.map(|known| known.key.is_some()));
        let key = self.key_for(&name, encrypt).await?;
        let command = Command::AddDeployment {
            name: request.name,
            uri,
            snapshot_interval_s: interval,
            created_ms: self.ctx.now_ms(),
            key,
        };
        submit(&self.ctx.control, command).await?;
        if request.stop_balancer {
            set_stop_balancer(&self.ctx, &name, true).await?;
        }
        self.deployment(&name).await
    }

    /// Changes the connection string of a deployment that is added again. All other settings in the request must match
    /// the present ones.
    async fn add_again(&self, known: &Deployment, request: AddDeployment) -> Result<DeploymentView, Refusal> {
        let name = &request.name;
        let conflict = |message: String| Err(Refusal::new(RefusalKind::Conflict, message));
        if request.encrypt.is_some_and(|encrypt| encrypt != known.key.is_some()) {
            let is = if known.key.is_some() {
                "encrypted"
            } else {
                "not encrypted"
            };
            return conflict(format!(
                "{name} exists already, {is}; that is decided when a deployment is added: remove it first"
            ));
        }
        let interval_s = known.schedule.timetable.interval_s;
        if request
            .snapshot_interval_seconds
            .is_some_and(|wanted| wanted != interval_s)
        {
            return conflict(format!(
                "{name} exists already with another interval: `headwater schedule set {name} --interval …` changes it"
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

    /// Removes a deployment with every snapshot and all its stored data.
    pub async fn remove_deployment(&self, name: &DeploymentName) -> Result<(), Refusal> {
        let state = self.ctx.control.state();
        let key = state
            .deployments
            .get(name)
            .and_then(|known| Some(known.key.as_ref()?.key));
        submit(&self.ctx.control, Command::RemoveDeployment { name: name.clone() }).await?;
        // The control state no longer knows the deployment, so nothing below its prefix is needed.
        let objects = self.ctx.objects.clone();
        let prefix = format!("rs/{name}/");
        let name = name.clone();
        self.ctx.host.spawn(async move {
            if let Some(key) = key
                && let Err(error) = record::remove(objects.as_ref(), &name, key).await
            {
                tracing::warn!(%error, "the wrapped data key of a removed deployment stays for now");
            }
            match objects.list(&prefix).await {
                Ok(listed) => {
                    for object in listed {
                        if let Err(error) = objects.delete(&object.key).await {
                            tracing::warn!(%error, "an object of a removed deployment stays for now");
                        }
                    }
                }
                Err(error) => tracing::warn!(%error, "the objects of a removed deployment stay for now"),
            }
        });
        Ok(())
    }

    /// Changes a deployment by a command that needs no decision here, and shows the result.
    pub async fn change_deployment(&self, name: &DeploymentName, command: Command) -> Result<DeploymentView, Refusal> {
        submit(&self.ctx.control, command).await?;
        self.deployment(name).await
    }

    /// Begins a new incarnation with a new initial sync. Snapshots of the old one can still be restored.
    pub async fn resync_deployment(&self, name: &DeploymentName) -> Result<DeploymentView, Refusal> {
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
