//! `--verify` finds what goes wrong between the backup and the target. `every_target.rs` shows that it finds nothing else.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use bson::{Bson, Document, doc};
use headwater_tests::{Ended, Headwater};
use serde_json::{Value, json};

use crate::dbpath::shop::commands;
use crate::restore::drills::packaged_drill;
use crate::setup::case::{Case, count, fill, json, says};
use crate::versions::double::{Double, text};

/// The collections that the report of a command names as different.
fn differing(ended: &Ended) -> Result<Vec<Value>> {
    let done = json(ended)?;
    ensure!(
        done["state"] == "failed" && done["verification"]["verdict"] == "differs",
        "{done}"
    );

    let collections = done["verification"]["collections"]
        .as_array()
        .context("no collections")?;
    let differing = collections.iter().filter(|one| one["difference"].is_string());
    Ok(differing.map(|one| one["namespace"].clone()).collect())
}

async fn status_says(case: &Case, words: &str) -> Result<()> {
    let status = case.headwater.run(["verify", "status"]).await?;
    says(&status, 0, &[&format!("last verified restore: {words}")])
}

/// Does to the documents of an insert what the name of their collection says.
fn tamper(command: &mut Document) {
    let collection = text(command, "insert").to_owned();
    let Ok(documents) = command.get_array_mut("documents") else {
        return;
    };
    match collection.rsplit('.').next() {
        Some("dropped") => drop(documents.remove(3)),
        Some("retyped") => documents[3] = Bson::from(doc! { "_id": 3, "n": 3_i64 }),
        Some("swapped" | "unordered") => documents.swap(3, 4),
        _ => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_document_a_changed_type_and_swapped_capped_documents_give_code_9() -> Result<()> {
    const DIFFERING: [&str; 3] = ["shop.dropped", "shop.retyped", "shop.swapped"];
    let case = Case::new().await?;
    let proxy = Double::before(case.target().await?, None).await?;
    let target = proxy.behind.client();
    commands(
        case.source.client(),
        "shop",
        "{create: 'swapped', capped: true, size: 100000}",
    )
    .await?;
    for name in ["dropped", "retyped", "swapped", "unordered"] {
        // These are more than the first reply of a cursor holds.
        fill(case.source.client(), name, 0..200).await?;
        fill(target, name, 0..1).await?;
    }
    case.protect().await?;
    status_says(&case, "none").await?;

    proxy.on_command(tamper);
    let options = ["--to-uri", &proxy.uri, "--drop", "--verify", "--output=json"];
    let ended = case.restore(&options).await?;
    says(
        &ended,
        9,
        &[
            &DIFFERING.join(", "),
            "it holds 199 documents, but 200 were sent (_id 3 is missing)",
        ],
    )?;
    assert_eq!(differing(&ended)?, DIFFERING);
    status_says(&case, "restore 1 DIFFERED").await?;
    for (name, documents) in [("dropped", 1), ("retyped", 1), ("swapped", 1), ("unordered", 200)] {
        assert_eq!(
            count(target, "shop", name).await?,
            documents,
            "only an equal {name} replaces the old one"
        );
    }

    // A resumed restore judges by the digests in its cursor, and keeps the verdicts that it has.
    let resume = ["restores", "resume", "1"];
    says(
        &case.headwater.run(resume).await?,
        9,
        &["a difference in 3 of 4 collections"],
    )?;
    proxy.on_command(|_| {});
    let repair = "{insert: 'headwater-restore.dropped', documents: [{_id: 3, n: 3}]},
        {update: 'headwater-restore.retyped', updates: [{q: {_id: 3}, u: {n: 3}}]}";
    commands(target, "shop", repair).await?;
    let done = case.headwater.json(&resume).await?;
    ensure!(done["verification"]["documents"] == 800, "{done}");
    ensure!(
        done["verification"]["target_version"] == done["plan"]["verify"]["source_version"],
        "{done}"
    );
    status_says(&case, "restore 1 was equal").await?;

    let key = case.path("tenant.key")?;
    case.headwater
        .json(&[
            "access",
            "create",
            "tenant",
            "--role=viewer",
            "--deployment=default",
            "--to",
            &key,
        ])
        .await?;
    let shown = case
        .headwater
        .json(&["restores", "show", "1", "--key-file", &key])
        .await?;
    ensure!(shown["verification"] == done["verification"], "{shown}");
    ensure!(
        shown["plan"]["verify"]["store"].is_null() && done["plan"]["verify"]["store"].is_string(),
        "{shown}"
    );

    proxy.on_command(tamper);
    let store = format!("file:{}/store", case.headwater.node_folder().display());
    crate::setup::shop::until_catalogued(&case.headwater, &store).await?;
    let renamed = [
        "--store",
        &store,
        "--ns-include=shop.unordered",
        "--ns-rename=shop.unordered=copy.retyped",
    ];
    let ended = case.restore(&[&options[..], &renamed].concat()).await?;
    says(&ended, 9, &[&store])?;
    assert_eq!(differing(&ended)?, ["copy.retyped"]);

    what_cannot_be_read_back_is_rejected(&case, &done["verification"]).await
}

async fn what_cannot_be_read_back_is_rejected(case: &Case, report: &Value) -> Result<()> {
    let path = case.path("out")?;
    for (option, cause) in [
        ("--to-dir", "a dump has none"),
        ("--to-archive", "a dump has none"),
        ("--to-dbpath", "add --mongod"),
    ] {
        says(
            &case.restore_at("latest", &[option, &path, "--verify"]).await?,
            2,
            &[cause],
        )?;
        ensure!(!Path::new(&path).exists());
    }

    let order = json!({ "at": "latest", "to": "archive", "verify": true });
    for (route, body, cause) in [
        (
            "POST /api/v1/deployments/default/restores",
            &order,
            "an archive has none",
        ),
        ("POST /api/v1/restores/1/verification", report, "takes no report"),
    ] {
        let answer = case.headwater.json_by_http(route, "admin.key", Some(body)).await;
        let error = answer.err().context(route)?.to_string();
        ensure!(error.contains(cause), "{error}");
    }
    Ok(())
}

/// A value that occurs once in its collection's file, and once in that of its index.
const MARK: &str = "marked-key-of-an-index";
/// The polynomial of CRC-32C. Flipping these bits keeps the checksum of a page right, as a fault of the writer would.
const UNDER_THE_CHECKSUM: &[u8] = &[0xf1, 0x76, 0xec, 0x05, 0x01];

/// Writes a program that replaces a file of `directory` by one with flipped bits in [`MARK`], and then runs mongod. That file comes
/// from `model`, since the same restore gives the same files. Returns the path of the program.
fn flipping_mongod(case: &Case, model: &Path, directory: &str, table: &str, bits: &[u8]) -> Result<String> {
    for entry in fs::read_dir(model)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if !name.starts_with(table) {
            continue;
        }
        let mut bytes = fs::read(model.join(&name))?;
        let Some(start) = bytes.windows(MARK.len()).position(|found| found == MARK.as_bytes()) else {
            continue;
        };
        for (byte, flipped) in bytes[start + 2..].iter_mut().zip(bits) {
            *byte ^= flipped;
        }
        let flipped = case.path("flipped")?;
        fs::write(&flipped, bytes)?;

        let mongod = xtask::mongod::install(case.source.release())?.join("mongod");
        let script = format!(
            "#!/bin/sh\n[ \"$1\" = --version ] || cp '{flipped}' '{directory}/{name}'\nexec '{}' \"$@\"\n",
            mongod.display()
        );
        let program = case.path("mongod")?;
        fs::write(&program, script)?;
        fs::set_permissions(&program, PermissionsExt::from_mode(0o700))?;
        return Ok(program);
    }
    anyhow::bail!("no {table} has the mark")
}

async fn a_flipped_key_in_a_data_directory_gives_code_9(release: &str) -> Result<()> {
    let case = Case::on(release).await?;
    let orders = format!(
        "{{insert: 'orders', documents: [{{_id: 1, code: 'a'}}, {{_id: 2, code: '{MARK}'}}, {{_id: 3, code: 'z'}}]}},
        {{createIndexes: 'orders', indexes: [{{key: {{code: 1}}, name: 'by_code'}}]}}"
    );
    commands(case.source.client(), "shop", &orders).await?;
    fill(case.source.client(), "customers", 0..5).await?;
    case.protect().await?;

    let at = case.stored().await?;
    let model = case.path("model")?;
    says(
        &case
            .restore_at(&at, &["--to-dbpath", &model, "--compressor=none"])
            .await?,
        0,
        &[],
    )?;
    for (table, bits, cause) in [
        ("index", UNDER_THE_CHECKSUM, "its index by_code"),
        ("index", &[1], "damaged"),
        (
            "collection",
            UNDER_THE_CHECKSUM,
            "other contents than those that were sent (_id 2 is changed)",
        ),
        ("collection", &[1], "damaged"),
    ] {
        let directory = case.path("data")?;
        let mongod = flipping_mongod(&case, model.as_ref(), &directory, table, bits)?;
        let options = [
            "--to-dbpath",
            &directory,
            "--compressor=none",
            "--mongod",
            &mongod,
            "--verify",
            "--output=json",
        ];
        let ended = case.restore_at(&at, &options).await?;
        says(&ended, 9, &[cause, "in shop.orders"])?;
        assert_eq!(differing(&ended)?, ["shop.orders"]);
    }
    says(&case.headwater.run(["restores", "wait", "2"]).await?, 9, &["by_code"])?;
    status_says(&case, "restore 5 DIFFERED").await?;

    let drill = Headwater::end(packaged_drill(&case, "")?).await?;
    says(&drill, 0, &[])?;
    let done = json(&drill)?;
    ensure!(
        done["verification"]["documents"] == 8 && done["documents_done"] == 8,
        "{done}"
    );
    status_says(&case, "restore 6 was equal").await
}
on_every_release!(a_flipped_key_in_a_data_directory_gives_code_9);
