//! A collection that is copied in pages ends as the source has it, however pages and entries interleave.

use std::collections::VecDeque;
use std::sync::Arc;

use bson::{Document, doc};
use headwater_model::Incarnation;
use headwater_store::memory_blocks::MemoryBlocks;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::error::HeadError;
use crate::head::{Head, NextPage};
use crate::test_support::{apply, block_on, new_head, raw, uuid};

const PAGE: usize = 6;

struct World {
    head: Head,
    random: SmallRng,
    is_capped: bool,
    /// The documents of the source in the order of its pages, each with its `_id`.
    source: Vec<(i32, Document)>,
    unapplied: VecDeque<(&'static str, Document, Document)>,
}

impl World {
    fn write(&mut self) {
        let (id, n): (i32, i32) = (self.random.random_range(0..60), self.random.random());
        let (whole, key) = (doc! { "_id": id, "n": n, "m": n }, doc! { "o2": { "_id": id } });
        let operation = match (
            self.source.iter().position(|(of, _)| *of == id),
            self.random.random_range(0..4),
        ) {
            (None, _) => {
                self.source.push((id, whole.clone()));
                ("i", whole, doc! {})
            }
            (Some(place), 0) => ("d", doc! { "_id": self.source.remove(place).0 }, doc! {}),
            (Some(place), 1) => {
                self.source[place].1 = whole.clone();
                ("u", whole, key)
            }
            (Some(place), _) => {
                self.source[place].1.insert("n", n);
                ("u", doc! { "$v": 2, "diff": { "u": { "n": n } } }, key)
            }
        };
        self.unapplied.push_back(operation);
        if !self.is_capped {
            self.source.sort_by_key(|(id, _)| *id);
        }
    }

    fn apply(&mut self, most: usize) {
        for (op, o, more) in self.unapplied.drain(..most.min(self.unapplied.len())) {
            apply(&mut self.head, op, o, more);
        }
    }

    fn pass_time(&mut self) {
        (0..self.random.random_range(0..5)).for_each(|_| self.write());
        let count = self.random.random_range(0..7);
        self.apply(count);
        if self.random.random_bool(0.2) {
            let image = block_on(self.head.image(&"a/b".parse().unwrap(), Incarnation(1))).unwrap();
            let opened = block_on(Head::open(self.head.blocks(), image)).unwrap();
            assert!(matches!(opened.scan(uuid(1), None), Err(HeadError::Partial(_))));
            self.compact();
        }
    }

    fn compact(&mut self) {
        for job in self.head.force_compaction() {
            let done = block_on(job.run(self.head.blocks())).unwrap();
            assert!(self.head.finish_compaction(done).is_empty());
        }
    }

    fn page(&self, after: Option<i32>) -> Vec<(i32, Document)> {
        let first = if self.is_capped {
            self.source
                .iter()
                .position(|(id, _)| Some(*id) == after)
                .map_or(0, |place| place + 1)
        } else {
            self.source.partition_point(|(id, _)| Some(*id) < after)
        };
        self.source.iter().skip(first).take(PAGE).cloned().collect()
    }
}

#[test]
fn pages_and_entries_in_any_order_give_the_collection_of_the_source() {
    for seed in 0..400 {
        let is_capped = seed % 2 == 1;
        let create = doc! { "create": "c", "capped": is_capped, "size": 1 << 20 };
        let mut world = World {
            head: new_head(Arc::new(MemoryBlocks::new()), "6.0.5"),
            random: SmallRng::seed_from_u64(seed),
            is_capped,
            source: Vec::new(),
            unapplied: [("c", create, doc! {}), ("n", doc! { "omitted": true }, doc! {})].into(),
        };
        (0..60).for_each(|_| world.write());
        world.apply(usize::MAX);
        let repair = world.head.begin_repair();
        world.head.begin_copy(&repair, uuid(1));
        let mut progress = NextPage::After(None);
        while let NextPage::After(after) = progress {
            world.head.begin_page(&repair, uuid(1)).unwrap();
            world.pass_time();
            let page = world.page(
                after.map(|after: bytes::Bytes| bson::RawDocument::from_bytes(&after).unwrap().get_i32("_id").unwrap()),
            );
            let unreached = world.head.applied().ts.0 + world.unapplied.len() as u64;
            world.pass_time();
            if is_capped {
                world.apply(unreached.saturating_sub(world.head.applied().ts.0) as usize);
            }
            let documents = page.iter().map(|(_, document)| raw(document)).collect();
            progress = world.head.end_page(&repair, documents, page.len() < PAGE).unwrap();
            world.pass_time();
        }
        world.apply(usize::MAX);
        world.head.apply_repair(&repair).unwrap();
        block_on(world.head.image(&"a/b".parse().unwrap(), Incarnation(1))).unwrap();
        world.compact();
        let mut found = block_on(world.head.scan(uuid(1), None).unwrap().next_batch()).unwrap();
        found.sort_by_key(|(.., place)| *place);
        let found = Vec::from_iter(found.into_iter().map(|(_, document, _)| document));
        assert_eq!(
            found,
            Vec::from_iter(world.source.iter().map(|(_, document)| raw(document))),
            "seed {seed}"
        );
    }
}
