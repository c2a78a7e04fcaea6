//! The status in short: one summary for each deployment, the worst first.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use headwater_cluster::State;
use headwater_cluster::alerts::deployment_of_subject;
use headwater_cluster::sharding::member_of;
use headwater_cluster::times::rfc3339;
use headwater_model::BackupState;
use headwater_protocol::admin::{DeploymentStatus, Range, ReplicaSetStatus, Status, StorageView};
use headwater_protocol::error::RequestError;
use headwater_protocol::integrity::AlertView;
use headwater_protocol::lists::{DeploymentSummary, Overview, Page};

use crate::status::StatusViews;

impl StatusViews {
    /// Summarizes a status, which the caller has limited to the deployments of its key.
    pub fn overview(&self, status: &Status, page: &Page) -> Result<Overview, RequestError> {
        let state = self.ctx.control.state();
        let mut parts: BTreeMap<&str, Parts<'_>> = BTreeMap::new();
        for set in &status.replica_sets {
            let parts = parts.entry(set.name.deployment().as_str()).or_default();
            parts.storage.extend(set.storage);
            if member_of(&state, &set.name).is_none_or(|member| !member.removed) {
                parts.sets.push(set);
            }
        }
        for alert in &status.open_alerts {
            let parts = parts.entry(deployment_of_subject(&alert.subject)).or_default();
            parts.alerts.push(alert);
        }

        let mut summaries = Vec::new();
        for deployment in &status.deployments {
            let active = state.deployments.get(&deployment.name).filter(|record| record.active);
            let next_ms = active.and_then(|record| record.schedule.timetable.after(self.ctx.now_ms()).next());
            let parts = parts.remove(deployment.name.as_str()).unwrap_or_default();
            summaries.push(summary(&state, deployment, parts, next_ms));
        }
        summaries.sort_by_cached_key(|summary| (summary.state, Reverse(summary.open_alerts), summary.name.clone()));

        let protected = summaries
            .iter()
            .filter(|summary| summary.state == BackupState::Protected)
            .count();
        let storage = summaries.iter().filter_map(|summary| summary.storage).reduce(sum);
        let (deployments, matching) = page.of(summaries, |summary| summary.name.as_str())?;
        Ok(Overview {
            total: status.deployments.len(),
            protected,
            open_alerts: status.open_alerts.len(),
            storage,
            matching,
            deployments,
        })
    }
}

/// What a status has about one deployment.
#[derive(Default)]
struct Parts<'a> {
    /// Without shards that were removed, since their ranges have ended.
    sets: Vec<&'a ReplicaSetStatus>,
    storage: Vec<StorageView>,
    alerts: Vec<&'a AlertView>,
}

fn summary(
    state: &State,
    deployment: &DeploymentStatus,
    parts: Parts<'_>,
    next_snapshot_ms: Option<i64>,
) -> DeploymentSummary {
    let trouble = deployment.troubles.first().map(|trouble| &trouble.reason);
    let agents = parts.sets.iter().filter_map(|set| set.agent.as_ref());
    let agents: BTreeMap<_, _> = agents.map(|agent| (&agent.id, agent)).collect();
    DeploymentSummary {
        name: deployment.name.clone(),
        state: deployment.state,
        advice: trouble.or(parts.alerts.first().map(|alert| &alert.text)).cloned(),
        restorable: parts.sets.iter().map(|set| set.restorable).reduce(overlap).flatten(),
        lag_seconds: parts.sets.iter().filter_map(|set| set.lag_seconds).max(),
        storage: parts.storage.into_iter().reduce(sum),
        next_snapshot: next_snapshot_ms.map(rfc3339),
        last_drill: crate::drills::last_drill(state, &deployment.name),
        followers: deployment.followers.clone(),
        open_alerts: parts.alerts.len(),
        agents: agents.into_values().cloned().collect(),
    }
}

fn overlap(a: Option<Range>, b: Option<Range>) -> Option<Range> {
    let a = a?;
    let b = b?;
    let from = a.from.max(b.from);
    let to = a.to.min(b.to);
    (from <= to).then_some(Range { from, to })
}

fn sum(a: StorageView, b: StorageView) -> StorageView {
    let growth = a.new_bytes_per_day.into_iter().chain(b.new_bytes_per_day);
    StorageView {
        blocks_bytes: a.blocks_bytes + b.blocks_bytes,
        oplog_bytes: a.oplog_bytes + b.oplog_bytes,
        new_bytes_per_day: growth.reduce(u64::saturating_add),
    }
}
