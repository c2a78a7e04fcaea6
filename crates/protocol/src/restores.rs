//! The requests and answers about restores. `admin` exports them.

use std::collections::BTreeMap;

use headwater_model::{DeploymentName, Incarnation, ReplicaSetId, SnapshotId, Ts};
use serde::{Deserialize, Serialize};

use crate::access::OrderingKey;
use crate::admin::{Behind, Position, RestoreRules, RulesView};
use crate::follow::{FollowOptions, FollowerView};
use crate::read_back::{Provenance, ReadBackReport};

/// The point in time to restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum At {
    /// The newest point in time that can be restored.
    Latest,
    /// A snapshot, by its id.
    Snapshot(SnapshotId),
    /// Everything up to this oplog entry, which is included.
    Position(Position),
    /// Everything up to the end of this second, by the clock of the source; in milliseconds since 1970.
    WallClock(i64),
}

/// Where restored data goes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Destination {
    /// A running MongoDB, by its connection string. The daemon writes to it.
    Uri(String),
    /// An archive that the caller reads from `GET /api/v1/restores/{id}/archive`. The command line also uses it for
    /// restores to a directory or a file.
    Archive,
    /// For a sharded cluster: empty replica sets that become a new cluster. The connection string of each member,
    /// by the name of its replica set or of its shard.
    Cluster(BTreeMap<String, String>),
    /// The input of `headwater restore --to-dbpath`, which reads it as an archive is read. Its format is internal.
    Dbpath(Topology),
}

impl Destination {
    /// Whether the caller fetches the data. Otherwise a daemon writes them to servers.
    pub fn is_streamed(&self) -> bool {
        matches!(self, Destination::Archive | Destination::Dbpath(_))
    }

    /// The members of the new sharded cluster that this is, if it is one.
    pub fn new_cluster(&self) -> Option<Vec<&str>> {
        match self {
            Destination::Cluster(targets) => Some(targets.keys().map(String::as_str).collect()),
            Destination::Dbpath(Topology::Cluster(cluster)) => Some(cluster.hosts.keys().map(String::as_str).collect()),
            _ => None,
        }
    }
}

/// The servers that start on data directories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Topology {
    /// One server.
    Standalone,
    /// The members of a new replica set, each on a copy of one directory.
    ReplicaSet(ReplicaSetHosts),
    /// A new sharded cluster, with a directory for each of its replica sets.
    Cluster(ClusterHosts),
}

/// A new replica set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReplicaSetHosts {
    /// Its name.
    pub name: String,
    /// Its members, as `HOST:PORT`.
    pub hosts: Vec<String>,
}

/// A new sharded cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterHosts {
    /// The servers of each member, as `HOST:PORT`. A member is named by its replica set, or by its shard.
    pub hosts: BTreeMap<String, Vec<String>>,
    /// The names of the new replica sets, by these names. Any other set is called as in `hosts`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sets: BTreeMap<String, String>,
    /// The one of these names whose directory is written. Without it, all are.
    #[serde(default)]
    pub only: Option<String>,
}

impl ClusterHosts {
    /// The name of the new replica set of a member.
    pub fn set_of<'a>(&'a self, member: &'a str) -> &'a str {
        self.sets.get(member).map_or(member, String::as_str)
    }

    /// The servers of a member as a cluster lists them: `SET/HOST,…`.
    pub fn address(&self, member: &str) -> String {
        let hosts = self.hosts.get(member).map(|hosts| hosts.join(","));
        format!("{}/{}", self.set_of(member), hosts.unwrap_or_default())
    }
}

/// A restore to start.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RestoreOrder {
    /// The restore.
    #[serde(flatten)]
    pub request: RestoreRequest,
    /// A random number chosen by the caller. A second request with the same token returns the restore that the first
    /// one started, so a request without an answer can be repeated safely.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<u64>,
    /// The key of the request. The service sets it, and no caller can.
    #[serde(skip)]
    pub by: Option<OrderingKey>,
}

/// What to restore, and where to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RestoreRequest {
    /// The point in time.
    pub at: At,
    /// Where the data goes.
    pub to: Destination,
    /// The replica set of the deployment. Without it the whole deployment is restored.
    #[serde(default)]
    pub replica_set: Option<String>,
    /// Patterns of namespaces to restore: `db.coll`, `db.*` or `*`. Empty for all.
    #[serde(default)]
    pub include: Vec<String>,
    /// Patterns of namespaces to leave out, even if `include` has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
    /// New names for namespaces.
    #[serde(default)]
    pub rename: Vec<Rename>,
    /// Whether users and roles are restored; with `include`, only those of the databases that it names.
    #[serde(default)]
    pub with_users: bool,
    /// Whether all users and roles are restored, whatever `include` says.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_users: bool,
    /// Whether the settings of the server are restored: default read and write concern, cluster parameters, query settings.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub with_settings: bool,
    /// Whether only the accounts and settings that the request asks for are restored, as an addition to an earlier restore.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_collections: bool,
    /// Whether documents never expire at the target, although they do at the source.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_expiry: bool,
    /// Whether collections that exist at the target are replaced. Otherwise the restore is refused if one exists.
    #[serde(default)]
    pub drop: bool,
    /// Whether the target may run an older version of MongoDB than the source. Time series cannot be restored there,
    /// and options that it does not know are replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_older_target: bool,
    /// Whether ranges of documents that a damaged backup has lost are left out and listed. Otherwise a restore that needs
    /// one fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_damaged: bool,
    /// Filters and masks. A daemon before 0.4.0 ignores them: ask for the plan first, and check that it has `rules`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<RestoreRules>,
    /// Whether a restore with `rules` and `drop` may replace collections in the source of a protected deployment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replace_in_source: bool,
    /// Whether every document is read back from the target, which must not be an archive. A daemon before 0.5.0 ignores this: ask
    /// for the plan first, and check that it has `verify`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub verify: bool,
    /// Makes the restore a follower, which keeps moving its target to newer points in time. A daemon before 0.5.0 ignores this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follow: Option<FollowOptions>,
}

impl RestoreRequest {
    /// A request that restores everything but accounts and settings, under the original names.
    pub fn everything(at: At, to: Destination) -> Self {
        RestoreRequest {
            at,
            to,
            replica_set: None,
            include: Vec::new(),
            exclude: Vec::new(),
            rename: Vec::new(),
            with_users: false,
            all_users: false,
            with_settings: false,
            skip_collections: false,
            no_expiry: false,
            drop: false,
            allow_older_target: false,
            skip_damaged: false,
            rules: None,
            replace_in_source: false,
            verify: false,
            follow: None,
        }
    }
}

/// A new name for a namespace, or for all that fit a pattern. A `*` stands for the same text in both fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Rename {
    /// The name or pattern in the backup.
    pub from: String,
    /// The name or pattern at the target.
    pub to: String,
}

/// Part of the message with status 422 that rejects a point in time at which transactions over several shards were prepared.
pub const UNDECIDED: &str = "not decided in the oplog stored";
/// The words in `left_out` for documents that share their `_id` with one on another shard.
pub const REPEATED_ID: &str = "whose _id another shard has too";

/// The server that answered at the connection string of a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServerView {
    /// The address at which the daemon reaches it.
    pub address: String,
    /// What it is, for people: `primary of replica set rs0`, `mongos` or `standalone server`.
    pub role: String,
    /// The protected deployment whose source it is.
    pub source_of: Option<DeploymentName>,
}

impl std::fmt::Display for ServerView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}, {}", self.address, self.role)?;
        match &self.source_of {
            Some(name) => write!(f, ": this is the source of {name}"),
            None => Ok(()),
        }
    }
}

/// A loss at the source before the point in time of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EarlierLoss {
    /// The number of the hold that keeps the time before it.
    pub hold: u64,
    /// What happened, for people.
    pub reason: String,
    /// The last point in time before it.
    pub before: Position,
}

impl std::fmt::Display for EarlierLoss {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "this point in time lies after a loss: {}. The last one before it is `--at {}`",
            self.reason.trim_end_matches('.'),
            Ts::from(self.before)
        )
    }
}

/// What the defaults leave out of a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NotRequested {
    /// Whether the backup has users or roles, and the request asks for none.
    pub accounts: bool,
    /// Whether the backup has settings of the server that `with_settings` would add.
    pub settings: bool,
}

/// What a restore does.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RestorePlanView {
    /// The replica set that is restored.
    pub replica_set: ReplicaSetId,
    /// The incarnation of the replica set that the data comes from.
    pub incarnation: Incarnation,
    /// The exact position that is restored.
    pub at: Position,
    /// For `latest`: why that position may lack writes that were confirmed before the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<Behind>,
    /// The losses at the source that lie before that position, and whose holds nobody has released; the oldest first. A restore
    /// that was started lists only the last ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after_losses: Vec<EarlierLoss>,
    /// For a time: why it may mean another position, after a wrong clock at the source; for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_doubt: Option<String>,
    /// The name of the image that the restore starts from.
    pub base: String,
    /// The position of that image.
    pub base_at: Position,
    /// How many pieces of the stored oplog are applied to the image.
    pub oplog_slices: u64,
    /// The stored size of the oplog that is applied to the image, in bytes.
    pub oplog_bytes: u64,
    /// The collections that are restored.
    pub namespaces: Vec<PlannedNamespace>,
    /// How many collections are missing in `namespaces`: a restore that was started lists only the first ones.
    #[serde(default)]
    pub namespaces_left_out: u64,
    /// The size of the collections that are missing in `namespaces`, as BSON, in bytes.
    #[serde(default)]
    pub bytes_left_out: u64,
    /// What the filter of the backup kept, for people. It is absent if the backup has every collection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_filter: Option<String>,
    /// Users and roles that are restored, such as `user shop.app`.
    #[serde(default)]
    pub accounts: Vec<String>,
    /// What the backup has, and a restore brings only on request.
    #[serde(default)]
    pub not_requested: NotRequested,
    /// The search and vector indexes that the target is to have. A restore that was started lists only the first ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub search_indexes: Vec<PlannedSearchIndex>,
    /// Statements for mongosh that add what the restore lacks of the sharding: the shard keys for a dump, and zones and settings of
    /// the balancer for a dump or a mongos. A restore that was started lists none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sharding_commands: Vec<String>,
    /// Collections that will delete documents by their age at the target, for people.
    #[serde(default)]
    pub expiring: Vec<String>,
    /// Risks, changes, and what an option or a default leaves out, for people.
    #[serde(default)]
    #[serde(rename = "notes")]
    pub remarks: Vec<String>,
    /// The definitions that were asked for and cannot be restored, each with the reason, for people.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<String>,
    /// Ranges of documents that are known to be lost, and that `skip_damaged` leaves out, for people.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<String>,
    /// Collections that are replaced at the target.
    #[serde(default)]
    pub dropped: Vec<String>,
    /// Why the target cannot be reached now, for people. The restore waits for it.
    #[serde(default)]
    pub unreachable: Option<String>,
    /// What may still stop the restore and can be known only by writing, for people.
    #[serde(default)]
    pub unchecked: Vec<String>,
    /// The connection string of the target without its password, `archive` or `dbpath`. Dumps in a directory or a file
    /// are archives for the service: the command line writes the files.
    pub to: String,
    /// The server that answered there, in a plan for one connection string.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<ServerView>,
    /// For data directories: the feature compatibility version at the point in time, such as `8.0`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feature_compatibility: Option<String>,
    /// For a whole sharded cluster: its replica sets, the config servers first. `base` then names the image of each of
    /// them in this order, and `base_at` is the earliest of their positions.
    #[serde(default)]
    pub members: Vec<ReplicaSetId>,
    /// The filters and masks that apply. The counts in `namespaces` are those before them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<RulesView>,
    /// Present if the target is read back: where the data come from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<Provenance>,
}

/// A collection that is restored.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlannedNamespace {
    /// Its namespace in the backup.
    pub from: String,
    /// Its namespace at the target.
    pub to: String,
    /// How many documents it has at the point in time.
    pub documents: u64,
    /// Its approximate size as BSON, in bytes.
    pub bytes: u64,
    /// Whether `documents` is an estimate, as `bytes` always is.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_estimate: bool,
    /// Its shard key in the backup, such as `{ "customer": 1 }, unique`. Only a mongos or a new cluster gets that key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard_key: Option<String>,
}

/// A search or vector index.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlannedSearchIndex {
    /// Its collection or view at the target.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The statement that creates it in mongosh.
    pub command: String,
}

/// The state of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RestoreState {
    /// It is waiting or running.
    Running,
    /// All data is at the target and was verified there.
    Finished,
    /// It failed; `error` says why.
    Failed,
    /// A user cancelled it. What it had written stays at the target.
    Cancelled,
}

/// A restore.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RestoreView {
    /// The number of the restore.
    pub id: u64,
    /// What it does.
    pub plan: RestorePlanView,
    /// Whether it runs or how it ended.
    pub state: RestoreState,
    /// How many documents were written.
    pub documents_done: u64,
    /// Bytes that were written, as BSON; for an archive, bytes of the archive that were sent.
    pub bytes_done: u64,
    /// Bytes that will be written, as BSON; an estimate if oplog is applied to the image.
    pub bytes_total: u64,
    /// The step that it is at: `preparing`, `documents`, `indexes`, `verifying` or `finished`.
    pub step: String,
    /// Why it failed. While it runs: what blocks it at present; the service keeps trying.
    pub error: Option<String>,
    /// What was changed, and what an option or a default left out, for people.
    #[serde(default)]
    #[serde(rename = "notes")]
    pub remarks: Vec<String>,
    /// What the target refused or could not be restored, each with the reason, for people. Everything else was restored.
    #[serde(default)]
    pub left_out: Vec<String>,
    /// The number of the restore that must end before this one begins: restores of one replica set run one after the
    /// other.
    #[serde(default)]
    pub waits_for: Option<u64>,
    /// When it was requested, as RFC 3339.
    pub created: String,
    /// The key that ordered it. It is absent for a restore of a release before 0.6.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordered_by: Option<OrderingKey>,
    /// When it ended, as RFC 3339; `null` while it runs, and for restores that ended in release 0.1.0.
    #[serde(default)]
    pub ended: Option<String>,
    /// Seconds from its request to its end; `null` if `ended` is.
    #[serde(default)]
    pub seconds: Option<u64>,
    /// With `verify`: what was read back. Missing until the restore has a verdict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<ReadBackReport>,
    /// With `follow`: where the target stands. Such a restore runs until its promotion, and `plan.at` moves with the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follower: Option<FollowerView>,
}
