use std::collections::BTreeMap;
use std::sync::Arc;

use bson::{DateTime, Document, Timestamp, Uuid, doc};
use bytes::Bytes;
use headwater_head::{Begin, Image};
use headwater_model::{Incarnation, Optime};
use headwater_store::memory_blocks::MemoryBlocks;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;

const DOCUMENTS: i32 = 500;
const BEGIN: u32 = 10_000;
const LIFETIME: u32 = 3600;

/// A head with its watch, and the losses so far by their beginnings.
struct Watched {
    blocks: Arc<MemoryBlocks>,
    head: Head,
    watch: HeadLosses,
    losses: BTreeMap<Ts, Loss>,
}

impl Watched {
    fn new() -> Watched {
        let begin = Begin {
            tail_after: Optime::ZERO,
            begin_applying: Optime::ZERO,
        };
        let blocks = Arc::new(MemoryBlocks::new());
        let mut head = Head::new(blocks.clone(), "8.0.0", begin).unwrap();
        head.set_consistent_from(Optime::ZERO);
        Watched {
            watch: HeadLosses::default().resume(LossLimits::default(), &head),
            blocks,
            head,
            losses: BTreeMap::new(),
        }
    }

    async fn apply(&mut self, entry: &Bytes) {
        let outlook = self.watch.before(entry, &self.head).await;
        self.head.apply(entry.clone()).unwrap();
        if let Some(loss) = self.watch.after(outlook, entry, &mut self.head)
            && self
                .losses
                .get(&loss.before)
                .is_none_or(|known| known.until < loss.until)
        {
            self.losses.insert(loss.before, loss);
        }
    }

    async fn manifest(&mut self) -> Vec<u8> {
        self.head.count_for_images().await.unwrap();
        self.head.set_notes(serde_json::to_string(&self.watch).ok());
        let image = self.head.image(&"shop/rs0".parse().unwrap(), Incarnation(1)).await;
        image.unwrap().encode().unwrap()
    }

    async fn restart_from(&mut self, manifest: &[u8]) {
        let image = Image::decode(manifest).unwrap();
        self.head = Head::open(self.blocks.clone(), image).await.unwrap();
        let remembered: HeadLosses = serde_json::from_str(&self.head.take_notes().unwrap()).unwrap();
        self.watch = remembered.resume(LossLimits::default(), &self.head);
    }
}

/// Writes an oplog. Each name has a UUID, and the `_id`s of its documents.
struct Source {
    oplog: Vec<Bytes>,
    now: Timestamp,
    collections: BTreeMap<String, (Uuid, Vec<i32>)>,
}

impl Source {
    fn new() -> Source {
        Source {
            oplog: Vec::new(),
            now: Timestamp {
                time: BEGIN,
                increment: 0,
            },
            collections: BTreeMap::new(),
        }
    }

    /// One collection whose documents expire an hour after the begin.
    fn with_expiring(name: &str) -> Source {
        let mut source = Source::new();
        source.create_expiring(name);
        source.insert(name, DOCUMENTS);
        source
    }

    fn write(&mut self, name: &str, fields: Document) {
        self.now.increment += 1;
        let mut entry = doc! { "ns": format!("shop.{name}"), "ts": self.now, "t": 1_i64, "v": 2 };
        if let Some((uuid, _)) = self.collections.get(name) {
            entry.insert("ui", *uuid);
        }
        entry.extend(fields);
        self.oplog.push(entry.to_vec().unwrap().into());
    }

    fn command(&mut self, name: &str, command: Document) {
        self.write(name, doc! { "op": "c", "ns": "shop.$cmd", "o": command });
    }

    fn wait(&mut self, seconds: u32) {
        self.now.time += seconds;
        self.write("", doc! { "op": "n", "ns": "", "o": {} });
    }

    fn create(&mut self, name: &str) {
        let uuid = Uuid::from_bytes((self.oplog.len() as u128 + 1).to_be_bytes());
        self.collections.insert(name.to_owned(), (uuid, Vec::new()));
        self.command(name, doc! { "create": name });
    }

    fn create_expiring(&mut self, name: &str) {
        self.create(name);
        let index =
            doc! { "createIndexes": name, "v": 2, "key": { "at": 1 }, "name": "ttl", "expireAfterSeconds": LIFETIME };
        self.command(name, index);
    }

    fn insert(&mut self, name: &str, count: i32) {
        let at = DateTime::from_millis(i64::from(self.now.time) * 1000);
        for _ in 0..count {
            let id = self.oplog.len() as i32;
            self.collections.get_mut(name).unwrap().1.push(id);
            self.write(name, doc! { "op": "i", "o": { "_id": id, "at": at } });
        }
    }

    fn delete(&mut self, name: &str, percent: usize) {
        let ids = &mut self.collections.get_mut(name).unwrap().1;
        for id in Vec::from_iter(ids.drain(..ids.len() * percent / 100)) {
            self.write(name, doc! { "op": "d", "o": { "_id": id } });
        }
    }

    fn drop(&mut self, name: &str) {
        self.command(name, doc! { "drop": name });
        self.collections.remove(name);
    }

    fn out(&mut self, name: &str, count: i32) {
        let temporary = "tmp.agg_out.1";
        self.create(temporary);
        self.insert(temporary, count);

        let mut rename = doc! { "renameCollection": format!("shop.{temporary}"), "to": format!("shop.{name}") };
        if let Some((replaced, _)) = self.collections.get(name) {
            rename.insert("dropTarget", *replaced);
        }
        self.command(temporary, rename);
        let result = self.collections.remove(temporary).unwrap();
        self.collections.insert(name.to_owned(), result);
    }

    async fn watched(&self) -> Watched {
        let mut watched = Watched::new();
        for entry in &self.oplog {
            watched.apply(entry).await;
        }
        watched
    }

    async fn reasons(&self) -> Vec<String> {
        let losses = self.watched().await.losses;
        losses.into_values().map(|loss| loss.reason).collect()
    }

    async fn emptied_after(mut self, name: &str, seconds: u32) -> Vec<String> {
        self.wait(seconds);
        self.delete(name, 100);
        self.reasons().await
    }
}

#[tokio::test]
async fn expiry_and_compaction_are_no_loss() {
    for (name, seconds) in [("sessions", LIFETIME + 30), ("enxcol_.patients.esc", 30)] {
        assert_eq!(Source::with_expiring(name).emptied_after(name, seconds).await, [""; 0]);
    }
}

#[tokio::test]
async fn an_early_deletion_and_a_drop_name_their_collection_however_long_ago_they_were() {
    assert_eq!(
        Source::with_expiring("sessions").emptied_after("sessions", 30).await,
        ["500 of 500 documents disappeared at the source within 10 min, from shop.sessions"]
    );

    let mut source = Source::with_expiring("orders");
    source.drop("orders");
    source.wait(86_400);
    assert!(source.reasons().await[0].ends_with("from shop.orders"));
}

#[tokio::test]
async fn expiry_by_a_changed_rule_or_date_is_a_loss_also_for_a_head_without_notes() {
    for (changes_rule, forgets) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut source = Source::with_expiring("sessions");
        source.wait(LIFETIME / 2);
        if changes_rule {
            let change = doc! { "collMod": "sessions", "index": { "name": "ttl", "expireAfterSeconds": 1 } };
            source.command("sessions", change);
        } else {
            let update = doc! { "$v": 2, "diff": { "u": { "at": DateTime::from_millis(0) } } };
            for id in source.collections["sessions"].1.clone() {
                source.write("sessions", doc! { "op": "u", "o2": { "_id": id }, "o": &update });
            }
        }
        let mut watched = source.watched().await;
        if forgets {
            watched.watch = HeadLosses::default().resume(LossLimits::default(), &watched.head);
        }

        source.oplog.clear();
        source.wait(30);
        source.delete("sessions", 100);
        for entry in &source.oplog {
            watched.apply(entry).await;
        }
        assert_eq!(watched.losses.len(), 1, "{changes_rule}, {forgets}");
    }
}

#[tokio::test]
async fn dropping_a_result_of_out_is_a_loss_only_if_it_cannot_be_computed_again() {
    type Change = fn(&mut Source);
    let nothing: Change = |_| {};
    let cases: [(&str, Change, Change, bool); 5] = [
        ("untouched", nothing, nothing, false),
        ("replaces nothing", |source| source.create("view"), nothing, false),
        ("replaces documents", |source| source.out("view", 1), nothing, true),
        ("written to", nothing, |source| source.insert("view", 1), true),
        ("outlives another", nothing, |source| source.drop("tags"), true),
    ];

    for (name, before, after, is_loss) in cases {
        let mut source = Source::new();
        source.create("tags");
        source.create("samples");
        source.insert("samples", 100);
        before(&mut source);
        source.out("view", 200);
        after(&mut source);
        source.wait(30);
        source.drop("view");
        assert_eq!(source.reasons().await.len(), usize::from(is_loss), "{name}");
    }
}

fn random_source(random: &mut SmallRng) -> Source {
    let mut source = Source::new();
    for _ in 0..60 {
        let name = ["a", "b", "c", "sessions"][random.random_range(0..4)];
        let exists = source.collections.contains_key(name);
        match random.random_range(0..10) {
            0..=1 => source.wait([1, 3, 40, 300, 700, LIFETIME][random.random_range(0..6)]),
            2 => source.out(name, random.random_range(0..150)),
            _ if !exists && name == "sessions" => source.create_expiring(name),
            _ if !exists => source.create(name),
            3..=5 => source.insert(name, random.random_range(1..150)),
            6..=8 => source.delete(name, random.random_range(10..=100)),
            _ => source.drop(name),
        }
    }
    source
}

#[tokio::test]
async fn the_same_oplog_has_the_same_losses_wherever_a_head_writes_images_and_restarts() {
    let mut found = 0;
    for seed in 0..40 {
        let random = &mut SmallRng::seed_from_u64(seed);
        let source = random_source(random);
        let expected = source.watched().await.losses;
        found += expected.len();

        let mut watched = Watched::new();
        let mut image = (0, watched.manifest().await);
        let mut next = 0;
        while next < source.oplog.len() {
            let end = (next + random.random_range(1..120)).min(source.oplog.len());
            for entry in &source.oplog[next..end] {
                watched.apply(entry).await;
            }
            next = end;

            if random.random_bool(0.6) {
                image = (next, watched.manifest().await);
            }
            if random.random_bool(0.4) {
                watched.restart_from(&image.1).await;
                next = image.0;
            }
        }
        assert_eq!(watched.losses, expected, "seed {seed}");
    }
    assert!(found > 40, "the oplogs have only {found} losses");
}
