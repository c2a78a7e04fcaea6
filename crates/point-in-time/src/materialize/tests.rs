//! Builds instants from a head and an oplog in memory.

use bson::{Uuid, doc};
use headwater_head::Begin;
use headwater_head::tree::Cursor;
use headwater_model::{BlockId, DeploymentName, Incarnation, ReplicaSetId};
use headwater_protocol::frame::{self, Frame, FrameKind};
use headwater_protocol::slices::OplogSliceHeader;
use headwater_store::backend::memory::MemoryObjects;
use headwater_store::memory_blocks::MemoryBlocks;

use headwater_store::oplog_store::MergeSettings;

use super::*;

fn at(n: u32) -> Optime {
    Optime::new(Ts::new(n, 1), 1)
}

fn raw(document: &Document) -> Bytes {
    bson::serialize_to_vec(document).unwrap().into()
}

const UUID: CollectionUuid = CollectionUuid([7; 16]);

fn entry(n: u32, op: &str, o: Document) -> Bytes {
    let uuid = Uuid::from_bytes(UUID.0);
    let ns = if op == "c" { "shop.$cmd" } else { "shop.c" };
    let ts = bson::Timestamp::from(at(n).ts);
    raw(&doc! { "op": op, "ns": ns, "ui": uuid, "o": o, "ts": ts, "t": 1_i64, "v": 2_i64 })
}

fn set() -> ReplicaSetId {
    ReplicaSetId::new(DeploymentName::new("shop").unwrap(), "rs0").unwrap()
}

struct Backup {
    blocks: Arc<dyn Blocks>,
    image: Image,
    oplog: Arc<OplogStore>,
}

/// Appends a slice of entries, each with the second of its timestamp.
async fn append(oplog: &OplogStore, slice: &[(u32, Bytes)]) {
    let tail = oplog.tip().await.unwrap().unwrap();
    let header = OplogSliceHeader {
        replica_set: set(),
        incarnation: Incarnation(1),
        previous: tail.after,
        previous_slice: tail.previous_slice,
        first: at(slice[0].0),
        last: at(slice[slice.len() - 1].0),
        count: slice.len() as u32,
    };
    let payload: Vec<u8> = slice.iter().flat_map(|(_, raw)| raw.to_vec()).collect();
    let sealed = frame::seal(FrameKind::OplogSlice, &header, &payload).unwrap();
    let frame = Frame::open(FrameKind::OplogSlice, sealed).unwrap();
    oplog.append(frame).await.unwrap();
}

/// An image at second 5, and entries at seconds 1 to 20 in slices of four. Each entry after the first inserts a document with its
/// second as `n`.
async fn backup(options: Document) -> Backup {
    let oplog = OplogStore::open(Arc::new(MemoryObjects::new()), "rs/", &set(), Incarnation(1))
        .await
        .unwrap();
    oplog.begin(at(0)).await.unwrap();
    let mut create = doc! { "create": "c" };
    create.extend(options);
    let mut entries = vec![(1, entry(1, "c", create))];
    // Keys descend, so that the order of insertion differs from that of keys.
    entries.extend((2..=20).map(|n| (n, entry(n, "i", doc! { "_id": -i64::from(n), "n": i64::from(n) }))));
    for slice in entries.chunks(4) {
        append(&oplog, slice).await;
    }

    let blocks: Arc<dyn Blocks> = Arc::new(MemoryBlocks::new());
    let begin = Begin {
        tail_after: at(0),
        begin_applying: at(0),
    };
    let mut head = Head::new(blocks.clone(), "6.0.5", begin).unwrap();
    for (_, raw) in entries.iter().take_while(|(n, _)| *n <= 5) {
        head.apply(raw.clone()).unwrap();
    }
    head.set_consistent_from(at(5));
    let image = head.image(&set(), Incarnation(1)).await.unwrap();
    let oplog = Arc::new(oplog);
    Backup { blocks, image, oplog }
}

impl Backup {
    async fn at(&self, until: Ts) -> Result<PointInTimeData, MaterializeError> {
        self.made(until, Prepared::AtEntry).await
    }

    async fn made(&self, until: Ts, prepared: Prepared) -> Result<PointInTimeData, MaterializeError> {
        self.part(until, prepared, Extent::Everything).await
    }

    async fn part(&self, until: Ts, prepared: Prepared, extent: Extent) -> Result<PointInTimeData, MaterializeError> {
        let scratch: Arc<dyn Blocks> = Arc::new(MemoryBlocks::new());
        let instant = PointInTime {
            image: self.image.clone(),
            oplog: Some(&self.oplog),
            until,
            prepared,
            extent,
        };
        materialize(self.blocks.clone(), scratch, instant).await
    }
}

async fn numbers(source: &PointInTimeData, after: Option<Bytes>) -> Vec<i64> {
    numbers_in(source.rows(UUID, after).await.unwrap()).await
}

async fn numbers_in(mut rows: Box<dyn Rows + '_>) -> Vec<i64> {
    let mut numbers = Vec::new();
    loop {
        let batch = rows.next_batch().await.unwrap();
        if batch.is_empty() {
            return numbers;
        }
        numbers.extend(
            batch
                .iter()
                .map(|r| bson::RawDocument::from_bytes(&r.doc).unwrap().get_i64("n").unwrap()),
        );
    }
}

#[tokio::test]
async fn an_instant_shows_everything_up_to_and_including_its_entry() {
    let backup = backup(doc! {}).await;
    for (until, last) in [
        (Ts::new(5, 1), 5),
        (Ts::new(6, 0), 5),
        (Ts::new(6, 1), 6),
        (Ts::new(8, 1), 8),
        (Ts::new(9, 1), 9),
        (Ts::new(13, u32::MAX), 13),
        (Ts::new(20, 1), 20),
    ] {
        let source = backup.at(until).await.unwrap();
        assert_eq!(source.at(), at(last), "{until}");
        let expected: Vec<_> = (2..=i64::from(last)).rev().collect();
        assert_eq!(numbers(&source, None).await, expected, "{until}");
    }
}

#[tokio::test]
async fn an_outline_has_names_and_counts_of_the_instant_and_no_documents() {
    let backup = backup(doc! {}).await;
    for (until, documents) in [(5, 4), (6, 5), (20, 19)] {
        let outline = backup.part(Ts::new(until, 1), Prepared::AtEntry, Extent::outline());
        let outline = outline.await.unwrap();
        let whole = backup.at(Ts::new(until, 1)).await.unwrap();
        assert_eq!(outline.collections(), whole.collections(), "{until}");
        let counted: Vec<_> = outline
            .collections()
            .iter()
            .map(|c| (c.documents, c.is_estimate))
            .collect();
        assert_eq!(counted, [(documents, false)], "{until}");
        let refused = match outline.rows(UUID, None).await {
            Ok(mut rows) => rows.next_batch().await.err(),
            Err(fault) => Some(fault),
        };
        assert!(matches!(refused, Some(SourceError::Backup(_))), "{refused:?}");
        let wanted = Extent::Only([UUID].into());
        let part = backup.part(Ts::new(until, 1), Prepared::AtEntry, wanted).await.unwrap();
        assert_eq!(numbers(&part, None).await, numbers(&whole, None).await, "{until}");
    }
}

#[tokio::test]
async fn what_the_stores_cannot_give_is_refused() {
    let backup = backup(doc! {}).await;
    assert!(matches!(
        backup.at(Ts::new(20, 2)).await,
        Err(MaterializeError::OplogEnds { .. })
    ));
    assert!(matches!(
        backup.at(Ts::new(5, 0)).await,
        Err(MaterializeError::ImageTooNew { .. })
    ));
    let image = Image {
        consistent_from: Some(at(6)),
        ..backup.image.clone()
    };
    let torn = Backup { image, ..backup };
    assert!(matches!(
        torn.at(Ts::new(9, 1)).await,
        Err(MaterializeError::Inconsistent(_))
    ));
}

#[tokio::test]
async fn what_is_prepared_is_undecided_from_its_entry_on_until_its_commit_is_stored() {
    let backup = backup(doc! {}).await;
    let of_transaction = |n: u32, previous: u32, o: Document| {
        let before = match previous {
            0 => doc! { "ts": bson::Timestamp { time: 0, increment: 0 }, "t": -1_i64 },
            _ => doc! { "ts": bson::Timestamp::from(at(previous).ts), "t": 1_i64 },
        };
        let mut all: Document = bson::deserialize_from_slice(&entry(n, "c", o)).unwrap();
        all.extend(doc! { "lsid": { "id": 1 }, "txnNumber": 1_i64, "prevOpTime": before });
        (n, raw(&all))
    };
    let uuid = Uuid::from_bytes(UUID.0);
    let insert = doc! { "op": "i", "ns": "shop.c", "ui": uuid, "o": { "_id": 22, "n": 22_i64 } };
    let prepare = of_transaction(22, 0, doc! { "applyOps": [insert], "prepare": true });
    let later = (25, entry(25, "i", doc! { "_id": 25, "n": 25_i64 }));
    append(&backup.oplog, &[prepare, later]).await;
    let undecided = async |until: Ts| {
        let made = backup.made(until, Prepared::AtCommitTime).await.unwrap();
        made.undecided()
    };
    let open = Some(Undecided {
        count: 1,
        from: Ts::new(22, 1),
    });
    for (until, want) in [
        (Ts::new(20, 1), None),
        (Ts::new(22, 0), None),
        (Ts::new(22, 1), open),
        (Ts::new(25, 1), open),
    ] {
        assert_eq!(undecided(until).await, want, "{until}");
    }
    let made = backup.made(Ts::new(25, 1), Prepared::AtEntry).await.unwrap();
    assert_eq!(made.undecided(), None);
    let time = bson::Timestamp::from(Ts::new(24, 1));
    let commit = doc! { "commitTransaction": 1, "commitTimestamp": time };
    append(&backup.oplog, &[of_transaction(30, 22, commit)]).await;
    assert_eq!(undecided(Ts::new(25, 1)).await, None);
}

#[tokio::test]
async fn nothing_is_written_into_the_repository() {
    let repository = Arc::new(MemoryBlocks::new());
    let backup = backup(doc! {}).await;
    let before = repository.len();
    let scratch = Arc::new(MemoryBlocks::new());
    let overlay = Overlay {
        repository: repository.clone(),
        scratch: scratch.clone(),
    };
    let id = overlay.put(Bytes::from_static(b"x")).await.unwrap();
    assert_eq!((repository.len(), scratch.len()), (before, 1));
    assert_eq!(&overlay.get(id).await.unwrap()[..], b"x");
    drop(backup);
}

#[tokio::test]
async fn rows_go_on_after_a_key() {
    for (options, expected) in [
        (doc! {}, (2..=17).rev().collect::<Vec<i64>>()),
        (doc! { "capped": true, "size": 65536 }, (5..=20).collect()),
    ] {
        let source = backup(options).await.at(Ts::new(20, 1)).await.unwrap();
        let first = source.rows(UUID, None).await.unwrap().next_batch().await.unwrap();
        assert_eq!(numbers(&source, Some(first[2].key.clone())).await, expected);
    }
}

/// The key of each document that can be read, and the ranges that cannot, in their order.
async fn read_despite_losses(data: &PointInTimeData) -> Vec<String> {
    let (mut rows, mut found) = (data.rows(UUID, None).await.unwrap(), Vec::new());
    loop {
        match rows.next_batch().await {
            Ok(batch) if batch.is_empty() => return found,
            Ok(batch) => found.extend(batch.iter().map(|row| hex::encode(&row.key))),
            Err(SourceError::Lost { range, .. }) => found.push(format!("{range:?}")),
            Err(other) => panic!("{other}"),
        }
    }
}

/// An image of a collection with many leaves, in blocks of its own.
struct Leafy {
    memory: Arc<MemoryBlocks>,
    image: Image,
    leaves: Vec<BlockId>,
}

impl Leafy {
    async fn new(create: Document) -> Leafy {
        let memory = Arc::new(MemoryBlocks::new());
        let begin = Begin {
            tail_after: at(0),
            begin_applying: at(0),
        };
        let mut head = Head::new(memory.clone(), "8.0.0", begin).unwrap();
        head.apply(entry(1, "c", create)).unwrap();
        for n in 2..1502 {
            let document = doc! { "_id": n as i32, "text": "x".repeat(10_000) };
            head.apply(entry(n, "i", document)).unwrap();
        }
        head.set_consistent_from(at(1));
        let image = head.image(&set(), Incarnation(1)).await.unwrap();

        let root = &head.collection(UUID).unwrap().layers()[0].root;
        let (mut cursor, mut leaves) = (Cursor::new(memory.clone(), Some(root), None), Vec::new());
        while let Some((leaf, _)) = cursor.next_leaf().await.unwrap() {
            leaves.push(leaf.id);
        }
        Leafy { memory, image, leaves }
    }

    /// Opens the image, and then loses the leaves with these numbers.
    async fn without(&self, lost: &[usize]) -> PointInTimeData {
        let instant = PointInTime {
            image: self.image.clone(),
            oplog: None,
            until: self.image.applied.ts,
            prepared: Prepared::AtEntry,
            extent: Extent::Everything,
        };
        let data = materialize(self.memory.clone(), Arc::new(MemoryBlocks::new()), instant).await;
        lost.iter().for_each(|leaf| self.memory.lose(self.leaves[*leaf]));
        data.unwrap()
    }
}

async fn losses(data: &PointInTimeData) -> Vec<LostRange> {
    let (mut rows, mut lost) = (data.rows(UUID, None).await.unwrap(), Vec::new());
    loop {
        match rows.next_batch().await {
            Ok(batch) if batch.is_empty() => return LostRange::joined(lost),
            Ok(_) => {}
            Err(SourceError::Lost { range, .. }) => lost.push(*range),
            Err(other) => panic!("{other}"),
        }
    }
}

#[tokio::test]
async fn a_stand_in_leaves_lost_only_what_it_lacks_too() {
    let plain = doc! { "create": "c" };
    let capped = doc! { "create": "c", "capped": true, "size": 1 << 30 };
    let cases: [(&Document, [&[usize]; 3]); 8] = [
        (&plain, [&[0, 3], &[1, 4], &[]]),
        (&plain, [&[2, 3, 4], &[0, 3], &[3]]),
        (&plain, [&[1, 3], &[0, 1, 2], &[1]]),
        (&plain, [&[1, 40, 41, 90], &[2, 39, 40, 60], &[40]]),
        (&capped, [&[1, 3], &[], &[]]),
        (&capped, [&[1, 2, 5], &[2], &[2]]),
        (&capped, [&[1], &[2, 3], &[1]]),
        (&capped, [&[], &[2], &[]]),
    ];
    for (create, lacked) in cases {
        let without = async |lost| Leafy::new(create.clone()).await.without(lost).await;
        let own = without(lacked[0]).await;
        let other = Arc::new(without(lacked[1]).await);
        let wanted = without(lacked[2]).await;
        let planned = own.lost_by_both(&losses(&own).await, &losses(&other).await);
        assert_eq!(planned, losses(&wanted).await, "{lacked:?}");

        let build = move || futures::future::ready(Ok(Some(other.clone() as Arc<dyn Source>)));
        let completed = own.with_stand_in(StandIn::new(move || Box::pin(build())));
        let found = read_despite_losses(&completed).await;
        assert_eq!(found, read_despite_losses(&wanted).await, "{lacked:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn parallel_ranges_give_the_documents_and_the_losses_of_one_scan() {
    let host = headwater_host::Host::real().unwrap();
    let leafy = Leafy::new(doc! { "create": "c" }).await;
    for lost in [None, Some(leafy.leaves.len() * 9 / 10), Some(3)] {
        let data = leafy.without(lost.as_slice()).await;
        let serial = read_despite_losses(&data).await;
        assert_eq!(serial.iter().any(|one| one.contains("LostRange")), lost.is_some());
        assert!(serial.len() > 1400);
        assert_eq!(read_despite_losses(&data.decoding_in(host.clone())).await, serial);
    }
}

#[tokio::test]
async fn a_capped_collection_comes_in_the_order_of_insertion_however_little_memory_there_is() {
    let source = backup(doc! { "capped": true, "size": 65536 })
        .await
        .at(Ts::new(20, 1))
        .await
        .unwrap();
    let expected: Vec<i64> = (2..=20).collect();
    assert_eq!(numbers(&source, None).await, expected);
    for (budget, may_spill) in [(1, true), (1, false), (100, true), (1000, false)] {
        let rows = CappedRows::new(&source.head, UUID, None, may_spill).with_budget(budget);
        assert_eq!(numbers_in(Box::new(rows)).await, expected, "budget {budget}");
    }
}

#[tokio::test]
async fn a_small_capped_document_does_not_overtake_a_large_one_that_waits_for_the_next_scan() {
    let backup = backup(doc! { "capped": true, "size": 65536 }).await;
    let insert = |n: u32| {
        let text = "x".repeat(n as usize * 37 % 200);
        (
            n,
            entry(n, "i", doc! { "_id": n * 7 % 41, "n": i64::from(n), "text": text }),
        )
    };
    append(&backup.oplog, &Vec::from_iter((21..=60).map(insert))).await;
    let source = backup.at(Ts::new(60, 1)).await.unwrap();

    for (budget, may_spill) in (100..3000)
        .step_by(100)
        .flat_map(|budget| [(budget, true), (budget, false)])
    {
        let rows = CappedRows::new(&source.head, UUID, None, may_spill).with_budget(budget);
        assert_eq!(
            numbers_in(Box::new(rows)).await,
            Vec::from_iter(2..=60),
            "budget {budget}"
        );
    }
}

#[tokio::test]
async fn a_capped_collection_is_read_once_however_little_memory_there_is() {
    let backup = backup(doc! { "capped": true, "size": 65536 }).await;
    let scratch = Arc::new(MemoryBlocks::new());
    let instant = PointInTime {
        image: backup.image.clone(),
        oplog: Some(&backup.oplog),
        until: Ts::new(20, 1),
        prepared: Prepared::AtEntry,
        extent: Extent::Everything,
    };
    let source = materialize(backup.blocks.clone(), scratch.clone(), instant)
        .await
        .unwrap();

    let mut reads = Vec::new();
    for (budget, may_spill) in [(65536, true), (50, true), (50, false)] {
        let before = scratch.traffic().reads;
        let rows = CappedRows::new(&source.head, UUID, None, may_spill).with_budget(budget);
        assert_eq!(numbers_in(Box::new(rows)).await, Vec::from_iter(2..=20));
        reads.push(scratch.traffic().reads - before);
    }
    assert!(reads[0] == reads[1] && reads[1] < reads[2], "{reads:?}");
}

#[test]
fn the_clustered_index_is_marked_as_list_indexes_does() {
    let mut clustered = doc! { "v": 2, "key": { "_id": 1 }, "name": "by key", "unique": true };
    super::mark_clustered(&mut clustered);
    assert!(clustered.get_bool("clustered").unwrap());
    let mut other = doc! { "v": 2, "key": { "_id": 1, "a": 1 }, "name": "other" };
    super::mark_clustered(&mut other);
    assert!(!other.contains_key("clustered"));
}

/// Adds 300 slices that insert, update and delete 19 documents. The first hundred are merged without a key index, the
/// next hundred with one.
async fn with_changes() -> Backup {
    let backup = backup(doc! {}).await;
    for n in 21..=320 {
        let id = -i64::from(2 + n % 19);
        let change = match n / 19 % 3 {
            0 => entry(n, "d", doc! { "_id": id }),
            1 => entry(n, "i", doc! { "_id": id, "n": n }),
            _ => {
                let delta = entry(n, "u", doc! { "$v": 2, "diff": { "i": { "m": n } } });
                let mut update: Document = bson::deserialize_from_slice(&delta).unwrap();
                update.insert("o2", doc! { "_id": id });
                raw(&update)
            }
        };
        let rename = entry(n, "c", doc! { "renameCollection": "shop.c", "to": "shop.d" });
        append(&backup.oplog, &[(n, if n == 160 { rename } else { change })]).await;
        if [120, 130, 170, 220].contains(&n) {
            let keys_of = (n > 120).then_some(touched::keys as _);
            let all = MergeSettings {
                min_slices: 1,
                keep_slices: 1,
                keys_of,
                ..MergeSettings::default()
            };
            assert!(backup.oplog.merge_small(all).await.unwrap().slices > 0);
        }
    }
    backup
}

fn key(id: i32) -> DocumentKey {
    DocumentKey::of_document(&raw(&doc! { "_id": id })).unwrap()
}

#[tokio::test]
async fn a_replay_of_one_key_gives_the_document_of_a_whole_replay() {
    let backup = with_changes().await;
    for until in (100..=320).step_by(5).flat_map(|n| [Ts::new(n, 0), Ts::new(n, 1)]) {
        let whole = backup.at(until).await.unwrap();
        for key in [-2, -9, -20, 1].map(key) {
            let keys = BTreeSet::from([key.clone()]);
            let skips = select(&backup.oplog, at(5), until, &keys).await.unwrap().skips;
            let one = backup
                .part(until, Prepared::AtEntry, Extent::Keys(keys, skips))
                .await
                .unwrap();
            let shown = async |data: &PointInTimeData| {
                (
                    data.collections[0].namespace.clone(),
                    data.head.get(UUID, &key).await.unwrap(),
                )
            };
            assert_eq!(shown(&one).await, shown(&whole).await, "{key:?} at {until}");
        }
    }
}

#[tokio::test]
async fn a_replay_of_one_key_reads_its_slices_commands_and_segments_without_an_index() {
    let oplog = with_changes().await.oplog;
    let selection = select(&oplog, at(100), at(320).ts, &[key(-2)].into()).await.unwrap();
    assert_eq!(selection.unindexed, 1);
    let (mut reader, mut read) = (oplog.read(at(100)).skipping(selection.skips), Vec::new());
    while let Some(slice) = reader.next().await.unwrap() {
        read.push(slice.header.last.ts.seconds());
    }
    let is_needed = |n: &u32| *n < 120 || n.is_multiple_of(19) || [160, 320].contains(n);
    assert_eq!(read, (101..=320).filter(is_needed).collect::<Vec<_>>());
    assert_eq!(oplog.verify().await.unwrap().broken, None);
}
