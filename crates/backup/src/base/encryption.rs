//! Access to the objects of a deployment: directly, or through its encryption.

use std::sync::Arc;
use std::time::Duration;

use headwater_model::{DeploymentName, WrappedKey};
use headwater_store::objects::{Objects, StoreError, tidied};
use headwater_store::sealed::{DataKey, SealedObjects, record};
use tokio::time::timeout;

use crate::base::context::NodeContext;

/// How long the opening of a replica set waits for a master key. The request itself goes on after that.
const KEY_PATIENCE: Duration = Duration::from_secs(3);

/// What the caller will do with the objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Nothing is written.
    Read,
    /// The wrapped key is made durable in the store before anything is sealed with it.
    Write,
}

/// The objects of a deployment; encrypted if the deployment is. Fails with [`StoreError::Locked`] without its master key.
pub async fn objects_of(
    ctx: &NodeContext,
    deployment: &DeploymentName,
    purpose: Purpose,
) -> Result<Arc<dyn Objects>, StoreError> {
    let Some(wrapped) = key_of(ctx, deployment) else {
        return Ok(ctx.objects.clone());
    };
    let key = open(ctx, deployment, &wrapped).await?;
    if purpose == Purpose::Write {
        record::store_wrapped(ctx.objects.as_ref(), deployment, &wrapped).await?;
        let removed = record::remove_earlier(ctx.objects.as_ref(), deployment, &wrapped).await;
        tidied("an earlier wrapping of a data key", removed);
    }
    Ok(sealed(ctx, ctx.objects.clone(), key))
}

/// Opens a data key with its master key. The service that holds master keys may be slow, so the request goes on in a
/// task of its own after the caller has stopped waiting, and the next call finds its result.
pub async fn open(
    ctx: &NodeContext,
    deployment: &DeploymentName,
    wrapped: &WrappedKey,
) -> Result<Arc<DataKey>, StoreError> {
    let (keyring, name, key) = (ctx.tuning.keyring.clone(), deployment.clone(), wrapped.clone());
    let opening = ctx.host.spawn(async move { keyring.open(&name, &key).await });
    let locked = |detail: &str| StoreError::Locked {
        deployment: deployment.to_string(),
        detail: detail.to_owned(),
    };
    match timeout(KEY_PATIENCE, opening).await {
        Ok(Ok(opened)) => opened,
        Ok(Err(_)) => Err(locked("the request for its master key was interrupted; trying again")),
        Err(_) => Err(locked(&format!(
            "master key {} has not arrived yet; trying again",
            wrapped.master
        ))),
    }
}

/// A store for temporary data. If the deployment is encrypted, so are they, with a random key that exists in memory only.
pub fn ephemeral(ctx: &NodeContext, deployment: &DeploymentName, objects: Arc<dyn Objects>) -> Arc<dyn Objects> {
    match key_of(ctx, deployment) {
        None => objects,
        Some(_) => {
            let key = Arc::new(DataKey::random(ctx.host.entropy.as_ref()));
            sealed(ctx, objects, key)
        }
    }
}

/// The wrapped data key of a deployment; `None` if it is not encrypted.
pub fn key_of(ctx: &NodeContext, deployment: &DeploymentName) -> Option<WrappedKey> {
    ctx.control.state().deployments.get(deployment)?.key.clone()
}

fn sealed(ctx: &NodeContext, objects: Arc<dyn Objects>, key: Arc<DataKey>) -> Arc<dyn Objects> {
    Arc::new(SealedObjects::new(objects, key, ctx.host.entropy.clone()))
}
