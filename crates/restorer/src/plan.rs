//! The image and the oplog from which one replica set is restored, and what users see of them.

use std::sync::Arc;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_cluster::{ImageRef, Restore};
use headwater_model::{Optime, Ts};
use headwater_mongo::provider::Provider;
use headwater_point::naming::{Chosen, Item, Kind};
use headwater_point::plan::{Plan, Wanted};
use headwater_point::search::SearchIndex;
use headwater_protocol::admin::{At, Destination, PlannedNamespace, RestorePlanView, RestoreRequest};
use headwater_protocol::error::RequestError;
use headwater_protocol::redact;
use headwater_restore::expiry::expiring;

use super::inventory::{base_of_restore, inventory, shortened};
use crate::not_restorable::{mention_damage, not_restorable, refuse_damaged};
use crate::time::plan_at_time;

/// Chooses the image and the oplog for an instant.
pub async fn plan_at(set: &ReplicaSetContext, at: &At) -> Result<Plan, RequestError> {
    let wanted = match at {
        At::Latest => Wanted::Latest,
        At::Snapshot(id) => Wanted::Snapshot(id.clone()),
        At::Position(position) => Wanted::Position(Ts::from(*position)),
        At::WallClock(ms) => return Box::pin(plan_at_time(set, *ms)).await.map(|(plan, _)| plan),
    };

    let (bases, ranges, current) = inventory(set).await?;
    refuse_damaged(set, at, &bases, &ranges, current)?;

    let plan = headwater_point::plan::plan(&bases, &ranges, current, &wanted);
    let plan = plan.map_err(|error| mention_damage(set, not_restorable(error)))?;
    Ok(shortened(&set.ctx.control.state(), &set.id, plan))
}

/// The plan of a restore in the control state: it begins with the image that is kept for that restore.
pub(super) async fn plan_of_restore(
    set: &ReplicaSetContext,
    at: &At,
    restore: Option<&Restore>,
) -> Result<Plan, RequestError> {
    let Some(image) = restore.and_then(|restore| restore.uses.get(&set.id)) else {
        return plan_at(set, at).await;
    };

    let base = base_of_restore(set, image)?;
    let (until, verbatim) = match at {
        At::Position(position) => (Ts::from(*position), false),
        At::Snapshot(_) => (base.at.ts, true),
        _ => return plan_at(set, at).await,
    };
    Ok(Plan { base, until, verbatim })
}

/// Up to where the oplog must be kept for a plan. One that replays nothing ends at its image's last entry, even if `plan.until`
/// is the later time of a cluster's checkpoint.
pub(super) fn oplog_until(plan: &Plan, image: &ImageRef) -> Ts {
    if plan.needs_no_oplog() { image.at.ts } else { plan.until }
}

/// The number of oplog slices that a plan applies, and their bytes.
pub async fn oplog_of(set: &ReplicaSetContext, plan: &Plan) -> Result<(u64, u64), RequestError> {
    if plan.needs_no_oplog() {
        return Ok((0, 0));
    }
    let oplog = set.oplog_to_read(plan.incarnation()).await?;
    let until = Optime::new(plan.until, i64::MAX);
    Ok(oplog.slices_between(plan.base.at, until))
}

/// The id of the plan's snapshot. Any other image is called `waypoint` in the API, and the command line matches that text.
fn base_name(plan: &Plan) -> String {
    let snapshot = plan.base.snapshot.as_ref();
    snapshot.map_or_else(|| "waypoint".to_owned(), |id| id.to_string())
}

/// What users see of the plans of one replica set, or of the members of a cluster with the config servers first.
pub(super) async fn view(
    request: &RestoreRequest,
    plans: &[(Arc<ReplicaSetContext>, Plan)],
    chosen: &Chosen,
) -> Result<RestorePlanView, RequestError> {
    let mut slices = 0;
    let mut bytes = 0;
    for (set, plan) in plans {
        let (more_slices, more_bytes) = oplog_of(set, plan).await?;
        slices += more_slices;
        bytes += more_bytes;
    }

    let (first, first_plan) = &plans[0];
    let mut bases: Vec<String> = plans.iter().map(|(_, plan)| base_name(plan)).collect();
    bases.dedup();
    let base_at = plans.iter().map(|(_, plan)| plan.base.at.ts).min().unwrap_or(Ts::ZERO);
    let until = plans.iter().map(|(_, plan)| plan.until).max().unwrap_or(Ts::ZERO);

    let warnings = plans.iter().filter_map(|(set, plan)| differed(set, plan));
    let state = first.ctx.control.state();
    let deployment = state.deployments.get(first.id.deployment());
    let warnings = warnings.chain(deployment.and_then(|deployment| atlas_warning(&deployment.uri)));

    Ok(RestorePlanView {
        replica_set: first.id.clone(),
        incarnation: first_plan.incarnation(),
        at: until.into(),
        base: bases.join(", "),
        base_at: base_at.into(),
        oplog_slices: slices,
        oplog_bytes: bytes,
        namespaces: namespaces(chosen),
        namespaces_left_out: 0,
        bytes_left_out: 0,
        backup_filter: chosen.selection.backup_filter().map(ToString::to_string),
        accounts: chosen.accounts.clone(),
        not_requested: chosen.not_requested,
        search_indexes: chosen.search_indexes.iter().map(SearchIndex::planned).collect(),
        sharding_commands: Vec::new(),
        behind: None,
        after_losses: Vec::new(),
        time_doubt: None,
        left_out: chosen.left_out.clone(),
        expiring: expiring(chosen),
        remarks: warnings.chain(chosen.remarks.clone()).collect(),
        lost: Vec::new(),
        dropped: Vec::new(),
        unreachable: None,
        unchecked: Vec::new(),
        to: describe_destination(&request.to),
        server: None,
        feature_compatibility: None,
        members: Vec::new(),
        rules: None,
        verify: None,
    })
}

/// The warning for a source on Atlas, which stores search indexes outside the database.
fn atlas_warning(uri: &str) -> Option<String> {
    let warning = "the backup has no search and vector indexes of Atlas; create them again at another target";
    let provider = Provider::of_hosts(redact::hosts(uri).split(','));
    (provider == Some(Provider::Atlas)).then(|| warning.to_owned())
}

/// The warning for an instant that is older than a repair.
pub fn differed(set: &ReplicaSetContext, plan: &Plan) -> Option<String> {
    let state = set.ctx.control.state();
    let repair = state.repair_after(&set.id, plan.incarnation(), plan.until)?;
    Some(format!(
        "the backup of {} differed from the source until {}, possibly at this point in time too ({})",
        set.id, repair.at.ts, repair.example
    ))
}

/// Where a restore goes, without credentials.
fn describe_destination(to: &Destination) -> String {
    match to {
        Destination::Uri(uri) => redact::uri(uri),
        Destination::Archive => "archive".to_owned(),
        Destination::Dbpath(_) => "dbpath".to_owned(),
        Destination::Cluster(targets) => {
            let targets = targets
                .iter()
                .map(|(member, uri)| format!("{member}={}", redact::uri(uri)));
            format!("a new cluster: {}", targets.collect::<Vec<_>>().join(", "))
        }
    }
}

/// What is restored, as users see it.
pub(super) fn namespaces(chosen: &Chosen) -> Vec<PlannedNamespace> {
    let planned = |item: &Item| {
        let mut planned = planned_namespace(item);
        // The request may leave some accounts out, so the chosen ones are counted. Their names begin with their kind.
        let of_kind = |prefix: &str| chosen.accounts.iter().filter(|name| name.starts_with(prefix)).count() as u64;
        match item.kind {
            Kind::Users => planned.documents = of_kind("user "),
            Kind::Roles => planned.documents = of_kind("role "),
            _ => {}
        }
        planned
    };
    chosen.items.iter().map(planned).collect()
}

fn planned_namespace(item: &Item) -> PlannedNamespace {
    PlannedNamespace {
        from: item.from.to_string(),
        to: item.to.to_string(),
        documents: item.data.as_ref().map_or(0, |data| data.documents),
        bytes: item.data.as_ref().map_or(0, |data| data.bytes),
        is_estimate: item.data.as_ref().is_some_and(|data| data.is_estimate),
        shard_key: item
            .data
            .as_ref()
            .and_then(|data| Some(data.sharding.as_ref()?.text(data))),
    }
}

#[cfg(test)]
mod tests {
    use headwater_model::Incarnation;
    use headwater_point::plan::Base;

    use super::*;

    #[test]
    fn a_plan_for_atlas_says_that_its_search_indexes_are_missing() {
        assert!(atlas_warning("mongodb+srv://ann:x@shop.ab1cd.mongodb.net/?retryWrites=true").is_some());
        assert_eq!(atlas_warning("mongodb://db1,db2:27018/?appName=shop.mongodb.net"), None);
    }

    #[test]
    fn the_image_of_a_checkpoint_needs_no_oplog_up_to_its_time() {
        let at = |n: u64| Optime::new(Ts(n), 1);
        let image = ImageRef {
            name: "image".to_owned(),
            incarnation: Incarnation(1),
            at: at(90),
            replay_from: at(90),
            documents: 0,
            collections: 0,
            logical_bytes: 0,
            coverage: Default::default(),
        };
        let plan = |until| Plan {
            base: Base {
                name: image.name.clone(),
                snapshot: None,
                incarnation: Incarnation(1),
                // The checkpoint time.
                at: at(100),
                documents: 0,
                bytes: 0,
                damaged_objects: 0,
            },
            until: Ts(until),
            verbatim: false,
        };
        assert_eq!(oplog_until(&plan(100), &image), Ts(90));
        assert_eq!(oplog_until(&plan(120), &image), Ts(120));
    }
}
