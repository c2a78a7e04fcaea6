//! Writes documents element by element at the end of a buffer.

use headwater_model::limits;

use super::{BsonError, Element, elements};

/// An empty document.
pub const EMPTY_DOCUMENT: [u8; 5] = [5, 0, 0, 0, 0];

/// Writes one document or array at the end of a buffer: [`Writer::begin`], elements, [`Writer::end`]. To nest
/// documents, begin another one after [`name`].
#[derive(Debug)]
#[must_use = "a document must be ended"]
pub struct Writer {
    /// The offset of the document in the buffer, where `end` fills in its length.
    start: usize,
}

impl Writer {
    /// Begins a document at the end of `out`.
    pub fn begin(out: &mut Vec<u8>) -> Self {
        let start = out.len();
        out.extend_from_slice(&[0; 4]);
        Writer { start }
    }

    /// Ends the document.
    pub fn end(self, out: &mut Vec<u8>) -> Result<(), BsonError> {
        out.push(0);
        let length = out.len() - self.start;
        if length > limits::BSON_MAX_BYTES {
            return Err(BsonError::TooLarge(length));
        }
        out[self.start..self.start + 4].copy_from_slice(&(length as u32).to_le_bytes());
        Ok(())
    }
}

/// Writes type and name; the value must follow.
pub fn name(out: &mut Vec<u8>, kind: u8, name: &[u8]) {
    out.push(kind);
    out.extend_from_slice(name);
    out.push(0);
}

/// Writes an element.
pub fn element(out: &mut Vec<u8>, element: Element<'_>) {
    name(out, element.kind, element.name);
    out.extend_from_slice(element.value);
}

/// Writes type and index of an array element; the value must follow.
pub fn index(out: &mut Vec<u8>, kind: u8, index: usize) {
    let mut digits = [0u8; 20];
    name(out, kind, decimal(index, &mut digits));
}

/// The decimal digits of a number, without allocating.
pub fn decimal(mut number: usize, digits: &mut [u8; 20]) -> &[u8] {
    let mut at = digits.len();
    loop {
        at -= 1;
        digits[at] = b'0' + (number % 10) as u8;
        number /= 10;
        if number == 0 {
            return &digits[at..];
        }
    }
}

/// A copy of the document with only the elements for which `keep` returns true.
pub fn filtered(document: &[u8], mut keep: impl FnMut(&Element<'_>) -> bool) -> Result<Vec<u8>, BsonError> {
    let mut out = Vec::with_capacity(document.len());
    let writer = Writer::begin(&mut out);
    for field in elements(document) {
        let field = field?;
        if keep(&field) {
            element(&mut out, field);
        }
    }
    writer.end(&mut out)?;
    Ok(out)
}
