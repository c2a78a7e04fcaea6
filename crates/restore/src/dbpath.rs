//! What a data directory gets. A daemon sends it as a stream, and `headwater-dbpath` writes the files where the command runs.
//!
//! * `plan`: what is known before the first document.
//! * `contents`: the collections of one directory; `cluster`: what makes several a sharded cluster; `send`: their stream.
//! * `server`: the work on a started server, with a `spool` of the stream if no directory can be written for it.

mod cluster;
mod contents;
mod plan;
mod send;
mod sent;
mod server;
mod spool;

pub use plan::{check, foresee, renamed_sets};
pub use send::{Frames, Sender, with_pauses};
pub use sent::{Sent, SentCollection};
pub use server::{create_reader, pending_indexes, queries};
pub use spool::Spool;
