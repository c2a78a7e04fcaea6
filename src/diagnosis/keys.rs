//! Tests whether the keys of a daemon are there, and private.

use std::os::unix::fs::PermissionsExt;

use headwater_config::{MasterKeySource, Settings};
use headwater_host::Host;
use headwater_model::{DeploymentName, WrappedKey};
use headwater_protocol::diagnosis::Diagnosis;

use crate::{keys, master_keys};

/// Fetches the master keys again. A daemon keeps opened data keys in memory, so it would miss a lost master key only after
/// its next start.
pub async fn diagnose_master_keys(
    subject: &str,
    settings: &Settings,
    data_keys: &[(DeploymentName, WrappedKey)],
    host: &Host,
) -> Vec<Diagnosis> {
    let diagnosis = |text: String| Diagnosis::new("keys", subject, text);
    let mut diagnoses = Vec::new();
    let keyring = master_keys::keyring(settings, host);
    if settings.master_keys.is_some() {
        diagnoses.push(match keyring.current_master().await {
            Ok(id) => diagnosis(format!("the current master key is {id}")),
            Err(error) => diagnosis(error.to_string())
                .failed("correct the section `encryption` of the settings, or the file or command that it refers to"),
        });
    }

    for (name, wrapped) in data_keys {
        diagnoses.push(match keyring.open(name, wrapped).await {
            Ok(_) => diagnosis(format!("master key {} opens {name}", wrapped.master)),
            Err(error) => diagnosis(error.to_string()).failed(
                "put that master key back before this daemon restarts: another daemon or the recovery kit has it",
            ),
        });
    }
    diagnoses
}

/// Tests the files with keys.
pub fn diagnose_files(subject: &str, settings: &Settings) -> Vec<Diagnosis> {
    let diagnosis = |text: String| Diagnosis::new("keys", subject, text);
    let dir = &settings.dir;
    let cluster = settings.cluster_key.clone().unwrap_or_else(|| keys::cluster_file(dir));
    let mut diagnoses = Vec::new();
    if (settings.cluster_key.is_some() || !settings.join.is_empty() || cluster.exists())
        && let Err(error) = keys::read(&cluster)
    {
        diagnoses.push(diagnosis(error.message).failed("copy cluster.key from the directory of another daemon"));
    }

    let mut files = vec![cluster, keys::admin_file(dir), keys::agent_file(dir)];
    files.extend(settings.tls.as_ref().map(|tls| tls.key.clone()));
    if let Some(MasterKeySource::File(file)) = &settings.master_keys {
        files.push(file.clone());
    }
    // The group may have access: Kubernetes gives secrets to a process in that way.
    files.retain(|file| {
        file.metadata()
            .is_ok_and(|metadata| metadata.permissions().mode() & 0o007 != 0)
    });
    for file in files.iter().map(|file| file.display()) {
        diagnoses.push(
            diagnosis(format!("the permissions of {file} are open to every user"))
                .warning(format!("run `chmod o= {file}`")),
        );
    }

    if diagnoses.is_empty() {
        diagnoses.push(diagnosis("no key file is open to other users".to_owned()));
    }
    diagnoses
}
