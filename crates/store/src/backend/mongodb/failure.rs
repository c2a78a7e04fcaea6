//! Translates the driver's errors, and retries after transient ones.

use std::time::Duration;

use headwater_mongo::message;
use mongodb::error::{Error, ErrorKind, TRANSIENT_TRANSACTION_ERROR, WriteFailure};

use crate::objects::StoreError;

const DUPLICATE_KEY: i32 = 11000;
/// `OutOfDiskSpace`, and the code of a quota that is used up.
const FULL: [i32; 2] = [14031, 12501];
/// The most characters of an error message that are passed on: enough for a command that makes a certificate.
const MESSAGE_MAX_CHARS: usize = 1000;
/// Short at first, since a planned step-down takes less than a second. Together they outlast the ten seconds after which a
/// replica set replaces a silent primary.
const RETRY_PAUSES_MS: [u64; 7] = [100, 200, 500, 1_000, 2_000, 4_000, 4_000];

fn codes(error: &Error) -> Vec<i32> {
    match error.kind.as_ref() {
        ErrorKind::Command(command) => vec![command.code],
        ErrorKind::Write(WriteFailure::WriteError(write)) => vec![write.code],
        ErrorKind::Write(WriteFailure::WriteConcernError(concern)) => vec![concern.code],
        ErrorKind::InsertMany(many) => {
            let writes = many.write_errors.iter().flatten().map(|write| write.code);
            writes.chain(many.write_concern_error.iter().map(|c| c.code)).collect()
        }
        _ => Vec::new(),
    }
}

/// Whether the key is taken.
pub fn is_taken(error: &Error) -> bool {
    codes(error).contains(&DUPLICATE_KEY)
}

/// Whether the operation may succeed in a moment: another primary is being elected, or a transaction conflicted with
/// another.
pub fn is_transient(error: &Error) -> bool {
    // Host unreachable or not found, network timeout, shutdown, several forms of "not primary", stepped down,
    // interrupted, majority commit point not known yet.
    const ELECTING: [i32; 14] = [
        6, 7, 89, 91, 133, 134, 189, 262, 9001, 10107, 11600, 11602, 13435, 13436,
    ];
    let kind = error.kind.as_ref();
    error.contains_label(TRANSIENT_TRANSACTION_ERROR)
        || matches!(kind, ErrorKind::Io(_) | ErrorKind::ConnectionPoolCleared { .. })
        || codes(error).iter().any(|code| ELECTING.contains(code))
}

/// Runs an idempotent command until no election interrupts it. The driver retries neither DDL commands, nor generic
/// commands, nor deletes of many documents.
pub async fn retry<T, F>(command: impl Fn() -> F) -> Result<T, Error>
where
    F: IntoFuture<Output = Result<T, Error>>,
{
    for pause in RETRY_PAUSES_MS {
        match command().await {
            Err(error) if is_transient(&error) => {}
            ended => return ended,
        }
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
    command().await
}

/// The error for callers of the store.
pub fn store_error(key: &str, error: &Error) -> StoreError {
    if codes(error).iter().any(|code| FULL.contains(code)) {
        return StoreError::Full(key.to_owned());
    }
    let message: String = message::plain(&error.to_string())
        .chars()
        .filter(|c| !c.is_control())
        .take(MESSAGE_MAX_CHARS)
        .collect();
    StoreError::unavailable(key, message)
}

/// Whether a collection cannot be created because it exists.
pub fn exists_already(error: &Error) -> bool {
    const NAMESPACE_EXISTS: i32 = 48;
    codes(error).contains(&NAMESPACE_EXISTS)
}
