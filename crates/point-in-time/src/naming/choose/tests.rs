use bson::{Document, doc};
use headwater_protocol::admin::Rename;

use super::*;

fn collection(name: &str, options: Document) -> PointInTimeCollection {
    PointInTimeCollection {
        documents: 1,
        bytes: 10,
        ..PointInTimeCollection::example(name, options)
    }
}

fn backup() -> (Vec<PointInTimeCollection>, Vec<PointInTimeView>) {
    let mut collections: Vec<_> = [
        "shop.orders",
        "shop.people",
        "shop.system.views",
        "shop.system.js",
        "shop.system.profile",
        "shop.system.drop.1i1t1.gone",
        "crm.people",
        "admin.system.users",
        "admin.system.roles",
        "admin.system.version",
        "admin.system.keys",
        "admin.notes",
        "config.settings",
        "config.clusterParameters",
        "config.queryShapeRepresentativeQueries",
        "config.analyzeShardKeySplitPoints",
        "config.localRenameParticipants",
        "config.addedByANewerServer",
        "config.transactions",
        "config.chunks",
        "config.system.sessions",
        "local.oplog.rs",
    ]
    .into_iter()
    .map(|name| collection(name, doc! {}))
    .collect();
    collections.push(collection("shop.tmp.agg_out.1", doc! { "temp": true }));
    collections.push(collection(
        "shop.system.buckets.ts",
        doc! { "timeseries": { "timeField": "t" } },
    ));
    let view = |name: &str, on: &str, pipeline: Document| {
        PointInTimeView::read(&doc! { "_id": name, "viewOn": on, "pipeline": [pipeline] }).unwrap()
    };
    let views = vec![
        view(
            "shop.open",
            "orders",
            doc! { "$lookup": { "from": "people", "pipeline": [{ "$unionWith": "orders" }] } },
        ),
        view("shop.ts", "system.buckets.ts", doc! { "$_internalUnpackBucket": {} }),
        view(
            "shop.lost",
            "system.buckets.lost",
            doc! { "$_internalUnpackBucket": {} },
        ),
    ];
    (collections, views)
}

fn chosen(include: &[&str], renames: &[(&str, &str)], with_users: bool) -> Result<Chosen, NamingError> {
    let include: Vec<_> = include.iter().map(|s| s.to_string()).collect();
    let renames: Vec<_> = renames
        .iter()
        .map(|(f, t)| Rename {
            from: f.to_string(),
            to: t.to_string(),
        })
        .collect();
    let (collections, views) = backup();
    choose(collections, views, &Selection::new(&include, &renames, with_users)?)
}

fn pairs(chosen: &Chosen) -> Vec<String> {
    let text = |i: &Item| {
        if i.from == i.to {
            i.to.to_string()
        } else {
            format!("{} -> {}", i.from, i.to)
        }
    };
    chosen.items.iter().map(text).collect()
}

#[test]
fn without_patterns_everything_of_the_user_is_restored_and_nothing_of_the_server() {
    let all = chosen(&[], &[], false).unwrap();
    assert_eq!(
        pairs(&all),
        [
            "admin.notes",
            "crm.people",
            "shop.open",
            "shop.orders",
            "shop.people",
            "shop.system.js",
            "shop.ts",
        ]
    );
    assert_eq!(all.left_out, ["shop.lost: its buckets are missing in the backup"]);
}

#[test]
fn a_users_view_on_buckets_is_restored_and_follows_its_series() {
    let raw = doc! { "_id": "shop.raw", "viewOn": "system.buckets.ts", "pipeline": [] };
    let rename = Rename {
        from: "shop.ts".into(),
        to: "shop.old".into(),
    };
    let selection = Selection::new(&[], &[rename], false).unwrap();
    let all = choose(backup().0, vec![PointInTimeView::read(&raw).unwrap()], &selection).unwrap();
    let raw = all.items.iter().find(|item| item.to.coll == "raw").unwrap();
    assert!(matches!(&raw.kind, Kind::View(view) if view.view_on == "system.buckets.old"));
    assert!(all.left_out.is_empty());
}

#[test]
fn options_and_not_names_show_which_collections_are_time_series() {
    let series = doc! { "timeseries": { "timeField": "t" } };
    for (name, options, seen, kind, data) in [
        (
            "d.system.buckets.a",
            series.clone(),
            "d.a",
            Kind::TimeSeries,
            "d.system.buckets.a",
        ),
        // So 9.0 stores it.
        ("d.b", series, "d.b", Kind::TimeSeries, "d.system.buckets.b"),
        (
            "d.system.buckets.c",
            doc! {},
            "d.system.buckets.c",
            Kind::Collection,
            "d.system.buckets.c",
        ),
    ] {
        let chosen = choose(vec![collection(name, options)], Vec::new(), &Selection::default()).unwrap();
        let item = &chosen.items[0];
        assert_eq!(
            (
                item.to.to_string().as_str(),
                &item.kind,
                item.to_data().to_string().as_str()
            ),
            (seen, &kind, data)
        );
    }
}

#[test]
fn users_and_roles_come_only_when_asked_for() {
    let with = pairs(&chosen(&["crm.*"], &[], true).unwrap());
    assert_eq!(
        with,
        [
            "admin.system.roles",
            "admin.system.users",
            "admin.system.version",
            "crm.people"
        ]
    );
}

#[test]
fn renaming_a_database_takes_views_and_time_series_along() {
    let renamed = chosen(&["shop.*"], &[("shop.*", "shop2.*")], false).unwrap();
    let item = |name: &str| renamed.items.iter().find(|i| i.to.to_string() == name).unwrap();
    assert_eq!(item("shop2.ts").to_data().to_string(), "shop2.system.buckets.ts");
    assert_eq!(item("shop2.system.js").kind, Kind::Collection);
    let Kind::View(view) = &item("shop2.open").kind else {
        panic!("no view")
    };
    assert_eq!(view.view_on, "orders");
}

#[test]
fn what_a_view_reads_is_renamed_within_it() {
    let renames = [("shop.orders", "shop.bills"), ("shop.people", "shop.staff")];
    let renamed = chosen(&["shop.*"], &renames, false).unwrap();
    let view = renamed.items.iter().find(|i| i.from.coll == "open").unwrap();
    let Kind::View(view) = &view.kind else {
        panic!("no view")
    };
    assert_eq!(view.view_on, "bills");
    let expected = doc! { "$lookup": { "from": "staff", "pipeline": [{ "$unionWith": "bills" }] } };
    assert_eq!(view.pipeline, [bson::Bson::Document(expected)]);
}

#[test]
fn what_is_left_out_is_left_out_though_it_is_chosen() {
    let left = |exclude: &[&str]| {
        let exclude: Vec<_> = exclude.iter().map(|s| s.to_string()).collect();
        let (collections, views) = backup();
        let all = Selection::new(&["shop.*".to_owned(), "crm.*".to_owned()], &[], false).unwrap();
        choose(collections, views, &all.without(&exclude)?).map(|chosen| pairs(&chosen))
    };
    let all = left(&[]).unwrap();
    assert!(all.iter().any(|name| name == "shop.orders") && all.iter().any(|name| name.starts_with("crm.")));
    let some = left(&["shop.orders", "crm.*"]).unwrap();
    let wanted = all
        .into_iter()
        .filter(|name| name != "shop.orders" && !name.starts_with("crm."));
    assert_eq!(some, wanted.collect::<Vec<_>>());
    assert!(matches!(left(&["shop.order"]), Err(NamingError::NothingMatches { .. })));
}

#[test]
fn a_view_torn_from_what_it_reads_is_refused() {
    let fault = chosen(&[], &[("shop.orders", "old.orders")], false).unwrap_err();
    assert!(matches!(fault, NamingError::ViewTorn { .. }), "{fault}");
}

#[test]
fn two_collections_under_one_name_are_refused() {
    let fault = chosen(&["shop.people", "crm.*"], &[("shop.people", "crm.people")], false).unwrap_err();
    assert!(matches!(fault, NamingError::TwoToOne { .. }), "{fault}");
    let fault = chosen(&["shop.orders", "crm.*"], &[("shop.*", "CRM.*")], false).unwrap_err();
    assert!(matches!(fault, NamingError::CaseOnly { .. }), "{fault}");
}

#[test]
fn a_pattern_that_means_nothing_is_refused_with_names_there_are() {
    for (include, renames) in [
        (&["shop.order"][..], &[][..]),
        (&["local.*"], &[]),
        (&["admin.system.users"], &[]),
        (&["shop.system.buckets.ts"], &[]),
        (&["crm.*"], &[("shop.*", "shop2.*")]),
    ] {
        let fault = chosen(include, renames, false).unwrap_err();
        assert!(fault.to_string().contains("admin.notes"), "{fault}");
    }
}

#[test]
fn names_no_server_takes_are_refused() {
    for to in [
        "local.x",
        "config.x",
        "shop.system.users",
        "a b.x",
        "shop.a$b",
        &format!("{}.x", "d".repeat(64)),
    ] {
        let fault = chosen(&["crm.people"], &[("crm.people", to)], false).unwrap_err();
        assert!(matches!(fault, NamingError::Target { .. }), "{to}: {fault}");
    }
}

#[test]
fn state_collections_follow_the_definition_of_their_owner_and_a_partial_one_is_an_omission() {
    let fields = doc! { "escCollection": "counters", "ecocCollection": "enxcol_.old.ecoc" };
    let mut backup = vec![collection("d.patients", doc! { "encryptedFields": fields })];
    let others = [
        "d.counters",
        "d.enxcol_.old.ecoc",
        "d.enxcol_.old.ecoc.compact",
        "d.events",
    ];
    backup.extend(others.map(|name| collection(name, doc! {})));
    // A filter of 0.4.0 has left it out.
    backup[3].is_partial = true;
    let including = |pattern: &str| {
        choose(
            backup.clone(),
            Vec::new(),
            &Selection::new(&[pattern.to_owned()], &[], false)?,
        )
    };

    let patients = including("d.patients").unwrap();
    assert_eq!(pairs(&patients), ["d.counters", "d.enxcol_.old.ecoc", "d.patients"]);
    assert!(patients.left_out[0].starts_with("d.enxcol_.old.ecoc.compact: "));
    assert_eq!(pairs(&including("d.e*").unwrap()), ["d.events"]);
    assert!(matches!(including("d.counters"), Err(NamingError::StateAlone { .. })));
}

#[test]
fn accounts_or_settings_of_which_a_part_was_not_read_are_left_out_and_named() {
    let names = [
        "admin.system.users",
        "admin.system.roles",
        "config.settings",
        "config.clusterParameters",
        "d.c",
    ];
    let mut backup = Vec::from(names.map(|name| collection(name, doc! {})));
    backup[1].is_partial = true;
    backup[2].is_partial = true;
    let lines = ["users and roles", "the settings of the server"].map(|what| format!("{what}: {UNREAD}"));

    let plain = choose(backup.clone(), Vec::new(), &Selection::new(&[], &[], false).unwrap()).unwrap();
    assert_eq!(plain.remarks, lines);
    assert!(plain.left_out.is_empty() && !plain.not_requested.accounts);

    let selection = Selection::new(&[], &[], true).unwrap().with_settings(true);
    let mut requested = choose(backup, Vec::new(), &selection).unwrap();
    assert_eq!(pairs(&requested), ["d.c"]);
    requested.skip_collections();
    assert_eq!(requested.left_out, lines);
}
