//! Keeps a lasting failure from flooding the log. Whatever a retry loop logs goes through [`repeated!`].
//!
//! The first occurrence of a line is logged at once. While it keeps coming, it is logged once a minute, with the field `count`: how
//! often it has come since the first time. Occurrences are the same if they have one place in the code and one *subject*, such as
//! a replica set. Their texts may differ, as those of the driver do with every attempt.
//!
//! The memory belongs to an agent, since a simulation has many in one process. Its tasks share it through [`share`].

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const LOG_EVERY: Duration = Duration::from_secs(60);
/// A failure is over once it has not come for so long. That outlasts an attempt that waits a minute for its answer.
const OVER_AFTER: Duration = Duration::from_secs(90);

tokio::task_local! {
    static REPEATS: Arc<Mutex<Repeats>>;
}

/// Like the macro of `tracing` for `$level`, for a line that may come again and again about one `$subject`.
macro_rules! repeated {
    ($level:ident, $subject:expr, $($event:tt)+) => {
        if let Some(count) = $crate::repeats::count((file!(), line!(), $subject)) {
            tracing::$level!(count = (count > 1).then_some(count), $($event)+);
        }
    };
}
pub(crate) use repeated;

/// Gives the work of a new task the memory of the present one, or else a new memory.
pub(crate) fn share<F: Future>(work: F) -> impl Future<Output = F::Output> {
    REPEATS.scope(REPEATS.try_with(Arc::clone).unwrap_or_default(), Box::pin(work))
}

/// Counts an occurrence of a line. Returns their number if it is to be logged now.
pub(crate) fn count(line: impl Hash) -> Option<u64> {
    let mut hasher = DefaultHasher::new();
    line.hash(&mut hasher);
    let counted = REPEATS.try_with(|repeats| repeats.lock().count(hasher.finish(), Instant::now()));
    counted.unwrap_or(Some(1))
}

/// The lines that have come lately, by their hash.
#[derive(Default)]
struct Repeats {
    lines: BTreeMap<u64, Line>,
    pruned_at: Option<Instant>,
}

struct Line {
    count: u64,
    seen_at: Instant,
    logged_at: Instant,
}

impl Repeats {
    fn count(&mut self, key: u64, now: Instant) -> Option<u64> {
        let lasts = |line: &Line| now - line.seen_at < OVER_AFTER;
        if self.pruned_at.is_none_or(|at| now - at >= OVER_AFTER) {
            self.lines.retain(|_, line| lasts(line));
            self.pruned_at = Some(now);
        }

        let Some(line) = self.lines.get_mut(&key).filter(|line| lasts(line)) else {
            let first = Line {
                count: 1,
                seen_at: now,
                logged_at: now,
            };
            self.lines.insert(key, first);
            return Some(1);
        };

        line.count += 1;
        line.seen_at = now;
        if now - line.logged_at < LOG_EVERY {
            return None;
        }
        line.logged_at = now;
        Some(line.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lasting_failure_is_logged_once_a_minute_and_a_new_one_at_once() {
        let mut repeats = Repeats::default();
        let start = Instant::now();
        let mut count = |key, second| repeats.count(key, start + Duration::from_secs(second));

        let logged = (0..150).filter_map(|second| Some((second, count(1, second)?)));
        assert_eq!(Vec::from_iter(logged), [(0, 1), (60, 61), (120, 121)]);
        assert_eq!(count(2, 150), Some(1), "it has another subject");
        assert_eq!(count(1, 240), Some(1), "the first failure was over");

        count(3, 1000);
        assert_eq!(repeats.lines.len(), 1);
    }

    #[tokio::test]
    async fn the_tasks_of_an_agent_share_its_memory_and_no_other_agent_does() {
        let agent = || share(async { [count("line"), share(async { count("line") }).await] });
        assert_eq!([agent().await, agent().await], [[Some(1), None]; 2]);
    }
}
