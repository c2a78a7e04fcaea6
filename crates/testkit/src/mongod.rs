//! One mongod process on a free port of the loopback interface.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use bson::doc;
use mongodb::Client;
use mongodb::error::ErrorKind;

use crate::ports::free_port;
use crate::process::Process;
use crate::until;

/// Right after a restart, a server cannot verify the signed cluster time that its client has from before.
const KEY_NOT_FOUND: i32 = 211;

/// The options of a mongod.
#[derive(Clone, Debug)]
pub struct MongodSpec {
    /// One of [`xtask::mongod::RELEASES`], such as `8.0`.
    pub release: String,
    /// The name of its replica set; `None` for a standalone.
    pub replica_set: Option<String>,
    /// Size of its oplog.
    pub oplog_mib: u64,
    /// The size of its cache. A transaction must fit into a part of it.
    pub cache_mib: u32,
    /// `--setParameter`s.
    pub parameters: Vec<(String, String)>,
    /// Further arguments.
    pub arguments: Vec<String>,
    /// A shared library that is loaded before all others.
    pub preload: Option<PathBuf>,
}

/// Closes idle files soon. With ten thousand collections, there would be more open files than many machines permit for a
/// process. Allocates no journal files in advance, which take 200 MB for each server.
const ENGINE: &str =
    "file_manager=(close_idle_time=10,close_scan_interval=2,close_handle_minimum=2000),log=(prealloc=false)";

impl Default for MongodSpec {
    /// A standalone of the default release, with test commands and a small cache.
    fn default() -> Self {
        let parameters = [
            ("enableTestCommands", "1"),
            ("diagnosticDataCollectionEnabled", "false"),
            // A secondary would wait 15 seconds for its clients before it shuts down.
            ("shutdownTimeoutMillisForSignaledShutdown", "1000"),
        ];
        MongodSpec {
            release: xtask::mongod::default_release(),
            replica_set: None,
            oplog_mib: 990,
            cache_mib: 256,
            parameters: parameters
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .to_vec(),
            arguments: Vec::new(),
            preload: None,
        }
    }
}

impl MongodSpec {
    /// Chooses a release such as `6.0`, for a test whose subject it is.
    pub fn release(mut self, release: &str) -> Self {
        self.release = release.to_owned();
        self
    }

    /// Adds arguments.
    pub fn arguments(mut self, arguments: &[&str]) -> Self {
        self.arguments
            .extend(arguments.iter().map(|argument| (*argument).to_owned()));
        self
    }

    /// Sets a `--setParameter`.
    pub fn parameter(mut self, name: &str, value: impl ToString) -> Self {
        self.parameters.retain(|(known, _)| known != name);
        self.parameters.push((name.to_owned(), value.to_string()));
        self
    }
}

/// A mongod with its folder and port. Dropping it kills the process.
#[derive(Debug)]
pub struct Mongod {
    spec: MongodSpec,
    folder: PathBuf,
    port: u16,
    process: Option<Process>,
    client: Client,
}

impl Mongod {
    /// Starts a mongod with the data in `folder`, which may be empty, and waits until it answers.
    pub async fn start(spec: MongodSpec, folder: PathBuf) -> Result<Mongod> {
        let port = free_port()?;
        let client = Client::with_uri_str(uri(port)).await?;
        let mut mongod = Mongod {
            spec,
            folder,
            port,
            process: None,
            client,
        };
        mongod.run().await?;
        Ok(mongod)
    }

    async fn run(&mut self) -> Result<()> {
        let program = xtask::mongod::install(&self.spec.release)?.join("mongod");
        let data = self.data();
        fs::create_dir_all(&data)?;
        let mut command = Command::new(program);
        command
            .args(["--bind_ip", "127.0.0.1", "--nounixsocket", "--logappend"])
            .args([
                "--wiredTigerCacheSizeGB",
                &(f64::from(self.spec.cache_mib) / 1024.0).to_string(),
            ])
            .args(["--wiredTigerEngineConfigString", ENGINE])
            .args(["--port", &self.port.to_string()])
            .arg("--dbpath")
            .arg(&data)
            .arg("--logpath")
            .arg(self.log());
        match &self.spec.replica_set {
            Some(set) => command.args(["--replSet", set, "--oplogSize", &self.spec.oplog_mib.to_string()]),
            // A member that runs alone would create `config.system.sessions` with a UUID of its own. Back in its replica set,
            // it would abort when the primary creates that collection.
            None => command.args(["--setParameter", "disableLogicalSessionCacheRefresh=true"]),
        };
        for (name, value) in &self.spec.parameters {
            command.args(["--setParameter", &format!("{name}={value}")]);
        }
        // `cargo xtask test` names a library for all servers: see `xtask/src/rare_yields.rs`.
        let for_all = std::env::var_os("HEADWATER_MONGOD_PRELOAD").map(PathBuf::from);
        let libraries = Vec::from_iter(for_all.iter().chain(&self.spec.preload));
        if !libraries.is_empty() {
            command.env("LD_PRELOAD", std::env::join_paths(libraries)?);
        }
        command
            .args(&self.spec.arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let log = self.log();
        let process = self.process.insert(Process::start("mongod", &mut command)?);
        process.until_it_listens(self.port, &log).await?;
        // The client has no certificate.
        if !self.spec.arguments.iter().any(|argument| argument == "requireTLS") {
            until("mongod to load the keys of cluster times", || async {
                match self.client.database("admin").run_command(doc! { "ping": 1 }).await {
                    Err(e) if matches!(&*e.kind, ErrorKind::Command(failed) if failed.code == KEY_NOT_FOUND) => {
                        Ok(None)
                    }
                    pong => pong.map(Some).context("mongod does not answer"),
                }
            })
            .await?;
        }
        Ok(())
    }

    /// `127.0.0.1:PORT`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The port that it listens on.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// A connection string for this server only, whatever its role.
    pub fn uri(&self) -> String {
        uri(self.port)
    }

    /// A client of this server only; survives restarts.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Its options.
    pub fn spec(&self) -> &MongodSpec {
        &self.spec
    }

    /// Its options, to change them for the next start.
    pub fn spec_mut(&mut self) -> &mut MongodSpec {
        &mut self.spec
    }

    /// Its data folder.
    pub fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// Its log file.
    pub fn log(&self) -> PathBuf {
        self.folder.join("mongod.log")
    }

    /// Whether the process is running.
    pub fn is_running(&mut self) -> bool {
        matches!(self.process.as_mut().map(Process::ended), Some(Ok(None)))
    }

    /// Shuts it down cleanly.
    pub async fn stop(&mut self) -> Result<()> {
        if let Some(mut process) = self.process.take() {
            process.stop().await?;
        }
        Ok(())
    }

    /// Kills it, as a power failure would.
    pub fn kill(&mut self) -> Result<()> {
        self.process.take().map_or(Ok(()), |mut process| process.kill())
    }

    /// The process, to freeze and resume it; `None` if it is not running.
    pub fn process(&self) -> Option<&Process> {
        self.process.as_ref()
    }

    /// Restarts it with the same port and data, after [`Mongod::stop`] or [`Mongod::kill`].
    pub async fn start_again(&mut self) -> Result<()> {
        ensure!(!self.is_running(), "mongod runs already");
        self.run().await
    }
}

impl Drop for Mongod {
    /// A test only sees refused connections when its server has crashed, and the log is removed with the test's directory.
    fn drop(&mut self) {
        if let Some(Ok(Some(status))) = self.process.as_mut().map(Process::ended)
            && !status.success()
        {
            let log = fs::read_to_string(self.log()).unwrap_or_default();
            eprintln!("the mongod on port {} ended by itself with {status}", self.port);
            for line in log.lines().filter(|line| line.contains(r#""s":"F""#)) {
                eprintln!("{line:.600}");
            }
        }
    }
}

fn uri(port: u16) -> String {
    format!("mongodb://127.0.0.1:{port}/?directConnection=true&serverSelectionTimeoutMS=60000")
}
