//! Creates search and vector indexes.
//!
//! mongot deletes the indexes of a collection that is replaced, and a search without its index finds nothing instead of failing. So
//! a load lists the target's own before it writes, saves them in its cursor, and creates them again.

use std::collections::{BTreeMap, BTreeSet};

use bson::{Document, doc};
use headwater_model::Namespace;

use super::prepare::Survey;
use super::target::{code, error_code};
use super::{Load, LoadError, Settings, Stage, Target};
use crate::load::error::cite;
use crate::naming::Chosen;
use crate::search::SearchIndex;

/// The search indexes that replacing collections would delete at a target.
#[derive(Default)]
pub(super) struct Endangered {
    pub indexes: Vec<SearchIndex>,
    /// The collections whose indexes the target does not list for this user.
    unknown: Vec<Namespace>,
}

impl Endangered {
    /// Asks the target.
    pub async fn at(target: &Target, survey: &Survey, chosen: &Chosen, settings: &Settings) -> Result<Self, LoadError> {
        let (mut found, mut seen) = (Endangered::default(), BTreeSet::new());
        if !settings.drop || settings.keep_uuids {
            return Ok(found);
        }
        let replaced = BTreeSet::from_iter(survey.taken(chosen));
        for db in replaced.iter().map(|name| &name.db).collect::<BTreeSet<_>>() {
            // Any view may read a replaced collection, which lists the view's indexes as its own. So views come first.
            for kind in ["view", "collection"] {
                let list = doc! { "listCollections": 1, "nameOnly": true, "filter": { "type": kind } };
                let listed = target.listed(db, &list).await;
                let listed = listed.map_err(|e| target.error("listCollections", &e))?;
                let names = listed
                    .iter()
                    .filter_map(|one| Some(Namespace::new(db, one.get_str("name").ok()?)));
                let is_affected = |name: &Namespace| kind == "view" || replaced.contains(name);
                for name in names.filter(|name| is_affected(name) && !name.coll.starts_with("system.")) {
                    let rows = match list_of(target, &name).await? {
                        Listing::Rows(rows) => rows,
                        Listing::NoMongot => return Ok(Endangered::default()),
                        // Most servers cannot index a view.
                        Listing::Rejected if kind == "view" => continue,
                        Listing::Rejected => {
                            found.unknown.push(name);
                            continue;
                        }
                    };
                    let is_new = |row: &&Document| row.get("id").is_none_or(|id| seen.insert(id.to_string()));
                    let indexes = rows
                        .iter()
                        .filter(is_new)
                        .filter_map(|row| SearchIndex::listed(&name, row));
                    found.indexes.extend(indexes);
                }
            }
        }
        Ok(found)
    }

    /// What could not be checked, for people.
    pub fn doubt(&self) -> Option<String> {
        (!self.unknown.is_empty()).then(|| {
            format!(
                "whether the replacement deletes search indexes of {}: the user needs the action listSearchIndexes",
                cite(&self.unknown)
            )
        })
    }
}

enum Listing {
    Rows(Vec<Document>),
    NoMongot,
    Rejected,
}

async fn list_of(target: &Target, name: &Namespace) -> Result<Listing, LoadError> {
    let list =
        doc! { "aggregate": &name.coll, "pipeline": [{ "$listSearchIndexes": {} }], "cursor": {}, "maxTimeMS": 0 };
    let error = match target.listed(&name.db, &list).await {
        Ok(rows) => return Ok(Listing::Rows(rows)),
        Err(error) => error,
    };
    match (error_code(&error), target.error("$listSearchIndexes", &error)) {
        (Some(code), _) if code::NO_MONGOT.contains(&code) => Ok(Listing::NoMongot),
        (Some(code::COMMAND_FAILED), _) => Err(target.unfit(format!(
            "its mongot does not answer, so replacing {name} would lose the search indexes there; start mongot, or drop \
             the collections first"
        ))),
        (_, LoadError::Refused { .. } | LoadError::Unauthorized { .. }) => Ok(Listing::Rejected),
        (_, fault) => Err(fault),
    }
}

/// The indexes that a target ends with. Where backup and target have one name, the target's `own` definition stays. Also returns
/// remarks about these. Pure.
pub(super) fn wanted(own: &[SearchIndex], chosen: &Chosen) -> (Vec<SearchIndex>, Vec<String>) {
    let mut remarks = Vec::new();
    for index in own {
        match chosen.search_indexes.iter().find(|stored| stored.has_name_of(index)) {
            Some(stored) if stored == index => {}
            Some(_) => remarks.push(format!(
                "the target keeps its {index}; the backup has another definition"
            )),
            None => remarks.push(format!("the target keeps its {index}")),
        }
    }
    let is_new = |stored: &&SearchIndex| !own.iter().any(|index| index.has_name_of(stored));
    let all = own.iter().chain(chosen.search_indexes.iter().filter(is_new));
    (all.cloned().collect(), remarks)
}

/// Creates an index, unless it exists. Returns why the target does not take it.
pub async fn create_search_index(target: &Target, index: &SearchIndex) -> Result<Option<String>, LoadError> {
    let command = match index.command() {
        Ok(command) => command,
        Err(why) => return Ok(Some(why)),
    };
    let Err(error) = target.try_run(&index.on.db, &command).await else {
        return Ok(None);
    };
    match (error_code(&error), target.error("createSearchIndexes", &error)) {
        (Some(code::INDEX_EXISTS), _) => Ok(None),
        (Some(code), _) if code::NO_MONGOT.contains(&code) => Ok(Some("the target has no mongot".to_owned())),
        (_, LoadError::Refused { detail, .. }) => Ok(Some(detail)),
        (_, LoadError::Unauthorized { .. }) => Ok(Some("the user needs the action createSearchIndexes".to_owned())),
        (_, fault) => Err(fault),
    }
}

/// What became of the search indexes of one attempt. They are not in the cursor, since each attempt tries all of them again.
pub(super) struct SearchIndexes {
    waiting: Vec<SearchIndex>,
    /// Each with the reason why it is missing, if it is.
    pub tried: BTreeMap<String, Option<String>>,
}

impl SearchIndexes {
    pub fn new(waiting: Vec<SearchIndex>) -> SearchIndexes {
        let tried = BTreeMap::new();
        SearchIndexes { waiting, tried }
    }
}

impl Load<'_> {
    /// Creates the search indexes of the collections that are in place. Those of other names wait for `is_last`.
    pub(super) async fn search_indexes(&self, all: &mut SearchIndexes, is_last: bool) -> Result<(), LoadError> {
        let is_due =
            |index: &mut SearchIndex| is_last || matches!(self.ledger.stage(&index.on), Some(Stage::Done { .. }));
        for index in Vec::from_iter(all.waiting.extract_if(.., is_due)) {
            let why = create_search_index(self.target, &index).await?;
            if let Some(why) = &why {
                tracing::warn!(
                    command = index.planned().command,
                    why,
                    "a search index is left out of a restore"
                );
            }
            all.tried.insert(index.to_string(), why);
        }
        Ok(())
    }
}
