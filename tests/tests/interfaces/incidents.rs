//! Finding an incident, and selecting its changes: by commands and by HTTP.

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use serde_json::json;

use crate::live::Live;
use crate::past::{answer, each, position, read};

/// More kinds of changes than the table of `changes` shows by default.
const COLLECTIONS: usize = 10;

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
    let has_all = |table: &str| (0..COLLECTIONS).all(|number| table.contains(&format!("club.ordinary{number}")));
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

    let undo = format!("undo shop --incident {id} --to-uri {} --yes", live.source.uri());
    live.says(0, &undo).await?;
    ensure!(offers.count_documents(doc! {}).await? == 5);
    Ok(())
}
