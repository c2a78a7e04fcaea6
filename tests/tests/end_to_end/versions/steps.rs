//! Steps that the tests of all versions have in common.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result, ensure};
use bson::{DateTime, Document, doc};
use futures::TryStreamExt;
use headwater_tests::verification::{until_complete, until_stored};
use headwater_tests::wire::is_done;
use headwater_tests::{Ended, Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment};
use mongodb::Client;

pub fn single(version: &str) -> ReplicaSetSpec {
    ReplicaSetSpec::single().release(version).not_replayable()
}

/// Runs a command that must succeed with all its writes.
pub async fn run(client: &Client, db: &str, command: Document) -> Result<Document> {
    let reply = client.database(db).run_command(command.clone()).await;
    let reply = reply.with_context(|| format!("{command}"))?;
    ensure!(is_done(&reply), "{command}: {reply}");
    Ok(reply)
}

/// Restarts a set with access control, and with the users `root` and `headwater`. Returns the connection string of the
/// second one, which has these roles.
pub async fn require_login(env: &TestEnvironment, set: &mut ReplicaSet, roles: &[&str]) -> Result<String> {
    for (user, roles) in [("root", &["root"][..]), ("headwater", roles)] {
        run(
            set.client(),
            "admin",
            doc! { "createUser": user, "pwd": "secret", "roles": roles.to_vec() },
        )
        .await?;
    }
    let key = env.new_folder("key")?.join("key");
    fs::write(&key, "theKeyOfAllMembers")?;
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600))?;
    set.member_mut(0)
        .spec_mut()
        .arguments
        .push(format!("--keyFile={}", key.display()));
    set.restart_member(0).await?;
    Ok(as_user(&set.uri(), "headwater"))
}

pub fn as_user(uri: &str, user: &str) -> String {
    uri.replace("://", &format!("://{user}:secret@"))
}

/// Creates a time series in `shop`, with an index and 30 measurements.
pub async fn create_series(client: &Client, name: &str) -> Result<()> {
    run(
        client,
        "shop",
        doc! { "create": name, "timeseries": { "timeField": "t", "metaField": "m" } },
    )
    .await?;
    run(
        client,
        "shop",
        doc! { "createIndexes": name, "indexes": [{ "key": { "x": 1 }, "name": "by_x" }] },
    )
    .await?;
    measure(client, name, 0..30).await
}

/// Adds measurements of three sensors, a second apart, so that they go into the buckets that exist.
pub async fn measure(client: &Client, name: &str, numbers: Range<i64>) -> Result<()> {
    let measurement =
        |n| doc! { "_id": n, "t": DateTime::from_millis(1_700_000_000_000 + n * 1000), "m": n % 3, "x": n };
    let documents: Vec<Document> = numbers.map(measurement).collect();
    run(client, "shop", doc! { "insert": name, "documents": documents })
        .await
        .map(drop)
}

/// What an application sees of these collections, however the server stores them: documents and names of indexes.
pub async fn shown(client: &Client, names: &[&str]) -> Result<Vec<(Vec<Document>, Vec<String>)>> {
    let mut all = Vec::new();
    for name in names {
        let (db, collection) = name.split_once('.').context("a namespace")?;
        let collection = client.database(db).collection::<Document>(collection);
        let documents: Vec<Document> = collection
            .find(doc! {})
            .sort(doc! { "_id": 1 })
            .await?
            .try_collect()
            .await?;
        ensure!(!documents.is_empty(), "{name} is empty");
        let mut indexes = collection.list_index_names().await?;
        indexes.sort();
        all.push((documents, indexes));
    }
    Ok(all)
}

/// Backs a replica set up as the deployment `default`, and waits for the end of the initial sync.
pub async fn protected(env: &TestEnvironment, uri: &str) -> Result<Headwater> {
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(uri, "default").await?;
    until_complete(&headwater)
        .await
        .with_context(|| headwater.log_tail("daemon"))?;
    Ok(headwater)
}

/// Waits until the present state of the source is stored, and returns its instant.
pub async fn stored(headwater: &Headwater, source: &ReplicaSet) -> Result<String> {
    let now = source.mark("now").await?;
    until_stored(headwater, now).await?;
    Ok(now.to_string())
}

/// Restores an instant over what the target has, and reads it back.
pub async fn try_restore(headwater: &Headwater, at: &str, uri: &str, more: &[&str]) -> Result<Ended> {
    let arguments = [
        "restore", "default", "--at", at, "--to-uri", uri, "--drop", "--verify", "--yes",
    ];
    headwater.run(arguments.iter().chain(more)).await
}

pub async fn restore(headwater: &Headwater, at: &str, uri: &str, more: &[&str]) -> Result<()> {
    let ended = try_restore(headwater, at, uri, more).await?;
    ensure!(ended.code == 0, "{ended:?}");
    Ok(())
}

/// Requires that the backup finds no difference to its source.
pub async fn equals_source(headwater: &Headwater) -> Result<()> {
    let view = headwater.json(&["verify", "source", "default", "--full"]).await?;
    ensure!(view["state"] == "sound", "{view:#}");
    Ok(())
}

/// Waits until `status` shows this text.
pub async fn until_status_has(headwater: &Headwater, text: &str) -> Result<()> {
    let found = headwater_tests::until::until_with_backoff(text, || async {
        Ok(headwater.run(["status"]).await?.stdout.contains(text).then_some(()))
    });
    let found = found.await;
    found.context(headwater.run(["status"]).await?.stdout)
}
