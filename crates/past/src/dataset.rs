//! A deployment at one instant, read by name and by key. A sharded cluster shows what its routers would show.

mod records;

use std::collections::BTreeMap;
use std::sync::Arc;

use bson::Document;
use bytes::Bytes;
use headwater_head::difference::{Lookup, Prefetch, UpcomingKeys};
use headwater_head::{Collection, Count, HeadError, Scan};
use headwater_model::{CollectionUuid, Namespace, Ts};
use headwater_oplog::key::DocumentKey;
use headwater_point_in_time::materialize::PointInTimeData;
use headwater_point_in_time::routing::Table;
use headwater_point_in_time::routing::catalog::Catalog;
use headwater_point_in_time::source::views;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::PastLine;
use headwater_query::KeyRange;

use super::errors::unreadable;
use super::lines::Lines;

pub use records::{NewRecords, PartRecords};

/// A deployment at one instant.
pub struct Dataset {
    /// The instant.
    pub at: Ts,
    /// A warning for each replica set whose backup was repaired later, and so may be wrong at this instant.
    pub doubts: Vec<String>,
    /// Other warnings about the instant of a cluster.
    pub remarks: Vec<String>,
    /// The replica set, or the config servers and the shards.
    pub(super) members: Vec<Arc<PointInTimeData>>,
    collections: BTreeMap<Namespace, Vec<Part>>,
    /// In a cluster, the indexes that any part of a collection has.
    pub(super) indexes: BTreeMap<Namespace, Arc<Vec<Document>>>,
}

/// What one replica set holds of a collection.
pub(super) struct Part {
    /// Empty unless the replica set is a shard.
    pub shard: String,
    pub data: Arc<PointInTimeData>,
    pub uuid: CollectionUuid,
    /// The chunks, if the collection is sharded.
    table: Option<Arc<Table>>,
}

impl Part {
    pub fn lookup(&self) -> Result<Lookup<'_>, RequestError> {
        self.data.head().lookup(self.uuid).map_err(unreadable)
    }

    fn collection(&self) -> Option<&Collection> {
        self.data.head().collection(self.uuid)
    }

    /// Whether a document lies in a chunk of this shard. If not, it is an orphan, which routers do not show.
    fn owns(&self, document: &[u8]) -> Result<bool, RequestError> {
        let Some(table) = &self.table else { return Ok(true) };
        Ok(table.owner(document).map_err(RequestError::internal)? == Some(&self.shard))
    }
}

impl Dataset {
    /// One replica set.
    pub fn of_replica_set(at: Ts, data: impl Into<Arc<PointInTimeData>>) -> Dataset {
        let mut dataset = Dataset::empty(at);
        dataset.add(data.into(), Namespace::is_backed_up);
        dataset
    }

    /// A sharded cluster: the collections of its catalog, and the users and roles of the config servers. The caller rejects
    /// requests for collections that are incomplete.
    pub fn of_cluster(at: Ts, catalog: Catalog<PointInTimeData>) -> Dataset {
        let mut dataset = Dataset::empty(at);
        dataset.add(catalog.config, |name| name.is_backed_up() && name.db == "admin");
        dataset.members.extend(catalog.shards.into_values());

        for (name, resolved) in catalog.collections {
            if !name.is_backed_up() || resolved.parts.is_empty() {
                continue;
            }
            let parts = resolved.parts.into_iter().map(|part| Part {
                shard: part.shard,
                data: part.data,
                uuid: part.collection.uuid,
                table: resolved.table.clone(),
            });
            dataset.collections.insert(name.clone(), parts.collect());
            dataset.indexes.insert(name, resolved.definition.indexes);
        }
        dataset
    }

    fn empty(at: Ts) -> Dataset {
        Dataset {
            at,
            doubts: Vec::new(),
            remarks: Vec::new(),
            members: Vec::new(),
            collections: BTreeMap::new(),
            indexes: BTreeMap::new(),
        }
    }

    /// Adds a replica set whose collections are not sharded.
    fn add(&mut self, data: Arc<PointInTimeData>, is_shown: impl Fn(&Namespace) -> bool) {
        for collection in data.head().collections().filter(|found| is_shown(found.namespace())) {
            let parts = self.collections.entry(collection.namespace().clone()).or_default();
            parts.push(Part {
                shard: String::new(),
                data: data.clone(),
                uuid: collection.uuid(),
                table: None,
            });
        }
        self.members.push(data);
    }

    /// Sends the instant and the warnings about it.
    pub async fn announce(&self, out: &Lines) -> Result<(), RequestError> {
        out.send(PastLine::At(self.at.into())).await?;
        for doubt in self.doubts.iter().chain(&self.remarks) {
            out.warn(doubt.clone()).await?;
        }
        Ok(())
    }

    /// The size of a collection, without a scan. That of a sharded one includes orphans, and so is not exact.
    pub(super) async fn size(&self, name: &Namespace) -> Result<Count, RequestError> {
        self.require_complete(name)?;

        let mut sum = Count {
            is_exact: true,
            ..Count::default()
        };
        for part in self.parts(name) {
            let count = part.data.head().count(part.uuid).await.map_err(unreadable)?;
            sum.documents += count.documents;
            sum.bytes += count.bytes;
            sum.is_exact &= count.is_exact && part.table.is_none();
        }
        Ok(sum)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &Namespace> {
        self.collections.keys()
    }

    pub(super) fn names_by_uuid(&self) -> BTreeMap<CollectionUuid, &Namespace> {
        self.collections
            .iter()
            .filter_map(|(name, parts)| Some((parts.first()?.uuid, name)))
            .collect()
    }

    pub(super) fn parts(&self, name: &Namespace) -> &[Part] {
        self.collections.get(name).map_or(&[], Vec::as_slice)
    }

    /// The UUID, options and indexes of a collection.
    pub(super) fn definition(&self, name: &Namespace) -> Option<&Collection> {
        self.parts(name).first()?.collection()
    }

    /// The chunks of a collection, if it is sharded.
    pub(super) fn chunks(&self, name: &Namespace) -> Option<&Arc<Table>> {
        self.parts(name).first()?.table.as_ref()
    }

    /// Fails if the backup lacks the documents of a collection, on any shard.
    pub(super) fn require_complete(&self, name: &Namespace) -> Result<(), RequestError> {
        let mut parts = self.parts(name).iter().filter_map(Part::collection);
        if parts.any(Collection::is_partial) {
            return Err(unreadable(HeadError::Partial(name.clone())));
        }
        Ok(())
    }

    /// Whether a collection is capped.
    pub fn is_capped(&self, name: &Namespace) -> bool {
        self.definition(name).is_some_and(Collection::is_capped)
    }

    /// Like [`Dataset::definition`], with an error that says what else has the name.
    pub(super) async fn require(&self, name: &Namespace) -> Result<&Collection, RequestError> {
        self.require_complete(name)?;
        if let Some(collection) = self.definition(name) {
            return Ok(collection);
        }

        for member in &self.members {
            let found = views(&**member).await.map_err(RequestError::internal)?;
            if let Some((_, lost)) = found.lost.iter().find(|(db, _)| *db == name.db) {
                return Err(RequestError::new(RequestErrorKind::NotRestorable, lost.to_string()));
            }
            if let Some(view) = found.views.iter().find(|view| view.namespace == *name) {
                return Err(RequestError::invalid(format!(
                    "{name} is a view or a time series; its data are in {}.{}, and `headwater open NAME` computes views",
                    name.db, view.view_on
                )));
            }
        }

        let message = format!(
            "there is no collection {name} at {}; `headwater changes NAME --op create,drop,rename` shows when it existed",
            self.at
        );
        Err(RequestError::new(RequestErrorKind::NotFound, message))
    }

    /// Reads documents of a collection by key. A collection that does not exist has none.
    pub fn by_key(&self, name: &Namespace) -> Result<ByKey<'_>, RequestError> {
        let parts = self.parts(name).iter().map(|part| Ok((part, part.lookup()?)));
        parts.collect::<Result<_, _>>().map(ByKey)
    }

    /// Like [`Dataset::by_key`]; without a name there are no documents.
    pub(super) fn by_key_of(&self, name: Option<&Namespace>) -> Result<ByKey<'_>, RequestError> {
        name.map_or(Ok(ByKey(Vec::new())), |name| self.by_key(name))
    }

    /// Reads the documents of a collection within a range of keys, from its start or after a position.
    pub(super) fn in_order(
        &self,
        name: &Namespace,
        mut range: KeyRange,
        after: Option<ScanPosition>,
    ) -> Result<InOrder<'_>, RequestError> {
        range.from = range.from.max(after.as_ref().map(|(key, _)| key.clone()));
        let is_empty_range = range.to.is_some() && range.to < range.from;

        let mut scans = Vec::new();
        if !is_empty_range {
            for part in self.parts(name) {
                let scan = part.data.head().scan(part.uuid, range.from.clone());
                scans.push((part, scan.map_err(unreadable)?));
            }
        }

        Ok(InOrder {
            to_advance: (0..scans.len()).collect(),
            scans,
            next: BTreeMap::new(),
            after,
            last: range.to,
        })
    }
}

/// Reads documents by ascending keys.
pub struct ByKey<'a>(Vec<(&'a Part, Lookup<'a>)>);

impl ByKey<'_> {
    /// The documents with this key. There can be several, because `_id` is unique only within a shard.
    pub async fn get(&mut self, key: &DocumentKey) -> Result<Vec<Bytes>, RequestError> {
        self.get_from(&mut Prefetch::default(), key).await
    }

    /// Begins to read what these readers need for these keys.
    pub async fn prefetch(readers: &[&ByKey<'_>], keys: UpcomingKeys) -> Prefetch {
        let mut lookups = Vec::new();
        for reader in readers {
            lookups.extend(reader.0.iter().map(|(_, lookup)| lookup));
        }
        Prefetch::new(&lookups, keys).await
    }

    /// Like [`ByKey::get`], with the blocks that `prefetch` has.
    pub async fn get_from(&mut self, prefetch: &mut Prefetch, key: &DocumentKey) -> Result<Vec<Bytes>, RequestError> {
        let mut found = Vec::new();
        for (part, lookup) in &mut self.0 {
            if let Some(document) = lookup.get_from(prefetch, key).await.map_err(unreadable)?
                && part.owns(&document)?
            {
                found.push(document);
            }
        }
        Ok(found)
    }
}

/// The position of a document in a scan: its key, and the number of its shard, since several can have the key.
pub(super) type ScanPosition = (DocumentKey, usize);

/// Merges the scans of all shards in the order of keys.
pub(super) struct InOrder<'a> {
    scans: Vec<(&'a Part, Scan)>,
    /// The next document of each scan.
    next: BTreeMap<ScanPosition, Bytes>,
    /// Documents up to this position are skipped.
    after: Option<ScanPosition>,
    /// The scans whose next document is not read yet.
    to_advance: Vec<usize>,
    /// The last key of the range, if it has an end.
    last: Option<DocumentKey>,
}

impl InOrder<'_> {
    pub async fn next(&mut self) -> Result<Option<(ScanPosition, Bytes)>, RequestError> {
        // A block has many documents, and a filter can take long for each.
        tokio::task::coop::consume_budget().await;
        while let Some(shard) = self.to_advance.pop() {
            let (part, scan) = &mut self.scans[shard];
            while let Some((key, document, _)) = scan.next_up_to(self.last.as_ref()).await.map_err(unreadable)? {
                let position = (key, shard);
                let is_new = self.after.as_ref().is_none_or(|after| *after < position);
                if is_new && part.owns(&document)? {
                    self.next.insert(position, document);
                    break;
                }
            }
        }

        let Some(((key, shard), document)) = self.next.pop_first() else {
            return Ok(None);
        };
        self.to_advance.push(shard);
        Ok(Some(((key, shard), document)))
    }
}
