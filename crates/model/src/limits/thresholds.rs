//! Limits beyond which the code takes a second path.
//!
//! Real data reaches them rarely, and almost never together with a fault. So the simulation and an end-to-end test lower them, and
//! are told of each one that is crossed.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// The thresholds that each process may have a value of its own for.
pub const OF_PROCESSES: [Threshold; 23] = [
    super::ACCOUNTS_PER_COMMAND,
    super::BUSY_DOCUMENT_BYTES,
    super::CAPPED_SORT_BYTES,
    super::COLLECTIONS_PER_SLICE,
    super::COUNT_CHANGES_MAX,
    super::CURSOR_IN_STATE_BYTES,
    super::DBPATH_BATCH_DOCUMENTS,
    super::DBPATH_BATCH_KEYS_BYTES,
    super::DBPATH_MERGED_RUNS_MAX,
    super::DBPATH_SORT_BYTES,
    super::DOUBTFUL_DOCUMENTS_MAX,
    super::MERGE_FAN_IN,
    super::OVERLAPPING_RUNS_MAX,
    super::PAST_INSTANT_MAX_BYTES,
    super::PENDING_CHANGES_MAX_BYTES,
    super::PREFETCH_KEYS_MAX,
    super::QUICK_SCAN_MIN_DOCUMENTS,
    super::READ_AHEAD_LISTED_MAX,
    super::SPOOL_RUN_BYTES,
    super::STACK_MAX_LAYERS,
    super::UNMERGED_KEYS_MAX,
    super::VALIDATE_READ_BYTES,
    super::steps::CHANGES_BYTES,
];

/// The thresholds by which commands change the control state. With different values, the daemons' states would diverge.
pub const OF_CONTROL_STATE: [Threshold; 2] = [super::DAMAGE_KEPT_PER_SET, super::WINDOW_IMAGES_MAX];

/// A limit that tests can lower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Threshold {
    /// The name of its constant.
    pub name: &'static str,
    usual: usize,
    /// The lowest value with which the code still works.
    pub lowest: usize,
}

impl Threshold {
    pub(super) const fn new(name: &'static str, usual: usize, lowest: usize) -> Threshold {
        assert!(0 < lowest && lowest < usual);
        Threshold { name, usual, lowest }
    }

    /// Its value in production.
    pub const fn usual(self) -> usize {
        self.usual
    }

    /// Its value here.
    pub fn get(self) -> usize {
        with_lowered(|lowered| lowered.values.get(self.name).copied()).unwrap_or(self.usual)
    }

    /// Whether `amount` is above it. The caller must then take the second path.
    pub fn is_exceeded_by(self, amount: usize) -> bool {
        let is_exceeded = amount > self.get();
        if is_exceeded {
            self.note_crossing();
        }
        is_exceeded
    }

    /// Like [`Threshold::is_exceeded_by`], for `amount` at or above it.
    pub fn is_reached_by(self, amount: usize) -> bool {
        self.is_exceeded_by(amount.saturating_add(1))
    }

    /// Tells a test that the second path is taken.
    pub fn note_crossing(self) {
        with_lowered(|lowered| {
            (lowered.on_crossing)(self.name);
            Some(())
        });
    }
}

/// The thresholds of a test.
pub struct Lowered {
    /// The values by name. The other thresholds keep their usual ones.
    pub values: BTreeMap<&'static str, usize>,
    /// Gets the name of a threshold whenever that is crossed.
    pub on_crossing: Box<dyn Fn(&'static str) + Send + Sync>,
}

static OF_PROCESS: OnceLock<Lowered> = OnceLock::new();

thread_local! {
    static OF_THREAD: OnceCell<Lowered> = const { OnceCell::new() };
}

impl Lowered {
    /// Applies these values to the whole process. Only the first call counts.
    pub fn apply_to_process(self) {
        OF_PROCESS.get_or_init(|| self);
    }

    /// Applies these values to this thread, which is a whole world in the simulation. Only the first call counts.
    pub fn apply_to_thread(self) {
        OF_THREAD.with(|lowered| _ = lowered.get_or_init(|| self));
    }
}

fn with_lowered<T>(read: impl FnOnce(&Lowered) -> Option<T>) -> Option<T> {
    let found = OF_THREAD.try_with(|of_thread| of_thread.get().or(OF_PROCESS.get()).and_then(read));
    found.ok().flatten()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::mpsc;

    use super::*;
    use crate::limits::{MERGE_FAN_IN, SPOOL_RUN_BYTES};

    #[test]
    fn every_threshold_is_listed_under_the_name_of_its_constant() {
        let sources = [include_str!("../limits.rs"), include_str!("steps.rs")].concat();
        let constants = sources.split("pub const ").filter_map(|rest| rest.split_once(':'));
        let declared = constants
            .filter(|(_, rest)| rest.starts_with(" Threshold"))
            .map(|(name, _)| name);

        let listed = OF_PROCESSES
            .iter()
            .chain(&OF_CONTROL_STATE)
            .map(|threshold| threshold.name);
        assert_eq!(BTreeSet::from_iter(declared), BTreeSet::from_iter(listed));
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "no simulation runs this")]
    fn a_lowered_threshold_holds_on_its_thread_and_reports_its_crossings() {
        let (sender, crossings) = mpsc::channel();
        let lowered = Lowered {
            values: [(MERGE_FAN_IN.name, 3)].into(),
            on_crossing: Box::new(move |name| sender.send(name).unwrap()),
        };
        let world = std::thread::spawn(|| {
            lowered.apply_to_thread();
            assert!(!MERGE_FAN_IN.is_exceeded_by(3) && MERGE_FAN_IN.is_reached_by(3));
            assert_eq!(SPOOL_RUN_BYTES.get(), SPOOL_RUN_BYTES.usual());
        });

        world.join().unwrap();
        assert_eq!(Vec::from_iter(crossings), ["MERGE_FAN_IN"]);
        assert_eq!(MERGE_FAN_IN.get(), MERGE_FAN_IN.usual());
    }
}
