//! Lets commands fail or wait at a server.

use anyhow::Result;
use bson::{Document, doc};
use mongodb::Client;

use super::case::run;

/// A server's fail point `failCommand`, while it is on.
pub struct FailPoint<'a> {
    server: &'a Client,
    earlier_hits: i64,
}

impl<'a> FailPoint<'a> {
    pub async fn set(server: &'a Client, data: Document) -> Result<FailPoint<'a>> {
        let on = doc! { "configureFailPoint": "failCommand", "mode": "alwaysOn", "data": data };
        let reply = run(server, "admin", on).await?;
        let count = reply.get_i32("count").map(i64::from);
        let earlier_hits = count.or_else(|_| reply.get_i64("count"))?;
        Ok(FailPoint { server, earlier_hits })
    }

    /// Keeps a restore repeating a command on a collection, by closing its connection. `blockConnection` would not do, since
    /// [`FailPoint::clear`] waits for the commands that it holds.
    pub async fn block(server: &'a Client, command: &str, namespace: &str) -> Result<FailPoint<'a>> {
        let data = doc! { "failCommands": [command], "namespace": namespace, "closeConnection": true };
        FailPoint::set(server, data).await
    }

    pub async fn until_hit(&self) -> Result<()> {
        self.until_hits(1).await
    }

    pub async fn until_hits(&self, hits: i64) -> Result<()> {
        let wait =
            doc! { "waitForFailPoint": "failCommand", "timesEntered": self.earlier_hits + hits, "maxTimeMS": 120_000 };
        run(self.server, "admin", wait).await.map(drop)
    }

    pub async fn clear(self) -> Result<()> {
        let off = doc! { "configureFailPoint": "failCommand", "mode": "off" };
        run(self.server, "admin", off).await.map(drop)
    }
}
