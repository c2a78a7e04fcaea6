//! An upgrade during which one daemon does not answer.

use anyhow::{Result, ensure};
use serde_json::Value;

use super::builds::Builds;
use super::{level, protect};
use crate::environment::TestEnvironment;
use crate::log_watch::LogWatch;
use crate::replica_set::ReplicaSetSpec;
use crate::three_daemons::ThreeDaemons;
use crate::workload::{Workload, WorkloadSpec};

/// The index of that daemon. Not the first one, whose folder has the keys that commands use.
const SILENT: usize = 2;

/// Upgrades two daemons while the third does not answer. It counts as old, so nothing is written that it could not read: it
/// returns with the old build and takes part. The cluster uses the new formats only after this daemon was removed, and then
/// accepts no daemon of the old build any more.
pub async fn run(env: &TestEnvironment, binaries: &Builds) -> Result<()> {
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(2).rate(50)).await?;
    let mut trio = ThreeDaemons::start(binaries.old_headwater(env).await?, 3).await?;
    protect(trio.commands(), &source, false).await?;
    trio.start_agent(0)?;
    trio.until_complete().await?;
    let (id, before) = (trio.node_at(SILENT).await?, level::level(&trio, binaries, 0).await?);

    trio.daemon(SILENT)?.kill()?;
    trio.upgrade_commands(&binaries.new);
    trio.upgrade_agents(&binaries.new);
    for number in (0..trio.daemons()).filter(|number| *number != SILENT) {
        trio.daemon(number)?.stop().await?;
        trio.upgrade_daemon(number, &binaries.new)?;
        trio.start_daemon(number).await?;
    }
    trio.until_applied(source.mark("two are upgraded").await?).await?;
    trio.until_snapshot_taken().await?;
    level::until_waiting_for(&trio, binaries, (0, before), &[SILENT]).await?;

    trio.start_daemon(SILENT).await?;
    trio.until_whole().await?;
    trio.until_applied(source.mark("the silent one is back").await?).await?;
    level::until_waiting_for(&trio, binaries, (0, before), &[SILENT]).await?;
    trio.daemon(SILENT)?.kill()?;
    let removed = trio.commands().run(["cluster", "remove", &id.to_string()]).await?;
    ensure!(removed.code == 0, "{}\n{}", removed.stderr, trio.logs());
    let after = level::until_complete(&trio, binaries, 0).await?;
    ensure!(after > before, "the level stayed {after}");

    let mut log = LogWatch::from_now(&trio.commands().log(&format!("daemon-{SILENT}")))?;
    trio.wipe(SILENT)?;
    trio.launch_daemon(SILENT)?;
    // The cluster tells 0.1.0 which release it needs; later releases read that from the store.
    log.until_logged("or newer").await?;
    let two = |view: &Value| (view["nodes"].as_array()?.len() == 2).then_some(());
    trio.until("two nodes", &["cluster", "status"], two).await?;
    trio.wipe(SILENT)?;
    trio.upgrade_daemon(SILENT, &binaries.new)?;
    trio.start_daemon(SILENT).await?;
    trio.until_whole().await?;
    trio.until_snapshot_taken().await?;
    workload.stop().await?;
    trio.comes_back(env, &source).await
}
