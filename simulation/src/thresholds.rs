//! Each seed lowers its own set of thresholds, so that second paths meet every fault.

use std::collections::BTreeMap;

use headwater_model::limits::thresholds::{Lowered, OF_CONTROL_STATE, OF_PROCESSES};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::trace;

/// Sets this stream of random numbers apart from the others of a seed.
const STREAM: u64 = 0x7468_7265_7368;

/// Lowers the thresholds of this world. Half of them keep their usual value, so that the first paths stay tested too.
pub fn lower(seed: u64) {
    let mut rng = SmallRng::seed_from_u64(seed ^ STREAM);
    let mut values = BTreeMap::new();
    for threshold in OF_PROCESSES.iter().chain(&OF_CONTROL_STATE) {
        let factor = [1, 1, 2, 4][rng.random_range(0..4)];
        if rng.random_bool(0.5) {
            values.insert(threshold.name, (threshold.lowest * factor).min(threshold.usual()));
        }
    }

    trace::line(&format!("lowered thresholds: {values:?}"));
    let lowered = Lowered {
        values,
        on_crossing: Box::new(|name| trace::mark(&format!("threshold: {name}"))),
    };
    lowered.apply_to_thread();
}
