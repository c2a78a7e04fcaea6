//! Creates a new sharded cluster from a backup: fresh config servers and fresh shards get the state of the old ones at one
//! instant.
//!
//! 1. Every target is checked before anything is written: whether it is fresh, has the right role, and is new enough.
//! 2. Each shard gets the documents that it owns, in collections with their original UUIDs. A document that was being migrated is
//!    restored only on the shard that the routing tables name.
//! 3. The config servers get the database `admin`, and the routing tables with the new hosts of the shards. All members get the
//!    cluster parameters.
//! 4. Each shard gets its identity and joins at once. Before that no router finds any data.
//!
//! Config servers that were a shard too become one again: they get its documents in step 2. From 8.0 on, all config servers
//! have the identity of that shard from their start, so its row in `config.shards` makes it join.
//!
//! The new cluster has a cluster id of its own; shards keep their names. Sessions, transaction tables, balancer locks and
//! whatever else servers record for themselves start empty. After an interruption every step can be repeated.
//!
//! MongoDB does not document such a restore. The order and the documents were found by experiments with 6.0.5: a fresh shard
//! joins as soon as its `admin.system.version` has the document `shardIdentity`, without a restart. Before that every member gets
//! the feature compatibility version of the source: fresh shards begin with an old one, and fresh config servers with their own.

mod cluster;
mod freshness;
mod old_cluster;
pub(crate) mod settle;
pub(crate) mod tables;

use std::collections::BTreeMap;

use bson::{Document, doc};
use futures::{StreamExt, TryStreamExt, stream};
use headwater_model::Namespace;
use headwater_model::ids::CONFIG_SHARD;

use crate::load::features::{Release, release};
use crate::load::prepare::too_old;
use crate::load::server_settings::{PARAMETERS, copy_parameters};
use crate::load::target::{first_batch, majority};
use crate::load::{Cursor, LoadError, Loaded, Observer, Settings, Step, Target, confirm_again, load};
use crate::reconcile::reconcile;

use cluster::ClusterLoad;
use freshness::Member;
pub use freshness::unsupported;
pub use old_cluster::OldCluster;

/// The targets that become the new cluster.
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// The future config servers.
    pub config: Target,
    /// The future shards, by the names of the old ones. A config shard is not among them.
    pub shards: BTreeMap<String, Target>,
}

/// Creates the cluster. `cursor` is empty, or the last one that an earlier attempt with the same arguments saved.
pub async fn rebuild(
    old: &OldCluster,
    new: &NewCluster,
    settings: &Settings,
    cursor: Cursor,
    observer: &dyn Observer,
) -> Result<Loaded, LoadError> {
    let settings = Settings {
        keep_uuids: true,
        ..settings.clone()
    };
    let resumed = cursor != Cursor::default();
    let progress = ClusterLoad::new(cursor, observer);
    observer.progress(Step::Preparing, 0, 0);
    let members = prepare_members(old, new, &settings, resumed).await?;
    // Save the cursor: a resumed restore then knows that whatever it finds at the targets is its own.
    progress.persist().await?;

    let shards = stream::iter(&old.shards).map(|(owned, chosen)| {
        let progress = &progress;
        let settings = &settings;
        async move {
            let target = target_of(new, owned.shard())?;
            let observer = progress.of_shard(owned.shard());
            load(
                owned,
                chosen,
                target,
                settings,
                progress.cursor_of(owned.shard()),
                &observer,
            )
            .await
        }
    });
    let shards = shards.buffer_unordered(settings.shards);
    let shards: Vec<Loaded> = shards.try_collect().await?;
    let initial = Loaded {
        remarks: old.planned.remarks.clone(),
        ..Loaded::default()
    };
    let mut loaded = shards.into_iter().fold(initial, merge_results);

    let config_observer = progress.of_shard(CONFIG_SERVERS);
    let config_load = load(
        &*old.catalog.config,
        &old.config_chosen,
        &new.config,
        &settings,
        progress.cursor_of(CONFIG_SERVERS),
        &config_observer,
    );
    loaded = merge_results(loaded, config_load.await?);

    // The first shard may have been loaded hours ago. Once it has joined, only routers may be asked.
    let confirmations = stream::iter(&old.shards).map(|(owned, chosen)| {
        let progress = &progress;
        let settings = &settings;
        async move {
            let shard = owned.shard();
            let target = target_of(new, shard)?;
            let observer = progress.of_shard(shard);
            confirm_again(owned, chosen, target, settings, progress.cursor_of(shard), &observer).await
        }
    });
    confirmations
        .buffer_unordered(settings.shards)
        .try_collect::<()>()
        .await?;

    progress.step(Step::Indexes);
    tables::write(&old.catalog, &new.config, &members, &mut loaded).await?;
    let all: Vec<&Target> = new.shards.values().chain([&new.config]).collect();
    loaded
        .left_out
        .extend(copy_parameters(&*old.catalog.config, &all).await?);
    loaded.written.add(&Namespace::new("config", PARAMETERS));

    join_shards(new, &members).await?;
    // Older servers write shard versions differently. They read the tables at the first request of a mongos.
    if release(&members.config.version) >= Some((6, 0)) {
        let shards = members.shards.keys().map(|name| target_of(new, name));
        settle::refresh_routing(&new.config, &shards.collect::<Result<Vec<_>, _>>()?).await?;
    }
    if members.shards.len() > 1 && release(&members.config.version) >= Some((7, 0)) {
        settle::record_several_shards(new).await?;
    }
    loaded.remarks.extend(settle::fill_placement_history(&new.config).await);

    progress.step(Step::Verifying);
    verify(new, &members).await?;
    progress.persist().await?;
    loaded.left_out = reconcile(&old.planned, &loaded.written, loaded.left_out);
    Ok(loaded)
}

/// The name under which the cursor of the config servers' users is saved. No shard can have it.
const CONFIG_SERVERS: &str = "/config";

fn merge_results(mut all: Loaded, member: Loaded) -> Loaded {
    all.collections.extend(member.collections);
    all.remarks.extend(member.remarks);
    all.left_out.extend(member.left_out);
    all.written.join(member.written);
    all
}

fn target_of<'a>(new: &'a NewCluster, shard: &str) -> Result<&'a Target, LoadError> {
    if shard == CONFIG_SHARD {
        return Ok(&new.config);
    }
    new.shards
        .get(shard)
        .ok_or_else(|| LoadError::of_content(format!("shard {shard}"), "no target is specified for it".to_owned()))
}

/// The members of the new cluster, as they describe themselves.
struct Members {
    /// `config.version.clusterId`.
    cluster_id: bson::Bson,
    /// The feature compatibility version that all have.
    fcv: Option<Release>,
    config: Member,
    shards: BTreeMap<String, Member>,
}

/// Checks that the targets can form the cluster, and gives them the feature compatibility version of the source.
async fn prepare_members(
    old: &OldCluster,
    new: &NewCluster,
    settings: &Settings,
    resumed: bool,
) -> Result<Members, LoadError> {
    let fcv = crate::load::prepare::source_fcv(&*old.catalog.config).await?;
    let needed = fcv.as_deref().unwrap_or(&settings.source_version);
    let config = Member::of(&new.config).await?;
    let mut shards: BTreeMap<String, Member> = BTreeMap::new();
    if old.shards.iter().any(|(owned, _)| owned.shard() == CONFIG_SHARD) {
        shards.insert(CONFIG_SHARD.to_owned(), config.clone());
    }
    let names = shards.keys().chain(new.shards.keys());
    fail_if_unfit(
        &new.config,
        freshness::check_target_config_servers(&config, names, resumed),
    )?;

    for (name, target) in &new.shards {
        let member = Member::of(target).await?;
        fail_if_unfit(target, freshness::check_target_shard(&member, name, resumed))?;
        if let Some((other, _)) = shards.iter().find(|(_, other)| other.hosts == member.hosts) {
            fail_if_unfit(
                target,
                Some(format!("shards {other} and {name} cannot be one replica set")),
            )?;
        }
        shards.insert(name.clone(), member);
    }

    let all = || [(&new.config, &config)].into_iter().chain(shard_targets(new, &shards));
    let fcv = release(needed);
    for (target, member) in all() {
        let reason = fcv.and_then(|fcv| too_old(&member.version, fcv).or_else(|| freshness::too_new(member, fcv)));
        fail_if_unfit(target, reason)?;
    }
    for (target, member) in all() {
        freshness::set_compatibility(target, member, fcv).await?;
    }

    let version = new
        .config
        .run("config", &doc! { "find": "version", "limit": 1 })
        .await?;
    let cluster_id = first_batch(&version)
        .next()
        .and_then(|version| version.get("clusterId").cloned());
    let cluster_id = cluster_id.ok_or_else(|| {
        new.config
            .unfit("it has no cluster id yet: wait a moment after the election of its primary")
    })?;
    Ok(Members {
        cluster_id,
        fcv,
        config,
        shards,
    })
}

fn shard_targets<'a>(
    new: &'a NewCluster,
    shards: &'a BTreeMap<String, Member>,
) -> impl Iterator<Item = (&'a Target, &'a Member)> {
    new.shards
        .iter()
        .filter_map(|(name, target)| Some((target, shards.get(name)?)))
}

fn fail_if_unfit(target: &Target, reason: Option<String>) -> Result<(), LoadError> {
    reason.map_or(Ok(()), |reason| Err(target.unfit(reason)))
}

/// Writes the identity of each shard, which makes it join the cluster.
async fn join_shards(new: &NewCluster, members: &Members) -> Result<(), LoadError> {
    for (name, target) in &new.shards {
        let identity = identity(name, &members.cluster_id, &members.config.connection_string());
        // The role `restore` may insert here, but not update. An identity that exists is that of an earlier attempt.
        let command = doc! { "insert": "system.version", "documents": [identity], "writeConcern": majority() };
        let reply = target.run("admin", &command).await?;
        if let Err(detail) = crate::load::documents::duplicates(&reply, true) {
            let what = format!("the identity of shard {name}");
            return Err(LoadError::of_content(what, detail));
        }
    }
    Ok(())
}

/// The document of `admin.system.version` by which a shard finds its cluster.
pub(crate) fn identity(shard: &str, cluster_id: &bson::Bson, config: &str) -> Document {
    doc! { "_id": "shardIdentity", "shardName": shard, "clusterId": cluster_id, "configsvrConnectionString": config }
}

/// Checks that all members have one feature compatibility version, that every shard has its identity, and that the config
/// servers know all shards. The UUIDs of the rows and of the shards' collections come from one catalog.
async fn verify(new: &NewCluster, members: &Members) -> Result<(), LoadError> {
    let refused = |what: String, found: &Document| LoadError::of_content(what, format!("it says {found}"));

    for target in [&new.config].into_iter().chain(new.shards.values()) {
        let fcv = target.about().await?.fcv;
        let differs = members.fcv.is_some() && release(&fcv) != members.fcv;
        let reason = format!("its feature compatibility version is {fcv}, unlike that of the source");
        fail_if_unfit(target, differs.then_some(reason))?;
    }

    for (name, target) in &new.shards {
        let state = target.run("admin", &doc! { "shardingState": 1 }).await?;
        let joined =
            state.get_bool("enabled").unwrap_or(false) && state.get_str("shardName").is_ok_and(|actual| actual == name);
        if !joined {
            return Err(refused(format!("to be shard {name}"), &state));
        }
    }

    let shards = new
        .config
        .run("config", &doc! { "find": "shards", "batchSize": 1000 })
        .await?;
    let is_known = |(name, member): (&String, &Member)| {
        first_batch(&shards).any(|shard| {
            shard.get_str("_id").is_ok_and(|id| id == name)
                && shard
                    .get_str("host")
                    .is_ok_and(|host| host == member.connection_string())
        })
    };
    if members.shards.iter().all(is_known) {
        Ok(())
    } else {
        Err(refused("to know its shards".to_owned(), &shards))
    }
}
