//! Checks, replay checks and damage, with real processes. Undamaged data must be reported as such, and a flipped bit
//! must be found and never restored silently.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::damage::{PACK_IS_DAMAGED, flip, objects};
use headwater_tests::http_front::{HttpFront, Mishap, Request};
use headwater_tests::verification::{until_complete, until_stored};
use headwater_tests::{Authority, Headwater, Hook, ReplicaSet, ReplicaSetSpec, S3, TestEnvironment, s3};
use serde_json::{Value, json};

use crate::setup::{checks, shop};

/// A daemon that leaves damage as it is, and does not read lost ranges from the source by itself.
fn without_healing(env: &TestEnvironment) -> Result<Headwater> {
    Ok(env.headwater()?.with_env("HEADWATER_CHECKS_SOURCE_INTERVAL", "0s"))
}

async fn backed_up(env: &TestEnvironment) -> Result<(ReplicaSet, Headwater)> {
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let shop: mongodb::Collection<Document> = source.client().database("shop").collection("orders");
    let text = |id: i32| format!("{:x}", md5_like(id)).repeat(20);
    shop.insert_many((0..4000).map(|id| doc! { "_id": id, "text": text(id) }))
        .await?;
    let mut headwater = without_healing(env)?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    until_stored(&headwater, source.mark("begun").await?).await?;
    Ok((source, headwater))
}

/// Numbers that do not compress well.
fn md5_like(id: i32) -> u64 {
    (id as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(23)
}

async fn check(headwater: &Headwater, arguments: &[&str]) -> Result<(i32, Value)> {
    let all = ["check", "default"]
        .iter()
        .chain(arguments)
        .chain(&["--output", "json"]);
    let ended = headwater.run(all.copied()).await?;
    let view = serde_json::from_str(&ended.stdout).with_context(|| format!("{}\n{}", ended.stdout, ended.stderr))?;
    Ok((ended.code, view))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_a_block_is_found_and_never_restored_silently() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error(PACK_IS_DAMAGED);
    let (source, mut headwater) = backed_up(&env).await?;
    for arguments in [&[][..], &["--data"]] {
        let (code, view) = check(&headwater, arguments).await?;
        ensure!(code == 0 && view["state"] == "sound", "{view}");
        ensure!(
            view["images"].as_u64() > Some(0) && view["leaves"].as_u64() > Some(3),
            "{view}"
        );
    }
    let (_, view) = check(&headwater, &["--data"]).await?;
    ensure!(
        view["bytes"].as_u64() > Some(10_000) && view["entries"].as_u64() > Some(0),
        "{view}"
    );

    // The daemon is down, so that it cannot have the damaged block in memory.
    headwater.daemon()?.kill()?;
    let packs = objects(&headwater, "/blocks/")?;
    let pack = packs.first().context("no packs")?;
    flip(pack, |len| len / 2)?;
    let name = pack.file_name().context("no name")?.to_string_lossy().into_owned();
    headwater.start_quickstart(&source.uri(), "default").await?;
    let (code, view) = check(&headwater, &["--data"]).await?;
    ensure!(code == 10 && view["state"] == "damaged", "{code} {view}");
    ensure!(view["findings"].to_string().contains(&name), "{view}");

    let status = headwater.json(&["check", "status", "default"]).await?;
    let damage = &status["damage"][0];
    ensure!(
        damage["object"].as_str().is_some_and(|o| o.ends_with(&name)),
        "{status}"
    );
    let snapshots = headwater.json(&["snapshot", "list", "default"]).await?;
    let damaged = damage["snapshots"].as_array().context("no list")?;
    ensure!(
        !damaged.is_empty() && snapshots[0]["damaged"].is_string(),
        "{status}\n{snapshots}"
    );
    let shown = headwater.json(&["status"]).await?;
    ensure!(shown["alerts"].to_string().contains("damage"), "{shown}");

    let folder = env.new_folder("dump")?.join("out");
    let to = folder.to_str().context("a path that is no text")?;
    let at = format!("snapshot:{}", snapshots[0]["id"].as_str().context("no id")?);
    for at in [at.as_str(), "latest"] {
        let ended = headwater
            .run(["restore", "default", "--at", at, "--to-dir", to])
            .await?;
        ensure!(ended.code != 0, "a damaged backup was restored: {}", ended.stdout);
        ensure!(ended.stderr.contains("damaged"), "{}", ended.stderr);
    }
    Ok(())
}

/// Parses a page of metrics strictly: each family appears once, and every sample is in its family. Returns the samples with
/// their labels as written.
fn parse(page: &str) -> Result<BTreeMap<String, f64>> {
    let is_name = |name: &str| {
        !name.is_empty()
            && name
                .chars()
                .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
    };
    let (mut family, mut kind) = (String::new(), String::new());
    let (mut families, mut samples) = (BTreeSet::new(), BTreeMap::new());
    ensure!(page.ends_with('\n'), "the last line is not ended");
    for line in page.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            let (name, help) = rest.split_once(' ').context("no help")?;
            ensure!(is_name(name) && help.ends_with('.'), "{line}");
            ensure!(families.insert(name.to_owned()), "{name} appears twice");
            (family, kind) = (name.to_owned(), String::new());
            continue;
        }
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, of) = rest.split_once(' ').context("no type")?;
            ensure!(
                name == family && kind.is_empty() && matches!(of, "gauge" | "counter" | "histogram"),
                "{line}"
            );
            ensure!((of == "counter") == name.ends_with("_total"), "{line}");
            kind = of.to_owned();
            continue;
        }
        let (sample, value) = line.rsplit_once(' ').context("no value")?;
        let (name, labels) = sample.split_once('{').unwrap_or((sample, "}"));
        ensure!(
            xtask::monitoring::family(name) == family && !kind.is_empty(),
            "{line} is not of {family}"
        );
        for label in labels
            .strip_suffix('}')
            .context("open braces")?
            .split(',')
            .filter(|l| !l.is_empty())
        {
            let (name, value) = label.split_once('=').context("no label")?;
            ensure!(
                is_name(name) && value.len() >= 2 && value.starts_with('"') && value.ends_with('"'),
                "{line}"
            );
        }
        let value: f64 = value.parse()?;
        ensure!(
            samples.insert(sample.to_owned(), value).is_none(),
            "{sample} appears twice"
        );
    }
    Ok(samples)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_verification_is_in_the_metrics_and_a_webhook_hears_of_damage_once() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error(PACK_IS_DAMAGED);
    let hook = Hook::start().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let shop: mongodb::Collection<Document> = source.client().database("shop").collection("orders");
    shop.insert_many((0..500).map(|id| doc! { "_id": id, "text": md5_like(id) as i64 }))
        .await?;
    let mut headwater = without_healing(&env)?.with_env("HEADWATER_ALERTS_WEBHOOK", &hook.url("http"));
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;

    // A replay check needs two images.
    let mut snapshot = Value::Null;
    for round in 0..2 {
        shop.update_many(doc! {}, doc! { "$inc": { "n": 1 } }).await?;
        until_stored(&headwater, source.mark(&format!("round {round}")).await?).await?;
        snapshot = headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
    }
    shop.delete_one(doc! { "_id": 7 }).await?;
    until_stored(&headwater, source.mark("after").await?).await?;
    for at in [&["--at", "latest"][..], &[]] {
        let arguments: Vec<&str> = ["proof", "run", "default"].iter().chain(at).copied().collect();
        let verification = headwater.json(&arguments).await?;
        ensure!(
            verification["state"] == "sound" && verification["proof"]["agree"] == true,
            "{verification}"
        );
        let bases = verification["proof"]["bases"].as_array().map_or(0, Vec::len);
        ensure!(bases == 2, "{verification}");
        ensure!(
            at.is_empty() || verification["proof"]["documents"].as_u64() >= Some(499),
            "{verification}"
        );
    }
    let (code, view) = check(&headwater, &["--data"]).await?;
    ensure!(code == 0, "{view}");

    let samples = parse(&headwater.get("/metrics").await?)?;
    let of_set = |name: &str| format!("{name}{{deployment=\"default\",replica_set=\"rs0\"}}");
    for name in [
        "headwater_last_proof_timestamp_seconds",
        "headwater_last_sound_check_timestamp_seconds",
        "headwater_tip_timestamp_seconds",
        "headwater_stored_bytes",
        "headwater_written_bytes_total",
    ] {
        ensure!(
            samples.get(&of_set(name)).is_some_and(|value| *value > 0.0),
            "{name}: {samples:?}"
        );
    }
    let (code, view) = check(&headwater, &["--snapshot", snapshot["id"].as_str().context("no id")?]).await?;
    ensure!(code == 0, "{view}");
    let last_check = of_set("headwater_last_successful_check_timestamp_seconds");
    ensure!(
        parse(&headwater.get("/metrics").await?)?.get(&last_check) == samples.get(&last_check),
        "a check of one snapshot counted as one of the whole backup"
    );
    ensure!(samples.get("headwater_raft_is_leader") == Some(&1.0), "{samples:?}");
    ensure!(samples.contains_key("process_resident_memory_bytes"), "{samples:?}");
    let documented = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/metrics.md"))?;
    for sample in samples.keys() {
        let name = xtask::monitoring::family(sample.split('{').next().unwrap_or_default());
        ensure!(documented.contains(&format!("`{name}")), "{name} is not documented");
    }

    // The alert begins, is sent only once although the first request failed, and ends.
    hook.refuse_next();
    headwater.daemon()?.kill()?;
    let pack = objects(&headwater, "/blocks/")?
        .into_iter()
        .next()
        .context("no packs")?;
    flip(&pack, |len| len / 3)?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    let (code, view) = check(&headwater, &["--data"]).await?;
    ensure!(code == 10, "{view}");
    let id = "damage:default/rs0";
    hook.until_received("begin", id).await?;
    let acknowledged = headwater.json(&["alerts", "ack", id, "--comment", "tonight"]).await?;
    ensure!(acknowledged["acknowledged"] == "tonight", "{acknowledged}");
    let status = headwater.json(&["status"]).await?;
    let open = status["open_alerts"].as_array().context("no list")?;
    ensure!(open.iter().any(|alert| alert["id"] == id), "{status}");
    flip(&pack, |len| len / 3)?;
    let (code, view) = check(&headwater, &["--data"]).await?;
    ensure!(code == 0, "{view}");
    hook.until_received("end", id).await?;
    let about: Vec<_> = hook.received().into_iter().filter(|(_, alert)| alert == id).collect();
    ensure!(about.len() == 2, "{about:?}");
    let listed = headwater.json(&["alerts", "list"]).await?;
    let of_damage = listed.as_array().into_iter().flatten().find(|alert| alert["id"] == id);
    ensure!(of_damage.is_some_and(|alert| alert["ended"].is_string()), "{listed}");
    let log = std::fs::read_to_string(headwater.log("daemon"))?;
    ensure!(!log.contains("verysecret"), "the address of the webhook is in the log");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; the gate has webhooks without TLS"]
async fn a_webhook_by_tls_hears_of_alerts_once_its_certificate_is_believed() -> Result<()> {
    let env = TestEnvironment::new().await?;
    env.expect_error("failed to verify TLS certificate");
    let authority = Authority::new(&env.new_folder("authority")?)?;
    let system = Authority::new(&env.new_folder("system")?)?;
    let stranger = Authority::new(&env.new_folder("stranger")?)?;
    let hook = Hook::start().await?;
    hook.speak_tls(&stranger.sign("hook")?)?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let mut headwater = env
        .headwater()?
        .with_tls(&authority.file(), &authority.sign("daemon")?)
        .with_env("SSL_CERT_FILE", &system.file().display().to_string())
        .with_env("HEADWATER_ALERTS_WEBHOOK", &hook.url("https"))
        .with_env("HEADWATER_ALERTS_AGENT_DOWN", "10s");
    headwater.start_daemon().await?;
    headwater
        .json(&["deployment", "add", "default", "--uri", &source.uri()])
        .await?;
    headwater.start_agent().await?;
    until_complete(&headwater).await?;
    headwater.agent()?.kill()?;

    let id = "agent_down:default/rs0";
    let undelivered = |alerts: &Value| alerts[0]["untold"].as_str().map(str::to_owned);
    let why = headwater
        .until(
            "a webhook whose certificate is not trusted",
            &["alerts", "list"],
            undelivered,
        )
        .await?;
    ensure!(why.contains("certificate") && why.contains("net.tls.caFile"), "{why}");
    for command in ["alerts list", "status"] {
        let shown = headwater.run(command.split(' ')).await?;
        ensure!(shown.code == 0 && shown.stdout.contains(&why), "{}", shown.stdout);
    }
    ensure!(hook.received().is_empty(), "{:?}", hook.received());

    // A certificate of the system's authorities is as good as one of the cluster's own authority.
    hook.speak_tls(&system.sign("hook")?)?;
    hook.until_received("begin", id).await?;
    let is_delivered = |alerts: &Value| alerts[0]["untold"].is_null().then_some(());
    headwater
        .until("the notification of the alert", &["alerts", "list"], is_delivered)
        .await?;
    hook.speak_tls(&authority.sign("hook")?)?;
    headwater.start_agent().await?;
    hook.until_received("end", id).await?;
    let log = std::fs::read_to_string(headwater.log("daemon"))?;
    ensure!(!log.contains("verysecret"), "the address of the webhook is in the log");
    ensure!(!log.contains("panicked"), "the daemon panicked");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scheduled_check_enters_a_queue_that_users_never_leave_empty() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, service) = tokio::try_join!(shop::source(&env), S3::start())?;
    // Checks take so long that a replay check becomes due during any two of them.
    let slow_reads = |request: &Request| match request.method.as_str() {
        "GET" if request.target.contains("/images/") || request.target.ends_with(".pack") => Mishap::Slow,
        _ => Mishap::None,
    };
    let front = HttpFront::before(service.port(), slow_reads).await?;
    let mut headwater = without_healing(&env)?
        .with_store(&s3::uri(front.port(), "p"))
        .with_env("HEADWATER_CHECKS_RESTORE_TEST_INTERVAL", "1s");
    shop::protect(&mut headwater, &source, &[]).await?;

    let start = || checks::start(&headwater, json!({ "data": true }));
    let queued = [start().await?, start().await?, start().await?, start().await?];
    checks::until_ended(&headwater, queued[2]).await?;
    let last = start().await?;

    let status = shop::ask(&headwater, "verify status default").await?;
    let is_scheduled_in_between = |check: &Value| {
        let number = check["number"].as_u64().unwrap_or_default();
        check["kind"] == "proof" && (queued[0]..last).contains(&number)
    };
    let listed = status["checks"].as_array().context("no checks")?;
    ensure!(listed.iter().any(is_scheduled_in_between), "{status}");
    Ok(())
}
