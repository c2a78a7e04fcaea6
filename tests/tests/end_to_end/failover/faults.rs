//! Single faults of real processes.

use std::fmt;
use std::time::Duration;

use anyhow::Result;
use headwater_tests::{ThreeDaemons, Way};
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::time::sleep;

/// A fault that lasts for a while. Daemons and agents are given by index.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    DaemonKilled(usize),
    DaemonFrozen(usize),
    /// The second daemon is killed after this time, while the first is still down.
    TwoKilled(usize, usize, Duration),
    AgentKilled(usize),
    AgentFrozen(usize),
    /// The daemon neither reaches other daemons nor is reached by them.
    Isolated(usize),
    /// Other daemons cannot call it, but it can call them.
    Deaf(usize),
    /// It cannot call other daemons, but they can call it.
    Mute(usize),
    /// Its requests are carried out, but the answers are lost.
    Unanswered(usize),
    /// These two do not reach each other, but the third reaches both.
    Parted(usize, usize),
}

impl Fault {
    /// Draws a fault. Owner and leader are hit more often than others.
    pub async fn draw(trio: &ThreeDaemons, random: &mut SmallRng) -> Fault {
        let daemon = match random.random_range(0..4) {
            0 => trio.owner().await.unwrap_or(0),
            1 => trio.leader().await.unwrap_or(1),
            _ => random.random_range(0..trio.daemons()),
        };
        let next = (daemon + random.random_range(1..trio.daemons())) % trio.daemons();
        let agent = random.random_range(0..trio.agents());
        match random.random_range(0..16) {
            0..4 => Fault::DaemonKilled(daemon),
            4..6 => Fault::DaemonFrozen(daemon),
            6 => Fault::TwoKilled(daemon, next, Duration::from_millis(random.random_range(100..1500))),
            7..9 => Fault::AgentKilled(agent),
            9 => Fault::AgentFrozen(agent),
            10 | 11 => Fault::Isolated(daemon),
            12 => Fault::Deaf(daemon),
            13 => Fault::Mute(daemon),
            14 => Fault::Unanswered(daemon),
            _ => Fault::Parted(daemon, next),
        }
    }

    /// Starts the fault.
    pub async fn begin(self, trio: &mut ThreeDaemons) -> Result<()> {
        match self {
            Fault::DaemonKilled(daemon) => trio.daemon(daemon)?.kill(),
            Fault::DaemonFrozen(daemon) => trio.daemon(daemon)?.freeze(),
            Fault::TwoKilled(daemon, second, between) => {
                trio.daemon(daemon)?.kill()?;
                sleep(between).await;
                trio.daemon(second)?.kill()
            }
            Fault::AgentKilled(agent) => trio.agent(agent)?.kill(),
            Fault::AgentFrozen(agent) => trio.agent(agent)?.freeze(),
            Fault::Isolated(daemon) => {
                for other in others(trio, daemon) {
                    trio.shut(daemon, other, Way::Questions).await?;
                    trio.shut(other, daemon, Way::Questions).await?;
                    trio.shut(daemon, other, Way::Answers).await?;
                    trio.shut(other, daemon, Way::Answers).await?;
                }
                trio.ask_all_but(Some(daemon));
                Ok(())
            }
            Fault::Deaf(daemon) => {
                for other in others(trio, daemon) {
                    trio.shut(other, daemon, Way::Questions).await?;
                }
                trio.ask_all_but(Some(daemon));
                Ok(())
            }
            Fault::Mute(daemon) => {
                for other in others(trio, daemon) {
                    trio.shut(daemon, other, Way::Questions).await?;
                }
                trio.ask_all_but(Some(daemon));
                Ok(())
            }
            Fault::Unanswered(daemon) => {
                for other in others(trio, daemon) {
                    trio.shut(daemon, other, Way::Answers).await?;
                }
                Ok(())
            }
            Fault::Parted(one, other) => {
                for way in [Way::Questions, Way::Answers] {
                    trio.shut(one, other, way).await?;
                    trio.shut(other, one, way).await?;
                }
                Ok(())
            }
        }
    }

    /// Ends the fault.
    pub async fn end(self, trio: &mut ThreeDaemons) -> Result<()> {
        match self {
            Fault::DaemonKilled(daemon) => trio.start_daemon(daemon).await,
            Fault::DaemonFrozen(daemon) => trio.daemon(daemon)?.resume(),
            Fault::TwoKilled(daemon, second, _) => {
                trio.start_daemon(second).await?;
                trio.start_daemon(daemon).await
            }
            Fault::AgentKilled(agent) => trio.start_agent(agent),
            Fault::AgentFrozen(agent) => trio.agent(agent)?.resume(),
            _ => {
                trio.heal();
                Ok(())
            }
        }
    }

    /// The name under which the fault is counted.
    pub fn kind(self) -> &'static str {
        match self {
            Fault::DaemonKilled(_) => "daemon killed",
            Fault::DaemonFrozen(_) => "daemon frozen",
            Fault::TwoKilled(..) => "two daemons killed",
            Fault::AgentKilled(_) => "agent killed",
            Fault::AgentFrozen(_) => "agent frozen",
            Fault::Isolated(_) => "daemon isolated",
            Fault::Deaf(_) => "daemon deaf",
            Fault::Mute(_) => "daemon mute",
            Fault::Unanswered(_) => "daemon unanswered",
            Fault::Parted(..) => "two daemons parted",
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::TwoKilled(one, other, between) => write!(f, "{}: {one}, {other} after {between:?}", self.kind()),
            Fault::Parted(one, other) => write!(f, "{}: {one} and {other}", self.kind()),
            Fault::DaemonKilled(at)
            | Fault::DaemonFrozen(at)
            | Fault::AgentKilled(at)
            | Fault::AgentFrozen(at)
            | Fault::Isolated(at)
            | Fault::Deaf(at)
            | Fault::Mute(at)
            | Fault::Unanswered(at) => write!(f, "{}: {at}", self.kind()),
        }
    }
}

fn others(trio: &ThreeDaemons, daemon: usize) -> impl Iterator<Item = usize> + use<> {
    (0..trio.daemons()).filter(move |other| *other != daemon)
}
