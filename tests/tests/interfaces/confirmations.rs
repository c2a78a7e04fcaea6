//! The commands that ask on a terminal before they end a protection.

use anyhow::{Context, Result, ensure};
use headwater_tests::Headwater;

use crate::live::Live;

/// Each of them asks, unless it gets `--yes`.
pub async fn skipped(live: &Live) -> Result<()> {
    let file = live.new_path("deployments.yaml")?;
    let gone = format!("mongodb://{}/?serverSelectionTimeoutMS=500", live.unused.local_addr()?);
    let keep_for = |days: u32| {
        let text = format!("deployments: {{spare: {{uri: '{gone}', retention: {{base: {days}d}}}}}}");
        std::fs::write(&file, text)
    };
    keep_for(4)?;
    live.says(0, &format!("apply --file {file}")).await?;
    keep_for(3)?;

    // The release of a kept snapshot would leave an entry in the trash.
    let snapshot = live.headwater.json(&["snapshot", "take", "shop", "--wait"]).await?;
    let snapshot = snapshot["id"].as_str().context("a snapshot has an id")?;
    live.key("spare", &["--role", "viewer"]).await?;

    for line in [
        &format!("apply --file {file}"),
        "schedule set spare --monthly 0",
        "hold expect spare a.b",
        "deployment update spare --ns-exclude a.b",
        "deployment stop spare",
        &format!("snapshot release shop {snapshot}"),
        "access revoke spare",
        "store reclaim --copy vault --force",
        "cluster accept-clock",
    ] {
        for (flag, code) in [("", 130), ("--yes", 0)] {
            let ended = Headwater::end(live.headwater.on_terminal(&format!("{line} {flag}"))).await?;
            ensure!(
                ended.code == code && ended.stdout.contains("to continue:") == flag.is_empty(),
                "{line} {flag}: {ended:?}"
            );
        }
    }
    Ok(())
}
