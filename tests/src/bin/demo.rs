//! The demo: backup and restore with three daemons and a real replica set of three members. `cargo xtask demo` runs this.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not in the product")]

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_model::Ts;
use headwater_tests::{Mongod, MongodSpec, ReplicaSetSpec, Scope, TestEnvironment, ThreeDaemons, contents};
use mongodb::Collection;
use serde_json::Value;

const ORDERS: i64 = 50_000;

#[tokio::main]
async fn main() -> Result<()> {
    #[expect(clippy::disallowed_methods, reason = "a demo reports how long it really took")]
    let began = Instant::now();
    let env = TestEnvironment::new().await?;

    announce("A replica set of three real mongods starts.");
    let source = env.replica_set(ReplicaSetSpec::three().not_replayable()).await?;
    let shop = source.client().database("shop");
    let orders = shop.collection::<Document>("orders");
    for batch in (0..ORDERS).collect::<Vec<_>>().chunks(5000) {
        orders.insert_many(batch.iter().map(order)).await?;
    }
    announce(&format!("It holds {ORDERS} orders."));

    announce("Three daemons become one cluster, with one store; an agent reads the replica set.");
    println!("    headwater daemon --init …\n    headwater daemon --join …\n    headwater daemon --join …");
    let mut trio = ThreeDaemons::start(env.headwater()?.with_snapshot_interval(""), 3).await?;
    trio.commands()
        .json(&["deployment", "add", "shop", "--uri", &source.uri()])
        .await?;
    trio.start_agent(0)?;
    trio.until("the first restorable point", &["status"], complete).await?;
    announce(&format!(
        "The first restorable point is there, {} s after the beginning of this story.",
        began.elapsed().as_secs()
    ));

    announce("Business goes on: new orders, changed orders, a transaction.");
    orders.insert_many((ORDERS..ORDERS + 1000).map(|n| order(&n))).await?;
    orders
        .update_many(
            doc! { "n": { "$lt": 2000 } },
            doc! { "$set": { "paid": true }, "$push": { "log": "paid" } },
        )
        .await?;
    let snapshot = trio.commands().json(&["snapshot", "take", "shop", "--wait"]).await?;
    announce(&format!(
        "A snapshot: {} bytes newly stored for {} bytes of data.",
        figure(&snapshot, "stored_bytes"),
        figure(&snapshot, "logical_bytes")
    ));
    let status = trio.commands().run(["cluster", "status"]).await?;
    println!("{}", indented(&status.stdout));
    let owner = trio.owner().await?;
    announce(&format!(
        "Node {} owns the head of the replica set. It is killed, as by a power failure, while orders go on changing.",
        trio.node_at(owner).await?
    ));
    trio.daemon(owner)?.kill()?;
    #[expect(clippy::disallowed_methods, reason = "a demo reports how long it really took")]
    let killed = Instant::now();
    orders
        .update_many(doc! { "n": { "$lt": 500 } }, doc! { "$set": { "sent": true } })
        .await?;
    let sent = source.mark("after the kill").await?;
    let caught_up = |status: &Value| (position(status.pointer("/replica_sets/0/applied")?)? >= sent).then_some(());
    trio.until("another head to have caught up", &["status"], caught_up)
        .await?;
    let now = trio.owner().await?;
    announce(&format!(
        "{:.1} s later node {} has the head, up to the last change.",
        killed.elapsed().as_secs_f64(),
        trio.node_at(now).await?
    ));

    undo_under_traffic(&trio, &orders, &source.uri()).await?;
    let wanted = contents::read(source.client(), Scope::Users).await?;

    announce("A second mistake drops the collection. This time it is restored to another server.");
    let before = source.mark("just before the drop").await?;
    shop.collection::<Document>("orders").drop().await?;
    let after = source.mark("after the mistake").await?;

    announce(&format!("The entry before it is {before}. A dry run first:"));
    until_stored(&trio, after).await?;
    let target = env.replica_set(ReplicaSetSpec::single().not_replayable()).await?;
    let (instant, uri) = (before.to_string(), target.uri());
    let plan = trio
        .commands()
        .run(["restore", "shop", "--at", &instant, "--to-uri", &uri, "--dry-run"])
        .await?;
    println!("{}", indented(&plan.stdout));
    announce(&format!("headwater restore shop --at {instant} --to-uri {uri}"));
    let done = trio
        .commands()
        .run(["restore", "shop", "--at", &instant, "--to-uri", &uri, "--yes"])
        .await?;
    ensure!(done.code == 0, "the restore failed:\n{}\n{}", done.stdout, done.stderr);
    println!("{}", indented(&done.stdout));

    let found = contents::read(target.client(), Scope::Users).await?;
    wanted.require_equal(&found).context("the restored data differs")?;

    announce(
        "A large database comes back faster as a data directory, which no server has to write. A private mongod reads it back.",
    );
    let folder = env.new_folder("restored")?;
    let data = folder.join("data").display().to_string();
    let mongod = xtask::mongod::install(source.release())?
        .join("mongod")
        .display()
        .to_string();
    let line = [
        "restore",
        "shop",
        "--at",
        &instant,
        "--to-dbpath",
        &data,
        "--mongod",
        &mongod,
        "--verify",
    ];
    announce(&format!("headwater {}", line.join(" ")));
    let done = trio.commands().run(line).await?;
    ensure!(done.code == 0, "the restore failed:\n{}", done.stderr);
    println!("{}", indented(&done.stdout));
    announce("A mongod starts on it.");
    let server = Mongod::start(MongodSpec::default(), folder).await?;
    let found = contents::read(server.client(), Scope::Users).await?;
    wanted.require_equal(&found).context("the data directory differs")?;

    announce("headwater verify status shop");
    let status = trio.commands().run(["verify", "status", "shop"]).await?;
    ensure!(
        status.stdout.contains("was equal"),
        "the verdict is missing: {status:?}"
    );
    println!("{}", indented(&status.stdout));
    announce(&format!(
        "Verified as equal: every document, byte for byte, with options and indexes: {} documents in {} collections. {} s in all.",
        found.documents(),
        found.collections.len(),
        began.elapsed().as_secs()
    ));
    Ok(())
}

/// Makes a mistake while an application writes, finds it in the backup, and takes it back.
async fn undo_under_traffic(trio: &ThreeDaemons, orders: &Collection<Document>, uri: &str) -> Result<()> {
    let run = async |line: &str| {
        announce(&format!("headwater {line}"));
        let ended = trio.commands().run(line.split(' ')).await?;
        ensure!(ended.code == 0, "the command failed:\n{}", ended.stderr);
        println!("{}", indented(&ended.stdout));
        Ok(ended.stdout)
    };
    let is_over = Cell::new(false);
    let application = async {
        let (mut ticks, mut viewed) = (tokio::time::interval(Duration::from_millis(20)), 0);
        while !is_over.get() && viewed < ORDERS {
            ticks.tick().await;
            // The step is a prime, so each order comes once.
            let id = order(&(viewed * 7919 % ORDERS)).remove("_id");
            orders
                .update_one(doc! { "_id": id }, doc! { "$inc": { "views": 1 } })
                .await?;
            viewed += 1;
        }
        Ok(viewed)
    };
    let operator = async {
        // Mass changes within five seconds are one incident, and the earlier ones were intended.
        tokio::time::sleep(Duration::from_secs(7)).await;
        announce(
            "While customers view orders, an operator runs db.orders.updateMany({n: {$lt: 20000}}, {$set: {price: 0}}).",
        );
        orders
            .update_many(doc! { "n": { "$lt": 20_000 } }, doc! { "$set": { "price": 0 } })
            .await?;
        let found = run("changes shop").await?;
        ensure!(
            found.matches("headwater undo ").count() == 1,
            "only the mistake may get a command"
        );
        let (_, advised) = found
            .split_once("headwater undo ")
            .context("the mistake was not found")?;
        let advised = advised.lines().next().unwrap_or_default();
        let mut undo = format!("undo {} --yes", advised.replace("URI", uri));

        // If a slow machine holds the views up, they look unusual too. The operator then says that they were no mistake.
        for line in found.lines().filter(|line| line.contains(" of views in ")) {
            if let ["left", "row", id, ..] = Vec::from_iter(line.split_whitespace())[..] {
                undo += &format!(" --except-row {}", id.trim_end_matches(':'));
            }
        }
        run(&undo).await?;
        is_over.set(true);
        anyhow::Ok(())
    };
    let (viewed, ()) = futures::try_join!(application, operator)?;
    let damaged = orders
        .count_documents(doc! { "$expr": { "$ne": ["$price", { "$mod": ["$n", 97] }] } })
        .await?;
    let kept = orders.count_documents(doc! { "views": 1 }).await?;
    ensure!(
        (damaged, kept) == (0, viewed as u64),
        "{damaged} prices are wrong, and {kept} of {viewed} views are counted"
    );
    announce(&format!(
        "Every price is back, and all {viewed} views that were counted meanwhile are still there."
    ));
    Ok(())
}

fn order(n: &i64) -> Document {
    doc! { "_id": format!("order-{n:06}"), "n": n, "item": "a small thing", "price": n % 97, "log": ["made"] }
}

fn announce(text: &str) {
    println!("\n» {text}");
}

fn indented(text: &str) -> String {
    text.lines().map(|line| format!("    {line}\n")).collect()
}

fn figure(value: &Value, name: &str) -> u64 {
    value.get(name).and_then(Value::as_u64).unwrap_or_default()
}

fn complete(status: &Value) -> Option<()> {
    let set = status.pointer("/replica_sets/0")?;
    (set.get("phase")?.as_str()? == "complete" && !set.get("restorable")?.is_null()).then_some(())
}

fn position(position: &Value) -> Option<Ts> {
    Some(Ts::new(
        u32::try_from(position.get("t")?.as_u64()?).ok()?,
        u32::try_from(position.get("i")?.as_u64()?).ok()?,
    ))
}

async fn until_stored(trio: &ThreeDaemons, ts: Ts) -> Result<()> {
    let reached = |status: &Value| (position(status.pointer("/replica_sets/0/restorable/to")?)? >= ts).then_some(());
    trio.until("the source's last entry in the oplog store", &["status"], reached)
        .await
}
