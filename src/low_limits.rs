//! Lowers the thresholds of this process, for the end-to-end test that crosses them all.

use std::collections::BTreeSet;
use std::path::PathBuf;

use headwater_host::errln;
use headwater_model::limits::thresholds::{Lowered, OF_PROCESSES};
use parking_lot::Mutex;

/// Names a directory, which gets an empty file for each threshold that is crossed.
const VARIABLE: &str = "HEADWATER_TEST_LOW_LIMITS";

/// Gives every threshold its lowest value, if the variable is set.
pub fn apply() {
    let Some(directory) = std::env::var_os(VARIABLE).map(PathBuf::from) else {
        return;
    };
    errln!("warning: {VARIABLE} is set, which makes this process slow; it is only for Headwater's own tests");

    let crossed = Mutex::new(BTreeSet::new());
    let on_crossing = move |name: &'static str| {
        if crossed.lock().insert(name) {
            // The test notices a missing file.
            let _ = std::fs::File::create_new(directory.join(name));
        }
    };
    let lowered = Lowered {
        values: OF_PROCESSES.map(|threshold| (threshold.name, threshold.lowest)).into(),
        on_crossing: Box::new(on_crossing),
    };
    lowered.apply_to_process();
}
