//! Corrections follow the oplog until they take effect.

use std::sync::Arc;

use bson::{doc, rawdoc};
use headwater_protocol::agent::CollectionMeta;
use headwater_store::memory_blocks::MemoryBlocks;

use crate::head::Head;
use crate::test_support::{apply, block_on, key_of, new_head, raw, uuid};

fn add_field(head: &mut Head, id: i32, field: &str) {
    let diff = doc! { "$v": 2, "diff": { "i": { field: true } } };
    apply(head, "u", diff, doc! { "o2": { "_id": id } });
}

/// A head with the documents 1, 2 and 3.
fn head() -> Head {
    let mut head = new_head(Arc::new(MemoryBlocks::new()), "6.0.5");
    apply(&mut head, "c", doc! { "create": "c" }, doc! {});
    (1..=3).for_each(|id| apply(&mut head, "i", doc! { "_id": id, "v": "wrong" }, doc! {}));
    head
}

#[test]
fn a_copy_gets_the_changes_from_before_and_after_its_arrival() {
    let mut head = head();
    let repair = head.begin_repair();
    let then = head.watch(&repair, uuid(1), &[1, 2, 3, 4].map(key_of)).unwrap();
    add_field(&mut head, 1, "before");
    let wrong = raw(&doc! { "_id": 1, "v": "wrong" });
    assert_eq!(block_on(then.get(&key_of(1))).unwrap(), Some(wrong));
    assert!(repair.was_changed(uuid(1), &key_of(1)) && !repair.was_changed(uuid(1), &key_of(2)));
    for id in [1, 3, 4] {
        repair.correct_document(uuid(1), key_of(id), Some(&raw(&doc! { "_id": id, "v": "right" })));
    }
    repair.correct_document(uuid(1), key_of(2), None);
    add_field(&mut head, 1, "after");
    add_field(&mut head, 4, "after");
    apply(&mut head, "d", doc! { "_id": 3 }, doc! {});
    assert!(block_on(head.get(uuid(1), &key_of(2))).unwrap().is_some(), "not yet");
    assert!(head.is_followed_by(&repair));
    head.apply_repair(&repair).unwrap();
    let all = block_on(head.scan(uuid(1), None).unwrap().next_batch()).unwrap();
    let all: Vec<_> = all.into_iter().map(|(_, document, _)| document).collect();
    let one = doc! { "_id": 1, "v": "right", "before": true, "after": true };
    assert_eq!(all, [raw(&one), raw(&doc! { "_id": 4, "v": "right", "after": true })]);
}

#[test]
fn a_document_that_came_and_went_counts_as_changed() {
    let mut head = head();
    let repair = head.begin_repair();
    head.watch(&repair, uuid(1), &[key_of(9)]).unwrap();
    apply(&mut head, "i", doc! { "_id": 9 }, doc! {});
    apply(&mut head, "d", doc! { "_id": 9 }, doc! {});
    assert!(repair.was_changed(uuid(1), &key_of(9)));
}

#[test]
fn a_definition_keeps_the_documents_and_is_void_once_an_entry_alters_it() {
    let definition = || CollectionMeta {
        db: "db".to_owned(),
        name: "other".to_owned(),
        uuid: uuid(1),
        options: rawdoc! { "validationLevel": "off" },
        indexes: Vec::new(),
    };
    let (mut head, reopened) = (head(), head());
    let repair = head.begin_repair();
    assert!(!reopened.is_followed_by(&repair));
    repair.correct_definition(uuid(1), Some(definition()));
    head.apply_repair(&repair).unwrap();
    assert_eq!(head.collection(uuid(1)).unwrap().namespace().coll, "other");
    assert_eq!(block_on(head.digest(uuid(1))).unwrap().documents, 3);
    repair.correct_definition(uuid(1), Some(definition()));
    apply(&mut head, "c", doc! { "drop": "other" }, doc! {});
    assert!(!head.is_followed_by(&repair));
}
