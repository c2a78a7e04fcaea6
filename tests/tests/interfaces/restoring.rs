//! `restore` and `restores`, with every destination and option.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::{Process, until};
use serde_json::{Value, json};

use crate::live::{Live, until_running};
use crate::past::with;

/// The options that select and rename namespaces, in a plan and in a directory.
pub async fn into_directories_and_archives(live: &Live) -> Result<()> {
    let (dir, archive) = (live.new_path("dump")?, live.new_path("archive")?);
    let choice = [
        "--ns-include",
        "shop.*",
        "--ns-exclude",
        "shop.logs",
        "--ns-rename",
        "shop.*=copy.*",
    ];
    let to_dir = [&["shop", "--at", "latest", "--to-dir", &dir][..], &choice].concat();
    let plan = live
        .shows("restore", &[&to_dir[..], &["--dry-run"]].concat(), "RestorePlan")
        .await?;
    let planned: Vec<_> = plan["namespaces"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|ns| &ns["to"])
        .collect();
    ensure!(planned == ["copy.orders"], "{plan}");
    ensure!(!Path::new(&dir).exists(), "--dry-run wrote {dir}");
    live.ends(0, &[&["restore"], &to_dir[..]].concat()).await?;
    let written = |file: &str| Path::new(&dir).join(file).is_file();
    ensure!(written("copy/orders.bson") && !written("copy/logs.bson") && !written("shop/orders.bson"));

    let to_archive = ["restore", "shop", "--at", "latest", "--to-archive", &archive];
    live.ends(0, &to_archive).await?;
    ensure!(std::fs::metadata(&archive)?.len() > 1000, "an empty archive");
    let taken = live.ends(5, &to_archive).await?;
    ensure!(taken.stderr.contains("already exists"), "{taken:?}");
    let streamed = live
        .ends(0, &["restore", "shop", "--at", "latest", "--to-archive", "-"])
        .await?;
    ensure!(streamed.stdout.len() > 1000, "nothing came to standard output");
    Ok(())
}

/// Restores by every form of an instant, and checks that the data are those of that time.
pub async fn at_every_form_of_an_instant(live: &Live, snapshot: &str) -> Result<()> {
    let orders = live.source.client().database("shop").collection::<Document>("orders");
    let before = live.until_stored("before").await?;
    let written = live.headwater.json(&["snapshot", "show", "shop", snapshot]).await?;
    let now = written["at"]["t"].as_u64().context("no instant")?;
    orders.insert_one(doc! { "_id": 1000, "n": 1000 }).await?;
    // "Two seconds ago" can be restored once an entry of a later second is stored. An idle source writes one only every ten
    // seconds, so the test writes one itself.
    tokio::time::sleep(Duration::from_millis(2200)).await;
    live.until_stored("after").await?;
    let by_snapshot = format!("snapshot:{snapshot}");
    let wall_clock = date(now)?;
    // The form in the output of `--output json`, with its time.
    let document = written["at"].to_string();
    for (at, count) in [
        ("-2s", 201),
        ("latest", 201),
        (before.as_str(), 200),
        (&by_snapshot, 200),
        (&wall_clock, 200),
        (&document, 200),
    ] {
        let to = live.new_path("dump")?;
        // Writes a newer entry, so that "two seconds ago" is stored, however long the last command took.
        live.until_stored("plan").await?;
        let plan = [
            "shop",
            "--at",
            at,
            "--ns-include",
            "shop.orders",
            "--to-dir",
            &to,
            "--dry-run",
        ];
        let plan = live
            .shows("restore", &plan, "RestorePlan")
            .await
            .with_context(|| at.to_owned())?;
        ensure!(plan["at"]["t"].as_u64() >= Some(now), "{at}: {plan}");
        let real = [
            "restore",
            "shop",
            "--at",
            at,
            "--ns-include",
            "shop.orders",
            "--to-dir",
            &to,
        ];
        live.until_stored("restore").await?;
        live.ends(0, &real).await?;
        let bytes = std::fs::read(Path::new(&to).join("shop/orders.bson"))?;
        let found = documents_in(&bytes);
        ensure!(found == count, "{at} gave {found} documents instead of {count}");
    }
    let refused = live
        .ends(
            8,
            &["restore", "shop", "--at", "2001-02-03T04:05:06Z", "--to-dir", "none"],
        )
        .await?;
    ensure!(refused.stderr.contains("headwater timeline"), "{refused:?}");
    Ok(())
}

/// Counts BSON documents that follow each other.
fn documents_in(mut bytes: &[u8]) -> usize {
    let mut count = 0;
    while let Some(length) = bytes.first_chunk::<4>() {
        bytes = bytes.get(i32::from_le_bytes(*length) as usize..).unwrap_or_default();
        count += 1;
    }
    count
}

/// Formats a time in RFC 3339, with the program `date`.
fn date(seconds: u64) -> Result<String> {
    let mut date = std::process::Command::new("date");
    let shown = date
        .args(["-u", "-d", &format!("@{seconds}"), "+%Y-%m-%dT%H:%M:%SZ"])
        .output()?;
    Ok(String::from_utf8(shown.stdout)?.trim().to_owned())
}

/// Restores to a running server: confirmation, the variable, users, existing collections, and an incomplete restore.
pub async fn into_a_server(live: &Live) -> Result<()> {
    let uri = live.target.uri();
    let variable = [("HEADWATER_TARGET_URI", uri.as_str())];
    let restore = ["restore", "shop", "--at", "latest"];
    let unconfirmed = live.ends_with(2, &restore, &variable).await?;
    ensure!(unconfirmed.stderr.contains("--yes"), "{unconfirmed:?}");
    let shop = live.target.client().database("shop");
    let users = doc! { "usersInfo": 1 };
    let count = async |info: Document| anyhow::Ok(info.get_array("users")?.len());

    live.ends_with(0, &[&restore[..], &["--yes"]].concat(), &variable)
        .await?;
    ensure!(shop.collection::<Document>("orders").count_documents(doc! {}).await? >= 200);
    ensure!(
        count(shop.run_command(users.clone()).await?).await? == 0,
        "users were restored without being asked for"
    );
    let again = ["shop", "--at", "latest", "--to-uri", &uri, "--yes"];
    let in_the_way = live.headwater.run([&["restore"], &again[..]].concat()).await?;
    ensure!(in_the_way.code != 0, "{in_the_way:?}");
    let dropping = [&again[..], &["--drop", "--with-users"]].concat();
    let done = live.shows("restore", &dropping, "Restore").await?;
    ensure!(
        done["state"] == "finished" && done["documents_done"].as_u64() >= Some(200),
        "{done}"
    );
    ensure!(
        count(shop.run_command(users).await?).await? == 1,
        "--with-users restored no user"
    );

    // The server refuses to list its indexes, so the restored data cannot be verified.
    let admin = live.target.client().database("admin");
    let data = doc! { "failCommands": ["listIndexes"], "errorCode": 13 };
    let fail = |mode: &str| doc! { "configureFailPoint": "failCommand", "mode": mode, "data": data.clone() };
    admin.run_command(fail("alwaysOn")).await?;
    let unverified = live.ends(9, &[&["restore"], &dropping[..]].concat()).await;
    admin.run_command(fail("off")).await?;
    unverified?;
    Ok(())
}

/// A restore continues without the command that started it, until it is cancelled.
pub async fn followed_and_cancelled(live: &Live) -> Result<()> {
    // With this option, the plan would wait a minute for the frozen target.
    let uri = live.target.uri().replace("&serverSelectionTimeoutMS=60000", "");
    let server = live.target.process().context("no target")?;
    server.freeze()?;
    let mut command = live
        .headwater
        .command(["restore", "shop", "--at", "latest", "--to-uri", &uri, "--drop", "--yes"]);
    let output = live.new_path("output")?;
    let mut following = Process::start("headwater restore", command.stderr(File::create(&output)?))?;
    let id = until_running(live).await?;
    until("a command that follows its restore", || async {
        // The restore may leave a step before the command has printed it.
        let step = live.headwater.json(&["restores", "show", &id]).await?;
        let step = format!("{}: ", step["step"].as_str().context("no step")?);
        Ok(std::fs::read_to_string(&output)?.contains(&step).then_some(()))
    })
    .await?;
    let interrupted = following.stop().await?;
    ensure!(interrupted.code() == Some(130), "it ended with {interrupted}");
    let shown = live.shows("restores show", &[&id], "Restore").await?;
    ensure!(shown["state"] == "running", "{shown}");
    let cancelled = live.shows("restores cancel", &[&id], "Restore").await?;
    ensure!(cancelled["state"] == "cancelled", "{cancelled}");
    server.resume()?;
    live.ends(1, &["restores", "wait", &id]).await?;

    let all = live.shows("restores list", &[], "list of Restore").await?;
    let all = all.as_array().context("no list")?;
    let finished = all
        .iter()
        .find(|restore| restore["state"] == "finished")
        .context("none finished")?;
    let waited = live
        .shows("restores wait", &[&finished["id"].to_string()], "Restore")
        .await?;
    ensure!(waited["id"] == finished["id"], "{waited}");
    Ok(())
}

/// A restore that has failed continues when it is resumed. Its target comes from a file.
pub async fn resumed(live: &Live) -> Result<()> {
    let file = live.new_path("target.uri")?;
    std::fs::write(&file, live.target.uri())?;
    let admin = live.target.client().database("admin");
    let data = doc! { "failCommands": ["createIndexes"], "errorCode": 13 };
    let fail = |mode: &str| doc! { "configureFailPoint": "failCommand", "mode": mode, "data": data.clone() };
    let restore = format!(
        "restore shop --at latest --ns-include shop.orders --ns-rename shop.*=resumed.* --to-uri-file {file} --yes"
    );
    admin.run_command(fail("alwaysOn")).await?;
    let failed = live.says(1, &restore).await;
    admin.run_command(fail("off")).await?;
    let failed = failed?.stderr;
    let (_, id) = failed.split_once("restores resume ").with_context(|| failed.clone())?;
    let id: String = id.chars().take_while(char::is_ascii_digit).collect();
    let done = live.shows("restores resume", &[&id], "Restore").await?;
    let orders = live
        .target
        .client()
        .database("resumed")
        .collection::<Document>("orders");
    ensure!(
        done["state"] == "finished" && orders.list_index_names().await?.len() == 2,
        "{done}"
    );
    Ok(())
}

/// The fields of a request about accounts, expiry and older targets, in a plan and in a restore.
pub async fn options_by_http(live: &Live) -> Result<()> {
    let target = live.target.client();
    let (admin, shop) = (target.database("admin"), target.database("shop"));
    shop.run_command(doc! { "dropAllUsersFromDatabase": 1 }).await?;
    // With the features of the release before, the target counts as older than the source.
    let release: u32 = live.source.release().split('.').next().unwrap_or_default().parse()?;
    let mut older = doc! { "setFeatureCompatibilityVersion": format!("{}.0", release - 1) };
    if release >= 7 {
        older.insert("confirm", true);
    }
    admin.run_command(older).await?;

    let (plan, start) = (
        "POST /api/v1/deployments/shop/restores/plan",
        "POST /api/v1/deployments/shop/restores",
    );
    let plain = json!({ "at": "latest", "to": { "uri": live.target.uri() }, "include": ["past.*"], "with_users": true, "drop": true });
    let refused = live.answer(plan, Some(&plain)).await;
    ensure!(
        refused
            .as_ref()
            .is_err_and(|error| error.to_string().contains("--allow-older-target")),
        "{refused:?}"
    );
    let allowed = with(&plain, &json!({ "allow_older_target": true }));
    let all = with(&allowed, &json!({ "all_users": true, "no_expiry": true }));
    let lengths =
        |plan: &Value| ["accounts", "expiring", "namespaces"].map(|list| plan[list].as_array().map_or(0, Vec::len));
    for (request, wanted) in [(&allowed, [0, 1, 4]), (&with(&all, &json!({ "limit": 1 })), [1, 0, 1])] {
        let planned = live.answer(plan, Some(request)).await?;
        ensure!(lengths(&planned) == wanted, "{request}: {planned}");
    }

    let started = live.answer(start, Some(&all)).await?;
    live.says(0, &format!("restores wait {}", started["id"])).await?;
    let users = shop.run_command(doc! { "usersInfo": 1 }).await?;
    ensure!(users.get_array("users")?.len() == 1, "all_users does nothing: {users}");
    let indexes = target
        .database("past")
        .run_command(doc! { "listIndexes": "people" })
        .await?
        .to_string();
    ensure!(
        indexes.contains("seen_1") && !indexes.contains(": 3600"),
        "no_expiry does nothing: {indexes}"
    );
    Ok(())
}

/// The settings of the server are part of a restore only on request.
pub async fn settings_by_http(live: &Live) -> Result<()> {
    let concern = doc! { "setDefaultRWConcern": 1, "defaultWriteConcern": { "w": "majority", "wtimeout": 60_000 } };
    live.source.client().database("admin").run_command(concern).await?;
    live.until_stored("with settings").await?;
    for with_settings in [false, true] {
        let request = json!({ "at": "latest", "to": "archive", "with_settings": with_settings });
        let restores = "POST /api/v1/deployments/shop/restores";
        let plan = live.answer(&format!("{restores}/plan"), Some(&request)).await?;
        let started = live.answer(restores, Some(&request)).await?;
        live.says(0, &format!("restores cancel {}", started["id"])).await?;
        for plan in [&plan, &started["plan"]] {
            let has_settings = plan["namespaces"].to_string().contains("config.settings");
            ensure!(has_settings == with_settings, "{request}: {plan}");
        }
    }
    Ok(())
}

/// A restore with rules replaces a collection of the source only on request, and keeps only what matches.
pub async fn rules_by_http(live: &Live) -> Result<()> {
    let guests = live.source.client().database("club").collection("guests");
    guests.insert_many((0..5).map(|id| doc! { "_id": id })).await?;
    live.until_stored("with guests").await?;

    let mut request = json!({
        "at": "latest", "to": { "uri": live.source.uri() }, "include": ["club.guests"], "drop": true,
        "rules": { "rules": [{ "ns": "club.guests", "filter": "{_id: 3}" }] },
    });
    let start = "POST /api/v1/deployments/shop/restores";
    let plan = format!("{start}/plan");
    for route in [&plan, start] {
        let rejected = live.answer(route, Some(&request)).await;
        ensure!(
            rejected
                .as_ref()
                .is_err_and(|error| error.to_string().contains("--replace-in-source")),
            "{route}: {rejected:?}"
        );
    }

    request["replace_in_source"] = json!(true);
    let planned = live.answer(&plan, Some(&request)).await?;
    live.require(&plan, "RestorePlan", &planned)?;
    ensure!(planned["rules"]["is_filtered"] == true, "{planned}");

    let id = live.answer(start, Some(&request)).await?["id"].to_string();
    let is_done = |restore: &Value| (restore["state"] == "finished").then_some(());
    live.headwater
        .until("the restore", &["restores", "show", &id], is_done)
        .await?;
    ensure!(guests.count_documents(doc! {}).await? == 1);
    Ok(())
}

/// A request can leave the collections out, or have them read back.
pub async fn additions_by_http(live: &Live) -> Result<()> {
    let start = "POST /api/v1/deployments/shop/restores";
    let plan = format!("{start}/plan");
    for skip_collections in [false, true] {
        let request =
            json!({ "at": "latest", "to": "archive", "with_users": true, "skip_collections": skip_collections });
        let planned = live.answer(&plan, Some(&request)).await?;
        let started = live.answer(start, Some(&request)).await?;
        live.says(0, &format!("restores cancel {}", started["id"])).await?;
        for plan in [&planned, &started["plan"]] {
            let has_orders = plan["namespaces"].to_string().contains("shop.orders");
            ensure!(has_orders != skip_collections, "{request}: {plan}");
        }
    }

    let request =
        json!({ "at": "latest", "to": { "uri": live.target.uri() }, "include": ["shop.orders"], "verify": true });
    let planned = live.answer(&plan, Some(&request)).await?;
    live.require(&plan, "RestorePlan", &planned)?;
    ensure!(planned["verify"].is_object(), "{planned}");
    let id = live.answer(start, Some(&request)).await?["id"].to_string();
    let done = live.prints("restores wait", &id, "Restore").await?;
    ensure!(done["verification"]["documents"] == 200, "{done}");

    let again = format!(
        "--at latest shop --ns shop.orders --to-uri {} --drop --yes",
        live.target.uri()
    );
    let done = live.prints("restore --verify", &again, "Restore").await?;
    ensure!(done["verification"]["verdict"] == "equal", "{done}");
    Ok(())
}
