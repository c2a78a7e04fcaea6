//! The stream from which a command writes data directories.

use std::sync::Arc;

use headwater_cluster::{Restore, State};
use headwater_model::{DeploymentName, ReplicaSetId};
use headwater_point_in_time::skipping::Skipped;
use headwater_protocol::admin::Topology;
use headwater_protocol::error::RequestError;
use headwater_protocol::read_back::UNCHECKED;
pub(super) use headwater_restore::dbpath::with_pauses;
use headwater_restore::dbpath::{Frames, Sender};

use super::open::{old_cluster, source_of};
use crate::stored::StoredRequest;
use headwater_backup::replica_set::ReplicaSetContext;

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
    id: u64,
    restore: &Restore,
    stored: &StoredRequest,
    topology: &Topology,
    skipped: &Skipped,
    frames: Frames,
) -> Result<(Vec<String>, Vec<String>), RequestError> {
    let term = newest_term(&set.ctx.control.state(), set.id.deployment());
    let mut sender = Sender::new(frames, stored.view.at, term);
    let of_rules = if let Topology::Cluster(new) = topology {
        let (old, _) = old_cluster(set, id, restore, skipped).await?;
        sender.cluster(&old, set.id.set(), new).await?;
        Vec::new()
    } else {
        let opened = source_of(set, id, restore, skipped).await?;
        sender.single(&*opened.source, &opened.chosen, topology).await?;
        opened.conclude_rules().await?
    };

    // The command gives the verdict, and reads this remark for it. It comes first, since a long list is cut.
    let unchecked = if stored.request.verify {
        sender.unchecked()
    } else {
        None
    };
    let for_verdict = Vec::from_iter(unchecked.map(|line| format!("{UNCHECKED}{line}")));
    let (left_out, remarks) = sender.finish().await?;
    Ok((left_out, [for_verdict, of_rules, remarks].concat()))
}
