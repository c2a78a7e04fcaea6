//! The stages that need all of their input before they have a result.

use std::collections::BTreeMap;
use std::iter;

use bytes::Bytes;
use headwater_oplog::DocumentKey;
use headwater_oplog::raw::{self, Element, kind};

use super::{Produced, document_value, integer_at_least, text};
use crate::error::{ON_A_SERVER, Result, invalid, quoted, unsupported};
use crate::expression::accumulator::{Accumulator, Method};
use crate::expression::{Expression, Parser, Scope, VALUE_OVERHEAD, only_argument};
use crate::owned::Value;
use crate::value::{argument_error, document_argument, members};
use crate::{Context, Sort, SortKey, Sorted, path};

/// `$sort`, `$sample`, `$group`, `$count` or `distinct`, with what it holds so far.
pub struct Collector {
    state: State,
    context: Context,
}

enum State {
    /// `$sample` has no `Sort`: it gives each document a random key.
    Sort(Option<Sort>, Sorted),
    Group(Groups),
    /// A path, its values, and their memory.
    Distinct(Vec<String>, BTreeMap<DocumentKey, Value>, usize),
}

#[derive(Default)]
struct Groups {
    /// The expression by which documents are grouped. `$count` has none.
    id: Option<Expression>,
    fields: Vec<GroupField>,
    /// The `_id` of each group and one accumulator for each field, by the key of the `_id`.
    groups: BTreeMap<DocumentKey, (Value, Vec<Accumulator>)>,
    bytes: usize,
}

/// A field of a group's result, such as `total: {$sum: "$price"}`.
struct GroupField {
    name: Vec<u8>,
    method: Method,
    argument: Expression,
}

impl Collector {
    /// A sort, of which the later stages may need only the first documents.
    pub fn sorting(sort: Sort, needed: Option<u64>, context: &Context) -> Collector {
        let state = State::Sort(Some(sort), Sorted::new(needed.unwrap_or(u64::MAX)));
        Collector {
            state,
            context: context.clone(),
        }
    }

    /// A collector that produces one document, with the different values on a path in `values`.
    pub fn distinct(key: &str, context: &Context) -> Result<Collector> {
        let state = State::Distinct(path::parse(key.as_bytes())?, BTreeMap::new(), 0);
        Ok(Collector {
            state,
            context: context.clone(),
        })
    }

    /// A collector that produces a document with the number of documents in the field `name`, unless there are none.
    pub fn counting(name: &str, context: &Context) -> Result<Collector> {
        let fields = vec![counter(path::field_name(name.as_bytes())?)];
        Ok(Collector {
            state: State::Group(Groups {
                fields,
                ..Groups::default()
            }),
            context: context.clone(),
        })
    }

    pub(super) fn parse(stage: Element<'_>, context: &Context) -> Result<Collector> {
        let state = match stage.name {
            b"$count" if stage.str() == Some("_id") => return Err(argument_error(stage, "a name other than _id")),
            b"$count" => return Collector::counting(text(Some(stage))?, context),
            b"$sample" => {
                let size = only_argument(stage, "size")?;
                State::Sort(None, Sorted::new(integer_at_least(size, 0)?))
            }
            b"$sortByCount" => State::Group(Groups {
                id: Some(Expression::parse(stage, context)?),
                fields: vec![counter(b"count".to_vec())],
                ..Groups::default()
            }),
            _ => State::Group(Groups::parse(stage, context)?),
        };
        Ok(Collector {
            state,
            context: context.clone(),
        })
    }

    /// Takes a document, and returns the memory that it holds now.
    pub fn push(&mut self, document: Bytes) -> Result<usize> {
        match &mut self.state {
            State::Sort(sort, sorted) => {
                let key = match sort {
                    Some(sort) => sort.key(&document)?,
                    None => SortKey {
                        low: self.context.random()?.to_le_bytes().to_vec(),
                        inexact: None,
                    },
                };
                sorted.add(key, &document);
                Ok(sorted.bytes())
            }
            State::Group(groups) => groups.push(document_value(document), &self.context),
            State::Distinct(path, values, bytes) => {
                let mut found = Vec::new();
                document_value(document).collect_values(path, &mut found)?;
                for value in found {
                    values
                        .entry(value.key(&self.context.collation)?)
                        .or_insert_with_key(|key| {
                            *bytes += entry_bytes(key, &value);
                            value.deep_copy()
                        });
                }
                Ok(*bytes)
            }
        }
    }

    /// The results.
    pub fn finish(self) -> Produced {
        match self.state {
            State::Sort(_, mut sorted) => {
                Box::new(iter::from_fn(move || sorted.pop().transpose()).map(|document| document.map(Bytes::from)))
            }
            State::Group(mut groups) => Box::new(iter::from_fn(move || {
                let (_, (id, accumulators)) = groups.groups.pop_first()?;
                let values: Result<Vec<_>> = accumulators.into_iter().map(Accumulator::finish).collect();
                Some(values.and_then(|values| groups.result(id, values)))
            })),
            State::Distinct(_, values, _) => Box::new(iter::once_with(|| {
                Ok(Value::document([("values", Value::array(values.into_values())?)])?.bytes)
            })),
        }
    }

    /// Whether its results depend on the order of its input.
    pub fn shows_order(&self) -> bool {
        let is_ordered = |field: &GroupField| {
            matches!(
                field.method,
                Method::First | Method::Last | Method::Push | Method::Merge
            )
        };
        matches!(&self.state, State::Group(groups) if groups.fields.iter().any(is_ordered))
    }

    /// The result for `count` documents, one or more, if it depends on nothing but their number.
    pub fn result_for_count(&self, count: u64) -> Option<Bytes> {
        let State::Group(groups) = &self.state else { return None };
        let id = match &groups.id {
            None => Value::missing(),
            Some(Expression::Constant(id)) => id.clone().or_null(),
            Some(_) => return None,
        };

        for GroupField { method, argument, .. } in &groups.fields {
            let Expression::Constant(term) = argument else {
                return None;
            };
            let is_counter = *method == Method::Sum && term.kind == kind::INT32 && term.small_integer() == Ok(1);
            if !is_counter {
                return None;
            }
        }
        groups.result(id, iter::repeat(Value::narrowest(count as i64))).ok()
    }
}

impl Groups {
    fn parse(stage: Element<'_>, context: &Context) -> Result<Groups> {
        let mut groups = Groups::default();
        let mut parser = Parser::new(context);
        for field in members(document_argument(stage)?)? {
            let name = path::field_name(field.name)?;
            match field.document().map_or(Ok(Vec::new()), members)?[..] {
                _ if name == b"_id" => groups.id = Some(parser.expression(field)?),
                [count] if count.name == b"$count" && count.value == raw::EMPTY_DOCUMENT => {
                    groups.fields.push(counter(name))
                }
                [operator] if operator.kind != kind::ARRAY => {
                    let unknown = || unsupported(format!("the accumulator {}", quoted(operator.name)), ON_A_SERVER);
                    let method = Method::from_name(operator.name).ok_or_else(unknown)?;
                    let argument = parser.expression(operator)?;
                    groups.fields.push(GroupField { name, method, argument });
                }
                _ => {
                    return Err(invalid(format!(
                        "{} in $group needs one accumulator with one argument",
                        quoted(name)
                    )));
                }
            }
        }

        if groups.id.is_none() {
            return Err(argument_error(stage, "an _id"));
        }
        Ok(groups)
    }

    fn push(&mut self, document: Value, context: &Context) -> Result<usize> {
        let mut scope = Scope::new(document, context);
        let id = match &self.id {
            None => Value::missing(),
            // The server treats the only field of an _id like a plain _id: if its value is missing, it becomes null.
            Some(Expression::Document(fields)) if fields.len() == 1 => {
                Value::document([(&fields[0].0, scope.evaluate(&fields[0].1)?.or_null())])?
            }
            Some(id) => scope.evaluate(id)?.or_null(),
        };

        let key = id.key(&context.collation)?;
        let (_, accumulators) = self.groups.entry(key).or_insert_with_key(|key| {
            self.bytes += entry_bytes(key, &id) + self.fields.len() * size_of::<Accumulator>();
            let accumulators = self.fields.iter().map(|field| Accumulator::new(field.method));
            (id.deep_copy(), accumulators.collect())
        });

        for (accumulator, field) in accumulators.iter_mut().zip(&self.fields) {
            self.bytes -= accumulator.bytes;
            accumulator.push(&scope.evaluate(&field.argument)?, &context.collation)?;
            self.bytes += accumulator.bytes;
        }
        Ok(self.bytes)
    }

    fn result(&self, id: Value, values: impl IntoIterator<Item = Value>) -> Result<Bytes> {
        let fields = self.fields.iter().map(|field| &field.name[..]).zip(values);
        Ok(Value::document(iter::once((&b"_id"[..], id)).chain(fields))?.bytes)
    }
}

/// The field `name: {$sum: 1}`.
fn counter(name: Vec<u8>) -> GroupField {
    GroupField {
        name,
        method: Method::Sum,
        argument: Expression::Constant(1.into()),
    }
}

fn entry_bytes(key: &DocumentKey, value: &Value) -> usize {
    key.0.len() + value.bytes.len() + 2 * VALUE_OVERHEAD
}
