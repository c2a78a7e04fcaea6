//! Restores as a data directory, and the indexes that a server builds afterwards.

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::{Mongod, MongodSpec};
use serde_json::{Value, json};

use crate::documents;
use crate::live::Live;

/// `restore --to-dbpath` and `build-indexes`.
pub async fn written(live: &Live) -> Result<()> {
    // Only a server can build a text index.
    let index = doc! { "createIndexes": "logs", "indexes": [{ "key": { "text": "text" }, "name": "words" }] };
    live.source.client().database("shop").run_command(index).await?;
    let (at, folder) = (
        live.until_stored("with a text index").await?,
        live.env.new_folder("restored")?,
    );
    let data = folder.join("data").display().to_string();
    let restore = format!("restore shop --at {at} --ns-include shop.* --to-dbpath {data} --output json");
    let mut result: Value = serde_json::from_str(&live.says(12, &restore).await?.stdout)?;
    // Only root gets a warning here, so the list must not promise one.
    result["warnings"]
        .as_array_mut()
        .context("no list of warnings")?
        .clear();
    live.printed(|printed| documents::describe("headwater restore --to-dbpath", &result, printed));

    let server = Mongod::start(MongodSpec::default(), folder).await?;
    let logs = server.client().database("shop").collection::<Document>("logs");
    let file = live.new_path("target.uri")?;
    std::fs::write(&file, server.uri())?;
    for target in [format!("--to-uri-file {file}"), format!("--to-uri {}", server.uri())] {
        live.prints("build-indexes", &format!("{data} {target}"), "").await?;
        ensure!(logs.list_index_names().await? == ["_id_", "words"], "{target}");
        logs.drop_index("words").await?;
    }
    Ok(())
}

/// Each name of the flags that give a data directory subdirectories.
pub async fn subdirectories(live: &Live) -> Result<()> {
    let conf = live.new_path("mongod.conf")?;
    std::fs::write(&conf, "storage:\n  directoryPerDB: true\n")?;

    for (flags, subdirectory) in [
        ("--directory-per-db --directory-for-indexes", "shop/index"),
        ("--directoryperdb", "shop"),
        (&format!("--mongod-conf {conf}"), "shop"),
    ] {
        let data = live.env.new_folder("restored")?.join("data");
        let restore = format!(
            "restore shop --at latest --ns-include shop.orders --to-dbpath {} {flags}",
            data.display()
        );
        live.says(0, &restore).await?;
        ensure!(data.join(subdirectory).is_dir(), "{flags} gives no {subdirectory}");
    }
    Ok(())
}

/// The daemon keeps a report about a data directory as it was sent, and shows its verdict.
pub async fn reported(live: &Live) -> Result<()> {
    let order = json!({ "at": "latest", "to": { "dbpath": "standalone" }, "include": ["shop.orders"], "verify": true });
    let id = live
        .answer("POST /api/v1/deployments/shop/restores", Some(&order))
        .await?["id"]
        .take();
    let admin = live.headwater.node_folder().join("admin.key");
    let (status, _) = live
        .ask(&format!("GET /api/v1/restores/{id}/archive"), Some(&admin), None)
        .await?;
    ensure!(status == 200, "the data were answered with {status}");
    let is_sent = |restore: &Value| (restore["state"] == "finished").then_some(());
    live.headwater
        .until("the restore", &["restores", "show", &id.to_string()], is_sent)
        .await?;

    let report = json!({
        "verdict": "differs", "target_version": "8.0.1", "read_ms": 12, "documents": 200, "collections_read": 1,
        "collections_differing": 1, "unchecked": ["an index"],
        "collections": [{ "namespace": "shop.orders", "documents": 200, "difference": "one is missing" }],
    });
    let route = format!("POST /api/v1/restores/{id}/verification");
    let recorded = live.answer(&route, Some(&report)).await?;
    live.require(&route, "Restore", &recorded)?;
    ensure!(recorded["verification"] == report, "{recorded}");

    let status = live.prints("verify status", "shop", "CheckStatus").await?;
    let last = &status["last_verified_restore"];
    ensure!(last["restore"] == id && last["verdict"] == "differs", "{status}");
    Ok(())
}
