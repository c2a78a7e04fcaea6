//! Single scenarios: transactions across images, missing documents, initial syncs, faults, the cost of compactions.

use std::sync::Arc;

use bson::{Document, doc};
use bytes::Bytes;
use headwater_model::{Incarnation, Optime, Ts, limits};
use headwater_store::blocks::Blocks;
use headwater_store::memory_blocks::MemoryBlocks;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::compact::MissingDocument;
use crate::error::{ApplyError, HeadError};
use crate::head::{Begin, Head};
use crate::image::Image;
use crate::test_support::{at, block_on, bson_uuid, entry, image_of, key_of, raw, uuid};

mod costs;

struct Fixture {
    blocks: Arc<MemoryBlocks>,
    head: Head,
    clock: u64,
}

impl Fixture {
    fn starting(version: &str, begin_applying: Optime) -> Fixture {
        let blocks = Arc::new(MemoryBlocks::new());
        let begin = Begin {
            tail_after: at(1),
            begin_applying,
        };
        let head = Head::new(blocks.clone(), version, begin).unwrap();
        Fixture { blocks, head, clock: 1 }
    }

    /// A head that has collection 1.
    fn new() -> Fixture {
        let mut fixture = Fixture::starting("6.0.5", at(1));
        fixture.command(1, doc! { "create": "c" });
        fixture
    }

    fn blocks(&self) -> Arc<dyn Blocks> {
        self.blocks.clone()
    }

    fn apply(&mut self, op: &str, collection: Option<u8>, o: Document, more: Document) {
        self.clock += 1;
        self.head
            .apply(entry(self.clock, op, collection.map(uuid), o, more))
            .unwrap();
    }

    fn command(&mut self, collection: u8, o: Document) {
        self.apply("c", Some(collection), o, doc! {});
    }

    fn transact(&mut self, of: i64, previous: u64, o: Document) {
        self.apply("c", None, o, transaction(of, previous));
    }

    fn insert(&mut self, id: i32, value: &str) {
        self.apply("i", Some(1), doc! { "_id": id, "v": value }, doc! {});
    }

    fn update(&mut self, id: i32, field: &str, value: &str) {
        let o = doc! { "$v": 2, "diff": { "u": { field: value } } };
        self.apply("u", Some(1), o, doc! { "o2": { "_id": id } });
    }

    fn get(&self, id: i32) -> Option<Bytes> {
        block_on(self.head.get(uuid(1), &key_of(id))).unwrap()
    }

    fn flush(&mut self) {
        if let Some(job) = self.head.begin_flush() {
            let done = block_on(job.run(self.blocks())).unwrap();
            self.head.finish_flush(done);
        }
    }

    fn compact_fully(&mut self) -> Vec<MissingDocument> {
        self.flush();
        let mut missing = Vec::new();
        for job in self.head.force_compaction() {
            missing.extend(self.head.finish_compaction(block_on(job.run(self.blocks())).unwrap()));
        }
        missing
    }

    fn compact(&mut self) {
        for job in self.head.plan_compaction() {
            let done = block_on(job.run(self.blocks())).unwrap();
            self.head.finish_compaction(done);
        }
    }

    fn layers(&self) -> usize {
        self.head.collection(uuid(1)).unwrap().layers().len()
    }

    fn image(&mut self) -> Image {
        block_on(image_of(&mut self.head))
    }

    fn reopen(&mut self) {
        let image = Image::decode(&self.image().encode().unwrap()).unwrap();
        self.head = block_on(Head::open(self.blocks(), image)).unwrap();
    }
}

fn transaction(of: i64, previous: u64) -> Document {
    let ts = bson::Timestamp {
        time: 0,
        increment: previous as u32,
    };
    let term = if previous == 0 { -1i64 } else { 1 };
    doc! { "lsid": { "id": of }, "txnNumber": of, "prevOpTime": { "ts": ts, "t": term } }
}

fn inner_insert(id: i32) -> Document {
    doc! { "op": "i", "ns": "db.c", "ui": bson_uuid(uuid(1)), "o": { "_id": id } }
}

#[test]
fn an_image_written_inside_transactions_continues_them() {
    let mut fixture = Fixture::new();
    fixture.transact(1, 0, doc! { "applyOps": [inner_insert(1)], "partialTxn": true });
    let first = fixture.clock;
    fixture.transact(2, 0, doc! { "applyOps": [inner_insert(2)], "prepare": true });
    let prepared = fixture.clock;
    fixture.insert(10, "plain");
    let image = fixture.image();
    assert_eq!((image.applied, image.replay_from), (at(fixture.clock), at(first)));
    assert_eq!(image.totals.collections, 1);
    fixture.reopen();
    assert_eq!((fixture.get(1), fixture.get(2)), (None, None));
    fixture.transact(1, first, doc! { "applyOps": [inner_insert(3)], "count": 2i64 });
    assert!(fixture.get(1).is_some() && fixture.get(3).is_some() && fixture.get(2).is_none());
    fixture.reopen();
    let commit =
        doc! { "commitTransaction": 1, "commitTimestamp": bson::Timestamp { time: 0, increment: prepared as u32 } };
    fixture.transact(2, prepared, commit);
    assert!(fixture.get(2).is_some() && fixture.get(10).is_some());
    let image = fixture.image();
    assert_eq!((image.replay_from, image.open_transactions), (at(fixture.clock), None));
}

#[test]
fn a_transaction_belongs_to_the_cluster_time_at_which_it_commits_wherever_its_commit_lies() {
    let mut fixture = Fixture::new();
    let prepare = |fixture: &mut Fixture, id: i32| {
        let parts = doc! { "applyOps": [inner_insert(id)], "prepare": true };
        fixture.transact(i64::from(id), 0, parts);
        fixture.clock
    };
    let (within, beyond, gone) = (
        prepare(&mut fixture, 1),
        prepare(&mut fixture, 2),
        prepare(&mut fixture, 3),
    );
    let until = at(fixture.clock + 2).ts;
    let commit =
        |at: u32| doc! { "commitTransaction": 1, "commitTimestamp": bson::Timestamp { time: 0, increment: at } };
    let time = until.ordinal();
    let later = [
        entry(fixture.clock + 5, "c", None, commit(time), transaction(1, within)),
        entry(fixture.clock + 6, "c", None, commit(time + 1), transaction(2, beyond)),
        entry(
            fixture.clock + 7,
            "c",
            None,
            doc! { "abortTransaction": 1 },
            transaction(3, gone),
        ),
    ];
    let mut outlook = fixture.head.lookahead(until);
    assert_eq!(outlook.undecided_from(), Some(at(within).ts));
    for (entry, (left, from)) in later.iter().zip([(2, Some(beyond)), (1, Some(gone)), (0, None)]) {
        outlook.observe(entry).unwrap();
        assert_eq!(
            (outlook.undecided(), outlook.undecided_from()),
            (left, from.map(|n| at(n).ts))
        );
    }
    fixture.head.commit_early(&outlook.into_commits()).unwrap();
    let exact = |fixture: &Fixture| [1, 2, 3].map(|id| fixture.get(id).is_some());
    assert_eq!(exact(&fixture), [true, false, false]);
    // This state survives an image, and the commit entry does nothing when it is reached.
    fixture.reopen();
    assert!(fixture.head.is_ahead());
    assert_eq!(exact(&fixture), [true, false, false]);
    for entry in later {
        fixture.head.apply(entry).unwrap();
    }
    assert_eq!(exact(&fixture), [true, true, false]);
    assert!(!fixture.head.is_ahead());
    assert_eq!(fixture.image().open_transactions, None);
}

#[test]
fn entries_the_scan_has_read_only_count_as_the_beginning_of_transactions() {
    let mut fixture = Fixture::starting("6.0.5", at(3));
    fixture.transact(2, 0, doc! { "applyOps": [inner_insert(2)], "prepare": true });
    fixture.command(1, doc! { "create": "c" });
    assert_eq!(fixture.head.collections().count(), 0, "position 3 is not applied");
    fixture.command(1, doc! { "create": "c" });
    fixture.reopen();
    let commit = doc! { "commitTransaction": 1, "commitTimestamp": bson::Timestamp { time: 0, increment: 2 } };
    fixture.transact(2, 2, commit);
    assert!(fixture.get(2).is_some());
}

#[test]
fn an_image_shows_its_own_instant_though_entries_are_applied_while_it_is_written() {
    let mut fixture = Fixture::new();
    fixture.insert(1, "before");
    fixture.flush();
    fixture.update(1, "v", "at the image");
    let instant = fixture.clock;
    let job = fixture
        .head
        .begin_image(&"shop/rs0".parse().unwrap(), Incarnation(4))
        .unwrap();
    fixture.update(1, "v", "after");
    fixture.insert(2, "after");
    fixture.command(9, doc! { "create": "later" });
    let (image, flushed) = block_on(job.run(fixture.blocks())).unwrap();
    fixture.head.finish_flush(flushed);
    assert_eq!(fixture.get(1), Some(raw(&doc! { "_id": 1, "v": "after" })));
    assert_eq!((image.applied, image.incarnation), (at(instant), Incarnation(4)));
    let opened = block_on(Head::open(fixture.blocks(), image)).unwrap();
    assert_eq!(opened.collections().count(), 1);
    let get = |id: i32| block_on(opened.get(uuid(1), &key_of(id))).unwrap();
    assert_eq!(get(1), Some(raw(&doc! { "_id": 1, "v": "at the image" })));
    assert_eq!(get(2), None);
}

#[test]
fn a_stream_may_begin_early_but_not_in_another_incarnation() {
    let mut fixture = Fixture::new();
    fixture.insert(1, "a");
    let again = entry(
        fixture.clock,
        "i",
        Some(uuid(1)),
        doc! { "_id": 1, "v": "again" },
        doc! {},
    );
    assert_eq!(fixture.head.apply(again).unwrap(), at(fixture.clock));
    assert_eq!(fixture.get(1), Some(raw(&doc! { "_id": 1, "v": "a" })), "it is ignored");
    let other = entry(fixture.clock, "i", Some(uuid(1)), doc! { "_id": 2 }, doc! { "t": 2i64 });
    let fault = fixture.head.apply(other).unwrap_err();
    assert!(matches!(fault, ApplyError::OtherIncarnation { found, .. } if found == Optime::new(Ts(fixture.clock), 2)));
}

#[test]
fn an_entry_that_cannot_be_followed_leaves_the_head_as_it_was() {
    let mut fixture = Fixture::new();
    fixture.insert(1, "a");
    let before = fixture.head.applied();
    let unknown = entry(fixture.clock + 1, "c", None, doc! { "inventedCommand": 1 }, doc! {});
    assert!(matches!(fixture.head.apply(unknown), Err(ApplyError::Entry(_))));
    assert!(matches!(
        fixture.head.apply(Bytes::from_static(b"junk")),
        Err(ApplyError::Unreadable(_))
    ));
    assert_eq!(fixture.head.applied(), before);
    fixture.update(1, "v", "b");
    assert_eq!(fixture.get(1), Some(raw(&doc! { "_id": 1, "v": "b" })));
}

#[test]
fn definitions_follow_the_oplog_and_survive_an_image() {
    let mut fixture = Fixture::new();
    let index = doc! { "v": 2, "key": { "a": 1 }, "name": "a_1" };
    let mut create = doc! { "createIndexes": "c" };
    create.extend(index.clone());
    fixture.command(1, create);
    let validator = doc! { "a": { "$exists": true } };
    fixture.command(1, doc! { "collMod": "c", "validator": validator.clone() });
    let rename = doc! { "renameCollection": "db.c", "to": "other.d.e", "stayTemp": false };
    fixture.command(1, rename);
    fixture.reopen();
    let collection = fixture.head.collection(uuid(1)).unwrap();
    assert_eq!(collection.namespace().to_string(), "other.d.e");
    assert_eq!(collection.indexes().len(), 2);
    assert_eq!(collection.indexes()[1], raw(&index));
    let options: Document = bson::deserialize_from_slice(collection.options()).unwrap();
    assert_eq!(options.get_document("validator").unwrap(), &validator);
    fixture.command(1, doc! { "dropIndexes": "c", "index": "a_1" });
    assert_eq!(fixture.head.collection(uuid(1)).unwrap().indexes().len(), 1);
}

#[test]
fn a_missing_document_is_reported_by_the_compaction_and_added_below_later_changes() {
    let mut fixture = Fixture::new();
    for id in [1, 2, 3, 4] {
        fixture.update(id, "u", "lost in the compaction");
    }
    let missing = fixture.compact_fully();
    let ids: Vec<_> = missing.iter().map(|missing| missing.id.clone().unwrap()).collect();
    // The `_id` comes back as a number of equal value, not always of the same type.
    assert_eq!(ids, [1.0, 2.0, 3.0, 4.0].map(|id| raw(&doc! { "_id": id })));
    assert!(missing.iter().all(|missing| missing.collection == uuid(1)));

    fixture.update(2, "u", "newer");
    fixture.insert(3, "newer");
    fixture.apply("d", Some(1), doc! { "_id": 4 }, doc! {});
    fixture.flush();
    fixture.update(2, "w", "newest");
    for (id, put) in [(1, true), (2, true), (3, false), (4, false)] {
        let fetched = raw(&doc! { "_id": id, "u": "fetched", "f": 1 });
        assert_eq!(
            block_on(fixture.head.put_document(uuid(1), fetched, Optime::ZERO)).unwrap(),
            put,
            "{id}"
        );
    }
    assert_eq!(fixture.get(1), Some(raw(&doc! { "_id": 1, "u": "fetched", "f": 1 })));
    assert_eq!(
        fixture.get(2),
        Some(raw(&doc! { "_id": 2, "u": "newer", "f": 1, "w": "newest" }))
    );
    assert_eq!(fixture.get(3), Some(raw(&doc! { "_id": 3, "v": "newer" })));
    assert_eq!(fixture.get(4), None);
    assert!(fixture.compact_fully().is_empty());
    assert!(
        !block_on(
            fixture
                .head
                .put_document(uuid(8), raw(&doc! { "_id": 1 }), Optime::ZERO)
        )
        .unwrap(),
        "a dropped collection"
    );
}

#[test]
fn what_was_read_before_a_lost_block_is_an_error_and_the_head_continues() {
    let mut fixture = Fixture::new();
    fixture.insert(1, "a");
    fixture.flush();
    fixture.update(1, "v", "b");
    fixture.flush();
    let lost = fixture.head.collection(uuid(1)).unwrap().layers()[0].root.id;
    fixture.blocks.lose(lost);
    let job = fixture.head.force_compaction().remove(0);
    assert!(matches!(block_on(job.run(fixture.blocks())), Err(HeadError::Store(_))));
    assert!(block_on(fixture.head.get(uuid(1), &key_of(1))).is_err());
    assert!(block_on(fixture.head.digest(uuid(1))).is_err());
    fixture.insert(1, "new");
    assert_eq!(
        fixture.get(1),
        Some(raw(&doc! { "_id": 1, "v": "new" })),
        "a document in the memtable needs no block"
    );
}

#[test]
fn memory_is_accounted_for_and_given_back() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.head.memtable_bytes(), 0);
    (0..100).for_each(|id| fixture.insert(id, &"x".repeat(1000)));
    let full = fixture.head.memtable_bytes();
    assert!((100_000..140_000).contains(&full), "{full}");
    let job = fixture.head.begin_flush().unwrap();
    assert_eq!(
        (job.bytes(), fixture.head.memtable_bytes()),
        (full, full),
        "frozen memtables still use memory"
    );
    drop(job);
    fixture.flush();
    assert_eq!(fixture.head.memtable_bytes(), 0);
    fixture.insert(1, "x");
    fixture.command(1, doc! { "drop": "c" });
    assert_eq!(fixture.head.memtable_bytes(), 0);
}

#[test]
fn pending_changes_of_one_document_are_split_before_they_outgrow_a_block() {
    let mut fixture = Fixture::new();
    fixture.insert(1, "a");
    fixture.flush();
    let large = "x".repeat(limits::MIB);
    for n in 0..40 {
        fixture.update(1, &format!("f{}", n % 3), &large);
    }
    fixture.flush();
    assert!(fixture.layers() > 4);
    assert!(fixture.compact_fully().is_empty());
    assert_eq!(fixture.layers(), 1);
    assert!(fixture.get(1).unwrap().len() > 3 * limits::MIB);
}

/// A base of about 12 MB in 20 000 documents.
fn large_base() -> Fixture {
    let mut fixture = Fixture::new();
    (0..20_000).for_each(|id| fixture.insert(id * 2, &"x".repeat(600)));
    fixture.compact_fully();
    assert_eq!(fixture.layers(), 1);
    fixture
}

#[test]
fn appended_documents_are_compacted_at_once_and_cost_no_more_than_themselves() {
    let mut fixture = large_base();
    (0..2000).for_each(|n| fixture.insert(50_000 + n, &"x".repeat(600)));
    fixture.flush();
    let before = fixture.blocks.traffic();
    fixture.compact();
    let spent = fixture.blocks.traffic();
    assert_eq!(fixture.layers(), 1);
    assert_eq!(fixture.head.collection(uuid(1)).unwrap().documents(), 22_000);
    assert!(
        spent.new_bytes - before.new_bytes < 800_000,
        "{}",
        spent.new_bytes - before.new_bytes
    );
}

#[test]
fn few_scattered_changes_stay_layers_which_are_merged_with_each_other() {
    let mut fixture = large_base();
    let mut most = 0;
    for round in 0..30 {
        (0..50).for_each(|n| fixture.update((n * 797 + round) % 20_000 * 2, "u", &format!("round {round}")));
        fixture.flush();
        let before = fixture.blocks.traffic();
        fixture.compact();
        let written = fixture.blocks.traffic().new_bytes - before.new_bytes;
        assert!(written < 200_000, "round {round}: {written}");
        assert!(fixture.head.plan_compaction().is_empty(), "nothing is left to compact");
        most = most.max(fixture.layers());
    }
    assert!((limits::TIER_LAYERS..3 * limits::TIER_LAYERS).contains(&most), "{most}");
    assert_eq!(
        fixture.get(2 * 29),
        Some(raw(&doc! { "_id": 58, "v": "x".repeat(600), "u": "round 29" }))
    );
    fixture.compact_fully();
    assert_eq!(
        (fixture.layers(), fixture.head.collection(uuid(1)).unwrap().documents()),
        (1, 20_000)
    );
}

/// Adds so many layers, each of which changes 50 scattered documents and one that all share.
fn scatter(fixture: &mut Fixture, rounds: std::ops::Range<i32>) {
    for round in rounds {
        (1..50).for_each(|n| fixture.update((n * 397 + round) * 2, "u", &format!("round {round:03}")));
        fixture.update(0, "u", &format!("round {round:03}"));
        fixture.flush();
    }
}

#[test]
fn newer_layers_are_merged_beside_a_running_compaction_and_both_results_count_in_any_order() {
    for order in [[0, 1], [1, 0]] {
        let mut fixture = large_base();
        scatter(&mut fixture, 0..4);
        let mut jobs = fixture.head.plan_compaction();
        scatter(&mut fixture, 4..7);
        assert!(fixture.head.plan_compaction_beside(jobs.iter()).is_empty());
        scatter(&mut fixture, 7..8);
        jobs.extend(fixture.head.plan_compaction_beside(jobs.iter()));
        assert!(fixture.head.plan_compaction_beside(jobs.iter()).is_empty());
        for at in order {
            let done = block_on(jobs[at].clone().run(fixture.blocks())).unwrap();
            fixture.head.finish_compaction(done);
        }
        assert_eq!(fixture.layers(), 3);
        let expected = doc! { "_id": 0, "v": "x".repeat(600), "u": "round 007" };
        assert_eq!(fixture.get(0), Some(raw(&expected)));
    }
}

#[test]
fn a_replay_merges_none_of_the_layers_of_its_image() {
    let mut fixture = large_base();
    scatter(&mut fixture, 0..3);
    fixture.reopen();
    let of_image = fixture.head.collection(uuid(1)).unwrap().layers().to_vec();
    scatter(&mut fixture, 3..20);
    for job in fixture.head.plan_compaction_of_new_layers() {
        let done = block_on(job.run(fixture.blocks())).unwrap();
        fixture.head.finish_compaction(done);
    }
    let layers = fixture.head.collection(uuid(1)).unwrap().layers();
    assert!(layers.starts_with(&of_image) && layers.len() == of_image.len() + 1);
}

#[test]
fn every_job_and_every_reading_may_move_between_threads() {
    fn may_move<T: Send>(_: T) {}
    let mut fixture = Fixture::new();
    fixture.insert(1, "a");
    fixture.flush();
    fixture.update(1, "v", "b");
    let blocks = fixture.blocks();
    may_move(fixture.head.begin_flush().unwrap().run(blocks.clone()));
    may_move(
        fixture
            .head
            .begin_image(&"shop/rs0".parse().unwrap(), Incarnation(1))
            .unwrap()
            .run(blocks.clone()),
    );
    fixture.flush();
    may_move(fixture.head.plan_compaction().remove(0).run(blocks.clone()));
    may_move(fixture.head.get(uuid(1), &key_of(1)));
    may_move(fixture.head.digest(uuid(1)));
    may_move(fixture.head.scan(uuid(1), None).unwrap().next_batch());
    may_move(
        fixture
            .head
            .put_document(uuid(1), raw(&doc! { "_id": 1 }), Optime::ZERO),
    );
    let image = fixture.image();
    may_move(Head::open(blocks, image));
}

#[test]
fn what_falls_out_of_a_capped_collection_unlogged_falls_out_of_the_copy_too() {
    let mut fixture = Fixture::starting("4.4.2", at(1));
    fixture.command(1, doc! { "create": "c", "capped": true, "size": 4096, "max": 3 });
    for id in [1, 2, 3, 4] {
        fixture.insert(id, "a");
    }
    // The source removed the document without logging it, and now it is inserted again as the newest.
    fixture.insert(1, "b");
    block_on(fixture.head.trim_capped(1000)).unwrap();
    fixture.flush();
    assert!(fixture.get(2).is_some(), "nothing is removed within the slack");
    block_on(fixture.head.trim_capped(0)).unwrap();
    let left = [1, 2, 3, 4].map(|id| fixture.get(id).is_some());
    assert_eq!(left, [true, false, true, true]);
    fixture.insert(5, "c");
    block_on(fixture.head.trim_capped(0)).unwrap();
    assert_eq!(
        [1, 3, 4, 5].map(|id| fixture.get(id).is_some()),
        [true, false, true, true]
    );
    let mut scan = fixture.head.scan(uuid(1), None).unwrap();
    let mut in_order: Vec<_> = block_on(scan.next_batch())
        .unwrap()
        .into_iter()
        .map(|(key, _, place)| (place, key))
        .collect();
    in_order.sort();
    let keys: Vec<_> = in_order.into_iter().map(|(_, key)| key).collect();
    assert_eq!(keys, [key_of(4), key_of(1), key_of(5)]);
}

#[test]
fn what_a_scan_read_of_a_capped_collection_comes_into_the_order_of_the_oplog() {
    let mut fixture = Fixture::new();
    fixture.command(2, doc! { "create": "ring", "capped": true, "size": 4096 });
    let put = |fixture: &mut Fixture, id: i32| fixture.apply("i", Some(2), doc! { "_id": id }, doc! {});
    // The collection as the scan read it…
    for id in [1, 2, 3] {
        put(&mut fixture, id);
    }
    fixture.flush();
    // …and the entries that led to it: 2 was there before, was removed, and was inserted again.
    put(&mut fixture, 1);
    fixture.apply("d", Some(2), doc! { "_id": 2 }, doc! {});
    for id in [2, 3] {
        put(&mut fixture, id);
    }
    let mut scan = fixture.head.scan(uuid(2), None).unwrap();
    let mut in_order = block_on(scan.next_batch()).unwrap();
    in_order.sort_by_key(|(_, _, place)| *place);
    let keys: Vec<_> = in_order.into_iter().map(|(key, ..)| key).collect();
    assert_eq!(keys, [1, 2, 3].map(key_of));
}

#[test]
fn a_document_that_may_contain_a_replayed_set_is_replaced_in_its_place_until_no_set_overlaps_the_read() {
    let mut fixture = Fixture::starting("6.0.5", at(1));
    fixture.head.scanned_until(at(7));
    fixture.command(1, doc! { "create": "c", "capped": true, "size": 4096 });
    let set = |fixture: &mut Fixture, id: i32| {
        fixture.apply("u", Some(1), doc! { "$set": { "s": 1 } }, doc! { "o2": { "_id": id } });
    };
    let doubtful =
        |fixture: &mut Fixture| -> Vec<_> { fixture.head.take_doubtful().into_iter().map(|one| one.key).collect() };
    fixture.insert(2, "scanned");
    fixture.insert(1, "scanned");
    fixture.update(1, "v", "a delta");
    set(&mut fixture, 2);
    fixture.update(2, "v", "a delta");
    assert_eq!(fixture.head.applied(), at(7));
    assert!(fixture.compact_fully().is_empty());
    assert_eq!(doubtful(&mut fixture), [key_of(2)]);

    let fetched = |id: i32| raw(&doc! { "_id": id, "s": 1, "v": "fetched" });
    for (id, is_put) in [(1, false), (2, true), (2, false)] {
        assert_eq!(
            block_on(fixture.head.put_document(uuid(1), fetched(id), at(9))).unwrap(),
            is_put
        );
    }
    set(&mut fixture, 1);
    set(&mut fixture, 2);
    assert_eq!(
        doubtful(&mut fixture),
        [key_of(2)],
        "only the fetched copy may contain its entry"
    );

    assert!(block_on(fixture.head.put_document(uuid(1), fetched(2), at(9))).unwrap());
    set(&mut fixture, 2);
    assert_eq!(doubtful(&mut fixture), []);
    assert_eq!(fixture.get(2), Some(fetched(2)));
    fixture.compact_fully();
    let scanned = block_on(fixture.head.scan(uuid(1), None).unwrap().next_batch()).unwrap();
    let places: Vec<u64> = scanned.iter().map(|(_, _, place)| *place).collect();
    assert!(
        places[1] < places[0],
        "the document with the second key was inserted first: {places:?}"
    );
}
