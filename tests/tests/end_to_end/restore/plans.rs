//! The plan of a restore, and its result: names, counts, accounts, expiry, refusals.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_model::Ts;
use headwater_tests::verification::{until_complete, until_stored};
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment};
use mongodb::Client;
use serde_json::Value;

async fn run(client: &Client, database: &str, command: Document) -> Result<()> {
    let done = client.database(database).run_command(command.clone()).await;
    done.map(drop).with_context(|| format!("{command}"))
}

async fn insert(client: &Client, database: &str, collection: &str, count: i32) -> Result<()> {
    let documents: Vec<Document> = (0..count).map(|id| doc! { "_id": id, "n": id }).collect();
    run(client, database, doc! { "insert": collection, "documents": documents }).await
}

async fn count(client: &Client, database: &str, collection: &str) -> Result<u64> {
    let collection = client.database(database).collection::<Document>(collection);
    Ok(collection.count_documents(doc! {}).await?)
}

/// A source whose collections were created, renamed and dropped after the first image. Returns the instants before and after
/// that.
async fn source_with_a_past(env: &TestEnvironment) -> Result<(ReplicaSet, Headwater, Ts, Ts)> {
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let client = source.client();
    insert(client, "shop", "people", 50).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    insert(client, "shop", "young", 1000).await?;
    let ttl = doc! { "key": { "at": 1 }, "name": "at_1", "expireAfterSeconds": 3600 };
    run(client, "shop", doc! { "createIndexes": "young", "indexes": [ttl] }).await?;
    run(client, "crm", doc! { "create": "only there" }).await?;
    for (database, user) in [("shop", "app"), ("crm", "clerk"), ("admin", "boss")] {
        run(
            client,
            database,
            doc! { "createUser": user, "pwd": "x", "roles": ["read"] },
        )
        .await?;
    }
    let before = source.mark("before").await?;
    let rename = doc! { "renameCollection": "shop.people", "to": "shop.staff" };
    run(client, "admin", rename).await?;
    run(
        client,
        "shop",
        doc! { "delete": "staff", "deletes": [{ "q": { "n": { "$lt": 8 } }, "limit": 0 }] },
    )
    .await?;
    run(client, "shop", doc! { "drop": "young" }).await?;
    run(client, "crm", doc! { "dropDatabase": 1 }).await?;
    let after = source.mark("after").await?;
    until_stored(&headwater, after).await?;
    Ok((source, headwater, before, after))
}

async fn plan(headwater: &Headwater, at: Ts, more: &[&str]) -> Result<Value> {
    let at = at.to_string();
    let arguments = ["restore", "default", "--at", &at, "--to-archive", "-", "--dry-run"];
    headwater.json(&[&arguments, more].concat()).await
}

/// The namespaces in a plan that belong to the test, with their number of documents.
fn namespaces(plan: &Value) -> Vec<(String, u64)> {
    let listed = plan["namespaces"].as_array().into_iter().flatten();
    let named = listed.filter_map(|one| Some((one["from"].as_str()?.to_owned(), one["documents"].as_u64()?)));
    named
        .filter(|(name, _)| name.starts_with("shop.") || name.starts_with("crm."))
        .collect()
}

fn list(plan: &Value, name: &str) -> Vec<String> {
    let lines = plan[name].as_array().into_iter().flatten();
    lines.filter_map(|line| line.as_str().map(str::to_owned)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn names_counts_and_accounts_are_those_of_the_instant() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, headwater, before, after) = source_with_a_past(&env).await?;
    let named = |names: &[(&str, u64)]| {
        names
            .iter()
            .map(|(name, n)| ((*name).to_owned(), *n))
            .collect::<Vec<_>>()
    };
    let then = plan(&headwater, before, &[]).await?;
    ensure!(
        namespaces(&then) == named(&[("crm.only there", 0), ("shop.people", 50), ("shop.young", 1000)]),
        "{then:#}"
    );
    let now = plan(&headwater, after, &[]).await?;
    ensure!(namespaces(&now) == named(&[("shop.staff", 42)]), "{now:#}");
    let chosen = plan(
        &headwater,
        before,
        &["--ns-include", "shop.*", "--ns-exclude", "shop.young", "--with-users"],
    )
    .await?;
    ensure!(namespaces(&chosen) == named(&[("shop.people", 50)]), "{chosen:#}");
    ensure!(list(&chosen, "accounts") == ["user shop.app"], "{chosen:#}");
    ensure!(
        list(&chosen, "notes")
            .iter()
            .any(|remark| remark.contains("--all-users")),
        "{chosen:#}"
    );
    let all = plan(&headwater, before, &["--ns-include", "shop.*", "--all-users"]).await?;
    ensure!(list(&all, "accounts").len() == 3, "{all:#}");
    ensure!(
        list(&all, "expiring") == ["shop.young: documents are deleted 1 hour after the time in their field at"],
        "{all:#}"
    );

    // A name that matches nothing is a typing error, unless a loss explains it.
    let is_held = |listed: &Value| listed[0]["holds"].get(0).map(drop);
    headwater
        .until("the hold of the loss", &["hold", "list"], is_held)
        .await?;
    for (at, missing, code, offered) in [
        (before, "shop.staff", 2, "shop.people"),
        (after, "shop.young", 8, "shop.staff"),
    ] {
        let line = format!("restore default --at {at} --to-dir nowhere --ns-include {missing}");
        let ended = headwater.run(line.split(' ')).await?;
        ensure!(ended.code == code && ended.stderr.contains(offered), "{}", ended.stderr);
    }

    // Restores a collection that was created after the newest image.
    let rescue = [
        "--ns-include",
        "shop.young",
        "--ns-rename",
        "shop.young=shop.rescued",
        "--no-expiry",
    ];
    let (uri, at) = (source.uri(), before.to_string());
    let rescued = headwater
        .run(
            ["restore", "default", "--at", &at, "--to-uri", &uri, "--yes"]
                .into_iter()
                .chain(rescue),
        )
        .await?;
    ensure!(rescued.code == 0, "{}", rescued.stderr);
    ensure!(count(source.client(), "shop", "rescued").await? == 1000);
    let listed = source
        .client()
        .database("shop")
        .run_command(doc! { "listIndexes": "rescued" })
        .await?;
    ensure!(
        listed.to_string().contains("at_1") && !listed.to_string().contains("expireAfter"),
        "{listed}"
    );
    let last = rescued.stdout.trim().lines().last().unwrap_or_default().to_owned();
    for part in ["1000 documents", "shop.young", &at, " s; the target rejected nothing"] {
        ensure!(last.contains(part), "{last}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_cannot_succeed_is_refused_before_it_writes_and_a_refused_index_costs_itself() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, headwater, before, _) = source_with_a_past(&env).await?;
    let mut spec = ReplicaSetSpec::single().not_replayable();
    spec.mongod
        .arguments
        .extend(["--setParameter", "enableTestCommands=1"].map(str::to_owned));
    let target = env.replica_set(spec).await?;
    let (at, uri) = (before.to_string(), target.uri());
    let restore = async |uri: &str, more: &[&str]| {
        let arguments = ["restore", "default", "--at", &at, "--to-uri", uri, "--yes"];
        headwater.run(arguments.iter().chain(more)).await
    };
    let with_database = uri.replacen("/?", "/shop_copy?", 1);
    for (uri, more, code, reason) in [
        (
            source.uri().as_str(),
            &[
                "--dry-run",
                "--ns-include",
                "shop.people",
                "--ns-rename",
                "shop.people=shop.staff",
            ][..],
            5,
            "--drop",
        ),
        (
            &with_database,
            &["--dry-run", "--ns-include", "shop.*"],
            2,
            "--ns-rename 'shop.*=shop_copy.*'",
        ),
        (
            "mongodb://127.0.0.1:1/?serverSelectionTimeoutMS=500",
            &["--dry-run"],
            5,
            "cannot be reached",
        ),
    ] {
        let refused = restore(uri, more).await?;
        ensure!(
            refused.code == code && refused.stderr.contains(reason),
            "{uri}: {} {}",
            refused.code,
            refused.stderr
        );
    }
    let fail = doc! { "failCommands": ["createIndexes"], "errorCode": 67 };
    run(
        target.client(),
        "admin",
        doc! { "configureFailPoint": "failCommand", "mode": "alwaysOn", "data": fail },
    )
    .await?;
    let incomplete =
        tokio::time::timeout(Duration::from_secs(60), restore(&uri, &["--ns-include", "shop.*"])).await??;
    ensure!(incomplete.code == 12, "{} {}", incomplete.code, incomplete.stderr);
    let last = incomplete.stdout.trim().lines().last().unwrap_or_default();
    ensure!(last.contains("incomplete: index at_1 of shop.young"), "{last}");
    ensure!(
        count(target.client(), "shop", "young").await? == 1000 && count(target.client(), "shop", "people").await? == 50
    );
    let shown = headwater.json(&["restores", "show", "1"]).await?;
    ensure!(
        shown["state"] == "finished" && list(&shown, "left_out").len() == 1,
        "{shown:#}"
    );
    Ok(())
}

/// The user removes the obstacle, and resumes the restore. Data that are at the target already are not written again.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_failed_continues_when_it_is_resumed() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (_source, headwater, before, _) = source_with_a_past(&env).await?;
    let mut spec = ReplicaSetSpec::single().not_replayable();
    spec.mongod
        .arguments
        .extend(["--setParameter", "enableTestCommands=1"].map(str::to_owned));
    let target = env.replica_set(spec).await?;
    let unauthorized = doc! { "failCommands": ["createIndexes"], "errorCode": 13 };
    let fail = |mode: &str| doc! { "configureFailPoint": "failCommand", "mode": mode, "data": unauthorized.clone() };
    run(target.client(), "admin", fail("alwaysOn")).await?;
    let (at, uri) = (before.to_string(), target.uri());
    let failed = headwater
        .run(["restore", "default", "--at", &at, "--to-uri", &uri, "--yes"])
        .await?;
    ensure!(
        failed.code == 1 && failed.stderr.contains("headwater restores resume 1"),
        "{}",
        failed.stderr
    );
    run(target.client(), "admin", fail("off")).await?;
    let mark = doc! { "insert": "young", "documents": [{ "_id": "mine" }] };
    run(target.client(), "shop", mark).await?;
    headwater.paste(&failed.stderr, "restores resume", &[]).await?;
    ensure!(
        count(target.client(), "shop", "young").await? == 1001,
        "the collection was not restored again from its beginning"
    );
    let again = headwater.run(["restores", "resume", "1"]).await?;
    ensure!(again.code == 5, "{} {}", again.code, again.stderr);
    Ok(())
}
