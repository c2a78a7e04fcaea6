//! A master key that is lost is noticed while the backup can still be saved, and a rotation never ends half done.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use headwater_tests::http_front::{HttpFront, Mishap};
use headwater_tests::verification::{comes_back, until_complete};
use headwater_tests::{Headwater, ReplicaSet, S3, TestEnvironment, s3, until};
use serde_json::Value;

use super::{restart, source};
use crate::setup::case::says;

async fn protect(headwater: &mut Headwater, source: &ReplicaSet) -> Result<()> {
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let add = ["deployment", "add", "default", "--uri", &source.uri(), "--encrypt"];
    headwater.json(&add).await?;
    until_complete(headwater).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_its_service_has_lost_is_reported_and_replaced_without_a_restart() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = source(&env).await?;
    let vault = env.new_folder("vault")?;
    let script = vault.join("get.sh");
    std::fs::write(
        &script,
        format!("exec cat {}/$HEADWATER_MASTER_KEY_NAME", vault.display()),
    )?;
    let settings = vault.join("daemon.yaml");
    let make_current = |name: &str, digits: &str| {
        std::fs::write(vault.join(name), digits.repeat(32))?;
        let command = format!("masterKeyCommand: sh {}", script.display());
        std::fs::write(&settings, format!("encryption:\n  {command}\n  masterKey: {name}\n"))
    };

    make_current("first", "0a")?;
    let mut headwater = env
        .headwater()?
        .with_env("HEADWATER_CONFIG", &settings.display().to_string())
        .with_env("HEADWATER_CHECKS_STORE_INTERVAL", "1s");
    protect(&mut headwater, &source).await?;

    std::fs::remove_file(vault.join("first"))?;
    let check = headwater.run(["verify", "data", "default", "--full"]).await?;
    says(
        &check,
        5,
        &["master key first cannot be had", "keep this daemon running"],
    )?;
    let alert = |status: &Value| {
        let mut open = status["open_alerts"].as_array()?.iter();
        open.find(|alert| alert["kind"] == "key_missing").map(Value::to_string)
    };
    let told = headwater.until("the alert", &["status"], alert).await?;
    ensure!(told.contains("Do not restart this daemon"), "{told}");
    says(&headwater.run(["status", "--check"]).await?, 11, &[])?;

    make_current("second", "0b")?;
    let rotated = headwater.paste(&told, "key rotate", &[]).await?;
    says(&rotated, 0, &["master key second now", "export a new kit"])?;
    let has_ended = |status: &Value| alert(status).is_none().then_some(());
    headwater.until("the end of the alert", &["status"], has_ended).await?;
    restart(&mut headwater).await?;
    comes_back(&env, &headwater, &source).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_that_the_store_interrupts_keeps_the_old_key_listed_and_finishes_by_itself() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, service) = (source(&env).await?, S3::start().await?);
    let is_full = Arc::new(AtomicBool::new(false));
    let rejects = is_full.clone();
    let front = HttpFront::before(service.port(), move |request| {
        if request.method == "PUT" && request.target.contains("/keys/") && rejects.load(Ordering::Relaxed) {
            return Mishap::Answered(403, "AccessDenied");
        }
        Mishap::None
    })
    .await?;

    let keys = env.path().join("master.keys");
    let [first, second] =
        [("first", "0a"), ("second", "0b")].map(|(name, digits)| format!("{name} {}\n", digits.repeat(32)));
    std::fs::write(&keys, &first)?;
    let mut headwater = env
        .headwater()?
        .with_env("HEADWATER_ENCRYPTION_MASTER_KEY_FILE", &keys.display().to_string())
        .with_store(&s3::uri(front.port(), "p"));
    protect(&mut headwater, &source).await?;

    std::fs::write(&keys, format!("{second}{first}"))?;
    is_full.store(true, Ordering::Relaxed);
    ensure!(headwater.run(["key", "rotate"]).await?.code != 0);
    says(
        &headwater.run(["key", "list"]).await?,
        0,
        &["(in the store)", "first", "second"],
    )?;

    is_full.store(false, Ordering::Relaxed);
    until("the end of the rotation", || async {
        let listed = headwater.run(["key", "list"]).await?.stdout;
        Ok((listed.contains("second") && !listed.contains("first")).then_some(()))
    })
    .await?;

    std::fs::write(&keys, second)?;
    let store = service.uri("p");
    says(
        &headwater.run(["timeline", "default", "--store", &store]).await?,
        0,
        &[],
    )
}
