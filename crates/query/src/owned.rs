//! Values that expressions compute. They stay raw BSON, so that whatever only passes through keeps its bytes.

use bytes::Bytes;
use headwater_model::limits;
use headwater_oplog::DocumentKey;
use headwater_oplog::raw::{self, BsonError, Element, Writer, kind};

use crate::collation::Bounds;
use crate::error::{Result, check_limit, invalid};
use crate::{Collation, QueryError, value};

/// A BSON value, or the absence of one. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Value {
    pub kind: u8,
    pub bytes: Bytes,
}

/// No BSON type has this number.
const MISSING: u8 = 0;

impl Value {
    pub fn new(kind: u8, bytes: impl Into<Bytes>) -> Value {
        Value {
            kind,
            bytes: bytes.into(),
        }
    }

    pub fn missing() -> Value {
        Value::new(MISSING, Bytes::new())
    }

    pub fn null() -> Value {
        Value::new(kind::NULL, Bytes::new())
    }

    pub fn date(milliseconds: i64) -> Value {
        Value::new(kind::DATE, milliseconds.to_le_bytes().to_vec())
    }

    /// A 32-bit integer if the number fits.
    pub fn narrowest(number: i64) -> Value {
        i32::try_from(number).map_or_else(|_| number.into(), Value::from)
    }

    /// An array. A missing item becomes null.
    pub fn array(items: impl IntoIterator<Item = Value>) -> Result<Value> {
        let items = items.into_iter().enumerate();
        let fields = Value::document(items.map(|(index, item)| (index.to_string(), item.or_null())))?;
        Ok(Value::new(kind::ARRAY, fields.bytes))
    }

    /// A document. A missing field is left out.
    pub fn document(fields: impl IntoIterator<Item = (impl AsRef<[u8]>, Value)>) -> Result<Value> {
        let mut out = Vec::new();
        let writer = Writer::begin(&mut out);
        for (name, value) in fields.into_iter().filter(|(_, value)| !value.is_missing()) {
            raw::name(&mut out, value.kind, name.as_ref());
            out.extend_from_slice(&value.bytes);
            check_limit(out.len(), limits::BSON_MAX_BYTES, "bytes in a computed value")?;
        }
        writer.end(&mut out)?;
        Ok(Value::new(kind::DOCUMENT, out))
    }

    pub fn element(&self) -> Element<'_> {
        Element {
            kind: self.kind,
            name: b"",
            value: &self.bytes,
        }
    }

    /// A copy that does not keep the surrounding document in memory.
    pub fn deep_copy(&self) -> Value {
        self.element().into()
    }

    pub fn is_missing(&self) -> bool {
        self.kind == MISSING
    }

    pub fn is_nullish(&self) -> bool {
        matches!(self.kind, MISSING | kind::NULL | kind::UNDEFINED)
    }

    pub fn is_truthy(&self) -> bool {
        !self.is_missing() && value::is_truthy(self.element())
    }

    pub fn or_null(self) -> Value {
        if self.is_missing() { Value::null() } else { self }
    }

    /// A key that compares as the value does.
    pub fn key(&self, collation: &Collation) -> Result<DocumentKey> {
        collation.key(self.comparable_element())
    }

    /// What is known about the key, even if the collation cannot compute it.
    pub fn bounds(&self, collation: &Collation) -> Result<Bounds> {
        collation.bounds(self.comparable_element())
    }

    /// A missing value compares like undefined.
    fn comparable_element(&self) -> Element<'_> {
        let kind = if self.is_missing() { kind::UNDEFINED } else { self.kind };
        Element { kind, ..self.element() }
    }

    pub fn type_name(&self) -> &'static str {
        value::TYPES
            .iter()
            .find(|(_, kind)| *kind == self.kind)
            .map_or("missing", |(name, _)| name)
    }

    /// The error for a value of the wrong type.
    pub fn type_error(&self, wanted: &str) -> QueryError {
        invalid(format!("a value of the type {} is not {wanted}", self.type_name()))
    }

    pub fn text(&self) -> Result<&str> {
        let text = self.element().text().ok_or_else(|| self.type_error("a string"))?;
        Ok(str::from_utf8(text).map_err(|_| BsonError::Text)?)
    }

    /// A number of any type that is a 32-bit integer.
    pub fn small_integer(&self) -> Result<i64> {
        let number = value::integer(self.element()).filter(|number| i32::try_from(*number).is_ok());
        number.ok_or_else(|| self.type_error("a 32-bit integer"))
    }

    /// The milliseconds of a date.
    pub fn as_date(&self) -> Option<i64> {
        if self.kind != kind::DATE {
            return None;
        }
        let bytes = self.bytes.first_chunk()?;
        Some(i64::from_le_bytes(*bytes))
    }

    pub fn items(&self) -> Result<Vec<Value>> {
        let array = self.element().array().ok_or_else(|| self.type_error("an array"))?;
        raw::elements(array).map(|item| Ok(self.share_element(item?))).collect()
    }

    pub fn fields(&self) -> Result<Vec<(&[u8], Value)>> {
        let document = self.element().document().ok_or_else(|| self.type_error("a document"))?;
        raw::elements(document)
            .map(|field| Ok(field.map(|field| (field.name, self.share_element(field)))?))
            .collect()
    }

    /// A field, which is missing unless this is a document that has it.
    pub fn field(&self, name: &str) -> Result<Value> {
        let found = self
            .element()
            .document()
            .map_or(Ok(None), |fields| raw::find(fields, name))?;
        Ok(found.map_or_else(Value::missing, |field| self.share_element(field)))
    }

    /// This document with another value on a path. Whatever is on the way and no document is replaced.
    pub fn with_value_at(&self, path: &[String], value: Value) -> Result<Value> {
        let Some((name, rest)) = path.split_first() else {
            return Ok(value);
        };

        let mut fields = if self.kind == kind::DOCUMENT {
            self.fields()?
        } else {
            Vec::new()
        };
        match fields.iter_mut().find(|(known, _)| *known == name.as_bytes()) {
            Some((_, old)) => *old = old.with_value_at(rest, value)?,
            None => fields.push((name.as_bytes(), Value::missing().with_value_at(rest, value)?)),
        }
        Value::document(fields)
    }

    /// All values on a path, as `distinct` and `$lookup` find them: an array stands for its items.
    pub fn collect_values(&self, path: &[String], found: &mut Vec<Value>) -> Result<()> {
        match (self.kind, path) {
            (MISSING, _) => {}
            (kind::ARRAY, []) => found.extend(self.items()?),
            (_, []) => found.push(self.clone()),
            (kind::ARRAY, [position, rest @ ..]) if position.parse::<u32>().is_ok() => {
                Value::new(kind::DOCUMENT, self.bytes.clone())
                    .field(position)?
                    .collect_values(rest, found)?;
            }
            (kind::ARRAY, [name, rest @ ..]) => {
                for item in self.items()? {
                    item.field(name)?.collect_values(rest, found)?;
                }
            }
            (_, [name, rest @ ..]) => self.field(name)?.collect_values(rest, found)?,
        }
        Ok(())
    }

    /// An element of this document or array as a value, without copying its bytes.
    fn share_element(&self, inner: Element<'_>) -> Value {
        Value::new(inner.kind, self.bytes.slice_ref(inner.value))
    }
}

impl From<Element<'_>> for Value {
    fn from(element: Element<'_>) -> Value {
        Value::new(element.kind, element.value.to_vec())
    }
}

impl From<bool> for Value {
    fn from(truth: bool) -> Value {
        Value::new(kind::BOOL, Bytes::from_static(if truth { &[1] } else { &[0] }))
    }
}

impl From<i32> for Value {
    fn from(number: i32) -> Value {
        Value::new(kind::INT32, number.to_le_bytes().to_vec())
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Value {
        Value::new(kind::INT64, number.to_le_bytes().to_vec())
    }
}

impl From<f64> for Value {
    fn from(number: f64) -> Value {
        Value::new(kind::DOUBLE, number.to_le_bytes().to_vec())
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Value {
        Value::new(
            kind::STRING,
            [&(text.len() as u32 + 1).to_le_bytes(), text.as_bytes(), &[0]].concat(),
        )
    }
}
