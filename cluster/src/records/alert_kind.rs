//! The kinds of problems and of their alerts.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! kinds {
    ($($variant:ident = $name:literal, $meaning:literal;)*) => {
        /// The kind of a problem. It is stored and sent as its name.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(from = "String", into = "String")]
        pub enum AlertKind {
            $(#[doc = $meaning] $variant,)*
            /// One that another release has, or that never enters the control state.
            Other(String),
        }

        impl AlertKind {
            /// The kinds of this release, each with what it means.
            pub const ALL: &[(AlertKind, &str)] = &[$((AlertKind::$variant, $meaning)),*];

            /// Its name in alerts and metrics.
            pub fn name(&self) -> &str {
                match self {
                    $(AlertKind::$variant => $name,)*
                    AlertKind::Other(name) => name,
                }
            }
        }

        impl From<&str> for AlertKind {
            fn from(name: &str) -> Self {
                match name {
                    $($name => AlertKind::$variant,)*
                    _ => AlertKind::Other(name.to_owned()),
                }
            }
        }
    };
}

kinds! {
    OplogBehind = "oplog_behind", "the newest stored oplog entry is too old";
    HeadBehind = "head_behind", "the head is too far behind the oplog received";
    BackupProblem = "backup_problem", "a backup cannot continue without intervention";
    SnapshotLate = "snapshot_late", "no snapshot was completed for twice the interval";
    AgentDown = "agent_down", "no agent of a deployment is reporting";
    NodeDown = "node_down", "a node of the cluster does not answer";
    Damage = "damage", "stored data is damaged";
    HistoryDiffers = "history_differs", "the control state, the store or a copy was set back or cloned";
    Stopped = "stopped", "a user stopped a deployment";
    VerificationLate = "proof_late", "no restore verification succeeded for three times the interval";
    Loss = "loss", "much of the data disappeared at the source, or its oplog does not say what changed there";
    ClocksDiffer = "clocks_differ", "the clocks of the source, the agent and the daemon differ";
    Trash = "trash", "a deletion is pending in the trash";
    LockExpiring = "lock_expiring", "the object locks of a store are not extended";
    CopyBehind = "copy_behind", "a second copy lags, fails or is damaged";
    CopyEnded = "copy_ended", "no daemon has a second copy in its settings any more";
    ChannelFailing = "channel_failing", "notifications to a channel fail";
    SpaceLow = "space_low", "a directory of a daemon is nearly full";
    ActorFailing = "actor_failing", "a job of a daemon keeps failing or hangs";
    UnknownOption = "unknown_option", "the source changed a collection in a way that this release does not know";
}

impl From<String> for AlertKind {
    fn from(name: String) -> Self {
        name.as_str().into()
    }
}

impl From<AlertKind> for String {
    fn from(kind: AlertKind) -> Self {
        kind.name().to_owned()
    }
}

impl fmt::Display for AlertKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
