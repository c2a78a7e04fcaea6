//! Projections with computed fields, and `$addFields`.

use std::collections::BTreeMap;

use headwater_model::limits;
use headwater_oplog::raw::{self, BsonError, Element, kind};
use headwater_oplog::validate;

use crate::error::{Result, check_limit, invalid, quoted};
use crate::expression::{Expression, Parser, Scope};
use crate::owned::Value;
use crate::value::{self, members};
use crate::{Context, path};

#[derive(Clone, Debug)]
pub struct Computed {
    root: Node,
    /// True for `$addFields`, where fields without a rule stay, and where 1 and 0 are values instead of "include" and "exclude".
    is_add_fields: bool,
    context: Context,
}

/// The rules for the fields of one document.
#[derive(Clone, Debug, Default)]
struct Node {
    /// In the order of the query, in which new fields are appended.
    rules: Vec<(String, Rule)>,
    index_by_name: BTreeMap<Vec<u8>, usize>,
    /// Whether a rule in or below this node computes.
    computes: bool,
}

#[derive(Clone, Debug)]
enum Rule {
    Include,
    Exclude,
    Compute(Expression),
    Nested(Node),
}

impl Computed {
    pub fn parse(specification: &[u8], is_add_fields: bool, context: &Context) -> Result<Computed> {
        let mut leaves = Vec::new();
        flatten(specification, &[], &mut leaves)?;

        let mut root = Node::default();
        let mut parser = Parser::new(context);
        for (path, leaf) in leaves {
            let invalid_path = |problem| invalid(format!("{} {problem}", quoted(path.join("."))));
            let rule = match leaf {
                _ if !is_add_fields && leaf.document() == Some(&raw::EMPTY_DOCUMENT) => {
                    return Err(invalid_path("has an empty projection: use $literal"));
                }
                _ if is_add_fields || !is_flag(leaf) => Rule::Compute(parser.expression(leaf)?),
                _ if value::is_truthy(leaf) => Rule::Include,
                _ if path == ["_id"] => Rule::Exclude,
                _ => return Err(invalid_path("is excluded beside a computed field: only _id may be")),
            };
            if !root.insert(&path, rule) {
                return Err(invalid_path("overlaps another path: keep one of them"));
            }
        }

        // `_id` is included by default. This does nothing if it has a rule already.
        root.insert(&["_id".to_owned()], Rule::Include);
        Ok(Computed {
            root,
            is_add_fields,
            context: context.clone(),
        })
    }

    /// Whether a projection has anything but 1 and 0.
    pub fn is_needed_for(specification: &[u8]) -> Result<bool> {
        let mut leaves = Vec::new();
        flatten(specification, &[], &mut leaves)?;
        Ok(leaves.iter().any(|(_, leaf)| !is_flag(*leaf)))
    }

    pub fn apply(&self, document: Value) -> Result<Value> {
        let mut scope = Scope::new(document.clone(), &self.context);
        let result = self.apply_node(&self.root, &document, &mut scope, 0)?;
        // `$reduce` can nest deeper than any stored document, and readers of the result recurse.
        validate::document(&result.bytes)?;
        Ok(result)
    }

    /// Applies the rules of a node to a document, or to each item of an array.
    fn apply_node(&self, node: &Node, value: &Value, scope: &mut Scope<'_>, depth: usize) -> Result<Value> {
        if depth >= limits::BSON_MAX_DEPTH {
            return Err(BsonError::TooDeep.into());
        }

        let existing_fields = match value.kind {
            kind::ARRAY => {
                let mut items = Vec::new();
                for item in value.items()? {
                    let item = self.apply_node(node, &item, scope, depth + 1)?;
                    scope.charge(item.bytes.len())?;
                    items.push(item);
                }
                return Value::array(items.into_iter().filter(|item| !item.is_missing()));
            }
            kind::DOCUMENT => value.fields()?,
            // A scalar or a missing value is replaced by a document with the computed fields.
            _ if node.computes => Vec::new(),
            _ => return Ok(Value::missing()),
        };

        let mut apply = |rule: &Rule, value| match rule {
            Rule::Include => Ok(value),
            Rule::Exclude => Ok(Value::missing()),
            Rule::Compute(expression) => scope.evaluate(expression),
            Rule::Nested(inner) => self.apply_node(inner, &value, scope, depth + 1),
        };
        let mut fields = Vec::new();
        let mut is_applied = vec![false; node.rules.len()];
        for (name, value) in existing_fields {
            let index = node.index_by_name.get(name).copied();
            match index.map(|index| (index, &node.rules[index].1)) {
                // A projection drops a field without a rule, and moves a computed one to the end.
                None | Some((_, Rule::Compute(_))) if !self.is_add_fields => {}
                None => fields.push((name, value)),
                Some((index, rule)) => {
                    is_applied[index] = true;
                    fields.push((name, apply(rule, value)?));
                }
            }
        }

        // The remaining rules append their fields.
        for ((name, rule), _) in node.rules.iter().zip(is_applied).filter(|(_, is_applied)| !is_applied) {
            fields.push((name.as_bytes(), apply(rule, Value::missing())?));
        }
        Value::document(fields)
    }
}

impl Node {
    /// Adds a rule. Returns `false` if its path overlaps that of another rule.
    fn insert(&mut self, path: &[String], rule: Rule) -> bool {
        let Some((name, rest)) = path.split_first() else {
            return false;
        };
        self.computes |= matches!(rule, Rule::Compute(_));

        let index = *self
            .index_by_name
            .entry(name.as_bytes().to_vec())
            .or_insert(self.rules.len());
        if index == self.rules.len() {
            if rest.is_empty() {
                self.rules.push((name.clone(), rule));
                return true;
            }
            self.rules.push((name.clone(), Rule::Nested(Node::default())));
        }
        match &mut self.rules[index].1 {
            Rule::Nested(inner) => inner.insert(rest, rule),
            _ => false,
        }
    }
}

/// Whether a value of a projection means "include" or "exclude".
fn is_flag(leaf: Element<'_>) -> bool {
    leaf.kind == kind::BOOL || value::is_number(leaf)
}

/// Lists the values of a nested specification with their whole paths.
fn flatten<'a>(fields: &'a [u8], prefix: &[String], leaves: &mut Vec<(Vec<String>, Element<'a>)>) -> Result<()> {
    for field in members(fields)? {
        let path = [prefix, &path::parse_strictly(field.name)?].concat();
        check_limit(path.len(), limits::FILTER_MAX_DEPTH, "parts in a path")?;
        check_limit(leaves.len(), limits::FILTER_MAX_CONDITIONS, "fields in the projection")?;
        match field.document() {
            Some(inner) if inner != raw::EMPTY_DOCUMENT && !value::is_operator(field) => flatten(inner, &path, leaves)?,
            _ => leaves.push((path, field)),
        }
    }
    Ok(())
}
