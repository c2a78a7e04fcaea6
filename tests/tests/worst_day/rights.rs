//! A bucket lacks a right, or conditional writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use headwater_tests::http_front::{HttpFront, Mishap, Request};
use headwater_tests::{Headwater, LogWatch, ReplicaSet, S3, TestEnvironment, s3, until};
use serde_json::Value;

use crate::shop::{self, change, held, is_restored, protect};

/// The right that a request needs.
fn right(request: &Request) -> &'static str {
    match request.method.as_str() {
        "DELETE" => "delete",
        "GET" if request.target.contains("list-type") => "list",
        "GET" | "HEAD" => "get",
        _ => "put",
    }
}

/// A way to the bucket that denies one right while the flag is set.
async fn denying(service: &S3, denied: &'static str) -> Result<(HttpFront, Arc<AtomicBool>)> {
    let flag = Arc::new(AtomicBool::new(false));
    let is_denied = flag.clone();
    let decide = move |request: &Request| match right(request) == denied && is_denied.load(Ordering::SeqCst) {
        true => Mishap::Answered(403, "AccessDenied"),
        false => Mishap::None,
    };
    Ok((HttpFront::before(service.port(), decide).await?, flag))
}

async fn backs_up(env: &TestEnvironment, headwater: &Headwater, source: &ReplicaSet) -> Result<()> {
    let at = change(headwater, source).await?;
    headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
    is_restored(env, headwater, &["--at", &at], &held(source).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_right_to_delete_a_backup_begins_and_goes_on_after_restarts() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, service) = (shop::source(&env).await?, S3::start().await?);
    let (front, is_denied) = denying(&service, "delete").await?;
    is_denied.store(true, Ordering::SeqCst);
    let mut headwater = env.headwater()?.with_store(&s3::uri(front.port(), "p"));
    protect(&mut headwater, &source, &[]).await?;
    for _ in 0..2 {
        backs_up(&env, &headwater, &source).await?;
        headwater.daemon()?.kill()?;
        headwater.start_daemon().await?;
    }
    backs_up(&env, &headwater, &source).await?;
    for command in [
        &["verify", "data", "default", "--full"][..],
        &["query", "shop.orders", "--count"],
    ] {
        headwater.json(command).await?;
    }
    Ok(())
}

/// Takes a right away from a first start, from a daemon at work, and from its restart.
async fn is_named_and_passes(denied: &'static str) -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("do not allow this");
    let (source, service) = (shop::source(&env).await?, S3::start().await?);
    let (front, is_denied) = denying(&service, denied).await?;
    let store = s3::uri(front.port(), "p");
    is_denied.store(true, Ordering::SeqCst);
    // A first start fails at once, or it waits if it cannot even tell whether the store is in use.
    let mut first = env.headwater()?.with_store(&store);
    let log = first.log("daemon");
    let logged = until("the cause to be logged", || async {
        let text = std::fs::read_to_string(&log).unwrap_or_default();
        Ok(text.contains("do not allow this").then_some(()))
    });
    tokio::select! {
        started = first.start_daemon() => {
            let is_named = started.as_ref().is_err_and(|e| e.to_string().contains("do not allow this"));
            ensure!(is_named && denied != "list", "{started:?}");
        }
        logged = logged, if denied == "list" => logged?,
    }
    drop(first);
    is_denied.store(false, Ordering::SeqCst);
    let mut headwater = env.headwater()?.with_store(&store);
    protect(&mut headwater, &source, &[]).await?;

    is_denied.store(true, Ordering::SeqCst);
    source.mark("denied").await?;
    headwater.json(&["snapshot", "take", "default"]).await?;
    let is_named = |status: &Value| {
        let worst = &status["deployments"][0]["troubles"][0];
        (worst["state"] == "store_unreachable" && worst["reason"].as_str()?.contains("do not allow this")).then_some(())
    };
    headwater.until("the store to be named", &["status"], is_named).await?;
    let listed = headwater.run(["snapshot", "list", "--store", &store]).await?;
    ensure!(listed.code == if denied == "put" { 0 } else { 75 }, "{listed:?}");

    headwater.daemon()?.kill()?;
    let mut log = LogWatch::from_now(&headwater.log("daemon"))?;
    let allow = async {
        let logged = log.until_logged("do not allow this").await;
        is_denied.store(false, Ordering::SeqCst);
        logged
    };
    tokio::try_join!(headwater.start_daemon(), allow)?;
    backs_up(&env, &headwater, &source).await
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_right_to_write_the_state_says_so() -> Result<()> {
    is_named_and_passes("put").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test for another right"]
async fn without_the_right_to_read_the_state_says_so() -> Result<()> {
    is_named_and_passes("get").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test for another right"]
async fn without_the_right_to_list_the_state_says_so() -> Result<()> {
    is_named_and_passes("list").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_without_conditional_writes_admits_no_second_daemon() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let service = S3::start().await?;
    let careless = HttpFront::before(service.port(), |_| Mishap::Unconditional).await?;
    let store = format!("{}&conditions=warn", s3::uri(careless.port(), "p"));
    let mut first = env.headwater()?.with_store(&store);
    first.start_daemon().await?;
    let found = first.run(["doctor"]).await?;
    ensure!(found.stdout.contains("does not honour conditional writes"), "{found:?}");
    let key = first.node_folder().join("cluster.key");
    let joining = |store: &str| -> Result<Headwater> {
        let daemon = env.headwater()?.with_store(store);
        Ok(daemon
            .with_env("HEADWATER_CLUSTER_JOIN", &format!("127.0.0.1:{}", first.port()))
            .with_env("HEADWATER_CLUSTER_KEY_FILE", shop::text(&key)?))
    };
    let started = joining(&store)?.start_daemon().await;
    ensure!(
        started
            .as_ref()
            .is_err_and(|e| e.to_string().contains("run a single daemon")),
        "{started:?}"
    );

    // This daemon finds nothing wrong with the store, like one of an older release. The cluster rejects it.
    let mut unaware = joining(&service.uri("p"))?;
    let log = unaware.log("daemon");
    let is_rejected = || async {
        let log = std::fs::read_to_string(&log).unwrap_or_default();
        Ok(log.contains("run a single daemon").then_some(()))
    };
    tokio::select! {
        started = unaware.start_daemon() => anyhow::bail!("the daemon did not wait for its admission: {started:?}"),
        rejected = until("the cluster to reject the daemon", is_rejected) => rejected,
    }
}
