//! Limits the data of a shard to what it owns.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_model::CollectionUuid;

use super::Table;
use super::catalog::{Catalog, Part};
use crate::census;
use crate::source::{InMemoryCollections, PointInTimeCollection, Row, Rows, Source, SourceError};

/// One shard of a new cluster: its parts under the names that the cluster gave them, and its own `admin` database. A new shard
/// starts without the rest, which is bookkeeping.
pub struct Owned {
    shard: String,
    collections: BTreeMap<CollectionUuid, Share>,
}

/// A part, and the chunks of its collection if that is tracked.
type Share = (Part<dyn Source>, Option<Arc<Table>>);

impl Owned {
    /// The share of each shard.
    pub fn all(catalog: &Catalog<dyn Source>) -> Vec<Owned> {
        let shards = catalog.shards.iter();
        shards.map(|(shard, data)| Owned::new(shard, data, catalog)).collect()
    }

    fn new(shard: &str, data: &Arc<dyn Source>, catalog: &Catalog<dyn Source>) -> Owned {
        let part = |data, collection| Part {
            shard: shard.to_owned(),
            data,
            collection,
        };

        let mut collections = BTreeMap::new();
        for collection in data
            .collections()
            .into_iter()
            .filter(|collection| collection.namespace.db == "admin")
        {
            collections.insert(collection.uuid, (part(data.clone(), collection), None));
        }

        for (name, resolved) in &catalog.collections {
            let empty = |definition: &PointInTimeCollection| {
                let definition = PointInTimeCollection {
                    is_estimate: false,
                    ..definition.clone()
                };
                let empty = InMemoryCollections::default().with(definition, Vec::new());
                let collection = empty.collections().remove(0);
                part(Arc::new(empty), collection)
            };
            let mut own_part = match resolved.parts.iter().find(|part| part.shard == shard) {
                // The routing tables name a collection that the backup leaves out, so it must exist.
                Some(own_part) if resolved.definition.is_partial => empty(&own_part.collection),
                Some(own_part) => own_part.clone(),
                // Servers require the primary shard of a database to have all its collections, even if they are empty there.
                None if catalog.routing.is_primary(shard, name) => empty(&resolved.definition),
                None => continue,
            };
            own_part.collection.namespace = name.clone();
            collections.insert(own_part.collection.uuid, (own_part, resolved.table.clone()));
        }

        Owned {
            shard: shard.to_owned(),
            collections,
        }
    }

    /// The name of the shard.
    pub fn shard(&self) -> &str {
        &self.shard
    }
}

#[async_trait]
impl Source for Owned {
    fn collections(&self) -> Vec<PointInTimeCollection> {
        let parts = self.collections.values();
        parts.map(|(part, _)| part.collection.clone()).collect()
    }

    async fn stored_count(&self, uuid: CollectionUuid) -> Result<Option<u64>, SourceError> {
        let (part, _) = self.collections.get(&uuid).ok_or(SourceError::Unknown(uuid))?;
        part.data.stored_count(part.collection.uuid).await
    }

    async fn rows<'a>(&'a self, uuid: CollectionUuid, after: Option<Bytes>) -> Result<Box<dyn Rows + 'a>, SourceError> {
        let (part, table) = self.collections.get(&uuid).ok_or(SourceError::Unknown(uuid))?;
        owned_rows(part, table.as_deref(), after).await
    }
}

/// The documents of a part that its shard owns.
pub(super) async fn owned_rows<'a>(
    part: &'a Part<dyn Source>,
    table: Option<&'a Table>,
    after: Option<Bytes>,
) -> Result<Box<dyn Rows + 'a>, SourceError> {
    let rows = part.data.rows(part.collection.uuid, after).await?;
    Ok(without_orphans(rows, part, table))
}

/// Those of some rows of a part that its shard owns.
pub(super) fn without_orphans<'a>(
    rows: Box<dyn Rows + 'a>,
    part: &'a Part<dyn Source>,
    table: Option<&'a Table>,
) -> Box<dyn Rows + 'a> {
    match table {
        Some(table) => Box::new(OwnedRows {
            rows,
            table,
            part,
            orphans: 0,
        }),
        None => rows,
    }
}

struct OwnedRows<'a> {
    rows: Box<dyn Rows + 'a>,
    table: &'a Table,
    part: &'a Part<dyn Source>,
    /// How many documents so far belong to other shards.
    orphans: u64,
}

#[async_trait]
impl Rows for OwnedRows<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        loop {
            let batch = self.rows.next_batch().await?;
            if batch.is_empty() {
                return Ok(batch);
            }

            let malformed = |error| SourceError::malformed(&self.part.collection.namespace, error);
            let mut owned = Vec::with_capacity(batch.len());
            for row in batch {
                let owner = self.table.owner(&row.doc).map_err(malformed)?;
                if owner == Some(&self.part.shard) {
                    owned.push(row);
                } else {
                    self.orphans += 1;
                }
            }
            if !owned.is_empty() {
                return Ok(owned);
            }
        }
    }

    fn passed_over(&self) -> Option<u64> {
        census::add(self.rows.passed_over(), Some(self.orphans))
    }
}
