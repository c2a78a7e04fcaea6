//! Restores as a data directory, and the indexes that a server builds afterwards.

use anyhow::{Result, ensure};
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
    let result: Value = serde_json::from_str(&live.says(12, &restore).await?.stdout)?;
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
