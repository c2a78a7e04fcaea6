//! A sharded source with accounts, for the tests of copies and of the trash.

use std::ops::Range;

use anyhow::{Result, ensure};
use bson::{Document, doc};
use futures::TryStreamExt;
use headwater_tests::sharded::Router;
use headwater_tests::{Cluster, ReplicaSet};

pub const ACCOUNTS: &str = "bank.accounts";

/// Accounts on two shards.
pub struct Bank(pub Router);

/// The accounts at a position.
pub struct Accounts {
    pub at: String,
    all: Vec<Document>,
}

impl Bank {
    /// Begins with 40 accounts.
    pub async fn open(cluster: &Cluster) -> Result<Bank> {
        let mut router = cluster.router().await?;
        router.create_database("bank", "sh0").await?;
        router.shard_collection(ACCOUNTS, "k").await?;
        router.split(ACCOUNTS, 0).await?;
        router.move_chunk(ACCOUNTS, 0, "sh1").await?;
        let mut bank = Bank(router);
        bank.add(0..40).await?;
        Ok(bank)
    }

    pub async fn add(&mut self, ids: Range<i64>) -> Result<Accounts> {
        let new: Vec<_> = ids.clone().map(|id| doc! { "_id": id, "k": id % 7 - 3 }).collect();
        self.0
            .run("bank", doc! { "insert": "accounts", "documents": new })
            .await?;
        let at = self.0.level().await?;
        let mut all = self.0.read_at(ACCOUNTS, at).await?;
        all.sort_by_key(|account| account.get_i64("_id").ok());
        ensure!(all.len() as i64 == ids.end, "{all:?}");
        Ok(Accounts {
            at: format!("{},{}", at.time, at.increment),
            all,
        })
    }
}

impl Accounts {
    /// Requires that a server has exactly these.
    pub async fn is_in(&self, server: &ReplicaSet) -> Result<()> {
        let restored = server.client().database("bank").collection::<Document>("accounts");
        let found: Vec<_> = restored
            .find(doc! {})
            .sort(doc! { "_id": 1 })
            .await?
            .try_collect()
            .await?;
        ensure!(found == self.all, "{found:?}");
        Ok(())
    }
}
