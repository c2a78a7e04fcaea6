//! Joins columns into documents. The input may be anything: the result is valid BSON of a bounded size, or nothing.

use bytes::Bytes;
use headwater_oplog::raw::kind;

use super::field::{END, MAX_DEPTH, SHORT, Shape, Streams, copy, item_name, load_short, put};
use super::varying::{Dictionary, Values};
use super::{MAGIC, fixed};
use crate::section::{self, take_counted, take_length};

/// A stream can be so much longer than its documents: each of 255 fields takes up to 22 bytes besides what BSON has of it.
const FIELDS_MAX_EXCESS: usize = 8192;

struct Field<'a> {
    /// The prefix and the rest of its stream, so that [`copy`] can take its fast path.
    prefix: &'a [u8],
    prefix_len: usize,
    column: Column<'a>,
}

/// A field of a document with a prefix of at most [`SHORT`] bytes and values of a fixed width. Most elements belong to such a
/// field, so they have a loop of their own. For any other field, this has no values.
#[derive(Default)]
struct ShortField<'a> {
    prefix: [u8; SHORT],
    prefix_len: u8,
    element_len: u8,
    values: std::slice::Iter<'a, [u8; SHORT]>,
}

/// The values of a field that are left. `repr(u8)` gives the enum an explicit discriminant, so a `match` is one jump.
#[repr(u8)]
enum Column<'a> {
    /// The width of a value, and the values padded with zeros.
    Fixed(u8, std::slice::Iter<'a, [u8; SHORT]>),
    Strings(Values<'a>),
    Dictionary(Dictionary<'a>),
    Binary(Values<'a>),
    Documents,
    Arrays,
}

/// The values that a [`Scratch`] keeps memory for: 256 KiB, which is enough for most leaves.
const KEPT_VALUES: usize = 16 << 10;

/// Memory for the values of fixed width. One that is reused is still in the processor's cache.
#[derive(Default)]
pub struct Scratch(Vec<[u8; SHORT]>);

impl Scratch {
    /// Gives back what only an unusual leaf needs.
    pub fn shrink(&mut self) {
        self.0.truncate(KEPT_VALUES);
        self.0.shrink_to(KEPT_VALUES);
    }
}

/// Writes the documents of an encoding, one after the other.
pub struct Decoder<'a> {
    /// How many documents the encoding claims to have.
    pub documents: usize,
    fields: Vec<Field<'a>>,
    /// By their tags.
    short_fields: Vec<ShortField<'a>>,
    tags: &'a [u8],
}

/// The streams of an encoding whose documents have at most `max_bytes` bytes together; `None` if it is damaged.
pub fn decompress(encoded: &Bytes, max_bytes: usize) -> Option<Streams<Bytes>> {
    let mut rest = encoded.strip_prefix(&MAGIC)?;
    let mut stream = || {
        let stream = encoded.slice_ref(take_counted(&mut rest)?);
        section::split(&stream).filter(|(len, _)| *len <= max_bytes + FIELDS_MAX_EXCESS)?;
        section::decompress(&stream)
    };

    let regular = stream()?;
    let random = stream()?;
    let text = stream()?;
    rest.is_empty().then_some(Streams { regular, random, text })
}

impl<'a> Decoder<'a> {
    /// Writing a document needs so many bytes after its end.
    pub const SLACK: usize = 2 * SHORT;

    /// Reads the fields; `None` if they are damaged.
    pub fn new(Streams { regular, random, text }: &'a Streams<Bytes>, scratch: &'a mut Scratch) -> Option<Self> {
        let [regular, random, text] = [regular, random, text].map(|stream| &stream[..]);
        let mut from = Streams { regular, random, text };
        let documents = take_length(&mut from.regular)?;
        let tags = take_counted(&mut from.regular)?;

        // Each value has a tag, so the number of tags bounds what the columns can take.
        if scratch.0.len() < tags.len() {
            scratch.0.resize(tags.len(), [0; SHORT]);
        }
        let mut values = &mut scratch.0[..tags.len()];

        let count = usize::from(*from.regular.split_off_first()?);
        let mut fields = Vec::with_capacity(count);
        let mut short_fields = Vec::with_capacity(1 + count);
        short_fields.push(ShortField::default());
        for _ in 0..count {
            let mut field = Field::decode(&mut from, &mut values)?;
            short_fields.push(field.take_if_short());
            fields.push(field);
        }
        Some(Decoder {
            documents,
            fields,
            short_fields,
            tags,
        })
    }

    /// Writes the next document to the start of `out`, and returns its length. `None` if the encoding is damaged, or the
    /// document does not fit.
    #[inline]
    pub fn document(&mut self, out: &mut [u8]) -> Option<usize> {
        self.write_elements::<false>(out, 0, 0)
    }

    /// Writes elements to `out[at..]` while they belong to a [`ShortField`], and returns where they end.
    #[inline(always)]
    fn write_short_elements(&mut self, out: &mut [u8], mut at: usize) -> Option<usize> {
        // Local variables stay in registers.
        let fields = &mut self.short_fields[..];
        let mut tags = self.tags;
        while let Some((tag, later_tags)) = tags.split_first()
            && let Some(field) = fields.get_mut(usize::from(*tag))
            && let Some(value) = field.values.next()
        {
            let element = out.get_mut(at..at + 2 * SHORT)?;
            put(element, 0, field.prefix)?;
            put(element, field.prefix_len.into(), *value)?;
            at += usize::from(field.element_len);
            tags = later_tags;
        }
        self.tags = tags;
        Some(at)
    }

    /// Writes the next document or array to `out[start..]`, and returns where it ends.
    fn write_elements<const ARRAY: bool>(&mut self, out: &mut [u8], start: usize, depth: usize) -> Option<usize> {
        let mut at = start + 4;
        let mut position = 0;
        loop {
            if !ARRAY {
                at = self.write_short_elements(out, at)?;
            }

            let tag = *self.tags.split_off_first()?;
            if tag == END {
                put(out, at, [END])?;
                put(out, start, ((at + 1 - start) as u32).to_le_bytes())?;
                return Some(at + 1);
            }

            let field = self.fields.get_mut(tag as usize - 1)?;
            // The prefix of an item of an array is only its type, and that of any other field is longer.
            if ARRAY != (field.prefix_len == 1) {
                return None;
            }
            if ARRAY {
                let (name, len) = item_name(position);
                put(out, at, (name << 8 | u128::from(*field.prefix.first()?)).to_le_bytes())?;
                at += 1 + len;
                position += 1;
            } else {
                at = copy(out, at, field.prefix, field.prefix_len)?;
            }

            at = match &mut field.column {
                Column::Fixed(width, values) => {
                    put(out, at, *values.next()?)?;
                    at + *width as usize
                }
                Column::Strings(values) => values.write_string(out, at)?,
                Column::Dictionary(values) => values.write_string(out, at)?,
                Column::Binary(values) => values.write_binary(out, at)?,
                Column::Documents | Column::Arrays if depth >= MAX_DEPTH => return None,
                Column::Documents => self.write_elements::<false>(out, at, depth + 1)?,
                Column::Arrays => self.write_elements::<true>(out, at, depth + 1)?,
            };
        }
    }
}

impl<'a> Field<'a> {
    /// Moves the values to a [`ShortField`], if this is one.
    fn take_if_short(&mut self) -> ShortField<'a> {
        match &mut self.column {
            Column::Fixed(width, values) if (2..=SHORT).contains(&self.prefix_len) => ShortField {
                prefix: load_short(self.prefix).to_le_bytes(),
                prefix_len: self.prefix_len as u8,
                element_len: self.prefix_len as u8 + *width,
                values: std::mem::take(values),
            },
            _ => ShortField::default(),
        }
    }

    fn decode(from: &mut Streams<&'a [u8]>, scratch: &mut &'a mut [[u8; SHORT]]) -> Option<Self> {
        let prefix_len = usize::from(*from.regular.split_off_first()?);
        let prefix = from.regular;
        let column = match Shape::of(from.regular.split_off(..prefix_len)?)? {
            Shape::Fixed(width) => {
                let values = fixed::decode(from, width.into(), scratch)?;
                if prefix[0] == kind::BOOL && values.iter().any(|value| value[0] > 1) {
                    return None;
                }
                Column::Fixed(width, values.iter())
            }
            Shape::Text => match *from.regular.split_off_first()? {
                0 => Column::Strings(Values::strings(from)?),
                entries => Column::Dictionary(Dictionary::decode(from, entries)?),
            },
            Shape::Binary => Column::Binary(Values::binary(from)?),
            Shape::Document => Column::Documents,
            Shape::Array => Column::Arrays,
        };
        Some(Field {
            prefix,
            prefix_len,
            column,
        })
    }
}
