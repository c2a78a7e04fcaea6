//! Replica sets and sharded clusters, started by the commands that the restore prints.

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use futures::TryStreamExt;
use headwater_tests::opened::output_of;
use headwater_tests::ports::free_port;
use headwater_tests::replica_set::copy_data;
use headwater_tests::verification::compare;
use headwater_tests::wire::first_batch;
use headwater_tests::{Cluster, Headwater, Process, TestEnvironment, until};
use mongodb::Client;
use serde_json::Value;

use super::shop::{after_a_crash, commands, pasted, protected, require_same, validate};
use crate::setup::case::{Case, count, json, run, says, server};

/// A mongod or mongos that a printed command has started.
pub struct Started {
    process: Process,
    log: PathBuf,
    port: u16,
}

impl Started {
    pub fn new(headwater: &Headwater, release: &str, line: &str) -> Result<Started> {
        let port: u16 = line.rsplit(' ').next().unwrap_or_default().parse()?;
        let log = headwater.folder().join(format!("server-{port}.txt"));
        let mut line = format!("{line} --nounixsocket --logappend --logpath {}", log.display());
        if line.starts_with("mongod") {
            line += " --wiredTigerCacheSizeGB 0.25 --wiredTigerEngineConfigString 'log=(prealloc=false)' --setParameter ttlMonitorEnabled=false";
        }
        let process = Process::start("the server", pasted(headwater, release, &line)?.stdout(Stdio::null()))?;
        Ok(Started { process, log, port })
    }

    pub async fn client(&mut self) -> Result<Client> {
        self.process.until_it_listens(self.port, &self.log).await?;
        Ok(Client::with_uri_str(format!("mongodb://127.0.0.1:{}/?directConnection=true", self.port)).await?)
    }

    /// Waits until a member has built its indexes, and requires that it made no initial sync.
    pub async fn until_ready(&mut self) -> Result<Client> {
        let client = self.client().await?;
        until("the builds of indexes", || async {
            Ok(count(&client, "config", "system.indexBuilds")
                .await
                .ok()
                .filter(|builds| *builds == 0))
        })
        .await?;
        ensure!(!std::fs::read_to_string(&self.log)?.contains("Starting initial sync"));
        Ok(client)
    }
}

pub fn text<'a>(done: &'a Value, pointer: &str) -> Result<&'a str> {
    done.pointer(pointer)
        .and_then(Value::as_str)
        .with_context(|| format!("{pointer} in {done:#}"))
}

pub fn address() -> Result<String> {
    Ok(format!("127.0.0.1:{}", free_port()?))
}

async fn three_members_form_a_set_without_an_initial_sync(release: &str) -> Result<()> {
    let case = protected(release).await?;
    commands(
        case.source.client(),
        "admin",
        "{setDefaultRWConcern: 1, defaultWriteConcern: {w: 'majority', wtimeout: 123456}}",
    )
    .await?;
    let (hosts, first) = ([address()?, address()?, address()?].join(","), case.path("host-0")?);
    case.stored().await?;
    let options = format!(
        "--to-dbpath {first} --replica-set new --member {hosts} --oplog-size 2GiB --with-settings --output json"
    );
    let ended = case
        .restore_at("latest", &options.split(' ').collect::<Vec<_>>())
        .await?;
    says(&ended, 0, &["the members build it", "keep applications disconnected"])?;
    let done = json(&ended)?;
    let on_host = |line: &str, number: usize| line.replace("host-0", &format!("host-{number}"));

    // The second host restores for itself, after a further write and snapshot. The third gets a copy.
    commands(case.source.client(), "shop", "{insert: 'too_late', documents: [{}]}").await?;
    case.headwater.json(&["snapshot", "take", "default", "--wait"]).await?;
    says(
        &Headwater::end(pasted(
            &case.headwater,
            release,
            &on_host(text(&done, "/repeat/0")?, 1),
        )?)
        .await?,
        0,
        &[],
    )?;
    ensure!(
        std::process::Command::new("diff")
            .args(["-r", &first, &on_host(&first, 1)])
            .status()?
            .success()
    );
    commands(case.source.client(), "shop", "{drop: 'too_late'}").await?;
    copy_data(first.as_ref(), on_host(&first, 2).as_ref())?;

    let start = |number| {
        Started::new(
            &case.headwater,
            release,
            &on_host(text(&done, &format!("/start/{number}/command"))?, number),
        )
    };
    // The first member is killed right after its first start.
    start(0)?.client().await?;
    let mut members = [start(0)?, start(1)?, start(2)?];
    for member in &mut members {
        require_same(case.source.client(), &member.until_ready().await?).await?;
    }
    let set = Client::with_uri_str(format!("mongodb://{hosts}/?replicaSet=new")).await?;
    ensure!(
        run(&set, "admin", doc! { "getDefaultRWConcern": 1 })
            .await?
            .to_string()
            .contains("123456")
    );
    assert_eq!(
        run(&set, "local", doc! { "collStats": "oplog.rs" })
            .await?
            .get_i64("maxSize")?,
        2 << 30
    );
    let writes = "{insert: 'places', documents: [{_id: 2, about: 'new town', at: {type: 'LineString', coordinates: [[1, 2], [9, 9]]}}]},
        {insert: 'names', documents: [{_id: 'c', n: ['p', 'q']}], writeConcern: {w: 3, j: true}}";
    commands(&set, "shop", writes).await?;
    members[0].process.kill()?;
    members[0] = start(0)?;
    assert_eq!(count(&members[0].until_ready().await?, "shop", "places").await?, 2);

    // Only a standalone server verifies every table.
    run(&members[0].client().await?, "admin", doc! { "fsync": 1 }).await?;
    drop(members);
    let folder = case.env.new_folder("alone")?;
    std::fs::rename(first, folder.join("data"))?;
    validate(after_a_crash(release, &folder).await?.client()).await
}
on_every_release!(three_members_form_a_set_without_an_initial_sync);

async fn two_of_three_members_complete_the_indexes_also_after_a_failed_build(release: &str) -> Result<()> {
    const PAUSE: &str = "hangAfterIndexBuildDumpsInsertsFromBulk";
    let case = Case::on(release).await?;
    let shop = "{insert: 'people', documents: [{mail: 'Ann@x', about: 'old town'}]}, {insert: 'posts', documents: [{about: 'words'}]},
        {createIndexes: 'people', indexes: [{key: {mail: 1}, name: 'mail', unique: true, collation: {locale: 'en', strength: 2}},
            {key: {about: 'text'}, name: 'words'}]}, {createIndexes: 'posts', indexes: [{key: {about: 'text'}, name: 'words'}]}";
    commands(case.source.client(), "shop", shop).await?;
    case.protect().await?;
    let (hosts, first) = ([address()?, address()?, address()?].join(","), case.path("host-0")?);
    let done = json(
        &case
            .restore(&[
                "--to-dbpath",
                &first,
                "--replica-set",
                "new",
                "--member",
                &hosts,
                "--output",
                "json",
            ])
            .await?,
    )?;
    let on_host = |line: &str, number: usize| line.replace("host-0", &format!("host-{number}"));
    for number in [1, 2] {
        copy_data(first.as_ref(), on_host(&first, number).as_ref())?;
    }
    let start = |number, options: &str| {
        let line = on_host(text(&done, &format!("/start/{number}/command"))?, number);
        Started::new(
            &case.headwater,
            release,
            &line.replace(" --port", &format!("{options} --port")),
        )
    };
    let paused =
        format!(r#" --setParameter enableTestCommands=1 --setParameter 'failpoint.{PAUSE}={{"mode":"alwaysOn"}}'"#);
    let mut members = [start(0, &paused)?, start(1, &paused)?];
    let set = Client::with_uri_str(format!("mongodb://{hosts}/?replicaSet=new")).await?;
    let duplicate = "{insert: 'people', documents: [{_id: 1, mail: 'ann@X'}], writeConcern: {w: 2}}";
    until("a primary", || async {
        Ok(run(&set, "admin", doc! { "ping": 1 }).await.ok())
    })
    .await?;
    commands(&set, "shop", duplicate).await?;
    for member in &mut members {
        run(
            &member.client().await?,
            "admin",
            doc! { "configureFailPoint": PAUSE, "mode": "off" },
        )
        .await?;
    }
    for member in &mut members {
        member.until_ready().await?;
    }
    let people = set.database("shop").collection::<Document>("people");
    assert_eq!(people.list_index_names().await?, ["_id_"]);

    let build = async || Headwater::end(pasted(&case.headwater, release, text(&done, "/build_indexes")?)?).await;
    says(&build().await?, 12, &["left out: index mail of shop.people"])?;
    people.delete_one(doc! { "_id": 1 }).await?;
    says(&build().await?, 0, &["All indexes"])?;
    let mut late = start(2, "")?;
    for member in members.iter_mut().chain([&mut late]) {
        let client = member.client().await?;
        until("every index", || async {
            Ok(compare(case.source.client(), &client, "a member").await.ok())
        })
        .await?;
    }
    Ok(())
}
on_every_release!(two_of_three_members_complete_the_indexes_also_after_a_failed_build);

async fn a_directory_fits_the_settings_of_its_server_and_is_complete_with_a_private_one(release: &str) -> Result<()> {
    let case = protected(release).await?;
    commands(case.source.client(), "my-shop", "{insert: 'c', documents: [{_id: 1}]}").await?;
    let (folder, conf) = (case.env.new_folder("restored")?, case.path("mongod.conf")?);
    let storage =
        "storage:\n  directoryPerDB: true\n  wiredTiger:\n    engineConfig:\n      directoryForIndexes: true\n";
    std::fs::write(&conf, format!("{storage}replication:\n  replSetName: shop\n"))?;
    // Only root can give the directory away. Anybody else stays its owner.
    _ = std::os::unix::fs::chown(&folder, Some(4321), Some(4321));
    let (data, programs) = (folder.join("new/data"), xtask::mongod::install(release)?);
    let (at, host) = (case.stored().await?, address()?);
    let restore = async |more: &str| {
        let options = format!(
            "--to-dbpath {} --mongod-config {conf} --member {host} --output json {more}",
            data.display()
        );
        case.restore_at(&at, &options.split(' ').collect::<Vec<_>>()).await
    };
    says(&restore("--replica-set other").await?, 5, &["write --replica-set shop"])?;
    let too_old = format!(
        "--replica-set shop --mongod {}",
        xtask::mongod::install("6.0")?.display()
    );
    says(&restore(&too_old).await?, 5, &["mongod 6.0 does not start"])?;
    ensure!(!data.exists());
    let ended = restore(&format!("--replica-set shop --mongod {}", programs.display())).await?;
    says(&ended, 0, &[r#""unwritten_indexes": []"#])?;
    ensure!(data.join("my.45shop/index").is_dir() && data.join("shop/collection").is_dir());
    let owner = std::os::unix::fs::MetadataExt::uid(&folder.metadata()?).to_string();
    let strangers = output_of(
        std::process::Command::new("find"),
        &[&folder.to_string_lossy(), "!", "-uid", &owner],
    )
    .await?;
    assert_eq!(strangers, "");

    let done = json(&ended)?;
    let mut member = Started::new(&case.headwater, release, text(&done, "/start/0/command")?)?;
    let client = member.client().await?;
    until("a primary", || async {
        let hello = run(&client, "admin", doc! { "hello": 1 }).await.unwrap_or_default();
        Ok(hello.get_bool("isWritablePrimary").unwrap_or(false).then_some(()))
    })
    .await?;
    require_same(case.source.client(), &client).await?;
    ensure!(!std::fs::read_to_string(&member.log)?.contains("Index build: restarting"));
    says(
        &Headwater::end(pasted(&case.headwater, release, text(&done, "/build_indexes")?)?).await?,
        0,
        &[],
    )?;
    commands(
        &client,
        "my-shop",
        "{insert: 'new', documents: [{}]}, {dropDatabase: 1}",
    )
    .await
}
on_every_release!(a_directory_fits_the_settings_of_its_server_and_is_complete_with_a_private_one);

async fn shown(client: &Client) -> Result<Vec<(Vec<Document>, Vec<String>)>> {
    let mut all = Vec::new();
    for name in ["ranged", "hashed", "plain", "series"] {
        let collection = client.database("shop").collection::<Document>(name);
        let documents: Vec<Document> = collection
            .find(doc! {})
            .sort(doc! { "_id": 1 })
            .await?
            .try_collect()
            .await?;
        let mut indexes = collection.list_index_names().await?;
        indexes.sort();
        all.push((documents, indexes));
    }
    Ok(all)
}

async fn insert(client: &Client, ids: std::ops::Range<i32>) -> Result<()> {
    for name in ["ranged", "hashed", "plain", "series"] {
        let document =
            |n: i32| doc! { "_id": n, "k": n % 10, "t": bson::DateTime::from_millis(n.into()), "text": "some words" };
        client
            .database("shop")
            .collection(name)
            .insert_many(ids.clone().map(document))
            .await?;
    }
    Ok(())
}

/// The second shard is `sh1`, or `config` for config servers that are a shard too.
async fn cluster_comes_back(release: &str, second: &str) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let sets = &["cfg", "sh0", "sh1"][..if second == "config" { 2 } else { 3 }];
    let cluster = Cluster::start_with(&env, sets.len() - 1, server(release)).await?;
    let source = &Client::with_uri_str(cluster.uri()).await?;
    if second == "config" {
        commands(source, "admin", "{transitionFromDedicatedConfigServer: 1}").await?;
    }
    commands(
        source,
        "admin",
        "{enableSharding: 'shop', primaryShard: 'sh0'}, {createUser: 'ann', pwd: 'x', roles: []}, {insert: 'datakeys', documents: [{}]}",
    )
    .await?;
    let create = "{create: 'hashed', clusteredIndex: {key: {_id: 1}, unique: true}}, {createIndexes: 'ranged', indexes: [{key: {text: 'text'}, name: 'words'}]}";
    commands(source, "shop", create).await?;
    let shard = "{shardCollection: 'shop.ranged', key: {k: 1}}, {shardCollection: 'shop.hashed', key: {_id: 'hashed'}},
        {shardCollection: 'shop.series', key: {k: 'hashed'}, timeseries: {timeField: 't', metaField: 'k'}}, {split: 'shop.ranged', middle: {k: 5}}";
    commands(source, "admin", shard).await?;
    insert(source, 0..50).await?;
    let mut headwater = env.headwater()?;
    headwater.start_daemon().await?;
    headwater.start_agent().await?;
    headwater
        .json(&["deployment", "add", "default", "--uri", &cluster.uri()])
        .await?;
    let is_whole = |timeline: &Value| timeline.pointer("/whole_cluster/0").map(drop);
    headwater
        .until("the cluster to be restorable", &["timeline", "default"], is_whole)
        .await?;
    // The move leaves orphans.
    run(
        source,
        "admin",
        doc! { "moveChunk": "shop.ranged", "find": { "k": 5 }, "to": second },
    )
    .await?;
    insert(source, 50..100).await?;
    let options = "{collMod: 'hashed', expireAfterSeconds: 1000000000}, {collMod: 'hashed', validator: {k: {$gte: 0}}},
        {collMod: 'hashed', changeStreamPreAndPostImages: {enabled: true}}, {collMod: 'series', expireAfterSeconds: 1000000000}";
    commands(source, "shop", options).await?;
    let (wanted, at) = (shown(source).await?, cluster.router().await?.level().await?);
    let is_stored = |timeline: &Value| {
        let to = headwater_tests::verification::position(&timeline["whole_cluster"].as_array()?.last()?["to"])?;
        (to >= (at.time.into(), at.increment.into())).then_some(())
    };
    headwater
        .until("the writes to be stored", &["timeline", "default"], is_stored)
        .await?;
    drop(cluster);

    let root = env.new_folder("new")?.display().to_string();
    let restore = format!(
        "restore default --at {},{} --with-users --to-dbpath {root}",
        at.time, at.increment
    );
    says(
        &headwater.run(format!("{restore}/data").split(' ')).await?,
        12,
        &["index words"],
    )?;
    let merged = after_a_crash(release, root.as_ref()).await?;
    headwater
        .json(&["build-indexes", &format!("{root}/data"), "--to-uri", &merged.uri()])
        .await?;
    assert_eq!(shown(merged.client()).await?, wanted);
    drop(merged);

    let mut restore = format!("{restore} --oplog-size 1GiB --cluster-member cfg={}", address()?);
    says(
        &headwater.run(restore.split(' ')).await?,
        2,
        &["no target is specified for sh0"],
    )?;
    for set in &sets[1..] {
        restore += &format!(" --cluster-member {set}={}", address()?);
    }
    let done = headwater.json(&restore.split(' ').collect::<Vec<_>>()).await?;
    for (number, set) in sets.iter().enumerate() {
        let (together, apart) = (format!("{root}/{set}"), format!("{root}/{set}-apart"));
        let line = text(&done, &format!("/repeat/{number}"))?.replace(&together, &apart);
        ensure!(line.contains(&format!("--only-member {set}")), "{line}");
        says(&Headwater::end(pasted(&headwater, release, &line)?).await?, 0, &[])?;
        ensure!(
            std::process::Command::new("diff")
                .args(["-r", &together, &apart])
                .status()?
                .success()
        );
    }
    let line = |number: usize| text(&done, &format!("/start/{number}/command"));
    let mut members = Vec::new();
    for number in 0..sets.len() {
        members.push(Started::new(&headwater, release, line(number)?)?);
        members[number].until_ready().await?;
    }
    let mut mongos = Started::new(
        &headwater,
        release,
        &format!("{} --port {}", line(sets.len())?, free_port()?),
    )?;
    let client = &mongos.client().await?;
    assert_eq!(shown(client).await?, wanted);
    assert_eq!(count(client, "admin", "datakeys").await?, 1);
    assert_eq!(count(&members[1].client().await?, "shop", "ranged").await?, 50);
    assert_eq!(
        run(client, "admin", doc! { "usersInfo": "ann" })
            .await?
            .get_array("users")?
            .len(),
        1
    );
    let check = doc! { "checkMetadataConsistency": 1, "checkIndexes": true };
    assert_eq!(first_batch(&run(client, "admin", check.clone()).await?)?, []);

    insert(client, 100..120).await?;
    let mut session = client.start_session().await?;
    session.start_transaction().await?;
    let ranged = client.database("shop").collection::<Document>("ranged");
    ranged
        .update_many(doc! {}, doc! { "$set": { "seen": true } })
        .session(&mut session)
        .await?;
    session.commit_transaction().await?;
    let changes =
        "{moveChunk: 'shop.ranged', find: {k: 5}, to: 'sh0'}, {shardCollection: 'other.new', key: {k: 'hashed'}}";
    commands(client, "admin", changes).await?;
    if done["notes"].to_string().contains("resetPlacementHistory") {
        commands(client, "admin", "{resetPlacementHistory: 1}").await?;
    }
    assert_eq!(ranged.count_documents(doc! { "seen": true }).await?, 120);
    assert_eq!(first_batch(&run(client, "admin", check).await?)?, []);
    Ok(())
}

async fn a_mongos_works_on_the_directories_of_a_cluster(release: &str) -> Result<()> {
    cluster_comes_back(release, "sh1").await
}
on_every_release!(a_mongos_works_on_the_directories_of_a_cluster);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another layout of a cluster"]
async fn config_servers_that_were_a_shard_are_one_again() -> Result<()> {
    cluster_comes_back("8.0", "config").await?;
    cluster_comes_back("8.3", "config").await
}
