//! The parts of a node that everything on it needs.

use std::sync::Arc;

use headwater_cluster::{Control, NodeId};
use headwater_host::Host;
use headwater_store::objects::Objects;

use crate::base::eras::Eras;
use crate::base::outlines::Outlines;
use crate::base::readers::Readers;
use crate::base::settings::Tuning;

/// The parts of a node that every replica set needs.
#[derive(Clone)]
pub struct NodeContext {
    /// Clock, entropy, tasks, blocking work.
    pub host: Host,
    /// The control state.
    pub control: Control,
    /// The backing store. The objects of a deployment must be reached through `base/encryption.rs`, since they may be encrypted.
    pub objects: Arc<dyn Objects>,
    /// The number of this node.
    pub node: NodeId,
    /// Settings.
    pub tuning: Tuning,
    /// The outlines that were made lately.
    pub outlines: Outlines,
    /// Which shards the clusters had when.
    pub eras: Eras,
    /// The repositories of other owners that were read lately.
    pub readers: Readers,
}
