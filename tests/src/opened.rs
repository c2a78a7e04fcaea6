//! A running `headwater open`.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::Headwater;
use crate::wire::Wire;

/// An opened instant. It is closed when this is dropped.
pub struct Opened {
    /// The process.
    pub process: Child,
    /// The connection string that it printed.
    pub uri: String,
}

impl Opened {
    /// Runs `headwater open` on a free port, with arguments that have no spaces.
    pub async fn start(headwater: &Headwater, arguments: &str) -> Result<Opened> {
        let command = headwater.command(format!("open --listen 127.0.0.1:0 {arguments}").split_whitespace());
        let mut process = Command::from(command)
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let mut lines = BufReader::new(process.stdout.take().context("no output")?).lines();
        let uri = lines
            .next_line()
            .await?
            .with_context(|| format!("open {arguments} has failed"))?;
        Ok(Opened { process, uri })
    }

    /// A client of the Rust driver.
    pub async fn client(&self) -> Result<mongodb::Client> {
        Ok(mongodb::Client::with_uri_str(&self.uri).await?)
    }

    /// Its `host:port`.
    pub fn address(&self) -> &str {
        self.uri.rsplit(['/', '@']).nth(1).unwrap_or_default()
    }

    /// A connection without a driver.
    pub async fn wire(&self) -> Result<Wire> {
        Wire::connect(self.address()).await
    }
}

/// Runs a client that must succeed, and returns its output.
pub async fn output_of(mut client: std::process::Command, arguments: &[&str]) -> Result<String> {
    client.args(arguments).stdin(Stdio::null());
    let output = Command::from(client).kill_on_drop(true).output().await?;
    let [out, errors] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    ensure!(output.status.success(), "{arguments:?}: {out}{errors}");
    Ok(out.into_owned())
}
