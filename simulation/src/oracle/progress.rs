//! Checks that under lasting faults the backup advances, or somebody is told; and that work does not bounce between processes.

use std::collections::BTreeMap;

use headwater_cluster::State;
use headwater_model::{AlertKind, DeploymentName};
use headwater_protocol::integrity::{AlertEvent, AlertView};

/// A broken promise about lasting faults.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Standstill {
    /// Work stands still although a process could do it.
    #[error("work goes to a process that can do it: after {0} s, {1}")]
    Undone(u64, String),
    /// Work returns to a process that it has left, although nothing has changed.
    #[error("work goes to a process that can do it: {0} went to {1:?}")]
    Bounces(String, Vec<String>),
    /// No alert reports a stop.
    #[error("a backup that stops has an alert: {0} has stood still for {1} s, and people were told only {2:?}")]
    Untold(String, u64, Vec<String>),
}

/// Whether people have an open incident which says that this deployment is not backed up, or that nobody looks after it.
pub fn is_stop_reported(notifications: &[AlertView], name: &DeploymentName) -> bool {
    let last_news: BTreeMap<&str, &AlertView> = notifications.iter().map(|alert| (&*alert.id, alert)).collect();
    let mut open = last_news.values().filter(|alert| alert.event == AlertEvent::Begin);
    open.any(|alert| match alert.kind {
        AlertKind::BackupProblem | AlertKind::OplogBehind | AlertKind::AgentDown | AlertKind::Stalled => {
            alert.subject.split('/').next() == Some(name.as_str())
        }
        AlertKind::NoLeader => true,
        _ => false,
    })
}

/// Who has had each replica set and the lease of one deployment, by the rising numbers of the assignments.
#[derive(Debug, Default)]
pub struct Assignments(BTreeMap<String, BTreeMap<u64, String>>);

impl Assignments {
    /// How often work may come back. Faults show one after the other, so one return can have a reason.
    const RETURNS_MAX: usize = 1;

    /// Judges a control state of any daemon.
    pub fn state(&mut self, state: &State, name: &DeploymentName) -> Result<(), Standstill> {
        for set in state.sets_of(name) {
            let record = &state.replica_sets[set];
            self.record(set.to_string(), record.epoch.0, format!("node {}", record.node))?;
        }
        match state.leases.get(name) {
            Some(lease) => self.record(format!("the lease of {name}"), lease.number, lease.agent.clone()),
            None => Ok(()),
        }
    }

    fn record(&mut self, work: String, number: u64, process: String) -> Result<(), Standstill> {
        let history = self.0.entry(work.clone()).or_default();
        history.insert(number, process);

        let mut holders: Vec<String> = history.values().cloned().collect();
        holders.dedup();
        let visits = |holder: &String| holders.iter().filter(|other| *other == holder).count();
        if holders.iter().any(|holder| visits(holder) > 1 + Self::RETURNS_MAX) {
            return Err(Standstill::Bounces(work, holders));
        }
        Ok(())
    }
}
