use headwater_protocol::retention::ScheduleView;
use serde_json::json;

use super::plan::Action;
use super::*;

fn parse(text: &str) -> Result<Vec<Wanted>, String> {
    file::parse(text, &|_, part| match part {
        Part::Uri => Ok("mongodb://backup:hush@db1/?replicaSet=rs0".to_owned()),
        Part::Login => Ok("hush/@".to_owned()),
    })
}

fn shop(keys: &str) -> Result<Wanted, String> {
    Ok(parse(&format!("deployments:\n  shop: {{{keys}}}\n"))?.remove(0))
}

/// A deployment with one snapshot, and the daemon's preview of a change.
fn existing(change: fn(&mut ScheduleView)) -> Current {
    let deployment = json!({
        "name": "shop", "uri": "mongodb://***@db1/", "state": "active", "snapshot_interval_seconds": 3600, "replica_sets": [],
    });
    let schedule = json!({
        "deployment": "shop", "interval_seconds": 3600, "reference": "00:00", "zone": "+00:00",
        "snapshot_retention_days": 2, "daily_snapshot_retention_days": 7, "weekly_snapshot_retention_weeks": 4,
        "monthly_snapshot_retention_months": 13, "point_in_time_window_hours": 24, "next": [], "snapshots": [{
            "id": "s1", "replica_set": "shop/rs0", "incarnation": 1, "at": { "t": 5, "i": 1 }, "created": "",
            "complete": true, "logical_bytes": 1, "stored_bytes": 1, "documents": 1, "collections": 1, "reason": "schedule",
        }],
    });
    let mut current = Current {
        deployment: serde_json::from_value(deployment).unwrap(),
        schedule: serde_json::from_value(schedule.clone()).unwrap(),
        preview: serde_json::from_value(schedule).unwrap(),
    };
    change(&mut current.preview);
    current
}

fn planned(keys: &str, current: &Current) -> Entry {
    plan::of(&shop(keys).unwrap(), Some(current), false)
}

#[test]
fn the_file_of_the_guide_gives_the_plan_of_the_guide() {
    let guide = include_str!("../../../../docs/guides/apply.md");
    let text = guide.split("```").find_map(|block| block.strip_prefix("yaml")).unwrap();
    let report = Report {
        dry_run: false,
        deployments: parse(text)
            .unwrap()
            .iter()
            .map(|one| plan::of(one, None, false))
            .collect(),
        not_in_file: vec![DeploymentName::new("legacy").unwrap()],
    };
    assert!(guide.contains(&report.text()), "{}", report.text());
    assert!(!json!(report).to_string().contains("hush"));
}

#[test]
fn a_mistake_is_named_without_the_secret() {
    for (keys, cause) in [
        ("", "exactly one of"),
        ("uriEnv: A, uriFile: b", "exactly one of"),
        ("uri: 'mongodb://u:hush@h'", "uri at line 2: a password"),
        ("uri: 'mongodb://u@h'", "no password"),
        ("uri: 'mongodb://h', user: u", "no password"),
        ("uri: 'mongodb://h', passwordFile: p", "no user"),
        ("uri: 'mongodb://h', user: u, password: hush", "unknown field"),
        (
            "uri: 'mongodb://u@h', passwordFile: p, passwordEnv: P",
            "exactly one of",
        ),
        ("uriEnv: A, userFile: u", "a user already"),
        ("uri: 'u:hush@h'", "is invalid"),
        ("uri: '${URI}'", "not expanded"),
        ("uriFile: 'mongodb://u:hush@h'", "only the name"),
        ("uri:mongodb://u:hush@h", "unknown field"),
        ("uriEnv: A, filter: {exclude: [logs]}", "exclude at line 2"),
        ("uriEnv: A, filter: {exclude: [admin.*]}", "cannot be excluded"),
        ("uriEnv: A, filter: {exclude: [*.logs]}", "put it in quotes"),
        ("uriEnv: A, filter: {exclude: a.logs}", "expected a list"),
        (
            "uriEnv: A, filter: {include: ['mongodb://u:hush@h.b']}",
            "not a pattern",
        ),
        ("uriEnv: A, filters: []", "unknown field `filters`"),
        ("uriEnv: A, encrypt: ", "encrypt at line 2: the value is empty"),
        ("uriEnv: A, encrypt: 'mongodb://u:hush@h'", "encrypt at line 2"),
        ("uriEnv: A, schedule: {interval: 6}", "interval at line 2"),
        ("uriEnv: A, schedule: {zone: Europe/Atlantis}", "Europe/Atlantis"),
        ("uriEnv: A, schedule: {referenceTime: 25:00}", "25:00"),
        (
            "uriEnv: A, schedule: {referenceTime: 2:00 UTC, zone: UTC}",
            "remove one",
        ),
        ("uriEnv: A, retention: {monthly: 13m}", "monthly at line 2"),
        ("uriEnv: A, retention: {monthly: 999}", "999"),
    ] {
        let error = shop(keys).err().unwrap();
        assert!(error.contains(cause) && !error.contains("hush"), "{keys}: {error}");
    }
    for text in ["", "deployments:\n", "deployments: {a: {uriEnv: A}, a: {uriEnv: B}}"] {
        assert!(parse(text).is_err(), "{text}");
    }
}

#[test]
fn a_matching_deployment_only_gets_its_connection_string_again() {
    let entry = planned(
        "uriEnv: A, encrypt: no, schedule: {interval: 60m, zone: UTC}",
        &existing(|_| {}),
    );
    assert_eq!(entry.action, Action::Unchanged);
    assert!(matches!(&entry.requests[..], [Request::Add(add)] if add.snapshot_interval_seconds.is_none()));
}

#[test]
fn other_hosts_start_an_initial_sync_only_on_request() {
    for new_source in [false, true] {
        let entry = plan::of(
            &shop("uri: 'mongodb://db2'").unwrap(),
            Some(&existing(|_| {})),
            new_source,
        );
        assert!(matches!(&entry.requests[..], [Request::Source(change)] if change.new_source == new_source));
    }
}

#[test]
fn a_shorter_tier_is_applied_with_a_note_and_leaves_the_timetable_alone() {
    let current = existing(|view| view.retention.daily_snapshot_retention_days = 3);
    let entry = planned("uriEnv: A, schedule: {zone: UTC}, retention: {daily: 3}", &current);
    assert_eq!(
        json!(entry.changes),
        json!([{ "key": "retention.daily", "from": "7d", "to": "3d" }])
    );
    assert!(entry.errors.is_empty() && entry.notes[0].contains("keep their expiry"));
    assert!(matches!(&entry.requests[1], Request::Schedule(change) if change.zone.is_none()));
}

#[test]
fn a_shorter_window_over_backups_and_other_encryption_are_conflicts() {
    let exit = |keys, current: &Current| plan::check(&[planned(keys, current)]).map_err(|failure| failure.exit);
    let mut current = existing(|view| view.retention.point_in_time_window_hours = 1);
    assert_eq!(
        exit("uriEnv: A, retention: {window: 1h}", &current),
        Err(Exit::Conflict)
    );
    current.schedule.snapshots.clear();
    assert_eq!(exit("uriEnv: A, retention: {window: 1h}", &current), Ok(()));
    assert_eq!(exit("uriEnv: A, encrypt: true", &existing(|_| {})), Err(Exit::Conflict));
}

#[test]
fn user_and_password_can_come_apart_from_the_connection_string() {
    let uri = |keys: &str| shop(&format!("uri: 'mongodb://h/', {keys}")).unwrap().uri;
    assert_eq!(uri("user: ann, passwordEnv: P"), "mongodb://ann:hush%2F%40@h/");
    assert_eq!(
        uri("userFile: u, passwordFile: p"),
        "mongodb://hush%2F%40:hush%2F%40@h/"
    );
}

#[test]
fn all_deployments_can_share_anchors() {
    let shared = "x-tiers: &tiers {daily: 14d, weekly: 8w, yearly: 7}\n\
                  x-usual: &usual {user: backup, passwordFile: p, schedule: {interval: 1h}, filter: {exclude: [a.b]}}\n";
    let count = headwater_model::limits::DEPLOYMENTS_MAX;
    let each = (0..count).map(|n| format!("  d{n}: {{<<: *usual, uri: 'mongodb://db{n}/', retention: *tiers}}\n"));
    let wanted = parse(&format!("{shared}deployments:\n{}", each.collect::<String>())).unwrap();
    assert_eq!(wanted.len(), count);
    let is_whole = |one: &Wanted| {
        one.schedule.interval_seconds == Some(3600) && one.schedule.retention.yearly_snapshot_retention_years == Some(7)
    };
    assert!(wanted.iter().all(is_whole));
    assert!(parse("deployment: {}").err().unwrap().contains("unknown field"));
    // Anchors that multiply each other are still rejected.
    let levels = (1..12).map(|n| format!("x-{n}: &a{n} [{}]\n", format!("*a{},", n - 1).repeat(9)));
    let exploding = format!(
        "x-0: &a0 [a]\n{}deployments: {{d: {{uriEnv: A}}}}",
        levels.collect::<String>()
    );
    assert!(parse(&exploding).is_err());
}

#[test]
fn only_a_shorter_retention_needs_a_question() {
    let shorter = existing(|view| view.retention.monthly_snapshot_retention_months = 0);
    assert_eq!(
        planned("uriEnv: A, retention: {monthly: 0}", &shorter).weakenings,
        ["This shortens the retention of shop: monthly from 13mo to 0mo."]
    );

    let longer = existing(|view| view.retention.monthly_snapshot_retention_months = 20);
    assert!(
        planned("uriEnv: A, retention: {monthly: 20}", &longer)
            .weakenings
            .is_empty()
    );
}
