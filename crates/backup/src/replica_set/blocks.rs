//! The blocks and images of a replica set, as a head sees them.

use std::sync::Arc;

use bytes::Bytes;
use headwater_cluster::ImageRef;
use headwater_head::Image;
use headwater_model::Incarnation;
use headwater_store::blocks::Blocks;
use headwater_store::objects::StoreError;

use crate::replica_set::ReplicaSetContext;

/// How the control state refers to an image.
pub fn reference(name: String, image: &Image) -> ImageRef {
    ImageRef {
        name,
        incarnation: image.incarnation,
        at: image.applied,
        replay_from: image.replay_from,
        documents: image.totals.documents,
        collections: image.totals.collections,
        logical_bytes: image.totals.bytes,
        coverage: Default::default(),
    }
}

/// The blockstore of a replica set. It reads a damaged block from a copy.
pub fn blocks(set: &ReplicaSetContext) -> Arc<dyn Blocks> {
    set.copies.blocks_with_fallback(set.repository.blocks().clone())
}

/// Reads the manifest of an image that the control state names, from a copy if it is damaged.
pub async fn manifest(set: &ReplicaSetContext, incarnation: Incarnation, name: &str) -> Result<Bytes, StoreError> {
    set.copies.manifest(&set.repository, incarnation, name).await
}

#[cfg(test)]
mod tests {
    use headwater_head::HeadError;
    use headwater_head::tree::{Cursor, Expected, Position, Root, TreeWriter};
    use headwater_host::Host;
    use headwater_model::Epoch;
    use headwater_store::backend::memory::{Fault, MemoryObjects};
    use headwater_store::pack::{PackSettings, PackStore};

    use super::*;

    /// Records of a kilobyte: 400 leaves, so that the batches reach their full size, and cross the end of an interior node.
    const RECORDS: u32 = 32_000;

    fn value(number: u32) -> Vec<u8> {
        number.to_le_bytes().repeat(256)
    }

    async fn open(objects: &MemoryObjects) -> Arc<PackStore> {
        let objects = Arc::new(objects.clone());
        let host = Host::real().unwrap();
        let opened = PackStore::open(objects, &host, "p/", Epoch(1), PackSettings::default());
        opened.await.unwrap()
    }

    async fn written() -> (MemoryObjects, Root) {
        let objects = MemoryObjects::new();
        let store = open(&objects).await;
        let mut writer = TreeWriter::new(store.clone());
        for number in 0..RECORDS {
            writer.add(number.to_be_bytes(), &value(number)).await.unwrap();
        }
        let root = writer.finish().await.unwrap().unwrap();
        store.flush().await.unwrap();
        (objects, root)
    }

    /// Verifies and counts all records but those of every leaf that `skips` names.
    async fn scan(store: Arc<PackStore>, root: &Root, skips: impl Fn(u32) -> bool) -> Result<u32, HeadError> {
        let mut cursor = Cursor::new(store, Some(root), None).reading_ahead(Expected::Some, 4 << 20);
        let mut next = 0;
        let mut leaves = 0;
        loop {
            match cursor.position() {
                Position::End => return Ok(next),
                Position::Record(_) => {
                    let (key, found) = cursor.record().unwrap();
                    assert!(key == next.to_be_bytes()[..] && found == value(next), "{next}");
                    next += 1;
                    cursor.skip();
                }
                Position::Subtree { level, entry } => {
                    leaves += u32::from(level == 0);
                    if level == 0 && skips(leaves) {
                        next += entry.records as u32;
                        cursor.skip();
                    } else {
                        cursor.open().await?;
                    }
                }
            }
        }
    }

    #[tokio::test]
    async fn a_scan_needs_far_fewer_requests_than_blocks_and_may_skip_what_it_has_requested() {
        let (objects, root) = written().await;
        let store = open(&objects).await;
        let before = objects.calls();
        assert_eq!(scan(store.clone(), &root, |_| false).await.unwrap(), RECORDS);
        let requests = objects.calls() - before;
        let blocks = store.stats().blocks;
        assert!(requests < blocks / 4, "{requests} for {blocks}");
        assert_eq!(scan(store, &root, |leaf| leaf % 70 == 0).await.unwrap(), RECORDS);
    }

    #[tokio::test]
    async fn a_cursor_with_a_list_requests_those_leaves_and_no_others() {
        let (objects, root) = written().await;
        let store = open(&objects).await;
        let mut leaves = Vec::new();
        let mut cursor = Cursor::new(store.clone(), Some(&root), None);
        while let Position::Subtree { level, entry } = cursor.position() {
            if level > 0 {
                cursor.open().await.unwrap();
            } else {
                leaves.push(entry.clone());
                cursor.skip();
            }
        }
        let wanted = Vec::from_iter(leaves.iter().step_by(10));
        let expected = Expected::Listed(wanted.iter().map(|leaf| (leaf.id, leaf.bytes)).collect());
        let mut cursor = Cursor::new(store.clone(), Some(&root), None).reading_ahead(expected, 1 << 20);
        let before = objects.calls();
        for leaf in [wanted[0], &leaves[1]].iter().chain(&wanted[1..]) {
            assert!(cursor.find(&leaf.last).await.unwrap().is_some());
            assert!(objects.calls() - before > 1, "the first leaf is requested with others");
        }
        assert_eq!(objects.calls() - before, wanted.len() as u64 + 1);
    }

    #[tokio::test]
    async fn a_batch_that_fails_is_read_again_and_damage_in_one_is_reported() {
        let (objects, root) = written().await;
        let store = open(&objects).await;
        let failing = objects.calls() + 30;
        objects.set_hook(move |call| {
            if call.number == failing {
                Fault::Before(StoreError::unavailable(call.key, "for a moment"))
            } else {
                Fault::Succeed
            }
        });
        assert_eq!(scan(store, &root, |_| false).await.unwrap(), RECORDS);
        assert!(objects.calls() > failing);

        let mut contents = objects.contents();
        let pack = contents.values_mut().max_by_key(|pack| pack.len()).unwrap();
        let mut bytes = pack.to_vec();
        bytes[pack.len() / 2..][..8].fill(0xAA);
        *pack = bytes.into();
        let store = open(&MemoryObjects::holding(contents)).await;
        let failed = scan(store.clone(), &root, |_| false).await;
        assert!(matches!(failed, Err(HeadError::Store(StoreError::Damaged { .. }))));
        assert_eq!(store.take_read_errors().len(), 1);
    }
}
