//! Reads the oplogs of all members: what was written when, and which instants are worth a test.

use std::collections::BTreeMap;

use anyhow::Result;
use bson::{Bson, Document, Timestamp, doc};
use futures::TryStreamExt;
use headwater_tests::Cluster;

use super::operations::NAMES;

/// A write of the load.
pub struct Write {
    pub at: Timestamp,
    pub ns: String,
    pub id: i64,
}

/// What the oplogs say.
#[derive(Default)]
pub struct Oplogs {
    /// The first insert of each document. Servers copy documents later.
    pub inserts: BTreeMap<i64, (Write, Document)>,
    /// The updates, and the deletes of documents with an odd `_id`.
    pub changes: Vec<Write>,
    /// When collections were created.
    pub creates: Vec<(Timestamp, String)>,
    /// Instants, each with its kind.
    pub points_in_time: BTreeMap<Timestamp, &'static str>,
}

impl Oplogs {
    pub async fn read(cluster: &Cluster) -> Result<Oplogs> {
        let mut oplogs = Oplogs::default();
        for set in [cluster.config()].into_iter().chain(cluster.shards()) {
            let oplog = set.client().database("local").collection::<Document>("oplog.rs");
            let mut entries = oplog.find(doc! { "op": { "$ne": "n" } }).await?;
            let mut open = BTreeMap::new();
            while let Some(entry) = entries.try_next().await? {
                oplogs.take(entry, &mut open)?;
            }
        }
        Ok(oplogs)
    }

    /// `open` has the entries of the transactions that have not committed.
    fn take(&mut self, entry: Document, open: &mut BTreeMap<String, Vec<Document>>) -> Result<()> {
        let (at, body) = (entry.get_timestamp("ts")?, entry.get_document("o")?.clone());
        let transaction = format!("{:?} {:?}", entry.get("lsid"), entry.get("txnNumber"));
        let commit = body.get_timestamp("commitTimestamp").ok();
        if body.contains_key("prepare") || commit.is_some() {
            self.points_in_time
                .extend([at].into_iter().chain(commit).map(|at| (at, "transaction")));
        }
        open.entry(transaction.clone()).or_default().push(entry);
        if body.contains_key("prepare") || body.contains_key("partialTxn") {
            return Ok(());
        }
        let parts = open
            .remove(&transaction)
            .filter(|_| !body.contains_key("abortTransaction"));
        parts
            .iter()
            .flatten()
            .try_for_each(|part| self.apply(part, commit.unwrap_or(at)))
    }

    fn apply(&mut self, operation: &Document, at: Timestamp) -> Result<()> {
        let (ns, body) = (operation.get_str("ns")?, operation.get_document("o")?);
        for inner in body
            .get_array("applyOps")
            .into_iter()
            .flatten()
            .filter_map(Bson::as_document)
        {
            self.apply(inner, at)?;
        }
        if NAMES.contains(&ns) && operation.get("fromMigrate") != Some(&Bson::Boolean(true)) {
            let id = operation.get_document("o2").unwrap_or(body).get_i64("_id")?;
            let ns = ns.to_owned();
            if operation.get_str("op")? != "i" {
                self.changes.push(Write { at, ns, id });
            } else if self.inserts.get(&id).is_none_or(|(first, _)| at < first.at) {
                self.inserts.insert(id, (Write { at, ns, id }, body.clone()));
            }
        }
        if let Ok(collection) = body.get_str("create") {
            self.creates.push((at, ns.replace("$cmd", collection)));
        }
        let binds = ["create", "drop", "renameCollection"]
            .iter()
            .any(|name| body.contains_key(name));
        let kind = match ns {
            "d.$cmd" | "e.$cmd" if binds => "binding",
            "config.collections" | "config.databases" => "row",
            "config.collection_critical_sections" => "critical section",
            "config.chunks" => "chunk",
            _ => "other entry",
        };
        // A transaction of the config servers changes rows and chunks together.
        let known = self.points_in_time.entry(at).or_insert(kind);
        if kind == "row" || *known == "other entry" {
            *known = kind;
        }
        Ok(())
    }
}
