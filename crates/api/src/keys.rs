//! The data keys of deployments: created with the deployment, and wrapped again when the master key changes.

use headwater_cluster::{Command, Deployment};
use headwater_model::{DeploymentName, WrappedKey};
use headwater_node::context::NodeContext;
use headwater_node::encryption::finish_rotation;
use headwater_node::error::not_found;
use headwater_node::submit::submit;
use headwater_protocol::admin::{EncryptionView, Rewrapped};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_store::sealed::record;

use crate::deployments::Deployments;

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
        if !wanted.unwrap_or(ctx.tuning.encrypt) {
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
    Ok(Rewrapped {
        changed: rewrapped.is_some(),
        encryption: encryption_view(key),
    })
}

pub(crate) fn encryption_view(key: &WrappedKey) -> EncryptionView {
    EncryptionView {
        data_key: key.key,
        master_key: key.master.clone(),
    }
}
