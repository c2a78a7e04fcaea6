//! Writes the routing tables of the new cluster.

use std::collections::BTreeMap;

use bson::Document;
use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace};

use super::Members;
use crate::definitions;
use crate::load::data_collection::DataCollection;
use crate::load::features::{Release, release};
use crate::load::{LoadFault, Target, batch, documents::duplicates};
use crate::routing::catalog::Catalog;
use crate::routing::{is_copy_of_resharding, uuid_in};
use crate::source::{Source, SourceFault, rows_by_name};

/// The tables in the order of writing. Shards come last, because only then the tables are complete. Servers create everything
/// else in `config` themselves.
const TABLES: [&str; 6] = ["databases", "collections", "chunks", "tags", "settings", "shards"];

/// The tables with documents about single collections.
const OF_COLLECTIONS: [&str; 3] = ["collections", "chunks", "tags"];

/// Writes the tables, with the rows in force; documents that exist already stay. Returns remarks for the user.
pub(super) async fn write(
    catalog: &Catalog<dyn Source>,
    to: &Target,
    members: &Members,
) -> Result<Vec<String>, LoadFault> {
    let rows = catalog
        .routing
        .rows()
        .filter(|(name, _)| catalog.collections.contains_key(name));
    let mut change = Change {
        hosts: &|shard| members.shards.get(shard).map(super::Member::connection_string),
        release: release(&members.config.version).unwrap_or_default(),
        rows: rows.map(|(name, uuid)| (uuid, name.clone())).collect(),
        takes: Box::new(|_| true),
        remarks: Vec::new(),
    };
    for table in TABLES {
        change.takes = Box::new(|name| !catalog.held.contains_key(name));
        copy(&*catalog.config, table, &mut change, to).await?;
        for (held, earlier) in catalog.held.iter().filter(|_| OF_COLLECTIONS.contains(&table)) {
            change.takes = Box::new(move |name| name == held);
            copy(&**earlier, table, &mut change, to).await?;
        }
    }
    Ok(change.remarks)
}

async fn copy(config: &dyn Source, table: &str, change: &mut Change<'_>, to: &Target) -> Result<(), LoadFault> {
    let namespace = Namespace::new("config", table);
    let Some(mut rows) = rows_by_name(config, &namespace).await? else {
        return Ok(());
    };
    loop {
        let rows = rows.next_batch().await?;
        if rows.is_empty() {
            return Ok(());
        }
        let changed: Result<Vec<_>, SourceFault> = rows
            .iter()
            .filter_map(|row| change.document(table, &row.doc, &namespace).transpose())
            .collect();
        insert(to, &namespace, &changed?).await?;
    }
}

async fn insert(to: &Target, namespace: &Namespace, documents: &[Bytes]) -> Result<(), LoadFault> {
    if documents.is_empty() {
        return Ok(());
    }
    let refused = |detail| LoadFault::Refused {
        what: format!("documents of {namespace}"),
        detail,
    };
    let command =
        batch::insert(&DataCollection::ordinary(namespace.clone()), documents).map_err(|e| refused(e.to_string()))?;
    let sent = to.run_raw(&namespace.db, &command).await;
    let (reply, _) = sent.map_err(|e| to.fault(&format!("documents of {namespace}"), &e))?;
    duplicates(&reply, true).map(drop).map_err(refused)
}

/// Adapts the documents to the new cluster. Pure.
struct Change<'a> {
    hosts: &'a (dyn Fn(&str) -> Option<String> + Sync),
    /// The release of the new config servers.
    release: Release,
    /// The rows in force. Sessions and the collections that an operation is filling have none.
    rows: BTreeMap<CollectionUuid, Namespace>,
    /// Whether the row, the chunks and the zones of a collection are taken from the tables that are being read.
    takes: Box<dyn Fn(&Namespace) -> bool + Send + Sync + 'a>,
    remarks: Vec<String>,
}

impl Change<'_> {
    fn document(&mut self, table: &str, raw: &Bytes, namespace: &Namespace) -> Result<Option<Bytes>, SourceFault> {
        let damaged = |detail: String| SourceFault::Document {
            namespace: namespace.clone(),
            detail,
        };
        let document = definitions::decode(raw).map_err(damaged)?;
        match self.changed(table, document) {
            None => Ok(None),
            Some(changed) => {
                let bytes = definitions::encode(&changed).map_err(damaged)?;
                Ok(Some(bytes.into_bytes().into()))
            }
        }
    }

    /// The document for the new cluster; `None` to leave it out.
    fn changed(&mut self, table: &str, mut document: Document) -> Option<Document> {
        match table {
            "shards" => {
                let host = document.get_str("_id").ok().and_then(|shard| (self.hosts)(shard))?;
                document.insert("host", host);
                Some(document)
            }
            "collections" => self.collection(document),
            // Servers from 7.0 on split chunks only when they move them, and their validator refuses the old setting.
            "settings" if self.release >= (7, 0) && document.get_str("_id").is_ok_and(|id| id == "autosplit") => None,
            // Chunks name their collection before 5.0, and zones always.
            "chunks" | "tags" => {
                let named = document.get_str("ns").ok().and_then(Namespace::parse);
                let named = named.filter(|name| name.db != "config" && !is_copy_of_resharding(name));
                let name = uuid_in(&document).map_or(named.as_ref(), |uuid| self.rows.get(&uuid))?;
                (self.takes)(name).then_some(document)
            }
            _ => Some(document),
        }
    }

    fn collection(&mut self, mut document: Document) -> Option<Document> {
        let name = self.rows.get(&uuid_in(&document)?).filter(|name| (self.takes)(name))?;
        if document.get_str("_id").ok()? != name.to_string() {
            return None;
        }
        if document.remove("reshardingFields").is_some() {
            let key = document.get_document("key").ok()?;
            self.remarks.push(format!(
                "a resharding of {name} was in progress and is not continued; its shard key is {key}"
            ));
        }
        if document.remove("allowMigrations").is_some() {
            self.remarks.push(format!(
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
        let hosts = |shard: &str| (shard == "sh0").then(|| "rs/new:1".to_owned());
        let mut change = Change {
            hosts: &hosts,
            release: (6, 0),
            rows: [(1, "c"), (4, "r"), (5, "held")]
                .map(|(n, name)| (CollectionUuid([n; 16]), Namespace::new("d", name)))
                .into(),
            takes: Box::new(|name| name.coll != "held"),
            remarks: Vec::new(),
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
            assert_eq!(change.changed(table, from.clone()), to, "{table} {from}");
        }
        assert_eq!(change.remarks.len(), 1, "{:?}", change.remarks);
        let autosplit = doc! { "_id": "autosplit", "enabled": false };
        assert_eq!(change.changed("settings", autosplit.clone()), Some(autosplit.clone()));
        change.release = (7, 0);
        assert_eq!(change.changed("settings", autosplit), None);
        let balancer = doc! { "_id": "balancer", "mode": "off" };
        assert_eq!(change.changed("settings", balancer.clone()), Some(balancer));
    }
}
