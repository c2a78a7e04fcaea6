//! What a query means beyond its own text: its collation, its variables, its random numbers, and the version of MongoDB.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bson::{RawDocument, RawDocumentBuf};
use headwater_oplog::SourceVersion;
use headwater_oplog::raw::{self, kind};

use crate::error::{Result, unsupported};
use crate::expression::{Expression, Scope, variable_name};
use crate::owned::Value;
use crate::{Collation, Filter, value};

/// The newest release of MongoDB whose changes to queries are followed.
const NEWEST_KNOWN: (u32, u32) = (9, 0);

/// A warning if a source of this version, as in `buildInfo.version`, may answer queries by rules that are not known here.
pub fn unknown_rules_warning(version: &str) -> Option<String> {
    let parsed: SourceVersion = version.parse().ok()?;
    let (major, minor) = NEWEST_KNOWN;
    ((parsed.major, parsed.minor) > NEWEST_KNOWN).then(|| {
        format!(
            "the source runs MongoDB {version}, and filters follow the rules of {major}.{minor}, so they may match other documents \
             than there; check the result, or upgrade Headwater"
        )
    })
}

/// The surroundings of a query. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Context {
    pub(crate) collation: Collation,
    pub(crate) variables: Arc<BTreeMap<Vec<u8>, Value>>,
    version: Option<SourceVersion>,
    /// The state of the random numbers, if the caller gave a seed.
    random: Option<Arc<AtomicU64>>,
}

impl Context {
    /// A context without variables and random numbers, which answers as MongoDB 6.0 does.
    pub fn new(collation: &Collation) -> Context {
        Context {
            collation: collation.clone(),
            variables: Arc::default(),
            version: None,
            random: None,
        }
    }

    /// This context with the answers of a version of MongoDB, as in `buildInfo.version`.
    pub fn with_version(self, version: &str) -> Context {
        Context {
            version: version.parse().ok(),
            ..self
        }
    }

    /// Whether it answers as this release or a later one.
    pub(crate) fn is_version_at_least(&self, major: u32, minor: u32) -> bool {
        self.version
            .is_some_and(|version| (version.major, version.minor) >= (major, minor))
    }

    /// This context for a command: with `$$NOW`, random numbers, and the variables of its `let`.
    pub fn for_command(self, now_ms: i64, seed: u64, variables: &RawDocument) -> Result<Context> {
        let context = Context {
            variables: Arc::new([(b"NOW".to_vec(), Value::date(now_ms))].into()),
            random: Some(Arc::new(seed.into())),
            ..self
        };
        context.with_variables(value::validate_query(variables)?, Value::missing())
    }

    /// This context with more variables, whose expressions are evaluated for `root`.
    pub(crate) fn with_variables(&self, definitions: &[u8], root: Value) -> Result<Context> {
        let mut inner = self.clone();
        let mut scope = Scope::new(root, self);
        for definition in value::members(definitions)? {
            let value = scope.evaluate(&Expression::parse(definition, self)?)?;
            Arc::make_mut(&mut inner.variables).insert(variable_name(definition.name)?, value);
        }
        Ok(inner)
    }

    /// Encodes a *selection*: a filter together with its context, which [`Filter::of_selection`] parses in another process.
    /// Returns `None` if only this process can evaluate the filter.
    /// `collation` is the document from which the collation of this context was parsed.
    pub fn selection(&self, filter: &RawDocument, collation: &RawDocumentBuf) -> Option<Vec<u8>> {
        let document = |bytes: &[u8]| Value::new(kind::DOCUMENT, bytes.to_vec());
        let version = self
            .version
            .map_or_else(Value::missing, |version| version.to_string().as_str().into());
        let selection = Value::document([
            ("filter", document(filter.as_bytes())),
            ("collation", document(collation.as_bytes())),
            ("version", version),
            ("variables", Value::document((*self.variables).clone()).ok()?),
        ]);
        let selection = selection.ok()?.bytes.to_vec();

        // A selection has no random numbers, for example, so a filter with `$rand` cannot be parsed from it.
        Filter::of_selection(&selection).ok()?;
        Some(selection)
    }

    /// The context and the filter of a selection.
    pub(crate) fn of_selection(selection: &[u8]) -> Result<(Context, &[u8])> {
        value::validate_query(value::as_raw_document(selection)?)?;
        let part = |name| raw::find(selection, name)?.map_or(Ok(&raw::EMPTY_DOCUMENT[..]), value::document_argument);

        let variables = value::members(part("variables")?)?.into_iter();
        let variables = variables.map(|variable| (variable.name.to_vec(), Value::from(variable)));
        let version = raw::find(selection, "version")?.and_then(|version| version.str()?.parse().ok());
        let collation = Collation::parse(value::as_raw_document(part("collation")?)?)?;

        let context = Context {
            variables: Arc::new(variables.collect()),
            version,
            ..Context::new(&collation)
        };
        Ok((context, part("filter")?))
    }

    pub(crate) fn random(&self) -> Result<u64> {
        let state = self
            .random
            .as_ref()
            .ok_or_else(|| unsupported("$rand", "use `headwater open NAME`"))?;
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(state.fetch_add(1, Ordering::Relaxed));
        Ok(hasher.finish())
    }
}
