//! The exact contents of a server, to check that two servers have the same.
//!
//! Documents are compared byte for byte: those of capped collections in natural order, all others in `_id` order. Options and
//! indexes are compared field by field. A number's type does not count there, since the server stores a capped size as int32
//! or int64, depending on how it was created. UUIDs do not count.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context, Result, bail, ensure};
use bson::spec::BinarySubtype;
use bson::{Bson, Document, RawDocument, RawDocumentBuf, doc};
use futures::TryStreamExt;
use headwater_model::Namespace;
use headwater_oplog::raw::{self, Element, Writer, elements};
use mongodb::{Client, Database};

/// Which databases are compared. Namespaces that no backup has, temporary collections, and `system.views` (whose contents
/// appear as the views themselves) are always left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Only databases of users.
    Users,
    /// Also `admin` and `config`.
    Everything,
}

impl Scope {
    fn holds(self, namespace: &Namespace) -> bool {
        let inside = self == Scope::Everything || !matches!(namespace.db.as_str(), "admin" | "config");
        inside
            && namespace.is_backed_up()
            && !namespace.is_internal()
            && namespace.coll != "system.views"
            && !is_set_aside(namespace)
    }
}

/// Whether this is a collection of `config` that a server renamed. The server had already created a collection of that name
/// when it replayed the entry that creates it, so it renamed its own to `config.tmpXXXXX.create`.
fn is_set_aside(namespace: &Namespace) -> bool {
    let name = namespace
        .coll
        .strip_prefix("tmp")
        .and_then(|name| name.strip_suffix(".create"));
    namespace.db == "config" && name.is_some_and(|name| name.len() == 5)
}

/// All collections within a scope, by `db.collection`.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// Collections, views and time-series views.
    pub collections: BTreeMap<String, Collection>,
}

/// One collection or view.
#[derive(Clone, Debug, PartialEq)]
pub struct Collection {
    /// `collection`, `view` or `timeseries`.
    pub kind: String,
    /// Options in canonical form, without the UUID.
    pub options: BTreeMap<String, Bson>,
    /// Finished indexes by name, in canonical form.
    pub indexes: BTreeMap<String, BTreeMap<String, Bson>>,
    /// Documents, in the order in which they are compared; none for views.
    pub documents: Vec<RawDocumentBuf>,
}

/// One difference.
#[derive(Clone, Debug, PartialEq)]
pub struct Difference {
    /// The namespace.
    pub namespace: String,
    /// What differs.
    pub what: String,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.namespace, self.what)
    }
}

/// Reads everything within `scope` into memory. Nothing may write in the meantime.
pub async fn read(client: &Client, scope: Scope) -> Result<Contents> {
    let mut contents = Contents::default();
    for db in database_names(client).await? {
        let database = client.database(&db);
        for entry in listed(&database, doc! { "listCollections": 1 }).await? {
            let namespace = Namespace::new(&db, entry.get_str("name")?);
            let options = entry.get_document("options")?.clone();
            if scope.holds(&namespace) && !options.get_bool("temp").unwrap_or(false) {
                let kind = entry.get_str("type").unwrap_or("collection").to_owned();
                let collection = read_collection(&database, &namespace, kind, options).await;
                let collection = collection.with_context(|| format!("cannot read {namespace}"))?;
                contents.collections.insert(namespace.to_string(), collection);
            }
        }
    }
    Ok(contents)
}

async fn database_names(client: &Client) -> Result<Vec<String>> {
    let reply = client
        .database("admin")
        .run_command(doc! { "listDatabases": 1, "nameOnly": true })
        .await?;
    let databases = reply.get_array("databases")?.iter().filter_map(Bson::as_document);
    Ok(databases
        .map(|database| database.get_str("name").map(str::to_owned))
        .collect::<Result<_, _>>()?)
}

/// The results of a command that lists definitions. They are decoded here, because the driver would convert extended JSON in
/// them, and definitions may look like it.
async fn listed(database: &Database, command: Document) -> Result<Vec<Document>> {
    let cursor = database
        .run_cursor_command(command)
        .await?
        .with_type::<RawDocumentBuf>();
    let raw: Vec<RawDocumentBuf> = cursor.try_collect().await?;
    raw.iter().map(|listed| decoded(listed.as_bytes())).collect()
}

/// Decodes a document. Values that no `Document` can hold, such as invalid UTF-8 or duplicate names, become their bytes.
fn decoded(document: &[u8]) -> Result<Document> {
    let mut decoded = Document::new();
    for element in elements(document) {
        let element = element?;
        let name = std::str::from_utf8(element.name)?;
        let value = match element.document().map(self::decoded) {
            Some(Ok(inner)) => Bson::Document(inner),
            _ => {
                let mut alone = Vec::new();
                let writer = Writer::begin(&mut alone);
                raw::element(&mut alone, Element { name: b"v", ..element });
                writer.end(&mut alone)?;
                let read = RawDocument::from_bytes(&alone).and_then(Document::try_from);
                let same = read.ok().filter(|read| read.to_vec().is_ok_and(|again| again == alone));
                let value = same.and_then(|mut read| read.remove("v"));
                value.unwrap_or_else(|| {
                    Bson::Binary(bson::Binary {
                        subtype: BinarySubtype::Generic,
                        bytes: element.value.to_vec(),
                    })
                })
            }
        };
        ensure!(decoded.insert(name, value).is_none(), "{name} is there twice");
    }
    Ok(decoded)
}

async fn read_collection(
    database: &Database,
    namespace: &Namespace,
    kind: String,
    mut options: Document,
) -> Result<Collection> {
    options.remove("uuid");
    let is_capped = options.get_bool("capped").unwrap_or(false);
    let mut collection = Collection {
        kind,
        options: fields(options),
        indexes: BTreeMap::new(),
        documents: Vec::new(),
    };
    if collection.kind == "collection" {
        collection.indexes = indexes(database, &namespace.coll).await?;
        let order = if is_capped {
            doc! { "$natural": 1 }
        } else {
            doc! { "_id": 1 }
        };
        let handle = database.collection::<RawDocumentBuf>(&namespace.coll);
        let find = handle.find(doc! {}).sort(order).allow_disk_use(true);
        collection.documents = find.await?.try_collect().await?;
    }
    Ok(collection)
}

async fn indexes(database: &Database, collection: &str) -> Result<BTreeMap<String, BTreeMap<String, Bson>>> {
    let command = doc! { "listIndexes": collection, "includeBuildUUIDs": true };
    let mut finished = BTreeMap::new();
    for mut spec in listed(database, command)
        .await?
        .into_iter()
        .filter(|spec| !spec.contains_key("buildUUID"))
    {
        spec.remove("ns");
        let mut spec = match spec.remove("spec") {
            Some(Bson::Document(inner)) => inner,
            _ => spec,
        };
        // `collMod` changes these in the index of a series, which is compared, and leaves them outdated in its copy of the
        // original command.
        if let Ok(original) = spec.get_document_mut("originalSpec") {
            original.remove("hidden");
            original.remove("expireAfterSeconds");
            // The index itself always has it; the copy only if the command named it.
            original.remove("2dsphereIndexVersion");
            // mongorestore sends the options of an index in any order.
            sort_option(original, "collation");
            *original = fields(original.clone()).into_iter().collect();
        }
        // The order of a projection means nothing, and mongorestore does not keep it.
        sort_option(&mut spec, "wildcardProjection");
        let name = match spec.get("name").context("an index without a name")? {
            Bson::String(name) => name.clone(),
            // A name may be invalid UTF-8.
            other => other.to_string(),
        };
        finished.insert(name, fields(spec));
    }
    Ok(finished)
}

fn sort_option(index: &mut Document, name: &str) {
    if let Ok(option) = index.get_document_mut(name) {
        *option = fields(option.clone()).into_iter().collect();
    }
}

/// Fields sorted by name, with all integers as the same type.
fn fields(document: Document) -> BTreeMap<String, Bson> {
    let canonical = |value| match value {
        Bson::Int32(number) => Bson::Int64(number.into()),
        Bson::Double(number) if number.fract() == 0.0 && number.abs() < 1e15 => Bson::Int64(number as i64),
        other => other,
    };
    document
        .into_iter()
        .map(|(name, value)| (name, canonical(value)))
        .collect()
}

impl Contents {
    /// Between the two entries that create or drop a time-series collection, it consists of buckets without a view. A restore
    /// creates the view all the same, so that users find their data; this method removes it for the comparison.
    pub fn forget_series_without_a_view_in(&mut self, wanted: &Contents) {
        self.collections.retain(|name, collection| {
            let buckets = name.replacen('.', ".system.buckets.", 1);
            let only_there = !wanted.collections.contains_key(name) && wanted.collections.contains_key(&buckets);
            collection.kind != "timeseries" || !only_there
        });
    }

    /// From 6.3 on, a later entry gives a new time series its automatic index. A restore creates both at once, so this method
    /// removes that index from a series that is still empty and has none in `wanted`.
    pub fn forget_indexes_of_series_being_created_in(&mut self, wanted: &Contents) {
        for (name, buckets) in &wanted.collections {
            if name.contains(".system.buckets.") && buckets.documents.is_empty() && buckets.indexes.is_empty() {
                for name in [name.clone(), name.replacen(".system.buckets.", ".", 1)] {
                    if let Some(found) = self.collections.get_mut(&name).filter(|found| found.indexes.len() == 1) {
                        found.indexes.clear();
                    }
                }
            }
        }
    }

    /// The number of documents.
    pub fn documents(&self) -> usize {
        self.collections
            .values()
            .map(|collection| collection.documents.len())
            .sum()
    }

    /// Keeps only the collections of these databases. With an empty list, keeps all.
    pub fn only(mut self, databases: &[&str]) -> Contents {
        let database = |name: &str| name.split_once('.').map_or(String::new(), |(db, _)| db.to_owned());
        self.collections
            .retain(|name, _| databases.is_empty() || databases.contains(&database(name).as_str()));
        self
    }

    /// All differences; empty if the contents are equal.
    pub fn differences(&self, other: &Contents) -> Vec<Difference> {
        let mut found = Vec::new();
        for (name, mine) in &self.collections {
            match other.collections.get(name) {
                Some(theirs) => found.extend(mine.differences(theirs).into_iter().map(|what| (name, what))),
                None => found.push((
                    name,
                    format!("{} with {} documents is missing", mine.kind, mine.documents.len()),
                )),
            }
        }
        for (name, theirs) in other
            .collections
            .iter()
            .filter(|(name, _)| !self.collections.contains_key(*name))
        {
            found.push((
                name,
                format!("{} with {} documents is too many", theirs.kind, theirs.documents.len()),
            ));
        }
        found
            .into_iter()
            .map(|(name, what)| Difference {
                namespace: name.clone(),
                what,
            })
            .collect()
    }

    /// Fails with the first differences, unless the contents are equal.
    pub fn require_equal(&self, other: &Contents) -> Result<()> {
        let differences = self.differences(other);
        if differences.is_empty() {
            return Ok(());
        }
        let lines: Vec<String> = differences.iter().take(12).map(ToString::to_string).collect();
        bail!(
            "{} differences, wanted first, found second:\n{}",
            differences.len(),
            lines.join("\n")
        )
    }
}

impl Collection {
    fn differences(&self, other: &Collection) -> Vec<String> {
        let mut found = Vec::new();
        if self.kind != other.kind {
            found.push(format!("kind {} / {}", self.kind, other.kind));
        }
        if !same_fields(&self.options, &other.options) {
            found.push(format!("options {:?} / {:?}", self.options, other.options));
        }
        for name in self
            .indexes
            .keys()
            .chain(other.indexes.keys().filter(|name| !self.indexes.contains_key(*name)))
        {
            match (self.indexes.get(name), other.indexes.get(name)) {
                (Some(mine), Some(theirs)) if same_fields(mine, theirs) => {}
                (mine, theirs) => found.push(format!("index {name:?}: {mine:?} / {theirs:?}")),
            }
        }
        found.extend(self.document_differences(other));
        found
    }

    fn document_differences(&self, other: &Collection) -> Option<String> {
        let same = self
            .documents
            .iter()
            .zip(&other.documents)
            .take_while(|(mine, theirs)| mine == theirs)
            .count();
        if same == self.documents.len() && same == other.documents.len() {
            return None;
        }
        let show = |document: Option<&RawDocumentBuf>| {
            document.map_or("nothing".to_owned(), |document| short(&format!("{document:?}")))
        };
        Some(format!(
            "{} / {} documents, first difference at number {same}: {} / {}",
            self.documents.len(),
            other.documents.len(),
            show(self.documents.get(same)),
            show(other.documents.get(same)),
        ))
    }
}

/// `Document`'s own equality ignores the order of fields, so nested values are compared by their bytes.
fn same_fields(mine: &BTreeMap<String, Bson>, theirs: &BTreeMap<String, Bson>) -> bool {
    let bytes = |value: &Bson| doc! { "": value.clone() }.to_vec().unwrap_or_default();
    mine.len() == theirs.len()
        && mine
            .iter()
            .all(|(name, value)| theirs.get(name).is_some_and(|other| bytes(value) == bytes(other)))
}

fn short(text: &str) -> String {
    text.chars().take(600).collect()
}

/// The servers' own hashes (`dbHash`) of every collection within `scope`: `db.collection` to MD5. They are fast and need
/// little memory, but ignore the order of capped collections, options and indexes.
pub async fn hashes(client: &Client, scope: Scope) -> Result<BTreeMap<String, String>> {
    let mut found = BTreeMap::new();
    for db in database_names(client).await? {
        if db == "local" || (scope == Scope::Users && matches!(db.as_str(), "admin" | "config")) {
            continue;
        }
        let reply = client.database(&db).run_command(doc! { "dbHash": 1 }).await?;
        for (name, hash) in reply.get_document("collections")? {
            let namespace = Namespace::new(&db, name);
            if scope.holds(&namespace) {
                found.insert(namespace.to_string(), hash.as_str().unwrap_or_default().to_owned());
            }
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(document: Document) -> Contents {
        let documents = vec![RawDocumentBuf::try_from(&document).unwrap()];
        let collection = Collection {
            kind: "collection".to_owned(),
            options: fields(doc! { "size": 4096 }),
            indexes: BTreeMap::new(),
            documents,
        };
        Contents {
            collections: BTreeMap::from([("a.b".to_owned(), collection)]),
        }
    }

    #[test]
    fn a_number_of_another_type_in_a_document_is_a_difference() {
        let here = one(doc! { "_id": 1_i32 });
        assert_eq!(here.differences(&one(doc! { "_id": 1_i32 })), []);
        assert_eq!(here.differences(&one(doc! { "_id": 1_i64 })).len(), 1);
    }

    #[test]
    fn the_order_of_fields_in_a_document_counts_and_that_of_options_does_not() {
        let here = one(doc! { "_id": 1, "a": 1, "b": 2 });
        assert_eq!(here.differences(&one(doc! { "_id": 1, "b": 2, "a": 1 })).len(), 1);
        assert!(same_fields(
            &fields(doc! { "a": 1, "b": 2_i64 }),
            &fields(doc! { "b": 2, "a": 1.0 })
        ));
        assert!(!same_fields(
            &fields(doc! { "key": { "a": 1, "b": 1 } }),
            &fields(doc! { "key": { "b": 1, "a": 1 } })
        ));
    }

    #[test]
    fn a_collection_too_few_and_one_too_many_are_differences() {
        let here = one(doc! { "_id": 1 });
        assert_eq!(here.differences(&Contents::default()).len(), 1);
        assert_eq!(Contents::default().differences(&here).len(), 1);
    }
}
