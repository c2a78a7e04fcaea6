//! The errors of the control state.

use headwater_model::Feature;

use crate::records::nodes::NodeId;

/// Why a command has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// Nothing was done: only the leader accepts commands.
    #[error("this daemon is not the leader; ask {}", leader_text(*.leader))]
    NotLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// Nothing was done.
    #[error("a command of {bytes} bytes is too large: the limit is {max}")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// The command may have been carried out, or may be carried out later. Submitting it again is harmless.
    #[error("the outcome is unknown; check the status, or run the command again, which is safe")]
    Unknown,
    /// Nothing was done: the daemon is ending.
    #[error("Raft has stopped on this daemon")]
    Stopped,
    /// Nothing was done: a node that has not been upgraded yet could not read what needs this feature.
    #[error(
        "this needs Headwater {} or newer on every node of the cluster; `headwater cluster status` shows which one is behind",
        .0.level().first_release()
    )]
    TooNew(Feature),
    /// There is no leader. As far as is known, nothing was done.
    #[error(
        "the cluster has no leader: a majority of its nodes must run, reach one another and have the same cluster key. Nothing can \
         be changed until then. A daemon that reaches no majority still restores, and \
         `headwater restore NAME --store URI --at latest --to-dir ./dump` needs no daemon. \
         If most nodes are lost for good, run `headwater cluster recover --store URI --dir DIR`"
    )]
    NoLeader,
    /// The membership was not changed.
    #[error("cannot change the cluster membership: {0}")]
    Membership(String),
    /// The member could not be started.
    #[error("cannot start Raft: {0}")]
    Start(String),
}

fn leader_text(leader: Option<NodeId>) -> String {
    leader.map_or("again once a leader is elected".to_owned(), |id| format!("node {id}"))
}
