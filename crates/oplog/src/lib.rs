//! The meaning of oplog entries, as pure functions: entries, update diffs, transactions, DDL, document keys, and records.
//!
//! `docs/internals/oplog.md` explains the rules; `tests/` compares the results with captures of real servers. Documents are raw
//! BSON everywhere, because decoded forms lose duplicate field names and NaN payloads.
//!
//! Begin with the [`Interpreter`], which turns entries into [`Effect`]s. A [`Record`] is what a backup stores for one document,
//! under its [`DocumentKey`].
//!
//! ```
//! let before = bson::rawdoc! { "_id": 1, "stock": 5 };
//! let delta = bson::rawdoc! { "u": { "stock": 4 } };
//! let after = headwater_oplog::diff::v2::apply(before.as_bytes(), delta.as_bytes());
//! assert_eq!(after, Ok(bson::rawdoc! { "_id": 1, "stock": 4 }.into_bytes()));
//! ```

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
