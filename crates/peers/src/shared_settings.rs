//! The settings that every daemon of a cluster should have alike, since the leader's or the owner's take effect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use headwater_cluster::NodeId;
use headwater_cluster::copies::CopySettings;
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::copies::CopyTarget;
use headwater_daemon_context::settings::Tuning;
use headwater_model::retention::{PERIODS, Unit};
use serde::{Deserialize, Serialize};

use super::rpc::{self, PeerRequest};

/// The answer needs no disk, so this is as long as a ping may take.
const PATIENCE: Duration = Duration::from_secs(2);

/// The settings of one daemon, without secrets.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SharedSettings {
    /// Its second copies.
    pub copies: CopySettings,
    /// Values as text, by their keys in the settings file.
    pub values: BTreeMap<String, String>,
}

/// Daemons of different releases compare this text, so it names a newer tier only if that is on.
fn describe_copy(copy: &CopyTarget) -> String {
    let mut periods = Vec::new();
    for period in PERIODS {
        let count = period.of(copy.retention);
        let suffix = match period.unit {
            Unit::Months | Unit::Years => "",
            unit => unit.suffix(),
        };
        if count > 0 || period.feature.is_none() {
            periods.push(format!("{} {count}{suffix}", period.name));
        }
    }

    let seconds = copy.interval.as_secs();
    format!(
        "{} in {} every {seconds} s ({})",
        copy.name,
        copy.uri,
        periods.join(", ")
    )
}

fn join_sorted(items: impl Iterator<Item = String>) -> String {
    match Vec::from_iter(BTreeSet::from_iter(items)) {
        all if all.is_empty() => "none".to_owned(),
        all => all.join(", "),
    }
}

impl SharedSettings {
    /// The settings of this daemon.
    pub fn of(tuning: &Tuning) -> SharedSettings {
        let seconds = |count: u64| format!("{count} s");
        let channels = tuning.channels.all.iter().map(|channel| channel.name().to_owned());
        let values = [
            ("store.copies", join_sorted(tuning.copies.iter().map(describe_copy))),
            (
                "store.deletionDelay",
                join_sorted(tuning.deletion_delay_s.into_iter().map(seconds)),
            ),
            (
                "store.extendLocks",
                join_sorted(tuning.locked_buckets.iter().map(|bucket| bucket.shown.clone())),
            ),
            ("policy", tuning.floor.to_string()),
            ("encryption.byDefault", tuning.encrypt.to_string()),
            ("snapshots.interval", seconds(tuning.snapshot_interval_s)),
            (
                "checks.fullScanInterval",
                format!("{} d", tuning.scrub_schedule.cycle_days),
            ),
            ("checks.restoreTestInterval", seconds(tuning.verification_interval_s)),
            ("checks.sourceInterval", seconds(tuning.comparison_interval_s)),
            ("checks.drillInterval", seconds(tuning.thresholds.drill_interval_s)),
            ("alerts.lossShare", format!("{} %", tuning.loss.percent)),
            ("alerts.lossWithin", seconds(tuning.loss.within_s.into())),
            ("alerts.oplogLag", seconds(tuning.thresholds.oplog_behind_s)),
            ("alerts.agentDown", seconds(tuning.thresholds.agent_down_s)),
            ("alerts.nodeDown", seconds(tuning.thresholds.node_down_s)),
            ("the channels in alerts", join_sorted(channels)),
        ];

        let setting = |copy: &CopyTarget| (copy.name.clone(), (copy.uri.to_string(), copy.interval.as_secs()));
        SharedSettings {
            copies: tuning.copies.iter().map(setting).collect(),
            values: values.map(|(key, value)| (key.to_owned(), value)).into(),
        }
    }

    /// The settings of the other daemons; `None` for one that does not answer, or is older than release 0.4.0.
    pub async fn of_others(ctx: &NodeContext) -> BTreeMap<NodeId, Option<SharedSettings>> {
        let state = ctx.control.state();
        let transport = ctx.control.transport();
        let ask = |node: NodeId| {
            let transport = transport.clone();
            async move {
                let answer = rpc::ask(transport.as_ref(), node, &PeerRequest::Settings, &[], PATIENCE).await;
                (node, answer.ok())
            }
        };

        let others = state.nodes.keys().copied().filter(|node| *node != ctx.node);
        join_all(others.map(ask)).await.into_iter().collect()
    }

    /// One sentence for each setting that differs. A key that only a later release has is no difference.
    pub fn differences(all: &BTreeMap<NodeId, SharedSettings>) -> Vec<String> {
        let mut by_key: BTreeMap<&str, BTreeMap<&str, Vec<String>>> = BTreeMap::new();
        for (node, settings) in all {
            for (key, value) in &settings.values {
                by_key
                    .entry(key)
                    .or_default()
                    .entry(value)
                    .or_default()
                    .push(node.to_string());
            }
        }

        let differing = by_key.into_iter().filter(|(_, values)| values.len() > 1);
        let sentences = differing.map(|(key, values)| {
            let sides = values
                .iter()
                .map(|(value, nodes)| format!("node {}: {value}", nodes.join(", ")));
            format!("the daemons differ in {key}: {}", Vec::from_iter(sides).join("; "))
        });
        sentences.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_names_the_setting_and_the_nodes() {
        let with = |deletion_delay_s| {
            SharedSettings::of(&Tuning {
                deletion_delay_s,
                ..Tuning::default()
            })
        };
        let mut all = BTreeMap::from([(NodeId(1), with(Some(60))), (NodeId(2), with(Some(60)))]);
        assert_eq!(SharedSettings::differences(&all), [""; 0]);
        all.insert(NodeId(3), with(None));
        assert_eq!(
            SharedSettings::differences(&all),
            ["the daemons differ in store.deletionDelay: node 1, 2: 60 s; node 3: none"]
        );
    }
}
