//! The entries in the oplog of a member that concern the catalog of its cluster.

use std::collections::BTreeMap;

use bson::rawdoc;
use headwater_model::owner::Role;
use headwater_model::{CollectionUuid, Namespace, Ts};
use headwater_oplog::collection::SeriesForm;
use headwater_oplog::effect::Effect;
use headwater_oplog::entry;
use headwater_oplog::key::DocumentKey;
use headwater_protocol::error::RequestError;
use headwater_store::oplog_store::OplogReader;

use crate::materialize::PointInTimeData;

/// Changes of a member's catalog that are read between two of its images; each takes about 200 bytes of memory.
const CATALOG_STEPS_MAX: usize = 1_000_000;

/// A name, and the collection that has it on one member.
pub type Binding = (Namespace, CollectionUuid);

/// A change to the catalog of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The position of its oplog entry.
    pub at: Ts,
    /// What it does.
    pub change: Change,
}

/// What a step does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A collection is created, dropped or renamed.
    Bindings {
        /// The bindings that end: two, if a rename replaces a collection.
        taken: Vec<Binding>,
        /// The binding that begins.
        given: Option<Binding>,
    },
    /// A document is inserted.
    Inserted(Watched, DocumentKey),
    /// A document is updated.
    Updated(Watched, DocumentKey),
    /// A document is deleted.
    Deleted(Watched, DocumentKey),
}

/// The collections whose changes are steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watched {
    /// `config.collections` of the config servers, by the name of the collection.
    Rows,
    /// `config.shards` of the config servers.
    Shards,
    /// The names for which a shard takes no writes.
    CriticalSections,
    /// The [operations](super::operations) that a shard coordinates.
    Operations,
}

impl Watched {
    /// The kind of a namespace; `None` if it is not watched.
    pub fn of(name: &[u8]) -> Option<Watched> {
        match name.strip_prefix(b"config.")? {
            b"collections" => Some(Watched::Rows),
            b"shards" => Some(Watched::Shards),
            b"collection_critical_sections" => Some(Watched::CriticalSections),
            b"system.sharding_ddl_coordinators" => Some(Watched::Operations),
            _ => None,
        }
    }
}

/// The key of a collection's row, and of its critical section.
pub fn key_of(name: &Namespace) -> Option<DocumentKey> {
    DocumentKey::of_document(rawdoc! { "_id": name.to_string() }.as_bytes()).ok()
}

impl Step {
    /// The position before it.
    pub fn before(&self) -> Ts {
        Ts(self.at.0.saturating_sub(1))
    }

    /// The collection of the document that it changes.
    pub fn watched(&self) -> Option<Watched> {
        match self.change {
            Change::Bindings { .. } => None,
            Change::Inserted(watched, _) | Change::Updated(watched, _) | Change::Deleted(watched, _) => Some(watched),
        }
    }

    /// Whether it may make a collection whole or incomplete: it changes its row or a binding, or begins or ends an operation.
    pub fn concerns(&self, (name, uuid): &Binding) -> bool {
        match &self.change {
            Change::Bindings { taken, given } => taken
                .iter()
                .chain(given)
                .any(|(bound_name, bound_uuid)| bound_name == name || bound_uuid == uuid),
            Change::Inserted(Watched::Operations, _) | Change::Deleted(Watched::Operations, _) => true,
            Change::Inserted(watched, key) | Change::Updated(watched, key) | Change::Deleted(watched, key) => {
                *watched == Watched::Rows && Some(key) == key_of(name).as_ref()
            }
        }
    }
}

/// The steps after `start`, up to `until` or the end of the oplog. `reader` begins at `start`.
pub async fn read(start: PointInTimeData, reader: OplogReader, until: Ts) -> Result<Vec<Step>, RequestError> {
    let head = start.into_head();
    let mut names: BTreeMap<_, _> = head
        .collections()
        .map(|collection| (collection.uuid(), collection.namespace().clone()))
        .collect();

    let mut interpreter = head.interpreter();
    let mut steps = Vec::new();
    let mut effects = Vec::new();
    let mut entries = reader.entries(head.applied().ts, until);
    while let Some(slice) = entries.next().await? {
        for raw in slice {
            let at = entry::position(&raw).map_err(RequestError::internal)?.ts;
            interpreter
                .interpret(&raw, &mut effects)
                .map_err(RequestError::internal)?;
            let changes = effects.drain(..).filter_map(|effect| apply_effect(effect, &mut names));
            steps.extend(changes.map(|change| Step { at, change }));
        }

        if steps.len() > CATALOG_STEPS_MAX {
            let limit = CATALOG_STEPS_MAX;
            return Err(RequestError::invalid(format!(
                "the catalog changed more than {limit} times between a snapshot and {until}; choose a snapshot"
            )));
        }
    }
    Ok(steps)
}

/// The change that an effect makes. Updates `names` accordingly.
fn apply_effect(effect: Effect, names: &mut BTreeMap<CollectionUuid, Namespace>) -> Option<Change> {
    let (ended, given) = match effect {
        Effect::Put {
            named, key, inserted, ..
        } if inserted => return Some(Change::Inserted(Watched::of(&named)?, key)),
        Effect::Put { named, key, .. } | Effect::Change { named, key, .. } => {
            return Some(Change::Updated(Watched::of(&named)?, key));
        }
        Effect::Delete { named, key, .. } => return Some(Change::Deleted(Watched::of(&named)?, key)),
        Effect::Create {
            collection, namespace, ..
        } if !names.contains_key(&collection) => (vec![], Some((namespace, collection))),
        Effect::Drop { collection } => (vec![collection], None),
        Effect::Rename {
            collection,
            to,
            drop_target,
            ..
        } => (
            [collection].into_iter().chain(drop_target).collect(),
            Some((to, collection)),
        ),
        Effect::ConvertSeries {
            collection,
            series,
            form,
        } => {
            let name = match form {
                SeriesForm::Single => series,
                SeriesForm::Buckets { .. } => Role::Buckets.of(&series),
            };
            (vec![collection], Some((name, collection)))
        }
        _ => return None,
    };

    let taken = ended.into_iter().filter_map(|uuid| Some((names.remove(&uuid)?, uuid)));
    let taken = taken.collect();
    names.extend(given.clone().map(|(name, uuid)| (uuid, name)));
    Some(Change::Bindings { taken, given })
}
