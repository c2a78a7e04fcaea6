//! Sorts.
//!
//! MongoDB sorts a document by the first of the keys that an index on the same fields would have for it. An array gives
//! one key for each element, and fields within the same array take their values from the same element.
//!
//! For the sort `{"a.x": 1, "a.y": 1}`, the document `{a: [{x: 2, y: 1}, {x: 1, y: 9}]}` has the keys (2, 1) and (1, 9), and so
//! sorts by (1, 9). To find that, each field has a [`Cursor`], which follows its path to the end or to the first array. The
//! cursors at the array then enter each element together, and go on from there. Once none is at an array, their values are a key.

use bson::RawDocument;
use headwater_model::limits;
use headwater_oplog::raw::{self, Element, kind};

use crate::error::{QueryError, Result, check_limit, invalid, quoted, unsupported};
use crate::path::{self, Reached};
use crate::{Collation, interrupt, value};

/// A missing field sorts like null.
const MISSING: Reached<'_> = Reached {
    value: Element {
        kind: kind::NULL,
        name: &[],
        value: &[],
    },
    rest: &[],
};
/// An empty array sorts like undefined, which is before null.
const NO_ELEMENT: Element<'_> = Element {
    kind: kind::UNDEFINED,
    ..MISSING.value
};

/// An order of documents.
#[derive(Clone, Debug)]
pub struct Sort {
    fields: Vec<Field>,
    collation: Collation,
}

#[derive(Clone, Debug)]
struct Field {
    path: Vec<String>,
    descending: bool,
}

/// The position of a document in a [`Sort`], by which [`Sorted`](crate::Sorted) orders it.
#[derive(Clone, Debug, Default)]
pub struct SortKey {
    /// The smaller bytes come first, also in a descending sort.
    pub(crate) low: Vec<u8>,
    /// Set if the collation gives only bounds for the key, of which `low` is the lower one.
    pub(crate) inexact: Option<Box<UpperBound>>,
}

/// The upper bound of an inexact [`SortKey`].
#[derive(Clone, Debug)]
pub(crate) struct UpperBound {
    pub high: Vec<u8>,
    /// The error for an order that the bounds do not decide.
    pub error: QueryError,
}

impl SortKey {
    /// Whether the key is known, and not only bounds for it.
    pub fn is_exact(&self) -> bool {
        self.inexact.is_none()
    }

    fn high(&self) -> &[u8] {
        self.inexact.as_ref().map_or(&self.low, |bound| &bound.high)
    }

    /// The lesser of two keys. With inexact keys, it has the lesser of the lower bounds and the lesser of the upper bounds.
    fn min(self, other: SortKey) -> SortKey {
        let (mut first, second) = if self.low <= other.low {
            (self, other)
        } else {
            (other, self)
        };
        if let Some(bound) = &mut first.inexact
            && second.high() < &bound.high[..]
        {
            bound.high = second.high().to_vec();
        }
        first
    }
}

impl Sort {
    /// Parses a sort. The empty document gives all documents the same key.
    pub fn parse(sort: &RawDocument, collation: &Collation) -> Result<Sort> {
        let fields = value::members(value::validate_query(sort)?)?;
        check_limit(fields.len(), limits::SORT_MAX_FIELDS, "fields in the sort")?;
        Ok(Sort {
            fields: fields.into_iter().map(Field::parse).collect::<Result<_>>()?,
            collation: collation.clone(),
        })
    }

    /// Whether documents in the ascending order of their document keys are sorted already.
    pub fn is_by_id(&self) -> bool {
        self.fields
            .first()
            .is_none_or(|first| first.path == ["_id"] && !first.descending && self.collation.is_simple())
    }

    /// The key of a document. As in MongoDB, a document with two of the fields in different arrays has none.
    pub fn key(&self, document: &[u8]) -> Result<SortKey> {
        let cursors = self.fields.iter().map(|field| Cursor::follow(document, &field.path));
        let cursors = cursors.collect::<Result<Vec<_>>>()?;
        match &self.fields[..] {
            // The index on `_id` expects no array, so one that a stage has put there is compared whole.
            [only] if only.path == ["_id"] => self.encode(&cursors),
            _ => self.least_key(&cursors, &mut 0),
        }
    }

    /// The least key that the cursors lead to. It enters one array in each recursion; `steps` counts the visited elements.
    fn least_key(&self, cursors: &[Cursor<'_>], steps: &mut usize) -> Result<SortKey> {
        let Some(array) = self.common_array(cursors)? else {
            return self.encode(cursors);
        };

        let is_empty = array == raw::EMPTY_DOCUMENT;
        let sorts_whole_array = !is_empty && cursors.iter().any(|cursor| cursor.is_at_array && cursor.is_nested);
        let positions: Vec<_> = cursors.iter().map(Cursor::by_position).collect::<Result<_>>()?;
        // If every path continues with a position, as `a.0` does, all elements give the same key. They are still visited, for
        // their errors.
        let is_constant = cursors
            .iter()
            .zip(&positions)
            .all(|(cursor, position)| !cursor.is_at_array || position.is_some());

        let mut least: Option<SortKey> = None;
        for element in raw::elements(array).chain(is_empty.then_some(Ok(NO_ELEMENT))) {
            interrupt::check()?;
            *steps += 1;
            check_limit(
                *steps,
                limits::SORT_KEY_MAX_STEPS,
                "array elements to sort one document by",
            )?;

            let element = element?;
            let next = cursors
                .iter()
                .zip(&positions)
                .map(|(cursor, position)| cursor.enter(element, *position, sorts_whole_array));
            let next = next.collect::<Result<Vec<_>>>()?;
            if least.is_none() || !is_constant {
                let key = self.least_key(&next, steps)?;
                least = Some(match least {
                    Some(earlier) => earlier.min(key),
                    None => key,
                });
            }
        }
        Ok(least.unwrap_or_default())
    }

    /// The array that the cursors have yet to enter, if any. Fails if they are at different arrays.
    fn common_array<'a>(&self, cursors: &[Cursor<'a>]) -> Result<Option<&'a [u8]>> {
        let at_arrays = cursors
            .iter()
            .zip(&self.fields)
            .filter(|(cursor, _)| cursor.is_at_array);
        let mut arrays = at_arrays.map(|(cursor, field)| (cursor.at.value.value, field));
        let Some((array, first)) = arrays.next() else {
            return Ok(None);
        };
        if let Some((_, other)) = arrays.find(|(other, _)| !std::ptr::eq(*other, array)) {
            let [first, other] = [first, other].map(|field| quoted(field.path.join(".")));
            return Err(invalid(format!(
                "a document has parallel arrays at {first} and {other}: sort by only one of them"
            )));
        }
        Ok(Some(array))
    }

    /// Concatenates the keys of the cursors' values. From the first inexact one on, it builds an upper bound too.
    fn encode(&self, cursors: &[Cursor<'_>]) -> Result<SortKey> {
        let mut key = SortKey::default();
        for (cursor, field) in cursors.iter().zip(&self.fields) {
            // No key is a prefix of another, so inverted bytes have the reverse order.
            let mask = if field.descending { 0xFF } else { 0 };
            let bounds = self.collation.bounds(cursor.at.value)?;
            let mut ends = [&bounds.low, bounds.high()];
            if field.descending {
                ends.reverse();
            }

            let [low, high] = ends.map(|end| end.as_bytes().iter().map(|byte| byte ^ mask));
            if let Err(error) = bounds.require_exact() {
                key.inexact.get_or_insert_with(|| {
                    Box::new(UpperBound {
                        high: key.low.clone(),
                        error,
                    })
                });
            }
            key.low.extend(low);
            if let Some(bound) = &mut key.inexact {
                bound.high.extend(high);
            }
        }
        Ok(key)
    }
}

impl Field {
    fn parse(field: Element<'_>) -> Result<Field> {
        if field.name == b"$natural" {
            return Err(unsupported("a sort by $natural", "sort by _id or another field"));
        }
        if field.kind == kind::DOCUMENT && raw::find(field.value, "$meta")?.is_some() {
            return Err(unsupported("a sort by $meta", "sort by a field"));
        }
        match value::truncated(field) {
            Some(direction @ (1 | -1)) => Ok(Field {
                path: path::parse_strictly(field.name)?,
                descending: direction < 0,
            }),
            _ => Err(invalid(format!(
                "the sort by {} needs 1 for ascending or -1 for descending",
                quoted(field.name)
            ))),
        }
    }
}

/// How far the path of one field has been followed.
#[derive(Clone, Copy)]
struct Cursor<'a> {
    at: Reached<'a>,
    /// Whether it stands at an array that it has yet to enter.
    is_at_array: bool,
    /// Whether it came there by a position in another array. Such an array sorts as a whole.
    is_nested: bool,
}

impl<'a> Cursor<'a> {
    fn follow(document: &'a [u8], path: &'a [String]) -> Result<Self> {
        let at = path::follow(document, path)?.unwrap_or(MISSING);
        Ok(Cursor {
            at,
            is_at_array: at.value.kind == kind::ARRAY,
            is_nested: false,
        })
    }

    /// The next cursor, if the path continues with a position that the array has.
    fn by_position(&self) -> Result<Option<Self>> {
        let array = self.at.value.value;
        let Some(position) = self.at.rest.first() else {
            return Ok(None);
        };
        let Some(element) = raw::find(array, position)? else {
            return Ok(None);
        };

        Ok(Some(Cursor {
            is_nested: element.kind == kind::ARRAY,
            ..Cursor::follow(array, self.at.rest)?
        }))
    }

    /// The next cursor for one element of the array.
    fn enter(mut self, element: Element<'a>, by_position: Option<Self>, sorts_whole_array: bool) -> Result<Self> {
        let Some(name) = self.at.rest.first() else {
            if self.is_at_array && !sorts_whole_array {
                self.at.value = element;
            }
            self.is_at_array = false;
            return Ok(self);
        };

        let fields = element.document().unwrap_or(&raw::EMPTY_DOCUMENT);
        match by_position {
            Some(_) if raw::find(fields, name)?.is_some() => Err(invalid(format!(
                "in an array of a document, {} is both a position and a field: sort by another path",
                quoted(name)
            ))),
            Some(next) => Ok(next),
            None => Cursor::follow(fields, self.at.rest),
        }
    }
}
