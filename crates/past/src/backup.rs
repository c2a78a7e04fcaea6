//! What a search for changes and the plan of an undo read from a backup.

use std::sync::Arc;

use async_trait::async_trait;
use headwater_model::Ts;
use headwater_point_in_time::naming::Namespaces;
use headwater_protocol::error::RequestError;
use headwater_store::blocks::Blocks;

use crate::dataset::Dataset;
use crate::lines::Lines;
use crate::replay::{Interest, Replay};
use crate::stretches::Stretch;

/// The stretches of each replica set, oldest first. The index of a replica set in this list is its number as a `member`.
pub type Window = Vec<Vec<Stretch>>;

/// The images and the stored oplog of one deployment.
#[async_trait]
pub trait Backup: Sync {
    /// What can be replayed between two positions.
    async fn stretches(&self, since: Ts, until: Ts) -> Result<Window, RequestError>;

    /// Begins to replay a stretch; `None` if it has no oplog.
    async fn replay<'a>(
        &'a self,
        member: usize,
        stretch: &Stretch,
        interest: &'a Interest,
        out: &'a Lines,
    ) -> Result<Option<Replay<'a>>, RequestError>;

    /// One replica set where a stretch begins, with the documents of these collections.
    async fn member_before(
        &self,
        member: usize,
        stretch: &Stretch,
        names: &Namespaces,
    ) -> Result<Dataset, RequestError>;

    /// The whole deployment at a position, with the documents of these collections.
    async fn deployment_at(&self, at: Ts, names: &Namespaces) -> Result<Dataset, RequestError>;

    /// Whether the deployment is a sharded cluster.
    fn is_cluster(&self) -> bool;

    /// The version that the source has last reported, as in `buildInfo.version`.
    fn source_version(&self) -> String;

    /// Space for what does not fit into memory.
    fn scratch(&self) -> &Arc<dyn Blocks>;
}

/// Every stretch of a window, with the number of its replica set.
pub(crate) fn all_stretches(window: &Window) -> Vec<(usize, &Stretch)> {
    let members = window.iter().enumerate();
    members
        .flat_map(|(member, stretches)| stretches.iter().map(move |stretch| (member, stretch)))
        .collect()
}
