//! The faults. Each stays in force until the backups have advanced in spite of it, or somebody has been told.

use std::sync::atomic::Ordering;

use anyhow::{Context, Result, ensure};
use headwater_tests::until;
use serde_json::Value;

use super::installation::Installation;
use super::progress;

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    OwnerLosesStoreAndWebhook,
    LeaderLosesCopy,
    AgentLosesSource,
    OwnerLosesStandby,
    /// The buckets reject its signatures.
    OwnerHasWrongClock,
    LeaderDies,
    AgentFreezes,
    ShardRestarts,
    Resync,
    StoreFullDuringKeyRotation,
}

pub const ALL: [Fault; 10] = [
    Fault::OwnerLosesStoreAndWebhook,
    Fault::LeaderLosesCopy,
    Fault::AgentLosesSource,
    Fault::OwnerLosesStandby,
    Fault::OwnerHasWrongClock,
    Fault::LeaderDies,
    Fault::AgentFreezes,
    Fault::ShardRestarts,
    Fault::Resync,
    Fault::StoreFullDuringKeyRotation,
];

/// Causes the fault, requires progress, ends the fault, and restores what was backed up meanwhile.
pub async fn survive(installation: &mut Installation<'_>, fault: Fault) -> Result<()> {
    let owner = installation.daemons.owner_of("default/rs0").await?;
    let leader = installation.daemons.leader().await?;
    let agent = installation.daemons.streaming_agent().await?;

    let (daemons, firewalls) = (&mut installation.daemons, &installation.firewalls);
    match fault {
        Fault::OwnerLosesStoreAndWebhook => {
            firewalls.store.block(daemons.daemon(owner)?);
            firewalls.webhook.block(daemons.daemon(owner)?);
        }
        Fault::LeaderLosesCopy => firewalls.copy.block(daemons.daemon(leader)?),
        Fault::AgentLosesSource => firewalls.source.block(daemons.agent(agent)?),
        Fault::OwnerLosesStandby => firewalls.standby.block(daemons.daemon(owner)?),
        Fault::OwnerHasWrongClock => daemons.set_clock(owner, "+20m")?,
        Fault::LeaderDies => daemons.daemon(leader)?.kill()?,
        Fault::AgentFreezes => daemons.agent(agent)?.freeze()?,
        Fault::ShardRestarts => _ = installation.sources.cluster.restart_shard(0).await?,
        Fault::Resync => _ = installation.ask("deployment resync default --yes").await?,
        Fault::StoreFullDuringKeyRotation => rotate_with_full_store(installation).await?,
    }

    let truth = progress::require_progress(installation).await?;

    installation.firewalls.open();
    match fault {
        Fault::OwnerHasWrongClock => installation.daemons.set_clock(owner, "+0")?,
        Fault::LeaderDies => installation.daemons.start_daemon(leader).await?,
        Fault::AgentFreezes => installation.daemons.agent(agent)?.resume()?,
        _ => {}
    }
    installation.daemons.until_whole().await?;
    installation.until_protected().await?;
    progress::require_bank_restored(installation, &truth).await
}

/// No backup can advance, so the webhook must hear of it. The rotation finishes once there is room again.
async fn rotate_with_full_store(installation: &Installation<'_>) -> Result<()> {
    let told_before = installation.services.taken("hook").len();
    installation.is_store_full.store(true, Ordering::SeqCst);
    let is_about_store = |alert: &Value| alert["event"] == "begin" && alert.to_string().contains("the store is full");
    until("an alert about the full store", || async {
        let alerts = installation.services.taken("hook");
        Ok(alerts[told_before..].iter().any(is_about_store).then_some(()))
    })
    .await
    .with_context(|| format!("{:?}", installation.services.taken("hook")))?;

    let commands = installation.daemons.commands();
    let old_key = std::fs::read_to_string(&installation.master_keys)?;
    let new_key = commands.run(["key", "new", "second"]).await?.stdout;
    std::fs::write(&installation.master_keys, format!("{new_key}{old_key}"))?;
    let rotated = commands.run(["key", "rotate"]).await?;
    ensure!(rotated.code != 0, "the bucket still has the old key: {rotated:?}");

    installation.is_store_full.store(false, Ordering::SeqCst);
    let old_name = old_key.split_whitespace().next().context("the key has no name")?;
    let is_rotated = |keys: &Value| (!keys.to_string().contains(old_name)).then_some(());
    installation.until("the rotation", "key list", is_rotated).await?;

    // Every later restore shows that nothing needs the old key.
    Ok(std::fs::write(&installation.master_keys, new_key)?)
}
