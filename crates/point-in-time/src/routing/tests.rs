use bson::doc;
use bson::oid::ObjectId;
use bytes::Bytes;
use futures::executor::block_on;

use super::catalog::{Catalog, Part, deleted_rows, read_positions};
use super::history::{Change, Step, Watched, key_of};
use super::operations::Operation;
use super::*;
use crate::naming::{Selection, choose};
use crate::rules::{Origin, RuleSet, Ruled};
use crate::skipping::Skipped;
use crate::source::{InMemoryCollections, PointInTimeCollection, all_documents};

fn raw(document: &Document) -> Bytes {
    bson::serialize_to_vec(document).unwrap().into()
}

fn held(held: InMemoryCollections, namespace: &str, uuid: u8, documents: &[Document]) -> InMemoryCollections {
    let (name, indexes) = (Namespace::parse(namespace).unwrap(), vec![doc! { "name": "_id_" }]);
    let collection = PointInTimeCollection::empty(name, CollectionUuid([uuid; 16]), doc! {}, indexes);
    held.with(collection, documents.iter().map(raw).collect())
}

fn uuid(n: u8) -> Bson {
    bson::Uuid::from_bytes([n; 16]).into()
}

/// The primary shard of `d` is sh0. `d.c` is sharded by `k`: values below 0 are on sh0, all others on sh1.
fn config() -> InMemoryCollections {
    let chunk =
        |min: Bson, shard: &str| doc! { "_id": ObjectId::new(), "uuid": uuid(7), "min": { "k": min }, "shard": shard };
    let mut config = InMemoryCollections::default();
    for (namespace, number, documents) in [
        (
            "config.shards",
            1,
            vec![
                doc! { "_id": "sh0", "host": "a/a:1" },
                doc! { "_id": "sh1", "host": "b/b:1" },
            ],
        ),
        ("config.databases", 2, vec![doc! { "_id": "d", "primary": "sh0" }]),
        (
            "config.collections",
            3,
            vec![
                doc! { "_id": "d.c", "uuid": uuid(7), "key": { "k": 1 } },
                doc! { "_id": "d.old", "dropped": true },
                // Servers from 8.0 on list unsharded collections that were moved away from the primary shard.
                doc! { "_id": "d.moved", "uuid": uuid(16), "key": { "_id": 1 }, "unsplittable": true },
            ],
        ),
        (
            "config.chunks",
            4,
            vec![
                chunk(Bson::MinKey, "sh0"),
                chunk(Bson::Int32(0), "sh1"),
                doc! { "_id": ObjectId::new(), "uuid": uuid(16), "min": { "_id": Bson::MinKey }, "shard": "sh1" },
            ],
        ),
        ("admin.system.users", 5, vec![doc! { "_id": "u" }]),
        ("config.changelog", 6, vec![doc! { "_id": 1 }]),
    ] {
        config = held(config, namespace, number, &documents);
    }
    config
}

fn document(id: i32, k: i32) -> Document {
    doc! { "_id": id, "k": k }
}

fn shard(name: &str) -> InMemoryCollections {
    let source = match name {
        "sh0" => [
            ("d.c", 7, vec![document(1, -1), document(2, 5)]),
            ("d.plain", 8, vec![document(1, 1)]),
            ("direct.c", 9, vec![document(1, 1)]),
            ("admin.system.users", 10, vec![doc! { "_id": "local" }]),
            ("config.cache.chunks.d.c", 11, vec![]),
            ("d.moved", 16, vec![]),
        ],
        _ => [
            ("d.c", 7, vec![document(2, 5), document(3, 0), document(4, -7)]),
            ("d.plain", 12, vec![document(9, 9)]),
            ("direct.c", 13, vec![]),
            ("admin.system.users", 14, vec![]),
            ("config.rangeDeletions", 15, vec![document(1, 1)]),
            ("d.moved", 16, vec![document(1, 1), document(2, 2)]),
        ],
    };
    source
        .iter()
        .fold(InMemoryCollections::default(), |all, (namespace, number, documents)| {
            held(all, namespace, *number, documents)
        })
}

fn routing() -> Routing {
    block_on(Routing::read(&config())).unwrap()
}

/// The catalog of two shards without a history.
fn catalog(shards: [InMemoryCollections; 2]) -> Catalog<dyn Source> {
    let shards = shards.into_iter().enumerate();
    let shards: BTreeMap<String, Arc<dyn Source>> = shards
        .map(|(n, data)| (format!("sh{n}"), Arc::new(data) as _))
        .collect();
    let local = shards.iter().flat_map(|(shard, data)| {
        data.collections().into_iter().map(|collection| Part {
            shard: shard.clone(),
            data: data.clone(),
            collection,
        })
    });
    Catalog {
        collections: Catalog::resolve(&routing(), local.collect()),
        config: Arc::new(config()),
        routing: routing(),
        config_before_deletion: BTreeMap::new(),
        doubts: Vec::new(),
        shards,
    }
}

fn at_rest() -> Catalog<dyn Source> {
    catalog([shard("sh0"), shard("sh1")])
}

fn ids(source: &dyn Source, namespace: &str) -> Vec<i32> {
    let found = source
        .collections()
        .into_iter()
        .find(|c| c.namespace.to_string() == namespace);
    let documents = block_on(all_documents(source, found.unwrap().uuid)).unwrap();
    let id = |doc: &Bytes| bson::RawDocument::from_bytes(doc).unwrap().get_i32("_id").unwrap();
    documents.iter().map(id).collect()
}

fn names(source: &dyn Source) -> Vec<String> {
    let mut names: Vec<_> = source.collections().iter().map(|c| c.namespace.to_string()).collect();
    names.sort();
    names
}

#[test]
fn a_shard_owns_what_the_chunks_say_and_what_is_on_the_primary_shard() {
    let [first, second] = Owned::all(&at_rest()).try_into().ok().unwrap();
    assert_eq!(names(&first), ["admin.system.users", "d.c", "d.moved", "d.plain"]);
    assert_eq!(names(&second), ["admin.system.users", "d.c", "d.moved"]);
    assert_eq!((ids(&first, "d.moved"), ids(&second, "d.moved")), (vec![], vec![1, 2]));
    assert_eq!((ids(&first, "d.c"), ids(&second, "d.c")), (vec![1], vec![2, 3]));
    assert_eq!(ids(&first, "d.plain"), [1]);
    assert_eq!(routing().shards()["sh1"], "b");
}

#[test]
fn a_merged_cluster_has_every_document_once_and_goes_on_after_any_of_them() {
    let merged = Merged::new(&at_rest(), Repeats::Unnoticed);
    assert_eq!(names(&merged), ["admin.system.users", "d.c", "d.moved", "d.plain"]);
    assert_eq!(ids(&merged, "d.moved"), [1, 2]);
    assert_eq!(ids(&merged, "d.c"), [1, 2, 3]);
    assert_eq!(ids(&merged, "d.plain"), [1]);
    let of_cluster = CollectionUuid([7; 16]);
    let mut keys = vec![None];
    for left in (0..3).rev() {
        let mut rows = block_on(merged.rows(of_cluster, keys.last().unwrap().clone())).unwrap();
        let (mut count, mut first) = (0, None);
        loop {
            let batch = block_on(rows.next_batch()).unwrap();
            if batch.is_empty() {
                break;
            }
            first = first.or(batch.first().map(|row| row.key.clone()));
            count += batch.len();
        }
        assert_eq!(count, left + 1);
        keys.push(first);
    }
}

#[test]
fn tables_that_are_not_understood_are_refused() {
    for (namespace, wrong) in [
        ("config.shards", doc! { "_id": "sh0" }),
        ("config.databases", doc! { "_id": "d" }),
        ("config.collections", doc! { "_id": "d.c", "key": { "k": -1 } }),
        ("config.chunks", doc! { "uuid": uuid(7), "shard": "sh0" }),
    ] {
        let config = held(InMemoryCollections::default(), namespace, 1, &[wrong]);
        let fault = block_on(Routing::read(&config)).unwrap_err();
        assert!(fault.to_string().contains(namespace), "{fault}");
    }
}

#[test]
fn a_moved_collection_is_called_unsharded_although_it_has_a_chunk() {
    let catalog = at_rest();
    let described = |name| catalog.collections[&Namespace::new("d", name)].distribution().unwrap();
    assert_eq!(described("moved"), "d.moved was unsharded, on sh1");
    assert_eq!(described("plain"), "d.plain was unsharded, on sh0");
    assert_eq!(described("c"), r#"d.c was sharded by { "k": 1 }"#);
}

#[test]
fn a_document_that_a_filter_leaves_out_displaces_none_with_its_id() {
    let shards = [-1, 5].map(|k| held(InMemoryCollections::default(), "d.c", 7, &[document(1, k)]));
    let restored = |filter: &str| {
        let skipped = Skipped::default();
        let merged = Merged::new(&catalog(shards.clone()), Repeats::LeftOut(skipped.clone()));
        let rules = serde_json::json!({ "others": "keep", "rules": [{ "ns": "d.c", "filter": filter }] });
        let only = Selection::new(&["d.c".to_owned()], &[], false).unwrap();
        let chosen = choose(merged.collections(), Vec::new(), &only).unwrap();
        let rules = RuleSet::new(
            &serde_json::from_value(rules).unwrap(),
            &merged.collections(),
            &chosen,
            Origin {
                version: "8.0.0",
                seconds: 0,
            },
        )
        .unwrap();
        skipped.ignore_filtered(rules.filters());
        let ruled = block_on(Ruled::new(Arc::new(merged), rules)).unwrap();
        (ids(&ruled, "d.c"), skipped.lines().len())
    };
    assert_eq!(
        ["{k: 5}", "{k: -1}", "{}"].map(restored),
        [(vec![1], 0), (vec![1], 0), (vec![1], 1)]
    );
}

/// A shard with these collections of `d`, each with its UUID and one document that belongs on sh1.
fn with(collections: &[(&str, u8)]) -> InMemoryCollections {
    let add = |all, (name, uuid): &(&str, u8)| held(all, &format!("d.{name}"), *uuid, &[document(i32::from(*uuid), 5)]);
    collections.iter().fold(InMemoryCollections::default(), add)
}

#[test]
fn a_tracked_collection_is_found_by_its_uuid_whatever_has_its_name() {
    let copy = format!("system.resharding.{}", bson::Uuid::from_bytes([70; 16]));
    let unfinished = [("c", 70), (&*copy, 7), ("moved", 16)];
    let merged = Merged::new(&catalog([with(&unfinished), with(&unfinished)]), Repeats::Unnoticed);
    assert_eq!(names(&merged), ["admin.system.users", "d.c", "d.moved"]);
    assert_eq!(ids(&merged, "d.c"), [7]);
}

#[test]
fn a_collection_without_one_of_its_parts_is_listed_and_cannot_be_read() {
    let merged = Merged::new(
        &catalog([shard("sh0"), with(&[("c", 70), ("moved", 16)])]),
        Repeats::Unnoticed,
    );
    let uuid = CollectionUuid([7; 16]);
    let why = merged.collection(uuid).unwrap().incomplete.as_deref();
    assert_eq!(why, Some("shard sh1 has chunks of it, but no collection with its UUID"));
    assert!(block_on(merged.rows(uuid, None)).is_err());
    assert_eq!(ids(&merged, "d.moved"), [16]);
}

fn step(at: u64, taken: &[(&str, u8)], given: Option<(&str, u8)>) -> Step {
    let binding = |(name, uuid): (&str, u8)| (Namespace::new("d", name), CollectionUuid([uuid; 16]));
    let change = Change::Bindings {
        taken: taken.iter().copied().map(binding).collect(),
        given: given.map(binding),
    };
    Step { at: Ts(at), change }
}

#[test]
fn a_step_that_is_ahead_of_a_row_is_undone_with_everything_that_it_touched() {
    let operation = Operation::of(&doc! { "_id": { "namespace": "d.c" }, "to": "d.far" }).unwrap();
    let begun = [(operation, Ts(5))];
    let undone = |now: &[(&str, u8)], steps: &[Step]| {
        let bound = read_positions(&routing(), &with(now).collections(), steps, &begun).into_iter();
        bound
            .map(|(uuid, at)| (uuid.0[0], at.map(|at| at.0)))
            .collect::<Vec<_>>()
    };
    let onto_x = step(10, &[("c", 7), ("x", 8)], Some(("x", 7)));
    assert_eq!(
        undone(&[("x", 7)], std::slice::from_ref(&onto_x)),
        [(7, Some(9)), (8, Some(9))]
    );
    let back = step(20, &[("x", 7)], Some(("c", 7)));
    assert_eq!(undone(&[("c", 7)], &[onto_x.clone(), back.clone()]), [(7, None)]);
    assert_eq!(
        undone(&[], &[onto_x, back, step(30, &[("c", 7)], None)]),
        [(7, Some(29))]
    );
    assert_eq!(undone(&[], &[step(30, &[("untracked", 9)], None)]), []);
    let copied = step(30, &[("tmp", 40), ("far", 41)], Some(("far", 40)));
    let now = [("c", 7), ("far", 40)];
    assert_eq!(undone(&now, &[copied]), [(7, None), (40, Some(29)), (41, Some(29))]);
    let of_no_operation = [step(3, &[("c", 7)], None), step(30, &[("moved", 16)], None)];
    assert_eq!(undone(&[], &of_no_operation), []);
}

#[test]
fn a_deleted_row_stays_in_force_until_its_primary_shard_has_followed() {
    let name = Namespace::new("d", "gone");
    let deleted = |at, watched| Step {
        at: Ts(at),
        change: Change::Deleted(watched, key_of(&name).unwrap()),
    };
    let in_force = |shard: &str, now: &[(&str, u8)], steps: &[Step]| {
        let collections = with(now).collections();
        deleted_rows(
            &routing(),
            shard,
            &collections,
            steps,
            &[deleted(20, Watched::Rows)],
            Ts(5),
        ) == [(name.clone(), Ts(19))]
    };
    let there = [("gone", 30)];
    assert!(in_force("sh0", &there, &[deleted(10, Watched::CriticalSections)]));
    assert!(in_force("sh0", &[("new", 30)], &[step(10, &there, Some(("new", 30)))]));
    assert!(!in_force("sh1", &there, &[]) && !in_force("sh0", &[], &[step(25, &there, None)]));
    assert!(!in_force("sh0", &there, &[deleted(25, Watched::CriticalSections)]));
    assert!(!in_force(
        "sh0",
        &[("gone", 31)],
        &[step(25, &there, None), step(26, &[], Some(("gone", 31)))]
    ));

    let (mut now, mut earlier) = (routing(), routing());
    let table = earlier.tables[&Namespace::new("d", "c")].clone();
    earlier.tables.insert(name.clone(), table);
    assert!(!now.hold(&name, &earlier), "another row has its UUID");
    now.tables.clear();
    assert!(now.hold(&name, &earlier) && now.binds(&name, CollectionUuid([7; 16])));
}
