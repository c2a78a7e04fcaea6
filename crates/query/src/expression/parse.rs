//! Parses expressions.

use headwater_model::limits;
use headwater_oplog::raw::{self, Element, kind};

use super::Expression;
use super::operators::{Arguments, OPERATORS};
use crate::error::{ON_A_SERVER, Result, at_most, invalid, quoted, unsupported};
use crate::owned::Value;
use crate::pattern::Pattern;
use crate::value::{self, document_of, list, members, needs};
use crate::{Context, path};

impl Expression {
    pub fn parse(expression: Element<'_>, context: &Context) -> Result<Expression> {
        Parser::new(context).expression(expression)
    }
}

/// Parses the expressions of one stage or filter, and counts them against the limits.
pub struct Parser<'a> {
    context: &'a Context,
    /// The names of the variables that a scope will have at the current point of the expression.
    bound: Vec<Vec<u8>>,
    patterns: usize,
}

impl<'a> Parser<'a> {
    pub fn new(context: &'a Context) -> Self {
        Parser {
            context,
            bound: vec![b"ROOT".to_vec()],
            patterns: 0,
        }
    }

    pub fn expression(&mut self, expression: Element<'_>) -> Result<Expression> {
        match (expression.kind, expression.text()) {
            (_, Some([b'$', b'$', path @ ..])) => {
                let mut path = path::parse_strictly(path)?;
                let variable = self.variable(&path.remove(0))?;
                Ok(Expression::Path(Box::new(variable), path))
            }
            (_, Some([b'$', path @ ..])) => Ok(Expression::Path(
                Box::new(Expression::Variable(0)),
                path::parse_strictly(path)?,
            )),
            (kind::ARRAY, _) => self.listed(expression, 0, usize::MAX).map(Expression::Array),
            (kind::DOCUMENT, _) => match members(expression.value)?[..] {
                [operator] if operator.name.starts_with(b"$") => self.operator(operator),
                ref fields => {
                    let fields = fields
                        .iter()
                        .map(|field| Ok((path::field_name(field.name)?, self.expression(*field)?)));
                    fields.collect::<Result<_>>().map(Expression::Document)
                }
            },
            _ => Ok(Expression::Constant(expression.into())),
        }
    }

    fn variable(&self, name: &str) -> Result<Expression> {
        let index = self.bound.iter().rposition(|bound| bound == name.as_bytes());
        match (index, self.context.variables.get(name.as_bytes()), name) {
            (Some(index), ..) => Ok(Expression::Variable(index)),
            (_, Some(value), _) => Ok(Expression::Constant(value.clone())),
            (.., "CURRENT") => Ok(Expression::Variable(0)),
            (.., "REMOVE") => Ok(Expression::Constant(Value::missing())),
            (.., "NOW" | "CLUSTER_TIME" | "USER_ROLES") => Err(unsupported(format!("$${name}"), "write its value")),
            (.., "IDX") => Err(unsupported("$$IDX", "map over a $range")),
            _ => Err(invalid(format!("the variable {} is not defined", quoted(name)))),
        }
    }

    fn operator(&mut self, operator: Element<'_>) -> Result<Expression> {
        let otherwise = || Expression::Constant(true.into());
        match operator.name {
            b"$literal" | b"$const" => Ok(Expression::Constant(operator.into())),
            b"$and" => self.listed(operator, 0, usize::MAX).map(Expression::And),
            b"$or" => self.listed(operator, 0, usize::MAX).map(Expression::Or),
            b"$ifNull" => self.listed(operator, 2, usize::MAX).map(Expression::IfNull),
            b"$cond" => {
                let [condition, then, other] = match list(operator).as_deref() {
                    Ok(&[condition, then, other]) => [condition, then, other].map(Some),
                    _ => named(operator, ["if", "then", "else"], 3)?,
                };
                Ok(Expression::Switch(vec![
                    (self.optional(condition)?, self.optional(then)?),
                    (otherwise(), self.optional(other)?),
                ]))
            }
            b"$switch" => {
                let [listed, default] = named(operator, ["branches", "default"], 1)?;
                let mut branches = Vec::new();
                for branch in listed.map_or(Ok(Vec::new()), list)? {
                    let branch = Element {
                        name: b"a branch of $switch",
                        ..branch
                    };
                    let [case, then] = named(branch, ["case", "then"], 2)?;
                    branches.push((self.optional(case)?, self.optional(then)?));
                }
                if default.is_some() {
                    branches.push((otherwise(), self.optional(default)?));
                }
                Ok(Expression::Switch(branches))
            }
            b"$let" | b"$map" | b"$filter" | b"$reduce" => self.binder(operator),
            b"$regexMatch" => self.regex_match(operator),
            // Drawing a number rejects `$rand` at once in a context without random numbers.
            b"$rand" => self.context.random().and_then(|_| self.call(operator)),
            _ => self.call(operator),
        }
    }

    /// An operator that binds variables.
    fn binder(&mut self, operator: Element<'_>) -> Result<Expression> {
        let item_name =
            |name: Option<Element<'_>>| variable_name(name.map_or(b"this", |name| name.text().unwrap_or_default()));
        match operator.name {
            b"$let" => {
                let [variables, body] = named(operator, ["vars", "in"], 2)?;
                let mut names = Vec::new();
                let mut values = Vec::new();
                for variable in members(variables.map_or(Ok(&raw::EMPTY_DOCUMENT[..]), document_of)?)? {
                    names.push(variable_name(variable.name)?);
                    values.push(self.expression(variable)?);
                }
                Ok(Expression::Let(values, Box::new(self.body(names, body)?)))
            }
            b"$map" => {
                let [input, body, name] = named(operator, ["input", "in", "as"], 2)?;
                Ok(Expression::Map(Box::new([
                    self.optional(input)?,
                    self.body(vec![item_name(name)?], body)?,
                ])))
            }
            b"$filter" => {
                let [input, body, name, limit] = named(operator, ["input", "cond", "as", "limit"], 2)?;
                let body = self.body(vec![item_name(name)?], body)?;
                Ok(Expression::Filter(Box::new([
                    self.optional(input)?,
                    self.optional(limit)?,
                    body,
                ])))
            }
            _ => {
                let [input, initial, body] = named(operator, ["input", "initialValue", "in"], 3)?;
                let body = self.body(vec![b"value".to_vec(), b"this".to_vec()], body)?;
                Ok(Expression::Reduce(Box::new([
                    self.optional(input)?,
                    self.optional(initial)?,
                    body,
                ])))
            }
        }
    }

    fn regex_match(&mut self, operator: Element<'_>) -> Result<Expression> {
        let [input, regex, options] = named(operator, ["input", "regex", "options"], 2)?;
        let (Expression::Constant(regex), Expression::Constant(options)) =
            (self.optional(regex)?, self.optional(options)?)
        else {
            return Err(unsupported(
                "a computed pattern in $regexMatch",
                "write it as a constant",
            ));
        };

        self.patterns += 1;
        at_most(self.patterns, limits::FILTER_MAX_PATTERNS, "regular expressions")?;

        let options = if options.is_nullish() { "" } else { options.text()? };
        let pattern = match value::regex(regex.element()) {
            Some((source, flags)) => Pattern::compile(source, &[flags, options.as_bytes()].concat())?,
            None => Pattern::compile(regex.text()?.as_bytes(), options.as_bytes())?,
        };
        Ok(Expression::Matches(Box::new(self.optional(input)?), Box::new(pattern)))
    }

    fn call(&mut self, operator: Element<'_>) -> Result<Expression> {
        let Some((name, arguments, function)) = OPERATORS.iter().find(|(name, ..)| name.as_bytes() == operator.name)
        else {
            return Err(unsupported(
                format!("the expression {}", quoted(operator.name)),
                ON_A_SERVER,
            ));
        };

        let arguments = match *arguments {
            Arguments::Listed(least, most) => self.listed(operator, least, most)?,
            Arguments::Named(names, required) => self.by_name(operator, names, required)?,
            Arguments::Date if operator.kind == kind::DOCUMENT && !value::is_operator(operator) => {
                self.by_name(operator, &["date", "timezone"], 1)?
            }
            Arguments::Date => self.listed(operator, 1, 1)?,
        };
        Ok(Expression::Call(name, *function, arguments))
    }

    fn by_name(&mut self, operator: Element<'_>, names: &[&str], required: usize) -> Result<Vec<Expression>> {
        let mut found = vec![None; names.len()];
        fill(&mut found, operator, names, required)?;

        // Functions take a missing value for an option that is left out. One that is given and missing means null.
        let mut arguments = Vec::new();
        for (argument, name) in found.into_iter().zip(names) {
            let expression = self.optional(argument)?;
            arguments.push(if argument.is_none() {
                expression
            } else if name.starts_with("on") {
                // `onNull` and `onError` are wrapped: see `Arguments::Named`.
                Expression::Document(vec![(b"value".to_vec(), expression)])
            } else {
                Expression::IfNull(vec![expression, Expression::Constant(Value::null())])
            });
        }
        Ok(arguments)
    }

    /// The arguments in an array, or a single one without it.
    fn listed(&mut self, operator: Element<'_>, least: usize, most: usize) -> Result<Vec<Expression>> {
        let arguments = operator.array().map_or(Ok(vec![operator]), members)?;
        match arguments.len() {
            count if count < least => Err(needs(operator, &format!("{least} or more arguments, not {count}"))),
            count if count > most => Err(needs(operator, &format!("{most} or fewer arguments, not {count}"))),
            _ => arguments
                .into_iter()
                .map(|argument| self.expression(argument))
                .collect(),
        }
    }

    /// Parses an argument; one that is left out becomes the missing value.
    fn optional(&mut self, argument: Option<Element<'_>>) -> Result<Expression> {
        argument.map_or(Ok(Expression::Constant(Value::missing())), |argument| {
            self.expression(argument)
        })
    }

    /// Parses an expression in which further `variables` are bound.
    fn body(&mut self, variables: Vec<Vec<u8>>, body: Option<Element<'_>>) -> Result<Expression> {
        let outer = self.bound.len();
        self.bound.extend(variables);
        let body = self.optional(body);
        self.bound.truncate(outer);
        body
    }
}

/// The arguments of an operator or stage by their names, of which the first `required` must be there.
pub fn named<'a, const N: usize>(
    operator: Element<'a>,
    names: [&str; N],
    required: usize,
) -> Result<[Option<Element<'a>>; N]> {
    let mut found = [None; N];
    fill(&mut found, operator, &names, required)?;
    Ok(found)
}

fn fill<'a>(found: &mut [Option<Element<'a>>], operator: Element<'a>, names: &[&str], required: usize) -> Result<()> {
    for argument in members(document_of(operator)?)? {
        let Some(index) = names.iter().position(|name| name.as_bytes() == argument.name) else {
            // Later servers have more options, so an unknown one need not be a mistake.
            let what = format!(
                "beside {names:?}, the field {} of {}",
                quoted(argument.name),
                quoted(operator.name)
            );
            return Err(unsupported(what, "omit it"));
        };
        found[index] = Some(argument);
    }

    match found[..required].iter().position(Option::is_none) {
        Some(index) => Err(needs(operator, &format!("the field {:?}", names[index]))),
        None => Ok(()),
    }
}

/// The name of a variable that a user defines.
pub fn variable_name(name: &[u8]) -> Result<Vec<u8>> {
    let begins_well = name
        .first()
        .is_some_and(|first| first.is_ascii_lowercase() || !first.is_ascii());
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_' || !byte.is_ascii();
    if begins_well && name.iter().all(is_allowed) {
        return Ok(name.to_vec());
    }
    Err(invalid(format!(
        "the variable {} needs a name of letters, digits and _ that begins with a lowercase letter",
        quoted(name)
    )))
}
