//! Runs the `headwater` program like a user: daemon, agent, quickstart, and commands.

use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use headwater_testkit::until_with_backoff;
use serde_json::Value;

use crate::certificates::Certificate;
use crate::ports::free_port;
use crate::process::{Process, log_tail};

const SNAPSHOT_INTERVAL: &str = "HEADWATER_SNAPSHOTS_INTERVAL";
const DELETION_DELAY: &str = "HEADWATER_STORE_DELETION_DELAY";

/// A daemon, an agent, and commands for them. Dropping it kills the processes.
#[derive(Debug)]
pub struct Headwater {
    binary: PathBuf,
    folder: PathBuf,
    port: u16,
    daemon: Option<Process>,
    agent: Option<Process>,
    agent_flags: Vec<&'static str>,
    /// Addresses of the service, if commands shall not call the own daemon only.
    services: Option<String>,
    environment: Vec<(String, String)>,
    store: Option<String>,
    /// The CA certificates that commands and agents trust. Without them, everything uses plain HTTP.
    ca_file: Option<PathBuf>,
    steps_back: bool,
}

/// The result of a command.
#[derive(Clone, Debug)]
pub struct Ended {
    /// The exit code; -1 if a signal ended it.
    pub code: i32,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Headwater {
    /// Finds the program: `HEADWATER_BIN`, else the one that this workspace built with the profile of the running test.
    pub fn find(folder: PathBuf) -> Result<Headwater> {
        let binary = match std::env::var_os("HEADWATER_BIN") {
            Some(path) => PathBuf::from(path),
            None => built_beside(&std::env::current_exe()?).context("cannot find where the build puts its binaries")?,
        };
        ensure!(
            binary.is_file(),
            "{} is missing: run `cargo build -p headwater` or name the binary in HEADWATER_BIN",
            binary.display()
        );
        Ok(Headwater {
            binary,
            folder,
            port: free_port()?,
            daemon: None,
            agent: None,
            agent_flags: Vec::new(),
            services: None,
            environment: vec![
                // The disk of the machine may be nearly full, and no test is to depend on that.
                ("HEADWATER_ALERTS_FREE_SPACE".to_owned(), "0%".to_owned()),
                // No test can wait a week for the effect of a deletion.
                (DELETION_DELAY.to_owned(), "0s".to_owned()),
                // The schedule follows the time of day, and would add a snapshot to whichever test runs then.
                (SNAPSHOT_INTERVAL.to_owned(), "52w".to_owned()),
            ],
            store: None,
            ca_file: None,
            steps_back: false,
        })
    }

    /// Adds an environment variable for commands, and for daemon and agent from their next start on.
    pub fn with_env(mut self, name: &str, value: &str) -> Headwater {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Lets deletions wait in the trash; an empty text gives the product's default.
    pub fn with_deletion_delay(self, delay: &str) -> Headwater {
        self.with_env(DELETION_DELAY, delay)
    }

    /// Schedules snapshots; an empty text leaves the interval to the settings file, or the product's default.
    pub fn with_snapshot_interval(self, interval: &str) -> Headwater {
        self.with_env(SNAPSHOT_INTERVAL, interval)
    }

    /// Turns on TLS: daemons use `certificate`, and everything trusts the authorities in `ca_file`.
    pub fn with_tls(mut self, ca_file: &Path, certificate: &Certificate) -> Headwater {
        for (name, file) in [
            ("HEADWATER_NET_TLS_CERT_FILE", certificate.cert.as_path()),
            ("HEADWATER_NET_TLS_KEY_FILE", &certificate.key),
            ("HEADWATER_NET_TLS_CA_FILE", ca_file),
            ("HEADWATER_CA_FILE", ca_file),
        ] {
            self = self.with_env(name, &file.display().to_string());
        }
        self.ca_file = Some(ca_file.to_owned());
        self
    }

    /// Runs its processes with a low priority (`nice`), so that on a small machine they do not take time from the servers
    /// that are measured.
    pub fn stepping_back(mut self) -> Headwater {
        self.steps_back = true;
        self
    }

    /// The URL of a daemon that listens on this address.
    pub fn url(&self, address: &str) -> String {
        let scheme = if self.ca_file.is_some() { "https" } else { "http" };
        format!("{scheme}://{address}")
    }

    /// Uses another build of the program: for commands from now on, for daemon and agent from their next start on.
    pub fn run_binary(&mut self, binary: &Path) {
        self.binary = binary.to_owned();
    }

    /// The build in use.
    pub fn binary(&self) -> &Path {
        &self.binary
    }

    /// Uses this store instead of the one in the node's folder.
    pub fn with_store(mut self, uri: &str) -> Headwater {
        self.store = Some(uri.to_owned());
        self
    }

    /// The URI of the store, for daemons that share it.
    pub fn shared_store(&self) -> String {
        let own = || format!("file:{}", self.folder.join("store").display());
        self.store.clone().unwrap_or_else(own)
    }

    /// The folder of the node: its keys, its Raft log, its cache and, by default, its store.
    pub fn node_folder(&self) -> PathBuf {
        self.folder.join("node")
    }

    /// The addresses of the service.
    pub fn service(&self) -> String {
        let own = || self.url(&format!("127.0.0.1:{}", self.port));
        self.services.clone().unwrap_or_else(own)
    }

    /// The port that its daemon listens on.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Sends commands to these addresses from now on, separated by commas.
    pub fn talk_to(&mut self, services: &str) {
        self.services = Some(services.to_owned());
    }

    /// The folder with all files of these processes.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The administrator's key, which exists once the daemon has started.
    pub fn admin_key(&self) -> Result<String> {
        let file = self.node_folder().join("admin.key");
        let key = std::fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
        Ok(key.trim().to_owned())
    }

    /// Starts or restarts the daemon, and waits until it listens.
    pub async fn start_daemon(&mut self) -> Result<()> {
        let folder = self.node_folder();
        let listen = format!("127.0.0.1:{}", self.port);
        let mut command = self.logged("daemon")?;
        command
            .arg("daemon")
            .arg("--dir")
            .arg(folder)
            .args(["--listen", &listen]);
        if let Some(store) = &self.store {
            command.args(["--store", store]);
        }
        self.daemon = Some(Process::start("headwater daemon", &mut command)?);
        self.wait_until_it_listens("daemon").await
    }

    /// Starts or restarts the agent. The daemon must have started before, since it creates the agent's key.
    pub async fn start_agent(&mut self) -> Result<()> {
        self.start_agent_at(&self.service()).await
    }

    /// Starts the agent with another address for the service, such as that of a proxy.
    pub async fn start_agent_at(&mut self, service: &str) -> Result<()> {
        let key = self.node_folder().join("agent.key");
        self.start_agent_as(service, &key)
    }

    /// Starts the agent with another key.
    pub fn start_agent_with_key(&mut self, key: &Path) -> Result<()> {
        self.start_agent_as(&self.service(), key)
    }

    /// Adds flags for the agent, from its next start on.
    pub fn with_agent_flags(mut self, flags: &[&'static str]) -> Headwater {
        self.agent_flags.extend(flags);
        self
    }

    fn start_agent_as(&mut self, service: &str, key: &Path) -> Result<()> {
        let mut command = self.logged("agent")?;
        command
            .arg("agent")
            .args(["--service", service])
            .args(&self.agent_flags);
        command.arg("--key-file").arg(key);
        command.arg("--id-file").arg(self.folder.join("agent.id"));
        self.agent = Some(Process::start("headwater agent", &mut command)?);
        Ok(())
    }

    /// Starts a quickstart that backs up `uri` as the deployment `name`. It replaces the daemon.
    pub async fn start_quickstart(&mut self, uri: &str, name: &str) -> Result<()> {
        let folder = self.node_folder();
        let listen = format!("127.0.0.1:{}", self.port);
        let mut command = self.logged("daemon")?;
        command
            .arg("quickstart")
            .args(["--uri", uri, "--name", name, "--listen", &listen])
            .arg("--dir")
            .arg(folder);
        self.daemon = Some(Process::start("headwater quickstart", &mut command)?);
        self.wait_until_it_listens("daemon").await
    }

    /// The process of the daemon or quickstart, to stop, kill or freeze it. To restart it, repeat the call that started it.
    pub fn daemon(&mut self) -> Result<&mut Process> {
        self.daemon.as_mut().context("the daemon was not started")
    }

    /// The process of the agent.
    pub fn agent(&mut self) -> Result<&mut Process> {
        self.agent.as_mut().context("the agent was not started")
    }

    /// The last lines in the log of `daemon` or `agent`.
    pub fn log_tail(&self, role: &str) -> String {
        log_tail(&self.log(role))
    }

    /// The log of `daemon` or `agent`, which contains all its starts.
    pub fn log(&self, role: &str) -> PathBuf {
        self.folder.join(format!("{role}.log"))
    }

    /// A command for this node, with the administrator's key.
    pub fn command<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Command {
        let mut command = self.program(&self.binary);
        command
            .args(arguments)
            .env("HEADWATER_SERVICE", self.service())
            .env("HEADWATER_KEY_FILE", self.node_folder().join("admin.key"))
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null());
        if let Some(ca) = &self.ca_file {
            command.env("HEADWATER_CA_FILE", ca);
        }
        command
    }

    /// A command line of the shell that begins with this program, on a terminal of 80 columns at which nobody answers.
    pub fn on_terminal(&self, arguments: &str) -> Command {
        let piped = self.command(["status"]);
        let variables = piped.get_envs().filter_map(|(name, value)| Some((name, value?)));
        let line = format!("stty cols 80; '{}' {arguments}", self.binary.display());

        let mut script = Command::new("script");
        script.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
        script.envs(variables).stdin(Stdio::null());
        script
    }

    /// Runs a command and returns its result, successful or not.
    pub async fn run<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Result<Ended> {
        Headwater::end(self.command(arguments)).await
    }

    /// Runs a command that was changed by the caller.
    pub async fn end(command: Command) -> Result<Ended> {
        let output = tokio::process::Command::from(command)
            .kill_on_drop(true)
            .output()
            .await?;
        Ok(Ended {
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }

    /// Runs a command with `--output json`, which must succeed, and returns its output.
    pub async fn json(&self, arguments: &[&str]) -> Result<Value> {
        let ended = self.run(arguments.iter().copied().chain(["--output", "json"])).await?;
        let shown = arguments.join(" ");
        ensure!(
            ended.code == 0,
            "`headwater {shown}` ended with {}:\n{}\n{}\nthe daemon's log ends so:\n{}",
            ended.code,
            ended.stdout,
            ended.stderr,
            self.log_tail("daemon")
        );
        serde_json::from_str(&ended.stdout)
            .with_context(|| format!("`headwater {shown}` printed no JSON: {}", ended.stdout))
    }

    /// The answer to `GET path` without a key.
    pub async fn get(&self, path: &str) -> Result<String> {
        let answer = self.successful(&format!("GET {path}"), None, None).await?;
        Ok(String::from_utf8(answer)?)
    }

    /// The status, without starting a program for it.
    pub async fn status_by_http(&self) -> Result<Value> {
        self.json_by_http("GET /api/v1/status", "admin.key", None).await
    }

    /// Sends a request for orders as an agent does.
    pub async fn orders_by_http(&self, request: &Value) -> Result<Value> {
        self.json_by_http("POST /agent/v1/orders", "agent.key", Some(request))
            .await
    }

    /// Sends a request with a key of the daemon's folder. It must succeed, and its answer must be JSON.
    pub async fn json_by_http(&self, route: &str, key_file: &str, body: Option<&Value>) -> Result<Value> {
        let answer = self
            .successful(route, Some(&self.node_folder().join(key_file)), body)
            .await?;
        serde_json::from_slice(&answer).with_context(|| format!("{route}: {}", String::from_utf8_lossy(&answer)))
    }

    async fn successful(&self, route: &str, key: Option<&Path>, body: Option<&Value>) -> Result<Vec<u8>> {
        let (status, answer) = self.request(route, key, body).await?;
        let text = String::from_utf8_lossy(&answer);
        ensure!(status == 200, "{route} was answered with {status}: {text}");
        Ok(answer)
    }

    /// Sends a request, with the key in a file if one is given. Returns status and body.
    pub async fn request(&self, route: &str, key: Option<&Path>, body: Option<&Value>) -> Result<(u16, Vec<u8>)> {
        let body = body.map(Value::to_string).unwrap_or_default();
        self.send(route, key, "application/json", body.as_bytes()).await
    }

    /// The same with a body of any type.
    pub async fn send(&self, route: &str, key: Option<&Path>, kind: &str, body: &[u8]) -> Result<(u16, Vec<u8>)> {
        let (method, path) = route.split_once(' ').context("a route has a method and a path")?;
        let mut request = http_client()?.request(method.parse()?, self.service() + path);
        if let Some(key) = key {
            request = request.bearer_auth(std::fs::read_to_string(key)?.trim());
        }

        let answer = request.header("content-type", kind).body(body.to_vec()).send().await?;
        Ok((answer.status().as_u16(), answer.bytes().await?.into()))
    }

    /// Repeats a command with JSON output until `wanted` finds a value in it.
    pub async fn until<T>(&self, what: &str, arguments: &[&str], wanted: impl Fn(&Value) -> Option<T>) -> Result<T> {
        let outcome = until_with_backoff(what, || async { Ok(wanted(&self.json(arguments).await?)) }).await;
        outcome.with_context(|| format!("the daemon's log ends so:\n{}", self.log_tail("daemon")))
    }

    fn program(&self, binary: &Path) -> Command {
        if !self.steps_back {
            return Command::new(binary);
        }
        let mut command = Command::new("nice");
        command.args(["-n", "19"]).arg(binary);
        command
    }

    pub(crate) fn logged(&self, role: &str) -> Result<Command> {
        self.logged_from(&self.binary, role)
    }

    /// A command that runs this build, and logs to the file of `role`.
    pub(crate) fn logged_from(&self, binary: &Path, role: &str) -> Result<Command> {
        let log = File::options().create(true).append(true).open(self.log(role))?;
        let mut command = self.program(binary);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        command
            .env("HOME", &self.folder)
            .env("XDG_DATA_HOME", self.folder.join("data"))
            .envs(self.environment.iter().cloned());
        Ok(command)
    }

    async fn wait_until_it_listens(&mut self, role: &str) -> Result<()> {
        let log = self.log(role);
        let port = self.port;
        let process = self.daemon()?;
        process.until_it_listens(port, &log).await?;
        // A daemon that is stopped while connections wait for its workers logs an error, so this waits for any answer.
        let answered = http_client()?.get(format!("http://127.0.0.1:{port}/livez")).send();
        let _ = tokio::time::timeout(std::time::Duration::from_secs(5), answered).await;
        Ok(())
    }
}

/// A client for plain HTTP. Each request gets its own, so that no connection outlives a daemon that a test kills.
fn http_client() -> Result<reqwest::Client> {
    headwater_host::real::use_aws_lc();
    let builder = reqwest::Client::builder().tls_certs_only([]).no_proxy();
    Ok(builder.redirect(reqwest::redirect::Policy::none()).build()?)
}

/// Finds the program beside a test: tests are in `target/PROFILE/build/PACKAGE/HASH/out`, programs in `target/PROFILE`.
fn built_beside(test: &Path) -> Option<PathBuf> {
    let folder = test.parent()?;
    let profile = if folder.ends_with("out") {
        folder.ancestors().nth(4)?
    } else {
        folder
    };
    Some(profile.join("headwater"))
}
