//! Opens the data that a stored restore names.

use std::sync::Arc;

use headwater_cluster::Restore;
use headwater_protocol::admin::Destination;
use headwater_protocol::agent::Refusal;
use headwater_restore::materialize::Extent;
use headwater_restore::routing::Repeats;
use headwater_restore::skipping::Skipped;
use headwater_restore::source::Source;

use super::damage::as_requested;
use super::kept::stored_request;
use super::materialize::materialize;
use super::outlines::outline;
use super::plan::plan_kept_at;
use super::request::{extent, selection};
use super::whole;
use crate::replica_set::ReplicaSetContext;

/// The source of a restore in the control state, and the version of the servers that the data came from. What it leaves
/// out is added to `skipped`.
pub async fn source_of(
    set: &Arc<ReplicaSetContext>,
    id: u64,
    restore: &Restore,
    skipped: &Skipped,
) -> Result<(Arc<dyn Source>, String), Refusal> {
    let kept = stored_request(id, restore)?;
    let scratch = crate::replica_set::scratch::scratch(set, id).await?;
    if kept.whole {
        let repeats = match kept.request.to {
            Destination::Archive => Repeats::Kept(skipped.clone()),
            _ if kept.merges_by_key => Repeats::LeftOut(skipped.clone()),
            _ => Repeats::Unnoticed,
        };
        let opened = whole::open(set, &kept.request, restore, scratch, skipped).await?;
        return Ok(opened.merged(repeats));
    }
    let plan = plan_kept_at(set, &kept.request.at, restore).await?;
    let extent = match selection(&kept.request)?.is_everything() {
        true => Extent::Everything,
        false => {
            let outline = as_requested(outline(set, &plan).await?.source, "", &kept.request, skipped);
            extent(&*outline, &kept.request).await?
        }
    };
    let source = materialize(set, &plan, scratch, extent).await?;
    let version = source.source_version().to_owned();
    Ok((as_requested(Arc::new(source), "", &kept.request, skipped), version))
}
