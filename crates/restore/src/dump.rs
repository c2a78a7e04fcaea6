//! Exports that the original mongorestore reads: an archive stream, or a directory made from one.
//!
//! The documents are those of the point in time, with the oplog applied, so there is no `oplog.bson`. mongorestore 100.5.3 or
//! newer restores every kind of collection, 100.3.1 all but clustered and time-series ones.
//!
//! The module `archive` describes archives. A directory has two files for each collection:
//!
//! | file | content |
//! |---|---|
//! | `<db>/<collection>.bson` | the documents, one after the other; a view has none |
//! | `<db>/<collection>.metadata.json` | options, indexes, UUID, name and type, in canonical extended JSON |
//!
//! `file_name` escapes and truncates names as mongodump does.
//!
//! The service only streams archives. The command line writes the files, so that they are created on the user's machine.

mod archive;
mod directory;
mod expressible;
mod file;
mod file_name;
pub mod json;
mod metadata;
mod parser;
mod to_directory;
mod writer;

use headwater_model::Namespace;

pub use archive::{Entry, EntryType};
pub use directory::{DirectoryError, DirectoryWriter, check_root, file_mode, partial_of};
pub use expressible::expressible;
pub use file::DumpFile;
pub use file_name::file_name;
pub use parser::{ArchiveError, ArchiveParser, Documents, Event};
pub use to_directory::{ArchiveToDirectory, ExtractError, Extracted};
pub use writer::archive;

use headwater_point_in_time::source::SourceError;

/// Why an export failed. What was written of it is incomplete and cannot be used.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DumpError {
    /// The backup cannot be read.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// A document is larger than any tool accepts in an archive.
    #[error(
        "{namespace} holds a document of {bytes} bytes, over the 16 MiB an archive may hold; leave the collection out or restore with --to-uri"
    )]
    DocumentTooLarge {
        /// The collection.
        namespace: Namespace,
        /// The size of the document.
        bytes: usize,
    },
    /// A collection's options or indexes cannot be written.
    #[error("options of {namespace} cannot be written: {detail}")]
    Metadata {
        /// The collection.
        namespace: Namespace,
        /// The reason.
        detail: String,
    },
}

#[cfg(test)]
mod tests;
