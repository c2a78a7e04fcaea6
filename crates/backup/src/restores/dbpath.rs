//! The stream from which a command writes data directories.

use std::sync::Arc;

use headwater_cluster::Restore;
use headwater_protocol::admin::Topology;
use headwater_protocol::agent::Refusal;
pub(super) use headwater_restore::dbpath::with_pauses;
use headwater_restore::dbpath::{Frames, Sender};
use headwater_restore::skipping::Skipped;

use super::kept::StoredRequest;
use super::open::source_of;
use super::request::chosen;
use super::whole;
use crate::replica_set::ReplicaSetContext;
use crate::replica_set::scratch::scratch;

/// Opens a restore and sends it. Returns what is left out, and the remarks for the user.
pub(super) async fn send(
    set: &Arc<ReplicaSetContext>,
    (id, restore): (u64, &Restore),
    (kept, topology): (&StoredRequest, &Topology),
    skipped: &Skipped,
    frames: Frames,
) -> Result<(Vec<String>, Vec<String>), Refusal> {
    let (request, mut sender) = (&kept.request, Sender::new(frames, kept.view.at));
    if let Topology::Cluster(new) = topology {
        let opened = whole::open(set, request, restore, scratch(set, id).await?, skipped).await?;
        let (old, _) = opened.into_old_cluster(request).await?;
        sender.cluster(&old, set.id.set(), new).await?;
    } else {
        let (source, _) = source_of(set, id, restore, skipped).await?;
        sender
            .single(&*source, &chosen(&*source, request).await?, topology)
            .await?;
    }
    sender.finish().await
}
