//! Entries that only servers from 7.0 on write. Their shapes come from the server's source and from entries that others
//! recorded (`docs/internals/oplog.md`, "Versions").

use bson::Document;
use headwater_model::{CollectionUuid, Namespace};
use headwater_oplog::collection::{SeriesForm, convert_series, is_time_series};
use headwater_oplog::{EntryProblem, Interpreter};
use serde_json::{Value, json};

use crate::copy::{Copy, Grouping};
use crate::vectors::{self, Catalogued, base64, document, extended};

/// The UUID of `d.c`.
const COLLECTION: &str = "AAAAAAAAQACAAAAAAAAACw==";

fn uuid() -> Value {
    json!({"$binary": {"base64": COLLECTION, "subType": "04"}})
}

/// A replica set with one collection, and a copy that follows its oplog.
struct Source {
    interpreter: Interpreter,
    copy: Copy,
    entries: u32,
}

impl Source {
    fn new(version: &str, docs: &[Value]) -> Source {
        let version = version.parse().unwrap();
        let collection = Catalogued {
            namespace: Namespace::new("d", "c"),
            uuid: Self::uuid(),
            options: extended(&json!({})),
            indexes: Vec::new(),
            docs: docs.iter().map(extended).collect(),
        };
        Source {
            interpreter: Interpreter::new(version),
            copy: Copy::of(version, &[collection]),
            entries: 0,
        }
    }

    fn uuid() -> CollectionUuid {
        CollectionUuid(base64(&json!(COLLECTION))[..].try_into().unwrap())
    }

    /// Writes the next entry, with positions from 1 on.
    fn log(&mut self, mut entry: Value) -> Result<(), EntryProblem> {
        self.entries += 1;
        entry["ts"] = json!({"$timestamp": {"t": 1_800_000_000, "i": self.entries}});
        entry["t"] = json!({"$numberLong": "1"});
        entry["v"] = json!({"$numberLong": "2"});
        let mut effects = Vec::new();
        let done = self.interpreter.interpret(&extended(&entry), &mut effects);
        effects.into_iter().for_each(|effect| self.copy.apply(effect));
        done.map(|_| ()).map_err(|fault| fault.what)
    }

    /// Continues as after a restart.
    fn restart(&mut self) {
        let open = self.interpreter.open_entries();
        self.interpreter = Interpreter::resume(self.interpreter.version(), open).unwrap();
    }

    fn docs(&self) -> Vec<Document> {
        let docs = self.copy.collections[&Self::uuid()].settled(Grouping::OldestFirst);
        docs.values().map(|(doc, _)| document(doc)).collect()
    }

    fn ids(&self) -> Vec<i32> {
        self.docs().iter().map(|doc| doc.get_i32("_id").unwrap()).collect()
    }
}

/// `prevOpTime` for the entry at this position; 0 for none.
fn previous(entry: u32) -> Value {
    let (time, term) = if entry == 0 { (0, "-1") } else { (1_800_000_000, "1") };
    json!({"ts": {"$timestamp": {"t": time, "i": entry}}, "t": {"$numberLong": term}})
}

fn operation(op: &str, id: i32) -> Value {
    json!({"op": op, "ns": "d.c", "ui": uuid(), "o": {"_id": id}, "o2": {"_id": id}})
}

fn apply_ops(operations: &[Value]) -> Value {
    json!({"op": "c", "ns": "admin.$cmd", "o": {"applyOps": operations}})
}

/// An `applyOps` of retryable writes, with the session's write before it.
fn retryable(operations: &[Value], kind: i32, before: u32) -> Value {
    let mut entry = apply_ops(operations);
    entry["lsid"] = json!({"id": uuid(), "uid": {"$binary": {"base64": "47DEQpj8HBSa", "subType": "00"}}});
    entry["txnNumber"] = json!({"$numberLong": "1"});
    entry["prevOpTime"] = previous(before);
    entry["multiOpType"] = json!(kind);
    entry
}

#[test]
fn a_measurement_that_comes_into_a_bucket_extends_its_columns() {
    let column = |text: &str| json!({"$binary": {"base64": text, "subType": "07"}});
    let more = |offset: i32| json!({"o": offset, "d": {"$binary": {"base64": "ZGVm", "subType": "00"}}});
    let bucket = |count: i32, min: Value, max: Value, data: Value| {
        let control = json!({"version": 2, "min": min, "max": max, "count": count});
        json!({"_id": 1, "control": control, "meta": "a", "data": data})
    };
    let before = bucket(
        1,
        json!({"t": 5, "x": 1}),
        json!({"t": 5, "x": 1}),
        json!({"t": column("YWJj"), "x": column("YWJj")}),
    );
    let mut source = Source::new("8.0.4", &[before]);
    let diff = json!({
        "scontrol": {"u": {"count": 2}, "smin": {"i": {"y": 7}}, "smax": {"u": {"x": 5}, "i": {"y": 7}}},
        "sdata": {"i": {"y": column("Z2g=")}, "b": {"t": more(2), "x": more(3)}},
    });
    let update = json!({"op": "u", "ns": "d.c", "ui": uuid(), "o2": {"_id": 1}, "o": {"$v": 2, "diff": diff}});
    source.log(update).unwrap();
    let after = bucket(
        2,
        json!({"t": 5, "x": 1, "y": 7}),
        json!({"t": 5, "x": 5, "y": 7}),
        json!({"t": column("YWJkZWY="), "x": column("YWJjZGVm"), "y": column("Z2g=")}),
    );
    assert_eq!(source.docs(), [document(&extended(&after))]);
}

#[test]
fn an_initial_sync_keeps_a_column_that_shrank_before_it_was_read() {
    let column = |text: &str| json!({"$binary": {"base64": text, "subType": "07"}});
    let read = json!({"_id": 1, "x": column("YXg=")});
    let mut source = Source::new("8.0.4", std::slice::from_ref(&read));
    // Both were applied at the source before the scan read the document.
    for (offset, data) in [(3, "ZGVm"), (1, "eA==")] {
        let diff = json!({"b": {"x": {"o": offset, "d": {"$binary": {"base64": data, "subType": "00"}}}}});
        let update = json!({"op": "u", "ns": "d.c", "ui": uuid(), "o2": {"_id": 1}, "o": {"$v": 2, "diff": diff}});
        source.log(update).unwrap();
    }
    assert_eq!(source.docs(), [document(&extended(&read))]);
}

#[test]
fn the_entries_of_one_retryable_insert_take_effect_one_by_one() {
    // 1: vectored inserts from 8.0 on. 2: the same while an index is built, from 9.0 on.
    for kind in [1, 2] {
        let mut source = Source::new("8.0.4", &[]);
        let inserts = |ids: &[i32]| ids.iter().map(|id| operation("i", *id)).collect::<Vec<_>>();
        source.log(retryable(&inserts(&[300, 400, 500]), kind, 0)).unwrap();
        assert_eq!(source.ids(), [300, 400, 500], "{kind}");
        source.restart();
        source.log(retryable(&inserts(&[600, 700]), kind, 1)).unwrap();
        assert_eq!(source.ids(), [300, 400, 500, 600, 700], "{kind}");
        // Without retryable writes there is no session.
        source.log(apply_ops(&inserts(&[800]))).unwrap();
        source
            .log(apply_ops(&[operation("d", 300), operation("d", 400)]))
            .unwrap();
        assert_eq!(source.ids(), [500, 600, 700, 800], "{kind}");
    }
    let unknown = Source::new("9.0.4", &[]).log(retryable(&[operation("i", 1)], 3, 0));
    assert_eq!(unknown, Err(EntryProblem::UnknownBatch(3)));
}

#[test]
fn a_large_deletion_without_a_session_takes_effect_with_its_last_entry() {
    let docs = [1, 2, 3, 4, 5].map(|id| json!({"_id": id}));
    let mut source = Source::new("8.0.4", &docs);
    let part = |id: i32, before: u32, field: &str, value: Value| {
        let mut entry = apply_ops(&[operation("d", id)]);
        entry["o"][field] = value;
        entry["prevOpTime"] = previous(before);
        entry
    };
    source.log(part(1, 0, "partialTxn", json!(true))).unwrap();
    // Another deletion at the same time.
    source.log(part(4, 0, "partialTxn", json!(true))).unwrap();
    source.restart();
    source.log(part(2, 1, "partialTxn", json!(true))).unwrap();
    assert_eq!(source.ids(), [1, 2, 3, 4, 5]);
    source.restart();
    source.log(part(3, 3, "count", json!(3))).unwrap();
    assert_eq!(source.ids(), [4, 5]);
    source.log(part(5, 2, "count", json!(2))).unwrap();
    assert_eq!(source.ids(), [0; 0]);
    assert_eq!(source.interpreter.oldest_open(), None);
    let without_beginning = source.log(part(6, 1, "count", json!(3)));
    assert_eq!(without_beginning, Err(EntryProblem::UnknownTransaction));
}

#[test]
fn retryable_writes_of_several_entries_that_belong_together_are_counted() {
    let part = |id: i32, before: u32, field: &str, value: Value| {
        let mut entry = retryable(&[operation("i", id)], 2, before);
        entry["o"][field] = value;
        entry
    };
    let mut source = Source::new("9.0.4", &[]);
    source.log(retryable(&[operation("i", 1)], 2, 0)).unwrap();
    // The first entry names the write before, which does not belong to it.
    source.log(part(2, 1, "partialTxn", json!(true))).unwrap();
    assert_eq!(source.ids(), [1]);
    source.log(part(3, 2, "count", json!(2))).unwrap();
    assert_eq!(source.ids(), [1, 2, 3]);

    let mut source = Source::new("9.0.4", &[]);
    source.log(part(2, 9, "partialTxn", json!(true))).unwrap();
    let one_is_missing = source.log(part(3, 1, "count", json!(3)));
    assert_eq!(one_is_missing, Err(EntryProblem::UnknownTransaction));
}

#[test]
fn operations_on_the_servers_own_storage_are_skipped_by_name() {
    let mut source = Source::new("9.0.4", &[]);
    let command = |o: Value| json!({"op": "c", "ns": "admin.$cmd", "o": o});
    for op in ["ci", "cu", "cd", "km", "cmk"] {
        let entry = json!({"op": op, "ns": "admin.$container", "container": "fastCount", "o": {"k": 1}});
        source.log(entry).unwrap();
    }
    let marked = json!({"op": "km", "ns": "d.c", "ui": uuid(), "o": {}});
    let dropped = command(json!({"dropIdent": "index-3--41"}));
    source.log(apply_ops(&[operation("i", 1), marked, dropped])).unwrap();
    for name in [
        "dropIdent",
        "setMultikeyMetadata",
        "initReplicatedFastCount",
        "invalidateAllCollectionMetadata",
        "invalidateAllDatabaseMetadata",
        "invalidateCollectionMetadata",
        "setAllowChunkOperations",
        "updateCollectionMetadata",
    ] {
        source.log(command(json!({ name: 1 }))).unwrap();
    }
    let truncate = |name: &str| command(json!({"truncateRange": name, "minRecordId": 1, "maxRecordId": 9}));
    source.log(truncate("config.system.preimages")).unwrap();
    assert_eq!(source.ids(), [1]);

    let lost = EntryProblem::DeletedByPlace(Namespace::new("d", "c"));
    assert_eq!(source.log(truncate("d.c")), Err(lost));
    let operation = json!({"op": "zz", "ns": "d.c", "ui": uuid(), "o": {}});
    let unknown = EntryProblem::UnknownOperation("zz".into());
    assert_eq!(source.log(operation.clone()), Err(unknown.clone()));
    assert_eq!(source.log(apply_ops(&[operation])), Err(unknown));
    let command = command(json!({"somethingNew": 1}));
    let unknown = EntryProblem::UnknownCommand("somethingNew".into());
    assert_eq!(source.log(command.clone()), Err(unknown.clone()));
    assert_eq!(source.log(apply_ops(&[command])), Err(unknown));
}

#[test]
fn an_update_in_apply_ops_creates_a_missing_document_as_its_release_did() {
    let update = |namespace: &str, says: Option<bool>| {
        let mut update = json!({"op": "u", "ns": namespace, "ui": uuid(), "o2": {"_id": 9}});
        update["o"] = json!({"$v": 2, "diff": {"u": {"a": 1}}});
        says.into_iter().for_each(|says| update["b"] = says.into());
        apply_ops(&[update])
    };
    for (version, namespace, says, creates) in [
        ("7.0.2", "d.c", None, true),
        ("8.0.4", "d.c", None, true),
        ("8.1.0", "d.c", None, false),
        ("9.0.4", "d.c", None, false),
        ("9.0.4", "d.c", Some(true), true),
        ("8.0.4", "d.c", Some(false), false),
        // Written by the server itself.
        ("8.0.4", "d.system.buckets.ts", None, false),
    ] {
        let mut source = Source::new(version, &[]);
        // A document that is missing would be fetched from the source.
        source.copy.collections.get_mut(&Source::uuid()).unwrap().scanned = true;
        source.log(update(namespace, says)).unwrap();
        let created = document(&extended(&json!({"_id": 9, "a": 1})));
        let expected = if creates { vec![created] } else { Vec::new() };
        assert_eq!(source.docs(), expected, "{version} {namespace} {says:?}");
    }
}

#[test]
fn a_series_that_is_converted_and_back_has_the_view_that_its_server_made() {
    let mut compared = 0;
    for capture in vectors::captures("6.0.5.jsonl") {
        for buckets in &capture.post {
            let options = bson::RawDocument::from_bytes(&buckets.options).unwrap();
            if !is_time_series(options) {
                continue;
            }
            let name = buckets.namespace.coll.strip_prefix("system.buckets.").unwrap();
            let series = Namespace::new(&buckets.namespace.db, name);
            let single = convert_series(&buckets.options, &series, SeriesForm::Single).unwrap();
            assert_eq!((&single.namespace, &single.view), (&series, &None));
            assert!(!document(&single.options).contains_key("validator"));
            let back = convert_series(&single.options, &series, SeriesForm::Buckets { has_view: true }).unwrap();
            assert_eq!(back.namespace, buckets.namespace);
            let views = capture.post.iter().find(|found| found.namespace.coll == "system.views");
            assert_eq!(back.view.as_ref(), views.unwrap().docs.first());
            // Newer servers have a stricter validator.
            let without_validator = |options: &[u8]| {
                let mut options = document(options);
                assert!(options.remove("validator").is_some());
                options
            };
            assert_eq!(without_validator(&back.options), without_validator(&buckets.options));
            compared += 1;
        }
    }
    assert_eq!(compared, 2);
}
