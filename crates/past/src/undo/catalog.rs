//! Decides what an undo does to collections and indexes, and where the documents of each collection go. Pure.
//!
//! A drop deletes every document. A collection that was created under the name afterwards, by an application or by an
//! interrupted undo, continues the history of the dropped one. So the merge decides about those documents too.
//!
//! Applications write to names. So a collection that they have written to since its rename keeps its new name. Its old name is
//! filled again as after a drop, and it continues the history of the collection that it replaced.
//!
//! For example, `shop.orders` (UUID A) is dropped, and the next insert creates it again (UUID B). The plan files the changes of B
//! under A, gives A a [`Fate`] that writes to `shop.orders`, gives B none, and builds the indexes of A at the end.

mod renames;

use std::collections::BTreeMap;
use std::fmt;

use bson::{Bson, Document, doc};
use headwater_head::Count;
use headwater_head::live::is_users;
use headwater_model::{CollectionUuid, Namespace, Ts};
use headwater_oplog::collection::Canonical;
use headwater_point_in_time::definitions;
use headwater_point_in_time::expiry::Expiry;
use headwater_point_in_time::materialize::described;
use headwater_point_in_time::naming::Namespaces;
use headwater_point_in_time::routing::is_copy_of_resharding;
use headwater_point_in_time::source::{PointInTimeCollection, PointInTimeView};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::Operation;

use super::{Survey, holds_views};
use crate::dataset::Dataset;
use crate::journal::{Continuation, Followed, Histories, patterns_for};
use crate::replay::Event;

/// A command for the source.
#[derive(Clone, PartialEq)]
pub(super) enum Action {
    Rename(Namespace, Namespace),
    /// Creates a collection without its indexes.
    Create(PointInTimeCollection),
    /// Builds the one index that this definition has.
    Index(PointInTimeCollection),
    View(PointInTimeView),
}

impl Action {
    /// How the oplog shows it.
    pub fn operation(&self) -> Operation {
        match self {
            Action::Rename(..) => Operation::Rename,
            Action::Create(_) | Action::View(_) => Operation::Create,
            Action::Index(_) => Operation::CreateIndex,
        }
    }

    pub fn namespace(&self) -> &Namespace {
        match self {
            Action::Rename(name, _) => name,
            Action::Create(collection) | Action::Index(collection) => &collection.namespace,
            Action::View(view) => &view.namespace,
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.namespace();
        match self {
            Action::Rename(_, to) => write!(f, "rename {name} to {to}"),
            Action::Create(_) => write!(f, "create collection {name}"),
            Action::Index(collection) => write!(
                f,
                "create index {} of {name}",
                String::from_iter(collection.indexes.iter().map(name_of))
            ),
            Action::View(_) => write!(f, "create view {name}"),
        }
    }
}

/// What happens to the selected documents of a collection.
#[derive(Clone)]
pub(super) struct Fate {
    /// The name under which they are written.
    pub name: Namespace,
    /// The name that this collection has at the end, unless the undo creates it.
    pub known_as: Option<Namespace>,
    /// When the name lost its documents, the earliest first.
    pub drops: Vec<Dropped>,
    pub expiry: Expiry,
    /// Why they cannot be written.
    pub obstacle: Option<String>,
}

/// The moment at which a name lost its documents.
#[derive(Clone, Copy)]
pub(super) struct Dropped {
    pub at: Ts,
    pub is_selected: bool,
    /// Whether a rename gave it other documents.
    pub is_replaced: bool,
}

/// The plan for everything but documents and views.
#[derive(Default)]
pub struct CatalogPlan {
    /// The collections that the journal must follow for this plan.
    pub followed: Followed,
    /// `None` for a collection whose documents are not examined.
    pub(super) fates: BTreeMap<CollectionUuid, Option<Fate>>,
    /// The actions that run before the documents are written.
    pub(super) first: Vec<Action>,
    /// The actions that run after the documents are written.
    pub(super) last: Vec<Action>,
    pub(super) conflicts: Vec<(Namespace, String)>,
    pub(super) remarks: Vec<String>,
}

impl CatalogPlan {
    /// Plans with the catalogs at the begin of the selection and at the end of the backup.
    pub fn new(
        survey: &Survey<'_>,
        histories: &Histories,
        start: &Dataset,
        end: &Dataset,
    ) -> Result<CatalogPlan, RequestError> {
        let mut history: Vec<_> = survey.definitions.iter().collect();
        history.sort_by_key(|(event, _)| event.at);
        let mut planner = Planner {
            plan: CatalogPlan {
                followed: histories.renamed.clone(),
                ..CatalogPlan::default()
            },
            history,
            survey,
            kept_renames: BTreeMap::new(),
            start,
            end,
            at_end: end.names_by_uuid(),
            names: end.names_by_uuid(),
        };

        planner.plan_renames();
        planner.plan_drops()?;
        planner.plan_documents(histories)?;
        planner.plan_other_definitions()?;
        Ok(planner.plan)
    }

    /// The points in time at which a rename replaced the documents of a name. The plan reads the new ones.
    pub fn replacements(&self) -> Vec<(Ts, Namespace)> {
        let replacements_of = |fate: &Fate| {
            let drops = fate.drops.iter().filter(|dropped| dropped.is_replaced);
            Vec::from_iter(drops.map(|dropped| (dropped.at, fate.name.clone())))
        };
        self.fates.values().flatten().flat_map(replacements_of).collect()
    }

    /// The existing collections that get documents.
    pub fn names(&self) -> Result<Namespaces, RequestError> {
        patterns_for(self.fates.values().flatten().flat_map(|fate| &fate.known_as))
    }
}

struct Planner<'a> {
    plan: CatalogPlan,
    /// The changes of definitions in the order of time, each with whether it is selected.
    history: Vec<&'a (Event, bool)>,
    survey: &'a Survey<'a>,
    /// The selected renames whose collections keep their new names.
    kept_renames: BTreeMap<CollectionUuid, &'a Event>,
    start: &'a Dataset,
    end: &'a Dataset,
    /// The names at the end of the backup.
    at_end: BTreeMap<CollectionUuid, &'a Namespace>,
    /// The names after the renames that are planned so far.
    names: BTreeMap<CollectionUuid, &'a Namespace>,
}

impl<'a> Planner<'a> {
    fn selected(&self, operation: Operation) -> Vec<&'a Event> {
        let selected = self
            .history
            .iter()
            .filter(|(event, is_selected)| *is_selected && event.operation == operation);
        selected.map(|(event, _)| event).collect()
    }

    /// The event that created a collection within the history, with whether it is selected.
    fn creation(&self, uuid: CollectionUuid) -> Option<&'a (Event, bool)> {
        self.history
            .iter()
            .copied()
            .find(|(event, _)| (event.collection, event.operation) == (uuid, Operation::Create))
    }

    /// Whether a collection was created under a name after a position.
    fn was_created_as(&self, uuid: CollectionUuid, name: &Namespace, after: Ts) -> bool {
        self.creation(uuid)
            .is_some_and(|(event, _)| event.namespace == *name && event.at > after)
    }

    /// The collection that has a name after the renames that are planned so far.
    fn holder(&self, name: &Namespace) -> Option<CollectionUuid> {
        self.names
            .iter()
            .find_map(|(uuid, held)| (*held == name).then_some(*uuid))
    }

    /// A collection as it is after the renames of this plan.
    fn present(&self, uuid: CollectionUuid) -> Result<Option<PointInTimeCollection>, RequestError> {
        let Some(found) = self.at_end.get(&uuid).and_then(|name| self.end.definition(name)) else {
            return Ok(None);
        };
        let found = described(found, Count::default()).map_err(RequestError::internal)?;
        Ok(Some(PointInTimeCollection {
            namespace: self.names[&uuid].clone(),
            ..found
        }))
    }

    fn add_conflict(&mut self, name: &Namespace, detail: String) {
        let conflict = match name.encrypted_owner() {
            // Advice to drop or rename a state collection would damage its owner.
            Some(owner) => (owner, format!("{ENCRYPTED}; {}", self.restore_advice(name))),
            None => (name.clone(), detail),
        };
        // Every shard logs a change of an index.
        if !self.plan.conflicts.contains(&conflict) {
            self.plan.conflicts.push(conflict);
        }
    }

    fn restore_advice(&self, name: &Namespace) -> String {
        if name.db == "admin" {
            let at = self.start.at;
            return format!("`headwater restore NAME --at {at} --all-users --to-dir ./dump` gives the users and roles");
        }
        let name = headwater_model::shell::quoted(&name.as_users_see().to_string());
        format!(
            "`headwater restore NAME --at {} --ns-include {name} --to-dir ./dump` restores the whole collection",
            self.start.at
        )
    }

    /// Plans to refill each name that lost its collection, by a selected drop or by a rename that stays.
    fn plan_drops(&mut self) -> Result<(), RequestError> {
        let mut by_name: BTreeMap<&Namespace, Vec<&Event>> = BTreeMap::new();
        for event in self.selected(Operation::Drop) {
            // Several shards can log the drop of one collection. Only the first counts.
            if self.plan.fates.insert(event.collection, None).is_none() {
                by_name.entry(&event.namespace).or_default().push(event);
            }
        }

        // After a rename that stays, the changes of the collection no longer belong to its old name.
        for (uuid, event) in &self.kept_renames {
            self.plan.fates.insert(*uuid, None);
            let ignored = Continuation {
                of: None,
                after: event.at,
            };
            self.plan.followed.insert(*uuid, ignored);
            if !event.changes_temporary_collection() {
                by_name.entry(&event.namespace).or_default().push(event);
            }
        }

        for (name, mut drops) in by_name {
            drops.sort_by_key(|event| event.at);
            self.bring_back(name, &drops)?;
        }
        Ok(())
    }

    /// Plans the return of the collection that the first of `drops` took from a name.
    fn bring_back(&mut self, name: &Namespace, drops: &[&'a Event]) -> Result<(), RequestError> {
        let uuid = drops[0].collection;
        let holder = self.holder(name);
        let old = definition_before(drops[0])?;
        let present = holder.map(|uuid| self.present(uuid)).transpose()?.flatten();

        // The successors are the later collections of that name. A successor has an arrival if a rename gave it the name.
        let successors: Vec<_> = drops[1..].iter().map(|event| event.collection).chain(holder).collect();
        let arrival = |uuid: &CollectionUuid| {
            let rename = self
                .kept_renames
                .get(uuid)
                .filter(|event| event.renamed_to.as_ref() == Some(name));
            rename.map(|event| event.at)
        };
        let arrivals: Vec<_> = successors.iter().map(arrival).collect();

        let is_successor =
            |uuid: &CollectionUuid| self.was_created_as(*uuid, name, drops[0].at) || arrival(uuid).is_some();
        let name_at_start = self.start.names_by_uuid().get(&uuid).copied();
        let was_sharded =
            self.survey.sharded.contains(&uuid) || name_at_start.is_some_and(|name| self.start.chunks(name).is_some());
        let obstacle = match &present {
            _ if was_sharded => Some("it was sharded"),
            _ if !successors.iter().all(is_successor) => Some("another collection was renamed to its name"),
            // The tags of its documents fit only the state collections that it had.
            _ if is_encrypted(old) || present.as_ref().is_some_and(is_encrypted) => Some(ENCRYPTED),
            Some(present) => write_obstacle(present),
            _ => None,
        };
        if let Some(obstacle) = write_obstacle(old).or(obstacle) {
            self.add_conflict(name, format!("{obstacle}; {}", self.restore_advice(name)));
            return Ok(());
        }

        for (successor, arrival) in successors.into_iter().zip(&arrivals) {
            let continuation = Continuation {
                of: Some(uuid),
                after: arrival.unwrap_or(Ts::ZERO),
            };
            self.plan.followed.insert(successor, continuation);
            // A collection that came by a rename may have a fate under its old name.
            if arrival.is_none() {
                self.plan.fates.insert(successor, None);
            }
        }

        if let Some(present) = &present {
            self.compare_options(old, present);
            // An application's insert creates no index, but another collection brings its own.
            let is_own = |index: &&Document| old.indexes.iter().any(|own| name_of(own) == name_of(index));
            if arrivals.iter().any(Option::is_some) {
                for index in present.indexes.iter().filter(|index| !is_own(index)) {
                    self.report_surplus_index(name, &name_of(index));
                }
            }
        }

        if !holds_views(name) {
            if present.is_none() {
                self.plan.first.push(Action::Create(old.clone()));
            }
            let present = present.unwrap_or_else(|| PointInTimeCollection {
                indexes: Default::default(),
                ..old.clone()
            });
            for index in old.indexes.iter() {
                self.plan_index(&present, index);
            }
        }

        let fate = Fate {
            name: name.clone(),
            known_as: holder.map(|holder| self.at_end[&holder].clone()),
            drops: Vec::from_iter(drops.iter().map(|event| Dropped {
                at: event.at,
                is_selected: true,
                is_replaced: arrivals.contains(&Some(event.at)),
            })),
            expiry: expiry_of(old),
            obstacle: None,
        };
        self.plan.fates.insert(uuid, Some(fate));
        Ok(())
    }

    /// Builds an index unless the collection has it.
    fn plan_index(&mut self, collection: &PointInTimeCollection, index: &Document) {
        let name = name_of(index);
        let indexes = vec![index.clone()];
        match collection.indexes.iter().find(|other| name_of(other) == name) {
            _ if name == "_id_" || index.contains_key("clustered") => {}
            Some(other) if indexes_differ(&collection.options, std::slice::from_ref(other), &indexes) => {
                self.add_conflict(
                    &collection.namespace,
                    format!("another index has the name {name}; drop it, and run the undo again"),
                );
            }
            Some(_) => {}
            None => {
                let action = Action::Index(PointInTimeCollection {
                    indexes: indexes.into(),
                    ..collection.clone()
                });
                if !self.plan.last.contains(&action) {
                    self.plan.last.push(action);
                }
            }
        }
    }

    fn report_surplus_index(&mut self, name: &Namespace, index: &str) {
        let handle = in_mongosh(name);
        let index = serde_json::Value::from(index);
        self.add_conflict(
            name,
            format!("an undo does not drop indexes; run {handle}.dropIndex({index})"),
        );
    }

    /// Reports options that differ as a conflict. The undo does not change them, since `collMod` needs more than the
    /// role `readWrite`.
    fn compare_options(&mut self, old: &PointInTimeCollection, present: &PointInTimeCollection) {
        if !options_differ(&old.options, &present.options) {
            return;
        }

        let name = &present.namespace;
        let options = &old.options;
        let mut validation = doc! { "validator": {}, "validationLevel": "strict", "validationAction": "error" };
        // If only the validation differs, the advice can give the exact command. `validation` has the defaults for it.
        let [old_others, present_others] = [old, present].map(|collection| {
            let others = collection.options.clone().into_iter();
            Document::from_iter(others.filter(|(option, _)| !validation.contains_key(option)))
        });

        let detail = if options_differ(&old_others, &present_others) {
            format!(
                "its options were {options}, and differ now; run collMod manually, or {}",
                self.restore_advice(name)
            )
        } else {
            let mut command = doc! { "collMod": &name.coll };
            validation.extend(options.clone());
            command.extend(
                validation
                    .into_iter()
                    .filter(|(option, _)| !old_others.contains_key(option)),
            );
            let text = |value: Bson| value.into_relaxed_extjson();
            let db = text(name.db.as_str().into());
            let command = text(command.into());
            format!(
                "its validator differs; run collMod: db.getSiblingDB({db}).runCommand(EJSON.deserialize({command}))"
            )
        };
        self.add_conflict(name, detail);
    }

    /// Each drop of a collection, with the collection that was then created under its name. Returns `None` unless earlier runs
    /// took back all of these drops.
    fn successors_after_undone_drops(&self, uuid: CollectionUuid) -> Option<Vec<(Ts, CollectionUuid)>> {
        let mut chain = Vec::new();
        let mut last = uuid;
        let events = || self.history.iter().map(|(event, _)| event);
        while let Some(drop) = events().find(|event| (event.collection, event.operation) == (last, Operation::Drop)) {
            if !self.survey.intent.runs.all().any(|run| run.covers(drop.at)) {
                return None;
            }
            let is_next = |event: &&Event| event.operation == Operation::Create && event.namespace == drop.namespace;
            last = events().filter(is_next).find(|event| event.at > drop.at)?.collection;
            chain.push((drop.at, last));
        }
        Some(chain)
    }

    /// Decides about the collections that have no fate yet.
    fn plan_documents(&mut self, histories: &Histories) -> Result<(), RequestError> {
        let at_start = self.start.names_by_uuid();
        for (uuid, trail) in &histories.trails {
            let first = &trail.names[0];
            let has_unknown_origin = !at_start.contains_key(uuid) && self.creation(*uuid).is_none();
            if is_copy_of_resharding(first) || has_unknown_origin {
                let message = format!(
                    "{first} was resharded or moved after --since, so its changes cannot be followed; choose a later --since"
                );
                return Err(RequestError::new(RequestErrorKind::NotRestorable, message));
            }
            if self.plan.fates.contains_key(uuid) {
                continue;
            }

            let chain = self.successors_after_undone_drops(*uuid).unwrap_or_default();
            for (_, successor) in &chain {
                self.plan.followed.insert(*successor, Continuation::always(*uuid));
                self.plan.fates.insert(*successor, None);
            }

            let holder = chain.last().map_or(*uuid, |(_, last)| *last);
            let present = self.present(holder)?;
            let obstacle = match &present {
                None => Some("it was dropped, replaced or resharded later"),
                Some(present) if is_encrypted(present) && holder != *uuid => Some(ENCRYPTED),
                Some(present) => write_obstacle(present),
            };
            let fate = Fate {
                expiry: present.as_ref().map(expiry_of).unwrap_or_default(),
                name: present.map_or_else(|| first.clone(), |present| present.namespace),
                known_as: self.at_end.get(&holder).map(|name| (*name).clone()),
                drops: Vec::from_iter(chain.iter().map(|(at, _)| Dropped {
                    at: *at,
                    is_selected: false,
                    is_replaced: false,
                })),
                obstacle: obstacle.map(|obstacle| format!("{obstacle}; {}", self.restore_advice(first))),
            };
            self.plan.fates.insert(*uuid, Some(fate));
        }
        Ok(())
    }

    /// Builds dropped indexes again. Whatever would remove or change something is left to a person.
    fn plan_other_definitions(&mut self) -> Result<(), RequestError> {
        use Operation::{Create, CreateIndex, DropIndex, Modify};

        // Dropped indexes come first, so that one which was dropped and created again is not reported as surplus.
        let mut rebuilt_indexes = Vec::new();
        let events = [DropIndex, CreateIndex, Modify, Create].map(|operation| self.selected(operation));
        for event in events.concat() {
            let Some(Some(fate)) = self.plan.fates.get(&event.collection).cloned() else {
                continue;
            };
            if event.operation == Create && !self.names.contains_key(&event.collection) {
                continue;
            }

            let name = &fate.name;
            let indexes = event.redefined().map_or(&[][..], |redefined| &redefined.indexes);
            let present = self.present(event.collection)?;
            let keeps_new_name = self.kept_renames.contains_key(&event.collection);
            let (Some(present), false) = (present, keeps_new_name) else {
                self.add_conflict(
                    name,
                    format!(
                        "its definition was changed before its drop; {}",
                        self.restore_advice(name)
                    ),
                );
                continue;
            };

            let is_affected = |index: &&Document| indexes.contains(&name_of(index));
            match (event.operation, fate.obstacle) {
                (Create, _) if holds_views(name) => {}
                (Create, _) => self.add_conflict(name, advice_on_created(name)),
                (DropIndex, Some(obstacle)) if !present.is_capped() => self.add_conflict(name, obstacle),
                (DropIndex, _) => {
                    for index in definition_before(event)?.indexes.iter().filter(is_affected) {
                        self.plan_index(&present, index);
                        rebuilt_indexes.push((event.collection, name_of(index)));
                    }
                }
                (CreateIndex, _) => {
                    let created = present.indexes.iter().filter(is_affected).map(name_of);
                    for index in created.filter(|index| !rebuilt_indexes.contains(&(event.collection, index.clone()))) {
                        self.report_surplus_index(name, &index);
                    }
                }
                // `Modify`, which is a `collMod`.
                _ => {
                    let old = definition_before(event)?;
                    self.compare_options(old, &present);
                    if indexes_differ(&old.options, &old.indexes, &present.indexes) {
                        let changed = old.indexes.iter().filter(|index| !present.indexes.contains(index));
                        let changed = Bson::from(Vec::from_iter(changed));
                        self.add_conflict(
                            name,
                            format!("run collMod manually; the changed indexes were {changed}"),
                        );
                    }
                }
            }
        }
        Ok(())
    }
}

/// What a person can do about a collection that the mistake has created.
fn advice_on_created(name: &Namespace) -> String {
    // The buckets of a time series are dropped by the name of the series.
    let name = name.as_users_see();
    if name.coll.starts_with("system.") || name.db == "config" {
        return "it is a system collection, which the server creates on first use; leave it in place".to_owned();
    }
    format!("an undo does not drop collections; run {}.drop()", in_mongosh(&name))
}

/// A collection in the syntax of mongosh.
fn in_mongosh(name: &Namespace) -> String {
    let [db, collection] = [&name.db, &name.coll].map(|text| serde_json::Value::from(text.as_str()));
    format!("db.getSiblingDB({db}).getCollection({collection})")
}

fn definition_before(event: &Event) -> Result<&PointInTimeCollection, RequestError> {
    let before = event.redefined().and_then(|redefined| redefined.before.as_ref());
    before.ok_or_else(|| RequestError::internal(format!("the definition of {} cannot be read", event.namespace)))
}

fn name_of(index: &Document) -> String {
    index.get("name").map(definitions::shown).unwrap_or_default()
}

fn to_bson(definition: &Document) -> Vec<u8> {
    definitions::encode(definition).unwrap_or_default().into_bytes()
}

fn expiry_of(collection: &PointInTimeCollection) -> Expiry {
    let indexes = Vec::from_iter(collection.indexes.iter().map(to_bson));
    Expiry::of(&to_bson(&collection.options), &indexes)
}

/// A definition in the form in which equivalent ones are equal.
fn canonical(options: &Document, indexes: &[Document]) -> Canonical {
    let indexes: Vec<_> = indexes.iter().map(to_bson).collect();
    Canonical::of(&to_bson(options), indexes.iter().map(Vec::as_slice))
}

fn options_differ(left: &Document, right: &Document) -> bool {
    !canonical(left, &[]).differing_parts(&canonical(right, &[])).is_empty()
}

/// Whether two lists of indexes differ, in a collection with these `options`.
fn indexes_differ(options: &Document, left: &[Document], right: &[Document]) -> bool {
    !canonical(options, left)
        .differing_parts(&canonical(options, right))
        .is_empty()
}

const ENCRYPTED: &str = "it uses Queryable Encryption";

fn is_encrypted(collection: &PointInTimeCollection) -> bool {
    collection.options.contains_key("encryptedFields")
}

/// Why single documents of a collection cannot be put back.
fn write_obstacle(collection: &PointInTimeCollection) -> Option<&'static str> {
    let name = &collection.namespace;
    let has = |option| collection.options.contains_key(option);
    let reasons = [
        (collection.is_capped(), "it is capped"),
        (has("timeseries"), "it is a time series"),
        (name.encrypted_owner().is_some(), ENCRYPTED),
        (!is_users(name) && !holds_views(name), "it is a system collection"),
    ];
    reasons
        .into_iter()
        .find_map(|(applies, reason)| applies.then_some(reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_drop_of_a_system_collection_is_advised() {
        for (db, collection, ending) in [
            ("admin", "system.users", "leave it in place"),
            ("admin", "system.roles", "leave it in place"),
            ("shop", "system.js", "leave it in place"),
            ("shop", "system.buckets.metrics", r#"("metrics").drop()"#),
            ("shop", "orders", r#"("orders").drop()"#),
        ] {
            let advice = advice_on_created(&Namespace::new(db, collection));
            assert!(advice.ends_with(ending), "{advice}");
        }
    }
}
