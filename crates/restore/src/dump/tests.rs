//! Tests the writer and the parser against each other, and both against bytes written by hand.

use std::sync::Arc;

use bson::{Document, doc};
use bytes::Bytes;
use futures::StreamExt;
use headwater_host::Host;
use headwater_model::Namespace;
use headwater_point_in_time::naming::{Chosen, Selection, choose};
use headwater_point_in_time::source::{InMemoryCollections, PointInTimeCollection, PointInTimeView, Source};
use proptest::prelude::*;

use super::*;

fn collection(name: &str, options: Document) -> PointInTimeCollection {
    crate::examples::collection(name, options)
}

fn raw(document: Document) -> Bytes {
    bson::serialize_to_vec(&document).unwrap().into()
}

fn choose_all(held: &InMemoryCollections, views: Vec<PointInTimeView>) -> Chosen {
    choose(held.collections(), views, &Selection::new(&[], &[], true).unwrap()).unwrap()
}

fn run<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
        .block_on(future)
}

fn written(held: InMemoryCollections, chosen: Chosen) -> Result<Vec<u8>, DumpError> {
    run(async {
        let mut out = Vec::new();
        let mut chunks = std::pin::pin!(archive(Arc::new(held), Arc::new(chosen), "6.0.5", Arc::default()));
        while let Some(chunk) = chunks.next().await {
            out.extend_from_slice(&chunk?);
        }
        Ok(out)
    })
}

fn parsed(bytes: &[u8], chunk: usize) -> Result<Vec<Event>, ArchiveError> {
    let mut parser = ArchiveParser::default();
    let mut events = Vec::new();
    for chunk in bytes.chunks(chunk) {
        parser.push(chunk);
        while let Some(event) = parser.next_event()? {
            events.push(event);
        }
    }
    parser.finish()?;
    Ok(events)
}

fn documents_of(events: &[Event], entry: usize) -> Vec<&[u8]> {
    let runs = events.iter().filter_map(|event| match event {
        Event::Documents(number, documents) if *number == entry => Some(documents.iter()),
        _ => None,
    });
    runs.flatten().collect()
}

fn small() -> (InMemoryCollections, Chosen) {
    let held = InMemoryCollections::default()
        .with(collection("d.c", doc! {}), vec![raw(doc! { "_id": 1 })])
        .with(collection("d.empty", doc! {}), vec![]);
    let views = vec![PointInTimeView::read(&doc! { "_id": "d.v", "viewOn": "c", "pipeline": [] }).unwrap()];
    let chosen = choose_all(&held, views);
    (held, chosen)
}

/// A small archive, written byte by byte.
fn golden() -> Vec<u8> {
    let document = |d: Document| bson::serialize_to_vec(&d).unwrap();
    let entry = |name: &str, metadata: &str, kind: &str| {
        document(doc! { "db": "d", "collection": name, "metadata": metadata, "size": 0, "type": kind })
    };
    let head =
        |name: &str, end: bool, crc: i64| document(doc! { "db": "d", "collection": name, "EOF": end, "CRC": crc });
    let stop = [0xff; 4];
    [
        &[0x6d, 0xe2, 0x99, 0x81][..],
        &document(doc! {
            "concurrent_collections": 3, "version": "0.1", "server_version": "6.0.5",
            "tool_version": concat!("headwater ", env!("CARGO_PKG_VERSION")),
        }),
        &entry(
            "c",
            r#"{"indexes":[],"uuid":"642e6300000000000000000000000000","collectionName":"c","type":"collection"}"#,
            "collection",
        ),
        &entry(
            "empty",
            r#"{"indexes":[],"uuid":"642e656d707479000000000000000000","collectionName":"empty","type":"collection"}"#,
            "collection",
        ),
        &entry(
            "v",
            r#"{"options":{"viewOn":"c","pipeline":[]},"indexes":[],"collectionName":"v","type":"view"}"#,
            "view",
        ),
        &stop,
        &head("v", true, 0),
        &stop,
        &head("c", false, 0),
        &[14, 0, 0, 0, 0x10, b'_', b'i', b'd', 0, 1, 0, 0, 0, 0],
        &stop,
        // CRC-64/XZ of the 14 bytes, calculated by another program.
        &head("c", true, GOLDEN_CRC as i64),
        &stop,
        &head("empty", true, 0),
        &stop,
    ]
    .concat()
}

const GOLDEN_CRC: u64 = 0xf3ea_6143_6a44_59fe;

#[test]
fn the_checksum_is_crc_64_xz() {
    assert_eq!(crc_fast::checksum(archive::CRC, b"123456789"), 0x995d_c9bb_df19_39fa);
}

#[test]
fn a_small_archive_is_written_byte_by_byte_as_laid_down() {
    let (held, chosen) = small();
    let bytes = written(held, chosen).unwrap();
    assert!(
        bytes == golden(),
        "{:?}\n{:?}",
        parsed(&bytes, 1000),
        parsed(&golden(), 1000)
    );
}

#[test]
fn an_archive_is_read_as_it_was_written_in_chunks_of_any_size() {
    let expected = parsed(&golden(), usize::MAX).unwrap();
    assert_eq!(expected.len(), 1 + 3 + 1 + 3);
    for chunk in 1..golden().len() {
        assert_eq!(parsed(&golden(), chunk).unwrap(), expected);
    }
}

#[test]
fn a_stream_that_breaks_off_anywhere_never_looks_complete() {
    let whole = golden();
    for len in 0..whole.len() {
        assert!(
            parsed(&whole[..len], 100).is_err(),
            "truncated at {len} of {}",
            whole.len()
        );
    }
    let longer = [&whole[..], &[0]].concat();
    assert!(parsed(&longer, 100).is_err(), "more after the end");
}

#[test]
fn a_flipped_bit_in_a_document_is_refused() {
    let whole = golden();
    let at = whole.windows(5).position(|w| w == b"\x10_id\0").unwrap();
    for bit in 0..9 * 8 {
        let mut damaged = whole.clone();
        damaged[at + bit / 8] ^= 1 << (bit % 8);
        assert!(
            matches!(parsed(&damaged, 100), Err(ArchiveError::Checksum { .. })),
            "bit {bit}"
        );
    }
}

#[test]
fn hostile_archives_are_refused_without_taking_memory() {
    let document = |d: Document| bson::serialize_to_vec(&d).unwrap();
    let magic = [0x6d, 0xe2, 0x99, 0x81];
    let about =
        document(doc! { "concurrent_collections": 1, "version": "0.1", "server_version": "", "tool_version": "" });
    let entry = document(doc! { "db": "d", "collection": "c", "metadata": "", "size": 0, "type": "" });
    let head = |name: &str, end: bool| document(doc! { "db": "d", "collection": name, "EOF": end, "CRC": 0_i64 });
    let stop = [0xff; 4];
    for (what, bytes) in [
        ("another magic", vec![1, 2, 3, 4]),
        ("a huge length", [&magic[..], &[0xff, 0xff, 0xff, 0x7f]].concat()),
        ("a tiny length", [&magic[..], &[4, 0, 0, 0]].concat()),
        (
            "a header with other fields",
            [&magic[..], &document(doc! { "a": 1 })].concat(),
        ),
        ("the same name twice", [&magic[..], &about, &entry, &entry].concat()),
        (
            "an unannounced name",
            [&magic[..], &about, &entry, &stop, &head("x", false)].concat(),
        ),
        (
            "an end twice",
            [
                &magic[..],
                &about,
                &entry,
                &stop,
                &head("c", true),
                &stop,
                &head("c", true),
            ]
            .concat(),
        ),
        (
            "an end that is not terminated",
            [&magic[..], &about, &entry, &stop, &head("c", true), &[1; 4]].concat(),
        ),
    ] {
        let fault = parsed(&bytes, 3).unwrap_err();
        assert!(!matches!(fault, ArchiveError::Truncated { .. }), "{what}: {fault}");
    }
}

#[test]
fn a_document_no_archive_takes_ends_the_stream_with_an_error() {
    let big = raw(doc! { "_id": 1, "x": "x".repeat(16 << 20) });
    let held = InMemoryCollections::default().with(collection("d.c", doc! {}), vec![big]);
    let chosen = choose_all(&held, vec![]);
    assert!(matches!(written(held, chosen), Err(DumpError::DocumentTooLarge { .. })));
}

#[test]
fn of_the_version_documents_only_the_schema_of_users_is_given() {
    let versions = vec![
        raw(doc! { "_id": "featureCompatibilityVersion", "version": "6.0" }),
        raw(doc! { "_id": "authSchema", "currentVersion": 5 }),
    ];
    let held = InMemoryCollections::default().with(collection("admin.system.version", doc! {}), versions.clone());
    let chosen = choose_all(&held, vec![]);
    let events = parsed(&written(held, chosen).unwrap(), 100).unwrap();
    assert_eq!(documents_of(&events, 0), [&versions[1][..]]);
}

#[test]
fn an_archive_becomes_a_dump_directory() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path().join("dump");
    let held = InMemoryCollections::default()
        .with(
            collection("d.a/b", doc! {}),
            vec![raw(doc! { "_id": 1 }), raw(doc! { "_id": 2 })],
        )
        .with(
            collection("d.system.buckets.ts", doc! { "timeseries": { "timeField": "t" } }),
            vec![raw(doc! { "_id": 3 })],
        )
        .with(collection("e.empty", doc! {}), vec![]);
    let views = vec![PointInTimeView::read(&doc! { "_id": "d.v", "viewOn": "c", "pipeline": [] }).unwrap()];
    let chosen = choose_all(&held, views);
    let bytes = written(held, chosen).unwrap();
    let extract = async |bytes: &[u8]| {
        let mut extraction = ArchiveToDirectory::create(&root, &Host::real().unwrap())?;
        for chunk in bytes.chunks(50) {
            extraction.write(chunk).await?;
        }
        extraction.finish().await
    };

    let truncated = run(extract(&bytes[..bytes.len() - 1])).unwrap_err();
    assert!(
        matches!(truncated, ExtractError::Archive(ArchiveError::Truncated { .. })),
        "{truncated}"
    );
    assert!(!root.exists(), "a truncated archive must not look complete");
    std::fs::remove_dir_all(folder.path().join("dump.partial")).unwrap();

    let done = run(extract(&bytes)).unwrap();
    assert_eq!((done.namespaces, done.documents), (4, 3));
    let size = |name: &str| std::fs::metadata(root.join(name)).map(|m| m.len()).ok();
    assert_eq!(size("d/a%2Fb.bson"), Some(28));
    assert_eq!(size("d/system.buckets.ts.bson"), Some(14));
    assert_eq!(size("e/empty.bson"), Some(0));
    assert_eq!(size("d/v.bson"), None);
    for name in [
        "prelude.json",
        "d/a%2Fb.metadata.json",
        "d/ts.metadata.json",
        "d/v.metadata.json",
    ] {
        let text = std::fs::read_to_string(root.join(name)).unwrap();
        serde_json::from_str::<serde_json::Value>(&text).unwrap();
    }
    assert!(matches!(
        run(extract(&bytes)),
        Err(ExtractError::Directory(DirectoryError::Exists(_)))
    ));
}

#[test]
fn a_directory_that_no_new_one_can_replace_is_refused_before_anything_is_written() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    std::fs::create_dir(at("empty")).unwrap();
    std::fs::write(at("file"), "").unwrap();
    std::os::unix::fs::symlink(at("empty"), at("link")).unwrap();
    for free in [at("empty"), at("new"), at("new/deeper")] {
        check_root(&free).unwrap();
    }
    for taken in [folder.path().to_owned(), at("file"), at("link")] {
        assert!(
            matches!(check_root(&taken), Err(DirectoryError::Exists(_))),
            "{taken:?}"
        );
    }
    for fixed in [".", "..", "/", "new/.."] {
        let refused = check_root(fixed.as_ref()).unwrap_err();
        assert!(
            refused.to_string().contains("specify a new directory inside it"),
            "{refused}"
        );
    }
}

#[test]
fn a_database_name_that_leads_out_of_the_directory_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    for db in ["..", ".", "", "a/b", "/etc"] {
        let refused = run(async {
            let mut writer = DirectoryWriter::create(&folder.path().join("dump"), &Host::real().unwrap())?;
            writer.documents(&Namespace::new(db, "c"), Bytes::new()).await
        });
        assert!(matches!(refused, Err(DirectoryError::Database(_))), "{db:?}");
        std::fs::remove_dir_all(folder.path().join("dump.partial")).unwrap();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn every_document_comes_out_once_and_in_order(sizes in prop::collection::vec(prop::collection::vec(0_usize..200_000, 0..30), 0..7)) {
        let mut held = InMemoryCollections::default();
        for (n, sizes) in sizes.iter().enumerate() {
            let documents = sizes.iter().enumerate().map(|(i, s)| raw(doc! { "_id": i as i64, "x": "x".repeat(*s) }));
            held = held.with(collection(&format!("d.c{n}"), doc! {}), documents.collect());
        }
        let chosen = choose_all(&held, vec![]);
        let events = parsed(&written(held, chosen).unwrap(), 64 << 10).unwrap();
        for (n, sizes) in sizes.iter().enumerate() {
            let of_it: Vec<_> = documents_of(&events, n).into_iter().map(<[u8]>::len).collect();
            let expected: Vec<_> = sizes.iter().map(|s| raw(doc! { "_id": 0_i64, "x": "x".repeat(*s) }).len()).collect();
            prop_assert_eq!(of_it, expected);
        }
        let ends = events.iter().filter(|e| matches!(e, Event::End(_))).count();
        prop_assert_eq!(ends, sizes.len());
    }
}

/// Simulates a file system that ignores case: the second file exists as soon as the first does.
#[test]
fn two_collections_never_have_the_same_file() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().join("dump");
        let mut writer = DirectoryWriter::create(&root, &Host::real().unwrap()).unwrap();
        let orders = Namespace::new("shop", "orders");
        writer.documents(&orders, "one".into()).await.unwrap();
        writer.end(&orders).await.unwrap();
        writer.documents(&orders, "two".into()).await.unwrap();
        std::fs::write(folder.path().join("dump.partial/shop/people.bson"), "").unwrap();
        let people = writer
            .documents(&Namespace::new("shop", "people"), "x".into())
            .await
            .unwrap_err();
        assert!(people.to_string().contains("--ns-rename"), "{people}");
    });
}

#[test]
fn many_documents_in_a_chunk_are_counted_written_and_checked() {
    // They are more than a file takes before its writeback begins.
    let documents = Vec::from_iter((0..2000).map(|id| raw(doc! { "_id": id, "text": "x".repeat(10_000) })));
    let held = InMemoryCollections::default().with(collection("d.c", doc! {}), documents.clone());
    let chosen = choose_all(&held, Vec::new());
    let mut bytes = written(held, chosen).unwrap();

    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join("dump");
    let extracted = run(async {
        let mut extraction = ArchiveToDirectory::create(&root, &Host::real().unwrap())?;
        for chunk in bytes.chunks(77_777) {
            extraction.write(chunk).await?;
        }
        extraction.finish().await
    });
    assert_eq!(extracted.unwrap().documents, 2000);
    assert!(std::fs::read(root.join("d/c.bson")).unwrap() == documents.concat());

    let third = &documents[2][..];
    let start = bytes.windows(third.len()).position(|window| window == third).unwrap();
    bytes[start + third.len() - 1] = 1;
    assert!(matches!(parsed(&bytes, 77_777), Err(ArchiveError::Malformed { at, .. }) if at == start as u64));
}

#[test]
fn a_new_volume_takes_a_dump() {
    let volume = tempfile::tempdir().unwrap();
    std::fs::create_dir(volume.path().join("lost+found")).unwrap();
    let held = InMemoryCollections::default().with(collection("d.c", doc! {}), vec![raw(doc! { "_id": 1 })]);
    let chosen = choose_all(&held, Vec::new());
    let bytes = written(held, chosen).unwrap();
    let extract = async {
        let mut extraction = ArchiveToDirectory::create(volume.path(), &Host::real().unwrap())?;
        extraction.write(&bytes).await?;
        assert!(!volume.path().join("d").exists(), "it must not look complete");
        extraction.finish().await
    };
    run(extract).unwrap();
    assert!(volume.path().join("d/c.bson").is_file() && !volume.path().join("dump.partial").exists());
    assert!(check_root(volume.path()).is_err());
}

#[test]
fn a_segment_without_documents_changes_nothing() {
    let header = raw(doc! { "db": "d", "collection": "c", "EOF": false, "CRC": 0_i64 });
    let mut bytes = golden();
    let at = bytes.windows(header.len()).position(|window| window == header).unwrap();
    bytes.splice(at..at, [&header[..], &[0xff; 4]].concat());
    let events = |bytes: &[u8]| format!("{:?}", parsed(bytes, 4096).unwrap());
    assert_eq!(events(&bytes), events(&golden()));
}
