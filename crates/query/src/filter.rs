//! Filters: their parsed form and its evaluation.
//!
//! A [`Clause`] is about a document, a [`Condition`] about all values on a path, and a [`Predicate`] about one value.
//! The difference shows with arrays: `{a: {$gt: 1, $lt: 3}}` matches `{a: [0, 4]}`, because each predicate finds a value
//! of its own, and `{a: {$ne: 0}}` does not, because the negation is about all values.

mod arguments;
mod parse;
mod predicate;
mod ranges;

use bson::RawDocument;
use headwater_oplog::raw::{self, Element, kind};

pub(crate) use self::parse::Parser;
use self::predicate::Predicate;
pub use self::ranges::KeyRange;
use crate::error::Result;
use crate::expression::{Expression, Scope};
use crate::owned::Value;
use crate::path::{self, Reached};
use crate::value::{self, all, any};
use crate::{Collation, Context};

/// A filter in MongoDB's query language.
#[derive(Clone, Debug)]
pub struct Filter {
    clause: Clause,
    collation: Collation,
}

impl Filter {
    /// Parses a filter. The empty document matches everything.
    pub fn parse(filter: &RawDocument, collation: &Collation) -> Result<Filter> {
        Filter::parse_in(filter, &Context::new(collation))
    }

    /// Like [`Filter::parse`], with the version and the variables of a context.
    pub fn parse_in(filter: &RawDocument, context: &Context) -> Result<Filter> {
        Filter::parse_validated(value::validate_query(filter)?, context)
    }

    /// Like [`Filter::parse_in`], for a caller that has put long lists into the filter and limits them itself.
    pub fn parse_of_any_size(filter: &RawDocument, context: &Context) -> Result<Filter> {
        Filter::parse_validated(value::validate_structure(filter.as_bytes())?, context)
    }

    /// Parses what [`Context::selection`] wrote.
    pub fn of_selection(selection: &[u8]) -> Result<Filter> {
        let (context, filter) = Context::of_selection(selection)?;
        Filter::parse_validated(filter, &context)
    }

    /// Parses a filter that the caller has validated.
    pub(crate) fn parse_validated(filter: &[u8], context: &Context) -> Result<Filter> {
        Ok(Filter {
            clause: Parser::new(context).clause(filter)?,
            collation: context.collation.clone(),
        })
    }

    /// Whether it has no condition.
    pub fn is_empty(&self) -> bool {
        matches!(&self.clause, Clause::And(clauses) if clauses.is_empty())
    }

    /// Whether a document matches.
    pub fn matches(&self, document: &[u8]) -> Result<bool> {
        self.clause.matches(document, &self.collation)
    }

    /// Sorted, disjoint ranges that contain the keys of all matching documents, and possibly others. There is one
    /// unbounded range if the filter does not restrict `_id`, and none if no `_id` can match.
    pub fn id_ranges(&self) -> Vec<KeyRange> {
        ranges::of_clause(&self.clause, &self.collation)
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Clause {
    And(Vec<Clause>),
    Or(Vec<Clause>),
    Nor(Vec<Clause>),
    Field(Vec<String>, Condition, DeadEnd),
    Expression(Expression, Context),
}

/// What a path finds that ends early within an array: in an empty one, or at an element that is no document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeadEnd {
    /// No value, up to MongoDB 8.3.
    Nothing,
    /// A missing field, which equals null, from 9.0 on.
    Missing,
}

impl Clause {
    fn matches(&self, document: &[u8], collation: &Collation) -> Result<bool> {
        let matches = |clause: &Clause| clause.matches(document, collation);
        match self {
            Clause::And(clauses) => all(clauses, matches),
            Clause::Or(clauses) => any(clauses, matches),
            Clause::Nor(clauses) => Ok(!any(clauses, matches)?),
            Clause::Expression(expression, context) => {
                Scope::new(Value::new(kind::DOCUMENT, document.to_vec()), context).holds(expression)
            }
            &Clause::Field(ref path, ref condition, dead_end) => {
                let reached = path::follow(document, path)?;
                condition.holds(&|predicate| {
                    Search {
                        predicate,
                        collation,
                        dead_end,
                    }
                    .matches_at(reached)
                })
            }
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Condition {
    And(Vec<Condition>),
    Not(Box<Condition>),
    Is(Predicate),
}

impl Condition {
    fn holds(&self, test: &impl Fn(&Predicate) -> Result<bool>) -> Result<bool> {
        match self {
            Condition::And(conditions) => all(conditions, |condition| condition.holds(test)),
            Condition::Not(condition) => Ok(!condition.holds(test)?),
            Condition::Is(predicate) => test(predicate),
        }
    }

    fn negated(self) -> Condition {
        Condition::Not(Box::new(self))
    }
}

/// The argument of `$elemMatch`.
#[derive(Clone, Debug)]
pub(crate) enum ElementMatch {
    /// Operators for the element itself.
    Value(Condition),
    /// A filter for the fields of the element.
    Fields(Clause),
}

impl ElementMatch {
    /// The first matching element, if the value is an array.
    pub(crate) fn first<'a>(&self, value: Element<'a>, collation: &Collation) -> Result<Option<Element<'a>>> {
        for element in value.array().into_iter().flat_map(raw::elements) {
            let element = element?;
            let matches = match (self, value::container(element)) {
                (Self::Value(condition), _) => condition.holds(&|predicate| predicate.holds(element, collation))?,
                (Self::Fields(clause), Some(fields)) => clause.matches(fields, collation)?,
                (Self::Fields(_), None) => false,
            };
            if matches {
                return Ok(Some(element));
            }
        }
        Ok(None)
    }
}

/// Searches the values on a path for one that satisfies a predicate.
struct Search<'a> {
    predicate: &'a Predicate,
    collation: &'a Collation,
    dead_end: DeadEnd,
}

impl Search<'_> {
    /// Searches from where [`path::follow`] has stopped: at a missing field, at an array on the way, or at the end of the path.
    fn matches_at(&self, reached: Option<Reached<'_>>) -> Result<bool> {
        let Some(Reached { value, rest }) = reached else {
            return Ok(self.predicate.holds_for_missing());
        };
        if !rest.is_empty() {
            return self.matches_in_array(value.value, rest);
        }

        let holds = |value| self.predicate.holds(value, self.collation);
        let has_elements = value.kind == kind::ARRAY && !self.predicate.is_about_arrays();
        if has_elements && any(raw::elements(value.value), |element| holds(element?))? {
            return Ok(true);
        }
        holds(value)
    }

    /// Continues a path in an array. Its next part can name a field of the elements or a position: `a.0` finds the 7 both in
    /// `{a: [{"0": 7}]}` and in `{a: [7]}`.
    fn matches_in_array(&self, array: &[u8], path: &[String]) -> Result<bool> {
        if self.dead_end == DeadEnd::Missing && self.predicate.holds_for_missing() && has_dead_end(array, path)? {
            return Ok(true);
        }
        any(raw::elements(array), |element| {
            let element = element?;
            if element.kind == kind::DOCUMENT && self.matches_at(path::follow(element.value, path)?)? {
                return Ok(true);
            }
            match path {
                [position, rest @ ..] if position.as_bytes() == element.name => match element.kind {
                    _ if rest.is_empty() => self.predicate.holds(element, self.collation),
                    kind::DOCUMENT => self.matches_at(path::follow(element.value, rest)?),
                    kind::ARRAY => self.matches_in_array(element.value, rest),
                    _ => Ok(false),
                },
                _ => Ok(false),
            }
        })
    }
}

/// Whether a path cannot go on in an array itself, or in one of its elements. A position concerns only its own element.
fn has_dead_end(array: &[u8], path: &[String]) -> Result<bool> {
    match path {
        [position, rest @ ..] if position.parse::<u32>().is_ok() => {
            let element = raw::find(array, position)?;
            Ok(element.is_none_or(|element| !rest.is_empty() && value::container(element).is_none()))
        }
        _ => {
            Ok(array == raw::EMPTY_DOCUMENT
                || any(raw::elements(array), |element| Ok(element?.kind != kind::DOCUMENT))?)
        }
    }
}
