//! Classifies the errors of a server, for every writer. Pure.
//!
//! Labels decide before codes, since each release adds codes and labels those that pass. Only a listed code is blamed on the
//! content: a writer may give up a collection for that.

use bson::{Bson, Document};
use headwater_mongo::provider::SHARED_TIER_ERROR;
use mongodb::error::{Error, ErrorKind, RETRYABLE_WRITE_ERROR, TRANSIENT_TRANSACTION_ERROR};

use super::target::{code, is_unreadable};

const OVERLOADED_LABEL: &str = "SystemOverloadedError";
const RETRYABLE_LABEL: &str = "RetryableError";
/// How the name of an error begins that has only a number.
const UNNAMED: &str = "Location";

/// What an error says about the request that has met it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorClass {
    /// The server cannot be reached, has changed its role, or was too slow.
    Unavailable,
    /// The server asks for a pause.
    Overloaded,
    /// Another client has written the same document, or the server needed its cache.
    Conflict,
    /// The server has ended a transaction, as for its age.
    Aborted,
    /// The transaction does not fit into the cache or the oplog.
    TooLarge,
    /// The server does not take these documents or this definition.
    Content,
    /// The server takes no such request at present, whatever its content: it lacks space, say, or the user a right.
    OfServer,
    /// An unnamed assertion. Those of a definition usually come from its parser; any other may have any cause.
    Assertion,
    /// A name that this release does not know.
    Unknown,
}

impl ErrorClass {
    /// The class of a failed command.
    pub fn of(error: &Error) -> ErrorClass {
        match &*error.kind {
            ErrorKind::Command(failure) => {
                classify(failure.code, &failure.code_name, |label| error.contains_label(label))
            }
            // The driver labels a failed connection as overload, so these go by their kind.
            ErrorKind::Io(_) | ErrorKind::ConnectionPoolCleared { .. } | ErrorKind::ServerSelection { .. } => {
                ErrorClass::Unavailable
            }
            // A server quotes a duplicate key in its message, and may cut that within a character.
            _ if is_unreadable(error) => ErrorClass::Content,
            _ if error.contains_label(TRANSIENT_TRANSACTION_ERROR) => ErrorClass::Aborted,
            _ => ErrorClass::Unknown,
        }
    }

    /// The class of one of the `writeErrors` of a reply.
    pub fn of_write_error(reply: &Document, error: &Document) -> ErrorClass {
        let labels = || reply.get_array("errorLabels").into_iter().flatten();
        let has_label = |label: &str| labels().filter_map(Bson::as_str).any(|found| found == label);
        classify(error.get_i32("code").unwrap_or_default(), "", has_label)
    }

    /// Whether the same request is expected to succeed later, without anyone's help.
    pub fn is_transient(self) -> bool {
        use ErrorClass::{Aborted, Conflict, Overloaded, Unavailable};
        matches!(self, Unavailable | Overloaded | Conflict | Aborted)
    }

    /// Whether a command that defines an index, an option or a view has failed for that definition.
    pub fn rejects_definition(self) -> bool {
        matches!(self, ErrorClass::Content | ErrorClass::Assertion)
    }
}

fn classify(code: i32, name: &str, has_label: impl Fn(&str) -> bool) -> ErrorClass {
    let by_code = class_of_code(code);
    if has_label(OVERLOADED_LABEL) {
        return ErrorClass::Overloaded;
    }
    if has_label(TRANSIENT_TRANSACTION_ERROR) {
        let is_reason = |class: &ErrorClass| class.is_transient() || *class == ErrorClass::TooLarge;
        return by_code.filter(is_reason).unwrap_or(ErrorClass::Aborted);
    }
    if has_label(RETRYABLE_WRITE_ERROR) || has_label(RETRYABLE_LABEL) {
        return ErrorClass::Unavailable;
    }

    match by_code {
        Some(class) => class,
        None if name.starts_with(UNNAMED) => ErrorClass::Assertion,
        None => ErrorClass::Unknown,
    }
}

/// Older servers lack some labels, and no server labels an error outside a transaction as transient.
fn class_of_code(number: i32) -> Option<ErrorClass> {
    Some(match number {
        // The network, an election, a shutdown, and limits of time.
        6 | 7 | 50 | 64 | 89 | 91 | 134 | 189 | 262 | 9001 | 10107 | 11600 | 11602 | 13435 | 13436 => {
            ErrorClass::Unavailable
        }
        // A mongos has lost a shard, or has found no primary there.
        83 | 133 | 202 | 384 => ErrorClass::Unavailable,
        // A migration or another operation holds the collection, or has changed its routing.
        46 | 82 | 117 | 150 | 249 => ErrorClass::Conflict,
        // `TemporarilyUnavailable`, and the admission control of 8.0 and later.
        365 | 402 | 433 | 462 | 473 | 485 => ErrorClass::Overloaded,
        112 => ErrorClass::Conflict,
        // A lock, a snapshot, a lost session, and the lifetime of transactions.
        24 | 246 | 251 | 290 => ErrorClass::Aborted,
        257 | 388 => ErrorClass::TooLarge,

        // A document: an operation that its collection does not allow, a changed `_id`, a validator, its size.
        code::ILLEGAL_OPERATION | 66 | 121 | code::MIXED_SCHEMA | 10003 => ErrorClass::Content,
        code::OBJECT_TOO_LARGE | 17419 | 17420 => ErrorClass::Content,
        // Its keys: a duplicate, parallel arrays, a length, and what a geospatial, hashed or text index cannot take.
        code::DUPLICATE_KEY | 359 | 50810 | 171 | 17280 => ErrorClass::Content,
        510 | 511 | 13026 | 13027 | 13067 | 13068 | 16755 | 16756 | 16804 | 16766 | 17261 | 17262 => {
            ErrorClass::Content
        }
        // A definition: a bad value, an unknown option, an index of a kind that the server lacks, a field that it cannot parse.
        2 | 9 | 14 | 40 | 52 | 56 | 67 | 72 | 73 | 85 | 86 | 115 | 166 | 167 | 168 | 197 | 224 => ErrorClass::Content,
        40413..=40415 => ErrorClass::Content,

        code::UNAUTHORIZED | code::WRITES_BLOCKED | code::OTHER_CASE | code::OUT_OF_DISK | SHARED_TIER_ERROR => {
            ErrorClass::OfServer
        }
        // Somebody has killed the operation, its cursor or its client, or has replaced its collection.
        43 | 175 | 187 | 237 | 361 | 11601 | 46841 | code::STALE_CONFIG => ErrorClass::OfServer,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::ErrorClass::{Aborted, Assertion, Conflict, Content, OfServer, Overloaded, TooLarge, Unknown};
    use super::*;

    #[test]
    fn labels_decide_first_and_only_known_codes_blame_the_content() {
        for (code, name, label, expected) in [
            (599, "OfALaterRelease", OVERLOADED_LABEL, Overloaded),
            (2, "BadValue", OVERLOADED_LABEL, Overloaded),
            (599, "OfALaterRelease", TRANSIENT_TRANSACTION_ERROR, Aborted),
            (11000, "DuplicateKey", TRANSIENT_TRANSACTION_ERROR, Aborted),
            (112, "WriteConflict", TRANSIENT_TRANSACTION_ERROR, Conflict),
            (388, "TransactionTooLargeForCache", "", TooLarge),
            (433, "AdmissionQueueOverflow", "", Overloaded),
            (46841, "ClientMarkedKilled", "", OfServer),
            (16755, "Location16755", "", Content),
            (510, "GeoKeyExtractionFailed", "", Content),
            (40324, "Location40324", "", Assertion),
            (50915, "BackupCursorOpenConflictWithCheckpoint", "", Unknown),
            (77777, "", "", Unknown),
        ] {
            assert_eq!(
                classify(code, name, |wanted| wanted == label),
                expected,
                "{code} {label}"
            );
        }
    }

    #[test]
    fn the_label_of_a_reply_holds_for_its_write_errors() {
        let reply = bson::doc! { "errorLabels": [OVERLOADED_LABEL] };
        assert_eq!(
            ErrorClass::of_write_error(&reply, &bson::doc! { "code": 599 }),
            Overloaded
        );
    }
}
