//! Asks a server which shard it is.

use mongodb::bson::{Document, doc};

/// The command, for the database `admin`.
pub fn command() -> Document {
    doc! { "find": "system.version", "filter": { "_id": "shardIdentity" }, "limit": 1, "singleBatch": true }
}

/// The name of the shard in the reply; `None` if the server belongs to no cluster.
pub fn name(reply: &Document) -> Option<String> {
    let rows = reply.get_document("cursor").ok()?.get_array("firstBatch").ok()?;
    Some(rows.first()?.as_document()?.get_str("shardName").ok()?.to_owned())
}
