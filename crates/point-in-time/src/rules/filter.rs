//! Compiles the filters of rules, which may call `List("name")` and `DaysAgo(30)`. Pure.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bson::{Bson, DateTime, RawDocument};
use headwater_model::limits;
use headwater_protocol::admin::{DAYS_AGO, RestoreRules};
use headwater_query::{Collation, Context, Filter, parse_document_with, parse_value};

use super::named::Comparisons;

const DAY_MS: i64 = 86_400_000;

/// What filters depend on beside their text.
#[derive(Clone, Copy)]
pub struct Origin<'a> {
    /// The version of the backup's servers.
    pub version: &'a str,
    /// The point in time, in seconds since 1970. `DaysAgo` counts from it, so a restore that resumes keeps the same documents.
    pub seconds: u32,
}

/// A filter with the paths that it names.
pub(super) struct Compiled {
    pub filter: Filter,
    pub comparisons: Comparisons,
}

/// Compiles each text once for each collation, since hundreds of rules may use one long list.
pub(super) struct Compiler<'a> {
    rules: &'a RestoreRules,
    /// Without one, only the syntax is checked, and lists stay empty.
    origin: Option<Origin<'a>>,
    compiled: BTreeMap<(String, Vec<u8>), Arc<Compiled>>,
    lists_used: RefCell<BTreeSet<String>>,
    list_bytes: Cell<usize>,
}

impl<'a> Compiler<'a> {
    pub fn new(rules: &'a RestoreRules, origin: Option<Origin<'a>>) -> Self {
        Compiler {
            rules,
            origin,
            compiled: BTreeMap::new(),
            lists_used: RefCell::default(),
            list_bytes: Cell::default(),
        }
    }

    pub fn context(&self, collation: &Collation) -> Context {
        Context::new(collation).with_version(self.origin.map_or("", |origin| origin.version))
    }

    pub fn compile(&mut self, text: &str, collation: &RawDocument) -> Result<Arc<Compiled>, String> {
        let key = (text.to_owned(), collation.as_bytes().to_vec());
        if let Some(known) = self.compiled.get(&key) {
            return Ok(known.clone());
        }

        let collation = Collation::parse(collation).map_err(|error| format!("its collation: {error}"))?;
        let document = parse_document_with(text, &|name, arguments| self.call(name, arguments));
        let document = document.map_err(|error| error.to_string())?;
        let compiled = Arc::new(Compiled {
            filter: Filter::parse_of_any_size(&document, &self.context(&collation))
                .map_err(|error| error.to_string())?,
            comparisons: Comparisons::of(document.as_bytes()),
        });

        self.compiled.insert(key, compiled.clone());
        Ok(compiled)
    }

    /// A list that no filter has called so far.
    pub fn unused_list(&self) -> Option<&'a String> {
        let used = self.lists_used.borrow();
        self.rules.lists.keys().find(|name| !used.contains(*name))
    }

    fn call(&self, function: &str, arguments: &[Bson]) -> Option<Result<Bson, String>> {
        Some(match (function, arguments) {
            ("List", [Bson::String(name)]) => self.list(name),
            ("List", _) => Err("List() needs the name of a list in quotes".to_owned()),
            (DAYS_AGO, [Bson::Int32(days @ 0..)]) => {
                let point_ms = self.origin.map_or(0, |origin| i64::from(origin.seconds) * 1000);
                Ok(DateTime::from_millis(point_ms - i64::from(*days) * DAY_MS).into())
            }
            (DAYS_AGO, _) => Err(format!("{DAYS_AGO}() needs a whole number of days, such as 30")),
            _ => return None,
        })
    }

    fn list(&self, name: &str) -> Result<Bson, String> {
        let Some(texts) = self.rules.lists.get(name) else {
            return Err(format!(
                "there is no list {name}; define it under `lists:` in a file of rules"
            ));
        };
        self.lists_used.borrow_mut().insert(name.to_owned());

        let bytes: usize = texts.iter().map(|text| text.len() + size_of::<Bson>()).sum();
        self.list_bytes.set(self.list_bytes.get() + bytes);
        if self.list_bytes.get() > limits::RULE_LISTS_MEMORY_BYTES {
            return Err(
                "too many different filters use long lists; give rules the same filter, which they then share"
                    .to_owned(),
            );
        }
        if self.origin.is_none() {
            return Ok(Bson::Array(Vec::new()));
        }

        let mut values = Vec::with_capacity(texts.len());
        for (number, text) in (1..).zip(texts) {
            let value = parse_value(text).ok().and_then(|value| Bson::try_from(value).ok());
            values.push(
                value.ok_or_else(|| format!("value {number} of the list {name} is not in the syntax of mongosh"))?,
            );
        }
        Ok(Bson::Array(values))
    }
}
