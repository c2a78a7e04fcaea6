//! Joins columns into documents. The input may be anything: the result is valid BSON of a bounded size, or nothing.

use bytes::Bytes;
use headwater_oplog::raw::kind;

use super::MAGIC;
use super::field::{END, LONG, MAX_DEPTH, SHORT, Shape, append, item_name};
use crate::section::{self, take_counted, take_length};

/// A stream can be so much longer than its documents: 255 fields take 8 bytes each besides what BSON has of them.
const FIELDS_MAX_EXCESS: usize = 4096;

struct Field<'a> {
    /// Bytes that begin with the prefix.
    prefix: &'a [u8],
    prefix_len: usize,
    shape: Shape,
    /// The values that are left.
    column: &'a [u8],
}

struct Decoder<'a> {
    fields: Vec<Field<'a>>,
    tags: std::slice::Iter<'a, u8>,
    most: usize,
}

/// Calls `take` with each document; none has more than `most` bytes. `None` if the encoding is damaged, or if `take` says so.
pub fn decode(encoded: &Bytes, most: usize, mut take: impl FnMut(&[u8]) -> Option<()>) -> Option<()> {
    let mut rest = encoded.strip_prefix(&MAGIC)?;
    let mut stream = || {
        let stream = encoded.slice_ref(take_counted(&mut rest)?);
        section::split(&stream).filter(|(len, _)| *len <= most + FIELDS_MAX_EXCESS)?;
        section::decompress(&stream)
    };
    let streams = [stream()?, stream()?, stream()?];
    let [mut regular, random, text] = streams.each_ref().map(|stream| &stream[..]);
    let (documents, tags) = (take_length(&mut regular)?, take_counted(&mut regular)?);
    let mut joined = vec![0; regular.len() + random.len()];
    let mut decoder = Decoder {
        fields: fields([regular, random, text], &mut joined)?,
        tags: tags.iter(),
        most,
    };
    let mut document = Vec::new();
    for _ in 0..documents {
        document.clear();
        decoder.elements::<false>(&mut document, 0)?;
        take(&document)?;
    }
    rest.is_empty().then_some(())
}

/// Reads the fields. Planes are joined into values in `joined`.
fn fields<'a>([mut regular, mut random, mut text]: [&'a [u8]; 3], mut joined: &'a mut [u8]) -> Option<Vec<Field<'a>>> {
    let mut fields = Vec::new();
    for _ in 0..*regular.split_off_first()? {
        let (prefix_len, prefix) = (usize::from(*regular.split_off_first()?), regular);
        let shape = Shape::of(regular.split_off(..prefix_len)?)?;
        let len = take_length(&mut regular)?;
        let planes = u16::from_le_bytes(regular.split_off(..2)?.try_into().ok()?);
        let column: &[u8] = match shape {
            Shape::Text => text.split_off(..len)?,
            Shape::Binary => random.split_off(..len)?,
            Shape::Document | Shape::Array => &[],
            Shape::Fixed(width) => {
                let (column, width) = (joined.split_off_mut(..len)?, width as usize);
                for at in 0..width {
                    let stream = if planes & 1 << at == 0 {
                        &mut regular
                    } else {
                        &mut random
                    };
                    for (value, byte) in column.chunks_exact_mut(width).zip(stream.split_off(..len / width)?) {
                        value[at] = *byte;
                    }
                }
                column
            }
        };
        if prefix[0] == kind::BOOL && column.iter().any(|value| *value > 1) {
            return None;
        }
        fields.push(Field {
            prefix,
            prefix_len,
            shape,
            column,
        });
    }
    Some(fields)
}

impl Decoder<'_> {
    /// Appends the next document or array.
    fn elements<const ARRAY: bool>(&mut self, out: &mut Vec<u8>, depth: usize) -> Option<()> {
        let (start, mut position) = (out.len(), 0);
        out.extend_from_slice(&[0; 4]);
        loop {
            let tag = *self.tags.next().filter(|_| out.len() < self.most)?;
            if tag == END {
                break;
            }
            let field = self.fields.get_mut(tag as usize - 1)?;
            if ARRAY != (field.prefix_len == 1) {
                return None;
            }
            if ARRAY {
                let (name, len) = item_name(position);
                out.extend_from_slice(&(name << 8 | u128::from(field.prefix[0])).to_le_bytes());
                out.truncate(out.len() - SHORT + 1 + len);
                position += 1;
            } else {
                append(out, field.prefix, field.prefix_len)?;
            }
            match field.shape {
                Shape::Fixed(width) => field.copy(out, width as usize)?,
                Shape::Text => {
                    let len = field.length()?;
                    out.extend_from_slice(&((len + 1) as u32).to_le_bytes());
                    field.copy(out, len)?;
                    out.push(0);
                }
                Shape::Binary => {
                    let len = field.length()?;
                    out.extend_from_slice(&(len.checked_sub(1)? as u32).to_le_bytes());
                    field.copy(out, len)?;
                }
                _ if depth >= MAX_DEPTH => return None,
                Shape::Document => self.elements::<false>(out, depth + 1)?,
                Shape::Array => self.elements::<true>(out, depth + 1)?,
            }
        }
        out.push(END);
        let len = (out.len() - start) as u32;
        out[start..start + 4].copy_from_slice(&len.to_le_bytes());
        Some(())
    }
}

impl Field<'_> {
    #[inline(always)]
    fn length(&mut self) -> Option<usize> {
        match *self.column.split_off_first()? {
            LONG => take_length(&mut self.column),
            len => Some(len as usize),
        }
    }

    #[inline(always)]
    fn copy(&mut self, out: &mut Vec<u8>, len: usize) -> Option<()> {
        append(out, self.column, len)?;
        self.column = &self.column[len..];
        Some(())
    }
}
