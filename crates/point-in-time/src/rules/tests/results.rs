//! The documents that rules give.

use super::*;

/// The documents of `shop.users` after rules of version 2.
fn users_after(documents: &[&str], rules: &Value) -> Vec<Document> {
    let (ruled, _) = plan(&backup(&[("shop.users", documents)]), file(2, rules)).unwrap();
    documents_of(&ruled, "shop.users")
}

fn pseudonyms(mask: &str, values: &str) -> Vec<Bson> {
    let all = users_after(&[&format!("{{v: [{values}]}}")], &masks(json!({ "v": mask })));
    all[0].get_array("v").unwrap().clone()
}

fn ids(ruled: &Ruled, name: &str) -> Vec<i32> {
    documents_of(ruled, name)
        .iter()
        .map(|one| one.get_i32("_id").unwrap())
        .collect()
}

#[test]
fn version_1_gives_the_bytes_and_the_digest_that_release_0_4_0_gave() {
    let document = r#"{"_id": {"$oid": "65a1b2c3d4e5f60718293a4b"}, "h": ["65a1b2c3d4e5f60718293a4b", "", "7", 7, null,
        {"$uuid": "00000000-0000-0000-0000-000000000001"}], "e": ["Ann@Example.com", ""],
        "s": {"$date": "2000-01-01T00:00:00Z"}, "c": [{"n": 1, "k": 2}], "x": 1}"#;
    let dumped = "64010000075f696400fd3628c972dfe5038a40d21e0468009f00000002300021000000383964343637656332623839303234\
        3632383166326563303635653638303131000231002100000037636465663261663336363439346433646136336136636265\
        6266346635336600023200210000003161353834636337653862376330666134633432643136333238633734656635001033\
        0053ded3030a34000535001000000004373f4db5a62d43c589c91b7b7af69329000465007500000002300031000000303832\
        3938633065306133373337666635396464313039306234383633303666406578616d706c652e696e76616c69640002310031\
        0000003763646566326166333636343934643364613633613663626562663466353366406578616d706c652e696e76616c69\
        6400000273001600000049534f446174652827313939302d30312d3031272900046300140000000330000c000000106b0002\
        000000000000";
    let mut rules = masks(json!({
        "_id": "hash", "c.n": "remove", "e": "email", "h": "hash", "s": { "set": "\"ISODate('1990-01-01')\"" },
    }));
    rules[0]["filter"] = json!("{x: 1}");
    rules[0]["only"] = json!(["h", "e", "s", "c"]);

    let source = backup(&[("shop.users", &[document, "{_id: 2, x: 2}"])]);
    let (ruled, view) = plan(&source, json!({ "secret": SECRET, "rules": rules })).unwrap();
    assert_eq!(
        hex::encode(block_on(all_documents(&ruled, users().uuid)).unwrap().concat()),
        dumped
    );
    assert_eq!(view.digest, "828b7edcafb2bf35");
}

#[test]
fn an_id_and_its_text_still_join() {
    // The ids themselves have these pseudonyms in both versions.
    for (constructor, text, pseudonym) in [
        ("ObjectId", "000000000000000000000001", "ed9b981085a3e790f7965956"),
        ("ObjectId", "65A1B2C3D4E5F60718293A4B", "FD3628C972DFE5038A40D21E"),
        (
            "UUID",
            "00000000-0000-0000-0000-000000000001",
            "373f4db5-a62d-43c5-89c9-1b7b7af69329",
        ),
        (
            "UUID",
            "00000000000000000000000000000001",
            "373f4db5a62d43c589c91b7b7af69329",
        ),
        ("Long", "7", "64216659"),
    ] {
        let found = pseudonyms("hash", &format!("{constructor}('{text}'), '{text}'"));
        let wanted = parse_document(&format!("{{v: [{constructor}('{pseudonym}'), '{pseudonym}']}}")).unwrap();
        assert_eq!(doc! { "v": found }, Document::try_from(wanted).unwrap());
    }
    assert_ne!(pseudonyms("hash", "'007'"), pseudonyms("hash", "'7'"));
}

#[test]
fn pseudonyms_differ_by_case_as_their_texts_do_and_empty_strings_stay() {
    for (mask, domain) in [("hash", ""), ("email", "@example.invalid")] {
        let found = pseudonyms(
            mask,
            "'zoë@example.com', 'ZOË@EXAMPLE.COM', 'Zoë@Example.com', 'zoË@example.com'",
        );
        let found = Vec::from_iter(found.iter().map(|text| text.as_str().unwrap()));

        assert_eq!(BTreeSet::from_iter(&found).len(), 4);
        assert!(found.iter().all(|text| text.to_lowercase() == found[0]), "{found:?}");
        assert_eq!(found[1], found[0].to_uppercase());
        assert_eq!(
            pseudonyms(mask, "'', 'ann'"),
            [
                Bson::from(""),
                format!("gkxtkgjvpvnzrzfvvmqxqnwtqxqtbrgt{domain}").into()
            ]
        );
    }
}

#[test]
fn a_star_masks_every_key_of_a_map() {
    let document = "{members: {ann: {email: 1, n: 1}, 'b.c': [{email: 1}], none: null}}";
    let found = users_after(&[document], &masks(json!({ "members.*.email": "remove" })));
    assert_eq!(
        found,
        [doc! { "members": { "ann": { "n": 1 }, "b.c": [{}], "none": null } }]
    );

    let beside = masks(json!({ "members.ann.n": "hash", "members.*.email": "remove" }));
    assert!(
        restored(&users(), &[document], beside)
            .unwrap_err()
            .contains("overlaps")
    );
}

#[test]
fn a_spared_document_keeps_its_values_but_still_joins() {
    let mut rules = masks(json!({ "_id": "hash", "name": "remove" }));
    rules[0]["spare"] = json!("{staff: true}");
    rules[0]["only"] = json!(["name"]);

    let found = users_after(&["{_id: 7, name: 'a', staff: true}", "{name: 'b'}"], &rules);
    assert_eq!(found, [doc! { "_id": 64_216_659, "name": "a" }, doc! {}]);
}

#[test]
fn days_count_back_from_the_point_in_time() {
    let documents = [
        "{_id: 1, at: ISODate('1970-01-01T23:59:59Z')}",
        "{_id: 2, at: ISODate('1970-01-02')}",
    ];
    let rules = json!([{ "ns": "*", "filter": "{at: {$gte: DaysAgo(30)}}", "only": ["_id"] }]);
    assert_eq!(users_after(&documents, &rules), [doc! { "_id": 2 }]);
}

#[test]
fn hundreds_of_rules_share_a_list_of_100_000_ids() {
    let names = Vec::from_iter((0..300).map(|n| format!("shop.c{n}")));
    let documents = ["{_id: 99999}", "{_id: 100000}"];
    let source = backup(&Vec::from_iter(
        names.iter().map(|name| (name.as_str(), &documents[..])),
    ));
    let with_filter = |filter: &str| {
        let mut all = file(
            2,
            &Value::from_iter(names.iter().map(|ns| json!({ "ns": ns, "filter": filter }))),
        );
        all["lists"] = json!({ "erased": Vec::from_iter((0..100_000).map(|id| id.to_string())) });
        plan(&source, all)
    };

    let (ruled, _) = with_filter("{_id: {$nin: List('erased')}}").unwrap();
    assert!(names.iter().all(|name| ids(&ruled, name) == [100_000]));
    assert!(
        with_filter("{}")
            .err()
            .unwrap()
            .contains("no filter uses the list erased")
    );
    assert!(
        with_filter("{_id: {$nin: List('erasde')}}")
            .err()
            .unwrap()
            .contains("no list erasde")
    );
}

fn bucket() -> InMemoryCollections {
    backup(&[
        ("d.fs.files", &["{_id: 1, owner: 1}", "{_id: 2, owner: 2}"]),
        (
            "d.fs.chunks",
            &[
                "{_id: 10, files_id: Long(1), n: 0}",
                "{_id: 11, files_id: 1, n: 1}",
                "{_id: 20, files_id: 2, n: 0}",
            ],
        ),
    ])
}

#[test]
fn chunks_follow_their_files() {
    let rule = |ns: &str, filter: &str| json!({ "ns": ns, "filter": filter });
    let of_files = rule("d.fs.files", "{owner: 1}");

    for (rules, include, wanted) in [
        (json!([of_files]), "d.*", vec![10, 11]),
        (json!([of_files]), "d.fs.chunks", vec![10, 11]),
        (json!([rule("*", "{owner: 2}")]), "d.*", vec![20]),
        (json!([of_files, rule("*", "{tenant: 1}")]), "d.*", vec![10, 11]),
        (json!([of_files, rule("d.fs.chunks", "{n: 0}")]), "d.*", vec![10]),
        (json!([rule("*", "{files_id: 2}")]), "d.fs.chunks", vec![20]),
    ] {
        let selection = Selection::new(&[include.to_owned()], &[], false).unwrap();
        let (ruled, _) = plan_within(&bucket(), file(1, &rules), &selection, u64::MAX).unwrap();
        assert_eq!(ids(&ruled, "d.fs.chunks"), wanted, "{rules} of {include}");
    }
}

#[test]
fn files_do_not_lose_their_chunks_silently() {
    let hashed = |ns: &str, path: &str| json!({ "ns": ns, "mask": [{ "path": path, "with": "hash" }] });
    let mut of_files = hashed("d.fs.files", "_id");
    of_files["filter"] = json!("{owner: 2}");

    let emptied = json!({ "version": 2, "others": "empty", "rules": [{ "ns": "d.fs.files" }] });
    for rules in [emptied, file(2, &json!([of_files]))] {
        assert!(plan(&bucket(), rules).err().unwrap().contains("lose their chunks"));
    }

    let (ruled, _) = plan(
        &bucket(),
        file(2, &json!([of_files, hashed("d.fs.chunks", "files_id")])),
    )
    .unwrap();
    let file_id = ids(&ruled, "d.fs.files")[0];
    assert_eq!(
        documents_of(&ruled, "d.fs.chunks"),
        [doc! { "_id": 20, "files_id": file_id, "n": 0 }]
    );
}
