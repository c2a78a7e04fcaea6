//! Parses aggregation expressions.
//!
//! Variables are resolved here, to indexes into a stack. The parser pushes their names wherever the evaluation will push their
//! values, and `$$ROOT` is at the bottom:
//!
//! ```text
//! {$map: {input: "$items", as: "x", in: "$$x.price"}}
//! input: the stack is [ROOT]       Path(Variable(0), ["items"])
//! body:  the stack is [ROOT, x]    Path(Variable(1), ["price"])
//! ```
//!
//! An operator has positional or named arguments. `named_arguments(operator, ["input", "in", "as"], 2)` requires the first two of
//! these names. It returns all three as options, of which the required ones are always `Some`.

use headwater_model::limits;
use headwater_oplog::raw::{Element, kind};

use super::Expression;
use super::operators::{Arguments, OPERATORS};
use crate::error::{ON_A_SERVER, Result, check_limit, invalid, quoted, unsupported};
use crate::owned::Value;
use crate::pattern::Pattern;
use crate::value::{self, argument_error, document_argument, list, members};
use crate::{Context, QueryError, path};

/// The index of `$$ROOT` among the variables.
const ROOT_VARIABLE: usize = 0;

impl Expression {
    pub fn parse(expression: Element<'_>, context: &Context) -> Result<Expression> {
        Parser::new(context).expression(expression)
    }
}

/// Parses the expressions of one stage or filter, and counts them against the limits.
pub struct Parser<'a> {
    context: &'a Context,
    /// The names of the variables that a scope will have at the current point of the expression.
    variable_names: Vec<Vec<u8>>,
    /// The number of regular expressions so far.
    patterns: usize,
}

impl<'a> Parser<'a> {
    pub fn new(context: &'a Context) -> Self {
        Parser {
            context,
            variable_names: vec![b"ROOT".to_vec()],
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
                Box::new(Expression::Variable(ROOT_VARIABLE)),
                path::parse_strictly(path)?,
            )),
            (kind::ARRAY, _) => self
                .positional_arguments(expression, 0, usize::MAX)
                .map(Expression::Array),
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
        let index = self
            .variable_names
            .iter()
            .rposition(|defined| defined == name.as_bytes());
        if let Some(index) = index {
            return Ok(Expression::Variable(index));
        }
        if let Some(value) = self.context.variables.get(name.as_bytes()) {
            return Ok(Expression::Constant(value.clone()));
        }

        match name {
            "CURRENT" => Ok(Expression::Variable(ROOT_VARIABLE)),
            "REMOVE" => Ok(Expression::Constant(Value::missing())),
            "NOW" | "CLUSTER_TIME" | "USER_ROLES" => Err(unsupported(format!("$${name}"), "write its value")),
            "IDX" => Err(unsupported("$$IDX", "map over a $range")),
            _ => Err(invalid(format!("the variable {} is not defined", quoted(name)))),
        }
    }

    fn operator(&mut self, operator: Element<'_>) -> Result<Expression> {
        match operator.name {
            b"$literal" | b"$const" => Ok(Expression::Constant(operator.into())),
            b"$and" => self.positional_arguments(operator, 0, usize::MAX).map(Expression::And),
            b"$or" => self.positional_arguments(operator, 0, usize::MAX).map(Expression::Or),
            b"$ifNull" => self
                .positional_arguments(operator, 2, usize::MAX)
                .map(Expression::IfNull),
            b"$cond" => {
                let [condition, then, other] = match list(operator).as_deref() {
                    Ok(&[condition, then, other]) => [condition, then, other].map(Some),
                    _ => named_arguments(operator, ["if", "then", "else"], 3)?,
                };
                Ok(Expression::Switch(vec![
                    (self.argument(condition)?, self.argument(then)?),
                    (always_true(), self.argument(other)?),
                ]))
            }
            b"$switch" => self.parse_switch(operator),
            b"$let" => self.parse_let(operator),
            b"$map" => self.parse_map(operator),
            b"$filter" => self.parse_filter(operator),
            b"$reduce" => self.parse_reduce(operator),
            b"$regexMatch" => self.parse_regex_match(operator),
            // Drawing a number rejects `$rand` at once in a context without random numbers.
            b"$rand" => self.context.random().and_then(|_| self.call(operator)),
            _ => self.call(operator),
        }
    }

    fn parse_switch(&mut self, operator: Element<'_>) -> Result<Expression> {
        let [branch_list, default] = named_arguments(operator, ["branches", "default"], 1)?;
        let branch_list = branch_list.ok_or_else(|| missing_argument(operator, "branches"))?;

        let mut branches = Vec::new();
        for branch in list(branch_list)? {
            // Errors quote the name, which would otherwise be an index of the array.
            let branch = Element {
                name: b"a branch of $switch",
                ..branch
            };
            let [case, then] = named_arguments(branch, ["case", "then"], 2)?;
            branches.push((self.argument(case)?, self.argument(then)?));
        }
        if default.is_some() {
            branches.push((always_true(), self.argument(default)?));
        }
        Ok(Expression::Switch(branches))
    }

    fn parse_let(&mut self, operator: Element<'_>) -> Result<Expression> {
        let [variables, body] = named_arguments(operator, ["vars", "in"], 2)?;
        let variables = variables.ok_or_else(|| missing_argument(operator, "vars"))?;

        let mut names = Vec::new();
        let mut values = Vec::new();
        for variable in members(document_argument(variables)?)? {
            names.push(variable_name(variable.name)?);
            values.push(self.expression(variable)?);
        }
        Ok(Expression::Let(values, Box::new(self.body(names, body)?)))
    }

    fn parse_map(&mut self, operator: Element<'_>) -> Result<Expression> {
        let [input, body, name] = named_arguments(operator, ["input", "in", "as"], 2)?;
        Ok(Expression::Map {
            input: Box::new(self.argument(input)?),
            body: Box::new(self.body(vec![item_name(name)?], body)?),
        })
    }

    fn parse_filter(&mut self, operator: Element<'_>) -> Result<Expression> {
        let [input, condition, name, limit] = named_arguments(operator, ["input", "cond", "as", "limit"], 2)?;
        Ok(Expression::Filter {
            condition: Box::new(self.body(vec![item_name(name)?], condition)?),
            input: Box::new(self.argument(input)?),
            limit: Box::new(self.argument(limit)?),
        })
    }

    fn parse_reduce(&mut self, operator: Element<'_>) -> Result<Expression> {
        let [input, initial, body] = named_arguments(operator, ["input", "initialValue", "in"], 3)?;
        Ok(Expression::Reduce {
            body: Box::new(self.body(vec![b"value".to_vec(), b"this".to_vec()], body)?),
            input: Box::new(self.argument(input)?),
            initial: Box::new(self.argument(initial)?),
        })
    }

    fn parse_regex_match(&mut self, operator: Element<'_>) -> Result<Expression> {
        let [input, regex, options] = named_arguments(operator, ["input", "regex", "options"], 2)?;
        let (Expression::Constant(regex), Expression::Constant(options)) =
            (self.argument(regex)?, self.argument(options)?)
        else {
            return Err(unsupported(
                "a computed pattern in $regexMatch",
                "write it as a constant",
            ));
        };

        self.patterns += 1;
        check_limit(self.patterns, limits::FILTER_MAX_PATTERNS, "regular expressions")?;

        let options = if options.is_nullish() { "" } else { options.text()? };
        let pattern = match value::regex(regex.element()) {
            Some((source, flags)) => Pattern::compile(source, &[flags, options.as_bytes()].concat())?,
            None => Pattern::compile(regex.text()?.as_bytes(), options.as_bytes())?,
        };
        Ok(Expression::Matches(Box::new(self.argument(input)?), Box::new(pattern)))
    }

    /// Parses an operator from the table [`OPERATORS`].
    fn call(&mut self, operator: Element<'_>) -> Result<Expression> {
        let Some((name, arguments, function)) = OPERATORS.iter().find(|(name, ..)| name.as_bytes() == operator.name)
        else {
            return Err(unsupported(
                format!("the expression {}", quoted(operator.name)),
                ON_A_SERVER,
            ));
        };

        let arguments = match *arguments {
            Arguments::Listed(least, most) => self.positional_arguments(operator, least, most)?,
            Arguments::Named(names, required) => self.arguments_by_name(operator, names, required)?,
            Arguments::Date if operator.kind == kind::DOCUMENT && !value::is_operator(operator) => {
                self.arguments_by_name(operator, &["date", "timezone"], 1)?
            }
            Arguments::Date => self.positional_arguments(operator, 1, 1)?,
        };
        Ok(Expression::Call(name, *function, arguments))
    }

    fn arguments_by_name(&mut self, operator: Element<'_>, names: &[&str], required: usize) -> Result<Vec<Expression>> {
        let mut found = vec![None; names.len()];
        find_arguments(&mut found, operator, names, required)?;

        // For a function, the missing value means that an option was left out. So an option that is given, but evaluates to
        // the missing value, is passed as null.
        let mut arguments = Vec::new();
        for (argument, name) in found.into_iter().zip(names) {
            let expression = self.argument(argument)?;
            arguments.push(if argument.is_none() {
                expression
            } else if name.starts_with("on") {
                // `onNull` and `onError` may yield the missing value as their result. A document around it tells that from an
                // option that was left out.
                Expression::Document(vec![(b"value".to_vec(), expression)])
            } else {
                Expression::IfNull(vec![expression, Expression::Constant(Value::null())])
            });
        }
        Ok(arguments)
    }

    /// The arguments in an array, or a single one without it.
    fn positional_arguments(&mut self, operator: Element<'_>, least: usize, most: usize) -> Result<Vec<Expression>> {
        let arguments = operator.array().map_or(Ok(vec![operator]), members)?;
        match arguments.len() {
            count if count < least => Err(argument_error(
                operator,
                &format!("{least} or more arguments, not {count}"),
            )),
            count if count > most => Err(argument_error(
                operator,
                &format!("{most} or fewer arguments, not {count}"),
            )),
            _ => arguments
                .into_iter()
                .map(|argument| self.expression(argument))
                .collect(),
        }
    }

    /// Parses an argument; one that is left out becomes the missing value.
    fn argument(&mut self, argument: Option<Element<'_>>) -> Result<Expression> {
        argument.map_or(Ok(Expression::Constant(Value::missing())), |argument| {
            self.expression(argument)
        })
    }

    /// Parses an expression in which further `variables` are bound.
    fn body(&mut self, variables: Vec<Vec<u8>>, body: Option<Element<'_>>) -> Result<Expression> {
        let outer = self.variable_names.len();
        self.variable_names.extend(variables);
        let body = self.argument(body);
        self.variable_names.truncate(outer);
        body
    }
}

/// The condition of a last branch, such as `else` or `default`.
fn always_true() -> Expression {
    Expression::Constant(true.into())
}

/// The name of the variable for each item, from the argument `as`.
fn item_name(argument: Option<Element<'_>>) -> Result<Vec<u8>> {
    match argument {
        Some(name) => variable_name(name.text().unwrap_or_default()),
        None => Ok(b"this".to_vec()),
    }
}

/// The argument of a stage that takes exactly one, such as `size` in `{$sample: {size: 3}}`.
pub fn only_argument<'a>(stage: Element<'a>, name: &str) -> Result<Element<'a>> {
    let [argument] = named_arguments(stage, [name], 0)?;
    argument.ok_or_else(|| missing_argument(stage, name))
}

fn missing_argument(operator: Element<'_>, name: &str) -> QueryError {
    argument_error(operator, &format!("the field {name:?}"))
}

/// The arguments of an operator or stage by their names, of which the first `required` must be there.
pub fn named_arguments<'a, const N: usize>(
    operator: Element<'a>,
    names: [&str; N],
    required: usize,
) -> Result<[Option<Element<'a>>; N]> {
    let mut found = [None; N];
    find_arguments(&mut found, operator, &names, required)?;
    Ok(found)
}

/// Sets `found[i]` to the argument called `names[i]`. Fails for any other argument, or if one of the first `required` is absent.
fn find_arguments<'a>(
    found: &mut [Option<Element<'a>>],
    operator: Element<'a>,
    names: &[&str],
    required: usize,
) -> Result<()> {
    for argument in members(document_argument(operator)?)? {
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
        Some(index) => Err(missing_argument(operator, names[index])),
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
