//! The commands that the product prints for a cluster are run as printed, and their data are compared.

use anyhow::{Context, Result, ensure};
use bson::doc;
use headwater_tests::verification::{until_complete, until_stored};
use headwater_tests::{Cluster, Headwater, ReplicaSetSpec, TestEnvironment, until};

use super::setup::{Data, counts, dumped, fill, restored, servers, spread, stored};

/// What the commands of a text printed, and what each restore among them gave.
#[derive(Default)]
struct Followed {
    printed: String,
    dumps: Vec<Data>,
}

/// Runs every line of a text that ends in a command, in a shell. Each must succeed. An undo has tests of its own.
async fn follow(env: &TestEnvironment, headwater: &Headwater, text: &str) -> Result<Followed> {
    let mut followed = Followed::default();
    for line in text
        .lines()
        .filter(|line| !line.contains('`') && !line.ends_with("--to-uri URI"))
    {
        let Some((_, arguments)) = line.split_once(" headwater ") else {
            continue;
        };
        let (folder, own) = (env.new_folder("advice")?, headwater.command(["--version"]));
        let mut shell = std::process::Command::new("sh");
        shell
            .arg("-c")
            .arg(format!("\"$0\" {arguments}"))
            .arg(headwater.binary());
        shell.envs(own.get_envs().filter_map(|(name, value)| Some((name, value?))));
        shell.current_dir(&folder);
        let ended = Headwater::end(shell).await?;
        ensure!(ended.code == 0, "{line}: {ended:?}");
        followed.printed += &ended.stdout;
        if arguments.starts_with("restore") {
            followed.dumps.push(dumped(&folder.join("dump"))?);
        }
    }
    Ok(followed)
}

/// Follows what a command prints. That must be one restore, with these collections.
async fn advises(env: &TestEnvironment, headwater: &Headwater, line: &str, wanted: &[(&str, usize)]) -> Result<String> {
    let advice = headwater.run(line.split(' ')).await?;
    let followed = follow(env, headwater, &advice.stdout).await?;
    let found: Vec<_> = followed.dumps.iter().map(counts).collect();
    ensure!(found == [wanted], "{advice:?} gives {found:?}");
    Ok(advice.stdout + &followed.printed)
}

/// The command that searches for the drops after everything that is stored.
async fn drops_from_now(headwater: &Headwater) -> Result<String> {
    let end = &headwater.json(&["changes", "shop"]).await?["to"];
    Ok(format!("changes shop --op drop --since {},{}", end["t"], end["i"]))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_command_that_is_advised_for_a_cluster_gives_its_data() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let cluster = Cluster::start_with(&env, 2, servers("8.0")).await?;
    let mut router = cluster.router().await?;
    for db in ["school", "shop"] {
        router.create_database(db, "sh0").await?;
    }
    for ns in ["school.pupils", "school.rooms", "shop.orders"] {
        spread(&mut router, ns).await?;
    }
    fill(&mut router, "school.plain", 0..7).await?;
    let school = [("school.plain", 7), ("school.pupils", 100), ("school.rooms", 100)];
    let all = [&school[..], &[("shop.orders", 100)]].concat();
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&cluster.uri(), "shop").await?;
    let welcome = until("the advice of the quickstart", || async {
        let log = std::fs::read_to_string(headwater.log("daemon"))?;
        Ok(log
            .split_once("next, in another terminal:")
            .map(|(_, next)| next.to_owned())
            .filter(|next| next.contains("Ctrl-C")))
    });
    let followed = follow(&env, &headwater, &welcome.await?).await?;
    ensure!(followed.dumps.iter().map(counts).eq([all.clone()]));

    // A scheduled checkpoint may be open.
    let taken = until("a snapshot", || async {
        let taken = headwater.run(["snapshot", "take", "shop", "--wait"]).await?;
        Ok((taken.code == 0).then_some(taken.stdout))
    });
    let followed = follow(&env, &headwater, &taken.await?).await?;
    ensure!(followed.dumps.iter().map(counts).eq([all]));
    let list = until("every snapshot to be complete", || async {
        let list = headwater.run(["snapshot", "list", "shop"]).await?.stdout;
        Ok((!list.contains("in progress")).then_some(list))
    })
    .await?;
    let rows: Vec<Vec<&str>> = list
        .lines()
        .skip(1)
        .map(|row| row.split_whitespace().collect())
        .collect();
    ensure!(
        rows.iter().filter(|row| row.last() == Some(&"shop")).count() == rows.len() - 3,
        "{list}"
    );
    for row in &rows {
        let (at, of) = (format!("snapshot:{}", row[0]), *row.last().context("a name")?);
        let (_, data) = restored(&env, &headwater, of, &at).await?;
        let orders = data.get("shop.orders").map(|orders| orders.documents.len());
        let wanted = [("shop", 100), ("shop/sh0", 40), ("shop/sh1", 60)];
        ensure!(
            orders == wanted.iter().find(|(name, _)| *name == of).map(|(_, count)| *count),
            "{row:?}"
        );
        if of != "shop" {
            let whole = headwater
                .run(["restore", "shop", "--at", &at, "--to-archive", "-"])
                .await?;
            ensure!(whole.code == 8 && whole.stderr.contains(of), "{whole:?}");
        }
    }

    router
        .run(
            "shop",
            doc! { "delete": "orders", "deletes": [{ "q": { "k": { "$mod": [2, 0] } }, "limit": 0 }] },
        )
        .await?;
    stored(&headwater, &mut router).await?;
    advises(&env, &headwater, "changes shop", &[("shop.orders", 100)]).await?;
    // Mistakes within seconds of each other are one incident, unless the search begins between them.
    let search = drops_from_now(&headwater).await?;
    router.run("shop", doc! { "drop": "orders" }).await?;
    stored(&headwater, &mut router).await?;
    let printed = advises(&env, &headwater, &search, &[("shop.orders", 50)]).await?;
    ensure!(
        printed.contains("headwater query") && printed.contains("headwater diff"),
        "{printed}"
    );
    let search = drops_from_now(&headwater).await?;
    router.run("school", doc! { "dropDatabase": 1 }).await?;
    stored(&headwater, &mut router).await?;
    advises(&env, &headwater, &search, &school).await?;
    let found = headwater.json(&["changes", "shop", "--op", "drop"]).await?;
    let names: Vec<_> = found["bursts"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|one| &one["namespace"])
        .collect();
    ensure!(names == ["shop.orders", "school.*"], "{found}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_a_replica_set_drops_is_one_row_and_comes_back_with_its_views() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let school = source.client().database("school");
    let add = async |name: &str, id: i64| school.collection(name).insert_one(doc! { "_id": id }).await;
    for name in ["old", "pupils", "rooms"] {
        add(name, 1).await?;
    }
    school
        .run_command(doc! { "create": "view", "viewOn": "pupils", "pipeline": [] })
        .await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    school.run_command(doc! { "drop": "old" }).await?;
    add("pupils", 2).await?;
    let since = source.mark("between the drops").await?;
    school.drop().await?;
    until_stored(&headwater, source.mark("dropped").await?).await?;

    advises(
        &env,
        &headwater,
        &format!("changes default --since {since}"),
        &[("school.pupils", 2), ("school.rooms", 1)],
    )
    .await?;
    let found = headwater.json(&["changes", "default", "--op", "drop"]).await?;
    let [old, database] = &found["bursts"].as_array().context("no bursts")?[..] else {
        anyhow::bail!("{found}")
    };
    ensure!(
        old["namespace"] == "school.old" && old["is_database"] == false,
        "{found}"
    );
    ensure!(
        database["namespace"] == "school.*" && database["is_database"] == true && database["count"] == 2,
        "{found}"
    );
    let before = format!("{},{}", database["before"]["t"], database["before"]["i"]);
    let plan = ["restore", "default", "--at", &before, "--to-archive", "-", "--dry-run"];
    let plan = headwater.json(&plan).await?;
    ensure!(plan.to_string().contains("school.view"), "{plan}");
    Ok(())
}
