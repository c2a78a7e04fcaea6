//! An administrator's key tries every way below the floor.

use anyhow::{Context, Result, ensure};
use bson::{DateTime, doc};
use headwater_tests::{ReplicaSetSpec, TestEnvironment};
use serde_json::Value;

use crate::setup::shop::{ask, encrypting, ends, succeeds};

const REJECTED: i32 = 5;
const FLOOR: [(&str, &str); 7] = [
    ("HEADWATER_POLICY_ENCRYPTION", "required"),
    ("HEADWATER_POLICY_RETENTION_BASE", "30d"),
    ("HEADWATER_POLICY_RETENTION_DAILY", "31d"),
    ("HEADWATER_POLICY_RETENTION_WEEKLY", "5w"),
    ("HEADWATER_POLICY_RETENTION_MONTHLY", "2"),
    ("HEADWATER_POLICY_RETENTION_YEARLY", "1y"),
    ("HEADWATER_POLICY_RETENTION_WINDOW", "48h"),
];

#[tokio::test(flavor = "multi_thread")]
async fn no_key_goes_below_the_floor_and_lowering_it_waits_and_alerts() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let shop = source.client().database("shop");
    for name in ["orders", "users"] {
        shop.collection(name).insert_one(doc! { "_id": 1 }).await?;
    }

    let mut headwater = encrypting(&env)
        .await?
        .with_deletion_delay("1h")
        .with_snapshot_interval("1d");
    headwater = headwater.with_env("HEADWATER_ENCRYPTION_BY_DEFAULT", "off");
    for (name, value) in FLOOR {
        headwater = headwater.with_env(name, value);
    }
    headwater.start_daemon().await?;
    headwater.start_agent().await?;

    let add = format!("deployment add shop --uri {}", source.uri());
    ends(
        &headwater,
        &format!("{add} --no-encrypt"),
        REJECTED,
        "requires encryption",
    )
    .await?;
    ends(
        &headwater,
        &format!("{add} --snapshot-interval 2d"),
        REJECTED,
        "a snapshot at least every",
    )
    .await?;
    ensure!(ask(&headwater, &add).await?["encryption"].is_object());
    let taken = succeeds(&headwater, "snapshot take shop --wait").await?;
    let id = taken["id"].as_str().context("no id")?;

    let file = env.new_folder("apply")?.join("deployments.yaml");
    std::fs::write(
        &file,
        format!(
            "deployments:\n  shop:\n    uri: {}\n    retention: {{monthly: 1mo}}\n",
            source.uri()
        ),
    )?;
    for (line, demand) in [
        ("schedule set shop --base 29".to_owned(), "at least 30d for base"),
        ("schedule set shop --daily 0".to_owned(), "at least 31d for daily"),
        ("schedule set shop --weekly 4".to_owned(), "at least 5w for weekly"),
        ("schedule set shop --yearly 0".to_owned(), "at least 1y for yearly"),
        ("schedule set shop --window 1".to_owned(), "at least 48h for window"),
        (
            "schedule set shop --interval 52w".to_owned(),
            "a snapshot at least every",
        ),
        (format!("apply -f {}", file.display()), "at least 2mo for monthly"),
        (format!("snapshot delete shop {id} --force --yes"), "until"),
        (format!("snapshot release shop {id} --expires 0s"), "until"),
    ] {
        ends(&headwater, &line, REJECTED, demand).await?;
    }

    ask(&headwater, "deployment update shop --ns-exclude shop.users --yes").await?;
    ask(&headwater, "deployment remove shop --yes").await?;
    let trash = ask(&headwater, "trash list").await?;
    for (entry, least_hours) in [(0, 47), (1, 29 * 24)] {
        let until = DateTime::parse_rfc3339_str(trash["entries"][entry]["until"].as_str().context("no date")?)?;
        let hours = until.saturating_duration_since(DateTime::now()).as_secs() / 3600;
        ensure!(hours >= least_hours, "{trash}");
    }
    ask(&headwater, &format!("trash restore {}", trash["entries"][1]["id"])).await?;
    let users = ask(&headwater, &format!("query shop shop.users --at snapshot:{id} --count")).await?;
    assert_eq!(users["count"], 1);

    headwater.daemon()?.kill()?;
    for (name, _) in FLOOR {
        headwater = headwater.with_env(name, "");
    }
    headwater.start_daemon().await?;
    let is_open = |alerts: &Value| alerts.to_string().contains("floor_lowering").then_some(());
    headwater.until("the alert", &["alerts", "list"], is_open).await?;
    ends(
        &headwater,
        "schedule set shop --daily 0",
        REJECTED,
        "at least 31d for daily",
    )
    .await?;
    let doctor = headwater.run(["doctor"]).await?;
    ensure!(doctor.stdout.contains("but the settings ask for (none)"), "{doctor:?}");
    Ok(())
}
