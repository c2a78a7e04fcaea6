//! What commands do differently on a terminal: they fit it, show local time, and ask before a protection ends.

use anyhow::{Result, ensure};
use headwater_tests::{Ended, Headwater};

use crate::setup::case::{Case, fill, says};

/// Runs a command on a terminal in Tokyo.
async fn on_terminal(case: &Case, arguments: &str) -> Result<Ended> {
    let mut script = case.headwater.on_terminal(arguments);
    script.env("TZ", "JST-9");
    Headwater::end(script).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_terminal_gets_narrow_tables_local_times_and_questions() -> Result<()> {
    let case = Case::new().await?;
    fill(case.source.client(), "orders", 0..10).await?;
    case.protect().await?;
    case.until_status("the first snapshot", |set| set["last_snapshot"].is_object())
        .await?;
    fill(case.source.client(), "orders", 10..20).await?;
    case.stored().await?;

    for (command, header) in [("status", "REPLICA SET"), ("timeline", "SNAPSHOT"), ("changes", "TIME")] {
        let shown = on_terminal(&case, command).await?;
        says(&shown, 0, &[header, "+09:00"])?;

        let mut table = shown
            .stdout
            .lines()
            .skip_while(|line| !line.starts_with(header))
            .take(2);
        ensure!(table.all(|line| line.chars().count() <= 80), "{shown:?}");
        ensure!(!shown.stdout.contains("Z,"), "{shown:?}");
    }
    says(&on_terminal(&case, "status | cat").await?, 0, &["LAST SNAPSHOT", "Z,"])?;

    for command in [
        "schedule set default --monthly 0",
        "hold expect default shop.logs",
        "deployment update default --ns-exclude shop.logs",
        "deployment stop default",
    ] {
        says(
            &on_terminal(&case, command).await?,
            130,
            &["Type \"default\" to continue"],
        )?;
        says(&case.headwater.run(command.split(' ')).await?, 0, &[])?;
    }
    for unasked in [
        "schedule set default --monthly 20",
        "schedule set default --monthly 19 >/dev/null",
        "schedule set default --monthly 18 2>/dev/null",
        "schedule set default --monthly 17 --output json",
        "schedule set default --monthly 1 -y",
    ] {
        says(&on_terminal(&case, unasked).await?, 0, &[])?;
    }
    Ok(())
}
