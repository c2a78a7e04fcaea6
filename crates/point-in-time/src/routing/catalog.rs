//! Resolves the catalog of an instant: for each name a UUID, a definition, and its parts on the shards. Pure.
//!
//! Members change the binding of a name to a UUID one after the other, some before the config servers commit and some after.
//! So local names are never joined. Documents are always those of the instant; only bindings are held back until the cluster
//! has switched. No rule knows the type of an operation.
//!
//! A *row* is a document of `config.collections`, and a collection with a row is *tracked*. A *binding* is a name with the UUID
//! that it has on one member. A *step* is an oplog entry that changes the catalog of a member. A step of a shard is *ahead*
//! if the config servers have not committed its operation yet. A shard takes no writes for a name while it holds its
//! *critical section*.
//!
//! | rule | | where |
//! |---|---|---|
//! | 1 | A deleted row stays in force until the primary shard has followed. | [`deleted_rows`], [`Routing::hold`] |
//! | 2 | A collection that a step ahead has dropped or renamed is read from before that step. | [`read_positions`] |
//! | 3 | A tracked collection is found by its UUID on each shard with chunks. | [`Catalog::resolve`] |
//! | 4 | The other collections of the primary shard are the untracked ones. | [`Catalog::resolve`] |
//! | 5 | A collection is incomplete if a shard has chunks and no part. | [`Catalog::resolve`] |
//!
//! Rule 2 loses no write, because a shard takes none for a name between its own step and the commit. Rule 3 needs no later
//! entry, because the data of a new UUID are complete before a row names it.
//!
//! # Examples
//!
//! A drop of `a`. The config servers delete its row at time 10, another shard drops its part at 11, and the primary shard at 12.
//! At 11, the part of the primary shard would look like a whole, untracked collection. Instead, rule 1 keeps the row, and rule 2
//! reads the other part from before 11, so `a` is complete. From 12 on, it is gone.
//!
//! A rename of `a` that replaces `b`. A shard renames at 20, which drops its part of `b`, and the config servers change the rows
//! at 22. At 21, the rows still bind both names to their old UUIDs, so the step at 20 is ahead. Rule 2 reads both parts
//! from before it, and the cluster shows `a` and `b` as they were.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bson::Document;
use headwater_model::{CollectionUuid, Namespace, Ts};

use super::history::{Binding, Change, Step, Watched, key_of};
use super::operations::Operation;
use super::{Routing, Table, is_copy_of_resharding, is_output_in_progress};
use crate::source::{PointInTimeCollection, Source};

/// Rule 1: the rows that the config servers deleted after `since` and that a primary shard has not followed, each with the
/// position before its deletion. `collections` and `steps` are those of the shard, `config_steps` the steps of the config
/// servers.
pub fn deleted_rows(
    routing: &Routing,
    shard: &str,
    collections: &[PointInTimeCollection],
    steps: &[Step],
    config_steps: &[Step],
    since: Ts,
) -> Vec<(Namespace, Ts)> {
    let mut deletions = BTreeMap::new();
    for step in config_steps.iter().filter(|step| step.at > since) {
        if let Change::Deleted(Watched::Rows, key) = &step.change {
            deletions.insert(key, step);
        }
    }

    let tracked: BTreeSet<_> = routing.rows().map(|(_, uuid)| uuid).collect();
    let uuids: BTreeSet<_> = collections.iter().map(|collection| collection.uuid).collect();
    let mut names: BTreeSet<_> = collections.iter().map(|collection| &collection.namespace).collect();
    // The shard may have the collection under another name: MongoDB 6.0 deletes the old row of a rename before it inserts the
    // new one.
    for step in steps {
        if let Change::Bindings { taken, .. } = &step.change {
            let still_present = taken
                .iter()
                .filter(|(_, uuid)| uuids.contains(uuid) && !tracked.contains(uuid));
            names.extend(still_present.map(|(name, _)| name));
        }
    }
    names.retain(|name| routing.is_primary(shard, name) && !routing.tables.contains_key(name));

    let in_force = names.into_iter().filter_map(|name| {
        let key = key_of(name)?;
        let deletion = deletions.get(&key)?;
        let follows = |step: &Step| match &step.change {
            // A step that only takes the name frees it, and one that only gives it shows that it was free. A step that does
            // both replaces the collection, and the name stays in use.
            Change::Bindings { taken, given } => {
                let takes_name = taken.iter().any(|(bound, _)| bound == name);
                let gives_name = given.as_ref().is_some_and(|(bound, _)| bound == name);
                takes_name != gives_name
            }
            Change::Deleted(Watched::CriticalSections, released) => *released == key,
            _ => false,
        };
        let has_followed = steps.iter().any(|step| step.at > deletion.at && follows(step));
        (!has_followed).then(|| (name.clone(), deletion.before()))
    });
    in_force.collect()
}

impl Routing {
    /// Rule 1: keeps a deleted row of `earlier` in force, unless another row has its UUID. Returns whether it did.
    pub fn hold(&mut self, name: &Namespace, earlier: &Routing) -> bool {
        let is_free = |table: &&Arc<Table>| self.rows().all(|(_, uuid)| uuid != table.uuid);
        let Some(table) = earlier.tables.get(name).filter(is_free) else {
            return false;
        };
        self.tables.insert(name.clone(), table.clone());
        true
    }
}

/// Rule 2: the collections of a shard, as if the steps that are ahead had not happened. Each has the position at which it
/// is read, or `None` for the instant itself. `begun` has the operations in progress, each with the position before its start.
pub fn read_positions(
    routing: &Routing,
    collections: &[PointInTimeCollection],
    steps: &[Step],
    begun: &[(Operation, Ts)],
) -> BTreeMap<CollectionUuid, Option<Ts>> {
    let mut names = BTreeMap::new();
    let mut positions = BTreeMap::new();
    for collection in collections {
        names.insert(collection.uuid, collection.namespace.clone());
        positions.insert(collection.uuid, None);
    }

    // Go back in time, and undo each step that is ahead. `names` has the shard's names after all that was undone so far.
    for step in steps.iter().rev() {
        let Change::Bindings { taken, given } = &step.change else {
            continue;
        };

        let is_ahead = |(operation, since): &(Operation, Ts)| {
            // Only a step within an operation may be undone, since only then had the shard stopped taking writes.
            if step.at <= *since {
                return false;
            }
            takes_binding_of_row(routing, operation, taken, &names)
                || given
                    .as_ref()
                    .is_some_and(|(target, _)| fills_uncommitted_target(routing, operation, target, step.at, steps))
        };
        if begun.iter().any(is_ahead) {
            for (name, uuid) in taken {
                names.insert(*uuid, name.clone());
                positions.insert(*uuid, Some(step.before()));
            }
        }
    }
    positions
}

/// The first sign that a step is ahead: it belongs to `operation`, and has `taken` a binding from the shard that a row still has.
fn takes_binding_of_row(
    routing: &Routing,
    operation: &Operation,
    taken: &[Binding],
    names_on_shard: &BTreeMap<CollectionUuid, Namespace>,
) -> bool {
    let belongs_to_operation = taken.iter().any(|(name, _)| operation.names(name));
    // If the shard has the binding again, as after a rename there and back, the operation that took it is over.
    let is_only_in_row = |(name, uuid): &Binding| routing.binds(name, *uuid) && names_on_shard.get(uuid) != Some(name);
    belongs_to_operation && taken.iter().any(is_only_in_row)
}

/// The second sign that a step is ahead: at `step_at` it has bound the `target` of `operation`, while only the source has a row.
/// A rename to another database needs this sign, since its target gets a new UUID, and the source keeps its binding.
fn fills_uncommitted_target(
    routing: &Routing,
    operation: &Operation,
    target: &Namespace,
    step_at: Ts,
    steps: &[Step],
) -> bool {
    let source_has_row = operation
        .source()
        .is_some_and(|source| routing.tables.contains_key(&source));
    if !source_has_row || !operation.names(target) || routing.tables.contains_key(target) {
        return false;
    }

    // Once the shard has released the critical section of the target, it takes writes there, so the step must stand.
    let release = key_of(target).map(|key| Change::Deleted(Watched::CriticalSections, key));
    !steps
        .iter()
        .any(|later| later.at > step_at && Some(&later.change) == release.as_ref())
}

/// A collection of one shard.
pub struct Part<D: ?Sized> {
    /// The shard.
    pub shard: String,
    /// The shard at the position at which the collection is read.
    pub data: Arc<D>,
    /// The collection, under the name that it has there.
    pub collection: PointInTimeCollection,
}

impl<D: ?Sized> Clone for Part<D> {
    fn clone(&self) -> Self {
        Part {
            shard: self.shard.clone(),
            data: self.data.clone(),
            collection: self.collection.clone(),
        }
    }
}

/// A collection of the cluster.
pub struct Resolved<D: ?Sized> {
    /// Its name and UUID, the options of its first part, the indexes of all parts, and the sum of their counts.
    pub definition: PointInTimeCollection,
    /// Its chunks, if it is tracked.
    pub table: Option<Arc<Table>>,
    /// The parts that own documents, by the name of the shard.
    pub parts: Vec<Part<D>>,
    /// Why it must not be read, if it is incomplete.
    pub incomplete: Option<String>,
}

/// The collections of users in a cluster at one instant. `D` is the data of one member at one position.
pub struct Catalog<D: ?Sized> {
    /// The config servers.
    pub config: Arc<D>,
    /// The routing tables at this instant, with the deleted rows that rule 1 keeps in force.
    pub routing: Routing,
    /// For each collection whose deleted row rule 1 keeps, the data of the config servers just before that deletion.
    pub config_before_deletion: BTreeMap<Namespace, Arc<D>>,
    /// The shards.
    pub shards: BTreeMap<String, Arc<D>>,
    /// The collections.
    pub collections: BTreeMap<Namespace, Resolved<D>>,
    /// Why a collection may be missing.
    pub doubts: Vec<String>,
}

impl<D: Source + ?Sized> Catalog<D> {
    /// Rules 3 to 5. `local` has the collections of all shards after rule 2.
    pub fn resolve(routing: &Routing, local: Vec<Part<D>>) -> BTreeMap<Namespace, Resolved<D>> {
        let mut tracked_parts: BTreeMap<_, Vec<Part<D>>> = routing.rows().map(|(_, uuid)| (uuid, Vec::new())).collect();
        let mut collections = BTreeMap::new();
        for part in local {
            let name = &part.collection.namespace;
            if let Some(parts) = tracked_parts.get_mut(&part.collection.uuid) {
                parts.push(part);
            } else if routing.is_primary(&part.shard, name) && !is_copy_of_resharding(name) {
                let resolved = Resolved::untracked(part);
                collections.insert(resolved.definition.namespace.clone(), resolved);
            }
        }

        // A row replaces whatever else has its name.
        for (name, table) in &routing.tables {
            let parts = tracked_parts.remove(&table.uuid).unwrap_or_default();
            collections.insert(name.clone(), join_parts(name, table, parts));
        }
        collections.retain(|name, _| !is_output_in_progress(name));
        collections
    }

    /// Marks what an operation names as incomplete, because its history is not stored.
    pub fn mark_missing_history(&mut self, operation: &Operation) {
        let reason = format!(
            "the {operation} was in progress, and the oplog since its start is not stored or spans a new initial sync"
        );
        for (_, resolved) in self.collections.iter_mut().filter(|(name, _)| operation.names(name)) {
            resolved.incomplete = Some(reason.clone());
        }
        self.doubts
            .push(format!("{reason}: a collection that it names may be missing"));
    }
}

/// Rules 3 and 5: makes one tracked collection of the `parts` that have its UUID. A part on a shard without chunks is ignored.
fn join_parts<D: ?Sized>(name: &Namespace, table: &Arc<Table>, mut parts: Vec<Part<D>>) -> Resolved<D> {
    let owners = table.owners();
    parts.retain(|part| owners.contains(part.shard.as_str()));
    parts.sort_by(|a, b| a.shard.cmp(&b.shard));

    let missing = owners
        .iter()
        .find(|owner| parts.iter().all(|part| part.shard != **owner));
    let incomplete = match missing {
        Some(shard) => Some(format!(
            "shard {shard} has chunks of it, but no collection with its UUID"
        )),
        None => owners.is_empty().then(|| "it has no chunks".to_owned()),
    };

    let local_collections = || parts.iter().map(|part| &part.collection);
    let mut indexes: Vec<Document> = Vec::new();
    for index in local_collections().flat_map(|collection| collection.indexes.iter()) {
        if indexes.iter().all(|known| known.get("name") != index.get("name")) {
            indexes.push(index.clone());
        }
    }

    let definition = PointInTimeCollection {
        namespace: name.clone(),
        uuid: table.uuid,
        options: local_collections()
            .next()
            .map(|collection| collection.options.clone())
            .unwrap_or_default(),
        indexes: indexes.into(),
        documents: local_collections().map(|collection| collection.documents).sum(),
        bytes: local_collections().map(|collection| collection.bytes).sum(),
        // Each shard may also hold documents that it does not own.
        is_estimate: parts.len() > 1 || local_collections().any(|collection| collection.is_estimate),
        is_partial: local_collections().any(|collection| collection.is_partial),
        sharding: table.sharding.clone(),
    };
    Resolved {
        definition,
        table: Some(table.clone()),
        parts,
        incomplete,
    }
}

impl<D: ?Sized> Clone for Resolved<D> {
    fn clone(&self) -> Self {
        Resolved {
            definition: self.definition.clone(),
            table: self.table.clone(),
            parts: self.parts.clone(),
            incomplete: self.incomplete.clone(),
        }
    }
}

impl<D: ?Sized> Resolved<D> {
    /// A collection without a row, which is all on one member.
    pub(super) fn untracked(part: Part<D>) -> Self {
        Resolved {
            definition: part.collection.clone(),
            table: None,
            parts: vec![part],
            incomplete: None,
        }
    }

    /// How it was distributed, for a user who restores it outside its cluster.
    pub fn distribution(&self) -> Option<String> {
        let name = &self.definition.namespace;
        Some(match &self.definition.sharding {
            Some(sharding) => format!("{name} was sharded by {}", sharding.user_key(&self.definition)),
            None => format!("{name} was unsharded, on {}", self.parts.first()?.shard),
        })
    }

    /// A remark for each index that not all parts have in the same way.
    pub fn uneven_indexes(&self) -> impl Iterator<Item = String> {
        self.definition.indexes.iter().filter_map(|index| {
            let having_index = self.parts.iter().filter(|part| part.collection.indexes.contains(index));
            let shards: Vec<&str> = having_index.map(|part| part.shard.as_str()).collect();
            (shards.len() < self.parts.len()).then(|| {
                format!(
                    "the index {} of {} is restored for all documents as it was on {}; other shards lacked it or had another one",
                    index.get_str("name").unwrap_or_default(),
                    self.definition.namespace,
                    shards.join(", ")
                )
            })
        })
    }
}
