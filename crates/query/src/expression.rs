//! Aggregation expressions: their parsed form and its evaluation.
//!
//! Most operators are functions of their evaluated arguments, and are rows in [`operators`]. Those that bind variables or
//! leave arguments unevaluated are variants of [`Expression`].

pub(crate) mod accumulator;
mod arrays;
mod convert;
mod dates;
mod decimal;
mod numbers;
mod operators;
mod parse;
mod strings;

use headwater_model::limits;
use headwater_oplog::raw::kind;

use self::operators::Function;
pub(crate) use self::parse::{Parser, named_arguments, only_argument, variable_name};
use crate::error::{Result, check_limit, invalid};
use crate::owned::Value;
use crate::pattern::Pattern;
use crate::value::{all, any};
use crate::{Context, QueryError, interrupt};

/// The memory that a value takes beside its bytes: its handle and its allocation.
pub(crate) const VALUE_OVERHEAD: usize = 64;

#[derive(Clone, Debug)]
pub(crate) enum Expression {
    Constant(Value),
    /// An index into [`Scope::variables`].
    Variable(usize),
    /// A field path below a variable. `$a.b` is the path `a.b` below `$$ROOT`.
    Path(Box<Expression>, Vec<String>),
    Array(Vec<Expression>),
    Document(Vec<(Vec<u8>, Expression)>),
    /// The name, the function and the arguments of an operator in [`operators`].
    Call(&'static str, Function, Vec<Expression>),
    And(Vec<Expression>),
    Or(Vec<Expression>),
    IfNull(Vec<Expression>),
    /// Conditions with their results.
    Switch(Vec<(Expression, Expression)>),
    /// The values of the new variables, and the body.
    Let(Vec<Expression>, Box<Expression>),
    /// `body` has one more variable: the item.
    Map {
        input: Box<Expression>,
        body: Box<Expression>,
    },
    /// `condition` has one more variable: the item.
    Filter {
        input: Box<Expression>,
        limit: Box<Expression>,
        condition: Box<Expression>,
    },
    /// `body` has two more variables: the value so far, and the item.
    Reduce {
        input: Box<Expression>,
        initial: Box<Expression>,
        body: Box<Expression>,
    },
    /// `$regexMatch`.
    Matches(Box<Expression>, Box<Pattern>),
}

/// Evaluates expressions for one document.
pub(crate) struct Scope<'a> {
    context: &'a Context,
    /// The document, and then the bound variables from the outermost on.
    variables: Vec<Value>,
    /// The bytes of all values so far, which [`limits::EXPRESSION_MAX_BYTES`] limits.
    charged_bytes: usize,
}

impl<'a> Scope<'a> {
    pub fn new(root: Value, context: &'a Context) -> Self {
        Scope {
            context,
            variables: vec![root],
            charged_bytes: 0,
        }
    }

    pub fn evaluate(&mut self, expression: &Expression) -> Result<Value> {
        let value = self.compute(expression)?;
        self.charge(value.bytes.len())?;
        Ok(value)
    }

    /// Counts a value of so many bytes against the limit.
    pub fn charge(&mut self, bytes: usize) -> Result<()> {
        interrupt::check()?;
        self.charged_bytes += VALUE_OVERHEAD + bytes;
        check_limit(
            self.charged_bytes,
            limits::EXPRESSION_MAX_BYTES,
            "bytes to compute for one document",
        )
    }

    fn compute(&mut self, expression: &Expression) -> Result<Value> {
        match expression {
            Expression::Constant(value) => Ok(value.clone()),
            Expression::Variable(index) => Ok(self.variables[*index].clone()),
            Expression::Path(base, path) => {
                let base = self.compute(base)?;
                follow(self, base, path)
            }
            Expression::Array(items) => Value::array(self.evaluate_all(items)?),
            Expression::Document(fields) => {
                let values = self.evaluate_all(fields.iter().map(|(_, value)| value))?;
                Value::document(fields.iter().map(|(name, _)| name).zip(values))
            }
            Expression::Call(name, function, arguments) => {
                function(&self.evaluate_all(arguments)?, self.context).map_err(|error| name_operator_in(name, error))
            }
            Expression::And(terms) => all(terms, |term| self.holds(term)).map(Value::from),
            Expression::Or(terms) => any(terms, |term| self.holds(term)).map(Value::from),
            Expression::IfNull(choices) => {
                let mut value = Value::missing();
                for choice in choices {
                    if value.is_nullish() {
                        value = self.evaluate(choice)?;
                    }
                }
                Ok(value)
            }
            Expression::Switch(branches) => {
                for (condition, result) in branches {
                    if self.holds(condition)? {
                        return self.evaluate(result);
                    }
                }
                Err(invalid("no branch of $switch matches: give a default"))
            }
            Expression::Let(values, body) => {
                let values = self.evaluate_all(values)?;
                self.evaluate_with(values, body)
            }
            Expression::Map { input, body } => self.with_items("$map", input, |scope, items| {
                let mapped = items.into_iter().map(|item| scope.evaluate_with([item], body));
                Value::array(mapped.collect::<Result<Vec<_>>>()?)
            }),
            Expression::Filter {
                input,
                limit,
                condition,
            } => self.with_items("$filter", input, |scope, items| scope.filter(items, limit, condition)),
            Expression::Reduce { input, initial, body } => self.with_items("$reduce", input, |scope, items| {
                let mut value = scope.evaluate(initial)?;
                for item in items {
                    value = scope.evaluate_with([value, item], body)?;
                }
                Ok(value)
            }),
            Expression::Matches(input, pattern) => match self.evaluate(input)? {
                text if text.kind == kind::STRING || text.is_nullish() => {
                    pattern.matches(text.element()).map(Value::from)
                }
                other => Err(name_operator_in("$regexMatch", other.type_error("a string"))),
            },
        }
    }

    pub fn holds(&mut self, condition: &Expression) -> Result<bool> {
        Ok(self.evaluate(condition)?.is_truthy())
    }

    fn evaluate_all<'e>(&mut self, expressions: impl IntoIterator<Item = &'e Expression>) -> Result<Vec<Value>> {
        expressions
            .into_iter()
            .map(|expression| self.evaluate(expression))
            .collect()
    }

    fn evaluate_with(&mut self, variables: impl IntoIterator<Item = Value>, body: &Expression) -> Result<Value> {
        let outer = self.variables.len();
        self.variables.extend(variables);
        let value = self.evaluate(body);
        self.variables.truncate(outer);
        value
    }

    /// Runs the body of an operator for the items of its input, unless that is null.
    fn with_items(
        &mut self,
        name: &str,
        input: &Expression,
        body: impl FnOnce(&mut Self, Vec<Value>) -> Result<Value>,
    ) -> Result<Value> {
        match self.evaluate(input)? {
            input if input.is_nullish() => Ok(Value::null()),
            input => body(self, input.items().map_err(|error| name_operator_in(name, error))?),
        }
    }

    fn filter(&mut self, items: Vec<Value>, limit: &Expression, condition: &Expression) -> Result<Value> {
        let limit = self.evaluate(limit)?;
        let limit = match limit.small_integer() {
            Ok(limit @ 1..) => limit as usize,
            _ if limit.is_nullish() || items.is_empty() => usize::MAX,
            _ => return Err(invalid("the limit of $filter must be an integer above 0")),
        };

        let mut kept = Vec::new();
        for item in items {
            if kept.len() < limit && self.evaluate_with([item.clone()], condition)?.is_truthy() {
                kept.push(item);
            }
        }
        Value::array(kept)
    }
}

/// The value of a field path. In an array it continues in every document, and a number is a field name, not an index.
fn follow(scope: &mut Scope<'_>, value: Value, path: &[String]) -> Result<Value> {
    let Some((name, rest)) = path.split_first() else {
        return Ok(value);
    };
    if value.kind != kind::ARRAY {
        return follow(scope, value.field(name)?, rest);
    }

    let mut found = Vec::new();
    for item in value.items()? {
        scope.charge(0)?;
        found.push(follow(scope, item.field(name)?, rest)?);
    }
    Value::array(found.into_iter().filter(|value| !value.is_missing()))
}

/// Names the operator in the error about one of its arguments.
pub(crate) fn name_operator_in(operator: &str, error: QueryError) -> QueryError {
    match error {
        QueryError::Invalid(problem) => invalid(format!("in {operator}, {problem}")),
        other => other,
    }
}
