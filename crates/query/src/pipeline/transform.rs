//! The stages that change each document by itself.

use bson::RawDocument;
use bytes::Bytes;
use headwater_oplog::raw::{Element, kind};

use super::{Produced, document_value, field_path, text};
use crate::error::Result;
use crate::expression::{Expression, Scope, name_operator_in, named_arguments, only_argument};
use crate::owned::Value;
use crate::projection::Computed;
use crate::value::{argument_error, as_raw_document, document_argument, members};
use crate::{Context, Projection, path};

/// `$project`, `$addFields`, `$unset` or `$replaceRoot`.
pub struct Transform(Change);

enum Change {
    Project(Projection),
    Compute(Computed),
    Replace(Expression, Context),
}

impl Transform {
    /// The projection of a `find`.
    pub fn projecting(projection: &RawDocument, context: &Context) -> Result<Transform> {
        Ok(Transform(Change::Project(Projection::parse_in(projection, context)?)))
    }

    pub(super) fn parse(stage: Element<'_>, context: &Context) -> Result<Transform> {
        let replace = |new| {
            Ok(Transform(Change::Replace(
                Expression::parse(new, context)?,
                context.clone(),
            )))
        };
        match stage.name {
            b"$replaceWith" => replace(stage),
            b"$replaceRoot" => replace(only_argument(stage, "newRoot")?),
            b"$unset" => Transform::parse_unset(stage, context),
            b"$project" if !Computed::is_needed_for(stage.value)? => {
                Transform::projecting(as_raw_document(stage.value)?, context)
            }
            name => {
                let is_add_fields = name != b"$project";
                let computed = Computed::parse(document_argument(stage)?, is_add_fields, context)?;
                Ok(Transform(Change::Compute(computed)))
            }
        }
    }

    /// Parses `{$unset: ["a", "b"]}` as the projection `{a: false, b: false}`. A single path needs no array.
    fn parse_unset(stage: Element<'_>, context: &Context) -> Result<Transform> {
        let invalid_paths = || argument_error(stage, "one or more paths");
        let arguments = stage.array().map_or(Ok(vec![stage]), members)?;
        if arguments.is_empty() {
            return Err(invalid_paths());
        }

        let mut exclusions = Vec::new();
        for argument in &arguments {
            match argument.text() {
                // The path becomes the name of a field, which cannot have a zero byte.
                Some(path) if !path.contains(&0) => exclusions.push((path, Value::from(false))),
                _ => return Err(invalid_paths()),
            }
        }

        let projection = Value::document(exclusions)?;
        Transform::projecting(as_raw_document(&projection.bytes)?, context)
    }

    /// The changed document.
    pub fn apply(&self, document: Bytes) -> Result<Bytes> {
        match &self.0 {
            Change::Project(projection) => Ok(projection.apply(&document)?.into()),
            Change::Compute(computed) => Ok(computed.apply(document_value(document))?.bytes),
            Change::Replace(expression, context) => {
                match Scope::new(document_value(document), context).evaluate(expression)? {
                    new if new.kind == kind::DOCUMENT => Ok(new.bytes),
                    other => Err(name_operator_in("$replaceRoot", other.type_error("a document"))),
                }
            }
        }
    }
}

/// `$unwind`.
#[derive(Clone)]
pub struct Unwind {
    path: Vec<String>,
    /// `includeArrayIndex`: the path that gets the position of the item.
    index_path: Option<Vec<String>>,
    /// `preserveNullAndEmptyArrays`.
    keeps_empty: bool,
}

impl Unwind {
    pub(super) fn parse(stage: Element<'_>) -> Result<Unwind> {
        let [field, index, keeps_empty] = match stage.kind {
            kind::STRING => [Some(stage), None, None],
            _ => named_arguments(stage, ["path", "includeArrayIndex", "preserveNullAndEmptyArrays"], 1)?,
        };
        let field = text(field)?
            .strip_prefix('$')
            .ok_or_else(|| argument_error(stage, "a path that begins with $"))?;

        Ok(Unwind {
            path: path::parse_strictly(field.as_bytes())?,
            index_path: index.map(|name| field_path(Some(name))).transpose()?,
            keeps_empty: keeps_empty.map_or(Ok(false), |flag| {
                flag.bool().ok_or_else(|| argument_error(flag, "true or false"))
            })?,
        })
    }

    /// A document for each item of the array.
    pub fn apply(&self, document: Bytes) -> Result<Produced> {
        let mut document = document_value(document);
        let mut found = document.clone();
        for name in &self.path {
            found = found.field(name)?;
        }

        if found.kind == kind::ARRAY {
            let items = found.items()?;
            if !items.is_empty() {
                return Ok(self.clone().copy_for_each(document, items));
            }
            // An empty array is removed, and then counts as a missing field.
            found = Value::missing();
            document = document.with_value_at(&self.path, Value::missing())?;
        }

        // Without items to unwind, the document passes once or not at all.
        if found.is_nullish() && !self.keeps_empty {
            return Ok(Box::new(std::iter::empty()));
        }
        Ok(Box::new(std::iter::once(self.add_index(document, Value::null()))))
    }

    /// A copy of the document for each item, with the item instead of the array. The copies are made on demand, to save memory.
    fn copy_for_each(self, document: Value, items: Vec<Value>) -> Produced {
        Box::new((0_i64..).zip(items).map(move |(index, item)| {
            let copy = document.with_value_at(&self.path, item)?;
            self.add_index(copy, index.into())
        }))
    }

    fn add_index(&self, document: Value, index: Value) -> Result<Bytes> {
        match &self.index_path {
            Some(path) => Ok(document.with_value_at(path, index)?.bytes),
            None => Ok(document.bytes),
        }
    }
}
