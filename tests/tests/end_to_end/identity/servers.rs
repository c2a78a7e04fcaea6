//! Which server a connection string reaches, and whether that is the source.

use anyhow::{Result, ensure};
use bson::doc;
use headwater_tests::ports::free_port;
use headwater_tests::replica_set::{Role, wait_for_role};
use headwater_tests::slow_link::SlowLink;
use headwater_tests::{Cluster, Headwater, Mongod, TestEnvironment};
use mongodb::Client;

use super::{redirected, until_protected};
use crate::setup::case::{Case, count, fill, hidden, names, run, says, server};
use crate::setup::shop::{ask, ends, succeeds};

/// A set with the name of the source, whose member announces an address that leads to the source, as in a container.
async fn container(case: &Case) -> Result<(Mongod, SlowLink)> {
    let scratch = case.env.mongod(case.source.spec().mongod.clone()).await?;
    let link = SlowLink::to(scratch.port()).await?;
    let config = doc! { "_id": case.source.name(), "members": [{ "_id": 0, "host": link.address() }] };
    run(scratch.client(), "admin", doc! { "replSetInitiate": config }).await?;
    wait_for_role(&scratch, Role::Primary).await?;
    let link = redirected(link, case.source.member(0).port()).await?;
    Ok((scratch, link))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_a_source_and_a_store_are_the_server_that_their_string_names() -> Result<()> {
    let case = Case::new().await?;
    let (production, (scratch, link)) = (case.source.client(), container(&case).await?);
    fill(production, "orders", 0..100).await?;
    case.protect().await?;
    let before = case.stored().await?;
    fill(production, "orders", 100..150).await?;

    let named = format!("mongodb://{}/", scratch.address());
    for uri in [named.clone(), format!("{named}?replicaSet=rs0")] {
        let ended = case.restore_at(&before, &["--drop", "--to-uri", &uri]).await?;
        assert_eq!(count(production, "shop", "orders").await?, 150, "{uri}");
        assert_eq!(count(scratch.client(), "shop", "orders").await?, 100, "{uri}");
        says(
            &ended,
            0,
            &["which is another server from here", "primary of replica set rs0"],
        )?;
        ensure!(!ended.stderr.contains("the source of"), "{ended:?}");
    }

    // Another name of the source, and a host that is down, still lead to the source.
    let (alias, down) = (link.address(), format!("127.0.0.1:{}", free_port()?));
    for hosts in [alias.clone(), format!("{down},{alias}")] {
        let uri = format!("mongodb://{hosts}/");
        let plan = case
            .restore_at(&before, &["--drop", "--dry-run", "--to-uri", &uri])
            .await?;
        let server = format!(
            "{}, primary of replica set rs0: this is the source of default",
            case.source.member(0).address()
        );
        says(&plan, 0, &[&server])?;
    }

    ask(&case.headwater, &format!("deployment add scratch --uri {named}")).await?;
    let plan = succeeds(
        &case.headwater,
        &format!("restore scratch --at latest --dry-run --to-dir {}", case.path("dump")?),
    )
    .await?;
    assert_eq!(plan["namespaces"][0]["documents"], 100, "{plan}");

    let mut other = case.env.headwater()?.with_store(&format!("{named}backups"));
    other.start_daemon().await?;
    ensure!(names(production, "backups").await?.is_empty() && !names(scratch.client(), "backups").await?.is_empty());
    Ok(())
}

/// Deletes ten orders at the source. Requires that `undo` and `rewind` reject `copy`, and write there only with the flag.
async fn writes_only_to_the_source(headwater: &Headwater, source_uri: &str, copy_uri: &str, since: &str) -> Result<()> {
    let (source, copy) = (
        Client::with_uri_str(source_uri).await?,
        Client::with_uri_str(copy_uri).await?,
    );
    let undo = format!("undo default --ns shop.orders --op delete --since {since} --yes --to-uri");
    let rewind = format!("rewind default --ns shop.orders --to {since} --yes --to-uri");
    let deletion = doc! { "delete": "orders", "deletes": [{ "q": { "_id": { "$lt": 10 } }, "limit": 0 }], "writeConcern": { "w": "majority" } };
    run(&source, "shop", deletion.clone()).await?;
    for command in [&undo, &rewind] {
        run(&copy, "shop", deletion.clone()).await?;
        ends(
            headwater,
            &format!("{command} {copy_uri}"),
            5,
            "is not the source of default",
        )
        .await?;
        assert_eq!(count(&copy, "shop", "orders").await?, 90, "{command}");
        ask(headwater, &format!("{command} {copy_uri} --allow-other-server")).await?;
        assert_eq!(count(&copy, "shop", "orders").await?, 100, "{command}");
    }
    assert_eq!(count(&source, "shop", "orders").await?, 90);
    let done = ask(headwater, &format!("{undo} {source_uri}")).await?;
    ensure!(
        done["server"]["source_of"] == "default" && !done.to_string().contains("no agent can"),
        "{done}"
    );
    assert_eq!(count(&source, "shop", "orders").await?, 100);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_tells_a_replica_set_from_its_copy() -> Result<()> {
    let case = Case::new().await?;
    fill(case.source.client(), "orders", 0..100).await?;
    case.protect().await?;
    let (since, files) = (case.stored().await?, case.path("data")?);
    let mut staging = case.env.mongod(case.source.spec().mongod.clone()).await?;
    let directory = [
        "--to-dbpath",
        &files,
        "--replica-set",
        "rs0",
        "--member",
        &staging.address(),
    ];
    says(&case.restore_at(&since, &directory).await?, 0, &[])?;
    super::replace_files(&mut staging, files.as_ref()).await?;
    wait_for_role(&staging, Role::Primary).await?;
    writes_only_to_the_source(&case.headwater, &case.source.uri(), &staging.uri(), &since).await?;

    // An agent that reads only a hidden member cannot see the session, so the terms decide.
    let member = case.add_member(hidden()).await?;
    succeeds(
        &case.headwater,
        &format!("deployment update default --uri {}", member.uri()),
    )
    .await?;
    let undo = format!("undo default --ns shop.orders --since {since} --dry-run --to-uri");
    headwater_tests::until("the agent to read the hidden member", || async {
        let line = format!("{undo} {}", case.source.uri());
        Ok(ends(&case.headwater, &line, 0, "no agent can confirm").await.ok())
    })
    .await?;
    ends(
        &case.headwater,
        &format!("{undo} {}", staging.uri()),
        5,
        "is not the source",
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_tells_a_sharded_cluster_from_its_copy() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let spec = server(&xtask::mongod::default_release());
    let (cluster, mut staging) = tokio::try_join!(
        Cluster::start_with(&env, 1, spec.clone()),
        Cluster::apart(&env, 1, spec)
    )?;
    fill(&Client::with_uri_str(cluster.uri()).await?, "orders", 0..100).await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    ask(&headwater, &format!("deployment add default --uri {}", cluster.uri())).await?;
    until_protected(&headwater, 2).await?;
    let since = super::sources::latest(&env, &headwater).await?;
    super::sources::restore_onto(&env, &headwater, &mut staging, &since).await?;
    writes_only_to_the_source(&headwater, &cluster.uri(), &staging.uri(), &since).await
}
