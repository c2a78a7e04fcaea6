//! An administrator's key deletes all that the API lets it delete, and everything comes back.

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_tests::verification::comes_back;
use headwater_tests::{Cluster, ReplicaSetSpec, S3, TestEnvironment, until};
use serde_json::Value;

use crate::setup::bank::{ACCOUNTS, Bank};
use crate::setup::shop::{self, ask, change, encrypting, ends, opened, protect, recovered, succeeds, text};

fn fields(list: &Value, name: &str) -> Vec<String> {
    let all = list.as_array().into_iter().flatten();
    all.map(|item| item[name].to_string().trim_matches('"').to_owned())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on a sharded cluster"]
async fn a_sharded_cluster_returns_after_the_worst_that_an_administrator_can_do() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let target = env.replica_set(ReplicaSetSpec::single().not_replayable());
    let (cluster, service, target) = tokio::try_join!(Cluster::start(&env, 2), S3::start(), target)?;
    let mut bank = Bank::open(&cluster).await?;
    let store = service.uri("p");
    let mut first = encrypting(&env).await?.with_deletion_delay("").with_store(&store);
    first.start_daemon().await?;
    ends(&first, "trash list", 0, "Deletions stay in the trash for 7 d").await?;
    let add = format!("deployment add bank --uri {}", cluster.uri());
    ask(&first, &add).await?;
    first.start_agent().await?;
    let taken = succeeds(&first, "snapshot take bank --wait").await?;
    let kept = taken["id"].as_str().context("no id")?;
    ask(&first, &format!("snapshot keep bank {kept}")).await?;
    let wanted = bank.add(40..80).await?;
    let at = &wanted.at;
    succeeds(&first, &format!("query {ACCOUNTS} --at {at}")).await?;
    ask(&first, &format!("hold add bank --at {at}")).await?;

    bank.0
        .run(
            "bank",
            doc! { "update": "accounts", "updates": [{ "q": {}, "u": { "$set": { "pay": 1 } }, "multi": true }] },
        )
        .await?;
    succeeds(&first, "snapshot take bank --wait").await?;
    ask(&first, "hold release bank 1 --yes").await?;
    ask(
        &first,
        "schedule set bank --window 0 --base 0 --daily 0 --weekly 0 --monthly 0",
    )
    .await?;
    ask(&first, &format!("snapshot release bank {kept} --expires 0s")).await?;
    for id in fields(&ask(&first, "snapshot list bank").await?, "id") {
        succeeds(&first, &format!("snapshot delete bank {id} --force --yes")).await?;
    }
    ask(&first, "groom run bank").await?;
    ends(&first, "deployment remove bank --yes", 0, "in the trash for 7 d").await?;
    ends(&first, "snapshot list bank", 4, "bank").await?;
    // A deployment of the same name must not take the packs of the first for garbage.
    ask(&first, &add).await?;
    succeeds(&first, "snapshot take bank --wait").await?;
    ask(&first, "groom run bank").await?;

    let entries = &ask(&first, "trash list").await?["entries"];
    let (mut kinds, mut ids) = (fields(entries, "kind"), fields(entries, "id"));
    kinds.dedup();
    ensure!(
        kinds == ["hold", "window", "expiry", "snapshot", "deployment"],
        "{entries}"
    );
    ensure!(
        fields(entries, "by").iter().all(|key| key == "node-1-admin"),
        "{entries}"
    );
    let alerts = fields(&ask(&first, "alerts list").await?, "id");
    ensure!(
        ids.iter().all(|id| alerts.contains(&format!("trash:{id}"))),
        "{alerts:?}"
    );
    let (removal, own_key) = (ids.pop().context("no entry")?, first.node_folder().join("admin.key"));
    ends(
        &first,
        &format!("trash purge {removal} --cluster-key {} --yes", text(&own_key)?),
        6,
        "key of this cluster",
    )
    .await?;

    // The owner trusts neither the daemon nor the master key any more.
    std::fs::write(env.path().join("master.keys"), first.run(["key", "new"]).await?.stdout)?;
    ends(&first, "key rotate", 0, "bank in the trash is encrypted with").await?;
    succeeds(&first, &format!("query bank {ACCOUNTS} --store {store}")).await?;
    drop(first);
    let second = recovered(encrypting(&env).await?.with_deletion_delay(""), &store).await?;
    ends(&second, &format!("trash restore {removal}"), 5, "--as NAME").await?;
    ask(&second, &format!("trash restore {removal} --as before")).await?;
    for id in ids.iter().rev() {
        ask(&second, &format!("trash restore {id}")).await?;
    }
    ends(
        &second,
        "trash list",
        0,
        "The trash is empty.\nDeletions stay in the trash for 7 d",
    )
    .await?;
    ends(&second, &format!("snapshot delete before {kept} --yes"), 5, "hold 1").await?;
    ask(
        &second,
        &format!("restore before --at {at} --to-uri {} --yes", target.uri()),
    )
    .await?;
    wanted.is_in(&target).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_holds_a_backup_continues_under_another_name_and_a_purge_erases_it() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = shop::source(&env).await?;
    let mut headwater = encrypting(&env).await?.with_deletion_delay("1h");
    protect(&mut headwater, &source, &[]).await?;
    let (headwater, dir) = (&headwater, headwater.node_folder());
    let taken = ask(headwater, "snapshot take default --wait").await?;
    ask(headwater, "hold add default --at latest").await?;
    let delete = format!(
        "snapshot delete default {} --force --yes",
        taken["id"].as_str().context("no id")?
    );
    let held = headwater.printed(&delete, 5).await?;
    ask(headwater, "deployment remove default --yes").await?;
    let purge = |id: u64| format!("trash purge {id} --cluster-key {}/cluster.key --yes", dir.display());
    ends(headwater, &purge(1), 5, "hold 1").await?;

    let key = env.path().join("blog.key");
    std::fs::write(
        &key,
        headwater
            .run("access create blog --role operator --deployment blog".split(' '))
            .await?
            .stdout,
    )?;
    ends(
        headwater,
        &format!("trash list --key-file {}", text(&key)?),
        0,
        "is empty",
    )
    .await?;
    ends(
        headwater,
        &format!("trash restore 1 --as blog --key-file {}", text(&key)?),
        6,
        "other deployments",
    )
    .await?;

    // One chain of oplog gets slices under both names.
    for (id, name) in [(1, "renamed"), (2, "default")] {
        ask(headwater, &format!("trash restore {id} --as {name}")).await?;
        ask(headwater, &format!("deployment restart {name}")).await?;
        change(headwater, &source).await?;
        if id == 1 {
            ask(headwater, "deployment remove renamed --yes").await?;
        }
    }
    comes_back(&env, headwater, &source).await?;
    ask(headwater, "verify data default --full").await?;
    ensure!(ask(headwater, "status").await?["replica_sets"][0]["incarnation"] == 1);

    // A narrower filter is a deletion too.
    ends(
        headwater,
        "deployment update default --ns-include shop.orders",
        0,
        "shop.archive",
    )
    .await?;
    ends(headwater, "trash list", 0, "shop.archive").await?;
    ask(headwater, "trash restore 3").await?;
    let shown = ask(headwater, "deployment show default").await?;
    ensure!(!shown["filter"].to_string().contains("shop.orders"), "{shown}");

    headwater.paste(&held, "hold release", &[]).await?;
    for line in [delete.as_str(), "deployment remove default --yes", &purge(6)] {
        ask(headwater, line).await?;
    }
    let store = opened(&format!("file:{}/store", dir.display())).await?;
    until("the data key to be deleted", || async {
        Ok(store.list("keys/").await?.is_empty().then_some(()))
    })
    .await?;
    ensure!(store.list("rs/").await?.is_empty());
    ends(headwater, "trash list", 0, "is empty").await
}
