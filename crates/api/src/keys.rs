//! The data keys of deployments: created with the deployment, and wrapped again when the master key changes.

use futures::future::join_all;
use headwater_cluster::{Command, Deployment, NodeId, State};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::encryption::finish_rotation;
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::submit::submit;
use headwater_model::{DeploymentName, MasterKeyId, WrappedKey};
use headwater_peers::rpc::{self, PeerRequest};
use headwater_protocol::admin::{EncryptionView, Rewrapped};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_store::sealed::record;

use crate::deployments::Deployments;
use crate::router::SHORT;

impl Deployments {
    /// The data key for a deployment that is about to be added. A deployment that exists keeps its own.
    pub(crate) async fn key_for(
        &self,
        directory: &DeploymentName,
        known: Option<&Deployment>,
        wanted: Option<bool>,
    ) -> Result<Option<WrappedKey>, RequestError> {
        let ctx = &self.ctx;
        let existing_key = known.and_then(|deployment| deployment.key.clone());
        let state = ctx.control.state();
        let is_required = ctx.tuning.floor.requires_encryption || state.deletions.floor.requires_encryption;
        let by_default = ctx.tuning.encrypt || is_required || was_recovered_encrypted(&state);
        if !wanted.unwrap_or(by_default) {
            return Ok(None);
        }
        if existing_key.is_some() {
            return Ok(existing_key);
        }

        let created = ctx.tuning.keyring.create(directory, ctx.host.entropy.as_ref()).await;
        created.map(Some).map_err(RequestError::invalid)
    }

    /// Wraps the data key of a deployment with the current master key. Data that are encrypted with the data key do not change.
    pub async fn rewrap_key(&self, name: &DeploymentName) -> Result<Rewrapped, RequestError> {
        self.ctx.known(name)?;
        let state = self.ctx.control.state();
        let wrapped = state.deployments.get(name).and_then(|known| known.key.as_ref());
        let found = state.directory_of(name).zip(wrapped);
        let (directory, wrapped) = found.ok_or_else(|| not_found("data key of deployment", name))?;

        let name = name.clone();
        rewrap(&self.ctx, directory, wrapped, |key| Command::RewrapKey { name, key }).await
    }
}

/// Whether the cluster was recovered, and has only encrypted deployments. Its former `encryption.byDefault` is lost with its
/// settings, and the kits of releases before 0.6.0 say "off" even then.
fn was_recovered_encrypted(state: &State) -> bool {
    let are_all_encrypted = state.deployments.values().all(|deployment| deployment.key.is_some());
    state.recoveries > 0 && !state.deployments.is_empty() && are_all_encrypted
}

/// Wraps the data key of a directory with the current master key, and records that by a command.
pub(crate) async fn rewrap(
    ctx: &NodeContext,
    directory: &DeploymentName,
    wrapped: &WrappedKey,
    command: impl FnOnce(WrappedKey) -> Command,
) -> Result<Rewrapped, RequestError> {
    let rewrapped = ctx
        .tuning
        .keyring
        .rewrap(directory, wrapped, ctx.host.entropy.as_ref())
        .await;
    let rewrapped = rewrapped.map_err(|error| RequestError::new(RequestErrorKind::Conflict, error.to_string()))?;
    if let Some(key) = &rewrapped {
        submit(&ctx.control, command(key.clone())).await?;
        tracing::info!(deployment = %directory, master = %key.master, "the data key is wrapped by another master key");
    }

    // Also without a change, since an earlier attempt may have ended before it wrote the key to the store.
    let key = rewrapped.as_ref().unwrap_or(wrapped);
    record::store_wrapped(ctx.objects.as_ref(), directory, key).await?;
    record::remove_earlier(ctx.objects.as_ref(), directory, key).await?;
    finish_rotation(ctx, directory, key.revision).await?;

    let changed = rewrapped.is_some();
    Ok(Rewrapped {
        changed,
        doubt: if changed {
            None
        } else {
            doubt_about(ctx, &key.master).await
        },
        encryption: encryption_view(key),
    })
}

/// Why the user may mean another key than this daemon's current one.
async fn doubt_about(ctx: &NodeContext, current: &MasterKeyId) -> Option<String> {
    if let Some(machine) = &ctx.tuning.machine
        && let Some(reason) = machine.unseen_key_change().await
    {
        return Some(reason);
    }

    let state = ctx.control.state();
    let transport = ctx.control.transport();
    let differing = async |node: NodeId| {
        let request = PeerRequest::CurrentMasterKey;
        let answer: Option<MasterKeyId> = rpc::ask(transport.as_ref(), node, &request, &[], SHORT).await.ok()?;
        let other = answer.filter(|other| other != current)?;
        Some(format!(
            "the current master key of node {node} is {other}, but that of node {} is {current}",
            ctx.node
        ))
    };
    let others = state.nodes.keys().copied().filter(|node| *node != ctx.node);
    join_all(others.map(differing)).await.into_iter().flatten().next()
}

pub(crate) fn encryption_view(key: &WrappedKey) -> EncryptionView {
    EncryptionView {
        data_key: key.key,
        master_key: key.master.clone(),
    }
}
