//! What nearly every end-to-end test checks: the initial sync completes, and a restore equals the source.

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_model::Ts;
use mongodb::Client;
use rand::RngExt;
use rand::rngs::SmallRng;
use serde_json::Value;

use crate::contents::{self, Contents, Scope};
use crate::environment::TestEnvironment;
use crate::headwater::Headwater;
use crate::replay;
use crate::replica_set::{ReplicaSet, ReplicaSetSpec};

/// The only replica set in `headwater status --output json`.
pub fn set_of(status: &Value) -> Option<&Value> {
    status.pointer("/replica_sets/0")
}

/// Parses a position in JSON as `(t, i)`.
pub fn position(value: &Value) -> Option<(u64, u64)> {
    Some((value.pointer("/t")?.as_u64()?, value.pointer("/i")?.as_u64()?))
}

/// The instant of a snapshot in JSON; `None` until the snapshot is complete.
pub fn instant_of(snapshot: &Value) -> Option<Ts> {
    let (t, i) = position(&snapshot["at"])?;
    Some(Ts::new(u32::try_from(t).ok()?, u32::try_from(i).ok()?))
}

/// Waits until the initial sync is complete and something can be restored.
pub async fn until_complete(headwater: &Headwater) -> Result<()> {
    let complete = |status: &Value| {
        let set = set_of(status)?;
        (set.get("phase")?.as_str()? == "complete" && !set.get("restorable")?.is_null()).then_some(())
    };
    headwater.until("a first restorable point", &["status"], complete).await
}

/// Waits until everything up to `ts` can be restored.
pub async fn until_stored(headwater: &Headwater, ts: Ts) -> Result<()> {
    let wanted = (u64::from(ts.seconds()), u64::from(ts.ordinal()));
    let stored = |status: &Value| {
        let reached = position(set_of(status)?.pointer("/restorable/to")?)? >= wanted;
        reached.then_some(())
    };
    headwater
        .until("the source's last entry in the oplog store", &["status"], stored)
        .await
}

/// Restores everything, users included, as of `instant` into a new replica set of one member.
pub async fn restored(env: &TestEnvironment, headwater: &Headwater, instant: &str) -> Result<ReplicaSet> {
    restored_on(env, headwater, &xtask::mongod::default_release(), instant).await
}

/// Like [`restored`], on this release of MongoDB.
pub async fn restored_on(
    env: &TestEnvironment,
    headwater: &Headwater,
    release: &str,
    instant: &str,
) -> Result<ReplicaSet> {
    let target = env
        .replica_set(ReplicaSetSpec::single().release(release).not_replayable())
        .await?;
    let uri = target.uri();
    restore_into(headwater, &uri, instant).await?;
    Ok(target)
}

/// Restores everything, users included, into a running server.
pub async fn restore_into(headwater: &Headwater, uri: &str, instant: &str) -> Result<()> {
    let arguments = [
        "restore",
        "default",
        "--at",
        instant,
        "--to-uri",
        uri,
        "--with-users",
        "--yes",
    ];
    let ended = headwater.run(arguments).await?;
    ensure!(
        ended.code == 0,
        "restore to {instant} ended with {}:\n{}\n{}",
        ended.code,
        ended.stdout,
        ended.stderr
    );
    Ok(())
}

/// Checks that two servers have the same data in all user databases, byte for byte.
pub async fn compare(wanted: &Client, found: &Client, what: &str) -> Result<()> {
    let wanted = contents::read(wanted, Scope::Users).await?;
    let found = contents::read(found, Scope::Users).await?;
    require_equal(&wanted, &found, what)
}

fn require_equal(wanted: &Contents, found: &Contents, what: &str) -> Result<()> {
    wanted.require_equal(found).with_context(|| format!("at {what}"))?;
    eprintln!(
        "{what}: {} collections, {} documents, equal",
        wanted.collections.len(),
        wanted.documents()
    );
    Ok(())
}

/// Checks that everything in the source can be restored into a new server, and is equal there.
pub async fn comes_back(env: &TestEnvironment, headwater: &Headwater, source: &ReplicaSet) -> Result<Ts> {
    let end = source.mark("end").await?;
    until_stored(headwater, end).await?;
    let target = restored_on(env, headwater, source.release(), &end.to_string()).await?;
    compare(source.client(), target.client(), &format!("the end, {end}")).await?;
    Ok(end)
}

/// Restores so many random instants, each into a new server, and compares each with a model that a real mongod replayed from
/// the same oplog. The source must be replayable, and must still have its oplog since the first restorable instant.
pub async fn instants_come_back(
    env: &TestEnvironment,
    headwater: &Headwater,
    source: &ReplicaSet,
    random: &mut SmallRng,
    count: usize,
) -> Result<()> {
    let points_in_time = points_in_time(headwater, source, random, count, 200).await?;
    all_come_back(env, headwater, source, &points_in_time).await
}

/// Restores these instants, each into a new server, and compares each with a model that a real mongod replayed from the same
/// oplog.
pub async fn all_come_back(
    env: &TestEnvironment,
    headwater: &Headwater,
    source: &ReplicaSet,
    points_in_time: &[Ts],
) -> Result<()> {
    for instant in points_in_time {
        let target = restored_on(env, headwater, source.release(), &instant.to_string()).await?;
        equals_past(env, source, *instant, target.client()).await?;
    }
    Ok(())
}

/// Compares the restore of an instant with a model that a real mongod replayed from the source's oplog.
pub async fn equals_past(env: &TestEnvironment, source: &ReplicaSet, instant: Ts, found: &Client) -> Result<()> {
    let model = replay::to(env, source, instant).await?;
    let wanted = contents::read(model.client(), Scope::Users).await?;
    let mut found = contents::read(found, Scope::Users).await?;
    found.forget_series_without_a_view_in(&wanted);
    found.forget_indexes_of_series_being_created_in(&wanted);
    require_equal(&wanted, &found, &instant.to_string())
}

/// Random entries of the source's oplog that can be restored. Fails if there are not more than so many to choose from.
pub async fn points_in_time(
    headwater: &Headwater,
    source: &ReplicaSet,
    random: &mut SmallRng,
    count: usize,
    more_than: usize,
) -> Result<Vec<Ts>> {
    let status = headwater.json(&["status"]).await?;
    let set = set_of(&status).context("no replica set in status")?;
    let edge = |name: &str| -> Result<Ts> {
        let (t, i) = set
            .pointer(&format!("/restorable/{name}"))
            .and_then(position)
            .context("no restorable range")?;
        Ok(Ts::new(u32::try_from(t)?, u32::try_from(i)?))
    };
    let oplog = source
        .client()
        .database("local")
        .collection::<bson::Document>("oplog.rs");
    let within =
        doc! { "ts": { "$gte": bson::Timestamp::from(edge("from")?), "$lte": bson::Timestamp::from(edge("to")?) } };
    let mut entries = oplog.find(within).projection(doc! { "ts": 1 }).await?;
    let mut all = Vec::new();
    while entries.advance().await? {
        all.push(Ts::from(entries.deserialize_current()?.get_timestamp("ts")?));
    }
    ensure!(all.len() > more_than, "only {} entries to choose from", all.len());
    let mut chosen: Vec<_> = (0..count).map(|_| all[random.random_range(0..all.len())]).collect();
    chosen.sort();
    Ok(chosen)
}
