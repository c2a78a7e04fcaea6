//! Restores as a data directory, and the indexes that a server builds afterwards.

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::{Mongod, MongodSpec};
use serde_json::Value;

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
