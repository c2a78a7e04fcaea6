//! The data keys that this process has opened, and the source of master keys.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use headwater_host::Entropy;
use headwater_model::{DataKeyId, DeploymentName, MasterKeyId, WrappedKey};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::secret::{DataKey, MasterKey, Secret};
use super::wrapping;
use crate::objects::StoreError;

/// Why a master key is not available, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KeyError(pub String);

/// The source of master keys. It is asked each time, so that keys can be added and changed while a daemon runs.
#[async_trait]
pub trait MasterKeys: Send + Sync + 'static {
    /// The name of the master key that wraps new data keys.
    async fn current(&self) -> Result<MasterKeyId, KeyError>;
    /// The master key of this name.
    async fn key(&self, id: &MasterKeyId) -> Result<MasterKey, KeyError>;
    /// Whether each request goes to a service, which may bill or log it.
    fn is_remote(&self) -> bool {
        false
    }
}

/// Master keys that are held in memory, the current one first: for tests, and for a daemon that has none.
#[derive(Default)]
pub struct KnownKeys(pub Vec<(MasterKeyId, [u8; 32])>);

#[async_trait]
impl MasterKeys for KnownKeys {
    async fn current(&self) -> Result<MasterKeyId, KeyError> {
        let none = || KeyError("this daemon has no master key: pass a file with --master-key-file".to_owned());
        self.0.first().map(|(id, _)| id.clone()).ok_or_else(none)
    }

    async fn key(&self, id: &MasterKeyId) -> Result<MasterKey, KeyError> {
        let found = self.0.iter().find(|(known, _)| known == id);
        let none = || KeyError("this daemon has no such master key: pass a file with --master-key-file".to_owned());
        let (id, bytes) = found.ok_or_else(none)?;
        Ok(MasterKey::new(id.clone(), Secret::new(*bytes)))
    }
}

/// If a master key was not available, requests for it fail for this long without asking again, so that its source is
/// not asked on every look at the control state.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(5);

type KeyName = (DeploymentName, DataKeyId);

struct Inner {
    masters: Box<dyn MasterKeys>,
    opened: Mutex<BTreeMap<KeyName, Arc<DataKey>>>,
    /// Data keys that could not be opened, with the time and the error. Locked while a master key is requested.
    failures: tokio::sync::Mutex<BTreeMap<KeyName, (Instant, StoreError)>>,
}

/// The opened data keys. A data key that was opened once stays open while the process runs. Cheap to clone.
#[derive(Clone)]
pub struct Keyring(Arc<Inner>);

impl Default for Keyring {
    fn default() -> Self {
        Keyring::new(KnownKeys::default())
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keyring")
    }
}

fn locked(deployment: &DeploymentName, detail: impl fmt::Display) -> StoreError {
    StoreError::Locked {
        deployment: deployment.to_string(),
        detail: detail.to_string(),
    }
}

impl Keyring {
    /// A keyring that gets its master keys from `masters`.
    pub fn new(masters: impl MasterKeys) -> Keyring {
        Keyring(Arc::new(Inner {
            masters: Box::new(masters),
            opened: Mutex::default(),
            failures: tokio::sync::Mutex::default(),
        }))
    }

    async fn master(&self, deployment: &DeploymentName, id: &MasterKeyId) -> Result<MasterKey, StoreError> {
        let master = self.0.masters.key(id).await;
        master.map_err(|error| locked(deployment, format!("master key {id} is needed: {error}")))
    }

    async fn current(&self, deployment: &DeploymentName) -> Result<MasterKey, StoreError> {
        let id = self
            .0
            .masters
            .current()
            .await
            .map_err(|error| locked(deployment, error))?;
        self.master(deployment, &id).await
    }

    /// Makes a data key for a new deployment, wrapped by the current master key.
    pub async fn create(&self, deployment: &DeploymentName, entropy: &dyn Entropy) -> Result<WrappedKey, StoreError> {
        let master = self.current(deployment).await?;
        let key = DataKey::random(entropy);
        wrapping::wrap(&master, deployment, &key, 1, entropy).map_err(|error| locked(deployment, error))
    }

    /// Whether this process has opened a data key, and so needs no master key for it.
    pub fn has_opened(&self, deployment: &DeploymentName, wrapped: &WrappedKey) -> bool {
        self.0.opened.lock().contains_key(&(deployment.clone(), wrapped.key))
    }

    /// The data key of a deployment. [`StoreError::Locked`] if its master key is missing or is a different one.
    pub async fn open(&self, deployment: &DeploymentName, wrapped: &WrappedKey) -> Result<Arc<DataKey>, StoreError> {
        let name = (deployment.clone(), wrapped.key);
        let known = || self.0.opened.lock().get(&name).cloned();
        if let Some(key) = known() {
            return Ok(key);
        }

        let mut failures = self.0.failures.lock().await;
        // Another caller may have opened the key while this one waited for the lock.
        if let Some(key) = known() {
            return Ok(key);
        }
        if let Some((when, error)) = failures.get(&name)
            && when.elapsed() < ASK_AGAIN_AFTER
        {
            return Err(error.clone());
        }

        match self.unwrap(deployment, wrapped).await {
            Ok(key) => {
                let key = Arc::new(key);
                self.0.opened.lock().insert(name, key.clone());
                Ok(key)
            }
            Err(error) => {
                failures.insert(name, (Instant::now(), error.clone()));
                Err(error)
            }
        }
    }

    async fn unwrap(&self, deployment: &DeploymentName, wrapped: &WrappedKey) -> Result<DataKey, StoreError> {
        let master = self.master(deployment, &wrapped.master).await?;
        wrapping::unwrap(&master, deployment, wrapped).map_err(|error| locked(deployment, error))
    }

    /// The name of the current master key, after the key itself was fetched.
    pub async fn current_master(&self) -> Result<MasterKeyId, KeyError> {
        let id = self.0.masters.current().await?;
        Ok(self.0.masters.key(&id).await?.id)
    }

    /// Whether the master keys come from a service.
    pub fn is_remote(&self) -> bool {
        self.0.masters.is_remote()
    }

    /// Asks for a master key, whatever this process has in memory, and opens these data keys with it. The error names no deployment.
    pub async fn prove(&self, id: &MasterKeyId, wrapped: &[(DeploymentName, WrappedKey)]) -> Result<(), KeyError> {
        let unusable = |cause: &dyn fmt::Display| KeyError(format!("master key {id} cannot be had: {cause}"));
        let master = self.0.masters.key(id).await.map_err(|error| unusable(&error))?;

        for (deployment, wrapped) in wrapped {
            let key = wrapping::unwrap(&master, deployment, wrapped).map_err(|error| unusable(&error))?;
            // If the master key is lost later, a rotation can still wrap this data key with another one.
            let mut opened = self.0.opened.lock();
            opened
                .entry((deployment.clone(), wrapped.key))
                .or_insert_with(|| Arc::new(key));
        }
        Ok(())
    }

    /// The same data key, wrapped by the current master key; `None` if it is wrapped by that one already.
    pub async fn rewrap(
        &self,
        deployment: &DeploymentName,
        wrapped: &WrappedKey,
        entropy: &dyn Entropy,
    ) -> Result<Option<WrappedKey>, StoreError> {
        let master = self.current(deployment).await?;
        if master.id == wrapped.master {
            return Ok(None);
        }

        let key = self.open(deployment, wrapped).await?;
        let revision = wrapped.revision + 1;
        let rewrapped = wrapping::wrap(&master, deployment, &key, revision, entropy);
        rewrapped.map(Some).map_err(|error| locked(deployment, error))
    }
}

#[cfg(test)]
mod tests {
    use headwater_host::Host;

    use super::*;

    fn keys(known: &[(&str, u8)]) -> Keyring {
        let known = known.iter().map(|(id, n)| (MasterKeyId::new(id).unwrap(), [*n; 32]));
        Keyring::new(KnownKeys(known.collect()))
    }

    #[tokio::test]
    async fn a_data_key_outlives_the_master_key_it_was_made_under() {
        let host = Host::real().unwrap();
        let shop = DeploymentName::new("shop").unwrap();
        let entropy = host.entropy.as_ref();
        let first = keys(&[("a", 1)]).create(&shop, entropy).await.unwrap();
        let both = keys(&[("b", 2), ("a", 1)]);
        let second = both.rewrap(&shop, &first, entropy).await.unwrap().unwrap();
        assert_eq!((second.revision, second.key), (2, first.key));
        assert_eq!(both.rewrap(&shop, &second, entropy).await.unwrap(), None);
        let only = keys(&[("b", 2)]);
        assert_eq!(only.open(&shop, &second).await.unwrap().id(), first.key);
        let without = keys(&[("b", 2)]).open(&shop, &first).await.unwrap_err();
        assert!(without.to_string().contains("master key a is needed"), "{without}");
        let wrong = keys(&[("a", 9)]).open(&shop, &first).await.unwrap_err();
        assert!(
            wrong.to_string().contains("differs from the key of the same name"),
            "{wrong}"
        );
        let none = Keyring::default().create(&shop, entropy).await.unwrap_err();
        assert!(none.to_string().contains("--master-key-file"), "{none}");
    }
}
