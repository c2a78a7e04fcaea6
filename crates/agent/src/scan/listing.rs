//! Which collections exist: names, UUIDs, options, finished indexes. Documents of `system.views` are rebuilt from the views.

use std::collections::BTreeMap;

use bson::{RawDocument, RawDocumentBuf, rawdoc};
use headwater_model::{CollectionUuid, Namespace};
use headwater_oplog::raw;

use super::remarks::Warnings;
use super::views;
use crate::context::StreamContext;
use crate::source::{Batches, Member, SourceError, uuid};

/// A collection that belongs in a backup.
#[derive(Clone, Debug)]
pub struct FoundCollection {
    /// Its present name.
    pub namespace: Namespace,
    /// Its UUID.
    pub uuid: CollectionUuid,
    /// Its options, as they are stored.
    pub options: RawDocumentBuf,
}

impl FoundCollection {
    /// Whether it is stored in the order of `_id`.
    pub fn is_clustered(&self) -> bool {
        matches!(self.options.get("clusteredIndex"), Ok(Some(_)))
    }

    /// Whether it holds the buckets of a time series.
    pub fn is_time_series(&self) -> bool {
        matches!(self.options.get("timeseries"), Ok(Some(_)))
    }

    /// Whether it is capped, so that the order of its documents is data.
    pub fn is_capped(&self) -> bool {
        matches!(raw::find(self.options.as_bytes(), "capped"), Ok(Some(capped)) if capped.is_true())
    }

    /// Whether it is `system.views`, which the agent may not read.
    pub fn holds_views(&self) -> bool {
        self.namespace.coll == "system.views"
    }

    /// Whether the server defines it, and the backup can do without reading it.
    pub fn is_defined_by_server(&self) -> bool {
        let name = &self.namespace;
        self.holds_views() || name.is_optional() || name.is_private_to_servers() || *name == Namespace::versions()
    }

    /// The indexes that servers give such a collection. Few roles may list them.
    fn standard_indexes(&self) -> Vec<RawDocumentBuf> {
        let on_id = (!self.is_clustered()).then(|| rawdoc! { "v": 2, "key": { "_id": 1 }, "name": "_id_" });
        let on_name = match self.namespace.coll.as_str() {
            "system.users" => {
                Some(rawdoc! { "v": 2, "key": { "user": 1, "db": 1 }, "name": "user_1_db_1", "unique": true })
            }
            "system.roles" => {
                Some(rawdoc! { "v": 2, "key": { "role": 1, "db": 1 }, "name": "role_1_db_1", "unique": true })
            }
            _ => None,
        };
        on_id.into_iter().chain(on_name).collect()
    }

    /// Whether it can be scanned in ranges of `_id`. Not if its order is data, or if its `_id`s are sorted by other rules.
    pub fn may_split(&self) -> bool {
        let collation = matches!(self.options.get("collation"), Ok(Some(_)));
        let without_id_index = matches!(self.options.get_bool("autoIndexId"), Ok(false));
        !self.is_capped() && !collation && !without_id_index && !self.is_clustered()
    }
}

/// All collections and views.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// Collections by UUID.
    pub collections: BTreeMap<CollectionUuid, FoundCollection>,
    /// The documents that `system.views` of each database must hold.
    pub views: BTreeMap<String, Vec<RawDocumentBuf>>,
    /// What users should know about them.
    pub remarks: Warnings,
}

impl Listing {
    /// Adds an item of the reply to `listCollections`.
    fn add(&mut self, db: &str, item: &RawDocument, server_version: &str) -> Result<(), SourceError> {
        let name = item.get_str("name").map_err(SourceError::answer)?;
        let kind = item.get_str("type").unwrap_or("collection");
        let namespace = Namespace::new(db, name);

        // Whatever its type is called, only what is stored has a UUID. Time series have one since MongoDB 9.0; before,
        // they were views of a collection with another name.
        if let Some(uuid) = identity(item) {
            if namespace.is_backed_up() {
                let options = options(item);
                let name = namespace.to_string();
                self.remarks.check_type(&name, kind);
                self.remarks.check_options(&name, &options);
                let found = FoundCollection {
                    namespace,
                    uuid,
                    options,
                };
                self.collections.insert(uuid, found);
            }
        } else if let Some(view) = views::document(db, item, server_version)? {
            self.views.entry(db.to_owned()).or_default().push(view);
        } else {
            let reason = match kind {
                "timeseries" => "it is the view of a time series whose buckets do not exist".to_owned(),
                kind => format!("this release of Headwater does not support a {kind} without a UUID"),
            };
            self.remarks.left_out(&namespace.to_string(), &reason);
        }
        Ok(())
    }
}

/// Lists everything that belongs in a backup.
pub async fn list(node: &Member, ctx: &StreamContext) -> Result<Listing, SourceError> {
    let mut listing = list_databases(node, node.databases().await?, &ctx.server_version).await?;
    let is_sent = |name: &Namespace| ctx.sends_search_catalog || !name.is_search_catalog();
    listing.collections.retain(|_, found| is_sent(&found.namespace));
    Ok(listing)
}

/// The same for some databases.
pub async fn list_databases(
    node: &Member,
    databases: Vec<String>,
    server_version: &str,
) -> Result<Listing, SourceError> {
    let mut listing = Listing::default();
    for db in databases {
        let command = rawdoc! { "listCollections": 1 };
        // MongoDB 8.3 rejects this command with `rawData` to the role `backup`.
        let mut batches = node.batches(&db, command, None).await?;
        while let Some(batch) = batches.next().await? {
            for item in batch.documents()? {
                listing.add(&db, item?, server_version)?;
            }
        }
    }
    Ok(listing)
}

fn identity(item: &RawDocument) -> Option<CollectionUuid> {
    uuid_in(item.get_document("info").ok()?)
}

/// The field `uuid` of a document.
pub(super) fn uuid_in(document: &RawDocument) -> Option<CollectionUuid> {
    CollectionUuid::from_slice(document.get_binary("uuid").ok()?.bytes)
}

/// The options as they are stored. Every time series is clustered, which the listing of one without a view leaves out.
fn options(item: &RawDocument) -> RawDocumentBuf {
    let mut options: RawDocumentBuf = item.get_document("options").map(ToOwned::to_owned).unwrap_or_default();
    if item.get_str("type").is_ok_and(|kind| kind == "timeseries") && matches!(options.get("clusteredIndex"), Ok(None))
    {
        options.append(bson::raw::cstr!("clusteredIndex"), true);
    }
    options
}

/// The database that now has this collection; `None` if it was dropped.
pub async fn database_of(node: &Member, collection: CollectionUuid) -> Result<Option<String>, SourceError> {
    for db in node.databases().await? {
        if exists(node, &db, collection).await? {
            return Ok(Some(db));
        }
    }
    Ok(None)
}

/// Whether the database still has this collection, under any name.
pub async fn exists(node: &Member, db: &str, collection: CollectionUuid) -> Result<bool, SourceError> {
    let command = rawdoc! { "listCollections": 1, "filter": { "info.uuid": uuid(collection) } };
    let mut batches = node.batches(db, command, None).await?;
    while let Some(batch) = batches.next().await? {
        if batch.documents()?.next().is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a time series is read as it is stored, in buckets. Its measurements could not be restored, nor could changes
/// from the oplog be applied to them. True for an empty one.
pub async fn is_read_in_buckets(
    node: &Member,
    found: &FoundCollection,
    server_version: &str,
) -> Result<bool, SourceError> {
    let command = rawdoc! {
        "find": uuid(found.uuid), "limit": 1, "singleBatch": true, "readConcern": { "level": "majority" },
    };
    let mut batches = node
        .stored_batches(&found.namespace.db, command, server_version)
        .await?;
    while let Some(batch) = batches.next().await? {
        if let Some(first) = batch.documents()?.next() {
            return Ok(is_bucket(first?));
        }
    }
    Ok(true)
}

fn is_bucket(document: &RawDocument) -> bool {
    document.get_document("control").is_ok() && document.get_document("data").is_ok()
}

/// The finished indexes; `None` if the collection was dropped in the meantime.
pub async fn indexes(
    node: &Member,
    found: &FoundCollection,
    server_version: &str,
) -> Result<Option<Vec<RawDocumentBuf>>, SourceError> {
    // Servers before 4.4 do not know the option; they do not list unfinished builds.
    for with_builds in [true, false] {
        let mut command = rawdoc! { "listIndexes": uuid(found.uuid) };
        if with_builds {
            command.append(bson::raw::cstr!("includeBuildUUIDs"), true);
        }

        match node.stored_batches(&found.namespace.db, command, server_version).await {
            Ok(batches) => return finished_indexes(batches).await.map(Some),
            Err(error) if error.is_dropped() => return Ok(None),
            Err(error) if error.is_unauthorized() && found.is_defined_by_server() => {
                return Ok(Some(found.standard_indexes()));
            }
            Err(error) if with_builds && error.is_unknown_option() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

async fn finished_indexes(mut batches: Batches) -> Result<Vec<RawDocumentBuf>, SourceError> {
    let mut specs = Vec::new();
    while let Some(batch) = batches.next().await? {
        for spec in batch.documents()? {
            specs.extend(index(spec?)?);
        }
    }
    Ok(specs)
}

/// The specification to store; `None` for an unfinished build, which will come by the oplog. Values are not decoded,
/// because names and filters may hold text that is not valid UTF-8.
pub(super) fn index(spec: &RawDocument) -> Result<Option<RawDocumentBuf>, SourceError> {
    if raw::find(spec.as_bytes(), "buildUUID")
        .map_err(SourceError::answer)?
        .is_some()
    {
        return Ok(None);
    }

    let kept = raw::filtered(spec.as_bytes(), is_kept).map_err(SourceError::answer)?;
    RawDocumentBuf::from_bytes(kept).map(Some).map_err(SourceError::answer)
}

/// Whether a field of an index is stored. `ns` is a relic of old versions. The simple collation is what an index has
/// without the field, which the oplog leaves out; MongoDB 9.0 lists it, and accepts it for no index of version 1.
fn is_kept(field: &raw::Element<'_>) -> bool {
    let is_simple = |collation: &[u8]| {
        let locale = raw::find(collation, "locale").ok().flatten();
        locale.is_some_and(|locale| locale.text() == Some(b"simple"))
    };
    match field.name {
        b"ns" => false,
        b"collation" => !field.document().is_some_and(is_simple),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_index_is_left_out_and_ns_is_dropped() {
        let unfinished = rawdoc! { "spec": { "v": 2, "key": { "a": 1 }, "name": "a_1" }, "buildUUID": 1 };
        assert_eq!(index(&unfinished).unwrap(), None);
        let old = rawdoc! { "v": 2, "key": { "a": 1 }, "name": "a_1", "ns": "d.c" };
        assert_eq!(
            index(&old).unwrap(),
            Some(rawdoc! { "v": 2, "key": { "a": 1 }, "name": "a_1" })
        );
    }

    #[test]
    fn the_simple_collation_of_an_index_is_the_same_as_none() {
        let listed = |locale| rawdoc! { "v": 1, "key": { "a": 1 }, "name": "a_1", "collation": { "locale": locale } };
        let plain = rawdoc! { "v": 1, "key": { "a": 1 }, "name": "a_1" };
        assert_eq!(index(&listed("simple")).unwrap(), Some(plain));
        assert_eq!(index(&listed("de")).unwrap(), Some(listed("de")));
    }

    const A: CollectionUuid = CollectionUuid([10; 16]);

    fn of_items(items: &[RawDocumentBuf]) -> Listing {
        let mut listing = Listing::default();
        for item in items {
            listing.add("d", item, "9.0.4").unwrap();
        }
        listing
    }

    #[test]
    fn a_time_series_with_a_uuid_is_a_collection_and_no_view() {
        for kind in ["timeseries", "collection", "of a later version"] {
            let options = rawdoc! { "timeseries": { "timeField": "t" }, "clusteredIndex": true };
            let listing = of_items(&[rawdoc! {
                "name": "ts", "type": kind, "options": options.clone(), "info": { "readOnly": false, "uuid": uuid(A) },
            }]);
            let found = &listing.collections[&A];
            assert_eq!(
                (found.namespace.to_string(), &found.options),
                ("d.ts".to_owned(), &options)
            );
            assert!(found.is_time_series() && !found.may_split());
            assert!(listing.views.is_empty(), "{kind}");
            assert_eq!(
                listing.remarks.lines().count(),
                usize::from(kind.starts_with("of")),
                "{kind}"
            );
        }
    }

    #[test]
    fn a_view_without_its_buckets_is_left_out_and_named() {
        let left = rawdoc! { "name": "ts", "type": "timeseries", "options": {}, "info": { "readOnly": false } };
        let view = rawdoc! { "name": "v", "type": "view", "options": { "viewOn": "c", "pipeline": [] } };
        let plain = rawdoc! { "name": "c", "type": "collection", "options": {}, "info": { "uuid": uuid(A) } };
        let listing = of_items(&[left, view, plain]);
        assert_eq!(listing.views["d"].len(), 1);
        assert!(listing.collections.contains_key(&A));
        let lines: Vec<String> = listing.remarks.lines().collect();
        assert!(matches!(&lines[..], [line] if line.contains("d.ts")), "{lines:?}");
    }

    #[test]
    fn measurements_are_distinguished_from_buckets() {
        let bucket = rawdoc! { "_id": 1, "control": { "version": 2 }, "meta": "a", "data": { "t": 1 } };
        assert!(is_bucket(&bucket));
        assert!(!is_bucket(&rawdoc! { "_id": 1, "t": 1, "data": { "x": 1 } }));
    }
}
