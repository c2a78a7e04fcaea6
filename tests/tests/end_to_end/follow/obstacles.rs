//! What a follower must get past without a reload, and what it must not get past.

use anyhow::{Result, ensure};
use bson::spec::BinarySubtype;
use bson::{Binary, doc};
use headwater_tests::until;
use headwater_tests::verification::instant_of;

use super::setup::{Pair, delete, raise_orders, shop_of, update, uuid_of};
use crate::setup::case::{count, fill, run, says};

/// Follows with a mask on the buyer of each order, and keeps all other collections.
async fn masked_pair() -> Result<Pair> {
    let mut pair = Pair::new().await?;
    let secret = pair.case.path("secret")?;
    let rules = pair.case.path("rules.yaml")?;
    let rule = "{ns: shop.orders, mask: {buyer: hash}}";
    std::fs::write(&secret, "f3a91c07d25e48b6a0c4e7192b8d6f35")?;
    std::fs::write(&rules, format!("secretFile: {secret}\nothers: keep\nrules: [{rule}]\n"))?;

    fill(pair.case.source.client(), "stock", 0..20).await?;
    pair.write([update("orders", doc! {}, doc! { "$set": { "buyer": "Ada" } })])
        .await?;
    pair.follow(&format!("--rules {rules}")).await?;
    Ok(pair)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_that_cannot_be_finished_is_taken_back_without_a_reload() -> Result<()> {
    let mut pair = masked_pair().await?;
    let before = pair.catch_up().await?;
    let wanted = shop_of(pair.target.client()).await?;
    let stock = uuid_of(pair.target.client(), "stock").await?;

    let unmaskable = update("orders", doc! { "n": 7 }, doc! { "$set": { "buyer": 0.5 } });
    pair.write([
        delete("stock", doc! { "n": 3 }),
        update("stock", doc! {}, doc! { "$inc": { "n": 1 } }),
        unmaskable,
    ])
    .await?;
    pair.until_state("stopped").await?;
    ensure!(count(pair.target.client(), "shop", "stock").await? == 19);

    says(&pair.promote(&format!("--at {before} --verify")).await?, 0, &[])?;
    ensure!(uuid_of(pair.target.client(), "stock").await? == stock);
    pair.require_shop(&wanted).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rename_takes_no_collection_past_its_mask() -> Result<()> {
    let pair = masked_pair().await?;
    let rename = |from: &str, to: &str| pair.case.run("admin", doc! { "renameCollection": from, "to": to });
    rename("shop.stock", "archive.stock").await?;
    pair.catch_up().await?;
    ensure!(count(pair.target.client(), "archive", "stock").await? == 20);

    for (db, name) in [("archive", "orders"), ("shop", "old")] {
        rename("shop.orders", &format!("{db}.{name}")).await?;
        let shown = pair.until_state("stopped").await?;
        ensure!(shown.to_string().contains("its rule does not apply"), "{shown}");
        ensure!(count(pair.target.client(), db, name).await? == 0);

        rename(&format!("{db}.{name}"), "shop.orders").await?;
        pair.case.stored().await?;
        let now = pair.case.source.mark("now").await?;
        until("the follower to go on", || async {
            // It fails again until the head has the second rename.
            pair.command("restores resume 1").await?;
            let restore = pair.case.headwater.json(&["restores", "show", "1"]).await?;
            Ok(instant_of(&restore["follower"]).filter(|at| *at >= now))
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the gate has the tests that guard data"]
async fn an_encrypted_collection_is_created_and_indexed_beside_its_state() -> Result<()> {
    let mut pair = Pair::new().await?;
    let [esc, ecoc] = ["enxcol_.patients.esc", "enxcol_.patients.ecoc"];
    let clustered = |name: &str| doc! { "create": name, "clusteredIndex": { "key": { "_id": 1 }, "unique": true } };
    pair.write([clustered(esc), clustered(ecoc)]).await?;
    pair.follow("").await?;

    let key = Binary {
        subtype: BinarySubtype::Uuid,
        bytes: vec![1; 16],
    };
    let field = doc! { "path": "ssn", "bsonType": "string", "keyId": key, "queries": { "queryType": "equality" } };
    let fields = doc! { "escCollection": esc, "ecocCollection": ecoc, "fields": [field] };
    pair.write([doc! { "create": "patients", "encryptedFields": fields }])
        .await?;
    pair.require_caught_up().await?;

    fill(pair.case.source.client(), esc, 0..20).await?;
    pair.write([doc! { "createIndexes": "patients", "indexes": [{ "key": { "ward": 1 }, "name": "ward" }] }])
        .await?;
    says(&pair.promote("--at latest --verify").await?, 0, &[])?;
    pair.require_promoted(&pair.source_contents().await?).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the gate has the tests that guard data"]
async fn more_changes_than_fit_into_memory_or_a_reply_arrive_in_several_steps() -> Result<()> {
    let mut pair = Pair::new().await?;
    pair.follow("--delay 1h").await?;
    let orders = uuid_of(pair.target.client(), "orders").await?;

    // 80 MB, and then a small change of each large document.
    let grow = update("orders", doc! {}, doc! { "$set": { "note": "x".repeat(400_000) } });
    for command in [grow, raise_orders(1)] {
        run(pair.case.source.client(), "shop", command).await?;
    }
    says(&pair.promote("--at latest --verify").await?, 0, &[])?;
    ensure!(uuid_of(pair.target.client(), "orders").await? == orders);
    Ok(())
}
