//! One member is not the whole replica set.

use anyhow::{Result, ensure};
use bson::doc;
use headwater_tests::divergence::verify;
use headwater_tests::replica_set::{Role, wait_for_role};
use headwater_tests::until::until_with_backoff;
use headwater_tests::verification::{instant_of, position, until_stored};
use headwater_tests::{Mongod, until};

use crate::setup::case::{Case, count, fill, hidden, reconfigure, run, says};

async fn until_it_has(member: &Mongod, documents: u64) -> Result<()> {
    until("the member to have the documents", || async {
        Ok((count(member.client(), "shop", "orders").await? == documents).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_repaired_from_a_hidden_member() -> Result<()> {
    let case = Case::new().await?;
    fill(case.source.client(), "orders", 0..200).await?;
    let mut member = case.add_member(hidden()).await?;
    until_it_has(&member, 200).await?;
    case.env.expect_error("cannot be compared");
    case.protect_at(&member.uri()).await?;
    member.stop().await?;
    let set = member.spec_mut().replica_set.take();
    member.start_again().await?;
    let delete = doc! { "delete": "orders", "deletes": [{ "q": { "_id": { "$lt": 10 } }, "limit": 0 }] };
    run(member.client(), "shop", delete).await?;
    member.stop().await?;
    member.spec_mut().replica_set = set;
    member.start_again().await?;
    case.stored().await?;
    let (code, view) = verify(&case.headwater, "default", &[]).await?;
    ensure!(
        code != 0 && view.to_string().contains("cannot reach a primary"),
        "{view:#}"
    );
    let at = case.stored().await?;
    let counted = case
        .headwater
        .json(&["query", "default", "shop.orders", "--at", &at, "--count"])
        .await?;
    ensure!(counted["count"] == 200, "{counted:#}");

    let uri = case.source.uri();
    case.headwater
        .paste(
            &view.to_string(),
            "deployment update",
            &[("NAME", "default"), ("URI", &uri)],
        )
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_builds_no_indexes_is_rejected_or_passed_over() -> Result<()> {
    let case = Case::new().await?;
    case.env.expect_error("buildIndexes");
    fill(case.source.client(), "orders", 0..10).await?;
    let index = doc! { "key": { "n": 1 }, "name": "n_1", "unique": true };
    case.run("shop", doc! { "createIndexes": "orders", "indexes": [index] })
        .await?;
    let member = case
        .add_member(doc! { "buildIndexes": false, "priority": 0, "votes": 0 })
        .await?;
    until_it_has(&member, 10).await?;
    case.protect().await?;
    let dump = case.path("dump")?;
    says(&case.restore(&["--to-dir", &dump]).await?, 0, &[])?;
    let metadata = std::fs::read_to_string(format!("{dump}/shop/orders.metadata.json"))?;
    ensure!(metadata.contains("n_1"), "{metadata}");
    let alone = case
        .headwater
        .run(["deployment", "add", "alone", "--uri", &member.uri()])
        .await?;
    says(&alone, 0, &["was not reached", "buildIndexes"])
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_of_a_hidden_member_counts_from_the_primary() -> Result<()> {
    let case = Case::new().await?;
    let member = case.add_member(hidden()).await?;
    case.protect_at(&member.uri()).await?;
    let written = case.source.mark("written").await?;
    let snapshot = case.headwater.json(&["snapshot", "take", "--wait"]).await?;
    ensure!(instant_of(&snapshot) >= Some(written), "{snapshot:#}");
    reconfigure(case.source.client(), |members| {
        if let Some(member) = members[1].as_document_mut() {
            member.insert("secondaryDelaySecs", 3600);
        }
    })
    .await?;
    let status = until_with_backoff("the source to be 20 s ahead", || async {
        let now = u64::from(case.source.mark("later").await?.seconds());
        let status = case.until_status("a status", |_| true).await?;
        Ok(position(&status["tip"])
            .filter(|(tip, _)| now >= tip + 20)
            .map(|_| status))
    })
    .await?;
    let lag = status["lag_seconds"].as_u64();
    ensure!(lag >= Some(10) && status["state"] != "no_majority", "{status:#}");
    let plan = case.restore_at("latest", &["--to-archive", "-", "--dry-run"]).await?;
    // The daemon knows that address from `only_secondary` in the agent's reports.
    says(&plan, 0, &[" s old", &member.address()])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_agent_finds_a_set_whose_members_were_all_replaced() -> Result<()> {
    let mut case = Case::new().await?;
    case.protect().await?;
    let new = case.add_member(doc! { "priority": 2 }).await?;
    until("the new member to be the primary", || async {
        Ok(run(new.client(), "admin", doc! { "replSetStepUp": 1 }).await.ok())
    })
    .await?;
    wait_for_role(&new, Role::Primary).await?;
    reconfigure(new.client(), |members| _ = members.remove(0)).await?;
    let written = async |id| {
        let reply = run(
            new.client(),
            "shop",
            doc! { "insert": "orders", "documents": [{ "_id": id }] },
        )
        .await?;
        anyhow::Ok(reply.get_timestamp("operationTime")?.into())
    };
    until_stored(&case.headwater, written(1).await?).await?;
    case.source.member_mut(0).kill()?;
    case.headwater.agent()?.kill()?;
    case.headwater.start_agent().await?;
    until_stored(&case.headwater, written(2).await?).await?;
    case.headwater
        .json(&["diff", "--from", "latest", "--to", "source"])
        .await?;
    case.until_status("the first incarnation", |set| set["incarnation"] == 1)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn syncing_the_only_member_again_costs_no_initial_sync() -> Result<()> {
    let case = Case::new().await?;
    let mut member = case.add_member(hidden()).await?;
    case.protect_at(&member.uri()).await?;

    member.kill()?;
    std::fs::remove_dir_all(member.data())?;
    std::fs::create_dir(member.data())?;
    fill(case.source.client(), "orders", 0..100).await?;
    let during = case.source.mark("during the chore").await?.to_string();
    fill(case.source.client(), "orders", 100..200).await?;
    member.start_again().await?;
    wait_for_role(&member, Role::Secondary).await?;

    case.stored().await?;
    let status = case.until_status("a status", |_| true).await?;
    ensure!(status["incarnation"] == 1, "{status:#}");
    let query = ["query", "default", "shop.orders", "--at", &during, "--count"];
    let counted = case.headwater.json(&query).await?;
    ensure!(counted["count"] == 100, "{counted:#}");

    until("the agent to tail the hidden member again", || async {
        let tails = doc! { "currentOp": 1, "appName": "headwater-agent", "op": "getmore", "ns": "local.oplog.rs" };
        let reply = run(member.client(), "admin", tails).await?;
        Ok((!reply.get_array("inprog")?.is_empty()).then_some(()))
    })
    .await
}
