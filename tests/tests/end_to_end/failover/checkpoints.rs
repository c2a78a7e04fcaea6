//! Checkpoints of a sharded cluster whose leader is killed in the middle.

use anyhow::{Context, Result, ensure};
use headwater_tests::bank::observe::{NO_LATER_CHECKPOINTS, ask, outcome, position, until_complete};
use headwater_tests::bank::restored::Restored;
use headwater_tests::bank::{Bank, NS, Truth, add};
use headwater_tests::{Cluster, TestEnvironment, ThreeDaemons, Transaction};
use serde_json::Value;

/// Kills the leader and waits for another one. Returns the index of the killed daemon.
async fn lose_the_leader(trio: &mut ThreeDaemons) -> Result<usize> {
    let leader = trio.leader().await?;
    let old = trio.node_at(leader).await?;
    trio.daemon(leader)?.kill()?;
    let another = |view: &Value| (view.get("leader")?.as_u64()? != old).then_some(());
    trio.until("another leader", &["cluster", "status"], another).await?;
    Ok(leader)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_dies_between_asked_and_sealed_changes_nothing() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let cluster = Cluster::start(&env, 2).await?;
    let mut router = cluster.router().await?;
    let bank = Bank { shards: 2, each: 3 };
    bank.open(&mut router).await?;
    let mut trio = ThreeDaemons::start(env.headwater()?, 3).await?;
    let uri = cluster.uri();
    trio.commands()
        .json(&["deployment", "add", "shop", "--uri", &uri, NO_LATER_CHECKPOINTS])
        .await?;
    for agent in 0..2 {
        trio.start_agent(agent)?;
    }
    until_complete(trio.commands(), 3).await.with_context(|| trio.logs())?;
    // Otherwise the first scheduled checkpoint may start when none can be completed, and block the requested one. (Each
    // member also takes a snapshot of its own, as soon as its initial sync is complete.)
    let is_whole =
        |one: &Value| one["complete"] == true && one["members"].as_array().is_some_and(|all| !all.is_empty());
    let first = |list: &Value| list.as_array()?.iter().any(is_whole).then_some(());
    let list = ["snapshot", "list", "shop"];
    trio.until("the first checkpoint of the timetable", &list, first)
        .await?;

    // The leader is killed right after the request, in whatever phase the checkpoint is.
    let (id, _) = ask(trio.commands()).await?;
    let lost = lose_the_leader(&mut trio).await?;
    if let Err(why) = outcome(trio.commands(), &id).await.with_context(|| trio.logs())? {
        eprintln!("{why}");
    }
    trio.start_daemon(lost).await?;
    trio.until_whole().await?;

    // The leader is killed when the cluster time is known and a transaction delays the checkpoint.
    let (from, to) = (0, 3);
    let mut transfer = Transaction::default();
    transfer.run(&mut router, NS, &add(from, -30)).await?;
    transfer.run(&mut router, NS, &add(to, 30)).await?;
    let commit = transfer.prepare(&mut router).await?;
    let (id, _) = ask(trio.commands()).await?;
    let show = ["snapshot", "show", "shop", &id];
    let checkpoint_time = trio
        .until("the checkpoint time to be known", &show, |view| position(&view["at"]))
        .await?;
    let lost = lose_the_leader(&mut trio).await?;
    // A daemon knows its new leader before it has applied the last commands of the former one.
    let with_time = |view: &Value| position(&view["at"]).map(|_| view.clone());
    let view = trio
        .until("the other nodes to know the checkpoint time", &show, with_time)
        .await?;
    ensure!(
        view["complete"] == false && position(&view["at"]) == Some(checkpoint_time),
        "{view}\n{}",
        trio.logs()
    );
    for shard in ["sh0", "sh1"] {
        transfer.commit_prepared(&mut router, shard, commit).await?;
    }
    let sealed = outcome(trio.commands(), &id).await.with_context(|| trio.logs())?;
    ensure!(sealed == Ok(checkpoint_time), "{sealed:?}\n{}", trio.logs());
    is_exact(&env, &trio, &Truth::of(&mut router, checkpoint_time).await?, bank, &id).await?;
    trio.start_daemon(lost).await?;
    trio.until_whole().await?;

    let (id, _) = ask(trio.commands()).await?;
    let next = outcome(trio.commands(), &id).await?;
    let next = next.map_err(anyhow::Error::msg).with_context(|| trio.logs())?;
    router.level().await?;
    is_exact(&env, &trio, &Truth::of(&mut router, next).await?, bank, &id).await?;
    Ok(())
}

async fn is_exact(env: &TestEnvironment, trio: &ThreeDaemons, truth: &Truth, bank: Bank, id: &str) -> Result<()> {
    let shards = ["sh0", "sh1"].map(str::to_owned);
    let folder = env.new_folder("restored")?;
    let restored = Restored::of(trio.commands(), &shards, &format!("snapshot:{id}"), &folder).await?;
    truth.is(bank, &restored.accounts(&shards)?)
}
