//! The stages that change each document by itself.

use bson::RawDocument;
use bytes::Bytes;
use headwater_oplog::raw::{Element, kind};

use super::{Produced, field_path, root, text};
use crate::error::Result;
use crate::expression::{Expression, Scope, named, within};
use crate::owned::Value;
use crate::projection::Computed;
use crate::value::{document_of, framed, members, needs};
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
            b"$replaceRoot" => {
                let [new_root] = named(stage, ["newRoot"], 1)?;
                replace(new_root.unwrap_or(stage))
            }
            b"$unset" => {
                let names = stage.array().map_or(Ok(vec![stage]), members)?;
                let names: Option<Vec<_>> = names
                    .iter()
                    .map(|name| name.text().filter(|name| !name.contains(&0)))
                    .collect();
                let names = names
                    .filter(|names| !names.is_empty())
                    .ok_or_else(|| needs(stage, "one or more paths"))?;
                let excluded = Value::document(names.into_iter().map(|name| (name, false.into())))?;
                Transform::projecting(framed(&excluded.bytes)?, context)
            }
            b"$project" if !Computed::is_needed_for(stage.value)? => {
                Transform::projecting(framed(stage.value)?, context)
            }
            name => {
                let is_add_fields = name != b"$project";
                let computed = Computed::parse(document_of(stage)?, is_add_fields, context)?;
                Ok(Transform(Change::Compute(computed)))
            }
        }
    }

    /// The changed document.
    pub fn apply(&self, document: Bytes) -> Result<Bytes> {
        match &self.0 {
            Change::Project(projection) => Ok(projection.apply(&document)?.into()),
            Change::Compute(computed) => Ok(computed.apply(root(document))?.bytes),
            Change::Replace(expression, context) => match Scope::new(root(document), context).evaluate(expression)? {
                new if new.kind == kind::DOCUMENT => Ok(new.bytes),
                other => Err(within("$replaceRoot", other.is_not("a document"))),
            },
        }
    }
}

/// `$unwind`.
#[derive(Clone)]
pub struct Unwind {
    path: Vec<String>,
    index: Option<Vec<String>>,
    keeps_empty: bool,
}

impl Unwind {
    pub(super) fn parse(stage: Element<'_>) -> Result<Unwind> {
        let [field, index, keeps_empty] = match stage.kind {
            kind::STRING => [Some(stage), None, None],
            _ => named(stage, ["path", "includeArrayIndex", "preserveNullAndEmptyArrays"], 1)?,
        };
        let field = text(field)?
            .strip_prefix('$')
            .ok_or_else(|| needs(stage, "a path that begins with $"))?;

        Ok(Unwind {
            path: path::parse_strictly(field.as_bytes())?,
            index: index.map(|name| field_path(Some(name))).transpose()?,
            keeps_empty: keeps_empty.map_or(Ok(false), |flag| {
                flag.bool().ok_or_else(|| needs(flag, "true or false"))
            })?,
        })
    }

    /// A document for each item of the array.
    pub fn apply(&self, document: Bytes) -> Result<Produced> {
        let mut document = root(document);
        let mut found = document.clone();
        for name in &self.path {
            found = found.field(name)?;
        }

        if found.kind == kind::ARRAY {
            let items = found.items()?;
            let stage = self.clone();
            if !items.is_empty() {
                let with_item =
                    move |(index, item): (i64, _)| stage.indexed(document.with(&stage.path, item)?, index.into());
                return Ok(Box::new((0..).zip(items).map(with_item)));
            }
            found = Value::missing();
            document = document.with(&self.path, Value::missing())?;
        }

        if found.is_nullish() && !self.keeps_empty {
            return Ok(Box::new(std::iter::empty()));
        }
        Ok(Box::new(std::iter::once(self.indexed(document, Value::null()))))
    }

    fn indexed(&self, document: Value, index: Value) -> Result<Bytes> {
        match &self.index {
            Some(path) => Ok(document.with(path, index)?.bytes),
            None => Ok(document.bytes),
        }
    }
}
