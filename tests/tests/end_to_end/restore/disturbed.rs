//! Something happens to the target in the middle of a restore. Exit code 0 must still mean that it has the data.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use futures::TryStreamExt;
use headwater_tests::verification::compare;
use headwater_tests::{Ended, Headwater};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::dbpath::shop::commands;
use crate::setup::case::{Case, count, fill, json, names, run, says};
use crate::versions::double::{Double, name_of, refusal};

const COLLECTIONS: [&str; 4] = ["orders", "customers", "log", "empty"];

/// What happens while a command of the restore is on its way.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Disturbance {
    Nothing,
    /// Commands in the database `shop`.
    Run(&'static str),
    DropCollection(&'static str),
    DeleteDocuments(&'static str),
    DropDatabase,
    RestartEmpty,
}

/// A protected source, and a target behind a proxy.
struct Stage {
    case: Case,
    proxy: Double,
    at: String,
}

impl Stage {
    async fn new() -> Result<Stage> {
        let case = Case::new().await?;
        let source = case.source.client();
        let definitions = "{create: 'log', capped: true, size: 100000}, {create: 'empty'},
            {createIndexes: 'orders', indexes: [{key: {n: 1}, name: 'n'}]},
            {createIndexes: 'customers', indexes: [{key: {n: -1}, name: 'n'}]}";
        commands(source, "shop", definitions).await?;
        for name in ["orders", "customers", "log"] {
            fill(source, name, 0..200).await?;
        }
        case.protect().await?;

        let proxy = Double::before(case.target().await?, None).await?;
        let at = case.stored().await?;
        Ok(Stage { case, proxy, at })
    }

    async fn disturb(&mut self, disturbance: Disturbance) -> Result<()> {
        let target = self.proxy.behind.client();
        // With `--drop`, a collection has a temporary name for most of the time.
        let present = names(target, "shop").await?;
        let named = |name: &str| Vec::from_iter(present.iter().filter(|present| present.ends_with(name)));

        match disturbance {
            Disturbance::Nothing => {}
            Disturbance::Run(list) => commands(target, "shop", list).await?,
            Disturbance::DropDatabase => drop(run(target, "shop", doc! { "dropDatabase": 1 }).await?),
            Disturbance::DropCollection(name) => {
                for name in named(name) {
                    run(target, "shop", doc! { "drop": name }).await?;
                }
            }
            Disturbance::DeleteDocuments(name) => {
                for name in named(name) {
                    let deletes = [doc! { "q": { "_id": { "$lt": 3 } }, "limit": 0 }];
                    run(target, "shop", doc! { "delete": name, "deletes": deletes }).await?;
                }
            }
            Disturbance::RestartEmpty => self.proxy.behind.lose_volume().await?,
        }
        Ok(())
    }

    /// Restores into an empty target. The first command that `catches` accepts waits for the disturbance, and for a restart of the
    /// daemon if `kills`.
    async fn restore(
        &mut self,
        options: &[&str],
        catches: impl FnMut(&Document) -> bool + Send + 'static,
        disturbance: Disturbance,
        kills: bool,
    ) -> Result<Ended> {
        self.disturb(Disturbance::DropDatabase).await?;
        let caught = self.proxy.hold(catches);
        let command = [
            "restore",
            "default",
            "--yes",
            "--at",
            &self.at,
            "--to-uri",
            &self.proxy.uri,
        ];
        let restoring = Headwater::end(self.case.headwater.command(command.iter().chain(options)));

        let disturbing = async {
            let held = caught.await?;
            println!("{disturbance:?} at {:.80}", held.command.to_string());
            if kills {
                self.case.headwater.daemon()?.kill()?;
            }
            self.disturb(disturbance).await?;
            drop(held);
            if kills {
                self.case.headwater.start_daemon().await?;
            }
            anyhow::Ok(())
        };

        let mut restoring = std::pin::pin!(restoring);
        tokio::select! {
            biased;
            disturbed = disturbing => disturbed?,
            ended = &mut restoring => anyhow::bail!("it ended before that command: {ended:?}"),
        }
        restoring.await
    }

    /// Restores, with a disturbance just before the first index build.
    async fn during_index_builds(&mut self, options: &[&str], disturbance: Disturbance) -> Result<Ended> {
        let is_build = |command: &Document| name_of(command) == "createIndexes";
        self.restore(options, is_build, disturbance, false).await
    }

    async fn resume_last(&self) -> Result<Ended> {
        let listed = self.case.headwater.json(&["restores", "list"]).await?;
        let ids = listed.as_array().with_context(|| format!("{listed}"))?;
        let last = ids.iter().filter_map(|restore| restore["id"].as_u64()).max();
        let id = last.context("no restore")?.to_string();
        self.case.headwater.run(["restores", "resume", &id]).await
    }

    async fn require_equal(&self, what: &str) -> Result<()> {
        compare(self.case.source.client(), self.proxy.behind.client(), what).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_happens_during_the_index_builds_is_part_of_the_verdict() -> Result<()> {
    let mut stage = Stage::new().await?;
    // Only one command is held, so a second build would race with the disturbance.
    let second_index = "{dropIndexes: 'customers', index: 'n'}";
    commands(stage.case.source.client(), "shop", second_index).await?;
    stage.at = stage.case.stored().await?;

    // The repeated build creates this collection again, with its index.
    let only_indexed = ["--verify", "--ns-include=shop.orders"];
    let ended = stage
        .during_index_builds(&only_indexed, Disturbance::RestartEmpty)
        .await?;
    says(&ended, 9, &["shop.orders: it holds 0 documents, but 200 were sent"])?;

    let ended = stage
        .during_index_builds(&["--verify"], Disturbance::DropDatabase)
        .await?;
    says(
        &ended,
        9,
        &["shop.orders: it holds 0 documents, but 200 were sent", "shop.empty"],
    )?;
    says(&stage.resume_last().await?, 0, &[])?;
    stage.require_equal("the resumed restore").await?;

    let changes = "{delete: 'orders', deletes: [{q: {_id: 3}, limit: 1}]}, {insert: 'orders', documents: [{_id: 'x'}]},
        {update: 'orders', updates: [{q: {_id: 7}, u: {n: 0}}]}";
    let culprits = r#"_id 3 is missing, _id 7 is changed, _id "x" was not sent"#;
    let ended = stage
        .during_index_builds(&["--verify"], Disturbance::Run(changes))
        .await?;
    says(&ended, 9, &[culprits])?;

    let filtered = ["--verify", "--filter", "{n: {$gte: 0}}"];
    let ended = stage.during_index_builds(&filtered, Disturbance::Run(changes)).await?;
    says(&ended, 9, &["other contents"])?;
    ensure!(!format!("{ended:?}").contains("_id 3"), "{ended:?}");

    // Without `--verify`, an application may begin to work meanwhile.
    let ended = stage
        .during_index_builds(&[], Disturbance::DeleteDocuments("orders"))
        .await?;
    says(&ended, 0, &[])?;
    for (disturbance, how) in [
        ("{drop: 'log'}", "it no longer exists"),
        (
            "{drop: 'log'}, {insert: 'log', documents: [{}]}",
            "another collection has taken its name",
        ),
        ("{delete: 'log', deletes: [{q: {}, limit: 0}]}", "it holds 0 documents"),
    ] {
        let ended = stage.during_index_builds(&[], Disturbance::Run(disturbance)).await?;
        says(&ended, 9, &["shop.log was lost at the target", how])?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_right_target_passes_and_the_verdict_says_what_it_cannot_know() -> Result<()> {
    let mut stage = Stage::new().await?;
    let odd = "{applyOps: [{op: 'i', ns: 'shop.orders', o: {Name: 'old', _id: 777}}]},
        {createIndexes: 'sessions', indexes: [{key: {at: 1}, name: 'ttl', expireAfterSeconds: 1}]}";
    commands(stage.case.source.client(), "shop", odd).await?;
    fill(stage.case.source.client(), "sessions", 0..5).await?;
    stage.at = stage.case.stored().await?;

    // Once all collections have their names, the server deletes what has expired, and an application writes.
    let is_last_count = |command: &Document| command.get_str("count").is_ok_and(|name| name == "customers");
    let meanwhile =
        "{delete: 'sessions', deletes: [{q: {}, limit: 0}]}, {insert: 'customers', documents: [{_id: 'new'}]}";
    let options = ["--verify", "--drop", "--output=json"];
    let ended = stage
        .restore(&options, is_last_count, Disturbance::Run(meanwhile), false)
        .await?;
    says(&ended, 0, &["shop.orders has documents with other fields before _id"])?;
    assert_eq!(count(stage.proxy.behind.client(), "shop", "orders").await?, 201);
    assert_eq!(
        json(&ended)?["verification"]["unchecked"],
        serde_json::json!([
            "changes to shop.sessions after the comparison, since documents can expire there",
            "what other clients have written to shop.customers since the replacement",
        ])
    );

    let directory = stage.case.path("data")?;
    let mongod = xtask::mongod::install(stage.case.source.release())?.join("mongod");
    let options = [
        "--to-dbpath",
        &directory,
        "--mongod",
        &mongod.to_string_lossy(),
        "--verify",
    ];
    says(
        &stage.case.restore_at(&stage.at, &options).await?,
        0,
        &["with no difference"],
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_capped_collection_keeps_its_order_if_an_insert_is_repeated() -> Result<()> {
    let mut stage = Stage::new().await?;
    let is_insert = |command: &Document| command.get_str("insert").is_ok_and(|name| name == "log");

    // The last document arrives first, as from an insert of a killed daemon. An election then hides the reply that would show it.
    let early = Disturbance::Run("{insert: 'log', documents: [{_id: 199, n: 199}]}");
    let mut is_first = true;
    stage.proxy.on_reply(move |command, reply| {
        if is_insert(command) && std::mem::take(&mut is_first) {
            *reply = refusal(11602, "operation was interrupted");
        }
    });
    says(&stage.restore(&[], is_insert, early, false).await?, 0, &[])?;

    let log = stage.proxy.behind.client().database("shop").collection("log");
    let found: Vec<Document> = log.find(doc! {}).await?.try_collect().await?;
    assert_eq!(found, Vec::from_iter((0..200).map(|id| doc! { "_id": id, "n": id })));
    Ok(())
}

/// Whether a command is one of the restore, and not of the driver's monitor.
fn is_work(command: &Document) -> bool {
    !matches!(name_of(command), "hello" | "isMaster" | "ismaster" | "endSessions")
}

/// The number of commands before the final check of an undisturbed restore. That check lists the collections, and counts each.
async fn commands_before_final_check(stage: &mut Stage, options: &[&str]) -> Result<usize> {
    let sent = Arc::new(AtomicUsize::new(0));
    let counter = sent.clone();
    stage
        .proxy
        .on_command(move |command| _ = counter.fetch_add(usize::from(is_work(command)), Ordering::Relaxed));
    says(
        &stage.restore(options, is_work, Disturbance::Nothing, false).await?,
        0,
        &[],
    )?;
    stage.proxy.on_command(|_| {});
    Ok(sent.load(Ordering::Relaxed) - 1 - COLLECTIONS.len())
}

async fn exit_code_0_implies_an_equal_target(seeds: Range<u64>) -> Result<()> {
    let mut stage = Stage::new().await?;
    let mut kinds = Vec::new();
    for options in [&["--verify"][..], &["--verify", "--drop"]] {
        kinds.push((options, commands_before_final_check(&mut stage, options).await?));
    }

    let mut failed = 0;
    for seed in seeds.clone() {
        let mut random = SmallRng::seed_from_u64(seed);
        let (options, commands) = *kinds.choose(&mut random).context("no options")?;
        let collection = *COLLECTIONS.choose(&mut random).context("no collection")?;
        let disturbances = [
            Disturbance::Nothing,
            Disturbance::DropCollection(collection),
            Disturbance::DeleteDocuments(collection),
            Disturbance::DropDatabase,
            Disturbance::RestartEmpty,
        ];
        let disturbance = disturbances[seed as usize % disturbances.len()];
        let kills = disturbance == Disturbance::Nothing || random.random_bool(0.3);
        // The latest of three draws, since a late disturbance is the hardest to notice.
        let draws = [(); 3].map(|()| random.random_range(0..=commands));
        let number = draws.into_iter().max().unwrap_or_default();

        let what = format!("seed {seed}: {disturbance:?} at command {number} of {options:?}, kill: {kills}");
        let mut sent = 0;
        let is_chosen = move |command: &Document| {
            sent += usize::from(is_work(command));
            sent > number
        };
        let mut ended = stage.restore(options, is_chosen, disturbance, kills).await?;
        println!("{what}: code {}", ended.code);
        ensure!(
            ended.code == 0 || disturbance != Disturbance::Nothing,
            "{what}: {ended:?}"
        );

        if ended.code != 0 {
            failed += 1;
            ended = stage.resume_last().await?;
        }
        if ended.code == 0 {
            stage.require_equal(&what).await?;
        }
    }

    ensure!(failed * 4 >= seeds.count(), "only {failed} disturbances had an effect");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disturbed_restore_succeeds_only_with_an_equal_target() -> Result<()> {
    exit_code_0_implies_an_equal_target(0..15).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn many_disturbed_restores_succeed_only_with_an_equal_target() -> Result<()> {
    exit_code_0_implies_an_equal_target(15..215).await
}
