//! The frame: a header and a compressed payload under one checksum.
//!
//! Layout, all integers little-endian:
//!
//! | offset | bytes | content |
//! |---|---|---|
//! | 0 | 4 | magic `HWF1` |
//! | 4 | 1 | format version, 1 |
//! | 5 | 1 | kind, see [`FrameKind`] |
//! | 6 | 1 | codec of the payload: 0 none, 1 zstd |
//! | 7 | 1 | zero |
//! | 8 | 4 | length of the header |
//! | 12 | 4 | length of the payload as stored |
//! | 16 | 4 | length of the payload uncompressed |
//! | 20 | … | header: one BSON document |
//! | … | … | payload |
//! | end-32 | 32 | BLAKE3 of everything before |
//!
//! The checksum is verified before the header is parsed, and lengths are checked before memory is allocated.

use bytes::Bytes;
use headwater_model::limits;
use serde::{Serialize, de::DeserializeOwned};

use crate::zstandard;

const MAGIC: [u8; 4] = *b"HWF1";
const VERSION: u8 = 1;
const PREFIX_BYTES: usize = 20;
const CHECKSUM_BYTES: usize = 32;
const CODEC_NONE: u8 = 0;
const CODEC_ZSTD: u8 = 1;

// The offsets of the three lengths in the table above.
const HEADER_LEN_AT: usize = 8;
const PAYLOAD_LEN_AT: usize = 12;
const RAW_LEN_AT: usize = 16;

/// The content of a frame. The numbers are stored: never reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum FrameKind {
    /// Documents of an initial sync.
    SyncSlice = 1,
    /// Oplog entries.
    OplogSlice = 2,
    /// Documents fetched from the source on request.
    Documents = 3,
    /// The start of an initial sync: collections, options, indexes.
    SyncBegin = 4,
    /// An image manifest.
    Image = 5,
    /// Leaves of an initial sync, which follow the frame. It is sent, but not stored.
    SyncLeaves = 6,
    /// The ids and keys of such leaves, stored in their place.
    SyncLeafList = 7,
}

impl FrameKind {
    /// Whether these bytes claim to begin with a frame of this kind.
    pub fn begins(self, bytes: &[u8]) -> bool {
        bytes.get(5) == Some(&(self as u8))
    }
}

/// Why a frame cannot be used. Retrying with the same bytes never helps.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame is shorter or longer than its header says.
    #[error("frame is {actual} bytes long but says {expected}: it was truncated or padded in transit")]
    Length {
        /// The length by its header.
        expected: u64,
        /// The actual length.
        actual: u64,
    },
    /// The bytes are not a frame.
    #[error("not a frame: it does not begin with HWF1")]
    Magic,
    /// The frame was written by a newer version.
    #[error("frame format version {0} is not supported; upgrade this program")]
    Version(u8),
    /// The frame has another kind than expected.
    #[error("frame of kind {found} where {expected:?} belongs")]
    Kind {
        /// The expected kind.
        expected: FrameKind,
        /// The kind byte of the frame.
        found: u8,
    },
    /// The bytes were changed.
    #[error("frame checksum does not match: its bytes were damaged")]
    Checksum,
    /// A part of the frame is over a limit.
    #[error("{what} of {actual} bytes is over the limit of {limit}")]
    TooLarge {
        /// The part.
        what: &'static str,
        /// Its size.
        actual: u64,
        /// The limit.
        limit: u64,
    },
    /// The header is not the expected document.
    #[error("frame header cannot be read: {0}")]
    Header(String),
    /// The payload cannot be decompressed to the stated length.
    #[error("frame payload cannot be unpacked: {0}")]
    Payload(String),
}

/// A verified frame. Its payload is still compressed.
#[derive(Clone, Debug)]
pub struct Frame {
    bytes: Bytes,
    codec: u8,
    header_len: usize,
    payload_len: usize,
    raw_len: usize,
}

/// Compresses the payload and builds the frame.
pub fn seal<H: Serialize>(kind: FrameKind, header: &H, raw: &[u8]) -> Result<Bytes, FrameError> {
    let header = bson::serialize_to_vec(header).map_err(|error| FrameError::Header(error.to_string()))?;
    check_limit("frame header", header.len(), limits::FRAME_HEADER_MAX_BYTES)?;
    check_limit("frame payload", raw.len(), limits::FRAME_MAX_RAW_BYTES)?;

    let payload_start = PREFIX_BYTES + header.len();
    let mut out = Vec::with_capacity(payload_start + raw.len() + CHECKSUM_BYTES);
    out.resize(PREFIX_BYTES, 0);
    out.extend_from_slice(&header);
    let codec = if zstandard::append(&mut out, raw) {
        CODEC_ZSTD
    } else {
        out.extend_from_slice(raw);
        CODEC_NONE
    };

    out[..4].copy_from_slice(&MAGIC);
    out[4..8].copy_from_slice(&[VERSION, kind as u8, codec, 0]);
    let payload_len = out.len() - payload_start;
    for (at, len) in [
        (HEADER_LEN_AT, header.len()),
        (PAYLOAD_LEN_AT, payload_len),
        (RAW_LEN_AT, raw.len()),
    ] {
        out[at..at + 4].copy_from_slice(&(len as u32).to_le_bytes());
    }

    let checksum = blake3::hash(&out);
    out.extend_from_slice(checksum.as_bytes());
    out.shrink_to_fit();
    Ok(out.into())
}

fn check_limit(what: &'static str, actual: usize, limit: usize) -> Result<(), FrameError> {
    if actual <= limit {
        Ok(())
    } else {
        Err(FrameError::TooLarge {
            what,
            actual: actual as u64,
            limit: limit as u64,
        })
    }
}

fn u32_at(bytes: &[u8], at: usize) -> usize {
    bytes
        .get(at..at + 4)
        .and_then(|b| b.try_into().ok())
        .map_or(0, |b| u32::from_le_bytes(b) as usize)
}

impl Frame {
    /// Like [`Frame::open`] for a frame that other bytes follow, which are returned.
    pub fn open_first(kind: FrameKind, mut bytes: Bytes) -> Result<(Frame, Bytes), FrameError> {
        let len = PREFIX_BYTES + u32_at(&bytes, HEADER_LEN_AT) + u32_at(&bytes, PAYLOAD_LEN_AT) + CHECKSUM_BYTES;
        let first = bytes.split_to(len.min(bytes.len()));
        Ok((Frame::open(kind, first)?, bytes))
    }

    /// Verifies lengths, kind and checksum.
    pub fn open(kind: FrameKind, bytes: Bytes) -> Result<Frame, FrameError> {
        if bytes.len() < PREFIX_BYTES + CHECKSUM_BYTES {
            let expected = (PREFIX_BYTES + CHECKSUM_BYTES) as u64;
            return Err(FrameError::Length {
                expected,
                actual: bytes.len() as u64,
            });
        }
        if bytes[..4] != MAGIC {
            return Err(FrameError::Magic);
        }
        if bytes[4] != VERSION {
            return Err(FrameError::Version(bytes[4]));
        }
        if !kind.begins(&bytes) {
            return Err(FrameError::Kind {
                expected: kind,
                found: bytes[5],
            });
        }

        let frame = Frame {
            codec: bytes[6],
            header_len: u32_at(&bytes, HEADER_LEN_AT),
            payload_len: u32_at(&bytes, PAYLOAD_LEN_AT),
            raw_len: u32_at(&bytes, RAW_LEN_AT),
            bytes,
        };
        check_limit("frame header", frame.header_len, limits::FRAME_HEADER_MAX_BYTES)?;
        check_limit("frame payload", frame.payload_len, limits::FRAME_MAX_BYTES)?;
        check_limit("unpacked frame payload", frame.raw_len, limits::FRAME_MAX_RAW_BYTES)?;

        let checksum_start = PREFIX_BYTES + frame.header_len + frame.payload_len;
        if frame.bytes.len() != checksum_start + CHECKSUM_BYTES {
            return Err(FrameError::Length {
                expected: (checksum_start + CHECKSUM_BYTES) as u64,
                actual: frame.bytes.len() as u64,
            });
        }
        if blake3::hash(&frame.bytes[..checksum_start]).as_bytes()[..] != frame.bytes[checksum_start..] {
            return Err(FrameError::Checksum);
        }
        Ok(frame)
    }

    /// Reads the header.
    pub fn header<H: DeserializeOwned>(&self) -> Result<H, FrameError> {
        bson::deserialize_from_slice(&self.bytes[PREFIX_BYTES..PREFIX_BYTES + self.header_len])
            .map_err(|error| FrameError::Header(error.to_string()))
    }

    /// Decompresses the payload, but never beyond the length that the frame states.
    pub fn payload(&self) -> Result<Bytes, FrameError> {
        let at = PREFIX_BYTES + self.header_len;
        let stored = self.bytes.slice(at..at + self.payload_len);
        let raw = match self.codec {
            CODEC_NONE => stored,
            CODEC_ZSTD => zstandard::decompress(&stored, self.raw_len)
                .map_err(|error| FrameError::Payload(error.to_string()))?
                .into(),
            other => return Err(FrameError::Payload(format!("codec {other} is unknown"))),
        };

        if raw.len() == self.raw_len {
            Ok(raw)
        } else {
            Err(FrameError::Payload(format!(
                "{} bytes where {} were expected",
                raw.len(),
                self.raw_len
            )))
        }
    }

    /// The whole frame, as it is sent and stored.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The frame's checksum, which identifies it in a chain of slices.
    pub fn checksum(&self) -> [u8; 32] {
        let mut out = [0; CHECKSUM_BYTES];
        out.copy_from_slice(&self.bytes[self.bytes.len() - CHECKSUM_BYTES..]);
        out
    }

    /// Length of the payload uncompressed.
    pub fn raw_len(&self) -> usize {
        self.raw_len
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bson::{Document, doc};

    fn sample() -> Bytes {
        seal(FrameKind::OplogSlice, &doc! { "n": 1 }, &[7; 1000]).unwrap()
    }

    #[test]
    fn a_frame_gives_back_what_was_sealed() {
        let frame = Frame::open(FrameKind::OplogSlice, sample()).unwrap();
        assert_eq!(frame.header::<Document>().unwrap(), doc! { "n": 1 });
        assert_eq!(frame.payload().unwrap(), vec![7; 1000]);
    }

    #[test]
    fn every_flipped_bit_and_every_truncation_is_refused() {
        let whole = sample();
        for bit in 0..whole.len() * 8 {
            let mut damaged = whole.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(Frame::open(FrameKind::OplogSlice, damaged.into()).is_err(), "bit {bit}");
        }
        for len in 0..whole.len() {
            assert!(
                Frame::open(FrameKind::OplogSlice, whole.slice(..len)).is_err(),
                "truncated at {len}"
            );
        }
    }

    #[test]
    fn a_payload_that_unpacks_to_more_than_promised_is_refused() {
        let mut bomb = Vec::new();
        assert!(zstandard::append(&mut bomb, &vec![0; 10 << 20]));
        let mut bytes = Vec::new();
        bytes.extend_from_slice(b"HWF1\x01\x02\x01\x00");
        for len in [5, bomb.len(), 1000] {
            bytes.extend_from_slice(&(len as u32).to_le_bytes());
        }
        bytes.extend_from_slice(&[5, 0, 0, 0, 0]);
        bytes.extend_from_slice(&bomb);
        let checksum = blake3::hash(&bytes);
        bytes.extend_from_slice(checksum.as_bytes());
        let frame = Frame::open(FrameKind::OplogSlice, bytes.into()).unwrap();
        assert!(matches!(frame.payload(), Err(FrameError::Payload(_))));
    }

    #[test]
    fn another_kind_is_refused() {
        assert!(matches!(
            Frame::open(FrameKind::SyncSlice, sample()),
            Err(FrameError::Kind { .. })
        ));
    }
}
