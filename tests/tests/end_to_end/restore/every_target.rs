//! One deployment with every kind of object goes to every kind of target, and is equal there. The comparison reads what clients see.

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use bson::{Bson, Document, doc};
use futures::TryStreamExt;
use headwater_testkit::until_with_backoff;
use headwater_tests::contents::{self, Contents};
use headwater_tests::definitions::{Kinds, define};
use headwater_tests::opened::output_of;
use headwater_tests::ports::free_port;
use headwater_tests::{Cluster, Headwater, Mongod, Scope, TestEnvironment};
use mongodb::Client;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use serde_json::Value;

use super::rules::{fill_for_filters, filters_equal_find};
use crate::dbpath::replicated::{Started, address, text};
use crate::dbpath::shop::{KINDS, commands, pasted};
use crate::setup::case::{run, says, server};

/// All that an application finds on a server.
struct Seen {
    contents: Contents,
    /// The accounts, and the collections of users in `admin`.
    admin: BTreeMap<String, Vec<Document>>,
}

impl Seen {
    async fn at(client: &Client) -> Result<Seen> {
        let (database, mut admin) = (client.database("admin"), BTreeMap::new());
        for name in database.list_collection_names().await? {
            // Servers write these for themselves, and mongorestore leaves the last two.
            if !["system.version", "system.keys", "tempusers", "temproles"].contains(&name.as_str()) {
                let collection = database.collection::<Document>(&name);
                let mut found: Vec<Document> = collection
                    .find(doc! {})
                    .sort(doc! { "_id": 1 })
                    .await?
                    .try_collect()
                    .await?;
                // The server gives these to each account that it creates, and orders its fields.
                for account in found.iter_mut().filter(|_| name.starts_with("system.")) {
                    account.remove("userId");
                }
                let indexes = collection.list_index_names().await?;
                found.extend(
                    indexes
                        .into_iter()
                        .filter(|_| !name.starts_with("system."))
                        .map(|name| doc! { "index": name }),
                );
                admin.insert(name, found);
            }
        }
        let contents = contents::read(client, Scope::Users).await?;
        Ok(Seen { contents, admin })
    }

    /// Requires that a target differs only in what the result of its restore lists.
    async fn is_at(&self, target: &Client, done: &Value) -> Result<()> {
        let (found, listed) = (Seen::at(target).await?, done["left_out"].to_string());
        let mut differences = self.contents.differences(&found.contents);
        differences.retain(|one| !listed.contains(&format!("{}: ", one.namespace)));
        ensure!(differences.is_empty(), "{}: {differences:#?}", done["plan"]["to"]);
        ensure!(
            self.admin == found.admin,
            "{}: {:#?} / {:#?}",
            done["plan"]["to"],
            self.admin,
            found.admin
        );
        Ok(())
    }
}

async fn fill(client: &Client) -> Result<()> {
    commands(client, "shop", KINDS).await?;
    let vault = "{insert: 'datakeys', documents: [{_id: 1, keyAltNames: ['a']}]}, {createUser: 'root', pwd: 'x', roles: ['root']},
        {createIndexes: 'datakeys', indexes: [{key: {keyAltNames: 1}, name: 'names', unique: true}]}";
    commands(client, "admin", vault).await?;
    define(client, &mut SmallRng::seed_from_u64(1), 0, 12, Kinds::Dumpable).await
}

/// Pastes the command that the remarks of a dump give for each capped collection that it has widened.
async fn set_bounds_as_advised(target: &Client, done: &Value) -> Result<()> {
    let remarks = done["notes"].as_array().into_iter().flatten().filter_map(Value::as_str);
    for (about, command) in remarks.filter_map(|remark| remark.split_once("this command sets them again: ")) {
        let (database, _) = about.split_once('.').context("a remark begins with its namespace")?;
        commands(target, database, command).await?;
    }
    Ok(())
}

/// A protected source, and a point in time with all that it has.
struct Backup<'a> {
    env: &'a TestEnvironment,
    release: &'a str,
    headwater: Headwater,
    at: String,
    seen: Seen,
}

impl Backup<'_> {
    async fn of<'a>(env: &'a TestEnvironment, release: &'a str, uri: &str) -> Result<Backup<'a>> {
        let mut headwater = env.headwater()?;
        headwater.start_daemon().await?;
        headwater.start_agent().await?;
        headwater.json(&["deployment", "add", "default", "--uri", uri]).await?;
        let take = ["snapshot", "take", "default", "--wait"];
        let snapshot = until_with_backoff("a snapshot", || async { Ok(headwater.json(&take).await.ok()) }).await?;
        let (at, seen) = (
            format!("snapshot:{}", text(&snapshot, "/id")?),
            Seen::at(&Client::with_uri_str(uri).await?).await?,
        );
        ensure!(
            seen.admin.len() == 3 && seen.contents.collections.len() > 20,
            "{:?}",
            seen.admin
        );
        Ok(Backup {
            env,
            release,
            headwater,
            at,
            seen,
        })
    }

    async fn restore(&self, options: &[&str]) -> Result<Value> {
        let restore = ["restore", "default", "--at", &self.at, "--with-users", "--yes"];
        self.headwater.json(&[&restore, options].concat()).await
    }

    /// Restores with `--verify`, whose report must cover every kind of collection.
    async fn verified(&self, options: &[&str]) -> Result<Value> {
        let done = self.restore(&[options, &["--verify"]].concat()).await?;
        let report = &done["verification"];
        ensure!(report["verdict"] == "equal", "{report}");
        for name in [
            "admin.datakeys",
            "shop.capped",
            "shop.clustered",
            "shop.empty",
            "shop.series",
        ] {
            ensure!(report["collections"].to_string().contains(name), "{name}: {report}");
        }
        Ok(done)
    }

    async fn goes_to_every_single_server(&self) -> Result<()> {
        let target = self.env.mongod(server(self.release).mongod).await?;
        let done = self.verified(&["--to-uri", &target.uri()]).await?;
        self.seen.is_at(target.client(), &done).await?;
        // Every kind of object replaces itself.
        commands(
            target.client(),
            "shop",
            "{delete: 'system.js', deletes: [{q: {}, limit: 0}]}",
        )
        .await?;
        let done = self.verified(&["--to-uri", &target.uri(), "--drop"]).await?;
        self.seen.is_at(target.client(), &done).await?;
        for (option, of_tool) in [("--to-archive", "--archive"), ("--to-dir", "--dir")] {
            let (path, target) = (
                self.env.new_folder("dump")?.join("out"),
                self.env.mongod(server(self.release).mongod).await?,
            );
            let done = self.restore(&[option, &path.to_string_lossy()]).await?;
            let from = format!("{of_tool}={}", path.display());
            let options = [
                "--uri",
                &target.uri(),
                &from,
                "--bypassDocumentValidation",
                "--keepIndexVersion",
            ];
            output_of(Command::new(xtask::tools::program("mongorestore")?), &options).await?;
            set_bounds_as_advised(target.client(), &done).await?;
            self.seen.is_at(target.client(), &done).await?;
        }
        let (folder, programs) = (self.env.new_folder("restored")?, xtask::mongod::install(self.release)?);
        let data = folder.join("data");
        let done = self
            .verified(&[
                "--to-dbpath",
                &data.to_string_lossy(),
                "--mongod",
                &programs.to_string_lossy(),
            ])
            .await?;
        let target = Mongod::start(server(self.release).mongod, folder).await?;
        self.seen.is_at(target.client(), &done).await
    }
}

async fn a_replica_set_is_equal_at_every_kind_of_target(release: &str) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let source = env.replica_set(server(release)).await?;
    fill(source.client()).await?;
    Backup::of(&env, release, &source.uri())
        .await?
        .goes_to_every_single_server()
        .await
}
on_every_release!(a_replica_set_is_equal_at_every_kind_of_target);

async fn a_sharded_cluster_is_equal_at_every_kind_of_target(release: &str) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut cluster = Cluster::apart(&env, 2, server(release)).await?;
    cluster.start_mongos(&env).await?;
    let (source, client) = (cluster.uri(), Client::with_uri_str(cluster.uri()).await?);
    for (shard, name) in cluster.shards().zip(["east", "west"]) {
        let host = format!("{}/{}", shard.name(), shard.member(0).address());
        run(&client, "admin", doc! { "addShard": host, "name": name }).await?;
    }
    commands(
        &client,
        "admin",
        "{balancerStop: 1}, {shardCollection: 'bank.accounts', key: {_id: 'hashed'}}",
    )
    .await?;
    let accounts: Vec<Bson> = (0..50).map(|id| doc! { "_id": id }.into()).collect();
    run(&client, "bank", doc! { "insert": "accounts", "documents": accounts }).await?;
    fill_for_filters(&client, "bank", "accounts").await?;
    fill(&client).await?;
    let backup = Backup::of(&env, release, &source).await?;
    let target = env.mongod(server(release).mongod).await?;
    filters_equal_find(&backup.headwater, &backup.at, (&client, "bank.accounts"), &target, 5).await?;
    drop(target);

    let (root, programs) = (
        env.new_folder("new")?.display().to_string(),
        xtask::mongod::install(release)?,
    );
    let members = [
        format!("cfg={}", address()?),
        format!("sh0={}", address()?),
        format!("west=staging/{}", address()?),
    ];
    let mut options = vec!["--to-dbpath", &root];
    options.extend(members.iter().flat_map(|member| ["--cluster-member", member]));
    let by_shard = options.join(" ").replace("sh0=", "east=") + " --dry-run";
    let plan = backup.restore(&by_shard.split(' ').collect::<Vec<_>>()).await?;
    ensure!(
        plan["notes"].to_string().contains("shard east was called sh0"),
        "{plan}"
    );
    let done = backup
        .verified(&[&options[..], &["--mongod", &programs.to_string_lossy()]].concat())
        .await?;
    ensure!(!done["notes"].to_string().contains("was called"), "{done}");
    let mut servers = Vec::new();
    for (number, set) in ["cfg", "sh0", "staging"].into_iter().enumerate() {
        let line = text(&done, &format!("/start/{number}/command"))?;
        ensure!(line.contains(&format!("--replSet {set} ")), "{line}");
        servers.push(Started::new(&backup.headwater, release, line)?);
        servers[number].until_ready().await?;
    }
    let port = free_port()?;
    let mut mongos = Started::new(
        &backup.headwater,
        release,
        &format!("{} --port {port}", text(&done, "/start/3/command")?),
    )?;
    backup.seen.is_at(&mongos.client().await?, &done).await?;
    let build = async |port: u16| {
        let line = text(&done, "/build_indexes")?.replace("localhost:27017", &format!("127.0.0.1:{port}"));
        Headwater::end(pasted(&backup.headwater, release, &line)?).await
    };
    says(&build(port).await?, 0, &[])?;
    says(&build(cluster.mongos_port()?).await?, 5, &["may be the source"])?;
    drop((mongos, servers, cluster));

    let mut new = Cluster::apart(&env, 2, server(release)).await?;
    let targets = [("cfg", new.config()), ("east", new.shard(0)), ("sh1", new.shard(1))];
    let targets = targets.map(|(name, set)| format!("--to-cluster={name}={}", set.uri()));
    let done = backup.verified(&targets.each_ref().map(String::as_str)).await?;
    new.start_mongos(&env).await?;
    backup
        .seen
        .is_at(&Client::with_uri_str(new.uri()).await?, &done)
        .await?;
    drop(new);
    backup.goes_to_every_single_server().await
}
on_every_release!(
    #[ignore = "takes four minutes; the gate does the same with a replica set"]
    a_sharded_cluster_is_equal_at_every_kind_of_target
);
