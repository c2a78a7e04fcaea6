//! What users see of the plan of a restore.

use std::sync::Arc;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_model::Ts;
use headwater_mongo::provider::Provider;
use headwater_point_in_time::naming::{Chosen, Item, Kind};
use headwater_point_in_time::plan::Plan;
use headwater_point_in_time::search::SearchIndex;
use headwater_protocol::admin::{Destination, PlannedNamespace, RestorePlanView, RestoreRequest};
use headwater_protocol::error::RequestError;
use headwater_protocol::redact;
use headwater_restorable::plan::{differed, oplog_of};
use headwater_restore::expiry::expiring;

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
    use super::*;

    #[test]
    fn a_plan_for_atlas_says_that_its_search_indexes_are_missing() {
        assert!(atlas_warning("mongodb+srv://ann:x@shop.ab1cd.mongodb.net/?retryWrites=true").is_some());
        assert_eq!(atlas_warning("mongodb://db1,db2:27018/?appName=shop.mongodb.net"), None);
    }
}
