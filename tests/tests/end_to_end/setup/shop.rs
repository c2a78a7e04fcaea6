//! A source for the tests of damaged, lost and deleted stores, and what a restore of it holds.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use futures::TryStreamExt;
use headwater_host::Host;
use headwater_store::backend::open::{Access, StoreUris, open};
use headwater_store::objects::Objects;
use headwater_tests::filler_data::noise;
use headwater_tests::until::until_with_backoff;
use headwater_tests::verification::{until_complete, until_stored};
use headwater_tests::{Ended, Headwater, ReplicaSet, ReplicaSetSpec, TestEnvironment};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use serde_json::Value;

/// The documents of the database `shop`, by collection and `_id`.
pub type Shop = BTreeMap<(String, i32), Document>;

/// A source whose `archive` fills nearly all of the backup, beside a few `orders`.
pub async fn source(env: &TestEnvironment) -> Result<ReplicaSet> {
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let (shop, mut rng) = (source.client().database("shop"), SmallRng::seed_from_u64(1));
    let archive: Vec<_> = (0..3000)
        .map(|id| doc! { "_id": id, "noise": noise(&mut rng, 600) })
        .collect();
    shop.collection("archive").insert_many(archive).await?;
    shop.collection("orders")
        .insert_many((0..100).map(|id| doc! { "_id": id }))
        .await?;
    Ok(source)
}

/// Starts a daemon and an agent, and waits until the source can be restored.
pub async fn protect(headwater: &mut Headwater, source: &ReplicaSet, options: &[&str]) -> Result<()> {
    headwater.start_daemon().await?;
    let uri = source.uri();
    headwater
        .json(&[&["deployment", "add", "default", "--uri", &uri], options].concat())
        .await?;
    headwater.start_agent().await?;
    until_complete(headwater).await
}

/// Changes both collections, and returns the position after that once it is stored.
pub async fn change(headwater: &Headwater, source: &ReplicaSet) -> Result<String> {
    for name in ["archive", "orders"] {
        let collection = source.client().database("shop").collection::<Document>(name);
        collection
            .update_many(doc! { "_id": { "$mod": [20, 0] } }, doc! { "$inc": { "n": 1 } })
            .await?;
    }
    let at = source.mark("changed").await?;
    until_stored(headwater, at).await?;
    Ok(at.to_string())
}

/// Replaces every document of `archive`, by one that no other round has.
pub async fn rewrite_archive(source: &ReplicaSet, round: u64) -> Result<()> {
    let mut rng = SmallRng::seed_from_u64(100 + round);
    let updates =
        Vec::from_iter((0..3000).map(|id| doc! { "q": { "_id": id }, "u": { "noise": noise(&mut rng, 600) } }));
    let shop = source.client().database("shop");
    shop.run_command(doc! { "update": "archive", "updates": updates })
        .await?;
    Ok(())
}

pub async fn held(server: &ReplicaSet) -> Result<Shop> {
    let mut shop = Shop::new();
    for name in ["archive", "orders"] {
        let mut found = server
            .client()
            .database("shop")
            .collection::<Document>(name)
            .find(doc! {})
            .await?;
        while let Some(document) = found.try_next().await? {
            shop.insert((name.to_owned(), document.get_i32("_id")?), document);
        }
    }
    Ok(shop)
}

/// Restores into a directory. Returns how the command ended, and the documents that it wrote.
pub async fn dumped(env: &TestEnvironment, headwater: &Headwater, options: &[&str]) -> Result<(Ended, Shop)> {
    let folder = env.new_folder("dump")?.join("out");
    let to = ["restore", "default", "--to-dir", text(&folder)?];
    let ended = headwater.run(to.iter().chain(options)).await?;
    let mut shop = Shop::new();
    for name in ["archive", "orders"] {
        let bytes = std::fs::read(folder.join(format!("shop/{name}.bson"))).unwrap_or_default();
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let document = Document::from_reader(&mut rest)?;
            shop.insert((name.to_owned(), document.get_i32("_id")?), document);
        }
    }
    std::fs::remove_dir_all(folder.parent().context("no parent")?)?;
    Ok((ended, shop))
}

/// Requires that a restore succeeds with exactly these documents.
pub async fn is_restored(env: &TestEnvironment, headwater: &Headwater, options: &[&str], wanted: &Shop) -> Result<()> {
    let (ended, found) = dumped(env, headwater, options).await?;
    ensure!(
        ended.code == 0 && found == *wanted,
        "{options:?} gave {} documents: {ended:?}",
        found.len()
    );
    Ok(())
}

/// The documents without the ranges that a restore lists as left out.
pub fn without_listed(mut shop: Shop, output: &str) -> Result<Shop> {
    for line in output.lines().filter_map(|line| line.strip_prefix("left out: shop.")) {
        let (name, range) = line.split_once(": the documents with _id ").context("no range")?;
        let number = |after: &str| range.split_once(after)?.1.split(' ').next()?.parse::<i32>().ok();
        let (after, until) = (number("above "), number("up to ").context("no end")?);
        shop.retain(|(of, id), _| of != name || Some(*id) <= after || *id > until);
    }
    Ok(shop)
}

pub fn text(path: &Path) -> Result<&str> {
    path.to_str().context("a path that is no text")
}

/// Runs a command line that must succeed.
pub async fn ask(headwater: &Headwater, line: &str) -> Result<Value> {
    headwater.json(&line.split(' ').collect::<Vec<_>>()).await
}

/// Repeats a command line until it succeeds.
pub async fn succeeds(headwater: &Headwater, line: &str) -> Result<Value> {
    until_with_backoff(line, || async { Ok(ask(headwater, line).await.ok()) }).await
}

/// Requires that a command line ends with this code, and prints this text.
pub async fn ends(headwater: &Headwater, line: &str, code: i32, text: &str) -> Result<()> {
    let ended = headwater.run(line.split(' ')).await?;
    ensure!(
        ended.code == code && (ended.stderr.contains(text) || ended.stdout.contains(text)),
        "{line}: {ended:?}"
    );
    Ok(())
}

/// A program that encrypts every deployment, with the master keys in `master.keys` of the test's directory.
pub async fn encrypting(env: &TestEnvironment) -> Result<Headwater> {
    let (headwater, keys) = (env.headwater()?, env.path().join("master.keys"));
    if !keys.exists() {
        std::fs::write(&keys, headwater.run(["key", "new"]).await?.stdout)?;
    }
    let headwater = headwater.with_env("HEADWATER_ENCRYPTION_BY_DEFAULT", "on");
    Ok(headwater.with_env("HEADWATER_ENCRYPTION_MASTER_KEY_FILE", text(&keys)?))
}

/// Waits until a store alone offers every complete snapshot of the daemon. Its catalog follows each change a moment later, so a
/// test needs this before it reads or recovers from the store.
pub async fn until_catalogued(headwater: &Headwater, store: &str) -> Result<()> {
    let complete = |listed: Value| -> Vec<Value> {
        let all = listed.as_array().into_iter().flatten();
        all.filter(|one| one["complete"] == true)
            .map(|one| one["id"].clone())
            .collect()
    };
    until_with_backoff("the catalog to have the snapshots", || async {
        let wanted = complete(ask(headwater, "snapshot list").await?);
        let listed = headwater.json(&["snapshot", "list", "--store", store]).await;
        let found = complete(listed.unwrap_or_default());
        Ok((!wanted.is_empty() && wanted.iter().all(|id| found.contains(id))).then_some(()))
    })
    .await
}

/// Starts the first daemon of a cluster that is recovered from a store.
pub async fn recovered(headwater: Headwater, store: &str) -> Result<Headwater> {
    let mut headwater = headwater.with_store(store);
    let dir = headwater.node_folder();
    ask(
        &headwater,
        &format!("cluster recover --store {store} --dir {} --yes --force", text(&dir)?),
    )
    .await?;
    headwater.start_daemon().await?;
    Ok(headwater)
}

/// The objects of a store.
pub async fn opened(store: &str) -> Result<Arc<dyn Objects>> {
    let places = StoreUris::one(store.parse().map_err(anyhow::Error::msg)?);
    Ok(open(&places, Access::Write, &Host::real()?).await?.objects)
}
