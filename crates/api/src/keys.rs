//! The data keys of deployments: created with the deployment, and wrapped again when the master key changes.

use headwater_backup::base::encryption::key_of;
use headwater_backup::base::error::not_found;
use headwater_backup::base::submit::submit;
use headwater_model::{DeploymentName, WrappedKey};
use headwater_protocol::admin::{EncryptionView, Rewrapped};
use headwater_protocol::agent::{Refusal, RefusalKind};
use headwater_store::sealed::record;

use crate::deployments::Deployments;

impl Deployments {
    /// The data key for a deployment that is about to be added. A deployment that exists keeps its own.
    pub(crate) async fn key_for(
        &self,
        name: &DeploymentName,
        wanted: Option<bool>,
    ) -> Result<Option<WrappedKey>, Refusal> {
        let ctx = &self.ctx;
        let known = key_of(ctx, name);
        if !wanted.unwrap_or(ctx.tuning.encrypt) {
            return Ok(None);
        }
        if known.is_some() {
            return Ok(known);
        }
        let created = ctx.tuning.keyring.create(name, ctx.host.entropy.as_ref()).await;
        created.map(Some).map_err(Refusal::invalid)
    }

    /// Wraps the data key of a deployment with the current master key. Data that are encrypted with the data key do not change.
    pub async fn rewrap_key(&self, name: &DeploymentName) -> Result<Rewrapped, Refusal> {
        let ctx = &self.ctx;
        self.ctx.known(name)?;
        let Some(wrapped) = key_of(ctx, name) else {
            return Err(not_found("data key of deployment", name));
        };
        let keyring = &ctx.tuning.keyring;
        let rewrapped = keyring.rewrap(name, &wrapped, ctx.host.entropy.as_ref()).await;
        let Some(key) = rewrapped.map_err(|fault| Refusal::new(RefusalKind::Conflict, fault.to_string()))? else {
            // An earlier attempt may have ended before it wrote the key to the store.
            record::store_wrapped(ctx.objects.as_ref(), name, &wrapped).await?;
            record::remove_earlier(ctx.objects.as_ref(), name, &wrapped).await?;
            return Ok(rewrapped_view(false, wrapped));
        };
        let command = headwater_cluster::Command::RewrapKey {
            name: name.clone(),
            key: key.clone(),
        };
        submit(&ctx.control, command).await?;
        record::store_wrapped(ctx.objects.as_ref(), name, &key).await?;
        record::remove_earlier(ctx.objects.as_ref(), name, &key).await?;
        tracing::info!(deployment = %name, master = %key.master, "the data key is wrapped by another master key");
        Ok(rewrapped_view(true, key))
    }
}

fn rewrapped_view(changed: bool, key: WrappedKey) -> Rewrapped {
    Rewrapped {
        changed,
        encryption: EncryptionView {
            data_key: key.key,
            master_key: key.master,
        },
    }
}
