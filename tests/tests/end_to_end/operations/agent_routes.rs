//! Secrets and foreign names in the calls of agents, which the API's description leaves out.

use anyhow::{Result, ensure};
use headwater_model::{Optime, limits};
use headwater_tests::TestEnvironment;
use serde_json::{Value, json};

use super::SECRET;
use super::callers::Site;

/// Each call with JSON, with every field that takes text.
fn calls(agent: &str, deployment: &str) -> [(&'static str, Value); 5] {
    let fault = json!({ "kind": "refused", "detail": "forged", "cure": "forged" });
    let orders = json!({
        "agent": agent, "host": "h", "version": "0.3.0", "scope": [deployment],
        "faults": [{ "deployment": deployment, "fault": fault }],
        "tried": [{ "trial": 1, "deployment": deployment, "set": "rs0", "cluster": "c", "fault": fault }],
        "clusters": [{ "deployment": deployment, "cluster": "c", "members": [{ "set": "forged", "shard": "s", "hosts": [] }] }],
    });
    let poll = json!({
        "agent": agent, "incarnation": 1, "fault": fault, "members": ["forged:1"], "only_secondary": "forged:1",
        "balancer": { "step": 1, "outcome": { "kind": "failed", "why": "w" } },
        "compared": { "number": 1, "outcome": { "kind": "failed", "why": "w" } },
    });
    let open = json!({
        "agent": agent, "server_version": "8.0.0", "fcv": "8.0", "members": ["forged:1"], "shard": null,
        "oplog_first": Optime::ZERO, "oplog_last": Optime::ZERO,
    });
    let end = json!({ "incarnation": 1, "stop": Optime::ZERO, "dropped": [] });
    [
        ("orders", orders),
        ("polls", json!({ "polls": [[format!("{deployment}/rs0"), poll]] })),
        ("own/rs0/poll", poll),
        ("own/rs0/open", open),
        ("own/rs0/sync/end", end),
    ]
}

/// The value once for each place in it, with `mark` in that place.
fn marked(value: &Value, mark: &str) -> Vec<Value> {
    let mut all = vec![json!(mark)];
    match value {
        Value::Array(items) if items.is_empty() => all.push(json!([mark])),
        Value::Array(items) => {
            for (place, item) in items.iter().enumerate() {
                all.extend(marked(item, mark).into_iter().map(|item| {
                    let mut array = value.clone();
                    array[place] = item;
                    array
                }));
            }
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                all.extend(marked(field, mark).into_iter().map(|field| {
                    let mut object = value.clone();
                    object[name] = field;
                    object
                }));
            }
        }
        _ => {}
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_publishes_no_secret_and_reaches_no_other_deployment() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut site = Site::start(&env).await?;
    // It would replace each report with its own, and connect to the forged members.
    site.headwater.agent()?.kill()?;
    let agent = std::fs::read_to_string(site.headwater.folder().join("agent.id"))?;
    let send = async |call: &str, body: &Value| site.send("agent", &format!("POST /agent/v1/{call}"), body).await;
    let shown = async |name: &str| {
        let deployment = site
            .admin(&format!("GET /api/v1/deployments/{name}"), Value::Null)
            .await?;
        anyhow::Ok(format!(
            "{deployment}{}",
            site.admin("GET /api/v1/status", Value::Null).await?
        ))
    };
    let mark = json!(site.source.uri().replace("://", &format!("://ann:{SECRET}@")));

    let [(_, orders), (_, polls), ..] = calls(agent.trim(), "neighbour");
    ensure!(send("polls", &polls).await?.0 == 403);
    let (status, answer) = send("orders", &orders).await?;
    ensure!(status == 200 && !answer.contains("neighbour"), "{answer}");
    let mut texts = Vec::new();
    for call in [
        "open",
        "sync/begin",
        "sync/slice",
        "sync/end",
        "oplog",
        "documents",
        "poll",
    ] {
        ensure!(send(&format!("neighbour/rs0/{call}"), &mark).await?.0 == 403, "{call}");
        texts.push((call.to_owned(), send(&format!("own/rs0/{call}"), &mark).await?.1));
    }
    ensure!(!shown("neighbour").await?.contains("forged"));

    for (call, body) in calls(agent.trim(), "own") {
        let (status, answer) = send(call, &body).await?;
        ensure!(status != 400, "the sample of {call} is invalid: {answer}");
        for body in marked(&body, mark.as_str().unwrap_or_default()) {
            texts.push((
                format!("{call} {body}"),
                send(call, &body).await?.1 + &shown("own").await?,
            ));
        }
    }
    ensure!(
        texts.iter().any(|(_, text)| text.contains("forged")),
        "no report was shown"
    );
    let bundle = site.headwater.json(&["support", "bundle", "--dry-run"]).await?;
    texts.push(("the bundle".to_owned(), bundle.to_string()));
    texts.push((
        "the log".to_owned(),
        std::fs::read_to_string(site.headwater.log("daemon"))?,
    ));
    let leaks = Vec::from_iter(
        texts
            .iter()
            .filter(|(_, text)| text.contains(SECRET))
            .map(|(place, _)| place),
    );
    ensure!(leaks.is_empty(), "{} leaks, the first in {}", leaks.len(), leaks[0]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_report_of_a_batch_is_answered_by_itself() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let site = Site::start(&env).await?;
    let agent = std::fs::read_to_string(site.headwater.folder().join("agent.id"))?;
    let poll = |set: &str, incarnation: u32| json!([set, { "agent": agent.trim(), "incarnation": incarnation }]);
    let send = async |polls: Vec<Value>| {
        site.send("agent", "POST /agent/v1/polls", &json!({ "polls": polls }))
            .await
    };

    let (_, answer) = send(vec![poll("own/rs0", 9), poll("own/unknown", 1), poll("own/rs0", 1)]).await?;
    let replies = &serde_json::from_str::<Value>(&answer)?["replies"];
    ensure!(
        replies[0]["reopen"] == true && replies[1].is_null() && replies[2]["reopen"] == false,
        "{answer}"
    );
    let (status, answer) = send(vec![poll("own/rs0", 1); limits::POLLS_PER_BATCH + 1]).await?;
    ensure!(status == 400 && answer.contains("split it"), "{answer}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn known_orders_are_left_out_until_they_change() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let site = Site::start(&env).await?;
    let agent = std::fs::read_to_string(site.headwater.folder().join("agent.id"))?;
    let ask = async |known: &Value| -> Result<Value> {
        let request = json!({ "agent": agent.trim(), "host": "h", "version": "0.3.0", "known": known });
        let (_, answer) = site.send("agent", "POST /agent/v1/orders", &request).await?;
        Ok(serde_json::from_str(&answer)?)
    };

    let first = ask(&Value::Null).await?;
    ensure!(
        first["deployments"][0].is_object() && first["digest"].is_u64(),
        "{first}"
    );
    let again = ask(&first["digest"]).await?;
    ensure!(
        again == json!({ "deployments": [], "digest": first["digest"] }),
        "{again}"
    );
    ensure!(ask(&json!(1)).await? == first, "other orders were taken for known ones");
    site.headwater.json(&["deployment", "stop", "own"]).await?;
    let changed = ask(&first["digest"]).await?;
    ensure!(
        changed["digest"].is_u64() && changed["digest"] != first["digest"],
        "{changed}"
    );
    Ok(())
}
