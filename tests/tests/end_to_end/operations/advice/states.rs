//! Provokes the errors and alerts that no other test reaches, and pastes their commands. There are two deployments, since a
//! command that names none works only while there is one.

use std::fs::File;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_model::limits::{HOLDS_KEPT, TRASH_ENTRIES_PER_DEPLOYMENT};
use headwater_tests::divergence::alone;
use headwater_tests::{Headwater, Hook, Process, TestEnvironment, ThreeDaemons, until};
use serde_json::{Value, json};

use crate::copies::copying;
use crate::dbpath::replicated::text;
use crate::setup::case::{Case, count, fill, run, says, server};
use crate::setup::shop::{ask, recovered, succeeds, until_catalogued};

/// The deployments `default` and `twin`, which back up the same source with a password.
async fn twins(variables: &[(&str, &str)]) -> Result<Case> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(server("8.0")).await?;
    let store = format!("file:{}/store", env.path().display());
    let mut headwater = env.headwater()?.with_deletion_delay("").with_store(&store);
    for (name, value) in variables {
        headwater = headwater.with_env(name, value);
    }
    headwater.start_daemon().await?;
    headwater.start_agent().await?;

    let case = Case { source, headwater, env };
    case.run(
        "admin",
        doc! { "createUser": "backup", "pwd": "x", "roles": ["backup", "clusterMonitor"] },
    )
    .await?;
    fill(case.source.client(), "orders", 0..10).await?;
    fill(case.source.client(), "Ann's list", 0..3).await?;
    case.protect_at(&login(&case)).await?;
    until_catalogued(&case.headwater, &store).await?;

    ask(&case.headwater, &format!("deployment add twin --uri {}", login(&case))).await?;
    succeeds(&case.headwater, &format!("query twin shop.orders --store {store}")).await?;
    Ok(case)
}

fn login(case: &Case) -> String {
    case.source.uri().replace("://", "://backup:x@")
}

/// Repeats a command line until it prints this part, and returns all that it printed.
pub(super) async fn until_printed(headwater: &Headwater, line: &str, part: &str) -> Result<String> {
    until(part, || async {
        let ended = Headwater::end(headwater.shell(line)).await?;
        Ok(Some(ended.stdout + &ended.stderr).filter(|printed| printed.contains(part)))
    })
    .await
}

/// Waits until a file has this part, and returns its text.
pub(super) async fn until_written(file: &Path, part: &str) -> Result<String> {
    until(part, || async {
        Ok(Some(std::fs::read_to_string(file)?).filter(|text| text.contains(part)))
    })
    .await
}

/// Pastes the `open` of a message, and returns its process with a client.
async fn opened(headwater: &Headwater, message: &str) -> Result<(Process, mongodb::Client)> {
    let output = headwater.folder().join("open.txt");
    let mut open = headwater.pasted(message, "open", &[("TIME", "latest")])?;
    let path = format!(
        "{}:{}",
        xtask::mongod::install("8.0")?.display(),
        std::env::var("PATH")?
    );
    open.env("PATH", path).env("TMPDIR", headwater.folder());
    let process = Process::start("open", open.stdout(File::create(&output)?))?;

    let printed = until_written(&output, "mongodb://").await?;
    let uri = printed
        .split([' ', '\n', '\'', '"'])
        .find(|word| word.starts_with("mongodb://"));
    Ok((
        process,
        mongodb::Client::with_uri_str(uri.context("no address")?).await?,
    ))
}

/// Runs the commands that `tests/advice.txt` allows in any message.
async fn run_general_advice(headwater: &Headwater) -> Result<()> {
    let settings = format!("node:\n  dir: node\nnet:\n  listen: 127.0.0.1:{}\n", headwater.port());
    std::fs::write(headwater.folder().join("daemon.yaml"), settings)?;

    let list = std::fs::read_to_string(crate::operations::workspace().join("tests/advice.txt"))?;
    for line in list.lines().filter_map(|line| line.strip_prefix("any | ")) {
        let ended = headwater.confirmed(line).await?;
        // With code 11, a command reports that something needs attention.
        ensure!([0, 11].contains(&ended.code), "{line}: {ended:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs some sixty commands"]
async fn advice_works_after_a_recovery() -> Result<()> {
    let hook = Hook::start().await?;
    let webhook = hook.url("http");
    let mut case = twins(&[("HEADWATER_ALERTS_WEBHOOK", &webhook)]).await?;
    let uri = login(&case);
    run_general_advice(&case.headwater).await?;
    case.headwater.agent()?.kill()?;
    case.headwater.daemon()?.kill()?;

    let store = case.headwater.shared_store();
    let too_early = format!("restore twin --at 5,1 --to-dir dump --store {store}");
    let error = case.headwater.printed(&too_early, 8).await?;
    says(&case.headwater.paste(&error, "timeline", &[]).await?, 0, &["twin/rs0"])?;

    let headwater = case.env.headwater()?.with_env("HEADWATER_ALERTS_WEBHOOK", &webhook);
    let mut headwater = recovered(headwater, &store).await?;
    headwater.start_agent().await?;
    let alert = headwater.alert("stopped").await?;
    run_general_advice(&headwater).await?;

    let diagnosis = headwater.printed("doctor", 11).await?;
    let error = until_printed(&headwater, "deployment restart twin", "keeps no passwords").await?;
    for message in [diagnosis, error, alert] {
        headwater
            .paste(&message, "deployment add", &[("URI", &uri), ("…", &uri)])
            .await?;
    }
    succeeds(&headwater, "snapshot take default --wait").await?;
    succeeds(&headwater, "snapshot take twin --wait").await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "provokes a dozen errors and alerts"]
async fn advice_on_settings_works() -> Result<()> {
    let variables = [
        ("HEADWATER_ALERTS_FREE_SPACE", "99%"),
        ("HEADWATER_CHECKS_RESTORE_TEST_INTERVAL", "1s"),
    ];
    let mut case = twins(&variables).await?;
    let headwater = &case.headwater;
    let uri = login(&case);

    let alert = headwater.alert("proof_late").await?;
    fill(case.source.client(), "orders", 10..20).await?;
    succeeds(headwater, "snapshot take default --wait").await?;
    succeeds(headwater, "snapshot take twin --wait").await?;
    headwater.paste(&alert, "verify restore", &[]).await?;

    let values = [("NAME", "default"), ("DURATION", "12h"), ("URI", uri.as_str())];
    headwater
        .paste(&headwater.alert("space_low").await?, "schedule set", &values)
        .await?;
    let diagnosis = until_printed(headwater, "doctor", "reduce retention: ").await?;
    headwater.paste(&diagnosis, "schedule set", &values).await?;
    headwater.paste(&diagnosis, "groom run", &values).await?;

    // After the advice, the rejected command succeeds.
    let add = format!("deployment add twin --uri '{uri}' --interval 12h");
    let error = headwater.printed(&add, 5).await?;
    headwater.paste(&error, "deployment update", &values).await?;
    headwater.paste(&error, "schedule set", &values).await?;
    headwater.printed(&add, 0).await?;
    for (option, value, command) in [
        ("interval", "3h", "schedule set"),
        ("ns-include", "shpo.*", "deployment update"),
    ] {
        let add = format!("deployment add twin --uri '{uri}&appName={option}' --{option} '{value}'");
        headwater
            .paste(&headwater.printed(&add, 5).await?, command, &[("…", value)])
            .await?;
        headwater.printed(&add, 0).await?;
    }

    case.stored().await?;
    let status = until_printed(headwater, "status", "no collection is backed up").await?;
    let messages: Vec<&str> = status.lines().filter(|line| line.contains("no collection")).collect();
    ensure!(messages.len() >= 2, "a problem and a warning: {status}");
    for message in messages {
        headwater
            .paste(message, "deployment update", &[("…", "shop.*"), ("PATTERN", "shop.*")])
            .await?;
    }

    let error = headwater.printed("deployment update twin --ns-exclude '*'", 2).await?;
    headwater.paste(&error, "deployment stop", &[("NAME", "twin")]).await?;
    let file = format!(
        "deployments:\n  twin:\n    uri: {}\n    retention: {{window: 1h}}\n",
        case.source.uri()
    );
    std::fs::write(headwater.folder().join("twin.yaml"), file)?;
    let report = headwater.printed("apply -f twin.yaml", 5).await?;
    headwater.paste(&report, "schedule set", &[]).await?;
    headwater.paste(&report, "deployment restart", &[]).await?;
    headwater.printed("apply -f twin.yaml", 0).await?;

    case.source.member_mut(0).kill()?;
    let diagnosis = until_printed(headwater, "doctor", "correct its address").await?;
    case.source.member_mut(0).start_again().await?;
    case.source.primary().await?;
    headwater
        .paste(&diagnosis, "deployment update", &[("…", &uri)])
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits until each agent counts as gone"]
async fn advice_on_agents_and_keys_works() -> Result<()> {
    let mut case = twins(&[]).await?;
    case.headwater.agent()?.kill()?;
    case.headwater.daemon()?.kill()?;
    case.headwater.start_daemon().await?;
    let headwater = &case.headwater;
    let save = |name: &str, key: String| std::fs::write(headwater.folder().join(name), key);

    let alert = until_printed(headwater, "alerts list", "no agent has reported").await?;
    let diagnosis = until_printed(headwater, "doctor", "no agent answered").await?;
    let update = format!(
        "deployment update twin --uri '{}'",
        login(&case).replace("127.0.0.1", "localhost")
    );
    let error = until_printed(headwater, &update, "no agent tested").await?;
    save(
        "twin.key",
        headwater
            .run("access create twin --agent --deployment twin".split(' '))
            .await?
            .stdout,
    )?;
    let start = |message: &str, key: &str| {
        Process::start(
            "the agent",
            &mut headwater.pasted(message, "agent", &[("AGENT_KEY_FILE", key)])?,
        )
    };
    for message in [&alert, &diagnosis, &error] {
        let _agent = start(message, "twin.key")?;
        let at = case.source.mark("an agent runs").await?;
        succeeds(headwater, &format!("query twin shop.orders --at {at}")).await?;
    }

    let narrow_agent = start(&alert, "twin.key")?;
    ask(headwater, &format!("deployment add third --uri {}", login(&case))).await?;
    let status = until_printed(headwater, "status", "do not cover third").await?;
    save(
        "third.key",
        headwater.paste(&status, "access create", &[]).await?.stdout,
    )?;
    drop(narrow_agent);
    let _agent = start(&alert, "third.key")?;
    succeeds(headwater, "query third shop.orders").await?;

    let error = headwater.printed("status --key-file twin.key", 6).await?;
    let created = headwater
        .paste(&error, "access create", &[("NAME", "ann"), ("ROLE", "viewer")])
        .await?;
    save("ann.key", created.stdout)?;
    headwater.printed("status --key-file ann.key", 0).await?;

    let preview = headwater.printed("cluster remove 1 --dry-run", 0).await?;
    headwater
        .paste(&preview, "access revoke", &[("NAME", "node-1-agent")])
        .await?;
    let error = headwater.printed("cluster remove 1 --yes", 5).await?;
    ensure!(
        error.contains("add another daemon"),
        "a drain cannot help the only node: {error}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "provokes the errors of five commands"]
async fn advice_on_the_past_works() -> Result<()> {
    let case = twins(&[]).await?;
    let headwater = &case.headwater;
    let uri = case.source.uri();
    case.run("shop", doc! { "create": "my log", "capped": true, "size": 4096 })
        .await?;
    fill(case.source.client(), "my log", 0..3).await?;
    let before = case.stored().await?;

    case.run("shop", doc! { "drop": "Ann's list" }).await?;
    case.run("shop", doc! { "drop": "my log" }).await?;
    case.run(
        "shop",
        doc! { "delete": "orders", "deletes": [{ "q": { "_id": 1 }, "limit": 1 }] },
    )
    .await?;
    case.run("shop", doc! { "create": "recent", "viewOn": "orders" })
        .await?;
    case.run("admin", doc! { "createUser": "ann", "pwd": "x", "roles": [] })
        .await?;
    case.stored().await?;

    let error = headwater.printed("query default 'shop.my log'", 4).await?;
    says(&headwater.paste(&error, "changes", &[]).await?, 0, &["shop.my log"])?;

    let error = headwater.printed("query default shop.recent", 2).await?;
    let (mut first, client) = opened(headwater, &error).await?;
    let mut errors = vec![
        headwater
            .printed("query default shop.orders --filter '{$expr: {$rand: {}}}'", 2)
            .await?,
    ];
    for find in [
        doc! { "find": "orders", "readConcern": { "atClusterTime": 1 } },
        doc! { "find": "orders", "filter": { "$where": "true" } },
    ] {
        errors.push(format!("{:?}", run(&client, "shop", find).await));
    }
    first.stop().await?;
    for error in errors {
        let (mut process, client) = opened(headwater, &error).await?;
        assert_eq!(count(&client, "shop", "recent").await?, 9);
        process.stop().await?;
    }

    for (line, code, restored) in [
        (
            format!("rewind default --ns \"shop.Ann's list\" --at {before}"),
            5,
            "shop.Ann's list",
        ),
        (
            format!("undo default --ns 'shop.my log' --since {before}"),
            0,
            "shop.my log",
        ),
        (
            format!("undo default --ns admin.system.users --since {before}"),
            0,
            "users",
        ),
    ] {
        let message = headwater
            .printed(&format!("{line} --to-uri '{uri}' --dry-run"), code)
            .await?;
        says(&headwater.paste(&message, "restore", &[]).await?, 0, &[restored])?;
        std::fs::remove_dir_all(headwater.folder().join("dump"))?;
    }

    let replace =
        format!("restore default --at {before} --ns shop.orders --filter '{{}}' --drop --to-uri '{uri}' --yes");
    let error = headwater.printed(&replace, 5).await?;
    case.run("shop", doc! { "insert": "orders", "documents": [{ "_id": 77 }] })
        .await?;
    headwater
        .paste(
            &error,
            "undo",
            &[("FILTER", "{_id: 77}"), ("TIME", &before), ("URI", &uri)],
        )
        .await?;
    assert_eq!(count(case.source.client(), "shop", "orders").await?, 9);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "fills the holds and the trash to their limits"]
async fn advice_on_holds_and_the_trash_works() -> Result<()> {
    let case = twins(&[]).await?;
    let headwater = &case.headwater;

    // Entry 1 of the trash is the snapshot, and entry 2 its deployment.
    let snapshot = ask(headwater, "snapshot list twin").await?;
    let delete = format!("snapshot delete twin {} --yes", text(&snapshot, "/0/id")?);
    headwater
        .paste(&headwater.printed(&delete, 5).await?, "snapshot delete", &[])
        .await?;
    ask(headwater, "deployment remove twin --yes").await?;
    let error = headwater.printed("trash restore 1", 5).await?;
    let restored = headwater.paste(&error, "trash restore", &[]).await?;
    headwater.paste(&restored.stdout, "deployment restart", &[]).await?;
    ask(headwater, "trash restore 1").await?;

    succeeds(headwater, "hold add twin --at latest").await?;
    ask(headwater, "deployment remove twin --yes").await?;
    let held = headwater
        .printed("trash purge 3 --cluster-key node/cluster.key --yes", 5)
        .await?;
    ask(headwater, "trash restore 3").await?;
    headwater.paste(&held, "hold release", &[]).await?;

    ask(headwater, "deployment remove twin --yes").await?;
    ask(headwater, &format!("deployment add twin --uri {}", login(&case))).await?;
    let error = headwater.printed("trash restore 5", 5).await?;
    headwater.paste(&error, "trash restore", &[("NAME", "former")]).await?;

    let mut positions = Vec::new();
    for _ in 0..HOLDS_KEPT {
        positions.push(case.source.mark("held").await?);
    }
    let at = case.source.mark("one too many").await?;
    succeeds(headwater, &format!("query default shop.orders --at {at}")).await?;
    for position in positions {
        ask(headwater, &format!("hold add default --at {position}")).await?;
    }
    let hold = format!("hold add default --at {at}");
    headwater
        .paste(&headwater.printed(&hold, 2).await?, "hold release", &[("NUMBER", "1")])
        .await?;
    ask(headwater, &hold).await?;

    // Each shorter window is an entry.
    for hours in [48, 47].repeat(TRASH_ENTRIES_PER_DEPLOYMENT) {
        let change = json!({ "point_in_time_window_hours": hours });
        headwater
            .json_by_http("POST /api/v1/deployments/twin/schedule", "admin.key", Some(&change))
            .await?;
    }
    let shorten = "schedule set twin --window 1h";
    let error = headwater.printed(shorten, 5).await?;
    headwater
        .paste(&error, "trash purge", &[("ID", "100"), ("FILE", "node/cluster.key")])
        .await?;
    ask(headwater, shorten).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "loses three daemons one after another"]
async fn advice_on_lost_daemons_works() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(server("8.0")).await?;
    fill(source.client(), "orders", 0..10).await?;
    let mut trio = ThreeDaemons::start(env.headwater()?, 3).await?;
    trio.until_whole().await?;
    trio.start_agent(0)?;
    let store = trio.commands().shared_store();
    succeeds(
        trio.commands(),
        &format!("deployment add default --uri {}", source.uri()),
    )
    .await?;
    succeeds(trio.commands(), &format!("query default shop.orders --store {store}")).await?;

    let owner = trio.owner().await?;
    let remove = format!("cluster remove {} --yes", trio.node_at(owner).await?);
    let error = trio.commands().printed(&remove, 5).await?;
    trio.commands().paste(&error, "cluster drain", &[]).await?;
    trio.until_moved_from(owner).await?;

    trio.daemon(2)?.kill()?;
    let diagnosis = until_printed(trio.commands(), "doctor", "if it is gone").await?;
    until("the removal", || async {
        Ok(trio.commands().paste(&diagnosis, "cluster remove", &[]).await.ok())
    })
    .await?;
    let has_two = |view: &Value| (view["nodes"].as_array()?.len() == 2).then_some(());
    trio.until("two nodes", &["cluster", "status"], has_two).await?;

    trio.daemon(1)?.kill()?;
    let status = until_printed(trio.commands(), "cluster status", "No leader").await?;
    let error = until_printed(trio.commands(), "deployment stop default", "needs no daemon").await?;
    trio.daemon(0)?.kill()?;
    for message in [status, error] {
        let machine = env.headwater()?;
        let values = [("NAME", "default"), ("URI", store.as_str()), ("DIR", "node")];
        says(&machine.paste(&message, "restore", &values).await?, 0, &["shop.orders"])?;
        until("the recovery", || async {
            Ok(machine.paste(&message, "cluster recover", &values).await.ok())
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for a daemon that does not run, and for two recoveries"]
async fn advice_on_a_new_machine_works() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(server("8.0")).await?;
    fill(source.client(), "orders", 0..10).await?;
    let uri = source.uri();
    let store = format!("file:{}/store", env.path().display());
    let vault = format!("file:{}", env.new_folder("vault")?.display());
    let mut headwater = copying(env.headwater()?, &vault, "").with_store(&store);
    headwater.start_daemon().await?;
    headwater.daemon()?.kill()?;

    let error = until_printed(&headwater, "status", "--service").await?;
    let mut start = headwater.pasted(&error, "daemon", &[])?;
    // The defaults would use a directory and a port that are not this test's.
    start
        .env("HEADWATER_NODE_DIR", "node")
        .env("HEADWATER_STORE_URI", &store);
    start.env("HEADWATER_NET_LISTEN", format!("127.0.0.1:{}", headwater.port()));
    let daemon = Process::start("the daemon", start.stderr(Stdio::null()))?;
    headwater.start_agent().await?;

    let diagnosis = until_printed(&headwater, "doctor", "deployment add").await?;
    let error = headwater.printed("deployment show", 4).await?;
    for message in [diagnosis, error] {
        headwater
            .paste(
                &message,
                "deployment add",
                &[("NAME", "default"), ("URI", &uri), ("…", &uri)],
            )
            .await?;
    }
    until_catalogued(&headwater, &store).await?;
    until_catalogued(&headwater, &vault).await?;
    headwater.agent()?.kill()?;
    drop(daemon);

    std::fs::remove_file(env.path().join("store/cluster"))?;
    for store in [store, vault] {
        let machine = env.headwater()?;
        let start = format!(
            "daemon --dir rejected --store {store} --listen 127.0.0.1:{}",
            machine.port()
        );
        let error = Headwater::end(machine.shell(&start)).await?.stderr;
        machine
            .paste(&error, "cluster recover", &[("URI", &store), ("DIR", "node")])
            .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "restarts its source, and compares it five times"]
async fn advice_on_a_diverged_source_works() -> Result<()> {
    let mut case = twins(&[("HEADWATER_CHECKS_SOURCE_INTERVAL", "0s")]).await?;
    case.env.expect_error("damage: source/");
    case.env.expect_error("changes matched no document");
    alone(&mut case.source, 0, async |db| {
        fill(db.client(), "orders", 10..11).await
    })
    .await?;
    case.source.primary().await?;
    let headwater = &case.headwater;

    let update = doc! { "update": "orders", "updates": [{ "q": { "_id": 10 }, "u": { "$inc": { "n": 1 } } }] };
    case.run("shop", update).await?;
    case.stored().await?;
    let findings = headwater.printed("verify source twin --full --dry-run", 10).await?;
    // The head notices the change without a document when it merges its layers for a snapshot.
    ask(headwater, "snapshot take default --wait").await?;
    let alert = until_printed(headwater, "alerts list", "ran without its replica set").await?;
    let log = std::fs::read_to_string(headwater.log("daemon"))?;
    for (text, start) in [
        (&findings, ""),
        (&alert, "ran without its replica set"),
        (&log, "matched no document; "),
    ] {
        let (_, message) = text.split_once(start).context(start)?;
        headwater.paste(message, "verify source", &[]).await?;
    }
    headwater
        .printed("verify source twin --full --dry-run", 0)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits until a restore is held up"]
async fn advice_on_an_interrupted_restore_works() -> Result<()> {
    let case = twins(&[]).await?;
    let headwater = &case.headwater;
    let mut target = case.env.mongod(server("8.0").mongod).await?;
    target.stop().await?;

    let line = format!(
        "restore default --at latest --to-uri 'mongodb://{}/?serverSelectionTimeoutMS=1000' --yes",
        target.address()
    );
    let interrupted = async || {
        let output = headwater.folder().join("restore.txt");
        let mut restore = Process::start("the restore", headwater.shell(&line).stderr(File::create(&output)?))?;
        until_written(&output, "held up").await?;
        restore.stop().await?;
        until_written(&output, "follow it again").await
    };
    for start in ["held up", "follow it again"] {
        let printed = interrupted().await?;
        let (_, message) = printed.split_once(start).context(start)?;
        headwater.paste(message, "restores cancel", &[]).await?;
    }

    let printed = interrupted().await?;
    target.start_again().await?;
    headwater.paste(&printed, "restores wait", &[]).await?;
    assert_eq!(count(target.client(), "shop", "orders").await?, 10);
    Ok(())
}
