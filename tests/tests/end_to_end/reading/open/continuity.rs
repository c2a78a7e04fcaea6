//! Reads continue after a pause, a groom and the loss of their daemon, with each document once.

use std::process::Stdio;

use headwater_model::limits;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};

use super::*;

/// With 10 kB each, they exceed all buffers between daemon and reader.
const COUNT: i32 = 3000;

#[tokio::test(flavor = "multi_thread")]
async fn reads_outlast_a_pause_a_groom_and_their_daemon() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut shop = Shop::start(&env, 1).await?;
    let earlier = Opened::start(&shop.headwater, "").await?;
    let document = |id| doc! { "_id": id, "text": "x".repeat(10_000) };
    shop.db
        .run_command(doc! { "create": "capped", "capped": true, "size": 1 << 30 })
        .await?;
    for (name, count) in [("large", COUNT), ("capped", 300)] {
        shop.db
            .collection::<Document>(name)
            .insert_many((0..count).rev().map(document))
            .await?;
    }
    shop.mark().await?;
    let snapshot = ask(&shop.headwater, "snapshot take default --wait").await?;
    let at = shop.mark().await?;

    // The command stalls, because its output is not read.
    let query = shop
        .headwater
        .command(format!("query shop.large --at {at} --output json").split(' '));
    let mut query = tokio::process::Command::from(query)
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut output = BufReader::new(query.stdout.take().context("no output")?);
    output.fill_buf().await?;
    let opened = Opened::start(&shop.headwater, &format!("--at {at}")).await?;
    let (mut wire, mut cursors) = (opened.wire().await?, Vec::new());
    for limit in (COUNT - limits::PAST_READS_MAX as i32)..COUNT {
        let first = wire
            .command("shop", &doc! { "find": "large", "limit": limit, "batchSize": 1 })
            .await?;
        cursors.push((first, Vec::from_iter(0..limit)));
    }
    cursors.push((
        wire.command("shop", &doc! { "find": "capped", "batchSize": 1 }).await?,
        (0..300).rev().collect(),
    ));
    assert_eq!(earlier.wire().await?.find("shop", "large", doc! {}).await?, []);

    // Otherwise the drop would count as a loss, and its hold would keep the snapshot.
    ask(&shop.headwater, "hold expect default shop.large").await?;
    shop.db.run_command(doc! { "drop": "large" }).await?;
    shop.mark().await?;
    let delete = format!(
        "snapshot delete default {} --yes",
        snapshot["id"].as_str().context("no id")?
    );
    for line in ["snapshot take default --wait", &delete, "groom run default"] {
        ask(&shop.headwater, line).await?;
    }
    let mut printed = String::new();
    output.read_to_string(&mut printed).await?;
    assert!(query.wait().await?.success());
    ensure!(
        serde_json::from_str::<Value>(&printed)?["documents"] == relaxed(&Vec::from_iter((0..COUNT).map(document)))
    );
    assert!(std::fs::read_to_string(shop.headwater.log("daemon"))?.contains("continues with another image"));

    shop.headwater.daemon()?.kill()?;
    let reading = async {
        for (first, ids) in cursors {
            ensure!(
                drained(&mut wire, first)
                    .await?
                    .into_iter()
                    .eq(ids.into_iter().map(document).map(Bson::from))
            );
        }
        Ok(())
    };
    tokio::try_join!(reading, shop.headwater.start_daemon()).map(drop)
}
