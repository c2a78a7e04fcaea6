//! The source of the tests that read the past, and their ways to run a command.

use anyhow::{Context, Result, ensure};
use bson::{Bson, Document, doc};
use futures::TryStreamExt;
use headwater_tests::verification::{position, until_complete, until_stored};
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment};
use mongodb::{Collection, Database};
use serde_json::Value;

/// A source with `shop.orders`, and its encrypted backup.
pub struct Shop {
    pub headwater: Headwater,
    pub source: ReplicaSet,
    pub db: Database,
    pub orders: Collection<Document>,
}

impl Shop {
    pub async fn start(env: &TestEnvironment, count: i32) -> Result<Shop> {
        let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
        let db = source.client().database("shop");
        let orders = db.collection("orders");
        let order =
            |n: i32| doc! { "_id": n, "customer": n % 100, "to": { "city": "Ulm, Donau" }, "text": "x".repeat(500) };
        orders.insert_many((0..count).map(order)).await?;
        let keys = env.path().join("master.keys");
        let mut headwater = env
            .headwater()?
            .with_env("HEADWATER_ENCRYPTION_MASTER_KEY_FILE", &keys.display().to_string());
        std::fs::write(&keys, text(&headwater, "key new first").await?)?;
        headwater.start_daemon().await?;
        ask(
            &headwater,
            &format!("deployment add default --encrypt --uri {}", source.uri()),
        )
        .await?;
        headwater.start_agent().await?;
        until_complete(&headwater).await?;
        ask(&headwater, "snapshot take default --wait").await?;
        Ok(Shop {
            headwater,
            source,
            db,
            orders,
        })
    }

    /// The present instant, once it is stored.
    pub async fn mark(&self) -> Result<String> {
        let at = self.source.mark("mark").await?;
        until_stored(&self.headwater, at).await?;
        Ok(at.to_string())
    }

    /// The orders at the source, by `_id`.
    pub async fn all(&self) -> Result<Vec<Document>> {
        Ok(self
            .orders
            .find(doc! {})
            .sort(doc! { "_id": 1 })
            .await?
            .try_collect()
            .await?)
    }

    pub async fn rename(&self, from: &str, to: &str) -> Result<()> {
        let command = doc! { "renameCollection": from, "to": to, "dropTarget": true };
        self.source.client().database("admin").run_command(command).await?;
        Ok(())
    }
}

/// The JSON output of a command whose arguments have no spaces.
pub async fn ask(headwater: &Headwater, line: &str) -> Result<Value> {
    Ok(serde_json::from_str(
        &text(headwater, &format!("{line} --output json")).await?,
    )?)
}

pub async fn text(headwater: &Headwater, line: &str) -> Result<String> {
    let ended = headwater.run(line.split_whitespace()).await?;
    ensure!(ended.code == 0, "{line}: {ended:?}");
    Ok(ended.stdout)
}

pub async fn refused(headwater: &Headwater, line: &str, code: i32, reason: &str) -> Result<()> {
    let ended = headwater.run(line.split_whitespace()).await?;
    ensure!(ended.code == code && ended.stderr.contains(reason), "{line}: {ended:?}");
    Ok(())
}

/// Some fields of each element of a list.
pub fn pick(list: &Value, fields: &[&str]) -> Value {
    let elements = list.as_array().into_iter().flatten();
    elements
        .map(|one| fields.iter().map(|field| one[field].clone()).collect::<Value>())
        .collect()
}

pub fn relaxed(documents: &[Document]) -> Value {
    Bson::from(documents.to_vec()).into_relaxed_extjson()
}

pub fn instant(value: &Value) -> Result<String> {
    let (t, i) = position(value).with_context(|| format!("{value} is no position"))?;
    Ok(format!("{t},{i}"))
}
