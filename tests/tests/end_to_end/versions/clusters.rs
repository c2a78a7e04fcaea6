//! Sharded clusters of genuine servers from 7.0 on, used and backed up through a genuine mongos.

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_tests::bank::observe::position;
use headwater_tests::bank::restored::instant;
use headwater_tests::mongos::Mongos;
use headwater_tests::{Cluster, Headwater, TestEnvironment, until};
use mongodb::Client;
use serde_json::{Value, json};

use super::steps::{as_user, create_series, measure, require_login, restore, run, shown, single, until_status_has};

const NAMES: [&str; 5] = [
    "other.plain",
    "shop.accounts",
    "shop.plain",
    "shop.moved",
    "shop.series",
];

async fn insert(client: &Client, db: &str, collection: &str, ids: std::ops::Range<i32>) -> Result<()> {
    let documents: Vec<Document> = ids.map(|id| doc! { "_id": id }).collect();
    run(client, db, doc! { "insert": collection, "documents": documents })
        .await
        .map(drop)
}

/// Creates the database `shop` on the shard `primary`, with parts on `sh0`. The chunk that moves leaves orphans behind.
async fn fill(client: &Client, primary: &str) -> Result<()> {
    run(
        client,
        "admin",
        doc! { "enableSharding": "shop", "primaryShard": primary },
    )
    .await?;
    for collection in ["accounts", "plain", "moved"] {
        insert(client, "shop", collection, 0..40).await?;
    }
    create_series(client, "series").await?;
    for command in [
        doc! { "shardCollection": "shop.accounts", "key": { "_id": 1 } },
        doc! { "split": "shop.accounts", "middle": { "_id": 20 } },
        doc! { "moveChunk": "shop.accounts", "find": { "_id": 20 }, "to": "sh0" },
        doc! { "createUser": "ann", "pwd": "x", "roles": [] },
    ] {
        run(client, "admin", command).await?;
    }
    run(
        client,
        "shop",
        doc! { "delete": "accounts", "deletes": [{ "q": { "_id": 30 }, "limit": 1 }] },
    )
    .await
    .map(drop)
}

/// Takes a snapshot of the cluster, as soon as every member is complete and no scheduled one is in progress.
pub async fn snapshot(headwater: &Headwater) -> Result<String> {
    let taken = until("a snapshot of the cluster", || async {
        let taken = headwater
            .run(["snapshot", "take", "default", "--wait", "--output", "json"])
            .await?;
        Ok((taken.code == 0).then_some(taken.stdout))
    })
    .await;
    let taken: Value = serde_json::from_str(&taken.context(headwater.run(["status"]).await?.stdout)?)?;
    Ok(format!("snapshot:{}", taken["id"].as_str().context("an id")?))
}

/// Gives every member access control and a user with these roles. Returns the flags that name the members as targets.
pub async fn require_logins(env: &TestEnvironment, cluster: &mut Cluster, roles: &[&str]) -> Result<Vec<String>> {
    let mut roles = roles.to_vec();
    if cluster.config().release() >= "8.0" {
        roles.push("directShardOperations");
    }
    let uri = require_login(env, cluster.config_mut(), &roles).await?;
    let mut targets = vec![format!("--to-cluster=cfg={uri}")];
    for number in 0..cluster.shards().count() {
        let uri = require_login(env, cluster.shard_mut(number), &roles).await?;
        targets.push(format!("--to-cluster=sh{number}={uri}"));
    }
    Ok(targets)
}

/// Starts a mongos, adds the shards and stops the balancer.
pub async fn join(env: &TestEnvironment, cluster: &Cluster) -> Result<(Mongos, Client)> {
    let mongos = Mongos::start(cluster.config(), &env.new_folder("mongos")?).await?;
    let client = Client::with_uri_str(as_user(&mongos.uri(), "root")).await?;
    for shard in cluster.shards() {
        let address = format!("{}/{}", shard.name(), shard.member(0).address());
        run(&client, "admin", doc! { "addShard": address }).await?;
    }
    run(&client, "admin", doc! { "balancerStop": 1 }).await?;
    Ok((mongos, client))
}

/// The cluster has two shards: `sh0`, and either `sh1` or its config servers, which become a shard during the backup.
async fn a_cluster_comes_back(version: &str, has_config_shard: bool) -> Result<()> {
    let (shards, second) = if has_config_shard { (1, "config") } else { (2, "sh1") };
    let env = TestEnvironment::new().await?;
    let mut cluster = Cluster::apart(&env, shards, single(version)).await?;
    require_logins(&env, &mut cluster, &["backup", "clusterMonitor"]).await?;
    let (mongos, ref client) = join(&env, &cluster).await?;
    insert(client, "other", "plain", 0..10).await?;
    // From now on the shard has a collection of DDL coordinators, which the agent may not read.
    run(
        client,
        "admin",
        doc! { "shardCollection": "other.plain", "key": { "_id": 1 } },
    )
    .await?;
    let mut headwater = env.headwater()?;
    headwater
        .start_quickstart(&as_user(&mongos.uri(), "headwater"), "default")
        .await?;
    let before = snapshot(&headwater).await?;
    if has_config_shard {
        run(client, "admin", doc! { "transitionFromDedicatedConfigServer": 1 }).await?;
    }
    fill(client, second).await?;
    if has_config_shard {
        // A move of a collection lasts five minutes by default.
        let hurry = doc! { "setParameter": 1, "reshardingMinimumOperationDurationMillis": 0 };
        let config = Client::with_uri_str(as_user(&cluster.config().uri(), "root")).await?;
        run(&config, "admin", hurry).await?;
        run(
            client,
            "admin",
            doc! { "moveCollection": "shop.moved", "toShard": "sh0" },
        )
        .await?;
    }
    let wanted = shown(client, &NAMES).await?;
    let at = snapshot(&headwater).await?;
    let status = headwater.json(&["status"]).await?;
    ensure!(status["alerts"] == json!([]), "{status:#}");
    assert_eq!(status["replica_sets"].as_array().map(Vec::len), Some(1 + shards));
    let compared = headwater.json(&["verify", "source", "default", "--full"]).await?;
    let is_equal = |member: &Value| member["findings"].as_array().is_some_and(Vec::is_empty);
    ensure!(
        compared.as_array().is_some_and(|all| all.iter().all(is_equal)),
        "{compared:#}"
    );
    // The operation that makes the instant before this drop whole is known from the oplog only.
    run(client, "shop", doc! { "drop": "accounts" }).await?;
    let counted = until("the instant before the drop", || async {
        snapshot(&headwater).await?;
        let found = headwater
            .json(&["changes", "default", "--op", "drop", "--ns", "shop.accounts"])
            .await?;
        let Some(at) = position(&found["bursts"][0]["before"]) else {
            return Ok(None);
        };
        let query = ["query", "default", "shop.accounts", "--at", &instant(at), "--count"];
        headwater.json(&query).await.map(Some)
    });
    assert_eq!(counted.await?["count"], 39);
    headwater.json(&["deployment", "stop", "default"]).await?;
    drop((mongos, cluster));

    let merged = env.replica_set(single(version)).await?;
    for (at, collections) in [(&before, 1), (&at, NAMES.len())] {
        restore(&headwater, at, &merged.uri(), &[]).await?;
        assert_eq!(
            shown(merged.client(), &NAMES[..collections]).await?,
            wanted[..collections]
        );
    }
    drop(merged);

    let mut new = Cluster::apart(&env, shards, single(version)).await?;
    let targets = require_logins(&env, &mut new, &["restore", "readWriteAnyDatabase", "clusterAdmin"]).await?;
    let mut arguments = vec!["restore", "default", "--at", &at, "--with-users", "--yes"];
    arguments.extend(targets.iter().map(String::as_str));
    let done = headwater.json(&arguments).await?;
    let mongos = Mongos::start(new.config(), &env.new_folder("mongos")?).await?;
    let client = &Client::with_uri_str(as_user(&mongos.uri(), "root")).await?;
    assert_eq!(shown(client, &NAMES).await?, wanted);
    assert_eq!(
        run(client, "admin", doc! { "usersInfo": "ann" })
            .await?
            .get_array("users")?
            .len(),
        1
    );
    let check = run(client, "admin", doc! { "checkMetadataConsistency": 1 }).await?;
    assert_eq!(headwater_tests::wire::first_batch(&check)?, []);
    // Only the servers themselves may fill this table directly, so the restore says how to do it.
    ensure!(done.to_string().contains("resetPlacementHistory"), "{done}");

    // The new cluster takes writes and moves chunks, and its members find each other after a restart.
    insert(client, "shop", "accounts", 40..50).await?;
    measure(client, "series", 30..40).await?;
    let wanted = shown(client, &NAMES).await?;
    for (id, to) in [(20, second), (0, "sh0")] {
        run(
            client,
            "admin",
            doc! { "moveChunk": "shop.accounts", "find": { "_id": id }, "to": to },
        )
        .await?;
    }
    new.restart().await?;
    let found = until("the cluster to answer", || async {
        Ok(shown(client, &NAMES).await.ok())
    })
    .await?;
    assert_eq!(found, wanted);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn a_cluster_of_7_0_comes_back() -> Result<()> {
    a_cluster_comes_back("7.0", false).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes over a minute; the gate restores a cluster with its own config servers"]
async fn a_cluster_of_8_0_comes_back_with_its_config_shard() -> Result<()> {
    a_cluster_comes_back("8.0", true).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn a_cluster_of_8_3_comes_back_with_its_config_shard() -> Result<()> {
    a_cluster_comes_back("8.3", true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_of_8_0_that_refuses_direct_reads_is_reported_with_the_missing_role() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut cluster = Cluster::apart(&env, 2, single("8.0")).await?;
    let roles = ["backup", "clusterMonitor"];
    require_login(&env, cluster.config_mut(), &roles).await?;
    for shard in 0..2 {
        require_login(&env, cluster.shard_mut(shard), &roles).await?;
    }
    let (mongos, ref client) = join(&env, &cluster).await?;
    insert(client, "shop", "plain", 0..10).await?;
    let mut headwater = env.headwater()?;
    headwater
        .start_quickstart(&as_user(&mongos.uri(), "headwater"), "default")
        .await?;
    until_status_has(&headwater, r#"role: "directShardOperations""#).await
}

async fn a_collection_is_rewound(version: &str) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut cluster = Cluster::apart(&env, 2, single(version)).await?;
    require_logins(&env, &mut cluster, &["backup", "clusterMonitor"]).await?;
    let (mongos, ref client) = join(&env, &cluster).await?;
    fill(client, "sh1").await?;
    run(
        client,
        "admin",
        doc! { "shardCollection": "shop.orders", "key": { "to.zip": "hashed" } },
    )
    .await?;
    let orders = client.database("shop").collection::<Document>("orders");
    let order = |id: i32| doc! { "_id": id, "to": { "zip": id } };
    orders
        .insert_many((0..60).map(order).chain([doc! { "_id": 60 }]))
        .await?;
    let mut headwater = env.headwater()?;
    headwater
        .start_quickstart(&as_user(&mongos.uri(), "headwater"), "default")
        .await?;
    let (before, sound) = (snapshot(&headwater).await?, shown(client, &["shop.orders"]).await?);

    // About half of these documents move to the other shard.
    for id in 0..10 {
        orders
            .update_one(doc! { "to.zip": id }, doc! { "$inc": { "to.zip": 1000 } })
            .await?;
    }
    orders.delete_many(doc! { "_id": { "$gte": 10, "$lt": 30 } }).await?;
    orders
        .update_many(doc! { "_id": { "$gte": 50 } }, doc! { "$set": { "wrong": true } })
        .await?;
    orders.insert_many((100..105).map(order)).await?;
    let found = headwater.json(&["diff", "--from", &before, "--to", "source"]).await?;
    let wanted = json!([{ "namespace": "shop.orders", "added": 5, "removed": 20, "changed": 21, "definition": [] }]);
    assert_eq!(found["collections"], wanted);
    let uri = as_user(&mongos.uri(), "root");
    let rewind = [
        "rewind",
        "default",
        "--ns",
        "shop.orders",
        "--to",
        &before,
        "--to-uri",
        &uri,
        "--yes",
    ];
    assert_eq!(headwater.json(&rewind).await?["written"], 46);
    assert_eq!(shown(client, &["shop.orders"]).await?, sound);

    // Each shard takes the first of these documents that it gets, and refuses the others.
    let twins = (0..20).map(|zip| doc! { "_id": 500, "to": { "zip": zip } });
    ensure!(orders.insert_many(twins).ordered(false).await.is_err());
    let ended = headwater.run(rewind).await?;
    ensure!(ended.code == 5 && ended.stderr.contains("the same _id"), "{ended:?}");

    // The first shard keeps these accounts as orphans, and a snapshot compacts what the second one has of them.
    let chunk = doc! { "moveChunk": "shop.accounts", "find": { "_id": 0 }, "to": "sh0" };
    run(client, "admin", chunk).await?;
    client
        .database("shop")
        .collection::<Document>("accounts")
        .delete_many(doc! { "_id": { "$lt": 5 } })
        .await?;
    let after = snapshot(&headwater).await?;
    let found = headwater
        .json(&["diff", "--from", &before, "--to", &after, "--ns", "shop.accounts"])
        .await?;
    assert_eq!(found["collections"][0]["removed"], 5, "{found}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn a_collection_is_rewound_through_a_mongos_of_7_0() -> Result<()> {
    a_collection_is_rewound("7.0").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn a_collection_is_rewound_through_a_mongos_of_8_3() -> Result<()> {
    a_collection_is_rewound("8.3").await
}
