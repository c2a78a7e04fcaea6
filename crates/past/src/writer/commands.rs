//! Turns the writes of one transaction into commands. Pure.

use bson::{Bson, RawDocumentBuf, doc};
use bytes::Bytes;
use headwater_model::limits;
use headwater_oplog::raw;
use headwater_point::definitions;
use headwater_protocol::error::RequestError;
use headwater_restore::load::batch;
use headwater_restore::load::batch::Verb;

use super::plan::{Destination, Write};

/// Statements of one kind, for one collection.
pub(super) struct Command {
    pub destination: usize,
    pub verb: Verb,
    pub statements: Vec<Bytes>,
    /// The write of each statement, unless it has several.
    pub numbers: Vec<Option<u64>>,
    /// The number of documents that the statements must write.
    pub documents: usize,
    /// The bytes that it can still take.
    room: usize,
}

/// Joins neighbouring statements of one kind, and the plain updates that need a pipeline into one statement. A router takes a change
/// of the shard key only alone.
pub(super) fn commands(writes: &[Write], destinations: &[Destination]) -> Result<Vec<Command>, RequestError> {
    let (mut commands, mut rest) = (Vec::<Command>::new(), writes);
    while let Some(write) = rest.first() {
        let (destination, to, mut bytes) = (write.destination, &destinations[write.destination], 0);
        let plain = rest.iter().take_while(|next| {
            bytes += next.bytes();
            next.destination == destination && bytes <= limits::WRITE_BATCH_BYTES && next.is_plain_update(destinations)
        });
        let neighbours;
        (neighbours, rest) = rest.split_at(plain.count().max(1));
        let mut add_for = |writes: &[&Write], verb, statement: Bytes, is_alone| {
            let size = if is_alone { usize::MAX } else { statement.len() };
            let number = writes.first().filter(|_| writes.len() == 1).map(|only| only.number);
            match commands.last_mut() {
                Some(last) if (last.destination, last.verb) == (destination, verb) && size <= last.room => {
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
        };
        if neighbours.len() > 1 {
            let mut joined = Vec::new();
            for write in neighbours {
                let states = write.present.as_ref().zip(write.wanted.as_ref());
                match states.and_then(|(present, wanted)| batch::assignment(present, wanted)) {
                    Some(statement) => add_for(&[write], Verb::Update, statement, false),
                    None => joined.push(write),
                }
            }
            let documents: Vec<&[u8]> = joined.iter().filter_map(|write| write.wanted.as_deref()).collect();
            if !documents.is_empty() {
                add_for(&joined, Verb::Update, batch::replacements(&documents), false);
            }
            continue;
        }
        let mut add = |verb, statement, is_alone| add_for(&[write], verb, statement, is_alone);
        let Some(wanted) = &write.wanted else {
            add(Verb::Delete, batch::deletion(&query(to, write.document())?), false);
            continue;
        };
        let moves = to.shard_key(write.document()) != to.shard_key(wanted);
        match &write.present {
            Some(present) => add(
                Verb::Update,
                batch::replacement(&query(to, present)?, wanted, false),
                moves,
            ),
            None => add(Verb::Insert, wanted.clone(), false),
        }
        // Older servers fill in an empty timestamp when they insert, and a move to another shard is an insert.
        if (moves || write.present.is_none()) && batch::has_empty_timestamp(wanted) {
            add(
                Verb::Update,
                batch::replacement(&query(to, wanted)?, wanted, false),
                false,
            );
        }
    }
    Ok(commands)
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
