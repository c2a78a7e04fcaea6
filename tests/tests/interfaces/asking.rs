//! Every HTTP route of every release: which roles may use it, and what it returns.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use headwater_tests::released::{self, List};
use serde_json::{Value, json};

use crate::live::Live;
use crate::metrics::Page;

const ROLES: [&str; 5] = ["agent", "viewer", "operator", "restorer", "admin"];

/// Checks that every route refuses exactly the roles that it refused in each release.
pub async fn every_route_admits_the_same_roles(live: &Live) -> Result<()> {
    let mut keys: BTreeMap<&str, PathBuf> = BTreeMap::new();
    for role in ROLES {
        let what: &[&str] = match role {
            "agent" => &["--agent", "--deployment", "none"],
            role => &["--role", role],
        };
        keys.insert(role, live.key(&format!("of-{role}"), what).await?);
    }

    let mut checked = BTreeSet::new();
    for (version, routes) in released::all("routes")? {
        for route in routes.names() {
            // Most routes are the same in all releases.
            if !checked.insert((route.to_owned(), routes.facts(route).cloned())) {
                continue;
            }

            // Nothing has such a name, and an empty body requests nothing.
            let asked = route.replace("{deployment}", "none").replace(['{', '}'], "");
            if routes.facts(route).is_some_and(|facts| facts.contains("without a key")) {
                ensure!(
                    live.ask(&asked, None, None).await?.0 == 200,
                    "{route} of {version} asks for a key"
                );
                continue;
            }
            ensure!(
                live.ask(&asked, None, None).await?.0 == 401,
                "{route} of {version} asks for no key"
            );
            let allowed: Vec<&str> = routes.facts_after(route, "for").collect();
            for (role, key) in &keys {
                let (status, answer) = live.ask(&asked, Some(key), None).await?;
                let is_in = !matches!(status, 401 | 403 | 405);
                ensure!(
                    is_in == allowed.contains(role),
                    "{route} of {version}, asked by {role}: {status} {}",
                    String::from_utf8_lossy(&answer)
                );
            }
        }
    }
    Ok(())
}

/// One request of each kind, in an order in which each can succeed. `SNAPSHOT`, `CHECK`, `RESTORE` and `NODE` stand for ids
/// in earlier answers.
fn requests() -> Vec<(&'static str, &'static str, Value)> {
    let none = || Value::Null;
    let restore = json!({
        "at": "latest", "to": "archive", "replica_set": "rs0", "include": ["shop.*"], "exclude": ["shop.logs"],
        "rename": [{ "from": "shop.orders", "to": "copy.orders" }], "with_users": false, "drop": false, "token": 77,
    });
    let mut another = restore.clone();
    another["token"] = json!(78);
    let add = json!({
        "name": "asked", "uri": "mongodb://UNUSED/", "snapshot_interval_seconds": 7200, "encrypt": true, "stop_balancer": true,
    });
    let schedule = json!({
        "interval_seconds": 5400, "reference": "01:00", "zone": "+02:00", "snapshot_retention_days": 4,
        "daily_snapshot_retention_days": 9, "weekly_snapshot_retention_weeks": 6, "monthly_snapshot_retention_months": 15,
        "yearly_snapshot_retention_years": 8,
        "point_in_time_window_hours": 30, "stop_balancer": true,
    });
    vec![
        ("POST /api/v1/deployments", "", add),
        ("GET /api/v1/deployments", "", none()),
        ("GET /api/v1/deployments/{name}", "asked", none()),
        ("POST /api/v1/deployments/{name}/stop", "asked", none()),
        ("POST /api/v1/deployments/{name}/restart", "asked", none()),
        ("POST /api/v1/deployments/{name}/resync", "asked", none()),
        ("POST /api/v1/deployments/{name}/rewrap", "asked", none()),
        ("POST /api/v1/deployments/{name}/schedule", "asked", schedule),
        ("GET /api/v1/deployments/{name}/schedule", "shop", none()),
        ("DELETE /api/v1/deployments/{name}", "asked", none()),
        ("GET /api/v1/deployments/{name}/timeline", "shop", none()),
        ("POST /api/v1/deployments/{name}/snapshots", "shop", none()),
        ("GET /api/v1/deployments/{name}/snapshots", "shop", none()),
        ("GET /api/v1/deployments/{name}/snapshots/{id}", "shop SNAPSHOT", none()),
        (
            "POST /api/v1/deployments/{name}/snapshots/{id}",
            "shop SNAPSHOT",
            json!({ "keep": true, "expires_ms": 4_000_000_000_000_i64 }),
        ),
        (
            "DELETE /api/v1/deployments/{name}/snapshots/{id}",
            "shop SNAPSHOT",
            none(),
        ),
        (
            "POST /api/v1/deployments/{name}/groom",
            "shop",
            json!({ "dry_run": true }),
        ),
        ("GET /api/v1/deployments/{name}/groom", "shop", none()),
        (
            "POST /api/v1/deployments/{name}/check",
            "shop",
            json!({ "data": true, "snapshot": null, "replica_set": "rs0" }),
        ),
        ("GET /api/v1/deployments/{name}/check", "shop", none()),
        ("GET /api/v1/deployments/{name}/check/{number}", "shop CHECK", none()),
        (
            "POST /api/v1/deployments/{name}/proof",
            "shop",
            json!({ "at": "latest", "replica_set": "rs0" }),
        ),
        ("POST /api/v1/deployments/{name}/restores/plan", "shop", restore.clone()),
        ("POST /api/v1/deployments/{name}/restores", "shop", restore),
        ("GET /api/v1/restores", "", none()),
        ("GET /api/v1/restores/{id}", "RESTORE", none()),
        ("GET /api/v1/restores/{id}/archive", "RESTORE", none()),
        ("POST /api/v1/deployments/{name}/restores", "shop", another),
        ("POST /api/v1/restores/{id}/cancel", "RESTORE", none()),
        ("GET /api/v1/alerts", "", none()),
        (
            "POST /api/v1/alerts/ack",
            "",
            json!({ "id": "agent_down:shop/rs0", "comment": "asked" }),
        ),
        ("POST /api/v1/alerts/test", "", none()),
        ("GET /api/v1/status", "", none()),
        ("GET /api/v1/cluster", "", none()),
        ("POST /api/v1/cluster/nodes/{id}/drain", "NODE", none()),
        ("POST /api/v1/cluster/nodes/{id}/add", "NODE", none()),
        (
            "POST /api/v1/access/keys",
            "",
            json!({ "name": "asked", "role": "viewer", "deployments": ["shop"] }),
        ),
        ("GET /api/v1/access/keys", "", none()),
        ("DELETE /api/v1/access/keys/{key}", "asked", none()),
        ("GET /api/v1/access/log", "", none()),
    ]
}

/// Checks that every answer has all fields that a release promised, and that each request does what its fields say.
pub async fn every_route_answers(live: &Live) -> Result<()> {
    let mut names = BTreeMap::from([
        ("UNUSED", live.unused.local_addr()?.to_string()),
        ("NODE", "1".to_owned()),
    ]);
    let promised = released::all("routes")?;
    for (route, place, body) in requests() {
        let mut asked = route.to_owned();
        for part in place.split(' ').filter(|part| !part.is_empty()) {
            let part = names.get(part).map_or(part, String::as_str);
            let (before, rest) = asked.split_once('{').context("a name too many")?;
            let (_, after) = rest.split_once('}').context("an open brace")?;
            asked = format!("{before}{part}{after}");
        }
        let body = body.to_string().replace("UNUSED", &names["UNUSED"]);
        let body: Value = serde_json::from_str(&body)?;
        let gives: Vec<&str> = promised
            .iter()
            .flat_map(|(_, routes)| routes.facts_after(route, "gives"))
            .collect();
        if gives.contains(&"an archive") {
            let admin = live.headwater.node_folder().join("admin.key");
            let (status, archive) = live.ask(&asked, Some(&admin), None).await?;
            ensure!(
                status == 200 && archive.len() > 1000,
                "{route}: {status}, {} bytes",
                archive.len()
            );
            continue;
        }
        let answer = live.answer(&asked, Some(&body).filter(|body| !body.is_null())).await?;
        for document in gives {
            live.require(route, document, &answer)?;
        }
        require_echo(route, &body, &answer)?;
        let text = |field: &str| {
            answer[field]
                .as_str()
                .map(str::to_owned)
                .or(answer[field].as_u64().map(|n| n.to_string()))
        };
        for (name, of, field) in [
            ("SNAPSHOT", "/snapshots", "id"),
            ("CHECK", "/check", "number"),
            ("RESTORE", "/restores", "id"),
        ] {
            if let (true, Some(found)) = (route.starts_with("POST") && route.ends_with(of), text(field)) {
                names.insert(name, found);
            }
        }
    }
    Ok(())
}

/// Checks that an answer repeats the values of the request in fields of the same name, such as an interval, a role, or
/// whether a snapshot is kept.
fn require_echo(route: &str, body: &Value, answer: &Value) -> Result<()> {
    for (field, asked) in body.as_object().into_iter().flatten() {
        let is_done = match (asked, &answer[field]) {
            (_, Value::Null) | (Value::Null, _) => continue,
            // An answer may complete a path, and it shows a connection string without its options.
            (Value::String(asked), Value::String(answered)) => answered.ends_with(asked) || asked.starts_with(answered),
            (asked, answered) if std::mem::discriminant(asked) == std::mem::discriminant(answered) => asked == answered,
            _ => continue,
        };
        ensure!(is_done, "{route}: {field} was to be {asked}, and is {}", answer[field]);
    }
    Ok(())
}

/// Checks that the metrics of every release are there, with values that fit the other answers.
pub async fn metrics(live: &Live) -> Result<List> {
    let (_, page) = live.ask("GET /metrics", None, None).await?;
    let page = Page::parse(&String::from_utf8(page)?)?;
    for (route, expected) in [("GET /livez", "live"), ("GET /readyz", "ready"), ("GET /", "<html")] {
        let (_, text) = live.ask(route, None, None).await?;
        ensure!(
            String::from_utf8_lossy(&text).contains(expected),
            "{route} does not say {expected}"
        );
    }
    let status = live.answer("GET /api/v1/status", None).await?;
    let now = status["replica_sets"][0]["tip"]["t"].as_f64().context("no oplog")?;
    let promised = released::all("metrics")?;
    // Missing metrics are found by the comparison of the lists.
    let known = promised.iter().flat_map(|(_, metrics)| metrics.names());
    for (name, value) in known.filter_map(|name| Some((name, page.sum(name)?))) {
        let is_sensible = match name {
            name if name.ends_with("_timestamp_seconds") => (value - now).abs() < 600.0,
            "headwater_problem" | "headwater_damaged_objects" | "headwater_damaged_snapshots" => value == 0.0,
            "headwater_lag_seconds" => (0.0..600.0).contains(&value),
            "headwater_alerts" | "headwater_pending_blocks" | "headwater_raft_waiting_commands" => value >= 0.0,
            "headwater_memtable_bytes" | "headwater_window_image_bytes" => value >= 0.0,
            name if name.ends_with("_failures_total") || name.ends_with("_restarts_total") => value >= 0.0,
            name if name.ends_with("_seconds_sum") => value > 0.0,
            _ => value >= 1.0,
        };
        ensure!(is_sensible, "{name} is {value}");
    }
    let count = |answer: Value| answer.as_array().map_or(0.0, |list| list.len() as f64);
    for (name, route) in [
        ("headwater_deployments", "GET /api/v1/deployments"),
        ("headwater_set_snapshots", "GET /api/v1/deployments/shop/snapshots"),
        ("headwater_restores", "GET /api/v1/restores"),
    ] {
        let listed = count(live.answer(route, None).await?);
        ensure!(
            page.sum(name) == Some(listed),
            "{name} is {:?}, and {route} lists {listed}",
            page.sum(name)
        );
    }
    Ok(page.families)
}
