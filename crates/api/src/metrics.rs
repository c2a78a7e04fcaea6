//! Metrics in Prometheus' text format, version 0.0.4; `docs/reference/metrics.md` is the table of them.
//!
//! Only the owner of a replica set reports its metrics, so nothing is counted twice in a cluster. Metrics contain no
//! names of namespaces, no addresses, and no data.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_actors::deployment::ownership::Ownership;
use headwater_actors::node::failure_detector::Peers;
use headwater_cluster::{RestoreState, scrub};
use headwater_daemon_context::context::NodeContext;
use headwater_model::{AlertKind, BackupState, ReplicaSetId};
use prometheus::core::{MetricVec, MetricVecBuilder};
use prometheus::{CounterVec, GaugeVec, Opts, Registry, TextEncoder};

use crate::checks::{last_sound_ms, last_verification_ms};
use crate::status::StatusViews;

/// The metrics that are computed for one scrape, by name.
#[derive(Default)]
struct Page {
    registry: Registry,
    gauges: BTreeMap<&'static str, GaugeVec>,
    counters: BTreeMap<&'static str, CounterVec>,
}

/// The metric with these labels, of a family that is registered at its first use.
fn metric<B: MetricVecBuilder + 'static>(
    registry: &Registry,
    families: &mut BTreeMap<&'static str, MetricVec<B>>,
    name: &'static str,
    help: &'static str,
    labels: &[(&str, &str)],
    new: fn(Opts, &[&str]) -> prometheus::Result<MetricVec<B>>,
) -> Option<B::M> {
    let (names, values): (Vec<&str>, Vec<&str>) = labels.iter().copied().unzip();
    if !families.contains_key(name) {
        let family = new(Opts::new(name, help), &names).ok()?;
        registry.register(Box::new(family.clone())).ok()?;
        families.insert(name, family);
    }
    families.get(name)?.get_metric_with_label_values(&values).ok()
}

impl Page {
    fn gauge(&mut self, name: &'static str, help: &'static str, labels: &[(&str, &str)], value: f64) {
        if let Some(gauge) = metric(&self.registry, &mut self.gauges, name, help, labels, GaugeVec::new) {
            gauge.set(value);
        }
    }

    fn counter(&mut self, name: &'static str, help: &'static str, labels: &[(&str, &str)], value: f64) {
        if let Some(counter) = metric(&self.registry, &mut self.counters, name, help, labels, CounterVec::new) {
            counter.inc_by(value);
        }
    }

    /// These metrics, and those that the node accumulates.
    fn text(self, accumulated: &Registry) -> String {
        let families = [self.registry.gather(), accumulated.gather()].concat();
        // This fails only for a family without a name or without samples, which `gather` never gives.
        TextEncoder::new().encode_to_string(&families).unwrap_or_default()
    }
}

/// Renders the metrics of this node.
pub struct MetricsPage {
    pub(crate) ctx: NodeContext,
    pub(crate) ownership: Arc<Ownership>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) status: Arc<StatusViews>,
}

impl MetricsPage {
    /// Metrics in Prometheus' text format.
    pub async fn metrics(&self) -> String {
        let mut page = Page::default();
        let version = [("version", env!("CARGO_PKG_VERSION"))];
        page.gauge(
            "headwater_build_info",
            "Always 1; the version is in the label.",
            &version,
            1.0,
        );
        self.add_cluster(&mut page);
        self.add_node(&mut page);

        let state = self.ctx.control.state();
        if self.ctx.control.is_leader() {
            self.add_protection(&mut page);
            self.add_followers(&mut page);
            self.add_drills(&mut page);
            let survey = self.status.survey(&state, None).await;
            for name in state.deployments.keys() {
                let shown = survey.health(&state, name, self.ctx.now_ms()).state;
                for known in BackupState::ALL {
                    page.gauge(
                        "headwater_deployment_state",
                        "1 for the state that a deployment is in, 0 for the others; reported by the leader.",
                        &[("deployment", name.as_str()), ("state", known.name())],
                        f64::from(known == shown),
                    );
                }
            }
        }

        for (set, record) in &state.replica_sets {
            if self.ownership.owns(record) {
                self.add_replica_set(&mut page, set).await;
            }
        }

        page.text(&self.ctx.tuning.metrics.registry)
    }

    fn add_followers(&self, page: &mut Page) {
        let state = self.ctx.control.state();
        for (id, restore, _) in headwater_cluster::followers::current(&state) {
            let Some(follower) = headwater_follow::daemon::view::of(&state, id, self.ctx.now_ms()) else {
                continue;
            };
            let number = id.to_string();
            let labels = [
                ("deployment", restore.replica_set.deployment().as_str()),
                ("restore", number.as_str()),
            ];

            page.gauge(
                "headwater_follower_held_up",
                "1 while a follower has an error, is paused or is late; reported by the leader.",
                &labels,
                f64::from(follower.held_up_by.is_some()),
            );
            if let Some((at, lag_seconds)) = follower.at.zip(follower.lag_seconds) {
                page.gauge(
                    "headwater_follower_timestamp_seconds",
                    "The point in time of a follower's target; reported by the leader.",
                    &labels,
                    f64::from(at.t),
                );
                page.gauge(
                    "headwater_follower_lag_seconds",
                    "The age of that point in time, which includes the delay; reported by the leader.",
                    &labels,
                    lag_seconds as f64,
                );
            }
        }
    }

    fn add_drills(&self, page: &mut Page) {
        for (name, deployment) in &self.ctx.control.state().deployments {
            let Some(drill) = &deployment.drills.last else {
                continue;
            };
            let labels = [("deployment", name.as_str())];
            page.gauge(
                "headwater_last_drill_timestamp_seconds",
                "When the last drill ended; reported by the leader.",
                &labels,
                drill.ended_ms as f64 / 1000.0,
            );
            page.gauge(
                "headwater_last_drill_passed",
                "1 if the last drill passed, 0 if it failed; reported by the leader.",
                &labels,
                f64::from(drill.failure.is_none()),
            );
        }
    }

    /// The second copies and the object locks.
    fn add_protection(&self, page: &mut Page) {
        let state = self.ctx.control.state();
        for copy in crate::copies::views(&state, self.peers.leader_now_ms()) {
            for set in &copy.replica_sets {
                let labels = [
                    ("copy", copy.name.as_str()),
                    ("deployment", set.name.deployment().as_str()),
                    ("replica_set", set.name.set()),
                ];
                page.gauge(
                    "headwater_copy_snapshots",
                    "Snapshots in a second copy; reported by the leader.",
                    &labels,
                    set.snapshots as f64,
                );
                page.gauge(
                    "headwater_copy_restorable_timestamp_seconds",
                    "The newest point in time in a second copy, 0 for none; reported by the leader.",
                    &labels,
                    set.restorable_to.map_or(0.0, |at| f64::from(at.t)),
                );
            }
        }

        if let Some(until_ms) = state.locks.iter().map(|locks| locks.until_ms().unwrap_or(0)).min() {
            page.gauge(
                "headwater_locked_until_timestamp_seconds",
                "No extended object lock ends before this time, 0 while that is not known; reported by the leader.",
                &[],
                (until_ms / 1000) as f64,
            );
        }
    }

    fn add_cluster(&self, page: &mut Page) {
        let state = self.ctx.control.state();
        let snapshots = state
            .snapshots
            .values()
            .filter(|snapshot| snapshot.image.is_some())
            .count();
        let count = |n: usize| n as f64;
        page.gauge(
            "headwater_deployments",
            "Protected deployments.",
            &[],
            count(state.deployments.len()),
        );
        page.gauge(
            "headwater_replica_sets",
            "Protected replica sets.",
            &[],
            count(state.replica_sets.len()),
        );
        page.gauge("headwater_snapshots", "Complete snapshots.", &[], count(snapshots));
        page.gauge(
            "headwater_nodes",
            "Nodes of the cluster.",
            &[],
            count(state.nodes.len()),
        );

        let help = "Recorded restores, by state.";
        for (name, wanted) in [
            ("running", RestoreState::Running),
            ("finished", RestoreState::Finished),
            ("failed", RestoreState::Failed),
            ("cancelled", RestoreState::Cancelled),
        ] {
            let found = state
                .restores
                .values()
                .filter(|restore| restore.state == wanted)
                .count();
            page.gauge("headwater_restores", help, &[("state", name)], count(found));
        }

        let help = "Open alerts, by kind.";
        for (kind, _) in AlertKind::ALL.iter().filter(|(kind, _)| kind.is_stored()) {
            let open = state
                .alerts
                .values()
                .filter(|alert| alert.kind == *kind && alert.ended_ms.is_none());
            page.gauge("headwater_alerts", help, &[("kind", kind.name())], count(open.count()));
        }
    }

    /// The free space of this node, and its part in Raft.
    fn add_node(&self, page: &mut Page) {
        let control = &self.ctx.control;
        for directory in self.peers.directories().remove(&self.ctx.node).unwrap_or_default() {
            let labels = [("directory", directory.path.as_str())];
            page.gauge(
                "headwater_directory_free_bytes",
                "Bytes that may still be written to the file system of a directory of this node.",
                &labels,
                directory.free_bytes as f64,
            );
            page.gauge(
                "headwater_directory_bytes",
                "All bytes of that file system.",
                &labels,
                directory.total_bytes as f64,
            );
        }

        let raft = control.figures();
        page.gauge(
            "headwater_raft_is_leader",
            "1 on the node that leads.",
            &[],
            f64::from(control.is_leader()),
        );
        page.gauge(
            "headwater_raft_has_leader",
            "1 where a leader is known.",
            &[],
            f64::from(control.leader().is_some()),
        );
        page.gauge("headwater_raft_term", "Raft's term here.", &[], raft.term as f64);
        page.counter(
            "headwater_raft_applied_entries_total",
            "Log entries applied here, by index.",
            &[],
            raft.applied as f64,
        );
        page.gauge(
            "headwater_raft_waiting_commands",
            "Commands waiting to be submitted.",
            &[],
            raft.waiting as f64,
        );
    }

    async fn add_replica_set(&self, page: &mut Page, set: &ReplicaSetId) {
        let (Ok(status), Ok(open)) = (self.status.local_status(set).await, self.ownership.set(set).await) else {
            return;
        };

        let deployment = set.deployment().to_string();
        let labels = [("deployment", deployment.as_str()), ("replica_set", set.set())];
        let mut gauge = |name, help, value: f64| page.gauge(name, help, &labels, value);
        let timestamp = |position: Option<headwater_protocol::admin::Position>| position.map(|at| f64::from(at.t));

        gauge(
            "headwater_incarnation",
            "Number of the current incarnation.",
            status.incarnation.0 as f64,
        );
        for name in ["headwater_initial_sync_complete", "headwater_routine"] {
            gauge(
                name,
                "1 if the initial sync is complete, 0 while it runs.",
                f64::from(status.phase == headwater_model::Phase::Complete),
            );
        }
        gauge(
            "headwater_problem",
            "1 while the backup is blocked.",
            f64::from(status.problem.is_some()),
        );

        let seconds = [
            (
                "headwater_lag_seconds",
                "How much older the last stored entry is than the newest at the source.",
                status.lag_seconds.map(|s| s as f64),
            ),
            (
                "headwater_oplog_received_timestamp_seconds",
                "Time of the last oplog entry stored.",
                timestamp(status.tip),
            ),
            (
                "headwater_tip_timestamp_seconds",
                "Former name of headwater_oplog_received_timestamp_seconds.",
                timestamp(status.tip),
            ),
            (
                "headwater_applied_timestamp_seconds",
                "Time of the last oplog entry in the head.",
                timestamp(status.applied),
            ),
            (
                "headwater_restorable_from_timestamp_seconds",
                "First point in time that can be restored.",
                timestamp(status.restorable.map(|r| r.from)),
            ),
            (
                "headwater_restorable_to_timestamp_seconds",
                "Last point in time that can be restored.",
                timestamp(status.restorable.map(|r| r.to)),
            ),
        ];
        for (name, help, value) in seconds {
            if let Some(value) = value {
                gauge(name, help, value);
            }
        }

        let state = self.ctx.control.state();
        let snapshots = || state.snapshots_of(set).filter(|(_, snapshot)| snapshot.image.is_some());
        gauge(
            "headwater_set_snapshots",
            "Complete snapshots of the replica set.",
            snapshots().count() as f64,
        );
        let images = snapshots().filter_map(|(_, snapshot)| snapshot.image.as_ref());
        if let Some(at) = images.map(|image| image.at.ts.seconds()).max() {
            gauge(
                "headwater_last_snapshot_instant_timestamp_seconds",
                "The point in time that the newest snapshot shows.",
                f64::from(at),
            );
        }
        let completions = snapshots().filter_map(|(_, snapshot)| Some((snapshot.sequence(), snapshot.completed_ms?)));
        if let Some((_, ms)) = completions.max() {
            gauge(
                "headwater_last_snapshot_timestamp_seconds",
                "When the last snapshot was completed.",
                ms as f64 / 1000.0,
            );
        }

        if let Some(storage) = &status.storage {
            gauge(
                "headwater_oplog_bytes",
                "Bytes of stored oplog.",
                storage.oplog_bytes as f64,
            );
        }
        let blocks = open.repository.blocks().stats();
        gauge(
            "headwater_stored_bytes",
            "Bytes of stored blocks.",
            blocks.stored_bytes as f64,
        );
        gauge(
            "headwater_raw_bytes",
            "The same before compression.",
            blocks.raw_bytes as f64,
        );
        let last_groom = state.grooms.get(set).and_then(|grooming| grooming.last.as_ref());
        gauge(
            "headwater_window_image_bytes",
            "Bytes of stored blocks that only window images used at the last groom.",
            last_groom.and_then(|report| report.window_image_bytes).unwrap_or(0) as f64,
        );
        gauge("headwater_blocks", "Stored blocks.", blocks.blocks as f64);
        gauge("headwater_packs", "Stored packs.", blocks.packs as f64);
        gauge(
            "headwater_pending_blocks",
            "Blocks put and not durable yet.",
            blocks.pending_blocks as f64,
        );
        gauge(
            "headwater_index_bytes",
            "Memory of the index of blocks.",
            blocks.index_memory as f64,
        );
        gauge(
            "headwater_memtable_bytes",
            "Changes that the head holds in memory, in bytes.",
            open.live_status.memtable_bytes() as f64,
        );

        let integrity = &status.integrity;
        gauge(
            "headwater_damaged_objects",
            "Stored objects known to be damaged.",
            integrity.damaged_objects as f64,
        );
        gauge(
            "headwater_damaged_snapshots",
            "Snapshots that cannot be restored completely.",
            integrity.damaged_snapshots.len() as f64,
        );

        let known = state.integrity_of(set);
        if let Some(ms) = known.and_then(last_sound_ms) {
            for name in [
                "headwater_last_successful_check_timestamp_seconds",
                "headwater_last_sound_check_timestamp_seconds",
            ] {
                gauge(name, "When the last check without a fault ended.", ms as f64 / 1000.0);
            }
        }
        if let Some(ms) = known.and_then(last_verification_ms) {
            gauge(
                "headwater_last_proof_timestamp_seconds",
                "When the last successful replay check ended.",
                ms as f64 / 1000.0,
            );
        }
        let compared = known.and_then(scrub::last_comparison).and_then(|last| last.complete_ms);
        if let Some(ms) = compared {
            gauge(
                "headwater_compared_since_timestamp_seconds",
                "Every document was compared with the source after this point in time.",
                ms as f64 / 1000.0,
            );
        }

        let written = blocks.stored_bytes_written as f64;
        page.counter(
            "headwater_written_bytes_total",
            "Bytes of blocks made durable since this node owns the replica set.",
            &labels,
            written,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_labels_are_escaped_and_a_family_is_described_once() {
        let mut page = Page::default();
        page.gauge("headwater_x", "Help.", &[("a", "say \"no\"\n\\")], 1.5);
        page.gauge("headwater_x", "Help.", &[("a", "z")], 7.0);
        let want = "# HELP headwater_x Help.\n# TYPE headwater_x gauge\n\
                    headwater_x{a=\"say \\\"no\\\"\\n\\\\\"} 1.5\nheadwater_x{a=\"z\"} 7\n";
        assert_eq!(page.text(&Registry::new()), want);
    }
}
