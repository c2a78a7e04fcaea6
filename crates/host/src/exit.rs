//! Ending the process on purpose.

/// Why a process ends itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// A disk gave a wrong answer or none, so it is unknown what is durable. Exit code 74.
    Storage(String),
    /// Another process may have replaced this fenced writer. Exit code 75.
    Fenced(String),
    /// A bug: a state that should be impossible. Exit code 70.
    Defect(String),
}

impl ExitReason {
    /// The process's exit code, as in `sysexits.h`; 74 and 75 mean that a restart helps.
    pub fn code(&self) -> i32 {
        match self {
            ExitReason::Defect(_) => 70,
            ExitReason::Storage(_) => 74,
            ExitReason::Fenced(_) => 75,
        }
    }

    /// What happened, for the log.
    pub fn text(&self) -> &str {
        match self {
            ExitReason::Storage(text) | ExitReason::Fenced(text) | ExitReason::Defect(text) => text,
        }
    }
}

/// Ends the process at once, as `kill -9` would: nothing is flushed, and no hook runs. The service manager restarts it.
pub trait Exit: Send + Sync {
    /// The real implementation does not return. The simulated one does, and nothing that the process does afterwards
    /// has any effect; so callers must still return an error.
    fn exit(&self, reason: ExitReason);
}
