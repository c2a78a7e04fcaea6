//! A sudden change of the source's clock, as its oplog shows it.

use serde::{Deserialize, Serialize};

use crate::{Incarnation, Ts, limits};

/// The times of two consecutive oplog entries lie far apart. A step forward may also be an outage: the oplog looks the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockStep {
    /// The incarnation whose oplog has the entries.
    pub incarnation: Incarnation,
    /// The first entry after the step.
    pub at: Ts,
    /// What the clock showed at the entry before, in seconds since 1970.
    pub from_s: u32,
    /// What it showed at the entry `at`.
    pub to_s: u32,
}

impl ClockStep {
    /// Whether the clock was set back.
    pub fn is_back(&self) -> bool {
        self.to_s < self.from_s
    }

    /// How far the clock moved, in either direction.
    pub fn seconds(&self) -> u32 {
        self.to_s.abs_diff(self.from_s)
    }

    /// Whether it is larger than those that a running server with a right clock makes.
    pub fn is_unusual(&self) -> bool {
        if self.is_back() {
            self.seconds() > limits::CLOCK_STEP_BACK_S
        } else {
            self.seconds() > limits::CLOCK_STEP_FORWARD_S
        }
    }
}
