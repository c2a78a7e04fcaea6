//! Writes a data directory of MongoDB from collections and their documents, without a server.
//!
//! The directory has the form of a hot backup of WiredTiger: one file for each table, and their metadata as text. The server
//! creates everything else at its first start. The formats are those of MongoDB 7.0, which later servers must read for
//! their own upgrades. MongoDB does not document them: `tests/tests/end_to_end/dbpath/` compares them with what genuine servers write.
//!
//! * [`stream`] is the input, and [`write()`] turns it into the files of a [`Claim`].
//! * `table` writes B-trees, `index` their keys, and `encoder`, `index_table` and `collection` both for one collection. `pipeline` spreads them
//!   over the cores.
//! * `catalog` lists the tables, and `seed` makes the directory a member of a replica set.
//!
//! The writer uses neither a clock nor random numbers, so the same stream and options give the same bytes, on any number of cores.
//!
//! ```no_run
//! use headwater_dbpath::{Claim, Options, Unfinished, Watch, stream::Reader, write};
//!
//! // A stream with one directory, which has no replica set and so the empty name.
//! let mut pieces = std::iter::once(bytes::Bytes::from(std::fs::read("restore.stream")?));
//! let claim = Claim::take(std::path::Path::new("restored"), Unfinished::Reject)?;
//! let claims = std::collections::BTreeMap::from([(String::new(), claim)]);
//!
//! let options = Options::default();
//! write(Reader::new(&mut pieces), &claims, options, &Watch::default())?;
//! for claim in claims.into_values() {
//!     claim.commit(options.subdirectories)?;
//! }
//! # Ok::<(), headwater_dbpath::Error>(())
//! ```

mod catalog;
mod claim;
mod collection;
mod definition;
mod encoder;
mod error;
mod index;
mod index_table;
mod pipeline;
mod pool;
mod report;
mod seed;
pub mod stream;
mod subdirectories;
mod table;
mod versions;
mod writer;

pub use catalog::{PENDING_INDEXES, SEARCH_INDEXES};
pub use claim::{Claim, Finished, Unfinished};
pub use definition::{Definition, derived_id};
pub use error::Error;
pub use index::{IndexKeyError, foreseen_doubt};
pub use report::{Builder, UnwrittenIndex, Watch, Written};
pub use seed::{Seed, term_after};
pub use subdirectories::Subdirectories;
pub use table::Compressor;
pub use versions::servers_for;
pub use writer::{Options, write};
