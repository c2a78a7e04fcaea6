//! Follows what Headwater prints about a standalone server with a root password, until that is backed up.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_protocol::diagnosis::Severity;
use headwater_tests::verification::{set_of, until_complete, until_stored};
use headwater_tests::{Headwater, Mongod, MongodSpec, TestEnvironment, until};
use mongodb::Client;
use serde_json::Value;

use super::SECRET;
use super::doctor::{doctor, has};

/// A standalone server with access control, and one order in `shop`.
pub async fn with_root_password(env: &TestEnvironment) -> Result<Mongod> {
    let spec = MongodSpec::default().parameter("diagnosticDataCollectionEnabled", true);
    let server = env.mongod(spec.arguments(&["--auth"])).await?;
    let user = doc! { "createUser": "root", "pwd": SECRET, "roles": ["root"] };
    server.client().database("admin").run_command(user).await?;
    add_order(&server).await?;
    Ok(server)
}

pub async fn as_root(server: &Mongod) -> Result<Client> {
    Ok(Client::with_uri_str(server.uri().replace("://", &format!("://root:{SECRET}@"))).await?)
}

pub async fn add_order(server: &Mongod) -> Result<()> {
    let client = as_root(server).await?;
    until("a writable server", || async {
        let hello = client.database("admin").run_command(doc! { "hello": 1 }).await?;
        Ok(hello.get_bool("isWritablePrimary")?.then_some(()))
    })
    .await?;
    client
        .database("shop")
        .collection("orders")
        .insert_one(doc! { "total": 3 })
        .await?;
    Ok(())
}

/// The command that mongosh sends for the `rs.initiate(…)` in a text. Its argument is valid YAML.
pub fn initiation(text: &str) -> Result<Document> {
    let config: Value = serde_saphyr::from_str(between(text, "rs.initiate(", ")")?)?;
    let config: Document = serde_json::from_value(config)?;
    Ok(doc! { "replSetInitiate": config })
}

/// Sends the [`initiation`] of a text as root.
pub async fn initiate(server: &Mongod, text: &str) -> Result<()> {
    as_root(server)
        .await?
        .database("admin")
        .run_command(initiation(text)?)
        .await?;
    Ok(())
}

/// Gives the only member another address, as `rs.reconfig` does with `force`.
async fn readdress(server: &Mongod, host: &str) -> Result<()> {
    let admin = as_root(server).await?.database("admin");
    let reply = admin.run_command(doc! { "replSetGetConfig": 1 }).await?;
    let mut config = reply.get_document("config")?.clone();
    config.get_array_mut("members")?[0]
        .as_document_mut()
        .context("no member")?
        .insert("host", host);
    admin
        .run_command(doc! { "replSetReconfig": config, "force": true })
        .await?;
    Ok(())
}

fn between<'a>(text: &'a str, before: &str, after: &str) -> Result<&'a str> {
    let found = text.split_once(before).and_then(|(_, rest)| rest.split_once(after));
    Ok(found.with_context(|| format!("no {before}…{after} in: {text}"))?.0)
}

/// Waits for a problem with these words.
async fn problem(headwater: &Headwater, words: &str) -> Result<String> {
    let reason = |view: &Value| {
        let reason = view["backup"]["troubles"][0]["reason"].as_str()?;
        reason.contains(words).then(|| reason.to_owned())
    };
    headwater.until(words, &["deployment", "show", "default"], reason).await
}

/// What a new initial sync would change.
pub async fn origin(headwater: &Headwater) -> Result<[Value; 2]> {
    until_complete(headwater).await?;
    let status = headwater.json(&["status"]).await?;
    let set = set_of(&status).context("no replica set")?;
    Ok([set["incarnation"].clone(), set["restorable"]["from"].clone()])
}

/// Writes to the source, and waits until that can be restored.
pub async fn continues(headwater: &Headwater, server: &Mongod) -> Result<()> {
    add_order(server).await?;
    let reply = as_root(server)
        .await?
        .database("admin")
        .run_command(doc! { "hello": 1 })
        .await?;
    let written = reply
        .get_document("lastWrite")?
        .get_document("opTime")?
        .get_timestamp("ts")?;
    until_stored(headwater, written.into()).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes two minutes; the gate protects a converted server"]
async fn the_printed_conversion_works_and_so_does_the_fix_for_a_new_address() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut server = with_root_password(&env).await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;

    // With the name of a set, the driver hides a standalone.
    let uri = format!("mongodb://root:{SECRET}@{}/?replicaSet=shop", server.address());
    let add = ["deployment", "add", "default", "--uri", &uri];
    headwater.run(add).await?;
    let advice = problem(&headwater, "replica set").await?;
    let added = headwater.run(add).await?;
    ensure!(added.code == 12 && added.stdout.contains("standalone"), "{added:?}");

    ensure!(
        Command::new("sh")
            .args(["-c", between(&advice, "run `", "`")?])
            .status()?
            .success()
    );
    server.stop().await?;
    let flags = between(&advice, "server with `", "`")?.split(' ').map(str::to_owned);
    server.spec_mut().arguments.extend(flags);
    server.start_again().await?;
    problem(&headwater, "is not initiated;").await?;
    headwater.json(&add).await?;

    initiate(&server, &advice).await?;
    let before = origin(&headwater).await?;
    has(
        &doctor(&headwater, &[]).await?,
        "store",
        Severity::Warning,
        "own machine",
    )?;

    // The set gets an address that the server lacks at its next start, like the host name of a former container.
    server.stop().await?;
    let directory = server.data().parent().context("no directory")?.to_owned();
    let mut moved = Mongod::start(server.spec().clone(), directory).await?;
    until("the configuration", || async {
        Ok(readdress(&moved, &moved.address()).await.ok())
    })
    .await?;
    moved.stop().await?;

    server.start_again().await?;
    let advice = problem(&headwater, &format!("lists only {}", moved.address())).await?;
    readdress(&server, between(&advice, "c.members[0].host = \"", "\"")?).await?;
    continues(&headwater, &server).await?;
    assert_eq!(origin(&headwater).await?, before);
    Ok(())
}
