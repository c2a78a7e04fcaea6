//! A connection to a cluster's mongos, and one to each of its members.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use bson::{Bson, Document, Timestamp, doc};
use tokio::sync::Mutex;

use super::CONFIG;
use crate::mongos::Mongos;
use crate::replica_set::ReplicaSet;
use crate::until::until;
use crate::wire::{Wire, first_batch};

const ZERO: Timestamp = Timestamp { time: 0, increment: 0 };

pub(super) fn majority() -> Document {
    doc! { "w": "majority", "wtimeout": 60_000 }
}

/// The connections, with one command at a time. Concurrent tasks need their own.
#[derive(Debug)]
pub struct Router {
    mongos: Wire,
    wires: BTreeMap<String, Wire>,
}

impl Router {
    pub(super) async fn connect(mongos: &Mongos, members: impl Iterator<Item = &ReplicaSet>) -> Result<Router> {
        let mut wires = BTreeMap::new();
        for set in members {
            wires.insert(set.name().to_owned(), Wire::connect(&set.member(0).address()).await?);
        }
        let mongos = Wire::connect(&mongos.address()).await?;
        Ok(Router { mongos, wires })
    }

    /// The names of the shards.
    pub fn shards(&self) -> Vec<String> {
        self.wires.keys().filter(|name| *name != CONFIG).cloned().collect()
    }

    /// Sends a command to the mongos; it must succeed.
    pub async fn run(&mut self, db: &str, command: Document) -> Result<Document> {
        self.mongos.command(db, &command).await
    }

    /// Sends a command to one member, past the mongos; it must succeed.
    pub async fn on(&mut self, member: &str, db: &str, command: Document) -> Result<Document> {
        let wire = self
            .wires
            .get_mut(member)
            .with_context(|| format!("the cluster has no {member}"))?;
        wire.command(db, &command).await
    }

    /// Makes a shard load the routing table of a collection. After DDL, a migration or a restart, the shard rejects direct writes
    /// with `StaleConfig` until it has done so. A mongos would repeat the write.
    pub async fn refresh(&mut self, shard: &str, ns: &str) -> Result<()> {
        let command = doc! { "_flushRoutingTableCacheUpdates": ns };
        self.on(shard, "admin", command).await.map(drop)
    }

    /// Inserts documents on one shard, past the mongos, whether the shard owns them or not.
    pub async fn insert_on(&mut self, shard: &str, ns: &str, documents: &[Document]) -> Result<()> {
        self.refresh(shard, ns).await?;
        let (db, collection) = split(ns)?;
        let command = doc! { "insert": collection, "documents": documents, "writeConcern": majority() };
        self.on(shard, db, command).await.map(drop)
    }

    /// Whether every server answers. If not, the connections are broken, and new ones are needed.
    pub async fn answers(&mut self) -> bool {
        for wire in self.wires.values_mut().chain([&mut self.mongos]) {
            if wire.ask("admin", &doc! { "ping": 1 }).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Creates a database on its primary shard.
    pub async fn create_database(&mut self, db: &str, primary: &str) -> Result<()> {
        self.admin(doc! { "enableSharding": db, "primaryShard": primary }).await
    }

    /// Shards a new collection by a field.
    pub async fn shard_collection(&mut self, ns: &str, field: &str) -> Result<()> {
        self.admin(doc! { "shardCollection": ns, "key": { field: 1 } }).await
    }

    /// Splits the chunk that contains `at`; the second part begins there. The shard key must be `k`.
    pub async fn split(&mut self, ns: &str, at: i64) -> Result<()> {
        self.admin(doc! { "split": ns, "middle": { "k": at } }).await
    }

    /// Moves the chunk that contains `at` to another shard, and waits until the old one has deleted it. The shard key must be
    /// `k`.
    pub async fn move_chunk(&mut self, ns: &str, at: i64, to: &str) -> Result<()> {
        self.admin(doc! { "moveChunk": ns, "find": { "k": at }, "to": to, "_waitForDelete": true })
            .await
    }

    /// Sends a command on the database `admin` to the mongos; it must succeed.
    pub async fn admin(&mut self, command: Document) -> Result<()> {
        self.run("admin", command).await.map(drop)
    }

    /// Resharding operations in progress.
    pub async fn reshardings(&mut self) -> Result<Vec<Document>> {
        self.mongos.find("config", "reshardingOperations", doc! {}).await
    }

    /// Inserts a document.
    pub async fn insert(&mut self, ns: &str, document: Document) -> Result<()> {
        let (db, collection) = split(ns)?;
        let command = doc! { "insert": collection, "documents": [document], "writeConcern": majority() };
        self.run(db, command).await.map(drop)
    }

    /// All documents that the mongos shows for a cluster time.
    pub async fn read_at(&mut self, ns: &str, at: Timestamp) -> Result<Vec<Document>> {
        let (db, collection) = split(ns)?;
        let command = doc! {
            "find": collection, "sort": { "_id": 1 }, "batchSize": 100_000, "singleBatch": true,
            "readConcern": { "level": "snapshot", "atClusterTime": at },
        };
        first_batch(&self.run(db, command).await?)
    }

    /// Brings the clocks of all members to the same time, with an entry at or after it in every oplog. Returns that time.
    pub async fn level(&mut self) -> Result<Timestamp> {
        let members: Vec<String> = self.wires.keys().cloned().collect();
        let mut latest = (ZERO, None);
        // The second round brings the times of the last members to the first ones.
        let mut level = ZERO;
        for _ in 0..2 {
            for member in &members {
                let mut command =
                    doc! { "appendOplogNote": 1, "data": { "level": 1 }, "writeConcern": { "w": "majority" } };
                if let (_, Some(time)) = &latest {
                    command.insert("$clusterTime", Bson::clone(time));
                }
                let reply = self.append_note(member, &command).await?;
                let at = reply.get_timestamp("operationTime")?;
                if at > latest.0 {
                    latest = (at, reply.get("$clusterTime").cloned());
                }
            }
            level = if level == ZERO { latest.0 } else { level };
        }
        Ok(level)
    }

    /// Sends an `appendOplogNote`, which fails at once if the server cannot get its global lock.
    async fn append_note(&mut self, member: &str, command: &Document) -> Result<Document> {
        // The future of an attempt cannot borrow mutably from the closure that makes it.
        let router = Mutex::new(self);
        until("the lock for an oplog note", || async {
            let reply = router.lock().await.on(member, "admin", command.clone()).await;
            match reply {
                Err(error) if error.to_string().contains("LockFailed") => Ok(None),
                reply => reply.map(Some),
            }
        })
        .await
    }
}

/// Splits `db.collection`.
pub(crate) fn split(ns: &str) -> Result<(&str, &str)> {
    ns.split_once('.').with_context(|| format!("{ns} is no namespace"))
}
