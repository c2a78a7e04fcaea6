//! A rule as it applies to the documents of some collections. Pure.

use std::borrow::Cow;
use std::sync::Arc;

use bson::{Document, RawDocument};
use headwater_oplog::raw::{self, BsonError, Writer};
use headwater_protocol::admin::{RestoreRule, RestoreRules};
use headwater_query::{Collation, Projection, QueryError};

use super::filter::{Compiled, Compiler};
use super::mask::Masks;
use super::named::{NamedPath, Section, Types};
use super::path::{ANY, names};
use super::pseudonym::Key;
use crate::definitions;

/// A compiled rule.
pub(super) struct Rewrite {
    pub ns: String,
    pub filter: Option<Arc<Compiled>>,
    spare: Option<Arc<Compiled>>,
    /// For a time series: the name under which the filter knows the `meta` of a bucket.
    pub meta_field: Option<String>,
    pub only: Option<Projection>,
    pub masks: Masks,
    /// All paths of the rule, in the same order for each of its collections.
    pub named: Vec<NamedPath>,
}

impl Rewrite {
    pub fn new(
        rule: &RestoreRule,
        rules: &RestoreRules,
        collation: &RawDocument,
        compiler: &mut Compiler<'_>,
    ) -> Result<Rewrite, String> {
        if rule.spare.is_some() && rule.mask.is_empty() {
            return Err("spare exempts documents from masks, and there is none; add a mask, or use filter".to_owned());
        }

        let filter = rule.filter.as_ref().map(|text| compiler.compile(text, collation));
        let filter = filter.transpose().map_err(|error| format!("the filter: {error}"))?;
        let spare = rule.spare.as_ref().map(|text| compiler.compile(text, collation));
        let spare = spare.transpose().map_err(|error| format!("spare: {error}"))?;

        Ok(Rewrite {
            ns: rule.ns.clone(),
            named: named_paths(rule, filter.as_deref(), spare.as_deref())?,
            filter,
            spare,
            meta_field: None,
            only: projection(&rule.only, compiler)?,
            masks: Masks::new(&rule.mask, Key::of(rules))?,
        })
    }

    /// A document, or a bucket of a time series, with the paths by which the rule knows it.
    pub fn as_named<'a>(&self, document: &'a [u8]) -> Result<Cow<'a, [u8]>, BsonError> {
        let Some(name) = &self.meta_field else {
            return Ok(Cow::Borrowed(document));
        };

        let mut measurement = Vec::new();
        let writer = Writer::begin(&mut measurement);
        if let Some(meta) = raw::find(document, "meta")? {
            raw::name(&mut measurement, meta.kind, name.as_bytes());
            measurement.extend_from_slice(meta.value);
        }
        writer.end(&mut measurement)?;
        Ok(Cow::Owned(measurement))
    }

    /// Whether the filter keeps a document, or a bucket of a time series.
    pub fn keeps(&self, document: &[u8]) -> Result<bool, QueryError> {
        match &self.filter {
            Some(compiled) => compiled.filter.matches(&self.as_named(document)?),
            None => Ok(true),
        }
    }

    pub fn spares(&self, document: &[u8]) -> Result<bool, QueryError> {
        match &self.spare {
            Some(compiled) => compiled.filter.matches(document),
            None => Ok(false),
        }
    }

    /// The position of a mask's path in `named`.
    pub fn position_of_mask(&self, number: usize) -> usize {
        self.named.len() - self.masks.all.len() + number
    }
}

fn projection(only: &[String], compiler: &Compiler<'_>) -> Result<Option<Projection>, String> {
    if only.is_empty() {
        return Ok(None);
    }

    let mut paths = Document::new();
    for path in only {
        if names(path)?.contains(&ANY) {
            return Err(format!(
                "{path:?} is not a path for only; name the whole map, and mask its fields with *"
            ));
        }
        // A projection of a part of `_id` would cut it.
        if path.starts_with("_id.") {
            return Err("only keeps all of _id; remove its paths from the list".to_owned());
        }
        paths.insert(path, 1);
    }

    let parsed = Projection::parse_in(&definitions::encode(&paths)?, &compiler.context(&Collation::simple()));
    parsed.map(Some).map_err(|error| format!("only: {error}"))
}

/// The paths of the masks come last.
fn named_paths(
    rule: &RestoreRule,
    filter: Option<&Compiled>,
    spare: Option<&Compiled>,
) -> Result<Vec<NamedPath>, String> {
    let named = |section: Section, path: &String, compared: Types| NamedPath {
        section,
        path: path.clone(),
        compared,
        may_be_absent: rule.may_be_absent.contains(path),
    };

    let mut all = Vec::new();
    for (section, compiled) in [(Section::Filter, filter), (Section::Spare, spare)] {
        let comparisons = compiled.into_iter().flat_map(|compiled| &compiled.comparisons.0);
        all.extend(comparisons.map(|(path, types)| named(section, path, types.clone())));
    }
    all.extend(rule.only.iter().map(|path| named(Section::Only, path, Types::new())));
    all.extend(
        rule.mask
            .iter()
            .map(|mask| named(Section::Mask, &mask.path, Types::new())),
    );

    for path in &rule.may_be_absent {
        if all.iter().all(|named| named.path != *path) {
            return Err(format!(
                "mayBeAbsent lists {path}, which the rule does not use; spell both alike"
            ));
        }
    }
    Ok(all)
}
