//! Projections: their parsed form and its application.

mod computed;
mod parse;

use std::collections::BTreeMap;

use bson::RawDocument;
use headwater_model::limits;
use headwater_oplog::raw::{self, BsonError, Element, Writer, kind};

pub(crate) use self::computed::Computed;
use crate::error::Result;
use crate::filter::ElementMatch;
use crate::owned::Value;
use crate::{Collation, Context, value};

/// A choice of fields, as in the `find` command.
#[derive(Clone, Debug)]
pub struct Projection(Form);

#[derive(Clone, Debug)]
enum Form {
    Plain(Plain),
    Computed(Computed),
}

/// A projection without expressions.
#[derive(Clone, Debug)]
struct Plain {
    rules: Rules,
    /// Whether fields without a rule are left out.
    is_inclusion: bool,
    /// The fields with `$elemMatch`, in the order in which an inclusion writes them after all others.
    elem_match_fields: Vec<String>,
    collation: Collation,
}

/// The rules for the fields of a document, by name.
type Rules = BTreeMap<Vec<u8>, Rule>;

#[derive(Clone, Debug)]
enum Rule {
    Include,
    Exclude,
    /// A negative `skip` counts from the end.
    Slice {
        skip: i64,
        limit: usize,
    },
    FirstMatch(ElementMatch),
    Nested(Rules),
}

/// Where a value is in its document.
#[derive(Clone, Copy, Default)]
struct Nesting {
    depth: usize,
    /// Whether the path leads through an array that is directly in another. `$slice` does not apply there.
    in_nested_array: bool,
}

impl Projection {
    /// Parses a projection. The empty document keeps all fields.
    pub fn parse(projection: &RawDocument, collation: &Collation) -> Result<Projection> {
        Projection::parse_in(projection, &Context::new(collation))
    }

    /// Like [`Projection::parse`], with the version and the variables of a context.
    pub fn parse_in(projection: &RawDocument, context: &Context) -> Result<Projection> {
        parse::projection(value::validate_query(projection)?, context).map(Projection)
    }

    /// The projected document.
    pub fn apply(&self, document: &[u8]) -> Result<Vec<u8>> {
        match &self.0 {
            Form::Plain(plain) => plain.apply(document),
            Form::Computed(computed) => Ok(computed
                .apply(Value::new(kind::DOCUMENT, document.to_vec()))?
                .bytes
                .into()),
        }
    }
}

impl Plain {
    fn apply(&self, document: &[u8]) -> Result<Vec<u8>> {
        let mut out = Vec::new();
        let writer = Writer::begin(&mut out);
        self.write_fields(&mut out, document, &self.rules, Nesting::default())?;

        if self.is_inclusion {
            for name in &self.elem_match_fields {
                if let Some(field) = raw::find(document, name)?
                    && let Some(Rule::FirstMatch(wanted)) = self.rules.get(name.as_bytes())
                {
                    self.write_first_match(&mut out, field, wanted)?;
                }
            }
        }

        writer.end(&mut out)?;
        Ok(out)
    }

    fn write_fields(&self, out: &mut Vec<u8>, document: &[u8], rules: &Rules, nesting: Nesting) -> Result<()> {
        for field in raw::elements(document) {
            let field = field?;
            match rules.get(field.name) {
                Some(Rule::Slice { skip, limit }) if field.kind == kind::ARRAY && !nesting.in_nested_array => {
                    let distance = skip.unsigned_abs() as usize;
                    let start = if *skip < 0 {
                        value::length(field.value)?.saturating_sub(distance)
                    } else {
                        distance
                    };
                    write_array(out, field.name, raw::elements(field.value).skip(start).take(*limit))?;
                }
                Some(Rule::Include | Rule::Slice { .. }) => raw::element(out, field),
                Some(Rule::Exclude) => {}
                Some(Rule::Nested(rules)) if value::container(field).is_some() => {
                    raw::name(out, field.kind, field.name);
                    self.write_container(out, field, rules, nesting)?;
                }
                // An inclusion drops all other fields here. `apply` appends those with `$elemMatch` afterwards.
                _ if self.is_inclusion => {}
                Some(Rule::FirstMatch(wanted)) => self.write_first_match(out, field, wanted)?,
                Some(Rule::Nested(_)) | None => raw::element(out, field),
            }
        }
        Ok(())
    }

    fn write_container(
        &self,
        out: &mut Vec<u8>,
        container: Element<'_>,
        rules: &Rules,
        mut nesting: Nesting,
    ) -> Result<()> {
        nesting.depth += 1;
        if nesting.depth >= limits::BSON_MAX_DEPTH {
            return Err(BsonError::TooDeep.into());
        }

        let writer = Writer::begin(out);
        match container.kind {
            kind::ARRAY => self.write_elements(out, container.value, rules, nesting)?,
            _ => self.write_fields(out, container.value, rules, nesting)?,
        }
        Ok(writer.end(out)?)
    }

    /// Applies the rules to each element of an array. A scalar has no fields, so an inclusion drops it and an exclusion keeps it.
    fn write_elements(&self, out: &mut Vec<u8>, array: &[u8], rules: &Rules, nesting: Nesting) -> Result<()> {
        let is_scalar = |element: Element<'_>| value::container(element).is_none();
        let kept = raw::elements(array).filter(|element| !(self.is_inclusion && element.is_ok_and(is_scalar)));
        for (index, element) in kept.enumerate() {
            let element = element?;
            raw::index(out, element.kind, index);
            if is_scalar(element) {
                out.extend_from_slice(element.value);
            } else {
                let in_nested_array = nesting.in_nested_array || element.kind == kind::ARRAY;
                self.write_container(
                    out,
                    element,
                    rules,
                    Nesting {
                        in_nested_array,
                        ..nesting
                    },
                )?;
            }
        }
        Ok(())
    }

    fn write_first_match(&self, out: &mut Vec<u8>, field: Element<'_>, wanted: &ElementMatch) -> Result<()> {
        wanted
            .first(field, &self.collation)?
            .map_or(Ok(()), |first| write_array(out, field.name, [Ok(first)]))
    }
}

fn write_array<'a>(
    out: &mut Vec<u8>,
    name: &[u8],
    elements: impl IntoIterator<Item = std::result::Result<Element<'a>, BsonError>>,
) -> Result<()> {
    raw::name(out, kind::ARRAY, name);
    let writer = Writer::begin(out);
    for (index, element) in elements.into_iter().enumerate() {
        let element = element?;
        raw::index(out, element.kind, index);
        out.extend_from_slice(element.value);
    }
    Ok(writer.end(out)?)
}
