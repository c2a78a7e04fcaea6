//! `--drop` replaces a collection only by a complete one.

use anyhow::{Context, Result, ensure};
use bson::{DateTime, doc};
use headwater_tests::contents::{self, Contents, Scope};
use headwater_tests::filler_data::noise;
use headwater_tests::{Headwater, ReplicaSet, damage, until};
use mongodb::Client;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::setup::case::{Case, count, fill, login, names, run, says};

/// Gives `shop` a collection of every kind. `version` makes their documents, indexes and pipelines differ.
async fn furnish(client: &Client, version: i32) -> Result<()> {
    let run = async |command| run(client, "shop", command).await;
    let mut rng = SmallRng::seed_from_u64(1);
    run(doc! { "dropDatabase": 1 }).await?;
    run(doc! { "create": "log", "capped": true, "size": 1 << 20 }).await?;
    run(doc! { "create": "weather", "timeseries": { "timeField": "t", "metaField": "m" } }).await?;
    for name in ["customers", "log", "orders", "sessions", "weather"] {
        let t = DateTime::from_millis(0);
        let document = |id| doc! { "_id": id, "n": id, "t": t, "m": version, "noise": noise(&mut rng, 300) };
        run(doc! { "insert": name, "documents": (0..1000 + version).map(document).collect::<Vec<_>>() }).await?;
        let index = doc! { "key": { "n": 1 }, "name": format!("n{version}"), "unique": name != "weather" };
        run(doc! { "createIndexes": name, "indexes": [index] }).await?;
    }
    run(doc! { "create": "open", "viewOn": "orders", "pipeline": [{ "$limit": version }] }).await?;
    Ok(())
}

/// A protected source with the new state, and a target with the old one.
async fn old_and_new() -> Result<(Case, ReplicaSet)> {
    let case = Case::new().await?;
    let target = case.target().await?;
    furnish(case.source.client(), 2).await?;
    furnish(target.client(), 1).await?;
    case.protect().await?;
    Ok((case, target))
}

async fn read(server: &ReplicaSet) -> Result<Contents> {
    contents::read(server.client(), Scope::Users).await
}

/// The collections that are still old. Fails if one is neither wholly old nor wholly new.
async fn still_old(target: &ReplicaSet, old: &Contents, new: &Contents) -> Result<Vec<String>> {
    let (found, mut still) = (read(target).await?, Vec::new());
    for (name, wanted) in &new.collections {
        let found = found.collections.get(name).with_context(|| format!("{name} is gone"))?;
        if found != wanted {
            let held = (found.documents.len(), found.indexes.keys());
            ensure!(
                *found == old.collections[name],
                "{name} is neither old nor new: {held:?}"
            );
            still.push(name.clone());
        }
    }
    Ok(still)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_still_writes_costs_no_collection() -> Result<()> {
    let (case, target) = old_and_new().await?;
    let writes = async {
        for id in 10_000..i32::MAX {
            // A rename interrupts a write now and then.
            _ = fill(target.client(), "sessions", id..id + 1).await;
        }
    };
    let options = ["--to-uri", &target.uri(), "--drop"];
    tokio::select! {
        ended = case.restore(&options) => says(&ended?, 0, &[])?,
        () = writes => {}
    }
    let (mut wanted, mut found) = (read(&case.source).await?, read(&target).await?);
    ensure!(count(target.client(), "shop", "sessions").await? >= 1002);
    wanted.collections.remove("shop.sessions");
    found.collections.remove("shop.sessions");
    wanted.require_equal(&found)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_costs_one_collection_and_the_error_lists_the_state_of_each() -> Result<()> {
    let (case, target) = old_and_new().await?;
    let (old, new) = (read(&target).await?, read(&case.source).await?);
    let data = doc! { "failCommands": ["createIndexes"], "namespace": "shop.headwater-restore.orders", "errorCode": 8 };
    let fail = doc! { "configureFailPoint": "failCommand", "mode": { "times": 1 }, "data": data };
    run(target.client(), "admin", fail).await?;
    let ended = case.restore(&["--to-uri", &target.uri(), "--drop"]).await?;
    ensure!(still_old(&target, &old, &new).await? == ["shop.orders"]);
    let states = "as before the restore: shop.orders; restored: shop.customers, shop.log, shop.open, shop.sessions, shop.weather";
    says(&ended, 1, &[states])?;
    says(&case.headwater.run(["restores", "resume", "1"]).await?, 0, &[])?;
    says(&case.headwater.run(["restores", "wait", "1"]).await?, 0, &[])?;
    new.require_equal(&read(&target).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn collections_that_are_younger_than_the_instant_are_named() -> Result<()> {
    let case = Case::new().await?;
    fill(case.source.client(), "orders", 0..10).await?;
    case.protect().await?;
    let before = case.stored().await?;
    fill(case.source.client(), "applied_migrations", 0..1).await?;
    let options = ["--to-uri", &case.source.uri(), "--ns-include", "shop.*", "--drop"];
    let plan = case
        .restore_at(&before, &[&options[..], &["--dry-run"]].concat())
        .await?;
    says(&plan, 0, &["shop.applied_migrations"])?;
    let done = case.restore_at(&before, &options).await?;
    ensure!(done.stdout.contains("shop.applied_migrations"), "{done:?}");
    ensure!(names(case.source.client(), "shop").await? == ["applied_migrations", "orders"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_right_to_hold_both_the_plan_says_what_is_dropped_first() -> Result<()> {
    let case = Case::new().await?;
    let (target, root) = case.guarded_target().await?;
    let privilege = |collection: &str, actions: &[&str]| doc! { "resource": { "db": "shop", "collection": collection }, "actions": actions };
    let on_orders = privilege(
        "orders",
        &["find", "insert", "createCollection", "dropCollection", "listIndexes"],
    );
    let privileges = [on_orders, privilege("", &["listCollections"])];
    run(
        &root,
        "shop",
        doc! { "createRole": "loader", "privileges": privileges.to_vec(), "roles": [] },
    )
    .await?;
    run(
        &root,
        "shop",
        doc! { "createUser": "ann", "pwd": "x", "roles": ["loader"] },
    )
    .await?;
    fill(&root, "orders", 0..3).await?;
    fill(case.source.client(), "orders", 0..10).await?;
    case.protect().await?;
    let ended = case
        .restore(&["--to-uri", &login(&target, "shop", "ann"), "--drop"])
        .await?;
    says(&ended, 0, &["dropped before", "insert, listIndexes on shop"])?;
    ensure!(count(&root, "shop", "orders").await? == 10);
    Ok(())
}

/// The commands by which a restore changes a target.
const WRITES: [&str; 7] = [
    "create",
    "insert",
    "createIndexes",
    "dropIndexes",
    "renameCollection",
    "drop",
    "collMod",
];

/// Lets so many writes of a restore pass, and disturbs all later ones. Returns how many were disturbed before.
async fn disturb(target: &ReplicaSet, after: i32, mut how: bson::Document) -> Result<i64> {
    how.extend(doc! { "failCommands": WRITES.to_vec(), "appName": "headwater restore" });
    let command = doc! { "configureFailPoint": "failCommand", "mode": { "skip": after }, "data": how };
    let reply = run(target.client(), "admin", command).await?;
    Ok(reply
        .get_i64("count")
        .or_else(|_| reply.get_i32("count").map(i64::from))?)
}

/// Ends the disturbance, and waits until the target has carried out the commands that it has received.
async fn calm(target: &ReplicaSet) -> Result<()> {
    run(
        target.client(),
        "admin",
        doc! { "configureFailPoint": "failCommand", "mode": "off" },
    )
    .await?;
    until("the commands of the restore to end", || async {
        let writes: Vec<_> = WRITES
            .map(|name| doc! { format!("command.{name}"): { "$exists": true } })
            .into();
        let running = run(target.client(), "admin", doc! { "currentOp": 1, "$or": writes }).await?;
        Ok(running.get_array("inprog")?.is_empty().then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; the gate fails one restore, and kills another"]
async fn a_restore_that_is_interrupted_at_random_steps_leaves_each_collection_old_or_new() -> Result<()> {
    let seed = std::env::var("HEADWATER_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let rounds = 60;
    let mut rng = SmallRng::seed_from_u64(seed);
    let (mut case, target) = old_and_new().await?;
    let (at, new) = (case.stored().await?, read(&case.source).await?);
    let restore = [
        "restore",
        "default",
        "--yes",
        "--at",
        &at,
        "--to-uri",
        &target.uri(),
        "--drop",
    ];
    let mut mixed = 0;
    for round in 1..=rounds {
        furnish(target.client(), 1).await?;
        let (old, id) = (read(&target).await?, round.to_string());
        // The restore sends 27 writes. The last rounds interrupt the replacements, which are its last seven.
        let after = rng.random_range(if round > rounds / 2 { 21..27 } else { 0..21 });
        eprintln!("HEADWATER_SEED={seed}, round {round}: after {after} writes");
        let kills = round % 2 == 0;
        if kills {
            let before = disturb(&target, after, doc! { "blockConnection": true, "blockTimeMS": 500 }).await?;
            #[expect(clippy::disallowed_methods, reason = "the command runs beside the test")]
            let follower = tokio::spawn(Headwater::end(case.headwater.command(restore)));
            let wait = doc! { "waitForFailPoint": "failCommand", "timesEntered": before + 1, "maxTimeMS": 120_000 };
            run(target.client(), "admin", wait).await?;
            case.headwater.daemon()?.kill()?;
            follower.abort();
        } else {
            disturb(&target, after, doc! { "errorCode": 8 }).await?;
            says(&case.headwater.run(restore).await?, 1, &[])?;
        }
        calm(&target).await?;
        mixed += usize::from((1..6).contains(&still_old(&target, &old, &new).await?.len()));
        if kills {
            case.headwater.start_daemon().await?
        } else {
            says(&case.headwater.run(["restores", "resume", &id]).await?, 0, &[])?
        }
        let is_over = |shown: &serde_json::Value| (shown["state"] != "running").then_some(());
        case.headwater
            .until("the end", &["restores", "show", &id], is_over)
            .await?;
        says(&case.headwater.run(["restores", "wait", &id]).await?, 0, &[])?;
        new.require_equal(&read(&target).await?)?;
    }
    ensure!(mixed > 0, "no round interrupted the replacements");

    // No agent may read the lost block from the source again.
    case.env.expect_error(damage::PACK_IS_DAMAGED);
    case.headwater.agent()?.kill()?;
    furnish(target.client(), 1).await?;
    let old = read(&target).await?;
    case.headwater.daemon()?.stop().await?;
    let place = rng.random_range(0.2..0.8);
    damage::flip(&damage::objects(&case.headwater, ".pack")?[0], |length| {
        (length as f64 * place) as usize
    })?;
    case.headwater.start_daemon().await?;
    let ended = case.headwater.run(restore).await?;
    ensure!(ended.code != 0 && ended.stderr.contains("lost"), "{ended:?}");
    ensure!(!still_old(&target, &old, &new).await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_functions_are_replaced_on_a_server_that_cannot_drop_them() -> Result<()> {
    let case = Case::on("6.0").await?;
    let function = |name: &str| doc! { "insert": "system.js", "documents": [{ "_id": name }] };
    case.run("shop", function("earlier")).await?;
    case.protect().await?;
    let at = case.stored().await?;
    case.run("shop", function("later")).await?;

    says(
        &case
            .restore_at(&at, &["--to-uri", &case.source.uri(), "--drop"])
            .await?,
        0,
        &[],
    )?;
    assert_eq!(count(case.source.client(), "shop", "system.js").await?, 1);
    assert_eq!(names(case.source.client(), "shop").await?, ["system.js"]);
    Ok(())
}
