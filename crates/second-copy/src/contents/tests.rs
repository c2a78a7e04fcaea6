use headwater_cluster::NodeId;
use headwater_cluster::catalog::placeholder_deployment;
use headwater_cluster::keys::RevokedKey;
use headwater_model::Epoch;

use super::*;

const DAY_S: u32 = 86_400;

fn set(name: &str) -> ReplicaSetId {
    format!("shop/{name}").parse().unwrap()
}

fn ms(day: u32) -> i64 {
    i64::from(day * DAY_S) * 1000
}

/// Adds a snapshot on demand; with several members it is a checkpoint.
fn take(first: &mut Contents, members: &[&str], day: u32, keep: bool) {
    let (at, incarnation) = (Optime::new(Ts::new(day * DAY_S, 1), 1), Incarnation(1));
    let image = ImageRef {
        name: day.to_string(),
        incarnation,
        at,
        replay_from: at,
        documents: 0,
        collections: 0,
        logical_bytes: 0,
        coverage: Default::default(),
    };
    let record = ReplicaSet {
        incarnation,
        epoch: Epoch(1),
        node: NodeId(1),
        phase: Phase::Complete,
        source_version: String::new(),
        sync_stop: None,
        consistent_from: None,
        recovery_image: None,
        problem: None,
        next_snapshot_ms: None,
        members: vec![],
        head_stops: vec![],
        clock_steps: vec![],
        predecessor: None,
        source_id: None,
        window_images: Vec::new(),
    };
    let snapshot = Snapshot {
        incarnation,
        image: Some(image),
        asked_ms: ms(day),
        completed_ms: Some(ms(day)),
        reason: "demand".to_owned(),
        stored_bytes: 0,
        tiers: BTreeSet::new(),
        expires_ms: None,
        keep,
        checkpoint: (members.len() > 1).then_some(at.ts),
        possibly_inconsistent: None,
        tiers_end_ms: None,
    };
    for set in members.iter().map(|name| set(name)) {
        first.add(vec![
            CatalogEntry::Deployment {
                name: set.deployment().clone(),
                deployment: placeholder_deployment(0).unwrap(),
            },
            CatalogEntry::ReplicaSet {
                set: set.clone(),
                record: record.clone(),
            },
            CatalogEntry::Snapshot {
                set,
                id: SnapshotId::new(&format!("d{day}")).unwrap(),
                snapshot: snapshot.clone(),
            },
        ]);
    }
}

/// Copies all that is wanted, for the members in this order. Returns the snapshots in the order in which they arrived.
fn catch_up(copy: &mut Contents, first: &Contents, members: &[&str], day: u32) -> Vec<String> {
    copy.follow(first, set("a").deployment(), Retention::default(), ms(day));
    let next = || {
        let mut firsts = members
            .iter()
            .filter_map(|name| copy.wanted(first, &set(name)).into_iter().next());
        let group = firsts.find(|group| !copy.would_overtake(first, group))?;
        copy.admit(group.clone());
        Some(group.id.to_string())
    };
    std::iter::from_fn(next).collect()
}

#[test]
fn a_copy_begins_with_the_newest_snapshot_and_skips_none_for_a_new_shard() {
    let (mut first, mut copy) = (Contents::default(), Contents::default());
    (1..=2).for_each(|day| take(&mut first, &["a", "b"], day, false));
    assert_eq!(catch_up(&mut copy, &first, &["a", "b"], 2), ["d2"]);
    take(&mut first, &["a", "b"], 3, false);
    take(&mut first, &["b"], 4, false);
    (5..=6).for_each(|day| take(&mut first, &["a", "b", "c"], day, false));
    assert_eq!(
        catch_up(&mut copy, &first, &["c", "a", "b"], 6),
        ["d3", "d4", "d5", "d6"]
    );
}

#[test]
fn a_member_does_not_go_back_before_the_checkpoint_at_which_its_oplog_has_begun() {
    let (mut first, mut copy) = (Contents::default(), Contents::default());
    take(&mut first, &["a"], 1, false);
    copy.follow(&first, set("a").deployment(), Retention::default(), ms(1));
    let under_way = copy.wanted(&first, &set("a")).remove(0);

    take(&mut first, &["b"], 2, false);
    take(&mut first, &["a", "b"], 3, false);
    assert_eq!(copy.wanted(&first, &set("b"))[0].id.to_string(), "d3");

    copy.admit(under_way);
    assert_eq!(catch_up(&mut copy, &first, &["b", "a"], 3), ["d3"]);
}

#[test]
fn a_kept_snapshot_that_the_first_store_loses_stays_for_a_month() {
    let (mut first, mut copy) = (Contents::default(), Contents::default());
    for day in [1, 50, 100] {
        take(&mut first, &["a"], day, day == 1);
        catch_up(&mut copy, &first, &["a"], day);
    }
    first.state.snapshots.retain(|_, snapshot| !snapshot.keep);
    for (day, stays) in [(100, true), (129, true), (131, false)] {
        catch_up(&mut copy, &first, &["a"], day);
        copy.expire(&set("a"), &BTreeMap::new(), ms(day));
        assert_eq!(
            copy.images(&set("a")).any(|image| image.name == "1"),
            stays,
            "day {day}"
        );
    }
}

#[test]
fn a_cluster_that_returned_to_an_earlier_incarnation_does_not_continue_the_copy() {
    let (mut first, mut copy, set) = (Contents::default(), Contents::default(), set("a"));
    take(&mut first, &["a"], 1, false);
    catch_up(&mut copy, &first, &["a"], 1);
    assert!(!copy.conflicts_with(&first, set.deployment()));
    first.state.replica_sets.get_mut(&set).unwrap().incarnation = Incarnation(0);
    assert!(copy.conflicts_with(&first, set.deployment()));
}

#[test]
fn a_copy_keeps_a_snapshot_until_the_date_that_a_user_chose_and_follows_a_change_of_it() {
    let (mut first, mut copy, set) = (Contents::default(), Contents::default(), set("a"));
    let key = (set.clone(), SnapshotId::new("d1").unwrap());
    take(&mut first, &["a"], 1, false);
    // The first is of release 0.3.0, which did not record that a date was chosen.
    for (tiers_end_ms, expires_ms, in_copy_ms) in [
        (None, ms(366) + 5, ms(366) + 5),
        (Some(ms(3)), ms(30), ms(30)),
        (Some(ms(3)), ms(2), ms(3)),
        (None, ms(400), ms(3)),
    ] {
        let snapshot = first.state.snapshots.get_mut(&key).unwrap();
        (snapshot.tiers_end_ms, snapshot.expires_ms) = (tiers_end_ms, Some(expires_ms));
        catch_up(&mut copy, &first, &["a"], 1);
        assert_eq!(copy.state.snapshots[&key].expires_ms, Some(in_copy_ms));
    }
}

#[test]
fn a_copy_names_the_kept_snapshots_from_before_its_start() {
    let (mut first, mut copy) = (Contents::default(), Contents::default());
    (1..=3).for_each(|day| take(&mut first, &["a"], day, day != 2));
    catch_up(&mut copy, &first, &["a"], 3);
    take(&mut first, &["a"], 4, true);
    assert_eq!(copy.lacking(&first, &set("a"), ms(4)), [SnapshotId::new("d1").unwrap()]);
}

#[test]
fn the_catalog_of_a_copy_has_the_revoked_keys() {
    let revoked = RevokedKey {
        name: "supplied-agent".parse().unwrap(),
        number: 0,
        is_from_file: true,
    };
    let mut control = State::default();
    control.revoked_keys.insert("aa".repeat(32), revoked);

    let mut copy = Contents::default();
    copy.follow_cluster(&control, &Contents::of_first(&control));

    let mut read = Contents::default();
    read.add(copy.catalog().pieces);
    assert_eq!(read.state.revoked_keys, control.revoked_keys);
}

#[test]
fn a_replica_set_of_a_copy_is_found_by_its_directory() {
    let named = set("a");
    let directory = DeploymentName::new("shop-2").unwrap();
    let stored = named.within(&directory);

    let mut deployment = placeholder_deployment(0).unwrap();
    deployment.directory = Some(directory);
    let mut control = State::default();
    control.deployments.insert(named.deployment().clone(), deployment);

    // The directory `shop` belongs to a removed deployment of the same name.
    assert_eq!(control.set_stored_as(&named), None);
    assert_eq!(control.set_stored_as(&stored), Some(named));
}
