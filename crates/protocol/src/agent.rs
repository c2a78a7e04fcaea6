//! The messages between an agent and the service. Requests and replies are JSON unless a frame is named.
//!
//! | request | body → reply |
//! |---|---|
//! | `POST /agent/v1/orders` | [`OrdersRequest`] → [`OrdersReply`], once a second; also the agent's heartbeat |
//! | `POST /agent/v1/{deployment}/{set}/open` | [`OpenRequest`] → [`OpenReply`] |
//! | `POST /agent/v1/{deployment}/{set}/sync/begin` | frame `SyncBegin` ([`SyncBeginHeader`]) → [`Accepted`] |
//! | `POST /agent/v1/{deployment}/{set}/sync/slice` | frame `SyncSlice`, or `SyncLeaves` and its leaves → [`Accepted`] |
//! | `POST /agent/v1/{deployment}/{set}/sync/end` | [`SyncEnd`] → [`Accepted`] |
//! | `POST /agent/v1/{deployment}/{set}/oplog` | frame `OplogSlice` → [`OplogAck`] |
//! | `POST /agent/v1/{deployment}/{set}/documents` | one or more frames `Documents` → [`Accepted`] |
//! | `POST /agent/v1/{deployment}/{set}/poll` | [`PollRequest`] → [`PollReply`], twice a second |
//! | `POST /agent/v1/polls` | [`PollBatch`] → [`PollReplies`], for the idle streams of an agent that has many |
//!
//! Every request has the header `Authorization: Bearer KEY`. An answer other than 2xx contains a
//! [`RequestError`](crate::error::RequestError). An acknowledgement means that the data are durable. Repeating a request is
//! harmless and gives the same answer.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::ability::Ability;
use headwater_model::{
    CollectionUuid, DeploymentName, Incarnation, Namespace, NamespaceFilter, Optime, ReplicaSetId, SnapshotId, Ts,
};
use serde::{Deserialize, Serialize};

use crate::comparison::{CompareOrder, CompareReport};
use crate::diagnosis::MachineMarks;
use crate::slices::{PartProgress, optime_bson};

/// The advice for a member of a sharded cluster that was never reached by its connection string.
pub const EVERY_MEMBER_NEEDED: &str = "The agent must reach every shard and config server, so a private endpoint or load \
                                       balancer that leads only to a mongos is not enough";

/// A request for orders, which also reports on the agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OrdersRequest {
    /// The agent's own id. It is created at the first start and stored.
    pub agent: String,
    /// The host that it runs on.
    pub host: String,
    /// Its version.
    pub version: String,
    /// Why the replica set of a deployment cannot even be found; empty if there is no such problem.
    #[serde(default)]
    pub faults: Vec<DeploymentProblem>,
    /// The sharded clusters that it has read.
    #[serde(default)]
    pub clusters: Vec<ClusterReport>,
    /// The results of the connection strings that it was ordered to try.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tried: Vec<SourceTried>,
    /// The deployments that the agent's key is for; empty for all. The service fills this in from the API key and ignores what
    /// the agent sends.
    #[serde(default)]
    pub scope: BTreeSet<DeploymentName>,
    /// How long the service may hold back an empty answer, in milliseconds. It answers as soon as there is an order.
    #[serde(default)]
    pub wait_ms: u64,
    /// The digest of the deployments that it streams, from an earlier reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub known: Option<u64>,
    /// What it knows of the sources with which it or another agent has trouble. Agents before release 0.6.0 report none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abilities: Vec<SourceAbility>,
}

/// Whether an agent can stream one replica set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceAbility {
    /// The deployment.
    pub deployment: DeploymentName,
    /// The member of a sharded cluster; `None` for what the deployment's connection string leads to.
    pub member: Option<String>,
    /// What its stream and its probes have shown.
    pub ability: Ability,
}

impl OrdersRequest {
    /// Whether the agent's key is for this deployment.
    pub fn covers(&self, deployment: &DeploymentName) -> bool {
        self.scope.is_empty() || self.scope.contains(deployment)
    }
}

/// A sharded cluster as its config servers describe it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterReport {
    /// The deployment.
    pub deployment: DeploymentName,
    /// `config.version.clusterId` in hexadecimal.
    pub cluster: String,
    /// Its config servers and shards.
    pub members: Vec<MemberReport>,
}

/// A replica set of a sharded cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberReport {
    /// The replica set's name.
    pub set: String,
    /// The shard's name; `None` for the config servers.
    pub shard: Option<String>,
    /// Its members, `host:port`.
    pub hosts: Vec<String>,
}

/// A problem that occurs before the name of the replica set is known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeploymentProblem {
    /// The deployment.
    pub deployment: DeploymentName,
    /// The member of a sharded cluster that has the problem. Agents before release 0.6.0 name none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// The problem.
    pub fault: StreamProblem,
}

/// What the agent must back up.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OrdersReply {
    /// All deployments to stream. The agent stops streaming any other one.
    pub deployments: Vec<DeploymentOrder>,
    /// Connection strings to try. The agent reports each result until the order is no longer here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trials: Vec<SourceTrial>,
    /// The digest of the deployments. If the request knew it, they are unchanged and left out. Daemons before Headwater 0.3.0
    /// send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<u64>,
    /// Sources to probe regularly, since an agent has trouble with them. The agent reports its ability for each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub probes: Vec<DeploymentOrder>,
    /// Whether the daemon does not reach or follow the leader, so that what it knows may be outdated. Another daemon may.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cut_off: bool,
}

/// A new connection string that a user gave for an existing deployment. It takes effect only after an agent has tried it, since
/// only agents reach the sources.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceTrial {
    /// The number of the trial, which the result repeats.
    pub trial: u64,
    /// The deployment.
    pub deployment: DeploymentName,
    /// The connection string, with credentials: never to be logged.
    pub uri: String,
    /// The last stored oplog entry, which the source must still have. `None` if nothing is stored, and for a sharded cluster.
    pub after: Option<Optime>,
    /// The last stored oplog entry of each replica set of a sharded cluster.
    pub members: BTreeMap<String, Optime>,
    /// The `replicaSetId` that belongs to `after`, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_id: Option<String>,
    /// The known `replicaSetId` of each replica set in `members`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub member_ids: BTreeMap<String, String>,
    /// The collections that the login must be able to read.
    #[serde(default, skip_serializing_if = "NamespaceFilter::is_empty")]
    pub filter: NamespaceFilter,
}

/// The result of trying a connection string.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceTried {
    /// The number of the trial.
    pub trial: u64,
    /// The deployment.
    pub deployment: DeploymentName,
    /// The name of the replica set; `None` if none was reached, and for a sharded cluster.
    pub set: Option<String>,
    /// `config.version.clusterId` of a sharded cluster, in hexadecimal.
    pub cluster: Option<String>,
    /// Why it cannot be streamed, or cannot be continued after the last stored entry.
    pub fault: Option<StreamProblem>,
    /// The machine of each member of a replica set; empty if one is not known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<MachineMarks>,
    /// The `replicaSetId` of a replica set, if the login may read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_id: Option<String>,
}

/// One deployment to stream.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DeploymentOrder {
    /// Its name.
    pub deployment: DeploymentName,
    /// The connection string, with credentials: never to be logged.
    pub uri: String,
    /// The members of a sharded cluster, each of which is a stream of its own. Empty for a replica set, and until an agent has
    /// found out that it is a cluster.
    #[serde(default)]
    pub members: Vec<MemberOrder>,
    /// Replica sets that were renamed at the source. Maps each present name to the name under which its data are stored.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stored_as: BTreeMap<String, String>,
    /// Where the replica set, or the config servers, were last seen. The agent goes there if `uri` leads nowhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seeds: Option<MemberOrder>,
}

/// A replica set to stream, with the options and the login of the deployment's connection string.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MemberOrder {
    /// The replica set's name.
    pub set: String,
    /// Its addresses, `host:port`.
    pub hosts: Vec<String>,
}

/// A request to open a stream, with what the agent found at the source.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OpenRequest {
    /// The id of the agent.
    pub agent: String,
    /// `buildInfo.version` of the source.
    pub server_version: String,
    /// The feature compatibility version of the source; empty if the user may not read it.
    pub fcv: String,
    /// The oldest entry of the source's oplog.
    pub oplog_first: Optime,
    /// The newest majority-committed entry of the source's oplog.
    pub oplog_last: Optime,
    /// The set's members as its own configuration names them, `host:port`.
    #[serde(default)]
    pub members: Vec<String>,
    /// The shard that the replica set is, by its own configuration.
    #[serde(default)]
    pub shard: Option<String>,
    /// Whether the agent follows [`OpenReply::filter`]; one before Headwater 0.3.0 does not.
    #[serde(default)]
    pub can_filter: bool,
    /// The source's `replicaSetId` in hexadecimal; `None` if the user may not read it, and from agents before release 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_id: Option<String>,
}

/// How to continue the stream. The agent requests it again after every lost connection and every rejection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OpenReply {
    /// The incarnation that every slice must name.
    pub incarnation: Incarnation,
    /// The initial sync to start or to continue; `None` once it is complete.
    pub sync: Option<SyncOrder>,
    /// Where to continue the oplog; `None` until `sync/begin` was accepted.
    pub tail: Option<TailOrder>,
    /// The feature level of the daemons' cluster. The agent must not send slices in a format of a higher level, since a daemon
    /// that cannot read them may take over the replica set. Release 0.1.0 does not send this field, and accepts only the first
    /// formats.
    #[serde(default = "crate::admin::first_level")]
    pub level: u32,
    /// What the tail leaves out; `None` if the deployment never had a filter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<NamespaceFilter>,
}

/// An initial sync to run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SyncOrder {
    /// `None`: send `sync/begin`. Otherwise continue where the parts end.
    pub begun: Option<SyncBegun>,
}

/// An initial sync that was begun.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SyncBegun {
    /// The UUIDs of the collections that were sent with `sync/begin`.
    pub collections: Vec<CollectionUuid>,
    /// How far each part is stored.
    pub parts: Vec<PartProgress>,
    /// Whether `sync/end` was accepted.
    pub ended: bool,
}

/// Where the stream of oplog entries continues. The source's oplog must still have the entry with exactly this timestamp and
/// term. Otherwise the agent reports [`StreamProblem::OplogLost`], and the service starts a new incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailOrder {
    /// The last stored entry, or the start of the sync.
    pub after: Optime,
    /// Checksum of the last stored slice, in hexadecimal; empty for the first slice.
    pub previous_slice: String,
    /// How long the agent collects entries before it sends a slice. It is set if the store charges for every request. `None`, as
    /// from release 0.1.0, means the agent's own default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slice_age_ms: Option<u64>,
}

/// Header of a frame of kind `SyncBegin`. The payload is one [`CollectionMeta`] per collection, as BSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SyncBeginHeader {
    /// The replica set.
    pub replica_set: ReplicaSetId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// `buildInfo.version` of the source.
    pub server_version: String,
    /// The feature compatibility version of the source.
    pub fcv: String,
    /// The stream of oplog entries starts after this entry, which is the one before the `beginFetching` of MongoDB's own initial
    /// sync (`docs/internals/oplog.md`).
    #[serde(with = "optime_bson")]
    pub tail_after: Optime,
    /// What the scan reads includes all entries up to this one. They only matter as the beginning of transactions that commit
    /// later (`beginApplying`).
    #[serde(with = "optime_bson")]
    pub begin_applying: Optime,
    /// The collections that are scanned. The payload describes the others too.
    #[serde(default, skip_serializing_if = "NamespaceFilter::is_empty")]
    pub filter: NamespaceFilter,
}

/// A collection, view or time-series collection as the scan found it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CollectionMeta {
    /// The database.
    pub db: String,
    /// The name.
    pub name: String,
    /// Its UUID. The role `backup` may not read `system.views`. Its documents are rebuilt from the listed views, and sent in one
    /// sync slice under the UUID that `listCollections` gives.
    pub uuid: CollectionUuid,
    /// `options` of listCollections, unchanged.
    pub options: bson::RawDocumentBuf,
    /// Complete indexes as listIndexes gives them, `_id_` or the clustered index included; without `ns`.
    pub indexes: Vec<bson::RawDocumentBuf>,
}

/// Reports that the scan is complete.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SyncEnd {
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The newest majority-committed entry after the last read of the scan.
    pub stop: Optime,
    /// Collections that were dropped during their scan, so their parts may be incomplete.
    pub dropped: Vec<CollectionUuid>,
    /// How many slices of [`crate::slices::SMALL_COLLECTIONS`] the scan relies on. Later ones, and other slices of the
    /// collections in them, come from an agent that was replaced, and may have been read after `stop`.
    #[serde(default)]
    pub small_slices: u32,
    /// Accounts and settings that were not scanned, since the agent may not read them. From feature level 5 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<CollectionUuid>,
}

/// The request was carried out, and the result is durable.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Accepted {}

/// Confirms that a slice and everything before it is durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OplogAck {
    /// The last stored entry. The next slice must follow it.
    pub tip: Optime,
    /// Checksum of the last stored slice in hexadecimal.
    pub tip_slice: String,
}

/// An agent's report about one replica set.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PollRequest {
    /// The id of the agent.
    pub agent: String,
    /// The incarnation that it works in.
    pub incarnation: Incarnation,
    /// The newest majority-committed entry of the source, if known.
    pub source_last: Option<Optime>,
    /// The newest entry of the source, whether or not a majority of its members has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_newest: Option<Optime>,
    /// Milliseconds since the last answer of the source. `source_last` and `source_newest` are as old.
    #[serde(default)]
    pub source_silent_ms: u64,
    /// The agent's clock, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_ms: Option<i64>,
    /// How many milliseconds the source's clock is ahead of the agent's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_ahead_ms: Option<i64>,
    /// Documents and bytes of BSON scanned so far, with estimates of the totals.
    pub scan: Option<ScanProgress>,
    /// A problem that the service or the user must handle.
    pub fault: Option<StreamProblem>,
    /// The last no-op entry that was written for a checkpoint.
    #[serde(default)]
    #[serde(rename = "noted")]
    pub written_noop: Option<NoopEntry>,
    /// The result of the last order about the balancer.
    #[serde(default)]
    pub balancer: Option<BalancerReport>,
    /// What the agent found for a comparison of the backup with the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compared: Option<CompareReport>,
    /// The answer to the last [`ProbeOrder`]. Agents before release 0.3.0 take no such order, and never send this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub looked: Option<ProbeResult>,
    /// The members that the primary names; empty if the agent reads one server only.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<String>,
    /// The address of the secondary, if the agent reads only that server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only_secondary: Option<String>,
    /// The server's own collections that the agent may not read, and does without.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unreadable: BTreeSet<Namespace>,
    /// The filter with which the stream was opened.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<NamespaceFilter>,
    /// For the sessions of the last reply: whether the source knows each, or `None` if it did not tell. Agents before release
    /// 0.4.0 take no such order, and never send this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions: Option<BTreeMap<String, Option<bool>>>,
    /// The [`OpenRequest::source_id`] of the stream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_id: Option<String>,
}

/// Reports about several replica sets.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PollBatch {
    /// At most [`headwater_model::limits::POLLS_PER_BATCH`] reports.
    pub polls: Vec<(ReplicaSetId, PollRequest)>,
}

/// The answer to a [`PollBatch`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PollReplies {
    /// One for each report, in their order. `None` if it failed or was slow; the agent then sends it alone, and learns why.
    pub replies: Vec<Option<PollReply>>,
}

/// An order to find out at once how far a majority has confirmed the source's oplog.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeOrder {
    /// The number of the order, which the answer repeats.
    pub number: u64,
    /// If the source is not that far, the agent first writes a no-op entry.
    pub at_least: Ts,
}

/// The answer to a [`ProbeOrder`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeResult {
    /// The number of the order; 0 before the first.
    pub number: u64,
    /// No write that was confirmed before the order has a later position. `None` if no primary could tell.
    pub confirmed: Option<Ts>,
}

/// A no-op entry in the source's oplog that a majority has committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoopEntry {
    /// The checkpoint that it was written for.
    pub checkpoint: SnapshotId,
    /// The attempt at this checkpoint.
    #[serde(default)]
    pub attempt: u32,
    /// Its timestamp.
    pub at: Ts,
}

/// An order to write a no-op entry into the source's oplog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoopOrder {
    /// The checkpoint that needs it.
    pub checkpoint: SnapshotId,
    /// The attempt at this checkpoint.
    #[serde(default)]
    pub attempt: u32,
    /// The least timestamp that it must have. If it gets an earlier one, the agent writes another.
    pub at_least: Ts,
}

/// An order about the balancer of a sharded cluster. Only the stream of the config servers gets it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalancerOrder {
    /// The number of the order, which the result repeats.
    pub step: u64,
    /// What to do.
    #[serde(rename = "wish")]
    pub request: BalancerCommand,
}

/// What to do with a balancer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum BalancerCommand {
    /// Report the present mode.
    Look,
    /// Stop it, and wait until its present round is over.
    Stop,
    /// Restore the mode that it had before.
    PutBack {
        /// The mode, as `config.settings` names it.
        mode: String,
    },
}

/// The result of an order about the balancer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalancerReport {
    /// The number of the order.
    pub step: u64,
    /// The result.
    pub outcome: BalancerOutcome,
}

/// What an order about the balancer led to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum BalancerOutcome {
    /// The present mode: `full`, `autoSplitOnly`, `off`.
    Found {
        /// The mode, as `config.settings` names it.
        mode: String,
    },
    /// It is stopped.
    Stopped,
    /// It did not stop, or the user of the connection string may not read or stop it.
    Failed {
        /// The reason, for people.
        why: String,
    },
    /// It has its former mode again.
    PutBack,
}

/// The progress of the scan during an initial sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ScanProgress {
    /// Documents scanned.
    pub documents: u64,
    /// Bytes of BSON scanned.
    pub bytes: u64,
    /// Documents expected, from the statistics of the collections.
    pub documents_estimated: u64,
    /// Bytes of BSON expected, from the statistics of the collections; 0 if unknown.
    pub bytes_estimated: u64,
}

/// Why a stream cannot continue by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum StreamProblem {
    /// The source's oplog no longer has the last stored entry, or has another one in its place.
    #[serde(rename = "history_lost")]
    OplogLost {
        /// What was expected and what was found, for people.
        detail: String,
    },
    /// The source cannot be reached.
    Unreachable {
        /// The message of the driver, without secrets.
        detail: String,
    },
    /// The source rejects the agent: missing privileges, not a replica set, unsupported version.
    Refused {
        /// What was rejected.
        detail: String,
        /// What to do, if possible as a command to copy.
        cure: String,
    },
}

impl std::fmt::Display for StreamProblem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            StreamProblem::OplogLost { detail } => {
                write!(
                    f,
                    "the source's oplog does not continue where the backup ended: {detail}"
                )
            }
            StreamProblem::Unreachable { detail } => write!(f, "source not reachable: {detail}"),
            StreamProblem::Refused { detail, cure } => {
                write!(f, "source refuses: {}; {cure}", detail.trim_end_matches('.'))
            }
        }
    }
}

/// What the agent must do besides streaming.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct PollReply {
    /// Whether the agent must discard its state and `open` the stream again, because the incarnation has ended.
    pub reopen: bool,
    /// Documents to read at the source.
    pub fetch: Vec<FetchRequest>,
    /// A no-op entry to write.
    #[serde(default)]
    #[serde(rename = "note")]
    pub noop: Option<NoopOrder>,
    /// An order about the balancer.
    #[serde(default)]
    pub balancer: Option<BalancerOrder>,
    /// An order to read something for a comparison of the backup with the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compare: Option<CompareOrder>,
    /// An order to ask the source for its position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub look: Option<ProbeOrder>,
    /// Sessions to look for at the source, by their ids in hexadecimal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sessions: Vec<String>,
    /// How long oplog entries may wait, until the next reply. Agents before release 0.5.0 ignore it.
    #[serde(default, skip_serializing_if = "Batching::is_off")]
    pub batching: Batching,
}

/// The permission to collect oplog entries for longer than usual, which saves requests to the store. The service withdraws it
/// while it waits for entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Batching {
    /// How long any entry may wait, in milliseconds; 0 for no longer than usual.
    pub entries_ms: u64,
    /// The same for the periodic no-ops of an idle source.
    pub noops_ms: u64,
}

impl Batching {
    /// Whether nothing may wait longer than usual.
    pub fn is_off(&self) -> bool {
        *self == Batching::default()
    }
}

/// A request for documents that the oplog changes and the scan did not read.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FetchRequest {
    /// The number of the request, which the answer repeats.
    pub request: u64,
    /// The collection.
    pub collection: CollectionUuid,
    /// Hexadecimal of BSON documents `{_id: …}`.
    pub ids: Vec<String>,
    /// The position at which the documents are read if the source can. The answer then has it as `observed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Optime>,
}
