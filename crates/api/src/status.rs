//! What users see of the control state, the stores and the live status.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_actors::deployment::ownership::Ownership;
use headwater_actors::node::agent_registry::Agents;
use headwater_actors::node::failure_detector::Peers;
use headwater_actors::node::store_guard::StoreStatus;
use headwater_cluster::times::rfc3339;
use headwater_cluster::{ReplicaSet, Snapshot, State, retention};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::store_problems;
use headwater_model::{DeploymentName, Incarnation, ReplicaSetId, SnapshotId, Ts};
use headwater_peers::sharding;
use headwater_point_in_time::plan::{Base, ContiguousRange, Restorable};
use headwater_protocol::admin::{
    DeploymentState, DeploymentView, MissingCollections, Position, Range, SnapshotView, Timeline, TimelineRange,
};
use headwater_protocol::error::RequestError;
use headwater_protocol::redact;
use headwater_restorable::{bases, eras, hidden, oplog_range, undamaged};

use crate::keys::encryption_view;
use crate::kit_watch::KitWatch;
use crate::router::Router;
use crate::schedule::add_keep_reasons;
use crate::{checkpoints, warnings};

/// The state of the backups, and what can be restored.
pub struct StatusViews {
    pub(crate) ctx: NodeContext,
    pub(crate) router: Arc<Router>,
    pub(crate) ownership: Arc<Ownership>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) agents: Arc<Agents>,
    pub(crate) store: Arc<StoreStatus>,
    pub(crate) kit: KitWatch,
}

impl StatusViews {
    pub(crate) async fn deployment_view(&self, name: &DeploymentName) -> Result<DeploymentView, RequestError> {
        let state = self.ctx.control.state();
        let deployment = state
            .deployments
            .get(name)
            .ok_or_else(|| not_found("deployment", name))?;
        let (replica_sets, health) = self.health_of(name).await?;
        let is_unreached = replica_sets.is_empty() && deployment.active;
        let unreached = if is_unreached { health.troubles.first() } else { None };

        Ok(DeploymentView {
            unreached: unreached.map(|trouble| trouble.reason.clone()),
            name: name.clone(),
            uri: redact::uri(&deployment.uri),
            remarks: headwater_mongo::check(&deployment.uri).unwrap_or_default(),
            kind: sharding::kind(deployment).to_owned(),
            state: if deployment.active {
                DeploymentState::Active
            } else {
                DeploymentState::Stopped
            },
            snapshot_interval_seconds: deployment.schedule.timetable.interval_s,
            stop_balancer: deployment.balancer.stop,
            encryption: deployment.key.as_ref().map(encryption_view),
            backup: Some(health),
            warnings: warnings::of_deployment(&state, name, &replica_sets, self.ctx.now_ms()),
            leaving: None,
            followers: headwater_follow::daemon::view::of_deployment(&state, name, self.ctx.now_ms()),
            replica_sets,
            filter: deployment.filter.clone().unwrap_or_default(),
        })
    }

    pub(crate) fn snapshot_views(&self, name: &DeploymentName) -> Vec<SnapshotView> {
        self.snapshot_views_in(&self.ctx.control.state(), name)
    }

    /// Like [`StatusViews::snapshot_views`], for any control state, such as that after a planned change.
    pub(crate) fn snapshot_views_in(&self, state: &State, name: &DeploymentName) -> Vec<SnapshotView> {
        let of_deployment = state.snapshots_of_deployment(name);
        let plans: BTreeMap<ReplicaSetId, _> = self
            .ctx
            .sets_of(name)
            .into_iter()
            .filter_map(|set| Some((set.clone(), retention::plan(state, &set, self.ctx.now_ms())?)))
            .collect();

        let views: Vec<_> = of_deployment
            .map(|((set, id), snapshot)| {
                let mut view = snapshot_view(state, set, id, snapshot);
                add_keep_reasons(&mut view, plans.get(set));
                if self.store.is_emptied() {
                    view.damaged = Some(store_problems::EMPTIED.to_owned());
                }
                (snapshot.asked_ms, view)
            })
            .collect();
        let mut views = checkpoints::merge_member_snapshots(views, state);
        views.extend(checkpoints::unfinished_snapshot(state, name));

        // The members of a cluster share their positions, but each counts its own incarnations.
        let is_sharded = state
            .deployments
            .get(name)
            .is_some_and(|known| known.sharding.is_some());
        views.sort_by_cached_key(|(asked_ms, view)| {
            let incarnation = (!is_sharded).then_some(view.incarnation);
            (
                incarnation,
                view.at.map_or(Ts::MAX, Ts::from),
                *asked_ms,
                view.id.clone(),
            )
        });
        views.into_iter().map(|(_, view)| view).collect()
    }

    /// The instants to which a deployment can be restored.
    pub async fn timeline(&self, name: &DeploymentName) -> Result<Timeline, RequestError> {
        self.ctx.known(name)?;
        // Read before the state from which the ranges are made, so that every listed snapshot is in a range.
        let mut snapshots = self.snapshot_views(name);
        let state = self.ctx.control.state();

        let mut ranges = Vec::new();
        // The ranges of a whole cluster have no mark for damage, so they are computed from ranges that are not split by it.
        let mut unsplit_ranges = Vec::new();
        for id in self.ctx.sets_of(name) {
            let set = self.ownership.to_read(&id).await?;
            let (_, record) = set.record()?;
            let mut by_incarnation: BTreeMap<Incarnation, Vec<Base>> = BTreeMap::new();
            for base in bases(&state, &id, &record) {
                by_incarnation.entry(base.incarnation).or_default().push(base);
            }

            for (incarnation, all_bases) in by_incarnation {
                let oplog = undamaged(&state, &id, oplog_range(&set, &state, incarnation).await?);
                let intact_bases = all_bases.iter().filter(|base| !base.is_damaged()).cloned().collect();
                let intact = ranges_from_snapshots(intact_bases, incarnation, &oplog);
                let view = |range, damaged| TimelineRange {
                    replica_set: id.clone(),
                    incarnation,
                    range,
                    damaged,
                };
                for range in ranges_from_snapshots(all_bases, incarnation, &oplog) {
                    unsplit_ranges.push(view(range, false));
                    for (part, is_damaged) in split_by_damage(range, &intact) {
                        ranges.push(view(part, is_damaged));
                    }
                }
            }
        }

        // A snapshot that was removed meanwhile is not offered.
        snapshots.retain(|view| {
            let set = view.members.first().unwrap_or(&view.replica_set);
            !view.complete || state.snapshots.contains_key(&(set.clone(), view.id.clone()))
        });
        let whole_cluster = self.whole_cluster(&state, name, &unsplit_ranges).await?;
        Ok(Timeline {
            ranges,
            snapshots,
            whole_cluster,
        })
    }

    /// The ranges in which a sharded cluster can be restored as a whole; empty for a replica set.
    ///
    /// Shards come and go, so time is divided into *eras* in which they stay the same. A point in time counts if the config
    /// servers and all shards of its era have it among their `ranges`.
    async fn whole_cluster(
        &self,
        state: &State,
        name: &DeploymentName,
        ranges: &[TimelineRange],
    ) -> Result<Vec<Range>, RequestError> {
        let Some(id) = headwater_cluster::checkpoints::config_server_set(state, name) else {
            return Ok(Vec::new());
        };

        let mut all_eras = Vec::new();
        let mut ranges_with_backups = Vec::new();
        for member_range in ranges {
            ranges_with_backups.push((member_range, self.ownership.to_read(&member_range.replica_set).await?));
        }

        let config_ranges = || {
            ranges_with_backups
                .iter()
                .filter(|(member_range, _)| member_range.replica_set == id)
        };
        for (member_range, config) in config_ranges() {
            let range = Restorable {
                incarnation: member_range.incarnation,
                from: member_range.range.from.into(),
                to: member_range.range.to.into(),
            };
            all_eras.extend(eras::readable_eras(config, range).await?);
        }

        let whole = eras::cluster_ranges(&all_eras, |set| {
            let own = ranges.iter().filter(|range| range.replica_set.set() == set);
            own.map(|range| range.range).collect()
        });
        match config_ranges().next() {
            Some((_, config)) => hidden::remove_unresolvable(whole, config, &ranges_with_backups).await,
            None => Ok(whole),
        }
    }
}

/// The stretches of one incarnation in which every instant can be restored, oldest first. A snapshot without oplog
/// after it makes no stretch, unless it is the newest one.
pub(crate) fn restorable(
    state: &State,
    id: &ReplicaSetId,
    record: &ReplicaSet,
    incarnation: Incarnation,
    oplog_range: Option<ContiguousRange>,
) -> Vec<Range> {
    let mut bases = bases(state, id, record);
    // A store that lacks the oplog before a snapshot was set back, so it lacks that snapshot too.
    bases.retain(|base| oplog_range.is_none_or(|range| base.at.ts <= range.tip.ts));
    ranges_from_snapshots(bases, incarnation, &undamaged(state, id, oplog_range))
}

/// The ranges of one incarnation that a snapshot and the oplog after it can restore. The recovery image is ignored: it may be
/// replaced at any moment, and what depends on it alone would be gone.
fn ranges_from_snapshots(
    mut bases: Vec<Base>,
    incarnation: Incarnation,
    oplog_ranges: &[ContiguousRange],
) -> Vec<Range> {
    bases.retain(|base| base.incarnation == incarnation && base.snapshot.is_some());
    let has_oplog = |at| oplog_ranges.iter().any(|range| range.start <= at && at <= range.tip);
    let newest = bases.iter().map(|base| base.at).max();
    bases.retain(|base| has_oplog(base.at) || Some(base.at) == newest);

    let ranges = headwater_point_in_time::plan::restorable(&bases, oplog_ranges).into_iter();
    ranges
        .map(|range| Range {
            from: range.from.into(),
            to: range.to.into(),
        })
        .collect()
}

/// Splits a range into parts, each with whether it is damaged: a part is damaged if none of the sorted `intact` ranges has it.
fn split_by_damage(range: Range, intact: &[Range]) -> Vec<(Range, bool)> {
    let part = |from: u64, to: u64| Range {
        from: Ts(from).into(),
        to: Ts(to).into(),
    };

    let mut next = Ts::from(range.from).0;
    let last = Ts::from(range.to).0;
    let mut parts = Vec::new();
    for within in intact {
        let from = Ts::from(within.from).0.max(next);
        let to = Ts::from(within.to).0.min(last);
        if from <= to {
            if next < from {
                parts.push((part(next, from - 1), true));
            }
            parts.push((part(from, to), false));
            next = to + 1;
        }
    }
    if next <= last {
        parts.push((part(next, last), true));
    }
    parts
}

fn snapshot_view(state: &State, set: &ReplicaSetId, id: &SnapshotId, snapshot: &Snapshot) -> SnapshotView {
    let image = snapshot.image.as_ref();
    SnapshotView {
        id: id.clone(),
        replica_set: set.clone(),
        incarnation: image.map_or(Incarnation(0), |image| image.incarnation),
        at: image.map(|image| Position::from(image.at.ts)),
        created: rfc3339(snapshot.completed_ms.unwrap_or(snapshot.asked_ms)),
        complete: image.is_some(),
        filter: image.and_then(|image| image.coverage.filter.clone()),
        missing: image
            .filter(|image| image.coverage.missing > 0)
            .map(|image| MissingCollections {
                count: image.coverage.missing,
                names: image.coverage.missing_names.clone(),
            }),
        logical_bytes: image.map_or(0, |image| image.logical_bytes),
        stored_bytes: snapshot.stored_bytes,
        documents: image.map_or(0, |image| image.documents),
        collections: image.map_or(0, |image| image.collections),
        reason: snapshot.reason.clone(),
        tiers: snapshot.tiers.iter().map(|tier| tier.name().to_owned()).collect(),
        expires: snapshot.expires_ms.map(rfc3339),
        keep: snapshot.keep,
        kept_because: Vec::new(),
        keep_reasons: Vec::new(),
        damaged: state
            .damage_of(set, id)
            .map(|(object, damage)| format!("{object}: {}", damage.detail)),
        members: Vec::new(),
        is_of_member: snapshot.checkpoint.is_none() && headwater_cluster::sharding::member_of(state, set).is_some(),
        possibly_inconsistent: snapshot.possibly_inconsistent.clone(),
        differed_until: image
            .and_then(|image| state.repair_after(set, image.incarnation, image.at.ts))
            .map(|repair| repair.at.ts.into()),
        waits_for: None,
        behind: None,
    }
}

#[cfg(test)]
mod tests {
    use headwater_model::Optime;

    use super::*;

    fn at(n: u32) -> Optime {
        Optime::new(Ts::new(n, 1), 1)
    }

    fn base(n: u32, is_snapshot: bool) -> Base {
        Base {
            name: n.to_string(),
            snapshot: is_snapshot.then(|| SnapshotId::new(&format!("s-{n}")).unwrap()),
            incarnation: Incarnation(1),
            at: at(n),
            documents: 0,
            bytes: 0,
            damaged_objects: 0,
        }
    }

    #[test]
    fn a_range_is_damaged_where_no_whole_image_leads() {
        let range = |from: u64, to: u64| Range {
            from: Ts(from).into(),
            to: Ts(to).into(),
        };
        assert_eq!(
            split_by_damage(range(10, 40), &[range(10, 40)]),
            [(range(10, 40), false)]
        );
        assert_eq!(split_by_damage(range(10, 40), &[range(1, 5)]), [(range(10, 40), true)]);
        assert_eq!(
            split_by_damage(range(10, 40), &[range(20, 30)]),
            [(range(10, 19), true), (range(20, 30), false), (range(31, 40), true)]
        );
    }

    #[test]
    fn what_only_a_recovery_image_leads_to_is_not_offered() {
        let oplog_range = |start, tip| ContiguousRange {
            incarnation: Incarnation(1),
            start: at(start),
            tip: at(tip),
        };
        let offered = |bases: Vec<Base>, oplog_ranges: &[ContiguousRange]| -> Vec<(u32, u32)> {
            let ranges = super::ranges_from_snapshots(bases, Incarnation(1), oplog_ranges).into_iter();
            ranges.map(|range| (range.from.t, range.to.t)).collect()
        };
        let (snapshot, recovery_image) = (|n| base(n, true), |n| base(n, false));
        assert_eq!(
            offered(vec![recovery_image(20), snapshot(30)], &[oplog_range(10, 40)]),
            [(30, 40)]
        );
        assert_eq!(
            offered(vec![snapshot(20), recovery_image(30)], &[oplog_range(10, 40)]),
            [(20, 40)]
        );
        assert_eq!(offered(vec![recovery_image(30)], &[oplog_range(10, 40)]), []);
        let torn = [oplog_range(10, 25), oplog_range(27, 40)];
        assert_eq!(offered(vec![snapshot(20), recovery_image(30)], &torn), [(20, 25)]);
        // A snapshot whose oplog was released makes no stretch, but the newest one is still a single instant.
        assert_eq!(
            offered(vec![snapshot(5), snapshot(20)], &[oplog_range(10, 40)]),
            [(20, 40)]
        );
        assert_eq!(offered(vec![snapshot(5)], &[oplog_range(10, 40)]), [(5, 5)]);
    }
}
