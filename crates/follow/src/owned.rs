//! What a follower has created at its target. It touches nothing else. Pure.

use std::collections::{BTreeMap, BTreeSet};

use bson::Document;
use headwater_model::{CollectionUuid, Namespace};
use headwater_oplog::collection::Canonical;
use headwater_point_in_time::definitions;
use headwater_point_in_time::naming::{Item, Kind};
use serde::{Deserialize, Serialize};

use crate::error::FollowError;
use crate::withheld::Withheld;

/// The options that `collMod` changes whatever the documents are. `refit` decides about all others.
pub(crate) const CHANGEABLE: [&str; 4] = [
    "validator",
    "validationLevel",
    "validationAction",
    "changeStreamPreAndPostImages",
];

/// A collection or view of the follower. These entries are stored beside the mark.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owned {
    /// Its name at the target.
    pub name: Namespace,
    /// Its name in the backup.
    pub from: Namespace,
    /// Its UUID at the target, or the fingerprint of a view, once it is known to exist.
    pub identity: Option<String>,
    /// The collection of the backup whose documents it has. Releases before 0.6.0 do not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uuid_in_backup: Option<CollectionUuid>,
    /// Its UUID in the backup, if a rule changes its documents.
    pub ruled_uuid: Option<String>,
    pub state: State,
    pub shape: Shape,
    /// The definitions that the target has rejected, each with the reason.
    pub left_out: BTreeMap<String, String>,
    /// What a promotion switches on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withheld: Option<Withheld>,
}

/// What is known of the documents of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    /// The step with this number has found the name free, and loads it.
    Loading(u64),
    /// They were right for the end of the step with this number, and every later step has moved them.
    Loaded(u64),
    /// The backup lacks them, so steps have passed them by.
    Kept,
    /// The collection is about to be dropped.
    Condemned,
    /// The target does not take its definition.
    Rejected,
}

impl State {
    /// A view that is being changed, and may have either definition. No step has the number 0, so any attempt but the one that
    /// changes it creates it again.
    pub const CHANGING_VIEW: State = State::Loading(0);
}

/// How a name is found and dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Form {
    Collection,
    TimeSeries,
    View,
    /// Servers do not list such a view.
    ViewOnBuckets,
}

impl Form {
    pub fn is_view(self) -> bool {
        matches!(self, Form::View | Form::ViewOnBuckets)
    }
}

/// A definition in fingerprints, so that a step needs no earlier point in time to see what has changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shape {
    pub form: Form,
    /// One fingerprint of the name and UUID in the backup, and of all options that are not `CHANGEABLE`. If it differs, a step asks
    /// the target what it has. It is empty while that changes. Older releases compute it too, and reload if it differs.
    pub fixed: String,
    pub options: Fingerprints,
    pub indexes: Fingerprints,
}

/// Options or indexes by their names. An empty fingerprint equals no definition: the target may have any, or none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fingerprints(BTreeMap<String, String>);

impl Fingerprints {
    /// The names that only one side has, or that they define differently.
    pub fn differing(&self, wanted: &Fingerprints) -> BTreeSet<String> {
        let names = self.0.keys().chain(wanted.0.keys());
        names
            .filter(|name| self.0.get(*name) != wanted.0.get(*name))
            .cloned()
            .collect()
    }

    /// Forgets what is about to change, since an interruption leaves it either way.
    pub fn forget_differing(&mut self, wanted: &Fingerprints) {
        for name in self.differing(wanted) {
            self.0.insert(name, String::new());
        }
    }
}

pub(crate) fn fingerprint(bytes: &[u8]) -> String {
    hex::encode(&blake3::hash(bytes).as_bytes()[..16])
}

pub(crate) fn encoded(definition: &Document) -> Result<Vec<u8>, FollowError> {
    Ok(definitions::encode(definition)
        .map_err(FollowError::unreadable)?
        .into_bytes())
}

impl Shape {
    /// `None` for accounts and settings, which only a promotion writes.
    pub fn of(item: &Item) -> Result<Option<Shape>, FollowError> {
        let form = match &item.kind {
            Kind::Collection => Form::Collection,
            Kind::TimeSeries => Form::TimeSeries,
            Kind::View(_) if item.is_view_on_buckets() => Form::ViewOnBuckets,
            Kind::View(_) => Form::View,
            Kind::Settings | Kind::Users | Kind::Roles | Kind::AuthSchema => return Ok(None),
        };
        let mut fixed = item.from.to_string().into_bytes();
        let mut options = Fingerprints::default();
        let mut indexes = Fingerprints::default();

        if let Kind::View(view) = &item.kind {
            fixed.extend(encoded(&view.options())?);
        }
        if let Some(data) = &item.data {
            fixed.extend(data.uuid.0);
            // A resync spells the same definition in another way.
            let specs = data.indexes.iter().map(encoded).collect::<Result<Vec<_>, _>>()?;
            let canonical = Canonical::of(&encoded(&data.options)?, specs.iter().map(Vec::as_slice));

            for (name, value) in canonical.options() {
                match str::from_utf8(name) {
                    Ok(name) if CHANGEABLE.contains(&name) => _ = options.0.insert(name.to_owned(), fingerprint(value)),
                    _ => fixed.extend([name, value].concat()),
                }
            }
            for (name, value) in canonical.indexes() {
                match str::from_utf8(name) {
                    Ok("_id_") => {}
                    Ok(name) => _ = indexes.0.insert(name.to_owned(), fingerprint(value)),
                    Err(_) => fixed.extend(value),
                }
            }
        }

        Ok(Some(Shape {
            form,
            fixed: fingerprint(&fixed),
            options,
            indexes,
        }))
    }
}

impl Owned {
    /// The entry of a name that a step has found free.
    pub fn loading(item: &Item, shape: &Shape, step: u64) -> Owned {
        Owned {
            name: item.to.clone(),
            from: item.from.clone(),
            identity: None,
            uuid_in_backup: item.uuid(),
            ruled_uuid: None,
            state: State::Loading(step),
            shape: shape.clone(),
            left_out: BTreeMap::new(),
            withheld: None,
        }
    }

    /// Records that it has the documents of this item.
    pub fn adopt(&mut self, item: &Item, has_rule: bool) {
        self.from.clone_from(&item.from);
        self.uuid_in_backup = item.uuid();
        self.ruled_uuid = has_rule.then(|| item.uuid()).flatten().map(|uuid| uuid.to_string());
    }

    /// Whether commands may give it another shape. What the target has rejected is tried again only by a load.
    pub fn may_become(&self, shape: &Shape) -> bool {
        self.shape.form == shape.form && shape.form != Form::ViewOnBuckets && self.left_out.is_empty()
    }

    /// Records those omissions of a load that concern this collection. They are named as `db.coll` or as `index a_1 of db.coll`.
    pub fn note_omissions(&mut self, of_load: &BTreeMap<String, String>) {
        let name = self.name.to_string();
        let ending = format!(" of {name}");
        let own = of_load
            .iter()
            .filter(|(what, _)| **what == name || what.ends_with(&ending));
        self.left_out = own.map(|(what, why)| (what.clone(), why.clone())).collect();

        if self.left_out.contains_key(&name) {
            self.state = State::Rejected;
        }
    }

    /// Whether the target has it, and steps move it.
    pub fn is_current(&self) -> bool {
        matches!(self.state, State::Loaded(_))
    }

    /// Lets the next build try an index again.
    pub fn forget_omission_of(&mut self, index: &str) {
        let ending = format!("index {index} of {}", self.name);
        self.left_out.retain(|what, _| !what.ends_with(&ending));
    }

    /// How it differs from the backup, each as `what: why`.
    pub fn omissions(&self) -> Vec<String> {
        if self.state == State::Kept {
            return vec![format!(
                "{}: the backup's filter leaves it out, or its backup is damaged or not copied yet; the target keeps \
                 what it had, without expiry",
                self.name
            )];
        }
        self.left_out
            .iter()
            .map(|(what, why)| format!("{what}: {why}"))
            .collect()
    }
}
