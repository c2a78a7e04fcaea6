//! Creates search and vector indexes.
//!
//! mongot deletes the indexes of a collection that is replaced, and a search without its index finds nothing instead of failing. So
//! a load lists the target's own before it writes, saves them in its cursor, and creates them again.
//! Atlas keeps the name of such an index instead, so a name that is taken does not prove that the index works.
//!
//! 1. [`Endangered::at`] lists the target's indexes that the load would delete, and [`wanted`] adds those of the backup.
//! 2. Each index is created once its collection is in place. A rejection leaves the index out, and does not fail the load.
//! 3. At the end, each accepted index is looked up at the target.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bson::{Document, doc};
use headwater_model::Namespace;
use headwater_point_in_time::naming::Chosen;
use headwater_point_in_time::search::SearchIndex;
use tokio::time::Instant;

use super::prepare::Survey;
use super::target::{code, error_code};
use super::{Load, LoadError, Settings, Stage, Target, is_user_collection};
use crate::load::error::list_some;

/// How long a restore waits for a target to delete the search index of a replaced collection. Atlas does that in the background.
const SEARCH_INDEX_DELETION_S: u64 = 300;

/// The states of a listed index from which it does not become queryable.
const DEAD: [&str; 3] = ["DOES_NOT_EXIST", "DELETING", "FAILED"];
/// Pause between two looks at an index that is being deleted.
const DELETION_POLL_INTERVAL: Duration = Duration::from_secs(1);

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
        let mut found = Endangered::default();
        let mut seen_ids = BTreeSet::new();
        // Only a load with `drop` replaces anything. With `keep_uuids`, the target is a fresh member of a new cluster.
        if !settings.drop || settings.keep_uuids {
            return Ok(found);
        }

        let replaced = BTreeSet::from_iter(survey.taken(chosen));
        for db in replaced.iter().map(|name| &name.db).collect::<BTreeSet<_>>() {
            // Any view may read a replaced collection, which lists the view's indexes as its own. So views come first.
            for kind in ["view", "collection"] {
                let names = names_of_kind(target, db, kind).await?;
                let is_affected = |name: &Namespace| kind == "view" || replaced.contains(name);

                for name in names
                    .into_iter()
                    .filter(|name| is_affected(name) && !name.coll.starts_with("system."))
                {
                    let rows = match list_search_indexes(target, &name).await? {
                        Listing::Rows(rows) => rows,
                        Listing::NoMongot => return Ok(Endangered::default()),
                        Listing::Silent => {
                            return Err(target.unfit(format!(
                                "its mongot does not answer, so replacing {name} would lose the search indexes there; start \
                                 mongot, or drop the collections first"
                            )));
                        }
                        // Most servers cannot index a view.
                        Listing::Rejected if kind == "view" => continue,
                        Listing::Rejected => {
                            found.unknown.push(name);
                            continue;
                        }
                    };

                    for row in &rows {
                        let is_new = row.get("id").is_none_or(|id| seen_ids.insert(id.to_string()));
                        if is_new {
                            found.indexes.extend(SearchIndex::listed(&name, row));
                        }
                    }
                }
            }
        }
        Ok(found)
    }

    /// What could not be checked, for people.
    pub fn doubt(&self) -> Option<String> {
        if self.unknown.is_empty() {
            return None;
        }
        Some(format!(
            "whether the replacement deletes search indexes of {}: the user needs the action listSearchIndexes",
            list_some(&self.unknown)
        ))
    }
}

/// The names of the views or of the collections in a database.
async fn names_of_kind(target: &Target, db: &str, kind: &str) -> Result<Vec<Namespace>, LoadError> {
    let list = doc! { "listCollections": 1, "nameOnly": true, "filter": { "type": kind } };
    let listed = target.listed(db, &list).await;
    let listed = listed.map_err(|error| target.error("listCollections", &error))?;
    let names = listed.iter().filter_map(|row| row.get_str("name").ok());
    Ok(names.map(|name| Namespace::new(db, name)).collect())
}

/// The answer of a target to `$listSearchIndexes`.
enum Listing {
    Rows(Vec<Document>),
    NoMongot,
    /// The mongot does not answer.
    Silent,
    Rejected,
}

/// What a target has under the name of an index.
enum Presence {
    /// An index that is queryable, or is being built.
    Alive,
    /// An index in one of the states [`DEAD`].
    Dead(String),
    Absent,
    /// The target does not list its indexes.
    Unknown,
}

impl Presence {
    async fn of(index: &SearchIndex, target: &Target) -> Result<Presence, LoadError> {
        let Listing::Rows(rows) = list_search_indexes(target, &index.on).await? else {
            return Ok(Presence::Unknown);
        };

        let row = rows
            .iter()
            .find(|row| row.get_str("name").is_ok_and(|name| name == index.name));
        Ok(match row.map(|row| row.get_str("status")) {
            None => Presence::Absent,
            Some(Ok(status)) if DEAD.contains(&status) => Presence::Dead(status.to_owned()),
            Some(_) => Presence::Alive,
        })
    }
}

async fn list_search_indexes(target: &Target, name: &Namespace) -> Result<Listing, LoadError> {
    let list =
        doc! { "aggregate": &name.coll, "pipeline": [{ "$listSearchIndexes": {} }], "cursor": {}, "maxTimeMS": 0 };
    let error = match target.listed(&name.db, &list).await {
        Ok(rows) => return Ok(Listing::Rows(rows)),
        Err(error) => error,
    };

    match (error_code(&error), target.error("$listSearchIndexes", &error)) {
        (Some(code), _) if code::NO_MONGOT.contains(&code) => Ok(Listing::NoMongot),
        (Some(code::COMMAND_FAILED), _) => Ok(Listing::Silent),
        (_, LoadError::Refused { .. } | LoadError::Unauthorized { .. }) => Ok(Listing::Rejected),
        (_, error) => Err(error),
    }
}

/// The indexes that a target ends with. If backup and target have an index of the same name, the target's `own` stays.
/// Also returns remarks about these. Pure.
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

/// Creates an index, unless it exists and works. Returns `None` on success, or the reason why the target rejects it.
pub async fn create_search_index(target: &Target, index: &SearchIndex) -> Result<Option<String>, LoadError> {
    match Presence::of(index, target).await? {
        Presence::Dead(_) => drop_and_create(target, index).await,
        Presence::Alive | Presence::Absent | Presence::Unknown => send_create(target, index).await,
    }
}

/// Creates an index in place of whatever has its name. Returns `None` on success, or the reason why the target rejects it.
async fn drop_and_create(target: &Target, index: &SearchIndex) -> Result<Option<String>, LoadError> {
    const TAKEN: &str = "the index of a former collection has its name";
    if !is_taken(target, index).await? {
        return send_create(target, index).await;
    }

    let command = doc! { "dropSearchIndex": &index.on.coll, "name": &index.name };
    if let Err(error) = target.try_run(&index.on.db, &command).await
        && is_taken(target, index).await?
    {
        return match target.error("dropSearchIndex", &error) {
            LoadError::Refused { detail, .. } => Ok(Some(format!("{TAKEN}, and cannot be dropped: {detail}"))),
            LoadError::Unauthorized { .. } => Ok(Some(format!("{TAKEN}; the user needs the action dropSearchIndex"))),
            error => Err(error),
        };
    }

    let deadline = Instant::now() + Duration::from_secs(SEARCH_INDEX_DELETION_S);
    while is_taken(target, index).await? {
        if Instant::now() > deadline {
            return Ok(Some(format!("{TAKEN}, and is still being deleted")));
        }
        tokio::time::sleep(DELETION_POLL_INTERVAL).await;
    }
    send_create(target, index).await
}

async fn is_taken(target: &Target, index: &SearchIndex) -> Result<bool, LoadError> {
    let presence = Presence::of(index, target).await?;
    Ok(matches!(presence, Presence::Alive | Presence::Dead(_)))
}

/// Sends `createSearchIndexes`. Returns `None` if the index is accepted or exists, or else the reason of the rejection.
async fn send_create(target: &Target, index: &SearchIndex) -> Result<Option<String>, LoadError> {
    let command = match index.command() {
        Ok(command) => command,
        Err(reason) => return Ok(Some(reason)),
    };
    let Err(error) = target.try_run(&index.on.db, &command).await else {
        return Ok(None);
    };

    match (error_code(&error), target.error("createSearchIndexes", &error)) {
        (Some(code::INDEX_EXISTS), _) => Ok(None),
        (Some(code), _) if code::NO_MONGOT.contains(&code) => Ok(Some("the target has no mongot".to_owned())),
        (_, LoadError::Refused { detail, .. }) => Ok(Some(detail)),
        (_, LoadError::Unauthorized { .. }) => Ok(Some("the user needs the action createSearchIndexes".to_owned())),
        (_, error) => Err(error),
    }
}

/// What became of the search indexes of one attempt. They are not in the cursor, since each attempt tries all of them again.
pub(super) struct SearchIndexes {
    /// Those that were not tried yet.
    waiting: Vec<SearchIndex>,
    /// Those that the target has accepted, until they are looked up there.
    accepted: Vec<SearchIndex>,
    /// The result for each index: `None` if it was created, or else the reason why it was left out.
    pub tried: BTreeMap<String, Option<String>>,
}

impl SearchIndexes {
    pub fn new(waiting: Vec<SearchIndex>) -> SearchIndexes {
        SearchIndexes {
            waiting,
            accepted: Vec::new(),
            tried: BTreeMap::new(),
        }
    }

    fn leave_out(&mut self, index: &SearchIndex, reason: String) {
        tracing::warn!(
            command = index.planned().command,
            why = reason,
            "a search index is left out of a restore"
        );
        self.tried.insert(index.to_string(), Some(reason));
    }
}

impl Load<'_> {
    /// Creates the search indexes of the collections that are in place by now.
    pub(super) async fn create_ready_search_indexes(&self, indexes: &mut SearchIndexes) -> Result<(), LoadError> {
        let is_ready = |index: &mut SearchIndex| matches!(self.progress.stage(&index.on), Some(Stage::Done { .. }));
        let ready = Vec::from_iter(indexes.waiting.extract_if(.., is_ready));
        self.create_search_indexes(ready, indexes).await
    }

    /// Creates the remaining search indexes, such as those of views, and checks that the target lists all.
    pub(super) async fn finish_search_indexes(&self, indexes: &mut SearchIndexes) -> Result<(), LoadError> {
        let remaining = std::mem::take(&mut indexes.waiting);
        self.create_search_indexes(remaining, indexes).await?;
        self.verify_search_indexes(indexes).await
    }

    async fn create_search_indexes(&self, due: Vec<SearchIndex>, indexes: &mut SearchIndexes) -> Result<(), LoadError> {
        for index in due {
            let rejection = if self.is_new_collection(&index.on) {
                drop_and_create(self.target, &index).await?
            } else {
                create_search_index(self.target, &index).await?
            };
            match rejection {
                Some(reason) => indexes.leave_out(&index, reason),
                None => indexes.accepted.push(index),
            }
        }
        Ok(())
    }

    /// Whether this attempt has put the collection in place. An index that it has already is then one of the former collection,
    /// also if its status does not show that yet. A resumed load cannot tell, since an earlier attempt may have created the
    /// index.
    fn is_new_collection(&self, name: &Namespace) -> bool {
        !self.resumed
            && matches!(self.progress.stage(name), Some(Stage::Done { .. }))
            && !self.progress.is_left_out(&name.to_string())
            && self
                .items
                .iter()
                .any(|(item, _)| item.to == *name && is_user_collection(item))
    }

    /// An index counts as restored only if the target lists it in the end.
    async fn verify_search_indexes(&self, indexes: &mut SearchIndexes) -> Result<(), LoadError> {
        for index in std::mem::take(&mut indexes.accepted) {
            // `leave_out` replaces this success with its reason.
            indexes.tried.insert(index.to_string(), None);
            match Presence::of(&index, self.target).await? {
                Presence::Alive => {}
                Presence::Dead(status) => {
                    indexes.leave_out(&index, format!("the target lists it as {status}; drop it there first"))
                }
                Presence::Absent => {
                    indexes.leave_out(&index, "the target accepted it, but does not list it".to_owned())
                }
                Presence::Unknown => self.progress.add_warning(format!(
                    "{index} is unchecked: that needs the action listSearchIndexes, and a mongot that answers"
                )),
            }
        }
        Ok(())
    }
}
