//! Mistakes in 100 000 documents, under the traffic of an application.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, interval, sleep};

use super::*;

const MEMBERS: usize = 100_000;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "damages 100 000 documents"]
async fn no_document_stays_damaged_unnamed_and_no_good_write_is_lost() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let shop = Shop::start(&env, 1).await?;
    let site = Site::of(&shop);
    let members = site.collection("shop.members");
    let member =
        |id: usize| doc! { "_id": id as i32, "tier": format!("tier {}", id % 3), "logins": 0, "text": "x".repeat(200) };
    let mut wanted: Vec<Document> = (0..MEMBERS).map(member).collect();
    members.insert_many(&wanted).await?;
    ask(site.headwater, "snapshot take default --wait").await?;
    let (since, is_damaged, is_over, mut promoted) =
        (site.now().await?, Cell::new(false), Cell::new(false), BTreeSet::new());
    let application = async {
        let (mut random, mut ticks, mut writes, began) = (
            SmallRng::seed_from_u64(1),
            interval(Duration::from_millis(100)),
            0,
            Instant::now(),
        );
        while !is_over.get() {
            ticks.tick().await;
            let updates = rand::seq::index::sample(&mut random, MEMBERS, 10)
                .into_iter()
                .map(|id| {
                    let update = if is_damaged.get() && random.random_ratio(1, 50) {
                        promoted.insert(id.to_string());
                        wanted[id].insert("tier", "promoted");
                        doc! { "$set": { "tier": "promoted" } }
                    } else {
                        wanted[id]
                            .get_i32_mut("logins")
                            .into_iter()
                            .for_each(|logins| *logins += 1);
                        doc! { "$inc": { "logins": 1 } }
                    };
                    members.update_one(doc! { "_id": id as i32 }, update).into_future()
                });
            writes += futures::future::try_join_all(updates).await?.len();
        }
        println!("the application: {writes} writes in {:.1?}", began.elapsed());
        Ok(())
    };
    let timed = async |line: String| {
        let began = Instant::now();
        text(site.headwater, &line)
            .await
            .map(|_| println!("{line}: {:.1?}", began.elapsed()))
    };
    let operator = async {
        sleep(Duration::from_secs(2)).await;
        members
            .update_many(doc! {}, doc! { "$set": { "tier": "none" } })
            .await?;
        is_damaged.set(true);
        // On a slow machine the statement fills most of this short oplog, and `changes` takes it for steady traffic.
        let mistake = format!("--fields tier --session none --since {since}");
        timed(format!("changes --since {since}")).await?;
        timed(format!("changes --since {since} --filter {{tier:'none'}}")).await?;
        let began = Instant::now();
        let report = site.undo(&mistake).await?;
        println!(
            "undo: {:.1?}, written {}, conflicts {}",
            began.elapsed(),
            report["written"],
            report["conflicts"]
        );
        timed(format!(
            "restore default --at {since} --ns-include shop.members --ns-rename shop.*=copy.* --yes --to-uri {}",
            site.uri
        ))
        .await?;
        is_over.set(true);
        anyhow::Ok(report)
    };
    let (report, ()) = futures::try_join!(operator, application)?;
    assert_eq!(report["documents"], MEMBERS);
    for conflict in list(&report["conflict_list"]) {
        assert!(
            conflict["id"].as_str().is_some_and(|id| promoted.contains(id)),
            "{conflict}"
        );
    }
    let wanted: Vec<_> = wanted.iter().map(RawDocumentBuf::try_from).collect::<Result<_, _>>()?;
    ensure!(site.bytes("shop.members").await? == wanted);
    Ok(())
}

/// Prints the time of each mistake, of its undo, and of a restore of the collection. `docs/reference/performance.md` has them.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "damages 100 000 documents three times"]
async fn the_times_of_updates_deletions_and_drops() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let shop = Shop::start(&env, 1).await?;
    let site = Site::of(&shop);
    let member = |id: usize| doc! { "_id": id as i32, "tier": format!("tier {id}"), "text": "x".repeat(200) };
    site.collection("shop.members")
        .insert_many((0..MEMBERS).map(member))
        .await?;
    let sound = site.bytes("shop.members").await?;
    for (name, command) in [
        (
            "update",
            "{update: 'members', updates: [{q: {}, u: {$set: {tier: 'none'}}, multi: true}]}",
        ),
        ("delete", "{delete: 'members', deletes: [{q: {}, limit: 0}]}"),
        ("drop", "{drop: 'members'}"),
    ] {
        ask(site.headwater, "snapshot take default --wait").await?;
        let (before, began) = (site.now().await?, Instant::now());
        let mistake = site.mistake("shop", command).await?;
        let made = began.elapsed();
        // The backup catches up, which is no part of the other times.
        ask(site.headwater, "query shop.orders --at latest --count").await?;
        let began = Instant::now();
        site.undo(&mistake).await?;
        let (undone, began) = (began.elapsed(), Instant::now());
        let copy = format!("--ns-include shop.members --ns-rename shop.*={name}.*");
        text(
            site.headwater,
            &format!("restore default --at {before} {copy} --yes --to-uri {}", site.uri),
        )
        .await?;
        println!(
            "{name}: mistake {made:.1?}, undo {undone:.1?}, restore {:.1?}",
            began.elapsed()
        );
        ensure!(site.bytes("shop.members").await? == sound);
    }
    Ok(())
}
