//! Parses an archive chunk by chunk. Nothing in it is trusted: names, order, checksums and the end are verified. Pure: bytes in,
//! events out.
//!
//! The states follow the layout, in which `T` is the terminator. Segments and ends of different namespaces may alternate.
//!
//! ```text
//! magic  header  entry… T   {EOF: false}  document… T   …   {EOF: true, CRC}  T
//! Magic  Header  Prelude    Between       Segment           Between           Ending
//! ```

use std::collections::BTreeMap;

use bson::{RawBsonRef, RawDocument};
use bytes::{Buf, Bytes, BytesMut};
use headwater_model::{Namespace, limits};

use super::archive::{CRC, Entry, EntryType, FORMAT, MAGIC, TERMINATOR};

/// The most bytes of a prelude, to bound memory.
const PRELUDE_MAX: usize = 256 * limits::MIB;

/// The next part of an archive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The first event.
    Header {
        /// Version of the server that the data come from.
        server_version: String,
    },
    /// A namespace. All of them come before the first document.
    Entry(Entry),
    /// Documents of the entry with this number, counted from 0.
    Documents(usize, Documents),
    /// The entry with this number is complete, and its checksum is correct.
    End(usize),
}

/// Consecutive documents, whose lengths are verified. They are checksummed and written together, which is far faster than one
/// by one if they are small.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Documents {
    pub(super) bytes: Bytes,
    pub(super) count: u64,
}

impl Documents {
    /// Each document, in order.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || {
            let len = u32::from_le_bytes(*rest.first_chunk()?) as usize;
            rest.split_off(..len)
        })
    }
}

/// The archive is invalid, damaged or incomplete.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// It does not begin like an archive.
    #[error("this is not a mongodump archive (a compressed one must be unpacked first)")]
    Magic,
    /// It contains something unexpected.
    #[error("the archive is damaged {at} bytes from its beginning: {detail}")]
    Malformed {
        /// Position in the stream, in bytes.
        at: u64,
        /// What is wrong.
        detail: String,
    },
    /// Documents were changed in transit.
    #[error("checksum of {namespace} does not match: the archive was damaged; create it again")]
    Checksum {
        /// The collection.
        namespace: Namespace,
    },
    /// It ends too early.
    #[error("the archive ends early, after {at} bytes: {open} of {all} namespaces are incomplete; create it again")]
    Truncated {
        /// The number of bytes received.
        at: u64,
        /// The number of incomplete namespaces.
        open: usize,
        /// The number of all namespaces.
        all: usize,
    },
}

#[derive(Default)]
enum State {
    #[default]
    Magic,
    Header,
    Prelude,
    /// Expects the header that starts a segment or ends a namespace.
    Between,
    /// Expects documents of an entry, or the terminator.
    Segment(usize),
    /// Expects the terminator after the end of a namespace.
    Ending(usize),
    Finished,
}

struct Progress {
    crc: crc_fast::Digest,
    ended: bool,
}

/// Parses an archive. Add bytes with [`ArchiveParser::push`], then call [`ArchiveParser::next_event`] until it returns `None`,
/// and at the end of the stream [`ArchiveParser::finish`]. Holds at most one document and one chunk.
#[derive(Default)]
pub struct ArchiveParser {
    state: State,
    buffer: BytesMut,
    consumed: u64,
    entries: Vec<Progress>,
    /// The number of each entry, by the name that its documents have in the archive.
    by_name: BTreeMap<Namespace, usize>,
    /// How many entries have not ended yet.
    open: usize,
}

impl ArchiveParser {
    /// Adds the next bytes of the stream.
    pub fn push(&mut self, chunk: &[u8]) {
        self.buffer.extend_from_slice(chunk);
    }

    /// The next event; `None` if more bytes are needed. After an error the archive cannot be used.
    pub fn next_event(&mut self) -> Result<Option<Event>, ArchiveError> {
        loop {
            match self.state {
                State::Magic => {
                    if self.buffer.len() < 4 {
                        return Ok(None);
                    }
                    if self.buffer[..4] != MAGIC.to_le_bytes() {
                        return Err(ArchiveError::Magic);
                    }
                    self.advance(4);
                    self.state = State::Header;
                }
                State::Header => {
                    let Some(document) = self.take_document(limits::MIB)? else {
                        return Ok(None);
                    };
                    let server_version = self.parse_header(&document)?;
                    self.state = State::Prelude;
                    return Ok(Some(Event::Header { server_version }));
                }
                State::Prelude => {
                    if self.skip_terminator() {
                        self.open = self.entries.len();
                        self.state = if self.open == 0 {
                            State::Finished
                        } else {
                            State::Between
                        };
                        continue;
                    }

                    let Some(document) = self.take_document(limits::DOCUMENT_MAX_BYTES)? else {
                        return Ok(None);
                    };
                    let entry = self.parse_entry(&document)?;
                    return Ok(Some(Event::Entry(entry)));
                }
                State::Between => {
                    let Some(document) = self.take_document(limits::MIB)? else {
                        return Ok(None);
                    };
                    self.state = self.parse_segment_header(&document)?;
                }
                State::Segment(index) => {
                    if self.skip_terminator() {
                        self.state = State::Between;
                        continue;
                    }

                    let Some(documents) = self.take_documents()? else {
                        return Ok(None);
                    };
                    self.entries[index].crc.update(&documents.bytes);
                    return Ok(Some(Event::Documents(index, documents)));
                }
                State::Ending(index) => {
                    if self.buffer.len() < TERMINATOR.len() {
                        return Ok(None);
                    }
                    if !self.skip_terminator() {
                        return Err(self.malformed("the end of a namespace is not terminated"));
                    }

                    self.open -= 1;
                    self.state = if self.open == 0 {
                        State::Finished
                    } else {
                        State::Between
                    };
                    return Ok(Some(Event::End(index)));
                }
                State::Finished => return self.finish().map(|()| None),
            }
        }
    }

    /// Call this at the end of the stream, after all events. Fails if the archive is incomplete.
    pub fn finish(&self) -> Result<(), ArchiveError> {
        match self.state {
            State::Finished if self.buffer.is_empty() => Ok(()),
            State::Finished => Err(self.malformed("there is more after the last namespace")),
            _ => Err(ArchiveError::Truncated {
                at: self.consumed + self.buffer.len() as u64,
                open: self.entries.iter().filter(|entry| !entry.ended).count(),
                all: self.entries.len(),
            }),
        }
    }

    fn malformed(&self, detail: impl Into<String>) -> ArchiveError {
        ArchiveError::Malformed {
            at: self.consumed,
            detail: detail.into(),
        }
    }

    fn advance(&mut self, bytes: usize) {
        self.buffer.advance(bytes);
        self.consumed += bytes as u64;
    }

    fn skip_terminator(&mut self) -> bool {
        let is_next = self.buffer.starts_with(&TERMINATOR);
        if is_next {
            self.advance(TERMINATOR.len());
        }
        is_next
    }

    fn take(&mut self, bytes: usize) -> Bytes {
        self.consumed += bytes as u64;
        self.buffer.split_to(bytes).freeze()
    }

    /// Takes a whole document from the buffer.
    fn take_document(&mut self, max: usize) -> Result<Option<Bytes>, ArchiveError> {
        Ok(self.document_len(&self.buffer, max)?.map(|len| self.take(len)))
    }

    /// Takes all whole documents from the start of the buffer.
    fn take_documents(&mut self) -> Result<Option<Documents>, ArchiveError> {
        let Some(mut end) = self.document_len(&self.buffer, limits::DOCUMENT_MAX_BYTES)? else {
            return Ok(None);
        };

        // A terminator or damage ends the loop, and the next event begins with it.
        let mut count = 1;
        while let Ok(Some(len)) = self.document_len(&self.buffer[end..], limits::DOCUMENT_MAX_BYTES) {
            end += len;
            count += 1;
        }

        let bytes = self.take(end);
        Ok(Some(Documents { bytes, count }))
    }

    /// The length of the document at the start of `bytes`, after checking it and the last byte; `None` if it is incomplete.
    fn document_len(&self, bytes: &[u8], max: usize) -> Result<Option<usize>, ArchiveError> {
        let Some(len) = bytes.first_chunk::<4>().map(|b| u32::from_le_bytes(*b) as usize) else {
            return Ok(None);
        };
        if !(5..=max).contains(&len) {
            return Err(self.malformed(format!("a length of {len} bytes where 5 to {max} may be")));
        }
        if bytes.len() < len {
            return Ok(None);
        }
        if bytes[len - 1] != 0 {
            return Err(self.malformed("a document does not end where it says"));
        }
        Ok(Some(len))
    }

    fn parse_header(&self, document: &[u8]) -> Result<String, ArchiveError> {
        let fields = ["concurrent_collections", "version", "server_version", "tool_version"];
        let [_, version, server_version, _] = self.fields(document, fields)?;
        match version.as_str() {
            Some(FORMAT) => Ok(self.text(server_version)?.to_owned()),
            _ => Err(self.malformed("the format version is not 0.1")),
        }
    }

    fn parse_entry(&mut self, document: &[u8]) -> Result<Entry, ArchiveError> {
        let fields = ["db", "collection", "metadata", "size", "type"];
        let [db, collection, metadata, _, kind] = self.fields(document, fields)?;
        let entry = Entry {
            namespace: Namespace::new(self.text(db)?, self.text(collection)?),
            metadata: self.text(metadata)?.to_owned(),
            kind: EntryType::parse(self.text(kind)?)
                .ok_or_else(|| self.malformed("a namespace is of an unknown type"))?,
        };

        if self.by_name.insert(entry.data_name(), self.entries.len()).is_some() {
            return Err(self.malformed(format!("{} is named twice", entry.namespace)));
        }
        if self.consumed > PRELUDE_MAX as u64 {
            return Err(self.malformed("the list of namespaces is too long"));
        }

        self.entries.push(Progress {
            crc: crc_fast::Digest::new(CRC),
            ended: false,
        });
        Ok(entry)
    }

    fn parse_segment_header(&mut self, document: &[u8]) -> Result<State, ArchiveError> {
        let [db, collection, end, crc] = self.fields(document, ["db", "collection", "EOF", "CRC"])?;
        let name = Namespace::new(self.text(db)?, self.text(collection)?);
        let index = self.by_name.get(&name).copied();
        let index = index.ok_or_else(|| self.malformed(format!("{name} was not announced")))?;
        if self.entries[index].ended {
            return Err(self.malformed(format!("{name} continues after its end")));
        }

        match (end, crc) {
            (RawBsonRef::Boolean(false), RawBsonRef::Int64(_)) => Ok(State::Segment(index)),
            (RawBsonRef::Boolean(true), RawBsonRef::Int64(crc)) => {
                let progress = &mut self.entries[index];
                if progress.crc.finalize() as i64 != crc {
                    return Err(ArchiveError::Checksum { namespace: name });
                }
                progress.ended = true;
                Ok(State::Ending(index))
            }
            _ => Err(self.malformed("a segment's header has values of wrong types")),
        }
    }

    /// The values of a document that must have exactly these fields in this order.
    fn fields<'d, const N: usize>(
        &self,
        document: &'d [u8],
        names: [&str; N],
    ) -> Result<[RawBsonRef<'d>; N], ArchiveError> {
        let wrong = || self.malformed(format!("fields other than {}", names.join(", ")));
        let document = RawDocument::from_bytes(document).map_err(|error| self.malformed(error.to_string()))?;

        let mut values = [RawBsonRef::Null; N];
        let mut elements = document.iter();
        for (value, expected) in values.iter_mut().zip(names) {
            let (name, found) = elements
                .next()
                .ok_or_else(wrong)?
                .map_err(|error| self.malformed(error.to_string()))?;
            if name.as_str() != expected {
                return Err(wrong());
            }
            *value = found;
        }

        if elements.next().is_some() {
            Err(wrong())
        } else {
            Ok(values)
        }
    }

    fn text<'d>(&self, value: RawBsonRef<'d>) -> Result<&'d str, ArchiveError> {
        value.as_str().ok_or_else(|| self.malformed("a value is not a string"))
    }
}
