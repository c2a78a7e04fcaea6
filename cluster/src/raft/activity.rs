//! What this member does with its disk, and whether the cluster is waiting for a slow one.
//!
//! The log store returns only after its flush, and openraft does nothing else meanwhile: it sends no heartbeat, answers no call and
//! publishes no metrics. Whatever must go on meanwhile looks here.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Vote, no_vote};

/// A flush that has lasted so long is no longer slow, but hangs. The slowest disk that is supported takes four seconds: two
/// fsyncs of two seconds each.
pub(crate) const FLUSH_PATIENCE: Duration = Duration::from_secs(10);
/// How much longer a time limit lasts while disks are slow. On the slowest disks, the leader and a follower together need eight
/// seconds for an entry. A command waits for the entry before it, for its own, and for the state of its member.
const SLOW_EXTENSION: Duration = Duration::from_secs(30);
/// Disks count as slow for so many heartbeats after the last sign. While one is, a sign comes at least every third heartbeat.
const SLOW_FOR_HEARTBEATS: u32 = 16;

/// Shared by all parts of a member.
pub(crate) struct Activity {
    heartbeat: Duration,
    /// The newest vote, from the moment at which it begins to be stored.
    vote: watch::Sender<Vote>,
    flushes: Mutex<Flushes>,
    /// The last sign that the disk of any member is slow.
    last_slow: Mutex<Option<Instant>>,
}

/// The flushes under way. Those of the log and of an image may overlap, and the disk then takes one after the other.
struct Flushes {
    running: u32,
    /// When the disk began its present flush.
    since: Instant,
    has_vote: bool,
}

impl Activity {
    pub(crate) fn new(heartbeat: Duration) -> Self {
        Activity {
            heartbeat,
            vote: watch::Sender::new(no_vote()),
            flushes: Mutex::new(Flushes {
                running: 0,
                since: Instant::now(),
                has_vote: false,
            }),
            last_slow: Mutex::default(),
        }
    }

    pub(crate) fn vote(&self) -> Vote {
        *self.vote.borrow()
    }

    pub(crate) fn watch_vote(&self) -> watch::Receiver<Vote> {
        self.vote.subscribe()
    }

    pub(crate) fn set_vote(&self, vote: Vote) {
        self.vote.send_replace(vote);
    }

    /// Awaits a flush, and shows it meanwhile.
    pub(crate) async fn flushing<T>(&self, flush: impl Future<Output = T>) -> T {
        {
            let mut flushes = self.flushes.lock();
            if flushes.running == 0 {
                flushes.since = Instant::now();
            }
            flushes.running += 1;
        }

        let flushed = flush.await;
        if self.waits_for_disk() {
            self.note_slow_disk();
        }

        let mut flushes = self.flushes.lock();
        flushes.running -= 1;
        flushes.since = Instant::now();
        flushed
    }

    /// Awaits the flush of a vote, and shows it meanwhile.
    pub(crate) async fn storing_vote<T>(&self, flush: impl Future<Output = T>) -> T {
        self.flushes.lock().has_vote = true;
        let flushed = flush.await;
        self.flushes.lock().has_vote = false;
        flushed
    }

    /// Whether a vote is being flushed, on a disk that does not hang.
    pub(crate) fn is_storing_vote(&self) -> bool {
        let flushes = self.flushes.lock();
        flushes.has_vote && flushes.since.elapsed() < FLUSH_PATIENCE
    }

    /// Whether the present flush has taken a heartbeat or more, on a disk that does not hang.
    pub(crate) fn waits_for_disk(&self) -> bool {
        let flushes = self.flushes.lock();
        flushes.running > 0 && (self.heartbeat..FLUSH_PATIENCE).contains(&flushes.since.elapsed())
    }

    /// Whether the present flush has taken too long for a disk that is only slow.
    pub(crate) fn disk_hangs(&self) -> bool {
        let flushes = self.flushes.lock();
        flushes.running > 0 && flushes.since.elapsed() >= FLUSH_PATIENCE
    }

    /// Records a sign that the disk of any member is slow.
    pub(crate) fn note_slow_disk(&self) {
        *self.last_slow.lock() = Some(Instant::now());
    }

    /// Whether this member or another one has just waited for its disk.
    pub(crate) fn is_slow(&self) -> bool {
        let last_slow = *self.last_slow.lock();
        let is_recent = |sign: Instant| sign.elapsed() < SLOW_FOR_HEARTBEATS * self.heartbeat;
        self.waits_for_disk() || last_slow.is_some_and(is_recent)
    }

    /// Whether a deadline that was chosen for fast disks has passed. Slow ones extend it.
    pub(crate) fn is_past(&self, deadline: Instant) -> bool {
        let extension = if self.is_slow() { SLOW_EXTENSION } else { Duration::ZERO };
        Instant::now() >= deadline + extension
    }

    /// The result of `work`, or `None` once the deadline [is past](Activity::is_past).
    pub(crate) async fn until<T>(&self, deadline: Instant, work: impl Future<Output = T>) -> Option<T> {
        let expiry = async {
            sleep_until(deadline).await;
            while !self.is_past(deadline) {
                sleep(self.heartbeat).await;
            }
        };
        tokio::select! {
            biased;
            result = work => Some(result),
            () = expiry => None,
        }
    }

    /// Like [`Activity::until`], with a time limit from now.
    pub(crate) async fn within<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        self.until(Instant::now() + limit, work).await
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    const HEARTBEAT: Duration = Duration::from_millis(100);
    const LIMIT: Duration = Duration::from_secs(1);

    async fn time_to_expire(activity: &Activity) -> Duration {
        let began = Instant::now();
        assert_eq!(activity.within(LIMIT, pending::<()>()).await, None);
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_limit_is_extended_only_while_a_disk_is_slow() {
        let activity = Activity::new(HEARTBEAT);
        activity.flushing(sleep(HEARTBEAT / 2)).await;
        assert_eq!(time_to_expire(&activity).await, LIMIT);

        let flush = Duration::from_secs(4);
        let ((), taken) = tokio::join!(activity.flushing(sleep(flush)), time_to_expire(&activity));
        assert_eq!(taken, flush + SLOW_FOR_HEARTBEATS * HEARTBEAT);

        let flushing = async {
            for _ in 0..10 {
                activity.flushing(sleep(flush)).await;
            }
        };
        let ((), taken) = tokio::join!(flushing, time_to_expire(&activity));
        assert_eq!(taken, LIMIT + SLOW_EXTENSION);
    }

    #[tokio::test(start_paused = true)]
    async fn a_disk_that_hangs_is_not_waited_for() {
        let activity = Activity::new(HEARTBEAT);
        tokio::select! {
            biased;
            () = activity.storing_vote(activity.flushing(pending())) => {}
            taken = time_to_expire(&activity) => assert_eq!(taken, FLUSH_PATIENCE),
        }
        assert!(!activity.is_storing_vote());
    }
}
