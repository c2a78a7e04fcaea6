//! A bucket stops keeping its promises under a running daemon.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;
use headwater_testkit::until_with_backoff;
use headwater_tests::http_front::{HttpFront, Mishap, Request};
use headwater_tests::{Headwater, S3, TestEnvironment, s3};
use serde_json::Value;

use crate::copies::copying;
use crate::setup::shop::ends;

async fn until_unsafe(headwater: &Headwater, stores: usize) -> Result<()> {
    let are_open = |alerts: &Value| {
        let is_open =
            |alert: &&Value| alert["kind"] == "store_unsafe" && alert["pending"] != true && alert["ended"].is_null();
        (alerts.as_array()?.iter().filter(is_open).count() == stores).then_some(())
    };
    headwater
        .until("the alerts of the stores", &["alerts", "list"], are_open)
        .await
}

/// The proxy behaves like Ceph 16, which ignores `If-None-Match` while a bucket has versioning.
#[tokio::test(flavor = "multi_thread")]
async fn a_store_and_a_copy_that_begin_to_ignore_conditions_are_found_out() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let service = S3::start().await?;
    let has_versioning = Arc::new(AtomicBool::new(false));
    let ignores = has_versioning.clone();
    let ceph = move |request: &Request| {
        if request.method == "PUT" && ignores.load(Ordering::SeqCst) {
            Mishap::Unconditional
        } else {
            Mishap::None
        }
    };
    let front = HttpFront::before(service.port(), ceph).await?;
    let mut headwater = copying(env.headwater()?, &s3::uri(front.port(), "copy"), "")
        .with_store(&s3::uri(front.port(), "first"))
        .with_env("HEADWATER_CHECKS_STORE_INTERVAL", "1s");
    headwater.start_daemon().await?;
    until_with_backoff("the claim of the copy", || async {
        Ok(ends(&headwater, "doctor", 0, "copy vault in").await.ok())
    })
    .await?;

    has_versioning.store(true, Ordering::SeqCst);
    ends(
        &headwater,
        "doctor",
        11,
        "first: the service ignores conditional writes",
    )
    .await?;
    until_unsafe(&headwater, 2).await?;

    has_versioning.store(false, Ordering::SeqCst);
    ends(&headwater, "doctor", 0, "first: write, read, list and delete").await?;
    until_unsafe(&headwater, 0).await?;

    // This time only the regular probe can notice.
    has_versioning.store(true, Ordering::SeqCst);
    until_unsafe(&headwater, 2).await?;
    ends(&headwater, "status", 0, "suspend the bucket's versioning").await?;

    headwater.daemon()?.kill()?;
    has_versioning.store(false, Ordering::SeqCst);
    headwater.start_daemon().await?;
    until_unsafe(&headwater, 0).await
}
