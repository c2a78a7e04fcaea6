//! Raft, by openraft 0.9. The only module that names it.
//!
//! Rules of this module, each the answer to a defect of openraft that a test found:
//! - leader ids are the default kind; `single-term-leader` can leave a cluster without a leader permanently;
//! - the election timer is ours ([`elections`]);
//! - a flush stops all of openraft, so contact with other members does not depend on it ([`keep_alive`], [`activity`]);
//! - an entry carries a list of commands, since this version writes one entry per flush;
//! - the log is purged only as far as the durable control image reaches ([`log_store`]);
//! - no type of openraft is stored or sent: [`records`] has our own, so that an upgrade cannot change what is stored or
//!   sent;
//! - a disk in doubt ends the process ([`disk`]): a node that has lost a vote must not go on voting.

pub(crate) mod activity;
pub(crate) mod disk;
pub(crate) mod elections;
pub(crate) mod error;
pub(crate) mod image;
pub(crate) mod keep_alive;
pub(crate) mod log_store;
pub(crate) mod mail;
pub(crate) mod members;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod records;
pub(crate) mod runtime;
pub(crate) mod serve;
pub(crate) mod settings;
pub(crate) mod state_machine;
#[cfg(test)]
mod tests;
pub(crate) mod wire;

use openraft::BasicNode;

use crate::command::Command;
use crate::records::nodes::NodeId;
use crate::records::response::Response;
use runtime::AppRuntime;

openraft::declare_raft_types!(
    /// The types Raft is used with.
    pub(crate) TypeConfig:
        D = Vec<Command>,
        R = Vec<Response>,
        NodeId = u64,
        Node = BasicNode,
        SnapshotData = Vec<u8>,
        AsyncRuntime = AppRuntime
);

pub(crate) type Raft = openraft::Raft<TypeConfig>;
pub(crate) type Entry = openraft::Entry<TypeConfig>;
pub(crate) type LogId = openraft::LogId<u64>;
pub(crate) type Vote = openraft::Vote<u64>;
pub(crate) type Membership = openraft::Membership<u64, BasicNode>;
pub(crate) type StoredMembership = openraft::StoredMembership<u64, BasicNode>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<u64, BasicNode>;
pub(crate) type Snapshot = openraft::Snapshot<TypeConfig>;
pub(crate) type StorageError = openraft::StorageError<u64>;

/// The member that has won the election of this vote, if one has.
pub(crate) fn leader_of(vote: &Vote) -> Option<NodeId> {
    vote.is_committed().then_some(NodeId(vote.leader_id.node_id))
}
