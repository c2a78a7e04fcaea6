//! A source that is upgraded in place from 4.4 to 6.0, as real servers wrote it (`crates/oplog/tests/captures/upgrade.py`).

use std::collections::BTreeMap;
use std::sync::Arc;

use bson::{Bson, Document, doc};
use bytes::Bytes;
use headwater_model::{CollectionUuid, Namespace};
use headwater_store::memory_blocks::MemoryBlocks;
use serde_json::{Value, json};

use crate::head::Head;
use crate::image::Image;
use crate::test_support::{block_on, entry, image_of, new_head};

/// An operation on the server, its oplog entries, and what the server showed afterwards.
struct Step {
    name: String,
    oplog: Vec<Bytes>,
    after: Vec<Shown>,
}

struct Shown {
    namespace: Namespace,
    uuid: CollectionUuid,
    options: Document,
    /// In natural order.
    docs: Vec<Bytes>,
}

fn story() -> (Vec<Shown>, Vec<Step>) {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../oplog/tests/captures/upgrade.jsonl");
    let text = std::fs::read_to_string(path).unwrap();
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let step = |line: &Value| Step {
        name: line["name"].as_str().unwrap().to_owned(),
        oplog: list(&line["oplog"], base64),
        after: list(&line["post"], shown),
    };
    (list(&lines[0]["pre"], shown), lines.iter().map(step).collect())
}

fn list<T>(value: &Value, read: impl Fn(&Value) -> T) -> Vec<T> {
    value.as_array().unwrap().iter().map(read).collect()
}

fn shown(value: &Value) -> Shown {
    let uuid = value["uuid"].as_str().unwrap().replace('-', "");
    Shown {
        namespace: Namespace::parse(value["ns"].as_str().unwrap()).unwrap(),
        uuid: CollectionUuid::from_hex(&uuid).unwrap(),
        options: Bson::try_from(value["options"].clone())
            .unwrap()
            .as_document()
            .unwrap()
            .clone(),
        docs: list(&value["docs"], base64),
    }
}

fn base64(value: &Value) -> Bytes {
    match Bson::try_from(json!({ "$binary": { "base64": value, "subType": "00" } })).unwrap() {
        Bson::Binary(binary) => binary.bytes.into(),
        other => panic!("{other}"),
    }
}

/// Options without the order of fields and the types of numbers, which the server itself does not keep the same.
fn loose(options: &Document) -> BTreeMap<String, Bson> {
    let number = |value: &Bson| match value {
        Bson::Int32(n) => Bson::Int64((*n).into()),
        other => other.clone(),
    };
    options
        .iter()
        .map(|(name, value)| (name.clone(), number(value)))
        .collect()
}

fn differences(head: &Head, after: &[Shown]) -> Vec<String> {
    let mut wrong = Vec::new();
    for there in after {
        let Some(ours) = head.collection(there.uuid) else {
            wrong.push(format!("{} is missing", there.namespace));
            continue;
        };
        let options = Document::from_reader(&ours.options()[..]).unwrap();
        if loose(&options) != loose(&there.options) {
            wrong.push(format!("{}: {options} and not {}", there.namespace, there.options));
        }
        let mut documents = block_on(head.scan(there.uuid, None).unwrap().next_batch()).unwrap();
        documents.sort_by_key(|(_, _, place)| *place);
        let documents: Vec<Bytes> = documents.into_iter().map(|(_, doc, _)| doc).collect();
        if documents != there.docs {
            let read = |docs: &[Bytes]| docs.iter().map(|doc| shortened(doc)).collect::<Vec<_>>().join(" ");
            wrong.push(format!(
                "{}: {} and not {}",
                there.namespace,
                read(&documents),
                read(&there.docs)
            ));
        }
    }
    wrong
}

fn shortened(doc: &[u8]) -> String {
    Document::from_reader(doc)
        .unwrap()
        .to_string()
        .chars()
        .take(60)
        .collect()
}

struct Copy {
    head: Head,
}

impl Copy {
    /// A copy with the collections that existed before the first step.
    fn begun(before: &[Shown]) -> Copy {
        let mut head = new_head(Arc::new(MemoryBlocks::new()), "4.4.2");
        let mut clock = 1;
        let mut apply = |shown: &Shown, op: &str, ns: String, o: Document| {
            clock += 1;
            head.apply(entry(clock, op, Some(shown.uuid), o, doc! { "ns": ns }))
                .unwrap();
        };
        for shown in before {
            let create = doc! { "create": &shown.namespace.coll };
            apply(shown, "c", format!("{}.$cmd", shown.namespace.db), create);
            for found in &shown.docs {
                apply(
                    shown,
                    "i",
                    shown.namespace.to_string(),
                    Document::from_reader(&found[..]).unwrap(),
                );
            }
        }
        Copy { head }
    }

    fn apply(&mut self, step: &Step) {
        for entry in &step.oplog {
            self.head.apply(entry.clone()).unwrap();
        }
    }

    /// Compacts each collection into one layer.
    fn compact(&mut self) {
        if let Some(job) = self.head.begin_flush() {
            let done = block_on(job.run(self.head.blocks())).unwrap();
            self.head.finish_flush(done);
        }
        for job in self.head.force_compaction() {
            let done = block_on(job.run(self.head.blocks())).unwrap();
            self.head.finish_compaction(done);
        }
    }

    fn image(&mut self) -> Image {
        block_on(image_of(&mut self.head))
    }

    fn of(&self, image: Image) -> Copy {
        let head = block_on(Head::open(self.head.blocks(), image)).unwrap();
        Copy { head }
    }

    /// Compares what a restore of this instant would give with what the server had.
    fn compare(&mut self, step: &Step, way: &str) -> Vec<String> {
        block_on(self.head.trim_capped(0)).unwrap();
        let wrong = differences(&self.head, &step.after);
        wrong
            .into_iter()
            .map(|what| format!("{way} to {}: {what}", step.name))
            .collect()
    }
}

/// Far more than any collection here exceeds its bounds, so nothing is trimmed early.
const SLACK_PERCENT: u64 = 10_000;

#[test]
fn every_image_leads_to_every_later_instant_of_an_upgrade() {
    let (before, steps) = story();
    assert_eq!(steps.len(), 15);
    let mut source = Copy::begun(&before);
    let mut wrong = Vec::new();
    for (from, first) in steps.iter().enumerate() {
        source.apply(first);
        block_on(source.head.trim_capped(SLACK_PERCENT)).unwrap();
        let image = source.image();
        for to in from..steps.len() {
            for compacted in [false, true] {
                let mut copy = source.of(image.clone());
                for step in &steps[from + 1..=to] {
                    copy.apply(step);
                    if compacted {
                        copy.compact();
                    }
                }
                wrong.extend(copy.compare(&steps[to], &format!("from {} (compacted: {compacted})", first.name)));
            }
        }
    }
    assert!(wrong.is_empty(), "{} differences\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn an_image_that_was_not_trimmed_at_the_upgrade_is_trimmed_when_it_is_opened() {
    let (before, steps) = story();
    let mut source = Copy::begun(&before);
    let until = steps
        .iter()
        .position(|step| step.name == "5.0.4 with 5.0: inserts")
        .unwrap();
    steps[..=until].iter().for_each(|step| source.apply(step));
    let image = source.image();
    assert_eq!(image.source_version, "4.4.2");
    let mut copy = source.of(image);
    assert_eq!(copy.compare(&steps[until], "opened"), Vec::<String>::new());
    assert_eq!(copy.image().source_version, "5.0.0");
}

#[test]
fn the_compatibility_counts_and_not_the_release() {
    let (before, steps) = story();
    let mut source = Copy::begun(&before);
    let until = steps.iter().position(|step| step.name == "5.0.4 with 4.4").unwrap();
    steps[..=until].iter().for_each(|step| source.apply(step));
    // As if the initial sync had been made only now.
    let mut image = source.image();
    image.source_version = "5.0.4".to_owned();
    let mut copy = source.of(image);
    for step in &steps[until + 1..] {
        copy.apply(step);
        assert_eq!(copy.compare(step, "initial sync on 5.0.4"), Vec::<String>::new());
    }
}
