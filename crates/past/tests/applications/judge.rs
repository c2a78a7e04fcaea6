//! Compares the data after an undo with the replay without the accident, field by field.
//!
//! A difference is a write of the accident that **remains** if the value is the accident's, and else a good write that is **lost**.
//! Time stamps get no allowance: the later one must stay, and without a later one the earlier must return. A good write counts even
//! if it was computed from damaged data. So if it updated a document that the accident inserted, only a conflict is right.
//! Incidental writes may stay or go.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use bson::{Bson, Document};
use headwater_protocol::past::Operation;
use headwater_protocol::undo::{UndoConflict, UndoView};

use crate::apart::indistinct;
use crate::model::{Data, Fields, Item, Model, Place, Write, difference, fields, set};
use crate::recording::Label;

/// What an undo would do.
#[derive(Default)]
pub struct Plan {
    pub view: UndoView,
    pub conflicts: Vec<UndoConflict>,
    pub writes: Vec<PlannedWrite>,
}

pub struct PlannedWrite {
    pub namespace: String,
    pub present: Option<Document>,
    pub wanted: Option<Document>,
}

/// The counts are of writes.
#[derive(Default)]
pub struct Verdict {
    pub exits_with_zero: bool,
    /// Good writes that are lost, and that the oplog can tell apart.
    pub lost: usize,
    pub lost_twins: usize,
    /// Writes of the accident that remain.
    pub remaining: usize,
    /// Those of them that the oplog can tell apart.
    pub remaining_distinct: usize,
    /// Those of them that no conflict names.
    pub remaining_unnamed: usize,
    /// The lost writes, the remaining ones and the conflicts by their kind, for people.
    pub faults: BTreeMap<String, usize>,
}

impl Verdict {
    pub fn is_finished(&self) -> bool {
        self.lost == 0 && self.remaining == 0
    }

    pub fn is_finished_but_for_conflicts(&self) -> bool {
        self.lost == 0 && self.remaining_unnamed == 0
    }

    pub fn is_false_success(&self) -> bool {
        self.exits_with_zero && self.remaining_distinct > 0
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let code = if self.exits_with_zero { 0 } else { 12 };
        write!(
            f,
            "exit code {code}, lost {} and {} twins, ",
            self.lost, self.lost_twins
        )?;
        write!(
            f,
            "remaining {} ({} distinct, {} unnamed) ",
            self.remaining, self.remaining_distinct, self.remaining_unnamed
        )?;
        write!(f, "{:?}", self.faults)
    }
}

pub struct Judge<'a> {
    model: &'a Model,
    indistinct: BTreeSet<usize>,
    /// The numbers of the writes of each item.
    trails: BTreeMap<&'a Place, Vec<usize>>,
}

impl<'a> Judge<'a> {
    pub fn new(model: &'a Model) -> Judge<'a> {
        let mut trails = BTreeMap::<_, Vec<_>>::new();
        for (number, write) in model.writes.iter().enumerate() {
            trails.entry(&write.place).or_default().push(number);
        }
        Judge {
            model,
            indistinct: indistinct(&model.writes),
            trails,
        }
    }

    pub fn distinct_good_writes(&self) -> impl Iterator<Item = &Write> {
        let distinct = self
            .model
            .writes
            .iter()
            .enumerate()
            .filter(|(number, _)| !self.indistinct.contains(number));
        distinct
            .map(|(_, write)| write)
            .filter(|write| write.label == Label::Good)
    }

    pub fn verdict(&self, plan: &Plan) -> Verdict {
        let mut data = self.after(plan);
        let rejected = self.reject_duplicates(&mut data);
        let wronged: BTreeSet<usize> = self
            .trails
            .keys()
            .flat_map(|place| self.wronged(place, &data))
            .collect();

        let mut verdict = Verdict {
            exits_with_zero: plan.view.is_complete() && rejected.is_empty(),
            ..Verdict::default()
        };
        for number in wronged {
            let write = &self.model.writes[number];
            let is_distinct = !self.indistinct.contains(&number);
            match write.label {
                Label::Incidental => continue,
                Label::Accident => {
                    let is_named =
                        rejected.contains(&write.place) || plan.conflicts.iter().any(|one| names(one, &write.place));
                    verdict.remaining += 1;
                    verdict.remaining_distinct += usize::from(is_distinct);
                    verdict.remaining_unnamed += usize::from(!is_named);
                }
                _ if is_distinct => verdict.lost += 1,
                _ => verdict.lost_twins += 1,
            }
            let kind = format!("{:?} {:?} in {}", write.label, write.operation, write.place.0);
            *verdict.faults.entry(kind).or_default() += 1;
        }
        for conflict in &plan.conflicts {
            let kind = format!(
                "{:?} {}",
                conflict.kind,
                conflict.path.as_ref().unwrap_or(&conflict.namespace)
            );
            *verdict.faults.entry(kind).or_default() += 1;
        }
        verdict
    }

    fn after(&self, plan: &Plan) -> Data {
        let mut data = self.model.real.clone();
        for step in &plan.view.definitions {
            let index = step
                .strip_prefix("create index ")
                .and_then(|rest| rest.rsplit_once(" of "));
            let place = match (index, step.strip_prefix("create collection ")) {
                (Some((name, namespace)), _) => (namespace.to_owned(), Item::Index(name.to_owned())),
                (_, Some(namespace)) => (namespace.to_owned(), Item::Collection),
                _ => panic!("the model does not know the step {step}"),
            };
            set(&mut data, &place, self.model.dropped.get(&place).cloned());
        }

        for PlannedWrite {
            namespace,
            present,
            wanted,
        } in &plan.writes
        {
            let place = (
                namespace.clone(),
                Item::of(present.as_ref().or(wanted.as_ref()).unwrap()),
            );
            let [present, wanted] = [present, wanted].map(|state| state.as_ref().map(fields).map(Rc::new));
            assert_eq!(
                set(&mut data, &place, wanted),
                present,
                "the two replays differ in {place:?}"
            );
        }
        data
    }

    /// Takes back the writes that a unique index would reject, as far as documents have all its fields. They become conflicts.
    fn reject_duplicates(&self, data: &mut Data) -> BTreeSet<Place> {
        let mut rejected = BTreeSet::new();
        for ((namespace, item), spec) in data.iter() {
            let is_unique = matches!(item, Item::Index(_)) && spec.get("unique") == Some(&Bson::Boolean(true));
            if !is_unique || spec.contains_key("partialFilterExpression") {
                continue;
            }

            let mut holders = BTreeMap::<Vec<String>, Vec<&Place>>::new();
            for (place, document) in data
                .iter()
                .filter(|(place, _)| place.0 == *namespace && matches!(place.1, Item::Document(_)))
            {
                let paths = spec.keys().filter_map(|path| path.strip_prefix("key."));
                let plain = |path: &str| document.get(path).filter(|value| value.as_document().is_none());
                if let Some(key) = paths.map(|path| plain(path).map(Bson::to_string)).collect() {
                    holders.entry(key).or_default().push(place);
                }
            }
            let duplicates = holders.into_values().filter(|places| places.len() > 1).flatten();
            rejected.extend(
                duplicates
                    .filter(|place| data.get(*place) != self.model.real.get(*place))
                    .cloned(),
            );
        }

        for place in &rejected {
            set(data, place, self.model.real.get(place).cloned());
        }
        rejected
    }

    /// The writes of an item that remain or are lost.
    fn wronged(&self, place: &Place, data: &Data) -> Vec<usize> {
        let [found, clean, real] = [data, &self.model.clean, &self.model.real].map(|data| data.get(place));
        let is_needed = || self.model.clean.keys().any(|other| other.0 == place.0);

        match (found, clean) {
            (Some(found), Some(clean)) if Rc::ptr_eq(found, clean) => Vec::new(),
            (Some(found), Some(clean)) => self.wronged_fields(place, found, clean),
            // Without the accident, a good insert would have created the collection.
            (Some(_), None) if place.1 == Item::Collection && is_needed() => Vec::new(),
            (Some(_), None) if real.is_none() => Vec::from_iter(self.last(place, |_| true)),
            (None, None) if real.is_none() => Vec::new(),
            (None, _) if real.is_some() => {
                let trail = self.trails[place].iter().copied();
                let inserted = self.last(place, |write| write.operation == Operation::Insert);
                let mut wronged =
                    Vec::from_iter(trail.filter(|number| Some(*number) >= inserted && !self.is_bad(*number)));
                if clean.is_some() && inserted.is_some_and(|number| self.is_bad(number)) {
                    wronged.extend(self.last(place, |write| write.operation == Operation::Delete));
                }
                wronged
            }
            _ => {
                let cause = self.last(place, |write| {
                    write.label == Label::Accident && write.operation != Operation::Update
                });
                vec![cause.unwrap()]
            }
        }
    }

    fn wronged_fields(&self, place: &Place, found: &Fields, clean: &Fields) -> Vec<usize> {
        let cause = |(path, value): (String, Option<Bson>)| {
            let touches = |write: &Write| write.operation == Operation::Insert || write.changed.contains_key(&path);
            let is_untouched = self
                .model
                .real
                .get(place)
                .is_some_and(|real| real.get(&path) == value.as_ref());
            let bad = self.last(place, |write| {
                let is_its_value = write.changed.get(&path).and_then(Option::as_ref) == value.as_ref();
                write.label == Label::Accident && touches(write) && (is_untouched || is_its_value)
            });
            let good = self.last(place, |write| write.label != Label::Accident && touches(write));

            // If the accident's value has returned over a later write, both are wronged.
            let is_lost = bad.is_none() || !is_untouched && good > bad;
            [bad, if is_lost { good } else { None }]
        };
        difference(clean, found).into_iter().flat_map(cause).flatten().collect()
    }

    fn last(&self, place: &Place, fits: impl Fn(&Write) -> bool) -> Option<usize> {
        self.trails[place]
            .iter()
            .copied()
            .rfind(|number| fits(&self.model.writes[*number]))
    }

    fn is_bad(&self, number: usize) -> bool {
        self.model.writes[number].label == Label::Accident
    }
}

fn names(conflict: &UndoConflict, (namespace, item): &Place) -> bool {
    let parsed = |id: &str| serde_json::from_str::<serde_json::Value>(id).ok();
    conflict.namespace == *namespace
        && match (&conflict.id, item) {
            (Some(named), Item::Document(id)) => parsed(named) == parsed(id),
            (None, Item::Collection | Item::Index(_)) => true,
            _ => false,
        }
}
