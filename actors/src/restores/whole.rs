//! Restores of a whole sharded cluster: each member at one cluster time, read as one source.
//!
//! The owner of the config servers carries out the restore, and reads the other members from the stores. The control
//! state keeps the images of all of them until the restore ends (`Restore.uses`).

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_cluster::sharding::Role;
use headwater_cluster::{Restore, State};
use headwater_model::ids::CONFIG_SHARD;
use headwater_model::{DeploymentName, ReplicaSetId, Ts};
use headwater_protocol::admin::{At, Destination, Range, RestorePlanView, RestoreRequest};
use headwater_protocol::agent::{Refusal, RefusalKind};
use headwater_restore::expiry::expiring;
use headwater_restore::materialize::Extent;
use headwater_restore::naming::{Chosen, Kind};
use headwater_restore::plan::{Plan, restorable};
use headwater_restore::rebuild::OldCluster;
use headwater_restore::routing::{Merged, Owned, Routing};
use headwater_restore::skipping::Skipped;
use headwater_restore::source::Source;
use headwater_store::blocks::Blocks;

use super::damage::{as_requested, left_out};
use super::inventory::inventory;
use super::materialize::materialize;
use super::outlines::outline;
use super::plan::{base_name, differed, namespaces, oplog_of, plan_at, plan_kept_at, shown};
use super::request::{chosen, extent, selection};
use super::shared::shared;
use super::target::{RestoreTarget, refuse_stray_database};
use crate::base::outlines::Outline;
use crate::replica_set::ReplicaSetContext;

/// The replica sets of a cluster, opened for reading.
pub struct Members {
    /// The config servers.
    pub config: Arc<ReplicaSetContext>,
    /// The shards by name, including former ones.
    pub shards: BTreeMap<String, Arc<ReplicaSetContext>>,
    /// The names of the shards that are in the cluster now.
    pub present: Vec<String>,
}

/// The ids of a cluster's replica sets, by name.
pub struct Names {
    config: ReplicaSetId,
    /// The shards by name, and whether each is in the cluster now.
    shards: BTreeMap<String, (ReplicaSetId, bool)>,
}

impl Names {
    /// The members of a deployment; `None` if it is no sharded cluster.
    pub fn of(state: &State, name: &DeploymentName) -> Option<Names> {
        let sharding = state.deployments.get(name)?.sharding.as_ref()?;
        let (mut config, mut shards) = (None, BTreeMap::new());
        for (set, member) in &sharding.members {
            let id = ReplicaSetId::new(name.clone(), set).ok()?;
            match &member.role {
                Role::ConfigServers => config = Some(id),
                Role::Shard(shard) => _ = shards.insert(shard.clone(), (id, !member.removed)),
            }
        }
        let config = config?;
        Some(Names { config, shards })
    }

    /// The members that have a backup.
    pub fn stored(&self, state: &State) -> Vec<ReplicaSetId> {
        let shards = self.shards.values().map(|(id, _)| id);
        let all = [&self.config].into_iter().chain(shards);
        all.filter(|id| state.replica_sets.contains_key(*id)).cloned().collect()
    }

    /// The members; `opened` has those that can be read.
    pub fn members(self, mut opened: BTreeMap<ReplicaSetId, Arc<ReplicaSetContext>>) -> Result<Members, Refusal> {
        let config = opened.remove(&self.config);
        let config = config.ok_or_else(|| refused(format!("there is no backup of {} yet", self.config)))?;
        let shards = self.shards.iter();
        let present = shards.clone().filter(|(_, (_, present))| *present);
        Ok(Members {
            config,
            present: present.map(|(shard, _)| shard.clone()).collect(),
            shards: shards
                .filter_map(|(shard, (id, _))| Some((shard.clone(), opened.remove(id)?)))
                .collect(),
        })
    }
}

impl Members {
    /// Opens the members for reading, whichever node owns them.
    async fn open(anchor: &ReplicaSetContext) -> Result<Members, Refusal> {
        let (ctx, name) = (&anchor.ctx, anchor.id.deployment());
        let state = ctx.control.state();
        let names = Names::of(&state, name).ok_or_else(|| refused(format!("{name} is not a sharded cluster")))?;
        let mut opened = BTreeMap::new();
        for id in names.stored(&state) {
            let set = ReplicaSetContext::open_to_read(ctx.clone(), id.clone()).await?;
            opened.insert(id, set);
        }
        names.members(opened)
    }

    pub(super) fn shard(&self, name: &str) -> Result<&Arc<ReplicaSetContext>, Refusal> {
        if name == CONFIG_SHARD {
            return Ok(&self.config);
        }
        self.shards.get(name).ok_or_else(|| {
            refused(format!(
                "shard {name} was in the cluster then, and there is no backup of it; choose an instant from `headwater timeline`"
            ))
        })
    }

    fn present(&self) -> Result<Vec<&Arc<ReplicaSetContext>>, Refusal> {
        let shards: Result<Vec<_>, _> = self.present.iter().map(|shard| self.shard(shard)).collect();
        Ok([&self.config].into_iter().chain(shards?).collect())
    }
}

fn refused(message: String) -> Refusal {
    Refusal::new(RefusalKind::NotRestorable, message)
}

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

/// Plans a restore of every member that the cluster had at one cluster time.
pub async fn plan(members: &Members, request: &RestoreRequest) -> Result<Planned, Refusal> {
    selection(request)?;
    check(request)?;
    let at = cluster_time(members, &request.at).await?;
    let config_plan = plan_at(&members.config, &at).await?;
    let config = outline(&members.config, &config_plan).await?;
    let routing = Arc::new(routing(&*config.source).await?);
    if let Destination::Cluster(targets) = &request.to {
        check_targets(&routing, members.config.id.set(), targets)?;
    }
    let mut plans = vec![(members.config.clone(), config_plan)];
    let (mut owned, mut lost, skipped) = (Vec::new(), vec![("", config.lost.clone())], Skipped::default());
    for shard in routing.shards().keys() {
        let source = if shard == CONFIG_SHARD {
            config.source.clone()
        } else {
            let set = members.shard(shard)?;
            let plan = plan_at(set, &at).await?;
            let outline = outline(set, &plan).await?;
            plans.push((set.clone(), plan));
            lost.push((shard, outline.lost));
            outline.source
        };
        owned.push(Owned::new(
            shard,
            as_requested(source, shard, request, &skipped),
            routing.clone(),
        ));
    }
    let merged = Merged::new(as_requested(config.source, "", request, &skipped), owned);
    let chosen = chosen(&merged, request).await?;
    refuse_stray_database(request, &chosen)?;
    let mut view = view(members, request, &plans, &chosen).await?;
    let lost = lost.iter().map(|(shard, ranges)| (*shard, &ranges[..]));
    view.lost = left_out(lost, &chosen, request, &skipped)?;
    if let [only] = &chosen.items[..]
        && !request.include.is_empty()
    {
        view.remarks
            .extend(only.data.as_ref().and_then(|data| routing.describe(&data.namespace)));
    }
    let outline = RestoreTarget {
        outline: Outline {
            source: Arc::new(merged),
            version: config.version,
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

async fn view(
    members: &Members,
    request: &RestoreRequest,
    plans: &[(Arc<ReplicaSetContext>, Plan)],
    chosen: &Chosen,
) -> Result<RestorePlanView, Refusal> {
    let (mut slices, mut bytes) = (0, 0);
    for (set, plan) in plans {
        let (more_slices, more_bytes) = oplog_of(set, plan).await?;
        (slices, bytes) = (slices + more_slices, bytes + more_bytes);
    }
    let (_, of_config) = &plans[0];
    let mut bases: Vec<String> = plans.iter().map(|(_, plan)| base_name(plan)).collect();
    bases.dedup();
    let base_at = plans.iter().map(|(_, plan)| plan.base.at.ts).min().unwrap_or(Ts::ZERO);
    let until = plans.iter().map(|(_, plan)| plan.until).max().unwrap_or(Ts::ZERO);
    let warnings = plans.iter().filter_map(|(set, plan)| differed(set, plan));
    Ok(RestorePlanView {
        replica_set: members.config.id.clone(),
        incarnation: of_config.incarnation(),
        at: until.into(),
        base: bases.join(", "),
        base_at: base_at.into(),
        oplog_slices: slices,
        oplog_bytes: bytes,
        namespaces: namespaces(chosen),
        namespaces_left_out: 0,
        bytes_left_out: 0,
        accounts: chosen.accounts.clone(),
        expiring: expiring(chosen),
        remarks: warnings.chain(chosen.remarks.clone()).collect(),
        lost: Vec::new(),
        dropped: Vec::new(),
        unreachable: None,
        unchecked: Vec::new(),
        to: shown(&request.to),
        members: plans.iter().map(|(set, _)| set.id.clone()).collect(),
    })
}

async fn routing(config: &dyn Source) -> Result<Routing, Refusal> {
    let read = Routing::read(config).await;
    read.map_err(Refusal::internal)
}

/// Refuses a selection for a new cluster, which is always restored whole.
fn check(request: &RestoreRequest) -> Result<(), Refusal> {
    let partial = !(request.include.is_empty() && request.exclude.is_empty() && request.rename.is_empty());
    if matches!(request.to, Destination::Cluster(_)) && partial {
        let message = "a new cluster is restored completely: omit the choice of namespaces and their new names, or restore \
                       to a replica set or a dump";
        return Err(Refusal::new(RefusalKind::Invalid, message));
    }
    Ok(())
}

/// Checks that every member has a target, and every target is a member. A config shard has that of the config servers.
fn check_targets(routing: &Routing, config: &str, targets: &BTreeMap<String, String>) -> Result<(), Refusal> {
    let members: Vec<&str> = [config]
        .into_iter()
        .chain(
            routing
                .shards()
                .keys()
                .map(String::as_str)
                .filter(|shard| *shard != CONFIG_SHARD),
        )
        .collect();
    let missing: Vec<&str> = members.iter().copied().filter(|m| !targets.contains_key(*m)).collect();
    let unknown: Vec<&str> = targets
        .keys()
        .map(String::as_str)
        .filter(|t| !members.contains(t))
        .collect();
    let message = match (missing.as_slice(), unknown.as_slice()) {
        ([], []) => return Ok(()),
        ([], unknown) => format!(
            "the cluster had no {} then; its members were {}",
            unknown.join(", "),
            members.join(", ")
        ),
        (missing, _) => format!(
            "no target is named for {}: each of {} needs one",
            missing.join(", "),
            members.join(", ")
        ),
    };
    Err(Refusal::new(RefusalKind::Invalid, message))
}

/// Translates an instant into the one snapshot or cluster time that all members are restored to.
pub(super) async fn cluster_time(members: &Members, at: &At) -> Result<At, Refusal> {
    match at {
        At::Snapshot(_) | At::Position(_) => Ok(at.clone()),
        At::WallClock(_) => {
            let mut last = Ts::ZERO;
            for set in members.present()? {
                last = last.max(plan_at(set, at).await?.until);
            }
            Ok(At::Position(last.into()))
        }
        At::Latest => {
            let mut common: Option<Vec<Range>> = None;
            for set in members.present()? {
                let (bases, ranges, _) = inventory(set).await?;
                let own = restorable(&bases, &ranges).into_iter().map(|range| Range {
                    from: range.from.into(),
                    to: range.to.into(),
                });
                let own: Vec<Range> = own.collect();
                common = Some(common.map_or(own.clone(), |common| shared(&common, &own)));
            }
            let latest = common.unwrap_or_default().into_iter().map(|range| range.to).max();
            latest.map(At::Position).ok_or_else(|| {
                refused(
                    "there is no instant yet at which every member can be restored: wait for the first checkpoint"
                        .to_owned(),
                )
            })
        }
    }
}

/// A cluster at one cluster time.
pub struct Opened {
    config: Arc<dyn Source>,
    shards: Vec<Owned>,
    version: String,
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
    if selection(request)?.is_everything() {
        return open_part(&members, request, restore, (&scratch, skipped), Extent::Everything).await;
    }
    let outline = open_part(&members, request, restore, (&scratch, skipped), Extent::outline()).await?;
    let extent = extent(&*outline.merged().0, request).await?;
    open_part(&members, request, restore, (&scratch, skipped), extent).await
}

async fn open_part(
    members: &Members,
    request: &RestoreRequest,
    restore: &Restore,
    (scratch, skipped): (&Arc<dyn Blocks>, &Skipped),
    extent: Extent,
) -> Result<Opened, Refusal> {
    let at = &request.at;
    let plan = plan_kept_at(&members.config, at, restore).await?;
    // Of the config servers only definitions are needed here. If they are a shard too, they are read again as one.
    let config = materialize(&members.config, &plan, scratch.clone(), Extent::outline()).await?;
    let version = config.source_version().to_owned();
    let routing = Arc::new(routing(&config).await?);
    let mut shards = Vec::new();
    for shard in routing.shards().keys() {
        let set = members.shard(shard)?;
        let plan = plan_kept_at(set, at, restore).await?;
        let source = materialize(set, &plan, scratch.clone(), extent.clone()).await?;
        let source = as_requested(Arc::new(source), shard, request, skipped);
        shards.push(Owned::new(shard, source, routing.clone()));
    }
    Ok(Opened {
        // The routing tables were read above, where a loss is an error.
        config: as_requested(Arc::new(config), "", request, skipped),
        shards,
        version,
    })
}

impl Opened {
    /// The cluster as its routers would show it, and the version of its servers.
    pub fn merged(self) -> (Arc<dyn Source>, String) {
        (Arc::new(Merged::new(self.config, self.shards)), self.version)
    }

    /// The cluster member by member, to rebuild it as a new one.
    pub async fn into_old_cluster(self, request: &RestoreRequest) -> Result<(OldCluster, String), Refusal> {
        let mut config_chosen = chosen(&*self.config, request).await?;
        let is_account = |kind: &Kind| matches!(kind, Kind::Users | Kind::Roles | Kind::AuthSchema);
        config_chosen.items.retain(|item| is_account(&item.kind));
        let mut shards = Vec::new();
        for shard in self.shards {
            let mut chosen = chosen(&shard, request).await?;
            if shard.shard() == CONFIG_SHARD {
                // Its accounts are those of the config servers.
                chosen.items.retain(|item| !is_account(&item.kind));
            }
            shards.push((shard, chosen));
        }
        let old = OldCluster {
            config: self.config,
            config_chosen,
            shards,
        };
        Ok((old, self.version))
    }
}
