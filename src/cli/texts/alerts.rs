//! Snapshots of the kinds of alerts, and of the alerts of a cluster with many problems at once.

use headwater_cluster::alerts::{AlertInputs, AlertKind, Directory, ReplicaSetHealth, Thresholds, evaluate};
use headwater_cluster::trash::{Item, TrashEntry};
use headwater_cluster::{Command, Hold, HoldCause, NodeId, State, StoreLocks, apply};
use serde_json::json;

use super::{assert_file, assert_snapshot};

const NOW_MS: i64 = 1_795_400_000_000;

fn state() -> State {
    let add = |name: &str| Command::AddDeployment {
        name: name.parse().unwrap(),
        uri: "mongodb://db1".into(),
        snapshot_interval_s: 3600,
        created_ms: 0,
        key: None,
        directory: None,
        filter: None,
    };
    let commands = [
        add("shop"),
        add("blog"),
        Command::SetDeploymentActive {
            name: "blog".parse().unwrap(),
            active: false,
        },
        Command::RegisterReplicaSet {
            set: "shop/rs0".parse().unwrap(),
            node: NodeId(1),
            source_version: "8.0.4".into(),
        },
        Command::PlaceHold {
            name: "shop".parse().unwrap(),
            hold: Hold {
                at: "1795343591,42".parse().unwrap(),
                window_hours: 24,
                cause: HoldCause::Loss,
                reason: "REASON".into(),
                placed_ms: NOW_MS,
                released_ms: None,
                extent: None,
            },
        },
    ];
    let mut state = State::default();
    for command in commands {
        assert!(!apply(&mut state, &command).is_refused(), "{command:?}");
    }
    let removed = TrashEntry {
        directory: "wiki".parse().unwrap(),
        name: "wiki".parse().unwrap(),
        by: None,
        delay_ms: 1,
        left_ms: 1,
        item: Item::Deployment(Vec::new()),
    };
    state.trash.insert(1, removed);
    state.locks.push(StoreLocks {
        store: "s3://backups/prod".into(),
        mode: "COMPLIANCE".into(),
        days: 30,
        since_ms: NOW_MS - 20 * 86_400_000,
        is_extended: true,
        problem: None,
    });
    state
}

#[test]
fn alerts_match_their_snapshot() {
    let set = ReplicaSetHealth {
        tip_s: Some(1200),
        applied_s: Some(0),
        clocks: Some((600, Some(600))),
        unknown_options: vec!["newOption".into()],
        ..ReplicaSetHealth::default()
    };
    let directory = Directory {
        path: "/var/lib/headwater".into(),
        free_bytes: 3 << 30,
        total_bytes: 100 << 30,
    };
    let inputs = AlertInputs {
        sets: [("shop/rs0".parse().unwrap(), set)].into(),
        directories: [(NodeId(1), vec![directory])].into(),
        ..AlertInputs::default()
    };
    let alerts = evaluate(&state(), &inputs, &Thresholds::default(), NOW_MS);
    let mut text = String::new();
    for (kind, meaning) in AlertKind::ALL {
        text += &format!("{kind}: {meaning}\n");
        let of_kind = alerts.iter().filter(|alert| alert.kind == *kind);
        text.extend(of_kind.map(|alert| format!("    {}\n", alert.text())));
    }
    assert_snapshot("alerts", &text);
}

#[test]
fn the_console_has_the_table_of_alert_kinds() {
    let mut text = "// Generated from crates/model/src/alert_kind.rs by src/cli/texts/alerts.rs.\n\n".to_owned();
    text += "export const ALERT_KINDS = {\n";
    for (kind, _) in AlertKind::ALL {
        let scope = json!(kind.scope());
        let remedy = json!(kind.remedy());
        text += &format!("  {kind}: {{ scope: {scope}, remedy: {remedy} }},\n");
    }
    text += "} as const;";
    assert_file("console/src/model/alertKinds.ts", &text);
}

#[test]
fn the_manual_has_every_kind_of_alert_with_its_severity() {
    let page = include_str!("../../../docs/reference/alerts.md");
    for (kind, _) in AlertKind::ALL {
        let row = format!("| `{kind}` | {} |", json!(kind.severity()).as_str().unwrap());
        assert!(page.contains(&row), "docs/reference/alerts.md lacks {row}");
    }
}
