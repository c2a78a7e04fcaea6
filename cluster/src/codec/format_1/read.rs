//! Format 1 → MessagePack with the names of fields and variants, from which today's types are read as in format 2.
//!
//! A deserializer of its own would save that step, but every stored type would be compiled for it too: 3 MB of the program.

use rmp::encode::{self, ByteBuf};
use serde::de::DeserializeOwned;

use super::{Misfit, Shape, config, misfit};
use crate::codec::format_2;

/// The value of shape `shape` that `bytes` hold, to the last byte.
pub(crate) fn read<T: DeserializeOwned>(shape: &'static Shape, bytes: &[u8]) -> Result<T, Misfit> {
    let mut reader = Reader {
        bytes,
        out: ByteBuf::new(),
    };
    reader.value(shape)?;
    match reader.bytes.len() {
        0 => format_2::value(&mut reader.out.as_slice()).map_err(misfit),
        left => Err(misfit(format!("{left} bytes are left over"))),
    }
}

/// Takes values from the front of the bytes, and appends them to `out`.
struct Reader<'a> {
    bytes: &'a [u8],
    out: ByteBuf,
}

/// Writing to memory cannot fail.
fn written<T, E>(outcome: Result<T, E>) -> Result<(), Misfit> {
    outcome.map(drop).map_err(|_| misfit("MessagePack cannot be written"))
}

impl Reader<'_> {
    fn take<T: bincode::Decode<()>>(&mut self) -> Result<T, Misfit> {
        let (value, read) =
            bincode::decode_from_slice(self.bytes, config()).map_err(|error| misfit(error.to_string()))?;
        self.bytes = &self.bytes[read..];
        Ok(value)
    }

    /// A length. Every element takes at least a byte, so that a length above the number of bytes left is refused.
    fn length(&mut self) -> Result<usize, Misfit> {
        let length: u64 = self.take()?;
        u32::try_from(length)
            .map(|length| length as usize)
            .ok()
            .filter(|length| *length <= self.bytes.len())
            .ok_or_else(|| misfit(format!("{length} elements in {} bytes", self.bytes.len())))
    }

    fn unsigned<T: bincode::Decode<()> + Into<u64>>(&mut self) -> Result<(), Misfit> {
        let number = self.take::<T>()?.into();
        written(encode::write_uint(&mut self.out, number))
    }

    fn signed<T: bincode::Decode<()> + Into<i64>>(&mut self) -> Result<(), Misfit> {
        let number = self.take::<T>()?.into();
        written(encode::write_sint(&mut self.out, number))
    }

    fn elements(&mut self, mut shapes: impl ExactSizeIterator<Item = &'static Shape>) -> Result<(), Misfit> {
        written(encode::write_array_len(&mut self.out, shapes.len() as u32))?;
        shapes.try_for_each(|shape| self.value(shape))
    }

    fn named(&mut self, fields: &[(&str, &'static Shape)]) -> Result<(), Misfit> {
        written(encode::write_map_len(&mut self.out, fields.len() as u32))?;
        fields.iter().try_for_each(|(name, shape)| {
            written(encode::write_str(&mut self.out, name))?;
            self.value(shape).map_err(|error| misfit(format!("{name}: {error}")))
        })
    }

    fn value(&mut self, shape: &'static Shape) -> Result<(), Misfit> {
        match shape {
            Shape::Unit => written(encode::write_nil(&mut self.out)),
            Shape::Bool => {
                let truth = self.take()?;
                written(encode::write_bool(&mut self.out, truth))
            }
            Shape::U8 => self.unsigned::<u8>(),
            Shape::U16 => self.unsigned::<u16>(),
            Shape::U32 => self.unsigned::<u32>(),
            Shape::U64 => self.unsigned::<u64>(),
            Shape::I16 => self.signed::<i16>(),
            Shape::I64 => self.signed::<i64>(),
            Shape::Str | Shape::ReplicaSetId => {
                let length = self.length()?;
                let text;
                (text, self.bytes) = self.bytes.split_at(length);
                let text = std::str::from_utf8(text).map_err(|error| misfit(error.to_string()))?;
                written(encode::write_str(&mut self.out, text))
            }
            // No shape has an option of something that can itself be nothing.
            Shape::Option(inner) => {
                let is_some: bool = self.take()?;
                self.value(if is_some { inner } else { &Shape::Unit })
            }
            Shape::List(element) => {
                let length = self.length()?;
                self.elements(std::iter::repeat_n(*element, length))
            }
            Shape::Array(length, element) => self.elements(std::iter::repeat_n(*element, *length)),
            Shape::Tuple(elements) => self.elements(elements.iter().copied()),
            Shape::Map(key, value) => {
                let length = self.length()?;
                written(encode::write_map_len(&mut self.out, length as u32))?;
                (0..length).try_for_each(|_| self.value(key).and_then(|()| self.value(value)))
            }
            Shape::Struct(fields) => self.named(fields),
            Shape::Enum(variants) => {
                let number: u32 = self.take()?;
                let variant = variants.get(number as usize);
                let variant = variant.ok_or_else(|| misfit(format!("there is no variant {number}")))?;
                self.named(std::slice::from_ref(variant))
            }
        }
    }
}
