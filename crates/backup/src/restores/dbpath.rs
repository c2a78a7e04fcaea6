//! The stream from which a command writes data directories.

use std::sync::Arc;

use headwater_cluster::{Restore, State};
use headwater_model::{DeploymentName, ReplicaSetId};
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

/// The highest term in any image of a deployment. Applications have seen the later incarnations too, whichever is restored.
fn newest_term(state: &State, name: &DeploymentName) -> i64 {
    let snapshots = state.snapshots_of_deployment(name).map(|(_, snapshot)| &snapshot.image);
    let sets = state.replica_sets.range(ReplicaSetId::all_of(name));
    let images = snapshots
        .chain(sets.map(|(_, record)| &record.recovery_image))
        .flatten();
    images.map(|image| image.at.term).max().unwrap_or(0)
}

/// Opens a restore and sends it. Returns what is left out, and the remarks for the user.
pub(super) async fn send(
    set: &Arc<ReplicaSetContext>,
    (id, restore): (u64, &Restore),
    (kept, topology): (&StoredRequest, &Topology),
    skipped: &Skipped,
    frames: Frames,
) -> Result<(Vec<String>, Vec<String>), Refusal> {
    let term = newest_term(&set.ctx.control.state(), set.id.deployment());
    let (request, mut sender) = (&kept.request, Sender::new(frames, kept.view.at, term));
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
