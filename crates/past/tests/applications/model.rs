//! Replays an oplog with and without its accident. It shares no code with the product's replay or merge.
//!
//! A write is the fields that it changed in the real document. Without the accident, it gives those fields the same values. Only an
//! append to an array is repeated as an append. Collections and indexes are treated as documents of their own.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bson::{Bson, Document, doc};
use headwater_model::Ts;
use headwater_protocol::past::Operation;

use crate::recording::{History, Label};

/// What a collection has.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Item {
    Collection,
    Index(String),
    /// With its `_id` as JSON.
    Document(String),
}

impl Item {
    pub fn of(document: &Document) -> Item {
        Item::Document(document.get("_id").unwrap().clone().into_relaxed_extjson().to_string())
    }
}

/// A namespace, and an item in it.
pub type Place = (String, Item);
/// The values of a document by their paths. An array is one value.
pub type Fields = BTreeMap<String, Bson>;
pub type Data = BTreeMap<Place, Rc<Fields>>;

/// One change of one item.
pub struct Write {
    pub place: Place,
    pub label: Label,
    pub at: Ts,
    /// An insert, an update or a deletion, also for a definition.
    pub operation: Operation,
    /// Whether a command such as `drop` made it.
    pub is_of_command: bool,
    pub session: Option<String>,
    /// The number of its transaction within the session.
    pub transaction: Option<i64>,
    /// The new values; `None` for a path that it removed.
    pub changed: BTreeMap<String, Option<Bson>>,
}

#[derive(Default)]
pub struct Model {
    /// What the source has at the search.
    pub real: Data,
    /// What it would have without the accident.
    pub clean: Data,
    /// The last version of each dropped collection and index.
    pub dropped: Data,
    pub writes: Vec<Write>,
    documents: BTreeMap<Place, Document>,
}

impl Model {
    pub fn of(history: &History) -> Model {
        let mut model = Model::default();
        for (entry, label) in &history.entries {
            let entry = Document::from_reader(&entry[..]).unwrap();
            let operations = match entry.get_document("o").unwrap().get_array("applyOps") {
                Ok(inner) => inner.iter().map(|one| one.as_document().unwrap()).collect(),
                Err(_) => vec![&entry],
            };

            for operation in operations {
                let is_of_command = operation.get_str("op").unwrap() == "c";
                for (place, after) in model.effects(operation) {
                    model.write(&entry, *label, is_of_command, place, after);
                }
            }
        }
        model
    }

    /// The items that an operation changes, each as it is afterwards.
    fn effects(&self, operation: &Document) -> Vec<(Place, Option<Document>)> {
        let namespace = operation.get_str("ns").unwrap();
        let body = operation.get_document("o").unwrap();
        let place = |document: &Document| (namespace.to_owned(), Item::of(document));

        match operation.get_str("op").unwrap() {
            "u" if body.contains_key("$v") => {
                let place = place(operation.get_document("o2").unwrap());
                let mut document = self.documents[&place].clone();
                patch(&mut document, body.get_document("diff").unwrap());
                vec![(place, Some(document))]
            }
            "i" | "u" => vec![(place(body), Some(body.clone()))],
            "d" => vec![(place(body), None)],
            "c" => self.effects_of_command(namespace.trim_end_matches("$cmd"), body),
            other => panic!("the model does not know the operation {other}"),
        }
    }

    fn effects_of_command(&self, prefix: &str, body: &Document) -> Vec<(Place, Option<Document>)> {
        let (command, collection) = body.iter().next().unwrap();
        let namespace = format!("{prefix}{}", collection.as_str().unwrap_or_default());
        let whole = (namespace.clone(), Item::Collection);
        let index = |name: &str| (namespace.clone(), Item::Index(name.to_owned()));
        let built = |spec: &Document| {
            let mut spec = spec.clone();
            spec.remove("createIndexes");
            (index(spec.get_str("name").unwrap()), Some(spec))
        };

        match command.as_str() {
            "create" => vec![(whole, Some(doc! {}))],
            "collMod" => vec![(whole, Some(body.clone()))],
            "createIndexes" => vec![built(body)],
            "commitIndexBuild" => {
                let specs = body.get_array("indexes").unwrap();
                specs.iter().map(|spec| built(spec.as_document().unwrap())).collect()
            }
            "dropIndexes" => vec![(index(body.get_str("index").unwrap()), None)],
            "drop" => {
                let places = self.documents.keys().filter(|place| place.0 == namespace);
                places.map(|place| (place.clone(), None)).collect()
            }
            "startIndexBuild" | "abortIndexBuild" | "dropDatabase" => Vec::new(),
            other => panic!("the model does not know the command {other}"),
        }
    }

    fn write(&mut self, entry: &Document, label: Label, is_of_command: bool, place: Place, document: Option<Document>) {
        let after = document.as_ref().map(|document| Rc::new(fields(document)));
        let before = set(&mut self.real, &place, after.clone());
        set(&mut self.documents, &place, document);

        let (operation, changed) = match (&before, &after) {
            (Some(before), Some(after)) => (Operation::Update, difference(before, after)),
            (None, Some(after)) => (Operation::Insert, difference(&Fields::new(), after)),
            (_, None) => (Operation::Delete, BTreeMap::new()),
        };
        if is_of_command && after.is_none() {
            set(&mut self.dropped, &place, before.clone());
        }

        match (&before, self.clean.get_mut(&place)) {
            _ if label == Label::Accident => {}
            (Some(before), Some(clean)) if after.is_some() && clean != before => {
                repeat(&changed, before, Rc::make_mut(clean))
            }
            (Some(_), None) => {}
            _ => _ = set(&mut self.clean, &place, after),
        }

        let is_transaction = entry.get_str("op").unwrap() == "c" && !entry.contains_key("multiOpType");
        self.writes.push(Write {
            place,
            label,
            at: entry.get_timestamp("ts").unwrap().into(),
            operation,
            is_of_command,
            session: entry
                .get_document("lsid")
                .ok()
                .map(|lsid| lsid.get("id").unwrap().to_string()),
            transaction: if is_transaction {
                entry.get_i64("txnNumber").ok()
            } else {
                None
            },
            changed,
        });
    }
}

/// Inserts or removes, and returns the earlier value.
pub fn set<K: Ord + Clone, V>(map: &mut BTreeMap<K, V>, key: &K, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key.clone(), value),
        None => map.remove(key),
    }
}

pub fn fields(document: &Document) -> Fields {
    let mut all = Fields::new();
    for (name, value) in document {
        if let Bson::Document(inner) = value {
            all.insert(name.clone(), doc! {}.into());
            all.extend(
                fields(inner)
                    .into_iter()
                    .map(|(path, value)| (format!("{name}.{path}"), value)),
            );
        } else if value.as_f64().is_some_and(f64::is_nan) {
            // It would differ from itself.
            all.insert(name.clone(), Bson::Symbol("NaN".to_owned()));
        } else {
            all.insert(name.clone(), value.clone());
        }
    }
    all
}

/// The values of `after` where they differ.
pub fn difference(before: &Fields, after: &Fields) -> BTreeMap<String, Option<Bson>> {
    let paths: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    let differing = paths.into_iter().filter(|path| before.get(*path) != after.get(*path));
    differing.map(|path| (path.clone(), after.get(path).cloned())).collect()
}

/// Makes the update of a damaged document in the clean one.
fn repeat(changed: &BTreeMap<String, Option<Bson>>, before: &Fields, clean: &mut Fields) {
    for (path, value) in changed {
        match (before.get(path), value, clean.get_mut(path)) {
            (Some(Bson::Array(old)), Some(Bson::Array(new)), Some(Bson::Array(own))) if new.starts_with(old) => {
                own.extend_from_slice(&new[old.len()..]);
            }
            (Some(Bson::Array(old)), Some(Bson::Array(new)), Some(Bson::Array(own))) if own != old => {
                *own = repeated_edit(old, new, own).unwrap_or_else(|| new.clone());
            }
            _ => _ = set(clean, path, value.clone()),
        }
    }
}

/// Makes the edit from `old` to `new` in `own`, by adding, replacing and removing the same elements. `None` if
/// `own` lacks what it edits.
fn repeated_edit(old: &[Bson], new: &[Bson], own: &[Bson]) -> Option<Vec<Bson>> {
    let gone = Vec::from_iter(old.iter().filter(|element| !new.contains(element)));
    let come = Vec::from_iter(new.iter().enumerate().filter(|(_, element)| !old.contains(element)));
    if gone.len() + come.len() == 0 || !gone.iter().all(|element| own.contains(element)) {
        return None;
    }

    let mut edited = own.to_vec();
    for (index, element) in come {
        let predecessor = new[..index]
            .iter()
            .rev()
            .find_map(|earlier| edited.iter().position(|one| one == earlier));
        let replaced = old.get(index).filter(|one| gone.contains(one));
        let place = match replaced {
            Some(replaced) => edited.iter().position(|one| one == replaced)?,
            None if new[index..].iter().all(|one| !old.contains(one)) => edited.len(),
            None => predecessor.map_or(0, |place| place + 1),
        };
        edited.insert(place, element.clone());
    }
    edited.retain(|element| !gone.contains(&element));
    Some(edited)
}

/// Applies an update in the format of MongoDB 5.0 and later.
fn patch(document: &mut Document, diff: &Document) {
    for (section, content) in diff {
        let content = content.as_document().unwrap();
        match section.as_str() {
            "d" => content.keys().for_each(|name| _ = document.remove(name)),
            "u" | "i" => document.extend(content.clone()),
            nested => patch_value(document.get_mut(&nested[1..]).unwrap(), content),
        }
    }
}

fn patch_value(value: &mut Bson, diff: &Document) {
    let Bson::Array(array) = value else {
        return patch(value.as_document_mut().unwrap(), diff);
    };

    for (section, content) in diff {
        match section.split_at(1) {
            ("a", _) => {}
            ("l", _) => array.resize(content.as_i32().unwrap() as usize, Bson::Null),
            ("u", index) => {
                let index: usize = index.parse().unwrap();
                array.resize(array.len().max(index + 1), Bson::Null);
                array[index] = content.clone();
            }
            (_, index) => patch_value(
                &mut array[index.parse::<usize>().unwrap()],
                content.as_document().unwrap(),
            ),
        }
    }
}
