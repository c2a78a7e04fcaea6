//! A source with a standby, and the steps that the tests of followers share.

use anyhow::{Context, Result, ensure};
use bson::{Bson, Document, doc};
use headwater_model::Ts;
use headwater_testkit::until_with_backoff;
use headwater_tests::verification::instant_of;
use headwater_tests::{Contents, Ended, Headwater, ReplicaSet, Scope, contents, until};
use mongodb::Client;
use serde_json::Value;

use crate::setup::case::{Case, fill, json, run, says};

/// The database in which a target has its mark.
pub const MARKS: &str = "headwater_follow";

/// Runs a command whose arguments have no spaces.
pub async fn command(headwater: &Headwater, line: &str) -> Result<Ended> {
    headwater.run(line.split_whitespace()).await
}

/// Orders a follower of the deployment `default`, which takes a step every second.
pub async fn order(headwater: &Headwater, uri: &str, options: &str) -> Result<Ended> {
    let line = format!("restore default --at latest --to-uri {uri} --follow --every 1s --yes {options}");
    command(headwater, &line).await
}

/// Starts such a follower, and returns its number once the target is loaded.
pub async fn follow(headwater: &Headwater, uri: &str, options: &str) -> Result<u64> {
    let loaded = order(headwater, uri, &format!("{options} --output json")).await?;
    says(&loaded, 0, &[]).with_context(|| headwater.log_tail("daemon"))?;
    json(&loaded)?["id"].as_u64().context("the restore has no number")
}

/// Waits until a follower shows something, and returns its restore. The daemons may be away meanwhile.
pub async fn until_shown(headwater: &Headwater, id: u64, what: &str, shows: impl Fn(&Value) -> bool) -> Result<Value> {
    let id = id.to_string();
    let show = ["restores", "show", &id];
    let found = until_with_backoff(what, || async {
        let restore = headwater.json(&show).await.ok();
        Ok(restore.filter(|restore| shows(&restore["follower"])))
    });

    match found.await {
        Ok(restore) => Ok(restore),
        Err(error) => Err(error.context(format!("{:?}", headwater.run(show).await))),
    }
}

pub async fn until_reached(headwater: &Headwater, id: u64, at: Ts) -> Result<Value> {
    let what = format!("the follower to reach {at}");
    until_shown(headwater, id, &what, |follower| instant_of(follower) >= Some(at)).await
}

/// The users' databases of a server. No command removes a validation option, so its default counts as its absence.
pub async fn contents_of(client: &Client) -> Result<Contents> {
    let mut found = contents::read(client, Scope::Users).await?;
    for collection in found.collections.values_mut() {
        collection.options.retain(|name, value| {
            !matches!(
                (name.as_str(), value.as_str()),
                ("validationLevel", Some("strict")) | ("validationAction", Some("error"))
            )
        });
    }
    Ok(found)
}

/// The collections of `shop` without what expires documents, which a target gets only with its promotion.
pub async fn shop_of(client: &Client) -> Result<Contents> {
    let mut found = contents_of(client).await?.only(&["shop"]);
    for collection in found.collections.values_mut() {
        collection.options.remove("expireAfterSeconds");
        for index in collection.indexes.values_mut() {
            index.remove("expireAfterSeconds");
            index.remove("prepareUnique");
        }
    }
    Ok(found)
}

/// The UUID of a collection of `shop`, which a reload changes.
pub async fn uuid_of(client: &Client, name: &str) -> Result<Bson> {
    let reply = run(
        client,
        "shop",
        doc! { "listCollections": 1, "filter": { "name": name } },
    )
    .await?;
    let listed = reply.get_document("cursor")?.get_array("firstBatch")?;
    let collection = listed.first().and_then(Bson::as_document).context("it is missing")?;
    collection.get_document("info")?.get("uuid").cloned().context("no UUID")
}

pub fn insert(collection: &str, document: Document) -> Document {
    doc! { "insert": collection, "documents": [document] }
}

pub fn index(collection: &str, definition: Document) -> Document {
    doc! { "createIndexes": collection, "indexes": [definition] }
}

pub fn update(collection: &str, filter: Document, change: Document) -> Document {
    doc! { "update": collection, "updates": [{ "q": filter, "u": change, "multi": true }] }
}

pub fn delete(collection: &str, filter: Document) -> Document {
    doc! { "delete": collection, "deletes": [{ "q": filter, "limit": 0 }] }
}

/// Adds to `n` of all orders. A follower that applied this twice or never would differ.
pub fn raise_orders(by: i32) -> Document {
    update("orders", doc! {}, doc! { "$inc": { "n": by } })
}

/// A protected source with a target.
pub struct Pair {
    pub target: ReplicaSet,
    /// The number of the last follower that was started.
    pub restore: u64,
    /// Dropped last.
    pub case: Case,
}

impl Pair {
    /// The source has 200 orders, which are enough for an alert about their loss. The target is empty.
    pub async fn new() -> Result<Pair> {
        let case = Case::new().await?;
        fill(case.source.client(), "orders", 0..200).await?;
        Pair::of(case).await
    }

    pub async fn of(case: Case) -> Result<Pair> {
        let (target, ()) = tokio::try_join!(case.target(), case.protect())?;
        Ok(Pair {
            target,
            restore: 0,
            case,
        })
    }

    pub async fn follow(&mut self, options: &str) -> Result<()> {
        self.restore = follow(&self.case.headwater, &self.target.uri(), options).await?;
        Ok(())
    }

    pub async fn command(&self, line: &str) -> Result<Ended> {
        command(&self.case.headwater, line).await
    }

    pub async fn promote(&self, options: &str) -> Result<Ended> {
        let uri = self.target.uri();
        self.command(&format!("promote default --to-uri {uri} --yes {options}"))
            .await
    }

    /// Runs commands in `shop` at the source. The agent stands still meanwhile, so that one step usually gets them all.
    pub async fn write(&mut self, commands: impl IntoIterator<Item = Document>) -> Result<()> {
        self.case.headwater.agent()?.freeze()?;
        for command in commands {
            self.case.run("shop", command).await?;
        }
        self.case.headwater.agent()?.resume()
    }

    pub async fn until(&self, what: &str, shows: impl Fn(&Value) -> bool) -> Result<Value> {
        let shown = until_shown(&self.case.headwater, self.restore, what, shows).await;
        shown.with_context(|| self.case.headwater.log_tail("daemon"))
    }

    pub async fn until_state(&self, state: &str) -> Result<Value> {
        self.until(state, |follower| follower["state"] == state).await
    }

    /// Waits until the follower says that the target has all writes so far, and returns that point in time.
    pub async fn catch_up(&self) -> Result<Ts> {
        let now = self.case.source.mark("now").await?;
        let reached = until_reached(&self.case.headwater, self.restore, now).await;
        reached.with_context(|| self.case.headwater.log_tail("daemon"))?;
        Ok(now)
    }

    /// The same, and requires that it is true.
    pub async fn require_caught_up(&self) -> Result<Ts> {
        let now = self.catch_up().await?;
        self.require_shop(&shop_of(self.case.source.client()).await?).await?;
        Ok(now)
    }

    pub async fn require_shop(&self, wanted: &Contents) -> Result<()> {
        wanted.require_equal(&shop_of(self.target.client()).await?)
    }

    /// Requires exactly these contents at the target, and so no mark either.
    pub async fn require_promoted(&self, wanted: &Contents) -> Result<()> {
        wanted.require_equal(&contents_of(self.target.client()).await?)
    }

    pub async fn source_contents(&self) -> Result<Contents> {
        contents_of(self.case.source.client()).await
    }

    /// The URI of the store, once that is enough for a restore. The catalog is written a moment after the first snapshot.
    pub async fn store(&self) -> Result<String> {
        let store = format!("file:{}", self.case.headwater.node_folder().join("store").display());
        until("a snapshot in the catalog", || async {
            let listed = self.case.headwater.json(&["snapshot", "list", "--store", &store]).await;
            Ok((listed.unwrap_or_default()[0]["complete"] == true).then_some(()))
        })
        .await?;
        Ok(store)
    }

    pub async fn resync(&self) -> Result<()> {
        let before = self.case.until_status("the replica set", |_| true).await?;
        let ordered = self.command("deployment resync default --yes").await?;
        ensure!(ordered.code == 0, "{ordered:?}");

        let is_new = |set: &Value| set["incarnation"] != before["incarnation"] && set["phase"] == "complete";
        self.case.until_status("the resync", is_new).await.map(drop)
    }
}

/// Waits until the alert `follower_behind` is open, or until it is not.
pub async fn until_alert(headwater: &Headwater, is_open: bool) -> Result<()> {
    let fits =
        |status: &Value| (status["open_alerts"].to_string().contains("follower_behind") == is_open).then_some(());
    headwater
        .until("the follower's alert to change", &["status"], fits)
        .await
}

/// Adds a replica set or a sharded cluster as `default`, and waits until it can be restored.
pub async fn protect(headwater: &Headwater, uri: &str) -> Result<()> {
    headwater.json(&["deployment", "add", "default", "--uri", uri]).await?;
    until_with_backoff("a first restorable point", || async {
        let plan = command(headwater, "restore default --at latest --to-archive - --dry-run").await?;
        Ok((plan.code == 0).then_some(()))
    })
    .await
}
