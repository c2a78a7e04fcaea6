//! The settings of a member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_host::{Transport, TransportError};

use crate::records::nodes::NodeId;
use crate::state::State;

/// The settings of a member.
#[derive(Clone)]
pub struct Settings {
    /// The first members with their addresses. A member with an empty disk begins a cluster of these; all of them must
    /// get the same. Empty for a member that waits until a cluster adds it.
    ///
    /// A member of several that has lost its disk must not begin the cluster again, because it no longer knows its
    /// votes. It is started with no voters, and is added as a new member.
    pub voters: BTreeMap<NodeId, String>,
    /// How members call one another.
    pub transport: Arc<dyn Transport>,
    /// Milliseconds between a leader's heartbeats.
    pub heartbeat_ms: u64,
    /// The shortest election timeout: how long a member waits for a leader before it stands itself.
    pub election_min_ms: u64,
    /// The longest one. A follower first waits so long for the lease of its leader to end.
    pub election_max_ms: u64,
    /// How long a peer may take to install a control image.
    pub image_timeout_ms: u64,
    /// Log entries after which a new control image is written.
    pub entries_between_images: u64,
    /// Log entries that are kept behind the image for slow members.
    pub entries_kept: u64,
    /// How long a command may take before its outcome is unknown, unless disks are slow.
    pub submit_timeout: Duration,
    /// The state before the first command. It is empty, except in [`crate::Control::fork`].
    pub initial: Arc<State>,
    /// The number of the cluster's newest marker in the store; 0 if none is known. A disk that lacks it was set back.
    pub stored_marker: u64,
}

impl Settings {
    /// A cluster of the one member `node`.
    pub fn single(node: NodeId) -> Self {
        Settings::among(BTreeMap::from([(node, String::new())]), Arc::new(NoPeers))
    }

    /// A cluster that begins with `voters`.
    pub fn among(voters: BTreeMap<NodeId, String>, transport: Arc<dyn Transport>) -> Self {
        Settings {
            voters,
            transport,
            heartbeat_ms: 150,
            election_min_ms: 600,
            election_max_ms: 1200,
            image_timeout_ms: 10_000,
            entries_between_images: 1000,
            entries_kept: 200,
            submit_timeout: Duration::from_secs(30),
            initial: Arc::default(),
            stored_marker: 0,
        }
    }

    pub(crate) fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms)
    }
}

/// The transport of a node that has no peers.
pub(crate) struct NoPeers;

impl Transport for NoPeers {
    fn call(&self, peer: u64, _: u8, _: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        async move { Err(TransportError::UnknownPeer(peer)) }.boxed()
    }
}
