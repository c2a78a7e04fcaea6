//! Runs commands that change the catalog, one after the other, and records what the mongos shows between them.

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use bson::{Document, Timestamp, doc};
use headwater_tests::sharded::CONFIG;
use headwater_tests::{Cluster, until};
use mongodb::Client;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::load::Load;
use super::setup::{Data, shown_by};

/// All collections. The pool is small, so that names recur.
pub const NAMES: [&str; 3] = ["d.a", "d.b", "e.a"];

/// A command that changes the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Command {
    Drop,
    DropDatabase,
    Rename,
    RenameToOtherDatabase,
    Out,
    ConvertToCapped,
    Shard,
    Reshard,
    RefineKey,
    MoveChunk,
    MovePrimary,
    MoveCollection,
    Unshard,
    CreateIndex,
    DropIndex,
    Modify,
}

/// What a collection is before a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Absent,
    Untracked,
    /// Unsharded, and moved away from the primary shard. From 8.0 on.
    Tracked,
    Sharded,
}

/// A command, with the kinds of its collection and of its target.
pub type Case = (Command, Kind, Kind);

/// The time of one command.
pub struct Window {
    pub command: Document,
    /// Whether it only prepares a case.
    pub is_preparation: bool,
    /// Whether all names switch together. Servers drop a database, and rename to another one, in several steps.
    pub is_atomic: bool,
    pub begin: Timestamp,
    pub end: Timestamp,
    pub before: Data,
    pub after: Data,
}

/// The one client that changes the catalog.
pub struct Operator<'a> {
    cluster: &'a Cluster,
    client: Client,
    load: Load,
    rng: SmallRng,
    shards: Vec<String>,
    /// Whether a primary steps down during the next case.
    pub steps_down: bool,
    now: (Timestamp, Data),
    windows: Vec<Window>,
    pub succeeded: BTreeSet<Command>,
    /// The times in which a shard was added or removed. Its backup begins later than it joins, and may end earlier than it leaves.
    pub gaps: Vec<Range<Timestamp>>,
}

impl<'a> Operator<'a> {
    pub async fn new(cluster: &'a Cluster, mut rng: SmallRng) -> Result<Operator<'a>> {
        let client = Client::with_uri_str(cluster.uri()).await?;
        let listed = client.database("admin").run_command(doc! { "listShards": 1 }).await?;
        let name = |shard: &bson::Bson| Some(shard.as_document()?.get_str("_id").ok()?.to_owned());
        Ok(Operator {
            cluster,
            load: Load::start(&client, rng.random_range(0..1 << 32)),
            client,
            rng,
            shards: listed.get_array("shards")?.iter().filter_map(name).collect(),
            steps_down: false,
            now: (cluster.router().await?.level().await?, Data::new()),
            windows: Vec::new(),
            succeeded: BTreeSet::new(),
            gaps: Vec::new(),
        })
    }

    /// Prepares a case and runs its command. Servers reject some commands for some kinds.
    pub async fn run(&mut self, (command, kind, of_target): Case) -> Result<()> {
        use Command::*;
        let mut names = ["d.a", "d.b"];
        names.shuffle(&mut self.rng);
        let [name, mut target] = names;
        let collection = &name[2..];
        self.make(name, kind, command).await?;
        if command == RenameToOtherDatabase {
            target = "e.a";
            self.load.pause().await.retain(|name| name != target);
            self.prepare("e", doc! { "dropDatabase": 1 }).await?;
            let primary = self.primary().await?;
            self.prepare("admin", doc! { "enableSharding": "e", "primaryShard": primary })
                .await?;
        }
        if [DropDatabase, Rename, RenameToOtherDatabase, Out, MovePrimary].contains(&command) {
            self.make(target, of_target, Rename).await?;
        }
        let index = doc! { "createIndexes": collection, "indexes": [{ "key": { "k": 1, "q": 1 }, "name": "k_q" }] };
        if [DropIndex, RefineKey, Shard].contains(&command) && kind != Kind::Absent {
            self.prepare("d", index.clone()).await?;
        }
        let other = self.other_than_primary().await?;
        let (db, sent) = match command {
            Drop => ("d", doc! { "drop": collection }),
            DropDatabase => ("d", doc! { "dropDatabase": 1 }),
            Rename | RenameToOtherDatabase => (
                "admin",
                doc! { "renameCollection": name, "to": target, "dropTarget": true },
            ),
            Out => (
                "d",
                doc! { "aggregate": collection, "pipeline": [{ "$out": &target[2..] }], "cursor": {} },
            ),
            ConvertToCapped => ("d", doc! { "convertToCapped": collection, "size": 1 << 24 }),
            Shard => ("admin", doc! { "shardCollection": name, "key": { "k": 1 } }),
            Reshard => (
                "admin",
                doc! { "reshardCollection": name, "key": { "q": 1 }, "numInitialChunks": 3 },
            ),
            RefineKey => (
                "admin",
                doc! { "refineCollectionShardKey": name, "key": { "k": 1, "q": 1 } },
            ),
            MoveChunk => ("admin", doc! { "moveChunk": name, "find": { "k": -1 }, "to": other }),
            MovePrimary => ("admin", doc! { "movePrimary": "d", "to": other }),
            MoveCollection => ("admin", doc! { "moveCollection": name, "toShard": other }),
            Unshard => ("admin", doc! { "unshardCollection": name, "toShard": other }),
            CreateIndex => ("d", index),
            DropIndex => ("d", doc! { "dropIndexes": collection, "index": "k_q" }),
            Modify => (
                "d",
                doc! { "collMod": collection, "validator": { "_id": { "$exists": true } } },
            ),
        };
        let steps_down = std::mem::take(&mut self.steps_down).then(|| self.rng.random_range(0..100));
        let (outcome, stepped) = tokio::join!(self.send(db, &sent), self.step_down(steps_down));
        stepped?;
        match outcome {
            Ok(()) => _ = self.succeeded.insert(command),
            Err(error) => eprintln!("{command:?} of {kind:?} and {of_target:?}: {:.200}", error.to_string()),
        }
        self.record(sent, false, ![DropDatabase, RenameToOtherDatabase].contains(&command))
            .await
    }

    /// Stops the writers, and returns the windows.
    pub async fn finish(mut self) -> Result<Vec<Window>> {
        self.load.stop().await;
        self.record(doc! { "finish": 1 }, true, true).await?;
        Ok(self.windows)
    }

    /// Makes a collection of one kind, for a command.
    async fn make(&mut self, name: &str, kind: Kind, command: Command) -> Result<()> {
        let (db, collection) = name.split_once('.').context("a namespace")?;
        self.load.pause().await.retain(|target| target != name);
        self.send("admin", &doc! { "enableSharding": db }).await?;
        if self.now.1.contains_key(name) {
            self.prepare(db, doc! { "drop": collection }).await?;
        }
        if kind == Kind::Absent {
            return Ok(());
        }
        let other = self.other_than_primary().await?;
        let mut on_other = doc! { "k": 0 };
        if kind == Kind::Sharded {
            on_other = self.shard(name, command, &other).await?;
        }
        self.load.fill(name, &mut self.rng).await?;
        self.record(doc! { "fill": name }, true, true).await?;
        // The move of a chunk leaves orphans behind. The primary shard of `e` is that of `d`.
        match kind {
            Kind::Sharded => {
                self.prepare("admin", doc! { "moveChunk": name, "find": on_other, "to": other })
                    .await
            }
            Kind::Tracked => {
                self.prepare("admin", doc! { "moveCollection": name, "toShard": other })
                    .await
            }
            Kind::Absent | Kind::Untracked => Ok(()),
        }
    }

    /// Shards an empty collection by a key that the command accepts. Returns a document of the chunk that shall move.
    async fn shard(&mut self, name: &str, command: Command, other: &str) -> Result<Document> {
        use Command::*;
        let choices = match command {
            Drop | DropDatabase => 5,
            Rename | MovePrimary | Out => 4,
            Reshard | Unshard => 3,
            _ => 1,
        };
        let choice = self.rng.random_range(0..choices);
        let (key, middle) = match choice {
            1 => (doc! { "k": "hashed" }, doc! { "k": 77_i64 }),
            2 => (doc! { "k": 1, "q": 1 }, doc! { "k": 0, "q": 0 }),
            3 => (doc! { "k": 1, "_id": 1 }, doc! { "k": 0, "_id": 0 }),
            _ => (doc! { "k": 1 }, doc! { "k": 0 }),
        };
        self.send(
            "admin",
            &doc! { "shardCollection": name, "key": key, "unique": choice == 3 },
        )
        .await?;
        self.send("admin", &doc! { "split": name, "middle": &middle }).await?;
        if choice == 4 {
            self.send("admin", &doc! { "addShardToZone": other, "zone": "z" })
                .await?;
            let zone = doc! { "updateZoneKeyRange": name, "min": { "k": 0 }, "max": { "k": 50 }, "zone": "z" };
            self.send("admin", &zone).await?;
        }
        Ok(middle)
    }

    /// Adds the last replica set of the cluster as a shard. `is_synced` ends when its backup is complete.
    pub async fn add_shard(&mut self, is_synced: impl Future<Output = Result<()>>) -> Result<()> {
        let (begin, set) = (self.now.0, self.cluster.shards().last().context("no shard")?);
        let command = doc! { "addShard": format!("{}/{}", set.name(), set.member(0).address()) };
        self.send("admin", &command).await?;
        is_synced.await?;
        self.shards.push(set.name().to_owned());
        self.record(command, true, true).await?;
        self.gaps.push(begin..self.now.0);
        Ok(())
    }

    /// Removes the shard that was added. It is empty without the databases.
    pub async fn remove_shard(&mut self) -> Result<()> {
        for db in ["d", "e"] {
            self.load.pause().await.clear();
            self.prepare(db, doc! { "dropDatabase": 1 }).await?;
        }
        let (begin, command) = (self.now.0, doc! { "removeShard": self.shards.pop() });
        until("the shard to be removed", || async {
            let removal = self.client.database("admin").run_command(command.clone()).await?;
            Ok((removal.get_str("state")? == "completed").then_some(()))
        })
        .await?;
        self.record(command, true, true).await?;
        self.gaps.push(begin..self.now.0);
        Ok(())
    }

    async fn prepare(&mut self, db: &str, command: Document) -> Result<()> {
        self.send(db, &command).await?;
        self.record(command, true, false).await
    }

    async fn send(&self, db: &str, command: &Document) -> Result<()> {
        let sent = self.client.database(db).run_command(command.clone()).await;
        sent.map(drop)
            .map_err(|error| anyhow::anyhow!("{command}: {}", error.kind))
    }

    /// Lets a primary step down after so many milliseconds. It is the only member, so it is elected again.
    async fn step_down(&self, after_ms: Option<u64>) -> Result<()> {
        let Some(ms) = after_ms else { return Ok(()) };
        let sets: Vec<_> = [self.cluster.config()]
            .into_iter()
            .chain(self.cluster.shards())
            .collect();
        let set = sets[ms as usize % sets.len()];
        tokio::time::sleep(std::time::Duration::from_millis(ms)).await;
        let command = doc! { "replSetStepDown": 1, "force": true };
        set.client().database("admin").run_command(command).await?;
        set.primary().await.map(drop)
    }

    async fn primary(&self) -> Result<String> {
        let databases = self.client.database("config").collection::<Document>("databases");
        let row = databases
            .find_one(doc! { "_id": "d" })
            .await?
            .context("no database d")?;
        Ok(row.get_str("primary")?.to_owned())
    }

    async fn other_than_primary(&mut self) -> Result<String> {
        let primary = self.primary().await?;
        let others: Vec<&String> = self.shards.iter().filter(|shard| **shard != primary).collect();
        Ok((*others.choose(&mut self.rng).context("only one shard")?).clone())
    }

    /// Ends a window: no operation and no write is in progress, and the mongos is read.
    async fn record(&mut self, command: Document, is_preparation: bool, is_atomic: bool) -> Result<()> {
        let mut targets = self.load.pause().await;
        until("the operations to end", || async {
            Ok(self.is_idle().await?.then_some(()))
        })
        .await?;
        let after = shown_by(&self.client, &NAMES).await?;
        let end = self.cluster.router().await?.level().await?;
        *targets = after.keys().cloned().collect();
        let (begin, before) = std::mem::replace(&mut self.now, (end, after.clone()));
        ensure!(begin < end, "the cluster time stands still");
        self.windows.push(Window {
            command,
            is_preparation,
            is_atomic,
            begin,
            end,
            before,
            after,
        });
        Ok(())
    }

    /// A server may answer before its operation has ended, and continues it after a step-down.
    async fn is_idle(&self) -> Result<bool> {
        for set in [self.cluster.config()].into_iter().chain(self.cluster.shards()) {
            let of_config = (set.name() == CONFIG).then_some("reshardingOperations");
            for name in ["system.sharding_ddl_coordinators", "transaction_coordinators"]
                .into_iter()
                .chain(of_config)
            {
                let open = set.client().database("config").collection::<Document>(name);
                // The record of a transaction stays for a moment after its participants have committed.
                if open.find_one(doc! {}).await?.is_some() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
