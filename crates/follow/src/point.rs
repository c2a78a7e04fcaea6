//! A point in time as the target should have it: selected, renamed, and after the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace, NamespaceFilter, ReplicaSetId, Ts};
use headwater_past::dataset::Dataset;
use headwater_point_in_time::materialize::PointInTimeData;
use headwater_point_in_time::naming::{Chosen, Item};
use headwater_point_in_time::plan::Base;
use headwater_point_in_time::routing::catalog::{Catalog, Part, Resolved};
use headwater_point_in_time::routing::{Merged, Repeats};
use headwater_point_in_time::rules::{Origin, RuleSet, Ruled};
use headwater_point_in_time::skipping::Skipped;
use headwater_point_in_time::source::{PointInTimeCollection, Source};
use headwater_protocol::admin::RestoreRequest;
use headwater_restore::expiry::without_expiry;
use headwater_restore::read_back::Digest;
use headwater_restore_jobs::{chosen_by, selection};

use crate::error::FollowError;
use crate::mark::{Lineage, Position};
use crate::owned::Shape;

/// An index with this option rejects new duplicates, although its collection may hold some.
pub(crate) const PREPARE_UNIQUE: &str = "prepareUnique";

/// One replica set at a position.
#[derive(Clone)]
pub(crate) struct Member {
    pub data: Arc<PointInTimeData>,
    /// The image whose blocks it reads.
    pub base: Base,
    /// The position up to which the oplog is applied to that image.
    pub until: Ts,
    pub lineage: Lineage,
}

pub(crate) type Members = BTreeMap<ReplicaSetId, Member>;

/// The whole backup at a position.
pub(crate) enum Opened {
    Set(Arc<PointInTimeData>),
    Cluster(Catalog<PointInTimeData>),
}

/// A collection or view as the target has it until the promotion.
pub(crate) struct Followed {
    pub item: Item,
    pub shape: Shape,
    /// The item as a promotion leaves it, if that differs.
    pub complete: Option<Item>,
}

/// What a read of a whole collection has found.
pub(crate) struct Measured {
    pub digest: Digest,
    pub bytes: u64,
    /// How many documents the reader has left out on purpose, if that is known.
    pub passed_over: Option<u64>,
}

/// An opened point in time: the beginning or the end of a step.
pub(crate) struct Point {
    pub position: Position,
    pub members: Members,
    /// The documents by key, before the rules.
    pub dataset: Dataset,
    /// The documents in their order, after the rules.
    pub source: Arc<dyn Source>,
    /// The same as `source`, if the request has rules.
    pub ruled: Option<Arc<Ruled>>,
    /// The version of the backup's servers.
    pub version: String,
    /// What a restore would write.
    pub chosen: Chosen,
    /// By the names at the target.
    pub followed: BTreeMap<Namespace, Followed>,
    /// Those names, by the UUIDs in the backup.
    names: BTreeMap<CollectionUuid, Namespace>,
    /// Why a collection of a cluster may be missing here although it exists.
    pub doubts: Vec<String>,
    /// The documents before the rules.
    raw: Arc<dyn Source>,
    /// The backup's own filter of namespaces.
    filter: NamespaceFilter,
    /// The collections that the backup has only in part.
    uncopied: BTreeSet<Namespace>,
    /// Where the readers of `source` note each `_id` that they meet on two shards.
    repeated_ids: Skipped,
}

impl Point {
    pub async fn new(ts: Ts, members: Members, opened: Opened, request: &RestoreRequest) -> Result<Point, FollowError> {
        let repeated_ids = Skipped::of(request);
        let mut source: Arc<dyn Source> = match &opened {
            Opened::Set(data) => data.clone(),
            Opened::Cluster(catalog) => Arc::new(Merged::new(
                &as_sources(catalog),
                Repeats::LeftOut(repeated_ids.clone()),
            )),
        };
        let chosen = chosen_by(&*source, request, selection(request)?.allowing_unmatched()).await?;
        let collections = source.collections();

        let (Opened::Set(first) | Opened::Cluster(Catalog { config: first, .. })) = &opened;
        let version = first.source_version().to_owned();
        let mut doubts = Vec::new();
        let dataset = match opened {
            Opened::Set(data) => Dataset::of_replica_set(ts, data),
            Opened::Cluster(catalog) => {
                require_complete(&catalog, &chosen, ts)?;
                doubts.clone_from(&catalog.doubts);
                Dataset::of_cluster(ts, catalog)
            }
        };

        let raw = source.clone();
        let mut ruled = None;
        if let Some(rules) = &request.rules {
            let origin = Origin {
                version: &version,
                seconds: ts.seconds(),
            };
            let set = RuleSet::new(rules, &collections, &chosen, origin).map_err(FollowError::Rejected)?;
            if !set.followed().is_empty() {
                let message = "a follower cannot filter GridFS, since chunks are written before their file; \
                               leave it out with --ns-exclude, or give it a rule without a filter";
                return Err(FollowError::Rejected(message.to_owned()));
            }
            repeated_ids.ignore_filtered(set.filters());

            let with_rules = Arc::new(Ruled::unmeasured(source, set));
            with_rules.check_definitions()?;
            source = with_rules.clone();
            ruled = Some(with_rules);
        }

        let lineages = members
            .iter()
            .map(|(id, member)| (id.clone(), member.lineage))
            .collect();
        let partial = collections.iter().filter(|collection| collection.is_partial);
        let uncopied = partial
            .map(|collection| collection.namespace.as_users_see().into_owned())
            .collect();
        let followed = followed(&chosen)?;
        let names = followed
            .iter()
            .filter_map(|(name, followed)| Some((followed.item.uuid()?, name.clone())));
        Ok(Point {
            position: Position { ts, lineages },
            names: names.collect(),
            followed,
            filter: source.filter(),
            members,
            dataset,
            source,
            ruled,
            version,
            chosen,
            doubts,
            raw,
            uncopied,
            repeated_ids,
        })
    }

    /// The item whose collection has this UUID in the backup.
    pub fn item(&self, uuid: CollectionUuid) -> Option<&Item> {
        Some(&self.followed.get(self.names.get(&uuid)?)?.item)
    }

    /// The followed collection that has this UUID in the backup.
    pub fn collection(&self, uuid: CollectionUuid) -> Option<&PointInTimeCollection> {
        self.item(uuid)?.data.as_ref()
    }

    /// Whether the backup would lack this name of the source even if it existed.
    pub fn withholds(&self, name: &Namespace) -> bool {
        !self.filter.includes(name) || self.uncopied.contains(&*name.as_users_see())
    }

    /// Whether the source has a collection of this name, followed or not.
    pub fn has_name(&self, name: &Namespace) -> bool {
        let mut all = self
            .members
            .values()
            .flat_map(|member| member.data.head().collections());
        all.any(|collection| *collection.namespace().as_users_see() == *name)
    }

    pub fn has_rule(&self, data: &PointInTimeCollection) -> bool {
        self.ruled.as_ref().is_some_and(|ruled| ruled.affects(data.uuid))
    }

    /// The document that the target gets for one key, after the rules. `documents` has one for each shard that has the key.
    pub fn restored(&self, data: &PointInTimeCollection, documents: Vec<Bytes>) -> Result<Option<Bytes>, FollowError> {
        let mut kept = Vec::new();
        for document in documents {
            match &self.ruled {
                Some(ruled) => kept.extend(ruled.document(data.uuid, document)?),
                None => kept.push(document),
            }
        }
        if kept.len() > 1 {
            return Err(FollowError::Backup(format!(
                "two shards have documents of {} with the same _id at {}, and a replica set takes only one; \
                 delete one at the source, or choose an earlier point in time",
                data.namespace, self.position.ts
            )));
        }
        Ok(kept.pop())
    }

    /// Fails if a reader of [`Point::source`] has met one `_id` on two shards.
    pub fn require_unique_ids(&self) -> Result<(), FollowError> {
        match self.repeated_ids.lines().pop() {
            Some(line) => Err(FollowError::Backup(format!("the target cannot take the {line}"))),
            None => Ok(()),
        }
    }

    /// Reads a whole collection.
    pub async fn measure(&self, data: &PointInTimeCollection) -> Result<Measured, FollowError> {
        let measured = self.measure_in(&*self.source, data).await;
        if matches!(measured, Err(FollowError::Rejected(_))) {
            // The rules report damage as a rejection too. A read without them tells the two apart.
            self.measure_in(&*self.raw, data)
                .await
                .map_err(|error| self.read_error(data, error))?;
        }
        measured
    }

    /// Converts the error of a read. It may quote an `_id`, so a collection with a rule gets a general message instead.
    pub fn read_error(&self, data: &PointInTimeCollection, error: impl Into<FollowError>) -> FollowError {
        match error.into() {
            FollowError::Backup(_) if self.has_rule(data) => {
                FollowError::unreadable(format!("some documents of {} are lost", data.namespace))
            }
            other => other,
        }
    }

    async fn measure_in(&self, source: &dyn Source, data: &PointInTimeCollection) -> Result<Measured, FollowError> {
        let mut digest = Digest::new(data.is_capped());
        let mut bytes = 0;
        let mut rows = source.rows(data.uuid, None).await?;
        loop {
            let batch = rows.next_batch().await?;
            self.require_unique_ids()?;
            if batch.is_empty() {
                let passed_over = rows.passed_over();
                return Ok(Measured {
                    digest,
                    bytes,
                    passed_over,
                });
            }
            for row in batch {
                digest.add(&row.doc);
                bytes += row.doc.len() as u64;
            }
            tokio::task::yield_now().await;
        }
    }
}

/// The collections and views without the options by which the target would delete or reject documents of the backup.
fn followed(chosen: &Chosen) -> Result<BTreeMap<Namespace, Followed>, FollowError> {
    let mut followed = BTreeMap::new();
    for (mut item, original) in without_expiry(chosen.clone()).items.into_iter().zip(&chosen.items) {
        if let Some(data) = &mut item.data {
            data.change_indexes(|indexes| indexes.iter_mut().for_each(|index| _ = index.remove(PREPARE_UNIQUE)));
        }

        let both = item.data.as_ref().zip(original.data.as_ref());
        let lacks_some = both.is_some_and(|(own, whole)| own.options != whole.options || own.indexes != whole.indexes);
        let complete = lacks_some.then(|| original.clone());
        if let Some(shape) = Shape::of(&item)? {
            followed.insert(item.to.clone(), Followed { item, shape, complete });
        }
    }
    Ok(followed)
}

fn require_complete(catalog: &Catalog<PointInTimeData>, chosen: &Chosen, ts: Ts) -> Result<(), FollowError> {
    for data in chosen.items.iter().filter_map(|item| item.data.as_ref()) {
        let name = &data.namespace;
        if let Some(why) = catalog
            .collections
            .get(name)
            .and_then(|collection| collection.incomplete.as_ref())
        {
            return Err(FollowError::NotYet(format!("{name} is incomplete at {ts}: {why}")));
        }
    }
    Ok(())
}

/// The same catalog as [`Merged`] takes it.
fn as_sources(catalog: &Catalog<PointInTimeData>) -> Catalog<dyn Source> {
    let source = |data: &Arc<PointInTimeData>| -> Arc<dyn Source> { data.clone() };
    let part = |part: &Part<PointInTimeData>| Part {
        shard: part.shard.clone(),
        data: source(&part.data),
        collection: part.collection.clone(),
    };
    let resolved = |collection: &Resolved<PointInTimeData>| Resolved {
        definition: collection.definition.clone(),
        table: collection.table.clone(),
        parts: collection.parts.iter().map(part).collect(),
        incomplete: collection.incomplete.clone(),
    };

    Catalog {
        config: source(&catalog.config),
        routing: catalog.routing.clone(),
        config_before_deletion: catalog
            .config_before_deletion
            .iter()
            .map(|(name, data)| (name.clone(), source(data)))
            .collect(),
        shards: catalog
            .shards
            .iter()
            .map(|(name, data)| (name.clone(), source(data)))
            .collect(),
        collections: catalog
            .collections
            .iter()
            .map(|(name, collection)| (name.clone(), resolved(collection)))
            .collect(),
        doubts: catalog.doubts.clone(),
    }
}
