//! Parses a projection into a tree of rules. `{"a.b": 1}` and `{a: {b: 1}}` give the same tree.
//!
//! A projection is an *inclusion*, which drops the fields that it does not name, or an *exclusion*, which keeps them. If any
//! field turns out to be an expression, the tree is discarded, and [`Computed`] parses the whole projection.

use headwater_model::limits;
use headwater_oplog::raw::{Element, kind};

use super::{Computed, Form, Plain, Rule, Rules};
use crate::error::{Result, check_limit, invalid, quoted, unsupported};
use crate::path::{self, DBREF_FIELDS};
use crate::value::{self, members};
use crate::{Context, filter};

pub(super) fn projection(specification: &[u8], context: &Context) -> Result<Form> {
    let mut parser = Parser {
        filters: filter::Parser::new(context),
        path: Vec::new(),
        parts: 0,
        is_inclusion: None,
        has_slice: false,
        has_expression: false,
        elem_match_fields: Vec::new(),
    };
    let mut rules = Rules::new();
    parser.fields(specification, &mut rules)?;

    if parser.has_expression {
        if parser.has_slice || !parser.elem_match_fields.is_empty() {
            let what = "a computed field beside $slice or $elemMatch";
            return Err(unsupported(what, "use the expressions $slice and $filter"));
        }
        return Computed::parse(specification, false, context).map(Form::Computed);
    }

    // The fields other than `_id` decide between inclusion and exclusion. If none has 1 or 0, `_id` and the operators do.
    let includes_id = matches!(rules.get(&b"_id"[..]), Some(Rule::Include));
    let includes_matches = !parser.has_slice && !parser.elem_match_fields.is_empty();
    let is_inclusion = parser.is_inclusion.unwrap_or(includes_id || includes_matches);
    rules.entry(b"_id".to_vec()).or_insert(Rule::Include);
    Ok(Form::Plain(Plain {
        rules,
        is_inclusion,
        elem_match_fields: parser.elem_match_fields,
        collation: context.collation.clone(),
    }))
}

struct Parser<'a> {
    filters: filter::Parser<'a>,
    /// The path of the current field.
    path: Vec<String>,
    /// The number of parts in all paths so far.
    parts: usize,
    /// Whether the fields other than `_id` are included or excluded.
    is_inclusion: Option<bool>,
    has_slice: bool,
    has_expression: bool,
    elem_match_fields: Vec<String>,
}

impl Parser<'_> {
    fn fields(&mut self, fields: &[u8], rules: &mut Rules) -> Result<()> {
        let depth = self.path.len();
        for field in members(fields)? {
            if field.name.ends_with(b".$") {
                return Err(unsupported(
                    format!("the positional operator $ in {}", quoted(field.name)),
                    "use $elemMatch",
                ));
            }

            let parts = path::parse_strictly(field.name)?;
            self.parts += parts.len();
            self.path.extend_from_slice(&parts);
            check_limit(self.parts, limits::FILTER_MAX_CONDITIONS, "fields in the projection")?;
            check_limit(self.path.len(), limits::FILTER_MAX_DEPTH, "parts in a path")?;

            let rule = self.rule(field)?;
            self.insert(rules, &parts, rule, field)?;
            self.path.truncate(depth);
        }
        Ok(())
    }

    /// Inserts a rule at a path below `rules`; without a rule, those of the nested projection in `field`.
    fn insert(&mut self, rules: &mut Rules, path: &[String], rule: Option<Rule>, field: Element<'_>) -> Result<()> {
        let Some((name, rest)) = path.split_first() else {
            return self.fields(field.value, rules);
        };
        let name = name.as_bytes().to_vec();
        match rule {
            Some(rule) if rest.is_empty() => {
                if rules.insert(name, rule).is_none() {
                    return Ok(());
                }
            }
            rule => {
                if let Rule::Nested(inner) = rules.entry(name).or_insert(Rule::Nested(Rules::new())) {
                    return self.insert(inner, rest, rule, field);
                }
            }
        }

        Err(invalid(format!(
            "{} overlaps another path of the projection: keep one of them",
            self.quoted_path()
        )))
    }

    /// The rule of a field, or `None` if its value is a nested projection.
    fn rule(&mut self, field: Element<'_>) -> Result<Option<Rule>> {
        if field.kind == kind::BOOL || value::is_number(field) {
            let includes = value::is_truthy(field);
            if self.path != ["_id"] && *self.is_inclusion.get_or_insert(includes) != includes {
                return Err(invalid(format!(
                    "the projection mixes 1 and 0 at {}: only _id may differ",
                    self.quoted_path()
                )));
            }
            return Ok(Some(if includes { Rule::Include } else { Rule::Exclude }));
        }

        let Some(inner) = field.document() else {
            return Ok(Some(self.mark_computed()));
        };
        match members(inner)?[..] {
            [first, ..] if !first.name.starts_with(b"$") || DBREF_FIELDS.contains(&first.name) => Ok(None),
            [operator] => self.operator(operator).map(Some),
            _ => Err(invalid(format!(
                "the projection of {} needs fields or one operator",
                self.quoted_path()
            ))),
        }
    }

    fn operator(&mut self, operator: Element<'_>) -> Result<Rule> {
        let arguments = operator.array().map_or(Ok(Vec::new()), members)?;
        // `{$slice: [1, 2]}` is the operator of projections; `{$slice: ["$a", 2]}`, with an input, is the expression.
        let has_input = arguments.first().is_some_and(|first| !value::is_number(*first));
        match (operator.name, &self.path[..]) {
            (b"$slice", _) if !has_input => {
                self.has_slice = true;
                slice(operator)
            }
            (b"$elemMatch", [name]) => {
                self.elem_match_fields.push(name.clone());
                self.filters.element_match(operator).map(Rule::FirstMatch)
            }
            (b"$elemMatch", _) => Err(invalid(format!(
                "$elemMatch projects only top-level fields, not {}",
                self.quoted_path()
            ))),
            _ => Ok(self.mark_computed()),
        }
    }

    /// Notes that the projection has an expression, so that [`Computed`] parses all of it again. Returns a placeholder.
    fn mark_computed(&mut self) -> Rule {
        self.has_expression = true;
        Rule::Include
    }

    fn quoted_path(&self) -> String {
        quoted(self.path.join("."))
    }
}

/// Parses `$slice`: `3` keeps the first three elements, `-3` the last three, and `[1, 3]` three after the first.
fn slice(operator: Element<'_>) -> Result<Rule> {
    let listed = operator.array().map_or(Ok(Vec::new()), members)?;
    let listed: Vec<_> = listed.into_iter().map(value::truncated).collect();
    let (skip, limit) = match (value::truncated(operator), &listed[..]) {
        (Some(count), _) => (count.min(0), count),
        (_, &[Some(skip), Some(limit @ 1..)]) => (skip, limit),
        _ => {
            return Err(unsupported(
                "this argument of $slice",
                "write a count, or [skip, count] with a count above 0",
            ));
        }
    };
    Ok(Rule::Slice {
        skip,
        limit: limit.unsigned_abs() as usize,
    })
}
