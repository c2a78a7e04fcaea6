//! The stored format of a record, in a leaf of a tree.
//!
//! ```text
//! record   := 01 BSON                          Document, not capped
//!           | 02 place(u64 LE) BSON            Document, Keep
//!           | 03 place(u64 LE) BSON            Document, Fresh
//!           | 04                               Deleted
//!           | 05 count(u32 LE) change*         Changes
//! change   := flags BSON [place(u64 LE)] [BSON upsert]
//! flags    bits 0-1: 0 V2, 1 V1 bytewise, 2 V1 numeric, 3 replacement keeping _id; bit 2: place; bit 3: upsert
//! ```
//!
//! A *place* is the number of a document in the insertion order of a capped collection; see [`CappedOrder`].
//!
//! BSON contains its own length. This format is part of every stored layer: tags may be added, but never changed.

use bytes::Bytes;

use super::{CappedOrder, Change, ChangeBody, Record};
use crate::diff::NameOrder;
use crate::raw::{self, BsonError};

/// The tag before a document of a collection that is not capped.
pub const DOCUMENT: u8 = 1;
const DOCUMENT_KEEP: u8 = 2;
const DOCUMENT_FRESH: u8 = 3;
const DELETED: u8 = 4;
const CHANGES: u8 = 5;

const BODY: u8 = 0b0011;
const BODY_V2: u8 = 0;
const BODY_V1_BYTEWISE: u8 = 1;
const BODY_V1_NUMERIC: u8 = 2;
const BODY_REPLACEMENT: u8 = 3;
const HAS_PLACE: u8 = 0b0100;
const HAS_UPSERT: u8 = 0b1000;

/// Bytes are not a record. Their block passed its checksum, so a newer version wrote them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// A tag or flag that does not exist.
    #[error("unknown record tag {0:#04x}: the store was written by a newer version")]
    Tag(u8),
    /// Too few or too many bytes.
    #[error("a record of {0} bytes is too short or too long")]
    Length(usize),
    /// A document within is broken.
    #[error("a record has no valid document: {0}")]
    Bson(#[from] BsonError),
}

impl Record {
    /// Writes the record at the end of `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Record::Document { doc, place } => {
                match place {
                    CappedOrder::None => out.push(DOCUMENT),
                    CappedOrder::Keep(_) => out.push(DOCUMENT_KEEP),
                    CappedOrder::Fresh(_) => out.push(DOCUMENT_FRESH),
                }
                if *place != CappedOrder::None {
                    out.extend_from_slice(&place.number().to_le_bytes());
                }
                out.extend_from_slice(doc);
            }
            Record::Deleted => out.push(DELETED),
            Record::Changes(changes) => {
                out.push(CHANGES);
                out.extend_from_slice(&(changes.len() as u32).to_le_bytes());
                changes.iter().for_each(|change| change.encode(out));
            }
        }
    }

    /// Decodes a record; its documents are copies.
    pub fn decode(bytes: &[u8]) -> Result<Record, RecordError> {
        Record::decode_shared(&Bytes::copy_from_slice(bytes))
    }

    /// Decodes a record; its documents are slices of `bytes` and keep that alive.
    pub fn decode_shared(bytes: &Bytes) -> Result<Record, RecordError> {
        let mut reader = Reader { all: bytes, at: 0 };
        let record = match reader.byte()? {
            DOCUMENT => Record::Document {
                place: CappedOrder::None,
                doc: reader.document()?,
            },
            DOCUMENT_KEEP => Record::Document {
                place: CappedOrder::Keep(reader.u64()?),
                doc: reader.document()?,
            },
            DOCUMENT_FRESH => Record::Document {
                place: CappedOrder::Fresh(reader.u64()?),
                doc: reader.document()?,
            },
            DELETED => Record::Deleted,
            CHANGES => {
                let count = reader.u32()?;
                Record::Changes(
                    (0..count)
                        .map(|_| Change::decode(&mut reader))
                        .collect::<Result<_, _>>()?,
                )
            }
            tag => return Err(RecordError::Tag(tag)),
        };

        if reader.at == bytes.len() {
            Ok(record)
        } else {
            Err(RecordError::Length(bytes.len()))
        }
    }
}

impl Change {
    fn encode(&self, out: &mut Vec<u8>) {
        let body = match &self.body {
            ChangeBody::V2(_) => BODY_V2,
            ChangeBody::V1 {
                order: NameOrder::Bytewise,
                ..
            } => BODY_V1_BYTEWISE,
            ChangeBody::V1 {
                order: NameOrder::Numeric,
                ..
            } => BODY_V1_NUMERIC,
            ChangeBody::ReplaceExceptId(_) => BODY_REPLACEMENT,
        };
        let place_flag = if self.place == CappedOrder::None { 0 } else { HAS_PLACE };
        let upsert_flag = if self.upsert.is_none() { 0 } else { HAS_UPSERT };

        out.push(body | place_flag | upsert_flag);
        out.extend_from_slice(self.bytes());
        if place_flag != 0 {
            out.extend_from_slice(&self.place.number().to_le_bytes());
        }
        out.extend_from_slice(self.upsert.as_deref().unwrap_or(&[]));
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Change, RecordError> {
        let flags = reader.byte()?;
        if flags & !(BODY | HAS_PLACE | HAS_UPSERT) != 0 {
            return Err(RecordError::Tag(flags));
        }

        let document = reader.document()?;
        let body = match flags & BODY {
            BODY_V2 => ChangeBody::V2(document),
            BODY_V1_BYTEWISE => ChangeBody::V1 {
                modifiers: document,
                order: NameOrder::Bytewise,
            },
            BODY_V1_NUMERIC => ChangeBody::V1 {
                modifiers: document,
                order: NameOrder::Numeric,
            },
            _ => ChangeBody::ReplaceExceptId(document),
        };

        let place = if flags & HAS_PLACE != 0 {
            CappedOrder::Keep(reader.u64()?)
        } else {
            CappedOrder::None
        };
        let upsert = if flags & HAS_UPSERT != 0 {
            Some(reader.document()?)
        } else {
            None
        };
        Ok(Change { body, upsert, place })
    }
}

struct Reader<'a> {
    all: &'a Bytes,
    at: usize,
}

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], RecordError> {
        let taken = self
            .all
            .get(self.at..self.at + N)
            .and_then(|bytes| bytes.try_into().ok());
        self.at += N;
        taken.ok_or(RecordError::Length(self.all.len()))
    }

    fn byte(&mut self) -> Result<u8, RecordError> {
        self.take().map(|[byte]| byte)
    }

    fn u32(&mut self) -> Result<u32, RecordError> {
        self.take().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Result<u64, RecordError> {
        self.take().map(u64::from_le_bytes)
    }

    fn document(&mut self) -> Result<Bytes, RecordError> {
        let (document, _) = raw::split_document(&self.all[self.at..])?;
        let start = self.at;
        self.at += document.len();
        Ok(self.all.slice(start..self.at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raw::EMPTY_DOCUMENT;

    const EMPTY: Bytes = Bytes::from_static(&EMPTY_DOCUMENT);

    fn bytes_of(record: &Record) -> Vec<u8> {
        let mut out = Vec::new();
        record.encode(&mut out);
        assert_eq!(Record::decode(&out).as_ref(), Ok(record));
        out
    }

    #[test]
    fn the_layout_never_changes() {
        let golden = |record: Record, hex: &str| {
            let written: String = bytes_of(&record).iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(written, hex);
        };
        let document = |place| Record::Document { doc: EMPTY, place };
        golden(document(CappedOrder::None), "010500000000");
        golden(document(CappedOrder::Keep(258)), "0202010000000000000500000000");
        golden(document(CappedOrder::Fresh(1)), "0301000000000000000500000000");
        golden(Record::Deleted, "04");
        let v1 = |order| ChangeBody::V1 {
            modifiers: EMPTY,
            order,
        };
        let change = |body, upsert, place| Change { body, upsert, place };
        golden(
            Record::Changes(vec![
                change(ChangeBody::V2(EMPTY), None, CappedOrder::None),
                change(v1(NameOrder::Bytewise), None, CappedOrder::None),
                change(v1(NameOrder::Numeric), Some(EMPTY), CappedOrder::None),
                change(ChangeBody::ReplaceExceptId(EMPTY), Some(EMPTY), CappedOrder::Keep(7)),
            ]),
            "0504000000\
             000500000000\
             010500000000\
             0a05000000000500000000\
             0f050000000007000000000000000500000000",
        );
    }

    #[test]
    fn what_was_not_written_here_is_refused() {
        for wrong in [
            &b""[..],
            b"\x09",
            b"\x04\0",
            b"\x01\x05\0\0",
            b"\x02\0",
            b"\x05\x01\0\0\0\x10\x05\0\0\0\0",
            b"\x05\xff\xff\xff\xff",
        ] {
            assert!(Record::decode(wrong).is_err(), "{wrong:?}");
        }
    }
}
