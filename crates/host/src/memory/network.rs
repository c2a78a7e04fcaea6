//! A network within one process: peers register to be called, and links can be interrupted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use parking_lot::{Mutex, MutexGuard};

use crate::{Serve, Transport, TransportError};

#[derive(Default)]
struct Links {
    peers: BTreeMap<u64, Arc<dyn Serve>>,
    /// Interrupted links in one direction: `(from, to)`.
    interrupted: BTreeSet<(u64, u64)>,
}

/// The network. Clones are the same one.
#[derive(Clone, Default)]
pub struct MemoryNetwork(Arc<Mutex<Links>>);

/// The network from the side of one peer.
#[derive(Clone)]
pub struct MemoryTransport {
    network: MemoryNetwork,
    from: u64,
}

impl MemoryNetwork {
    /// A network without peers.
    pub fn new() -> Self {
        MemoryNetwork::default()
    }

    /// The transport with which `from` calls other peers.
    pub fn transport(&self, from: u64) -> MemoryTransport {
        MemoryTransport {
            network: self.clone(),
            from,
        }
    }

    /// Makes `server` answer the calls to `peer`, instead of the previous server.
    pub fn join(&self, peer: u64, server: Arc<dyn Serve>) {
        self.links().peers.insert(peer, server);
    }

    /// Removes the server of `peer`, so that its calls fail.
    pub fn leave(&self, peer: u64) {
        self.links().peers.remove(&peer);
    }

    /// Interrupts the link from `from` to `to`: requests and responses in this direction are lost.
    pub fn interrupt(&self, from: u64, to: u64) {
        self.links().interrupted.insert((from, to));
    }

    /// Restores all links.
    pub fn heal(&self) {
        self.links().interrupted.clear();
    }

    fn check_link(&self, from: u64, to: u64) -> Result<(), TransportError> {
        if self.links().interrupted.contains(&(from, to)) {
            Err(TransportError::Unreachable {
                peer: to,
                reason: format!("the link from {from} is interrupted"),
            })
        } else {
            Ok(())
        }
    }

    fn links(&self) -> MutexGuard<'_, Links> {
        self.0.lock()
    }
}

impl Transport for MemoryTransport {
    fn call(&self, peer: u64, kind: u8, body: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        let MemoryTransport { network, from } = self.clone();
        async move {
            network.check_link(from, peer)?;
            let server = network
                .links()
                .peers
                .get(&peer)
                .cloned()
                .ok_or(TransportError::UnknownPeer(peer))?;
            let answer = server.serve(kind, body).await;
            network
                .check_link(peer, from)
                .map_err(|_| TransportError::Unreachable {
                    peer,
                    reason: "the answer was lost".to_owned(),
                })?;
            Ok(answer)
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Echo;

    impl Serve for Echo {
        fn serve(&self, kind: u8, mut body: Vec<u8>) -> BoxFuture<'static, Vec<u8>> {
            body.push(kind);
            async move { body }.boxed()
        }
    }

    #[tokio::test]
    async fn an_interrupted_link_loses_calls_one_way_and_answers_the_other() {
        let network = MemoryNetwork::new();
        network.join(2, Arc::new(Echo));
        let transport = network.transport(1);
        assert_eq!(transport.call(2, 7, vec![1]).await, Ok(vec![1, 7]));
        assert_eq!(transport.call(3, 7, vec![]).await, Err(TransportError::UnknownPeer(3)));
        network.interrupt(2, 1);
        assert!(transport.call(2, 7, vec![]).await.is_err(), "the answer is lost");
        network.heal();
        network.interrupt(1, 2);
        assert!(transport.call(2, 7, vec![]).await.is_err(), "the call is lost");
    }
}
