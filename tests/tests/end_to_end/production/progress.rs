//! What must advance, and what must equal the sources.

use anyhow::{Context, Result};
use bson::Timestamp;
use headwater_model::Ts;
use headwater_tests::Contents;
use headwater_tests::ReplicaSetSpec;
use headwater_tests::bank::Truth;
use headwater_tests::bank::observe::{level, position};
use headwater_tests::bank::restored::{Restored, instant};
use mongodb::Client;
use serde_json::Value;

use super::installation::{BANK, DEPLOYMENTS, EXCLUDED, Installation, PREFIX, SETS};
use crate::follow::setup::{contents_of, until_reached};

/// Requires that oplog, snapshots, copy and follower get past the present. Returns what the cluster had at that point in time.
pub async fn require_progress(installation: &Installation<'_>) -> Result<Truth> {
    let sources = installation.sources;
    let of_cluster = level(&sources.cluster).await?;
    level(&sources.cluster).await?;
    let truth = Truth::of(&mut sources.cluster.router().await?, of_cluster).await?;
    let of_set = sources.set.mark("progress").await?;
    let present = of_cluster.max(of_set.into());

    let is_stored = |status: &Value| all_past(&status["replica_sets"], "/restorable/to", present);
    installation.until("the oplog to advance", "status", is_stored).await?;
    for name in DEPLOYMENTS {
        let take = format!("snapshot take {name} --wait --expires 1m");
        installation.until("a snapshot", &take, |_| Some(())).await?;
    }
    until_copied(installation, present).await?;
    until_reached(installation.daemons.commands(), installation.follower, of_set).await?;
    Ok(truth)
}

async fn until_copied(installation: &Installation<'_>, at: Timestamp) -> Result<()> {
    let is_copied = |status: &Value| all_past(&status["copies"][0]["replica_sets"], "/restorable_to", at);
    installation.until("the copy to advance", "status", is_copied).await
}

/// Whether every replica set has a position at `pointer` that is not before `at`.
fn all_past(sets: &Value, pointer: &str, at: Timestamp) -> Option<()> {
    let positions = sets
        .as_array()?
        .iter()
        .filter_map(|set| position(set.pointer(pointer)?));
    (positions.filter(|reached| *reached >= at).count() == SETS).then_some(())
}

/// Restores the shards, and compares them with what the servers have reported.
pub async fn require_bank_restored(installation: &Installation<'_>, truth: &Truth) -> Result<()> {
    let shards = Vec::from_iter((0..BANK.shards).map(|shard| format!("sh{shard}")));
    let directory = installation.env.new_folder("restored")?;
    let restored = Restored::of(installation.daemons.commands(), &shards, &instant(truth.at), &directory).await?;
    truth.is(BANK, &restored.accounts(&shards)?)?;
    Ok(std::fs::remove_dir_all(directory)?)
}

/// The load must have ended. The promoted standby and a restore from the copy alone must then have all that the filter keeps.
pub async fn require_standby_and_copy_equal(installation: &Installation<'_>) -> Result<()> {
    let sources = installation.sources;
    let end: Ts = sources.set.mark("end").await?;
    let wanted = filtered(sources.set.client()).await?;

    let standby = installation.firewalls.standby.uri();
    until_reached(installation.daemons.commands(), installation.follower, end).await?;
    installation
        .ask(&format!("promote default --at {end} --to-uri {standby} --verify --yes"))
        .await?;
    let promoted = contents_of(sources.standby.client()).await?;
    wanted.require_equal(&promoted).context("the standby")?;

    until_copied(installation, end.into()).await?;
    let spec = ReplicaSetSpec::single().not_replayable();
    let target = installation.env.replica_set(spec).await?;
    let (copy, uri) = (installation.copy.uri(PREFIX), target.uri());
    installation
        .ask(&format!(
            "restore default --store {copy} --at {end} --to-uri {uri} --verify --yes"
        ))
        .await?;
    let restored = contents_of(target.client()).await?;
    wanted.require_equal(&restored).context("the copy")
}

async fn filtered(source: &Client) -> Result<Contents> {
    let mut contents = contents_of(source).await?;
    let excluded = format!("{EXCLUDED}.");
    contents.collections.retain(|name, _| !name.starts_with(&excluded));
    Ok(contents)
}
