//! A whole cluster as one source, with the documents that its routers would show.
//!
//! A collection has a *part* on each shard that stores some of it. `ByShard` reads these parts one after the other. `ByKey`
//! merges them by `_id`, which is needed only where two shards can have the same `_id`, or where the order matters.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::{BufMut, Bytes, BytesMut};
use headwater_head::loss::shown_id;
use headwater_model::{CollectionUuid, Namespace, NamespaceFilter};
use headwater_oplog::key::DocumentKey;
use headwater_protocol::admin::REPEATED_ID;

use super::Table;
use super::catalog::{Catalog, Part, Resolved};
use super::owned::{owned_rows, without_orphans};
use crate::census;
use crate::naming::is_setting;
use crate::skipping::Skipped;
use crate::source::{PointInTimeCollection, Row, Rows, Source, SourceError};

/// What becomes of documents on several shards that have the same `_id`. MongoDB keeps it unique only within a shard.
#[derive(Clone, Debug)]
pub enum Repeats {
    /// They are not looked for, and every collection is read one shard after the other. The cursors of releases up to 0.2.0
    /// depend on this order.
    Unnoticed,
    /// All are read, and a warning names one.
    Kept(Skipped),
    /// Only that of the first shard is read, and the others are listed as left out.
    LeftOut(Skipped),
}

/// Reads the documents that the shards own, and the database `admin` and the settings of the config servers.
///
/// The key of a row is the number of its member (u16, most significant byte first), followed by its key there. The config
/// servers have 0, and the shards follow by name.
pub struct Merged {
    shards: Vec<String>,
    collections: BTreeMap<CollectionUuid, Resolved<dyn Source>>,
    repeats: Repeats,
    filter: NamespaceFilter,
}

/// Length of the member's number in a row's key.
const NUMBER_BYTES: usize = 2;

impl Merged {
    /// The collections of a catalog. One that is incomplete is listed, and cannot be read.
    pub fn new(catalog: &Catalog<dyn Source>, repeats: Repeats) -> Merged {
        let mut collections = BTreeMap::new();
        let shards = catalog.shards.iter().map(|(shard, data)| (shard.as_str(), data));
        for (shard, data) in [("", &catalog.config)].into_iter().chain(shards) {
            // Only the config servers, which have the empty name here, contribute accounts and settings.
            let is_of_cluster =
                |name: &Namespace| name.db == "admin" || (name.db == "config" && is_setting(&name.coll));
            for collection in data.collections() {
                let name = &collection.namespace;
                if name.is_search_catalog() || (shard.is_empty() && is_of_cluster(name)) {
                    collections.insert(
                        collection.uuid,
                        Resolved::untracked(Part {
                            shard: shard.to_owned(),
                            data: Arc::clone(data),
                            collection,
                        }),
                    );
                }
            }
        }

        collections.extend(
            catalog
                .collections
                .values()
                .map(|resolved| (resolved.definition.uuid, resolved.clone())),
        );
        Merged {
            collections,
            shards: catalog.shards.keys().cloned().collect(),
            repeats,
            filter: catalog.config.filter(),
        }
    }

    /// A collection.
    pub fn collection(&self, uuid: CollectionUuid) -> Option<&Resolved<dyn Source>> {
        self.collections.get(&uuid)
    }

    fn number(&self, part: &Part<dyn Source>) -> u16 {
        self.shards
            .binary_search(&part.shard)
            .map_or(0, |index| index as u16 + 1)
    }
}

#[async_trait]
impl Source for Merged {
    fn filter(&self) -> NamespaceFilter {
        self.filter.clone()
    }

    fn collections(&self) -> Vec<PointInTimeCollection> {
        self.collections
            .values()
            .map(|resolved| resolved.definition.clone())
            .collect()
    }

    async fn stored_count(&self, uuid: CollectionUuid) -> Result<Option<u64>, SourceError> {
        let resolved = self.collections.get(&uuid).ok_or(SourceError::Unknown(uuid))?;
        let mut sum = Some(0);
        for part in &resolved.parts {
            sum = census::add(sum, part.data.stored_count(part.collection.uuid).await?);
        }
        Ok(sum)
    }

    async fn rows<'a>(&'a self, uuid: CollectionUuid, after: Option<Bytes>) -> Result<Box<dyn Rows + 'a>, SourceError> {
        let resolved = self.collections.get(&uuid).ok_or(SourceError::Unknown(uuid))?;
        let name = &resolved.definition.namespace;
        let table = resolved.table.as_deref();
        if let Some(reason) = &resolved.incomplete {
            return Err(SourceError::Backup(format!("{name} is incomplete: {reason}")));
        }

        let (first_member, after) = if let Some(key) = &after
            && let Some(number) = key.first_chunk::<NUMBER_BYTES>()
        {
            (u16::from_be_bytes(*number), Some(key.slice(NUMBER_BYTES..)))
        } else {
            (0, None)
        };
        let parts = resolved.parts.iter().map(|part| (self.number(part), part));

        // Shards can repeat an `_id` if the shard key has other fields, and only a merge by `_id` finds that. A data directory
        // needs that order for a clustered collection too.
        let needs_order = table.is_some_and(|table| !table.key.is_only_id()) || resolved.definition.is_clustered();
        if resolved.parts.len() < 2 || !needs_order || matches!(self.repeats, Repeats::Unnoticed) {
            let unopened = parts.filter(|(number, _)| *number >= first_member);
            let unopened = unopened.map(|(number, part)| {
                let after = if number == first_member { after.clone() } else { None };
                (number, part, after)
            });
            let unopened = unopened.collect::<Vec<_>>().into_iter();
            return Ok(Box::new(ByShard {
                table,
                unopened,
                current: None,
                passed_over_before: Some(0),
            }));
        }

        let mut readers = Vec::new();
        for (number, part) in parts {
            readers.push(Reader {
                number,
                shard: &part.shard,
                rows: owned_rows(part, table, after.clone()).await?,
                waiting: Vec::new().into_iter(),
            });
        }
        Ok(Box::new(ByKey {
            name,
            repeats: &self.repeats,
            to_refill: (0..readers.len()).collect(),
            readers,
            next: BinaryHeap::new(),
            last: None,
            repeats_left_out: 0,
        }))
    }

    async fn sample<'a>(&'a self, uuid: CollectionUuid, stride: u64) -> Result<Box<dyn Rows + 'a>, SourceError> {
        let resolved = self.collections.get(&uuid).ok_or(SourceError::Unknown(uuid))?;
        let mut samples = Vec::new();
        for part in &resolved.parts {
            let rows = part.data.sample(part.collection.uuid, stride).await?;
            samples.push(without_orphans(rows, part, resolved.table.as_deref()));
        }
        Ok(Box::new(Samples(samples)))
    }
}

/// The samples of the parts that have not ended.
struct Samples<'a>(Vec<Box<dyn Rows + 'a>>);

#[async_trait]
impl Rows for Samples<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        while let Some(rows) = self.0.last_mut() {
            let batch = rows.next_batch().await?;
            if !batch.is_empty() {
                return Ok(batch);
            }
            self.0.pop();
        }
        Ok(Vec::new())
    }
}

/// Reads one shard after the other, which needs the least memory.
struct ByShard<'a> {
    table: Option<&'a Table>,
    /// The parts that are not opened yet, each with its number and the key after which it is read.
    unopened: std::vec::IntoIter<(u16, &'a Part<dyn Source>, Option<Bytes>)>,
    current: Option<(u16, Box<dyn Rows + 'a>)>,
    /// What the readers before the current one have passed over.
    passed_over_before: Option<u64>,
}

#[async_trait]
impl Rows for ByShard<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        loop {
            if let Some((number, rows)) = &mut self.current {
                let batch = rows.next_batch().await?;
                if !batch.is_empty() {
                    return Ok(batch
                        .into_iter()
                        .map(|row| prefix_member_number(*number, row))
                        .collect());
                }
            }
            let Some((number, part, after)) = self.unopened.next() else {
                return Ok(Vec::new());
            };
            let rows = owned_rows(part, self.table, after).await?;
            self.passed_over_before = self.passed_over();
            self.current = Some((number, rows));
        }
    }

    fn passed_over(&self) -> Option<u64> {
        let of_current = self.current.as_ref().map_or(Some(0), |(_, rows)| rows.passed_over());
        census::add(self.passed_over_before, of_current)
    }
}

/// Reads all shards in the order of `_id`, so that equal ones are neighbours.
///
/// The heap `next` has one row of each reader. Its smallest row is the next of the collection only while no reader is in
/// `to_refill`. A reader whose new batch is empty has ended, and is in neither.
struct ByKey<'a> {
    name: &'a Namespace,
    repeats: &'a Repeats,
    readers: Vec<Reader<'a>>,
    /// The key, the reader and the document of the next row of each reader.
    next: BinaryHeap<Reverse<(Bytes, usize, Bytes)>>,
    /// The readers that need a new batch.
    to_refill: Vec<usize>,
    /// The key of the last document that can displace others with the same `_id`.
    last: Option<Bytes>,
    repeats_left_out: u64,
}

/// Reads the part of one shard.
struct Reader<'a> {
    number: u16,
    shard: &'a str,
    rows: Box<dyn Rows + 'a>,
    /// The rest of its last batch.
    waiting: std::vec::IntoIter<Row>,
}

impl ByKey<'_> {
    /// Moves a reader to the next row of its batch; `false` if there is none.
    fn advance(&mut self, reader: usize) -> bool {
        let Some(row) = self.readers[reader].waiting.next() else {
            return false;
        };
        self.next.push(Reverse((row.key, reader, row.doc)));
        true
    }

    fn is_filtered_out(&self, document: &[u8]) -> bool {
        matches!(self.repeats, Repeats::Kept(skipped) | Repeats::LeftOut(skipped) if skipped.is_filtered_out(self.name, document))
    }

    fn report_repeat(&self, key: &Bytes, readers: [usize; 2]) {
        let name = self.name;
        let [one, other] = readers.map(|reader| self.readers[reader].shard);
        let fix = "a restore with --to-cluster, or of one member at a time, keeps all";
        let is_hidden =
            matches!(self.repeats, Repeats::Kept(skipped) | Repeats::LeftOut(skipped) if skipped.hides_ids());
        let example = || {
            let id = if is_hidden {
                "***".to_owned()
            } else {
                shown_id(&DocumentKey(key.clone()))
            };
            format!("such as _id {id} on {one} and {other}")
        };

        match self.repeats {
            Repeats::Unnoticed => {}
            Repeats::Kept(skipped) => skipped.warn_once(name, || {
                format!(
                    "documents of {name} on several shards have the same _id, {}. The dump has all, but a replica set \
                     accepts only one of each; {fix}",
                    example()
                )
            }),
            Repeats::LeftOut(skipped) => skipped.leave_out_once(name, || {
                format!("documents of {name} {REPEATED_ID}, {}; {fix}", example())
            }),
        }
    }
}

#[async_trait]
impl Rows for ByKey<'_> {
    async fn next_batch(&mut self) -> Result<Vec<Row>, SourceError> {
        let mut batch = Vec::new();
        // The batch ends where a reader must wait, so that an error loses none of its rows.
        while batch.is_empty() || self.to_refill.is_empty() {
            while let Some(&reader) = self.to_refill.last() {
                self.readers[reader].waiting = self.readers[reader].rows.next_batch().await?.into_iter();
                self.to_refill.pop();
                self.advance(reader);
            }
            let Some(Reverse((key, reader, doc))) = self.next.pop() else {
                break;
            };

            // A twin is a document with the same `_id` on another shard.
            let has_twin = self.next.peek().is_some_and(|Reverse((next, ..))| *next == key);
            let follows_twin = self.last.as_ref() == Some(&key);
            // A document that the filter of the restore drops must not displace its twin.
            let can_displace = !(has_twin || follows_twin) || !self.is_filtered_out(&doc);
            // A repeat is reported with its first document, since a load that continues after that one never meets the others.
            if has_twin && can_displace {
                let twins = self
                    .next
                    .iter()
                    .filter(|Reverse((next, _, doc))| *next == key && !self.is_filtered_out(doc));
                if let Some(other) = twins.map(|Reverse((_, other, _))| *other).min() {
                    self.report_repeat(&key, [reader, other]);
                }
            }

            if !self.advance(reader) {
                self.to_refill.push(reader);
            }
            if can_displace {
                self.last = Some(key.clone());
            }
            if follows_twin && matches!(self.repeats, Repeats::LeftOut(_)) {
                self.repeats_left_out += 1;
            } else {
                batch.push(prefix_member_number(self.readers[reader].number, Row { key, doc }));
            }
        }
        Ok(batch)
    }

    fn passed_over(&self) -> Option<u64> {
        let of_readers = self.readers.iter().map(|reader| reader.rows.passed_over()).sum();
        census::add(of_readers, Some(self.repeats_left_out))
    }
}

fn prefix_member_number(number: u16, row: Row) -> Row {
    let mut key = BytesMut::with_capacity(NUMBER_BYTES + row.key.len());
    key.put_u16(number);
    key.put_slice(&row.key);
    Row {
        key: key.freeze(),
        ..row
    }
}
