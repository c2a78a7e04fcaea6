//! A sharded cluster at one instant: which collections it has, and which shard owns what.
//!
//! * This file reads the routing tables of the config servers.
//! * [`catalog`] binds names to UUIDs and to the parts on the shards. While the cluster is inside one of the [`operations`]
//!   on its catalog, that needs the [`history`] of the members.
//! * [`Merged`] presents the result as one source, and [`Owned`] the share of one shard.
//! * [`Sharding`] is what another cluster needs to shard a collection in the same way, and [`statements`] tell users the rest.
//!
//! | collection of `config` | fields that are read |
//! |---|---|
//! | `shards` | `_id` the name, `host`; `topologyTime` from 5.0 on |
//! | `databases` | `_id`, `primary`: the shard with all collections that are not sharded |
//! | `collections` | `_id` the namespace, `uuid`, `key`, `unique`, settings of the balancer; `dropped` before 5.0, `unsplittable` from 8.0 on |
//! | `chunks` | `uuid` (before 5.0 `ns`), `min`, `shard` |
//!
//! A shard also holds documents that it does not own: those of chunks that are being moved to it, and those of chunks that it
//! gave away and has not deleted yet. Routers never show them, and no source here does.

pub mod catalog;
pub mod history;
mod merged;
pub mod operations;
mod owned;
mod shard_key;
mod sharding;
pub mod statements;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bson::{Bson, Document};
use headwater_model::{CollectionUuid, Namespace, Ts, limits};
use headwater_oplog::raw::BsonError;
use headwater_protocol::error::RequestError;

use crate::definitions;
use crate::source::{Source, SourceError, rows_by_name};

pub use merged::{Merged, Repeats};
pub use owned::Owned;
pub use shard_key::ShardKey;
pub use sharding::Sharding;

/// Why the routing tables cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RoutingError {
    /// They cannot be read.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// A document of the tables is malformed.
    #[error("{collection} contains a document that cannot be parsed: {document}")]
    Document {
        /// The collection, `config.…`.
        collection: &'static str,
        /// The document, in JSON.
        document: String,
    },
    /// There are more chunks than are held in memory.
    #[error(
        "the cluster has more than {} chunks; restore its members one by one",
        limits::CHUNKS_MAX
    )]
    TooMany,
}

impl From<RoutingError> for RequestError {
    fn from(error: RoutingError) -> RequestError {
        match error {
            RoutingError::Source(error) => error.into(),
            other => RequestError::internal(other),
        }
    }
}

/// The shards that a cluster has at one instant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shards {
    /// The name of each shard, with that of its replica set.
    pub sets: BTreeMap<String, String>,
    /// About when a shard was last added or removed. It tells two instants apart between which a shard came and went.
    changed: Option<Ts>,
}

impl Shards {
    /// The name of the replica set in the field `host` of a shard: `set/host:port,host:port`.
    pub fn set_of(host: &str) -> &str {
        host.split('/').next().unwrap_or_default()
    }

    /// Reads them from the config servers.
    pub async fn read(config: &(impl Source + ?Sized)) -> Result<Shards, RoutingError> {
        let mut shards = Shards::default();
        for shard in documents(config, "shards").await? {
            let host = text(&shard, "host", "config.shards")?;
            let set = Shards::set_of(&host).to_owned();
            shards.sets.insert(text(&shard, "_id", "config.shards")?, set);
            let changed = shard.get_timestamp("topologyTime").ok();
            shards.changed = shards.changed.max(changed.map(|at| Ts::new(at.time, at.increment)));
        }
        Ok(shards)
    }
}

/// The routing tables of a cluster. A *row* is a document of `config.collections`; a collection with a row is *tracked*.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routing {
    shards: Shards,
    databases: BTreeMap<String, String>,
    tables: BTreeMap<Namespace, Arc<Table>>,
}

/// The row of one tracked collection, and its chunks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    uuid: CollectionUuid,
    key: ShardKey,
    /// `None` if users know it as unsharded. From 8.0 on, such a collection has one chunk once it was moved.
    sharding: Option<Arc<Sharding>>,
    /// The lower bound of each chunk, and the shard that owns it. A chunk ends where the next one begins.
    chunks: BTreeMap<Vec<u8>, Arc<str>>,
}

impl Table {
    /// The shard key.
    pub fn key(&self) -> &ShardKey {
        &self.key
    }

    /// The shard that owns a document.
    pub fn owner(&self, document: &[u8]) -> Result<Option<&str>, BsonError> {
        let key = self.key.of_document(document)?;
        Ok(self.chunks.range(..=key).next_back().map(|(_, shard)| &**shard))
    }

    /// The shards that have chunks.
    fn owners(&self) -> BTreeSet<&str> {
        self.chunks.values().map(|owner| &**owner).collect()
    }
}

/// Whether a collection is the copy that a resharding fills. Its source is complete until the copy takes over its row.
pub fn is_copy_of_resharding(namespace: &Namespace) -> bool {
    is_named_by_uuid(namespace, &["system.resharding.", "system.buckets.resharding."])
}

/// Whether a collection is the one that an `$out` fills. From 8.0 on, a cluster does not mark it as temporary.
fn is_output_in_progress(namespace: &Namespace) -> bool {
    is_named_by_uuid(namespace, &["tmp.agg_out.", "system.buckets.tmp.agg_out."])
}

fn is_named_by_uuid(namespace: &Namespace, prefixes: &[&str]) -> bool {
    let mut rest = prefixes.iter().filter_map(|prefix| namespace.coll.strip_prefix(prefix));
    rest.any(|uuid| bson::Uuid::parse_str(uuid).is_ok())
}

/// Whether each member of a cluster has a database of its own with this name.
fn is_of_each_member(db: &str) -> bool {
    matches!(db, "admin" | "config" | "local")
}

impl Routing {
    /// Reads the routing tables of the config servers, without the rows of sessions and of the copies of reshardings.
    pub async fn read(config: &(impl Source + ?Sized)) -> Result<Routing, RoutingError> {
        let mut routing = Routing {
            shards: Shards::read(config).await?,
            ..Routing::default()
        };
        for database in documents(config, "databases").await? {
            let name = text(&database, "_id", "config.databases")?;
            let primary = text(&database, "primary", "config.databases")?;
            routing.databases.insert(name, primary);
        }

        let mut chunks = chunks(config).await?;
        for collection in documents(config, "collections").await? {
            if collection.get_bool("dropped").unwrap_or(false) {
                continue;
            }
            let name = text(&collection, "_id", "config.collections")?;
            let key = collection.get_document("key").ok().and_then(ShardKey::read);
            let (Some(namespace), Some(key), Some(uuid)) = (Namespace::parse(&name), key, uuid_in(&collection)) else {
                return Err(malformed("config.collections", &collection));
            };
            if is_of_each_member(&namespace.db) || is_copy_of_resharding(&namespace) {
                continue;
            }

            // Chunks name their collection by its UUID, and before 5.0 by its namespace.
            let bounds = collection.get("uuid").and_then(|uuid| chunks.remove(&identity(uuid)));
            let bounds = bounds.or_else(|| chunks.remove(&name)).unwrap_or_default();
            let bounds: Result<BTreeMap<_, _>, _> = bounds
                .into_iter()
                .map(|(min, shard)| key.of_bound(&min).map(|min| (min, shard)))
                .collect();
            let chunks = bounds.map_err(|_| malformed("config.chunks", &collection))?;

            let sharding = Sharding::read(&key, &collection).map(Arc::new);
            routing.tables.insert(
                namespace,
                Arc::new(Table {
                    uuid,
                    key,
                    sharding,
                    chunks,
                }),
            );
        }
        Ok(routing)
    }

    /// The name of each shard, with that of its replica set.
    pub fn shards(&self) -> &BTreeMap<String, String> {
        &self.shards.sets
    }

    /// The shard that a user means by its own name or by that of its replica set.
    pub fn shard_named(&self, name: &str) -> Option<&str> {
        let by_set = || self.shards().iter().find(|(_, set)| *set == name);
        let (shard, _) = self.shards().get_key_value(name).or_else(by_set)?;
        Some(shard)
    }

    /// The names and UUIDs of the tracked collections.
    pub fn rows(&self) -> impl Iterator<Item = (&Namespace, CollectionUuid)> {
        self.tables.iter().map(|(name, table)| (name, table.uuid))
    }

    /// Whether a shard is the primary shard of a collection's database.
    pub fn is_primary(&self, shard: &str, name: &Namespace) -> bool {
        !is_of_each_member(&name.db) && self.databases.get(&name.db).is_some_and(|primary| primary == shard)
    }

    /// Whether a row binds this name to this UUID.
    fn binds(&self, name: &Namespace, uuid: CollectionUuid) -> bool {
        self.tables.get(name).is_some_and(|table| table.uuid == uuid)
    }
}

/// The field `uuid` of a row or a chunk.
pub fn uuid_in(document: &Document) -> Option<CollectionUuid> {
    let bytes = match document.get("uuid")? {
        Bson::Binary(binary) => &binary.bytes[..],
        _ => return None,
    };
    bytes.try_into().ok().map(CollectionUuid)
}

fn malformed(collection: &'static str, document: &Document) -> RoutingError {
    RoutingError::Document {
        collection,
        document: document.to_string(),
    }
}

fn text(document: &Document, field: &str, collection: &'static str) -> Result<String, RoutingError> {
    let text = document.get_str(field).map(str::to_owned);
    text.map_err(|_| malformed(collection, document))
}

/// The value by which chunks refer to their collection: its UUID, or its name.
fn identity(value: &Bson) -> String {
    match value {
        Bson::String(name) => name.clone(),
        uuid => uuid.to_string(),
    }
}

type Chunks = BTreeMap<String, Vec<(Vec<u8>, Arc<str>)>>;

/// The lower bounds and owners of all chunks, by collection.
async fn chunks(config: &(impl Source + ?Sized)) -> Result<Chunks, RoutingError> {
    let mut chunks = Chunks::new();
    let mut shards = BTreeSet::<Arc<str>>::new();
    let mut count = 0;
    for_each_document(config, "chunks", |chunk| {
        count += 1;
        if count > limits::CHUNKS_MAX {
            return Err(RoutingError::TooMany);
        }

        let collection = chunk.get("uuid").or_else(|| chunk.get("ns")).map(identity);
        let min = chunk.get_document("min").ok();
        let min = min
            .and_then(|min| definitions::encode(min).ok())
            .map(bson::RawDocumentBuf::into_bytes);
        let (Some(collection), Some(min), Ok(shard)) = (collection, min, chunk.get_str("shard")) else {
            return Err(malformed("config.chunks", &chunk));
        };

        // All chunks of a shard share one copy of its name.
        let shard = match shards.get(shard) {
            Some(known) => known.clone(),
            None => {
                let new: Arc<str> = shard.into();
                shards.insert(new.clone());
                new
            }
        };
        chunks.entry(collection).or_default().push((min, shard));
        Ok(())
    })
    .await?;
    Ok(chunks)
}

/// All documents of a collection in `config`; none if it does not exist.
async fn documents(config: &(impl Source + ?Sized), collection: &'static str) -> Result<Vec<Document>, RoutingError> {
    let mut documents = Vec::new();
    for_each_document(config, collection, |document| {
        documents.push(document);
        Ok(())
    })
    .await?;
    Ok(documents)
}

/// Calls `take` for each document of a collection in `config`.
async fn for_each_document(
    config: &(impl Source + ?Sized),
    collection: &'static str,
    mut take: impl FnMut(Document) -> Result<(), RoutingError> + Send,
) -> Result<(), RoutingError> {
    let namespace = Namespace::new("config", collection);
    let Some(mut rows) = rows_by_name(config, &namespace).await? else {
        return Ok(());
    };
    while let batch @ [_, ..] = &rows.next_batch().await?[..] {
        for row in batch {
            take(definitions::decode(&row.doc).map_err(|error| SourceError::malformed(&namespace, error))?)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
