//! An agent: production code in a simulated process.

use std::sync::Arc;
use std::time::Duration;

use headwater_agent::orders::Connections;
use headwater_agent::{AgentSettings, run_with};
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use tokio::sync::watch;

use crate::http_client::AgentWire;
use crate::mongo::Sources;
use crate::mutants::{self, Mutant};
use crate::names::{AGENT_KEY, AGENTS, DAEMONS};
use crate::network::Peer;
use crate::parts::Parts;
use crate::process::Process;
use crate::scenario::Draw;
use crate::time::Clock;
use crate::trace;

/// The machine that an agent runs on.
pub struct AgentMachine {
    /// Counted from 0.
    pub at: usize,
    /// Its clock.
    pub clock: Clock,
    /// How often it was started.
    pub boots: u64,
    /// The running process.
    pub process: Option<Process>,
    /// How long it waits for an answer.
    pub patience: Duration,
}

impl AgentMachine {
    /// A machine whose agent has not started yet.
    pub fn new(at: usize, clock: Clock, draw: &Draw) -> AgentMachine {
        AgentMachine {
            at,
            clock,
            boots: 0,
            process: None,
            patience: Duration::from_millis(draw.patience_ms),
        }
    }

    /// Starts the agent.
    pub fn boot(&mut self, parts: &Parts) {
        self.boots += 1;
        let name = AGENTS[self.at];
        let seed = parts.seed_of(name, self.boots);
        let parts = parts.clone();
        let patience = self.patience;
        let daemons: Vec<Peer> = DAEMONS[..parts.draw.daemons].to_vec();
        let (clock, schedule) = (self.clock.clone(), parts.draw.schedule);
        self.process = Some(Process::start(
            name,
            seed,
            clock,
            schedule,
            move |host, life| async move {
                let urls = daemons.iter().map(|daemon| format!("http://{daemon}")).collect();
                let mut settings = AgentSettings::new(urls, AGENT_KEY, name);
                settings.request_timeout = patience;
                if let Some((slice_bytes, split_over_bytes)) = parts.draw.slices {
                    (settings.slice_bytes, settings.split_over_bytes) = (slice_bytes, split_over_bytes);
                }
                // For every third agent, the few collections of a simulation count as many.
                if seed.is_multiple_of(3) {
                    settings.many_collections = 1;
                }
                settings.source_timeout = Duration::from_secs(20);
                let reach = Connections {
                    open_files: None,
                    service: Arc::new(AgentWire {
                        from: name,
                        socket: parts.network.socket(),
                        daemons,
                        patience: settings.request_timeout,
                        life: life.clone(),
                    }),
                    source: Arc::new(Sources {
                        sets: parts.oracle.sets().to_vec(),
                        obstacles: parts.obstacles.of(name),
                        life,
                        rng: Mutex::new(SmallRng::seed_from_u64(seed)),
                    }),
                };
                if mutants::is(Mutant::TaskOutlivesOwner) {
                    host.spawn(std::future::pending::<()>()).detach();
                }
                let (_stay, stop) = watch::channel(false);
                // An agent whose key is not registered yet ends. It is started again, as a service manager would.
                while let Err(error) = run_with(host.clone(), settings.clone(), reach.clone(), stop.clone()).await {
                    trace::line(&format!("the agent ended: {error}"));
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            },
        ));
    }

    /// Ends the agent as kill -9 does.
    pub fn kill(&mut self) {
        if let Some(process) = self.process.take() {
            process.kill();
        }
    }
}
