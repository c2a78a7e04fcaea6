//! Mistakes in documents.

use bson::rawdoc;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_is_taken_back_and_every_other_write_stays() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let shop = Shop::start(&env, 1).await?;
    let site = Site::of(&shop);
    conflicts_are_named_and_can_be_decided(&site, &env).await?;
    the_printed_command_repairs_what_was_lost_again(&site).await?;
    counters_are_corrected_once(&site).await?;
    wider_selections_lose_nothing(&site).await?;
    a_transaction_is_taken_back_whole(&site).await?;
    writes_after_the_plan_are_merged(&site).await?;
    bad_requests_are_rejected(&site).await?;
    a_secondary_gets_no_plan(&site, &shop.source.member(0).address()).await
}

/// This leaves the source without a primary.
async fn a_secondary_gets_no_plan(site: &Site<'_>, address: &str) -> Result<()> {
    site.run(
        "admin",
        "{replSetStepDown: 600, secondaryCatchUpPeriodSecs: 0, force: true}",
    )
    .await?;
    for command in [
        "undo default --since latest",
        "rewind default --ns club.members --to latest",
    ] {
        let line = format!("{command} --dry-run --to-uri mongodb://{address}/?directConnection=true");
        refused(site.headwater, &line, 5, "takes no writes").await?;
    }
    Ok(())
}

async fn conflicts_are_named_and_can_be_decided(site: &Site<'_>, env: &TestEnvironment) -> Result<()> {
    let (members, pad) = (site.collection("club.members"), "x".repeat(50));
    members
        .insert_many((1..=5).map(|id| doc! { "_id": id, "tier": "gold", "logins": 0, "pad": &pad }))
        .await?;
    let since = site.now().await?;
    members
        .update_many(doc! {}, doc! { "$set": { "tier": "none" } })
        .await?;
    members
        .update_one(doc! { "_id": 1 }, doc! { "$inc": { "logins": 1 } })
        .await?;
    for id in [2, 3] {
        members
            .update_one(doc! { "_id": id }, doc! { "$set": { "tier": "silver" } })
            .await?;
    }
    members.delete_one(doc! { "_id": 4 }).await?;
    let mistake = site.advised(&format!("--since {since}")).await?;
    assert!(mistake.starts_with("--incident "), "{mistake}");
    members.update_many(doc! {}, doc! { "$unset": { "pad": 1 } }).await?;
    let damaged = site.bytes("club.members").await?;

    let file = env.path().join("conflicts.json");
    let plan = text(
        site.headwater,
        &site.line(&format!("{mistake} --dry-run --conflicts {}", file.display())),
    )
    .await?;
    println!("{plan}");
    assert!(
        plan.contains(r#"_id 2 was "gold", became "none", then "silver""#),
        "{plan}"
    );
    assert_eq!(std::fs::read_to_string(file)?.lines().count(), 3);
    refused(site.headwater, &site.line(&mistake), 2, "--yes").await?;
    assert!(site.bytes("club.members").await? == damaged);

    let first = site.undo(&mistake).await?;
    assert_eq!(
        conflicts(&first),
        json!([["2", "changed_again"], ["3", "changed_again"], ["4", "deleted_later"]])
    );
    assert!(
        first["remarks"]
            .to_string()
            .contains("updates of tier in club.members with a session"),
        "{first}"
    );
    let entry = ask(site.headwater, "access log").await?[0].to_string();
    assert!(
        entry.contains("finished: written 2 of 2, conflicts 3") && !entry.contains("gold"),
        "{entry}"
    );
    site.undo(&written_by(&first)).await?;
    assert!(site.bytes("club.members").await? == damaged);

    assert_eq!(
        site.undo(&format!("{mistake} --prefer earlier --id 2")).await?["written"],
        3
    );
    assert_eq!(
        site.undo(&format!("{mistake} --prefer later")).await?["already_right"],
        5
    );
    let wanted = "{_id:1,tier:'gold',logins:1} {_id:2,tier:'gold',logins:0} {_id:3,tier:'silver',logins:0} {_id:5,tier:'gold',logins:0}";
    site.has("club.members", wanted).await
}

async fn the_printed_command_repairs_what_was_lost_again(site: &Site<'_>) -> Result<()> {
    let delete = "{delete: 'pages', deletes: [{q: {_id: 1}, limit: 1}]}";
    let edit = |field: &str| {
        format!(
            "{{update: 'pages', updates: [{{q: {{_id: 2}}, u: {{$inc: {{{field}: 1}}, $currentDate: {{at: true}}}}}}]}}"
        )
    };
    site.run("wiki", "{insert: 'pages', documents: [{_id: 1}, {_id: 2}]}")
        .await?;
    let mistake = site.mistake("wiki", &format!("{delete}\n{}", edit("hidden"))).await?;
    site.run("wiki", &edit("likes")).await?;
    assert_eq!(site.undo(&mistake).await?["written"], 2, "a time stamp is no conflict");

    site.run("wiki", delete).await?;
    let line = site.line(&format!("{mistake} --yes"));
    let ended = site.headwater.run(line.split_whitespace()).await?;
    ensure!(ended.code == 12, "{ended:?}");

    let mut commands = ended
        .stderr
        .lines()
        .filter_map(|line| line.strip_prefix("  headwater "));
    let next = commands.find(|line| line.ends_with("earlier")).context("no command")?;
    text(site.headwater, &next.replace('\'', "")).await?;
    assert_eq!(site.bytes("wiki.pages").await?.len(), 2);
    Ok(())
}

async fn wider_selections_lose_nothing(site: &Site<'_>) -> Result<()> {
    site.run("wide", "{insert: 'items', documents: [{_id: 1, n: 0}]}")
        .await?;
    let (since, add) = (
        site.now().await?,
        "{update: 'items', updates: [{q: {}, u: {$inc: {n: 5}}, multi: true}]}",
    );
    let first = site.mistake("wide", add).await?;
    site.run("wide", add).await?;
    let until = site.now().await?;
    site.undo(&format!("{first} --counter n")).await?;
    let both = site
        .undo(&format!("--since {since} --until {until} --counter n"))
        .await?;
    assert_eq!(conflicts(&both), json!([["1", "changed_again"]]));
    site.has("wide.items", "{_id:1,n:5}").await?;

    // The selection has the creation and the drop, and not the insert between them.
    let since = site.now().await?;
    site.collection("wide.today").insert_one(doc! { "_id": 1 }).await?;
    site.run("wide", "{drop: 'today'}").await?;
    site.undo(&format!("--since {since} --until {} --session none", site.now().await?))
        .await?;
    site.has("wide.today", "{_id:1}").await
}

async fn counters_are_corrected_once(site: &Site<'_>) -> Result<()> {
    site.run(
        "stock",
        "{insert: 'items', documents: [{_id: 1, n: 10, at: 0}, {_id: 2, n: 20, at: 0}]}",
    )
    .await?;
    let add = "{update: 'items', updates: [{q: {}, u: {$inc: {n: 5, at: 1}}, multi: true}]}";
    let (first, second) = (site.mistake("stock", add).await?, site.mistake("stock", add).await?);
    site.run("stock", add).await?;
    let rules = "--counter n --keep-field at";
    site.undo(&format!("{first} {rules} --filter-before {{n:10}}")).await?;
    site.has("stock.items", "{_id:1,n:20,at:3} {_id:2,n:35,at:3}").await?;
    // The undo of the first mistake reaches the very values that the undo of the second one wants.
    for (mistake, written) in [(&first, 1), (&second, 2), (&first, 0), (&second, 0)] {
        assert_eq!(site.undo(&format!("{mistake} {rules}")).await?["written"], written);
    }
    site.has("stock.items", "{_id:1,n:15,at:3} {_id:2,n:25,at:3}").await
}

async fn a_transaction_is_taken_back_whole(site: &Site<'_>) -> Result<()> {
    site.run(
        "bank",
        "{insert: 'accounts', documents: [{_id: 1, n: 10}]}\n{create: 'ledger'}",
    )
    .await?;
    let (accounts, since) = (site.collection("bank.accounts"), site.now().await?);
    let mut session = site.client.start_session().await?;
    session.start_transaction().await?;
    accounts
        .update_one(doc! {}, doc! { "$inc": { "n": -3 } })
        .session(&mut session)
        .await?;
    site.collection("bank.ledger")
        .insert_one(doc! { "_id": 7 })
        .session(&mut session)
        .await?;
    session.commit_transaction().await?;
    site.until_stored().await?;
    let found = ask(site.headwater, &format!("changes --since {since}")).await?;
    let mistake = format!(
        "--since {since} --transaction {}",
        found["bursts"][0]["transaction"].as_str().context("no transaction")?
    );
    accounts
        .update_one(doc! {}, doc! { "$inc": { "n": 1 } })
        .session(&mut session)
        .await?;

    let half = site.line(&format!("{mistake} --ns bank.ledger --dry-run"));
    refused(
        site.headwater,
        &half,
        0,
        "share a transaction with selected ones are not selected: 1",
    )
    .await?;
    assert_eq!(
        conflicts(&site.undo(&mistake).await?),
        json!([["1", "changed_again"], ["7", "same_transaction"]])
    );
    site.undo(&format!("{mistake} --counter n")).await?;
    site.has("bank.accounts", "{_id:1,n:11}").await?;
    site.has("bank.ledger", "").await
}

/// The server holds the first write of the undo while an application writes. An open transaction keeps a third document busy.
async fn writes_after_the_plan_are_merged(site: &Site<'_>) -> Result<()> {
    let name = "live.items";
    let items = site.collection(name);
    items
        .insert_many((1..=3).map(|id| doc! { "_id": id, "a": 1, "b": 1 }))
        .await?;
    let commands = "{update: 'items', updates: [{q: {}, u: {$set: {a: 2}}, multi: true}]}\n{insert: 'items', documents: [{_id: 0}]}";
    let mistake = site.mistake("live", commands).await?;
    let mut session = site.client.start_session().await?;
    session.start_transaction().await?;
    items
        .update_one(doc! { "_id": 3 }, doc! { "$set": { "b": 3 } })
        .session(&mut session)
        .await?;
    let (admin, hold) = (site.client.database("admin"), "hangDuringBatchRemove");
    admin
        .run_command(doc! { "configureFailPoint": hold, "mode": "alwaysOn" })
        .await?;
    let application = async {
        admin
            .run_command(doc! { "waitForFailPoint": hold, "timesEntered": 1, "maxTimeMS": 120_000 })
            .await?;
        items
            .update_one(doc! { "_id": 1 }, doc! { "$set": { "b": 1_i64 } })
            .await?;
        items
            .update_one(doc! { "_id": 2 }, doc! { "$set": { "a": 2_i64 } })
            .await?;
        Ok(admin
            .run_command(doc! { "configureFailPoint": hold, "mode": "off" })
            .await?)
    };
    let (report, _) = futures::try_join!(site.undo(&mistake), application)?;
    assert_eq!(conflicts(&report), json!([["2", "changed_again"], ["3", "busy"]]));
    session.commit_transaction().await?;
    assert_eq!(site.undo(&mistake).await?["written"], 1);
    site.has(
        name,
        "{_id:1,a:1,b:NumberLong(1)} {_id:2,a:NumberLong(2),b:1} {_id:3,a:1,b:3}",
    )
    .await
}

async fn bad_requests_are_rejected(site: &Site<'_>) -> Result<()> {
    for (options, code, reason) in [
        ("--ns club.members", 2, "needs --since or --written-by"),
        ("--since latest", 5, "no change is selected"),
        ("--since 5,1", 8, "the stored oplog begins at"),
        ("--since latest --until 5,1", 2, "later than --until"),
        ("--since latest --session mine", 2, "--session takes"),
        ("--since latest --transaction 7", 2, "--transaction takes"),
        ("--since latest --counter a..b", 2, "not the path of"),
        ("--written-by 7", 2, "not a run id"),
        ("--written-by 0011223344556677", 4, "has no run"),
    ] {
        refused(site.headwater, &site.line(&format!("{options} --yes")), code, reason).await?;
    }
    Ok(())
}

/// Makes a mistake, and takes it back by a rewind. After the undo of that rewind, an undo must give the same.
async fn comes_back_both_ways(site: &Site<'_>, db: &str, commands: &str) -> Result<()> {
    let name = format!("{db}.c");
    let (before, sound) = (site.now().await?, site.bytes(&name).await?);
    let (mistake, damaged) = (site.mistake(db, commands).await?, site.bytes(&name).await?);
    let rewound = ask(
        site.headwater,
        &format!("rewind default --ns {name} --to {before} --yes --to-uri {}", site.uri),
    )
    .await?;
    ensure!(site.bytes(&name).await? == sound, "{name}: {rewound}");
    for (options, wanted) in [(written_by(&rewound), damaged), (mistake, sound)] {
        let report = site.undo(&options).await?;
        ensure!(site.bytes(&name).await? == wanted, "{name}: {report}");
    }
    Ok(())
}

async fn odd_documents_come_back(site: &Site<'_>) -> Result<()> {
    let empty = bson::Timestamp { time: 0, increment: 0 };
    for id in 0..4 {
        let mut odd =
            rawdoc! { "_id": id, "t": empty, "$price": 1.0, "a.b": "~", "d": { "x": 1, "x": 2 } }.into_bytes();
        // The text is no longer UTF-8.
        odd.iter_mut()
            .filter(|byte| **byte == b'~')
            .for_each(|byte| *byte = 0xff);
        let insert = rawdoc! { "insert": "c", "documents": [RawDocumentBuf::from_bytes(odd)?], "bypassEmptyTsReplacement": true };
        ensure!(
            site.client
                .database("odd")
                .run_raw_command(insert)
                .await?
                .get_i32("n")?
                == 1
        );
    }
    let commands = "{delete: 'c', deletes: [{q: {_id: 0}, limit: 1}]}\n{update: 'c', updates: [{q: {}, u: [{$replaceWith: {_id: '$_id'}}], multi: true}]}";
    comes_back_both_ways(site, "odd", commands).await
}

/// These keep their fields, so that the writer can use `$set`.
async fn values_come_back_with_their_types(site: &Site<'_>) -> Result<()> {
    let product = |id: i32| doc! { "_id": id, "price": 1.0, "size": { "0": 7_i64, "unit": "CM" }, "tags": [id] };
    site.collection("types.c").insert_many((0..6).map(product)).await?;
    let commands =
        "{update: 'c', updates: [{q: {}, u: {$set: {price: 1, 'size.0': 7, 'size.unit': 'cm'}}, multi: true}]}
        {update: 'c', updates: [{q: {_id: {$in: [1, 4]}}, u: {$set: {tags: []}}, multi: true}]}";
    comes_back_both_ways(site, "types", commands).await
}

async fn unique_values_come_back(site: &Site<'_>) -> Result<()> {
    site.collection("ranks.c")
        .insert_many((0..250).map(|id| doc! { "_id": id, "rank": id, "tags": [id, -id - 1] }))
        .await?;
    let indexes = "[{key: {rank: 1}, name: 'rank', unique: true}, {key: {tags: 1}, name: 'tags', unique: true}]";
    site.run("ranks", &format!("{{createIndexes: 'c', indexes: {indexes}}}"))
        .await?;
    // A chain over several batches, and a swap within it.
    let commands = "{update: 'c', updates: [{q: {}, u: {$inc: {rank: -1}}, multi: true}]}
        {update: 'c', updates: [{q: {_id: 7}, u: {$set: {'tags.0': 'free'}}}, {q: {_id: 9}, u: {$set: {'tags.0': 7}}}]}
        {update: 'c', updates: [{q: {_id: 7}, u: {$set: {'tags.0': 9}}}]}";
    comes_back_both_ways(site, "ranks", commands).await
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_and_rewind_write_the_bytes_that_they_read_and_move_unique_values() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let shop = Shop::start(&env, 1).await?;
    let site = Site::of(&shop);
    let outcomes = [
        odd_documents_come_back(&site).await,
        values_come_back_with_their_types(&site).await,
        unique_values_come_back(&site).await,
    ];
    ensure!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    Ok(())
}
