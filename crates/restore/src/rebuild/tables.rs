//! The routing tables of a new cluster.
//!
//! These are collections of the database `config`. Their documents, called *rows*, are copied from the backup of the old config
//! servers. [`TableAdapter`] gives them the addresses of the new shards, and removes the traces of operations in progress.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bson::Document;
use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace};
use headwater_point_in_time::definitions;
use headwater_point_in_time::routing::catalog::Catalog;
use headwater_point_in_time::routing::{is_copy_of_resharding, uuid_in};
use headwater_point_in_time::source::{Row, Rows, Source, SourceError, rows_by_name};
use parking_lot::Mutex;

use super::Members;
use crate::load::data_collection::DataCollection;
use crate::load::features::{Release, release};
use crate::load::server_settings::{Acknowledgers, DEFAULT_CONCERN};
use crate::load::{LoadError, Loaded, Target, batch, documents::duplicates};

/// The tables in the order of writing. Shards come last, because only then the tables are complete. Servers create everything
/// else in `config` themselves.
pub(crate) const TABLES: [&str; 6] = ["databases", "collections", "chunks", "tags", "settings", "shards"];

/// The tables with documents about single collections.
const OF_COLLECTIONS: [&str; 3] = ["collections", "chunks", "tags"];

/// Writes the tables; documents that exist already stay. Adds what the user should know to the result.
pub(super) async fn write(
    catalog: &Catalog<dyn Source>,
    to: &Target,
    members: &Members,
    loaded: &mut Loaded,
) -> Result<(), LoadError> {
    let hosts = members
        .shards
        .iter()
        .map(|(shard, member)| (shard.clone(), member.connection_string()));
    let adapter = TableAdapter::new(
        catalog,
        hosts.collect(),
        release(&members.config.version).unwrap_or_default(),
        members
            .shards
            .values()
            .map(|member| member.acknowledgers.clone())
            .collect(),
    );

    for table in TABLES {
        let mut rows = adapter.table(catalog, table).await?;
        while let batch @ [_, ..] = &rows.next_batch().await?[..] {
            let documents: Vec<Bytes> = batch.iter().map(|row| row.doc.clone()).collect();
            insert(to, &rows.namespace, &documents).await?;
        }
        loaded.written.add(&rows.namespace);
    }

    loaded.remarks.extend(adapter.warnings());
    loaded.left_out.extend(adapter.left_out());
    Ok(())
}

/// Which state of an old table some rows come from.
#[derive(Clone, Copy)]
enum Origin<'a> {
    /// The table at the point in time.
    PointInTime,
    /// An earlier state, which supplies only the rows of this collection. The config servers have deleted its row, as for a drop,
    /// but the collection exists until its primary shard has followed.
    BeforeDeletionOf(&'a Namespace),
}

/// One table of the new cluster.
pub(crate) struct TableRows<'a> {
    namespace: Namespace,
    catalog: &'a Catalog<dyn Source>,
    adapter: &'a TableAdapter,
    /// The sources of rows, which are read from last to first.
    parts: Vec<(Origin<'a>, Box<dyn Rows + 'a>)>,
}

#[async_trait]
impl Rows for TableRows<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        let mut adapted = Vec::new();
        while adapted.is_empty()
            && let Some((origin, rows)) = self.parts.last_mut()
        {
            let origin = *origin;
            let batch = rows.next_batch().await?;
            if batch.is_empty() {
                self.parts.pop();
            }

            let is_wanted = |name: &Namespace| match origin {
                Origin::BeforeDeletionOf(deleted) => name == deleted,
                Origin::PointInTime => !self.catalog.config_before_deletion.contains_key(name),
            };
            let damaged = |detail: String| SourceError::malformed(&self.namespace, detail);
            for row in batch {
                let document = definitions::decode(&row.doc).map_err(damaged)?;
                if let Some(document) = self.adapter.adapt(&self.namespace.coll, document, &is_wanted) {
                    let doc = definitions::encode(&document).map_err(damaged)?.into_bytes().into();
                    adapted.push(Row { doc, ..row });
                }
            }
        }
        Ok(adapted)
    }
}

async fn insert(to: &Target, namespace: &Namespace, documents: &[Bytes]) -> Result<(), LoadError> {
    let refused = |detail| LoadError::of_content(format!("documents of {namespace}"), detail);
    let command = batch::insert(&DataCollection::ordinary(namespace.clone()), documents)
        .map_err(|error| refused(error.to_string()))?;
    let sent = to.run_raw(&namespace.db, &command).await;
    let (reply, _) = sent.map_err(|error| to.error(&format!("documents of {namespace}"), &error))?;
    duplicates(&reply, true).map(drop).map_err(refused)
}

/// Whether the row, the chunks and the zones of a collection are taken from the tables that are being read.
type NameFilter<'a> = &'a dyn Fn(&Namespace) -> bool;

/// Adapts the documents to the new cluster.
pub(crate) struct TableAdapter {
    /// `SET/HOST,…` of each new shard.
    hosts: BTreeMap<String, String>,
    /// The release of the new config servers.
    release: Release,
    /// The collections that get a row in `config.collections`. Sessions and those that an operation is filling get none.
    names_by_uuid: BTreeMap<CollectionUuid, Namespace>,
    /// The replica sets of the new shards.
    shards: Vec<Acknowledgers>,
    remarks: Mutex<Vec<String>>,
    left_out: Mutex<Vec<String>>,
}

impl TableAdapter {
    pub fn new(
        catalog: &Catalog<dyn Source>,
        hosts: BTreeMap<String, String>,
        release: Release,
        shards: Vec<Acknowledgers>,
    ) -> TableAdapter {
        let rows = catalog
            .routing
            .rows()
            .filter(|(name, _)| catalog.collections.contains_key(name));
        TableAdapter {
            hosts,
            release,
            names_by_uuid: rows.map(|(name, uuid)| (uuid, name.clone())).collect(),
            shards,
            remarks: Mutex::default(),
            left_out: Mutex::default(),
        }
    }

    /// Opens one of [`TABLES`].
    pub async fn table<'a>(
        &'a self,
        catalog: &'a Catalog<dyn Source>,
        table: &str,
    ) -> Result<TableRows<'a>, SourceError> {
        let namespace = Namespace::new("config", table);
        let mut parts = Vec::new();
        if OF_COLLECTIONS.contains(&table) {
            for (deleted, earlier) in &catalog.config_before_deletion {
                if let Some(rows) = rows_by_name(&**earlier, &namespace).await? {
                    parts.push((Origin::BeforeDeletionOf(deleted), rows));
                }
            }
        }
        if let Some(rows) = rows_by_name(&*catalog.config, &namespace).await? {
            parts.push((Origin::PointInTime, rows));
        }

        Ok(TableRows {
            namespace,
            catalog,
            adapter: self,
            parts,
        })
    }

    /// What the user should know of the documents that were read.
    pub fn warnings(&self) -> Vec<String> {
        self.remarks.lock().clone()
    }

    /// The settings among them that the new cluster lacks, each as `what: why`.
    pub fn left_out(&self) -> Vec<String> {
        self.left_out.lock().clone()
    }

    /// The document for the new cluster; `None` to leave it out.
    fn adapt(&self, table: &str, mut document: Document, is_wanted: NameFilter<'_>) -> Option<Document> {
        match table {
            "shards" => {
                let host = document.get_str("_id").ok().and_then(|shard| self.hosts.get(shard))?;
                document.insert("host", host);
                Some(document)
            }
            "collections" => self.adapt_collection_row(document, is_wanted),
            // Servers from 7.0 on split chunks only when they move them, and their validator rejects the old setting.
            "settings" if self.release >= (7, 0) && document.get_str("_id").is_ok_and(|id| id == "autosplit") => None,
            "settings" => match self.shards.iter().find_map(|set| set.unsatisfiable(&document)) {
                Some(reason) => {
                    self.left_out.lock().push(format!("{DEFAULT_CONCERN}: {reason}"));
                    None
                }
                None => Some(document),
            },
            // Zones (`tags`) refer to their collection by name, and so do chunks before 5.0. Newer chunks have its UUID.
            "chunks" | "tags" => {
                let named = document.get_str("ns").ok().and_then(Namespace::parse);
                let named = named.filter(|name| name.db != "config" && !is_copy_of_resharding(name));
                let name = uuid_in(&document).map_or(named.as_ref(), |uuid| self.names_by_uuid.get(&uuid))?;
                is_wanted(name).then_some(document)
            }
            _ => Some(document),
        }
    }

    fn adapt_collection_row(&self, mut document: Document, is_wanted: NameFilter<'_>) -> Option<Document> {
        let name = self
            .names_by_uuid
            .get(&uuid_in(&document)?)
            .filter(|name| is_wanted(name))?;
        // A rename keeps the UUID, so only the row under the name of the point in time counts.
        if document.get_str("_id").ok()? != name.to_string() {
            return None;
        }

        if document.remove("reshardingFields").is_some() {
            let key = document.get_document("key").ok()?;
            self.remarks.lock().push(format!(
                "a resharding of {name} was in progress and is not continued; its shard key is {key}"
            ));
        }
        if document.remove("allowMigrations").is_some() {
            self.remarks.lock().push(format!(
                "chunks of {name} may be moved again; at the source that was switched off"
            ));
        }
        Some(document)
    }
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    #[test]
    fn tables_get_new_hosts_and_lose_what_servers_recreate() {
        let is_wanted = |name: &Namespace| name.coll != "held";
        let mut adapter = TableAdapter {
            hosts: [("sh0".to_owned(), "rs/new:1".to_owned())].into(),
            release: (6, 0),
            names_by_uuid: [(1, "c"), (4, "r"), (5, "held")]
                .map(|(n, name)| (CollectionUuid([n; 16]), Namespace::new("d", name)))
                .into(),
            shards: vec![Acknowledgers::untagged(3), Acknowledgers::untagged(2)],
            remarks: Mutex::default(),
            left_out: Mutex::default(),
        };
        let uuid = |n: u8| bson::Uuid::from_bytes([n; 16]);
        for (table, from, to) in [
            (
                "databases",
                doc! { "_id": "d", "primary": "sh0" },
                Some(doc! { "_id": "d", "primary": "sh0" }),
            ),
            (
                "shards",
                doc! { "_id": "sh0", "host": "sh0/old:1", "state": 1 },
                Some(doc! { "_id": "sh0", "host": "rs/new:1", "state": 1 }),
            ),
            ("shards", doc! { "_id": "gone", "host": "x/old:1" }, None),
            (
                "collections",
                doc! { "_id": "d.c", "uuid": uuid(1) },
                Some(doc! { "_id": "d.c", "uuid": uuid(1) }),
            ),
            (
                "collections",
                doc! { "_id": "config.system.sessions", "uuid": uuid(2) },
                None,
            ),
            (
                "collections",
                doc! { "_id": "d.system.resharding.7", "uuid": uuid(3) },
                None,
            ),
            (
                "collections",
                doc! { "_id": "d.r", "uuid": uuid(4), "key": {}, "reshardingFields": {} },
                Some(doc! { "_id": "d.r", "uuid": uuid(4), "key": {} }),
            ),
            ("collections", doc! { "_id": "d.old", "dropped": true }, None),
            (
                "chunks",
                doc! { "uuid": uuid(1), "min": {} },
                Some(doc! { "uuid": uuid(1), "min": {} }),
            ),
            ("chunks", doc! { "uuid": uuid(2), "min": {} }, None),
            ("chunks", doc! { "uuid": uuid(3), "min": {} }, None),
            ("chunks", doc! { "ns": "config.system.sessions", "min": {} }, None),
            ("chunks", doc! { "uuid": uuid(5), "min": {} }, None),
            ("tags", doc! { "ns": "d.held" }, None),
            ("tags", doc! { "ns": format!("d.system.resharding.{}", uuid(1)) }, None),
            ("tags", doc! { "ns": "d.c" }, Some(doc! { "ns": "d.c" })),
            (
                "settings",
                doc! { "_id": "balancer", "mode": "off" },
                Some(doc! { "_id": "balancer", "mode": "off" }),
            ),
        ] {
            assert_eq!(adapter.adapt(table, from.clone(), &is_wanted), to, "{table} {from}");
        }
        assert_eq!(adapter.warnings().len(), 1, "{:?}", adapter.remarks);
        for (w, is_kept) in [
            (2.into(), true),
            ("majority".into(), true),
            (3.into(), false),
            ("east".into(), false),
        ] {
            let w: bson::Bson = w;
            let row = doc! { "_id": "ReadWriteConcernDefaults", "defaultWriteConcern": { "w": w } };
            assert_eq!(adapter.adapt("settings", row, &is_wanted).is_some(), is_kept);
        }
        assert_eq!(adapter.left_out().len(), 2);
        let autosplit = doc! { "_id": "autosplit", "enabled": false };
        assert_eq!(
            adapter.adapt("settings", autosplit.clone(), &is_wanted),
            Some(autosplit.clone())
        );
        adapter.release = (7, 0);
        assert_eq!(adapter.adapt("settings", autosplit, &is_wanted), None);
        let balancer = doc! { "_id": "balancer", "mode": "off" };
        assert_eq!(adapter.adapt("settings", balancer.clone(), &is_wanted), Some(balancer));
    }
}
