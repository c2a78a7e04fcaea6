//! Measures `headwater open` against the source of its backup.

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use tokio::time::Instant;
use xtask::tools;

use crate::Headwater;
use crate::opened::{Opened, output_of};

/// Prints documents and seconds of a scan that decodes them, and bytes and seconds of one that does not.
const SCAN: &str = "
import json, sys, time, pymongo
collection = pymongo.MongoClient(sys.argv[1])[sys.argv[2]][sys.argv[3]]
collection.find_one()
def timed(numbers):
    began = time.monotonic()
    return [sum(numbers), time.monotonic() - began]
print(json.dumps([timed(1 for _ in collection.find()), timed(map(len, collection.find_raw_batches()))]))
";

/// Prints rows of a table with two columns. The backup must have the source's last write to `namespace`.
pub async fn measure(headwater: &Headwater, source_uri: &str, namespace: &str) -> Result<()> {
    let (db, collection) = namespace.split_once('.').context("no namespace")?;
    let began = Instant::now();
    let opened = Opened::start(headwater, "").await?;
    let documents = opened.client().await?.database(db).collection::<Document>(collection);
    documents.find_one(doc! {}).await?.context("no document")?;
    println!(
        "| open, until the first document | {:.2} s |",
        began.elapsed().as_secs_f64()
    );
    let mut totals = Vec::new();
    for (server, uri) in [("mongod", source_uri), ("open", &opened.uri)] {
        let printed = output_of(tools::pymongo(SCAN)?, &[uri, db, collection]).await?;
        let [(count, decoded), (bytes, raw)]: [(u64, f64); 2] = serde_json::from_str(&printed)?;
        for (form, seconds) in [("decoded", decoded), ("raw", raw)] {
            println!(
                "| pymongo scan of {server}, {form} | {seconds:.2} s, {:.0} MB/s |",
                bytes as f64 / 1e6 / seconds
            );
        }
        totals.push((count, bytes));
    }
    ensure!(
        totals[0] == totals[1],
        "the scans differ in documents or bytes: {totals:?}"
    );
    Ok(())
}
