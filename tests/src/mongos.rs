//! One mongos process on a free port of the loopback interface. Only the builds from 7.0 on have the program.

use std::process::Stdio;

use anyhow::{Result, ensure};
use xtask::mongod as mongods;

use crate::environment::TestEnvironment;
use crate::mongod::{free_port, log_tail, until_up};
use crate::process::Process;
use crate::replica_set::ReplicaSet;

/// A running mongos. Dropping it kills the process.
#[derive(Debug)]
pub struct Mongos {
    uri: String,
    _process: Process,
}

impl Mongos {
    /// Starts a mongos for these config servers, with their version and key file, and waits until it answers.
    pub async fn start(env: &TestEnvironment, config: &ReplicaSet) -> Result<Mongos> {
        let mut installed = tokio::task::block_in_place(|| mongods::install(config.version()))?;
        installed.program.set_file_name("mongos");
        let (port, log) = (free_port()?, env.new_folder("mongos")?.join("mongos.log"));
        let mut command = installed.command();
        let arguments = config.member(0).spec().arguments.iter();
        command
            .args(arguments.filter(|argument| argument.starts_with("--keyFile=")))
            .args(["--bind_ip", "127.0.0.1", "--nounixsocket", "--port", &port.to_string()])
            .arg(format!("--configdb={}/{}", config.name(), config.member(0).address()))
            .arg("--logpath")
            .arg(&log)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let mut process = Process::start("mongos", &mut command)?;
        until_up(port, || {
            ensure!(
                process.ended()?.is_none(),
                "mongos ended at its start:\n{}",
                log_tail(&log)
            );
            Ok(())
        })
        .await?;
        let uri = format!("mongodb://127.0.0.1:{port}/?serverSelectionTimeoutMS=60000");
        Ok(Mongos { uri, _process: process })
    }

    /// Its connection string.
    pub fn uri(&self) -> &str {
        &self.uri
    }
}
