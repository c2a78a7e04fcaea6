//! The messages of the wire protocol: OP_MSG, and OP_QUERY with OP_REPLY, in which many drivers still say hello. Pure.

use std::ffi::CStr;

use bson::RawDocument;
use crc_fast::{CrcAlgorithm, Digest};
use headwater_oplog::{raw, validate};

use crate::error::{Code, Error, Result};

pub const HEADER_BYTES: usize = 16;
const OP_REPLY: u32 = 1;
const OP_QUERY: u32 = 2004;
const OP_MSG: u32 = 2013;
const CHECKSUM_PRESENT: u32 = 1;
const MORE_TO_COME: u32 = 2;
/// The flags that a receiver must understand.
const REQUIRED_FLAGS: u32 = 0xFFFF;
const CRC_32C: CrcAlgorithm = CrcAlgorithm::Crc32Iscsi;

/// The first bytes of every message.
pub struct Header(pub [u8; HEADER_BYTES]);

pub struct Request<'a> {
    pub database: &'a str,
    /// Valid BSON.
    pub command: &'a RawDocument,
    pub wants_reply: bool,
}

fn malformed(problem: &str) -> Error {
    Code::ProtocolError.because(format!("the message {problem}"))
}

fn read_u32(bytes: &[u8]) -> Result<u32> {
    Ok(u32::from_le_bytes(
        *bytes.first_chunk().ok_or_else(|| malformed("is truncated"))?,
    ))
}

fn skip_bytes(bytes: &[u8], skipped: usize) -> Result<&[u8]> {
    bytes.get(skipped..).ok_or_else(|| malformed("is truncated"))
}

fn document(bytes: &[u8]) -> Result<&RawDocument> {
    let (document, _) = raw::split_document(bytes)?;
    validate::document(document)?;
    Ok(RawDocument::from_bytes(document)?)
}

impl Header {
    fn message_length(&self) -> usize {
        self.field(0) as usize
    }

    fn request_id(&self) -> u32 {
        self.field(1)
    }

    fn op_code(&self) -> u32 {
        self.field(3)
    }

    fn field(&self, index: usize) -> u32 {
        u32::from_le_bytes(self.0.as_chunks().0[index])
    }

    /// The number of bytes after the header, if the message has at most `max_bytes`.
    pub fn body_bytes(&self, max_bytes: usize) -> Result<usize> {
        match (self.message_length(), self.op_code()) {
            (length, OP_QUERY | OP_MSG) if (HEADER_BYTES..=max_bytes).contains(&length) => Ok(length - HEADER_BYTES),
            (_, OP_QUERY | OP_MSG) => Err(malformed(&format!("must have {HEADER_BYTES} to {max_bytes} bytes"))),
            _ => Err(malformed("is neither OP_MSG nor OP_QUERY")),
        }
    }

    pub fn request<'a>(&self, body: &'a [u8]) -> Result<Request<'a>> {
        let flags = read_u32(body)?;
        let mut sections = skip_bytes(body, 4)?;
        if self.op_code() == OP_QUERY {
            return parse_op_query(sections);
        }

        if flags & REQUIRED_FLAGS & !(CHECKSUM_PRESENT | MORE_TO_COME) != 0 {
            return Err(malformed("has an unknown flag"));
        }
        if flags & CHECKSUM_PRESENT != 0 {
            let (covered, checksum) = body.split_at(body.len() - 4);
            let mut digest = Digest::new(CRC_32C);
            digest.update(&self.0);
            digest.update(covered);
            if (digest.finalize() as u32) != read_u32(checksum)? {
                return Err(malformed("has a wrong checksum"));
            }
            sections = skip_bytes(covered, 4)?;
        }

        let mut command = None;
        while let Some((kind, section)) = sections.split_first() {
            match kind {
                0 if command.is_none() => command = Some(document(section)?),
                // A section of kind 1 is a sequence of documents. It is skipped, since only writes have one.
                1 => {}
                _ => return Err(malformed("has an unexpected section")),
            }
            sections = skip_bytes(section, read_u32(section)? as usize)?;
        }

        let command = command.ok_or_else(|| malformed("has no command"))?;
        Ok(Request {
            database: command.get_str("$db").map_err(|_| malformed("has no $db"))?,
            command,
            wants_reply: flags & MORE_TO_COME == 0,
        })
    }

    /// The message that answers this one.
    pub fn reply(&self, document: &RawDocument) -> Vec<u8> {
        let (code, prefix): (_, &[u8]) = match self.op_code() {
            // No flags, cursor or offset, and one document.
            OP_QUERY => (OP_REPLY, &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0]),
            // No flags, and a section of kind 0.
            _ => (OP_MSG, &[0; 5]),
        };

        let length = HEADER_BYTES + prefix.len() + document.as_bytes().len();
        let header = [length as u32, self.request_id(), self.request_id(), code].map(u32::to_le_bytes);
        [header.as_flattened(), prefix, document.as_bytes()].concat()
    }
}

fn parse_op_query(body: &[u8]) -> Result<Request<'_>> {
    let name = CStr::from_bytes_until_nul(body)
        .ok()
        .and_then(|name| name.to_str().ok())
        .unwrap_or_default();
    let database = name
        .strip_suffix(".$cmd")
        .ok_or_else(|| malformed("is an OP_QUERY for no command"))?;

    // A zero byte and the numbers to skip and to return follow the name.
    let command = document(skip_bytes(body, name.len() + 9)?)?;
    Ok(Request {
        database,
        command: command.get_document("$query").unwrap_or(command),
        wants_reply: true,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_or_truncated_message_is_refused() {
        let command = bson::rawdoc! { "ping": 1, "$db": "shop" };
        let mut message = Header([0; HEADER_BYTES]).reply(&command);
        let header = Header(*message.first_chunk().unwrap());
        for end in HEADER_BYTES..message.len() {
            assert!(header.request(&message[HEADER_BYTES..end]).is_err(), "{end}");
        }
        message[HEADER_BYTES] = (CHECKSUM_PRESENT | MORE_TO_COME) as u8;
        message.extend(crc_fast::crc32_iscsi(&message).to_le_bytes());
        let body = &message[HEADER_BYTES..];
        let request = header.request(body).unwrap();
        assert_eq!(
            (request.database, request.command, request.wants_reply),
            ("shop", &*command, false)
        );
        for place in 0..body.len() {
            let mut damaged = body.to_vec();
            damaged[place] ^= 4;
            assert!(header.request(&damaged).is_err(), "{place}");
        }
    }
}
