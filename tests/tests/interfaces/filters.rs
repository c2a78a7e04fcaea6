//! Deployments from a file, and the filters that leave collections out of a backup.

use anyhow::{Result, ensure};
use headwater_model::Optime;
use serde_json::{Value, json};

use crate::live::Live;
use crate::past::{each, with};

/// `apply`, which adds the deployment `shop`.
pub async fn applied(live: &Live) -> Result<()> {
    let file = live.new_path("deployments.yaml")?;
    let write = |uri: &str| {
        std::fs::write(
            &file,
            format!("deployments: {{shop: {{uri: '{uri}', retention: {{base: 3d}}}}}}"),
        )
    };
    write(&live.source.uri())?;
    for (command, flag, action) in [
        ("apply --dry-run", "--file", "add"),
        ("apply", "-f", "add"),
        ("apply", "--file", "unchanged"),
    ] {
        let report = live.shows(command, &[flag, &file], "").await?;
        ensure!(report["deployments"][0]["action"] == action, "{command}: {report}");
    }
    live.until_complete().await?;

    write(&live.source.uri().replace("127.0.0.1", "localhost"))?;
    live.says(0, &format!("apply -f {file} --new-source shop")).await?;
    let is_new = |shown: &Value| (shown["replica_sets"][0]["incarnation"] == 2).then_some(());
    live.headwater
        .until("a new initial sync", &["deployment", "show", "shop"], is_new)
        .await
}

/// The filter of a deployment, by commands and by HTTP, and what an agent says about it.
pub async fn filtered(live: &Live) -> Result<()> {
    let gone = format!("mongodb://{}/?serverSelectionTimeoutMS=500", live.unused.local_addr()?);
    let filter = json!({ "include": ["a.*"], "exclude": ["a.b"] });
    let other = json!({ "include": ["c.*"], "exclude": ["c.d"] });
    for (command, arguments, wanted) in [
        (
            "deployment add",
            format!("--uri {gone} --ns-include a.* --ns-exclude a.b"),
            &filter,
        ),
        (
            "deployment update",
            "--ns-include c.* --ns-exclude c.d".to_owned(),
            &other,
        ),
        ("deployment update", "--ns-all".to_owned(), &Value::Null),
    ] {
        live.says(0, &format!("{command} subset {arguments}")).await?;
        let shown = live.headwater.json(&["deployment", "show", "subset"]).await?;
        ensure!(shown["filter"] == *wanted, "{command} {arguments}: {shown}");
    }
    for (route, request) in [
        ("POST /api/v1/deployments/subset/filter", filter.clone()),
        (
            "POST /api/v1/deployments",
            json!({ "name": "asked", "uri": gone, "filter": filter }),
        ),
    ] {
        let deployment = live.answer(route, Some(&request)).await?;
        live.require(route, "Deployment", &deployment)?;
        ensure!(deployment["filter"] == filter, "{route}: {deployment}");
    }
    an_agent_follows(live, &filter).await
}

/// Only an agent that can filter streams the deployment `subset`, and only with the present filter.
async fn an_agent_follows(live: &Live, filter: &Value) -> Result<()> {
    let ask = async |path: &str, body: &Value| {
        let route = format!("POST /agent/v1/{path}");
        live.headwater.json_by_http(&route, "agent.key", Some(body)).await
    };
    // The real agent has the lease, although it cannot reach that source.
    let agent = std::fs::read_to_string(live.headwater.folder().join("agent.id"))?;
    let agent = agent.trim();
    let at = |seconds: u64| json!({ "ts": seconds << 32 | 1, "term": 1 });
    let open = json!({
        "agent": agent, "server_version": "8.0.0", "fcv": "8.0", "members": [], "shard": null,
        "oplog_first": Optime::ZERO, "oplog_last": at(1_700_000_000),
    });
    let rejected = ask("subset/rs9/open", &open).await;
    ensure!(
        rejected
            .as_ref()
            .is_err_and(|error| error.to_string().contains("has a filter")),
        "{rejected:?}"
    );
    let opened = ask("subset/rs9/open", &with(&open, &json!({ "can_filter": true }))).await?;
    live.require("the opening of a stream", "OpenReply", &opened)?;
    ensure!(opened["filter"] == *filter, "{opened}");

    let poll = json!({ "agent": agent, "incarnation": opened["incarnation"], "source_last": at(1_700_000_000) });
    let following = with(&poll, &json!({ "filter": filter, "members": ["last-seen:27017"] }));
    let batch = json!({ "polls": [["subset/rs9", following], ["subset/rs9", poll]] });
    let answer = ask("polls", &batch).await?;
    live.require("a batch of reports", "PollReplies", &answer)?;
    ensure!(
        answer["replies"][0]["reopen"] == false && answer["replies"][1]["reopen"] == true,
        "{answer}"
    );
    let orders = ask("orders", &json!({ "agent": agent, "host": "h", "version": "0.3.0" })).await?;
    live.require("the orders", "OrdersReply", &orders)?;
    ensure!(
        each(&orders["deployments"], "seeds")
            .to_string()
            .contains("last-seen:27017"),
        "{orders}"
    );

    // The first report with an id records it. Another id means that the source was restored.
    ask("subset/rs9/poll", &with(&following, &json!({ "source_id": "first" }))).await?;
    let open_with = |source_id: &str| with(&open, &json!({ "can_filter": true, "source_id": source_id }));
    let same = ask("subset/rs9/open", &open_with("first")).await?;
    ensure!(same["incarnation"] == opened["incarnation"], "{same}");
    let other = ask("subset/rs9/open", &open_with("second")).await;
    ensure!(
        other
            .as_ref()
            .is_err_and(|error| error.to_string().contains("the source was replaced")),
        "{other:?}"
    );
    Ok(())
}
