//! Decides what an undo does to collections and indexes, and where the documents of each collection go. Pure.
//!
//! A drop deletes every document. A collection that was created under the name afterwards, by an application or by an
//! interrupted undo, continues the history of the dropped one. So the merge decides about those documents too.
//!
//! Applications write to names. So a collection that they have written to since its rename keeps its new name. Its old name is
//! filled again as after a drop, and it continues the history of the collection that it replaced.

use std::collections::BTreeMap;
use std::fmt;

use bson::{Bson, Document, doc};
use headwater_head::Count;
use headwater_head::live::is_users;
use headwater_model::{CollectionUuid, Namespace, Ts};
use headwater_oplog::collection::Canonical;
use headwater_point::definitions;
use headwater_point::expiry::Expiry;
use headwater_point::materialize::described;
use headwater_point::naming::Namespaces;
use headwater_point::routing::is_copy_of_resharding;
use headwater_point::source::{PointInTimeCollection, PointInTimeView};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::Operation;

use super::{Survey, holds_views};
use crate::dataset::Dataset;
use crate::journal::{Continuation, Followed, Histories, named};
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
            Action::Index(of) => write!(
                f,
                "create index {} of {name}",
                String::from_iter(of.indexes.iter().map(name_of))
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
    /// The actions before the documents are written, and those afterwards.
    pub(super) first: Vec<Action>,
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
            staying: BTreeMap::new(),
            start,
            end,
            at_end: end.names_by_uuid(),
            names: end.names_by_uuid(),
        };
        planner.renames();
        planner.drops()?;
        planner.documents(histories)?;
        planner.others()?;
        Ok(planner.plan)
    }

    /// The points in time at which a rename replaced the documents of a name. The plan reads the new ones.
    pub fn replacements(&self) -> Vec<(Ts, Namespace)> {
        let of = |fate: &Fate| {
            let drops = fate.drops.iter().filter(|dropped| dropped.is_replaced);
            Vec::from_iter(drops.map(|dropped| (dropped.at, fate.name.clone())))
        };
        self.fates.values().flatten().flat_map(of).collect()
    }

    /// The existing collections that get documents.
    pub fn names(&self) -> Result<Namespaces, RequestError> {
        named(self.fates.values().flatten().flat_map(|fate| &fate.known_as))
    }
}

struct Planner<'a> {
    plan: CatalogPlan,
    history: Vec<&'a (Event, bool)>,
    survey: &'a Survey<'a>,
    /// The selected renames whose collections keep their new names.
    staying: BTreeMap<CollectionUuid, &'a Event>,
    start: &'a Dataset,
    end: &'a Dataset,
    /// The names at the end, and after the renames of this plan.
    at_end: BTreeMap<CollectionUuid, &'a Namespace>,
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

    fn creation(&self, uuid: CollectionUuid) -> Option<&'a (Event, bool)> {
        self.history
            .iter()
            .copied()
            .find(|(event, _)| (event.collection, event.operation) == (uuid, Operation::Create))
    }

    /// Whether a collection was created under a name after a position.
    fn is_new(&self, uuid: CollectionUuid, name: &Namespace, after: Ts) -> bool {
        self.creation(uuid)
            .is_some_and(|(event, _)| event.namespace == *name && event.at > after)
    }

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

    fn conflict(&mut self, name: &Namespace, detail: String) {
        let conflict = match name.encrypted_owner() {
            // Advice to drop or rename a state collection would damage its owner.
            Some(owner) => (owner, format!("{ENCRYPTED}; {}", self.restore(name))),
            None => (name.clone(), detail),
        };
        // Every shard logs a change of an index.
        if !self.plan.conflicts.contains(&conflict) {
            self.plan.conflicts.push(conflict);
        }
    }

    fn restore(&self, name: &Namespace) -> String {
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

    /// Whether a rename dropped another collection, and that drop is selected.
    fn replaces(&self, rename: &Event) -> bool {
        let is_of_it = |drop: &&Event| drop.at == rename.at && Some(&drop.namespace) == rename.renamed_to.as_ref();
        self.selected(Operation::Drop).iter().any(is_of_it)
    }

    /// Takes renames back, the last one first.
    fn renames(&mut self) {
        let renames = self.selected(Operation::Rename);
        for event in renames.iter().rev() {
            let (uuid, old, Some(new)) = (event.collection, &event.namespace, &event.renamed_to) else {
                continue;
            };
            let oldest = renames
                .iter()
                .find(|first| first.collection == uuid)
                .map(|first| &first.namespace);
            let now = self.names.get(&uuid).copied();
            let is_gone = self
                .selected(Operation::Drop)
                .iter()
                .any(|drop| drop.collection == uuid);
            let is_written = self
                .survey
                .written_until
                .get(&uuid)
                .is_some_and(|last| *last > event.at);
            let is_taken = self
                .holder(old)
                .is_some_and(|holder| self.is_new(holder, old, event.at));
            let is_only = renames
                .iter()
                .all(|other| other.collection != uuid || other.namespace == *old);
            // A cluster shows a rename only later, so the documents that it brought cannot be read.
            let (replaces, can_stay) = (self.replaces(event), self.end.members.len() == 1);
            if event.is_of_temporary() {
                if replaces && can_stay && (now == Some(new) || is_gone) {
                    self.staying.insert(uuid, event);
                    continue;
                }
                self.plan.fates.insert(uuid, None);
                if now.is_some() {
                    let detail = "it is the result of $out or a similar command; save what was written to it since, drop \
                                  it, and run the undo again";
                    self.conflict(new, detail.to_owned());
                }
            } else if now == oldest || now == Some(old) {
            } else if new.owner().is_some() || replaces && before(event).is_ok_and(is_encrypted) {
                // A compaction or a restore has renamed it, and what it belongs to cannot go back with it.
                self.plan.fates.insert(uuid, None);
                let detail = format!("its parts cannot be renamed back one by one; {}", self.restore(new));
                self.conflict(new, detail);
            } else if is_only && !is_gone && !replaces && (is_written || is_taken) {
                self.staying.insert(uuid, event);
                if now == Some(new) {
                    let handle = handle(new);
                    let why = if is_written {
                        "it has later writes"
                    } else {
                        "its old name is in use"
                    };
                    let detail = format!("{why}, so its documents are copied to {old}; afterwards run {handle}.drop()");
                    self.conflict(new, detail);
                }
            } else if now == Some(new) && is_only && can_stay && replaces && (is_written || is_taken) {
                self.staying.insert(uuid, event);
            } else if now != Some(new) {
                self.conflict(
                    new,
                    format!("it was dropped or renamed again after its rename from {old}"),
                );
            } else if is_written {
                let restore = self.restore(old);
                self.conflict(new, format!("a rename back would carry later writes away; {restore}"));
            } else if self.holder(old).is_some() {
                self.conflict(
                    new,
                    format!("its old name {old} is in use; rename that collection, and run the undo again"),
                );
            } else {
                self.plan.first.push(Action::Rename(new.clone(), old.clone()));
                self.names.insert(uuid, old);
            }
        }
        // A collection that is gone, and whose creation and documents are all selected, needs nothing.
        for event in self.selected(Operation::Create) {
            let is_gone = !self.names.contains_key(&event.collection) && !self.staying.contains_key(&event.collection);
            if is_gone && !self.survey.with_kept_changes.contains(&event.collection) {
                self.plan.fates.insert(event.collection, None);
            }
        }
    }

    fn drops(&mut self) -> Result<(), RequestError> {
        let mut by_name: BTreeMap<&Namespace, Vec<&Event>> = BTreeMap::new();
        for event in self.selected(Operation::Drop) {
            if self.plan.fates.insert(event.collection, None).is_none() {
                by_name.entry(&event.namespace).or_default().push(event);
            }
        }
        for (uuid, event) in &self.staying {
            self.plan.fates.insert(*uuid, None);
            let (of, after) = (None, event.at);
            self.plan.followed.insert(*uuid, Continuation { of, after });
            if !event.is_of_temporary() {
                by_name.entry(&event.namespace).or_default().push(event);
            }
        }
        by_name
            .values_mut()
            .for_each(|drops| drops.sort_by_key(|event| event.at));
        by_name
            .into_iter()
            .try_for_each(|(name, drops)| self.bring_back(name, &drops))
    }

    fn bring_back(&mut self, name: &Namespace, drops: &[&'a Event]) -> Result<(), RequestError> {
        let (uuid, holder) = (drops[0].collection, self.holder(name));
        let old = before(drops[0])?;
        let present = holder.map(|uuid| self.present(uuid)).transpose()?.flatten();
        let successors: Vec<_> = drops[1..].iter().map(|event| event.collection).chain(holder).collect();
        let arrival = |uuid: &CollectionUuid| {
            let rename = self
                .staying
                .get(uuid)
                .filter(|event| event.renamed_to.as_ref() == Some(name));
            rename.map(|event| event.at)
        };
        let arrivals: Vec<_> = successors.iter().map(arrival).collect();
        let is_new = |uuid: &CollectionUuid| self.is_new(*uuid, name, drops[0].at) || arrival(uuid).is_some();
        let obstacle = match &present {
            _ if self.survey.sharded.contains(&uuid)
                || self
                    .start
                    .names_by_uuid()
                    .get(&uuid)
                    .is_some_and(|name| self.start.chunks(name).is_some()) =>
            {
                Some("it was sharded")
            }
            _ if !successors.iter().all(is_new) => Some("another collection was renamed to its name"),
            // The tags of its documents fit only the state collections that it had.
            _ if is_encrypted(old) || present.as_ref().is_some_and(is_encrypted) => Some(ENCRYPTED),
            Some(present) => unwritable(present),
            _ => None,
        };
        if let Some(obstacle) = unwritable(old).or(obstacle) {
            self.conflict(name, format!("{obstacle}; {}", self.restore(name)));
            return Ok(());
        }
        for (successor, arrival) in successors.into_iter().zip(&arrivals) {
            let (of, after) = (Some(uuid), arrival.unwrap_or(Ts::ZERO));
            self.plan.followed.insert(successor, Continuation { of, after });
            // A collection that came by a rename may have a fate under its old name.
            if arrival.is_none() {
                self.plan.fates.insert(successor, None);
            }
        }
        if let Some(present) = &present {
            self.compare_options(old, present);
            // An application's insert creates no index, but another collection brings its own.
            let is_own = |index: &&Document| old.indexes.iter().any(|own| name_of(own) == name_of(index));
            let foreign = present.indexes.iter().filter(|index| !is_own(index));
            for index in foreign.filter(|_| arrivals.iter().any(Option::is_some)) {
                self.keep_index(name, &name_of(index));
            }
        }
        if !holds_views(name) {
            self.plan
                .first
                .extend(present.is_none().then(|| Action::Create(old.clone())));
            let present = present.unwrap_or_else(|| PointInTimeCollection {
                indexes: Default::default(),
                ..old.clone()
            });
            old.indexes.iter().for_each(|index| self.index(&present, index));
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
    fn index(&mut self, of: &PointInTimeCollection, index: &Document) {
        let (name, indexes) = (name_of(index), vec![index.clone()]);
        match of.indexes.iter().find(|other| name_of(other) == name) {
            _ if name == "_id_" || index.contains_key("clustered") => {}
            Some(other) if differ((&of.options, std::slice::from_ref(other)), (&of.options, &indexes)) => {
                self.conflict(
                    &of.namespace,
                    format!("another index has the name {name}; drop it, and run the undo again"),
                );
            }
            Some(_) => {}
            None => {
                let action = Action::Index(PointInTimeCollection {
                    indexes: indexes.into(),
                    ..of.clone()
                });
                if !self.plan.last.contains(&action) {
                    self.plan.last.push(action);
                }
            }
        }
    }

    fn keep_index(&mut self, name: &Namespace, index: &str) {
        let (handle, index) = (handle(name), serde_json::Value::from(index));
        self.conflict(
            name,
            format!("an undo does not drop indexes; run {handle}.dropIndex({index})"),
        );
    }

    /// Leaves other options to a person, since `collMod` needs more than the role `readWrite`.
    fn compare_options(&mut self, old: &PointInTimeCollection, present: &PointInTimeCollection) {
        if !differ((&old.options, &[]), (&present.options, &[])) {
            return;
        }
        let (name, options) = (&present.namespace, &old.options);
        let mut validation = doc! { "validator": {}, "validationLevel": "strict", "validationAction": "error" };
        let [was, is] = [old, present].map(|one| {
            let others = one.options.clone().into_iter();
            Document::from_iter(others.filter(|(option, _)| !validation.contains_key(option)))
        });
        let detail = if differ((&was, &[]), (&is, &[])) {
            format!(
                "its options were {options}, and differ now; run collMod manually, or {}",
                self.restore(name)
            )
        } else {
            let mut command = doc! { "collMod": &name.coll };
            validation.extend(options.clone());
            command.extend(validation.into_iter().filter(|(option, _)| !was.contains_key(option)));
            let text = |value: Bson| value.into_relaxed_extjson();
            let (db, command) = (text(name.db.as_str().into()), text(command.into()));
            format!(
                "its validator differs; run collMod: db.getSiblingDB({db}).runCommand(EJSON.deserialize({command}))"
            )
        };
        self.conflict(name, detail);
    }

    /// The collections that continue one whose drops are not selected, if earlier runs took back each of these drops.
    fn brought_back(&self, uuid: CollectionUuid) -> Option<Vec<(Ts, CollectionUuid)>> {
        let (mut chain, mut last) = (Vec::new(), uuid);
        let events = || self.history.iter().map(|(event, _)| event);
        while let Some(drop) = events().find(|event| (event.collection, event.operation) == (last, Operation::Drop)) {
            self.survey.intent.runs.all().find(|run| run.covers(drop.at))?;
            let is_next = |event: &&Event| event.operation == Operation::Create && event.namespace == drop.namespace;
            last = events().filter(is_next).find(|event| event.at > drop.at)?.collection;
            chain.push((drop.at, last));
        }
        Some(chain)
    }

    /// Decides about the collections that have no fate yet.
    fn documents(&mut self, histories: &Histories) -> Result<(), RequestError> {
        let at_start = self.start.names_by_uuid();
        for (uuid, trail) in &histories.trails {
            let first = &trail.names[0];
            if is_copy_of_resharding(first) || !at_start.contains_key(uuid) && self.creation(*uuid).is_none() {
                let message = format!(
                    "{first} was resharded or moved after --since, so its changes cannot be followed; choose a later --since"
                );
                return Err(RequestError::new(RequestErrorKind::NotRestorable, message));
            }
            if self.plan.fates.contains_key(uuid) {
                continue;
            }
            let chain = self.brought_back(*uuid).unwrap_or_default();
            for (_, successor) in &chain {
                self.plan.followed.insert(*successor, Continuation::always(*uuid));
                self.plan.fates.insert(*successor, None);
            }
            let holder = chain.last().map_or(*uuid, |(_, last)| *last);
            let present = self.present(holder)?;
            let obstacle = match &present {
                None => Some("it was dropped, replaced or resharded later"),
                Some(present) if is_encrypted(present) && holder != *uuid => Some(ENCRYPTED),
                Some(present) => unwritable(present),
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
                obstacle: obstacle.map(|obstacle| format!("{obstacle}; {}", self.restore(first))),
            };
            self.plan.fates.insert(*uuid, Some(fate));
        }
        Ok(())
    }

    /// Builds dropped indexes again. Whatever would remove or change something is left to a person.
    fn others(&mut self) -> Result<(), RequestError> {
        use Operation::{Create, CreateIndex, DropIndex, Modify};
        let mut dropped = Vec::new();
        for event in [DropIndex, CreateIndex, Modify, Create]
            .map(|operation| self.selected(operation))
            .concat()
        {
            let Some(Some(fate)) = self.plan.fates.get(&event.collection).cloned() else {
                continue;
            };
            if event.operation == Create && !self.names.contains_key(&event.collection) {
                continue;
            }
            let (name, indexes) = (&fate.name, event.redefined().map_or(&[][..], |it| &it.indexes));
            let present = self.present(event.collection)?;
            let Some(present) = present.filter(|_| !self.staying.contains_key(&event.collection)) else {
                self.conflict(
                    name,
                    format!("its definition was changed before its drop; {}", self.restore(name)),
                );
                continue;
            };
            let named = |index: &&Document| indexes.contains(&name_of(index));
            match (event.operation, fate.obstacle) {
                (Create, _) if holds_views(name) => {}
                (Create, _) => self.conflict(
                    name,
                    format!("an undo does not drop collections; run {}.drop()", handle(name)),
                ),
                (DropIndex, Some(obstacle)) if !present.is_capped() => self.conflict(name, obstacle),
                (DropIndex, _) => {
                    for index in before(event)?.indexes.iter().filter(named) {
                        self.index(&present, index);
                        dropped.push((event.collection, name_of(index)));
                    }
                }
                (CreateIndex, _) => {
                    let created = present.indexes.iter().filter(named).map(name_of);
                    for index in created.filter(|index| !dropped.contains(&(event.collection, index.clone()))) {
                        self.keep_index(name, &index);
                    }
                }
                _ => {
                    let old = before(event)?;
                    self.compare_options(old, &present);
                    if differ((&old.options, &old.indexes), (&old.options, &present.indexes)) {
                        let changed = old.indexes.iter().filter(|index| !present.indexes.contains(index));
                        let changed = Bson::from(Vec::from_iter(changed));
                        self.conflict(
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

/// A collection in the syntax of mongosh.
fn handle(name: &Namespace) -> String {
    let [db, collection] = [&name.db, &name.coll].map(|text| serde_json::Value::from(text.as_str()));
    format!("db.getSiblingDB({db}).getCollection({collection})")
}

fn before(event: &Event) -> Result<&PointInTimeCollection, RequestError> {
    let before = event.redefined().and_then(|it| it.before.as_ref());
    before.ok_or_else(|| RequestError::internal(format!("the definition of {} cannot be read", event.namespace)))
}

fn name_of(index: &Document) -> String {
    index.get("name").map(definitions::shown).unwrap_or_default()
}

fn encoded(definition: &Document) -> Vec<u8> {
    definitions::encode(definition).unwrap_or_default().into_bytes()
}

fn expiry_of(collection: &PointInTimeCollection) -> Expiry {
    let indexes = Vec::from_iter(collection.indexes.iter().map(encoded));
    Expiry::of(&encoded(&collection.options), &indexes)
}

/// Whether two pairs of options and indexes differ in more than their form.
fn differ(one: (&Document, &[Document]), other: (&Document, &[Document])) -> bool {
    let [one, other] = [one, other].map(|(options, indexes)| {
        let indexes: Vec<_> = indexes.iter().map(encoded).collect();
        Canonical::of(&encoded(options), indexes.iter().map(Vec::as_slice))
    });
    !one.differing_parts(&other).is_empty()
}

const ENCRYPTED: &str = "it uses Queryable Encryption";

fn is_encrypted(collection: &PointInTimeCollection) -> bool {
    collection.options.contains_key("encryptedFields")
}

/// Why single documents of a collection cannot be put back.
fn unwritable(collection: &PointInTimeCollection) -> Option<&'static str> {
    let (name, has) = (&collection.namespace, |option| collection.options.contains_key(option));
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
