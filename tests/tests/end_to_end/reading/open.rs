//! `headwater open`, with real clients, against the answers of a real server.

mod answers;
mod clients;
mod continuity;
mod csv;
mod expressions;
mod guards;
mod specification;

use std::path::Path;

use headwater_query::parse_document;
use headwater_tests::opened::Opened;
use headwater_tests::wire::{Wire, is_done};
use xtask::mongod::default_release;

use super::*;

/// The source of the tests that name no release.
const ORACLE: &str = "6.0";

/// The lines of a file in this folder, without comments, each in all its [`variants`].
fn lines(file: &str) -> Result<Vec<String>> {
    let text = std::fs::read_to_string(
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/end_to_end/reading/open")
            .join(file),
    )?;
    Ok(text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .flat_map(variants)
        .collect())
}

/// A line with and without each part in angle brackets.
fn variants(line: &str) -> Vec<String> {
    let parts = line
        .split_once('<')
        .and_then(|(before, rest)| Some((before, rest.split_once('>')?)));
    let Some((before, (optional, after))) = parts else {
        return vec![line.to_owned()];
    };
    ["", optional]
        .map(|part| variants(&format!("{before}{part}{after}")))
        .concat()
}

/// A document from its fields in the syntax of mongosh.
fn written(fields: &str) -> Result<Document> {
    Ok(parse_document(&format!("{{{fields}}}"))
        .with_context(|| fields.to_owned())?
        .try_into()?)
}

async fn backed_up(env: &TestEnvironment) -> Result<(ReplicaSet, Headwater)> {
    backed_up_on(env, ORACLE).await
}

async fn backed_up_on(env: &TestEnvironment, release: &str) -> Result<(ReplicaSet, Headwater)> {
    let source = env
        .replica_set(ReplicaSetSpec::single().release(release).not_replayable())
        .await?;
    let mut headwater = env.headwater()?;
    headwater.start_quickstart(&source.uri(), "default").await?;
    until_complete(&headwater).await?;
    Ok((source, headwater))
}

async fn open_present(source: &ReplicaSet, headwater: &Headwater) -> Result<Opened> {
    until_stored(headwater, source.mark("open").await?).await?;
    Opened::start(headwater, "").await
}

/// All documents of the cursor in a reply.
async fn drained(wire: &mut Wire, mut reply: Document) -> Result<Vec<Bson>> {
    let mut documents = Vec::new();
    loop {
        let cursor = reply.get_document_mut("cursor")?;
        let field = if cursor.contains_key("firstBatch") {
            "firstBatch"
        } else {
            "nextBatch"
        };
        documents.append(cursor.get_array_mut(field)?);
        let (db, collection) = cursor.get_str("ns")?.split_once('.').context("no namespace")?;
        reply = match cursor.get_i64("id")? {
            0 => return Ok(documents),
            id => {
                wire.command(db, &doc! { "getMore": id, "collection": collection })
                    .await?
            }
        };
    }
}

async fn fails(wire: &mut Wire, command: &str, code: i32, reason: &str) -> Result<()> {
    let reply = wire.ask("shop", &written(command)?).await?;
    let names_a_server = reply
        .get_str("errmsg")
        .is_ok_and(|message| message.contains("headwater open default --mongod"));
    ensure!(names_a_server || ![59, 115].contains(&code), "{command}: {reply}");
    ensure!(
        reply.get_i32("code").ok() == Some(code) && reply.get_str("errmsg")?.contains(reason),
        "{command}: {reply}"
    );
    Ok(())
}
