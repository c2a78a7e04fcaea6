//! Keys that the user supplies in files, as Kubernetes mounts Secrets. A daemon follows these files while it runs.

use std::path::PathBuf;
use std::time::Duration;

use headwater_api::Api;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_config::Settings;
use headwater_host::Host;
use headwater_model::KeyRole;
use headwater_protocol::access::is_complete_key;
use headwater_protocol::internal::ClusterKey;

use crate::keys;

/// A starting agent waits a few seconds for its key to become valid.
const READ_EVERY: Duration = Duration::from_millis(500);
/// The daemons register the same key at the same time, so an error is reported only when it has lasted this many attempts.
const QUIET_ATTEMPTS: u32 = 10;

/// The files that the settings of a daemon name.
pub struct SuppliedKeys {
    host: Host,
    files: Vec<(Purpose, PathBuf)>,
}

enum Purpose {
    Api(KeyRole),
    /// The key in use, and the directory of the node, which keeps a copy.
    Cluster(ClusterKey, PathBuf),
}

impl SuppliedKeys {
    /// The files of these settings. `cluster_key` is replaced when its file changes.
    pub fn of(settings: &Settings, cluster_key: &ClusterKey, host: &Host) -> SuppliedKeys {
        let api = settings
            .api_keys
            .iter()
            .map(|(role, file)| (Purpose::Api(*role), file.clone()));
        // Only a regular file can be read again; a pipe was used up at the start.
        let cluster = settings.cluster_key.clone().filter(|file| file.is_file());
        let cluster = cluster.map(|file| (Purpose::Cluster(cluster_key.clone(), settings.dir.clone()), file));
        SuppliedKeys {
            host: host.clone(),
            files: api.chain(cluster).collect(),
        }
    }

    /// Takes each key into use, and again whenever its file changes. A file may appear later, and a wrong one stops no backup.
    pub async fn follow(&self, api: &Api) -> ! {
        let followers = self.files.iter().map(async |(purpose, file)| {
            let mut in_use = None;
            let mut failures = 0_u32;
            loop {
                // API keys wait for a ready node. The cluster key must not, since a node with the wrong one is never ready.
                if matches!(purpose, Purpose::Cluster(..)) || api.cluster.ready().is_ok() {
                    match self.reload(api, purpose, file.clone(), &mut in_use).await {
                        Ok(()) => failures = 0,
                        Err(error) => {
                            failures = failures.saturating_add(1);
                            if failures == QUIET_ATTEMPTS {
                                tracing::warn!(file = %file.display(), "this key file is not in use: {error}");
                            }
                        }
                    }
                }
                tokio::time::sleep(READ_EVERY).await;
            }
        });

        futures::future::join_all(followers).await;
        std::future::pending().await
    }

    async fn reload(&self, api: &Api, purpose: &Purpose, file: PathBuf, in_use: &mut Option<String>) -> Outcome {
        let key = self.host.blocking(move || keys::read(&file)).await?;
        let was_in_use = in_use.as_ref() == Some(&key);
        let is_valid = || api.access.bearer(&key).is_some();

        match purpose {
            Purpose::Api(_) if !is_complete_key(&key) => {
                let message = "it contains no API key; `headwater key new --kind api` creates one";
                return Err(CommandError::new(Exit::Auth, message));
            }
            // Another daemon has registered a newer key, and this file will follow in a moment. Registering the old key again would
            // raise an alert, and in a cluster with older daemons the two keys would keep replacing each other.
            Purpose::Api(_) if was_in_use && !is_valid() => {}
            // An unchanged key is registered too: a cluster that was just upgraded has to learn which nodes have the key.
            Purpose::Api(role) => {
                api.access.admit(&key, *role, &format!("supplied-{role}")).await?;
                if !is_valid() {
                    *in_use = None;
                    let message = "its key is outdated; see `headwater alerts list`";
                    return Err(CommandError::new(Exit::Auth, message));
                }
            }
            Purpose::Cluster(..) if was_in_use => {}
            Purpose::Cluster(shared, dir) => {
                shared.replace(&key);
                let dir = dir.clone();
                let key = key.clone();
                self.host.blocking(move || keys::store_cluster_key(&dir, &key)).await?;
            }
        }
        *in_use = Some(key);
        Ok(())
    }
}
