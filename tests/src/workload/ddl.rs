//! Operations that change collections, views and indexes.

use anyhow::{Result, bail};
use bson::{Document, doc};
use mongodb::Database;
use rand::RngExt;

use super::documents::{CAPPED, CLUSTERED};
use super::series::{SERIES, create_series};
use super::{Kind, Writer};

/// The only name of a wildcard index. It never gets an expiry: MongoDB 8.0.23 aborts on that `collMod`, with assertion 28782.
const WILDCARD: &str = "index 4";

/// Creates the clustered collection.
pub fn create_clustered() -> Document {
    doc! { "create": CLUSTERED, "clusteredIndex": { "key": { "_id": 1 }, "unique": true, "name": "by key" } }
}

impl Writer {
    pub(super) async fn ddl(&mut self, kind: Kind) -> Result<()> {
        let database = self.database();
        let from = self.collection_name();
        let to = self.collection_name();
        let command = match kind {
            Kind::Drop => doc! { "drop": from },
            Kind::Rename => return self.rename(&database, from, to).await,
            Kind::CreateCapped => self.create_capped(),
            Kind::RecreateCapped => {
                let create = self.create_capped();
                let name = create.get_str("create")?.to_owned();
                return self.recreate(&database, &name, create).await;
            }
            Kind::Create => {
                let create = self.create(from);
                return self.recreate(&database, from, create).await;
            }
            Kind::CreateClustered => return self.recreate(&database, CLUSTERED, create_clustered()).await,
            Kind::CreateSeries => create_series(),
            Kind::DropSeries => doc! { "drop": SERIES },
            Kind::Out => doc! { "aggregate": from, "pipeline": [{ "$match": {} }, { "$out": to }], "cursor": {} },
            Kind::Merge => doc! { "aggregate": from, "pipeline": [{ "$merge": to }], "cursor": {} },
            Kind::CreateIndex => self.create_index(from),
            Kind::CreateManyIndexes => self.create_many_indexes(from),
            Kind::DropIndex => doc! { "dropIndexes": from, "index": self.index_name() },
            Kind::CollMod => self.coll_mod(from),
            Kind::ConvertToCapped => {
                // The collection may be missing.
                database.collection(CAPPED[2]).insert_one(doc! {}).await?;
                doc! { "convertToCapped": CAPPED[2], "size": 16_384 }
            }
            Kind::View => self.view(from),
            Kind::DropCapped => doc! { "drop": CAPPED[self.rng.random_range(0..CAPPED.len())] },
            Kind::DropDatabase => doc! { "dropDatabase": 1 },
            other => bail!("{other:?} is no DDL"),
        };
        database.run_command(command).await?;
        Ok(())
    }

    async fn rename(&mut self, database: &Database, from: &str, to: &str) -> Result<()> {
        let target = if self.chance(0.3) {
            self.database()
        } else {
            database.clone()
        };
        let command = doc! {
            "renameCollection": format!("{}.{from}", database.name()),
            "to": format!("{}.{to}", target.name()),
            "dropTarget": self.chance(0.7),
        };
        self.client.database("admin").run_command(command).await?;
        Ok(())
    }

    fn create_capped(&mut self) -> Document {
        let name = CAPPED[self.rng.random_range(0..2)];
        let mut command = doc! { "create": name, "capped": true, "size": 8192 };
        if name == "ring.small" {
            command.insert("max", self.rng.random_range(3..30));
        }
        command
    }

    /// Drops a collection and creates it again, since implicit creation rarely leaves the name unused.
    async fn recreate(&mut self, database: &Database, name: &str, create: Document) -> Result<()> {
        database.collection::<Document>(name).drop().await?;
        database.run_command(create).await?;
        Ok(())
    }

    fn create(&mut self, name: &str) -> Document {
        let mut command = doc! { "create": name };
        match self.rng.random_range(0..4) {
            0 => command.insert("collation", doc! { "locale": "en", "strength": 2 }),
            1 => command.insert("validator", doc! { "never": { "$exists": false } }),
            2 => command.insert(
                "storageEngine",
                doc! { "wiredTiger": { "configString": "block_compressor=none" } },
            ),
            _ => None,
        };
        command
    }

    fn index_name(&mut self) -> String {
        if self.chance(0.1) {
            "*".to_owned()
        } else {
            format!("index {}", self.rng.random_range(0..5))
        }
    }

    fn index(&mut self) -> Document {
        let mut index = doc! { "name": format!("index {}", self.rng.random_range(0..5)) };
        index.extend(match self.rng.random_range(0..7) {
            0 => doc! { "key": { "a": 1, "o.p": -1 } },
            1 => doc! { "key": { "count": 1 }, "sparse": true },
            2 => doc! { "key": { "a": 1 }, "partialFilterExpression": { "a": { "$gt": 3 } } },
            3 => doc! { "key": { "s": "hashed" } },
            4 => doc! { "key": { "$**": 1 }, "name": WILDCARD },
            5 => doc! { "key": { "s": 1 }, "collation": { "locale": "de", "strength": 1 } },
            // Far in the future, so that nothing expires while a test runs.
            _ => doc! { "key": { "when": 1 }, "expireAfterSeconds": 1_000_000_000 },
        });
        index
    }

    fn create_index(&mut self, collection: &str) -> Document {
        doc! { "createIndexes": collection, "indexes": [self.index()] }
    }

    fn create_many_indexes(&mut self, collection: &str) -> Document {
        let indexes = [
            doc! { "key": { "a": 1 }, "name": "first" },
            doc! { "key": { "a": 1, "s": 1 }, "name": "second" },
        ];
        let unique = doc! { "key": { "a": 1, "unique": 1 }, "name": "unique", "unique": true };
        let mut indexes = indexes.to_vec();
        if self.chance(0.5) {
            // Often fails because of duplicates.
            indexes.push(unique);
        }
        doc! { "createIndexes": collection, "indexes": indexes }
    }

    fn coll_mod(&mut self, collection: &str) -> Document {
        let mut command = doc! { "collMod": collection };
        match self.rng.random_range(0..5) {
            0 => command.insert("validator", doc! { "never": { "$exists": false } }),
            1 => command.insert("validator", doc! {}),
            2 => command.insert("validationLevel", "moderate"),
            3 => command.insert("index", doc! { "name": self.index_name(), "hidden": self.chance(0.5) }),
            _ => {
                let name = self.index_name().replace(WILDCARD, "index 0");
                command.insert("index", doc! { "name": name, "expireAfterSeconds": 1_000_000_001 })
            }
        };
        command
    }

    fn view(&mut self, on: &str) -> Document {
        let name = format!("view {}", self.rng.random_range(0..3));
        match self.rng.random_range(0..3) {
            0 => doc! { "create": name, "viewOn": on, "pipeline": [{ "$match": { "a": { "$gt": 1 } } }] },
            1 => doc! { "collMod": name, "viewOn": on, "pipeline": [{ "$project": { "o": 0 } }] },
            _ => doc! { "drop": name },
        }
    }
}
