//! The answers for `headwater doctor` and `headwater support bundle`.

use serde::{Deserialize, Serialize};

/// What tells one machine from another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineMarks {
    /// Its name. Each container has its own.
    pub host_name: String,
    /// When its kernel started, in seconds since 1970, which is the same in all its containers.
    pub booted_s: Option<i64>,
}

/// The result of one test of an installation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Diagnosis {
    /// What was tested: `service`, `settings`, `cluster`, `link`, `clock`, `store`, `disk`, `space`, `keys`,
    /// `certificate`, `notifications`, `source`, `backup`, `trash` or `alert`.
    pub test: String,
    /// The node, deployment or replica set that was tested.
    pub subject: String,
    /// How serious the result is.
    pub severity: Severity,
    /// What was found, for people.
    pub text: String,
    /// What to do, for people; `null` if the severity is `ok`.
    pub help: Option<String>,
}

/// How serious the result of a test is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Nothing needs to be done.
    Ok,
    /// Backups work, with a risk.
    Warning,
    /// Backups or restores fail now, or will after the next restart.
    Failed,
}

impl Diagnosis {
    /// A test that passed.
    pub fn new(test: &str, subject: impl ToString, text: impl ToString) -> Self {
        Diagnosis {
            test: test.to_owned(),
            subject: subject.to_string(),
            severity: Severity::Ok,
            text: text.to_string(),
            help: None,
        }
    }

    /// The same result as a warning, with what to do.
    pub fn warning(self, help: impl Into<String>) -> Self {
        Diagnosis {
            severity: Severity::Warning,
            help: Some(help.into()),
            ..self
        }
    }

    /// The same result as a failure, with what to do.
    pub fn failed(self, help: impl Into<String>) -> Self {
        Diagnosis {
            severity: Severity::Failed,
            help: Some(help.into()),
            ..self
        }
    }
}

/// What a node contributes to a support bundle. It contains no secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeReport {
    /// The number of the node.
    pub node: u64,
    /// Why the node did not report; the fields below are empty then.
    pub error: Option<String>,
    /// Its version, operating system and processors, for people.
    pub system: String,
    /// The settings in effect, as lines for people.
    pub settings: Vec<String>,
    /// The most recent lines of its log, the oldest first.
    pub log: Vec<String>,
    /// The lines of its metrics.
    pub metrics: Vec<String>,
}
