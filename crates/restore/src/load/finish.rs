//! The steps after the documents: indexes, expiry, and the verification.

use bson::{Document, doc};
use bytes::Bytes;
use headwater_model::Namespace;
use headwater_point::accounts::should_restore;
use headwater_point::naming::{Item, Kind};
use headwater_point::source::all_documents;
use headwater_point::timeseries;

use super::compare::{Differences, differences};
use super::create::{CreatePlan, compatible, index_of, never_expiring};
use super::target::{code, error_code, majority};
use super::{Load, LoadError};

/// Creates indexes. `reject` gets the name of each one that the target rejects, and the reason.
pub(super) async fn all_but_rejected<F: Future<Output = Result<(), LoadError>>>(
    of: &Namespace,
    indexes: Vec<Document>,
    create: impl Fn(Vec<Document>) -> F,
    mut reject: impl FnMut(String, String),
) -> Result<(), LoadError> {
    let mut waiting = vec![&indexes[..]];
    while let Some(some @ [first, others @ ..]) = waiting.pop() {
        match create(some.to_vec()).await {
            Err(LoadError::Definition { detail, .. }) if others.is_empty() => reject(index_of(first, of), detail),
            // A search by halves needs few scans of the documents.
            Err(LoadError::Definition { .. }) => waiting.extend([&some[some.len() / 2..], &some[..some.len() / 2]]),
            other => other?,
        }
    }
    Ok(())
}

impl Load<'_> {
    /// Builds all indexes of a collection in one scan of its documents, without those that the target refuses.
    pub(super) async fn indexes(&self, item: &Item, making: &CreatePlan) -> Result<(), LoadError> {
        let is_wanted = |index: &&Document| !self.ledger.is_left_out(&index_of(index, &item.to));
        let indexes = making.indexes.iter().filter(is_wanted).cloned().collect();
        let create = |some| self.create_indexes(&item.to, &making.name.coll, some);
        all_but_rejected(&item.to, indexes, create, |what, why| self.ledger.leave_out(what, why)).await
    }

    async fn create_indexes(&self, to: &Namespace, coll: &str, indexes: Vec<Document>) -> Result<(), LoadError> {
        let mut command = doc! { "createIndexes": coll, "indexes": indexes, "writeConcern": majority() };
        if self.survey.about.in_a_set {
            // The default waits for every voting member with data, so one that is down would block the build.
            command.insert("commitQuorum", "majority");
        }
        match self.target.try_run(&to.db, &command).await {
            Ok(_) => return Ok(()),
            Err(e) if error_code(&e) == Some(code::COLLATION_VERSION) => {}
            // The verification names the options that are lost this way.
            Err(e) if error_code(&e) == Some(code::INDEX_OPTION) => {
                _ = command.insert("ignoreUnknownIndexOptions", true)
            }
            Err(e) => return Err(self.definition_error(&format!("createIndexes of {to}"), &e)),
        }
        self.run_ignoring_collation(to, &command, "createIndexes")
            .await
            .map(drop)
    }

    /// Sets the bounds and the expiry of a collection, which must not apply while documents are written.
    pub(super) async fn limits(&self, item: &Item, making: &CreatePlan) -> Result<(), LoadError> {
        for command in making.bounds.iter().chain(&making.expire) {
            let names = command.keys().skip(1).cloned().collect::<Vec<_>>().join(", ");
            let mut command = command.clone();
            command.insert("writeConcern", majority());
            let Err(e) = self.target.try_run(&item.to.db, &command).await else {
                continue;
            };
            match self.definition_error(&format!("collMod of {}", item.to), &e) {
                LoadError::Definition { detail, .. } => {
                    self.ledger.leave_out(format!("{names} of {}", item.to), detail)
                }
                other => return Err(other),
            }
        }
        Ok(())
    }

    /// The accounts of an item that are restored.
    pub(super) async fn given(&self, item: &Item) -> Result<Vec<Bytes>, LoadError> {
        let Some(uuid) = item.uuid() else { return Ok(Vec::new()) };
        let mut all = all_documents(self.source, uuid).await?;
        all.retain(|document| should_restore(item, document));
        Ok(all)
    }

    /// Compares options and indexes at the target with the stored ones. The documents were counted before any could expire.
    pub(super) async fn verify(&self, item: &Item, making: &CreatePlan) -> Result<(), LoadError> {
        let (Some(data), to) = (&item.data, &item.to) else {
            return Ok(());
        };
        let mut found = self.target.indexes(&making.data).await?;
        let mut missing = Vec::new();
        // The options of a clustered collection define that index.
        for stored in data.indexes.iter().filter(|index| !index.contains_key("clustered")) {
            let name = index_of(stored, to);
            match found.iter().position(|index| index.get("name") == stored.get("name")) {
                Some(at) => {
                    let mut wanted = self.features.index(compatible(stored));
                    never_expiring(&mut wanted);
                    // An index with further options is another index.
                    let Differences { changed, added } = differences(&wanted, &found.remove(at));
                    self.report(&name, &[changed, added].concat());
                }
                None if self.ledger.is_left_out(&name) => {}
                None => missing.extend(stored.get("name").map(headwater_point::definitions::shown)),
            }
        }
        if !missing.is_empty() {
            let (to, missing) = (to.clone(), missing.join(", "));
            return Err(LoadError::Indexes { to, missing });
        }
        let is_given_by_server = |index: &Document| {
            index.contains_key("clustered") || index.get_str("name").is_ok_and(|name| name == "_id_")
        };
        for index in found.iter().filter(|index| !is_given_by_server(index)) {
            self.ledger.add_warning(format!(
                "{} is not from the backup: another client created it",
                index_of(index, to)
            ));
        }
        if !self.ledger.lacks_options(to) {
            self.verify_options(item, making, &data.options).await?;
        }
        Ok(())
    }

    async fn verify_options(&self, item: &Item, making: &CreatePlan, stored: &Document) -> Result<(), LoadError> {
        let listed = self.target.there(&making.name.db, &[&making.name.coll]).await?.pop();
        let found = listed.and_then(|listed| listed.options).unwrap_or_default();
        let [wanted, found] = [self.features.options(stored, &item.to).0, found].map(|options| match item.kind {
            Kind::TimeSeries => {
                let mut seen = timeseries::seen_options(&options);
                // Servers keep the mark of a mixed schema there.
                seen.remove("storageEngine");
                seen
            }
            _ => options,
        });
        let Differences { changed, added } = differences(&wanted, &found);
        self.report(&item.to.to_string(), &changed);
        if !added.is_empty() {
            self.ledger.add_warning(format!(
                "{} has options that the backup lacks: {}",
                item.to,
                added.join(", ")
            ));
        }
        Ok(())
    }

    fn report(&self, of: &str, changed: &[String]) {
        if !changed.is_empty() {
            let why = "the target's definition differs from the backup's".to_owned();
            self.ledger.leave_out(format!("{} of {of}", changed.join(", ")), why);
        }
    }
}
