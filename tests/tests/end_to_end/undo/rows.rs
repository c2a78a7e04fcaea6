//! Rows that the user chooses, and the work of the server among them.

use bson::DateTime;

use super::*;

const DAY_MS: i64 = 86_400_000;

#[tokio::test(flavor = "multi_thread")]
async fn expiry_is_only_a_row_and_an_incident_has_its_transaction_and_names_the_rest() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let shop = Shop::start(&env, 1).await?;
    let site = Site::of(&shop);

    expiry_is_known_by_its_rule(&site).await?;
    a_wrong_rule_has_all_its_passes(&site).await?;
    a_view_that_is_filled_and_dropped_is_no_incident(&site).await?;
    a_decision_without_writes_is_recorded(&site).await?;
    a_transaction_stays_whole_and_a_rare_row_is_left(&site).await
}

async fn expiry_is_known_by_its_rule(site: &Site<'_>) -> Result<()> {
    let logins = site.collection("web.logins");
    let index = "{createIndexes: 'logins', indexes: [{key: {until: 1}, name: 'ttl', expireAfterSeconds: 0}]}";
    site.run("web", index).await?;
    let since = site.now().await?;
    let day = |offset: i64| DateTime::from_millis(i64::from(since.seconds()) * 1000 + offset * DAY_MS);
    let login = |id: i32| doc! { "_id": id, "until": day(if id < 180 { -1 } else { 1 }) };
    logins.insert_many((0..250).map(login)).await?;

    // The TTL monitor logs the same entries, but runs only once a minute.
    let expire = || logins.delete_many(doc! { "until": { "$lt": day(0) } }).into_future();
    expire().await?;
    site.until_stored().await?;
    let shown = text(site.headwater, &format!("changes --since {since}")).await?;
    ensure!(shown.contains("expiry") && !shown.contains("headwater undo"), "{shown}");

    let row = site.advised(&format!("--since {since} --op delete")).await?;
    let plan = ask(site.headwater, &site.line(&format!("{row} --dry-run"))).await?;
    ensure!(row.starts_with("--row ") && plan["write"] == 180, "{row}: {plan}");

    // Wrong dates make the same deletions part of an accident.
    let since = site.now().await?;
    logins
        .update_many(doc! {}, doc! { "$set": { "until": day(-1) } })
        .await?;
    expire().await?;
    let advised = site.advised(&format!("--since {since}")).await?;
    let shown = text(site.headwater, &format!("changes --since {since}")).await?;
    let report = site.undo(&advised).await?;
    let back = logins.count_documents(doc! { "until": day(1) }).await?;
    ensure!(back == 70, "{back} after {advised}: {report}\n{shown}");
    Ok(())
}

async fn a_wrong_rule_has_all_its_passes(site: &Site<'_>) -> Result<()> {
    let events = site.collection("web.events");
    let ttl = |seconds: i64| format!("{{collMod: 'events', index: {{name: 'ttl', expireAfterSeconds: {seconds}}}}}");
    let index = "{createIndexes: 'events', indexes: [{key: {at: 1}, name: 'ttl', expireAfterSeconds: 25920000}]}";
    site.run("web", index).await?;
    let now_ms = i64::from(site.now().await?.seconds()) * 1000;
    let event = |id: i32, age_ms: i64| doc! { "_id": id, "at": DateTime::from_millis(now_ms - age_ms) };
    events.insert_many((0..200).map(|id| event(id, DAY_MS))).await?;
    events.insert_one(event(-1, 0)).await?;

    // The last pass takes a document that is younger than the rule. A user's deletion lies between the passes.
    let since = site.now().await?;
    site.run("web", &ttl(3600)).await?;
    events.delete_many(doc! { "_id": { "$gte": 2 } }).await?;
    tokio::time::sleep(std::time::Duration::from_millis(1500)).await;
    events.delete_many(doc! { "_id": -1 }).await?;
    events.insert_one(event(200, DAY_MS)).await?;
    events.delete_many(doc! {}).await?;

    let advised = site.advised(&format!("--since {since}")).await?;
    site.run("web", &ttl(25_920_000)).await?;
    let report = site.undo(&advised).await?;
    ensure!(events.count_documents(doc! {}).await? == 201, "{report}");
    ensure!(
        report["evidence"][1] == json!({ "kind": "expiry", "changes": 201 }),
        "{report}"
    );
    Ok(())
}

async fn a_view_that_is_filled_and_dropped_is_no_incident(site: &Site<'_>) -> Result<()> {
    let since = site.now().await?;
    let commands = "{createIndexes: 'view', indexes: [{key: {at: 1}, name: 'at'}]}
        {aggregate: 'events', pipeline: [{$out: 'view'}], cursor: {}}
        {drop: 'view'}";
    site.run("web", commands).await?;
    site.until_stored().await?;

    let found = ask(site.headwater, &format!("changes --since {since}")).await?;
    ensure!(found["incidents"] == json!([]), "{found}");

    // A result that has replaced the documents of users is their only copy.
    let commands = "{insert: 'notes', documents: [{_id: 1}]}
        {aggregate: 'notes', pipeline: [{$out: 'notes'}], cursor: {}}";
    site.run("web", commands).await?;
    let drop = site.mistake("web", "{drop: 'notes'}").await?;
    site.advised(&drop).await?;
    let found = ask(site.headwater, &format!("changes {drop}")).await?;
    ensure!(found["incidents"][0]["summary"] == "drop of web.notes", "{found}");
    Ok(())
}

async fn a_decision_without_writes_is_recorded(site: &Site<'_>) -> Result<()> {
    let events = site.collection("web.events");
    let since = site.now().await?;
    events.update_many(doc! {}, doc! { "$set": { "at": "wrong" } }).await?;
    let advised = site.advised(&format!("--since {since}")).await?;
    events
        .update_one(doc! { "_id": 7 }, doc! { "$set": { "at": "later" } })
        .await?;
    refused(
        site.headwater,
        &site.line(&format!("{advised} --yes")),
        12,
        "1 conflict",
    )
    .await?;

    // It needs no confirmation, and a dry run decides nothing.
    for (option, state) in [(" --dry-run", "partly_undone"), ("", "undone")] {
        ask(site.headwater, &site.line(&format!("{advised} --prefer later{option}"))).await?;
        let found = ask(site.headwater, &format!("changes --since {since}")).await?;
        ensure!(found["incidents"][0]["state"] == state, "{found}");
    }
    Ok(())
}

async fn a_transaction_stays_whole_and_a_rare_row_is_left(site: &Site<'_>) -> Result<()> {
    let [pages, versions, authors] = ["cms.pages", "cms.versions", "cms.authors"].map(|name| site.collection(name));
    for collection in [&pages, &versions, &authors] {
        collection
            .insert_many((0..60).map(|id| doc! { "_id": id, "state": "public" }))
            .await?;
    }
    let since = site.now().await?;

    // The author goes between two transactions, and so in the seconds of the incident however slow the server is.
    let mut session = site.client.start_session().await?;
    for half in 0..2 {
        session.start_transaction().await?;
        let hide = pages.update_many(
            doc! { "_id": { "$mod": [2, half] } },
            doc! { "$set": { "state": "draft" } },
        );
        hide.session(&mut session).await?;
        versions.insert_one(doc! {}).session(&mut session).await?;
        session.commit_transaction().await?;
        authors.delete_many(doc! { "_id": 7 }).await?;
    }

    site.until_stored().await?;
    let found = ask(site.headwater, &format!("changes --since {since}")).await?;
    let incident = found["incidents"][0]["id"]
        .as_str()
        .with_context(|| found.to_string())?;
    let pasted = site.line(&format!("--incident {incident} --yes"));
    refused(site.headwater, &pasted, 12, "1 deletion in cms.authors").await?;
    ensure!(versions.count_documents(doc! {}).await? == 60);

    let row = found["incidents"][0]["left"][0]["row"]
        .as_str()
        .with_context(|| found.to_string())?;
    ensure!(site.undo(&format!("--incident {incident} --except-row {row}")).await?["written"] == 0);
    ensure!(site.undo(&format!("--incident {incident} --row {row}")).await?["written"] == 1);
    for collection in [&pages, &authors] {
        ensure!(collection.count_documents(doc! { "state": "public" }).await? == 60);
    }

    site.until_stored().await?;
    let again = text(site.headwater, &format!("changes --since {since}")).await?;
    ensure!(again.contains("ncident 1, undone"), "{again}");
    Ok(())
}
