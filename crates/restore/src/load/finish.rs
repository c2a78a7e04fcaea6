//! The steps after the documents: indexes, expiry, and the verification.

use bson::{Document, doc};
use bytes::Bytes;
use headwater_model::Namespace;
use headwater_point_in_time::accounts::should_restore;
use headwater_point_in_time::naming::Item;
use headwater_point_in_time::source::all_documents;

use super::compare::{Differences, comparable_index, comparable_options, differences};
use super::create::{CreatePlan, index_label};
use super::target::{code, error_code, majority};
use super::{Load, LoadError};

/// Creates indexes. `reject` gets the name of each one that the target rejects, and the reason.
pub(super) async fn create_accepted_indexes<F: Future<Output = Result<(), LoadError>>>(
    collection: &Namespace,
    indexes: Vec<Document>,
    create: impl Fn(Vec<Document>) -> F,
    mut reject: impl FnMut(String, String),
) -> Result<(), LoadError> {
    let mut waiting = vec![&indexes[..]];
    while let Some(group @ [first, others @ ..]) = waiting.pop() {
        match create(group.to_vec()).await {
            Err(LoadError::Definition { detail, .. }) if others.is_empty() => {
                reject(index_label(first, collection), detail)
            }
            // A search by halves needs few scans of the documents.
            Err(LoadError::Definition { .. }) => {
                let (first_half, second_half) = group.split_at(group.len() / 2);
                waiting.extend([second_half, first_half]);
            }
            other => other?,
        }
    }
    Ok(())
}

impl Load<'_> {
    /// Builds all indexes of a collection in one scan of its documents, without those that the target rejects.
    pub(super) async fn build_indexes(&self, item: &Item, plan: &CreatePlan) -> Result<(), LoadError> {
        let is_wanted = |index: &&Document| !self.progress.is_left_out(&index_label(index, &item.to));
        let indexes = plan.indexes.iter().filter(is_wanted).cloned().collect();
        let create = |group| self.create_indexes(&item.to, &plan.name.coll, group);
        create_accepted_indexes(&item.to, indexes, create, |what, reason| {
            self.progress.leave_out(what, reason)
        })
        .await
    }

    pub(super) async fn create_indexes(
        &self,
        to: &Namespace,
        coll: &str,
        indexes: Vec<Document>,
    ) -> Result<(), LoadError> {
        let mut command = doc! { "createIndexes": coll, "indexes": indexes, "writeConcern": majority() };
        if self.survey.about.in_a_set || self.survey.about.sharded {
            // The default waits for every voting member with data, so one that is down would block the build.
            command.insert("commitQuorum", "majority");
        }

        match self.target.try_run(&to.db, &command).await {
            Ok(_) => return Ok(()),
            Err(error) if error_code(&error) == Some(code::COLLATION_VERSION) => {}
            // The verification names the options that are lost this way.
            Err(error) if error_code(&error) == Some(code::INDEX_OPTION) => {
                _ = command.insert("ignoreUnknownIndexOptions", true)
            }
            Err(error) => return Err(self.definition_error(&format!("createIndexes of {to}"), &error)),
        }

        // The first attempt failed on a collation version or an unknown option.
        let created = self.run_ignoring_collation(to, &command).await;
        created.map_err(|error| self.definition_error(&format!("createIndexes of {to}"), &error))
    }

    /// Sets the bounds and the expiry of a collection, which must not apply while documents are written.
    pub(super) async fn apply_limits(&self, item: &Item, plan: &CreatePlan) -> Result<(), LoadError> {
        for command in plan.last_changes() {
            let names = command.keys().skip(1).cloned().collect::<Vec<_>>().join(", ");
            let mut command = command.clone();
            command.insert("writeConcern", majority());
            let Err(error) = self.target.try_run(&item.to.db, &command).await else {
                continue;
            };
            match self.definition_error(&format!("collMod of {}", item.to), &error) {
                LoadError::Definition { detail, .. } => {
                    self.progress.leave_out(format!("{names} of {}", item.to), detail)
                }
                other => return Err(other),
            }
        }
        Ok(())
    }

    /// The accounts of an item that are restored.
    pub(super) async fn accounts_to_restore(&self, item: &Item) -> Result<Vec<Bytes>, LoadError> {
        let Some(uuid) = item.uuid() else { return Ok(Vec::new()) };
        let mut all = all_documents(self.source, uuid).await?;
        all.retain(|document| should_restore(item, document));
        Ok(all)
    }

    /// Compares options and indexes at the target with the stored ones.
    pub(super) async fn verify(&self, item: &Item, plan: &CreatePlan) -> Result<(), LoadError> {
        let Some(data) = &item.data else { return Ok(()) };
        let to = &item.to;

        let mut found = self.target.indexes(&plan.data).await?;
        let mut missing = Vec::new();
        // The options of a clustered collection define that index.
        for stored in data.indexes.iter().filter(|index| !index.contains_key("clustered")) {
            let name = index_label(stored, to);
            match found.iter().position(|index| index.get("name") == stored.get("name")) {
                Some(position) => {
                    let wanted = comparable_index(stored, self.features);
                    // An index with further options is another index.
                    let Differences { changed, added } = differences(&wanted, &found.remove(position));
                    self.report_changes(&name, &[changed, added].concat());
                }
                None if self.progress.is_left_out(&name) => {}
                None => missing.extend(stored.get("name").map(headwater_point_in_time::definitions::shown)),
            }
        }

        if !missing.is_empty() {
            let to = to.clone();
            let missing = missing.join(", ");
            return Err(LoadError::Indexes { to, missing });
        }

        let is_given_by_server = |index: &Document| {
            let is_for_shard_key = plan.sharding.as_ref().is_some_and(|sharding| sharding.has_added(index));
            is_for_shard_key
                || index.contains_key("clustered")
                || index.get_str("name").is_ok_and(|name| name == "_id_")
        };
        for index in found.iter().filter(|index| !is_given_by_server(index)) {
            self.progress.add_warning(format!(
                "{} is not from the backup: another client created it",
                index_label(index, to)
            ));
        }

        if !self.progress.lacks_options(to) {
            self.verify_options(item, plan).await?;
        }
        Ok(())
    }

    async fn verify_options(&self, item: &Item, plan: &CreatePlan) -> Result<(), LoadError> {
        let listed = self
            .target
            .existing_items(&plan.name.db, &[&plan.name.coll])
            .await?
            .pop();
        let found = listed.and_then(|listed| listed.options).unwrap_or_default();

        let [wanted, found] = comparable_options(item, self.features, found);
        let Differences { changed, added } = differences(&wanted, &found);
        self.report_changes(&item.to.to_string(), &changed);
        if !added.is_empty() {
            self.progress.add_warning(format!(
                "{} has options that the backup lacks: {}",
                item.to,
                added.join(", ")
            ));
        }
        Ok(())
    }

    fn report_changes(&self, owner: &str, changed: &[String]) {
        if !changed.is_empty() {
            let reason = "the target's definition differs from the backup's".to_owned();
            self.progress
                .leave_out(format!("{} of {owner}", changed.join(", ")), reason);
        }
    }
}
