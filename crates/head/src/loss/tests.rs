use std::collections::BTreeMap;

use bson::doc;
use headwater_store::memory_blocks::MemoryBlocks;

use super::*;
use crate::head::Head;
use crate::test_support::{apply, block_on, image_of, key_of, new_head, raw, uuid};

type Documents = BTreeMap<DocumentKey, Bytes>;

const DOCUMENTS: i32 = 12_000;

/// The image of a collection in two layers; the upper one changes, deletes and adds documents.
async fn image(memory: &Arc<MemoryBlocks>) -> Image {
    let mut head = new_head(memory.clone(), "6.0.5");
    apply(&mut head, "c", doc! { "create": "c" }, doc! {});
    for id in 0..DOCUMENTS {
        apply(&mut head, "i", doc! { "_id": 2 * id, "text": "x".repeat(100) }, doc! {});
    }
    image_of(&mut head).await;
    for id in (0..DOCUMENTS).step_by(10).map(|id| 2 * id) {
        let diff = doc! { "$v": 2, "diff": { "i": { "more": "y".repeat(200) } } };
        apply(&mut head, "u", diff, doc! { "o2": { "_id": id } });
        apply(&mut head, "i", doc! { "_id": id + 1 }, doc! {});
        apply(&mut head, "d", doc! { "_id": id + 2 }, doc! {});
    }
    image_of(&mut head).await
}

/// Every document that can be read, and the ranges that cannot.
async fn read(mut scan: crate::Scan) -> (Documents, Vec<LostRange>) {
    let (mut documents, mut lost) = (Documents::new(), Vec::new());
    loop {
        match scan.next_batch().await {
            Ok(batch) if batch.is_empty() => return (documents, lost),
            Ok(batch) => documents.extend(batch.into_iter().map(|(key, document, _)| (key, document))),
            Err(HeadError::Lost { range, .. }) => {
                scan.skip(&range);
                lost.push(*range);
            }
            Err(other) => panic!("{other}"),
        }
    }
}

/// The blocks of all layers, at every level.
async fn blocks_of(head: &Head) -> Vec<BlockId> {
    let mut all = Vec::new();
    for layer in head.collection(uuid(1)).unwrap().layers() {
        let mut cursor = Cursor::new(head.blocks(), Some(&layer.root), None);
        while let Position::Subtree { level, entry } = cursor.position() {
            all.push(entry.id);
            match level {
                0 => cursor.skip(),
                _ => cursor.open().await.unwrap(),
            }
        }
    }
    all
}

#[test]
fn each_lost_block_costs_exactly_the_range_that_is_named() {
    block_on(async {
        let memory = Arc::new(MemoryBlocks::new());
        let image = image(&memory).await;
        let head = Head::open(memory.clone(), image.clone()).await.unwrap();
        let (whole, _) = read(head.scan(uuid(1), None).unwrap()).await;
        let blocks = blocks_of(&head).await;
        assert!(blocks.len() > 20, "{}", blocks.len());
        for id in blocks {
            let stored = memory.get(id).await.unwrap();
            memory.lose(id);
            let (found, lost) = read(head.scan(uuid(1), None).unwrap()).await;
            let [range] = &lost[..] else { panic!("{lost:?}") };
            let mut rest = whole.clone();
            rest.retain(|key, _| !range.contains(key));
            assert!(found == rest && found.len() < whole.len(), "{range}");
            let surveyed = Survey::new(memory.clone(), |_| Known::Doubtful).image(&image).await;
            assert_eq!(surveyed.unwrap(), ImageLoss::Ranges(lost.clone()));
            if let Some(after) = &range.after {
                let mut before = head.scan(uuid(1), Some(after.clone())).unwrap();
                while before.next_up_to(Some(after)).await.unwrap().is_some() {}
            }
            assert!(head.count(uuid(1)).await.unwrap().documents > 0);
            for job in head.plan_compaction() {
                job.run(memory.clone()).await.unwrap();
            }
            memory.put(stored).await.unwrap();
        }
    });
}

#[test]
fn each_lost_block_is_replaced_by_the_documents_that_differ_without_it() {
    block_on(async {
        let memory = Arc::new(MemoryBlocks::new());
        let image = image(&memory).await;
        let head = Head::open(memory.clone(), image.clone()).await.unwrap();
        let (source, _) = read(head.scan(uuid(1), None).unwrap()).await;
        for id in blocks_of(&head).await {
            let stored = memory.get(id).await.unwrap();
            memory.lose(id);
            let mut head = Head::open(memory.clone(), image.clone()).await.unwrap();
            let repair = head.begin_repair();
            repair.omit(uuid(1), BTreeSet::from([id]));
            let (seen, _) = read(head.as_if_without(&repair, |head| head.scan(uuid(1), None)).unwrap()).await;
            let keys = source
                .keys()
                .chain(seen.keys())
                .filter(|key| seen.get(key) != source.get(key));
            let differing: Vec<DocumentKey> = BTreeSet::from_iter(keys.cloned()).into_iter().collect();
            head.watch(&repair, uuid(1), &differing).unwrap();
            for key in differing {
                repair.correct_document(uuid(1), key.clone(), source.get(&key).map(|document| &document[..]));
            }
            repair.replace(uuid(1), [id]);
            head.remove_replaced(&repair).await.unwrap();
            head.apply_repair(&repair).unwrap();
            assert!(read(head.scan(uuid(1), None).unwrap()).await == (source.clone(), Vec::new()));
            memory.put(stored).await.unwrap();
        }
    });
}

#[test]
fn ranges_that_touch_are_joined_and_shown_by_their_ids() {
    let range = |after: Option<i32>, until: bson::Bson| LostRange {
        namespace: Namespace::new("shop", "orders"),
        collection: uuid(1),
        after: after.map(key_of),
        until: DocumentKey::of_document(&raw(&doc! { "_id": until })).unwrap(),
    };
    let all = vec![
        range(Some(9), "z".into()),
        range(Some(5), 7.into()),
        range(None, 5.into()),
    ];
    let shown: Vec<String> = LostRange::joined(all).iter().map(ToString::to_string).collect();
    assert_eq!(
        shown,
        [
            "shop.orders: the documents with _id up to 7",
            "shop.orders: the documents with _id above 9 and up to \"z\""
        ]
    );
}

#[test]
fn a_capped_collection_with_a_lost_block_stops_no_trim() {
    block_on(async {
        let memory = Arc::new(MemoryBlocks::new());
        let mut head = new_head(memory.clone(), "4.4.29");
        let create = doc! { "create": "c", "capped": true, "size": 4096, "max": 3 };
        apply(&mut head, "c", create, doc! {});
        (0..3).for_each(|id| apply(&mut head, "i", doc! { "_id": id }, doc! {}));
        let image = image_of(&mut head).await;
        let mut head = Head::open(memory.clone(), image).await.unwrap();
        memory.lose(blocks_of(&head).await[0]);
        apply(&mut head, "i", doc! { "_id": 3 }, doc! {});
        head.trim_capped(0).await.unwrap();
        assert_eq!(read(head.scan(uuid(1), None).unwrap()).await.1.len(), 1);
    });
}
