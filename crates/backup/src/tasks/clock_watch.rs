//! Notices steps of the source's clock while the oplog is applied, and records them in the control state.
//!
//! A search for a time relies on times that rise along the oplog. It could find the places where they do not only by reading
//! every entry, which the head does anyway.

use std::collections::VecDeque;
use std::time::Duration;

use headwater_cluster::Command;
use headwater_daemon_context::submit::submit;
use headwater_model::{ClockStep, Feature, Incarnation, Ts, limits};
use headwater_oplog::write_time;
use headwater_protocol::error::RequestErrorKind;
use tokio::time::{Instant, timeout};

use crate::replica_set::ReplicaSetContext;

/// The head must go on without a leader, so it spends at most a tenth of its time on attempts to record a step.
const RECORDED_WITHIN: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Compares the time of each entry with that of the one before.
pub(super) struct ClockWatch {
    incarnation: Incarnation,
    /// When the last entry was written, in seconds since 1970.
    last_s: u32,
    unrecorded: VecDeque<ClockStep>,
    failed_at: Option<Instant>,
}

impl ClockWatch {
    /// Begins after the entry at `applied`, and takes that position for the time of its write. If the position is ahead of that
    /// time, the next entry looks like a step back. That does no harm: a search finds the same entry with such a step and
    /// without it.
    pub fn new(incarnation: Incarnation, applied: Ts) -> Self {
        ClockWatch {
            incarnation,
            last_s: applied.seconds(),
            unrecorded: VecDeque::new(),
            failed_at: None,
        }
    }

    pub fn observe(&mut self, entry: &[u8], at: Ts) {
        let Some(second) = write_time::second(entry, at) else {
            return;
        };
        let step = ClockStep {
            incarnation: self.incarnation,
            at,
            from_s: self.last_s,
            to_s: second,
        };
        self.last_s = second;

        if step.is_unusual() {
            self.unrecorded.push_back(step);
        }
        if self.unrecorded.len() > limits::CLOCK_STEPS_KEPT {
            self.unrecorded.pop_front();
        }
    }

    /// Records the steps since the last call. Those that the control state cannot take now wait for a later one.
    pub async fn record(&mut self, set: &ReplicaSetContext) {
        while let Some(step) = self.unrecorded.front().copied() {
            let has_just_failed = self.failed_at.is_some_and(|at| at.elapsed() < RETRY_AFTER);
            if has_just_failed || !set.ctx.control.state().has(Feature::ClockSteps) {
                return;
            }

            if try_to_record(set, step).await {
                self.unrecorded.pop_front();
            } else {
                self.failed_at = Some(Instant::now());
            }
        }
    }
}

/// Submits a step, and returns whether the control state has taken it or rejected it for good.
async fn try_to_record(set: &ReplicaSetContext, step: ClockStep) -> bool {
    let command = Command::RecordClockStep {
        set: set.id.clone(),
        step,
    };

    match timeout(RECORDED_WITHIN, submit(&set.ctx.control, command)).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind != RequestErrorKind::Unavailable,
        Err(_) => false,
    }
}
