//! Our own types for what Raft stores and sends, with conversions from and to those of openraft.
//!
//! Golden bytes pin these types, so that openraft may change its own.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{BasicNode, EntryPayload};
use serde::{Deserialize, Serialize};

use super::{Commands, Entry, LeaderId, LogId, Membership, SnapshotMeta, StoredMembership, Vote};
use crate::codec::format_1::raft_shapes as shapes;
use crate::codec::{Shape, Stored};
use crate::command::Command;

/// The id of a log entry, unique among all entries that the cluster ever had, committed or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogIdRecord {
    pub term: u64,
    pub node: u64,
    pub index: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteRecord {
    pub term: u64,
    pub node: u64,
    pub committed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MembershipRecord {
    /// One set of voters, or two while the membership changes.
    pub voters: Vec<BTreeSet<u64>>,
    /// Every member with its address.
    pub addresses: BTreeMap<u64, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PayloadRecord {
    Blank,
    Commands(Vec<Command>),
    Membership(MembershipRecord),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EntryRecord {
    pub id: LogIdRecord,
    pub payload: PayloadRecord,
}

/// The log entry and the membership that a control image shows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MetaRecord {
    pub last: Option<LogIdRecord>,
    pub membership_at: Option<LogIdRecord>,
    pub membership: MembershipRecord,
    /// Nothing depends on it. It follows from `last`.
    pub name: String,
}

impl Stored for LogIdRecord {
    const WHAT: &'static str = "log position";
    const SHAPE: &'static Shape = &shapes::LOG_ID_RECORD;
}

impl Stored for Option<LogIdRecord> {
    const WHAT: &'static str = "log position";
    const SHAPE: &'static Shape = &Shape::Option(&shapes::LOG_ID_RECORD);
}

impl Stored for VoteRecord {
    const WHAT: &'static str = "vote";
    const SHAPE: &'static Shape = &shapes::VOTE_RECORD;
}

impl Stored for EntryRecord {
    const WHAT: &'static str = "log entry";
    const SHAPE: &'static Shape = &shapes::ENTRY_RECORD;
}

impl From<LogId> for LogIdRecord {
    fn from(id: LogId) -> Self {
        LogIdRecord {
            term: id.leader_id.term,
            node: id.leader_id.node_id,
            index: id.index,
        }
    }
}

impl From<LogIdRecord> for LogId {
    fn from(id: LogIdRecord) -> Self {
        let leader = LeaderId {
            term: id.term,
            node_id: id.node,
        };
        LogId::new(leader, id.index)
    }
}

impl From<&Vote> for VoteRecord {
    fn from(vote: &Vote) -> Self {
        VoteRecord {
            term: vote.leader_id.term,
            node: vote.leader_id.node_id,
            committed: vote.committed,
        }
    }
}

impl From<VoteRecord> for Vote {
    fn from(vote: VoteRecord) -> Self {
        if vote.committed {
            Vote::new_committed(vote.term, vote.node)
        } else {
            Vote::new(vote.term, vote.node)
        }
    }
}

impl From<&Membership> for MembershipRecord {
    fn from(membership: &Membership) -> Self {
        MembershipRecord {
            voters: membership.get_joint_config().clone(),
            addresses: membership.nodes().map(|(id, node)| (*id, node.addr.clone())).collect(),
        }
    }
}

impl From<MembershipRecord> for Membership {
    #[expect(clippy::expect_used, reason = "every voter gets a node here")]
    fn from(record: MembershipRecord) -> Self {
        // openraft demands an address of every voter.
        let unknown = record.voters.iter().flatten().map(|id| (*id, String::new()));
        let addresses = unknown.chain(record.addresses);
        let nodes: BTreeMap<_, _> = addresses.map(|(id, address)| (id, BasicNode::new(address))).collect();
        Membership::new(record.voters, nodes).expect("every voter has a node")
    }
}

impl From<&Entry> for EntryRecord {
    fn from(entry: &Entry) -> Self {
        let payload = match &entry.payload {
            EntryPayload::Blank => PayloadRecord::Blank,
            EntryPayload::Normal(commands) => PayloadRecord::Commands(commands.0.clone()),
            EntryPayload::Membership(membership) => PayloadRecord::Membership(membership.into()),
        };
        EntryRecord {
            id: entry.log_id.into(),
            payload,
        }
    }
}

impl From<EntryRecord> for Entry {
    fn from(record: EntryRecord) -> Self {
        let payload = match record.payload {
            PayloadRecord::Blank => EntryPayload::Blank,
            PayloadRecord::Commands(commands) => EntryPayload::Normal(Commands(commands)),
            PayloadRecord::Membership(membership) => EntryPayload::Membership(membership.into()),
        };
        Entry {
            log_id: record.id.into(),
            payload,
        }
    }
}

impl From<&SnapshotMeta> for MetaRecord {
    fn from(meta: &SnapshotMeta) -> Self {
        let last = meta.last_log_id.map(LogIdRecord::from);
        let name = match last {
            Some(LogIdRecord { term, node, index }) => format!("through T{term}-N{node}-{index}"),
            None => "through nothing".to_owned(),
        };
        MetaRecord {
            last,
            membership_at: meta.last_membership.log_id().map(LogIdRecord::from),
            membership: meta.last_membership.membership().into(),
            name,
        }
    }
}

impl From<MetaRecord> for SnapshotMeta {
    fn from(record: MetaRecord) -> Self {
        SnapshotMeta {
            last_log_id: record.last.map(LogId::from),
            last_membership: StoredMembership::new(record.membership_at.map(LogId::from), record.membership.into()),
        }
    }
}
