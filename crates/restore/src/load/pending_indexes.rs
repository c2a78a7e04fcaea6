//! Builds the indexes that a data directory lacks, on a server that runs on it.

use bson::doc;
use headwater_dbpath::Definition;

use super::create::making;
use super::features::Features;
use super::target::majority;
use super::{LoadFault, Target};
use crate::naming::Chosen;

/// Builds the indexes of these collections, which must exist with the UUIDs of the backup. `begins` hears the name of each
/// collection. Returns what the server has rejected. A second call changes nothing.
pub async fn build_indexes(chosen: &Chosen, target: &Target, begins: impl Fn(&str)) -> Result<Vec<String>, LoadFault> {
    let about = target.about().await?;
    let features = Features::of(&about);
    // On the wrong server, `createIndexes` would create the collections.
    for item in &chosen.items {
        let name = item.to_data();
        let found = target.there(&name.db, &[&name.coll]).await?;
        if found.first().and_then(|one| one.uuid.clone()) != item.uuid().map(|uuid| uuid.to_string()) {
            return Err(target.unfit(format!(
                "it lacks the restored {}; specify the server that runs on the directory",
                item.to
            )));
        }
    }
    if !about.sharded && !runs_on_written_directory(target).await? {
        return Err(
            target.unfit("it does not run on a restored directory, and may be the source; specify the new server")
        );
    }
    let mut left_out = Vec::new();
    for item in &chosen.items {
        let (to, plan) = (&item.to, making(item, &item.to, features));
        left_out.extend(plan.left_out.iter().map(|(what, why)| format!("{what}: {why}")));
        begins(&to.to_string());
        let create = |indexes: Vec<bson::Document>| async move {
            let command = doc! { "createIndexes": &to.coll, "indexes": indexes, "writeConcern": majority() };
            let reply = target.try_run(&to.db, &command).await;
            reply
                .map(drop)
                .map_err(|e| target.definition_fault(&format!("createIndexes of {to}"), &e))
        };
        let reject = |what, why| left_out.push(format!("{what}: {why}"));
        super::finish::all_but_rejected(to, plan.indexes, create, reject).await?;
    }
    Ok(left_out)
}

/// The source has the same UUIDs, except for the collections that were made for the directory.
async fn runs_on_written_directory(target: &Target) -> Result<bool, LoadFault> {
    let hello = target.run("admin", &doc! { "hello": 1 }).await?;
    let sets = ["", hello.get_str("setName").unwrap_or_default()];
    let made = sets.map(|set| {
        Some(
            Definition::generated("admin", "system.version", set.as_bytes())
                .uuid
                .to_string(),
        )
    });
    Ok(target
        .there("admin", &["system.version"])
        .await?
        .iter()
        .all(|found| made.contains(&found.uuid)))
}
