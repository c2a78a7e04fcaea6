//! Transactions through a mongos. A test can also take the place of the coordinator, to keep one undecided.

use anyhow::Result;
use bson::{Document, Timestamp, doc};

use super::router::{Router, majority, split};

/// An open transaction. If it is dropped, the servers abort it after a while.
#[derive(Debug)]
pub struct Transaction {
    session: bson::Uuid,
    is_started: bool,
}

impl Default for Transaction {
    fn default() -> Self {
        Transaction {
            session: bson::Uuid::new(),
            is_started: false,
        }
    }
}

impl Transaction {
    fn within(&self, mut command: Document) -> Document {
        command.extend(doc! { "lsid": { "id": self.session }, "txnNumber": 1_i64, "autocommit": false });
        command
    }

    /// Runs a statement on the collection `ns`. Fails if a shard has aborted the transaction.
    pub async fn run(&mut self, router: &mut Router, ns: &str, command: &Document) -> Result<Document> {
        let mut statement = self.within(command.clone());
        if !std::mem::replace(&mut self.is_started, true) {
            statement.extend(doc! { "startTransaction": true, "readConcern": { "level": "snapshot" } });
        }
        router.run(split(ns)?.0, statement).await
    }

    /// Commits the transaction: in two phases if several shards take part.
    pub async fn commit(self, router: &mut Router) -> Result<()> {
        router
            .admin(self.within(doc! { "commitTransaction": 1, "writeConcern": majority() }))
            .await
    }

    /// Aborts the transaction.
    pub async fn abort(self, router: &mut Router) {
        // The answer is an error if a shard has aborted it already.
        let _ = router.admin(self.within(doc! { "abortTransaction": 1 })).await;
    }

    /// Prepares the transaction as a coordinator would; every shard must take part. Returns the commit time.
    pub async fn prepare(&self, router: &mut Router) -> Result<Timestamp> {
        let mut latest = Timestamp { time: 0, increment: 0 };
        for shard in router.shards() {
            let command = self.within(doc! { "prepareTransaction": 1, "writeConcern": majority() });
            latest = latest.max(
                router
                    .on(&shard, "admin", command)
                    .await?
                    .get_timestamp("prepareTimestamp")?,
            );
        }
        Ok(latest)
    }

    /// Commits the transaction on one shard after [`Transaction::prepare`].
    pub async fn commit_prepared(&self, router: &mut Router, shard: &str, at: Timestamp) -> Result<()> {
        let command = doc! { "commitTransaction": 1, "commitTimestamp": at, "writeConcern": majority() };
        router.on(shard, "admin", self.within(command)).await.map(drop)
    }
}
