//! Raft, by openraft 0.10. The only module that names it.
//!
//! Rules of this module, each the answer to a defect of openraft that a test found:
//! - leader ids are the default kind; the standard kind, with one leader in a term, can leave a cluster without a leader permanently;
//! - the election timer is ours ([`elections`]);
//! - a flush stops all of openraft, so contact with other members does not depend on it ([`keep_alive`], [`activity`]);
//! - an entry carries a list of commands, since openraft waits for each flush;
//! - a leader that has just waited for a disk refuses to write, so a write is offered until it accepts ([`writes`]);
//! - the log is purged only as far as the durable control image reaches ([`log_store`]);
//! - no type of openraft is stored or sent: [`records`] has our own, so that an upgrade cannot change what is stored or
//!   sent;
//! - a disk in doubt ends the process ([`disk`]): a node that has lost a vote must not go on voting.
//!
//! Older releases run openraft 0.9 in the same cluster. They know neither its pre-vote nor its transfer of leadership, so
//! [`network`] sends neither.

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
pub(crate) mod writes;

use std::fmt;

use openraft::BasicNode;
use openraft::type_config::alias;

use crate::command::Command;
use crate::records::nodes::NodeId;
use crate::records::response::Response;
use runtime::AppRuntime;
use state_machine::StateMachine;

openraft::declare_raft_types!(
    /// The types Raft is used with.
    pub(crate) TypeConfig:
        D = Commands,
        R = Vec<Response>,
        NodeId = u64,
        Node = BasicNode,
        AsyncRuntime = AppRuntime
);

pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;
// `Entry` and `Vote` are spelled out: a `From` for their associated types would conflict with generic ones in other crates.
pub(crate) type Entry = openraft::Entry<LeaderId, openraft::EntryPayload<Commands, Membership>>;
pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub(crate) type LogId = alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::Vote<LeaderId>;
pub(crate) type Membership = openraft::Membership<u64, BasicNode>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot = alias::SnapshotOf<TypeConfig, Vec<u8>>;
pub(crate) type Fatal = openraft::errors::Fatal<TypeConfig>;

/// The commands of one entry.
#[derive(Clone, Debug)]
pub(crate) struct Commands(pub Vec<Command>);

impl fmt::Display for Commands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands", self.0.len())
    }
}

/// The least vote. A member has it before its first election.
pub(crate) fn no_vote() -> Vote {
    Vote::new(0, 0)
}

/// The member that has won the election of this vote, if one has.
pub(crate) fn leader_of(vote: &Vote) -> Option<NodeId> {
    vote.is_committed().then_some(NodeId(vote.leader_id.node_id))
}
