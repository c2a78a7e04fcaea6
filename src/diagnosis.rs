//! Tests and describes the machine of a daemon, for `headwater doctor` and `headwater support bundle`.

mod certificates;
mod keys;
pub mod location;
pub mod recent_log;
mod storage;

use std::fmt;
use std::net::TcpListener;
use std::sync::Arc;

use async_trait::async_trait;
use futures::future::join_all;
use headwater_config::{MasterKeySource, Settings};
use headwater_daemon_context::machine::Machine;
use headwater_daemon_context::probed_store::ProbedStore;
use headwater_host::Host;
use headwater_model::{DeploymentName, StoreUri, WrappedKey};
use headwater_protocol::diagnosis::{Diagnosis, MachineMarks, NodeReport};

/// The machine that this process runs on.
pub struct ThisMachine {
    /// The settings of the daemon.
    pub settings: Settings,
    /// Clock, entropy and blocking work.
    pub host: Host,
    /// The stores and second copies of the daemon, if it runs.
    pub stores: Vec<Arc<ProbedStore>>,
}

impl fmt::Debug for ThisMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ThisMachine")
    }
}

#[async_trait]
impl Machine for ThisMachine {
    async fn diagnose(&self, subject: &str, data_keys: &[(DeploymentName, WrappedKey)]) -> Vec<Diagnosis> {
        let mut stores = Vec::new();
        for store in &self.stores {
            stores.push(storage::diagnose_open_store(subject, store, &self.host));
        }
        let master_keys = keys::diagnose_master_keys(subject, &self.settings, data_keys, &self.host);
        let flush = storage::diagnose_flush(subject, &self.settings.dir, &self.host);
        let (mut found, flush, master_keys) = tokio::join!(join_all(stores), flush, master_keys);
        found.extend(flush);
        found.extend(master_keys);
        found.push(diagnose_channels(subject, &self.settings));
        found.push(crate::cores::diagnose(subject, &self.host, &self.settings));

        let subject = subject.to_owned();
        let settings = self.settings.clone();
        let now_ms = self.host.clock.now_ms();
        let diagnose_files = move || {
            [
                keys::diagnose_files(&subject, &settings),
                storage::diagnose_space(&subject, &settings),
                certificates::diagnose(&subject, &settings, now_ms / 1000),
            ]
        };
        found.extend(self.host.blocking(diagnose_files).await.concat());
        found
    }

    async fn store_beside(&self, members: Vec<MachineMarks>) -> Option<StoreUri> {
        let settings = self.settings.clone();
        let find = move || {
            if location::are_here(&members) {
                location::store_only_here(&settings).cloned()
            } else {
                None
            }
        };
        self.host.blocking(find).await
    }

    async fn unseen_key_change(&self) -> Option<String> {
        let settings = self.settings.clone();
        self.host
            .blocking(move || crate::master_keys::unseen_change(&settings))
            .await
    }

    fn report(&self) -> NodeReport {
        NodeReport {
            system: system(),
            settings: without_secrets(&self.settings),
            log: recent_log::lines(),
            ..NodeReport::default()
        }
    }
}

/// The subject of tests that need no daemon.
pub const HERE: &str = "this machine";

/// Tests whether a daemon could work with these settings.
pub async fn before_start(settings: Settings, host: Host) -> Vec<Diagnosis> {
    let listen = settings.listen;
    let mut found = vec![match TcpListener::bind(listen) {
        Ok(_) => Diagnosis::new("service", HERE, format!("{listen} is free")),
        Err(error) => {
            let found = Diagnosis::new("service", HERE, format!("cannot listen at {listen}: {error}"));
            match error.kind() {
                std::io::ErrorKind::AddrInUse => found.warning("unless that is the daemon itself, change net.listen"),
                _ => found.failed("set net.listen to an address of this machine"),
            }
        }
    }];

    found.push(storage::diagnose_directory(HERE, &settings.dir, &host));
    for uri in settings.all_stores() {
        found.push(storage::diagnose_closed_store(HERE, uri, &host).await);
    }

    let machine = ThisMachine {
        settings,
        host,
        stores: Vec::new(),
    };
    found.extend(machine.diagnose(HERE, &[]).await);
    found
}

fn diagnose_channels(subject: &str, settings: &Settings) -> Diagnosis {
    let to = &settings.channels;
    let diagnosis = |text| Diagnosis::new("notifications", subject, text);
    if to.webhook.is_some() || to.slack.is_some() || to.teams.is_some() || to.pager_duty.is_some() || to.email.is_some()
    {
        diagnosis("a channel is set; `headwater alerts test` sends a message to it")
    } else {
        diagnosis("no channel is set, so nobody is notified of alerts")
            .warning("set one in the section `alerts`, unless Prometheus watches this daemon")
    }
}

/// The version of this program, and what it runs on.
pub fn system() -> String {
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let processors = headwater_host::real::available_cores();
    let version = env!("CARGO_PKG_VERSION");
    let architecture = std::env::consts::ARCH;
    format!(
        "Headwater {version}, Linux {}, {architecture}, {processors} processors",
        kernel.trim()
    )
}

/// The settings in effect. Stores and channels hide their secrets by their types; a command may have one in an argument.
pub fn without_secrets(settings: &Settings) -> Vec<String> {
    let mut settings = settings.clone();
    if let Some(MasterKeySource::Command { command, .. }) = &mut settings.master_keys {
        *command = "***".to_owned();
    }
    format!("{settings:#?}").lines().map(recent_log::redacted).collect()
}
