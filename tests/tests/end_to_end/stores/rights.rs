//! A bucket lacks a right, or conditional writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use headwater_tests::http_front::{HttpFront, Mishap, Request};
use headwater_tests::{Headwater, LogWatch, ReplicaSet, ReplicaSetSpec, S3, TestEnvironment, s3, until};
use serde_json::Value;

use crate::setup::shop::{self, change, held, is_restored, protect};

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
    let decide = move |request: &Request| {
        if right(request) == denied && is_denied.load(Ordering::SeqCst) {
            Mishap::Answered(403, "AccessDenied")
        } else {
            Mishap::None
        }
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
    env.expect_error("permission denied for the store's credentials");
    let (source, service) = (shop::source(&env).await?, S3::start().await?);
    let (front, is_denied) = denying(&service, denied).await?;
    let store = s3::uri(front.port(), "p");
    is_denied.store(true, Ordering::SeqCst);
    // A first start fails at once, or it waits if it cannot even tell whether the store is in use.
    let mut first = env.headwater()?.with_store(&store);
    let log = first.log("daemon");
    let logged = until("the cause to be logged", || async {
        let text = std::fs::read_to_string(&log).unwrap_or_default();
        Ok(text
            .contains("permission denied for the store's credentials")
            .then_some(()))
    });
    tokio::select! {
        started = first.start_daemon() => {
            let is_named = started.as_ref().is_err_and(|e| e.to_string().contains("permission denied for the store's credentials"));
            ensure!(is_named && denied != "list", "{started:?}");
        }
        logged = logged, if denied == "list" => logged?,
    }
    drop(first);
    is_denied.store(false, Ordering::SeqCst);
    let mut headwater = env.headwater()?.with_store(&store);
    protect(&mut headwater, &source, &[]).await?;

    shop::until_catalogued(&headwater, &store).await?;
    is_denied.store(true, Ordering::SeqCst);
    source.mark("denied").await?;
    headwater.json(&["snapshot", "take", "default"]).await?;
    let is_named = |status: &Value| {
        let worst = &status["deployments"][0]["troubles"][0];
        (worst["state"] == "store_unreachable"
            && worst["reason"]
                .as_str()?
                .contains("permission denied for the store's credentials"))
        .then_some(())
    };
    headwater.until("the store to be named", &["status"], is_named).await?;
    let listed = headwater.run(["snapshot", "list", "--store", &store]).await?;
    ensure!(listed.code == if denied == "put" { 0 } else { 75 }, "{listed:?}");

    headwater.daemon()?.kill()?;
    let mut log = LogWatch::from_now(&headwater.log("daemon"))?;
    let allow = async {
        let logged = log.until_logged("permission denied for the store's credentials").await;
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

/// The commands that use the store, through a daemon or by themselves.
const COMMANDS: [&str; 22] = [
    "status",
    "timeline default",
    "snapshot take default --wait",
    "snapshot list default",
    "snapshot delete default SNAPSHOT --yes",
    "hold add default --at latest --reason test",
    "groom run default",
    "verify data default --full",
    "verify source default",
    "proof run default --at latest",
    "query shop.orders --count",
    "changes default",
    "history shop.orders --id 20",
    "diff default --from BEFORE --to latest",
    "restore default --at latest --to-dir FOLDER",
    "restore default --at latest --to-uri TARGET --drop --yes",
    "rewind default --ns shop.orders --to BEFORE --to-uri SOURCE --dry-run",
    "timeline --store STORE",
    "snapshot list --store STORE",
    "query shop.orders --count --store STORE",
    "restore default --at latest --to-dir FOLDER --store STORE",
    "cluster recover --store STORE --dir FOLDER --dry-run",
];
/// A command that runs for longer may be waiting for the store, and gets the right back.
const DENIED_FOR: Duration = Duration::from_secs(8);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs every command once for each right"]
async fn without_a_right_every_command_succeeds_or_names_it() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("permission denied for the store's credentials");
    let (source, service) = (shop::source(&env).await?, S3::start().await?);
    let target = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    for denied in ["get", "list", "put", "delete"] {
        let (front, is_denied) = denying(&service, denied).await?;
        let store = s3::uri(front.port(), denied);
        let mut headwater = env.headwater()?.with_store(&store);
        protect(&mut headwater, &source, &[]).await?;
        let before = change(&headwater, &source).await?;
        let snapshot = headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
        for command in COMMANDS {
            change(&headwater, &source).await?;
            let folder = env.new_folder("output")?;
            let value = |word| match word {
                "SNAPSHOT" => snapshot["id"].as_str().unwrap_or_default().to_owned(),
                "BEFORE" => before.clone(),
                "FOLDER" => folder.display().to_string(),
                "SOURCE" => source.uri(),
                "TARGET" => target.uri(),
                "STORE" => store.clone(),
                word => str::to_owned(word),
            };
            is_denied.store(true, Ordering::SeqCst);
            let mut running = std::pin::pin!(headwater.run(command.split(' ').map(value)));
            let early = tokio::time::timeout(DENIED_FOR, &mut running).await;
            is_denied.store(false, Ordering::SeqCst);
            let ended = match early {
                Ok(ended) => ended?,
                Err(_) => running.await?,
            };
            // Only a command that tidies up needs the right to delete.
            let may_fail = denied != "delete" || command.starts_with("groom");
            let is_named = format!("{ended:?}").contains("permission denied for the store's credentials");
            ensure!(
                ended.code == 0 || may_fail && is_named,
                "{command} without {denied}: {ended:?}"
            );
        }
        backs_up(&env, &headwater, &source).await?;
        headwater.json(&["verify", "data", "default", "--full"]).await?;
    }
    Ok(())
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
