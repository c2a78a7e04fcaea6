//! Recovery of a cluster: a node in an empty directory begins a new cluster with the stores of the lost one.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_cluster::{Control, Identity};
use headwater_cluster_recovery::{
    EmptyStore, RecoveredCluster, RecoveryPlan, StoreContents, await_newer_catalog, begin, check_store,
    control_to_read, detect_running_cluster, plan_recovery, scan_store,
};
use headwater_config::Settings;
use headwater_host::Host;
use headwater_model::{DeploymentName, MasterKeyId};
use headwater_store::backend::open::{self, Access, OpenedStores};
use headwater_store::objects::{Objects, StoreError};
use headwater_store::sealed::Keyring;

use crate::node::{advertised_address, control_directory, open_disk, store_uris};
use crate::{cores, master_keys};

/// A leader writes a catalog a second after a change, or three in a large cluster. A slow store may take as long again.
const CATALOG_FOLLOWS_WITHIN: Duration = Duration::from_secs(6);
/// How often a store is read again to confirm its losses. Each reading of a busy store may meet another change.
const REREADS_MAX: usize = 3;

/// Open stores and what was found in them.
pub struct Recovery {
    host: Host,
    opened: OpenedStores,
    keyring: Keyring,
    contents: StoreContents,
}

impl Recovery {
    /// Opens the stores that the settings name, and reads what they hold of all deployments, or `only` of one.
    pub async fn open(settings: &Settings, access: Access, only: Option<&DeploymentName>) -> Outcome<Recovery> {
        let host = cores::host(cores::of_settings(settings))?;
        let opened = open::open(&store_uris(settings), access, &host)
            .await
            .map_err(store_error)?;
        opened
            .require_not_moved(&store_uris(settings))
            .await
            .map_err(store_error)?;

        let keyring = master_keys::keyring(settings, &host);
        let contents = scan_store(&host, &opened.objects, &keyring, only)
            .await
            .map_err(store_error)?;
        Ok(Recovery {
            host,
            opened,
            keyring,
            contents,
        })
    }

    /// Finds out which blocks and segments are missing.
    pub async fn check(&mut self) -> Outcome {
        let checked = check_store(&self.host, &self.opened.objects, &self.keyring, &mut self.contents).await;
        checked.map_err(store_error)
    }

    /// Reads the whole store again until each loss has shown twice in a row.
    ///
    /// A store that is being written has no consistent state to read. Its catalog lags behind its other objects, and may name one
    /// that has just been deleted. A new cluster has no catalog at first.
    pub async fn confirm_losses(&mut self) -> Outcome {
        let mut seen_before = Vec::new();
        for _ in 0..REREADS_MAX {
            let losses = self.plan().map(|plan| plan.report.losses).unwrap_or_default();
            if losses.iter().all(|loss| seen_before.contains(loss)) {
                break;
            }
            seen_before = losses;

            let objects = &self.opened.objects;
            let waited = await_newer_catalog(objects.as_ref(), &self.contents, CATALOG_FOLLOWS_WITHIN).await;
            waited.map_err(store_error)?;
            let scanned = scan_store(&self.host, objects, &self.keyring, None).await;
            self.contents = scanned.map_err(store_error)?;
            self.check().await?;
        }
        Ok(())
    }

    /// The master keys with which the store's data keys were opened.
    pub fn master_keys(&self) -> BTreeSet<MasterKeyId> {
        self.contents.keys.values().map(|key| key.master.clone()).collect()
    }

    /// What a recovery would do.
    pub fn plan(&self) -> Result<RecoveryPlan, EmptyStore> {
        plan_recovery(&self.contents, self.host.clock.now_ms())
    }

    /// Watches the store for `duration`, and returns an object that was written meanwhile: a sign that a daemon still works.
    pub async fn sign_of_life(&self, duration: Duration) -> Outcome<Option<String>> {
        detect_running_cluster(
            self.opened.objects.as_ref(),
            &self.contents,
            self.host.entropy.number(),
            duration,
        )
        .await
        .map_err(store_error)
    }

    /// The parts of a node that reads what the plan names, and takes nothing over.
    pub async fn into_reader(self, plan: RecoveryPlan) -> Outcome<(Host, Control, Arc<dyn Objects>, Keyring)> {
        let control = control_to_read(&self.host, &self.contents, plan).await;
        let control = control
            .map_err(|error| CommandError::new(Exit::Failed, format!("the store's catalog cannot be used: {error}")))?;
        Ok((self.host, control, self.opened.objects, self.keyring))
    }

    /// Carries out the plan, in the directory of the settings.
    pub async fn begin(&self, settings: &Settings, plan: &RecoveryPlan) -> Outcome<RecoveredCluster> {
        let opened = open_disk(&self.host, &settings.dir).await;
        let kv = opened
            .map_err(|error| CommandError::new(Exit::Failed, format!("cannot create the control state: {error}")))?;

        let separate_stores: Vec<_> = self.opened.separate_stores().cloned().collect();
        begin(
            &self.host,
            &kv,
            &self.opened.objects,
            &separate_stores,
            &self.keyring,
            plan,
            &advertised_address(settings),
        )
        .await
        .map_err(|error| {
            let error = CommandError::new(Exit::Failed, format!("the recovery was not completed: {error}"));
            error.help("empty the directory and run the same command again")
        })
    }
}

/// Rejects a directory that belongs to a node. A daemon that never joined has no node number, and nothing to lose.
pub async fn require_fresh(dir: &Path) -> Outcome {
    let directory = control_directory(dir);
    let exists = directory
        .try_exists()
        .map_err(|error| file_error("read the directory", dir, &error))?;

    let has_no_number = async {
        let disk = open_disk(&Host::real()?, dir).await?;
        anyhow::Ok(Identity::load(&disk)?.is_none_or(|identity| identity.node.is_none()))
    };
    // The disk of a running daemon cannot be opened.
    if exists && !has_no_number.await.unwrap_or(false) {
        let message = format!("cannot recover into {}: it already contains node data", dir.display());
        return Err(CommandError::new(Exit::Conflict, message)
            .help("use an empty directory with --dir; if the daemon of this one is only waiting to join, stop it"));
    }
    Ok(())
}

/// The failure for a store that cannot be used.
pub fn store_error(error: StoreError) -> CommandError {
    if matches!(error, StoreError::Locked { .. }) {
        let help = "pass the master key of the daemons: --master-key-file FILE, or the same settings file";
        return CommandError::new(Exit::Failed, error.to_string()).help(help);
    }

    let exit = match error {
        StoreError::Unavailable { .. } | StoreError::Full(_) | StoreError::Archived(_) => Exit::Retry,
        _ => Exit::Failed,
    };
    CommandError::new(exit, format!("cannot use the store: {error}"))
}
