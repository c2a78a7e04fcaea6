//! Checks that this version can open everything that released versions stored, with the same commands: `tests/fixtures/`.

use std::net::TcpListener;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_model::Ts;
use headwater_tests::fixtures::{Facts, Fixture, Site, answers, make, open, sums, target};
use headwater_tests::ports::free_port;
use headwater_tests::verification::instant_of;
use headwater_tests::{Headwater, ReplicaSetSpec, S3, TestEnvironment, s3, until};
use serde_json::Value;

use crate::setup::case::says;

/// Unpacks a fixture without starting its daemons.
async fn unpacked(fixture: &Fixture) -> Result<(TestEnvironment, Facts, Site)> {
    eprintln!("format {}", fixture.format);
    let env = TestEnvironment::new().await?;
    let facts = fixture.facts()?;
    fixture.unpack(env.path())?;
    let site = Site::new(env.path().to_owned(), &facts.starts)?;
    Ok((env, facts, site))
}

/// Checks that everything in the description of the fixture is there.
async fn holds(site: &Site, facts: &Facts) -> Result<()> {
    let all = async {
        open::comes_back(site.commands(), &facts.known, site.folder()).await?;
        answers::hold(site.commands(), &facts.answers).await
    };
    all.await.with_context(|| site.logs())
}

async fn opens(name: &str) -> Result<()> {
    for fixture in Fixture::of_every_release(name) {
        let (_env, facts, mut site) = unpacked(&fixture).await?;
        site.start_all().await?;
        holds(&site, &facts).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_folder_of_a_quickstart_opens() -> Result<()> {
    opens("quickstart").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_daemon_opens_and_ends_an_initial_sync_that_was_interrupted() -> Result<()> {
    for fixture in Fixture::of_every_release("single") {
        let (_env, facts, mut site) = unpacked(&fixture).await?;
        site.start_all().await?;
        holds(&site, &facts).await?;
        // Its oplog has a segment with more than a thousand updates of this document.
        let found = site
            .commands()
            .json(&["history", "default", "shop.ticks", "--id", "1"])
            .await?;
        ensure!(
            found["versions"]
                .as_array()
                .is_some_and(|versions| versions.len() > 1000),
            "{found}"
        );
        // Segments have a key index from format 2 on.
        ensure!(
            found["remarks"].to_string().contains("without a key index") == (fixture.format == 1),
            "{}",
            found["remarks"]
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_deployment_opens() -> Result<()> {
    opens("encrypted").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sharded_deployment_opens() -> Result<()> {
    opens("sharded").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_a_second_copy_and_the_trash_open() -> Result<()> {
    for fixture in Fixture::of_every_release("protection") {
        let (env, facts, mut site) = unpacked(&fixture).await?;
        let copy = format!("file:{}", env.path().join("copy").display());
        open::comes_back_with(site.commands(), &facts.known, env.path(), &["--store", &copy]).await?;
        site.start_all().await?;
        holds(&site, &facts).await?;
        let commands = site.commands();
        let trash = commands.json(&["trash", "list"]).await?;
        let entries = trash["entries"].as_array().context("no entries")?;
        ensure!(entries.len() == 2 && facts.trashed.len() == 1, "{trash}");
        for entry in entries {
            commands.json(&["trash", "restore", &entry["id"].to_string()]).await?;
        }
        open::comes_back(commands, &facts.trashed, env.path()).await?;

        // The daemon continues the copy: it writes a catalog there that has the deployment from the trash.
        let is_copied = |status: &serde_json::Value| {
            let mut sets = status["copies"][0]["replica_sets"].as_array()?.iter();
            sets.any(|set| set["name"] == "removed/rs0" && !set["restorable_to"].is_null())
                .then_some(())
        };
        commands.until("the copy to continue", &["status"], is_copied).await?;
        open::comes_back_with(commands, &facts.known, env.path(), &["--store", &copy]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_three_opens_also_when_one_must_listen_elsewhere() -> Result<()> {
    for fixture in Fixture::of_every_release("three") {
        let (_env, facts, mut site) = unpacked(&fixture).await?;
        let former = site.address(2).context("there are three daemons")?.to_owned();
        // Another checkout on this machine may run the same test.
        let taken = until("the daemon's address to be free", || async {
            Ok(TcpListener::bind(&former).ok())
        })
        .await?;
        let free = format!("127.0.0.1:{}", free_port()?);
        site.move_to(2, &free)?;
        site.start_all().await?;
        holds(&site, &facts).await?;
        let moved = |view: &serde_json::Value| {
            let mut nodes = view["nodes"].as_array()?.iter();
            let here = |node: &serde_json::Value| node["address"] == free.as_str() && node["answers"] == true;
            nodes.any(here).then_some(())
        };
        site.commands()
            .until("the others to find it", &["cluster", "status"], moved)
            .await?;
        drop(taken);
    }
    Ok(())
}

/// Every daemon is lost, and the store that the release wrote is enough.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_begins_with_the_store_alone() -> Result<()> {
    for fixture in Fixture::of_every_release("three") {
        let (env, facts, _) = unpacked(&fixture).await?;
        for node in ["node", "node-1", "node-2"] {
            std::fs::remove_dir_all(env.path().join(node))?;
        }
        let start = headwater_tests::fixtures::Start::new(
            "daemon --dir {folder}/node --listen {address} --store file:{folder}/store",
        );
        let mut site = Site::new(env.path().to_owned(), &[start])?;
        let (node, store) = (env.path().join("node"), env.path().join("store"));
        let (node, store) = (node.display().to_string(), format!("file:{}", store.display()));
        // Nothing writes to this store, so the command need not watch it for writers.
        let recover = [
            "cluster", "recover", "--dir", &node, "--store", &store, "--yes", "--force",
        ];
        let recovered = site.commands().json(&recover).await?;
        ensure!(recovered["losses"].as_array().is_some_and(Vec::is_empty), "{recovered}");
        let needs = std::fs::read_to_string(env.path().join("store/release"))?;
        ensure!(
            needs.contains(env!("CARGO_PKG_VERSION").trim_end_matches(char::is_numeric)),
            "older programs may open the store: {needs}"
        );
        site.start_all().await?;
        open::comes_back(site.commands(), &facts.known, env.path())
            .await
            .with_context(|| site.logs())?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kit_a_window_image_and_a_former_filter_open() -> Result<()> {
    for fixture in Fixture::of_every_release("retention") {
        let (env, facts, mut site) = unpacked(&fixture).await?;
        let last = facts.known.last().context("the fixture has no point in time")?;
        let dump = env.path().join("dump");
        let restore = [
            "restore",
            "default",
            "--at",
            &last.at,
            "--to-dir",
            &dump.to_string_lossy(),
        ];

        // The kit names the place where the store was written.
        let mut with_kit = site.commands().command(restore);
        with_kit.args([
            "--config",
            "recovery.yaml",
            "--store",
            &format!("file:{}/store", env.path().display()),
        ]);
        with_kit.current_dir(env.path().join("kit"));
        let ended = Headwater::end(with_kit).await?;
        ensure!(ended.code == 0, "{ended:?}");
        let differences = sums::differences(&last.collections, &sums::of_directory(&dump)?);
        ensure!(differences.is_empty(), "{differences:?}");
        std::fs::remove_dir_all(&dump)?;

        site.start_all().await?;
        holds(&site, &facts).await?;
        let commands = site.commands();

        let plan = commands.json(&[&restore[..], &["--dry-run"]].concat()).await?;
        let snapshots = facts.answers["snapshot list default"]
            .as_array()
            .context("no snapshots")?;
        let newest = snapshots
            .iter()
            .filter_map(|snapshot| snapshot["at"]["t"].as_u64())
            .max();
        ensure!(
            newest.is_some() && plan["base_at"]["t"].as_u64() > newest,
            "no window image is used: {plan}"
        );

        let entry = facts.answers["trash list"]["entries"][0]["id"].to_string();
        commands.json(&["trash", "restore", &entry]).await?;
        let deployment = commands.json(&["deployment", "show", "default"]).await?;
        ensure!(deployment["filter"].is_null(), "{deployment}");
    }
    Ok(())
}

/// Only a bucket reads the saved listings and the floor of the catalogs.
#[tokio::test(flavor = "multi_thread")]
async fn the_objects_of_a_bucket_open() -> Result<()> {
    for fixture in Fixture::of_every_release("bucket") {
        let (env, facts, _) = unpacked(&fixture).await?;
        let service = S3::start().await?;
        s3::upload(service.port(), &env.path().join("store"), "prod").await?;

        let store = service.uri("prod");
        let start = facts.starts[0].clone().with("HEADWATER_STORE_URI", &store);
        let mut site = Site::new(env.path().to_owned(), &[start])?;
        open::comes_back_with(site.commands(), &facts.known, env.path(), &["--store", &store]).await?;

        site.start_all().await?;
        holds(&site, &facts).await?;
    }
    Ok(())
}

/// The promotion needs the follower's record, its rules in the store, and the mark at its target.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_is_promoted_and_a_replaced_key_stays_revoked() -> Result<()> {
    for fixture in Fixture::of_every_release("standby") {
        let (env, facts, mut site) = unpacked(&fixture).await?;
        std::fs::copy(env.path().join("first.key"), env.path().join("operator.key"))?;
        site.start_all().await?;
        holds(&site, &facts).await?;
        let commands = site.commands();

        commands.alert("key_file_outdated").await?;
        for (name, wanted) in [("first.key", 401), ("second.key", 200)] {
            let key = env.path().join(name);
            let (status, _) = commands.request("GET /api/v1/status", Some(&key), None).await?;
            ensure!(status == wanted, "{name} gets {status}");
        }

        let standby = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
        target::load(standby.client(), env.path()).await?;
        let last = facts.known.last().context("the fixture has no point in time")?;
        let promote = format!(
            "promote default --at {} --to-uri {} --verify --yes",
            last.at,
            standby.uri()
        );
        says(&commands.run(promote.split(' ')).await?, 0, &["no difference"]).with_context(|| site.logs())?;

        // The source got 20 orders after the last step. The rules keep every second one, and mask its customer.
        let orders = standby.client().database("shop").collection::<Document>("orders");
        let masked = doc! { "_id": { "$gte": 2000 }, "customer": { "$not": { "$gte": 0, "$lt": 17 } } };
        assert_eq!(orders.count_documents(masked).await?, 10);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_goes_on_and_is_then_promoted_without_a_store() -> Result<()> {
    for fixture in Fixture::of_every_release("standby") {
        let (env, facts, mut site) = unpacked(&fixture).await?;
        site.start_all().await?;
        let standby = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
        target::load(standby.client(), env.path()).await?;
        let promote = format!("promote default --as-is --to-uri {} --yes", standby.uri());

        // The record of the follower has the address of a server that is gone.
        let id = make::standby::follow(&env, &site, &standby.uri()).await?;
        let last: Ts = facts
            .known
            .last()
            .context("the fixture has no point in time")?
            .at
            .parse()?;
        let has_arrived = |restore: &Value| (instant_of(&restore["follower"])? >= last).then_some(());
        site.commands()
            .until("a step", &["restores", "show", &id], has_arrived)
            .await?;

        says(&site.commands().run(promote.split(' ')).await?, 0, &["Promoted"])?;
        let orders = standby.client().database("shop").collection::<Document>("orders");
        assert_eq!(orders.count_documents(doc! { "_id": { "$gte": 2000 } }).await?, 10);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_slice_and_unreadable_accounts_are_still_known() -> Result<()> {
    for fixture in Fixture::of_every_release("gaps") {
        let (env, facts, _) = unpacked(&fixture).await?;
        env.expect_error("damage: rs/default/rs0/oplog/");
        // A comparison that has become due would wait for an agent, and hold up the check below.
        let start = facts.starts[0].clone().with("HEADWATER_CHECKS_SOURCE_INTERVAL", "0s");
        let mut site = Site::new(env.path().to_owned(), &[start])?;
        site.start_all().await?;
        holds(&site, &facts).await?;
        let commands = site.commands();

        let checked = commands.run(["verify", "data", "default", "--full"]).await?;
        says(&checked, 10, &["before they were merged"])?;

        let archive = env.path().join("archive").display().to_string();
        let with_users = [
            "restore",
            "hosted",
            "--at",
            "latest",
            "--with-users",
            "--to-archive",
            &archive,
        ];
        says(
            &commands.run(with_users).await?,
            12,
            &["users and roles: the backup lacks them"],
        )?;
    }
    Ok(())
}
