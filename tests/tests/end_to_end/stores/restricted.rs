//! Buckets that forbid replacing and deleting, are full, throttle, archive, or demand encryption. A proxy answers as the
//! documentation of each service says.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_testkit::until_with_backoff;
use headwater_tests::azure::{self, Azure};
use headwater_tests::http_front::{HttpFront, Mishap, Request};
use headwater_tests::{Headwater, ReplicaSetSpec, S3, TestEnvironment, s3, until};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::copies::{copying, until_copied};
use crate::setup::shop::{self, ask, change, ends, held, is_restored, protect, recovered, text};
use headwater_tests::filler_data::noise;

fn google_uri(env: &TestEnvironment, front: &HttpFront, prefix: &str) -> Result<String> {
    let key = env.path().join("key.json");
    let account = r#"{"private_key":"", "private_key_id":"", "client_email":"", "disable_oauth":true}"#;
    std::fs::write(&key, account)?;
    let (bucket, key, port) = (s3::BUCKET, text(&key)?, front.port());
    Ok(format!(
        "gs://{bucket}/{prefix}?credentialsFile={key}&endpoint=http://127.0.0.1:{port}"
    ))
}

async fn until_shown(headwater: &Headwater, text: &str) -> Result<()> {
    until_with_backoff(text, || async { Ok(ends(headwater, "status", 0, text).await.ok()) }).await
}

/// A backup with a copy, a restart, and a recovery from that copy.
async fn works_without_replacing(env: &TestEnvironment, store: &str, copy: &str) -> Result<()> {
    let source = shop::source(env).await?;
    let mut first = copying(env.headwater()?, copy, "").with_store(store);
    first.start_daemon().await?;
    first.daemon()?.kill()?;
    protect(&mut first, &source, &[]).await?;
    // A copy begins with the newest snapshot, so it would skip the first if the second existed by then.
    until_copied(&first, "0,0", 1).await?;

    let (at, wanted) = (change(&first, &source).await?, held(&source).await?);
    ask(&first, "snapshot take default --wait").await?;
    until_copied(&first, &at, 2).await?;
    for subject in ["the store", "copy vault"] {
        until_shown(
            &first,
            &format!("warning: {subject}: it does not allow replacing or deleting"),
        )
        .await?;
    }
    ends(&first, "status --check", 0, "protected").await?;
    ends(&first, "doctor", 0, "does not allow deleting").await?;
    ask(&first, "verify data default --full").await?;
    is_restored(env, &first, &["--at", &at], &wanted).await?;
    drop(first);

    let mut second = recovered(env.headwater()?, copy).await?;
    is_restored(env, &second, &["--at", &at], &wanted).await?;
    second.start_agent().await?;
    let at = change(&second, &source).await?;
    is_restored(env, &second, &["--at", &at], &held(&source).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_immutable_bucket_of_google_is_the_store_and_one_of_s3_its_copy() -> Result<()> {
    let (env, service) = (TestEnvironment::new().await?, S3::start().await?);
    let google = HttpFront::immutable(service.port(), 403, "RetentionPolicyNotMet").await?;
    let amazon = HttpFront::immutable(service.port(), 403, "AccessDenied").await?;
    works_without_replacing(&env, &google_uri(&env, &google, "a")?, &s3::uri(amazon.port(), "b")).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "installs Azurite"]
async fn every_service_is_an_immutable_store_and_an_immutable_copy() -> Result<()> {
    let (env, service, emulator) = (TestEnvironment::new().await?, S3::start().await?, Azure::start().await?);
    let google = HttpFront::immutable(service.port(), 403, "RetentionPolicyNotMet").await?;
    let amazon = HttpFront::immutable(service.port(), 403, "AccessDenied").await?;
    let microsoft = HttpFront::immutable(emulator.port(), 409, "BlobImmutableDueToPolicy").await?;
    let key = env.path().join("key");
    std::fs::write(&key, xtask::azure_double::KEY)?;
    let container = |prefix| azure::uri(microsoft.port(), prefix, &key);
    works_without_replacing(&env, &container("a"), &google_uri(&env, &google, "b")?).await?;
    works_without_replacing(&env, &s3::uri(amazon.port(), "c"), &container("d")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_bucket_serves_restores_and_is_groomed_after_a_restart_and_archived_packs_are_named() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("moved to an archive class");
    let (source, service) = (shop::source(&env).await?, S3::start().await?);
    let (is_full, is_archived) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let (full, archived) = (is_full.clone(), is_archived.clone());
    let ceph = move |request: &Request| {
        let is_of_pack = request.target.ends_with(".pack");
        match request.method.as_str() {
            "DELETE" if is_of_pack => full.store(false, SeqCst),
            "PUT" if full.load(SeqCst) => return Mishap::Answered(403, "QuotaExceeded"),
            "GET" if is_of_pack && archived.load(SeqCst) => return Mishap::Answered(403, "InvalidObjectState"),
            _ => {}
        }
        Mishap::None
    };
    let front = HttpFront::before(service.port(), ceph).await?;
    let mut headwater = env
        .headwater()?
        .with_store(&s3::uri(front.port(), "p"))
        .with_env("HEADWATER_ALERTS_LOSS_SHARE", "0%");
    protect(&mut headwater, &source, &[]).await?;
    // More than a pack, so that one has nothing else.
    let (large, mut rng) = (
        source.client().database("shop").collection("large"),
        SmallRng::seed_from_u64(1),
    );
    let documents = Vec::from_iter((0..18).map(|_| doc! { "noise": noise(&mut rng, 1 << 20) }));
    large.insert_many(documents).await?;
    let taken = ask(&headwater, "snapshot take default --wait").await?;
    let with_large = taken["id"].as_str().context("no snapshot")?;
    large.drop().await?;
    ask(&headwater, "snapshot take default --wait").await?;

    // The cursor of their restore is too long for one command.
    let shop = source.client().database("shop");
    for tenant in 0..80 {
        shop.create_collection(format!("{tenant:0>220}")).await?;
    }
    let before_it_was_full = change(&headwater, &source).await?;
    let with_tenants = held(&source).await?;
    for tenant in 0..80 {
        shop.collection::<()>(&format!("{tenant:0>220}")).drop().await?;
    }

    is_full.store(true, SeqCst);
    headwater.daemon()?.kill()?;
    headwater.start_daemon().await?;
    source.mark("while the store is full").await?;
    headwater
        .until("the state", &["status"], |status| {
            (status["deployments"][0]["state"] == "store_full").then_some(())
        })
        .await?;

    // These rules keep every document, and are too long for the record of a restore.
    let rules = env.path().join("rules.yaml").display().to_string();
    let absent = Vec::from_iter((0..5000).map(|number| format!("'absent {number}'"))).join(", ");
    let rule = format!("{{ns: shop.orders, filter: \"{{_id: {{$nin: [{absent}]}}}}\"}}");
    std::fs::write(&rules, format!("others: keep\nrules: [{rule}]\n"))?;
    let target = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let restore = format!(
        "restore default --at {before_it_was_full} --to-uri {} --yes",
        target.uri()
    );
    for options in [String::new(), format!("--rules {rules}")] {
        ask(&headwater, format!("{restore} {options}").trim()).await?;
        ensure!(held(&target).await? == with_tenants, "{options}");
        target.client().database("shop").drop().await?;
    }

    ask(&headwater, &format!("snapshot delete default {with_large} --yes")).await?;
    ask(&headwater, "groom run default").await?;
    until("space", || async { Ok((!is_full.load(SeqCst)).then_some(())) }).await?;
    let at = change(&headwater, &source).await?;
    is_restored(&env, &headwater, &["--at", &at], &held(&source).await?).await?;

    is_archived.store(true, SeqCst);
    ends(&headwater, "verify data default", 10, "moved to an archive class").await?;
    until_shown(&headwater, "damaged").await?;
    is_archived.store(false, SeqCst);
    ask(&headwater, "verify data default").await?;
    let status = ask(&headwater, "verify status default").await?;
    ensure!(status["damage"] == serde_json::json!([]), "{status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_groom_that_a_full_bucket_interrupts_reports_what_it_has_freed() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, service) = tokio::try_join!(shop::source(&env), S3::start())?;
    // The quota is reached just when the groom has begun to delete.
    let mut is_full = false;
    let quota = move |request: &Request| {
        is_full |= request.method == "DELETE" && request.target.ends_with(".pack");
        match request.method.as_str() {
            "PUT" if is_full => Mishap::Answered(403, "QuotaExceeded"),
            _ => Mishap::None,
        }
    };
    let front = HttpFront::before(service.port(), quota).await?;
    let mut headwater = env
        .headwater()?
        .with_store(&s3::uri(front.port(), "p"))
        .with_env("HEADWATER_ALERTS_LOSS_SHARE", "0%");
    protect(&mut headwater, &source, &[]).await?;

    // One pack is left with some blocks in use, and one with none.
    let (shop, mut rng) = (source.client().database("shop"), SmallRng::seed_from_u64(1));
    let mut snapshots = Vec::new();
    for names in [&["kept", "first"][..], &["second"]] {
        for name in names {
            let document = doc! { "noise": noise(&mut rng, 1 << 20) };
            shop.collection(name).insert_one(document).await?;
        }
        snapshots.push(ask(&headwater, "snapshot take default --wait").await?);
    }
    for name in ["first", "second"] {
        shop.collection::<bson::Document>(name).drop().await?;
    }
    ask(&headwater, "snapshot take default --wait").await?;
    for snapshot in snapshots {
        let id = snapshot["id"].as_str().context("no snapshot")?;
        ask(&headwater, &format!("snapshot delete default {id} --yes")).await?;
    }
    ask(&headwater, "deployment stop default").await?;

    ends(&headwater, "groom run default", 1, "ended early").await?;
    let last = &ask(&headwater, "groom status default").await?[0]["last"];
    let objects = shop::opened(&service.uri("p")).await?.list("rs/").await?;
    let packs = objects.iter().filter(|object| object.key.ends_with(".pack"));
    let stored: u64 = packs.map(|pack| pack.size).sum();
    ensure!(last["packs_removed"].as_u64() > Some(0), "{last}");
    ensure!(last["bytes_after"] == stored, "{stored} bytes are stored: {last}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_of_a_bucket_outlasts_throttled_listings() -> Result<()> {
    let (env, service) = (TestEnvironment::new().await?, S3::start_versioned().await?);
    let mut headwater = env
        .headwater()?
        .with_store(&format!("{}&checksum=sha256", service.uri("p")));
    headwater.start_daemon().await?;
    let throttled = AtomicU32::new(0);
    let busy = move |request: &Request| {
        if request.target.contains("versions") && throttled.fetch_add(1, SeqCst) < 5 {
            Mishap::Throttled
        } else {
            Mishap::None
        }
    };
    let front = HttpFront::before(service.port(), busy).await?;
    ask(
        &headwater,
        &format!("store history --store {}", s3::uri(front.port(), "p")),
    )
    .await?;
    ensure!(front.mishaps() == 5);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_store_asks_for_its_own_server_side_encryption() -> Result<()> {
    let service = S3::start().await?;
    // MinIO has no KMS here, so the answer shows which headers have arrived.
    let policy = |request: &Request| {
        let has = |header: &str| {
            request
                .head
                .contains(&format!("x-amz-server-side-encryption{header}\r\n"))
        };
        match (
            has(": aws:kms") && has("-aws-kms-key-id: alias/backup"),
            has(": aes256"),
        ) {
            (true, _) => Mishap::Answered(400, "WithTheKey"),
            (_, true) => Mishap::Answered(400, "WithAes"),
            _ => Mishap::Answered(403, "AccessDenied"),
        }
    };
    let front = HttpFront::before(service.port(), policy).await?;
    for (option, code) in [
        ("&sseKmsKeyId=alias/backup", "WithTheKey"),
        ("&sse=AES256", "WithAes"),
        ("", "AccessDenied"),
    ] {
        let opened = shop::opened(&(s3::uri(front.port(), "p") + option)).await;
        ensure!(opened.is_err_and(|error| error.to_string().contains(code)), "{option}");
    }
    Ok(())
}
