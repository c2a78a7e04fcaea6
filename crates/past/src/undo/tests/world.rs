//! Generates the history of a shop: its changes as a replay gives them, and its data with and without the accident.

use std::collections::BTreeMap;
use std::rc::Rc;

use bson::{Bson, Document, doc};
use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace, Ts};
use headwater_oplog::key::DocumentKey;
use headwater_oplog::record::{CappedOrder, Change, ChangeBody, Record};
use headwater_protocol::past::Operation;

use crate::hashing::hash;
use crate::replay::{Detail, Event, Origin, Redefined};

/// The documents of each collection at the begin.
pub const SIZE: i32 = 600;
const COLLECTIONS: &str =
    "shop.users shop.products shop.orders shop.carts shop.tokens shop.report crm.leads crm.notes hr.staff wiki.pages";
/// Times are milliseconds since this second.
const EPOCH: i64 = 1_800_000_000;

/// The states of the data share the documents that are equal.
pub type Data = BTreeMap<(Rc<str>, i32), Rc<Document>>;
type Edit = Rc<dyn Fn(i32, &mut Document)>;

#[derive(Clone)]
enum Action {
    Insert(Rc<Document>),
    Update(Edit),
    Replace(Edit),
    Delete,
    /// A change of a definition, with whether it sets a TTL.
    Define(Operation, bool),
}

struct Planned {
    ms: i64,
    name: Rc<str>,
    id: i32,
    action: Action,
    origin: Option<Origin>,
    is_bad: bool,
}

/// Plans writes in any order.
pub struct World {
    planned: Vec<Planned>,
    random: u64,
    /// The time of the next write.
    pub ms: i64,
    /// The time between two writes. With 0 they are a statement or a bulk.
    pace: i64,
    sessions: Vec<u128>,
    transaction: Option<i64>,
    pub is_bad: bool,
    next_id: i32,
}

/// What a world has come to.
pub struct History {
    /// Each change, with whether it belongs to the accident.
    pub events: Vec<(Event, bool)>,
    writes: Vec<Planned>,
    start: Data,
    pub real: Data,
    pub clean: Data,
}

impl History {
    /// The data at a position.
    pub fn at(&self, position: Ts) -> Data {
        let mut data = self.start.clone();
        let earlier = self
            .writes
            .iter()
            .zip(&self.events)
            .take_while(|(_, (event, _))| event.at <= position);
        earlier.for_each(|(write, _)| _ = write.apply(&mut data));
        data
    }

    /// Each change with its document before and after it.
    pub fn versions(&self) -> impl Iterator<Item = (&Event, [Option<Bytes>; 2])> {
        let mut data = self.start.clone();
        self.writes.iter().zip(&self.events).map(move |(write, (event, _))| {
            let state = |data: &Data| data.get(&(write.name.clone(), write.id)).map(|one| encoded(one));
            let before = state(&data);
            write.apply(&mut data);
            (event, [before, state(&data)])
        })
    }
}

pub fn position(ms: i64) -> Ts {
    Ts::new((EPOCH + ms.div_euclid(1000)) as u32, 0)
}

pub fn encoded(document: &Document) -> Bytes {
    document.to_vec().unwrap().into()
}

pub fn key(id: i32) -> DocumentKey {
    DocumentKey::of_document(&encoded(&doc! { "_id": id })).unwrap()
}

pub fn uuid(name: &str) -> CollectionUuid {
    CollectionUuid(u128::from(hash(&[name.as_bytes()])).to_be_bytes())
}

pub fn sizes() -> impl Iterator<Item = (Namespace, u64)> {
    COLLECTIONS
        .split(' ')
        .map(|name| (Namespace::parse(name).unwrap(), SIZE as u64))
}

fn document(id: i32) -> Document {
    let mut document = doc! {
        "_id": id, "price": id + 1, "tier": id % 3, "tags": [1, 2], "prefs": { "spam": id % 2, "lang": id % 3 }, "stock": 0,
    };
    document.extend((0..6).map(|bit| (format!("f{bit}"), Bson::from(id >> bit & 1))));
    document
}

thread_local! {
    static START: Data = {
        let documents = Vec::from_iter((0..SIZE).map(|id| Rc::new(document(id))));
        let of = |name: &str| Vec::from_iter((0..).zip(&documents).map(|(id, one)| ((name.into(), id), one.clone())));
        COLLECTIONS.split(' ').flat_map(of).collect()
    };
}

/// The difference between two documents, as servers log it.
fn diff(old: &Document, new: &Document) -> Document {
    let (mut deleted, mut updated, mut inserted, mut nested) = (doc! {}, doc! {}, doc! {}, doc! {});
    deleted.extend(
        old.keys()
            .filter(|name| !new.contains_key(name))
            .map(|name| (name.clone(), Bson::from(false))),
    );
    for (name, value) in new {
        match (old.get(name), value) {
            (Some(same), _) if same == value => None,
            (Some(Bson::Document(old)), Bson::Document(new)) => nested.insert(format!("s{name}"), diff(old, new)),
            (Some(_), _) => updated.insert(name, value),
            (None, _) => inserted.insert(name, value),
        };
    }
    let sections = [("d", deleted), ("u", updated), ("i", inserted)]
        .into_iter()
        .filter(|(_, fields)| !fields.is_empty());
    sections
        .map(|(name, fields)| (name.to_owned(), fields.into()))
        .chain(nested)
        .collect()
}

impl World {
    pub fn new(seed: u64) -> World {
        World {
            planned: Vec::new(),
            random: seed,
            ms: 0,
            pace: 0,
            sessions: Vec::new(),
            transaction: None,
            is_bad: false,
            next_id: 1_000_000,
        }
    }

    /// A random number below `end`.
    pub fn below(&mut self, end: i64) -> i64 {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as i64 % end
    }

    /// The next writes come from these sessions, or have none, and are so many milliseconds apart.
    pub fn by(&mut self, sessions: impl IntoIterator<Item = u128>, pace: i64) -> &mut World {
        (self.sessions, self.pace, self.transaction) = (sessions.into_iter().collect(), pace, None);
        self
    }

    pub fn in_transaction(&mut self) -> &mut World {
        self.transaction = Some(self.below(1 << 30));
        self
    }

    pub fn wait(&mut self, ms: i64) -> &mut World {
        self.ms += ms;
        self
    }

    /// Plans writes that are not part of the accident, so long after the present time.
    pub fn meanwhile(&mut self, after: i64, writes: impl FnOnce(&mut World) -> &mut World) -> &mut World {
        let (ms, is_bad) = (self.ms, std::mem::take(&mut self.is_bad));
        writes(self.wait(after).by([], 0));
        (self.ms, self.is_bad) = (ms, is_bad);
        self.by([], 0)
    }

    fn plan(&mut self, name: &str, ids: impl IntoIterator<Item = i32>, action: Action) -> &mut World {
        for id in ids {
            let count = self.sessions.len() as i64;
            // A pool prefers the sessions that it used last.
            let session = (count > 0).then(|| self.below(count).min(self.below(count)) as usize);
            let origin = session.map(|number| Origin {
                session: self.sessions[number] << 64,
                number: self.transaction.unwrap_or(self.planned.len() as i64),
                is_transaction: self.transaction.is_some(),
            });
            let (ms, name, action, is_bad) = (self.ms, name.into(), action.clone(), self.is_bad);
            self.planned.push(Planned {
                ms,
                name,
                id,
                action,
                origin,
                is_bad,
            });
            self.ms += self.pace;
        }
        self
    }

    pub fn insert(&mut self, name: &str, ids: impl IntoIterator<Item = i32>) -> &mut World {
        self.plan(name, ids, Action::Insert(Rc::default()))
    }

    /// Inserts one document with a new id and these fields.
    pub fn add_with(&mut self, name: &str, fields: Document) -> &mut World {
        self.next_id += 1;
        self.plan(name, [self.next_id - 1], Action::Insert(Rc::new(fields)))
    }

    /// Inserts documents with new ids.
    pub fn add(&mut self, name: &str, count: i32) -> &mut World {
        self.next_id += count;
        self.insert(name, self.next_id - count..self.next_id)
    }

    pub fn delete(&mut self, name: &str, ids: impl IntoIterator<Item = i32>) -> &mut World {
        self.plan(name, ids, Action::Delete)
    }

    pub fn update(
        &mut self,
        name: &str,
        ids: impl IntoIterator<Item = i32>,
        edit: impl Fn(i32, &mut Document) + 'static,
    ) -> &mut World {
        self.plan(name, ids, Action::Update(Rc::new(edit)))
    }

    /// Gives a field a value that no other write uses.
    pub fn set(&mut self, name: &str, ids: impl IntoIterator<Item = i32>, field: &str) -> &mut World {
        let (field, value) = (field.to_owned(), self.planned.len() as i32 + 10_000);
        self.update(name, ids, move |_, document| _ = document.insert(&field, value))
    }

    /// Gives a field another value in each document.
    pub fn scramble(&mut self, name: &str, ids: impl IntoIterator<Item = i32>, field: &'static str) -> &mut World {
        let value = self.planned.len() as i32;
        self.update(name, ids, move |id, document| _ = document.insert(field, -id - value))
    }

    pub fn replace(&mut self, name: &str, ids: impl IntoIterator<Item = i32>) -> &mut World {
        self.replace_with(name, ids, |_, document| _ = document.insert("price", -1))
    }

    pub fn replace_with(
        &mut self,
        name: &str,
        ids: impl IntoIterator<Item = i32>,
        edit: impl Fn(i32, &mut Document) + 'static,
    ) -> &mut World {
        self.plan(name, ids, Action::Replace(Rc::new(edit)))
    }

    pub fn define(&mut self, name: &str, operation: Operation) -> &mut World {
        self.by([], 0).plan(name, [0], Action::Define(operation, false))
    }

    pub fn set_ttl(&mut self, name: &str, operation: Operation) -> &mut World {
        self.by([], 0).plan(name, [0], Action::Define(operation, true))
    }

    /// An application with a pool of sessions, and a second one without retryable writes.
    pub fn traffic(&mut self, [from, to]: [i64; 2], per_second: i64, pool: std::ops::Range<u128>) {
        self.ms = from;
        while self.ms < to {
            let (id, pause) = ([self.below(SIZE.into()) as i32], self.below(2000 / per_second + 1));
            let kind = self.wait(pause).by(pool.clone(), 0).below(100);
            match kind {
                0..25 => self.set("shop.users", id, "logins"),
                25..40 => self.set("shop.products", id, "stock"),
                40..52 => self.add("shop.orders", 1),
                52..60 => self
                    .in_transaction()
                    .set("shop.orders", id, "status")
                    .add("shop.carts", 1),
                60..62 => self.delete("shop.carts", id),
                62..64 => self.set("shop.users", id, "plan"),
                64..70 => self.set("shop.users", id, &format!("visits{:04}", self.planned.len())),
                70..88 => self.by([], 0).set("shop.users", id, "seen"),
                _ => self.by([], 0).set("shop.products", id, "views"),
            };
        }
    }

    pub fn finish(mut self) -> History {
        self.planned.sort_by_key(|write| write.ms);
        let start = START.with(Data::clone);
        let (mut real, mut clean, mut events, mut last) = (start.clone(), start.clone(), Vec::new(), (Ts::ZERO, None));
        let (mut writes, has_accident) = (Vec::new(), self.planned.iter().any(|write| write.is_bad));
        for write in self.planned {
            let Some((operation, detail)) = write.apply(&mut real) else {
                continue;
            };
            if has_accident && !write.is_bad {
                write.apply(&mut clean);
            }
            let transaction = write
                .origin
                .filter(|origin| origin.is_transaction)
                .map(|origin| origin.number);
            if transaction.is_none() || transaction != last.1 {
                last = (Ts(position(write.ms).max(last.0).0 + 1), transaction);
            }
            let event = Event {
                at: last.0,
                millisecond: write.ms.rem_euclid(1000) as u16,
                operation,
                namespace: Namespace::parse(&write.name).unwrap(),
                renamed_to: None,
                collection: uuid(&write.name),
                origin: write.origin,
                is_migration: false,
                detail,
                after: None,
            };
            events.push((event, write.is_bad));
            writes.push(write);
        }
        History {
            events,
            writes,
            start,
            real,
            clean,
        }
    }
}

impl Planned {
    /// `None` if it changes nothing, so that the oplog lacks it.
    fn apply(&self, data: &mut Data) -> Option<(Operation, Detail)> {
        let (place, order) = ((self.name.clone(), self.id), CappedOrder::None);
        let whole = |document: &Document| Record::Document {
            doc: encoded(document),
            place: order,
        };
        let (operation, record) = match &self.action {
            Action::Insert(_) if data.contains_key(&place) => return None,
            Action::Insert(fields) => {
                let mut document = doc! { "_id": self.id };
                document.extend(Document::clone(fields));
                (Operation::Insert, whole(data.entry(place).or_insert(Rc::new(document))))
            }
            Action::Delete => data.remove(&place).map(|_| (Operation::Delete, Record::Deleted))?,
            Action::Replace(edit) => {
                edit(self.id, Rc::make_mut(data.get_mut(&place)?));
                (Operation::Update, whole(&data[&place]))
            }
            Action::Update(edit) => {
                let old = data.get(&place)?.clone();
                edit(self.id, Rc::make_mut(data.get_mut(&place)?));
                let body = ChangeBody::V2(encoded(
                    &Some(diff(&old, &data[&place])).filter(|diff| !diff.is_empty())?,
                ));
                (
                    Operation::Update,
                    Record::Changes(vec![Change {
                        body,
                        upsert: None,
                        place: order,
                    }]),
                )
            }
            Action::Define(operation, sets_expiry) => {
                if *operation == Operation::Drop {
                    data.retain(|(name, _), _| *name != self.name);
                }
                let redefined = Redefined {
                    before: None,
                    indexes: vec!["i".to_owned()],
                    sets_expiry: *sets_expiry,
                };
                return Some((*operation, Detail::Definition(Box::new(redefined))));
            }
        };
        Some((operation, Detail::Document(key(self.id), record)))
    }
}
