//! A step costs what has changed.

use anyhow::Result;
use bson::doc;

use super::gaps::damaged_after_the_load;
use super::setup::update;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the gate has the tests that guard data"]
async fn updates_read_no_block_of_documents() -> Result<()> {
    // A follower that read the changed documents from the store would meet the damage.
    let mut pair = damaged_after_the_load("").await?;
    pair.write([update("archive", doc! {}, doc! { "$inc": { "n": 1 } })])
        .await?;
    pair.require_caught_up().await.map(drop)
}
