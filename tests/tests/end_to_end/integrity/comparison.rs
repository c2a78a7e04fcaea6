//! The backup is compared with its source, by real processes. Differences that no oplog entry explains are found and
//! repaired, and nothing else is reported, whatever is written meanwhile.

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::divergence::{DB, DIFFERENCES, alone, caught_up, diverged, finds_nothing, repair, verify};
use headwater_tests::verification::{instant_of, until_complete};
use headwater_tests::{ReplicaSet, ReplicaSetSpec, TestEnvironment, Workload, WorkloadSpec, until};
use mongodb::options::ReadConcern;
use serde_json::Value;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes over a minute; the gate has the hold, and a simulated repair"]
async fn a_source_that_was_changed_past_its_oplog_is_noticed_and_copied_again() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let uri = source.uri();
    let mut headwater = diverged(&env, &mut source, &uri).await?;
    let before = caught_up(&headwater, &source).await?.to_string();

    // The document in the collection that the backup lacks is found only after that collection was added.
    let (code, view) = verify(&headwater, "default", &["--dry-run"]).await?;
    ensure!(code == 10 && view["faults"] == DIFFERENCES - 1, "{view:#}");
    let status = headwater.json(&["status"]).await?;
    ensure!(status["deployments"][0]["state"] == "damaged", "{status:#}");

    let findings = repair(&env, &headwater, &source, WorkloadSpec::seeded(3)).await?;
    for expected in [
        "compared.orders: the document with _id 0 has different contents at the source, and 29 more differ; repaired \
         at",
        "compared.added: the document with _id 1 is missing in the backup",
        "compared.log: the index size_1 is missing in the backup",
        "compared.system.views: the view with _id",
    ] {
        ensure!(findings.contains(expected), "{expected:?} is not in {findings}");
    }
    let has_example = |alerts: &Value| {
        alerts
            .to_string()
            .contains("differed from its oplog (compared.")
            .then_some(())
    };
    headwater.until("an alert", &["alerts", "list"], has_example).await?;
    let status = headwater.run(["status"]).await?.stdout;
    ensure!(status.contains("compared with the source: default/"), "{status}");
    let known = headwater.json(&["verify", "status", "default"]).await?;
    ensure!(known["damage"].as_array().is_some_and(Vec::is_empty), "{known:#}");

    headwater.daemon()?.kill()?;
    headwater.start_quickstart(&uri, "default").await?;
    caught_up(&headwater, &source).await?;
    finds_nothing(&headwater, "default").await?;

    let timeline = headwater.json(&["timeline", "default"]).await?;
    ensure!(
        timeline["ranges"].as_array().is_some_and(|all| all.len() == 1),
        "{timeline:#}"
    );
    let snapshots = timeline["snapshots"].as_array().context("no snapshots")?;
    let last = snapshots
        .iter()
        .rfind(|one| one["reason"] == "repair")
        .context("no repair")?;
    ensure!(snapshots[0]["differed_until"] == last["at"], "{timeline:#}");
    let repaired = instant_of(last).context("no instant")?.to_string();
    let plan = |at| ["restore", "default", "--at", at, "--to-archive", "-", "--dry-run"];
    let early = headwater.json(&plan(&before)).await?["notes"].to_string();
    ensure!(
        early.contains(&format!("differed from the source until {repaired}")),
        "{early}"
    );

    // Reading that instant warns too, and a rewind must not write the old differences into the source.
    let rewind = format!("rewind default --ns compared.orders --to {before} --to-uri {uri}");
    for (line, code) in [
        (format!("query compared.orders --at {before}"), 0),
        (format!("diff --ns compared.orders --from {before}"), 0),
        (format!("{rewind} --only deleted --dry-run"), 0),
        (format!("{rewind} --yes"), 5),
    ] {
        let ended = headwater.run(line.split(' ')).await?;
        ensure!(
            ended.code == code && ended.stderr.contains("differed from the source until"),
            "{line}: {ended:?}"
        );
    }

    // An earlier snapshot with the oplog would give the same instant without the repair.
    let ended = headwater
        .run(["verify", "restore", "default", "--at", &repaired])
        .await?;
    ensure!(
        ended.code == 1 && ended.stderr.contains("needs two images"),
        "{}",
        ended.stderr
    );
    Ok(())
}

async fn insert_on_all_members(source: &ReplicaSet, id: i32) -> Result<()> {
    // Without a limit the insert would wait forever for a member that has ended.
    let concern = doc! { "w": 3, "wtimeout": 120_000 };
    let insert = doc! { "insert": "orders", "documents": [{ "_id": id }], "writeConcern": concern };
    let answer = source.client().database(DB).run_command(insert).await?;
    ensure!(!answer.contains_key("writeConcernError"), "{answer}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_only_secondaries_have_lost_stays_in_the_backup() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut source = env.replica_set(ReplicaSetSpec::three().not_replayable()).await?;
    insert_on_all_members(&source, 7).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    let primary = source.primary().await?;
    let damaged = (primary + 1) % 3;
    // Without its replica set, a member has only what it knew to be majority-committed.
    let orders = source
        .member(damaged)
        .client()
        .database(DB)
        .collection::<Document>("orders");
    until("the secondary to know that a majority has the document", || async {
        Ok(orders.find_one(doc! {}).read_concern(ReadConcern::majority()).await?)
    })
    .await?;
    alone(&mut source, damaged, async |db| {
        let deleted = db.collection::<Document>("orders").delete_one(doc! {}).await?;
        ensure!(deleted.deleted_count == 1);
        Ok(())
    })
    .await?;
    insert_on_all_members(&source, 8).await?;
    let freeze = doc! { "replSetFreeze": 600 };
    source
        .member(damaged)
        .client()
        .database("admin")
        .run_command(freeze)
        .await?;
    let intact = 3 - damaged - source.primary().await?;
    source.member_mut(intact).kill()?;
    caught_up(&headwater, &source).await?;
    // The agent reads the primary until its driver has noticed that the secondary is back.
    let is_reported = |view: &Value| {
        let findings = view["findings"].to_string();
        findings.contains("_id 7 differed on a secondary only").then_some(())
    };
    headwater
        .until("the remark", &["verify", "source", "default"], is_reported)
        .await?;
    let snapshots = headwater.json(&["snapshot", "list", "default"]).await?.to_string();
    ensure!(!snapshots.contains("repair"), "{snapshots}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; the simulation compares under load too"]
async fn writes_of_every_kind_are_no_difference() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    let workload = Workload::start(&source, WorkloadSpec::seeded(11)).await?;
    for round in 1..=3 {
        workload.reach(round * 1500).await?;
        finds_nothing(&headwater, "default").await?;
    }
    workload.stop().await?;
    Ok(())
}
