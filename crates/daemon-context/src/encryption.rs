//! Access to the objects of a deployment: directly, or through its encryption.

use std::sync::Arc;
use std::time::Duration;

use headwater_cluster::{Command, State};
use headwater_model::{DeploymentName, ReplicaSetId, WrappedKey};
use headwater_protocol::error::RequestError;
use headwater_store::objects::{Objects, StoreError};
use headwater_store::repository::Repository;
use headwater_store::sealed::{DataKey, SealedObjects, record};
use tokio::time::timeout;

use crate::context::NodeContext;
use crate::submit::submit;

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

/// Where the store has a replica set.
pub struct Location {
    /// Its id there, with the directory of its deployment in the place of the name.
    pub id: ReplicaSetId,
    /// The data key, if the deployment is encrypted.
    pub key: Option<WrappedKey>,
}

impl Location {
    /// Fails for a deployment that was removed, since the directory of its name may belong to another.
    pub fn of(state: &State, set: &ReplicaSetId) -> Result<Location, StoreError> {
        let name = set.deployment();
        let found = state.deployments.get(name).zip(state.directory_of(name));
        let (deployment, directory) =
            found.ok_or_else(|| StoreError::unavailable(name.as_str(), "the deployment was removed"))?;
        Ok(Location {
            id: set.within(directory),
            key: deployment.key.clone(),
        })
    }

    /// Its objects in a store; encrypted if the deployment is. Fails with [`StoreError::Locked`] without its master key.
    pub async fn objects_in(
        &self,
        ctx: &NodeContext,
        store: &Arc<dyn Objects>,
        purpose: Purpose,
    ) -> Result<Arc<dyn Objects>, StoreError> {
        let Some(wrapped) = &self.key else {
            return Ok(store.clone());
        };

        let directory = self.id.deployment();
        let key = open(ctx, directory, wrapped).await?;
        if purpose == Purpose::Write {
            record::replace(store.as_ref(), directory, wrapped).await?;
        }
        Ok(sealed(ctx, store.clone(), key))
    }

    /// Its repository in a store, from the node's cache of readers. `copy` names the store unless it is the first one.
    pub async fn reader_in(
        self,
        ctx: &NodeContext,
        store: &Arc<dyn Objects>,
        copy: Option<String>,
    ) -> Result<Repository, StoreError> {
        let objects = self.objects_in(ctx, store, Purpose::Read).await?;
        let key = (copy, self.id.clone(), self.key.map(|wrapped| wrapped.key));
        Ok(ctx.readers.get_or(&ctx.host, key, || {
            let repository = Repository::open_to_read(objects, &ctx.host, &self.id);
            repository.blocks().cache_within(&ctx.block_caches);
            repository
        }))
    }
}

/// Opens a data key with its master key. The service that holds master keys may be slow, so the request goes on in a
/// task of its own after the caller has stopped waiting, and the next call finds its result.
pub async fn open(
    ctx: &NodeContext,
    deployment: &DeploymentName,
    wrapped: &WrappedKey,
) -> Result<Arc<DataKey>, StoreError> {
    let keyring = ctx.tuning.keyring.clone();
    let name = deployment.clone();
    let key = wrapped.clone();
    let opening = ctx
        .host
        .spawn_watched(async move { keyring.open(&name, &key).await })
        .detach();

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

/// Records that the store has this revision of a data key, if a rotation waits for that.
pub async fn finish_rotation(ctx: &NodeContext, directory: &DeploymentName, revision: u64) -> Result<(), RequestError> {
    if ctx.control.state().pending_rotations.contains_key(directory) {
        let directory = directory.clone();
        submit(&ctx.control, Command::FinishRotation { directory, revision }).await?;
    }
    Ok(())
}
