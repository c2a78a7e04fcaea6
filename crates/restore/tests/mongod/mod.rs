//! Runs a real mongod, as a replica set of one member, and reads databases back from it.

use bson::{Bson, Document, RawDocumentBuf, doc};
use bytes::Bytes;
use futures::TryStreamExt;
use headwater_model::{CollectionUuid, Namespace};
use headwater_point_in_time::source::{InMemoryCollections, PointInTimeCollection};
use headwater_testkit::{MongodSpec, ReplicaSet, ReplicaSetSpec};
use mongodb::Client;

pub struct Mongod {
    _set: ReplicaSet,
    _folder: tempfile::TempDir,
    pub uri: String,
    pub host: String,
    pub client: Client,
}

impl Mongod {
    pub async fn start() -> Mongod {
        Mongod::start_with(&[]).await
    }

    pub async fn start_with(arguments: &[&str]) -> Mongod {
        let folder = tempfile::tempdir().unwrap();
        let mongod = MongodSpec::default()
            .parameter("ttlMonitorEnabled", false)
            .arguments(arguments);
        let spec = ReplicaSetSpec {
            mongod,
            ..ReplicaSetSpec::single()
        };
        let set = ReplicaSet::start(spec.not_replayable(), folder.path()).await.unwrap();
        let member = set.member(0);
        Mongod {
            uri: member.uri(),
            host: member.address(),
            client: member.client().clone(),
            _set: set,
            _folder: folder,
        }
    }

    pub async fn run(&self, db: &str, command: Document) -> Document {
        let reply = self.client.database(db).run_command(command.clone()).await;
        let reply = reply.unwrap_or_else(|e| panic!("{command}: {e}"));
        assert!(reply.get_array("writeErrors").is_err(), "{command}: {reply}");
        reply
    }

    /// Major and minor version.
    pub async fn release(&self) -> (i32, i32) {
        let info = self.run("admin", doc! { "buildInfo": 1 }).await;
        let numbers = info.get_array("versionArray").unwrap();
        (numbers[0].as_i32().unwrap(), numbers[1].as_i32().unwrap())
    }

    /// The documents of a collection, in their natural order or by `_id`.
    pub async fn documents(&self, namespace: &Namespace, natural: bool) -> Vec<Bytes> {
        let order = if natural {
            doc! { "$natural": 1 }
        } else {
            doc! { "_id": 1 }
        };
        self.found(namespace, doc! { "find": &namespace.coll, "sort": order })
            .await
    }

    async fn found(&self, namespace: &Namespace, find: Document) -> Vec<Bytes> {
        let cursor = self.client.database(&namespace.db).run_cursor_command(find).await;
        let found: Vec<RawDocumentBuf> = cursor.unwrap().with_type().try_collect().await.unwrap();
        found.into_iter().map(|d| Bytes::from(d.into_bytes())).collect()
    }

    /// A database as a backup has it: collections, buckets and `system.views` with all their documents.
    pub async fn database(&self, db: &str) -> Vec<(PointInTimeCollection, Vec<Bytes>)> {
        // Without `rawData`, servers that store a time series as a single collection show its measurements.
        let has_raw_data = self.release().await >= (8, 3);
        let with_buckets = |mut command: Document| {
            if has_raw_data {
                command.insert("rawData", true);
            }
            command
        };
        let list = doc! { "listCollections": 1, "cursor": { "batchSize": 1000 } };
        let listed = self.run(db, with_buckets(list)).await;
        let listed = listed.get_document("cursor").unwrap().get_array("firstBatch").unwrap();
        let mut database = Vec::new();
        for info in listed.iter().map(|d| d.as_document().unwrap()) {
            if info.get_str("type").unwrap() != "collection" {
                continue;
            }
            let namespace = Namespace::new(db, info.get_str("name").unwrap());
            let Some(Bson::Binary(uuid)) = info.get_document("info").unwrap().get("uuid") else {
                panic!("{info}")
            };
            let options = info.get_document("options").unwrap().clone();
            let natural = options.contains_key("capped");
            let indexes = doc! { "listIndexes": &namespace.coll };
            let indexes = self.run(db, with_buckets(indexes)).await;
            let indexes = indexes.get_document("cursor").unwrap().get_array("firstBatch").unwrap();
            let order = if natural { "$natural" } else { "_id" };
            let find = doc! { "find": &namespace.coll, "sort": { order: 1 } };
            let documents = self.found(&namespace, with_buckets(find)).await;
            let collection = PointInTimeCollection {
                uuid: CollectionUuid::from_slice(&uuid.bytes).unwrap(),
                options,
                indexes: Vec::from_iter(indexes.iter().map(|i| i.as_document().unwrap().clone())).into(),
                documents: 0,
                bytes: 0,
                is_estimate: false,
                namespace,
                is_partial: false,
                sharding: None,
            };
            database.push((collection, documents));
        }
        database.sort_by(|a, b| a.0.namespace.cmp(&b.0.namespace));
        database
    }
}

/// Makes a source from the result of [`Mongod::database`].
pub fn held(database: Vec<(PointInTimeCollection, Vec<Bytes>)>) -> InMemoryCollections {
    database
        .into_iter()
        .fold(InMemoryCollections::default(), |held, (collection, documents)| {
            held.with(collection, documents)
        })
}
