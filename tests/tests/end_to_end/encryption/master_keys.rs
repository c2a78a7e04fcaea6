//! A master key that is lost is noticed while the backup can still be saved, a rotation never ends half done, and an
//! outdated recovery kit is reported.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use headwater_tests::http_front::{HttpFront, Mishap};
use headwater_tests::verification::{comes_back, until_complete};
use headwater_tests::{Headwater, ReplicaSet, S3, TestEnvironment, s3, until};
use serde_json::{Value, json};

use super::{restart, source};
use crate::setup::case::says;

async fn protect(headwater: &mut Headwater, source: &ReplicaSet) -> Result<()> {
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let add = ["deployment", "add", "default", "--uri", &source.uri(), "--encrypt"];
    headwater.json(&add).await?;
    until_complete(headwater).await
}

/// The text of an alert that has begun.
fn open_alert(status: &Value, kind: &str) -> Option<String> {
    let mut open = status["open_alerts"].as_array()?.iter();
    let alert = open.find(|alert| alert["kind"] == kind && alert["pending"] != true)?;
    alert["text"].as_str().map(str::to_owned)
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
    let alert = |status: &Value| open_alert(status, "key_missing");
    let told = headwater.until("the alert", &["status"], alert).await?;
    ensure!(told.contains("Do not restart this daemon"), "{told}");
    says(&headwater.run(["status", "--check"]).await?, 11, &[])?;
    let is_damaged = |status: &Value| (status["deployments"][0]["state"] == "damaged").then_some(());
    headwater.until("the state", &["status"], is_damaged).await?;

    make_current("second", "0b")?;
    let rotated = headwater.paste(&told, "key rotate", &[]).await?;
    says(&rotated, 0, &["master key second now", "export a new kit"])?;
    let has_ended = |status: &Value| alert(status).is_none().then_some(());
    headwater.until("the end of the alert", &["status"], has_ended).await?;
    says(&headwater.run(["key", "rotate"]).await?, 0, &["already"])?;

    // A daemon cannot see that its variable has changed.
    let mut headwater = headwater.with_env("HEADWATER_ENCRYPTION_MASTER_KEY", "second");
    restart(&mut headwater).await?;
    comes_back(&env, &headwater, &source).await?;
    says(
        &headwater.run(["key", "rotate"]).await?,
        5,
        &["has not changed", "HEADWATER_ENCRYPTION_MASTER_KEY"],
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kit_that_lacks_a_new_key_or_copy_raises_an_alert_until_the_next_export() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = source(&env).await?;
    let mut headwater = env.headwater()?;
    let keys = env.path().join("master.keys");
    let settings = env.path().join("daemon.yaml").display().to_string();
    let write_settings = |directory: &Path, more: &str| {
        let text = format!("node:\n  dir: {directory:?}\nencryption:\n  masterKeyFile: {keys:?}\n{more}");
        std::fs::write(&settings, text)
    };
    std::fs::write(&keys, format!("first {}\n", "0a".repeat(32)))?;
    write_settings(&headwater.node_folder(), "")?;
    headwater = headwater.with_env("HEADWATER_CONFIG", &settings);
    protect(&mut headwater, &source).await?;

    let unrecorded = "no export of a recovery kit is recorded";
    let status = headwater.run(["status", "--check"]).await?;
    says(&status, 0, &[unrecorded])?;
    says(&headwater.run(["doctor"]).await?, 0, &[unrecorded])?;
    let export = async |headwater: &Headwater, advice: &str, kit: &str| {
        let kit = env.path().join(kit).display().to_string();
        headwater
            .paste(advice, "key export", &[("FILE", &settings), ("DIR", &kit)])
            .await?;
        let is_current = |status: &Value| {
            let kit = &status["store"]["kit"];
            let has_all = kit["exported"].is_string() && kit["lacks"] == json!([]);
            (has_all && status["open_alerts"] == json!([])).then_some(())
        };
        headwater.until("a current kit", &["status"], is_current).await
    };
    export(&headwater, &status.stdout, "kit1").await?;

    let alert = |status: &Value| open_alert(status, "kit_outdated");
    let old_key = std::fs::read_to_string(&keys)?;
    std::fs::write(&keys, format!("second {}\n{old_key}", "0b".repeat(32)))?;
    says(&headwater.run(["key", "rotate"]).await?, 0, &["export a new kit"])?;
    let told = headwater.until("the alert about the key", &["status"], alert).await?;
    ensure!(told.contains("lacks master key second"), "{told}");
    export(&headwater, &told, "kit2").await?;

    let copy = format!("file:{}", env.new_folder("offsite")?.display());
    let copies = format!("store:\n  copies:\n    - name: offsite\n      uri: {copy}\n");
    write_settings(&headwater.node_folder(), &copies)?;
    restart(&mut headwater).await?;
    let of_copy = |status: &Value| alert(status).filter(|text| text.contains(&format!("lacks the address of {copy}")));
    let told = headwater
        .until("the alert about the copy", &["status"], of_copy)
        .await?;
    export(&headwater, &told, "kit3").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_is_added_under_a_second_name_gets_a_question_or_a_warning() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = source(&env).await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    headwater
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    until_complete(&headwater).await?;

    let mention = "already has a backup, named default";
    let asked = Headwater::end(headwater.on_terminal(&format!("deployment add shop --uri '{}'", source.uri()))).await?;
    says(&asked, 130, &[mention])?;
    says(&headwater.run(["deployment", "show", "shop"]).await?, 4, &["default"])?;

    let added = headwater
        .run(["deployment", "add", "shop", "--uri", &source.uri()])
        .await?;
    says(&added, 0, &[mention])?;
    headwater.paste(&added.stdout, "deployment remove", &[]).await.map(drop)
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
    let add = ["deployment", "add", "later", "--uri", &source.uri(), "--encrypt"];
    headwater.json(&add).await?;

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
