//! `$lookup`. A backup has no secondary indexes, so the caller joins many input documents at once:
//!
//! 1. It reads the *candidates*, the documents of the other collection that any of them may match ([`Lookup::candidates`]).
//! 2. It indexes those in memory ([`Lookup::add_candidate`]).
//! 3. For each input document, it runs [`Lookup::pipeline`] on its [`Lookup::matches`], and passes the results to
//!    [`Lookup::attach_results`].

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headwater_oplog::DocumentKey;
use headwater_oplog::raw::{self, Element, kind};

use super::{Stage, document_value, field_path, parse_subpipeline, text};
use crate::error::Result;
use crate::expression::{Expression, VALUE_OVERHEAD, named_arguments};
use crate::owned::Value;
use crate::value::{argument_error, as_raw_document, document_argument, members};
use crate::{Context, Filter};

/// `$lookup`.
pub struct Lookup {
    /// The other collection.
    pub from: String,
    /// The local and the foreign path.
    paths: Option<(Vec<String>, Vec<String>)>,
    /// The BSON of `let`.
    variables: Vec<u8>,
    /// The BSON of the pipeline. It is parsed for each document, since the variables become constants in it.
    pipeline: Vec<u8>,
    /// The path in `as`.
    target: Vec<String>,
    context: Context,
}

/// Documents of the other collection.
#[derive(Default)]
pub struct Foreign {
    documents: Vec<Bytes>,
    /// The values on the foreign path, each with the position of its document in `documents`.
    index: BTreeSet<(DocumentKey, usize)>,
    bytes: usize,
}

impl Lookup {
    pub(super) fn parse(stage: Element<'_>, context: &Context) -> Result<Lookup> {
        let names = ["from", "as", "localField", "foreignField", "let", "pipeline"];
        let [from, target, local, foreign, variables, pipeline] = named_arguments(stage, names, 2)?;
        let paths = match (local, foreign, pipeline) {
            (Some(_), Some(_), _) => Some((field_path(local)?, field_path(foreign)?)),
            (None, None, Some(_)) => None,
            _ => return Err(argument_error(stage, "localField and foreignField, or a pipeline")),
        };
        let variables = variables.map_or(Ok(&raw::EMPTY_DOCUMENT[..]), document_argument)?;

        // A wrong pipeline is rejected even if no document reaches it. Its variables are empty strings for that.
        let mut blanks = Vec::new();
        for variable in members(variables)? {
            Expression::parse(variable, context)?;
            blanks.push((variable.name, Value::from("")));
        }
        if let Some(pipeline) = pipeline {
            let blank_context = context.with_variables(&Value::document(blanks)?.bytes, Value::missing())?;
            parse_subpipeline(pipeline, &blank_context)?;
        }

        Ok(Lookup {
            from: text(from)?.to_owned(),
            paths,
            variables: variables.to_vec(),
            pipeline: pipeline
                .map_or(&raw::EMPTY_DOCUMENT[..], |pipeline| pipeline.value)
                .to_vec(),
            target: field_path(target)?,
            context: context.clone(),
        })
    }

    /// Whether the candidates depend on the documents.
    pub fn is_by_field(&self) -> bool {
        self.paths.is_some()
    }

    /// Whether the result is the same for all documents.
    fn is_constant(&self) -> bool {
        self.paths.is_none() && self.variables == raw::EMPTY_DOCUMENT
    }

    /// The pipeline that reads the candidates for these documents from the other collection.
    pub fn candidates(&self, documents: &[Bytes]) -> Result<Vec<Stage>> {
        match &self.paths {
            Some((local, foreign)) => {
                let filter = equal_to_any(foreign, &self.local_values(local, documents)?)?;
                // The limit on the size of users' filters does not apply: many documents add up here.
                let parsed = Filter::parse_validated(&filter.bytes, &self.context)?;
                Ok(vec![Stage::Match(parsed, as_raw_document(&filter.bytes)?.to_owned())])
            }
            None if self.is_constant() => Stage::parse_all(&self.pipeline, &self.context),
            None => Ok(Vec::new()),
        }
    }

    /// Adds a candidate, and returns the memory of all.
    pub fn add_candidate(&self, candidates: &mut Foreign, document: &[u8]) -> Result<usize> {
        let document = Bytes::copy_from_slice(document);
        let mut values = Vec::new();
        if let Some((_, foreign)) = &self.paths {
            document_value(document.clone()).collect_values(foreign, &mut values)?;
        }
        for value in values {
            let key = value.key(&self.context.collation)?;
            candidates.bytes += key.0.len() + VALUE_OVERHEAD;
            candidates.index.insert((key, candidates.documents.len()));
        }

        candidates.bytes += document.len() + VALUE_OVERHEAD;
        candidates.documents.push(document);
        Ok(candidates.bytes)
    }

    /// The candidates that belong to one document.
    pub fn matches(&self, candidates: &Foreign, document: &Bytes) -> Result<Vec<Bytes>> {
        let Some((local, foreign)) = &self.paths else {
            return Ok(candidates.documents.clone());
        };
        let values = self.local_values(local, std::slice::from_ref(document))?;

        // The index has neither missing fields nor whole arrays, and takes a number in a path only as a position.
        let is_indexed = values
            .values()
            .all(|value| !value.is_nullish() && value.kind != kind::ARRAY)
            && foreign.iter().all(|part| part.parse::<u32>().is_err());
        if is_indexed {
            let entries = values
                .into_keys()
                .flat_map(|key| candidates.index.range((key.clone(), 0)..(key, usize::MAX)));
            let positions: BTreeSet<usize> = entries.map(|(_, position)| *position).collect();
            return Ok(positions
                .into_iter()
                .map(|position| candidates.documents[position].clone())
                .collect());
        }

        let filter = Filter::parse_validated(&equal_to_any(foreign, &values)?.bytes, &self.context)?;
        let mut matches = Vec::new();
        for candidate in &candidates.documents {
            if filter.matches(candidate)? {
                matches.push(candidate.clone());
            }
        }
        Ok(matches)
    }

    /// The pipeline for the matches of one document, with its variables.
    pub fn pipeline(&self, document: &Bytes) -> Result<(Vec<Stage>, Context)> {
        let context = self
            .context
            .with_variables(&self.variables, document_value(document.clone()))?;
        let stages = if self.is_constant() {
            Vec::new()
        } else {
            Stage::parse_all(&self.pipeline, &context)?
        };
        Ok((stages, context))
    }

    /// The document with the results of its pipeline.
    pub fn attach_results(&self, document: Bytes, results: Vec<Bytes>) -> Result<Bytes> {
        let array = Value::array(results.into_iter().map(document_value))?;
        Ok(document_value(document).with_value_at(&self.target, array)?.bytes)
    }

    /// The distinct values that the documents have on a path. A document without any contributes null.
    fn local_values(&self, path: &[String], documents: &[Bytes]) -> Result<BTreeMap<DocumentKey, Value>> {
        let mut values = Vec::new();
        for document in documents {
            let before = values.len();
            document_value(document.clone()).collect_values(path, &mut values)?;
            if values.len() == before {
                values.push(Value::null());
            }
        }
        values
            .into_iter()
            .map(|value| Ok((value.key(&self.context.collation)?, value)))
            .collect()
    }
}

/// The filter for documents that have one of the values on a path.
fn equal_to_any(path: &[String], values: &BTreeMap<DocumentKey, Value>) -> Result<Value> {
    let condition = |operator, value| Value::document([(path.join("."), Value::document([(operator, value)])?)]);
    // In $in, a regular expression would be a pattern.
    let (patterns, plain): (Vec<_>, Vec<_>) = values.values().cloned().partition(|value| value.kind == kind::REGEX);
    let conditions = patterns.into_iter().map(|pattern| condition("$eq", pattern));
    let conditions: Result<Vec<_>> = conditions.chain([condition("$in", Value::array(plain)?)]).collect();
    Value::document([("$or", Value::array(conditions?)?)])
}
