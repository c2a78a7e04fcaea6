//! Upgrades a single daemon.

use anyhow::{Context, Result};
use serde_json::Value;

use super::builds::Builds;
use super::protect;
use super::refusal::Untouched;
use crate::environment::TestEnvironment;
use crate::replica_set::ReplicaSetSpec;
use crate::verification;
use crate::workload::{Workload, WorkloadSpec};

/// Restarts the daemon and then the agent with the new build. Checks that everything from before can be restored, that the
/// backup continues, and that the old build refuses the folder from then on.
pub async fn run(env: &TestEnvironment, binaries: &Builds) -> Result<()> {
    let source = env.replica_set(ReplicaSetSpec::single()).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(1).rate(100)).await?;
    let mut headwater = binaries.old_headwater(env).await?;
    headwater.start_daemon().await?;
    protect(&headwater, &source, true).await?;
    headwater.start_agent().await?;
    verification::until_complete(&headwater).await?;
    let taken = headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
    let snapshot = format!("snapshot:{}", taken["id"].as_str().context("a snapshot without an id")?);
    let before = source.mark("before the upgrade").await?;
    verification::until_stored(&headwater, before).await?;

    headwater.daemon()?.stop().await?;
    headwater.run_binary(&binaries.new);
    headwater.start_daemon().await?;
    verification::until_stored(&headwater, source.mark("old agent, new daemon").await?).await?;
    headwater.agent()?.stop().await?;
    headwater.start_agent().await?;
    verification::until_stored(&headwater, source.mark("all new").await?).await?;
    workload.stop().await?;
    verification::all_come_back(env, &headwater, &source, &[before]).await?;
    let at = verification::instant_of(&taken).context("a snapshot without an instant")?;
    let target = verification::restored(env, &headwater, &snapshot).await?;
    verification::equals_past(env, &source, at, target.client()).await?;
    verification::comes_back(env, &headwater, &source).await?;

    let complete = |view: &Value| view["upgrade"].is_null().then_some(());
    headwater
        .until("the new level", &["cluster", "status"], complete)
        .await?;
    headwater.agent()?.stop().await?;
    headwater.daemon()?.stop().await?;
    let untouched = Untouched::of(headwater.folder())?;
    headwater.run_binary(&binaries.old);
    untouched.after(headwater.start_daemon().await)?;
    headwater.run_binary(&binaries.new);
    headwater.start_daemon().await
}
