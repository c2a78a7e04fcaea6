//! Splits the documents of a leaf into columns.

use bytes::BufMut;
use headwater_oplog::raw::kind;

use super::field::{END, MAX_DEPTH, SHORT, Shape, Streams, UUID_LENGTH, item_name, load_short, mask};
use super::{MAGIC, fixed, varying};
use crate::section::{self, Backoff, take_length};

/// The most values of a field whose memory is kept: those of a usual leaf of the smallest documents.
const KEPT_OFFSETS: usize = 2048;
/// The fields for which a leaf has room beyond those of the leaf before it, since optional ones come and go.
const SPARE_FIELDS: usize = 8;

struct Field<'a> {
    prefix: &'a [u8],
    /// The start of the prefix as a number.
    start: u128,
    /// The bits of `start` that belong to the prefix.
    start_mask: u128,
    shape: Shape,
    /// The length of each element, if the values have a fixed width and `start` has the whole prefix.
    short_len: Option<u8>,
    /// The field that followed it last. Documents of one collection are alike, so it is tried first.
    next: u8,
    /// The fields within it, in the order in which they appeared.
    inner: Vec<u8>,
    /// Where its values begin in the leaf.
    offsets: Vec<u32>,
}

impl<'a> Field<'a> {
    fn new(prefix: &'a [u8], shape: Shape, offsets: Vec<u32>) -> Self {
        Field {
            prefix,
            start: load_short(prefix),
            start_mask: mask(prefix.len()),
            shape,
            short_len: match shape {
                Shape::Fixed(width) if prefix.len() <= SHORT => Some(prefix.len() as u8 + width),
                _ => None,
            },
            next: END,
            inner: Vec::new(),
            offsets,
        }
    }

    #[inline(always)]
    fn is_prefix_of(&self, element: &[u8]) -> bool {
        load_short(element) & self.start_mask == self.start
            && (self.prefix.len() <= SHORT || element.starts_with(self.prefix))
    }
}

/// Compresses the leaves of one collection. It keeps its buffers, so that no leaf has to allocate them again.
#[derive(Default)]
pub struct Encoder {
    tags: Vec<u8>,
    offsets: Vec<Vec<u32>>,
    streams: Streams<Vec<u8>>,
    random_backoff: Backoff,
}

/// Finds the fields of one leaf.
struct Splitter<'a> {
    raw: &'a [u8],
    /// By their tags. The first stands for the document itself, and begins no element.
    fields: Vec<Field<'a>>,
    tags: Vec<u8>,
    /// Empty vectors for new fields.
    spare: &'a mut Vec<Vec<u32>>,
}

impl Encoder {
    /// Appends the encoding of the documents that begin at these offsets of `raw`. `None`, with nothing appended, if they have
    /// more than 255 fields, a rare type, or are not valid.
    pub fn encode(&mut self, out: &mut Vec<u8>, raw: &[u8], starts: &[usize]) -> Option<()> {
        // The last leaf has left a vector for each of its fields, and this one mostly has as many.
        let mut fields = Vec::with_capacity(1 + self.offsets.len() + SPARE_FIELDS);
        fields.push(Field::new(&[END], Shape::Document, Vec::new()));
        let mut splitter = Splitter {
            raw,
            fields,
            tags: std::mem::take(&mut self.tags),
            spare: &mut self.offsets,
        };
        for start in starts {
            splitter.split_elements::<false>(&raw[*start..], 0, 0)?;
        }
        splitter.write(&mut self.streams, starts.len())?;
        self.tags = splitter.recycle();

        let Streams { regular, random, text } = &self.streams;
        out.put_slice(&MAGIC);
        put_counted(out, |out| section::compress(out, regular));
        put_counted(out, |out| self.random_backoff.compress(out, random));
        put_counted(out, |out| section::compress(out, text));
        Some(())
    }
}

/// Appends what `write` appends, after its length.
fn put_counted(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let at = out.len();
    out.put_u32_le(0);
    write(out);
    let len = (out.len() - at - 4) as u32;
    out[at..at + 4].copy_from_slice(&len.to_le_bytes());
}

impl<'a> Splitter<'a> {
    /// Takes the document or array that `rest` begins with, and returns what follows it. `outer` is the tag of its field.
    fn split_elements<const ARRAY: bool>(&mut self, mut rest: &'a [u8], outer: u8, depth: usize) -> Option<&'a [u8]> {
        let left_at_end = rest.len().checked_sub(take_length(&mut rest)?)?;
        // At the start of each round, `tag` is a guess at the next field.
        let mut tag = self.fields[outer as usize].inner.first().copied().unwrap_or(END);
        let mut previous_tag = END;
        let mut position = 0;

        while *rest.first()? != END {
            // Most elements are short and were guessed right, and need none of the steps below.
            let guess = &mut self.fields[tag as usize];
            if !ARRAY
                && let Some(len) = guess.short_len
                && let Some(start) = rest.first_chunk()
                && u128::from_le_bytes(*start) & guess.start_mask == guess.start
            {
                previous_tag = tag;
                tag = guess.next;
                guess
                    .offsets
                    .push((self.raw.len() - rest.len() + guess.prefix.len()) as u32);
                self.tags.push(previous_tag);
                rest = rest.get(len.into()..)?;
                continue;
            }

            if !self.fields[tag as usize].is_prefix_of(rest) {
                tag = self.find_or_add_field(rest, outer, depth)?;
                self.fields[previous_tag as usize].next = tag;
            }
            self.tags.push(tag);

            let field = &mut self.fields[tag as usize];
            rest = rest.get(field.prefix.len()..)?;
            if ARRAY {
                let (name, len) = item_name(position);
                if load_short(rest) & mask(len) != name {
                    return None;
                }
                rest = rest.get(len..)?;
                position += 1;
            }

            let next = field.next;
            field.offsets.push((self.raw.len() - rest.len()) as u32);
            rest = match field.shape {
                Shape::Fixed(width) => rest.get(width as usize..)?,
                Shape::Text => {
                    let len = take_length(&mut rest)?.checked_sub(1)?;
                    rest.get(len..)?.strip_prefix(&[0])?
                }
                Shape::Binary => {
                    let len = take_length(&mut rest)? + 1;
                    rest.get(len..)?
                }
                Shape::Document => self.split_elements::<false>(rest, tag, depth + 1)?,
                Shape::Array => self.split_elements::<true>(rest, tag, depth + 1)?,
            };
            previous_tag = tag;
            tag = next;
        }

        self.tags.push(END);
        let after = &rest[1..];
        (after.len() == left_at_end).then_some(after)
    }

    /// The tag of the field of an element within `outer`; a new field is added.
    #[cold]
    fn find_or_add_field(&mut self, element: &'a [u8], outer: u8, depth: usize) -> Option<u8> {
        let within = &self.fields[outer as usize];
        let mut known = within.inner.iter().copied();
        if let Some(tag) = known.find(|tag| self.fields[*tag as usize].is_prefix_of(element)) {
            return Some(tag);
        }

        // The prefix is the type, and in a document also the name, and the length and subtype of a UUID.
        let mut len = 1;
        if within.shape == Shape::Document {
            len += element.iter().position(|byte| *byte == 0)?;
            if element[0] == kind::BINARY && element[len..].starts_with(&UUID_LENGTH) {
                len += UUID_LENGTH.len() + 1;
            }
        }
        if len > usize::from(u8::MAX) || depth >= MAX_DEPTH {
            return None;
        }
        let prefix = element.get(..len)?;
        let tag = u8::try_from(self.fields.len()).ok()?;

        let offsets = self.spare.pop().unwrap_or_default();
        self.fields.push(Field::new(prefix, Shape::of(prefix)?, offsets));
        self.fields[outer as usize].inner.push(tag);
        Some(tag)
    }

    /// Replaces the content of the streams.
    fn write(&self, out: &mut Streams<Vec<u8>>, documents: usize) -> Option<()> {
        for stream in [&mut out.regular, &mut out.random, &mut out.text] {
            stream.clear();
        }

        out.regular.put_u32_le(documents as u32);
        out.regular.put_u32_le(self.tags.len() as u32);
        out.regular.put_slice(&self.tags);
        out.regular.put_u8((self.fields.len() - 1) as u8);

        for field in &self.fields[1..] {
            out.regular.put_u8(field.prefix.len() as u8);
            out.regular.put_slice(field.prefix);
            match field.shape {
                Shape::Fixed(width) => fixed::encode(out, self.raw, &field.offsets, width.into()),
                Shape::Text => varying::encode_strings(out, self.raw, &field.offsets)?,
                Shape::Binary => varying::encode_binary(out, self.raw, &field.offsets)?,
                Shape::Document | Shape::Array => {}
            }
        }
        Some(())
    }

    /// Empties its vectors for the next leaf, and returns that of the tags. The same fields then get the same vectors.
    fn recycle(mut self) -> Vec<u8> {
        self.spare.clear();
        for mut field in self.fields.drain(1..).rev() {
            field.offsets.clear();
            // Otherwise each vector would grow to the largest size if the fields differ from leaf to leaf.
            field.offsets.shrink_to(KEPT_OFFSETS);
            self.spare.push(field.offsets);
        }
        self.tags.clear();
        self.tags
    }
}
