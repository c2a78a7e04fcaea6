//! What protects backups: the trash, second copies, versioned and locked buckets, and reading without a daemon.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::opened::Opened;
use headwater_tests::released::List;
use headwater_tests::{Headwater, until};
use serde_json::{Value, json};

use crate::live::Live;
use crate::metrics::Page;
use crate::past::each;

/// Gives a daemon a locked bucket, a trash, and a second copy in a directory.
pub fn configure(headwater: Headwater, store: &str, copy: &Path) -> Headwater {
    let copies = format!("[{{name: vault, uri: 'file:{}', interval: 1s}}]", copy.display());
    headwater
        .with_store(store)
        .with_env("HEADWATER_STORE_DELETION_DELAY", "3d")
        .with_env("HEADWATER_STORE_EXTEND_LOCKS", "on")
        .with_env("HEADWATER_STORE_COPIES", &copies)
}

/// The two ways to name a store and its master keys: by flags, and by a settings file.
pub fn store_options(live: &Live, store: &str) -> Result<[String; 2]> {
    let (keys, config) = (live.env.path().join("master.keys"), live.new_path("store.yaml")?);
    let keys = keys.display();
    std::fs::write(
        &config,
        format!("store:\n  uri: {store}\nencryption:\n  masterKeyFile: {keys}\n"),
    )?;
    Ok([
        format!("--store {store} --master-key-file {keys}"),
        format!("--config {config}"),
    ])
}

/// Runs a command as on a machine that has neither a daemon nor its settings, and returns its JSON output.
async fn elsewhere(live: &Live, line: &str) -> Result<Value> {
    live.env
        .headwater()?
        .json(&Vec::from_iter(line.split_whitespace()))
        .await
}

/// The commands that read a store by themselves.
pub async fn without_a_daemon(live: &Live, store: &str) -> Result<()> {
    let snapshot = live.headwater.json(&["snapshot", "take", "shop", "--wait"]).await?;
    let [by_flags, _] = &store_options(live, store)?;
    until("the catalog to have the snapshot", async || {
        let listed = elsewhere(live, &format!("snapshot list shop {by_flags}"))
            .await
            .unwrap_or_default();
        Ok(listed
            .as_array()
            .into_iter()
            .flatten()
            .find(|one| one["id"] == snapshot["id"])
            .cloned())
    })
    .await?;
    for options in store_options(live, store)? {
        for (command, document) in [("snapshot list", "list of Snapshot"), ("timeline", "Timeline")] {
            let shown = elsewhere(live, &format!("{command} shop {options}")).await?;
            live.require(command, document, &shown)?;
            ensure!(
                shown.to_string().contains(&snapshot["id"].to_string()),
                "{command} {options}: {shown}"
            );
        }
        let counted = elsewhere(live, &format!("query shop shop.orders --count {options}")).await?;
        ensure!(counted["count"] == 200, "{options}: {counted}");
        let dump = live.new_path("dump")?;
        elsewhere(live, &format!("restore shop --at latest --to-dir {dump} {options}")).await?;
        ensure!(Path::new(&dump).join("shop/orders.bson").is_file(), "{options}");
        let opened = Opened::start(&live.env.headwater()?, &format!("shop {options}")).await?;
        let orders = opened.client().await?.database("shop").collection::<Document>("orders");
        ensure!(orders.count_documents(doc! {}).await? == 200, "{options}");
    }
    Ok(())
}

/// `store history` and `store copy`.
pub async fn earlier_states(live: &Live, store: &str) -> Result<()> {
    let [by_flags, by_file] = store_options(live, store)?;
    // The store removes a catalog only once it has enough newer ones, and how many it has by now depends on timing.
    let all = until("a catalog to be removed", || async {
        let all = live.prints("store history", &by_flags, "").await?;
        if all
            .as_array()
            .into_iter()
            .flatten()
            .any(|one| one["removed"].is_string())
        {
            return Ok(Some(all));
        }
        live.says(0, "snapshot take shop --wait").await.map(|_| None)
    })
    .await?;
    let newest = elsewhere(live, &format!("store history --limit 1 {by_file}")).await?;
    ensure!(
        all[1].is_object() && newest[0]["snapshots"].as_u64() > Some(0) && newest[1].is_null(),
        "{all}\n{newest}"
    );

    let past = format!("{store}&asOf={}", jiff::Timestamp::now());
    let [_, by_file] = store_options(live, &past)?;
    for (command, from, is_copied) in [
        ("store copy --dry-run", by_file, false),
        ("store copy", format!("--store {past}"), true),
    ] {
        let to = live.env.new_folder("earlier")?;
        live.prints(command, &format!("{from} --to file:{}", to.display()), "")
            .await?;
        ensure!(to.join("cluster").is_file() == is_copied, "{command}");
    }
    Ok(())
}

/// The status shows the second copy and the locks. Returns the families of their metrics.
pub async fn copies_and_locks(live: &Live) -> Result<List> {
    let has_both = |status: &Value| {
        let mut sets = status["copies"][0]["replica_sets"].as_array()?.iter();
        let is_copied = sets.any(|set| set["name"] == "shop/rs0" && set["snapshots"].as_u64() > Some(0));
        (is_copied && status["locks"][0]["until"].is_string()).then(|| status.clone())
    };
    let status = live
        .headwater
        .until("the copy and the locks", &["status"], has_both)
        .await?;
    live.require("the status", "Status", &status)?;
    let page = Page::parse(&live.headwater.get("/metrics").await?)?;
    let mut own = List::default();
    for name in page
        .families
        .names()
        .filter(|name| name.contains("_copy_") || name.contains("_locked_"))
    {
        ensure!(page.sum(name) >= Some(1.0), "{name} is {:?}", page.sum(name));
        own.add(name, page.families.facts(name).into_iter().flatten());
    }
    Ok(own)
}

/// Checking and reclaiming a second copy, which is intact and belongs to this cluster.
pub async fn a_copy_is_named(live: &Live) -> Result<()> {
    let check = live.prints("check", "shop --copy vault", "Check").await?;
    ensure!(check["copy"] == "vault", "{check}");

    let route = "POST /api/v1/deployments/shop/check";
    let check = live.answer(route, Some(&json!({ "copy": "vault" }))).await?;
    live.require(route, "Check", &check)?;
    ensure!(check["copy"] == "vault", "{check}");

    let reclaimed = live.prints("store reclaim", "--copy vault", "Reclaimed").await?;
    ensure!(reclaimed["changed"] == false, "{reclaimed}");

    let route = "POST /api/v1/store/reclaim";
    let reclaimed = live.answer(route, Some(&json!({ "copy": "vault" }))).await?;
    live.require(route, "Reclaimed", &reclaimed)?;
    let unknown = live.answer(route, Some(&json!({ "copy": "attic" }))).await;
    ensure!(
        unknown.as_ref().is_err_and(|error| error.to_string().contains("attic")),
        "{unknown:?}"
    );
    Ok(())
}

/// `trash`, and its routes. It purges the deployment `shop`, so it comes last.
pub async fn trash(live: &Live) -> Result<()> {
    let remove = async |name: &str| {
        live.says(0, &format!("deployment remove {name} --yes")).await?;
        let trash = live.prints("trash list", "", "Trash").await?;
        ensure!(
            trash["delay_seconds"] == 3 * 86_400 && each(&trash["entries"], "deployment") == json!([name]),
            "{trash}"
        );
        trash["entries"][0]["id"].as_u64().context("an entry has an id")
    };
    let ask = async |route: String, body: Option<Value>, document: &str| {
        let answer = live.answer(&route, body.as_ref()).await?;
        live.require(&route, document, &answer)?;
        anyhow::Ok(answer)
    };
    let id = remove("shop").await?;
    live.prints("trash restore", &format!("{id} --as renamed"), "TrashEntry")
        .await?;
    let id = remove("renamed").await?;
    let listed = ask("GET /api/v1/trash".to_owned(), None, "Trash").await?;
    ensure!(listed["entries"][0]["id"] == id, "{listed}");
    let rewrapped = ask(format!("POST /api/v1/trash/{id}/rewrap"), None, "Rewrapped").await?;
    ensure!(rewrapped["master_key"] == "first", "{rewrapped}");
    ask(
        format!("POST /api/v1/trash/{id}/restore"),
        Some(json!({ "name": "shop" })),
        "TrashEntry",
    )
    .await?;
    live.says(0, "deployment show shop").await?;

    let id = remove("shop").await?;
    let forged = ask(
        format!("POST /api/v1/trash/{id}/purge"),
        Some(json!({ "seal": "00" })),
        "TrashEntry",
    )
    .await;
    ensure!(
        forged.as_ref().is_err_and(|error| error.to_string().contains("403")),
        "{forged:?}"
    );
    let purge = format!(
        "{id} --cluster-key {}",
        live.headwater.node_folder().join("cluster.key").display()
    );
    live.says(2, &format!("trash purge {purge}")).await?;
    live.prints("trash purge", &format!("{purge} --yes"), "TrashEntry")
        .await?;
    let trash = live.prints("trash list", "", "Trash").await?;
    ensure!(trash["entries"] == json!([]), "{trash}");
    Ok(())
}
