//! How fast a source may be read: no faster than the operator allows ([`RateLimit`]), and more slowly while its server is
//! under load ([`ServerLoad`]). Both are pure. A reader passes in what it has read, and pauses for the time that it gets back.

use std::time::Duration;

use headwater_model::limits::MIB;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Limits how many bytes are read in a second, by all readers together.
#[derive(Clone, Debug)]
pub struct RateLimit {
    bytes_per_second: u64,
    /// When everything that was read so far would have been read at this rate.
    due: Duration,
}

/// After a time without reads, readers may catch up on this much of it at full speed. Without that, the time that a server needs
/// for its answers would lower the rate. With much more, an idle hour would allow a burst of an hour's bytes.
const CREDIT: Duration = Duration::from_secs(1);

impl RateLimit {
    /// The limit must be above 0.
    pub fn new(bytes_per_second: u64) -> Self {
        RateLimit {
            bytes_per_second: bytes_per_second.max(1),
            due: Duration::ZERO,
        }
    }

    /// How long the reader of these bytes pauses before it reads on. `now` counts from the same moment in all calls.
    pub fn pause(&mut self, now: Duration, bytes: u64) -> Duration {
        let takes = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        self.due = self.due.max(now.saturating_sub(CREDIT)) + takes;
        self.due.saturating_sub(now)
    }
}

/// A [`RateLimit`] that readers share, or none.
#[derive(Debug)]
pub struct SharedRate {
    limit: Option<Mutex<RateLimit>>,
    since: Instant,
}

impl SharedRate {
    /// `None` for no limit.
    pub fn new(bytes_per_second: Option<u64>) -> Self {
        SharedRate {
            limit: bytes_per_second.map(|rate| Mutex::new(RateLimit::new(rate))),
            since: Instant::now(),
        }
    }

    /// How long the reader of these bytes pauses before it reads on.
    pub fn pause(&self, bytes: u64) -> Duration {
        let limit = self.limit.as_ref();
        limit.map_or(Duration::ZERO, |limit| limit.lock().pause(self.since.elapsed(), bytes))
    }
}

/// Notices when a server answers far more slowly than at the beginning of a scan.
#[derive(Clone, Debug, Default)]
pub struct ServerLoad {
    /// The time for one MiB in the slowest of the first answers, in seconds.
    usual: f64,
    /// How many answers have gone into `usual`.
    sample_count: u32,
    /// The time for one MiB in the last answers, the newest first.
    recent: [f64; RECENT_ANSWERS],
}

/// How many answers show how fast the server usually is. The slowest counts, because some data may be in its cache.
const FIRST_ANSWERS: u32 = 8;
/// The fastest of so many answers counts. A server under load delays all of them, while an agent whose cores are busy with
/// compression notices single ones late.
const RECENT_ANSWERS: usize = 4;
/// The times of smaller answers say more about the network than about the server.
const LEAST_BYTES: u64 = MIB as u64;
/// A server that needs less time for one MiB, in seconds, is not under load, however fast it was before.
const FAST_SECONDS_PER_MIB: f64 = 0.01;
/// How many times longer than usual an answer may take. That much depends on the documents and on the cache.
const TOLERATED_SLOWDOWN: f64 = 4.0;
/// The longest pause, as a multiple of the answer's time: a scan never becomes slower than a fifth of what the server allows.
const MAX_PAUSE_FACTOR: f64 = 4.0;

impl ServerLoad {
    /// How long the reader of these bytes pauses before it reads on, if the server took so long to send them.
    pub fn pause(&mut self, took: Duration, bytes: u64) -> Duration {
        if bytes < LEAST_BYTES {
            return Duration::ZERO;
        }

        let seconds_per_mib = took.as_secs_f64() * MIB as f64 / bytes as f64;
        if self.sample_count < FIRST_ANSWERS {
            self.sample_count += 1;
            self.usual = self.usual.max(seconds_per_mib);
            return Duration::ZERO;
        }

        self.recent.rotate_right(1);
        self.recent[0] = seconds_per_mib;
        let fastest_recent = self.recent.into_iter().fold(seconds_per_mib, f64::min);
        let slowdown = fastest_recent / self.usual.max(FAST_SECONDS_PER_MIB);
        // An answer that is 8 times slower than usual is followed by a pause of its own length.
        took.mul_f64((slowdown / TOLERATED_SLOWDOWN - 1.0).clamp(0.0, MAX_PAUSE_FACTOR))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn readers_that_pause_as_they_are_asked_keep_the_rate_together() {
        let mut limit = RateLimit::new(50_000_000);
        // Each reader needs 20 ms for a batch. The times when the three of them read next:
        let mut readers = [ms(0); 3];
        let (mut bytes, mut now) = (0_u64, ms(0));
        while now < ms(60_000) {
            let next = readers.iter_mut().min().unwrap();
            now = *next + ms(20);
            *next = now + limit.pause(now, 16_000_000);
            bytes += 16_000_000;
        }
        let rate = bytes as f64 / now.as_secs_f64();
        assert!((49e6..53e6).contains(&rate), "{rate}");
    }

    #[test]
    fn idle_time_gives_no_more_than_a_second_of_credit() {
        let mut limit = RateLimit::new(1000);
        assert_eq!(limit.pause(ms(0), 500), ms(500));
        assert_eq!(limit.pause(ms(500), 500), ms(500), "nothing was idle");
        assert_eq!(limit.pause(ms(3_600_000), 1000), ms(0));
        assert_eq!(limit.pause(ms(3_600_000), 1000), ms(1000));
    }

    #[test]
    fn a_scan_pauses_in_proportion_while_the_server_is_far_slower_than_at_first() {
        let (mut load, batch) = (ServerLoad::default(), 16 * LEAST_BYTES);
        for took in [40, 320, 200, 320, 40, 40, 40, 40] {
            assert_eq!(load.pause(ms(took), batch), ms(0));
        }
        let mut after_several =
            |took| [ms(took); RECENT_ANSWERS].map(|took| load.pause(took, batch))[RECENT_ANSWERS - 1];
        assert_eq!(after_several(4 * 320), ms(0), "normal variation");
        assert_eq!(after_several(8 * 320), ms(8 * 320));
        assert_eq!(after_several(12 * 320), ms(2 * 12 * 320));
        assert_eq!(after_several(60_000), ms(4 * 60_000), "at most");
        assert_eq!(load.pause(ms(60_000), LEAST_BYTES - 1), ms(0), "too small to judge");
        assert_eq!(load.pause(ms(320), batch), ms(0), "the load is over");
        for took in [9000, 9000, 320, 9000] {
            assert_eq!(load.pause(ms(took), batch), ms(0), "the agent itself was late");
        }

        let mut load = ServerLoad::default();
        for _ in 0..FIRST_ANSWERS {
            load.pause(ms(1), batch);
        }
        assert_eq!(load.pause(ms(600), batch), ms(0), "still fast");
    }
}
