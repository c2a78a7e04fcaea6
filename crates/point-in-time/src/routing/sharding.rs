//! How a collection is sharded, apart from its chunks. Pure.

use bson::{Bson, Document, doc};
use headwater_model::Namespace;

use super::ShardKey;
use crate::source::{PointInTimeCollection, truthy};

/// What the user of a sharded collection has chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sharding {
    /// The shard key. That of a time series has the fields of its buckets.
    pub key: ShardKey,
    /// Whether the cluster keeps the shard key unique.
    pub is_unique: bool,
    /// Whether the balancer leaves the collection alone.
    pub(super) is_balancer_off: bool,
    /// Its own size of chunks, in bytes.
    pub(super) chunk_bytes: Option<i64>,
    /// Whether adjacent chunks are not merged.
    pub(super) is_merger_off: bool,
}

impl Sharding {
    /// Reads a row of `config.collections`; `None` if users know the collection as unsharded.
    pub fn read(key: &ShardKey, row: &Document) -> Option<Sharding> {
        if truthy(row, "unsplittable") {
            return None;
        }

        let chunk_bytes = row.get("maxChunkSizeBytes");
        Some(Sharding {
            key: key.clone(),
            is_unique: truthy(row, "unique"),
            is_balancer_off: truthy(row, "noBalance"),
            chunk_bytes: chunk_bytes.and_then(|bytes| bytes.as_i64().or(bytes.as_i32().map(i64::from))),
            is_merger_off: row.get("enableAutoMerge") == Some(&Bson::Boolean(false)),
        })
    }

    /// The key as its user wrote it. For a time series, that has the fields of the measurements.
    pub fn user_key(&self, collection: &PointInTimeCollection) -> Document {
        let Ok(series) = collection.options.get_document("timeseries") else {
            return self.key.pattern();
        };

        let meta_field = series.get_str("metaField").unwrap_or("meta");
        let user_field = |field: String| match (field.strip_prefix("control.min."), field.strip_prefix("meta")) {
            (Some(time_field), _) => time_field.to_owned(),
            (_, Some(path)) => format!("{meta_field}{path}"),
            _ => field.clone(),
        };
        let fields = self.key.pattern().into_iter();
        Document::from_iter(fields.map(|(field, order)| (user_field(field), order)))
    }

    /// The key as a plan shows it.
    pub fn text(&self, collection: &PointInTimeCollection) -> String {
        let unique = if self.is_unique { ", unique" } else { "" };
        format!("{}{unique}", self.user_key(collection))
    }

    /// The command that shards a collection under the name `name`. A shard key never has the collation of its collection.
    pub fn command(&self, collection: &PointInTimeCollection, name: &Namespace) -> Document {
        let mut command = doc! { "shardCollection": name.to_string(), "key": self.user_key(collection) };
        if self.is_unique {
            command.insert("unique", true);
        }
        if collection.options.contains_key("collation") {
            command.insert("collation", doc! { "locale": "simple" });
        }
        command
    }

    /// The stored index on which the shard key rests. Users may drop or hide that of a hashed key.
    pub fn index<'a>(&self, collection: &'a PointInTimeCollection) -> Option<&'a Document> {
        let can_serve = |index: &&Document| {
            let locale = index
                .get_document("collation")
                .and_then(|collation| collation.get_str("locale"));
            let compares_bytes = locale.ok().is_none_or(|locale| locale == "simple");
            let omits_documents = truthy(index, "sparse") || index.contains_key("partialFilterExpression");
            let has_prefix = index.get_document("key").is_ok_and(|key| self.key.is_prefix_of(key));
            has_prefix && compares_bytes && !omits_documents
        };

        // A further field may be an array, and a unique key needs a unique index of its own.
        let fields = |index: &Document| index.get_document("key").map_or(0, Document::len);
        let candidates = collection.indexes.iter().filter(can_serve);
        candidates.min_by_key(|index| (truthy(index, "hidden"), fields(index), !truthy(index, "unique")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sharding(key: Document) -> Sharding {
        Sharding::read(&ShardKey::read(&key).unwrap(), &doc! {}).unwrap()
    }

    #[test]
    fn the_key_of_a_series_has_the_fields_of_its_user() {
        let options = doc! { "timeseries": { "timeField": "t", "metaField": "m" } };
        let series = PointInTimeCollection::example("d.system.buckets.s", options);
        let stored = sharding(doc! { "meta.a": "hashed", "meta": 1, "control.min.t": 1 });
        assert_eq!(stored.text(&series), r#"{ "m.a": "hashed", "m": 1, "t": 1 }"#);

        let plain = PointInTimeCollection::example("d.c", doc! {});
        assert_eq!(sharding(doc! { "metal": 1 }).user_key(&plain), doc! { "metal": 1 });
    }

    #[test]
    fn a_key_rests_on_the_shortest_index_that_has_all_documents_in_their_byte_order() {
        let mut indexes = vec![
            doc! { "name": "unique", "key": { "k": 1.0 }, "unique": true },
            doc! { "name": "plain", "key": { "k": 1 } },
            doc! { "name": "longer", "key": { "k": 1, "x": -1 } },
            doc! { "name": "hidden", "key": { "k": 1 }, "hidden": true },
            doc! { "name": "sparse", "key": { "k": 1 }, "sparse": true },
            doc! { "name": "partial", "key": { "k": 1 }, "partialFilterExpression": { "x": 1 } },
            doc! { "name": "collated", "key": { "k": 1 }, "collation": { "locale": "de" } },
            doc! { "name": "descending", "key": { "k": -1 } },
            doc! { "name": "hashed", "key": { "k": "hashed" } },
            doc! { "name": "later", "key": { "x": 1, "k": 1 } },
        ];
        indexes.reverse();

        let mut collection = PointInTimeCollection::example("d.c", doc! {});
        for expected in [Some("unique"), Some("plain"), Some("longer"), Some("hidden"), None] {
            collection.indexes = indexes.clone().into();
            let found = sharding(doc! { "k": 1 }).index(&collection);
            assert_eq!(found.map(|index| index.get_str("name").unwrap()), expected);
            indexes.pop();
        }
    }
}
