//! Commands for deployments, snapshots, schedules and verifications.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::live::Live;

/// `deployment`: adds, shows, changes and removes deployments.
pub async fn deployments(live: &Live) -> Result<()> {
    let uri = live.source.uri();
    let add = ["shop", "--uri", &uri, "--snapshot-interval", "3h", "--stop-balancer"];
    let added = live.shows("deployment add", &add, "Deployment").await?;
    ensure!(
        added["snapshot_interval_seconds"] == 10_800 && added["stop_balancer"] == true,
        "{added}"
    );
    ensure!(
        added["encryption"]["master_key"] == "first",
        "encryption.deployments does nothing: {added}"
    );
    // Repeating the command changes nothing; another source under that name is refused.
    let gone = format!("mongodb://{}/?serverSelectionTimeoutMS=500", live.unused.local_addr()?);
    live.ends(5, &["deployment", "add", "shop", "--uri", &gone]).await?;
    live.ends(4, &["deployment", "show", "nowhere"]).await?;

    // The source of this deployment comes from a variable, and is unreachable.
    let variable = [("HEADWATER_SOURCE_URI", gone.as_str())];
    live.ends_with(0, &["deployment", "add", "gone", "--no-encrypt"], &variable)
        .await?;
    // Beside a filter, the variable alone does not change the source. The flag does, also with the same value.
    let update = ["deployment", "update", "gone", "--ns-all", "--uri", "no-uri"];
    for (arguments, is_accepted) in [(&update[..4], true), (&update[..], false)] {
        let mut command = live.headwater.command(arguments);
        command.env("HEADWATER_SOURCE_URI", "no-uri");
        let ended = headwater_tests::Headwater::end(command).await?;
        ensure!((ended.code == 0) == is_accepted, "{arguments:?}: {ended:?}");
    }
    let shown = live.shows("deployment show", &["gone"], "Deployment").await?;
    ensure!(
        shown["encryption"].is_null() && shown["snapshot_interval_seconds"] == 7200,
        "{shown}"
    );
    let listed = live.shows("deployment list", &[], "list of Deployment").await?;
    ensure!(listed.as_array().map(Vec::len) == Some(2), "{listed}");
    Ok(())
}

/// `deployment stop`, `restart`, `resync` and `remove`.
pub async fn ends_of_deployments(live: &Live) -> Result<()> {
    let stopped = live.shows("deployment stop", &["shop"], "Deployment").await?;
    ensure!(stopped["state"] == "stopped", "{stopped}");
    let restarted = live.shows("deployment restart", &["shop"], "Deployment").await?;
    ensure!(restarted["state"] == "active", "{restarted}");
    let incarnation = |shown: &Value| shown["replica_sets"][0]["incarnation"].as_u64();
    let before = incarnation(&restarted).context("no incarnation")?;
    live.shows("deployment resync", &["shop"], "Deployment").await?;
    let is_new = |shown: &Value| incarnation(shown).filter(|now| *now > before);
    live.headwater
        .until("another incarnation", &["deployment", "show", "shop"], is_new)
        .await?;

    let unconfirmed = live.ends(2, &["deployment", "remove", "gone"]).await?;
    ensure!(unconfirmed.stderr.contains("--yes"), "{unconfirmed:?}");
    live.shows("deployment remove", &["gone", "--yes"], "").await?;
    live.ends(4, &["deployment", "show", "gone"]).await?;
    Ok(())
}

/// `snapshot`: taken, kept, released, deleted. Returns one that stays.
pub async fn snapshots(live: &Live) -> Result<String> {
    let take = async |arguments: &[&str]| {
        let taken = live
            .shows("snapshot take", &[&["shop"], arguments].concat(), "Snapshot")
            .await?;
        let id = taken["id"].as_str().context("no id")?.to_owned();
        anyhow::Ok((id, taken))
    };
    let (first, taken) = take(&["--wait", "--keep"]).await?;
    ensure!(taken["complete"] == true && taken["keep"] == true, "{taken}");
    let (second, taken) = take(&["--wait", "--expires", "30d"]).await?;
    ensure!(taken["keep"] == false && taken["expires"].is_string(), "{taken}");
    let kept = live.shows("snapshot keep", &["shop", &second], "Snapshot").await?;
    ensure!(kept["keep"] == true, "{kept}");
    let release = ["shop", second.as_str(), "--expires", "40d"];
    let released = live.shows("snapshot release", &release, "Snapshot").await?;
    ensure!(
        released["keep"] == false && released["expires"].as_str() > taken["expires"].as_str(),
        "{released}"
    );

    let ids = |listed: &Value| -> Vec<String> {
        let ids = listed
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|snapshot| snapshot["id"].as_str());
        ids.map(str::to_owned).collect()
    };
    live.ends(2, &["snapshot", "delete", "shop", &second]).await?;
    live.shows("snapshot delete", &["shop", &second, "--yes"], "").await?;
    live.ends(4, &["snapshot", "show", "shop", &second]).await?;
    take(&["--wait"]).await?;
    live.until_stored("newer").await?;
    let (newest, _) = take(&["--wait"]).await?;
    let older = live
        .shows("snapshot delete", &["shop", "--older-than", "0s", "--yes"], "")
        .await?;
    ensure!(
        older["deleted"].as_array().is_some_and(|deleted| !deleted.is_empty()),
        "{older}"
    );
    let listed = live.shows("snapshot list", &["shop"], "list of Snapshot").await?;
    // The schedule follows the clock, so it may have added a snapshot, which is then the last one.
    let all = listed.as_array().into_iter().flatten();
    let scheduled = ids(&all.filter(|one| one["reason"] == "schedule").cloned().collect());
    let left = ids(&listed);
    let may_stay = |id: &String| [&first, &newest].contains(&id) || scheduled.contains(id);
    ensure!(
        left.contains(&first) && (left.contains(&newest) || !scheduled.is_empty()) && left.iter().all(may_stay),
        "{listed} are left"
    );
    live.shows("snapshot show", &["shop", &first], "Snapshot").await?;
    Ok(first)
}

/// `schedule`, `timeline` and `groom`.
pub async fn schedule_and_space(live: &Live) -> Result<()> {
    let set = [
        ("--interval", "90m", "interval_seconds", Value::from(5400)),
        ("--snapshot-interval", "100m", "interval_seconds", Value::from(6000)),
        ("--reference", "04:30", "reference", Value::from("04:30")),
        ("--reference-time", "05:30", "reference", Value::from("05:30")),
        ("--at", "06:30", "reference", Value::from("06:30")),
        ("--keep-all", "5", "snapshot_retention_days", Value::from(5)),
        ("--zone", "+01:00", "zone", Value::from("+01:00")),
        ("--base", "3", "snapshot_retention_days", Value::from(3)),
        ("--daily", "8", "daily_snapshot_retention_days", Value::from(8)),
        ("--weekly", "5", "weekly_snapshot_retention_weeks", Value::from(5)),
        ("--monthly", "14", "monthly_snapshot_retention_months", Value::from(14)),
        ("--yearly", "7", "yearly_snapshot_retention_years", Value::from(7)),
        ("--window", "48", "point_in_time_window_hours", Value::from(48)),
        ("--stop-balancer", "no", "stop_balancer", Value::from(false)),
    ];
    // Each flag must change its own field and no other.
    let mut before = live.shows("schedule show", &["shop"], "Schedule").await?;
    let fields = set.each_ref().map(|(_, _, field, _)| *field);
    for (flag, text, field, wanted) in set {
        let after = live.shows("schedule set", &["shop", flag, text], "Schedule").await?;
        ensure!(
            before[field] != wanted && after[field] == wanted,
            "{flag} {text}: {after}"
        );
        let changed = fields
            .iter()
            .find(|other| **other != field && before[**other] != after[**other]);
        ensure!(changed.is_none(), "{flag} changed {changed:?} too:\n{before}\n{after}");
        before = after;
    }
    let tried = live
        .shows("schedule set", &["shop", "--daily", "20", "--dry-run"], "Schedule")
        .await?;
    ensure!(
        tried["daily_snapshot_retention_days"] == 20 && tried["dry_run"] == true,
        "{tried}"
    );
    let kept = live.shows("schedule show", &["shop"], "Schedule").await?;
    ensure!(
        kept["daily_snapshot_retention_days"] == 8,
        "--dry-run changed the schedule: {kept}"
    );
    let timeline = live.shows("timeline", &["shop"], "Timeline").await?;
    ensure!(timeline["ranges"][0]["replica_set"] == "shop/rs0", "{timeline}");

    for name in ["groom", "prune"] {
        let (run, status) = (format!("{name} run"), format!("{name} status"));
        let looked = live.shows(&run, &["shop", "--dry-run"], "list of Groom").await?;
        ensure!(looked[0]["last"]["dry_run"] == true, "{looked}");
        let groomed = live.shows(&run, &["shop"], "list of Groom").await?;
        ensure!(groomed[0]["last"]["dry_run"] == false, "{groomed}");
        let asked = live.shows(&run, &["shop", "--no-wait"], "list of Groom").await?;
        ensure!(asked[0]["asked_ms"].is_i64(), "--no-wait waited: {asked}");
        let is_done = |shown: &Value| shown[0]["asked_ms"].is_null().then_some(());
        live.headwater
            .until("a garbage collection", &[name, "status", "shop"], is_done)
            .await?;
        let shown = live.shows(&status, &["shop"], "list of Groom").await?;
        ensure!(shown[0]["last"]["dry_run"] == false, "{shown}");
    }
    Ok(())
}

/// `check` and `proof`.
pub async fn checks(live: &Live, snapshot: &str) -> Result<()> {
    let structure = live.shows("check", &["shop"], "Check").await?;
    ensure!(
        structure["kind"] == "structure" && structure["state"] == "sound",
        "{structure}"
    );
    let one = live
        .shows("check", &["shop", "--data", "--snapshot", snapshot], "Check")
        .await?;
    ensure!(
        one["kind"] == "data" && one["snapshot"] == snapshot && one["state"] == "sound",
        "{one}"
    );
    let asked = live.shows("check", &["shop", "--no-wait"], "Check").await?;
    ensure!(asked["state"] == "running", "--no-wait waited: {asked}");
    let verification = live
        .shows("proof run", &["shop/rs0", "--at", "latest"], "Check")
        .await?;
    ensure!(
        verification["kind"] == "proof" && verification["proof"]["agree"] == true,
        "{verification}"
    );
    let asked = live.shows("proof run", &["shop", "--no-wait"], "Check").await?;
    ensure!(asked["state"] == "running", "--no-wait waited: {asked}");
    // The present names of these commands.
    let data = live.shows("verify data", &["shop", "--full"], "Check").await?;
    ensure!(data["kind"] == "data" && data["state"] == "sound", "{data}");
    for (command, flag) in [("check", "--full"), ("verify data", "--data")] {
        let one = live
            .shows(command, &["shop", flag, "--snapshot", snapshot], "Check")
            .await?;
        ensure!(one["kind"] == "data" && one["snapshot"] == snapshot, "{one}");
    }
    for command in ["verify data", "verify restore"] {
        let asked = live.shows(command, &["shop", "--no-wait"], "Check").await?;
        ensure!(asked["state"] == "running", "--no-wait waited: {asked}");
    }
    let restore = live
        .shows("verify restore", &["shop", "--at", "latest"], "Check")
        .await?;
    ensure!(restore["proof"]["agree"] == true, "{restore}");
    live.shows("verify status", &["shop"], "CheckStatus").await?;
    let status = live.shows("check status", &["shop"], "CheckStatus").await?;
    // The settings turn off scheduled checks and replay checks, so neither has a date.
    for (setting, field) in [("checks.pass", "share"), ("checks.proofInterval", "next_proof")] {
        let has_date = status[field].as_str().is_none_or(|text| text.contains("due at"));
        ensure!(!has_date, "{setting} does nothing: {status}");
    }
    ensure!(
        status["checks"].as_array().is_some_and(|checks| checks.len() >= 3),
        "{status}"
    );
    Ok(())
}
