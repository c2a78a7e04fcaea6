//! The input of the writer, in the form in which it crosses a network.
//!
//! ```text
//! stream := (directory (collection documents*)*)* end;   a pause may stand anywhere
//! frame  := checksum (u32), kind (u8), documents (u32), length (u32), payload;   little-endian
//! ```
//!
//! The checksum is the CRC-32C of the rest of the frame. An archive of mongodump cannot serve here: its metadata are JSON,
//! which loses some definitions, and it has neither the buckets' own indexes nor documents over 16 MiB.

use bytes::{Buf, BufMut, Bytes};
use headwater_model::{Ts, limits};
use serde::{Deserialize, Serialize};

use crate::definition::Definition;
use crate::error::{Error, Result};
use crate::seed::Seed;
use crate::table::checksum;

/// A batch of documents for a data directory ends with so many bytes, which stay in the cache of one core.
const DBPATH_BATCH_BYTES: usize = limits::MIB / 2;

const HEADER_BYTES: usize = 13;
const DIRECTORY: u8 = 1;
const COLLECTION: u8 = 2;
const DOCUMENTS: u8 = 3;
const END: u8 = 4;
const PAUSE: u8 = 5;

/// What a directory is for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Directory {
    /// The feature compatibility version, which `admin.system.version` among its collections has too.
    pub compatibility: String,
    /// The restored point in time, as seconds and increment.
    pub at: (u32, u32),
    /// The replica set whose members start on it.
    pub seed: Option<Seed>,
    /// The term in which that set begins: see [`crate::term_after`]. Daemons before release 0.4.0 send none.
    #[serde(default)]
    pub term: i64,
    /// The contents of the file [`crate::SEARCH_INDEXES`], if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub search_indexes: Option<String>,
}

impl Directory {
    /// The name of its replica set; empty if it has none.
    pub fn name(&self) -> &str {
        self.seed.as_ref().map_or("", |seed| &seed.name)
    }

    pub(crate) fn ts(&self) -> Ts {
        Ts::new(self.at.0, self.at.1)
    }
}

/// Documents, one after the other.
#[derive(Clone, Debug, PartialEq)]
pub struct Batch {
    /// Their number.
    pub documents: u32,
    /// Their BSON.
    pub bytes: Vec<u8>,
}

/// A part of a stream.
#[derive(Clone, Debug, PartialEq)]
pub enum Frame {
    /// The next directory begins.
    Directory(Directory),
    /// The next collection begins.
    Collection(Definition),
    /// Documents of that collection, in their natural order.
    Documents(Batch),
    /// The stream is complete.
    End,
}

/// Fills in the header, for which `frame` has room at its start.
fn seal_frame(kind: u8, documents: u32, mut frame: Vec<u8>) -> Bytes {
    let length = (frame.len() - HEADER_BYTES) as u32;
    let mut header = &mut frame[4..];
    header.put_u8(kind);
    header.put_u32_le(documents);
    header.put_u32_le(length);

    let sum = checksum(&[&frame[4..]]);
    frame[..4].copy_from_slice(&sum.to_le_bytes());
    frame.into()
}

fn frame(kind: u8, payload: &[u8]) -> Bytes {
    seal_frame(kind, 0, [&[0; HEADER_BYTES], payload].concat())
}

/// The frame that begins a directory.
pub fn directory(directory: &Directory) -> Result<Bytes> {
    Ok(frame(DIRECTORY, &bson::serialize_to_vec(directory)?))
}

/// The frame that begins a collection.
pub fn collection(definition: &Definition) -> Bytes {
    frame(COLLECTION, definition.encode().as_bytes())
}

/// The last frame.
pub fn end() -> Bytes {
    frame(END, &[])
}

/// A frame that only shows that the sender is alive.
pub fn pause() -> Bytes {
    frame(PAUSE, &[])
}

/// Collects documents into frames. The documents alone decide where a frame ends.
#[derive(Debug, Default)]
pub struct Batcher {
    frame: Vec<u8>,
    documents: u32,
}

impl Batcher {
    /// Adds a document, and returns the frame if that is full.
    pub fn push(&mut self, document: &[u8]) -> Option<Bytes> {
        if self.frame.is_empty() {
            self.frame.reserve(DBPATH_BATCH_BYTES + DBPATH_BATCH_BYTES / 8);
            self.frame.resize(HEADER_BYTES, 0);
        }

        self.frame.extend_from_slice(document);
        self.documents += 1;
        let is_full = self.frame.len() >= DBPATH_BATCH_BYTES
            || limits::DBPATH_BATCH_DOCUMENTS.is_reached_by(self.documents as usize);
        if is_full { self.take() } else { None }
    }

    /// The frame of the remaining documents, if there are any.
    pub fn take(&mut self) -> Option<Bytes> {
        let Batcher { frame, documents } = std::mem::take(self);
        (documents > 0).then(|| seal_frame(DOCUMENTS, documents, frame))
    }
}

/// Sees each frame of a stream before the writer does.
pub trait Witness {
    /// An error ends the stream.
    fn see(&mut self, frame: &Frame) -> Result<()>;
}

/// Reads frames from pieces of any size.
pub struct Reader<'a> {
    pieces: &'a mut dyn Iterator<Item = Bytes>,
    piece: Bytes,
    headers: blake3::Hasher,
    witness: Option<&'a mut dyn Witness>,
}

impl<'a> Reader<'a> {
    /// Begins a stream.
    pub fn new(pieces: &'a mut dyn Iterator<Item = Bytes>) -> Self {
        Reader {
            pieces,
            piece: Bytes::new(),
            headers: blake3::Hasher::new(),
            witness: None,
        }
    }

    /// Shows every frame to a witness from now on.
    pub fn show_to(&mut self, witness: &'a mut dyn Witness) {
        self.witness = Some(witness);
    }

    /// The next frame.
    pub fn frame(&mut self) -> Result<Frame> {
        let frame = self.decode_next()?;
        if let Some(witness) = &mut self.witness {
            witness.see(&frame)?;
        }
        Ok(frame)
    }

    fn decode_next(&mut self) -> Result<Frame> {
        const DAMAGED: Error = Error::Stream("was damaged in transit");
        loop {
            let header = self.read_bytes(HEADER_BYTES)?;
            let mut fields = &header[..];
            let sum = fields.get_u32_le();
            let kind = fields.get_u8();
            let documents = fields.get_u32_le();
            let length = fields.get_u32_le() as usize;
            if length > DBPATH_BATCH_BYTES + limits::BSON_MAX_BYTES {
                return Err(DAMAGED);
            }

            let bytes = self.read_bytes(length)?;
            if checksum(&[&header[4..], &bytes]) != sum {
                return Err(DAMAGED);
            }

            if matches!(kind, COLLECTION | DOCUMENTS) {
                self.headers.update(&header);
            }
            return Ok(match kind {
                DIRECTORY => Frame::Directory(bson::deserialize_from_slice(&bytes)?),
                COLLECTION => Frame::Collection(Definition::decode(&bytes)?),
                DOCUMENTS => Frame::Documents(Batch { documents, bytes }),
                END => Frame::End,
                PAUSE => continue,
                _ => return Err(Error::Stream("comes from a newer release; upgrade this program")),
            });
        }
    }

    /// A digest of the collections and documents since the last call.
    pub(crate) fn take_digest(&mut self) -> [u8; 32] {
        std::mem::take(&mut self.headers).finalize().into()
    }

    fn read_bytes(&mut self, length: usize) -> Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            if self.piece.is_empty() {
                self.piece = self.pieces.next().ok_or(Error::Stream("ends too early"))?;
            }
            let taken = self.piece.len().min(length - bytes.len());
            bytes.extend_from_slice(&self.piece.split_to(taken));
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(stream: &[u8]) -> Result<Vec<Frame>> {
        let mut pieces = stream.chunks(7).map(Bytes::copy_from_slice);
        let (mut reader, mut frames) = (Reader::new(&mut pieces), Vec::new());
        while frames.last() != Some(&Frame::End) {
            frames.push(reader.frame()?);
        }
        Ok(frames)
    }

    #[test]
    fn a_stream_with_any_byte_changed_or_missing_is_rejected() {
        let (definition, mut batcher) = (Definition::generated("shop", "orders", &[]), Batcher::default());
        let bytes = bson::rawdoc! { "_id": 1 }.into_bytes();
        assert_eq!(batcher.push(&bytes), None);
        let stream = [collection(&definition), pause(), batcher.take().unwrap(), end()].concat();
        let batch = Frame::Documents(Batch { documents: 1, bytes });
        assert_eq!(
            read(&stream).unwrap(),
            [Frame::Collection(definition), batch, Frame::End]
        );
        for at in 0..stream.len() {
            let mut changed = stream.clone();
            changed[at] ^= 0x10;
            assert!(read(&changed).is_err() && read(&stream[..at]).is_err(), "{at}");
        }
    }
}
