//! Limits the data of a shard to what it owns.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace};

use super::{CollectionPlacement, Routing, Table};
use crate::source::{PointInTimeCollection, Rows, Source, SourceFault};

/// One shard of a cluster, without the documents that it does not own, and without collections that no router would look for
/// there.
pub struct Owned {
    shard: String,
    source: Arc<dyn Source>,
    routing: Arc<Routing>,
}

impl Owned {
    /// `source` has all data of the shard with this name.
    pub fn new(shard: &str, source: Arc<dyn Source>, routing: Arc<Routing>) -> Owned {
        Owned {
            shard: shard.to_owned(),
            source,
            routing,
        }
    }

    /// The name of the shard.
    pub fn shard(&self) -> &str {
        &self.shard
    }

    /// The routing tables of the cluster.
    pub fn routing(&self) -> &Routing {
        &self.routing
    }
}

#[async_trait]
impl Source for Owned {
    fn collections(&self) -> Vec<PointInTimeCollection> {
        let mut collections = self.source.collections();
        // Collections in `config` are the shard's own bookkeeping. A new shard starts without it.
        collections.retain(|c| c.namespace.db != "config" && self.routing.has_collection(&self.shard, &c.namespace));
        collections
    }

    async fn rows<'a>(&'a self, uuid: CollectionUuid, after: Option<Bytes>) -> Result<Box<dyn Rows + 'a>, SourceFault> {
        let collections = self.source.collections();
        let namespace = collections.into_iter().find(|c| c.uuid == uuid).map(|c| c.namespace);
        let namespace = namespace.ok_or(SourceFault::Unknown(uuid))?;
        let rows = self.source.rows(uuid, after).await?;
        Ok(match self.routing.place(&namespace) {
            CollectionPlacement::Sharded(table) => Box::new(OwnedRows {
                rows,
                table,
                shard: &self.shard,
                namespace,
            }),
            _ => rows,
        })
    }
}

struct OwnedRows<'a> {
    rows: Box<dyn Rows + 'a>,
    table: Arc<Table>,
    shard: &'a str,
    namespace: Namespace,
}

#[async_trait]
impl Rows for OwnedRows<'_> {
    async fn next_batch(&mut self) -> Result<Vec<crate::source::Row>, SourceFault> {
        loop {
            let batch = self.rows.next_batch().await?;
            if batch.is_empty() {
                return Ok(batch);
            }
            let mut own = Vec::with_capacity(batch.len());
            for row in batch {
                let owner = self.table.owner(&row.doc).map_err(|e| SourceFault::Document {
                    namespace: self.namespace.clone(),
                    detail: e.to_string(),
                })?;
                if owner == Some(self.shard) {
                    own.push(row);
                }
            }
            if !own.is_empty() {
                return Ok(own);
            }
        }
    }
}
