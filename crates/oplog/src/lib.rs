//! The meaning of oplog entries, as pure functions: entries, update diffs, transactions, DDL, document keys, and records.
//!
//! `docs/internals/oplog.md` explains the rules; `tests/` compares the results with captures of real servers. Documents are raw
//! BSON everywhere, because decoded forms lose duplicate field names and NaN payloads.

pub mod collection;
pub mod diff;
pub mod effect;
pub mod entry;
pub mod filter;
pub mod interpret;
pub mod key;
pub mod raw;
pub mod record;
pub mod source;
pub mod touched;
pub mod validate;
pub mod version;
pub mod write_time;

pub use effect::Effect;
pub use interpret::{EntryError, EntryProblem, Interpreter};
pub use key::DocumentKey;
pub use record::{CappedOrder, Change, ChangeBody, Record, ResolvedRecord};
pub use source::{Compatibility, Source};
pub use version::SourceVersion;
