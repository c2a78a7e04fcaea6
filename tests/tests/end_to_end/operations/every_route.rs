//! Requests that are generated from the API's description, so that a new route or field is tested too.

use anyhow::{Context, Result, ensure};
use headwater_tests::TestEnvironment;
use headwater_tests::verification::until_stored;
use serde_json::{Value, json};

use super::SECRET;
use super::callers::Site;

/// The OpenAPI document, and valid values by the name of their field or parameter.
struct Description {
    document: Value,
    valid: Value,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn body_of(operation: &Value) -> &Value {
    &operation["requestBody"]["content"]["application/json"]["schema"]
}

impl Description {
    async fn of(site: &Site) -> Result<Description> {
        let document = serde_json::from_str(&site.headwater.get("/api/v1/openapi.json").await?)?;
        let snapshots = site.admin("GET /api/v1/deployments/own/snapshots", Value::Null).await?;
        let at = json!({ "snapshot": snapshots[0]["id"] });
        let valid = json!({ "name": "own", "namespace": "shop.orders", "uri": site.source.uri(), "at": at });
        Ok(Description { document, valid })
    }

    /// Each route that needs a key, as `METHOD /path/{parameter}`, with its operation.
    fn routes(&self) -> impl Iterator<Item = (String, &Value)> {
        let needs_key =
            |path: &str| path.starts_with("/api/") && !path.ends_with(".json") && !path.ends_with("/sign-in");
        let paths = fields(&self.document["paths"]).filter(move |(path, _)| needs_key(path));
        paths.flat_map(|(path, methods)| {
            fields(methods).map(move |(method, operation)| (format!("{} {path}", method.to_uppercase()), operation))
        })
    }

    fn resolved<'a>(&'a self, schema: &'a Value) -> &'a Value {
        let named = schema["$ref"]
            .as_str()
            .and_then(|name| self.document.pointer(&name[1..]));
        named.unwrap_or(schema)
    }

    /// The smallest value of a schema, with every field for which a valid value is known.
    fn sample(&self, name: &str, schema: &Value) -> Value {
        let schema = self.resolved(schema);
        if let Some(known) = self
            .valid
            .get(name)
            .or(items(&schema["oneOf"]).find_map(|one| one.get("const")))
        {
            return known.clone();
        }
        let is_sent = |name: &str| self.valid.get(name).is_some() || items(&schema["required"]).any(|one| one == name);
        match schema["type"].as_str() {
            Some("object") => fields(&schema["properties"])
                .filter(|(name, _)| is_sent(name))
                .map(|(name, field)| (name, self.sample(name, field)))
                .collect(),
            Some("array") => json!([]),
            Some("boolean") => json!(true),
            Some("integer") => json!(1),
            Some(_) => json!("1"),
            None => Value::Null,
        }
    }

    /// A sample for each place in a schema, with `mark` in that place.
    fn marked(&self, schema: &Value, mark: &str) -> Vec<Value> {
        let (schema, mut all) = (self.resolved(schema), vec![json!(mark)]);
        for variant in items(&schema["oneOf"]).chain(items(&schema["anyOf"])) {
            all.extend(self.marked(variant, mark).split_off(1));
        }
        if let Some(item) = schema.get("items") {
            all.extend(self.marked(item, mark).into_iter().map(|item| json!([item])));
        }
        if schema["additionalProperties"].is_object() {
            all.extend([json!({ mark: "1" }), json!({ "rs0": mark })]);
        }
        for (name, field) in fields(&schema["properties"]) {
            all.extend(self.marked(field, mark).into_iter().map(|value| {
                let mut object = self.sample("", schema);
                object[name] = value;
                object
            }));
        }
        all
    }

    /// The route with valid values for the parameters of its path.
    fn filled(&self, route: &str) -> String {
        let parts = route.split('/').map(|part| match part.strip_prefix('{') {
            Some(name) => self.valid.get(name.trim_end_matches('}')).map_or("1".to_owned(), plain),
            None => part.to_owned(),
        });
        Vec::from_iter(parts).join("/")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_in_any_field_is_in_no_answer_log_or_bundle() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let site = Site::start(&env).await?;
    let api = Description::of(&site).await?;
    let mark = site.source.uri().replace("://", &format!("://ann:{SECRET}@"));
    let encoded: String = mark
        .chars()
        .map(|c| {
            if c.is_alphanumeric() {
                c.to_string()
            } else {
                format!("%{:02X}", c as u8)
            }
        })
        .collect();
    let mut requests = Vec::new();
    for (route, operation) in api.routes() {
        for parameter in items(&operation["parameters"]) {
            let name = plain(&parameter["name"]);
            let route = if parameter["in"] == "path" {
                api.filled(&route.replace(&format!("{{{name}}}"), &encoded))
            } else {
                format!("{}?{name}={encoded}", api.filled(&route))
            };
            requests.push((route, api.sample("", body_of(operation))));
        }
        if !body_of(operation).is_null() {
            let bodies = api.marked(body_of(operation), &mark);
            requests.extend(bodies.into_iter().map(|body| (api.filled(&route), body)));
        }
    }
    ensure!(requests.len() > 400, "only {} requests", requests.len());
    // These show what was stored, the audit log included.
    let reads = api.routes().filter(|(route, _)| route.starts_with("GET"));
    requests.extend(reads.map(|(route, _)| (api.filled(&route), Value::Null)));
    let mut texts = Vec::new();
    for (route, body) in requests {
        texts.push((format!("{route} {body}"), site.send("admin", &route, &body).await?.1));
    }
    let bundle = site.headwater.json(&["support", "bundle", "--dry-run"]).await?;
    texts.push(("the bundle".to_owned(), bundle.to_string()));
    for role in ["daemon", "agent"] {
        texts.push((
            format!("the log of the {role}"),
            std::fs::read_to_string(site.headwater.log(role))?,
        ));
    }
    texts.retain(|(_, text)| text.contains(SECRET));
    let leaks = Vec::from_iter(texts.iter().map(|(place, text)| format!("{place}: {text:.300}")));
    ensure!(leaks.is_empty(), "{} leaks:\n{}", leaks.len(), leaks.join("\n"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ids_and_tokens_of_another_deployment_show_and_change_nothing() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let site = Site::start(&env).await?;
    let mut api = Description::of(&site).await?;
    let get = async |path: &str| site.admin(&format!("GET /api/v1/{path}"), Value::Null).await;
    let neighbour = async |method: &str, path: &str, body| {
        site.admin(&format!("{method} /api/v1/deployments/neighbour/{path}"), body)
            .await
    };
    // The neighbour gets restore 1, check 1, holds 1 and 2, and entry 1 of the trash with its alert.
    let order = json!({ "at": "latest", "to": "archive", "token": 7 });
    neighbour("POST", "restores", order.clone()).await?;
    neighbour("POST", "check", json!({})).await?;
    for reason in ["kept by the neighbour", "released by the neighbour"] {
        // The holds must differ in their positions. The status lists the neighbour first.
        until_stored(&site.headwater, site.source.mark(reason).await?).await?;
        neighbour("POST", "holds", json!({ "at": "latest", "reason": reason })).await?;
    }
    neighbour("DELETE", "holds/2", Value::Null).await?;
    let of_trash = |alerts: &Value| items(alerts).find(|alert| alert["subject"] == "neighbour").cloned();
    let alert = site.headwater.until("an alert", &["alerts", "list"], of_trash).await?;
    let snapshot = neighbour("POST", "snapshots", Value::Null).await?;
    api.valid["token"] = json!(7);

    let mut wrong = Vec::new();
    for (name, id) in [
        ("neighbour", &json!("1")),
        ("own", &json!("1")),
        ("own", &snapshot["id"]),
    ] {
        (api.valid["name"], api.valid["id"]) = (json!(name), id.clone());
        for (pattern, operation) in api.routes() {
            let (route, body) = (api.filled(&pattern), api.sample("", body_of(operation)));
            let has_id = pattern.replace("{name}", "").contains('{');
            let sent = format!("{route} {body}");
            let is_named = sent.contains("neighbour");
            // Without anything of the neighbour, a change would only stop or remove the key's own deployment.
            if !(is_named || has_id || route.starts_with("GET") || body.get("token").is_some()) {
                continue;
            }
            let is_foreign = is_named || (has_id && !pattern.contains("{name}") && id == "1");
            for role in ["agent", "operator", "restorer"] {
                let (status, answer) = site.send(role, &route, &body).await?;
                if (is_foreign && status != 403) || (!is_named && answer.contains("neighbour")) {
                    wrong.push(format!("{role}: {sent}: {status} {answer:.200}"));
                }
            }
        }
    }
    // An agent chooses its id.
    let real = std::fs::read_to_string(site.headwater.folder().join("agent.id"))?;
    let orders = json!({ "agent": real.trim(), "host": "impostor", "version": "0.3.0" });
    let (status, answer) = site.send("agent", "POST /agent/v1/orders", &orders).await?;
    let shown = get("deployments/neighbour").await?.to_string();
    if status != 200 || answer.contains("neighbour") || shown.contains("impostor") {
        wrong.push(format!("the id of another agent: {answer} {shown}"));
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    let ack = json!({ "id": alert["id"], "comment": "mine" });
    ensure!(site.send("operator", "POST /api/v1/alerts/ack", &ack).await?.0 == 403);
    let own = site.admin("POST /api/v1/deployments/own/restores", order).await?;
    ensure!(
        own["id"] == 2 && get("restores/1").await?["state"] == "running",
        "{own}"
    );
    ensure!(
        get("deployments/neighbour/holds")
            .await?
            .to_string()
            .contains("kept by")
    );
    let id = snapshot["id"].as_str().context("no id")?;
    neighbour("GET", &format!("snapshots/{id}"), Value::Null)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_has_an_audit_entry_or_a_reason_for_none() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let site = Site::start(&env).await?;
    let mut api = Description::of(&site).await?;
    api.valid["to"] = json!("archive");
    let order = json!({ "at": api.valid["at"], "to": "archive" });
    site.admin("POST /api/v1/deployments/own/restores", order).await?;
    let auditor = site.admin(
        "POST /api/v1/access/keys",
        json!({ "name": "auditor", "role": "auditor" }),
    );
    std::fs::write(site.key("auditor"), plain(&auditor.await?["key"]))?;

    let stored_log = async || -> Result<Vec<Value>> {
        let (_, page) = site
            .send("auditor", "GET /api/v1/access/stored-log", &Value::Null)
            .await?;
        let page: Value = serde_json::from_str(&page)?;
        ensure!(page["faults"] == json!([]) && page["next"].is_null(), "{page}");
        Ok(items(&page["entries"]).cloned().collect())
    };

    // Requests that would end the others come last.
    let mut routes = Vec::from_iter(api.routes());
    let is_disruptive = |route: &str| {
        ["/stop", "/resync", "/drain", "/cancel"]
            .iter()
            .any(|end| route.ends_with(end))
    };
    routes.sort_by_key(|(route, _)| (route.starts_with("DELETE"), is_disruptive(route)));

    let mut wrong = Vec::new();
    let mut known = stored_log().await?;
    for (pattern, operation) in routes {
        let route = api.filled(&pattern);
        let mut body = api.sample("", body_of(operation));
        if pattern.ends_with("/rewind") || pattern.ends_with("/diff") {
            body["to"] = api.valid["at"].clone();
        }
        if pattern.ends_with("/diff") {
            body["from"] = api.valid["at"].clone();
        }
        let is_audited = operation["x-audit-log"] == "yes";
        if is_audited && site.send("auditor", &route, &body).await?.0 != 403 {
            wrong.push(format!("{route} is open to an auditor"));
        }

        site.send("admin", &route, &body).await?;
        let log = stored_log().await?;
        let is_new = |entry: &&Value| !known.iter().any(|old| old["id"] == entry["id"]);
        let entry = log
            .iter()
            .filter(is_new)
            .rfind(|entry| route.ends_with(&plain(&entry["path"])));

        // Whatever only a restorer may do has documents, or is about them.
        let is_for_restorers = plain(&operation["description"]).ends_with(": restorer, admin.");
        let is_explained = plain(&operation["x-audit-log"]).starts_with("no: shows only");
        let is_right = match entry {
            None => is_explained,
            Some(entry) => {
                let names_data = !entry["details"]["at"].is_null()
                    || pattern.ends_with("/drills")
                    || pattern.ends_with("/verification");
                is_audited && entry["peer"] == "127.0.0.1" && (names_data || !is_for_restorers)
            }
        };
        if !is_right {
            wrong.push(format!("{route} {body}: {entry:?}"));
        }
        known = log;
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));

    let download = known.iter().rfind(|entry| entry["what"] == "restore archive");
    let details = &download.context("no download")?["details"];
    ensure!(
        items(&details["collections"]).any(|name| name == "shop.orders"),
        "{details}"
    );
    Ok(())
}
