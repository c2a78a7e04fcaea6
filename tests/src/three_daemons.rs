//! A cluster of several daemons on one machine, with several agents. Tests kill, freeze, isolate and replace them.

mod verification;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use headwater_testkit::until_with_backoff;
use serde_json::Value;

use crate::headwater::Headwater;
use crate::ports::free_port;
use crate::process::Process;
use crate::proxy::{Proxy, Rules, Way};

/// A cluster. Daemons and agents are counted from 0. The index of a daemon differs from the number of its node.
#[derive(Debug)]
pub struct ThreeDaemons {
    headwater: Headwater,
    daemons: Vec<Place>,
    agents: Vec<Option<Process>>,
    /// The build that agents use from their next start on.
    agent_binary: PathBuf,
    rules: Option<Rules>,
}

#[derive(Debug)]
struct Place {
    /// The build that the daemon uses from its next start on.
    binary: PathBuf,
    folder: PathBuf,
    port: u16,
    gate: Option<Proxy>,
    /// The file from which libfaketime reads how far its clock is wrong.
    clock: Option<PathBuf>,
    process: Option<Process>,
}

impl Place {
    fn listens_at(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The address at which other daemons call it.
    fn address(&self) -> String {
        let gate = self.gate.as_ref().map(Proxy::address);
        gate.unwrap_or_else(|| self.listens_at())
    }
}

impl ThreeDaemons {
    /// Starts so many daemons, and waits until all of them vote.
    pub async fn start(headwater: Headwater, daemons: usize) -> Result<ThreeDaemons> {
        ThreeDaemons::start_among(headwater, daemons, None, false).await
    }

    /// Like [`ThreeDaemons::start`], with proxies between the daemons. Commands and agents call the daemons directly.
    pub async fn start_gated(headwater: Headwater, daemons: usize) -> Result<ThreeDaemons> {
        ThreeDaemons::start_among(headwater, daemons, Some(Rules::default()), false).await
    }

    /// Like [`ThreeDaemons::start`], with clocks that [`ThreeDaemons::set_clock`] can change.
    pub async fn start_with_clocks(headwater: Headwater, daemons: usize) -> Result<ThreeDaemons> {
        ThreeDaemons::start_among(headwater, daemons, None, true).await
    }

    async fn start_among(
        headwater: Headwater,
        daemons: usize,
        rules: Option<Rules>,
        has_clocks: bool,
    ) -> Result<ThreeDaemons> {
        let mut places = Vec::new();
        for number in 0..daemons {
            let port = free_port()?;
            places.push(Place {
                binary: headwater.binary().to_owned(),
                folder: match number {
                    0 => headwater.node_folder(),
                    _ => headwater.folder().join(format!("node-{number}")),
                },
                port,
                gate: match &rules {
                    Some(rules) => Some(Proxy::before(number, port, rules).await?),
                    None => None,
                },
                clock: has_clocks.then(|| headwater.folder().join(format!("clock-{number}"))),
                process: None,
            });
        }
        let mut trio = ThreeDaemons {
            agent_binary: headwater.binary().to_owned(),
            headwater,
            daemons: places,
            agents: Vec::new(),
            rules,
        };
        trio.ask_all_but(None);
        for number in 0..daemons {
            if has_clocks {
                trio.set_clock(number, "+0")?;
            }
            trio.start_daemon(number).await?;
        }
        trio.until_whole().await?;
        Ok(trio)
    }

    /// The command line, with the addresses of all daemons.
    pub fn commands(&self) -> &Headwater {
        &self.headwater
    }

    /// Lets a daemon use this build from its next start on.
    pub fn upgrade_daemon(&mut self, number: usize, binary: &Path) -> Result<()> {
        let place = self.daemons.get_mut(number).context("no such daemon")?;
        place.binary = binary.to_owned();
        Ok(())
    }

    /// Makes the clock of a daemon wrong within a second, as by `+20m`, or right again with `+0`.
    pub fn set_clock(&self, number: usize, offset: &str) -> Result<()> {
        let clock = self.daemons.get(number).and_then(|place| place.clock.as_ref());
        let clock = clock.context("that daemon has the real clock")?;
        let draft = clock.with_extension("new");
        std::fs::write(&draft, offset)?;
        Ok(std::fs::rename(draft, clock)?)
    }

    /// Lets agents use this build from their next start on.
    pub fn upgrade_agents(&mut self, binary: &Path) {
        self.agent_binary = binary.to_owned();
    }

    /// Lets commands use this build from now on.
    pub fn upgrade_commands(&mut self, binary: &Path) {
        self.headwater.run_binary(binary);
    }

    /// The command line of a build, with the address of a single daemon, to see the state that this one knows.
    pub fn commands_to(&self, number: usize, binary: &Path) -> Result<Headwater> {
        let place = self.daemons.get(number).context("no such daemon")?;
        let mut commands = Headwater::find(self.headwater.folder().to_owned())?;
        commands.run_binary(binary);
        commands.talk_to(&self.headwater.url(&place.listens_at()));
        Ok(commands)
    }

    /// Starts or restarts a daemon, and waits until it listens. With an empty folder it joins as a new node.
    pub async fn start_daemon(&mut self, number: usize) -> Result<()> {
        self.launch_daemon(number)?;
        let log = self.headwater.log(&format!("daemon-{number}"));
        let place = self.daemons.get_mut(number).context("no such daemon")?;
        let process = place.process.as_mut().context("the daemon was not started")?;
        process.until_it_listens(place.port, &log).await
    }

    /// Starts a daemon without waiting, for one that the cluster must refuse.
    pub fn launch_daemon(&mut self, number: usize) -> Result<()> {
        let role = format!("daemon-{number}");
        let place = self.daemons.get(number).context("no such daemon")?;
        let mut command = self.headwater.logged_from(&place.binary, &role)?;
        if let Some(clock) = &place.clock {
            command.env("LD_PRELOAD", xtask::tools::libfaketime()?);
            command.env("FAKETIME_TIMESTAMP_FILE", clock);
            command.envs([("FAKETIME_CACHE_DURATION", "1"), ("DONT_FAKE_MONOTONIC", "1")]);
        }
        let others: Vec<String> = self
            .daemons
            .iter()
            .filter(|other| other.port != place.port)
            .map(Place::address)
            .collect();
        command
            .arg("daemon")
            .arg("--dir")
            .arg(&place.folder)
            .args(["--listen", &place.listens_at(), "--advertise", &place.address()])
            .args(["--store", &self.headwater.shared_store()]);
        match number {
            0 => command.arg("--init"),
            _ => command
                .args(["--join", &others.join(",")])
                .arg("--cluster-key")
                .arg(self.daemons[0].folder.join("cluster.key")),
        };
        let process = Process::start(&format!("headwater {role}"), &mut command)?;
        self.daemons[number].process = Some(process);
        Ok(())
    }

    /// Blocks one direction of the calls from the daemon `caller` to the daemon `called`.
    pub async fn shut(&self, caller: usize, called: usize, way: Way) -> Result<()> {
        let rules = self.rules.as_ref().context("these daemons have no gates")?;
        rules.shut(self.node_at(caller).await?, called, way);
        Ok(())
    }

    /// Removes all blocks.
    pub fn heal(&mut self) {
        if let Some(rules) = &self.rules {
            rules.open_all();
        }
        self.ask_all_but(None);
    }

    /// Sends commands to all daemons except this one. An isolated daemon would answer from its outdated state.
    pub fn ask_all_but(&mut self, daemon: Option<usize>) {
        let asked = self.daemons.iter().enumerate().filter(|(n, _)| Some(*n) != daemon);
        let services: Vec<String> = asked
            .map(|(_, place)| self.headwater.url(&place.listens_at()))
            .collect();
        self.headwater.talk_to(&services.join(","));
    }

    /// Starts another agent, or restarts one.
    pub fn start_agent(&mut self, number: usize) -> Result<()> {
        let key = self.headwater.node_folder().join("agent.key");
        self.start_agent_with_key(number, &key)
    }

    /// The same with another key.
    pub fn start_agent_with_key(&mut self, number: usize, key: &Path) -> Result<()> {
        let role = format!("agent-{number}");
        let mut command = self.headwater.logged_from(&self.agent_binary, &role)?;
        command.arg("agent").args(["--service", &self.headwater.service()]);
        command.arg("--key-file").arg(key);
        let id_file = self.headwater.folder().join(format!("agent-{number}.id"));
        command.arg("--id-file").arg(id_file);
        let process = Process::start("headwater agent", &mut command)?;
        if self.agents.len() <= number {
            self.agents.resize_with(number + 1, || None);
        }
        self.agents[number] = Some(process);
        Ok(())
    }

    /// The process of a daemon, to stop, kill or freeze it.
    pub fn daemon(&mut self, number: usize) -> Result<&mut Process> {
        let place = self.daemons.get_mut(number).context("no such daemon")?;
        place.process.as_mut().context("the daemon was not started")
    }

    /// The process of an agent.
    pub fn agent(&mut self, number: usize) -> Result<&mut Process> {
        let agent = self.agents.get_mut(number).and_then(Option::as_mut);
        agent.context("the agent was not started")
    }

    /// Number of daemons.
    pub fn daemons(&self) -> usize {
        self.daemons.len()
    }

    /// Number of agents.
    pub fn agents(&self) -> usize {
        self.agents.len()
    }

    /// Kills a daemon and deletes its folder.
    pub fn wipe(&mut self, number: usize) -> Result<()> {
        self.daemon(number)?.kill()?;
        Ok(std::fs::remove_dir_all(&self.daemons[number].folder)?)
    }

    /// Kills all daemons and agents, and deletes the folders of all daemons. The store stays.
    pub fn lose_everything(&mut self) -> Result<()> {
        for agent in self.agents.iter_mut().flatten() {
            agent.kill()?;
        }
        for number in 0..self.daemons.len() {
            self.daemon(number)?.kill()?;
        }
        for place in &self.daemons {
            std::fs::remove_dir_all(&place.folder)?;
        }
        Ok(())
    }

    /// Recovers the cluster from the store into the folder of the first daemon, which must not be running. Returns the output
    /// of the command.
    pub async fn recover(&self) -> Result<Value> {
        let place = self.daemons.first().context("no daemons")?;
        let (folder, store) = (place.folder.display().to_string(), self.headwater.shared_store());
        let listen = place.listens_at();
        let mut arguments = vec!["cluster", "recover", "--yes", "--dir", &folder, "--store", &store];
        arguments.extend(["--listen", &listen]);
        self.headwater.json(&arguments).await
    }

    /// The cluster, as the daemon that answers sees it.
    pub async fn view(&self) -> Result<Value> {
        self.headwater.json(&["cluster", "status"]).await
    }

    /// Waits until every daemon votes and answers, and there is a leader. Another election may follow at any moment, above all
    /// when a daemon returns with the higher term that it reached while it heard no leader.
    pub async fn until_whole(&self) -> Result<()> {
        let wanted = self.daemons.len();
        let whole = move |view: &Value| {
            let nodes = view.get("nodes")?.as_array()?;
            let well = |node: &&Value| node["voter"] == true && node["answers"] == true;
            let all = nodes.len() == wanted && nodes.iter().filter(well).count() == wanted;
            (all && !view.get("leader")?.is_null()).then_some(())
        };
        let outcome = self.until("every daemon to vote", &["cluster", "status"], whole).await;
        outcome.with_context(|| self.logs())
    }

    /// Waits until a daemon owns the only replica set, and returns it.
    pub async fn owner(&self) -> Result<usize> {
        let owns = |node: &Value| node["replica_sets"].as_array().is_some_and(|sets| !sets.is_empty());
        self.until_daemon("an owner", owns).await
    }

    /// The daemon that owns the replica set with this name, such as `shop/rs0`.
    pub async fn owner_of(&self, set: &str) -> Result<usize> {
        let owns = |node: &Value| {
            node["replica_sets"]
                .as_array()
                .is_some_and(|sets| sets.contains(&set.into()))
        };
        self.until_daemon("an owner", owns).await
    }

    /// Waits until another daemon than this one owns the only replica set.
    pub async fn until_moved_from(&self, daemon: usize) -> Result<()> {
        let address = self.daemons[daemon].address();
        let owned = |node: &Value| node["replica_sets"].as_array().is_some_and(|sets| !sets.is_empty());
        let moved = |view: &Value| {
            let owner = view["nodes"].as_array()?.iter().find(|node| owned(node))?;
            (owner["address"] != address.as_str()).then_some(())
        };
        self.until("another owner", &["cluster", "status"], moved).await
    }

    /// Waits until a daemon leads, and returns it.
    pub async fn leader(&self) -> Result<usize> {
        self.until_daemon("a leader", |node| node["leader"] == true).await
    }

    /// Waits until a daemon has a node number, and returns the newest.
    pub async fn node_at(&self, number: usize) -> Result<u64> {
        let address = self.daemons[number].address();
        let newest = |view: &Value| {
            let nodes = view["nodes"].as_array()?.iter();
            let found = nodes.filter(|node| node["address"] == address.as_str());
            found.filter_map(|node| node["id"].as_u64()).max()
        };
        self.until("the number of a node", &["cluster", "status"], newest).await
    }

    /// Waits until the owner names the agent that streams the only replica set. A new owner knows none before the first report.
    pub async fn streaming_agent(&self) -> Result<usize> {
        let streaming = |status: &Value| {
            let id = status.pointer("/replica_sets/0/agent/id")?.as_str()?;
            (0..self.agents.len()).find(|number| {
                let file = self.headwater.folder().join(format!("agent-{number}.id"));
                std::fs::read_to_string(file).is_ok_and(|own| own.trim() == id)
            })
        };
        self.until("an agent that streams", &["status"], streaming).await
    }

    /// Waits until the cluster shows a wanted node, and returns its daemon.
    async fn until_daemon(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Result<usize> {
        let ask = || async { Ok(self.view().await.ok().and_then(|view| self.place_of(&view, &wanted))) };
        until_with_backoff(what, ask).await.with_context(|| self.logs())
    }

    fn place_of(&self, view: &Value, wanted: impl Fn(&Value) -> bool) -> Option<usize> {
        let node = view["nodes"].as_array()?.iter().find(|node| wanted(node))?;
        let address = node["address"].as_str()?;
        self.daemons.iter().position(|place| place.address() == address)
    }

    /// Repeats a command with JSON output until it succeeds and `wanted` finds a value in it. Failures are ignored, since
    /// daemons may be dead or frozen.
    pub async fn until<T>(&self, what: &str, arguments: &[&str], wanted: impl Fn(&Value) -> Option<T>) -> Result<T> {
        let ask = || async {
            Ok(self
                .headwater
                .json(arguments)
                .await
                .ok()
                .and_then(|answer| wanted(&answer)))
        };
        until_with_backoff(what, ask).await.with_context(|| self.logs())
    }

    /// The last lines of all logs.
    pub fn logs(&self) -> String {
        let daemons = (0..self.daemons.len()).map(|number| format!("daemon-{number}"));
        let agents = (0..self.agents.len()).map(|number| format!("agent-{number}"));
        let logs = daemons
            .chain(agents)
            .map(|role| format!("--- {role}:\n{}", self.headwater.log_tail(&role)));
        logs.collect::<Vec<_>>().join("\n")
    }

    /// Checks that every daemon and agent that should be running is.
    pub fn require_running(&mut self) -> Result<()> {
        for number in 0..self.daemons.len() {
            let ended = self.daemon(number)?.ended()?;
            ensure!(
                ended.is_none(),
                "daemon {number} ended with {ended:?}:\n{}",
                self.logs()
            );
        }
        Ok(())
    }
}
