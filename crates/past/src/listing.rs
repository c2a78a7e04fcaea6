//! Sends the definitions of an instant as BSON: `{ns, uuid, options, indexes, count, size}` for a collection, and for a view
//! its document of `system.views`.

use std::collections::BTreeSet;

use bson::{Uuid, doc};
use headwater_head::Count;
use headwater_oplog::key::DocumentKey;
use headwater_point_in_time::definitions;
use headwater_point_in_time::materialize::described;
use headwater_point_in_time::naming::Namespaces;
use headwater_protocol::error::RequestError;
use headwater_protocol::past::PastLine;
use headwater_query::KeyRange;

use super::dataset::Dataset;
use super::errors::check_memory;
use super::lines::Lines;
use super::resumable::Resumable;

/// A request for the definitions.
pub struct Listing {
    /// Whether `count` and `size` are estimated; otherwise they are 0.
    pub sizes: bool,
}

impl Resumable for Listing {
    fn collections(&self) -> Namespaces {
        Namespaces::Nothing
    }

    fn keys(&self, _: Option<&Dataset>) -> Option<BTreeSet<DocumentKey>> {
        (!self.sizes).then(BTreeSet::new)
    }

    /// Sends nothing before it has read everything, so that a second attempt can start from the beginning.
    async fn resume(&mut self, dataset: &Dataset, out: &Lines) -> Result<(), RequestError> {
        let mut all = Vec::new();
        let mut add = |definition: &[u8]| {
            all.extend_from_slice(definition);
            check_memory(all.len(), "the definitions", "use `query`")
        };

        for name in dataset.names() {
            // The backup lacks the documents of a partial collection. Unless it was excluded on purpose, it is listed like any
            // other, so that a dump of everything fails on it.
            let is_whole = dataset.require_complete(name).is_ok();
            let mut members = dataset.members.iter();
            if !is_whole && members.any(|member| name.is_optional() || !member.head().filter().includes(name)) {
                add(bson::rawdoc! { "excluded": name.to_string() }.as_bytes())?;
                continue;
            }

            let Some(found) = dataset.definition(name) else {
                continue;
            };
            let size = if self.sizes && is_whole {
                dataset.size(name).await?
            } else {
                Count::default()
            };
            let collection = described(found, size).map_err(RequestError::internal)?;
            if collection.is_temporary() {
                continue;
            }

            let definition = doc! {
                "ns": name.to_string(),
                "uuid": Uuid::from_bytes(collection.uuid.0),
                "options": collection.options,
                "indexes": dataset.indexes.get(name).unwrap_or(&collection.indexes).to_vec(),
                "count": collection.documents as i64,
                "size": collection.bytes as i64,
            };
            let encoded = definitions::encode(&definition).map_err(RequestError::internal)?;
            add(encoded.as_bytes())?;

            if name.coll == "system.views" {
                let mut views = dataset.in_order(name, KeyRange::ALL, None)?;
                while let Some((_, view)) = views.next().await? {
                    add(&view)?;
                }
            }
        }

        if let Some(member) = dataset.members.first() {
            out.send(PastLine::ServerVersion(member.source_version().to_owned()))
                .await?;
            if let Some(warning) = headwater_query::unknown_rules_warning(member.source_version()) {
                out.warn(warning).await?;
            }
        }
        out.batch(all, None).await
    }
}
