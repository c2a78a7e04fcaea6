//! Cooperative scheduling: a long loop of small steps yields now and then, so that other tasks can run.

/// Counts the steps of a loop.
#[derive(Default)]
pub(crate) struct YieldBudget {
    steps: u32,
}

impl YieldBudget {
    /// Call this after each step. It yields every 4096 steps, which is after some milliseconds of work.
    pub(crate) async fn step(&mut self) {
        self.steps = self.steps.wrapping_add(1);
        if self.steps.is_multiple_of(4096) {
            tokio::task::yield_now().await;
        }
    }
}
