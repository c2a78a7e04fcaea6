//! Holds, sources, comparisons, previews, and the commands that help to find faults.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::until;
use serde_json::{Value, json};

use crate::documents;
use crate::live::Live;

/// `hold`, and its routes.
pub async fn holds(live: &Live) -> Result<()> {
    let at = live.until_stored("held").await?;
    live.until_stored("not held").await?;
    let added = live
        .shows("hold add", &["shop", "--at", &at, "--reason", "audit"], "Holds")
        .await?;
    let hold = &added["holds"][0];
    let held = format!("{},{}", hold["at"]["t"], hold["at"]["i"]);
    ensure!(held == at && hold["reason"].to_string().contains("audit"), "{added}");
    let listed = live.shows("hold list", &["shop"], "list of Holds").await?;
    ensure!(listed == json!([added]), "{listed}");
    let released = live
        .shows("hold release", &["shop", &hold["number"].to_string(), "--yes"], "Holds")
        .await?;
    ensure!(released["holds"] == json!([]), "{released}");
    for (argument, wanted) in [("logs.*", json!(["logs.*"])), ("--none", json!([]))] {
        let expected = live.shows("hold expect", &["shop", argument], "Holds").await?;
        ensure!(expected["expected_purges"] == wanted, "{expected}");
    }

    let ask = async |method: &str, path: &str, body: Option<Value>| {
        let route = format!("{method} /api/v1/deployments/shop/{path}");
        let answer = live.answer(&route, body.as_ref()).await?;
        live.require(&route, "Holds", &answer)?;
        anyhow::Ok(answer)
    };
    let placed = ask(
        "POST",
        "holds",
        Some(json!({ "at": { "position": hold["at"] }, "reason": "asked" })),
    )
    .await?;
    let second = &placed["holds"][0];
    ensure!(
        second["at"] == hold["at"] && second["reason"].to_string().contains("asked"),
        "{placed}"
    );
    ensure!(ask("GET", "holds", None).await? == placed);
    let released = ask("DELETE", &format!("holds/{}", second["number"]), None).await?;
    ensure!(released["holds"] == json!([]), "{released}");
    let expected = ask("POST", "purges", Some(json!({ "patterns": ["asked.*"] }))).await?;
    ensure!(expected["expected_purges"] == json!(["asked.*"]), "{expected}");
    Ok(())
}

/// `verify source`. A comparison ends only when the agent has reported what it read.
pub async fn comparisons(live: &Live) -> Result<()> {
    let route = "POST /api/v1/deployments/shop/check";
    let full = live.shows("verify source", &["shop", "--full"], "Check").await?;
    ensure!(
        full["kind"] == "source" && full["state"] == "sound" && full["documents"].as_u64() >= Some(220),
        "{full}"
    );
    let shown = live.headwater.json(&["deployment", "show", "shop"]).await?;
    ensure!(
        shown["replica_sets"][0]["integrity"]["compared_since"].is_string(),
        "{shown}"
    );
    let asked = live.answer(route, Some(&json!({ "source": true }))).await?;
    live.require(route, "Check", &asked)?;
    ensure!(asked["kind"] == "source", "{asked}");
    let begun = live.shows("verify source", &["shop", "--no-wait"], "Check").await?;
    ensure!(begun["state"] == "running", "--no-wait waited: {begun}");
    let is_idle = |status: &Value| (!status["checks"].to_string().contains("\"running\"")).then_some(());
    live.headwater
        .until("the end of the comparisons", &["verify", "status", "shop"], is_idle)
        .await
}

/// A comparison that is a dry run reports a change that is not in the oplog, and does not repair it.
pub async fn a_difference_is_reported(live: &mut Live) -> Result<()> {
    live.until_stored("before the difference").await?;
    live.env
        .expect_error("source/shop.logs: a document does not exist at the source");
    let member = live.source.member_mut(0);
    let spec = member.spec().clone();
    member.stop().await?;
    member.spec_mut().replica_set = None;
    member.start_again().await?;
    let logs = member.client().database("shop").collection::<Document>("logs");
    logs.delete_one(doc! { "_id": 0 }).await?;
    member.stop().await?;
    *member.spec_mut() = spec;
    member.start_again().await?;
    live.source.reconnect().await?;
    live.source.primary().await?;
    live.until_stored("after the difference").await?;

    let checks = "/api/v1/deployments/shop/check";
    let request = json!({ "source": true, "data": true, "dry_run": true });
    let asked = live.answer(&format!("POST {checks}"), Some(&request)).await?;
    let done = until("the end of the comparison", || async {
        let check = live.answer(&format!("GET {checks}/{}", asked["number"]), None).await?;
        Ok(Some(check).filter(|check| check["state"] != "running"))
    })
    .await?;
    ensure!(
        done["state"] == "damaged" && done["faults"] == 1 && done["mended"] == 0,
        "{done}"
    );
    Ok(())
}

/// A second deployment gets other connection strings, loses its last snapshot, is copied again and is removed.
pub async fn a_second_deployment(live: &Live) -> Result<()> {
    let file = live.new_path("source.uri")?;
    std::fs::write(&file, live.source.uri())?;
    // With the daemon's interval, every other full hour would add a snapshot to the only one.
    let add = ["second", "--uri-file", &file, "--interval", "52w"];
    let added = live.shows("deployment add", &add, "Deployment").await?;
    ensure!(added["replica_sets"][0]["name"] == "second/rs0", "{added}");
    ensure!(added["snapshot_interval_seconds"] == 52 * 7 * 86_400, "{added}");
    let complete = |listed: &Value| {
        Some(
            listed[0]["id"]
                .as_str()
                .filter(|_| listed[0]["complete"] == true)?
                .to_owned(),
        )
    };
    let only = live
        .headwater
        .until("the first snapshot", &["snapshot", "list", "second"], complete)
        .await?;

    let would = live.shows("snapshot delete --dry-run", &["second", &only], "").await?;
    ensure!(
        would["snapshots"] == json!([only]) && would["needs_force"] == true,
        "{would}"
    );
    let would = live.shows("deployment remove --dry-run", &["second"], "").await?;
    ensure!(would["snapshots"] == json!([only]), "{would}");
    let would = live.shows("deployment resync --dry-run", &["second"], "").await?;
    ensure!(would["read_again"] == json!(["second/rs0"]), "{would}");
    live.says(5, &format!("snapshot delete second {only} --yes")).await?;
    live.says(0, &format!("snapshot delete second {only} --yes --force"))
        .await?;
    live.says(4, &format!("snapshot show second {only}")).await?;

    // The source is the same under another name of its host, which an agent has to find out.
    let by_name = live.source.uri().replace("127.0.0.1", "localhost");
    let by_address = live.source.uri().replace("localhost", "127.0.0.1");
    std::fs::write(&file, &by_address)?;
    let is_changed = |changed: &Value, host: &str| {
        changed["uri"].to_string().contains(host) && changed["untried"].is_null() && changed["resync"] == false
    };
    for (flag, value, host) in [("--uri", &by_name, "localhost"), ("--uri-file", &file, "127.0.0.1")] {
        let changed = live
            .shows("deployment update", &["second", flag, value], "SourceChanged")
            .await?;
        ensure!(is_changed(&changed, host), "{flag}: {changed}");
    }
    let incarnation = |shown: &Value| shown["replica_sets"][0]["incarnation"].as_u64();
    let shown = live.headwater.json(&["deployment", "show", "second"]).await?;
    ensure!(incarnation(&shown) == incarnation(&added), "a sync has begun: {shown}");

    // A source that is declared as new is copied again.
    let route = "POST /api/v1/deployments/second/source";
    let replaced = live
        .answer(route, Some(&json!({ "uri": by_name, "new_source": true })))
        .await?;
    live.require(route, "SourceChanged", &replaced)?;
    ensure!(
        replaced["resync"] == true && replaced["uri"].to_string().contains("localhost"),
        "{replaced}"
    );
    let is_copied = |shown: &Value| {
        incarnation(shown)
            .filter(|now| Some(*now) > incarnation(&added) && shown["replica_sets"][0]["phase"] == "complete")
    };
    let second = live
        .headwater
        .until("another copy", &["deployment", "show", "second"], is_copied)
        .await?;

    let copied = live
        .shows("deployment resync", &["second", "--wait", "--yes"], "Deployment")
        .await?;
    ensure!(
        incarnation(&copied) > Some(second) && copied["replica_sets"][0]["phase"] == "complete",
        "{copied}"
    );
    live.says(0, "deployment remove second --yes").await?;
    Ok(())
}

/// The routes that describe the service and its caller, and the parameters in the queries of routes.
pub async fn overviews(live: &Live) -> Result<()> {
    for (query, wanted) in [("", 2), ("?search=SHO", 1), ("?limit=1", 1), ("?offset=2", 0)] {
        let route = format!("GET /api/v1/overview{query}");
        let overview = live.answer(&route, None).await?;
        live.require(&route, "Overview", &overview)?;
        let listed = overview["deployments"].as_array().map(Vec::len);
        ensure!(overview["total"] == 2 && listed == Some(wanted), "{route}: {overview}");
    }
    let caller = live.answer("GET /api/v1/access/caller", None).await?;
    live.require("the caller", "Caller", &caller)?;
    ensure!(
        caller["role"] == "admin" && caller["may_administer"] == true,
        "{caller}"
    );
    let description: Value = serde_json::from_str(&live.headwater.get("/api/v1/openapi.json").await?)?;
    ensure!(
        description["paths"]["/api/v1/status"]["get"].is_object(),
        "{description}"
    );
    Ok(())
}

/// `doctor` and `support bundle`, and their routes.
pub async fn diagnoses(live: &Live) -> Result<()> {
    live.until_complete().await?;
    let found = live.shows("doctor", &[], "list of Diagnosis").await?;
    let is_tested = |one: &Value| one["test"] == "source" && one["subject"].to_string().contains("shop");
    ensure!(
        found.as_array().is_some_and(|found| found.iter().any(is_tested)),
        "{found}"
    );

    let file = live.new_path("bundle.json")?;
    let written = live.shows("support bundle", &["--to-file", &file, "--yes"], "").await?;
    ensure!(written["bytes"] == std::fs::metadata(&file)?.len(), "{written}");
    let other = live.new_path("bundle.json")?;
    let written = live.shows("support bundle", &["--to", &other, "-y"], "").await?;
    ensure!(written["bytes"] == std::fs::metadata(&other)?.len(), "{written}");
    let bundle: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    let name = "the file of headwater support bundle";
    live.printed(|printed| documents::describe(name, &json!({ "about": bundle["about"] }), printed));
    // The last two are the answers of `GET /api/v1/doctor` and `GET /api/v1/support`.
    for (section, document) in [
        ("status", "Status"),
        ("cluster", "Cluster"),
        ("deployments", "list of Deployment"),
        ("restores", "list of Restore"),
        ("doctor", "list of Diagnosis"),
        ("nodes", "list of NodeReport"),
    ] {
        live.require(section, document, &bundle[section])?;
        live.printed(|printed| printed.add(&format!("{name}.{section}"), [format!("has {document}")]));
    }
    let reports = live.answer("GET /api/v1/support", None).await?;
    live.require("GET /api/v1/support", "list of NodeReport", &reports)?;
    ensure!(
        reports[0]["metrics"].to_string().contains("headwater_nodes"),
        "{reports}"
    );
    Ok(())
}

/// `key export`, under both of its names.
pub async fn recovery_kits(live: &Live) -> Result<()> {
    let store = format!("file:{}", live.headwater.node_folder().join("store").display());
    let keys = live.env.path().join("master.keys").display().to_string();
    let (empty, config) = (live.new_path("empty.yaml")?, live.new_path("kit.yaml")?);
    std::fs::write(&empty, "")?;
    std::fs::write(
        &config,
        format!("store:\n  uri: {store}\nencryption:\n  masterKeyFile: {keys}\n"),
    )?;
    let by_flags = [
        "--config",
        &empty,
        "--store",
        &store,
        "--master-key-file",
        &keys,
        "--dry-run",
    ];
    for command in ["key export", "encryption export"] {
        for (options, is_written) in [(&by_flags[..], false), (&["--config", &config], true)] {
            let kit = live.new_path("kit")?;
            let exported = live
                .shows(command, &[&["--to-dir", &kit], options].concat(), "")
                .await?;
            ensure!(exported["deployments"].to_string().contains("shop"), "{exported}");
            ensure!(exported["files"].to_string().contains("keys"), "{exported}");
            let has_files = Path::new(&kit).join("README.txt").is_file();
            ensure!(exported["done"] == is_written && has_files == is_written, "{exported}");
        }
    }
    Ok(())
}

/// `man-pages`, `explain connection` and `explain runbook`.
pub async fn manuals(live: &Live) -> Result<()> {
    let folder = live.env.new_folder("man")?;
    live.ends(0, &["man-pages", folder.to_str().context("no path")?])
        .await?;
    let page = std::fs::read_to_string(folder.join("headwater-restore.1"))?;
    ensure!(page.contains(".SH EXAMPLES"), "{page}");
    let explained = live.shows("explain connection", &[], "").await?;
    ensure!(explained.to_string().contains("HEADWATER_SERVICE"), "{explained}");
    for (case, has_all) in [("", true), ("bad-write", false)] {
        let steps = live.prints("explain runbook", case, "").await?.to_string();
        ensure!(
            steps.contains("headwater undo") && steps.contains("cluster recover") == has_all,
            "{steps}"
        );
    }
    Ok(())
}

/// An agent takes its limits from flags and from a settings file, and names the one that is invalid.
pub async fn limits_of_agents(live: &Live) -> Result<()> {
    let config = live.new_path("agent.yaml")?;
    std::fs::write(&config, "agent:\n  readRate: much\n")?;
    for (option, named) in [
        (format!("--config {config}"), "agent.readRate"),
        ("--memory 1MiB".to_owned(), "--memory"),
        ("--limit-rate much".to_owned(), "--limit-rate"),
        ("--scans 0".to_owned(), "from 1 to"),
    ] {
        let refused = live.says(2, &format!("agent {option}")).await?;
        ensure!(refused.stderr.contains(named), "{refused:?}");
    }
    Ok(())
}

/// `cluster actors`, and its route.
pub async fn actors(live: &Live) -> Result<()> {
    let has_groom = |nodes: &Value| nodes[0]["actors"].to_string().contains("\"groom\"");
    for arguments in ["", "shop"] {
        let nodes = live.prints("cluster actors", arguments, "list of NodeActors").await?;
        ensure!(has_groom(&nodes), "{nodes}");
    }
    live.says(4, "cluster actors nowhere").await?;
    let route = "GET /api/v1/cluster/actors?deployment=";
    let nodes = live.answer(&format!("{route}shop"), None).await?;
    live.require(route, "list of NodeActors", &nodes)?;
    ensure!(
        has_groom(&nodes) && live.answer(&format!("{route}nowhere"), None).await.is_err(),
        "{nodes}"
    );
    Ok(())
}

/// The amounts of stored oplog over time.
pub async fn oplog_amounts(live: &Live) -> Result<()> {
    let route = "GET /api/v1/deployments/shop/oplog";
    let amounts = live.answer(route, None).await?;
    live.require(route, "list of OplogAmount", &amounts)?;

    let mut spans = amounts.as_array().into_iter().flatten();
    ensure!(spans.any(|span| span["bytes"].as_u64() > Some(0)), "{amounts}");
    Ok(())
}
