//! A head that keeps the documents of some collections only.

use std::sync::Arc;

use bson::doc;
use headwater_store::memory_blocks::MemoryBlocks;

use crate::error::HeadError;
use crate::head::{Count, Head};
use crate::test_support::{block_on, bson_uuid, entry, image_of, new_head, uuid};

/// The documents of one collection are kept, those of the other are counted: over inserts, updates, replacements and
/// deletes, before and after the image.
#[test]
fn what_is_not_kept_is_counted() {
    let blocks = Arc::new(MemoryBlocks::new());
    let mut head = new_head(blocks.clone(), "6.0.5");
    let mut clock = 1;
    let mut next = |op: &str, collection: u8, o, more| {
        clock += 1;
        entry(clock, op, Some(uuid(collection)), o, more)
    };
    let text = "x".repeat(100);
    for collection in [1, 2] {
        head.apply(next("c", collection, doc! { "create": "c" }, doc! {}))
            .unwrap();
        for id in 0..100 {
            head.apply(next("i", collection, doc! { "_id": id, "v": &text }, doc! {}))
                .unwrap();
        }
    }
    let image = block_on(async {
        // The image holds a stack of layers, like that of a busy head.
        let flushed = head.begin_flush().unwrap().run(blocks.clone()).await.unwrap();
        head.finish_flush(flushed);
        for id in 0..10 {
            head.apply(next("d", 2, doc! { "_id": id }, doc! {})).unwrap();
        }
        image_of(&mut head).await
    });
    let mut part = block_on(Head::open_part(
        blocks,
        image,
        Box::new(|collection, _| collection == uuid(1)),
    ))
    .unwrap();
    let replaced = doc! { "_id": 50, "v": &text };
    let inner =
        |op: &str, id: i32| doc! { "op": op, "ns": "db.c", "ui": bson_uuid(uuid(2)), "o": { "_id": id, "v": &text } };
    for later in [
        next("i", 1, doc! { "_id": 200, "v": &text }, doc! {}),
        next("i", 2, doc! { "_id": 200, "v": &text }, doc! {}),
        next("d", 2, doc! { "_id": 60 }, doc! {}),
        next("u", 2, replaced, doc! { "o2": { "_id": 50 } }),
        next(
            "u",
            2,
            doc! { "$v": 2, "diff": { "u": { "v": "y" } } },
            doc! { "o2": { "_id": 51 } },
        ),
        // Servers from 8.0 on log an `insertMany` like this.
        next("c", 2, doc! { "applyOps": [inner("i", 300), inner("i", 301)] }, doc! {}),
    ] {
        part.apply(later).unwrap();
    }
    let count = |collection| block_on(part.count(uuid(collection))).unwrap();
    let bytes_of =
        |documents: u64| documents * bson::serialize_to_vec(&doc! { "_id": 0, "v": &text }).unwrap().len() as u64;
    let counted = |documents| Count {
        documents,
        bytes: bytes_of(documents),
        is_exact: true,
    };
    assert_eq!((count(1), count(2)), (counted(101), counted(92)));
    assert_eq!(block_on(part.digest(uuid(1))).unwrap().documents, 101);
    assert!(matches!(block_on(part.digest(uuid(2))), Err(HeadError::OnlyCounted(_))));
}
