//! The judge must condemn undos that are known to be wrong.

use bson::{Document, Timestamp, doc};

use crate::judge::{Judge, Plan, PlannedWrite};
use crate::model::Model;
use crate::recording::{History, Kind, Label};

fn page(status: i32, stamp: i32) -> Option<Document> {
    Some(doc! { "_id": 1, "status": status, "stamp": stamp })
}

/// The accident sets the status and the stamp of a page, and a later write the stamp.
fn model() -> Model {
    let writes = [
        ("i", page(1, 1), Label::Installation),
        ("u", page(2, 2), Label::Accident),
        ("u", page(2, 3), Label::Good),
    ];
    let entries = (1..).zip(writes).map(|(time, (op, body, label))| {
        let entry = doc! { "op": op, "ns": "site.pages", "o": body, "ts": Timestamp { time, increment: 1 } };
        (entry.to_vec().unwrap().into(), label)
    });

    Model::of(&History {
        name: String::new(),
        kind: Kind::Accident,
        server: String::new(),
        installed_at: 1,
        searched_at: 4,
        entries: entries.collect(),
    })
}

#[test]
fn the_judge_finds_lost_writes_and_false_successes() {
    let model = model();
    for (wanted, lost, is_false_success) in [
        (page(1, 3), 0, false),
        (page(2, 3), 0, true),
        (page(1, 1), 1, false),
        (page(1, 2), 1, true),
        (None, 2, false),
    ] {
        let write = PlannedWrite {
            namespace: "site.pages".to_owned(),
            present: page(2, 3),
            wanted: wanted.clone(),
        };
        let verdict = Judge::new(&model).verdict(&Plan {
            writes: vec![write],
            ..Plan::default()
        });

        assert_eq!(
            (verdict.lost, verdict.is_false_success()),
            (lost, is_false_success),
            "{wanted:?}"
        );
        assert_eq!(verdict.is_finished(), wanted == page(1, 3));
    }
}
