//! The source of a running backup changes its password, name or address. Either the incarnation continues, or nothing
//! changes.

use anyhow::{Context, Result, ensure};
use bson::{Document, Timestamp, doc};
use headwater_model::{BackupState, Ts};
use headwater_tests::shown::everywhere;
use headwater_tests::verification::{comes_back, set_of, until_complete, until_stored};
use headwater_tests::{Headwater, Mongod, MongodSpec, ReplicaSet, ReplicaSetSpec, TestEnvironment, filler_data, until};
use serde_json::Value;

use super::hosted::ADD_WAITS;

fn uri(source: &ReplicaSet, login: &str, set: &str) -> String {
    format!(
        "mongodb://{login}@{}/?replicaSet={set}&authSource=admin",
        source.member(0).address()
    )
}

/// Name, incarnation and number of snapshots of the only replica set.
async fn summary(headwater: &Headwater) -> Result<(String, u64, usize)> {
    let status = headwater.json(&["status"]).await?;
    let set = set_of(&status).context("no replica set")?;
    let snapshots = headwater.json(&["snapshot", "list", "default"]).await?;
    Ok((
        set["name"].as_str().unwrap_or_default().to_owned(),
        set["incarnation"].as_u64().unwrap_or_default(),
        snapshots.as_array().map_or(0, Vec::len),
    ))
}

async fn refused(headwater: &Headwater, uri: &str, reason: &str) -> Result<()> {
    let before = summary(headwater).await?;
    let ended = headwater.run(["deployment", "update", "default", "--uri", uri]).await?;
    ensure!(ended.code == 5 && ended.stderr.contains(reason), "{ended:?}");
    ensure!(summary(headwater).await? == before, "something was changed");
    Ok(())
}

/// Edits the configuration that the only member of a set has stored. A member can write there only while it runs as a standalone.
async fn edit_stored_configuration(
    source: &mut ReplicaSet,
    edit: impl FnOnce(&mut Document) -> Result<()>,
) -> Result<()> {
    let member = source.member_mut(0);
    member.stop().await?;
    member.spec_mut().replica_set = None;
    member.start_again().await?;

    // An update cannot change the `_id`, which is the name of the set.
    let local = member.client().database("local");
    let stored = local.collection::<Document>("system.replset");
    let mut configuration = stored.find_one_and_delete(doc! {}).await?.context("a configuration")?;
    edit(&mut configuration)?;
    stored.insert_one(&configuration).await?;

    member.stop().await?;
    member.spec_mut().replica_set = Some(configuration.get_str("_id")?.to_owned());
    member.start_again().await
}

/// Renames a set of one member.
pub async fn rename(source: &mut ReplicaSet, to: &str) -> Result<()> {
    edit_stored_configuration(source, |configuration| {
        configuration.insert("_id", to);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_password_another_set_and_a_new_name() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    filler_data::fill(source.client(), 40, 1000).await?;
    let admin = source.client().database("admin");
    let roles = ["backup", "clusterMonitor"].map(|role| doc! { "role": role, "db": "admin" });
    admin
        .run_command(doc! { "createUser": "backup", "pwd": "old", "roles": roles.to_vec() })
        .await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let name = source.name().to_owned();
    let began = tokio::time::Instant::now();
    let added = headwater
        .json(&[
            "deployment",
            "add",
            "default",
            "--uri",
            &uri(&source, "backup:old", &name),
        ])
        .await?;
    ensure!(
        added["replica_sets"].as_array().is_some_and(|sets| sets.len() == 1) || began.elapsed() >= ADD_WAITS,
        "`add` ends when an agent has reached the source: {added}"
    );
    until_complete(&headwater).await?;
    let before = summary(&headwater).await?;

    admin.run_command(doc! { "updateUser": "backup", "pwd": "new" }).await?;
    refused(
        &headwater,
        &uri(&source, "backup:guessed", &name),
        "authentication to the source failed",
    )
    .await?;
    // This is the command that people try first.
    let ended = headwater
        .run([
            "deployment",
            "add",
            "default",
            "--uri",
            &uri(&source, "backup:new", &name),
        ])
        .await?;
    ensure!(ended.code == 0, "{ended:?}");
    ensure!(summary(&headwater).await? == before);
    comes_back(&env, &headwater, &source).await?;

    let other = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    refused(&headwater, &other.uri(), "--new-source").await?;
    refused(&headwater, "mongodb://127.0.0.1:1/?replicaSet=rs0", "not reachable").await?;

    rename(&mut source, "renamed").await?;
    source.primary().await?;
    let moved = headwater
        .json(&[
            "deployment",
            "update",
            "default",
            "--uri",
            &uri(&source, "backup:new", "renamed"),
        ])
        .await?;
    ensure!(moved["resync"] == Value::Bool(false), "{moved}");
    ensure!(summary(&headwater).await? == before, "the store keeps the former name");
    let member = source.member(0).client();
    let written = member
        .database("later")
        .run_command(doc! { "insert": "c", "documents": [{ "_id": 1 }] })
        .await?;
    let time: Timestamp = written.get_timestamp("operationTime")?;
    until_stored(&headwater, Ts::from(time)).await?;

    let error = headwater
        .printed(&format!("deployment update default --uri '{}'", other.uri()), 5)
        .await?;
    let replaced = headwater
        .paste(&error, "deployment update", &[("URI", &other.uri())])
        .await?;
    ensure!(replaced.stdout.contains("a new initial sync begins"), "{replaced:?}");
    until_complete(&headwater).await?;
    let now = summary(&headwater).await?;
    ensure!(
        now.0 == before.0 && now.1 == before.1 + 1 && now.2 > before.2,
        "{before:?}, then {now:?}"
    );

    // The new source is empty, which is a loss until somebody accepts it.
    let listed = headwater.json(&["hold", "list", "default"]).await?;
    ensure!(listed.to_string().contains("5 of 5 collections"), "{listed}");
    for hold in listed[0]["holds"].as_array().into_iter().flatten() {
        let number = hold["number"].to_string();
        headwater
            .json(&["hold", "release", "default", &number, "--yes"])
            .await?;
    }
    comes_back(&env, &headwater, &other).await.map(drop)
}

/// Gives a set of one member another `replicaSetId`, and leaves its oplog as it is.
async fn change_id(source: &mut ReplicaSet) -> Result<()> {
    edit_stored_configuration(source, |configuration| {
        let settings = configuration.get_document_mut("settings")?;
        settings.insert("replicaSetId", bson::oid::ObjectId::new());
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn another_set_with_an_entry_at_the_same_position_is_rejected() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let name = source.name().to_owned();
    let admin = source.client().database("admin");
    let user = doc! { "createUser": "backup", "pwd": "old", "roles": ["backup", "clusterMonitor"] };
    admin.run_command(user).await?;

    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    let old_uri = uri(&source, "backup:old", &name);
    headwater
        .json(&["deployment", "add", "default", "--uri", &old_uri])
        .await?;
    until_complete(&headwater).await?;

    // The new password keeps the stream out, which would see the new id first.
    admin.run_command(doc! { "updateUser": "backup", "pwd": "new" }).await?;
    change_id(&mut source).await?;
    source.primary().await?;
    refused(&headwater, &uri(&source, "backup:new", &name), "replicaSetId").await
}

/// Adds a member that votes and has no data.
async fn add_arbiter(source: &ReplicaSet, arbiter: &Mongod) -> Result<()> {
    let admin = source.member(0).client().database("admin");
    let own_choice = doc! { "setDefaultRWConcern": 1, "defaultWriteConcern": { "w": 1 } };
    admin.run_command(own_choice).await?;
    let mut config = admin
        .run_command(doc! { "replSetGetConfig": 1 })
        .await?
        .get_document("config")?
        .clone();
    config.insert("version", config.get_i32("version")? + 1);
    let member = doc! { "_id": 9, "host": arbiter.address(), "arbiterOnly": true };
    config.get_array_mut("members")?.push(member.into());
    admin.run_command(doc! { "replSetReconfig": config }).await?;
    until("a vote of the arbiter", || async {
        let status = admin.run_command(doc! { "replSetGetStatus": 1 }).await?;
        Ok((status.get_i32("votingMembersCount")? == 3).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_that_no_majority_confirms_are_reported_and_backed_up_later() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let two = ReplicaSetSpec {
        members: 2,
        ..ReplicaSetSpec::three().not_replayable()
    };
    let mut source = env.replica_set(two).await?;
    filler_data::fill(source.client(), 40, 1000).await?;
    let arbiter = MongodSpec {
        replica_set: Some(source.name().to_owned()),
        ..MongodSpec::default()
    };
    let arbiter = env.mongod(arbiter).await?;
    add_arbiter(&source, &arbiter).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    source.member_mut(1).kill()?;
    let documents = vec![doc! { "_id": 1 }];
    let write = doc! { "insert": "c", "documents": documents, "writeConcern": { "w": 1 } };
    source.member(0).client().database("alone").run_command(write).await?;
    let lacks_majority = |status: &Value| {
        let set = set_of(status)?;
        let is_reported = set["problem"]
            .as_str()?
            .contains("no majority of the source's members has acknowledged");
        (is_reported && set["lag_seconds"].as_u64()? > 0).then_some(())
    };
    headwater
        .until("a message about the majority", &["status"], lacks_majority)
        .await?;
    everywhere(&headwater, "default", BackupState::NoMajority).await?;
    source.member_mut(1).start_again().await?;
    comes_back(&env, &headwater, &source).await?;
    let over = |status: &Value| set_of(status)?["problem"].is_null().then_some(());
    headwater.until("the end of the problem", &["status"], over).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_agent_gets_its_first_order_in_the_answer_that_it_waits_for() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    let longest = std::time::Duration::from_millis(headwater_model::limits::ORDERS_MAX_WAIT_MS);
    let request = serde_json::json!({ "agent": "idle", "host": "h", "version": "0.2.0", "wait_ms": u64::MAX });
    let asked = tokio::time::Instant::now();
    let empty = headwater.orders_by_http(&request).await?;
    ensure!(
        empty["deployments"][0].is_null() && asked.elapsed() >= longest,
        "{empty}"
    );

    let asked = tokio::time::Instant::now();
    let add = async {
        tokio::time::sleep(longest / 10).await;
        let add = ["deployment", "add", "shop", "--uri", "mongodb://127.0.0.1:9"];
        headwater.json(&add).await.map(|_| asked.elapsed())
    };
    let (reply, added_after) = tokio::try_join!(headwater.orders_by_http(&request), add)?;
    // On a busy machine the command may end after the wait.
    ensure!(
        reply["deployments"][0]["deployment"] == "shop" || added_after >= longest,
        "{reply}"
    );
    Ok(())
}
