//! Accounts on several shards. Transfers move money between them, and migrations move them between shards; the sum never
//! changes.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use bson::{Document, doc};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep};

use super::latency::Latencies;
use crate::sharded::{Router, Shared, Transaction};

/// The collection of accounts: `_id`, the same as the shard key `k`, and `balance`.
pub const NS: &str = "bank.accounts";
/// The initial balance of every account.
pub const OPENING_BALANCE: i64 = 100;

/// The layout of the accounts. Each shard begins with `each` of them: `sh0` with those from 0, `sh1` with those from `each`.
#[derive(Clone, Copy, Debug)]
pub struct Bank {
    /// Shards `sh0`, `sh1`, …
    pub shards: usize,
    /// Initial number of accounts on each shard.
    pub each: i64,
}

impl Bank {
    /// The number of accounts.
    pub fn accounts(self) -> i64 {
        self.shards as i64 * self.each
    }

    /// Creates the accounts, in two chunks on each shard.
    pub async fn open(self, router: &mut Router) -> Result<()> {
        router.create_database("bank", "sh0").await?;
        router.shard_collection(NS, "k").await?;
        for shard in 1..self.shards {
            let first = shard as i64 * self.each;
            router.split(NS, first).await?;
            router.move_chunk(NS, first, &format!("sh{shard}")).await?;
        }
        for shard in 0..self.shards {
            router.split(NS, self.middle_of(shard)).await?;
        }
        for k in 0..self.accounts() {
            let account = doc! { "_id": k, "k": k, "balance": OPENING_BALANCE };
            router.insert(NS, account).await?;
        }
        Ok(())
    }

    /// The first account of a shard's second chunk.
    pub fn middle_of(self, shard: usize) -> i64 {
        shard as i64 * self.each + self.each / 2
    }
}

/// The state of the load: whether it continues, and counts of what was done.
#[derive(Debug, Default)]
pub struct Business {
    stop: AtomicBool,
    transfers: AtomicU64,
    moves: AtomicU64,
}

impl Business {
    /// Ends the load.
    pub fn close(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Whether the load continues.
    pub fn is_open(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }

    /// Number of successful transfers.
    pub fn transfers(&self) -> u64 {
        self.transfers.load(Ordering::Relaxed)
    }

    /// Number of chunks that were moved.
    pub fn moves(&self) -> u64 {
        self.moves.load(Ordering::Relaxed)
    }

    /// Makes transfers between accounts, within and across shards.
    pub async fn transfer(&self, cluster: &Shared, bank: Bank, seed: u64) -> Result<()> {
        let mut router = cluster.router().await?;
        let mut random = SmallRng::seed_from_u64(seed);
        while self.is_open() {
            let (from, to) = (
                random.random_range(0..bank.accounts()),
                random.random_range(0..bank.accounts()),
            );
            let amount = random.random_range(1..20_i64);
            let mut transfer = Transaction::default();
            let taken = transfer.run(&mut router, NS, &add(from, -amount)).await;
            let given = match taken {
                Ok(_) => transfer.run(&mut router, NS, &add(to, amount)).await,
                refused => refused,
            };
            match given {
                Ok(_) => match transfer.commit(&mut router).await {
                    Ok(()) => _ = self.transfers.fetch_add(1, Ordering::Relaxed),
                    // Only the servers know whether it was committed. The sum is right in both cases.
                    Err(_) => router = cluster.router().await?,
                },
                Err(_) => {
                    if !router.answers().await {
                        router = cluster.router().await?;
                    }
                    transfer.abort(&mut router).await;
                }
            }
        }
        Ok(())
    }

    /// Moves the second chunks of shards back and forth.
    pub async fn move_chunks(&self, cluster: &Shared, bank: Bank, seed: u64) -> Result<()> {
        let mut router = cluster.router().await?;
        let mut random = SmallRng::seed_from_u64(seed);
        while self.is_open() {
            let at = bank.middle_of(random.random_range(0..bank.shards));
            let to = format!("sh{}", random.random_range(0..bank.shards));
            // Sometimes refused, because a transaction or another migration is in the way, or because the chunk is there
            // already.
            match router.move_chunk(NS, at, &to).await {
                Ok(()) => _ = self.moves.fetch_add(1, Ordering::Relaxed),
                Err(_) if router.answers().await => {}
                Err(_) => router = cluster.router().await?,
            }
            sleep(Duration::from_millis(random.random_range(100..900))).await;
        }
        Ok(())
    }

    /// Writes to one shard after the other with majority write concern, and records how long each write took.
    pub async fn probe(&self, cluster: &Shared, latencies: &Latencies) -> Result<()> {
        let mut router = cluster.router().await?;
        while self.is_open() {
            for shard in router.shards() {
                let began = Instant::now();
                let write = doc! {
                    "update": "probe", "updates": [{ "q": { "_id": 1 }, "u": { "$inc": { "n": 1_i64 } }, "upsert": true }],
                    "writeConcern": { "w": "majority", "wtimeout": 60_000 },
                };
                match router.run(&format!("probe-{shard}"), write).await {
                    Ok(_) => latencies.record(began),
                    Err(_) => {
                        router = cluster.router().await?;
                        break;
                    }
                }
                sleep(Duration::from_millis(10)).await;
            }
        }
        Ok(())
    }
}

/// Creates a database on each shard for [`Business::probe`]. This needs every server, so it comes before any is killed.
pub async fn create_probe_databases(router: &mut Router) -> Result<()> {
    for shard in router.shards() {
        router.create_database(&format!("probe-{shard}"), &shard).await?;
    }
    Ok(())
}

/// The statement that changes the balance of an account.
pub fn add(k: i64, amount: i64) -> Document {
    doc! { "update": "accounts", "updates": [{ "q": { "_id": k, "k": k }, "u": { "$inc": { "balance": amount } } }] }
}
