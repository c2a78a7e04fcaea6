use std::collections::BTreeMap;

use bson::{Document, doc};
use headwater_block::leaves::LeafWriter;
use headwater_block::slice::LeafSlice;
use headwater_block::{list, stored};
use headwater_protocol::slices::SyncSliceHeader;
use headwater_store::block_id::BlockNaming;
use headwater_store::memory_blocks::MemoryBlocks;
use proptest::prelude::*;

use super::*;
use crate::test_support::{block_on, key_of, new_head, raw, uuid};

/// Slices in memory.
fn slices(documents: &[Document], per_slice: usize) -> Vec<SlicePayload> {
    let payload = |chunk: &[Document]| chunk.iter().map(raw).collect::<Vec<_>>().concat().into();
    let chunks = (0..).zip(documents.chunks(per_slice.max(1)));
    chunks
        .map(|(number, chunk)| SlicePayload {
            number,
            payload: payload(chunk),
        })
        .collect()
}

fn meta(options: Document) -> CollectionMeta {
    CollectionMeta {
        db: "shop".into(),
        name: "orders".into(),
        uuid: uuid(7),
        options: bson::RawDocumentBuf::try_from(&options).unwrap(),
        indexes: vec![bson::RawDocumentBuf::try_from(&doc! { "v": 2, "key": { "_id": 1 }, "name": "_id_" }).unwrap()],
    }
}

fn memory() -> Arc<MemoryBlocks> {
    Arc::new(MemoryBlocks::new())
}

/// Builds a collection of these slices, with `per_run` of them in each run.
async fn built(blocks: &Arc<MemoryBlocks>, meta: &CollectionMeta, slices: Vec<SlicePayload>, per_run: usize) -> Built {
    let builder = Builder::new(blocks.clone());
    let mut runs = Vec::new();
    for some in slices.chunks(per_run) {
        runs.push(builder.run(meta, some).await.unwrap());
    }
    let mut merged = Vec::new();
    for range in builder.ranges(&runs, Parallelism::default()).await.unwrap() {
        merged.push(builder.merge_range(runs.clone(), range).await.unwrap());
    }
    builder.merge(merged).await.unwrap()
}

/// The place of the `n`th document; for the one after the last, the end of the last slice.
fn place(documents: &[Document], n: usize, per_slice: usize) -> u64 {
    let slice = n.min(documents.len().saturating_sub(1)) / per_slice;
    let before = documents[slice * per_slice..n].iter().map(|doc| raw(doc).len() as u64);
    ((slice as u64) << 32) + before.sum::<u64>()
}

/// The layer of the resulting documents, written at once.
async fn at_once(documents: &[Document], capped: bool, per_slice: usize) -> Option<Root> {
    let mut last = BTreeMap::new();
    for (n, document) in documents.iter().enumerate() {
        let place = if capped { place(documents, n, per_slice) } else { 0 };
        last.insert(key_of(document.get("_id").unwrap().clone()), (raw(document), place));
    }
    let mut writer = TreeWriter::new(memory());
    for (key, (doc, place)) in last {
        let mut value = Vec::new();
        stack::bottom_record(doc, place, capped).encode(&mut value);
        writer.add(key.0, &value).await.unwrap();
    }
    writer.finish().await.unwrap()
}

fn document(id: i32, n: usize) -> Document {
    doc! { "_id": id, "n": n as i64, "f": "x".repeat(50 + (n * 31) % 400) }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn a_build_gives_the_same_layer_however_runs_fall(
        ids in proptest::collection::vec(0i32..3000, 0..2500),
        per_slice in 1usize..200,
        per_run in 1usize..10,
        sorted in any::<bool>(),
        capped in any::<bool>(),
    ) {
        let mut ids = ids;
        if sorted {
            ids.sort();
        }
        let documents: Vec<_> = ids.iter().zip(0..).map(|(id, n)| document(*id, n)).collect();
        block_on(async {
            let options = if capped { doc! { "capped": true, "size": 1 << 20 } } else { doc! {} };
            let built = built(&memory(), &meta(options), slices(&documents, per_slice), per_run).await;
            prop_assert_eq!(built.next_place, place(&documents, documents.len(), per_slice));
            prop_assert_eq!(built.layer.map(|layer| layer.root), at_once(&documents, capped, per_slice).await);
            Ok(())
        })?;
    }
}

#[test]
fn more_runs_than_may_be_merged_at_once_are_merged_in_steps() {
    let documents: Vec<_> = (0..4000).map(|n| document((n * 1997) % 4000, n as usize)).collect();
    block_on(async {
        let built = built(&memory(), &meta(doc! {}), slices(&documents, 5), 1).await;
        let root = built.layer.unwrap().root;
        assert_eq!(Some(&root), at_once(&documents, false, 5).await.as_ref());
        assert_eq!(root.records, 4000);
    });
}

#[test]
fn documents_in_the_order_of_their_ids_are_not_written_twice() {
    let documents: Vec<_> = (0..20_000).map(|n| document(n, n as usize)).collect();
    block_on(async {
        let blocks = memory();
        let built = built(&blocks, &meta(doc! {}), slices(&documents, 500), 4).await;
        let root = built.layer.unwrap().root;
        assert_eq!(root.records, 20_000);
        let traffic = blocks.traffic();
        assert!(
            traffic.new_bytes < root.bytes * 3 / 2,
            "{} of {}",
            traffic.new_bytes,
            root.bytes
        );
    });
}

#[test]
fn runs_that_do_not_overlap_are_joined_without_reading_their_sealed_leaves() {
    let large = |id: i32| doc! { "_id": id, "text": "x".repeat(300_000) };
    let ascending: Vec<_> = (0..12).map(large).collect();
    let descending: Vec<_> = ascending.iter().rev().cloned().collect();
    for documents in [ascending, descending] {
        block_on(async {
            let blocks = memory();
            let built = built(&blocks, &meta(doc! {}), slices(&documents, 3), 1).await;
            assert_eq!(built.layer.map(|layer| layer.root), at_once(&documents, false, 3).await);
            // The root of each run.
            assert_eq!(blocks.traffic().reads, 4);
        });
    }
}

#[test]
fn a_built_collection_is_read_through_the_head() {
    let documents: Vec<_> = (0..100).map(|n| document(n * 7 % 100, n as usize)).collect();
    block_on(async {
        let blocks = memory();
        let meta = meta(doc! { "capped": true, "size": 4096 });
        let built = built(&blocks, &meta, slices(&documents, 10), 3).await;
        let mut head = new_head(blocks, "6.0.5");
        head.add_collection(&meta, built);
        let collection = head.collection(meta.uuid).unwrap();
        assert_eq!(collection.namespace().to_string(), "shop.orders");
        assert!(collection.is_settled() && collection.is_capped());
        assert_eq!(collection.documents(), 100);
        let mut scanned = head.scan(meta.uuid, None).unwrap().next_batch().await.unwrap();
        scanned.sort_by_key(|(_, _, place)| *place);
        assert_eq!(
            scanned.into_iter().map(|(_, doc, _)| doc).collect::<Vec<_>>(),
            documents.iter().map(raw).collect::<Vec<_>>()
        );
    });
}

#[test]
fn a_payload_that_is_no_documents_or_a_document_without_id_is_refused() {
    let refused = |payload: Bytes| {
        let slices = [SlicePayload { number: 0, payload }];
        let result = block_on(Builder::new(memory()).run(&meta(doc! {}), &slices));
        assert!(
            matches!(result, Err(HeadError::Document { collection, .. }) if collection == uuid(7)),
            "{result:?}"
        );
    };
    refused(Bytes::from_static(b"\x05\0\0"));
    refused(raw(&doc! { "a": 1 }));
}

/// Stores the leaves that an agent makes of these documents if it sorts `per_piece` at a time.
async fn leaves(blocks: &MemoryBlocks, documents: &[Document], per_piece: usize) -> Vec<ListedLeaf> {
    let (mut window, mut writer) = (Window::default(), LeafWriter::default());
    for piece in slices(documents, per_piece) {
        window.push(piece.payload).unwrap();
        writer.add(&window.take_oldest());
    }
    let finished = writer.finish();
    let header = SyncSliceHeader {
        replica_set: "shop/rs0".parse().unwrap(),
        incarnation: headwater_model::Incarnation(1),
        collection: uuid(7),
        part: 0,
        plan: String::new(),
        number: 0,
        count: finished.documents,
        resume: doc! {},
        last: true,
        attempt: None,
    };
    let slice = LeafSlice {
        header,
        leaves: vec![(uuid(7), finished.leaves)],
    };
    let verified = slice.verify(|raw| BlockNaming::default().id(raw)).unwrap();
    for (_, block) in verified.blocks {
        blocks.put(stored::unpack(&block).unwrap()).await.unwrap();
    }
    list::decode(&verified.list.payload().unwrap()).unwrap().remove(0).1
}

async fn adopted(blocks: &Arc<MemoryBlocks>, leaves: &[ListedLeaf], per_group: usize) -> Option<Root> {
    let (builder, mut runs) = (Builder::new(blocks.clone()), Vec::new());
    for group in leaves.chunks(per_group) {
        runs.extend(builder.adopt(&meta(doc! {}), group).await.unwrap());
    }
    builder.merge(runs).await.unwrap().layer.map(|layer| layer.root)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn the_leaves_of_an_agent_give_the_layer_that_its_documents_give(
        scan in proptest::collection::vec(
            (prop_oneof![300 => Just(0), 1 => -900..900], prop_oneof![200 => 0usize..900, 1 => 200_000usize..400_000]),
            0..2000,
        ),
        per_piece in 1usize..500,
        per_group in 1usize..40,
    ) {
        // The ids differ only after the 16 bytes that are compared first.
        let document = |(n, (off, bytes)): (i32, (i32, usize))| doc! { "_id": format!("{:016}", n + off), "f": "x".repeat(bytes) };
        let documents: Vec<_> = (1000..).zip(scan).map(document).collect();
        block_on(async {
            let blocks = memory();
            let leaves = leaves(&blocks, &documents, per_piece).await;
            prop_assert_eq!(adopted(&blocks, &leaves, per_group).await, at_once(&documents, false, 1).await);
            Ok(())
        })?;
    }
}

#[test]
fn leaves_in_order_get_only_parents_and_lost_or_capped_ones_are_refused() {
    let documents: Vec<_> = (0..20_000).map(|n| document(n, n as usize)).collect();
    block_on(async {
        let blocks = memory();
        let leaves = leaves(&blocks, &documents, 500).await;
        let before = blocks.traffic().new_bytes;
        assert_eq!(adopted(&blocks, &leaves, 10).await.unwrap().records, 20_000);
        assert!(blocks.traffic().new_bytes - before < limits::LEAF_MIN_BYTES as u64);
        for (blocks, options, why) in [(memory(), doc! {}, "lost"), (blocks, doc! { "capped": true }, "capped")] {
            let fault = Builder::new(blocks).adopt(&meta(options), &leaves).await.unwrap_err();
            assert!(fault.to_string().contains(why), "{fault}");
        }
    });
}

#[test]
fn interleaved_runs_are_merged_in_ranges_of_similar_size() {
    let documents: Vec<_> = (0..60_000).map(|n| document((n * 1997) % 50_000, n as usize)).collect();
    block_on(async {
        let (builder, mut runs, mut merged) = (Builder::new(memory()), Vec::new(), Vec::new());
        for slice in slices(&documents, 6000) {
            runs.push(builder.run(&meta(doc! {}), &[slice]).await.unwrap());
        }
        assert_eq!(
            builder.ranges(&runs[..3], Parallelism::default()).await.unwrap().len(),
            1
        );
        for range in builder.ranges(&runs, Parallelism::default()).await.unwrap() {
            merged.push(builder.merge_range(runs.clone(), range).await.unwrap());
        }
        let records = Vec::from_iter(merged.iter().map(|run| run.root.as_ref().unwrap().records));
        assert!(records.iter().all(|records| *records < 25_000), "{records:?}");
        assert_eq!(records.iter().sum::<u64>(), 50_000);
        // The tasks of the ranges may end in any order.
        merged.reverse();
        let root = builder.merge(merged).await.unwrap().layer.map(|layer| layer.root);
        assert_eq!(root, at_once(&documents, false, 6000).await);
    });
}

#[test]
fn runs_that_each_overlap_the_next_are_merged_in_ranges_of_similar_size() {
    // Two loaders take turns, and one lags by two slices.
    let documents: Vec<_> = (0..60_000).map(|n| document(n + n % 2 * 6000, n as usize)).collect();
    block_on(async {
        let (builder, mut runs, mut records) = (Builder::new(memory()), Vec::new(), Vec::new());
        for slice in slices(&documents, 3000) {
            runs.push(builder.run(&meta(doc! {}), &[slice]).await.unwrap());
        }
        for range in builder.ranges(&runs, Parallelism::default()).await.unwrap() {
            records.push(
                builder
                    .merge_range(runs.clone(), range)
                    .await
                    .unwrap()
                    .root
                    .unwrap()
                    .records,
            );
        }
        assert!(records.iter().all(|records| *records < 20_000), "{records:?}");
        assert_eq!(records.iter().sum::<u64>(), 60_000);
    });
}

#[test]
fn an_early_merge_takes_no_more_runs_than_it_must() {
    let merges = [(64, 0), (65, 0), (200, 0), (74, 2), (100, 90), (70, 69)].map(|(runs, at)| next_merge(runs, at));
    assert_eq!(
        merges,
        [None, Some(0..2), Some(0..64), Some(2..13), Some(90..100), Some(0..7)]
    );
}
