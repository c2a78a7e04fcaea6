//! Measures the lag within one second of a source's cluster time. Pure.
//!
//! A cluster time never goes back. If the source's clock was ahead and is corrected, all entries have the same second until the
//! clock has caught up, which can take months. Their positions then show no lag, but the times at which they were first seen do.

use std::collections::VecDeque;
use std::time::Duration;

use headwater_model::Ts;
use tokio::time::Instant;

/// The least time between two sightings, by which the lag may be too low. An idle source writes no more often.
const SPACING: Duration = Duration::from_secs(10);
/// An hour of sightings, at which the measured lag stops growing. The alert for a stalled backup has no such limit.
const SIGHTINGS_MAX: usize = 360;

/// Positions of a source in its newest second, the oldest first, each with the time at which the source reported it.
#[derive(Clone, Debug, Default)]
pub struct Sightings(VecDeque<(Ts, Instant)>);

impl Sightings {
    /// Records the newest position of the source.
    pub fn record(&mut self, newest: Ts, heard: Instant) {
        // A rollback takes positions back.
        self.0
            .retain(|(position, _)| position.seconds() == newest.seconds() && *position <= newest);
        if let Some(&(last, last_heard)) = self.0.back()
            && (newest == last || heard.saturating_duration_since(last_heard) < SPACING)
        {
            return;
        }

        if self.0.len() == SIGHTINGS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((newest, heard));
    }

    /// When the source was first seen to have an entry after `tip`.
    pub fn first_after(&self, tip: Ts) -> Option<Instant> {
        let later = self.0.iter().find(|(position, _)| *position > tip);
        later.map(|(_, heard)| *heard)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sightings_are_limited_and_end_with_their_second_or_a_rollback() {
        let began = Instant::now();
        let at = |seconds: u32| began + Duration::from_secs(seconds.into());
        let mut sightings = Sightings::default();
        for second in 0..4000 {
            sightings.record(Ts::new(7, second), at(second));
        }
        assert_eq!(sightings.first_after(Ts::new(7, 3905)), Some(at(3910)));
        assert_eq!(sightings.first_after(Ts::new(7, 0)), Some(at(400)));
        assert_eq!(sightings.first_after(Ts::new(7, 3990)), None);

        sightings.record(Ts::new(7, 3000), at(4000));
        assert_eq!(sightings.first_after(Ts::new(7, 2995)), Some(at(3000)));
        assert_eq!(sightings.first_after(Ts::new(7, 3000)), None);

        sightings.record(Ts::new(8, 1), at(4001));
        assert_eq!(sightings.first_after(Ts::ZERO), Some(at(4001)));
    }
}
