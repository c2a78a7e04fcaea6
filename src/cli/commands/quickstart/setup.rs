//! The settings of a quickstart, and what it tells its user about them.

use std::path::PathBuf;

use clap::Args;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_config::Settings;
use headwater_config::keys::{ENCRYPTION_BY_DEFAULT, ENCRYPTION_MASTER_KEY_FILE, NET_LISTEN, NODE_DIR, STORE_URI};
use headwater_config::settings::text_of;
use headwater_model::{StoreUri, redact};
use headwater_protocol::admin::DeploymentView;

use crate::cli::commands::daemon;
use crate::cli::commands::past::quoted;
use crate::cli::support::typed;
use crate::diagnosis::location;
use crate::local;

/// The options that a quickstart shares with a daemon.
#[derive(Debug, Default, Args)]
pub struct Setup {
    /// Directory for state and keys, and without --store for the backups [default: ~/.local/share/headwater]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Address and port to listen on [default: 127.0.0.1:7480]
    #[arg(long, value_name = "ADDR")]
    listen: Option<String>,
    /// Backup store: file:PATH, s3://…, gs://…, az://… or mongodb://…; see docs/guides/storage.md [default: DIR/store]
    #[arg(long, value_name = "URI")]
    store: Option<String>,
    /// Encrypt a new backup with the master key in this file, which `headwater key new --to FILE` creates
    #[arg(long, value_name = "FILE")]
    master_key_file: Option<String>,
    /// Settings file, as for a daemon: store, encryption, notifications and more
    // HEADWATER_CONFIG is not read, since it would point an existing quickstart at the directory of a daemon.
    #[arg(long, value_name = "FILE", value_parser = typed::path())]
    config: Option<PathBuf>,
}

impl Setup {
    /// Merges the settings from flags, environment and file.
    pub fn settings(&self) -> Outcome<Settings> {
        let config = self.config.as_deref();
        let configured_dir = daemon::resolve_from_sources([], config, |sources| text_of(sources, NODE_DIR))?;
        let mut dir = self.dir.clone();
        if dir.is_none() && configured_dir.is_empty() {
            dir = Some(local::data_dir(&typed::variable));
        }
        let encrypt = self.master_key_file.is_some().then(|| "on".to_owned());

        let flags = [
            (NODE_DIR, "--dir", dir.map(|dir| dir.display().to_string())),
            (NET_LISTEN, "--listen", self.listen.clone()),
            (STORE_URI, "--store", self.store.clone()),
            (
                ENCRYPTION_MASTER_KEY_FILE,
                "--master-key-file",
                self.master_key_file.clone(),
            ),
            (ENCRYPTION_BY_DEFAULT, "--master-key-file", encrypt),
        ];
        let settings = daemon::settings(flags, config)?;
        if settings.tls.is_some() {
            let error = CommandError::new(Exit::Usage, "a quickstart does not support TLS, but net.tls is set");
            return Err(error.help("use the commands `daemon` and `agent` for TLS, or remove net.tls"));
        }
        Ok(settings)
    }

    /// The command that saves the recovery kit of `store`, for a terminal that lacks the variables of this process.
    pub fn kit_command(&self, store: &StoreUri, variable: &dyn Fn(&str) -> Option<String>) -> String {
        // The default store follows the directory, whose default is another one in `key export`.
        let store = match store {
            StoreUri::File(_) => Some(store.to_string()),
            _ => self.store.clone().or_else(|| variable(&STORE_URI.variable())),
        };
        let key_file = self
            .master_key_file
            .clone()
            .or_else(|| variable(&ENCRYPTION_MASTER_KEY_FILE.variable()));
        let options = [
            ("--config", self.config.as_ref().map(|file| file.display().to_string())),
            ("--store", store.as_deref().map(redact::argument)),
            ("--master-key-file", key_file),
        ];

        let given = options
            .into_iter()
            .filter_map(|(flag, value)| Some(format!("{flag} {}", quoted(&value?))));
        format!("headwater key export {} --to-dir kit", Vec::from_iter(given).join(" "))
    }
}

/// Lines that say where the backup is, and what it lacks to be safe.
pub fn backup_lines(settings: &Settings, deployment: &DeploymentView) -> Vec<String> {
    let encryption = match (&deployment.encryption, settings.encrypt) {
        (Some(_), _) => "encrypted",
        (None, false) => "not encrypted",
        (None, true) => "NOT encrypted, since it began without a key; another --name begins an encrypted one",
    };
    let mut lines = vec![format!("  backup   {} ({encryption})", settings.store)];
    lines.extend(settings.oplog_store.iter().map(|store| format!("  oplog    {store}")));
    lines.extend(settings.copies.iter().map(|copy| format!("  copy     {}", copy.uri)));

    if location::store_only_here(settings).is_some() {
        lines.push("  warning: the backup would be lost with this machine; see docs/guides/one-server.md".to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kit_is_saved_of_the_store_in_use_wherever_that_is_set() {
        let in_bucket = "s3://backups/db1?region=eu-west-1&credentialsFile=aws";
        let command = |setup: &Setup, store: &str| setup.kit_command(&store.parse().unwrap(), &|_| None);
        assert_eq!(
            command(&Setup::default(), "file:/my data/store"),
            "headwater key export --store 'file:/my data/store' --to-dir kit"
        );

        let of_file = Setup {
            config: Some("h.yaml".into()),
            ..Setup::default()
        };
        assert_eq!(
            command(&of_file, in_bucket),
            "headwater key export --config h.yaml --to-dir kit"
        );

        let of_variable = |uri: &str| {
            let variable = |name: &str| (name == "HEADWATER_STORE_URI").then(|| uri.to_owned());
            of_file.kit_command(&uri.parse().unwrap(), &variable)
        };
        assert!(of_variable(in_bucket).contains(&format!("--store '{in_bucket}'")));
        assert!(!of_variable("s3://id:s3cr3t@backups/db1").contains("s3cr3t"));
    }
}
