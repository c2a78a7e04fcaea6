//! When an oplog entry was written.
//!
//! The seconds of a position usually tell that. But positions never go back, so after a clock was ahead they stand still until
//! the time has caught up with them. Meanwhile only the entry's field `wall` has the time.

use headwater_model::Ts;

use crate::raw::{self, kind};

/// The second in which the entry at `position` was written, by the primary's clock. It is never after that of the position.
///
/// Returns `None` for the record of a session that has moved here from another shard, which keeps the time of its first write.
pub fn second(entry: &[u8], position: Ts) -> Option<u32> {
    let field = |name: &str| raw::find(entry, name).ok().flatten();
    let wall = field("wall").and_then(|wall| date_in_seconds(&wall));
    let wall = wall.unwrap_or(position.seconds());

    // A server reads its clock once for each of the two, so they may lie on both sides of the end of a second.
    if wall.saturating_add(1) >= position.seconds() {
        return Some(position.seconds());
    }

    let is_noop = field("op").is_some_and(|op| op.str() == Some("n"));
    // The backup's filter turns the writes that it leaves out into no-ops, and these have their true time.
    let body = field("o").and_then(|body| body.document());
    let is_omitted_write = body.is_some_and(|body| matches!(raw::find(body, "omitted"), Ok(Some(_))));

    let is_moved_session = is_noop && !is_omitted_write && field("lsid").is_some();
    if is_moved_session { None } else { Some(wall) }
}

fn date_in_seconds(field: &raw::Element<'_>) -> Option<u32> {
    if field.kind != kind::DATE {
        return None;
    }

    let milliseconds = i64::from_le_bytes(field.value.try_into().ok()?);
    u32::try_from(milliseconds / 1000).ok()
}

#[cfg(test)]
mod tests {
    use bson::{DateTime, rawdoc};

    use super::*;

    #[test]
    fn the_wall_clock_counts_only_while_the_position_is_ahead_of_it() {
        let wall = DateTime::from_millis(100_999);
        let write = rawdoc! { "lsid": {}, "op": "i", "wall": wall };
        let seconds = [99, 100, 101, 102, 7300].map(|at| second(write.as_bytes(), Ts::new(at, 1)));
        assert_eq!(seconds, [99, 100, 101, 100, 100].map(Some));

        let moved = rawdoc! { "lsid": {}, "op": "n", "wall": wall };
        assert_eq!(second(moved.as_bytes(), Ts::new(7300, 1)), None);

        let omitted = rawdoc! { "lsid": {}, "op": "n", "o": { "omitted": true }, "wall": wall };
        assert_eq!(second(omitted.as_bytes(), Ts::new(7300, 1)), Some(100));
        assert_eq!(second(rawdoc! { "op": "i" }.as_bytes(), Ts::new(7, 1)), Some(7));
    }
}
