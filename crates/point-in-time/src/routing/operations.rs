//! Operations on the catalog that a cluster has begun and not finished.
//!
//! The primary shard of a database keeps a document for each in `config.system.sharding_ddl_coordinators`, from before its
//! first step until after its last. Servers before 5.0 keep none.

use bson::Document;
use headwater_model::Namespace;
use headwater_oplog::key::DocumentKey;

use super::{RoutingError, documents, malformed};
use crate::definitions;
use crate::source::Source;

/// The collection in `config` that lists the operations.
pub const COORDINATORS: &str = "system.sharding_ddl_coordinators";

/// The types that never take a name from a UUID that a row has, and never delete a row. All their instants can be resolved
/// without any history. That matters most for the first two, which last for hours.
const KEEP_BINDINGS: [&str; 5] = [
    "reshardCollection",
    "movePrimary",
    "createCollection",
    "collMod",
    "refineCollectionShardKey",
];

/// An operation in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The key of its document.
    pub key: DocumentKey,
    /// Its type, such as `renameCollection`.
    kind: String,
    /// The collections or the database that it names.
    names: Vec<String>,
}

impl Operation {
    /// Reads the document of an operation; `None` if it has no `_id`.
    pub fn of(document: &Document) -> Option<Operation> {
        let key = DocumentKey::of_document(definitions::encode(document).ok()?.as_bytes()).ok()?;
        let of_id = |field: &str| document.get_document("_id").ok()?.get_str(field).ok();
        // Newer versions of an operation have a suffix such as `_V2`.
        let kind = of_id("operationType").and_then(|kind| kind.split('_').next());
        // Servers before 7.0 write a database with a dot at its end.
        let subject =
            of_id("namespace").map(|name| name.strip_suffix('.').filter(|db| !db.contains('.')).unwrap_or(name));

        let names = [subject, document.get_str("to").ok()];
        Some(Operation {
            key,
            kind: kind.unwrap_or("operation").to_owned(),
            names: names.into_iter().flatten().map(str::to_owned).collect(),
        })
    }

    /// What the key of its document tells of an operation.
    pub fn of_key(key: &DocumentKey) -> Option<Operation> {
        Operation::of(&definitions::decode(&headwater_head::loss::id_of(key)?).ok()?)
    }

    /// The operations of a shard that need a history. Types that are unknown are among them.
    pub async fn needing_history(shard: &(impl Source + ?Sized)) -> Result<Vec<Operation>, RoutingError> {
        let mut operations = Vec::new();
        for document in documents(shard, COORDINATORS).await? {
            let operation = Operation::of(&document);
            let operation = operation.ok_or_else(|| malformed("config.system.sharding_ddl_coordinators", &document))?;
            if operation.needs_history() {
                operations.push(operation);
            }
        }
        Ok(operations)
    }

    /// Whether an instant inside it may need the oplog since its begin.
    pub fn needs_history(&self) -> bool {
        !KEEP_BINDINGS.contains(&self.kind.as_str())
    }

    /// The collection that it is about.
    pub(super) fn source(&self) -> Option<Namespace> {
        Namespace::parse(self.names.first()?)
    }

    /// The database that it drops, if it does.
    pub fn database_to_drop(&self) -> Option<&str> {
        if self.kind != "dropDatabase" {
            return None;
        }
        self.names.first().map(String::as_str)
    }

    /// Whether it names a collection, the time series with these buckets, or their database.
    pub fn names(&self, name: &Namespace) -> bool {
        let series = name.coll.strip_prefix("system.buckets.");
        let series = series.map(|series| format!("{}.{series}", name.db));
        let spellings = [Some(name.to_string()), Some(name.db.clone()), series];
        spellings.iter().flatten().any(|spelling| self.names.contains(spelling))
    }
}

impl std::fmt::Display for Operation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let what = match self.kind.as_str() {
            "renameCollection" => "rename",
            "dropCollection" | "dropDatabase" => "drop",
            other => other,
        };
        write!(
            f,
            "{what} of {}",
            self.names.first().map_or("the cluster", String::as_str)
        )
    }
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    fn operation(kind: &str, namespace: &str) -> Operation {
        Operation::of(&doc! { "_id": { "namespace": namespace, "operationType": kind }, "to": "d.to" }).unwrap()
    }

    #[test]
    fn every_type_needs_a_history_unless_it_is_known_not_to() {
        for kind in [
            "renameCollection",
            "dropCollection_V2",
            "convertToCapped",
            "ofTheFuture",
        ] {
            assert!(operation(kind, "d.c").needs_history(), "{kind}");
        }
        for kind in ["reshardCollection_V3", "movePrimary", "createCollection_V4"] {
            assert!(!operation(kind, "d.c").needs_history(), "{kind}");
        }
        assert!(Operation::of(&doc! { "_id": 1 }).unwrap().needs_history());
    }

    #[test]
    fn an_operation_names_its_source_its_target_and_all_of_a_database() {
        let names = |of: &str, name: &str| operation("any", of).names(&Namespace::parse(name).unwrap());
        assert!(names("d.c", "d.c") && names("d.c", "d.to") && names("d.c", "d.system.buckets.c") && names("e", "e.c"));
        assert!(names("e.", "e.c") && names("d.c.", "d.c."));
        assert!(!names("d.c", "d.other") && !names("e", "d.e"));
    }
}
