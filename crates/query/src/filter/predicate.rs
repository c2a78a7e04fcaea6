//! What the operators mean for one value.
//!
//! A *class* is a group of BSON types that compare with each other, such as all numbers.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use headwater_oplog::DocumentKey;
use headwater_oplog::key::class;
use headwater_oplog::raw::{Element, kind};

use super::ElementMatch;
use crate::Collation;
use crate::collation::Bounds;
use crate::error::Result;
use crate::pattern::Pattern;
use crate::value::{self, any};

#[derive(Clone, Debug)]
pub enum Predicate {
    /// `$in`, and with one member `$eq` and `$regex`.
    In(Set),
    Compare(Comparison),
    Exists,
    Type(BTreeSet<u8>),
    Modulo {
        divisor: i64,
        remainder: i64,
    },
    Bits(Bits),
    Size(usize),
    Element(Box<ElementMatch>),
}

impl Predicate {
    pub fn holds(&self, value: Element<'_>, collation: &Collation) -> Result<bool> {
        Ok(match self {
            Predicate::In(set) => set.contains(value, collation)?,
            Predicate::Compare(comparison) => comparison.holds(value, collation)?,
            Predicate::Exists => true,
            Predicate::Type(kinds) => kinds.contains(&value.kind),
            Predicate::Modulo { divisor, remainder } => {
                value::truncated(value).is_some_and(|number| number.wrapping_rem(*divisor) == *remainder)
            }
            Predicate::Bits(bits) => bits.holds(value),
            Predicate::Size(size) => value.array().map(value::length).transpose()? == Some(*size),
            Predicate::Element(element) => element.first(value, collation)?.is_some(),
        })
    }

    /// Whether it holds for a missing field, which compares like undefined.
    pub fn holds_for_missing(&self) -> bool {
        match self {
            Predicate::In(set) => set.has_class_of(kind::NULL),
            Predicate::Compare(comparison) => comparison.holds_for_other_class(kind::UNDEFINED),
            _ => false,
        }
    }

    /// Whether it applies to an array only as a whole, and not to each element too.
    pub fn is_about_arrays(&self) -> bool {
        matches!(self, Predicate::Size(_) | Predicate::Element(_))
    }
}

/// Values and regular expressions.
#[derive(Clone, Debug, Default)]
pub struct Set {
    /// The keys of the values under the collation.
    pub keys: BTreeSet<DocumentKey>,
    /// The values whose keys are not known.
    pub inexact: Vec<Bounds>,
    pub patterns: Vec<Pattern>,
    null_matches_undefined: bool,
    /// The classes of the values. A value of another class needs no key.
    classes: BTreeSet<u8>,
}

impl Set {
    pub fn new(null_matches_undefined: bool) -> Set {
        Set {
            null_matches_undefined,
            ..Set::default()
        }
    }

    pub fn insert(&mut self, kind: u8, key: Bounds) {
        self.classes.insert(class(kind));
        if key.inexact.is_some() {
            self.inexact.push(key);
        } else {
            self.keys.insert(key.low);
        }
    }

    /// Whether a member has this key. Fails if that depends on a key of which only bounds are known.
    fn has_key(&self, key: &Bounds) -> Result<bool> {
        let candidate = self.keys.range(&key.low..=key.high()).next();
        if candidate.is_some() && key.inexact.is_none() {
            return Ok(true);
        }

        let candidate = candidate.cloned().map(|low| Bounds { low, inexact: None });
        any(candidate.iter().chain(&self.inexact), |member| {
            Ok(key.compare(member)?.is_eq())
        })
    }

    fn has_class_of(&self, kind: u8) -> bool {
        self.classes.contains(&class(kind))
    }

    fn contains(&self, value: Element<'_>, collation: &Collation) -> Result<bool> {
        if value.kind == kind::UNDEFINED {
            return Ok(self.null_matches_undefined && self.has_class_of(kind::NULL));
        }
        let is_member = self.has_class_of(value.kind) && self.has_key(&collation.bounds(value)?)?;
        Ok(is_member || any(&self.patterns, |pattern| pattern.matches(value))?)
    }
}

/// `$lt`, `$lte`, `$gt` or `$gte`.
#[derive(Clone, Debug)]
pub struct Comparison {
    /// The side of the operand on which the matching values are.
    pub side: Ordering,
    pub inclusive: bool,
    /// The type of the operand.
    pub kind: u8,
    /// The key of the operand under the collation.
    pub key: Bounds,
    /// NaN sorts before all numbers, but in a filter it is neither less nor greater than any.
    pub is_nan: bool,
    pub null_matches_undefined: bool,
}

impl Comparison {
    fn holds(&self, value: Element<'_>, collation: &Collation) -> Result<bool> {
        if class(value.kind) != class(self.kind) {
            if self.kind == kind::NULL && !self.null_matches_undefined {
                return Ok(false);
            }
            return Ok(self.holds_for_other_class(value.kind));
        }

        Ok(match collation.bounds(value)?.compare(&self.key)? {
            Ordering::Equal => self.inclusive,
            side => side == self.side && !self.is_nan && !value::is_nan(value),
        })
    }

    /// The exceptions to type bracketing, the rule that only values of one class are compared.
    fn holds_for_other_class(&self, other: u8) -> bool {
        match self.kind {
            kind::NULL => other == kind::UNDEFINED && self.inclusive,
            kind::MIN_KEY => self.side.is_gt(),
            kind::MAX_KEY => self.side.is_lt(),
            _ => false,
        }
    }
}

/// `$bitsAllSet`, `$bitsAllClear`, `$bitsAnySet` or `$bitsAnyClear`.
#[derive(Clone, Debug)]
pub struct Bits {
    pub positions: Vec<usize>,
    /// Whether every position must match, and not just one.
    pub all: bool,
    /// The value that a bit must have to match.
    pub set: bool,
}

impl Bits {
    fn holds(&self, value: Element<'_>) -> bool {
        match (value::integer(value), value::binary(value)) {
            (Some(number), _) => self.holds_for(&number.to_le_bytes(), number < 0),
            (_, Some(bytes)) => self.holds_for(bytes, false),
            _ => false,
        }
    }

    /// `beyond` is the value of all bits after the last byte.
    fn holds_for(&self, bytes: &[u8], beyond: bool) -> bool {
        let fits = |position: &usize| bit(bytes, *position).unwrap_or(beyond) == self.set;
        if self.all {
            self.positions.iter().all(fits)
        } else {
            self.positions.iter().any(fits)
        }
    }
}

/// A bit of little-endian bytes.
pub fn bit(bytes: &[u8], position: usize) -> Option<bool> {
    bytes.get(position / 8).map(|byte| (byte >> (position % 8)) & 1 == 1)
}
