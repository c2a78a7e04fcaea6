//! Reads continue after a pause, a groom and the loss of their daemon, with each document once.

use headwater_model::limits;

use super::*;
use crate::reading::stalled::{Stalled, bytes_in_transit, remove_large, snapshot_of_present};

#[tokio::test(flavor = "multi_thread")]
async fn reads_outlast_a_pause_a_groom_and_their_daemon() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut shop = Shop::start(&env, 1).await?;
    let earlier = Opened::start(&shop.headwater, "").await?;
    let before = shop.mark().await?;

    // A query never reads more ahead than it has consumed, so the stalled one cannot hold all of these.
    let count = i32::try_from((2 * bytes_in_transit() + 4 * limits::MIB) / 10_000)?;
    let document = |id| doc! { "_id": id, "text": "x".repeat(10_000) };
    shop.db
        .run_command(doc! { "create": "capped", "capped": true, "size": 1 << 30 })
        .await?;
    for (name, count) in [("large", count), ("capped", 300)] {
        shop.db
            .collection::<Document>(name)
            .insert_many((0..count).rev().map(document))
            .await?;
    }
    let snapshot = snapshot_of_present(&shop).await?;
    let at = shop.mark().await?;

    let query = Stalled::start(&shop.headwater, &format!("query shop.large --at {at}")).await?;
    let opened = Opened::start(&shop.headwater, &format!("--at {at}")).await?;
    let (mut wire, mut cursors) = (opened.wire().await?, Vec::new());
    for limit in (count - limits::PAST_READS_MAX as i32)..count {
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

    remove_large(&shop, &before, &snapshot).await?;
    let found = query.finish_from_another_image().await?;
    ensure!(found["documents"] == relaxed(&Vec::from_iter((0..count).map(document))));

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
