//! Format 1 → values of today's types, by the names of fields and variants.

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;

use super::{Misfit, Named, Shape, config, misfit};

/// The value of shape `shape` that `bytes` hold, to the last byte.
pub(crate) fn read<T: DeserializeOwned>(shape: &'static Shape, mut bytes: &[u8]) -> Result<T, Misfit> {
    let value = T::deserialize(Reader {
        shape,
        bytes: &mut bytes,
    })?;
    match bytes.len() {
        0 => Ok(value),
        left => Err(misfit(format!("{left} bytes are left over"))),
    }
}

/// Reads one value of one shape from the front of the bytes.
struct Reader<'a, 'de> {
    shape: &'static Shape,
    bytes: &'a mut &'de [u8],
}

impl<'de> Reader<'_, 'de> {
    fn take<T: bincode::Decode<()>>(&mut self) -> Result<T, Misfit> {
        let (value, read) =
            bincode::decode_from_slice(self.bytes, config()).map_err(|error| misfit(error.to_string()))?;
        *self.bytes = &self.bytes[read..];
        Ok(value)
    }

    /// A length. Every element takes at least a byte, so that a length above the number of bytes left is refused.
    fn length(&mut self) -> Result<usize, Misfit> {
        let length: u64 = self.take()?;
        usize::try_from(length)
            .ok()
            .filter(|length| *length <= self.bytes.len())
            .ok_or_else(|| misfit(format!("{length} elements in {} bytes", self.bytes.len())))
    }

    fn text(&mut self) -> Result<&'de str, Misfit> {
        let length = self.length()?;
        let bytes: &'de [u8] = self.bytes;
        let (text, rest) = bytes.split_at(length);
        *self.bytes = rest;
        std::str::from_utf8(text).map_err(Misfit::custom)
    }

    fn next(&mut self, shape: &'static Shape) -> Reader<'_, 'de> {
        Reader {
            shape,
            bytes: self.bytes,
        }
    }
}

impl<'de> Deserializer<'de> for Reader<'_, 'de> {
    type Error = Misfit;

    fn deserialize_any<V: Visitor<'de>>(mut self, visitor: V) -> Result<V::Value, Misfit> {
        match self.shape {
            Shape::Unit => visitor.visit_unit(),
            Shape::Bool => visitor.visit_bool(self.take()?),
            Shape::U8 => visitor.visit_u8(self.take()?),
            Shape::U16 => visitor.visit_u16(self.take()?),
            Shape::U32 => visitor.visit_u32(self.take()?),
            Shape::U64 => visitor.visit_u64(self.take()?),
            Shape::I16 => visitor.visit_i16(self.take()?),
            Shape::I64 => visitor.visit_i64(self.take()?),
            Shape::Str | Shape::ReplicaSetId => visitor.visit_borrowed_str(self.text()?),
            Shape::Option(inner) => {
                if !self.take()? {
                    visitor.visit_none()
                } else {
                    visitor.visit_some(self.next(inner))
                }
            }
            Shape::List(element) => {
                let left = self.length()?;
                let shapes = std::iter::repeat_n(*element, left);
                visitor.visit_seq(Elements { shapes, reader: self })
            }
            Shape::Array(length, element) => {
                let shapes = std::iter::repeat_n(*element, *length);
                visitor.visit_seq(Elements { shapes, reader: self })
            }
            Shape::Tuple(elements) => {
                let shapes = elements.iter().copied();
                visitor.visit_seq(Elements { shapes, reader: self })
            }
            Shape::Map(key, value) => {
                let left = self.length()?;
                visitor.visit_map(Pairs {
                    key,
                    value,
                    left,
                    reader: self,
                })
            }
            Shape::Struct(fields) => visitor.visit_map(Fields { fields, reader: self }),
            Shape::Enum(variants) => visitor.visit_enum(Variant { variants, reader: self }),
        }
    }

    /// A field that was always present may have become optional since.
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Misfit> {
        match self.shape {
            Shape::Option(_) => self.deserialize_any(visitor),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Misfit> {
        visitor.visit_newtype_struct(self)
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map struct enum identifier ignored_any
    }
}

struct Elements<'a, 'de, I> {
    shapes: I,
    reader: Reader<'a, 'de>,
}

impl<'de, I: ExactSizeIterator<Item = &'static Shape>> SeqAccess<'de> for Elements<'_, 'de, I> {
    type Error = Misfit;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Misfit> {
        let shape = self.shapes.next();
        shape.map(|shape| seed.deserialize(self.reader.next(shape))).transpose()
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.shapes.len())
    }
}

struct Pairs<'a, 'de> {
    key: &'static Shape,
    value: &'static Shape,
    left: usize,
    reader: Reader<'a, 'de>,
}

impl<'de> MapAccess<'de> for Pairs<'_, 'de> {
    type Error = Misfit;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Misfit> {
        let Some(left) = self.left.checked_sub(1) else {
            return Ok(None);
        };
        self.left = left;
        seed.deserialize(self.reader.next(self.key)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Misfit> {
        seed.deserialize(self.reader.next(self.value))
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

struct Fields<'a, 'de> {
    fields: Named,
    reader: Reader<'a, 'de>,
}

impl<'de> MapAccess<'de> for Fields<'_, 'de> {
    type Error = Misfit;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Misfit> {
        let name = self.fields.first().map(|(name, _)| BorrowedStrDeserializer::new(name));
        name.map(|name| seed.deserialize(name)).transpose()
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Misfit> {
        let ((name, shape), rest) = self.fields.split_first().ok_or_else(|| misfit("no field is left"))?;
        self.fields = rest;
        seed.deserialize(self.reader.next(shape))
            .map_err(|error| misfit(format!("{name}: {error}")))
    }
}

struct Variant<'a, 'de> {
    variants: Named,
    reader: Reader<'a, 'de>,
}

impl<'a, 'de> EnumAccess<'de> for Variant<'a, 'de> {
    type Error = Misfit;
    type Variant = Reader<'a, 'de>;

    fn variant_seed<V: DeserializeSeed<'de>>(mut self, seed: V) -> Result<(V::Value, Reader<'a, 'de>), Misfit> {
        let number: u32 = self.reader.take()?;
        let (name, shape) = self
            .variants
            .get(number as usize)
            .ok_or_else(|| misfit(format!("there is no variant {number}")))?;
        let variant = seed.deserialize(BorrowedStrDeserializer::<Misfit>::new(name))?;
        self.reader.shape = shape;
        Ok((variant, self.reader))
    }
}

impl<'de> VariantAccess<'de> for Reader<'_, 'de> {
    type Error = Misfit;

    fn unit_variant(self) -> Result<(), Misfit> {
        match self.shape {
            Shape::Unit => Ok(()),
            _ => Err(misfit("a variant that held something holds nothing now")),
        }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Misfit> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Misfit> {
        self.deserialize_any(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, _: &'static [&'static str], visitor: V) -> Result<V::Value, Misfit> {
        self.deserialize_any(visitor)
    }
}
