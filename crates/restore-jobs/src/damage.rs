//! What a restore does about documents that the backup has lost: it is rejected, or it leaves them out and lists them.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_head::LostRange;
use headwater_point_in_time::naming::{Chosen, Item};
use headwater_point_in_time::skipping::Skipped;
use headwater_point_in_time::source::Source;
use headwater_protocol::admin::RestoreRequest;
use headwater_protocol::error::{RequestError, RequestErrorKind};

use super::request::selection;

/// How many ranges an error names.
const RANGES_NAMED: usize = 8;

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
