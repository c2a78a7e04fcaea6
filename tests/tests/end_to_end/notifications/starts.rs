//! A process that cannot begin its work notifies people from its settings.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use anyhow::{Result, ensure};
use headwater_tests::http_front::{HttpFront, Mishap};
use headwater_tests::notified::Services;
use headwater_tests::{Headwater, LogWatch, Process, S3, TestEnvironment, s3, until};
use serde_json::Value;

use crate::setup::held_fsync::HeldFsync;

fn notifying(env: &TestEnvironment, services: &Services) -> Result<Headwater> {
    Ok(env
        .headwater()?
        .with_env("HEADWATER_ALERTS_WEBHOOK", &services.url("hook"))
        .with_env("HEADWATER_ALERTS_HEARTBEAT", &services.url("heartbeat")))
}

fn daemon(headwater: &Headwater) -> Command {
    let port = headwater.port();
    let store = headwater.shared_store();
    headwater.shell(&format!(
        "daemon --dir node --listen 127.0.0.1:{port} --store '{store}'"
    ))
}

fn notices(services: &Services) -> Vec<Value> {
    let mut taken = services.taken("hook");
    taken.retain(|notice| notice["kind"] == "cannot_start");
    taken
}

/// Requires that the start of one incident, with this reason, is all that was sent.
fn require_one_incident(services: &Services, reason: &str) -> Result<()> {
    let notices = notices(services);
    let is_wanted = |notice: &Value| notice["event"] == "begin" && notice["text"].to_string().contains(reason);
    ensure!(matches!(&notices[..], [only] if is_wanted(only)), "{notices:#?}");
    Ok(())
}

async fn until_notified(services: &Services, count: usize) -> Result<Vec<Value>> {
    let enough = || async { Ok(Some(notices(services)).filter(|notices| notices.len() >= count)) };
    until("a notification about the start", enough).await
}

async fn until_resolved(services: &Services) -> Result<()> {
    let notices = until_notified(services, 2).await?;
    ensure!(
        matches!(&notices[..], [begin, end] if end["event"] == "end" && end["id"] == begin["id"]),
        "{notices:#?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_that_exits_again_and_again_notifies_once_and_again_when_it_works() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let services = Services::start().await?;
    let (mounted, unmounted) = (env.path().join("store"), env.path().join("unmounted"));
    let mut headwater = notifying(&env, &services)?.with_store(&format!("file:{}", mounted.display()));
    headwater.start_daemon().await?;

    let second = Headwater::end(daemon(&headwater)).await?;
    ensure!(
        second.code == 1 && notices(&services).is_empty(),
        "the first one works: {second:?}"
    );
    headwater.daemon()?.stop().await?;

    std::fs::rename(&mounted, &unmounted)?;
    for _ in 0..3 {
        let ended = Headwater::end(daemon(&headwater)).await?;
        ensure!(ended.code == 1, "{ended:?}");
        require_one_incident(&services, "the store is empty")?;
    }

    std::fs::remove_dir_all(&mounted)?;
    std::fs::rename(&unmounted, &mounted)?;
    headwater.start_daemon().await?;
    until_resolved(&services).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_that_waits_for_its_bucket_notifies_and_posts_no_heartbeat() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (services, bucket) = (Services::start().await?, S3::start().await?);
    let is_revoked = Arc::new(AtomicBool::new(false));
    let switch = is_revoked.clone();
    let front = HttpFront::before(bucket.port(), move |_| {
        if switch.load(SeqCst) {
            Mishap::Answered(403, "InvalidAccessKeyId")
        } else {
            Mishap::None
        }
    })
    .await?;

    let mut headwater = notifying(&env, &services)?
        .with_env("HEADWATER_ALERTS_NODE_DOWN", "10s")
        .with_store(&s3::uri(front.port(), "backups"));
    headwater.start_daemon().await?;
    headwater.daemon()?.stop().await?;
    let beats = services.taken("heartbeat").len();

    is_revoked.store(true, SeqCst);
    let _waiting = Process::start("headwater daemon", &mut daemon(&headwater))?;
    until_notified(&services, 1).await?;
    require_one_incident(&services, "waits for its store")?;
    ensure!(services.taken("heartbeat").len() == beats);

    is_revoked.store(false, SeqCst);
    until_resolved(&services).await?;
    let has_beaten = || async { Ok((services.taken("heartbeat").len() > beats).then_some(())) };
    until("a heartbeat", has_beaten).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_that_dies_in_every_start_notifies_before_the_next() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let services = Services::start().await?;
    let disk = HeldFsync::new(&env)?;
    let headwater = disk.apply_to(notifying(&env, &services)?, "/control")?;
    disk.hold()?;

    let log = headwater.log("daemon");
    let launch = async || {
        let mut command = daemon(&headwater);
        command.stderr(std::fs::File::options().create(true).append(true).open(&log)?);
        let mut watch = LogWatch::from_now(&log)?;
        let process = Process::start("headwater daemon", &mut command)?;
        watch.until_logged("Headwater starts").await?;
        anyhow::Ok(process)
    };
    for _ in 0..3 {
        launch().await?.kill()?;
    }
    ensure!(notices(&services).is_empty());

    let _fourth = launch().await?;
    require_one_incident(&services, "ended abruptly")?;
    disk.release()?;
    until_resolved(&services).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quickstart_that_ends_over_its_source_notifies_and_posts_no_heartbeat() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let services = Services::start().await?;
    let mut headwater = notifying(&env, &services)?;
    // No server listens at either address, so there is no backup to continue.
    headwater.start_quickstart("mongodb://127.0.0.1:1", "default").await?;
    let is_added = |deployments: &Value| deployments.get(0).map(drop);
    headwater
        .until("the deployment", &["deployment", "list"], is_added)
        .await?;
    headwater.daemon()?.stop().await?;
    let beats = services.taken("heartbeat").len();

    let line = format!(
        "quickstart --uri mongodb://127.0.0.1:2 --dir node --listen 127.0.0.1:{}",
        headwater.port()
    );
    headwater.printed(&line, 5).await?;
    ensure!(services.taken("heartbeat").len() == beats, "it has posted a heartbeat");
    require_one_incident(&services, "not reachable")
}
