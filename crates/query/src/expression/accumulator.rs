//! Accumulators, for `$group` and as expressions.

use std::collections::BTreeSet;

use headwater_oplog::DocumentKey;
use headwater_oplog::raw::kind;

use super::numbers::Sum;
use super::{VALUE_OVERHEAD, arrays};
use crate::error::Result;
use crate::owned::Value;
use crate::{Collation, Context, value};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Sum,
    Average,
    Min,
    Max,
    First,
    Last,
    Push,
    AddToSet,
    Merge,
}

impl Method {
    pub fn from_name(name: &[u8]) -> Option<Method> {
        Some(match name {
            b"$sum" => Method::Sum,
            b"$avg" => Method::Average,
            b"$min" => Method::Min,
            b"$max" => Method::Max,
            b"$first" => Method::First,
            b"$last" => Method::Last,
            b"$push" => Method::Push,
            b"$addToSet" => Method::AddToSet,
            b"$mergeObjects" => Method::Merge,
            _ => return None,
        })
    }
}

#[derive(Clone, Debug)]
pub struct Accumulator {
    method: Method,
    sum: Sum,
    values: Vec<Value>,
    /// The keys of the values, for the methods that compare.
    keys: BTreeSet<DocumentKey>,
    /// The memory of values and keys.
    pub bytes: usize,
}

impl Accumulator {
    pub fn new(method: Method) -> Accumulator {
        Accumulator {
            method,
            sum: Sum::default(),
            values: Vec::new(),
            keys: BTreeSet::new(),
            bytes: 0,
        }
    }

    pub fn push(&mut self, value: &Value, collation: &Collation) -> Result<()> {
        match self.method {
            Method::Sum | Method::Average if value::is_number(value.element()) => self.sum.push(value)?,
            Method::Min | Method::Max if !value.is_nullish() => {
                let key = value.key(collation)?;
                let is_better = |best: &DocumentKey| {
                    if self.method == Method::Min {
                        key < *best
                    } else {
                        key > *best
                    }
                };
                if self.keys.first().is_none_or(is_better) {
                    self.replace(value, Some(key));
                }
            }
            Method::First if self.values.is_empty() => self.keep(value, None),
            Method::Last => self.replace(value, None),
            Method::Push if !value.is_missing() => self.keep(value, None),
            Method::AddToSet if !value.is_missing() => {
                let key = value.key(collation)?;
                if !self.keys.contains(&key) {
                    self.keep(value, Some(key));
                }
            }
            Method::Merge if !value.is_nullish() => {
                let earlier = self.values.first().map_or(Ok(Vec::new()), Value::fields)?;
                self.replace(&arrays::merge_fields(earlier.into_iter().chain(value.fields()?))?, None);
            }
            _ => {}
        }
        Ok(())
    }

    fn keep(&mut self, value: &Value, key: Option<DocumentKey>) {
        self.bytes += value.bytes.len() + VALUE_OVERHEAD + key.as_ref().map_or(0, |key| key.0.len() + VALUE_OVERHEAD);
        self.values.push(value.deep_copy());
        self.keys.extend(key);
    }

    fn replace(&mut self, value: &Value, key: Option<DocumentKey>) {
        *self = Accumulator::new(self.method);
        self.keep(value, key);
    }

    pub fn finish(mut self) -> Result<Value> {
        match self.method {
            Method::Sum => self.sum.total(),
            Method::Average => self.sum.average(),
            Method::Push | Method::AddToSet => Value::array(self.values),
            Method::Merge if self.values.is_empty() => arrays::merge_fields([]),
            _ => Ok(self.values.pop().map_or_else(Value::null, Value::or_null)),
        }
    }
}

/// Accumulates the arguments of an expression, or the items of its only argument.
pub fn accumulate(method: Method, arguments: &[Value], context: &Context) -> Result<Value> {
    let values = match arguments {
        [only] if only.kind == kind::ARRAY => &only.items()?,
        _ => arguments,
    };

    if method == Method::Merge {
        // All at once, since merging them one by one takes quadratic time.
        let documents = values.iter().filter(|value| !value.is_nullish());
        return arrays::merge_fields(documents.map(Value::fields).collect::<Result<Vec<_>>>()?.concat());
    }

    let mut accumulator = Accumulator::new(method);
    for value in values {
        accumulator.push(value, &context.collation)?;
    }
    accumulator.finish()
}
