//! Generates values of a type from what its `Deserialize` requests, so that every field and every variant of an enum occurs.

use anyhow::{Context, Result, bail, ensure};
use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, IntoDeserializer, Visitor};
use serde::{Serialize, forward_to_deserialize_any};
use serde_json::Value;

/// Every text that is validated accepts one of these: names, a replica set of a deployment, a namespace, and hexadecimal ids.
const TEXTS: [&str; 6] = [
    "a",
    "a/b",
    "a.b",
    "00112233445566778899aabbccddeeff",
    "0011223344556677",
    "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff",
];

/// The state while a value is generated.
#[derive(Debug, Default)]
struct Maker {
    /// From this depth of documents on, optional parts are left out.
    bare_from: usize,
    depth: usize,
    deepest: usize,
    /// The index of the variant that every enum gets.
    variant: usize,
    /// The largest number of variants of an enum.
    variants: usize,
    /// The field names of the outermost document, with aliases.
    fields: &'static [&'static str],
    /// The index of the chosen text, for each text in the order in which they are requested.
    chosen: Vec<usize>,
    asked: usize,
}

/// Values as JSON that together contain every field, every variant, and every way to leave something out. The first one is
/// complete.
pub fn values<T: Serialize + DeserializeOwned>() -> Result<Vec<Value>> {
    let (whole, maker) = made::<T>(0, usize::MAX)?;
    let mut found = vec![serde_json::to_value(whole)?];
    for variant in 1..maker.variants {
        found.push(serde_json::to_value(made::<T>(variant, usize::MAX)?.0)?);
    }
    for depth in 1..=maker.deepest {
        found.push(serde_json::to_value(made::<T>(0, depth)?.0)?);
    }
    Ok(found)
}

/// All names of the fields of a document, with aliases.
pub fn names<T: DeserializeOwned>() -> Result<&'static [&'static str]> {
    Ok(made::<T>(0, 0)?.1.fields)
}

/// A value without any optional part.
pub fn bare<T: DeserializeOwned>() -> Result<T> {
    Ok(made(0, 0)?.0)
}

/// Generates a value. The returned state has what was learnt about the type.
fn made<T: DeserializeOwned>(variant: usize, bare_from: usize) -> Result<(T, Maker)> {
    let mut chosen: Vec<usize> = Vec::new();
    loop {
        let mut maker = Maker {
            bare_from,
            variant,
            chosen,
            ..Maker::default()
        };
        let error = match T::deserialize(&mut maker) {
            Ok(value) => return Ok((value, maker)),
            Err(error) => error,
        };
        // The text that was requested last was refused, so the next one is tried there.
        let name = std::any::type_name::<T>();
        maker.chosen.truncate(maker.asked);
        let last = maker.chosen.last_mut().with_context(|| format!("{name}: {error}"))?;
        *last += 1;
        ensure!(*last < TEXTS.len(), "{name}: no text fits: {error}");
        chosen = maker.chosen;
    }
}

impl Maker {
    fn is_bare(&self) -> bool {
        self.depth >= self.bare_from
    }

    fn text(&mut self) -> &'static str {
        if self.asked == self.chosen.len() {
            self.chosen.push(0);
        }
        self.asked += 1;
        self.chosen[self.asked - 1..]
            .first()
            .map_or(TEXTS[0], |choice| TEXTS[*choice])
    }
}

type Fault = de::value::Error;

macro_rules! numbers {
    ($($method:ident)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
            visitor.visit_u64(7)
        })*
    };
}

impl<'de> de::Deserializer<'de> for &mut Maker {
    type Error = Fault;

    numbers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_any
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_f64(7.5)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        // Some fields are left out when they are false.
        visitor.visit_bool(!self.is_bare())
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_str(self.text())
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_str(self.text())
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        if self.is_bare() {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        let left = usize::from(!self.is_bare());
        visitor.visit_seq(Items { maker: self, left })
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, left: usize, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_seq(Items { maker: self, left })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        let left = usize::from(!self.is_bare());
        visitor.visit_map(Items { maker: self, left })
    }

    /// Returns the fields by index. By name, a field with an alias would occur twice.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        if self.depth == 0 {
            self.fields = fields;
        }
        self.depth += 1;
        self.deepest = self.deepest.max(self.depth);
        let left = fields.len();
        let made = visitor.visit_seq(Items { maker: self, left });
        self.depth -= 1;
        made
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Fault> {
        self.variants = self.variants.max(variants.len());
        let variant = variants[self.variant % variants.len()];
        visitor.visit_enum(Variant { maker: self, variant })
    }

    forward_to_deserialize_any! {
        i128 u128 f32 char bytes byte_buf unit unit_struct tuple_struct identifier ignored_any
    }
}

/// The items of a sequence, of which `left` remain.
struct Items<'a> {
    maker: &'a mut Maker,
    left: usize,
}

impl<'de> de::SeqAccess<'de> for Items<'_> {
    type Error = Fault;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Fault> {
        let Some(left) = self.left.checked_sub(1) else {
            return Ok(None);
        };
        self.left = left;
        seed.deserialize(&mut *self.maker).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Items<'_> {
    type Error = Fault;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Fault> {
        let Some(left) = self.left.checked_sub(1) else {
            return Ok(None);
        };
        self.left = left;
        let key: StrDeserializer<'_, Fault> = "NAME".into_deserializer();
        seed.deserialize(key).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Fault> {
        seed.deserialize(&mut *self.maker)
    }
}

struct Variant<'a> {
    maker: &'a mut Maker,
    variant: &'static str,
}

impl<'de, 'a> de::EnumAccess<'de> for Variant<'a> {
    type Error = Fault;
    type Variant = &'a mut Maker;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self::Variant), Fault> {
        let name: StrDeserializer<'_, Fault> = self.variant.into_deserializer();
        Ok((seed.deserialize(name)?, self.maker))
    }
}

impl<'de> de::VariantAccess<'de> for &mut Maker {
    type Error = Fault;

    fn unit_variant(self) -> Result<(), Fault> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Fault> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Fault> {
        de::Deserializer::deserialize_tuple(self, length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Fault> {
        de::Deserializer::deserialize_struct(self, "", fields, visitor)
    }
}

/// Adds the fields of one document to those of others.
pub fn joined<T: Serialize + DeserializeOwned>(parts: Vec<Value>, own: Value) -> Result<Vec<Value>> {
    let Value::Object(own) = own else {
        bail!("{own} is no document")
    };
    let join = |part: Value| {
        let Value::Object(mut whole) = part else {
            bail!("{part} is no document")
        };
        whole.extend(own.clone());
        let read: T = serde_json::from_value(Value::Object(whole))?;
        Ok(serde_json::to_value(read)?)
    };
    parts.into_iter().map(join).collect()
}
