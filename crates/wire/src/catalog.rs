//! The collections and views of a point in time, and how a server describes them.

use std::collections::{BTreeMap, BTreeSet};

use bson::{RawDocument, RawDocumentBuf, cstr, rawdoc};
use bytes::Bytes;
use headwater_model::Namespace;
use headwater_oplog::raw;
use headwater_protocol::admin::Position;
use headwater_protocol::error::RequestError;
use headwater_protocol::past::PastLine;

use crate::answer::{Answer, Chunks, split};
use crate::error::{Code, Result};

/// The definitions of a point in time.
pub struct Catalog {
    /// The point in time.
    pub at: Position,
    /// The version of MongoDB that the source had.
    pub version: String,
    /// What the user should know about the point in time.
    pub remarks: Vec<String>,
    pub(crate) entries: BTreeMap<Namespace, Entry>,
    /// The collections that the filter of the backup leaves out.
    pub(crate) excluded: BTreeSet<Namespace>,
}

/// A collection, a view or a time series.
pub(crate) struct Entry {
    pub kind: Kind,
    pub options: RawDocumentBuf,
    pub indexes: Vec<RawDocumentBuf>,
    /// Estimates, if the catalog was read with sizes.
    pub count: i64,
    pub size: i64,
}

pub(crate) enum Kind {
    /// With its UUID.
    Collection(bson::Binary),
    View,
    /// With the name of the collection of its buckets.
    Series(Namespace),
}

impl Catalog {
    /// Reads the answer to a request for definitions.
    pub async fn read(chunks: Chunks) -> std::result::Result<Catalog, RequestError> {
        let mut answer = Answer::new(chunks);
        let mut catalog = Catalog {
            at: Position { t: 0, i: 0 },
            version: String::new(),
            remarks: Vec::new(),
            entries: BTreeMap::new(),
            excluded: BTreeSet::new(),
        };

        while let Some(line) = answer.next().await? {
            match line {
                PastLine::At(at) => catalog.at = at,
                PastLine::ServerVersion(version) => catalog.version = version,
                PastLine::Remark(remark) => catalog.remarks.push(remark),
                PastLine::Batch(batch) => catalog
                    .add(batch.documents)
                    .map_err(|error| RequestError::internal(error.message))?,
                _ => {}
            }
        }
        Ok(catalog)
    }

    /// Adds definitions: that of a view has `_id`, that of a collection `ns`, and that of a collection left out `excluded`.
    /// Definitions come in the order of names, so buckets come before the views of their database.
    fn add(&mut self, definitions: Bytes) -> Result<()> {
        for definition in split(definitions)? {
            let definition = RawDocument::from_bytes(&definition)?;
            if let Some(name) = definition.get_str("_id").ok().and_then(Namespace::parse) {
                let view = Entry {
                    kind: Kind::View,
                    options: without_fields(definition, &["_id"])?,
                    indexes: Vec::new(),
                    count: 0,
                    size: 0,
                };
                self.entries.entry(name).or_insert(view);
            } else if let Some(name) = definition.get_str("ns").ok().and_then(Namespace::parse) {
                let indexes = definition.get_array("indexes")?.into_iter();
                let collection = Entry {
                    kind: Kind::Collection(definition.get_binary("uuid")?.to_binary()),
                    options: definition.get_document("options")?.to_owned(),
                    indexes: indexes
                        .filter_map(|index| Some(index.ok()?.as_document()?.to_owned()))
                        .collect(),
                    count: definition.get_i64("count")?,
                    size: definition.get_i64("size")?,
                };
                self.add_series(&name, &collection)?;
                self.entries.insert(name, collection);
            } else if let Some(name) = definition.get_str("excluded").ok().and_then(Namespace::parse) {
                self.excluded.insert(name);
            }
        }
        Ok(())
    }

    /// If a collection holds the buckets of a time series, adds that series. It is derived from the buckets because its view is
    /// absent in the middle of a create or drop, and mongodump skips buckets whose series is not listed.
    fn add_series(&mut self, name: &Namespace, buckets: &Entry) -> Result<()> {
        let series = buckets.options.get_document("timeseries").ok();
        let Some((coll, series)) = name.coll.strip_prefix("system.buckets.").zip(series) else {
            return Ok(());
        };

        let entry = Entry {
            kind: Kind::Series(name.clone()),
            options: without_fields(&buckets.options, &["validator", "clusteredIndex"])?,
            indexes: buckets
                .indexes
                .iter()
                .filter_map(|index| series_index(index, series))
                .collect(),
            count: 0,
            size: 0,
        };
        self.entries.entry(Namespace::new(&name.db, coll)).or_insert(entry);
        Ok(())
    }

    /// The entries of one database, by their names in it.
    pub(crate) fn database<'a>(&'a self, db: &'a str) -> impl Iterator<Item = (&'a Namespace, &'a Entry)> {
        self.entries
            .range(Namespace::new(db, "")..)
            .take_while(move |(name, _)| name.db == db)
    }

    /// The entry of a collection or time series. A view or an unknown name gives the error of a server.
    pub(crate) fn require_collection(&self, name: &Namespace) -> Result<&Entry> {
        match self.entries.get(name) {
            None => Err(Code::NamespaceNotFound.because(format!("ns does not exist: {name}"))),
            Some(Entry { kind: Kind::View, .. }) => {
                Err(Code::CommandNotSupportedOnView.because(format!("Namespace {name} is a view, not a collection")))
            }
            Some(entry) => Ok(entry),
        }
    }

    /// The default collation of a collection or view; empty for the simple one.
    pub(crate) fn collation(&self, name: &Namespace) -> RawDocumentBuf {
        let collation = self
            .entries
            .get(name)
            .and_then(|entry| entry.options.get_document("collation").ok());
        collation.map(RawDocument::to_owned).unwrap_or_default()
    }

    /// What `collStats` says. A backup has only the definitions of indexes, so they take no space.
    pub(crate) fn statistics(&self, name: &Namespace, scale: i64) -> Result<RawDocumentBuf> {
        let entry = self.require_collection(name)?;
        if let Kind::Series(buckets) = &entry.kind {
            return without_fields(&self.statistics(buckets, scale)?, &["count", "avgObjSize"]);
        }

        let names = entry.indexes.iter().filter_map(|index| index.get_str("name").ok());
        let sizes: bson::Document = names.map(|name| (name.to_owned(), 0.into())).collect();
        Ok(rawdoc! {
            "ns": name.to_string(),
            "size": narrowest(entry.size / scale),
            "count": narrowest(entry.count),
            "avgObjSize": narrowest(entry.size / entry.count.max(1)),
            "storageSize": narrowest(entry.size / scale),
            "freeStorageSize": 0,
            "capped": entry.is_capped(),
            "nindexes": entry.indexes.len() as i32,
            "totalIndexSize": 0,
            "indexSizes": RawDocumentBuf::try_from(sizes)?,
            "totalSize": narrowest(entry.size / scale),
            "scaleFactor": narrowest(scale),
        })
    }
}

impl Entry {
    pub fn is_capped(&self) -> bool {
        matches!(raw::find(self.options.as_bytes(), "capped"), Ok(Some(capped)) if capped.is_true())
    }

    /// What `listCollections` says.
    pub fn describe(&self, name: &str) -> RawDocumentBuf {
        // Only views are marked read-only, as at the source, since clients may take a read-only collection for a view.
        let mut info = rawdoc! { "readOnly": matches!(self.kind, Kind::View) };
        let kind = match &self.kind {
            Kind::Collection(uuid) => {
                info.append(cstr!("uuid"), uuid.clone());
                "collection"
            }
            Kind::View => "view",
            Kind::Series(_) => "timeseries",
        };

        let mut description = rawdoc! { "name": name, "type": kind, "options": self.options.clone(), "info": info };
        let is_id_index = |index: &&RawDocumentBuf| {
            index.get_str("name").is_ok_and(|name| name == "_id_") && index.get_bool("clustered").is_err()
        };
        if let Some(index) = self.indexes.iter().find(is_id_index) {
            description.append(cstr!("idIndex"), index.clone());
        }
        description
    }
}

/// A 32-bit integer if the number fits, as servers send counts.
pub(crate) fn narrowest(number: i64) -> bson::RawBson {
    i32::try_from(number).map_or(number.into(), Into::into)
}

fn without_fields(document: &RawDocument, names: &[&str]) -> Result<RawDocumentBuf> {
    let is_kept = |field: &raw::Element<'_>| !names.iter().any(|name| name.as_bytes() == field.name);
    Ok(RawDocumentBuf::from_bytes(raw::filtered(
        document.as_bytes(),
        is_kept,
    )?)?)
}

/// Translates an index of the buckets into the index that the user created on the time series: `control.min.t` becomes `t`, and
/// `meta.a` becomes `<metaField>.a`. Returns `None` if the index has no such form.
fn series_index(index: &RawDocument, series: &RawDocument) -> Option<RawDocumentBuf> {
    if let Ok(original) = index.get_document("originalSpec") {
        return Some(original.to_owned());
    }

    let mut index = bson::Document::try_from(index).ok()?;
    let mut key = bson::Document::new();
    for (path, direction) in index.get_document("key").ok()? {
        let measured = ["control.min.", "control.max."]
            .iter()
            .find_map(|prefix| path.strip_prefix(prefix));
        let path = match measured {
            Some(path) => path.to_owned(),
            None => series.get_str("metaField").ok()?.to_owned() + path.strip_prefix("meta")?,
        };
        key.insert(path, direction.clone());
    }

    index.remove("key");
    // A server lists `v` and `key` first, although the oplog has the fields of the automatic index in another order.
    let mut listed = bson::doc! { "v": index.get("v")?, "key": key };
    listed.extend(index);
    listed.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_a_time_series_even_without_their_view() {
        let mut catalog = Catalog {
            at: Position { t: 0, i: 0 },
            version: String::new(),
            remarks: Vec::new(),
            entries: BTreeMap::new(),
            excluded: BTreeSet::new(),
        };
        let buckets = rawdoc! {
            "ns": "shop.system.buckets.weather", "uuid": bson::Binary::from(bson::Uuid::from_bytes([7; 16])),
            "options": { "clusteredIndex": true, "timeseries": { "timeField": "t" } },
            "indexes": [], "count": 1_i64, "size": 1_i64,
        };
        let view = rawdoc! { "_id": "shop.weather", "viewOn": "system.buckets.weather", "pipeline": [] };
        for definition in [buckets, view] {
            assert!(catalog.add(definition.into_bytes().into()).is_ok());
            let series = &catalog.entries[&Namespace::new("shop", "weather")];
            assert!(matches!(series.kind, Kind::Series(_)));
            assert_eq!(series.options, rawdoc! { "timeseries": { "timeField": "t" } });
        }
    }
}
