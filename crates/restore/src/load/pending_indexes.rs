//! Builds the indexes that a data directory lacks, on a server that runs on it.

use bson::doc;
use headwater_dbpath::Definition;
use headwater_point_in_time::naming::Chosen;
use headwater_point_in_time::routing::Shards;

use super::create::plan_creation;
use super::features::Features;
use super::target::majority;
use super::{LoadError, Target};

/// Builds the indexes of these collections, which must exist with the UUIDs of the backup. `on_start` gets the name of each
/// collection. Returns what the server has rejected. The server waits for a build that is running, and repeats one that has failed.
/// A second call changes nothing. `set` is the replica set of the directory, if its server runs as a standalone.
pub async fn build_indexes(
    chosen: &Chosen,
    target: &Target,
    set: &str,
    on_start: impl Fn(&str),
) -> Result<Vec<String>, LoadError> {
    let about = target.about().await?;
    let features = Features::of(&about);

    // On the wrong server, `createIndexes` would create the collections.
    for item in &chosen.items {
        let name = item.to_data();
        let found = target.existing_items(&name.db, &[&name.coll]).await?;
        if found.first().and_then(|existing| existing.uuid.clone()) != item.uuid().map(|uuid| uuid.to_string()) {
            return Err(target.unfit(format!(
                "it lacks the restored {}; specify the server that runs on the directory",
                item.to
            )));
        }
    }

    if !runs_on_written_directory(target, about.sharded, set).await? {
        return Err(
            target.unfit("it does not run on a restored directory, and may be the source; specify the new server")
        );
    }

    let mut left_out = Vec::new();
    for item in &chosen.items {
        let to = &item.to;
        let plan = plan_creation(item, &item.to, features);
        left_out.extend(plan.left_out.iter().map(|(what, reason)| format!("{what}: {reason}")));
        on_start(&to.to_string());

        let about = &about;
        let create = |indexes: Vec<bson::Document>| async move {
            let mut command = doc! { "createIndexes": &to.coll, "indexes": indexes, "writeConcern": majority() };
            if about.in_a_set || about.sharded {
                // The default waits for every voting member.
                command.insert("commitQuorum", "majority");
            }
            let reply = target.try_run(&to.db, &command).await;
            reply
                .map(drop)
                .map_err(|error| target.definition_error(&format!("createIndexes of {to}"), &error))
        };
        let reject = |what, reason| left_out.push(format!("{what}: {reason}"));
        super::finish::create_accepted_indexes(to, plan.indexes, create, reject).await?;
    }
    Ok(left_out)
}

/// Tells the new server from the source by the UUID of `admin.system.version`, which a written directory derives from the name of
/// its replica set. The restored collections have the same UUIDs on both.
///
/// This is only a precaution: a server passes if it does not tell its config servers, or does not list that collection.
async fn runs_on_written_directory(target: &Target, is_mongos: bool, directory_set: &str) -> Result<bool, LoadError> {
    let reported_set = if is_mongos {
        // A mongos shows the database `admin` of its config servers.
        let reply = target
            .ask("admin", &doc! { "getShardMap": 1 })
            .await?
            .unwrap_or_default();
        match reply.get_document("map").and_then(|map| map.get_str("config")) {
            Ok(config) => Shards::set_of(config).to_owned(),
            Err(_) => return Ok(true),
        }
    } else {
        let hello = target.run("admin", &doc! { "hello": 1 }).await?;
        hello.get_str("setName").unwrap_or_default().to_owned()
    };

    // A directory for a standalone server has no set. One for a member may also run as a standalone, which reports none.
    let sets = ["", directory_set, &reported_set];
    let generated_uuids = sets.map(|set| {
        let definition = Definition::generated("admin", "system.version", set.as_bytes());
        Some(definition.uuid.to_string())
    });
    let existing = target.existing_items("admin", &["system.version"]).await?;
    Ok(existing.iter().all(|found| generated_uuids.contains(&found.uuid)))
}
