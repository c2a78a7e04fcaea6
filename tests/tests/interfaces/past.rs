//! Reading the past without a restore, by commands and by HTTP, and rewinding a collection.

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::Headwater;
use headwater_tests::opened::Opened;
use serde_json::{Value, json};

use crate::documents;
use crate::live::Live;

/// Positions in the history of `past.people`.
pub struct History {
    /// It has the documents 1 to 6.
    before: String,
    /// Since then, 1 was updated, 2 was deleted and 7 was inserted.
    between: String,
    /// Since then, 3 was updated, and `past.other` was created.
    after: String,
}

/// Writes the history that the other functions read.
pub async fn write_history(live: &Live) -> Result<History> {
    let past = live.source.client().database("past");
    let people = past.collection::<Document>("people");
    let names = ["ann", "bob", "cy", "dee", "eve", "flo"];
    let documents = (1..)
        .zip(names)
        .map(|(id, name)| doc! { "_id": id, "name": name, "n": 0 });
    people.insert_many(documents).await?;
    let index = doc! { "key": { "seen": 1 }, "name": "seen_1", "expireAfterSeconds": 3600 };
    past.run_command(doc! { "createIndexes": "people", "indexes": [index] })
        .await?;
    let before = live.source.mark("before the changes").await?.to_string();
    people
        .update_one(doc! { "_id": 1 }, doc! { "$set": { "n": 1 } })
        .await?;
    people.delete_one(doc! { "_id": 2 }).await?;
    people.insert_one(doc! { "_id": 7, "name": "gus", "n": 0 }).await?;
    let between = live.source.mark("between the changes").await?.to_string();
    people
        .update_one(doc! { "_id": 3 }, doc! { "$set": { "n": 3 } })
        .await?;
    past.collection::<Document>("other")
        .insert_one(doc! { "_id": 1 })
        .await?;
    let after = live.until_stored("after the changes").await?;
    Ok(History { before, between, after })
}

/// One field of every item of a list.
pub fn each(list: &Value, field: &str) -> Value {
    let items = list.as_array().into_iter().flatten();
    items.map(|item| item[field].clone()).collect()
}

/// Runs a command and lists the fields of its output, without those of the user's own documents.
pub async fn read(live: &Live, command: &str, arguments: &str) -> Result<Value> {
    let line = format!("{command} {arguments}");
    let value = live.headwater.json(&line.split(' ').collect::<Vec<_>>()).await?;
    let mut listed = value.clone();
    for list in ["documents", "versions"] {
        for item in listed.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            let Some(item) = item.as_object_mut() else { continue };
            if command == "query" {
                item.clear();
            }
            for field in ["document", "before", "after"] {
                if let Some(Value::Object(document)) = item.get_mut(field) {
                    document.clear();
                }
            }
        }
    }
    // Whether other changes share a second with an incident depends on timing.
    for incident in listed
        .get_mut("incidents")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        if let Some(Value::Array(left)) = incident.get_mut("left") {
            left.clear();
        }
    }
    live.printed(|printed| documents::describe(&format!("headwater {command}"), &listed, printed));
    Ok(value)
}

/// `query`.
pub async fn queries(live: &Live, history: &History) -> Result<()> {
    let people = format!("shop past.people --at {}", history.before);
    for (options, wanted) in [
        ("--filter {_id:2}", json!([{ "_id": 2, "name": "bob", "n": 0 }])),
        (
            "--sort {name:-1} --limit 2 --projection {_id:1}",
            json!([{ "_id": 6 }, { "_id": 5 }]),
        ),
        ("--filter {name:'BOB'}", json!([])),
        (
            "--filter {name:'BOB'} --collation {locale:'en',strength:2} --projection {_id:1}",
            json!([{ "_id": 2 }]),
        ),
        (
            "--limit 1 --projection {_id:1} --canonical",
            json!([{ "_id": { "$numberInt": "1" } }]),
        ),
    ] {
        let found = read(live, "query", &format!("{people} {options}")).await?;
        ensure!(found["documents"] == wanted, "{options}: {found}");
    }
    let counted = read(live, "query --count", &people).await?;
    ensure!(counted["count"] == 6 && counted["documents"].is_null(), "{counted}");
    let table = live
        .says(0, &format!("query {people} --limit 2 --output csv --fields name,_id"))
        .await?;
    ensure!(table.stdout.lines().eq(["name,_id", "ann,1", "bob,2"]), "{table:?}");
    Ok(())
}

/// `changes` and `history`.
pub async fn changes_and_versions(live: &Live, history: &History) -> Result<()> {
    let History { before, between, after } = history;
    for (options, wanted) in [
        (
            format!("--since {before} --until {between} --ns past.people --op delete"),
            json!(["delete"]),
        ),
        (format!("--since {between} --ns past.people"), json!(["update"])),
        (format!("--since {before} --until {between} --ns past.other"), json!([])),
        (
            format!("--since {before} --ns past.people --filter {{name:'gus'}}"),
            json!(["insert"]),
        ),
        (
            format!("--since {before} --ns past.people --limit 1"),
            json!(["update"]),
        ),
    ] {
        let found = read(live, "changes", &format!("shop {options}")).await?;
        ensure!(each(&found["bursts"], "operation") == wanted, "{options}: {found}");
    }
    for (options, wanted) in [
        (format!("--id 2 --since {before}"), json!([null, "delete"])),
        (format!("--id 3 --since {before} --until {between}"), json!([null])),
        (
            format!("--id 3 --since {before} --until {after}"),
            json!([null, "update"]),
        ),
    ] {
        let found = read(live, "history", &format!("shop past.people {options}")).await?;
        ensure!(each(&found["versions"], "operation") == wanted, "{options}: {found}");
    }
    Ok(())
}

/// `diff`, with another point in time and with the live database.
pub async fn differences(live: &Live, history: &History) -> Result<()> {
    let History { before, between, after } = history;
    let counts = |found: &Value| json!(["added", "removed", "changed"].map(|count| &found["collections"][0][count]));
    let people = format!("shop --ns past.people --from {before}");
    let early = read(live, "diff", &format!("{people} --to {between}")).await?;
    ensure!(
        counts(&early) == json!([1, 1, 1]) && early["documents"] == json!([]),
        "{early}"
    );
    let shown = read(live, "diff", &format!("{people} --show")).await?;
    ensure!(
        each(&shown["collections"], "namespace") == json!(["past.people"]),
        "{shown}"
    );
    ensure!(
        counts(&shown) == json!([1, 1, 2]) && shown["documents"][1]["before"]["name"] == "bob",
        "{shown}"
    );
    let created = read(live, "diff", &format!("shop --ns past.other --from {before}")).await?;
    ensure!(
        created["collections"][0]["definition"] == json!(["created"]),
        "{created}"
    );

    let with_source = format!("diff shop --ns past.people --from {after} --to source");
    let same = live.says(0, &with_source).await?;
    ensure!(same.stdout.contains("Nothing differs"), "{same:?}");
    // Each way to name the live database leads to the given server, which is not the source.
    let (uri, file) = (live.target.uri(), live.new_path("live.uri")?);
    std::fs::write(&file, &uri)?;
    for (option, variables) in [
        (format!("--to-uri {uri}"), &[][..]),
        (format!("--to-uri-file {file}"), &[]),
        (String::new(), &[("HEADWATER_LIVE_URI", uri.as_str())]),
    ] {
        let mut command = live
            .headwater
            .command(format!("{with_source} {option}").split_whitespace());
        command.envs(variables.iter().copied());
        let other = Headwater::end(command).await?;
        ensure!(other.stdout.contains("dropped"), "{option}: {other:?}");
    }
    Ok(())
}

/// `open` serves the given point in time, at the address that it prints.
pub async fn opened(live: &Live, history: &History) -> Result<()> {
    let mut opened = Opened::start(&live.headwater, &format!("shop --at {} --output json", history.before)).await?;
    let announced: Value = serde_json::from_str(&opened.uri)?;
    live.printed(|printed| documents::describe("headwater open", &announced, printed));
    announced["uri"]
        .as_str()
        .context("no address")?
        .clone_into(&mut opened.uri);
    let people = opened.client().await?.database("past").collection::<Document>("people");
    ensure!(people.find_one(doc! { "_id": 2 }).await?.is_some(), "--at does nothing");

    let taken = live.target.uri();
    let taken = taken.split('/').nth(2).context("no address")?;
    let refused = live.says(1, &format!("open shop --listen {taken}")).await?;
    ensure!(refused.stderr.contains(taken), "{refused:?}");
    let long = live.says(2, "open shop --listen 127.0.0.1:0 --max-time 2d").await?;
    ensure!(long.stderr.contains("--max-time must be"), "{long:?}");
    Ok(())
}

/// The daemon gets the limits of every command that reads the past.
pub async fn limits(live: &Live, history: &History) -> Result<()> {
    let (before, uri) = (&history.before, live.source.uri());
    for command in [
        format!("query shop shop.orders --at {before}"),
        format!("changes shop --since {before}"),
        format!("history shop past.people --id 1 --since {before}"),
        format!("diff shop --from {before}"),
        format!("rewind shop --ns past.people --to {before} --to-uri {uri} --dry-run"),
    ] {
        for (limit, text) in [
            ("--max-time 2d", "--max-time must be"),
            ("--max-read 1B", "raise --max-read"),
        ] {
            let refused = live.says(2, &format!("{command} {limit}")).await?;
            ensure!(refused.stderr.contains(text), "{command} {limit}: {refused:?}");
        }
    }
    Ok(())
}

/// `rewind`. It changes the source, so it comes last.
pub async fn rewound(live: &Live, history: &History) -> Result<()> {
    let History { before, between, .. } = history;
    let (uri, file) = (live.source.uri(), live.new_path("writer.uri")?);
    std::fs::write(&file, &uri)?;
    let people = live.source.client().database("past").collection::<Document>("people");
    let back = format!("shop --ns past.people --to {before}");
    let counts = |plan: &Value| json!(["insert", "replace", "delete", "kept"].map(|count| &plan[count]));
    for (options, wanted) in [
        (format!("--to-uri {uri}"), json!([1, 2, 1, 0])),
        (format!("--to-uri {uri} --keep-newer {between}"), json!([1, 1, 1, 1])),
    ] {
        let plan = read(live, "rewind --dry-run", &format!("{back} {options}")).await?;
        ensure!(counts(&plan) == wanted, "{options}: {plan}");
    }
    let deleted = format!("shop --ns-include past.people --at {before} --to-uri-file {file} --only deleted");
    live.says(2, &format!("rewind {deleted}")).await?;
    ensure!(
        people.count_documents(doc! {}).await? == 6,
        "it wrote without a confirmation"
    );
    let done = read(live, "rewind", &format!("{deleted} --yes")).await?;
    ensure!(
        done["written"] == 1 && people.count_documents(doc! {}).await? == 7,
        "{done}"
    );
    Ok(())
}

/// An answer about the past.
#[derive(Debug)]
pub struct Answer {
    lines: Vec<Value>,
    /// The BSON documents between the lines.
    documents: Vec<Document>,
}

impl Answer {
    /// The values of all lines of one kind.
    pub fn all(&self, kind: &str) -> Value {
        self.lines.iter().filter_map(|line| line.get(kind).cloned()).collect()
    }
}

/// Sends a request, whose answer must be complete and have the lines that each release promised.
pub async fn answer(live: &Live, route: &str, body: &Value) -> Result<Answer> {
    let route = format!("POST /api/v1/deployments/shop/{route}");
    let admin = live.headwater.node_folder().join("admin.key");
    let (status, bytes) = live.ask(&route, Some(&admin), Some(body)).await?;
    ensure!(
        status == 200,
        "{route} {body}: {status} {}",
        String::from_utf8_lossy(&bytes)
    );
    let (mut lines, mut documents, mut rest) = (Vec::new(), Vec::new(), &bytes[..]);
    while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
        let line: Value = serde_json::from_slice(&rest[..end])?;
        live.require(&route, "PastLine", &line)?;
        let length = usize::try_from(line["batch"]["bytes"].as_u64().unwrap_or(0))?;
        let mut batch;
        (batch, rest) = rest[end + 1..].split_at_checked(length).context("a short batch")?;
        while !batch.is_empty() {
            documents.push(Document::from_reader(&mut batch)?);
        }
        lines.push(line);
    }
    ensure!(
        lines.last().is_some_and(|line| line["end"].is_u64()),
        "{route} {body}: {lines:?}"
    );
    Ok(Answer { lines, documents })
}

/// A position such as `1797607503,11` as requests have it.
pub fn position(text: &str) -> Result<Value> {
    let (t, i) = text.split_once(',').context("no position")?;
    Ok(json!({ "position": { "t": t.parse::<u32>()?, "i": i.parse::<u32>()? } }))
}

/// A request with more fields.
pub fn with(request: &Value, more: &Value) -> Value {
    let fields = [request, more].into_iter().filter_map(Value::as_object).flatten();
    Value::Object(fields.map(|(name, value)| (name.clone(), value.clone())).collect())
}

/// The routes that answer with lines of JSON. Each field of a request must change the answer as it says.
pub async fn lines_by_http(live: &Live, history: &History) -> Result<()> {
    let (before, between) = (position(&history.before)?, position(&history.between)?);
    let query = json!({ "namespace": "past.people", "at": before, "projection": "{_id: 1}" });
    let changes = json!({ "namespaces": ["past.people"], "since": before });
    let versions = json!({ "namespace": "past.people", "id": "3", "since": before });
    let diff = json!({ "namespaces": ["past.people"], "from": before, "to": "latest" });
    let rewind = json!({ "namespace": "past.people", "to": before, "uri": live.source.uri(), "dry_run": true });
    let ignoring_case = json!({ "filter": "{name: 'BOB'}", "collation": "{locale: 'en', strength: 2}" });
    let elsewhere = json!({ "to_source": true, "uri": live.target.uri() });
    // The route, its request, more fields, the kind of lines and their field to look at, and what these must have.
    #[rustfmt::skip]
    let cases = [
        ("query", &query, ignoring_case, "document", json!([r#"{"_id":2}"#])),
        ("query", &query, json!({ "sort": "{name: -1}", "limit": 1 }), "document", json!([r#"{"_id":6}"#])),
        ("query", &query, json!({ "limit": 1, "canonical": true }), "document", json!([r#"{"_id":{"$numberInt":"1"}}"#])),
        ("query", &query, json!({ "count": true }), "document", json!([])),
        ("query", &query, json!({ "count": true }), "count", json!([6])),
        ("changes", &changes, json!({ "operations": ["update"] }), "burst.count", json!([2])),
        ("changes", &changes, json!({ "operations": ["update"], "until": between }), "burst.count", json!([1])),
        ("changes", &changes, json!({ "filter": "{name: 'gus'}" }), "burst.operation", json!(["insert"])),
        ("changes", &changes, json!({ "limit": 1 }), "burst.operation", json!(["update"])),
        ("versions", &versions, json!({}), "version.operation", json!([null, "update"])),
        ("versions", &versions, json!({ "until": between }), "version.operation", json!([null])),
        ("diff", &diff, json!({}), "collection.changed", json!([2])),
        ("diff", &diff, json!({ "to": between }), "collection.changed", json!([1])),
        ("diff", &diff, json!({}), "difference", json!([])),
        ("diff", &diff, json!({ "from": between, "show": true }), "difference.namespace", json!(["past.people"])),
        ("diff", &diff, elsewhere, "collection.removed", json!([6])),
        ("rewind", &rewind, json!({}), "rewind.kept", json!([0])),
        ("rewind", &rewind, json!({ "only": ["delete"] }), "rewind.kept", json!([3])),
        ("rewind", &rewind, json!({ "keep_newer": between }), "rewind.kept", json!([1])),
    ];
    for (route, request, more, place, wanted) in cases {
        let answer = answer(live, route, &with(request, &more)).await?;
        let found = match place.split_once('.') {
            Some((kind, field)) => each(&answer.all(kind), field),
            None => answer.all(place),
        };
        ensure!(found == wanted, "{route} with {more}: {answer:?}");
    }
    for (route, request) in [
        ("query", query),
        ("changes", changes),
        ("versions", versions),
        ("diff", diff),
        ("rewind", rewind),
    ] {
        require_options(live, route, &request).await?;
    }
    Ok(())
}

/// Checks that a route reads the `options` of its request.
pub async fn require_options(live: &Live, route: &str, request: &Value) -> Result<()> {
    for (options, text) in [
        (json!({ "max_seconds": 0 }), "--max-time must be"),
        (json!({ "replica_set": "none" }), "none"),
    ] {
        let refused = answer(live, route, &with(request, &json!({ "options": options }))).await;
        let refusal = refused.err().map(|error| error.to_string()).unwrap_or_default();
        let message = refusal.split_once("\"message\"").unwrap_or_default().1;
        ensure!(message.contains(text), "{route} with {options}: {refusal}");
    }
    Ok(())
}

/// The routes that answer with BSON between their lines.
pub async fn bson_by_http(live: &Live, history: &History) -> Result<()> {
    let before = position(&history.before)?;
    let definitions = json!({ "at": before });
    let listed = answer(live, "definitions", &definitions).await?;
    let text = format!("{:?}", listed.documents);
    ensure!(text.contains("people") && !text.contains("\"other\""), "{text}");
    let sized = answer(live, "definitions", &with(&definitions, &json!({ "sizes": true }))).await?;
    ensure!(
        sized.documents.len() == listed.documents.len() && sized.documents != listed.documents,
        "{sized:?}"
    );
    require_options(live, "definitions", &definitions).await?;

    // The selection is `{ filter: { _id: { $gt: 1 } } }`.
    let scan = json!({ "namespace": "past.people", "at": before, "selection": "JQAAAANmaWx0ZXIAGAAAAANfaWQADgAAABAkZ3QAAQAAAAAAAA==" });
    let ids = |answer: &Answer| -> Vec<i32> {
        answer
            .documents
            .iter()
            .filter_map(|one| one.get_i32("_id").ok())
            .collect()
    };
    let first = answer(live, "scan", &with(&scan, &json!({ "limit": 2 }))).await?;
    ensure!(ids(&first) == [2, 3], "{first:?}");
    let after = json!({ "resume_after": first.all("batch")[0]["resume_token"] });
    let rest = answer(live, "scan", &with(&scan, &after)).await?;
    ensure!(ids(&rest) == [4, 5, 6], "{first:?}\n{rest:?}");
    let counted = answer(live, "scan", &with(&scan, &json!({ "count": true }))).await?;
    ensure!(
        counted.all("count") == json!([5]) && counted.documents.is_empty(),
        "{counted:?}"
    );
    require_options(live, "scan", &scan).await
}

/// The databases and collections of a point in time, in pages.
pub async fn namespaces(live: &Live, history: &History) -> Result<()> {
    let route = "POST /api/v1/deployments/shop/namespaces";
    let request = json!({ "at": "latest", "replica_set": "rs0", "database": "past" });
    for (more, wanted) in [
        (json!({}), json!(["past.other", "past.people"])),
        (json!({ "at": position(&history.before)? }), json!(["past.people"])),
        (json!({ "search": "OTH" }), json!(["past.other"])),
        (json!({ "limit": 1 }), json!(["past.other"])),
        (json!({ "offset": 1 }), json!(["past.people"])),
        (
            json!({ "databases": true, "database": null, "search": "past" }),
            json!(["past"]),
        ),
    ] {
        let page = live.answer(route, Some(&with(&request, &more))).await?;
        live.require(route, "Namespaces", &page)?;
        ensure!(each(&page["namespaces"], "name") == wanted, "{more}: {page}");
    }
    let unknown = live
        .answer(route, Some(&with(&request, &json!({ "replica_set": "none" }))))
        .await;
    ensure!(
        unknown.as_ref().is_err_and(|error| error.to_string().contains("404")),
        "{unknown:?}"
    );
    Ok(())
}
