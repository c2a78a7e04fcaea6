//! Entries that only servers from 7.0 on write, as far as they concern whole collections and the version of the source.

use std::sync::Arc;

use bson::{Bson, Document, RawDocument, doc};
use headwater_model::Namespace;
use headwater_oplog::collection::is_time_series;
use headwater_store::memory_blocks::MemoryBlocks;

use crate::head::Head;
use crate::image::Image;
use crate::test_support::{at, block_on, bson_uuid, entry, image_of, key_of, new_head, uuid};

/// The collection with the buckets.
const SERIES: u8 = 1;
/// `d.system.views`.
const VIEWS: u8 = 2;
/// `d.c`.
const PLAIN: u8 = 3;
/// `admin.system.version`.
const VERSIONS: u8 = 4;

struct Source {
    head: Head,
    clock: u64,
}

impl Source {
    fn new(version: &str) -> Source {
        let head = new_head(Arc::new(MemoryBlocks::new()), version);
        Source { head, clock: 1 }
    }

    fn log(&mut self, op: &str, collection: u8, o: Document, more: Document) {
        self.clock += 1;
        let ns = if op == "c" { "d.$cmd" } else { "d.c" };
        let mut fields = doc! { "ns": ns };
        fields.extend(more);
        let written = entry(self.clock, op, Some(uuid(collection)), o, fields);
        self.head.apply(written).unwrap();
    }

    fn command(&mut self, collection: u8, o: Document) {
        self.log("c", collection, o, doc! {});
    }

    fn image(&mut self) -> Image {
        block_on(image_of(&mut self.head))
    }

    fn reopen(&mut self) {
        let image = Image::decode(&self.image().encode().unwrap()).unwrap();
        self.head = block_on(Head::open(self.head.blocks(), image)).unwrap();
    }

    fn name(&self, collection: u8) -> String {
        self.head.collection(uuid(collection)).unwrap().namespace().to_string()
    }

    fn options(&self, collection: u8) -> Document {
        Document::from_reader(&self.head.collection(uuid(collection)).unwrap().options()[..]).unwrap()
    }

    fn get(&self, collection: u8, id: impl Into<Bson>) -> Option<Document> {
        let found = block_on(self.head.get(uuid(collection), &key_of(id))).unwrap();
        found.map(|doc| Document::from_reader(&doc[..]).unwrap())
    }
}

fn bucket() -> Document {
    doc! { "_id": 7, "control": { "version": 2, "count": 1 }, "meta": "a", "data": {} }
}

#[test]
fn a_series_without_a_view_is_a_collection_with_the_name_that_users_know() {
    let mut source = Source::new("9.0.4");
    let series = doc! {
        "timeField": "t", "metaField": "m", "granularity": "seconds", "bucketMaxSpanSeconds": 3600,
        "fixedBucketing": true,
    };
    let create = doc! { "create": "ts", "clusteredIndex": true, "timeseries": series.clone() };
    let more = doc! {
        "o2": { "catalogId": 61i64, "ident": "collection-9", "idIndexIdent": "index-9" }, "isTimeseries": true,
        "versionContext": { "OFCV": "9.0" },
    };
    source.log("c", SERIES, create, more);
    let index = doc! { "v": 2, "key": { "meta": 1, "control.min.t": 1, "control.max.t": 1 }, "name": "m_1_t_1" };
    let mut create = doc! { "createIndexes": "ts" };
    create.extend(index);
    source.command(SERIES, create);
    source.log("i", SERIES, bucket(), doc! { "ns": "d.ts", "isTimeseries": true });
    source.reopen();
    assert_eq!(source.name(SERIES), "d.ts");
    assert_eq!(
        source.options(SERIES),
        doc! { "clusteredIndex": true, "timeseries": series }
    );
    let collection = source.head.collection(uuid(SERIES)).unwrap();
    assert!(is_time_series(RawDocument::from_bytes(collection.options()).unwrap()));
    assert_eq!(collection.indexes().len(), 1);
    assert_eq!(source.get(SERIES, 7), Some(bucket()));
    assert_eq!(source.head.live().collections, 1);
}

#[test]
fn a_change_of_the_feature_compatibility_converts_a_series_in_one_step() {
    let mut source = Source::new("8.0.4");
    let series = doc! { "timeField": "t", "metaField": "m", "granularity": "seconds", "bucketMaxSpanSeconds": 3600 };
    let create = doc! {
        "create": "system.buckets.ts", "validator": { "$jsonSchema": {} }, "clusteredIndex": true,
        "timeseries": series.clone(),
    };
    source.command(SERIES, create);
    source.command(VIEWS, doc! { "create": "system.views" });
    let stage = doc! { "timeField": "t", "metaField": "m", "bucketMaxSpanSeconds": 3600 };
    let view = doc! {
        "_id": "d.ts", "viewOn": "system.buckets.ts", "pipeline": [{ "$_internalUnpackBucket": stage }],
    };
    source.log("i", VIEWS, view.clone(), doc! { "ns": "d.system.views" });
    source.log("i", SERIES, bucket(), doc! { "ns": "d.system.buckets.ts" });
    let before = source.head.live().clone();
    let convert = |is_upgrade: bool| doc! { "upgradeDowngradeViewlessTimeseries": "ts", "isUpgrade": is_upgrade };

    // Each entry twice: an initial sync may have read its result.
    for _ in 0..2 {
        source.command(SERIES, convert(true));
        source.reopen();
        let mut single = series.clone();
        single.insert("fixedBucketing", false);
        assert_eq!(source.name(SERIES), "d.ts");
        assert_eq!(
            source.options(SERIES),
            doc! { "clusteredIndex": true, "timeseries": single }
        );
        assert_eq!(source.get(VIEWS, "d.ts"), None);
        assert_eq!(source.get(SERIES, 7), Some(bucket()));
    }
    for _ in 0..2 {
        source.command(SERIES, convert(false));
        source.reopen();
        assert_eq!(source.name(SERIES), "d.system.buckets.ts");
        let mut options = source.options(SERIES);
        assert!(options.remove("validator").is_some());
        assert_eq!(options, doc! { "clusteredIndex": true, "timeseries": series.clone() });
        assert_eq!(source.get(VIEWS, "d.ts"), Some(view.clone()));
        assert_eq!(source.get(SERIES, 7), Some(bucket()));
    }
    assert_eq!(source.head.live(), &before, "to a watch for losses, nothing happened");

    source.command(SERIES, convert(true));
    let mut on_another_shard = convert(false);
    on_another_shard.insert("skipViewCreation", true);
    source.command(SERIES, on_another_shard);
    assert_eq!(source.name(SERIES), "d.system.buckets.ts");
    assert_eq!(source.get(VIEWS, "d.ts"), None);
}

#[test]
fn only_options_of_a_coll_mod_come_into_the_options() {
    let mut source = Source::new("8.0.4");
    source.command(PLAIN, doc! { "create": "c" });
    source.command(
        PLAIN,
        doc! { "createIndexes": "c", "v": 2, "key": { "a": 1 }, "name": "a_1", "unique": true },
    );
    source.command(
        SERIES,
        doc! { "create": "system.buckets.ts", "timeseries": { "timeField": "t" } },
    );
    let (plain, series) = (source.options(PLAIN), source.options(SERIES));
    source.command(
        PLAIN,
        doc! { "collMod": "c", "index": { "name": "a_1", "forceNonUnique": true } },
    );
    source.command(PLAIN, doc! { "collMod": "c", "recordIdsReplicated": false });
    let changed = "_removeLegacyTimeseriesBucketingParametersHaveChanged";
    source.command(SERIES, doc! { "collMod": "system.buckets.ts", changed: true });
    let mixed = |source: &Source, collection| source.head.collection(uuid(collection)).unwrap().has_mixed_schema();
    assert!(!mixed(&source, SERIES));
    source.command(
        SERIES,
        doc! {
            "collMod": "system.buckets.ts", "timeseriesBucketsMayHaveMixedSchemaData": true,
            "isTimeseriesNamespace": true,
        },
    );
    source.reopen();
    assert_eq!((source.options(PLAIN), source.options(SERIES)), (plain, series));
    assert!(mixed(&source, SERIES) && !mixed(&source, PLAIN));
    let indexes = source.head.collection(uuid(PLAIN)).unwrap().indexes();
    let index = Document::from_reader(&indexes.last().unwrap()[..]).unwrap();
    assert_eq!(index, doc! { "v": 2, "key": { "a": 1 }, "name": "a_1" });
}

#[test]
fn an_upgrade_to_8_1_changes_what_apply_ops_means_from_its_entry_on() {
    let mut source = Source::new("8.0.4");
    source.command(PLAIN, doc! { "create": "c" });
    source.log(
        "c",
        VERSIONS,
        doc! { "create": "system.version" },
        doc! { "ns": "admin.$cmd" },
    );
    let compatible = |source: &mut Source, fields: Document| {
        let mut o = doc! { "_id": "featureCompatibilityVersion" };
        o.extend(fields);
        let key = doc! { "_id": "featureCompatibilityVersion" };
        source.log("u", VERSIONS, o, doc! { "ns": "admin.system.version", "o2": key });
    };
    // Whether an update of a document that does not exist creates it.
    let creates = |source: &mut Source, id: i32| {
        let update = doc! {
            "op": "u", "ns": "d.c", "ui": bson_uuid(uuid(PLAIN)), "o": { "$v": 2, "diff": { "u": { "a": 1 } } },
            "o2": { "_id": id },
        };
        source.command(PLAIN, doc! { "applyOps": [update] });
        source.get(PLAIN, id).is_some()
    };
    compatible(&mut source, doc! { "version": "8.0" });
    assert!(creates(&mut source, 1));
    compatible(&mut source, doc! { "version": "8.0", "targetVersion": "8.1" });
    let during = source.image();
    assert!(creates(&mut source, 2));
    compatible(&mut source, doc! { "version": "8.1" });
    assert!(!creates(&mut source, 3));
    source.reopen();
    assert!(!creates(&mut source, 4));
    // A restore begins at an older image, and reads the same entries in the same way.
    source.head = block_on(Head::open(source.head.blocks(), during)).unwrap();
    assert!(creates(&mut source, 5));
    compatible(&mut source, doc! { "version": "8.1" });
    assert!(!creates(&mut source, 6));
}

#[test]
fn collections_that_only_the_oplog_knows_are_remembered_with_name_and_position() {
    let mut source = Source::new("8.0.4");
    source.command(PLAIN, doc! { "create": "c" });
    let insert =
        |collection: u8, ns: &str| doc! { "op": "i", "ns": ns, "ui": bson_uuid(uuid(collection)), "o": { "_id": 1 } };
    let both = doc! { "applyOps": [insert(PLAIN, "d.c"), insert(SERIES, "d.ts")] };
    source.command(PLAIN, both);
    let first = at(source.clock);
    source.log("d", SERIES, doc! { "_id": 1 }, doc! { "ns": "d.ts" });
    let unknown = source.head.take_unknown();
    assert_eq!(unknown.keys().collect::<Vec<_>>(), [&uuid(SERIES)]);
    let found = &unknown[&uuid(SERIES)];
    assert_eq!(
        (&found.namespace, found.first),
        (&Some(Namespace::new("d", "ts")), first)
    );
    assert!(source.head.take_unknown().is_empty());
}
