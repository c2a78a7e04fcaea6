//! What only the restore of a whole sharded cluster has: its checks, its remarks, and the shares of its members.
//!
//! The owner of the config servers carries out the restore, and reads the other members from the stores. The control
//! state keeps the images of all of them until the restore ends (`Restore.uses`).

use std::sync::Arc;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::replica_set::scratch::scratch_in_memory;
use headwater_model::ids::CONFIG_SHARD;
use headwater_model::owner::{COMPACTING, Role};
use headwater_point_in_time::materialize::{Extent, PointInTimeData};
use headwater_point_in_time::naming::{Chosen, Item, UNCOPIED};
use headwater_point_in_time::plan::Plan;
use headwater_point_in_time::routing::catalog::Catalog;
use headwater_point_in_time::routing::{Merged, Owned, Repeats, Routing};
use headwater_point_in_time::source::Source;
use headwater_protocol::admin::{Destination, RestorePlanView, RestoreRequest, Topology};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restorable::catalog::{doubts, reject_incomplete};
use headwater_restorable::materialize::materialize;
use headwater_restorable::members::{Members, refused};
use headwater_restorable::subject::Subject;
use headwater_restore::dbpath::renamed_sets;
use headwater_restore::load::source_fcv;
use headwater_restore::rebuild::{OldCluster, unsupported};

use super::request::chosen;
use crate::plan_view::namespaces;

/// Rejects a request for a new cluster that does not restore all of an old one.
pub(super) fn check(subject: &Subject, request: &RestoreRequest) -> Result<(), RequestError> {
    let is_partial = !(request.include.is_empty() && request.exclude.is_empty() && request.rename.is_empty());
    if request.to.new_cluster().is_none() {
        return Ok(());
    }

    let message = if !subject.is_cluster() {
        "only a whole sharded cluster can be restored to a new cluster: specify the deployment without a member"
    } else if is_partial {
        "a restore to a new cluster does not support namespace filters or renames: omit them, or restore to a replica set or a dump"
    } else if request.rules.is_some() {
        "a restore to a new cluster does not support --filter or --rules, since a masked shard key would lie on the wrong shard: \
         restore through a mongos with --to-uri, or to a replica set or a dump"
    } else {
        return Ok(());
    };
    Err(RequestError::new(RequestErrorKind::Invalid, message))
}

/// Rejects a new cluster that cannot be built from a catalog.
pub(super) async fn check_new_cluster(
    members: &Members,
    request: &RestoreRequest,
    catalog: &Catalog<dyn Source>,
) -> Result<(), RequestError> {
    let Some(targets) = &request.to.new_cluster() else {
        return Ok(());
    };
    check_targets(&catalog.routing, members.config.id.set(), targets)?;
    if let Some(reason) = source_fcv(&*catalog.config).await?.as_deref().and_then(unsupported) {
        return Err(RequestError::new(RequestErrorKind::Conflict, reason));
    }

    // Filters before 0.5.0 left out the state of a compaction. Such a backup still gives a cluster, and lists that as an omission.
    let collections = catalog.collections.iter();
    let mut collections = collections.filter(|(name, _)| !matches!(name.owner(), Some((_, Role::State(COMPACTING)))));
    let filter = catalog.config.filter();
    match collections
        .find(|(name, collection)| collection.definition.is_partial && name.is_backed_up() && filter.includes(name))
    {
        Some((name, _)) => Err(refused(format!("the new cluster would lack {name}: {UNCOPIED}"))),
        None => Ok(()),
    }
}

/// Adds the members and their remarks to a plan. Rejects one that needs an incomplete collection.
pub(super) async fn describe(
    members: &Members,
    request: &RestoreRequest,
    catalog: &Catalog<dyn Source>,
    plans: &[(Arc<ReplicaSetContext>, Plan)],
    selected: &Chosen,
    view: &mut RestorePlanView,
) -> Result<(), RequestError> {
    let merged = Merged::new(catalog, Repeats::Unnoticed);
    let needed = selected.items.iter().filter_map(Item::uuid);
    let needed: Vec<_> = needed.filter_map(|uuid| merged.collection(uuid)).collect();
    let incomplete = needed
        .iter()
        .copied()
        .find(|collection| collection.incomplete.is_some());
    reject_incomplete(members, plans, incomplete).await?;

    view.members = plans.iter().map(|(set, _)| set.id.clone()).collect();
    if only_member(request).is_some() {
        let mut shards = Owned::all(catalog).into_iter();
        view.namespaces = match shards.find(|shard| !is_other_member(request, shard.shard(), &catalog.routing)) {
            Some(shard) => namespaces(&chosen(&shard, request).await?),
            None => Vec::new(),
        };
    }

    view.remarks.splice(..0, doubts(members, &request.at, catalog));
    if let Destination::Dbpath(Topology::Cluster(new)) = &request.to {
        view.remarks.extend(renamed_sets(&catalog.routing, new));
    }
    if request.to.new_cluster().is_none() {
        view.remarks
            .extend(needed.iter().flat_map(|collection| collection.uneven_indexes()));
    }
    // A user who asks for a single collection learns how it was distributed.
    if let ([only], [_]) = (&needed[..], &selected.items[..])
        && !request.include.is_empty()
        && only.definition.namespace.db != "admin"
    {
        view.remarks.extend(only.distribution());
    }
    Ok(())
}

/// The only member whose documents a request needs, if it writes one data directory.
pub(super) fn only_member(request: &RestoreRequest) -> Option<&str> {
    match &request.to {
        Destination::Dbpath(Topology::Cluster(cluster)) => cluster.only.as_deref(),
        _ => None,
    }
}

/// Whether a request writes only the directory of another member than this shard.
pub(super) fn is_other_member(request: &RestoreRequest, shard: &str, routing: &Routing) -> bool {
    only_member(request).is_some_and(|only| routing.shard_named(only) != Some(shard))
}

/// Opens a shard whose directory is not written, without documents. It cannot be left out: only the primary shard of a database
/// shows that a drop or rename is under way, and all directories must agree on that.
pub(super) async fn definitions(set: &ReplicaSetContext, plan: &Plan) -> Result<PointInTimeData, RequestError> {
    let data = materialize(set, plan, scratch_in_memory(set).await?, Extent::Definitions).await?;
    // The key index does not mark changes of search indexes.
    if data
        .collections()
        .iter()
        .any(|collection| collection.namespace.is_search_catalog())
    {
        return materialize(set, plan, scratch_in_memory(set).await?, Extent::outline()).await;
    }
    Ok(data)
}

/// Checks that every member has one target, and every target is a member. A config shard has that of the config servers.
fn check_targets(routing: &Routing, config: &str, targets: &[&str]) -> Result<(), RequestError> {
    let shards = routing.shards().keys().map(String::as_str);
    let members: Vec<&str> = [config]
        .into_iter()
        .chain(shards.filter(|shard| *shard != CONFIG_SHARD))
        .collect();

    let names_member = |target: &str, member: &str| {
        let shard = if target == config {
            None
        } else {
            routing.shard_named(target)
        };
        shard.unwrap_or(target) == member
    };
    let count = |member: &str| targets.iter().filter(|target| names_member(target, member)).count();
    let join_matching = |names: &[&str], test: &dyn Fn(&str) -> bool| {
        let found: Vec<&str> = names.iter().copied().filter(|name| test(name)).collect();
        (!found.is_empty()).then(|| found.join(", "))
    };

    let all = members.join(", ");
    let message = if let Some(missing) = join_matching(&members, &|member| count(member) == 0) {
        format!("no target is specified for {missing}: each of {all} needs one")
    } else if let Some(twice) = join_matching(&members, &|member| count(member) > 1) {
        format!("{twice} is specified both by its shard and by its replica set; omit one")
    } else if let Some(unknown) = join_matching(targets, &|target| {
        !members.iter().any(|member| names_member(target, member))
    }) {
        format!("the cluster had no {unknown} then; its members were {all}")
    } else {
        return Ok(());
    };
    Err(RequestError::new(RequestErrorKind::Invalid, message))
}

/// Divides a cluster among its members, to rebuild it as a new one.
pub(super) async fn divide(catalog: Catalog<dyn Source>, request: &RestoreRequest) -> Result<OldCluster, RequestError> {
    for (name, resolved) in &catalog.collections {
        // The plan has checked that, unless a daemon of an earlier release made it.
        if let Some(reason) = &resolved.incomplete {
            return Err(refused(format!("{name} is incomplete: {reason}")));
        }
    }

    let planned = chosen(&Merged::new(&catalog, Repeats::Unnoticed), request).await?;
    let of_config = chosen(&*catalog.config, request).await?;
    let mut shards = Vec::new();
    for shard in Owned::all(&catalog) {
        let chosen = chosen(&shard, request).await?;
        shards.push((shard, chosen));
    }
    Ok(OldCluster::new(catalog, planned, of_config, shards))
}
