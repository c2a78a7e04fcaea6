use super::*;
use bson::RawBson;

fn id(value: impl Into<RawBson>) -> RawDocumentBuf {
    let value: RawBson = value.into();
    rawdoc! { "_id": value }
}

fn token() -> ResumeToken {
    ResumeToken {
        token: rawdoc! { "$recordId": 70_i64 },
        process: "a process".to_owned(),
    }
}

const C: CollectionUuid = CollectionUuid([7; 16]);

fn progress(part: u32, next_number: u32, resume: Document, done: bool) -> PartProgress {
    PartProgress {
        collection: C,
        part,
        next_number,
        resume,
        done,
    }
}

fn parts_left(stored: &[PartProgress]) -> Vec<Part> {
    let RemainingScan::Parts(parts) = left(C, stored).unwrap() else {
        panic!()
    };
    parts
}

#[test]
fn a_collection_without_stored_slices_is_planned_again() {
    assert_eq!(left(C, &[]).unwrap(), RemainingScan::Everything);
}

#[test]
fn a_part_continues_exactly_where_its_last_stored_slice_says() {
    let natural = fresh(C, Method::Natural).remove(0);
    let position = ScanPosition::Natural(Some(token()));
    let counted = DocumentCount {
        documents: 9,
        bytes: 900,
    };
    let resume = natural.resume(&position, counted);
    let parts = parts_left(&[progress(0, 3, resume, false)]);
    assert_eq!(
        parts,
        [Part {
            number: 3,
            position,
            counted,
            ..natural
        }]
    );
}

#[test]
fn a_place_survives_the_way_through_json() {
    let part = fresh(C, Method::Natural).remove(0);
    let position = ScanPosition::Natural(Some(token()));
    let counted = DocumentCount {
        documents: 9,
        bytes: 1 << 40,
    };
    let stored = progress(0, 1, part.resume(&position, counted), false);
    let back: PartProgress = serde_json::from_str(&serde_json::to_string(&stored).unwrap()).unwrap();
    let parts = parts_left(&[back]);
    assert_eq!((&parts[0].position, parts[0].counted), (&position, counted));
}

#[test]
fn a_token_that_does_not_say_which_process_gave_it_is_no_place() {
    let mut resume =
        fresh(C, Method::Natural)[0].resume(&ScanPosition::Natural(Some(token())), DocumentCount::default());
    resume.remove("process");
    let parts = parts_left(&[progress(0, 3, resume, false)]);
    assert_eq!((parts[0].number, &parts[0].position), (3, &ScanPosition::Natural(None)));
}

#[test]
fn the_boundaries_of_all_parts_are_known_from_any_one_stored_slice() {
    let planned = fresh(C, Method::Ranges(vec![id(10), id("m")]));
    let stored = planned[1].resume(&ScanPosition::Range(Some(id(12_i64))), DocumentCount::default());
    let parts = parts_left(&[progress(1, 1, stored.clone(), false)]);
    assert_eq!(parts.len(), 3);
    assert_eq!(parts[0], planned[0]);
    assert_eq!(parts[1].position, ScanPosition::Range(Some(id(12_i64))));
    assert_eq!(parts[2].bounds(), (Some(&id("m")), None));

    let parts = parts_left(&[progress(1, 2, stored, true)]);
    assert_eq!(parts.iter().map(|part| part.part).collect::<Vec<_>>(), [0, 2]);
}

fn stretches() -> Vec<Part> {
    let (member, process) = ("db2:27017".to_owned(), token().process);
    fresh(
        C,
        Method::Stretches(Stretches {
            member,
            process,
            ends: vec![70, 200],
            bounds: vec![id(5)],
        }),
    )
}

#[test]
fn stretches_touch_each_other_and_are_known_from_any_one_stored_slice() {
    let parts = stretches();
    let spans = parts
        .iter()
        .map(|part| (part.position.record(), part.records_left(&part.position)));
    assert_eq!(
        Vec::from_iter(spans),
        [(Some(0), Some(70)), (Some(70), Some(130)), (Some(200), None)]
    );
    let resume = parts[0].resume(&ScanPosition::Natural(Some(token())), DocumentCount::default());
    assert!(
        from_hex(&resume.get_array("bounds").unwrap()[0]).is_err(),
        "older agents must not continue"
    );
    let stored = [progress(0, 4, resume, true)];
    assert_eq!(left(C, &stored).unwrap(), RemainingScan::Parts(parts[1..].to_vec()));
    assert_eq!(member(&stored).unwrap(), "db2:27017");
}

#[test]
fn after_one_abandoned_stretch_the_others_end_and_every_range_is_read() {
    let resume = |position| stretches()[0].resume(&position, DocumentCount::default());
    let stored = [
        progress(0, 4, resume(ScanPosition::Natural(Some(token()))), true),
        progress(1, 1, resume(ScanPosition::Abandoned), true),
        progress(3, 1, resume(ScanPosition::Range(Some(id(2)))), false),
    ];
    let parts = parts_left(&stored);
    assert_eq!(
        Vec::from_iter(
            parts
                .iter()
                .map(|part| (part.part, part.position.clone(), part.bounds()))
        ),
        [
            (2, ScanPosition::Abandoned, (None, None)),
            (3, ScanPosition::Range(Some(id(2))), (None, Some(&id(5)))),
            (4, ScanPosition::Range(None), (Some(&id(5)), None)),
        ]
    );
    assert_eq!(Vec::from_iter(parts_that_count(&stored).map(|part| part.part)), [3]);
}

#[test]
fn a_plan_is_named_by_its_boundaries() {
    let ranges = |bounds: &[i32]| Method::Ranges(bounds.iter().map(|at| id(*at)).collect()).name();
    assert_eq!(ranges(&[1, 2]), ranges(&[1, 2]));
    let names = [ranges(&[1, 2]), ranges(&[1, 3]), ranges(&[1]), Method::Natural.name()];
    let different: std::collections::BTreeSet<_> = names.iter().collect();
    assert_eq!(different.len(), names.len());
}

#[test]
fn ranges_touch_each_other_and_are_open_at_both_ends() {
    let parts = fresh(C, Method::Ranges(vec![id(1), id(2)]));
    let bounds: Vec<_> = parts.iter().map(Part::bounds).collect();
    assert_eq!(bounds[0], (None, Some(&id(1))));
    assert_eq!(bounds[1], (Some(&id(1)), Some(&id(2))));
    assert_eq!(bounds[2], (Some(&id(2)), None));
    assert_eq!(fresh(C, Method::Natural)[0].bounds(), (None, None));
}

#[test]
fn large_collections_get_more_parts_up_to_the_limit() {
    assert_eq!(parts_wanted(100, 100, 16), 1);
    assert_eq!(parts_wanted(101, 100, 16), 3);
    assert_eq!(parts_wanted(u64::MAX, 100, 16), 16);
    let sample: Vec<RawDocumentBuf> = (0..100).map(id).collect();
    assert_eq!(boundaries(&sample, 4), [id(25), id(50), id(75)]);
    assert_eq!(boundaries(&[], 4), Vec::<RawDocumentBuf>::new());
    assert_eq!(boundaries(&[id(1)], 4), [id(1)], "equal boundaries are one");
}
