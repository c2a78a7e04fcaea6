//! Saves the cursor of a restore in the control state, so that a restore works from a store that takes no writes.
//!
//! A long cursor is cut into pieces, of which only the changed ones are sent. They are committed before the report that lists them.
//!
//! Below feature level 6, and beyond the room for pieces, a long cursor is an object in the store. That is durable before the
//! command that refers to it. Each version overwrites the last under one name. After a crash the object may be newer than the control
//! state, which does no harm: it only says that more is done. Where the store forbids replacing it, each version has a name of its
//! own, which the control state records.

use bytes::Bytes;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_cluster::command::TextPiece;
use headwater_cluster::{Command, Restore};
use headwater_daemon_context::submit::submit;
use headwater_model::{Feature, limits};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restore::load::Cursor;
use headwater_store::layout::cursors;
use headwater_store::objects::{StoreError, log_failed_cleanup, unless_immutable};

/// A piece has at least this much room, however low a test sets the threshold.
const PIECE_ROOM_MIN: usize = 512;
/// A piece ends at about one of so many collections, which take two thirds of its room.
const COLLECTIONS_PER_PIECE: u8 = 128;
/// The digits of a hash that name a piece. The list of a cursor then has room for 1400.
const NAME_DIGITS: usize = 16;
/// What the control state has in place of a cursor that is in the store.
const IN_THE_STORE: &str = "in the store";

fn key(set: &ReplicaSetContext, restore: u64, version: &str) -> String {
    cursors::key(set.repository.replica_set(), restore, version)
}

/// Cuts the text of a cursor. The names of the collections decide where, so the progress of one changes one piece.
fn pieces(text: &str, room: usize) -> Vec<TextPiece> {
    let mut texts = vec![String::new()];
    for entry in text.split_inclusive("},") {
        let name = entry.split_once("\":").map_or(entry, |(name, _)| name);
        let mut begins_piece = blake3::hash(name.as_bytes()).as_bytes()[0].is_multiple_of(COLLECTIONS_PER_PIECE);

        for part in TextPiece::cut(entry, room) {
            match texts.last_mut() {
                Some(last) if last.is_empty() || !begins_piece && last.len() + part.len() <= room => {
                    last.push_str(part)
                }
                _ => texts.push(part.to_owned()),
            }
            begins_piece = false;
        }
    }

    let named = |text: String| TextPiece {
        name: blake3::hash(text.as_bytes()).to_hex()[..NAME_DIGITS].to_owned(),
        text,
    };
    texts.into_iter().map(named).collect()
}

/// Commits the pieces that the control state lacks, and returns their list; `None` if it has no room for them.
async fn keep_in_pieces(set: &ReplicaSetContext, id: u64, text: &str) -> Result<Option<String>, RequestError> {
    let pieces = pieces(text, limits::CURSOR_IN_STATE_BYTES.get().max(PIECE_ROOM_MIN));
    let list = TextPiece::list(&pieces);
    let (state, record) = set.record()?;
    let saved = state.restores.get(&id).map(|restore| &restore.text_pieces);
    let is_saved = |piece: &TextPiece| saved.is_some_and(|saved| saved.contains_key(&piece.name));
    let new = Vec::from_iter(pieces.into_iter().filter(|piece| !is_saved(piece)));

    let fits = list.len() <= limits::RESTORE_TEXT_MAX_BYTES && state.has_room_for_pieces(&new);
    if !fits || !state.has(Feature::TextPieces) {
        return Ok(None);
    }

    let epoch = record.epoch;
    for piece in new {
        submit(&set.ctx.control, Command::SaveTextPiece { id, epoch, piece }).await?;
    }
    Ok(Some(list))
}

/// Makes a cursor durable if it is too long for one command; returns the text for the report.
pub async fn keep(set: &ReplicaSetContext, restore: u64, cursor: &Cursor) -> Result<String, String> {
    let text = serde_json::to_string(cursor).map_err(|error| error.to_string())?;
    if !limits::CURSOR_IN_STATE_BYTES.is_exceeded_by(text.len()) {
        return Ok(text);
    }
    if let Some(list) = keep_in_pieces(set, restore, &text)
        .await
        .map_err(|error| error.message)?
    {
        return Ok(list);
    }

    let bytes = Bytes::from(text);
    let mut suffix = String::new();
    let mut put = set.cursors().put(&key(set, restore, ""), bytes.clone()).await;
    if matches!(put, Err(StoreError::Immutable { .. })) {
        suffix = cursors::version(set.ctx.host.entropy.number());
        put = set.cursors().put(&key(set, restore, &suffix), bytes).await;
    }
    put.map(|()| format!("{IN_THE_STORE}{suffix}"))
        .map_err(|error| error.to_string())
}

/// Reads the cursor of a restore; the empty one if there is none.
pub async fn read(set: &ReplicaSetContext, restore: u64, record: &Restore) -> Result<Cursor, RequestError> {
    let pieces = TextPiece::names_in(&record.cursor_json).filter_map(|name| record.text_pieces.get(name));
    let joined = String::from_iter(pieces.map(String::as_str));
    let recorded = if joined.is_empty() {
        &record.cursor_json
    } else {
        &joined
    };

    let damaged = |error: serde_json::Error| {
        let message = format!("the cursor of restore {restore} cannot be read: {error}; start the restore again");
        RequestError::new(RequestErrorKind::Internal, message)
    };
    match recorded.strip_prefix(IN_THE_STORE) {
        Some(suffix) => {
            let stored = set.cursors().get(&key(set, restore, suffix)).await?;
            serde_json::from_slice(&stored).map_err(damaged)
        }
        None if recorded.is_empty() => Ok(Cursor::default()),
        None => serde_json::from_str(recorded).map_err(damaged),
    }
}

/// Removes the stored cursors of restores that will not go on.
pub async fn remove_all_but(set: &ReplicaSetContext, goes_on: impl Fn(u64) -> bool) -> Result<(), StoreError> {
    let all = cursors::directory(set.repository.replica_set());
    for found in set.cursors().list(&all).await? {
        let id = cursors::restore_of(&all, &found.key);
        if id.is_some_and(|id| !goes_on(id)) {
            unless_immutable(set.cursors().delete(&found.key).await)?;
        }
    }
    Ok(())
}

/// Removes the stored cursor of a restore that is over.
pub async fn remove(set: &ReplicaSetContext, restore: u64) {
    let removed = set.cursors().delete(&key(set, restore, "")).await;
    log_failed_cleanup("the cursor of a restore", removed);
}

#[cfg(test)]
mod tests {
    use headwater_model::Namespace;
    use headwater_restore::load::Stage;

    use super::*;

    #[test]
    fn the_progress_of_one_collection_changes_few_pieces_of_a_long_cursor() {
        let name = |number: u64| Namespace::new("shöp", format!("tenant {number}"));
        let writing = |documents: u64, key_digits: usize| Stage::Documents {
            after: Some("e".repeat(key_digits)),
            documents,
            bytes: documents,
            sum: None,
            uuid: Some(format!("{documents:032x}")),
        };
        let mut cursor = Cursor::default();
        (0..20_000).for_each(|number| cursor.set(&name(number), writing(number, 26)));
        cursor.set(&name(5), writing(5, 60_000));

        let room = limits::RESTORE_TEXT_MAX_BYTES;
        let text = serde_json::to_string(&cursor).unwrap();
        let before = pieces(&text, room);
        assert_eq!(String::from_iter(before.iter().map(|piece| piece.text.as_str())), text);
        assert!(before.iter().all(|piece| piece.text.len() <= room));
        assert!(TextPiece::list(&before).len() < room / 3);

        cursor.set(&name(777), writing(123_456_789, 26));
        let after = pieces(&serde_json::to_string(&cursor).unwrap(), room);
        let changed = after.iter().filter(|piece| !before.contains(piece)).count();
        assert!((1..=3).contains(&changed), "{changed}");
    }
}
