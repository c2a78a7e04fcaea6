//! The kinds of problems and of their alerts, in one table. The channels and the API's schema read it, and the tests in
//! `src/cli/texts/alerts.rs` carry it to the console and the manual.

use std::fmt;

use serde::{Deserialize, Serialize};

/// How urgent an alert is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Backups are lost, or the data itself.
    Critical,
    /// What is written now is not backed up, or soon will not be.
    Error,
    /// Backups can be restored, but more slowly or with less certainty than they should.
    Warning,
    /// Nothing is wrong.
    Info,
}

/// What the subject of an alert names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// A deployment, or one of its replica sets.
    Deployment,
    /// Something that all deployments share, such as a node or a store.
    Cluster,
}

/// What a user looks at to deal with an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Remedy {
    /// Only the text of the alert says what to do.
    InText,
    /// The checks of the deployment.
    Checks,
    /// Its snapshots.
    Snapshots,
    /// Its changes.
    Changes,
    /// Its settings.
    Deployment,
    /// The trash.
    Trash,
    /// The agents.
    Agents,
    /// The store and its copies.
    Stores,
    /// The daemons, their actors and the support bundle.
    Nodes,
    /// The API keys.
    Keys,
    /// The choice to accept the leader's clock.
    Clock,
}

macro_rules! kinds {
    ($($variant:ident = $name:literal, $severity:ident, $scope:ident, $remedy:ident, $meaning:literal;)*) => {
        /// The kind of a problem. It is stored and sent as its name.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(from = "String", into = "String")]
        pub enum AlertKind {
            $(#[doc = $meaning] $variant,)*
            /// A kind that only another release knows.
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

            /// How urgent it is. An unknown kind must not go unnoticed.
            pub fn severity(&self) -> Severity {
                match self {
                    $(AlertKind::$variant => Severity::$severity,)*
                    AlertKind::Other(_) => Severity::Error,
                }
            }

            /// What its subject names.
            pub fn scope(&self) -> Scope {
                match self {
                    $(AlertKind::$variant => Scope::$scope,)*
                    AlertKind::Other(_) => Scope::Cluster,
                }
            }

            /// Where it is dealt with.
            pub fn remedy(&self) -> Remedy {
                match self {
                    $(AlertKind::$variant => Remedy::$remedy,)*
                    AlertKind::Other(_) => Remedy::InText,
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
    OplogBehind = "oplog_behind", Error, Deployment, InText,
        "the newest stored oplog entry is too old";
    HeadBehind = "head_behind", Warning, Deployment, InText,
        "the head is too far behind the oplog received";
    BackupProblem = "backup_problem", Error, Deployment, Deployment,
        "a backup cannot continue without intervention";
    Stalled = "stalled", Error, Deployment, Nodes,
        "a backup does not advance, and no other alert says why";
    SnapshotLate = "snapshot_late", Warning, Deployment, Snapshots,
        "no snapshot was completed for twice the interval";
    AgentDown = "agent_down", Error, Deployment, Agents,
        "no agent of a deployment is reporting";
    NodeDown = "node_down", Error, Cluster, Nodes,
        "a node of the cluster does not answer";
    NodeUnable = "node_unable", Warning, Cluster, Nodes,
        "a daemon lacks the store, its disk, a master key or a second copy, which another one has";
    Damage = "damage", Critical, Deployment, Checks,
        "stored data is damaged";
    KeyMissing = "key_missing", Critical, Cluster, InText,
        "a daemon cannot get a master key that backups need";
    KitOutdated = "kit_outdated", Warning, Cluster, InText,
        "the last exported recovery kit lacks a master key, a store or a second copy";
    HistoryDiffers = "history_differs", Critical, Cluster, Stores,
        "the control state, the store or a copy was set back or cloned";
    Stopped = "stopped", Warning, Deployment, Deployment,
        "a user stopped a deployment";
    VerificationLate = "proof_late", Warning, Deployment, Checks,
        "no replay check succeeded for three times the interval";
    DrillFailed = "drill_failed", Warning, Deployment, InText,
        "the last drill has failed";
    DrillLate = "drill_late", Warning, Deployment, InText,
        "no drill has ended within the expected interval";
    Loss = "loss", Critical, Deployment, Changes,
        "much of the data disappeared at the source, or its oplog does not say what changed there";
    ClocksDiffer = "clocks_differ", Warning, Deployment, InText,
        "the clocks of the source, the agent and the daemon differ";
    Trash = "trash", Warning, Deployment, Trash,
        "a deletion is pending in the trash";
    FloorLowering = "floor_lowering", Warning, Cluster, InText,
        "the settings ask for a lower floor of retention or encryption";
    LockExpiring = "lock_expiring", Warning, Cluster, Stores,
        "the object locks of a store are not extended";
    StoreUnsafe = "store_unsafe", Error, Cluster, InText,
        "a store or a second copy has failed its probe";
    CopyBehind = "copy_behind", Warning, Cluster, Stores,
        "a second copy lags, fails or is damaged";
    CopyEnded = "copy_ended", Warning, Cluster, Stores,
        "no daemon has a second copy in its settings any more";
    FollowerBehind = "follower_behind", Warning, Deployment, InText,
        "a restore that follows the backup lags, is paused or has failed";
    KeyFileOutdated = "key_file_outdated", Warning, Cluster, Keys,
        "a key file of a daemon has an outdated API key";
    ClockJumped = "clock_jumped", Warning, Cluster, Clock,
        "the leader's clock is far from the time by which backups expire";
    ChannelFailing = "channel_failing", Warning, Cluster, InText,
        "notifications to a channel fail";
    SpaceLow = "space_low", Warning, Cluster, Stores,
        "a directory of a daemon is nearly full";
    ActorFailing = "actor_failing", Warning, Cluster, Nodes,
        "a job of a daemon keeps failing or hangs";
    UnknownOption = "unknown_option", Warning, Deployment, Checks,
        "the source changed a collection in a way that this release does not know";
    AccountsUnreadable = "accounts_unreadable", Warning, Deployment, InText,
        "the agent may no longer read the users and roles that earlier snapshots have";
    SourceIgnored = "source_ignored", Warning, Deployment, InText,
        "a quickstart was started with a connection string that it does not use";
    CannotStart = "cannot_start", Error, Cluster, InText,
        "a daemon or a quickstart cannot begin its work";
    NoLeader = "no_leader", Error, Cluster, InText,
        "a daemon finds no leader that checks the backups";
    Test = "test", Info, Cluster, InText,
        "a user tests the channels";
}

impl AlertKind {
    /// Whether its alerts enter the control state. The others are only sent to the channels.
    pub fn is_stored(&self) -> bool {
        !matches!(self, AlertKind::CannotStart | AlertKind::NoLeader | AlertKind::Test)
    }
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
