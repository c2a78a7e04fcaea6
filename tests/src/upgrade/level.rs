//! The feature level of a cluster: which formats its daemons may use among each other.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::builds::Builds;
use crate::three_daemons::ThreeDaemons;

/// The level, as a daemon sees it. The new build of the command line reads it; a daemon that reports none has level 1.
pub async fn level(trio: &ThreeDaemons, binaries: &Builds, daemon: usize) -> Result<u64> {
    let commands = trio.commands_to(daemon, &binaries.new)?;
    let view = commands.json(&["cluster", "status"]).await?;
    view["level"].as_u64().context("a cluster without a level")
}

/// Requires that a daemon, old or new, does not plan a verified restore while the cluster has a level that lacks them.
pub async fn rejects_verified_restores(trio: &ThreeDaemons, binaries: &Builds, asked: usize) -> Result<()> {
    let commands = trio.commands_to(asked, &binaries.new)?;
    let directory = commands.folder().join("unverified");
    let restore = [
        "restore",
        "default",
        "--at=latest",
        "--verify",
        "--mongod",
        "--to-dbpath",
        &directory.to_string_lossy(),
    ];
    let ended = commands.run(restore).await?;
    ensure!(
        ended.code == 5 && ended.stderr.contains("--verify") && !directory.exists(),
        "{ended:?}"
    );
    Ok(())
}

/// Repeats the request to a daemon until `wanted` finds a value in its view of the cluster. A daemon that has just started
/// refuses at first.
async fn until_seen<T>(
    trio: &ThreeDaemons,
    binaries: &Builds,
    asked: usize,
    what: &str,
    wanted: impl Fn(&Value) -> Option<T>,
) -> Result<T> {
    let commands = trio.commands_to(asked, &binaries.new)?;
    let ask = || async {
        let view = commands.json(&["cluster", "status"]).await.ok();
        Ok(view.and_then(|view| wanted(&view)))
    };
    crate::until(what, ask).await.with_context(|| trio.logs())
}

/// Waits until a daemon of the new build reports that the upgrade waits for exactly these daemons. The level must be
/// unchanged.
pub async fn until_waiting_for(
    trio: &ThreeDaemons,
    binaries: &Builds,
    (asked, before): (usize, u64),
    old: &[usize],
) -> Result<()> {
    let mut nodes = Vec::new();
    for daemon in old {
        nodes.push(trio.node_at(*daemon).await?);
    }
    nodes.sort();
    let waits = |view: &Value| {
        let ids = view.pointer("/upgrade/waits_for")?.as_array()?;
        (ids.iter().filter_map(Value::as_u64).collect::<Vec<_>>() == nodes).then(|| view["level"].clone())
    };
    let what = format!("the upgrade to wait for {nodes:?}");
    let level = until_seen(trio, binaries, asked, &what, waits).await?;
    ensure!(level == before, "the level became {level} while {nodes:?} are old");
    Ok(())
}

/// Waits until a daemon of the new build reports that the upgrade is complete. Returns the level.
pub async fn until_complete(trio: &ThreeDaemons, binaries: &Builds, asked: usize) -> Result<u64> {
    let complete = |view: &Value| (view["upgrade"].is_null()).then(|| view["level"].as_u64())?;
    until_seen(trio, binaries, asked, "the new level", complete).await
}
