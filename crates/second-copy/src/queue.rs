//! Decides which job of a copy runs next. Pure.
//!
//! Copying and maintenance of all replica sets share one queue, and the job that has been due longest goes first. A job that has
//! ended goes to the back, whatever is left for it to do. So each job waits for at most one turn of every other.

use std::time::Duration;

use headwater_cluster::copies::Reach;
use tokio::time::Instant;

use super::jobs::DAY_MS;

/// The pause before a failed job is repeated. Each attempt reads the indexes of all packs.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(30);

/// The date of what has always been due.
const ALWAYS: i64 = i64::MIN;

/// A date in the future comes from a wrong clock, and must not hold a job up until then.
fn credible(date_ms: i64, now_ms: i64) -> i64 {
    if date_ms > now_ms { ALWAYS } else { date_ms }
}

/// The last turn of one kind of job, for one replica set.
#[derive(Default)]
pub struct LastTurn {
    ended_ms: Option<i64>,
    failure: Option<(Instant, String)>,
}

impl LastTurn {
    /// A turn that has just ended, with this error if it has failed.
    pub fn ended(now_ms: i64, error: Option<String>) -> LastTurn {
        LastTurn {
            ended_ms: Some(now_ms),
            failure: error.map(|error| (Instant::now(), error)),
        }
    }

    /// Why it has failed.
    pub fn error(&self) -> Option<&str> {
        self.failure.as_ref().map(|(_, error)| error.as_str())
    }

    /// Lets every job that is due by now go first.
    pub fn give_way(&mut self, now_ms: i64) {
        self.ended_ms = Some(now_ms);
    }

    /// The place in the queue of a job that has had work since `due_ms`; the lowest goes first. `None` while it pauses.
    pub fn place(&self, due_ms: i64, now_ms: i64) -> Option<i64> {
        let is_pausing = |(at, _): &(Instant, String)| at.elapsed() < PAUSE_AFTER_FAILURE;
        if self.failure.as_ref().is_some_and(is_pausing) {
            return None;
        }

        let ended_ms = self.ended_ms.unwrap_or(ALWAYS);
        Some(credible(due_ms, now_ms).max(credible(ended_ms, now_ms)))
    }
}

/// What decides whether a replica set needs maintenance.
pub struct Upkeep<'a> {
    pub reach: &'a Reach,
    /// Whether a snapshot has entered or left since the last maintenance.
    pub has_changed: bool,
    /// Whether the last attempt has failed. Only another one clears that failure.
    pub has_failed: bool,
    /// The time between two turns if it has changed. Otherwise that is a day.
    pub rest_ms: i64,
    /// When a user has asked for a check.
    pub asked_ms: Option<i64>,
}

impl Upkeep<'_> {
    /// Since when maintenance is due; `None` if it is not.
    pub fn due_ms(&self, now_ms: i64) -> Option<i64> {
        let rest_ms = if self.has_changed { self.rest_ms } else { DAY_MS };
        let scheduled_ms = match self.reach.maintained_ms {
            _ if self.has_failed || self.reach.awaits_check() => Some(ALWAYS),
            _ if self.reach.snapshots == 0 => None,
            Some(last_ms) if (now_ms - last_ms).abs() < rest_ms => None,
            Some(last_ms) => Some(last_ms + rest_ms),
            None => Some(ALWAYS),
        };
        scheduled_ms.into_iter().chain(self.asked_ms).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn maintenance_is_due_after_its_rest_or_since_a_user_asked() {
        let due = |snapshots, maintained_ms, has_changed, asked_ms, now_ms| {
            let reach = Reach {
                snapshots,
                maintained_ms,
                ..Reach::default()
            };
            let upkeep = Upkeep {
                reach: &reach,
                has_changed,
                has_failed: false,
                rest_ms: HOUR_MS,
                asked_ms,
            };
            upkeep.due_ms(now_ms)
        };

        assert_eq!(due(0, None, true, None, DAY_MS), None);
        assert_eq!(due(1, None, false, None, 0), Some(ALWAYS));
        assert_eq!(due(1, Some(0), true, None, HOUR_MS - 1), None);
        assert_eq!(due(1, Some(0), true, None, DAY_MS), Some(HOUR_MS));
        assert_eq!(due(1, Some(0), false, None, DAY_MS - 1), None);
        assert_eq!(due(1, Some(0), false, None, DAY_MS), Some(DAY_MS));
        assert_eq!(due(1, Some(0), false, Some(5), 9), Some(5));
        assert_eq!(due(1, Some(0), true, Some(2 * HOUR_MS), DAY_MS), Some(HOUR_MS));
        assert!(due(1, Some(DAY_MS), false, None, 0).is_some(), "the clock was set back");
    }

    #[test]
    fn maintenance_of_a_reclaimed_copy_is_due_at_once() {
        let reach = Reach {
            snapshots: 1,
            maintained_ms: Some(0),
            is_unchecked: true,
            ..Reach::default()
        };
        let upkeep = Upkeep {
            reach: &reach,
            has_changed: false,
            has_failed: false,
            rest_ms: HOUR_MS,
            asked_ms: None,
        };
        assert_eq!(upkeep.due_ms(1), Some(ALWAYS));
    }

    #[test]
    fn jobs_that_always_have_work_take_turns() {
        // The first has a backlog from long ago, and the last one a date from a wrong clock.
        let mut jobs = [0, 50, 60, 9000].map(|due_ms| (due_ms, LastTurn::default()));
        let order = (100..108).map(|now_ms| {
            let place = |(_, (due_ms, last)): &(usize, &mut (i64, LastTurn))| last.place(*due_ms, now_ms);
            let (index, (_, last)) = jobs.iter_mut().enumerate().min_by_key(place).unwrap();
            *last = LastTurn::ended(now_ms, None);
            index
        });

        assert_eq!(Vec::from_iter(order), [3, 0, 1, 2, 3, 0, 1, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_that_fails_pauses_and_loses_its_place() {
        let failed = LastTurn::ended(100, Some("no".to_owned()));
        assert_eq!(failed.place(0, 200), None);

        tokio::time::advance(PAUSE_AFTER_FAILURE).await;
        assert_eq!(failed.place(0, 200), Some(100));
    }
}
