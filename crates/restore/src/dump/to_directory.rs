//! Extracts an archive stream into a dump directory.

use std::path::Path;

use bytes::Bytes;
use headwater_host::Host;

use super::archive::{Entry, EntryType};
use super::directory::{DirectoryError, DirectoryWriter};
use super::parser::{ArchiveError, ArchiveParser, Event};

/// Why the directory was not completed. What was written of it has the name `<root>.partial`.
#[derive(Debug, thiserror::Error)]
pub enum ExtractError {
    /// The stream is not a complete archive.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The directory cannot be written.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
}

/// What was written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extracted {
    /// Number of collections and views.
    pub namespaces: u64,
    /// Number of documents.
    pub documents: u64,
}

/// Extracts an archive while it arrives.
pub struct ArchiveToDirectory {
    parser: ArchiveParser,
    writer: DirectoryWriter,
    entries: Vec<Entry>,
    extracted: Extracted,
}

impl ArchiveToDirectory {
    /// Creates the partial directory, if [`check_root`](super::check_root) allows it.
    pub fn create(root: &Path, host: &Host) -> Result<Self, ExtractError> {
        Ok(ArchiveToDirectory {
            parser: ArchiveParser::default(),
            writer: DirectoryWriter::create(root, host)?,
            entries: Vec::new(),
            extracted: Extracted::default(),
        })
    }

    /// Processes the next bytes of the stream.
    pub async fn write(&mut self, chunk: &[u8]) -> Result<(), ExtractError> {
        self.parser.push(chunk);
        while let Some(event) = self.parser.next_event()? {
            self.write_event(event).await?;
        }
        Ok(())
    }

    /// Call this at the end of the stream. The directory gets its name only now, and only if the archive was complete.
    pub async fn finish(self) -> Result<Extracted, ExtractError> {
        self.parser.finish()?;
        self.writer.finish().await?;
        Ok(self.extracted)
    }

    async fn write_event(&mut self, event: Event) -> Result<(), ExtractError> {
        match event {
            Event::Header { server_version } => self.writer.prelude(&server_version).await?,
            Event::Entry(entry) => {
                if !entry.metadata.is_empty() {
                    self.writer.metadata(&entry.namespace, &entry.metadata).await?;
                }
                self.entries.push(entry);
                self.extracted.namespaces += 1;
            }
            Event::Documents(index, documents) => {
                self.writer
                    .documents(&self.entries[index].data_name(), documents.bytes)
                    .await?;
                self.extracted.documents += documents.count;
            }
            Event::End(index) if self.entries[index].kind == EntryType::View => {}
            Event::End(index) => {
                // An empty collection needs a file too.
                let name = self.entries[index].data_name();
                self.writer.documents(&name, Bytes::new()).await?;
                self.writer.end(&name).await?;
            }
        }
        Ok(())
    }
}
