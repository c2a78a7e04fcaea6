//! A cluster with access control, and a database with every kind of shard key.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use bson::{Bson, DateTime, Document, Timestamp, doc};
use futures::TryStreamExt;
use headwater_tests::mongos::Mongos;
use headwater_tests::wire::first_batch;
use headwater_tests::{Cluster, Headwater, ReplicaSet, TestEnvironment};
use mongodb::Client;

use crate::versions::clusters::{join, require_logins};
use crate::versions::steps::{as_user, run, single};

/// The collections of `shop` whose documents are distributed evenly over their keys.
pub const SHARDED: [&str; 7] = [
    "collated",
    "compound",
    "expiring",
    "hashed",
    "ranged",
    "system.buckets.series",
    "unique",
];
const DOCUMENTS: i32 = 900;

/// Its users are `root`, `headwater` for backups, and `restorer` with the roles that the guide names.
pub struct Running {
    pub mongos: Mongos,
    pub cluster: Cluster,
    /// Logged in as `root`.
    pub client: Client,
}

impl Running {
    pub async fn start(env: &TestEnvironment, shards: usize, version: &str) -> Result<Running> {
        let mut cluster = Cluster::apart(env, shards, single(version)).await?;
        require_logins(env, &mut cluster, &["backup", "clusterMonitor"]).await?;
        let (mongos, client) = join(env, &cluster).await?;

        let running = Running {
            mongos,
            cluster,
            client,
        };
        running
            .add_user("restorer", &["restore", "readWriteAnyDatabase", "clusterManager"])
            .await?;
        Ok(running)
    }

    pub async fn add_user(&self, name: &str, roles: &[&str]) -> Result<()> {
        self.admin(doc! { "createUser": name, "pwd": "secret", "roles": roles })
            .await
    }

    pub fn uri(&self, user: &str) -> String {
        as_user(&self.mongos.uri(), user)
    }

    pub async fn admin(&self, command: Document) -> Result<()> {
        run(&self.client, "admin", command).await.map(drop)
    }

    pub async fn find(&self, db: &str, collection: &str, filter: Document) -> Result<Vec<Document>> {
        let collection = self.client.database(db).collection(collection);
        Ok(collection
            .find(filter)
            .sort(doc! { "_id": 1 })
            .await?
            .try_collect()
            .await?)
    }

    pub async fn backed_up(&self, env: &TestEnvironment) -> Result<Headwater> {
        let mut headwater = env.headwater()?;
        headwater.start_daemon().await?;
        headwater.start_agent().await?;
        headwater
            .json(&["deployment", "add", "default", "--uri", &self.uri("headwater")])
            .await?;
        Ok(headwater)
    }

    /// Runs statements in the genuine mongosh.
    pub fn mongosh(&self, env: &TestEnvironment, statements: &[&str]) -> Result<()> {
        let mut shell = xtask::tools::mongosh(&env.new_folder("mongosh")?)?;
        let ended = shell
            .args([&self.uri("root"), "--quiet", "--eval", &statements.join("\n")])
            .output()?;
        ensure!(ended.status.success(), "{statements:?}: {ended:?}");
        Ok(())
    }

    /// The chunks of a collection; none if it is not sharded.
    pub async fn chunks(&self, name: &str) -> Result<Vec<Document>> {
        match self.find("config", "collections", doc! { "_id": name }).await?.pop() {
            Some(row) => self.find("config", "chunks", doc! { "uuid": row.get("uuid") }).await,
            None => Ok(Vec::new()),
        }
    }

    /// The ranges of all zones.
    pub async fn zones(&self) -> Result<Vec<Document>> {
        let mut ranges = self.find("config", "tags", doc! {}).await?;
        ranges.iter_mut().for_each(|range| _ = range.remove("_id"));
        Ok(ranges)
    }

    /// The documents, indexes, options and shard key of each collection and view in a database.
    pub async fn contents(&self, db: &str) -> Result<BTreeMap<String, Document>> {
        let mut all = BTreeMap::new();
        for listed in first_batch(&run(&self.client, db, doc! { "listCollections": 1 }).await?)? {
            let name = listed.get_str("name")?;
            if name == "system.views" {
                continue;
            }

            let mut found = doc! { "options": listed.get("options"), "documents": self.find(db, name, doc! {}).await? };
            if listed.get_str("type")? == "collection" {
                let mut indexes = first_batch(&run(&self.client, db, doc! { "listIndexes": name }).await?)?;
                // `collMod` stores the seconds with another type than `createIndexes`.
                for seconds in indexes
                    .iter_mut()
                    .filter_map(|index| index.get_mut("expireAfterSeconds"))
                {
                    *seconds = seconds.to_string().into();
                }
                let by_name = |index: Document| {
                    let fields = BTreeMap::from_iter(index);
                    (fields["name"].to_string(), Bson::from(Document::from_iter(fields)))
                };
                let indexes = BTreeMap::from_iter(indexes.into_iter().map(by_name));
                found.insert("indexes", Document::from_iter(indexes));
            }
            if let Some(row) = self
                .find("config", "collections", doc! { "_id": format!("{db}.{name}") })
                .await?
                .pop()
            {
                found.extend(doc! { "key": row.get("key"), "unique": row.get("unique") });
            }
            all.insert(name.to_owned(), found);
        }
        Ok(all)
    }

    /// Requires these contents of `shop`, and metadata on which all shards agree.
    pub async fn has(&self, wanted: &BTreeMap<String, Document>) -> Result<()> {
        let found = self.contents("shop").await?;
        assert_eq!(Vec::from_iter(found.keys()), Vec::from_iter(wanted.keys()));
        for (name, wanted) in wanted {
            ensure!(
                found[name].get("documents") == wanted.get("documents"),
                "the documents of {name} differ"
            );
            for part in ["options", "indexes", "key", "unique"] {
                assert_eq!(found[name].get(part), wanted.get(part), "{part} of {name}");
            }
        }

        if self.cluster.config().release() >= "7.0" {
            let check = doc! { "checkMetadataConsistency": 1, "checkIndexes": true };
            assert_eq!(first_batch(&run(&self.client, "admin", check).await?)?, []);
        }
        Ok(())
    }

    /// Requires that every shard has documents of a collection, and none more than twice its share.
    pub async fn has_spread(&self, db: &str, collection: &str) -> Result<()> {
        let counted = run(&self.client, db, doc! { "count": collection }).await?;
        let number = |count: &Bson| count.as_i64().or(count.as_i32().map(i64::from)).unwrap_or_default();
        let counts = Vec::from_iter(counted.get_document("shards")?.values().map(number));

        let shards = self.cluster.shards().count();
        let most = 2 * counts.iter().sum::<i64>() / shards as i64;
        let is_even = counts.len() == shards && counts.iter().all(|count| (1..=most).contains(count));
        ensure!(is_even, "{collection} has {counts:?}");
        Ok(())
    }

    /// Fills `shop`, and `twins.same`, of which two shards have one `_id`. It needs two shards.
    pub async fn fill(&self) -> Result<()> {
        let shop = async |command: Document| run(&self.client, "shop", command).await.map(drop);
        let index = async |collection: &str, index: Document| {
            shop(doc! { "createIndexes": collection, "indexes": [index] }).await
        };
        self.admin(doc! { "enableSharding": "shop", "primaryShard": "sh0" })
            .await?;

        shop(doc! { "create": "collated", "collation": { "locale": "de" } }).await?;
        shop(doc! { "create": "series", "timeseries": { "timeField": "at", "metaField": "k" } }).await?;
        shop(doc! { "create": "capped", "capped": true, "size": 1 << 20 }).await?;
        shop(doc! { "create": "view", "viewOn": "ranged", "pipeline": [{ "$match": { "k": 3 } }] }).await?;
        index("ranged", doc! { "key": { "k": 1, "email": 1 }, "name": "longer" }).await?;
        index("ranged", doc! { "key": { "at": -1 }, "name": "other" }).await?;
        index(
            "expiring",
            doc! { "key": { "at": 1 }, "name": "ttl", "expireAfterSeconds": 2_000_000_000 },
        )
        .await?;

        for (name, command) in [
            ("ranged", doc! { "key": { "k": 1 } }),
            ("hashed", doc! { "key": { "_id": "hashed" } }),
            ("compound", doc! { "key": { "place.region": 1, "_id": "hashed" } }),
            ("unique", doc! { "key": { "email": 1 }, "unique": true }),
            (
                "collated",
                doc! { "key": { "email": 1 }, "collation": { "locale": "simple" } },
            ),
            ("expiring", doc! { "key": { "at": 1 } }),
            ("series", doc! { "key": { "k": 1, "at": 1 } }),
        ] {
            let mut sharding = doc! { "shardCollection": format!("shop.{name}") };
            sharding.extend(command);
            self.admin(sharding).await?;
        }

        // The key repeats in a period, which an even step through the `_id`s would hit.
        let document = |n: i32| {
            let at = DateTime::from_millis(1_700_000_000_000 + i64::from(n) * 1000);
            doc! { "_id": n, "k": n % 60, "email": format!("ann{n}@shop.test"), "at": at, "place": { "region": n % 2 } }
        };
        let documents = Vec::from_iter((0..DOCUMENTS).map(document));
        for name in SHARDED.into_iter().chain(["plain", "capped"]) {
            shop(doc! { "insert": name.trim_start_matches("system.buckets."), "documents": &documents }).await?;
        }
        let empty = Timestamp { time: 0, increment: 0 };
        let stamp = doc! { "q": { "_id": 7, "k": 7 }, "u": { "$set": { "stamp": empty } } };
        shop(doc! { "update": "ranged", "updates": [stamp] }).await?;
        shop(doc! { "createUser": "ann", "pwd": "x", "roles": ["read"] }).await?;

        self.admin(doc! { "enableSharding": "twins", "primaryShard": "sh0" })
            .await?;
        self.admin(doc! { "shardCollection": "twins.same", "key": { "k": 1 } })
            .await?;
        for name in ["shop.ranged", "twins.same"] {
            let upper = doc! { "moveRange": name, "min": { "k": 30 }, "max": { "k": Bson::MaxKey }, "toShard": "sh1" };
            self.admin(upper).await?;
        }
        let twins = doc! { "insert": "same", "documents": [{ "_id": 1, "k": 1 }, { "_id": 1, "k": 50 }] };
        run(&self.client, "twins", twins).await?;

        self.admin(doc! { "addShardToZone": "sh0", "zone": "eu" }).await?;
        let (min, max) = (doc! { "email": "ann1@shop.test" }, doc! { "email": "ann2@shop.test" });
        self.admin(doc! { "updateZoneKeyRange": "shop.unique", "min": min, "max": max, "zone": "eu" })
            .await
    }
}

/// A connection as `root` to one replica set of a cluster.
pub async fn root_of(set: &ReplicaSet) -> Result<Client> {
    let client = Client::with_uri_str(as_user(&set.uri(), "root")).await;
    client.context("a connection to a member")
}
