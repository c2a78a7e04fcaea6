//! Calls between the processes of a cluster.

use futures::future::BoxFuture;

/// Why a call failed. In every case the peer may have received the call and acted on it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// No address is known for the peer.
    #[error("peer {0} is unknown; it may have left the cluster")]
    UnknownPeer(u64),
    /// The peer's port refused the connection: no process listens there, or a firewall rejects this caller.
    #[error("peer {0} does not answer: its port refuses connections")]
    Refused(u64),
    /// The peer could not be reached, or the connection broke.
    #[error("peer {peer} does not answer: {reason}")]
    Unreachable {
        /// The peer.
        peer: u64,
        /// The system's error message.
        reason: String,
    },
}

/// Sends a request to a peer, known by its number, and returns the response.
///
/// Calls may be lost, delayed, repeated and reordered. The caller sets a time limit by dropping the future.
pub trait Transport: Send + Sync {
    /// Sends `body`; `kind` says how to decode it.
    fn call(&self, peer: u64, kind: u8, body: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, TransportError>>;
}

/// The receiving side of [`Transport`].
pub trait Serve: Send + Sync {
    /// Answers one call. The bytes come from the network and may be invalid; an error is also returned as a response.
    fn serve(&self, kind: u8, body: Vec<u8>) -> BoxFuture<'static, Vec<u8>>;
}
