//! What a restore does about documents that the backup has lost: it is rejected, or it leaves them out and lists them.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use headwater_backup::replica_set::blocks::blocks;
use headwater_backup::replica_set::scratch::scratch_in_memory;
use headwater_backup::replica_set::{ReplicaSetContext, lost_blocks};
use headwater_head::LostRange;
use headwater_point_in_time::materialize::{Extent, PointInTimeData};
use headwater_point_in_time::naming::{Chosen, Item};
use headwater_point_in_time::plan::Plan;
use headwater_point_in_time::skipping::Skipped;
use headwater_point_in_time::source::Source;
use headwater_protocol::admin::RestoreRequest;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restorable::fallback::build_stand_in;
use headwater_restorable::materialize::{Replay, head_error};

use super::request::selection;

/// How many ranges an error names.
const RANGES_NAMED: usize = 8;

/// The documents that known damage has cost the image of `data`.
pub(super) async fn lost_ranges(
    set: &ReplicaSetContext,
    data: &PointInTimeData,
) -> Result<Vec<LostRange>, RequestError> {
    let mut survey = lost_blocks::survey(set).await?;
    let mut lost = Vec::new();
    for collection in data.head().collections() {
        let holes = survey.layers(collection.layers()).await.map_err(head_error)?;
        let range = |hole| LostRange::of(collection.uuid(), collection.namespace(), hole);
        lost.extend(LostRange::joined(holes.iter().map(range).collect()));
    }
    Ok(lost)
}

/// What remains of the `lost` ranges of `data`, since the image that stands in for that of its plan lacks it too.
pub(super) async fn lost_despite_stand_in(
    set: &ReplicaSetContext,
    plan: &Plan,
    data: &PointInTimeData,
    lost: Vec<LostRange>,
) -> Result<Vec<LostRange>, RequestError> {
    if lost.is_empty() {
        return Ok(lost);
    }
    let outline = Replay::Documents(scratch_in_memory(set).await?, Extent::outline());
    let Some(stand_in) = build_stand_in(set, plan, blocks(set), &outline).boxed().await? else {
        return Ok(lost);
    };
    Ok(data.lost_by_both(&lost, &lost_ranges(set, &stand_in).await?))
}

/// Lets the source of one replica set skip lost ranges, if the request asks for that. `shard` is empty unless it is a shard.
pub(super) fn skip_damage_if_requested(
    source: Arc<dyn Source>,
    shard: &str,
    request: &RestoreRequest,
    skipped: &Skipped,
) -> Arc<dyn Source> {
    // An invalid selection is rejected before anything is read.
    match selection(request) {
        Ok(selection) if request.skip_damaged => skipped.skipping(shard, source, &selection),
        _ => source,
    }
}

/// The known losses that a restore leaves out. Without `skip_damaged` one is a reason to reject it, before anything is written.
pub(super) fn left_out<'a>(
    lost: impl IntoIterator<Item = (&'a str, &'a [LostRange])>,
    chosen: &Chosen,
    request: &RestoreRequest,
    skipped: &Skipped,
) -> Result<Vec<String>, RequestError> {
    let needed: BTreeSet<_> = chosen.items.iter().filter_map(Item::uuid).collect();
    for (shard, ranges) in lost {
        for range in ranges.iter().filter(|range| needed.contains(&range.collection)) {
            skipped.add(shard, range.clone());
        }
    }

    let mut lines = skipped.lines();
    if request.skip_damaged || lines.is_empty() {
        return Ok(lines);
    }

    if lines.len() > RANGES_NAMED {
        let more = lines.len() - RANGES_NAMED;
        lines.truncate(RANGES_NAMED);
        lines.push(format!("so are {more} more ranges"));
    }
    let message = format!(
        "the backup is damaged: {}. --skip-damaged restores the rest; another point in time may be intact, see \
         `headwater timeline NAME`",
        lines.join("; ")
    );
    Err(RequestError::new(RequestErrorKind::NotRestorable, message))
}
