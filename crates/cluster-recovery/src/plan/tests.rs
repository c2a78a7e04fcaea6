use super::*;
use headwater_model::{DataKeyId, MasterKeyId, Optime, WrappedKey};
use headwater_store::catalog::CatalogName;
use headwater_store::oplog_store::Walked;

const SET: &str = "shop/rs0";

fn set() -> ReplicaSetId {
    SET.parse().unwrap()
}

fn at(seconds: u32) -> Optime {
    Optime::new(Ts::new(seconds, 1), 7)
}

fn image(incarnation: u64, seconds: u32) -> ImageRef {
    ImageRef {
        name: format!("{:016x}-{:016x}", at(seconds).ts.0, 3),
        incarnation: Incarnation(incarnation),
        at: at(seconds),
        replay_from: at(seconds),
        documents: 10,
        collections: 1,
        logical_bytes: 100,
        coverage: Default::default(),
    }
}

fn record(incarnation: u64, phase: Phase, recovery_image: Option<u32>) -> ReplicaSet {
    ReplicaSet {
        incarnation: Incarnation(incarnation),
        epoch: Epoch::default(),
        node: NodeId::default(),
        phase,
        source_version: "6.0.5".to_owned(),
        sync_stop: None,
        consistent_from: recovery_image.map(|_| at(50)),
        recovery_image: recovery_image.map(|seconds| image(incarnation, seconds)),
        problem: None,
        next_snapshot_ms: None,
        members: Vec::new(),
        head_stops: Vec::new(),
        clock_steps: Vec::new(),
        predecessor: None,
        source_id: None,
        window_images: Vec::new(),
    }
}

fn snapshot(incarnation: u64, seconds: Option<u32>) -> Snapshot {
    Snapshot {
        incarnation: Incarnation(incarnation),
        image: seconds.map(|seconds| image(incarnation, seconds)),
        asked_ms: 1,
        completed_ms: Some(2),
        reason: "schedule".to_owned(),
        stored_bytes: 3,
        tiers: BTreeSet::from([Tier::Base, Tier::Daily]),
        expires_ms: Some(4),
        keep: false,
        checkpoint: None,
        possibly_inconsistent: None,
        tiers_end_ms: None,
    }
}

fn deployment(uri: &str) -> Deployment {
    Deployment {
        uri: uri.to_owned(),
        active: true,
        ..placeholder_deployment(0).unwrap()
    }
}

/// `shop/rs0` after its initial sync, at incarnation 1, with snapshots at 100 and 200 and a recovery image at 250.
fn catalog() -> Catalog {
    let mut pieces = vec![
        CatalogEntry::Deployment {
            name: DeploymentName::new("shop").unwrap(),
            deployment: deployment("mongodb://db:27017"),
        },
        CatalogEntry::ReplicaSet {
            set: set(),
            record: record(1, Phase::Complete, Some(250)),
        },
        CatalogEntry::OplogStart {
            set: set(),
            incarnation: Incarnation(1),
            at: at(90),
        },
    ];
    for (id, seconds) in [("one", 100), ("two", 200)] {
        pieces.push(CatalogEntry::Snapshot {
            set: set(),
            id: SnapshotId::new(id).unwrap(),
            snapshot: snapshot(1, Some(seconds)),
        });
    }
    Catalog {
        cluster: "old".to_owned(),
        recoveries: 0,
        last_epoch: Epoch(9),
        last_restore: 4,
        pieces,
    }
}

fn found_incarnation(incarnation: u64, images: &[u32], oplog: Option<(u32, u32)>) -> FoundIncarnation {
    let found = |seconds: &u32| {
        let image = image(incarnation, *seconds);
        let described = FoundImage {
            image: image.clone(),
            consistent_from: Some(at(50)),
            source_version: "6.0.5".to_owned(),
        };
        (image.name, Ok(described))
    };
    FoundIncarnation {
        images: images.iter().map(found).collect(),
        oplog: oplog.map(|(from, to)| (at(from), at(to))),
        ..FoundIncarnation::default()
    }
}

/// A store in which everything is as [`catalog`] says.
fn whole() -> StoreContents {
    let name = CatalogName {
        recoveries: 0,
        index: 40,
    };
    let there = FoundReplicaSet {
        epoch: Epoch(12),
        incarnations: BTreeMap::from([(Incarnation(1), found_incarnation(1, &[100, 200, 250], Some((60, 300))))]),
    };
    StoreContents {
        claimed: Some("old".to_owned()),
        catalogs: vec![(name, Ok(catalog()))],
        keys: BTreeMap::new(),
        sets: BTreeMap::from([(set(), there)]),
    }
}

fn plan(found: &StoreContents) -> RecoveryPlan {
    plan_recovery(found, 1_795_343_068_000).unwrap()
}

fn planned_set(plan: &RecoveryPlan) -> &ReplicaSet {
    let mut records = plan.pieces.iter().filter_map(|piece| match piece {
        CatalogEntry::ReplicaSet { record, .. } => Some(record),
        _ => None,
    });
    records.next_back().unwrap()
}

fn snapshots(plan: &RecoveryPlan) -> Vec<&str> {
    let of_set = plan.report.replica_sets[0].snapshots.iter();
    of_set.map(|snapshot| snapshot.id.as_str()).collect()
}

#[test]
fn a_whole_store_gives_everything_back_as_the_catalog_says() {
    let plan = plan(&whole());
    assert_eq!(plan.report.losses, Vec::<String>::new());
    let begin = CatalogEntry::Begin {
        recoveries: 1,
        last_epoch: Epoch(12 + EPOCH_GAP),
        last_restore: 4,
    };
    assert_eq!(plan.pieces.first(), Some(&begin));
    assert_eq!(plan.pieces.last(), Some(&CatalogEntry::End));
    for piece in catalog().pieces {
        assert!(plan.pieces.contains(&piece), "{piece:?}");
    }
    assert_eq!(plan.pieces.len(), catalog().pieces.len() + 2);
    assert_eq!(snapshots(&plan), ["one", "two"]);
}

#[test]
fn an_empty_store_gives_nothing() {
    assert_eq!(plan_recovery(&StoreContents::default(), 0), Err(EmptyStore));
}

/// A change to a whole store, how the replica set goes on after it, which snapshots come back, and which losses are reported.
struct Case {
    what: &'static str,
    done: fn(&mut StoreContents),
    incarnation: u64,
    phase: Phase,
    head: Option<u32>,
    snapshots: &'static [&'static str],
    losses: &'static [&'static str],
}

fn first(found: &mut StoreContents) -> &mut FoundReplicaSet {
    found.sets.values_mut().next().unwrap()
}

fn own(found: &mut StoreContents) -> &mut FoundIncarnation {
    first(found).incarnations.get_mut(&Incarnation(1)).unwrap()
}

fn damage_catalog(found: &mut StoreContents) {
    let (name, _) = found.catalogs[0];
    found.catalogs = vec![(name, Err("its checksum is wrong".to_owned()))];
}

fn add_damaged_catalog(found: &mut StoreContents, recoveries: u64, index: u64, why: &str) {
    let newer = CatalogName { recoveries, index };
    found.catalogs.insert(0, (newer, Err(why.to_owned())));
}

/// The catalog during the initial sync.
fn catalog_during(phase: Phase) -> Catalog {
    let (mut under_way, record) = (catalog(), record(1, phase, None));
    under_way.pieces.truncate(1);
    under_way.pieces.push(CatalogEntry::ReplicaSet { set: set(), record });
    under_way
}

const BY_EVIDENCE: [&str; 3] = ["recovered-1-100-1", "recovered-1-200-1", "recovered-1-250-1"];
const SOURCE: &str = "the source and the schedule of shop are lost";

#[test]
fn what_is_missing_or_damaged_decides_how_a_replica_set_goes_on() {
    let cases = [
        Case {
            what: "the recovery image was replaced after the catalog was written",
            done: |found| {
                let images = found_incarnation(1, &[100, 200, 280], None).images;
                own(found).images = images;
            },
            incarnation: 1,
            phase: Phase::Complete,
            head: Some(280),
            snapshots: &["one", "two"],
            losses: &[],
        },
        Case {
            what: "a snapshot's image is gone, another is damaged",
            done: |found| {
                let images = &mut own(found).images;
                images.remove(&image(1, 100).name);
                images.insert(image(1, 200).name, Err("it was truncated".to_owned()));
            },
            incarnation: 1,
            phase: Phase::Complete,
            head: Some(250),
            snapshots: &[],
            losses: &[
                "snapshot one of shop/rs0 is lost",
                "snapshot two of shop/rs0 is lost: it was truncated",
            ],
        },
        Case {
            what: "every image is gone",
            done: |found| own(found).images.clear(),
            incarnation: 2,
            phase: Phase::Starting,
            head: None,
            snapshots: &[],
            losses: &["no image of shop/rs0", "snapshot one", "snapshot two"],
        },
        Case {
            what: "the oplog is damaged",
            done: |found| own(found).oplog_fault = Some("broken".to_owned()),
            incarnation: 2,
            phase: Phase::Starting,
            head: None,
            snapshots: &["one", "two"],
            losses: &["the oplog of shop/rs0 cannot be continued: broken"],
        },
        Case {
            what: "the oplog begins after every image",
            done: |found| own(found).oplog = Some((at(260), at(300))),
            incarnation: 2,
            phase: Phase::Starting,
            head: None,
            snapshots: &["one", "two"],
            losses: &["no image of shop/rs0 connects to the stored oplog"],
        },
        Case {
            what: "an incarnation begun after the last catalog",
            done: |found| {
                let next = found_incarnation(2, &[], Some((290, 291)));
                first(found).incarnations.insert(Incarnation(2), next);
            },
            incarnation: 3,
            phase: Phase::Starting,
            head: None,
            snapshots: &["one", "two"],
            losses: &["shop/rs0 had begun incarnation 2"],
        },
        Case {
            what: "the only catalog is damaged",
            done: damage_catalog,
            incarnation: 1,
            phase: Phase::Complete,
            head: Some(250),
            snapshots: &BY_EVIDENCE,
            losses: &[
                "a catalog cannot be used: its checksum is wrong",
                "no catalog lists shop/rs0",
                SOURCE,
            ],
        },
        Case {
            what: "the newest catalog is damaged, the one before is whole",
            done: |found| add_damaged_catalog(found, 2, 5, "its checksum is wrong"),
            incarnation: 1,
            phase: Phase::Complete,
            head: Some(250),
            snapshots: &["one", "two", "recovered-1-250-1"],
            losses: &["a catalog cannot be used: its checksum is wrong"],
        },
        Case {
            what: "no catalog, and the newest incarnation has no consistent image",
            done: |found| {
                found.catalogs.clear();
                let next = found_incarnation(2, &[], Some((290, 300)));
                first(found).incarnations.insert(Incarnation(2), next);
            },
            incarnation: 3,
            phase: Phase::Starting,
            head: None,
            snapshots: &BY_EVIDENCE,
            losses: &[
                "there is no catalog",
                "no catalog lists shop/rs0",
                SOURCE,
                "no image of shop/rs0",
            ],
        },
        Case {
            what: "the initial sync was running",
            done: |found| {
                found.catalogs[0].1 = Ok(catalog_during(Phase::Transferring));
                *own(found) = found_incarnation(1, &[], Some((60, 70)));
            },
            incarnation: 1,
            phase: Phase::Transferring,
            head: None,
            snapshots: &[],
            losses: &[],
        },
        Case {
            what: "the initial sync ended after the catalog was written",
            done: |found| {
                found.catalogs[0].1 = Ok(catalog_during(Phase::Building));
                *own(found) = found_incarnation(1, &[100], Some((60, 120)));
            },
            incarnation: 1,
            phase: Phase::Complete,
            head: Some(100),
            snapshots: &[],
            losses: &[],
        },
    ];
    for case in cases {
        let mut found = whole();
        (case.done)(&mut found);
        let plan = plan(&found);
        let record = planned_set(&plan);
        let what = case.what;
        assert_eq!(record.incarnation, Incarnation(case.incarnation), "{what}");
        assert_eq!(record.phase, case.phase, "{what}");
        let head = record.recovery_image.as_ref().map(|image| image.at);
        assert_eq!(head, case.head.map(at), "{what}");
        assert_eq!(snapshots(&plan), case.snapshots, "{what}");
        let losses = &plan.report.losses;
        assert_eq!(losses.len(), case.losses.len(), "{what}: {losses:?}");
        for expected in case.losses {
            assert!(
                losses.iter().any(|loss| loss.contains(expected)),
                "{what}: {expected}: {losses:?}"
            );
        }
    }
}

#[test]
fn a_recovery_counts_on_from_the_newest_name_even_if_that_catalog_is_damaged() {
    let mut found = whole();
    add_damaged_catalog(&mut found, 5, 1, "torn");
    assert_eq!(plan(&found).report.recoveries, 6);
}

#[test]
fn a_source_whose_password_was_withheld_comes_back_stopped() {
    let mut found = whole();
    let mut secret = catalog();
    secret.pieces[0] = CatalogEntry::Deployment {
        name: DeploymentName::new("shop").unwrap(),
        deployment: deployment("mongodb://***@db:27017"),
    };
    found.catalogs[0].1 = Ok(secret);
    let report = plan(&found).report;
    assert!(!report.deployments[0].active && report.deployments[0].needs_source);
    assert_eq!(report.deployments[0].source, "mongodb://***@db:27017");
}

/// The key of a deployment in the plan.
fn planned_key(found: &StoreContents) -> Option<WrappedKey> {
    plan(found).pieces.into_iter().find_map(|piece| match piece {
        CatalogEntry::Deployment { deployment, .. } => deployment.key,
        _ => None,
    })
}

#[test]
fn a_deployment_keeps_the_key_that_the_store_holds_with_a_catalog_and_without() {
    let mut found = whole();
    assert_eq!(planned_key(&found), None);
    let wrapped = WrappedKey {
        revision: 2,
        key: DataKeyId([7; 8]),
        master: MasterKeyId::new("k2").unwrap(),
        sealed: "00ff".to_owned(),
    };
    found.keys.insert(DeploymentName::new("shop").unwrap(), wrapped.clone());
    assert_eq!(planned_key(&found), Some(wrapped.clone()));
    found.catalogs.clear();
    assert_eq!(planned_key(&found), Some(wrapped));
}

#[test]
fn what_was_removed_does_not_come_back_without_its_catalog_either() {
    let mut found = whole();
    let mut removed = catalog();
    removed.pieces = vec![CatalogEntry::Retired {
        set: set(),
        incarnation: Incarnation(1),
    }];
    found.catalogs[0].1 = Ok(removed);
    add_damaged_catalog(&mut found, 0, 99, "torn");
    let plan = plan(&found);
    assert!(plan.report.replica_sets.is_empty() && plan.report.deployments.is_empty());
}

#[test]
fn expired_oplog_that_is_half_deleted_is_no_loss() {
    let losses = |after: u32, until: u32| {
        let mut found = whole();
        own(&mut found).broken = vec![Walked::Broken {
            key: "segment".to_owned(),
            after: at(after),
            until: at(until),
            detail: "it is missing".to_owned(),
        }];
        plan(&found).report.losses.len()
    };
    assert_eq!([losses(60, 90), losses(60, 91)], [0, 1]);
}
