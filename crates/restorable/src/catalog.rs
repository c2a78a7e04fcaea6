//! The catalog of a sharded cluster at one cluster time: [`resolve`] reads what the rules of
//! [`headwater_point_in_time::routing::catalog`] need. Restores and readers of the past differ only in their [`Opener`].
//!
//! A rename or a drop changes the config servers and each shard at different times, so they may disagree at the instant. If
//! a shard coordinates such an *operation* then, the *history* of each member is read: its changes of the catalog (*steps*)
//! since the operation began. Two of the rules then open a member at an earlier position, at which it agrees with the
//! others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use futures::FutureExt;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_model::{CollectionUuid, ReplicaSetId, Ts};
use headwater_point_in_time::materialize::PointInTimeData;
use headwater_point_in_time::plan::Plan;
use headwater_point_in_time::routing::Routing;
use headwater_point_in_time::routing::catalog::{Catalog, Part, Resolved, deleted_rows, read_positions};
use headwater_point_in_time::routing::history::Step;
use headwater_point_in_time::routing::operations::Operation;
use headwater_point_in_time::source::Source;
use headwater_protocol::admin::At;
use headwater_protocol::error::RequestError;

use super::history::{History, steps};
use super::materialize::definitions_at;
use super::members::{Members, refused};
use super::plan::plan_at;

/// How far after an incomplete point in time a complete one is sought, in seconds. The user waits while that oplog is read.
const WHOLE_INSTANT_SEARCH_S: u32 = 900;
/// The points in time that this search tries in each direction. A rename has about so many steps on four shards.
const WHOLE_INSTANT_TRIES: usize = 12;

/// What is read of a member.
#[derive(Clone, Copy)]
pub enum Need<'a> {
    /// The routing tables and the accounts of the config servers.
    Config,
    /// A shard at the instant.
    Shard(&'a str, &'a Routing),
    /// These collections of a shard, before the instant.
    Earlier(&'a str, &'a BTreeSet<CollectionUuid>),
}

/// Opens members with as many documents as the caller reads.
#[async_trait]
pub trait Opener: Sync {
    /// A member at one position.
    type Data: Source + ?Sized + 'static;

    /// The image and the oplog for the instant.
    async fn plan(&self, set: &ReplicaSetContext, at: &At) -> Result<Plan, RequestError> {
        plan_at(set, at).await
    }

    /// Opens as much of a member as is needed.
    async fn open(
        &self,
        set: &Arc<ReplicaSetContext>,
        plan: &Plan,
        need: Need<'_>,
    ) -> Result<Arc<Self::Data>, RequestError>;
}

/// A cluster at one cluster time.
pub struct ClusterAtTime<D: ?Sized> {
    /// Its collections and their chunks.
    pub catalog: Catalog<D>,
    /// The instant by which the plans can be made again.
    pub at: At,
    /// Each replica set with the oldest image that is read of it, the config servers first.
    pub plans: Vec<(Arc<ReplicaSetContext>, Plan)>,
}

struct Shard<'a, D: ?Sized> {
    name: String,
    set: &'a Arc<ReplicaSetContext>,
    plan: Plan,
    data: Arc<D>,
    /// The operations in progress that it coordinates, and that need a history.
    operations: Vec<Operation>,
}

impl<'a, D: Source + ?Sized> Shard<'a, D> {
    async fn open<O: Opener<Data = D>>(
        opener: &O,
        name: &str,
        set: &'a Arc<ReplicaSetContext>,
        routing: &Routing,
        at: &At,
        config: &ReplicaSetId,
        config_plan: &Plan,
    ) -> Result<Self, RequestError> {
        // Config servers that are a shard too have their plan already.
        let plan = if set.id == *config {
            config_plan.clone()
        } else {
            opener.plan(set, at).await?
        };
        let data = opener.open(set, &plan, Need::Shard(name, routing)).await?;
        Ok(Shard {
            name: name.to_owned(),
            operations: Operation::needing_history(&*data).await?,
            set,
            plan,
            data,
        })
    }
}

type Histories = BTreeMap<ReplicaSetId, History>;

/// Resolves the catalog of a snapshot or a position. Incomplete collections are marked; see [`reject_incomplete`].
pub async fn resolve<O: Opener>(
    members: &Members,
    at: &At,
    opener: &O,
) -> Result<ClusterAtTime<O::Data>, RequestError> {
    let config_plan = opener.plan(&members.config, at).await?;
    let config = opener.open(&members.config, &config_plan, Need::Config).await?;
    let mut routing = Routing::read(&*config).await?;

    let until = config_plan.until;
    let mut opening = Vec::new();
    for (name, set) in routing.shards() {
        let shard = Shard::open(
            opener,
            name,
            members.backup_of(name, set)?,
            &routing,
            at,
            &members.config.id,
            &config_plan,
        );
        opening.push(shard.boxed());
    }
    let shards = members.concurrently(opening).await?;

    let others = shards.iter().filter(|shard| shard.set.id != members.config.id);
    let mut plans = vec![(members.config.clone(), config_plan)];
    plans.extend(others.map(|shard| (shard.set.clone(), shard.plan.clone())));

    // An operation in progress, such as a rename or a drop, needs the oplog of all members since it began.
    let mut histories = Histories::new();
    if shards.iter().any(|shard| !shard.operations.is_empty()) {
        let reading = Vec::from_iter(plans.iter().map(|(set, plan)| History::of(set, plan).boxed()));
        let read = members.concurrently(reading).await?;
        histories.extend(plans.iter().map(|(set, _)| set.id.clone()).zip(read));
    }

    // The operations whose start was found, each with the position before it.
    let mut begun = Vec::new();
    let mut without_history = Vec::new();
    for shard in &shards {
        for operation in &shard.operations {
            match extend_histories(operation, &shard.set.id, &members.config.id, &mut histories).await? {
                Some(begin) => begun.push((operation.clone(), begin)),
                None => without_history.push(operation),
            }
        }
    }

    // Rule 1: a deleted row stays in force until its primary shard has followed.
    let mut config_before_deletion = BTreeMap::new();
    for shard in &shards {
        let of_shard = begun
            .iter()
            .filter(|(operation, _)| shard.operations.contains(operation));
        let earliest = of_shard.map(|(_, since)| *since).min();
        let Some((since, history)) = earliest.zip(histories.get(&members.config.id)) else {
            continue;
        };
        let collections = shard.data.collections();
        let shard_steps = steps_of(shard, &histories);
        for (name, before) in deleted_rows(&routing, &shard.name, &collections, shard_steps, &history.steps, since) {
            let earlier = opener
                .open(&members.config, &history.plan(before), Need::Config)
                .await?;
            if routing.hold(&name, &Routing::read(&*earlier).await?) {
                config_before_deletion.insert(name, earlier);
            }
        }
    }

    let mut local = Vec::new();
    for shard in &shards {
        local.extend(parts(shard, &routing, &histories, &begun, opener).await?);
    }
    let mut catalog = Catalog {
        collections: Catalog::resolve(&routing, local),
        shards: shards
            .iter()
            .map(|shard| (shard.name.clone(), shard.data.clone()))
            .collect(),
        config,
        routing,
        config_before_deletion,
        doubts: Vec::new(),
    };
    for operation in without_history {
        catalog.mark_missing_history(operation);
    }

    // Where a history went back to an older image, the restore must keep that one. A snapshot then no longer names the plans.
    let mut at = at.clone();
    if !begun.is_empty() {
        for (set, plan) in &mut plans {
            let earlier = histories.get(&set.id).map(|history| history.plan(plan.until));
            if let Some(earlier) = earlier.filter(|earlier| earlier.base != plan.base) {
                *plan = earlier;
                at = At::Position(until.into());
            }
        }
    }
    Ok(ClusterAtTime { catalog, at, plans })
}

/// Extends all histories back to the start of an operation, and returns the position before it. `None` if the history of its
/// coordinator or of the config servers does not reach that far; what another shard lacks shows later as a missing part.
async fn extend_histories(
    operation: &Operation,
    coordinator: &ReplicaSetId,
    config: &ReplicaSetId,
    histories: &mut Histories,
) -> Result<Option<Ts>, RequestError> {
    let Some(of_coordinator) = histories.get_mut(coordinator) else {
        return Ok(None);
    };
    let Some(begin) = of_coordinator.begin_of(operation).await? else {
        return Ok(None);
    };

    let mut is_known = true;
    for (id, history) in histories {
        let reaches_begin = history.extend_back_to(begin).await?;
        if id == config && !reaches_begin {
            is_known = false;
        }
    }
    Ok(is_known.then_some(begin))
}

fn steps_of<'a, D: ?Sized>(shard: &Shard<'_, D>, histories: &'a Histories) -> &'a [Step] {
    histories.get(&shard.set.id).map_or(&[], |history| &history.steps)
}

/// Rule 2: opens the collections of a shard, each as it was before any step that the config servers have not committed.
async fn parts<O: Opener>(
    shard: &Shard<'_, O::Data>,
    routing: &Routing,
    histories: &Histories,
    begun: &[(Operation, Ts)],
    opener: &O,
) -> Result<Vec<Part<O::Data>>, RequestError> {
    // The collections by the position at which they are read; `None` is the instant itself.
    let mut positions: BTreeMap<Option<Ts>, BTreeSet<CollectionUuid>> = BTreeMap::new();
    for (uuid, at) in read_positions(routing, &shard.data.collections(), steps_of(shard, histories), begun) {
        positions.entry(at).or_default().insert(uuid);
    }

    let mut parts = Vec::new();
    for (at, uuids) in positions {
        let data = match at.zip(histories.get(&shard.set.id)) {
            Some((at, history)) => {
                let need = Need::Earlier(&shard.name, &uuids);
                opener.open(shard.set, &history.plan(at), need).await?
            }
            None => shard.data.clone(),
        };
        let collections = data
            .collections()
            .into_iter()
            .filter(|collection| uuids.contains(&collection.uuid));
        parts.extend(collections.map(|collection| Part {
            shard: shard.name.clone(),
            data: data.clone(),
            collection,
        }));
    }
    Ok(parts)
}

/// Why an instant may not be what the user expects. `at` is the one of the request.
pub fn doubts<D: ?Sized>(members: &Members, at: &At, catalog: &Catalog<D>) -> Vec<String> {
    let state = members.config.ctx.control.state();
    let config = &members.config.id;
    let of_point_in_time = match at {
        At::Snapshot(id) => {
            let snapshot = state.snapshots.get(&(config.clone(), id.clone()));
            let reason = snapshot.and_then(|snapshot| snapshot.possibly_inconsistent.as_ref());
            Vec::from_iter(reason.map(|reason| format!("snapshot {id} is possibly inconsistent: {reason}")))
        }
        At::Latest => {
            let deployment = state.deployments.get(config.deployment());
            let present = deployment
                .iter()
                .flat_map(|deployment| &deployment.sharding)
                .flat_map(|sharding| sharding.present());
            let new = present.filter(|(set, _)| {
                *set != config.set() && !catalog.routing.shards().values().any(|shard_set| shard_set == *set)
            });
            let remark = |set| {
                format!("the latest point in time is before {set} became a shard, whose backup is not complete yet")
            };
            new.map(|(set, _)| remark(set)).collect()
        }
        At::Position(_) | At::WallClock(_) => Vec::new(),
    };
    [of_point_in_time, catalog.doubts.clone()].concat()
}

/// Opens no documents of users.
struct Definitions;

#[async_trait]
impl Opener for Definitions {
    type Data = PointInTimeData;

    async fn open(
        &self,
        set: &Arc<ReplicaSetContext>,
        plan: &Plan,
        _: Need<'_>,
    ) -> Result<Arc<Self::Data>, RequestError> {
        definitions_at(set, plan).await.map(Arc::new)
    }
}

/// Rejects a request that needs an incomplete collection, and names the nearest instants at which that is whole.
pub async fn reject_incomplete<D: Source + ?Sized>(
    members: &Members,
    plans: &[(Arc<ReplicaSetContext>, Plan)],
    needed: Option<&Resolved<D>>,
) -> Result<(), RequestError> {
    let Some((resolved, reason)) = needed.and_then(|resolved| Some((resolved, resolved.incomplete.as_ref()?))) else {
        return Ok(());
    };

    let binding = (resolved.definition.namespace.clone(), resolved.definition.uuid);
    let name = &binding.0;
    let at = plans.first().map_or(Ts::ZERO, |(_, plan)| plan.until);

    // Only a step that concerns the collection can make it whole, so the positions around those steps are tried.
    let end = Ts::new(at.seconds().saturating_add(WHOLE_INSTANT_SEARCH_S), 0);
    let mut changes = BTreeSet::new();
    for (set, plan) in plans {
        // The oplog may be gone, or end in damage. The message then has fewer instants.
        let steps = steps(set, &plan.base, end).await.unwrap_or_default();
        changes.extend(steps.iter().filter(|step| step.concerns(&binding)).map(|step| step.at));
    }
    let before: Vec<Ts> = changes
        .range(..=at)
        .rev()
        .map(|at| Ts(at.0.saturating_sub(1)))
        .collect();
    let after: Vec<Ts> = changes.range(at..).copied().filter(|later| *later > at).collect();

    let mut nearest = Vec::new();
    for candidates in [before, after] {
        for candidate in candidates.into_iter().take(WHOLE_INSTANT_TRIES) {
            let found = resolve(members, &At::Position(candidate.into()), &Definitions).await;
            let is_whole = |found: &ClusterAtTime<_>| {
                found
                    .catalog
                    .collections
                    .get(name)
                    .is_none_or(|resolved| resolved.incomplete.is_none())
            };
            if found.is_ok_and(|found| is_whole(&found)) {
                nearest.push(candidate.in_both_forms());
                break;
            }
        }
    }

    let nearest = match &nearest[..] {
        [] => "no complete point in time was found near it".to_owned(),
        [only] => format!("the nearest complete point in time is {only}"),
        both => format!("the nearest complete points in time are {}", both.join(" and ")),
    };
    Err(refused(format!(
        "{name} is incomplete at {at}: {reason}; {nearest}. A restore with --ns-exclude leaves it out, and a restore of one member \
         has what that member had"
    )))
}
