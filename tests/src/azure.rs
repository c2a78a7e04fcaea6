//! An emulator of Azure Blob Storage on a free port, with one container.

use std::path::Path;
use std::process::Stdio;

use anyhow::Result;
use tokio::process::Command;
use xtask::azure_double::{self, AzureDouble};

use crate::ports::free_port;
use crate::process::Process;
use crate::until;

/// The name of the container.
pub const CONTAINER: &str = "backups";

/// The emulator. Dropping it kills it and loses its contents.
#[derive(Debug)]
pub struct Azure {
    port: u16,
    _process: Process,
}

impl Azure {
    /// Starts the emulator, and installs it first if necessary.
    pub async fn start() -> Result<Azure> {
        let installed = azure_double::install()?;
        let port = free_port()?;
        let mut command = installed.command(port);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let double = Azure {
            port,
            _process: Process::start("the double of Azure", &mut command)?,
        };
        until("the double of Azure to make a container", || async {
            let mut made = Command::from(AzureDouble::make_container(port, CONTAINER));
            let made = made.stderr(Stdio::null()).status().await?;
            Ok(made.success().then_some(()))
        })
        .await?;
        Ok(double)
    }

    /// The port that it listens on.
    pub fn port(&self) -> u16 {
        self.port
    }
}

/// The URI of a store below `prefix`, on the emulator or on a proxy at this port. The file `key` holds the account's key.
pub fn uri(port: u16, prefix: &str, key: &Path) -> String {
    let account = azure_double::ACCOUNT;
    let endpoint = format!("http://127.0.0.1:{port}/{account}");
    format!(
        "az://{CONTAINER}/{prefix}?account={account}&keyFile={}&endpoint={endpoint}",
        key.display()
    )
}
