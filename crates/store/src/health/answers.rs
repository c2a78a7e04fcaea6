//! Whether a store answers. A request that hangs has not failed, so open requests count as well as errors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use headwater_model::limits::STORE_SLOWEST_BYTES_PER_SECOND;
use tokio::time::Instant;

use super::wakes::Wakes;
use crate::layout::StoreSelector;

/// A store that gives no answer for so many seconds is unreachable. A MongoDB store elects a primary within less, and the
/// alert still opens within a minute.
const STORE_SILENT_S: u64 = 30;

/// Failures with a longer pause between them are separate. Agents and tasks retry after 15 s at the latest.
const RETRIED_WITHIN: Duration = Duration::from_secs(20);
/// The extra time that a listing may take. It is one request here, and a million objects are a thousand pages.
const LISTING_TAKES: Duration = Duration::from_secs(300);

/// The kind of a request. Each needs a permission of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// It reads an object, or its size.
    Read,
    /// It lists objects.
    List,
    /// It writes an object.
    Write,
}

/// Requests that are judged together: a store may answer one kind only, and the oplog may have a store of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Lane {
    store: StoreSelector,
    kind: Kind,
}

#[derive(Debug)]
struct OpenRequest {
    lane: Lane,
    begun: Instant,
    bytes: u64,
    wakes: Arc<Wakes>,
}

/// Requests of one lane that failed one after the other.
#[derive(Debug)]
struct Failures {
    since: Instant,
    last: Instant,
    error: Option<String>,
}

/// How a request ended.
pub enum End {
    /// The store gave an answer, even if that was "not found".
    Answered,
    /// It failed with this error.
    Failed(String),
    /// Its caller stopped waiting.
    Abandoned,
}

/// The recent requests to the stores.
#[derive(Debug, Default)]
pub struct Answers {
    last_number: u64,
    open: BTreeMap<u64, OpenRequest>,
    answered: BTreeMap<Lane, Instant>,
    failures: BTreeMap<Lane, Failures>,
}

impl Answers {
    /// Records the start of a request that moves so many bytes; returns its number.
    pub fn begin(&mut self, key: &str, kind: Kind, bytes: u64, wakes: Arc<Wakes>) -> u64 {
        let lane = Lane {
            store: StoreSelector::of(key),
            kind,
        };
        if let Some(failures) = self.failures.get(&lane)
            && !self.is_still_failing(lane, failures)
        {
            self.failures.remove(&lane);
        }

        let begun = Instant::now();
        self.last_number += 1;
        self.open.insert(
            self.last_number,
            OpenRequest {
                lane,
                begun,
                bytes,
                wakes,
            },
        );
        self.last_number
    }

    /// Records the end of a request.
    pub fn end(&mut self, number: u64, end: End) {
        let now = Instant::now();
        let since = self.open.get(&number).map(|open| self.unanswered_since(open).min(now));
        let Some((open, since)) = self.open.remove(&number).zip(since) else {
            return;
        };

        let error = match end {
            End::Answered => {
                self.answered.insert(open.lane, now);
                self.failures.remove(&open.lane);
                return;
            }
            End::Failed(error) => Some(error),
            End::Abandoned => None,
        };

        let failures = self.failures.entry(open.lane).or_insert(Failures {
            since,
            last: now,
            error: None,
        });
        failures.last = now;
        failures.error = error.or(failures.error.take());
    }

    /// For how long a store has given no answer, if that is [`STORE_SILENT_S`] or more, and its last error if it gave one.
    pub fn silence(&self) -> Option<(Duration, Option<String>)> {
        // One write that hangs holds up the oplog. A read may take long while others are answered.
        let since = |open: &OpenRequest| {
            if open.lane.kind == Kind::Write {
                self.due(open)
            } else {
                self.unanswered_since(open)
            }
        };
        let hanging = self.open.values().map(|open| (since(open).elapsed(), None));

        let failing = self
            .failures
            .iter()
            .filter(|(lane, failures)| self.is_still_failing(**lane, failures));
        let failing = failing.map(|(_, failures)| (failures.since.elapsed(), failures.error.clone()));

        let longest = hanging.chain(failing).max();
        longest.filter(|(span, _)| span.as_secs() >= STORE_SILENT_S)
    }

    /// When a store last answered any request.
    pub fn last_answer(&self) -> Option<Instant> {
        self.answered.values().copied().max()
    }

    fn unanswered_since(&self, open: &OpenRequest) -> Instant {
        let due = self.due(open);
        self.answered.get(&open.lane).map_or(due, |at| due.max(*at))
    }

    /// When a request should have ended even on the slowest supported link, which it shares with the others of its lane.
    fn due(&self, open: &OpenRequest) -> Instant {
        let begun = open.begun + open.wakes.neglected_for();
        if open.lane.kind == Kind::List {
            return begun + LISTING_TAKES;
        }
        let sharing = self.open.values().filter(|other| other.lane == open.lane);
        let bytes: u64 = sharing.map(|other| other.bytes.min(open.bytes)).sum();
        begun + Duration::from_secs(bytes / STORE_SLOWEST_BYTES_PER_SECOND)
    }

    fn is_still_failing(&self, lane: Lane, failures: &Failures) -> bool {
        failures.last.elapsed() < RETRIED_WITHIN || self.open.values().any(|open| open.lane == lane)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLICE: &str = "rs/shop/rs0/oplog/1";

    async fn after(seconds: u64, answers: &Answers) -> Option<(u64, Option<String>)> {
        tokio::time::advance(Duration::from_secs(seconds)).await;
        answers.silence().map(|(span, error)| (span.as_secs(), error))
    }

    fn request(answers: &mut Answers, kind: Kind, end: End) {
        let number = answers.begin(SLICE, kind, 0, Arc::default());
        answers.end(number, end);
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_that_hangs_is_silence_whatever_else_succeeds() {
        let mut answers = Answers::default();
        let hanging = answers.begin(SLICE, Kind::Write, 100, Arc::default());
        assert_eq!(after(29, &answers).await, None);
        request(&mut answers, Kind::Write, End::Answered);
        assert_eq!(after(1, &answers).await, Some((30, None)));
        answers.end(hanging, End::Answered);
        assert_eq!(after(0, &answers).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_write_and_a_long_listing_have_time() {
        let mut answers = Answers::default();
        answers.begin(SLICE, Kind::Write, 16 << 20, Arc::default());
        answers.begin(SLICE, Kind::List, 0, Arc::default());
        for _ in 0..15 {
            assert_eq!(after(10, &answers).await, None);
            request(&mut answers, Kind::List, End::Answered);
        }
        assert_eq!(after(10, &answers).await, Some((32, None)));
    }

    #[tokio::test(start_paused = true)]
    async fn packs_share_the_line_and_leave_a_slice_its_limit() {
        let mut answers = Answers::default();
        for _ in 0..3 {
            answers.begin(SLICE, Kind::Write, 16 << 20, Arc::default());
        }
        answers.begin(SLICE, Kind::List, 0, Arc::default());
        assert_eq!(after(290, &answers).await, None);
        answers.begin(SLICE, Kind::Write, 100, Arc::default());
        assert_eq!(after(30, &answers).await, Some((30, None)));
    }

    #[tokio::test(start_paused = true)]
    async fn writes_that_fail_again_and_again_are_silence_and_single_failures_are_not() {
        let mut answers = Answers::default();
        let denied = || End::Failed("denied".to_owned());
        for _ in 0..3 {
            request(&mut answers, Kind::Write, denied());
            assert_eq!(after(60, &answers).await, None);
        }
        for end in [denied(), End::Abandoned, denied()] {
            assert_eq!(after(10, &answers).await, None);
            request(&mut answers, Kind::Write, end);
            request(&mut answers, Kind::List, End::Answered);
        }
        assert_eq!(after(10, &answers).await, Some((30, Some("denied".to_owned()))));
        request(&mut answers, Kind::Write, End::Answered);
        assert_eq!(after(0, &answers).await, None);
    }
}
