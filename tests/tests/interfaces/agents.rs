//! The protocol between agent and service in the form of a release, so that an agent that is older than the daemon still
//! works.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::live::Live;
use crate::past::with;

/// Requests orders, opens a stream and reports the state of a deployment whose source no real agent reaches.
pub async fn an_agent_is_answered(live: &Live) -> Result<()> {
    let key = live.key("of-old", &["--agent", "--deployment", "gone"]).await?;
    let ask = async |path: &str, body: Value| -> Result<(u16, Value)> {
        let (status, answer) = live
            .ask(&format!("POST /agent/v1/{path}"), Some(&key), Some(&body))
            .await?;
        let answer = serde_json::from_slice(&answer).with_context(|| String::from_utf8_lossy(&answer).into_owned())?;
        Ok((status, answer))
    };
    let gives = async |path: &str, body: Value, document: &str| -> Result<Value> {
        let (status, answer) = ask(path, body).await?;
        ensure!(status == 200, "{path} was answered with {status}: {answer}");
        live.require(path, document, &answer)?;
        Ok(answer)
    };

    // A fault that is reported with the request for orders is shown to users.
    let fault =
        json!({ "deployment": "gone", "fault": { "kind": "refused", "detail": "old detail", "cure": "old cure" } });
    let orders = json!({
        "agent": "old-agent", "host": "old-host", "version": "0.1.0", "faults": [fault], "clusters": [], "scope": [],
    });
    let reply = gives("orders", orders, "OrdersReply").await?;
    let ordered = reply["deployments"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|order| &order["deployment"]);
    ensure!(ordered.collect::<Vec<_>>() == ["gone"], "{reply}");
    let is_shown = |status: &Value| status["alerts"].to_string().contains("old detail").then_some(());
    live.headwater
        .until("the error that an agent reported", &["status"], is_shown)
        .await?;

    let position = |seconds: u64| json!({ "ts": seconds << 32 | 1, "term": 1 });
    let open = json!({
        "agent": "old-agent", "server_version": "6.0.5", "fcv": "6.0", "oplog_first": position(1_700_000_000),
        "oplog_last": position(1_700_000_100), "members": ["old-host:27017"], "shard": null,
    });
    let opened = gives("gone/rs9/open", open.clone(), "OpenReply").await?;
    ensure!(
        opened["sync"].is_object(),
        "a new stream begins without an initial sync: {opened}"
    );
    let incarnation = &opened["incarnation"];
    let poll = json!({
        "agent": "old-agent", "incarnation": incarnation, "source_last": position(1_700_000_200),
        "scan": { "documents": 5, "bytes": 50, "documents_estimated": 10, "bytes_estimated": 100 },
        "fault": null, "noted": null, "balancer": null,
    });
    gives("gone/rs9/poll", poll, "PollReply").await?;
    let shown = live.headwater.json(&["deployment", "show", "gone"]).await?;
    let set = &shown["replica_sets"][0];
    live.require("a running initial sync", "ReplicaSet", set)?;
    ensure!(set["name"] == "gone/rs9" && set["scan"]["documents"] == 5, "{shown}");
    ensure!(
        set["agent"]["host"] == "old-host" && set["agent"]["version"] == "0.1.0",
        "{shown}"
    );

    // Newer agents also report their clocks, writes that no majority has, and how long the source has been silent.
    let newer = json!({
        "agent": "old-agent", "incarnation": incarnation, "source_last": position(1_700_000_200), "scan": null, "fault": null,
    });
    let clocks = json!({ "clock_ms": jiff::Timestamp::now().as_millisecond() + 7_200_000, "source_ahead_ms": 60_000 });
    let reported = async |more: Value| {
        gives("gone/rs9/poll", with(&newer, &more), "PollReply").await?;
        anyhow::Ok(live.headwater.json(&["deployment", "show", "gone"]).await?["replica_sets"][0].take())
    };
    let ahead = reported(clocks).await?["clocks"].take();
    ensure!(
        ahead["agent_ahead_seconds"].as_i64() > Some(3600) && ahead["source_ahead_seconds"].as_i64() >= Some(60),
        "{ahead}"
    );
    // An entry that was seen only once may just have been written.
    let first_seen = reported(json!({ "source_newest": position(1_700_009_000), "source_silent_ms": 6000 })).await?;
    ensure!(
        !first_seen["troubles"].to_string().contains("no_majority"),
        "{first_seen}"
    );
    for (more, state) in [
        (json!({ "source_newest": position(1_700_009_000) }), "no_majority"),
        (json!({ "source_silent_ms": 60_000 }), "source_unreachable"),
    ] {
        let now = reported(more).await?;
        ensure!(now["troubles"].to_string().contains(state), "{now}");
    }

    // A source can be upgraded in place. An agent that opens the stream again reports the new version.
    ensure!(set["version_support"] == "tested", "{set}");
    let mut upgraded = open;
    upgraded["server_version"] = json!("9.1.0");
    let reopened = gives("gone/rs9/open", upgraded, "OpenReply").await?;
    ensure!(reopened["incarnation"] == *incarnation, "{reopened}");
    let shown = live.headwater.json(&["deployment", "show", "gone"]).await?;
    ensure!(shown["replica_sets"][0]["version_support"] == "unknown", "{shown}");

    // The sync was never begun, so it cannot end. Data that are no frame are refused as such, and not as an unknown request.
    let end = json!({ "incarnation": incarnation, "stop": position(1_700_000_300), "dropped": [] });
    let (status, refusal) = ask("gone/rs9/sync/end", end).await?;
    ensure!(status == 409, "{status}: {refusal}");
    live.require("a refusal", "Refusal", &refusal)?;
    for frame in ["sync/begin", "sync/slice", "oplog", "documents"] {
        let (status, refusal) = ask(&format!("gone/rs9/{frame}"), json!({})).await?;
        ensure!(
            status == 400 && refusal["kind"] == "invalid",
            "{frame}: {status}: {refusal}"
        );
    }
    Ok(())
}
