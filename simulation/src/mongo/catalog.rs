//! Operations on the catalog of a cluster: one sharded collection beside the accounts is created, renamed, resharded and
//! dropped. Each step reaches its member at another time, in the order of real servers, and writes go on wherever they can.

use std::collections::VecDeque;
use std::time::Duration;

use bson::{Bson, Document, doc};
use headwater_model::{CollectionUuid, Optime};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use tokio::time::Instant;

use super::cluster::send_cluster_time;
use super::operations::{Place, write};
use super::oplog::{Count, Effect, binary};
use super::set::{Mongo, Shared, lock};
use crate::trace;

/// The database. Its primary shard is the first one.
pub const DB: &str = "bank";
/// The collection in `config` in which the primary shard records an operation.
pub const COORDINATORS: &str = "system.sharding_ddl_coordinators";
/// The names that the collection may have. They are few, so that they recur.
pub const NAMES: [&str; 2] = ["orders", "sales"];
/// Shard `n` owns the keys from `n` times this.
const CHUNK: i64 = 1000;
/// The numbers of members: the config servers, then the shards.
const CONFIG: usize = 0;
const PRIMARY: usize = 1;

/// The collection, as a row names it.
#[derive(Clone, Copy, Debug)]
struct Row {
    name: &'static str,
    uuid: CollectionUuid,
    key: &'static str,
}

/// One entry of one member.
#[derive(Clone, Debug)]
enum Step {
    Begin(&'static str, Row),
    Create(String, CollectionUuid),
    /// Fills the copy of a resharding.
    Copy(Row, Row),
    Rename(CollectionUuid, &'static str),
    Drop(CollectionUuid),
    /// Replaces the row, with new chunks for a new UUID.
    Commit(Option<Row>),
    DeleteChunks(CollectionUuid),
    End,
}

/// The collection and the operation in progress.
pub struct Catalog {
    sets: Vec<Shared>,
    rng: SmallRng,
    row: Option<Row>,
    steps: VecDeque<(usize, Step)>,
    /// The entry of the first step, until a majority has it.
    written: Option<(Count, Optime)>,
    due: Instant,
    /// The members that take no writes.
    blocked: Vec<bool>,
    next_id: i64,
}

fn place(mongo: &Mongo, uuid: CollectionUuid) -> Option<Place> {
    let meta = mongo.oplog.meta(uuid, mongo.oplog.count())?;
    let (ns, key) = (format!("{}.{}", meta.db, meta.name), &["_id"]);
    Some(Place { ns, uuid, key })
}

fn in_config(mongo: &Mongo, name: &str) -> Option<Place> {
    place(mongo, mongo.oplog.named("config", name, mongo.oplog.count())?)
}

/// The deletes of the documents that match.
fn deletes(mongo: &Mongo, of: &Place, matches: impl Fn(&Document) -> bool) -> Vec<(Document, Effect)> {
    let all = mongo.oplog.documents(of.uuid, mongo.oplog.count(), 0);
    let found = all.filter(|(_, document)| matches(document));
    found.map(|(record, document)| of.delete(record, document)).collect()
}

fn transaction(mongo: &mut Mongo, operations: Vec<(Document, Effect)>) -> Count {
    let (operations, effects): (Vec<Document>, Vec<Effect>) = operations.into_iter().unzip();
    mongo.write(
        doc! { "op": "c", "ns": "admin.$cmd", "o": { "applyOps": operations } },
        effects,
    )
}

impl Catalog {
    /// `sets` begins with the config servers.
    pub fn new(sets: Vec<Shared>, mut rng: SmallRng) -> Catalog {
        let uuid = CollectionUuid(rng.random());
        Place::create(&mut lock(&sets[PRIMARY]), "config", COORDINATORS, uuid, &["_id"]);
        Catalog {
            blocked: vec![false; sets.len()],
            sets,
            rng,
            row: None,
            steps: VecDeque::new(),
            written: None,
            due: Instant::now(),
            next_id: 0,
        }
    }

    /// Whether no operation is in progress.
    pub fn is_idle(&self) -> bool {
        self.steps.is_empty()
    }

    /// One step. Writes and new operations begin while `goes_on`.
    pub fn tick(&mut self, goes_on: bool) {
        if goes_on && self.rng.random_ratio(1, 10) {
            self.insert();
        }
        // An operation lasts some seconds, and so does the pause after it.
        if goes_on && self.is_idle() && self.rng.random_ratio(1, 200) {
            self.begin();
        }
        if Instant::now() >= self.due {
            self.carry();
        }
    }

    fn insert(&mut self) {
        let Some(row) = self.row else { return };
        let keys = 0..CHUNK * (self.sets.len() - PRIMARY) as i64;
        let [k, q] = [(); 2].map(|()| self.rng.random_range(keys.clone()));
        let document = doc! { "_id": self.next_id, "k": k, "q": q };
        let owner = owner(&document, row);
        let mut shard = lock(&self.sets[owner]);
        if let Some(place) = place(&shard, row.uuid).filter(|_| shard.is_writable() && !self.blocked[owner]) {
            self.next_id += 1;
            let inserted = place.insert(&mut shard, document);
            write(&mut shard, inserted);
        }
    }

    fn begin(&mut self) {
        let mut shards: Vec<usize> = (PRIMARY + 1..self.sets.len()).collect();
        shards.shuffle(&mut self.rng);
        shards.push(PRIMARY);
        let each = |step: Step| shards.iter().map(|shard| (*shard, step.clone())).collect::<Vec<_>>();
        let commit = |row| vec![(CONFIG, Step::Commit(row))];
        let (uuid, name) = (
            CollectionUuid(self.rng.random()),
            NAMES[self.rng.random_range(0..NAMES.len())],
        );
        let old = self.row.unwrap_or(Row { name, uuid, key: "k" });
        let (kind, steps) = match self.row.map(|_| self.rng.random_range(0..3)) {
            None => (
                "createCollection",
                [each(Step::Create(name.to_owned(), uuid)), commit(Some(old))].concat(),
            ),
            Some(0) => {
                trace::mark("source: sharded collection dropped");
                let chunks = vec![(CONFIG, Step::DeleteChunks(old.uuid))];
                (
                    "dropCollection",
                    [commit(None), chunks, each(Step::Drop(old.uuid))].concat(),
                )
            }
            Some(1) => {
                trace::mark("source: sharded collection renamed");
                let name = NAMES[usize::from(old.name == NAMES[0])];
                (
                    "renameCollection",
                    [each(Step::Rename(old.uuid, name)), commit(Some(Row { name, ..old }))].concat(),
                )
            }
            Some(_) => {
                trace::mark("source: collection resharded");
                let key = if old.key == "k" { "q" } else { "k" };
                let new = Row { uuid, key, ..old };
                let copy = format!("system.resharding.{}", bson::Uuid::from_bytes(old.uuid.0));
                let steps = [
                    each(Step::Create(copy, uuid)),
                    each(Step::Copy(old, new)),
                    commit(Some(new)),
                    each(Step::Rename(uuid, old.name)),
                    vec![(CONFIG, Step::DeleteChunks(old.uuid))],
                ];
                ("reshardCollection", steps.concat())
            }
        };
        self.steps = [
            vec![(PRIMARY, Step::Begin(kind, old))],
            steps,
            vec![(PRIMARY, Step::End)],
        ]
        .concat()
        .into();
    }

    /// Writes the first step, again if an election takes it back, and goes on once a majority has it.
    fn carry(&mut self) {
        let Some((member, step)) = self.steps.front().cloned() else {
            return;
        };
        let set = self.sets[member].clone();
        let is_durable = self.written.and_then(|written| lock(&set).is_durable(written));
        match is_durable {
            Some(false) => {}
            None => {
                self.sets.iter().for_each(|other| _ = send_cluster_time(other, &set));
                let is_writable = lock(&set).is_writable();
                let count = is_writable.then(|| self.write(member, &step)).flatten();
                self.written = count.map(|count| (count, lock(&set).oplog.position(count)));
            }
            Some(true) => {
                self.sets.iter().for_each(|other| _ = send_cluster_time(&set, other));
                match step {
                    Step::Commit(row) if row.map(|row| row.uuid) == self.row.map(|row| row.uuid) => {
                        self.row = row;
                        self.blocked.fill(false);
                    }
                    Step::Commit(row) => self.row = row,
                    // After a resharding, one shard takes writes while another has not renamed yet.
                    Step::Rename(_, name) if self.row.is_some_and(|row| row.name == name) => {
                        self.blocked[member] = false
                    }
                    Step::End => self.blocked.fill(false),
                    _ => {}
                }
                self.steps.pop_front();
                self.written = None;
                self.due = Instant::now() + Duration::from_millis(self.rng.random_range(0..600));
            }
        }
    }

    fn write(&mut self, member: usize, step: &Step) -> Option<Count> {
        let copied = match step {
            Step::Copy(old, new) => self
                .documents(*old)
                .into_iter()
                .filter(|one| owner(one, *new) == member)
                .collect(),
            _ => Vec::new(),
        };
        match step {
            Step::Copy(..) | Step::Commit(None) => self.blocked.fill(true),
            Step::Rename(..) => self.blocked[member] = true,
            _ => {}
        }
        let mongo = &mut *lock(&self.sets[member]);
        let command = |uuid, o: Document| doc! { "op": "c", "ns": format!("{DB}.$cmd"), "ui": binary(uuid), "o": o };
        let operations = match step {
            Step::Begin(kind, row) => {
                let id = doc! { "namespace": format!("{DB}.{}", row.name), "operationType": *kind };
                let inserted = in_config(mongo, COORDINATORS)?.insert(mongo, doc! { "_id": id });
                return Some(write(mongo, inserted));
            }
            Step::Create(name, uuid) => {
                Place::create(mongo, DB, name, *uuid, &["_id"]);
                return Some(mongo.oplog.count());
            }
            Step::Rename(uuid, name) => {
                let now = mongo.oplog.count();
                let (mut meta, target) = (mongo.oplog.meta(*uuid, now)?.clone(), mongo.oplog.named(DB, name, now));
                let mut o = doc! { "renameCollection": format!("{DB}.{}", meta.name), "to": format!("{DB}.{name}"), "stayTemp": false };
                o.extend(target.map(|target| ("dropTarget".to_owned(), Bson::from(binary(target)))));
                (*name).clone_into(&mut meta.name);
                let dropped = target.map(|target| Effect::Meta(target, None));
                let effects = dropped.into_iter().chain([Effect::Meta(*uuid, Some(meta))]);
                return Some(mongo.write(command(*uuid, o), effects.collect()));
            }
            Step::Drop(uuid) => {
                let name = mongo.oplog.meta(*uuid, mongo.oplog.count())?.name.clone();
                return Some(mongo.write(command(*uuid, doc! { "drop": name }), vec![Effect::Meta(*uuid, None)]));
            }
            Step::Copy(_, new) => {
                let copy = place(mongo, new.uuid)?;
                copied
                    .into_iter()
                    .map(|document| copy.insert(mongo, document))
                    .collect()
            }
            Step::Commit(new) => self.commit(mongo, *new)?,
            Step::DeleteChunks(uuid) => {
                let uuid = Bson::from(binary(*uuid));
                deletes(mongo, &in_config(mongo, "chunks")?, |chunk| {
                    chunk.get("uuid") == Some(&uuid)
                })
            }
            Step::End => deletes(mongo, &in_config(mongo, COORDINATORS)?, |_| true),
        };
        Some(transaction(mongo, operations))
    }

    fn commit(&self, config: &mut Mongo, new: Option<Row>) -> Option<Vec<(Document, Effect)>> {
        let (rows, chunks) = (in_config(config, "collections")?, in_config(config, "chunks")?);
        let old = self.row.map(|old| Bson::from(binary(old.uuid)));
        let mut operations = deletes(config, &rows, |row| row.get("uuid") == old.as_ref());
        let Some(Row { name, uuid, key }) = new else {
            return Some(operations);
        };
        let row = doc! { "_id": format!("{DB}.{name}"), "uuid": binary(uuid), "key": { key: 1 } };
        operations.push(rows.insert(config, row));
        for shard in (0..self.sets.len() - PRIMARY).filter(|_| self.row.is_none_or(|old| old.uuid != uuid)) {
            let min = if shard == 0 {
                Bson::MinKey
            } else {
                Bson::Int64(shard as i64 * CHUNK)
            };
            let chunk = doc! { "_id": format!("{uuid} {shard}"), "uuid": binary(uuid), "min": { key: min }, "shard": format!("sh{shard}") };
            operations.push(chunks.insert(config, chunk));
        }
        Some(operations)
    }

    fn documents(&self, row: Row) -> Vec<Document> {
        let of_shard = |shard: &Shared| {
            let shard = lock(shard);
            let all = shard.oplog.documents(row.uuid, shard.oplog.count(), 0);
            all.map(|(_, document)| document.clone()).collect::<Vec<_>>()
        };
        self.sets[PRIMARY..].iter().flat_map(of_shard).collect()
    }
}

/// The member that owns a document.
fn owner(document: &Document, row: Row) -> usize {
    PRIMARY + (document.get_i64(row.key).unwrap_or_default() / CHUNK) as usize
}
