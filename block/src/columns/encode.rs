//! Splits the documents of a leaf into columns.

use bytes::BufMut;
use headwater_oplog::raw::kind;

use super::MAGIC;
use super::field::{END, LONG, MAX_DEPTH, SHORT, Shape, UUID_LENGTH, append, item_name, short};
use crate::section::{self, take_length};

/// So many bytes of a plane show whether it is random: of 64 random bytes about 57 differ.
const SAMPLE: usize = 64;

struct Field<'a> {
    prefix: &'a [u8],
    /// The start of the prefix as a number, and which bits of it count.
    start: (u128, u128),
    shape: Shape,
    /// The field that followed it last. Documents of one collection are alike, so it is tried first.
    next: u8,
    /// The fields within it, in the order in which they appeared.
    inner: Vec<u8>,
    column: Vec<u8>,
}

impl<'a> Field<'a> {
    fn new(prefix: &'a [u8], shape: Shape) -> Self {
        Field {
            prefix,
            start: (short(prefix), mask(prefix.len())),
            shape,
            next: END,
            inner: Vec::new(),
            column: Vec::with_capacity(4096),
        }
    }

    #[inline(always)]
    fn begins(&self, element: &[u8]) -> bool {
        short(element) & self.start.1 == self.start.0
            && (self.prefix.len() <= SHORT || element.starts_with(self.prefix))
    }
}

/// The bits of [`short`] that belong to so many bytes, at least one.
#[inline]
fn mask(len: usize) -> u128 {
    u128::MAX >> (8 * SHORT.saturating_sub(len))
}

struct Encoder<'a> {
    /// By their tags. The first stands for the document itself, and begins no element.
    fields: Vec<Field<'a>>,
    tags: Vec<u8>,
}

/// Appends the encoding of documents. Each is given as bytes that begin with it. `None`, with nothing appended, if they have
/// more than 255 fields, a rare type, or are not valid.
pub fn encode<'a>(out: &mut Vec<u8>, documents: impl ExactSizeIterator<Item = &'a [u8]>) -> Option<()> {
    let count = documents.len();
    let mut encoder = Encoder {
        fields: vec![Field::new(&[END], Shape::Document)],
        tags: Vec::with_capacity(count * SHORT),
    };
    for document in documents {
        encoder.elements::<false>(document, 0, 0)?;
    }
    out.put_slice(&MAGIC);
    for stream in encoder.streams(count) {
        let at = out.len();
        out.put_u32_le(0);
        section::compress(out, &stream);
        let len = (out.len() - at - 4) as u32;
        out[at..at + 4].copy_from_slice(&len.to_le_bytes());
    }
    Some(())
}

impl<'a> Encoder<'a> {
    /// Takes the document or array that `rest` begins with, and returns what follows it.
    fn elements<const ARRAY: bool>(&mut self, mut rest: &'a [u8], outer: u8, depth: usize) -> Option<&'a [u8]> {
        let left_at_end = rest.len().checked_sub(take_length(&mut rest)?)?;
        let mut tag = self.fields[outer as usize].inner.first().copied().unwrap_or(END);
        let (mut before, mut position) = (END, 0);
        while *rest.first()? != END {
            if !self.fields[tag as usize].begins(rest) {
                tag = self.find(rest, outer, depth)?;
                self.fields[before as usize].next = tag;
            }
            self.tags.push(tag);
            let field = &mut self.fields[tag as usize];
            rest = rest.get(field.prefix.len()..)?;
            if ARRAY {
                let (name, len) = item_name(position);
                rest = rest.get(len..).filter(|_| short(rest) & mask(len) == name)?;
                position += 1;
            }
            let next = field.next;
            rest = match field.shape {
                Shape::Fixed(width) => {
                    append(&mut field.column, rest, width as usize)?;
                    &rest[width as usize..]
                }
                Shape::Text => {
                    let len = take_length(&mut rest)?.checked_sub(1)?;
                    counted(&mut field.column, rest, len)?.strip_prefix(&[0])?
                }
                Shape::Binary => {
                    let len = take_length(&mut rest)? + 1;
                    counted(&mut field.column, rest, len)?
                }
                Shape::Document => self.elements::<false>(rest, tag, depth + 1)?,
                Shape::Array => self.elements::<true>(rest, tag, depth + 1)?,
            };
            (before, tag) = (tag, next);
        }
        self.tags.push(END);
        Some(&rest[1..]).filter(|rest| rest.len() == left_at_end)
    }

    /// The tag of the field of an element within `outer`; a new field is added.
    #[cold]
    fn find(&mut self, element: &'a [u8], outer: u8, depth: usize) -> Option<u8> {
        let within = &self.fields[outer as usize];
        let mut known = within.inner.iter().copied();
        if let Some(tag) = known.find(|tag| self.fields[*tag as usize].begins(element)) {
            return Some(tag);
        }
        let mut len = 1;
        if within.shape == Shape::Document {
            len += element.iter().position(|byte| *byte == 0)?;
            if element[0] == kind::BINARY && element[len..].starts_with(&UUID_LENGTH) {
                len += UUID_LENGTH.len() + 1;
            }
        }
        let fits = len <= usize::from(u8::MAX) && depth < MAX_DEPTH;
        let (prefix, tag) = (
            element.get(..len).filter(|_| fits)?,
            u8::try_from(self.fields.len()).ok()?,
        );
        self.fields.push(Field::new(prefix, Shape::of(prefix)?));
        self.fields[outer as usize].inner.push(tag);
        Some(tag)
    }

    fn streams(self, documents: usize) -> [Vec<u8>; 3] {
        let all: usize = self.fields.iter().map(|field| field.column.len()).sum();
        let [mut regular, mut random, mut text] = [all + self.tags.len(), all, all].map(Vec::with_capacity);
        regular.put_u32_le(documents as u32);
        regular.put_u32_le(self.tags.len() as u32);
        regular.put_slice(&self.tags);
        regular.put_u8((self.fields.len() - 1) as u8);
        for field in &self.fields[1..] {
            regular.put_u8(field.prefix.len() as u8);
            regular.put_slice(field.prefix);
            regular.put_u32_le(field.column.len() as u32);
            let width = match field.shape {
                Shape::Fixed(width) => width as usize,
                _ => 0,
            };
            let plane = |at: usize| field.column.chunks_exact(width).map(move |value| value[at]);
            let is_random = |at: &usize| is_random(plane(*at));
            let planes: u16 = (0..width).filter(is_random).map(|at| 1 << at).sum();
            regular.put_u16_le(planes);
            for at in 0..width {
                let stream = if planes & 1 << at == 0 {
                    &mut regular
                } else {
                    &mut random
                };
                stream.extend(plane(at));
            }
            match field.shape {
                Shape::Text => text.put_slice(&field.column),
                Shape::Binary => random.put_slice(&field.column),
                _ => {}
            }
        }
        [regular, random, text]
    }
}

/// Appends a length and so many bytes of `from`, and returns the rest.
#[inline(always)]
fn counted<'a>(column: &mut Vec<u8>, from: &'a [u8], len: usize) -> Option<&'a [u8]> {
    column.push(len.min(LONG as usize) as u8);
    if len >= LONG as usize {
        column.put_u32_le(len as u32);
    }
    append(column, from, len)?;
    Some(&from[len..])
}

/// Whether more than half of the first bytes differ from each other.
fn is_random(plane: impl ExactSizeIterator<Item = u8>) -> bool {
    let (mut seen, sample) = ([false; 256], plane.len().min(SAMPLE));
    let is_new = |byte: &u8| !std::mem::replace(&mut seen[*byte as usize], true);
    2 * plane.take(sample).filter(is_new).count() > sample
}
