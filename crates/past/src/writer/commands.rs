//! Turns the writes of one transaction into commands. Pure.

use bson::{Bson, RawDocumentBuf, doc};
use bytes::Bytes;
use headwater_model::limits;
use headwater_oplog::raw;
use headwater_point_in_time::definitions;
use headwater_protocol::error::RequestError;
use headwater_restore::load::batch;
use headwater_restore::load::batch::Verb;

use super::plan::{Destination, Write};

/// Statements of one kind, for one collection.
pub(super) struct Command {
    pub destination: usize,
    pub verb: Verb,
    pub statements: Vec<Bytes>,
    /// For each statement, the [`Write::number`] of its write; `None` if it combines several.
    pub numbers: Vec<Option<u64>>,
    /// The number of documents that the statements must write.
    pub documents: usize,
    /// The bytes that it can still take.
    room: usize,
}

/// Turns writes into few commands, in their order.
pub(super) fn commands(writes: &[Write], destinations: &[Destination]) -> Result<Vec<Command>, RequestError> {
    let mut commands = Vec::new();
    let mut rest = writes;
    while let Some(write) = rest.first() {
        let mut bytes = 0;
        let plain_updates = rest.iter().take_while(|next| {
            bytes += next.bytes();
            next.destination == write.destination
                && bytes <= limits::WRITE_BATCH_BYTES
                && next.is_plain_update(destinations)
        });
        let count = plain_updates.count().max(1);

        if count > 1 {
            add_plain_updates(&mut commands, &rest[..count]);
        } else {
            add_write(&mut commands, write, &destinations[write.destination])?;
        }
        rest = &rest[count..];
    }
    Ok(commands)
}

/// Adds updates of one collection whose order does not matter. Those that need a pipeline share one statement.
fn add_plain_updates(commands: &mut Vec<Command>, writes: &[Write]) {
    let mut joined = Vec::new();
    for write in writes {
        let states = write.present.as_ref().zip(write.wanted.as_ref());
        match states.and_then(|(present, wanted)| batch::assignment(present, wanted)) {
            Some(statement) => add_statement(commands, &[write], Verb::Update, statement, false),
            None => joined.push(write),
        }
    }

    let documents: Vec<&[u8]> = joined.iter().filter_map(|write| write.wanted.as_deref()).collect();
    if !documents.is_empty() {
        add_statement(commands, &joined, Verb::Update, batch::replacements(&documents), false);
    }
}

fn add_write(commands: &mut Vec<Command>, write: &Write, to: &Destination) -> Result<(), RequestError> {
    let mut add = |verb, statement, is_alone| add_statement(commands, &[write], verb, statement, is_alone);
    let Some(wanted) = &write.wanted else {
        add(Verb::Delete, batch::deletion(&query(to, write.document())?), false);
        return Ok(());
    };

    // A router accepts a change of the shard key only in a command of its own.
    let changes_shard_key = to.shard_key(write.document()) != to.shard_key(wanted);
    match &write.present {
        Some(present) => {
            let statement = batch::replacement(&query(to, present)?, wanted, false);
            add(Verb::Update, statement, changes_shard_key);
        }
        None => add(Verb::Insert, wanted.clone(), false),
    }

    // Older servers fill in an empty timestamp when they insert, and a move to another shard is an insert.
    if (changes_shard_key || write.present.is_none()) && batch::has_empty_timestamp(wanted) {
        let statement = batch::replacement(&query(to, wanted)?, wanted, false);
        add(Verb::Update, statement, false);
    }
    Ok(())
}

/// Appends the statement for one or more `writes` to the last command if it fits there, and else starts a new command.
fn add_statement(commands: &mut Vec<Command>, writes: &[&Write], verb: Verb, statement: Bytes, is_alone: bool) {
    let destination = writes[0].destination;
    let size = if is_alone { usize::MAX } else { statement.len() };
    let number = match writes {
        [only] => Some(only.number),
        _ => None,
    };

    match commands.last_mut() {
        Some(last) if last.destination == destination && last.verb == verb && size <= last.room => {
            last.room -= size;
            last.statements.push(statement);
            last.numbers.push(number);
            last.documents += writes.len();
        }
        _ => commands.push(Command {
            destination,
            verb,
            statements: vec![statement],
            numbers: vec![number],
            documents: writes.len(),
            room: limits::WRITE_BATCH_BYTES.saturating_sub(size),
        }),
    }
}

fn id_of(document: &[u8]) -> Result<Bson, RequestError> {
    raw::id_of(document)
        .map(definitions::value)
        .map_err(RequestError::internal)
}

/// The query that finds a document on its shard.
fn query(to: &Destination, document: &[u8]) -> Result<RawDocumentBuf, RequestError> {
    // Only a plain value gets the server's shortcut for `_id`, but a document could be taken for operators.
    let mut query = match id_of(document)? {
        id @ Bson::Document(_) => doc! { "_id": { "$eq": id } },
        id => doc! { "_id": id },
    };
    if let Some(chunks) = &to.chunks {
        query.extend(chunks.key().conditions(document).map_err(RequestError::internal)?);
    }
    definitions::encode(&query).map_err(RequestError::internal)
}
