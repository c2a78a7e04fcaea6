//! Followers and their promotion: by commands and by HTTP.

use anyhow::{Result, ensure};
use bson::{Document, doc};
use headwater_tests::released::List;
use headwater_tests::verification::instant_of;
use headwater_tests::{ReplicaSet, until};
use serde_json::{Value, json};

use crate::live::Live;
use crate::metrics::Page;
use crate::past::{position, with};
use crate::protection::store_options;

/// What both followers keep of their collection.
const FILTER: &str = "{paid:true}";

/// Adds a paid and an unpaid bill to a collection of the source. Returns the position behind them, once that is stored.
async fn add_bills(live: &Live, collection: &str) -> Result<String> {
    let bills = live.source.client().database("bills").collection(collection);
    bills
        .insert_many([true, false].map(|paid| doc! { "paid": paid }))
        .await?;
    live.until_stored("with more bills").await
}

async fn count_bills(standby: &ReplicaSet, collection: &str) -> Result<u64> {
    let bills = standby.client().database("bills").collection::<Document>(collection);
    Ok(bills.count_documents(doc! {}).await?)
}

/// `restore --follow` and `promote`, also with `--store` and `--master-key-file`. Returns the families of the follower's metrics.
pub async fn by_commands(live: &Live, standby: &ReplicaSet, store: &str) -> Result<List> {
    let first = add_bills(live, "typed").await?;
    let order = format!(
        "shop --at latest --ns bills.typed --filter {FILTER} --to-uri {} --every 1s -y",
        standby.uri()
    );
    let loaded = live.prints("restore --follow", &order, "Restore").await?;
    ensure!(loaded["follower"]["options"]["every_seconds"] == 1, "{loaded}");

    add_bills(live, "typed").await?;
    until("the follower's step", || async {
        Ok((count_bills(standby, "typed").await? == 2).then_some(()))
    })
    .await?;
    let metrics = metrics(live).await?;

    let [by_flags, _] = store_options(live, store)?;
    let target = format!("--to-uri {} {by_flags}", standby.uri());
    from_the_store(live, &format!("{target} --filter"), FILTER, "{paid:false}").await?;

    live.says(4, "promote shop --at latest --restore 999 --dry-run").await?;
    let back = format!("shop --at {first} --restore {} --verify", loaded["id"]);
    let plan = live.prints("promote --dry-run", &back, "PromotionPlan").await?;
    ensure!(plan["restore"] == loaded["id"], "{plan}");
    live.says(2, &format!("promote {back}")).await?;
    ensure!(count_bills(standby, "typed").await? == 2, "it was promoted too early");

    let done = live.prints("promote", &format!("{back} --yes"), "Restore").await?;
    ensure!(
        done["follower"]["state"] == "promoted" && done["verification"]["documents"] == 1,
        "{done}"
    );
    ensure!(count_bills(standby, "typed").await? == 1, "--at does nothing");
    Ok(metrics)
}

async fn metrics(live: &Live) -> Result<List> {
    let page = Page::parse(&live.headwater.get("/metrics").await?)?;
    let age = page.sum("headwater_follower_timestamp_seconds");
    let age = age.map(|at| jiff::Timestamp::now().as_duration().as_secs_f64() - at);
    for seconds in [age, page.sum("headwater_follower_lag_seconds")] {
        ensure!(
            seconds.is_some_and(|seconds| (0.0..600.0).contains(&seconds)),
            "{page:?}"
        );
    }
    ensure!(page.sum("headwater_follower_held_up") == Some(0.0), "{page:?}");

    let mut own = List::default();
    for name in page.families.names().filter(|name| name.contains("_follower_")) {
        own.add(name, page.families.facts(name).into_iter().flatten());
    }
    Ok(own)
}

/// Plans a promotion that reads the store by itself, so no daemon knows the follower. The last option gets the follower's rules,
/// and then others.
async fn from_the_store(live: &Live, options: &str, own: &str, others: &str) -> Result<()> {
    let promote = format!("shop --at latest --source-lost {options}");
    let plan = live
        .prints("promote --dry-run", &format!("{promote} {own}"), "PromotionPlan")
        .await?;
    ensure!(plan["restore"].is_null() && plan["from"].is_object(), "{plan}");

    let rejected = live.says(5, &format!("promote --dry-run {promote} {others}")).await?;
    ensure!(rejected.stderr.contains("--rules or --filter"), "{rejected:?}");
    Ok(())
}

/// The same by HTTP, where each field of a promotion must change its plan or its result.
/// Also `promote` with `--config` and other files.
pub async fn by_http(live: &Live, standby: &ReplicaSet, store: &str) -> Result<()> {
    let ask = async |path: &str, request: &Value, document: &str| {
        let route = format!("POST /api/v1/deployments/shop/{path}");
        let answer = live.answer(&route, Some(request)).await?;
        live.require(&route, document, &answer)?;
        anyhow::Ok(answer)
    };
    let rejects = async |path: &str, request: Value, cause: &str| {
        let answer = ask(path, &request, "{}").await;
        let is_rejected = answer.as_ref().is_err_and(|error| error.to_string().contains(cause));
        ensure!(is_rejected, "{request}: {answer:?}");
        Ok(())
    };

    add_bills(live, "asked").await?;
    let rules = json!({ "rules": [{ "ns": "bills.asked", "filter": FILTER }] });
    let follow = json!({ "every_seconds": 2, "delay_seconds": 3600, "block_writes": false });
    let order = json!({
        "at": "latest", "to": { "uri": standby.uri() }, "include": ["bills.asked"], "rules": rules, "follow": follow,
    });
    rejects("restores/plan", with(&order, &json!({ "to": "archive" })), "follow").await?;
    let id = ask("restores", &order, "Restore").await?["id"].take();
    let loaded = live.prints("restores wait", &id.to_string(), "Restore").await?;
    ensure!(loaded["follower"]["options"] == follow, "{loaded}");

    let file_with = |text: String| {
        let file = live.new_path("option")?;
        std::fs::write(&file, text)?;
        anyhow::Ok(file)
    };
    let others = json!({ "rules": [{ "ns": "bills.asked" }] });
    let [_, by_file] = store_options(live, store)?;
    let options = format!("--to-uri-file {} {by_file} --rules", file_with(standby.uri())?);
    from_the_store(
        live,
        &options,
        &file_with(rules.to_string())?,
        &file_with(others.to_string())?,
    )
    .await?;

    let last = add_bills(live, "asked").await?;
    let at = position(&last)?;
    let latest = json!({ "at": "latest", "uri": standby.uri() });
    rejects(
        "promotions/plan",
        with(&latest, &json!({ "rules": others })),
        "the very rules",
    )
    .await?;
    rejects("promotions/plan", json!({ "at": at, "restore": 999 }), "999").await?;

    // The source of a stopped deployment confirms nothing.
    live.says(0, "deployment stop shop").await?;
    rejects("promotions/plan", latest.clone(), "--source-lost").await?;
    let lost = with(&latest, &json!({ "source_lost": true }));
    let plan = ask("promotions/plan", &lost, "PromotionPlan").await?;
    ensure!(plan["restore"] == id, "{plan}");
    live.says(0, "deployment restart shop").await?;

    ask(
        "promotions",
        &json!({ "at": at, "restore": id, "verify": true }),
        "Restore",
    )
    .await?;
    let is_done = |restore: &Value| (restore["state"] != "running").then(|| restore.clone());
    let show = ["restores", "show", &id.to_string()];
    let done = live.headwater.until("the promotion", &show, is_done).await?;
    ensure!(
        instant_of(&done["plan"]).is_some_and(|reached| reached.to_string() == last)
            && done["verification"]["documents"] == 2,
        "{done}"
    );
    ensure!(count_bills(standby, "asked").await? == 2);
    Ok(())
}
