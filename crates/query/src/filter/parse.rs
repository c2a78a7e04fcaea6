//! Parses filters into the clauses, conditions and predicates that `filter.rs` defines.
//!
//! ```text
//! {a: {$gt: 1, $ne: 5}, b: 2}     `clause`: a whole filter
//!     {$gt: 1, $ne: 5}            `operators`: all conditions on one path
//!      $gt: 1                     `operator`: one of them
//! ```
//!
//! Equality, `$in` and regular expressions all become `Predicate::In`, and `$ne` and `$nin` its negation.

use std::cmp::Ordering;

use headwater_model::limits;
use headwater_oplog::raw::{self, Element, kind};

use super::arguments;
use super::predicate::{Comparison, Predicate, Set};
use super::{Clause, Condition, DeadEnd, ElementMatch};
use crate::collation::Bounds;
use crate::error::{ON_A_SERVER, Result, check_limit, invalid, quoted, unsupported};
use crate::path::{self, DBREF_FIELDS};
use crate::pattern::Pattern;
use crate::value::{self, argument_error, list, members};
use crate::{Context, QueryError, expression};

/// The supported operators that stand in the place of a field.
const CLAUSE_OPERATORS: [&[u8]; 6] = [b"$and", b"$or", b"$nor", b"$comment", b"$alwaysTrue", b"$alwaysFalse"];

/// The operators that only a server evaluates.
const UNSUPPORTED: [&str; 12] = [
    "$where",
    "$text",
    "$jsonSchema",
    "$sampleRate",
    "$geoWithin",
    "$geoIntersects",
    "$geoNear",
    "$near",
    "$nearSphere",
    "$within",
    "$minDistance",
    "$maxDistance",
];

/// Parses the conditions of one query, and counts them against the limits.
pub struct Parser<'a> {
    context: &'a Context,
    /// `None` within `$elemMatch`, where `$expr` is not allowed.
    expressions: Option<expression::Parser<'a>>,
    conditions: usize,
    patterns: usize,
}

impl<'a> Parser<'a> {
    pub fn new(context: &'a Context) -> Self {
        Parser {
            context,
            expressions: Some(expression::Parser::new(context)),
            conditions: 0,
            patterns: 0,
        }
    }

    pub fn clause(&mut self, filter: &[u8]) -> Result<Clause> {
        let mut clauses = Vec::new();
        for field in members(filter)? {
            clauses.push(match field.name {
                b"$and" => Clause::And(self.clauses(field)?),
                b"$or" => Clause::Or(self.clauses(field)?),
                b"$nor" => Clause::Nor(self.clauses(field)?),
                b"$expr" => match &mut self.expressions {
                    Some(parser) => Clause::Expression(parser.expression(field)?, self.context.clone()),
                    None => return Err(invalid("$expr applies to a whole document: move it out of $elemMatch")),
                },
                b"$comment" => continue,
                b"$alwaysTrue" | b"$alwaysFalse" if value::integer(field) != Some(1) => {
                    return Err(argument_error(field, "the value 1"));
                }
                b"$alwaysTrue" => continue,
                b"$alwaysFalse" => Clause::Or(Vec::new()),
                name if name.starts_with(b"$") && !DBREF_FIELDS.contains(&name) => {
                    return Err(unknown_operator(
                        name,
                        "a document: write {field: {$operator: value}}, $and, $or or $nor",
                    ));
                }
                name if has_operators(field)? => {
                    Clause::Field(path::parse(name)?, self.operators(field.value)?, self.dead_end())
                }
                name => Clause::Field(path::parse(name)?, self.one_of(&[field])?, self.dead_end()),
            });
        }
        Ok(Clause::And(clauses))
    }

    fn clauses(&mut self, operator: Element<'_>) -> Result<Vec<Clause>> {
        let filters = list(operator)?;
        if filters.is_empty() || filters.iter().any(|filter| filter.kind != kind::DOCUMENT) {
            return Err(argument_error(operator, "an array of one or more filters"));
        }
        self.count_conditions(filters.len())?;
        filters.iter().map(|filter| self.clause(filter.value)).collect()
    }

    fn operators(&mut self, operators: &[u8]) -> Result<Condition> {
        let regex = raw::find(operators, "$regex")?;
        let options = raw::find(operators, "$options")?;

        let mut conditions = Vec::new();
        for operator in members(operators)? {
            conditions.push(match operator.name {
                b"$options" if regex.is_some() => continue,
                b"$options" => return Err(argument_error(operator, "a $regex beside it")),
                b"$regex" => self.regex(operator, options)?,
                _ => self.operator(operator)?,
            });
        }
        Ok(Condition::And(conditions))
    }

    fn operator(&mut self, operator: Element<'_>) -> Result<Condition> {
        match operator.name {
            b"$ne" | b"$lt" | b"$lte" | b"$gt" | b"$gte" if operator.kind == kind::REGEX => Err(argument_error(
                operator,
                "a value that is not a regular expression; $not negates one",
            )),
            b"$eq" => self.equal(operator),
            b"$ne" => self.equal(operator).map(Condition::negated),
            b"$lt" | b"$lte" => self.compare(operator, Ordering::Less),
            b"$gt" | b"$gte" => self.compare(operator, Ordering::Greater),
            b"$in" => self.one_of(&values(operator)?),
            b"$nin" => self.one_of(&values(operator)?).map(Condition::negated),
            b"$all" => self.all_of(operator),
            b"$not" => match operator.kind {
                kind::REGEX => self.one_of(&[operator]).map(Condition::negated),
                _ if first_field(operator).is_some() => self.operators(operator.value).map(Condition::negated),
                _ => Err(argument_error(
                    operator,
                    "a regular expression or a document of operators",
                )),
            },
            b"$exists" if value::is_truthy(operator) => self.condition(Predicate::Exists),
            b"$exists" => self.condition(Predicate::Exists).map(Condition::negated),
            b"$type" => self.condition(arguments::types(operator)?),
            b"$mod" => self.condition(arguments::modulo(operator)?),
            b"$size" => self.condition(arguments::size(operator)?),
            b"$bitsAllSet" | b"$bitsAllClear" | b"$bitsAnySet" | b"$bitsAnyClear" => {
                let bits = arguments::bits(operator)?;
                self.count_conditions(bits.positions.len())?;
                self.condition(Predicate::Bits(bits))
            }
            b"$elemMatch" => {
                let element = self.element_match(operator)?;
                self.condition(Predicate::Element(Box::new(element)))
            }
            name => Err(unknown_operator(
                name,
                "a field: docs/reference/query-language.md lists the operators",
            )),
        }
    }

    /// Parses `$elemMatch`, which has either operators for the element (`{$gt: 1}`) or a filter for its fields (`{a: 1}`).
    pub fn element_match(&mut self, operator: Element<'_>) -> Result<ElementMatch> {
        let argument = operator
            .document()
            .ok_or_else(|| argument_error(operator, "a document"))?;
        let is_reference = members(argument)?
            .iter()
            .any(|field| DBREF_FIELDS.contains(&field.name));
        let is_for_values =
            |first: Element<'_>| first.name.starts_with(b"$") && !CLAUSE_OPERATORS.contains(&first.name);

        if first_field(operator).is_some_and(is_for_values) && !is_reference {
            self.operators(argument).map(ElementMatch::Value)
        } else {
            let expressions = self.expressions.take();
            let clause = self.clause(argument);
            self.expressions = expressions;
            clause.map(ElementMatch::Fields)
        }
    }

    /// Parses `$all`, whose members are either all `$elemMatch` or all values. An empty list matches nothing.
    fn all_of(&mut self, operator: Element<'_>) -> Result<Condition> {
        let element_match = |member| first_field(member).filter(|first| first.name == b"$elemMatch");
        let element_matches: Option<Vec<_>> = list(operator)?.into_iter().map(element_match).collect();
        let conditions: Result<_> = match element_matches {
            Some(matches) if matches.is_empty() => return self.one_of(&[]),
            Some(matches) => matches.into_iter().map(|member| self.operator(member)).collect(),
            None => values(operator)?
                .into_iter()
                .map(|member| self.one_of(&[member]))
                .collect(),
        };
        conditions.map(Condition::And)
    }

    /// The condition that a field equals one of the values, or matches one of the regular expressions among them.
    fn one_of(&mut self, values: &[Element<'_>]) -> Result<Condition> {
        let mut set = Set::new(self.null_matches_undefined());
        for &value in values {
            match value::regex(value) {
                Some((source, flags)) => set.patterns.push(self.pattern(source, flags)?),
                None => set.insert(value.kind, self.operand(value)?),
            }
        }
        self.condition(Predicate::In(set))
    }

    /// Unlike everywhere else, a regular expression is a plain value here.
    fn equal(&mut self, value: Element<'_>) -> Result<Condition> {
        let mut set = Set::new(self.null_matches_undefined());
        set.insert(value.kind, self.operand(value)?);
        self.condition(Predicate::In(set))
    }

    fn compare(&mut self, operator: Element<'_>, side: Ordering) -> Result<Condition> {
        self.condition(Predicate::Compare(Comparison {
            side,
            inclusive: matches!(operator.name, b"$lte" | b"$gte"),
            kind: operator.kind,
            key: self.operand(operator)?,
            is_nan: value::is_nan(operator),
            null_matches_undefined: self.null_matches_undefined(),
        }))
    }

    fn null_matches_undefined(&self) -> bool {
        !self.context.is_version_at_least(8, 0)
    }

    fn dead_end(&self) -> DeadEnd {
        if self.context.is_version_at_least(9, 0) {
            DeadEnd::Missing
        } else {
            DeadEnd::Nothing
        }
    }

    /// The key by which a value is compared under the collation.
    fn operand(&self, value: Element<'_>) -> Result<Bounds> {
        if value.kind == kind::UNDEFINED {
            return Err(invalid(
                "a filter cannot compare with undefined: use null or {$type: 'undefined'}",
            ));
        }
        self.context.collation.bounds(value)
    }

    fn regex(&mut self, regex: Element<'_>, options: Option<Element<'_>>) -> Result<Condition> {
        let given = value::regex(regex).or(regex.text().map(|source| (source, &[][..])));
        let (source, mut flags) = given.ok_or_else(|| argument_error(regex, "a string or a regular expression"))?;
        if let Some(options) = options {
            if !flags.is_empty() {
                return Err(invalid("both $regex and $options have flags: keep one of them"));
            }
            flags = options.text().ok_or_else(|| argument_error(options, "a string"))?;
        }

        let mut set = Set::default();
        set.patterns.push(self.pattern(source, flags)?);
        self.condition(Predicate::In(set))
    }

    fn pattern(&mut self, source: &[u8], flags: &[u8]) -> Result<Pattern> {
        self.patterns += 1;
        check_limit(
            self.patterns,
            limits::FILTER_MAX_PATTERNS,
            "regular expressions in the query",
        )?;
        Pattern::compile(source, flags)
    }

    fn condition(&mut self, predicate: Predicate) -> Result<Condition> {
        self.count_conditions(1)?;
        Ok(Condition::Is(predicate))
    }

    fn count_conditions(&mut self, conditions: usize) -> Result<()> {
        self.conditions += conditions;
        check_limit(
            self.conditions,
            limits::FILTER_MAX_CONDITIONS,
            "conditions in the query",
        )
    }
}

/// The members of a list in which operators are not allowed.
fn values(operator: Element<'_>) -> Result<Vec<Element<'_>>> {
    let values = list(operator)?;
    if value::any(values.iter().copied(), has_operators)? {
        return Err(argument_error(
            operator,
            "an array of values, without operators among them",
        ));
    }
    Ok(values)
}

fn first_field(value: Element<'_>) -> Option<Element<'_>> {
    raw::elements(value.document()?).next()?.ok()
}

/// Whether a value is a document of operators, and not one to compare with.
fn has_operators(value: Element<'_>) -> Result<bool> {
    let begins_with_dollar = first_field(value).is_some_and(|first| first.name.starts_with(b"$"));
    if !begins_with_dollar {
        return Ok(false);
    }

    let is_dbref = raw::find(value.value, "$ref")?.is_some() && raw::find(value.value, "$id")?.is_some();
    Ok(!is_dbref)
}

fn unknown_operator(name: &[u8], subject_and_advice: &str) -> QueryError {
    match UNSUPPORTED.iter().find(|known| known.as_bytes() == name) {
        Some(name) => unsupported(format!("the operator {name}"), ON_A_SERVER),
        None => invalid(format!("{} is not an operator for {subject_and_advice}", quoted(name))),
    }
}
