//! Checks that a restore has exactly what the source had at that instant: collections, documents, options, indexes.

use std::collections::{BTreeMap, BTreeSet};

use bson::{Bson, Document};
use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace, Ts};
use headwater_restore::dump::{ArchiveParser, Event};

use super::consistency;
use crate::mongo::oplog::Meta;
use crate::mongo::{Mongo, catalog, set};
use crate::mutants::{self, Mutant};
use crate::trace;

/// A restore that differs from the source.
#[derive(Clone, Debug, thiserror::Error)]
#[error("a restore equals the source: at {at} {what}")]
pub struct RestoreMismatch {
    /// The instant.
    pub at: Ts,
    /// The difference.
    pub what: String,
}

/// The contents of a collection, in an archive or in the model.
#[derive(Debug, Default, PartialEq)]
struct Contents {
    options: String,
    indexes: Vec<String>,
    documents: Vec<Vec<u8>>,
}

/// The kind of an instant, which decides whether prepared transactions count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PointInTime {
    /// A position in one oplog.
    Entry(Ts),
    /// A cluster time of a sharded cluster.
    Cluster(Ts),
    /// A snapshot of a single member of a cluster: transactions prepared by then may count or not.
    Member(Ts),
}

impl PointInTime {
    /// The instant as a position.
    pub fn ts(self) -> Ts {
        match self {
            PointInTime::Entry(at) | PointInTime::Cluster(at) | PointInTime::Member(at) => at,
        }
    }
}

/// The contents of an archive.
#[derive(Debug)]
pub struct Restored(BTreeMap<Namespace, Contents>);

impl Restored {
    /// The number of documents.
    pub fn documents(&self) -> u64 {
        self.0.values().map(|contents| contents.documents.len() as u64).sum()
    }

    /// The balance of an account of the bank; `None` if it is missing.
    pub fn balance(&self, wanted: i64) -> Option<i64> {
        let mut documents = self.0.get(&bank())?.documents.iter();
        let document = documents.find(|document| account(document) == Some(wanted))?;
        bson::RawDocument::from_bytes(document).ok()?.get_i64("balance").ok()
    }
}

/// Whether a restore of this source would have no document and no setting, with or without its prepared transactions.
pub fn is_empty(source: &set::Shared, at: Ts) -> bool {
    let source = set::lock(source);
    let has_nothing = |at| {
        wanted(&source, at)
            .values()
            .all(|contents| contents.documents.is_empty())
    };
    has_nothing(PointInTime::Entry(at)) || has_nothing(PointInTime::Cluster(at))
}

/// Compares an archive with the state of the source at an instant.
pub fn check(archive: &Bytes, at: PointInTime, source: &set::Shared) -> Result<Restored, RestoreMismatch> {
    let mut wanted = wanted(&set::lock(source), at);
    // A collection that a filter has left out may be missing, but never wrong.
    let mut excluded = set::lock(source).excluded.clone();
    excluded.retain(|(_, from_s, until_s)| (*from_s..=*until_s).contains(&at.ts().seconds()));
    if let Some(found) = excluded.first().and_then(|_| read(archive).ok()) {
        wanted.retain(|name, _| {
            found.contains_key(name) || excluded.iter().all(|(other, ..)| *other != name.to_string())
        });
    }
    let differs = |what: String| RestoreMismatch {
        at: at.ts(),
        what: format!("{} {what}", set::lock(source).name),
    };
    compare_all(archive, &wanted).map_err(differs)
}

/// Compares an archive of a whole cluster with what its routers showed at that time. `sets` begins with the config servers.
pub fn check_merged(archive: &Bytes, at: Ts, sets: &[set::Shared]) -> Result<Restored, RestoreMismatch> {
    let [config, shards @ ..] = sets else {
        return Ok(Restored(BTreeMap::new()));
    };
    compare_all(archive, &merged(config, shards, at)).map_err(|what| RestoreMismatch { at, what })
}

/// Compares the collections of a server, which has no settings, with those of a replica set or of a whole cluster.
pub fn check_server(found: Vec<(Meta, Vec<&Document>)>, at: Ts, sets: &[set::Shared]) -> Result<Restored, String> {
    let mut wanted = match sets {
        [] => BTreeMap::new(),
        [only] => wanted(&set::lock(only), PointInTime::Entry(at)),
        [config, shards @ ..] => merged(config, shards, at),
    };
    wanted.retain(|name, _| name.db != "config");

    let found = found
        .into_iter()
        .map(|(meta, documents)| (Namespace::new(&meta.db, &meta.name), contents(&meta, documents)));
    compare_found(found.collect(), &wanted)
}

fn merged(config: &set::Shared, shards: &[set::Shared], at: Ts) -> BTreeMap<Namespace, Contents> {
    let owners = consistency::owners(&set::lock(config), at);
    let mut all: BTreeMap<Namespace, Contents> = BTreeMap::new();
    for shard in shards {
        let shard = set::lock(shard);
        let is_own = |document: &Vec<u8>| {
            let owner = account(document).and_then(|account| consistency::owner_of(&owners, account));
            owner == Some(&shard.name)
        };
        for (namespace, mut contents) in wanted(&shard, PointInTime::Cluster(at)) {
            if namespace.db == catalog::DB && namespace != bank() {
                continue;
            }
            if namespace == bank() && !mutants::is(Mutant::MergedWithOrphans) {
                contents.documents.retain(is_own);
            }
            let known = all.entry(namespace).or_default();
            contents.documents.append(&mut known.documents);
            contents.documents.sort();
            *known = contents;
        }
    }
    all.extend(changing(config, shards, at));
    // Every restore of the simulation asks for the settings, which a cluster has on its config servers.
    let of_config = wanted(&set::lock(config), PointInTime::Cluster(at));
    all.extend(of_config.into_iter().filter(|(name, _)| name.db == "config"));
    all
}

/// The collection that is dropped, renamed and resharded. It has the name and the UUID of its row, or else those on the primary
/// shard, and every document that any shard was given under that UUID.
fn changing(config: &set::Shared, shards: &[set::Shared], at: Ts) -> Option<(Namespace, Contents)> {
    let of_row = |name: &&'static str| {
        let config = set::lock(config);
        let (rows, ns) = (
            config.oplog.named("config", "collections", config.oplog.count())?,
            format!("{}.{name}", catalog::DB),
        );
        let rows = config.oplog.documents_at(rows, at);
        let row = rows.values().find(|row| row.get_str("_id").is_ok_and(|id| id == ns))?;
        let Bson::Binary(uuid) = row.get("uuid")? else {
            return None;
        };
        Some((*name, CollectionUuid(uuid.bytes[..].try_into().ok()?)))
    };
    let of_primary = |name: &&'static str| {
        let primary = set::lock(shards.first()?);
        Some((
            *name,
            primary.oplog.named(catalog::DB, name, primary.oplog.count_at(at))?,
        ))
    };
    let names = || catalog::NAMES.iter();
    let (name, uuid) = names().find_map(of_row).or_else(|| names().find_map(of_primary))?;
    let (mut whole, mut local_names) = (Contents::default(), BTreeSet::new());
    for shard in shards {
        let shard = set::lock(shard);
        let now = shard.oplog.count_at(at);
        local_names.insert(shard.oplog.meta(uuid, now).map(|meta| meta.name.clone()));
        let last = (0..=now)
            .rev()
            .find_map(|count| Some((count, shard.oplog.meta(uuid, count)?)));
        let Some((count, meta)) = last else { continue };
        let mut part = contents(
            meta,
            shard
                .oplog
                .documents(uuid, count, 0)
                .map(|(_, document)| document)
                .collect(),
        );
        part.documents.append(&mut whole.documents);
        part.documents.sort();
        whole = part;
    }
    if local_names.len() > 1 && !whole.documents.is_empty() {
        trace::mark("cut: cluster restored while its shards differ");
    }
    Some((Namespace::new(catalog::DB, name), whole))
}

fn bank() -> Namespace {
    Namespace::new("bank", "accounts")
}

/// The number of an account.
fn account(document: &[u8]) -> Option<i64> {
    bson::RawDocument::from_bytes(document).ok()?.get_i64("_id").ok()
}

fn compare_all(archive: &Bytes, wanted: &BTreeMap<Namespace, Contents>) -> Result<Restored, String> {
    compare_found(read(archive)?, wanted)
}

fn compare_found(
    found: BTreeMap<Namespace, Contents>,
    wanted: &BTreeMap<Namespace, Contents>,
) -> Result<Restored, String> {
    for (namespace, contents) in wanted {
        let Some(found) = found.get(namespace) else {
            return Err(format!("{namespace} is missing"));
        };
        compare(namespace, contents, found)?;
    }
    if let Some(other) = found.keys().find(|namespace| !wanted.contains_key(*namespace)) {
        return Err(format!("{other} should not be there"));
    }
    Ok(Restored(found))
}

fn compare(namespace: &Namespace, wanted: &Contents, found: &Contents) -> Result<(), String> {
    if wanted.options != found.options {
        return Err(format!(
            "{namespace} has options {}, not {}",
            found.options, wanted.options
        ));
    }
    if wanted.indexes != found.indexes {
        return Err(format!(
            "{namespace} has indexes {:?}, not {:?}",
            found.indexes, wanted.indexes
        ));
    }
    let text = |bytes: &Vec<u8>| {
        Document::try_from(bson::RawDocument::from_bytes(bytes).ok()?)
            .ok()
            .map(|d| d.to_string())
    };
    let lacks = wanted
        .documents
        .iter()
        .find(|document| found.documents.binary_search(document).is_err());
    let extra = found
        .documents
        .iter()
        .find(|document| wanted.documents.binary_search(document).is_err());
    match (lacks, extra) {
        (None, None) if wanted.documents.len() == found.documents.len() => Ok(()),
        (None, None) => Err(format!("{namespace} holds a document twice")),
        (lacks, extra) => Err(format!(
            "{namespace} lacks {:?} and holds {:?} instead ({} documents, {} wanted)",
            lacks.and_then(text),
            extra.and_then(text),
            found.documents.len(),
            wanted.documents.len()
        )),
    }
}

/// Of the cluster's own collections, only its settings are restored for users. The copy of a resharding is not.
fn is_restored(meta: &Meta) -> bool {
    (meta.db != "config" || meta.name == "settings") && !meta.name.starts_with("system.resharding.")
}

fn wanted(source: &Mongo, at: PointInTime) -> BTreeMap<Namespace, Contents> {
    let mut count = source.oplog.count_at(at.ts());
    if mutants::is(Mutant::RestoreStopsShort) {
        count -= 1;
    }
    let collections = source.oplog.collections(count).filter(|(_, meta)| is_restored(meta));
    let all = collections.map(|(uuid, meta)| {
        let documents: Vec<&Document> = match at {
            PointInTime::Entry(_) => source.oplog.documents(uuid, count, 0).map(|(_, d)| d).collect(),
            PointInTime::Cluster(at) | PointInTime::Member(at) => {
                source.oplog.documents_at(uuid, at).into_values().collect()
            }
        };
        (Namespace::new(&meta.db, &meta.name), contents(meta, documents))
    });
    all.collect()
}

fn contents(meta: &Meta, documents: Vec<&Document>) -> Contents {
    let mut contents = Contents {
        options: canonical(&Bson::Document(meta.options.clone())),
        indexes: meta
            .indexes
            .iter()
            .map(|index| canonical(&Bson::Document(index.clone())))
            .collect(),
        documents: documents
            .into_iter()
            .filter_map(|d| bson::serialize_to_vec(d).ok())
            .collect(),
    };
    contents.indexes.sort();
    contents.documents.sort();
    contents
}

fn canonical(value: &Bson) -> String {
    value.clone().into_canonical_extjson().to_string()
}

fn read(archive: &Bytes) -> Result<BTreeMap<Namespace, Contents>, String> {
    let mut parser = ArchiveParser::default();
    parser.push(archive);
    let mut names = Vec::new();
    let mut all: BTreeMap<Namespace, Contents> = BTreeMap::new();
    while let Some(event) = parser.next_event().map_err(|e| e.to_string())? {
        match event {
            Event::Header { .. } | Event::End(_) => {}
            Event::Entry(entry) => {
                let metadata: serde_json::Value = serde_json::from_str(&entry.metadata).map_err(|e| e.to_string())?;
                let options = metadata
                    .get("options")
                    .cloned()
                    .unwrap_or_else(|| serde_json::json!({}));
                let indexes = metadata
                    .get("indexes")
                    .and_then(|list| list.as_array())
                    .cloned()
                    .unwrap_or_default();
                let mut contents = Contents {
                    options: options.to_string(),
                    indexes: indexes.iter().map(ToString::to_string).collect(),
                    documents: Vec::new(),
                };
                contents.indexes.sort();
                all.insert(entry.namespace.clone(), contents);
                names.push(entry.namespace);
            }
            Event::Documents(entry, documents) => {
                let name = names.get(entry).ok_or("a document of no collection")?;
                for document in documents.iter() {
                    let mut bytes = document.to_vec();
                    if mutants::strikes(Mutant::RestoreAlters, 50) {
                        let last = bytes.len() - 2;
                        bytes[last] ^= 1;
                    }
                    all.entry(name.clone()).or_default().documents.push(bytes);
                }
            }
        }
    }
    parser.finish().map_err(|e| e.to_string())?;
    for contents in all.values_mut() {
        contents.documents.sort();
    }
    Ok(all)
}
