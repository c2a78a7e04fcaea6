//! One mongos process on a free port of the loopback interface.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Result;

use crate::ports::free_port;
use crate::process::Process;
use crate::replica_set::ReplicaSet;

/// A running mongos. Dropping it kills the process.
#[derive(Debug)]
pub struct Mongos {
    port: u16,
    log: PathBuf,
    command: Command,
    process: Process,
}

impl Mongos {
    /// Starts a mongos for these config servers, with their release and key file, and waits until it listens. Its log goes
    /// into `folder`.
    pub async fn start(config: &ReplicaSet, folder: &Path) -> Result<Mongos> {
        let (port, log) = (free_port()?, folder.join("mongos.log"));
        let mut command = Command::new(xtask::mongod::install(config.release())?.join("mongos"));
        let arguments = config.member(0).spec().arguments.iter();
        command
            .args(arguments.filter(|argument| argument.starts_with("--keyFile=")))
            .args(["--bind_ip", "127.0.0.1", "--nounixsocket", "--port", &port.to_string()])
            .args(["--setParameter", "diagnosticDataCollectionEnabled=false"])
            .arg(format!("--configdb={}/{}", config.name(), config.member(0).address()))
            .arg("--logpath")
            .arg(&log)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let mut process = Process::start("mongos", &mut command)?;
        process.until_it_listens(port, &log).await?;
        Ok(Mongos {
            port,
            log,
            command,
            process,
        })
    }

    /// Kills the process.
    pub fn kill(&mut self) -> Result<()> {
        self.process.kill()
    }

    /// Starts a mongos that was killed, on the same port.
    pub async fn start_again(&mut self) -> Result<()> {
        self.process = Process::start("mongos", &mut self.command)?;
        self.process.until_it_listens(self.port, &self.log).await
    }

    /// The port that it listens on.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// `127.0.0.1:PORT`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Its connection string.
    pub fn uri(&self) -> String {
        format!("mongodb://{}/?serverSelectionTimeoutMS=60000", self.address())
    }
}
