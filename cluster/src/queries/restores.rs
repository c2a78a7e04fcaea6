//! What the present feature level allows in commands about restores.

use headwater_model::Feature;

use crate::state::State;

/// The end time of a restore that ends now. `None` below level 2: Headwater 0.1.0 cannot read a command that has this
/// field.
pub fn end_time(state: &State, now_ms: i64) -> Option<i64> {
    state.has(Feature::RestoreEndTime).then_some(now_ms)
}
