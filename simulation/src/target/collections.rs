//! The collections of the target, and the commands that read and change them. Like the source's model, it has no views, no
//! capped collections and no unique index but that of `_id`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bson::spec::BinarySubtype;
use bson::{Binary, Bson, Document, doc};
use headwater_model::Namespace;

use super::documents::{list, matches, updated};
use crate::mongo::oplog::id_index;
use crate::trace;

/// The code and the name of an error.
pub(super) type Failure = (i32, &'static str);

const NAMESPACE_NOT_FOUND: Failure = (26, "NamespaceNotFound");
const INDEX_NOT_FOUND: Failure = (27, "IndexNotFound");
const NAMESPACE_EXISTS: Failure = (48, "NamespaceExists");
const NOT_MODELLED: Failure = (59, "CommandNotFound");
const INDEX_CONFLICT: Failure = (86, "IndexKeySpecsConflict");
const UUID_MISMATCH: Failure = (361, "CollectionUUIDMismatch");
const DUPLICATE_KEY: i32 = 11000;

const OPTIONS: [&str; 3] = ["validator", "validationLevel", "validationAction"];

/// A collection. Its copies share the documents.
#[derive(Clone, Debug, PartialEq)]
pub struct Collection {
    pub(super) uuid: Bson,
    /// Its options.
    pub options: Document,
    /// Its indexes.
    pub indexes: Vec<Document>,
    /// Its documents, by the text of their `_id`.
    pub documents: BTreeMap<String, Arc<Document>>,
    /// Whether a client has ever read all its documents, as for a comparison.
    pub was_read_whole: bool,
}

/// All collections. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Collections(pub BTreeMap<Namespace, Arc<Collection>>);

/// The reply of a command that returns documents.
pub(super) fn cursor(documents: impl IntoIterator<Item = Document>) -> Document {
    doc! { "cursor": { "id": 0_i64, "firstBatch": Vec::from_iter(documents) } }
}

/// The name of a command, and the collection that it names.
pub(super) fn subject<'a>(db: &str, command: &'a Document) -> (&'a str, Namespace) {
    let verb = command.keys().next().map_or("", String::as_str);
    let name = command.get_str(verb).unwrap_or_default();
    let whole_name = (verb == "renameCollection").then(|| Namespace::parse(name)).flatten();
    (verb, whole_name.unwrap_or_else(|| Namespace::new(db, name)))
}

fn key(document: &Document) -> String {
    document.get("_id").map(Bson::to_string).unwrap_or_default()
}

impl Collections {
    /// Runs a command. A collection that it creates gets its UUID from `serial`.
    pub(super) fn run(&mut self, db: &str, command: &Document, serial: u32) -> Result<Document, Failure> {
        let (verb, name) = subject(db, command);
        let uuid = self.0.get(&name).map(|collection| &collection.uuid);
        if command.get("collectionUUID").is_some_and(|wanted| Some(wanted) != uuid) {
            return Err(UUID_MISMATCH);
        }

        let exists = uuid.is_some();
        let upserts = list(command, "updates").any(|update| update.get_bool("upsert").unwrap_or(false));
        if !exists && (upserts || matches!(verb, "create" | "insert" | "createIndexes")) {
            self.0.insert(name.clone(), Arc::new(Collection::new(serial)));
        }

        let filter = command.get_document("filter").cloned().unwrap_or_default();
        if exists && verb == "find" && filter.is_empty() && !command.contains_key("limit") {
            self.writable(&name)?.was_read_whole = true;
        }

        match verb {
            "renameCollection" => self.rename(&name, command),
            "listCollections" => Ok(cursor(self.listing(db).filter(|entry| matches(entry, &filter)))),
            "listIndexes" => Ok(cursor(self.0.get(&name).ok_or(NAMESPACE_NOT_FOUND)?.indexes.clone())),
            "find" => Ok(cursor(self.find(&name, &filter))),
            "count" if !command.contains_key("query") => Ok(doc! { "n": self.find(&name, &filter).len() as i64 }),
            "aggregate" if list(command, "pipeline").all(|stage| stage.contains_key("$group")) => {
                Ok(cursor([doc! { "n": self.find(&name, &filter).len() as i64 }]))
            }
            "create" if exists => Err(NAMESPACE_EXISTS),
            "create" | "collMod" => Ok(self.writable(&name)?.set_options(command)),
            "drop" => self.0.remove(&name).map(|_| doc! {}).ok_or(NAMESPACE_NOT_FOUND),
            "dropDatabase" => {
                self.0.retain(|name, _| name.db != db);
                Ok(doc! {})
            }
            "createIndexes" => self.writable(&name)?.create_indexes(command),
            "dropIndexes" => self.writable(&name)?.drop_indexes(command),
            "insert" => Ok(self.writable(&name)?.insert(command)),
            "update" | "delete" if !exists && !upserts => Ok(doc! { "n": 0 }),
            "update" => self.writable(&name)?.update(command).ok_or(NOT_MODELLED),
            "delete" => Ok(self.writable(&name)?.delete(command)),
            _ => Err(NOT_MODELLED),
        }
    }

    /// The documents of a collection that fit a filter.
    pub fn find(&self, name: &Namespace, filter: &Document) -> Vec<Document> {
        let all = self
            .0
            .get(name)
            .into_iter()
            .flat_map(|collection| collection.documents.values());
        all.filter(|document| matches(document, filter))
            .map(|document| Document::clone(document))
            .collect()
    }

    pub(super) fn writable(&mut self, name: &Namespace) -> Result<&mut Collection, Failure> {
        self.0.get_mut(name).map(Arc::make_mut).ok_or(NAMESPACE_NOT_FOUND)
    }

    fn rename(&mut self, name: &Namespace, command: &Document) -> Result<Document, Failure> {
        let to = command
            .get_str("to")
            .ok()
            .and_then(Namespace::parse)
            .ok_or(NOT_MODELLED)?;
        if self.0.contains_key(&to) {
            return Err(NAMESPACE_EXISTS);
        }
        let collection = self.0.remove(name).ok_or(NAMESPACE_NOT_FOUND)?;
        self.0.insert(to, collection);
        trace::mark("target: collection renamed");
        Ok(doc! {})
    }

    /// What `$listCatalog` returns.
    pub(super) fn catalog(&self) -> impl Iterator<Item = Document> {
        self.0.iter().map(|(name, collection)| {
            let mut options = collection.options.clone();
            options.insert("uuid", &collection.uuid);
            let indexes = Vec::from_iter(
                collection
                    .indexes
                    .iter()
                    .map(|spec| doc! { "spec": spec, "ready": true }),
            );
            doc! { "db": &name.db, "name": &name.coll, "md": { "options": options, "indexes": indexes } }
        })
    }

    fn listing(&self, db: &str) -> impl Iterator<Item = Document> {
        let of_database = self.0.iter().filter(move |(name, _)| name.db == db);
        of_database.map(|(name, collection)| {
            let info = doc! { "uuid": &collection.uuid };
            doc! { "name": &name.coll, "type": "collection", "options": &collection.options, "info": info }
        })
    }
}

impl Collection {
    fn new(serial: u32) -> Collection {
        let bytes = u128::from(serial).to_be_bytes().to_vec();
        Collection {
            uuid: Bson::Binary(Binary {
                subtype: BinarySubtype::Uuid,
                bytes,
            }),
            options: Document::new(),
            indexes: vec![id_index()],
            documents: BTreeMap::new(),
            was_read_whole: false,
        }
    }

    fn set_options(&mut self, command: &Document) -> Document {
        for name in OPTIONS {
            if let Some(value) = command.get(name) {
                self.options.insert(name, value);
            }
        }
        doc! {}
    }

    fn create_indexes(&mut self, command: &Document) -> Result<Document, Failure> {
        for given in list(command, "indexes") {
            // A server lists these three fields first.
            let mut index = id_index();
            index.extend(given.clone());
            match self.indexes.iter().find(|known| known.get("name") == index.get("name")) {
                Some(known) if *known != index => return Err(INDEX_CONFLICT),
                Some(_) => {}
                None => self.indexes.push(index),
            }
        }
        Ok(doc! {})
    }

    fn drop_indexes(&mut self, command: &Document) -> Result<Document, Failure> {
        if command.get_str("index").is_ok_and(|name| name == "*") {
            self.indexes.truncate(1);
        } else {
            let place = self
                .indexes
                .iter()
                .position(|index| index.get("name") == command.get("index"));
            self.indexes.remove(place.ok_or(INDEX_NOT_FOUND)?);
        }
        Ok(doc! {})
    }

    fn insert(&mut self, command: &Document) -> Document {
        let mut inserted = 0;
        for document in list(command, "documents") {
            if self.documents.contains_key(&key(document)) {
                let error = doc! { "index": inserted, "code": DUPLICATE_KEY, "errmsg": "duplicate key" };
                return doc! { "n": inserted, "writeErrors": [error] };
            }
            self.documents.insert(key(document), Arc::new(document.clone()));
            inserted += 1;
        }
        doc! { "n": inserted }
    }

    /// Every filter names `_id`s, so `multi` makes no difference.
    fn update(&mut self, command: &Document) -> Option<Document> {
        let mut matched = 0;
        for statement in list(command, "updates") {
            let filter = statement.get_document("q").ok()?;
            let mut found = Vec::from_iter(self.documents.values().filter(|one| matches(one, filter)).cloned());
            if found.is_empty() && statement.get_bool("upsert").unwrap_or(false) {
                found.push(Arc::new(filter.clone()));
            }

            for old in found {
                let new = updated(&old, statement.get("u")?)?;
                self.documents.insert(key(&new), Arc::new(new));
                matched += 1;
            }
        }
        Some(doc! { "n": matched })
    }

    fn delete(&mut self, command: &Document) -> Document {
        let before = self.documents.len();
        for filter in list(command, "deletes").flat_map(|statement| statement.get_document("q")) {
            self.documents.retain(|_, document| !matches(document, filter));
        }
        doc! { "n": (before - self.documents.len()) as i64 }
    }
}
