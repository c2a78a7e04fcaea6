//! Finding an incident, and selecting its changes: by commands and by HTTP.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use serde_json::json;

use crate::live::Live;
use crate::past::{answer, each, position, read};

/// More kinds of changes than the table of `changes` shows by default.
const COLLECTIONS: usize = 20;
/// A pause of more than five seconds ends a row.
const PAUSE: Duration = Duration::from_millis(5500);

/// A dropped collection among ordinary writes.
pub async fn found(live: &Live) -> Result<()> {
    let club = live.source.client().database("club");
    let offers = club.collection::<Document>("offers");
    offers.insert_many((0..5).map(|id| doc! { "_id": id })).await?;
    live.says(0, "snapshot take shop --wait").await?;

    let before = live.source.mark("before the incident").await?.to_string();
    for number in 0..COLLECTIONS {
        club.collection(&format!("ordinary{number}"))
            .insert_one(doc! {})
            .await?;
    }
    offers.drop().await?;
    live.until_stored("after the incident").await?;

    let folded = live.says(0, &format!("changes shop --since {before}")).await?.stdout;
    let all = live
        .says(0, &format!("changes shop --since {before} --all"))
        .await?
        .stdout;
    // Below the table, the incident names the other changes of its seconds. On a fast machine, those are all.
    let has_all = |output: &str| {
        let table = output.split("\n\n").next().unwrap_or_default();
        (0..COLLECTIONS).all(|number| table.contains(&format!("club.ordinary{number}")))
    };
    ensure!(has_all(&all) && !has_all(&folded), "{all}\n{folded}");

    for find_incidents in [false, true] {
        let request = json!({ "since": position(&before)?, "find_incidents": find_incidents });
        let lines = answer(live, "changes", &request).await?;
        ensure!(lines.all("incident")[0].is_object() == find_incidents, "{lines:?}");
    }

    let changes = live.headwater.json(&["changes", "shop", "--since", &before]).await?;
    let id = changes["incidents"][0]["id"]
        .as_str()
        .with_context(|| format!("no incident: {changes}"))?;
    let by_command = read(live, "changes --incident", &format!("{id} shop")).await?;
    let by_http = answer(live, "changes", &json!({ "incident": id })).await?;
    for bursts in [&by_command["bursts"], &by_http.all("burst")] {
        ensure!(each(bursts, "namespace") == json!(["club.offers"]), "{bursts}");
    }

    let rows = each(&changes["bursts"], "row");
    let rows = Vec::from_iter(rows.as_array().into_iter().flatten().filter_map(|row| row.as_str()));
    let (dropped, ordinary) = rows.split_last().context("no rows")?;
    let except = format!("--except-row {}", ordinary.join(","));
    let others = format!("{} --since {before}", ordinary.join(","));
    for (command, arguments) in [("changes --row", *dropped), ("changes --except-row", others.as_str())] {
        let found = read(live, command, &format!("{arguments} shop")).await?;
        ensure!(each(&found["bursts"], "row") == json!([dropped]), "{found}");
    }
    let without_ordinary = json!({ "since": position(&before)?, "except_rows": ordinary, "fold": true });
    for request in [json!({ "rows": [dropped] }), without_ordinary] {
        let found = answer(live, "changes", &request).await?.all("burst");
        ensure!(each(&found, "row") == json!([dropped]), "{found}");
    }

    let uri = live.source.uri();
    let plan = live
        .says(0, &format!("undo shop --row {dropped} --to-uri {uri} --dry-run"))
        .await?;
    ensure!(plan.stdout.contains("5 documents"), "{plan:?}");
    live.says(0, &format!("undo shop --incident {id} {except} --to-uri {uri} --yes"))
        .await?;
    ensure!(offers.count_documents(doc! {}).await? == 5);
    Ok(())
}

/// Two ordinary writes with a pause are two rows, unless the table is folded.
pub async fn folded(live: &Live) -> Result<()> {
    let visits = live.source.client().database("club").collection::<Document>("visits");
    let since = position(&live.source.mark("before the visits").await?.to_string())?;
    visits.insert_one(doc! {}).await?;
    tokio::time::sleep(PAUSE).await;
    visits.insert_one(doc! {}).await?;
    live.until_stored("after the visits").await?;

    for (fold, counts) in [(false, json!([1, 1])), (true, json!([2]))] {
        let request = json!({ "since": since, "namespaces": ["club.visits"], "operations": ["insert"], "fold": fold });
        let rows = answer(live, "changes", &request).await?.all("burst");
        ensure!(each(&rows, "count") == counts, "{request}: {rows}");
    }
    Ok(())
}
