//! Search and vector indexes.
//!
//! They are no part of a collection: mongot builds them, and stores their definitions in a collection of its own, by the UUID of
//! the indexed one. A backup keeps that catalog. A restore never writes it, but sends `createSearchIndexes`.

use std::collections::BTreeMap;
use std::fmt;

use bson::{Bson, Document};
use headwater_model::{CollectionUuid, Namespace};
use headwater_protocol::admin::PlannedSearchIndex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::definitions;
use crate::naming::{Chosen, Item, UNCOPIED};
use crate::source::{Source, SourceError, all_documents};

/// How the name of a search index begins in lists for people.
pub const SEARCH_INDEX: &str = "search index ";

/// The fields that mongot adds to a definition. `createSearchIndexes` rejects them.
const ADDED_BY_MONGOT: [&str; 13] = [
    "autoEmbeddingDefinitionVersion",
    "collectionUUID",
    "database",
    "definitionVersion",
    "definitionVersionCreatedAt",
    "indexFeatureVersion",
    "indexID",
    "indexIDAtCreationTime",
    "lastObservedCollectionName",
    "materializedViewNameFormatVersion",
    "name",
    "type",
    "view",
];

/// A search or vector index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchIndex {
    /// Its collection or view at the target.
    pub on: Namespace,
    /// Its name.
    pub name: String,
    /// `search` or `vectorSearch`.
    kind: String,
    /// In extended JSON, since cursors and data directories store it as text.
    definition: Value,
}

impl fmt::Display for SearchIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SEARCH_INDEX}{} of {}", self.name, self.on)
    }
}

impl SearchIndex {
    fn new(on: Namespace, name: &str, kind: Option<&str>, definition: &Document) -> SearchIndex {
        let is_of_user = |(field, _): &(&String, &Bson)| !ADDED_BY_MONGOT.contains(&field.as_str());
        let user_fields = definition.iter().filter(is_of_user);
        let default_kind = if definition.contains_key("fields") {
            "vectorSearch"
        } else {
            "search"
        };

        SearchIndex {
            on,
            name: name.to_owned(),
            kind: kind.unwrap_or(default_kind).to_owned(),
            definition: Value::Object(
                user_fields
                    .map(|(field, value)| (field.clone(), value.clone().into_relaxed_extjson()))
                    .collect(),
            ),
        }
    }

    /// Reads a result of `$listSearchIndexes`.
    pub fn listed(on: &Namespace, row: &Document) -> Option<SearchIndex> {
        let name = row.get_str("name").ok()?;
        let definition = row.get_document("latestDefinition").ok()?;
        Some(SearchIndex::new(on.clone(), name, row.get_str("type").ok(), definition))
    }

    /// Whether both have one name on one collection.
    pub fn has_name_of(&self, other: &SearchIndex) -> bool {
        (&self.on, &self.name) == (&other.on, &other.name)
    }

    fn request(&self) -> Value {
        let index = json!({ "name": self.name, "type": self.kind, "definition": self.definition });
        json!({ "createSearchIndexes": self.on.coll, "indexes": [index] })
    }

    /// The command that creates it.
    pub fn command(&self) -> Result<Document, String> {
        match Bson::try_from(self.request()) {
            Ok(Bson::Document(command)) => Ok(command),
            _ => Err("its definition cannot be read".to_owned()),
        }
    }

    /// As a plan shows it.
    pub fn planned(&self) -> PlannedSearchIndex {
        PlannedSearchIndex {
            namespace: self.on.to_string(),
            name: self.name.clone(),
            command: format!("db.getSiblingDB({}).runCommand({})", json!(self.on.db), self.request()),
        }
    }
}

/// Adds the search indexes of the chosen collections and views.
pub async fn choose(source: &dyn Source, chosen: &mut Chosen) -> Result<(), SourceError> {
    let mut catalogs = source.collections();
    let mut rows = Vec::new();
    catalogs.retain(|collection| collection.namespace.is_search_catalog());
    for catalog in &catalogs {
        if catalog.is_partial {
            chosen
                .left_out
                .push(format!("the catalog of search indexes: {UNCOPIED}"));
            continue;
        }
        for row in all_documents(source, catalog.uuid).await? {
            rows.push(definitions::decode(&row).map_err(|error| SourceError::malformed(&catalog.namespace, error))?);
        }
    }

    if !rows.is_empty() {
        let collections = source.collections().into_iter();
        add(
            chosen,
            &rows,
            &collections
                .map(|collection| (collection.uuid, collection.namespace))
                .collect(),
        );
    }
    Ok(())
}

/// Adds the indexes in `rows`. `names` has every collection of the backup; rows of other UUIDs are of dropped collections.
fn add(chosen: &mut Chosen, rows: &[Document], names: &BTreeMap<CollectionUuid, Namespace>) {
    let by_name: BTreeMap<&Namespace, &Item> = chosen.items.iter().map(|item| (&item.from, item)).collect();
    let mut found = BTreeMap::new();
    for row in rows {
        let Some(entry) = Entry::read(row) else {
            let id = row.get("_id").map(Bson::to_string).unwrap_or_default();
            chosen
                .left_out
                .push(format!("{SEARCH_INDEX}{id}: this release cannot read its definition"));
            continue;
        };

        let on = names.get(&entry.collection);
        let on = on.map(|name| Namespace::new(&name.db, entry.view.unwrap_or(&name.coll)));
        if let Some(item) = on.and_then(|on| by_name.get(&on).copied()) {
            let index = SearchIndex::new(item.to.clone(), entry.name, entry.kind, entry.definition);
            // Each shard may have a catalog of its own.
            found.insert((&item.to, entry.name), index);
        }
    }
    chosen.search_indexes = found.into_values().collect();
}

/// A document of mongot's catalog.
struct Entry<'a> {
    collection: CollectionUuid,
    /// The view of that collection that is indexed in its place.
    view: Option<&'a str>,
    name: &'a str,
    kind: Option<&'a str>,
    definition: &'a Document,
}

impl Entry<'_> {
    fn read(row: &Document) -> Option<Entry<'_>> {
        let key = row.get_document("_id").ok()?;
        let internal = row.get_document("definition").ok();
        let collection = match key.get("collectionUuid")? {
            Bson::Binary(binary) => CollectionUuid::from_slice(&binary.bytes)?,
            text => CollectionUuid(bson::Uuid::parse_str(text.as_str()?).ok()?.bytes()),
        };

        Some(Entry {
            collection,
            view: internal.and_then(|internal| internal.get_document("view").ok()?.get_str("name").ok()),
            name: key.get_str("indexName").ok()?,
            kind: internal.and_then(|internal| internal.get_str("type").ok()),
            // Early releases of mongot did not store what the user wrote.
            definition: row.get_document("customerDefinition").ok().or(internal)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;
    use crate::naming::Kind;

    #[test]
    fn an_index_follows_its_collection_or_view_and_one_of_a_dropped_collection_is_ignored() {
        let uuid = |n: u8| bson::Uuid::from_bytes([n; 16]);
        let mut items = ["shop.books", "shop.cheap"].map(|name| {
            let mut data = crate::source::PointInTimeCollection::example(name, doc! {});
            data.uuid = CollectionUuid([1; 16]);
            Item::new(data.namespace.clone(), Kind::Collection, Some(data))
        });
        items[0].to = Namespace::new("copy", "b\"ooks");
        let mut chosen = Chosen {
            items: items.into(),
            ..Chosen::default()
        };
        let names =
            [(1, "books"), (2, "other")].map(|(n, name)| (CollectionUuid([n; 16]), Namespace::new("shop", name)));
        let key = |uuid: Bson, name: &str| doc! { "collectionUuid": uuid, "indexName": name };
        let written = doc! { "mappings": { "dynamic": true } };
        let rows = [
            doc! { "_id": key(uuid(1).into(), "a"), "definition": { "x": 1 }, "customerDefinition": &written },
            doc! {
                "_id": key(uuid(1).to_string().into(), "b"),
                "definition": { "type": "vectorSearch", "indexID": 5, "fields": [], "view": { "name": "cheap" } },
            },
            doc! { "_id": key(uuid(2).into(), "not chosen"), "customerDefinition": &written },
            doc! { "_id": key(uuid(3).into(), "dropped"), "customerDefinition": &written },
            doc! { "_id": 7 },
        ];
        add(&mut chosen, &rows, &names.into());
        assert_eq!(
            Vec::from_iter(chosen.search_indexes.iter().map(|index| index.planned().command)),
            [
                r#"db.getSiblingDB("copy").runCommand({"createSearchIndexes":"b\"ooks","indexes":[{"name":"a","type":"search","definition":{"mappings":{"dynamic":true}}}]})"#,
                r#"db.getSiblingDB("shop").runCommand({"createSearchIndexes":"cheap","indexes":[{"name":"b","type":"vectorSearch","definition":{"fields":[]}}]})"#,
            ]
        );
        assert_eq!(
            chosen.left_out,
            ["search index 7: this release cannot read its definition"]
        );
    }
}
