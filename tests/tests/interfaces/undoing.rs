//! Selecting changes in the stored oplog, and taking them back: by commands and by HTTP.

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use futures::TryStreamExt;
use headwater_tests::{Headwater, ReplicaSet, ReplicaSetSpec};
use serde_json::{Value, json};

use crate::documents;
use crate::live::Live;
use crate::past::{answer, each, position, read, require_options, with};

/// The history of `club.members`, whose documents are 1 to 4.
pub struct Mistakes {
    /// Since then, a statement without a session set `tier` and increased `visits` in all four.
    before: String,
    /// Since then, a transaction set `seen` in 1, and single writes changed `tier` of 2 and 3, and `visits` of 4.
    between: String,
    /// That transaction, as `ID:N`.
    transaction: String,
}

/// Writes the history that the other functions read.
pub async fn make_mistakes(live: &Live) -> Result<Mistakes> {
    let client = live.source.client();
    let members = client.database("club").collection::<Document>("members");
    let member = |id| doc! { "_id": id, "tier": "gold", "visits": 0, "note": "x".repeat(100) };
    members.insert_many((1..=4).map(member)).await?;
    let before = live.source.mark("before the mistake").await?.to_string();
    members
        .update_many(doc! {}, doc! { "$set": { "tier": "none" }, "$inc": { "visits": 10 } })
        .await?;
    let between = live.source.mark("after the mistake").await?.to_string();
    let mut session = client.start_session().await?;
    session.start_transaction().await?;
    let seen = doc! { "$set": { "seen": true } };
    members
        .update_one(doc! { "_id": 1 }, seen)
        .session(&mut session)
        .await?;
    session.commit_transaction().await?;
    for id in [2, 3] {
        members
            .update_one(doc! { "_id": id }, doc! { "$set": { "tier": "silver" } })
            .await?;
    }
    members
        .update_one(doc! { "_id": 4 }, doc! { "$inc": { "visits": 1 } })
        .await?;
    live.until_stored("after the later writes").await?;

    let oplog = client.database("local").collection::<Document>("oplog.rs");
    let entry = oplog
        .find_one(doc! { "o.applyOps.op": "u", "o.applyOps.ns": "club.members" })
        .await?;
    let entry = entry.context("the oplog lacks the transaction")?;
    let id = entry.get_document("lsid")?.get("id").cloned().context("no session")?;
    let id: bson::Uuid = bson::deserialize_from_bson(id)?;
    let transaction = format!("{id}:{}", entry.get_i64("txnNumber")?);
    Ok(Mistakes {
        before,
        between,
        transaction,
    })
}

fn count(bursts: &Value) -> u64 {
    let counts = each(bursts, "count");
    counts.as_array().into_iter().flatten().filter_map(Value::as_u64).sum()
}

/// Each way to select changes selects the same ones in `changes`, in `undo`, and in their routes.
pub async fn selections(live: &Live, mistakes: &Mistakes) -> Result<()> {
    let Mistakes {
        before,
        between,
        transaction,
    } = mistakes;
    let uri = live.source.uri();
    let all = json!({ "namespaces": ["club.members"], "since": position(before)? });
    for (flags, fields, wanted) in [
        ("--op update".to_owned(), json!({ "operations": ["update"] }), 8),
        (format!("--until {between}"), json!({ "until": position(between)? }), 4),
        (
            "--filter {tier:'silver'}".to_owned(),
            json!({ "filter": "{tier:'silver'}" }),
            2,
        ),
        (
            "--filter-before {tier:'gold'}".to_owned(),
            json!({ "filter_before": "{tier:'gold'}" }),
            4,
        ),
        (
            "--filter-after {visits:11}".to_owned(),
            json!({ "filter_after": "{visits:11}" }),
            1,
        ),
        ("--fields tier".to_owned(), json!({ "fields": ["tier"] }), 2),
        ("--session none".to_owned(), json!({ "session": "none" }), 4),
        (
            format!("--transaction {transaction}"),
            json!({ "transaction": transaction }),
            1,
        ),
    ] {
        let flags = format!("shop --ns club.members --since {before} {flags}");
        let found = read(live, "changes", &flags).await?;
        ensure!(count(&found["bursts"]) == wanted, "changes {flags}: {found}");
        let undo = format!("undo {flags} --to-uri {uri} --dry-run --prefer later --output json");
        let plan: Value = serde_json::from_str(&live.says(0, &undo).await?.stdout)?;
        ensure!(plan["changes"] == wanted, "{undo}: {plan}");

        let selection = with(&all, &fields);
        let found = answer(live, "changes", &selection).await?;
        ensure!(count(&found.all("burst")) == wanted, "{selection}: {found:?}");
        let plan = answer(
            live,
            "undo",
            &json!({ "selection": selection, "uri": uri, "dry_run": true }),
        )
        .await?;
        ensure!(plan.all("undo")[0]["changes"] == wanted, "{selection}: {plan:?}");
    }
    for example in [false, true] {
        let found = answer(live, "changes", &with(&all, &json!({ "example": example }))).await?;
        ensure!(found.all("difference")[0].is_object() == example, "{found:?}");
    }
    Ok(())
}

/// Each option of an undo changes its conflicts: the later writes to `tier` of 2 and 3, and to `visits` of 4.
pub async fn options_by_http(live: &Live, mistakes: &Mistakes) -> Result<()> {
    let (since, until) = (position(&mistakes.before)?, position(&mistakes.between)?);
    let selection = json!({ "namespaces": ["club.members"], "since": since, "until": until });
    let request = json!({ "selection": selection, "uri": live.source.uri(), "dry_run": true });
    for (more, wanted) in [
        (json!({}), json!(["2", "3", "4"])),
        (json!({ "counters": ["visits"] }), json!(["2", "3"])),
        (json!({ "keep_fields": ["tier"] }), json!(["4"])),
        (json!({ "prefer": "earlier" }), json!([])),
        (json!({ "prefer": "later", "ids": ["3"] }), json!(["2", "4"])),
    ] {
        let plan = answer(live, "undo", &with(&request, &more)).await?;
        ensure!(each(&plan.all("conflict"), "id") == wanted, "{more}: {plan:?}");
    }
    require_options(live, "undo", &request).await
}

/// Starts a server whose `club.members` has the UUID and the documents of the source's, like a clone of its disk.
async fn copy_of_members(live: &Live) -> Result<ReplicaSet> {
    let source = live.source.client();
    let oplog = source.database("local").collection::<Document>("oplog.rs");
    let created = oplog
        .find_one(doc! { "o.create": "members" })
        .projection(doc! { "op": 1, "ns": 1, "ui": 1, "o": 1 });
    let created = created.await?.context("the oplog lacks the creation")?;
    let members: Vec<Document> = source
        .database("club")
        .collection("members")
        .find(doc! {})
        .await?
        .try_collect()
        .await?;

    let copy = live.env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    copy.client()
        .database("admin")
        .run_command(doc! { "applyOps": [created] })
        .await?;
    copy.client()
        .database("club")
        .collection::<Document>("members")
        .insert_many(members)
        .await?;
    Ok(copy)
}

/// An undo and a rewind accept a server that is not the source only on request. The daemon recognises it by the `sessions` in
/// the reports of the real agent.
pub async fn on_another_server(live: &Live, mistakes: &Mistakes) -> Result<()> {
    let copy = copy_of_members(live).await?;
    let uri = copy.uri();

    let before = position(&mistakes.before)?;
    let undo = json!({ "selection": { "namespaces": ["club.members"], "since": before } });
    let rewind = json!({ "namespace": "club.members", "to": before });
    for (route, request) in [("undo", undo), ("rewind", rewind)] {
        let request = with(&request, &json!({ "uri": uri, "dry_run": true }));
        let rejected = answer(live, route, &request).await;
        ensure!(
            rejected
                .as_ref()
                .is_err_and(|error| error.to_string().contains("is not the source of shop")),
            "{route}: {rejected:?}"
        );

        let plan = answer(live, route, &with(&request, &json!({ "allow_other_server": true }))).await?;
        ensure!(plan.all(route)[0]["server"].is_object(), "{route}: {plan:?}");
    }
    Ok(())
}

/// `undo`. It changes the source, so it comes last.
pub async fn undone(live: &Live, mistakes: &Mistakes) -> Result<()> {
    let Mistakes { before, between, .. } = mistakes;
    let (uri, file) = (live.source.uri(), live.new_path("writer.uri")?);
    std::fs::write(&file, &uri)?;
    let mistake = format!("shop --ns club.members --since {before} --until {between} --counter visits --prefer later");
    for (limit, text) in [
        ("--max-time 2d", "--max-time must be"),
        ("--max-read 1B", "raise --max-read"),
    ] {
        let rejected = live
            .says(2, &format!("undo {mistake} --to-uri {uri} --dry-run {limit}"))
            .await?;
        ensure!(rejected.stderr.contains(text), "{limit}: {rejected:?}");
    }
    let mut by_variable = live.headwater.command(format!("undo {mistake}").split(' '));
    by_variable.env("HEADWATER_TARGET_URI", &uri);
    let unconfirmed = Headwater::end(by_variable).await?;
    ensure!(
        unconfirmed.code == 2 && unconfirmed.stderr.contains("--yes"),
        "{unconfirmed:?}"
    );

    // The example is a document of the user, so its fields are not listed.
    let undo = async |command: &str, arguments: String| {
        let line = format!("{command} {arguments} --to-uri-file {file}");
        let mut result = live.headwater.json(&Vec::from_iter(line.split(' '))).await?;
        result.as_object_mut().context("no document")?.remove("example");
        live.printed(|printed| documents::describe(&format!("headwater {command}"), &result, printed));
        anyhow::Ok(result)
    };
    let plan = undo("undo --dry-run", mistake.clone()).await?;
    let done = undo("undo", format!("{mistake} --yes")).await?;
    ensure!(plan["written"] == 0 && done["written"] == 4, "{plan}\n{done}");
    let members = live.source.client().database("club").collection::<Document>("members");
    ensure!(members.count_documents(doc! { "tier": "gold" }).await? == 2);

    let run = done["run"].as_str().context("an undo has an id")?;
    live.until_stored("after the undo").await?;
    let found = read(live, "changes", &format!("shop --since {before} --written-by {run}")).await?;
    let asked = answer(
        live,
        "changes",
        &json!({ "since": position(before)?, "written_by": [run] }),
    )
    .await?;
    ensure!(
        [&found["bursts"], &asked.all("burst")].map(count) == [4, 4],
        "{found}\n{asked:?}"
    );
    undo("undo", format!("shop --written-by {run} --yes")).await?;
    ensure!(members.count_documents(doc! { "tier": "gold" }).await? == 0);
    Ok(())
}
