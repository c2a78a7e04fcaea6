//! Stores the cursor of a restore: in the control state if it is short, otherwise as an object in the backing store.
//!
//! The object is durable before the command that refers to it. Each version overwrites the last under one name. After a
//! crash the object may be newer than the control state, which does no harm: it only says that more is done. Where the store
//! forbids replacing it, each version has a name of its own, which the control state records.

use bytes::Bytes;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_model::limits;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restore::load::Cursor;
use headwater_store::layout::cursors;
use headwater_store::objects::{StoreError, log_failed_cleanup, unless_immutable};

/// What the control state has in place of a cursor that is in the store.
const IN_THE_STORE: &str = "in the store";

fn key(set: &ReplicaSetContext, restore: u64, version: &str) -> String {
    cursors::key(set.repository.replica_set(), restore, version)
}

/// Makes a cursor durable in the store if it is too long for the control state; returns the text for the control state.
pub async fn keep(set: &ReplicaSetContext, restore: u64, cursor: &Cursor) -> Result<String, String> {
    let text = serde_json::to_string(cursor).map_err(|error| error.to_string())?;
    if !limits::CURSOR_IN_STATE_BYTES.is_exceeded_by(text.len()) {
        return Ok(text);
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

/// Reads a cursor, given the text in the control state; the empty one if there is none.
pub async fn read(set: &ReplicaSetContext, restore: u64, recorded: &str) -> Result<Cursor, RequestError> {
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
