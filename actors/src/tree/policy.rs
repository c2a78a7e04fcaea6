//! Decides what follows a failure, and when an actor counts as stalled. Pure.

use std::collections::VecDeque;
use std::time::Duration;

use headwater_daemon_context::work::WorkError;
use headwater_host::{Backoff, stall};
use tokio::time::Instant;

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(15);
/// How often a blocked actor is retried: a user may have removed the cause.
const BLOCKED_PAUSE: Duration = Duration::from_secs(30);
/// An actor that has succeeded, and then run for this long, starts again with the shortest back-off.
const STEADY: Duration = Duration::from_secs(60);
/// So many failures within [`STEADY`] are no coincidence. With the back-off, a lasting failure gets there within two seconds.
pub(super) const FAILURES_MAX: usize = 5;
/// An actor shows a sign of life at least after every pause, of which [`BLOCKED_PAUSE`] is the longest. After twice
/// that, its thread is stuck.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The usual limit of the pause between two steps.
const SLOW_TIMER: Duration = Duration::from_secs(10);
/// How many steps all idle actors of a node take together. 1000 deployments have 7000 actors, which then get the longest pause.
const IDLE_STEPS_PER_SECOND: u64 = 200;

/// What an actor is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The node cannot work without it, and each of its waits has a deadline of seconds.
    Vital,
    /// The node cannot work without it, and it may wait long for the store or another service.
    Background,
    /// It serves the whole node, which goes on backing up without it. The next leader would run the same code on the same
    /// state, so ending the process would end every daemon in turn.
    Auxiliary,
    /// It serves one deployment, whose failures must not end the backups of the others.
    OfDeployment,
}

impl Role {
    /// The longest pause between two steps on a node with so many actors, and so the longest delay after a lost hint.
    pub(super) fn longest_pause(self, actors: usize) -> Duration {
        match self {
            Role::Vital | Role::Background | Role::Auxiliary => SLOW_TIMER,
            Role::OfDeployment => {
                Duration::from_secs(actors as u64 / IDLE_STEPS_PER_SECOND).clamp(SLOW_TIMER, BLOCKED_PAUSE)
            }
        }
    }

    /// After this time without any progress, a step is stalled, and the actor is built again.
    pub(super) fn patience(self) -> Duration {
        match self {
            // Several times its longest deadline.
            Role::Vital => Duration::from_secs(120),
            Role::Background | Role::Auxiliary | Role::OfDeployment => stall::PATIENCE,
        }
    }
}

/// What follows a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Build the actor again after this pause.
    Rebuild(Duration),
    /// Leave it to the supervisor, which will learn that the replica set has another owner.
    Leave,
    /// End the process, so that another daemon takes over.
    EndProcess,
}

/// The failures of one actor.
pub(super) struct Failures {
    role: Role,
    backoff: Backoff,
    recent: VecDeque<Instant>,
}

impl Failures {
    pub fn new(role: Role) -> Failures {
        Failures {
            role,
            backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX),
            recent: VecDeque::new(),
        }
    }

    /// Whether the last failure is worth a line in the log: the 1st, 2nd, 4th and so on, since a failure may last for days.
    pub fn is_worth_logging(&self) -> bool {
        self.backoff.failures().is_power_of_two()
    }

    /// Decides about another failure. `has_succeeded`: the actor has succeeded since the one before.
    pub fn decide(&mut self, error: &WorkError, has_succeeded: bool, now: Instant) -> Verdict {
        self.recent.retain(|at| now - *at < STEADY);
        if has_succeeded && self.recent.is_empty() {
            self.backoff.reset();
        }
        self.recent.push_back(now);
        let pause = self.backoff.next_pause();

        let is_essential = matches!(self.role, Role::Vital | Role::Background);
        if is_essential && self.recent.len() >= FAILURES_MAX {
            return Verdict::EndProcess;
        }

        match error {
            WorkError::Fenced(_) if self.role == Role::OfDeployment => Verdict::Leave,
            WorkError::Blocked(_) => Verdict::Rebuild(BLOCKED_PAUSE),
            WorkError::Retry(_) | WorkError::Fenced(_) => Verdict::Rebuild(pause),
        }
    }
}
