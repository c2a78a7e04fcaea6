//! Restores of a whole sharded cluster: each member at one cluster time, read as one source.
//!
//! The owner of the config servers carries out the restore, and reads the other members from the stores. The control
//! state keeps the images of all of them until the restore ends (`Restore.uses`).

use std::sync::Arc;

use async_trait::async_trait;
use headwater_cluster::Restore;
use headwater_model::ids::CONFIG_SHARD;
use headwater_protocol::admin::{At, Destination, RestorePlanView, RestoreRequest, Topology};
use headwater_protocol::agent::{Refusal, RefusalKind};
use headwater_restore::dbpath::renamed_sets;
use headwater_restore::load::source_fcv;
use headwater_restore::materialize::Extent;
use headwater_restore::naming::{Item, UNCOPIED};
use headwater_restore::plan::Plan;
use headwater_restore::rebuild::{OldCluster, unsupported};
use headwater_restore::routing::catalog::Catalog;
use headwater_restore::routing::{Merged, Owned, Repeats, Routing};
use headwater_restore::skipping::Skipped;
use headwater_restore::source::Source;
use headwater_store::blocks::Blocks;
use parking_lot::Mutex;

use super::catalog::{Instant, Need, Opener, doubts, reject_incomplete, resolve};
use super::damage::{as_requested, left_out};
use super::eras::cluster_time;
use super::materialize::materialize;
use super::members::{Members, refused};
use super::outlines::outline;
use super::plan::{namespaces, plan_kept_at, view};
use super::request::{chosen, extent, selection};
use super::target::{RestoreTarget, refuse_stray_database};
use crate::base::outlines::Outline;
use crate::replica_set::ReplicaSetContext;

/// A plan for every member, and what users see of it.
pub struct Planned {
    /// The snapshot or cluster time that is restored.
    pub at: At,
    /// The plans of the members, that of the config servers first.
    pub plans: Vec<(Arc<ReplicaSetContext>, Plan)>,
    /// The plan as users see it.
    pub view: RestorePlanView,
    /// The collections and accounts that are restored.
    pub outline: RestoreTarget,
}

/// Opens the outlines of the members.
struct Planner<'a> {
    request: &'a RestoreRequest,
    skipped: Skipped,
    /// The outlines by shard, that of the config servers first.
    opened: Mutex<Vec<(String, Outline)>>,
}

#[async_trait]
impl Opener for Planner<'_> {
    type Data = dyn Source;

    async fn open(
        &self,
        set: &Arc<ReplicaSetContext>,
        plan: &Plan,
        need: Need<'_>,
    ) -> Result<Arc<dyn Source>, Refusal> {
        let outline = outline(set, plan).await?;
        let source = outline.source.clone();
        let (shard, source) = match need {
            Need::Config => ("", source),
            Need::Shard(shard, _) | Need::Earlier(shard, _) => {
                (shard, as_requested(source, shard, self.request, &self.skipped))
            }
        };
        if shard != CONFIG_SHARD {
            self.opened.lock().push((shard.to_owned(), outline));
        }
        Ok(source)
    }
}

/// Plans a restore of every member that the cluster had at one cluster time.
pub async fn plan(members: &Members, request: &RestoreRequest) -> Result<Planned, Refusal> {
    selection(request)?;
    check(request)?;
    let planner = Planner {
        request,
        skipped: Skipped::default(),
        opened: Mutex::default(),
    };
    let at = cluster_time(members, &request.at).await?;
    let Instant { mut catalog, at, plans } = resolve(members, &at, &planner).await?;
    let (skipped, outlines) = (planner.skipped, planner.opened.into_inner());
    if let Some(targets) = &request.to.new_cluster() {
        check_targets(&catalog.routing, members.config.id.set(), targets)?;
        if let Some(why) = source_fcv(&*catalog.config).await?.as_deref().and_then(unsupported) {
            return Err(Refusal::new(RefusalKind::Conflict, why));
        }
        let (filter, mut all) = (catalog.config.filter(), catalog.collections.iter());
        if let Some((name, _)) =
            all.find(|(name, one)| one.definition.is_partial && name.is_kept() && filter.includes(name))
        {
            return Err(refused(format!("the new cluster would lack {name}: {UNCOPIED}")));
        }
    }
    let doubts = doubts(members, &request.at, &catalog);
    // The routing tables are read by now, where a loss is an error.
    catalog.config = as_requested(catalog.config, "", request, &skipped);
    let share = match only_member(request) {
        Some(only) => {
            let only = catalog.routing.shard_named(only);
            let shard = Owned::all(&catalog)
                .into_iter()
                .find(|shard| Some(shard.shard()) == only);
            Some(match shard {
                Some(shard) => namespaces(&chosen(&shard, request).await?),
                None => Vec::new(),
            })
        }
        None => None,
    };
    let merged = Merged::new(&catalog, Repeats::Unnoticed);
    let chosen = chosen(&merged, request).await?;
    let needed = chosen.items.iter().filter_map(Item::uuid);
    let needed: Vec<_> = needed.filter_map(|uuid| merged.collection(uuid)).collect();
    let incomplete = needed.iter().copied().find(|one| one.incomplete.is_some());
    reject_incomplete(members, &plans, incomplete).await?;
    refuse_stray_database(request, &chosen)?;
    let mut view = view(request, &plans, &chosen).await?;
    view.members = plans.iter().map(|(set, _)| set.id.clone()).collect();
    view.namespaces = share.unwrap_or(view.namespaces);
    let lost = outlines.iter().map(|(shard, outline)| (&**shard, &outline.lost[..]));
    view.lost = left_out(lost, &chosen, request, &skipped)?;
    view.remarks.splice(..0, doubts);
    if let Destination::Dbpath(Topology::Cluster(new)) = &request.to {
        view.remarks.extend(renamed_sets(&catalog.routing, new));
    }
    if request.to.new_cluster().is_none() {
        view.remarks.extend(needed.iter().flat_map(|one| one.uneven_indexes()));
    }
    if let ([only], [_]) = (&needed[..], &chosen.items[..])
        && !request.include.is_empty()
        && only.definition.namespace.db != "admin"
    {
        view.remarks.extend(only.distribution());
    }
    let outline = RestoreTarget {
        outline: Outline {
            source: Arc::new(merged),
            version: outlines
                .first()
                .map(|(_, config)| config.version.clone())
                .unwrap_or_default(),
            lost: Vec::new(),
        },
        chosen,
    };
    Ok(Planned {
        at,
        plans,
        view,
        outline,
    })
}

/// The only member whose documents a request needs, if it writes one data directory.
fn only_member(request: &RestoreRequest) -> Option<&str> {
    match &request.to {
        Destination::Dbpath(Topology::Cluster(cluster)) => cluster.only.as_deref(),
        _ => None,
    }
}

/// Refuses a selection for a new cluster, which is always restored whole.
fn check(request: &RestoreRequest) -> Result<(), Refusal> {
    let partial = !(request.include.is_empty() && request.exclude.is_empty() && request.rename.is_empty());
    if request.to.new_cluster().is_some() && partial {
        let message = "a restore to a new cluster does not support namespace filters or renames: omit them, or \
                       restore to a replica set or a dump";
        return Err(Refusal::new(RefusalKind::Invalid, message));
    }
    Ok(())
}

/// Checks that every member has one target, and every target is a member. A config shard has that of the config servers.
fn check_targets(routing: &Routing, config: &str, targets: &[&str]) -> Result<(), Refusal> {
    let shards = routing.shards().keys().map(String::as_str);
    let members: Vec<&str> = [config]
        .into_iter()
        .chain(shards.filter(|shard| *shard != CONFIG_SHARD))
        .collect();
    let is_for = |target: &str, member: &str| {
        let shard = routing.shard_named(target).filter(|_| target != config);
        shard.unwrap_or(target) == member
    };
    let count = |member: &str| targets.iter().filter(|target| is_for(target, member)).count();
    let listed = |names: &[&str], test: &dyn Fn(&str) -> bool| {
        let found: Vec<&str> = names.iter().copied().filter(|name| test(name)).collect();
        (!found.is_empty()).then(|| found.join(", "))
    };
    let all = members.join(", ");
    let message = if let Some(missing) = listed(&members, &|member| count(member) == 0) {
        format!("no target is specified for {missing}: each of {all} needs one")
    } else if let Some(twice) = listed(&members, &|member| count(member) > 1) {
        format!("{twice} is specified both by its shard and by its replica set; omit one")
    } else if let Some(unknown) = listed(targets, &|target| !members.iter().any(|member| is_for(target, member))) {
        format!("the cluster had no {unknown} then; its members were {all}")
    } else {
        return Ok(());
    };
    Err(Refusal::new(RefusalKind::Invalid, message))
}

/// A cluster at one cluster time.
pub struct Opened {
    catalog: Catalog<dyn Source>,
    version: String,
}

/// Builds the members from the images that are kept for a restore.
struct Builder<'a> {
    request: &'a RestoreRequest,
    restore: &'a Restore,
    scratch: Arc<dyn Blocks>,
    skipped: &'a Skipped,
    extent: Extent,
    only: Option<&'a str>,
    /// That of the config servers.
    version: Mutex<String>,
}

#[async_trait]
impl Opener for Builder<'_> {
    type Data = dyn Source;

    async fn plan(&self, set: &ReplicaSetContext, at: &At) -> Result<Plan, Refusal> {
        plan_kept_at(set, at, self.restore).await
    }

    async fn open(
        &self,
        set: &Arc<ReplicaSetContext>,
        plan: &Plan,
        need: Need<'_>,
    ) -> Result<Arc<dyn Source>, Refusal> {
        let built = |extent| materialize(set, plan, self.scratch.clone(), extent);
        let (shard, extent) = match (need, &self.extent) {
            // If the config servers are a shard too, they are built again as one.
            (Need::Config, _) => {
                let config = built(Extent::outline()).await?;
                *self.version.lock() = config.source_version().to_owned();
                return Ok(Arc::new(config));
            }
            (Need::Shard(shard, routing), _)
                if self.only.is_some_and(|only| routing.shard_named(only) != Some(shard)) =>
            {
                (shard, Extent::outline())
            }
            (Need::Shard(shard, _), extent) => (shard, extent.clone()),
            (Need::Earlier(shard, uuids), Extent::Only(wanted)) => (shard, Extent::Only(uuids & wanted)),
            (Need::Earlier(shard, uuids), _) => (shard, Extent::Only(uuids.clone())),
        };
        let source = Arc::new(built(extent).await?);
        Ok(as_requested(source, shard, self.request, self.skipped))
    }
}

impl Builder<'_> {
    async fn build(&self, members: &Members) -> Result<Opened, Refusal> {
        let mut catalog = resolve(members, &self.request.at, self).await?.catalog;
        // The routing tables are read by now, where a loss is an error.
        catalog.config = as_requested(catalog.config, "", self.request, self.skipped);
        let version = self.version.lock().clone();
        Ok(Opened { catalog, version })
    }
}

/// Opens the data of a restore in the control state. `anchor` is the replica set to which the restore belongs.
pub async fn open(
    anchor: &ReplicaSetContext,
    request: &RestoreRequest,
    restore: &Restore,
    scratch: Arc<dyn Blocks>,
    skipped: &Skipped,
) -> Result<Opened, Refusal> {
    let members = Members::open(anchor).await?;
    let mut builder = Builder {
        request,
        restore,
        scratch,
        skipped,
        extent: Extent::Everything,
        only: only_member(request),
        version: Mutex::default(),
    };
    if !selection(request)?.is_everything() {
        builder.extent = Extent::outline();
        let (outline, _) = builder.build(&members).await?.merged(Repeats::Unnoticed);
        builder.extent = extent(&*outline, request).await?;
    }
    builder.build(&members).await
}

impl Opened {
    /// The cluster as its routers would show it, and the version of its servers.
    pub fn merged(self, repeats: Repeats) -> (Arc<dyn Source>, String) {
        (Arc::new(Merged::new(&self.catalog, repeats)), self.version)
    }

    /// The cluster member by member, to rebuild it as a new one.
    pub async fn into_old_cluster(self, request: &RestoreRequest) -> Result<(OldCluster, String), Refusal> {
        for (name, resolved) in &self.catalog.collections {
            // The plan has checked that, unless a daemon of an earlier release made it.
            if let Some(why) = &resolved.incomplete {
                return Err(refused(format!("{name} is incomplete: {why}")));
            }
        }
        let planned = chosen(&Merged::new(&self.catalog, Repeats::Unnoticed), request).await?;
        let (of_config, mut shards) = (chosen(&*self.catalog.config, request).await?, Vec::new());
        for shard in Owned::all(&self.catalog) {
            let chosen = chosen(&shard, request).await?;
            shards.push((shard, chosen));
        }
        Ok((OldCluster::new(self.catalog, planned, of_config, shards), self.version))
    }
}
