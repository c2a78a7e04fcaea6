//! Oplog entries that wait at the agent, to save requests to the store.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_model::{Ts, limits};
use headwater_tests::log_watch::LogWatch;
use headwater_tests::verification::{position, set_of, until_complete, until_stored};
use headwater_tests::{Headwater, ReplicaSet, TestEnvironment, until};
use tokio::time::timeout;

use crate::setup::held_fsync::HeldFsync;
use crate::setup::shop::{self, ask, held, is_restored, protect, text, until_catalogued};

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

/// Processes whose agent holds entries for a minute, and logs when it has read them.
fn holding(env: &TestEnvironment) -> Result<Headwater> {
    let headwater = env.headwater()?.with_env("HEADWATER_STORE_OPLOG_INTERVAL", "1m");
    Ok(headwater.with_env("HEADWATER_LOG", "warn,headwater_agent=debug"))
}

/// Inserts an order, and waits until the agent in the process of this role has read it.
async fn write_and_let_read(headwater: &Headwater, role: &str, source: &ReplicaSet) -> Result<Ts> {
    let mut log = LogWatch::from_now(&headwater.log(role))?;
    let at = write(source).await?;
    until("the agent to read the entry", || {
        let positions = log
            .seen()
            .map(|seen| Vec::from_iter(seen.lines().filter_map(position_read)));
        async { Ok(positions?.into_iter().find(|read| *read >= at)) }
    })
    .await?;
    Ok(at)
}

/// The position in a line that says how far the agent has read.
fn position_read(line: &str) -> Option<Ts> {
    let (_, last) = line.split_once("oplog entries were read")?.1.split_once("last=")?;
    let (seconds, ordinal) = last.trim().split_once(',')?;
    Some(Ts::new(seconds.parse().ok()?, ordinal.parse().ok()?))
}

/// Whether the stored oplog reaches a position. Unlike a restore, this does not make the agent send anything.
async fn is_stored(headwater: &Headwater, at: Ts) -> Result<bool> {
    let status = headwater.status_by_http().await?;
    let tip = set_of(&status).and_then(|set| position(&set["restorable"]["to"]));
    Ok(tip >= Some((at.seconds().into(), at.ordinal().into())))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_ends_in_order_first_sends_the_entries_that_it_holds() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = shop::source(&env).await?;
    // The last entries of a stream are then still being stored when its successor could open.
    let disk = HeldFsync::new(&env)?;
    let mut headwater = disk.slow_down(holding(&env)?, "/oplog/", Duration::from_secs(1))?;
    protect(&mut headwater, &source, &[]).await?;
    disk.hold()?;
    let mut lost = Vec::new();

    let at = write_and_let_read(&headwater, "agent", &source).await?;
    ensure!(headwater.agent()?.stop().await?.success());
    if !is_stored(&headwater, at).await? {
        lost.push("SIGTERM");
    }

    // The next stream would read the entry again, and send it together with a later one.
    headwater.start_agent().await?;
    let update = format!("deployment update default --uri {}&connectTimeoutMS=9000", source.uri());
    for change in [update.as_str(), "deployment update default --ns-exclude other.* --yes"] {
        let at = write_and_let_read(&headwater, "agent", &source).await?;
        let mut log = LogWatch::from_now(&headwater.log("agent"))?;
        ask(&headwater, change).await?;
        log.until_logged("stream opened").await?;
        let later = write(&source).await?;
        until_stored(&headwater, at).await?;
        if is_stored(&headwater, later).await? {
            lost.push(change);
        }
    }

    let at = write_and_let_read(&headwater, "agent", &source).await?;
    ask(&headwater, "deployment stop default").await?;
    if !is_stored(&headwater, at).await? {
        lost.push("deployment stop");
    }

    ensure!(lost.is_empty(), "entries were dropped by {lost:?}");
    is_restored(&env, &headwater, &["--at", &at.to_string()], &held(&source).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quickstart_that_is_stopped_first_stores_the_entries_that_it_holds() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = shop::source(&env).await?;
    let mut headwater = holding(&env)?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    let store = format!("file:{}/store", text(&headwater.node_folder())?);
    until_catalogued(&headwater, &store).await?;

    let at = write_and_let_read(&headwater, "daemon", &source).await?.to_string();
    ensure!(headwater.daemon()?.stop().await?.success());
    is_restored(
        &env,
        &headwater,
        &["--store", &store, "--at", &at],
        &held(&source).await?,
    )
    .await
}
