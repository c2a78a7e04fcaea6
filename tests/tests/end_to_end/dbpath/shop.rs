//! A source with every kind of collection, and the checks of a server that has started on its restore.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use bson::{Bson, DateTime, Document, doc};
use futures::TryStreamExt;
use headwater_tests::verification::compare;
use headwater_tests::{Ended, Headwater, Mongod, Scope, contents};
use mongodb::Client;

use crate::setup::case::{Case, run, server};

/// Runs commands in the syntax of mongosh, with commas between them.
pub async fn commands(client: &Client, db: &str, text: &str) -> Result<()> {
    let all = Document::try_from(headwater_query::parse_document(&format!("{{all: [{text}]}}"))?)?;
    for command in all.get_array("all")?.iter().filter_map(Bson::as_document) {
        run(client, db, command.clone()).await?;
    }
    Ok(())
}

pub const KINDS: &str = r#"
    {create: 'empty', validator: {a: {$gt: 1}}},
    {create: 'capped', capped: true, size: 100000}, {insert: 'capped', documents: [{_id: 5}, {_id: 3}, {_id: 4}]},
    {create: 'clustered', clusteredIndex: {key: {_id: 1}, unique: true}, expireAfterSeconds: 60},
    {insert: 'clustered', documents: [{_id: 'a'}, {_id: 1.5}, {_id: Date(5)}]},
    {create: 'names', collation: {locale: 'en', strength: 2}}, {insert: 'names', documents: [{_id: 'a', n: 'x'}, {_id: 'B', n: 'Y'}]},
    {createIndexes: 'names', indexes: [{key: {n: 1}, name: 'n', unique: true}, {key: {m: 1}, name: 'm'}]},
    {create: 'orders', storageEngine: {wiredTiger: {configString: 'block_compressor=zstd'}}},
    {createIndexes: 'orders', indexes: [{key: {tags: 1}, name: 'tags'}, {key: {at: 1}, name: 'at', expireAfterSeconds: 60},
        {key: {text: 1}, name: 'text', unique: true, sparse: true}]},
    {insert: 'places', documents: [{_id: 1, about: 'old town', at: [1, 2], d: Decimal128('0.12345678901234567')}]},
    {createIndexes: 'places', indexes: [{key: {about: 'text'}, name: 'words'}, {key: {at: '2dsphere'}, name: 'map'},
        {key: {'$**': 1}, name: 'any'}, {key: {d: 1}, name: 'd'}, {key: {'at.0': 1}, name: 'first'}, {key: {about: 1}, name: 'old', v: 1}]},
    {create: 'few', viewOn: 'orders', pipeline: [{$match: {_id: {$lt: 5}}}]},
    {create: 'series', timeseries: {timeField: 't', metaField: 'm'}},
    {insert: 'series', documents: [{t: Date(-5000), m: 1, v: 1}, {t: Date(4000000000000), m: 2, v: 2, p: [1, 2]}]},
    {createIndexes: 'series', indexes: [{key: {v: -1}, name: 'v'}, {key: {p: '2dsphere'}, name: 'p'}]},
    {collMod: 'series', timeseries: {granularity: 'hours'}},
    {insert: 'system.js', documents: [{_id: 'f', value: {$code: 'function() {}'}}]},
    {createRole: 'clerk', privileges: [], roles: ['read']}, {createUser: 'ann', pwd: 'x', roles: ['clerk']}"#;

pub const ORDERS: i32 = 3000;

/// A protected source. The database `shop` is in the first snapshot, and `later` only in the oplog.
pub async fn protected(release: &str) -> Result<Case> {
    let case = Case::on(release).await?;
    let client = case.source.client();
    commands(client, "shop", KINDS).await?;
    // Long keys give a tree of four levels.
    let order = |n: i32| doc! { "_id": 2 * n, "tags": [n % 7, n % 11], "at": DateTime::from_millis(0), "text": n.to_string().repeat(200) + &" ".repeat(n as usize % 97) };
    client
        .database("shop")
        .collection("orders")
        .insert_many((0..ORDERS).map(order))
        .await?;
    case.protect().await?;
    commands(client, "later", KINDS).await?;
    commands(
        client,
        "shop",
        "{update: 'orders', updates: [{q: {tags: 3}, u: {$push: {tags: 'late'}}, multi: true}]}",
    )
    .await?;
    Ok(case)
}

/// Restores the present into `data` of a new folder, and returns that folder.
pub async fn written(case: &Case, options: &[&str]) -> Result<(PathBuf, Ended)> {
    let folder = case.env.new_folder("it's restored")?;
    let to = format!("--to-dbpath={}", folder.join("data").display());
    Ok((folder, case.restore(&[&[to.as_str()], options].concat()).await?))
}

/// Starts a standalone server, kills it at once, and starts it again.
pub async fn after_a_crash(release: &str, folder: &Path) -> Result<Mongod> {
    let mut mongod = Mongod::start(server(release).mongod, folder.to_owned()).await?;
    mongod.kill()?;
    mongod.start_again().await?;
    Ok(mongod)
}

/// A printed command as a shell runs it, with the programs of a release.
pub fn pasted(headwater: &Headwater, release: &str, line: &str) -> Result<Command> {
    let programs = [
        headwater.binary().parent().context("a directory")?.to_owned(),
        xtask::mongod::install(release)?,
    ];
    let mut shell = Command::new("/bin/sh");
    shell.envs(
        headwater
            .command(["status"])
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    shell
        .env("PATH", std::env::join_paths(programs)?)
        .args(["-c", &format!("exec {line}")]);
    Ok(shell)
}

/// Database, name and UUID of the collections that hold documents.
async fn collections(client: &Client) -> Result<Vec<(String, String, Option<bson::Binary>)>> {
    let mut found = Vec::new();
    for db in client
        .list_database_names()
        .await?
        .into_iter()
        .filter(|db| db != "local" && db != "config")
    {
        let command = doc! { "listCollections": 1, "filter": { "type": "collection" } };
        let listed = client
            .database(&db)
            .run_cursor_command(command)
            .await?
            .with_type::<bson::RawDocumentBuf>();
        for one in listed.try_collect::<Vec<_>>().await? {
            let uuid = one
                .get_document("info")?
                .get_binary("uuid")
                .ok()
                .map(|uuid| uuid.to_binary());
            found.push((db.clone(), one.get_str("name")?.to_owned(), uuid));
        }
    }
    Ok(found)
}

/// Requires that a standalone server has verified every table, and has repaired nothing.
pub async fn validate(client: &Client) -> Result<()> {
    for (db, name, _) in collections(client).await? {
        let reply = run(client, &db, doc! { "validate": &name, "full": true }).await?;
        let is_complete = !reply.to_string().contains("Could not complete");
        ensure!(
            reply.get_bool("valid")? && !reply.get_bool("repaired")? && is_complete,
            "{db}.{name} is not valid: {reply}"
        );
    }
    Ok(())
}

/// Requires equal documents, definitions, hashes, UUIDs and quick counts.
pub async fn require_same(source: &Client, restored: &Client) -> Result<()> {
    let facts = async |client: &Client| {
        let mut facts = BTreeMap::new();
        for (db, name, uuid) in collections(client).await? {
            if db != "admin" && name != "system.views" {
                let count = run(client, &db, doc! { "count": &name }).await?.get_i32("n")?;
                facts.insert((db, name), (uuid, count));
            }
        }
        anyhow::Ok((facts, contents::hashes(client, Scope::Users).await?))
    };
    assert_eq!(facts(source).await?, facts(restored).await?);
    compare(source, restored, "the directory").await
}
