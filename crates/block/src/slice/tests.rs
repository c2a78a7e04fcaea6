use bson::{RawDocumentBuf, rawdoc};
use headwater_model::{CollectionUuid, Incarnation};

use super::*;
use crate::leaves::LeafWriter;
use crate::node::NodeBuffer;
use crate::sort::Window;

const COLLECTION: CollectionUuid = CollectionUuid([7; 16]);

fn slice(leaves: Vec<PackedLeaf>, count: usize) -> LeafSlice {
    let header = SyncSliceHeader {
        replica_set: "shop/rs0".parse().unwrap(),
        incarnation: Incarnation(1),
        collection: COLLECTION,
        part: 0,
        plan: "natural".to_owned(),
        number: 0,
        count: count as u32,
        resume: bson::Document::new(),
        last: true,
        attempt: None,
    };
    LeafSlice {
        header,
        leaves: vec![(COLLECTION, leaves)],
    }
}

fn order(n: i32) -> RawDocumentBuf {
    rawdoc! { "_id": n, "customer": n.wrapping_mul(1_103_515_245) >> 12, "lines": [{ "count": n % 7 }], "state": "paid" }
}

fn orders(count: i32) -> LeafSlice {
    let (mut window, mut writer) = (Window::default(), LeafWriter::default());
    window
        .push((0..count).flat_map(|n| order(n).into_bytes()).collect())
        .unwrap();
    writer.add(&window.take_all());
    let finished = writer.finish();
    slice(finished.leaves, count as usize)
}

fn sent(slice: &LeafSlice) -> Bytes {
    slice.seal().unwrap().concat().into()
}

fn received(bytes: Bytes) -> Result<Verified, LeafSliceError> {
    LeafSlice::open(bytes)?.verify(|raw| BlockId::from_slice(&checksum(raw).to_le_bytes().repeat(4)).unwrap())
}

#[test]
fn leaves_are_stored_as_they_came_and_smaller_than_compressed_whole() {
    let slice = orders(20_000);
    let verified = received(sent(&slice)).unwrap();
    assert!(
        verified
            .blocks
            .iter()
            .map(|(_, stored)| stored)
            .eq(slice.all_leaves().map(|leaf| &leaf.stored))
    );
    let (_, listed) = list::decode(&verified.list.payload().unwrap()).unwrap().remove(0);
    assert_eq!(
        listed.iter().position(|leaf| !leaf.entry.sealed),
        Some(listed.len() - 1)
    );
    let all = slice.all_leaves().flat_map(|leaf| documents(leaf).unwrap());
    assert!(all.eq((0..20_000).map(|n| order(n).into_bytes())));
    for (_, stored) in verified.blocks {
        assert!(stored.len() < stored::pack(&stored::unpack(&stored).unwrap()).len());
    }
}

#[test]
fn a_large_leaf_is_sent_without_a_copy_and_small_ones_are_joined() {
    let leaf = |(len, byte): (usize, u8)| PackedLeaf {
        stored: vec![byte; len].into(),
        checksum: byte.into(),
    };
    let large = limits::LEAF_MAX_BYTES + 1;
    let lengths = [10, 20, large, large, 30, 40];
    let leaves = Vec::from_iter(lengths.into_iter().zip(0..).map(leaf));
    let slice = slice(leaves.clone(), lengths.len());

    let chunks = slice.seal().unwrap();

    assert_eq!(chunks.len(), 4);
    assert_eq!(chunks[1].as_ptr(), leaves[2].stored.as_ptr());
    assert_eq!(chunks[2].as_ptr(), leaves[3].stored.as_ptr());
    assert!(LeafSlice::open(chunks.concat().into()).unwrap() == slice);
}

#[test]
fn columns_give_the_same_leaf_however_the_lengths_of_keys_and_documents_change() {
    let lengths = [1, 1, 300, 2, 120, 125, 5000, 1, 90, 91];
    let (mut leaf, mut starts) = (NodeBuffer::new(0), Vec::new());
    for (n, len) in (0..3).flat_map(|_| lengths).enumerate() {
        let document = rawdoc! { "_id": format!("{n:02}{}", "k".repeat(len)), "text": "t".repeat(n % 4 * 40) };
        let key = DocumentKey::of_document(document.as_bytes()).unwrap();
        starts.push(leaf.document(key.as_bytes(), document.as_bytes()));
    }
    let raw = leaf.finish();
    let packed = stored::ColumnPacker::default().pack(&raw, &starts).unwrap();
    assert_eq!(stored::unpack(&packed), Some(raw.clone()));
    for claimed in [raw.len() - 1, raw.len() + 1, crate::columns::MAX_BYTES + 1] {
        let other = [&(claimed as u32).to_le_bytes(), &packed[4..]].concat();
        assert_eq!(stored::unpack(&other.into()), None);
    }
}

#[test]
fn no_changed_or_missing_byte_gives_other_blocks() {
    let bytes = sent(&orders(50));
    let intact = received(bytes.clone()).unwrap().list.checksum();
    for at in 0..bytes.len() {
        let mut changed = bytes.to_vec();
        changed[at] ^= 1 << (at % 8);
        assert!(
            received(changed.into())
                .ok()
                .is_none_or(|verified| verified.list.checksum() == intact),
            "{at}"
        );
        assert!(received(bytes.slice(..at)).is_err());
    }
}

#[test]
fn leaves_that_no_tree_could_have_are_refused() {
    let refused = |slice: LeafSlice, why: &str| {
        let fault = received(sent(&slice)).unwrap_err().to_string();
        assert!(fault.contains(why), "{fault}");
    };
    let one_leaf = |records: Vec<(i32, Vec<u8>)>| {
        let mut leaf = NodeBuffer::new(0);
        for (id, document) in &records {
            leaf.document(
                DocumentKey::of_document(order(*id).as_bytes()).unwrap().as_bytes(),
                document,
            );
        }
        let raw = leaf.finish();
        slice(
            vec![PackedLeaf {
                stored: stored::pack(&raw),
                checksum: checksum(&raw),
            }],
            records.len(),
        )
    };
    let record = |n| (n, order(n).into_bytes());
    refused(one_leaf(vec![record(2), record(1)]), "not a sorted leaf");
    refused(one_leaf(vec![(1, record(2).1)]), "key of another");
    refused(one_leaf(vec![(1, record(1).1[..20].to_vec())]), "BSON");
    refused(one_leaf((0..5000).map(record).collect()), "beyond its boundary");
    refused(slice(Vec::new(), 1), "number of documents");
    let bomb = PackedLeaf {
        stored: (40u32 << 20).to_le_bytes().to_vec().into(),
        checksum: 0,
    };
    refused(slice(vec![bomb; 9], 9), "too large");
    let mut foreign = orders(1);
    foreign.header.collection = CollectionUuid([8; 16]);
    refused(foreign, "another collection");
}
