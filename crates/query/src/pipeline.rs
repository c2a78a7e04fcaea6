//! Aggregation pipelines. A stage is a pure step; the caller moves the documents from one to the next, and reads the
//! collections that a stage names.

mod collect;
mod lookup;
mod transform;

use bson::{RawDocument, RawDocumentBuf};
use bytes::Bytes;
use headwater_model::limits;
use headwater_oplog::raw::{Element, kind};

pub use self::collect::Collector;
pub use self::lookup::{Foreign, Lookup};
pub use self::transform::{Transform, Unwind};
use crate::error::{ON_A_SERVER, Result, check_limit, invalid, quoted, unsupported};
use crate::expression::named_arguments;
use crate::owned::Value;
use crate::value::{self, argument_error, as_raw_document, document_argument, list, members};
use crate::{Context, Filter, Sort, path};

/// The documents that a step produces, one at a time.
pub type Produced = Box<dyn Iterator<Item = Result<Bytes>> + Send>;

/// One stage of a pipeline.
pub enum Stage {
    /// `$match`, with its filter as it was written.
    Match(Filter, RawDocumentBuf),
    /// A stage such as `$project`, which turns each input document into one output document.
    Transform(Transform),
    /// `$unwind`.
    Unwind(Unwind),
    /// `$skip`.
    Skip(u64),
    /// `$limit`.
    Limit(u64),
    /// `$sort`.
    Sort(Sort),
    /// A stage such as `$group`, which needs all of its input before it has a result.
    Collect(Collector),
    /// `$lookup`.
    Lookup(Lookup),
    /// `$unionWith`: a collection and its pipeline.
    Union(String, Vec<Stage>),
    /// `$facet`: pipelines by the names of their results.
    Facet(Vec<(String, Vec<Stage>)>),
    /// `$collStats`, with its options.
    CollectionStatistics(RawDocumentBuf),
    /// `$indexStats`.
    IndexStatistics,
}

impl Stage {
    /// Parses the BSON array of a pipeline.
    pub fn parse_all(pipeline: &[u8], context: &Context) -> Result<Vec<Stage>> {
        let listed = members(value::validate_query(as_raw_document(pipeline)?)?)?;
        check_limit(listed.len(), limits::PIPELINE_MAX_STAGES, "stages in the pipeline")?;

        let mut stages = Vec::new();
        for stage in listed {
            let fields = stage.document().map_or(Ok(Vec::new()), members)?;
            let [stage] = fields[..] else {
                return Err(invalid("each stage must be a document with one field"));
            };
            stages.push(Stage::parse(stage, context)?);
            // `$sortByCount` is two stages. `Stage::parse` has made the first, which groups and counts.
            if stage.name == b"$sortByCount" {
                stages.push(Stage::sorting(&bson::rawdoc! { "count": -1 }, context)?);
            }
        }
        Ok(stages)
    }

    /// The stage for a filter.
    pub fn matching(filter: &RawDocument, context: &Context) -> Result<Stage> {
        Ok(Stage::Match(Filter::parse_in(filter, context)?, filter.to_owned()))
    }

    /// The stage for a sort.
    pub fn sorting(sort: &RawDocument, context: &Context) -> Result<Stage> {
        Sort::parse(sort, &context.collation).map(Stage::Sort)
    }

    fn parse(stage: Element<'_>, context: &Context) -> Result<Stage> {
        let document = || as_raw_document(document_argument(stage)?);
        Ok(match stage.name {
            b"$sort" | b"$project" | b"$facet" if document()?.is_empty() => {
                return Err(argument_error(stage, "one or more fields"));
            }
            b"$match" => Stage::matching(document()?, context)?,
            b"$sort" => Stage::sorting(document()?, context)?,
            b"$skip" => Stage::Skip(integer_at_least(stage, 0)?),
            b"$limit" => Stage::Limit(integer_at_least(stage, 1)?),
            b"$project" | b"$addFields" | b"$set" | b"$unset" | b"$replaceRoot" | b"$replaceWith" => {
                Stage::Transform(Transform::parse(stage, context)?)
            }
            b"$unwind" => Stage::Unwind(Unwind::parse(stage)?),
            b"$group" | b"$count" | b"$sortByCount" | b"$sample" => Stage::Collect(Collector::parse(stage, context)?),
            b"$lookup" => Stage::Lookup(Lookup::parse(stage, context)?),
            b"$unionWith" if stage.kind == kind::STRING => Stage::Union(text(Some(stage))?.to_owned(), Vec::new()),
            b"$unionWith" => {
                let [collection, pipeline] = named_arguments(stage, ["coll", "pipeline"], 1)?;
                let stages = pipeline.map_or(Ok(Vec::new()), |pipeline| parse_subpipeline(pipeline, context))?;
                Stage::Union(text(collection)?.to_owned(), stages)
            }
            b"$facet" => {
                let facet = |facet: Element<'_>| {
                    Ok((
                        String::from_utf8_lossy(&path::field_name(facet.name)?).into_owned(),
                        parse_subpipeline(facet, context)?,
                    ))
                };
                Stage::Facet(members(stage.value)?.into_iter().map(facet).collect::<Result<_>>()?)
            }
            b"$collStats" => Stage::CollectionStatistics(document()?.to_owned()),
            b"$indexStats" => Stage::IndexStatistics,
            name => return Err(unsupported(format!("the stage {}", quoted(name)), ON_A_SERVER)),
        })
    }

    /// How many documents these stages need of their input, if a `$limit` bounds it.
    pub fn input_limit(stages: &[Stage]) -> Option<u64> {
        match stages.split_first()? {
            (Stage::Limit(limit), _) => Some(*limit),
            (Stage::Skip(skipped), rest) => Stage::input_limit(rest)?.checked_add(*skipped),
            (Stage::Transform(_) | Stage::Lookup(_), rest) => Stage::input_limit(rest),
            _ => None,
        }
    }
}

/// A document with an array of documents in the field `name`.
pub fn with_array(document: Bytes, name: &str, items: Vec<Bytes>) -> Result<Bytes> {
    let array = Value::array(items.into_iter().map(document_value))?;
    Ok(document_value(document).with_value_at(&[name.to_owned()], array)?.bytes)
}

fn document_value(document: Bytes) -> Value {
    Value::new(kind::DOCUMENT, document)
}

fn parse_subpipeline(pipeline: Element<'_>, context: &Context) -> Result<Vec<Stage>> {
    // This only rejects a value that is not an array.
    list(pipeline)?;
    Stage::parse_all(pipeline.value, context)
}

fn integer_at_least(argument: Element<'_>, least: i64) -> Result<u64> {
    let number = value::integer(argument).filter(|number| *number >= least);
    number
        .map(i64::unsigned_abs)
        .ok_or_else(|| argument_error(argument, &format!("an integer of {least} or more")))
}

/// The text of an argument; empty if it is left out.
fn text(argument: Option<Element<'_>>) -> Result<&str> {
    argument.map_or(Ok(""), |argument| {
        argument.str().ok_or_else(|| argument_error(argument, "a string"))
    })
}

fn field_path(argument: Option<Element<'_>>) -> Result<Vec<String>> {
    path::parse_strictly(text(argument)?.as_bytes())
}
