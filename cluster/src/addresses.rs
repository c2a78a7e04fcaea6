//! The addresses of the cluster's members, for everything that calls them.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_host::Transport;
use parking_lot::Mutex;

use crate::control::Control;

/// A transport that finds its peers by their addresses.
pub trait Network: Transport {
    /// The addresses of the other nodes.
    fn addresses(&self) -> &Addresses;

    /// Tells the transport the cluster and the number of this node, once it has joined.
    fn set_identity(&self, cluster: &str, node: u64);
}

/// Addresses by node number. Clones share the same maps.
#[derive(Clone, Debug, Default)]
pub struct Addresses {
    known: Arc<Mutex<BTreeMap<u64, String>>>,
    moved: Arc<Mutex<BTreeMap<u64, String>>>,
}

impl Addresses {
    /// The address of a member.
    pub fn of(&self, member: u64) -> Option<String> {
        let moved = self.moved.lock().get(&member).cloned();
        moved.or_else(|| self.known.lock().get(&member).cloned())
    }

    /// The members that were found at another address than the control state has. These addresses take precedence.
    pub fn moved(&self) -> BTreeMap<u64, String> {
        self.moved.lock().clone()
    }

    /// Replaces [`Addresses::moved`].
    pub fn set_moved(&self, moved: BTreeMap<u64, String>) {
        *self.moved.lock() = moved;
    }

    /// Adds or replaces addresses; those of other members stay.
    pub fn know(&self, addresses: impl IntoIterator<Item = (u64, String)>) {
        self.known.lock().extend(addresses);
    }

    /// Takes over the addresses in the control state. Until it has any, those of the Raft membership are used. The address
    /// of a removed node stays known until another node has it.
    pub fn follow(&self, control: &Control) {
        let state = control.state();
        let nodes = state.nodes.iter().map(|(id, node)| (id.0, node.address.clone()));
        let nodes: BTreeMap<u64, String> = nodes.filter(|(_, address)| !address.is_empty()).collect();

        if nodes.is_empty() {
            self.know(control.members().into_iter().map(|(id, address)| (id.0, address)))
        } else {
            let mut known = self.known.lock();
            // The addresses given with `--join` have numbers above those of all nodes. They stay, since nodes may swap addresses.
            known.retain(|id, address| *id > state.last_node || nodes.values().all(|present| present != address));
            known.extend(nodes);
        }
    }
}
