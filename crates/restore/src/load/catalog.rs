//! Reads what a target has, without a command for each collection.

use std::collections::{BTreeMap, BTreeSet};

use bson::{Bson, Document, doc};
use headwater_model::Namespace;
use headwater_point_in_time::naming::Item;

use super::compare::{Differences, comparable_index, comparable_options, differences};
use super::features::Features;
use super::target::{ExistingItem, error_code};
use super::{ErrorClass, LoadError, Target};

/// How many names one `listCollections` asks for. Each has up to 255 bytes, so the command stays far below 16 MiB.
const NAMES_AT_ONCE: usize = 1000;

/// The options and indexes of some collections, as their server stores them.
#[derive(Debug, Default)]
pub struct Catalog(BTreeMap<Namespace, Document>);

impl Target {
    /// The collections and views that have one of these names.
    pub async fn existing_among(&self, names: Vec<Namespace>) -> Result<BTreeMap<Namespace, ExistingItem>, LoadError> {
        let mut by_database: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for name in &names {
            by_database.entry(&name.db).or_default().insert(&name.coll);
        }

        let mut existing = BTreeMap::new();
        for (db, names) in by_database {
            for names in Vec::from_iter(names).chunks(NAMES_AT_ONCE) {
                for found in self.existing_items(db, names).await? {
                    existing.insert(Namespace::new(db, &found.name), found);
                }
            }
        }
        Ok(existing)
    }

    /// The collections of some databases. It is empty if the server is older than 6.0, or the user may not list all collections.
    pub async fn catalog(&self, databases: BTreeSet<&str>) -> Result<Catalog, LoadError> {
        let pipeline = [
            doc! { "$listCatalog": {} },
            doc! { "$match": { "db": { "$in": Vec::from_iter(databases) } } },
            doc! { "$project": { "db": 1, "name": 1, "md.options": 1, "md.indexes.spec": 1, "md.indexes.ready": 1 } },
        ];
        let command = doc! { "aggregate": 1, "pipeline": pipeline, "cursor": {}, "maxTimeMS": 0 };

        match self.listed("admin", &command).await {
            Ok(entries) => Ok(Catalog(entries.into_iter().filter_map(named).collect())),
            Err(error) if error_code(&error).is_some() && !ErrorClass::of(&error).is_transient() => {
                Ok(Catalog::default())
            }
            Err(error) => Err(self.error("$listCatalog", &error)),
        }
    }
}

fn named(entry: Document) -> Option<(Namespace, Document)> {
    let name = Namespace::new(entry.get_str("db").ok()?, entry.get_str("name").ok()?);
    Some((name, entry.get_document("md").ok()?.clone()))
}

impl Catalog {
    /// Whether the collection with this UUID, in hexadecimal, has exactly the options and indexes of an item.
    pub fn has_complete(&self, item: &Item, uuid: &str, features: Features) -> bool {
        let Some((data, entry)) = item.data.as_ref().zip(self.0.get(&item.to_data())) else {
            return false;
        };
        let is_same = |wanted: &Document, found: &Document| differences(wanted, found) == Differences::default();

        let options = entry.get_document("options").cloned().unwrap_or_default();
        let has_uuid = matches!(options.get("uuid"), Some(Bson::Binary(own)) if hex::encode(&own.bytes) == uuid);
        let [wanted, found] = comparable_options(item, features, options);

        let listed = entry
            .get_array("indexes")
            .into_iter()
            .flatten()
            .filter_map(Bson::as_document);
        let built = listed.filter(|index| index.get_bool("ready").unwrap_or(false));
        let found_indexes = Vec::from_iter(built.flat_map(|index| index.get_document("spec")));
        // The options of a clustered collection define that index.
        let stored = data.indexes.iter().filter(|index| !index.contains_key("clustered"));
        let wanted_indexes = Vec::from_iter(stored.map(|index| comparable_index(index, features)));
        let is_found = |wanted: &Document| found_indexes.iter().any(|found| is_same(wanted, found));

        has_uuid
            && is_same(&wanted, &found)
            && wanted_indexes.len() == found_indexes.len()
            && wanted_indexes.iter().all(is_found)
    }
}
