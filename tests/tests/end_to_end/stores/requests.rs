//! Oplog entries that wait at the agent, to save requests to the store.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_model::{Ts, limits};
use headwater_tests::verification::until_stored;
use headwater_tests::{ReplicaSet, TestEnvironment, until};
use tokio::time::timeout;

use crate::setup::shop::{self, ask, held, is_restored, protect};

/// Inserts an order, and returns a position after it.
async fn write(source: &ReplicaSet) -> Result<Ts> {
    let orders = source.client().database("shop").collection("orders");
    let id = 1000 + i32::try_from(orders.count_documents(doc! {}).await?)?;
    orders.insert_one(doc! { "_id": id }).await?;
    source.mark("written").await
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_wait_for_a_long_interval_but_no_user_does() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = shop::source(&env).await?;
    let mut headwater = env.headwater()?.with_env("HEADWATER_STORE_OPLOG_INTERVAL", "1m");
    protect(&mut headwater, &source, &[]).await?;

    let longer_than_usual = Duration::from_millis(limits::OPLOG_SLICE_MAX_AGE_CHOSEN_MS + 2000);
    let waiting = until("a write to wait at the agent", || async {
        let at = write(&source).await?;
        let stored = timeout(longer_than_usual, until_stored(&headwater, at)).await;
        Ok(stored.is_err().then_some(at))
    })
    .await?;
    is_restored(&env, &headwater, &["--at", &waiting.to_string()], &held(&source).await?).await?;

    write(&source).await?;
    is_restored(&env, &headwater, &["--at", "latest"], &held(&source).await?).await?;

    let second = write(&source).await?.seconds();
    until("that second to end", || async {
        Ok((source.mark("later").await?.seconds() > second).then_some(()))
    })
    .await?;
    let time = jiff::Timestamp::from_second(second.into())?.to_string();
    is_restored(&env, &headwater, &["--at", &time], &held(&source).await?).await?;

    let written = write(&source).await?;
    let taken = ask(&headwater, "snapshot take default --wait").await?;
    let part = |name: &str| taken["at"][name].as_u64().context("the snapshot has no position");
    ensure!(
        Ts::new(part("t")?.try_into()?, part("i")?.try_into()?) >= written,
        "{taken}"
    );
    Ok(())
}
