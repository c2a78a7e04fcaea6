//! Mistakes in collections, indexes and views.

use headwater_tests::{Scope, contents};

use super::*;
use crate::dbpath::shop::commands;
use crate::setup::case::{Case, login};

#[tokio::test(flavor = "multi_thread")]
async fn drops_and_renames_are_taken_back() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (shop, other) = futures::try_join!(
        Shop::start(&env, 1),
        env.replica_set(ReplicaSetSpec::single().not_replayable())
    )?;
    let site = Site::of(&shop);
    a_database_comes_back(&site).await?;
    renames_and_indexes_come_back(&site).await?;
    the_rest_is_left_to_a_person(&site).await?;
    let outcomes = [
        later_writes_stay_under_their_name(&site).await,
        documents_older_than_their_validator_return(&site).await,
        undos_add_up(&site).await,
        a_dropped_user_gets_advice_that_works(&site, &env).await,
    ];
    ensure!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");

    for commands in ["{delete: 'orders', deletes: [{q: {}, limit: 0}]}", "{dropDatabase: 1}"] {
        let line = format!(
            "undo default {} --yes --to-uri {}",
            site.mistake("shop", commands).await?,
            other.uri()
        );
        refused(site.headwater, &line, 5, "pass the address of the source").await?;
    }
    Ok(())
}

pub async fn a_database_comes_back(site: &Site<'_>) -> Result<()> {
    let commands = "{create: 'rooms', collation: {locale: 'de'}, validator: {n: {$gt: 0}}}
        {createIndexes: 'rooms', indexes: [{key: {n: 1}, name: 'n', unique: true, collation: {locale: 'simple'}}]}
        {insert: 'rooms', documents: [{_id: 'a', n: 1}, {_id: 'B', n: 2}]}
        {createIndexes: 'pupils', indexes: [{key: {name: 1}, name: 'name'}]}
        {insert: 'pupils', documents: [{_id: 1, name: 'Ann'}, {_id: 2, name: 'Bo'}]}
        {create: 'large', viewOn: 'rooms', pipeline: [{$match: {n: 2}}]}";
    site.run("school", commands).await?;
    let read = async || anyhow::Ok(contents::read(&site.client, Scope::Users).await?.only(&["school"]));
    let sound = read().await?;
    let search = site.mistake("school", "{dropDatabase: 1}").await?;
    // The application goes on, and so creates one of the collections again.
    site.run(
        "school",
        "{insert: 'pupils', documents: [{_id: 2, name: 'Cy'}, {_id: 3, name: 'Di'}]}",
    )
    .await?;
    let mistake = site
        .advised(search.split(" --until").next().unwrap_or_default())
        .await?;
    let report = site.undo(&mistake).await?;
    ensure!(conflicts(&report) == json!([["2", "inserted_again"]]), "{report}");
    site.has(
        "school.pupils",
        "{_id:1,name:'Ann'} {_id:2,name:'Cy'} {_id:3,name:'Di'}",
    )
    .await?;
    let report = site.undo(&format!("{mistake} --prefer earlier")).await?;
    ensure!(report["written"] == 1 && report["definitions"] == json!([]), "{report}");
    site.collection("school.pupils").delete_one(doc! { "_id": 3 }).await?;
    sound.require_equal(&read().await?)
}

async fn renames_and_indexes_come_back(site: &Site<'_>) -> Result<()> {
    let commands = "{insert: 'a', documents: [{_id: 1, n: 1}]}
        {insert: 'b', documents: [{_id: 2}]}
        {createIndexes: 'a', indexes: [{key: {n: 1}, name: 'n'}]}";
    site.run("moved", commands).await?;
    let update = site
        .mistake(
            "moved",
            "{update: 'a', updates: [{q: {}, u: {$set: {n: 2}}}]}\n{dropIndexes: 'a', index: 'n'}",
        )
        .await?;
    site.run(
        "admin",
        "{renameCollection: 'moved.a', to: 'moved.b', dropTarget: true}",
    )
    .await?;
    site.run("moved", "{update: 'b', updates: [{q: {}, u: {$set: {m: 1}}}]}")
        .await?;
    let since = update.split(" --until").next().unwrap_or_default();
    site.until_stored().await?;
    let found = ask(
        site.headwater,
        &format!("changes {since} --ns moved.b --filter-after {{n:2,m:1}}"),
    )
    .await?;
    assert_eq!(pick(&found["bursts"], &["namespace", "count"]), json!([["moved.b", 1]]));

    assert_eq!(
        site.undo(&format!("{update} --ns moved.a")).await?["definitions"],
        json!(["create index n of moved.b"])
    );
    site.run("moved", "{insert: 'a', documents: [{_id: 2}]}").await?;
    let rename = site
        .mistake(
            "admin",
            "{renameCollection: 'moved.b', to: 'moved.a', dropTarget: true}",
        )
        .await?;
    assert_eq!(
        site.undo(&rename).await?["definitions"],
        json!(["rename moved.a to moved.b", "create collection moved.a"])
    );
    let again = site.undo(&rename).await?;
    assert!(again["run"].is_null() && conflicts(&again) == json!([]), "{again}");
    assert_eq!(site.collection("moved.b").list_index_names().await?, ["_id_", "n"]);
    site.has("moved.b", "{_id:1,n:1,m:1}").await?;
    site.has("moved.a", "{_id:2}").await
}

async fn later_writes_stay_under_their_name(site: &Site<'_>) -> Result<()> {
    let rename = "{renameCollection: 'DB.trial', to: 'DB.orders', dropTarget: true}";
    let out = "{aggregate: 'trial', pipeline: [{$out: 'orders'}], cursor: {}}";
    for (db, on, command) in [("swap", "admin", rename), ("out", "out", out)] {
        let commands = "{insert: 'orders', documents: [{_id: 1, n: 1}, {_id: 2, n: 2}]}
            {insert: 'trial', documents: [{_id: 2, n: 0}, {_id: 3, n: 0}]}";
        site.run(db, commands).await?;
        let mistake = site.mistake(on, &command.replace("DB", db)).await?;
        let commands = "{insert: 'orders', documents: [{_id: 4}]}
            {update: 'orders', updates: [{q: {_id: 2}, u: {$set: {paid: 1}}}]}";
        site.run(db, commands).await?;
        for is_first in [true, false] {
            let report = site.undo(&format!("{mistake} --op drop,rename")).await?;
            ensure!(
                conflicts(&report) == json!([]) && report["run"].is_string() == is_first,
                "{report}"
            );
            site.has(&format!("{db}.orders"), "{_id:1,n:1} {_id:2,n:2,paid:1} {_id:4}")
                .await?;
            site.has(&format!("{db}.trial"), "{_id:2,n:0} {_id:3,n:0}").await?;
        }
    }

    // The application creates the old name again.
    let mistake = site
        .mistake("admin", "{renameCollection: 'swap.trial', to: 'swap.aside'}")
        .await?;
    site.run("swap", "{insert: 'trial', documents: [{_id: 5}]}").await?;
    ensure!(conflicts(&site.undo(&mistake).await?) == json!([[null, "definition"]]));
    site.run("swap", "{drop: 'aside'}").await?;
    ensure!(conflicts(&site.undo(&mistake).await?) == json!([]));
    site.has("swap.trial", "{_id:2,n:0} {_id:3,n:0} {_id:5}").await
}

async fn documents_older_than_their_validator_return(site: &Site<'_>) -> Result<()> {
    let commands = "{insert: 'c', documents: [{_id: 1}, {_id: 2, n: 1}]}
        {collMod: 'c', validator: {n: 1}, validationLevel: 'moderate'}";
    site.run("valid", commands).await?;
    for command in ["{delete: 'c', deletes: [{q: {}, limit: 0}]}", "{drop: 'c'}"] {
        let report = site.undo(&site.mistake("valid", command).await?).await?;
        ensure!(report["written"] == 2, "{report}");
    }
    let mistake = site.mistake("valid", "{drop: 'c'}").await?;
    site.run("valid", "{insert: 'c', documents: [{_id: 3, n: 1}]}").await?;
    let report = site.undo(&mistake).await?;
    site.has("valid.c", "{_id:1} {_id:2,n:1} {_id:3,n:1}").await?;
    let advice = report["conflict_list"][0]["detail"].as_str().unwrap_or_default();
    let (_, command) = advice.split_once("deserialize(").with_context(|| report.to_string())?;
    site.run("valid", command.trim_end_matches(')')).await?;
    ensure!(conflicts(&site.undo(&mistake).await?) == json!([]));
    Ok(())
}

async fn a_dropped_user_gets_advice_that_works(site: &Site<'_>, env: &TestEnvironment) -> Result<()> {
    site.run("staff", "{createUser: 'ann', pwd: 'x', roles: []}").await?;
    let search = site.mistake("staff", "{dropUser: 'ann'}").await?;
    let since = search.split(" --until").next().unwrap_or_default();
    let report = site
        .undo(&site.advised(&format!("{since} --ns admin.*")).await?)
        .await?;
    let advice = report["conflict_list"][0]["detail"].as_str().unwrap_or_default();
    let command = advice
        .split('`')
        .nth(1)
        .and_then(|line| line.strip_prefix("headwater "));
    let dump = env.new_folder("users")?.join("dump");
    text(
        site.headwater,
        &command
            .with_context(|| report.to_string())?
            .replace("./dump", &dump.to_string_lossy()),
    )
    .await?;
    let users = std::fs::read(dump.join("admin/system.users.bson"))?;
    ensure!(String::from_utf8_lossy(&users).contains("staff.ann"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_who_cannot_bypass_a_validator_is_told_the_right() -> Result<()> {
    let case = Case::new().await?;
    let (source, root) = case.guarded_set().await?;
    let valid =
        "{createUser: 'writer', pwd: 'x', roles: ['readWrite']}, {insert: 'c', documents: [{_id: 1}, {_id: 2, n: 1}]},
        {collMod: 'c', validator: {n: 1}, validationLevel: 'moderate'}";
    commands(&root, "valid", valid).await?;
    case.protect_at(&login(source.member(0), "admin", "root")).await?;
    let site = Site {
        headwater: &case.headwater,
        client: root,
        uri: login(source.member(0), "valid", "writer"),
        is_cluster: false,
        sets: Vec::new(),
    };
    let mistake = site
        .mistake("valid", "{delete: 'c', deletes: [{q: {}, limit: 0}]}")
        .await?;
    let report = site.undo(&mistake).await?;
    ensure!(conflicts(&report) == json!([["1", "rejected"]]), "{report}");
    ensure!(report.to_string().contains("bypassDocumentValidation"), "{report}");
    site.has("valid.c", "{_id:2,n:1}").await
}

/// The latest mistake is taken back first.
async fn undos_add_up(site: &Site<'_>) -> Result<()> {
    site.run("sum", "{insert: 'c', documents: [{_id: 1, price: 1}]}")
        .await?;
    let mut mistakes = Vec::new();
    for command in [
        "{insert: 'c', documents: [{_id: 2}]}",
        "{update: 'c', updates: [{q: {_id: 1}, u: {$set: {price: 2}}}]}",
        "{update: 'c', updates: [{q: {_id: 1}, u: {$set: {price: 3}}}]}",
        "{delete: 'c', deletes: [{q: {_id: 2}, limit: 0}]}",
        "{drop: 'c'}",
    ] {
        mistakes.push(site.mistake("sum", command).await?);
    }
    for mistake in mistakes.iter().rev() {
        let report = site.undo(mistake).await?;
        ensure!(report["written"] == 1 && conflicts(&report) == json!([]), "{report}");
    }
    site.has("sum.c", "{_id:1,price:1}").await
}

async fn the_rest_is_left_to_a_person(site: &Site<'_>) -> Result<()> {
    let commands = "{create: 'log', capped: true, size: 4096}
        {insert: 'c', documents: [{_id: 1}]}
        {create: 'gone'}";
    site.run("manual", commands).await?;
    let commands = "{drop: 'log'}
        {collMod: 'c', validator: {a: 1}}
        {createIndexes: 'c', indexes: [{key: {n: 1}, name: 'n'}]}
        {aggregate: 'c', pipeline: [{$out: 'out'}], cursor: {}}
        {insert: 'gone', documents: [{_id: 1}]}
        {create: 'new'}";
    let mistake = site.mistake("manual", commands).await?;
    site.run("manual", "{drop: 'gone'}").await?;
    let report = site.undo(&mistake).await?;
    for reason in [
        "it is capped",
        "run collMod",
        ".dropIndex(",
        "result of $out",
        "dropped, replaced or resharded later",
        ".drop()",
    ] {
        assert!(
            report["conflict_list"].to_string().contains(reason),
            "{reason}: {report}"
        );
    }
    assert!(report["run"].is_null(), "{report}");
    Ok(())
}

/// A shard key that moved, a chunk that moved afterwards, one `_id` on two shards, and the drop of a sharded collection.
pub async fn shards_are_followed(site: &Site<'_>) -> Result<()> {
    let commands = "{enableSharding: 'far', primaryShard: 'sh0'}
        {shardCollection: 'far.c', key: {k: 1}}
        {split: 'far.c', middle: {k: 0}}
        {split: 'far.c', middle: {k: -5}}
        {moveChunk: 'far.c', find: {k: 0}, to: 'sh1'}";
    site.run("admin", commands).await?;
    site.run(
        "far",
        "{insert: 'c', documents: [{_id: 1, k: 1}, {_id: 2, k: -9}, {_id: 3, k: 3}, {_id: 3, k: -3}]}",
    )
    .await?;
    let (far, since) = (site.collection("far.c"), site.now().await?);
    far.update_one(doc! { "k": 1 }, doc! { "$set": { "k": -1 } }).await?;
    far.update_many(doc! {}, doc! { "$set": { "wrong": 1 } }).await?;
    let mistake = format!("--since {since} --until {}", site.now().await?);
    site.run("admin", "{moveChunk: 'far.c', find: {k: -9}, to: 'sh1'}")
        .await?;
    far.update_many(doc! {}, doc! { "$set": { "later": 1 } }).await?;
    assert_eq!(conflicts(&site.undo(&mistake).await?), json!([["3", "ambiguous"]]));
    assert_eq!(far.delete_many(doc! { "wrong": 1 }).await?.deleted_count, 2);
    site.has("far.c", "{_id:1,k:1,later:1} {_id:2,k:-9,later:1}").await?;
    let report = site.undo(&site.mistake("far", "{drop: 'c'}").await?).await?;
    ensure!(
        report["conflict_list"]
            .to_string()
            .contains("it was sharded; `headwater restore"),
        "{report}"
    );
    Ok(())
}
