//! The steps after the documents: indexes, views, expiry, settings, and the verification.

use bson::{Bson, Document, doc};
use bytes::Bytes;
use headwater_model::Namespace;

use super::batch;
use super::create::CreatePlan;
use super::data_collection::DataCollection;
use super::documents::first_write_error;
use super::target::{code, error_code, majority};
use super::{Load, LoadFault, Stage};
use crate::accounts::is_given;
use crate::definitions;
use crate::naming::{Item, Kind};
use crate::source::SourceFault;

impl Load<'_> {
    /// Builds all indexes of a collection in one scan of its documents, without those that the target refuses.
    pub(super) async fn indexes(&self, item: &Item, making: &CreatePlan, in_a_set: bool) -> Result<(), LoadFault> {
        if matches!(self.ledger.stage(&item.to), Some(Stage::Done { .. })) {
            return Ok(());
        }
        let is_wanted = |index: &&Document| !self.ledger.is_left_out(&index_of(index, &item.to));
        let mut waiting = vec![making.indexes.iter().filter(is_wanted).cloned().collect::<Vec<_>>()];
        while let Some(mut indexes) = waiting.pop() {
            let refused = match self.create_indexes(&item.to, &indexes, in_a_set).await {
                Err(LoadFault::Definition { detail, .. }) => detail,
                other => {
                    other?;
                    continue;
                }
            };
            // Search for the refused index by halves, which needs few scans of the documents.
            let rest = indexes.split_off(indexes.len() / 2);
            match (indexes.is_empty(), rest.as_slice()) {
                (true, [index]) => self.ledger.leave_out(index_of(index, &item.to), refused),
                _ => waiting.extend([rest, indexes]),
            }
        }
        Ok(())
    }

    async fn create_indexes(&self, to: &Namespace, indexes: &[Document], in_a_set: bool) -> Result<(), LoadFault> {
        if indexes.is_empty() {
            return Ok(());
        }
        let specs: Vec<_> = indexes.iter().cloned().map(Bson::Document).collect();
        let mut command = doc! { "createIndexes": &to.coll, "indexes": specs, "writeConcern": majority() };
        if in_a_set {
            // The default waits for every voting member with data, so one that is down would block the build.
            command.insert("commitQuorum", "majority");
        }
        match self.target.try_run(&to.db, &command).await {
            Ok(_) => return Ok(()),
            Err(e) if error_code(&e) == Some(code::COLLATION_VERSION) => {}
            Err(e) if error_code(&e) == Some(code::INDEX_OPTION) => {
                self.ledger
                    .add_remark(format!("indexes of {to} lose options the target does not know: {e}"));
                command.insert("ignoreUnknownIndexOptions", true);
            }
            Err(e) => return Err(self.definition_fault(&format!("createIndexes of {to}"), &e)),
        }
        self.run_ignoring_collation(to, &command, "createIndexes")
            .await
            .map(drop)
    }

    /// Creates the views. The collections that they read need not exist.
    pub(super) async fn views(&self) -> Result<(), LoadFault> {
        for (item, making) in self.items.iter().filter(|(item, _)| matches!(item.kind, Kind::View(_))) {
            if self.ledger.stage(&item.to) == Some(Stage::Claimed) {
                self.begin_view(item, making).await?;
                self.ledger
                    .advance(&item.to, Stage::Done { documents: 0, bytes: 0 })
                    .await?;
            }
        }
        Ok(())
    }

    /// Sets the bounds and expiry of collections, which must not apply while documents are written.
    pub(super) async fn last_settings(&self) -> Result<(), LoadFault> {
        for (item, making) in self
            .items
            .iter()
            .filter(|(item, _)| !self.ledger.is_left_out(&item.to.to_string()))
        {
            for command in making.bounds.iter().chain(&making.expire) {
                let mut command = command.clone();
                command.insert("writeConcern", majority());
                let Err(e) = self.target.try_run(&item.to.db, &command).await else {
                    continue;
                };
                match self.definition_fault(&format!("collMod of {}", item.to), &e) {
                    LoadFault::Definition { detail, .. } => {
                        let names: Vec<_> = command
                            .keys()
                            .skip(1)
                            .filter(|name| *name != "writeConcern")
                            .cloned()
                            .collect();
                        self.ledger
                            .leave_out(format!("{} of {}", names.join(", "), item.to), detail);
                    }
                    other => return Err(other),
                }
            }
        }
        Ok(())
    }

    /// Writes settings, replacing those with the same `_id`.
    pub(super) async fn settings(&self) -> Result<(), LoadFault> {
        for (item, _) in self.items.iter().filter(|(item, _)| item.kind == Kind::Settings) {
            let (mut documents, mut bytes) = (0, 0);
            if let Some(uuid) = item.uuid() {
                let mut rows = self.source.rows(uuid, None).await?;
                loop {
                    let batch = rows.next_batch().await?;
                    if batch.is_empty() {
                        break;
                    }
                    for document in batch
                        .iter()
                        .map(|row| &row.doc)
                        .filter(|document| is_given(item, document))
                    {
                        if self.setting(item, document).await? {
                            documents += 1;
                            bytes += document.len() as u64;
                        }
                    }
                }
            }
            self.ledger.advance(&item.to, Stage::Done { documents, bytes }).await?;
        }
        Ok(())
    }

    /// Writes one setting; `false` if the target refuses it, such as one that only another edition of the server knows.
    async fn setting(&self, item: &Item, document: &Bytes) -> Result<bool, LoadFault> {
        let to = DataCollection::ordinary(item.to.clone());
        let replace = batch::replace(&to, document, true).map_err(|e| unusable(&item.to, &e))?;
        let Some(command) = replace else { return Ok(false) };
        let what = format!("documents of {}", item.to);
        let refused = match self.target.run_raw(&item.to.db, &command).await {
            Ok((reply, _)) => match first_write_error(&reply) {
                None => return Ok(true),
                Some(detail) if self.settings.leaves_out => detail,
                Some(detail) => return Err(LoadFault::Refused { what, detail }),
            },
            Err(e) => match self.definition_fault(&what, &e) {
                LoadFault::Definition { detail, .. } => detail,
                other => return Err(other),
            },
        };
        self.ledger.leave_out(what, refused);
        Ok(false)
    }

    /// The accounts of an item that are restored.
    pub(super) async fn given(&self, item: &Item) -> Result<Vec<Bytes>, LoadFault> {
        let Some(uuid) = item.uuid() else { return Ok(Vec::new()) };
        let mut rows = self.source.rows(uuid, None).await?;
        let mut given = Vec::new();
        loop {
            let batch = rows.next_batch().await?;
            if batch.is_empty() {
                return Ok(given);
            }
            given.extend(
                batch
                    .into_iter()
                    .map(|row| row.doc)
                    .filter(|document| is_given(item, document)),
            );
        }
    }

    /// Checks by name that every index exists. The documents were counted before any could expire.
    pub(super) async fn verify(&self, item: &Item, making: &CreatePlan) -> Result<(), LoadFault> {
        let wanted: Vec<&Document> = making
            .indexes
            .iter()
            .filter(|index| !self.ledger.is_left_out(&index_of(index, &item.to)))
            .collect();
        if wanted.is_empty() || self.ledger.is_left_out(&item.to.to_string()) {
            return Ok(());
        }
        let Namespace { db, coll } = &making.data.name;
        let there = self.target.index_names(db, coll).await?;
        let names = wanted
            .iter()
            .filter_map(|index| index.get("name").map(definitions::shown));
        let missing: Vec<_> = names.filter(|name| !there.contains(name)).collect();
        if missing.is_empty() {
            Ok(())
        } else {
            Err(LoadFault::Indexes {
                to: item.to.clone(),
                missing: missing.join(", "),
            })
        }
    }
}

/// The name of an index in the list of what was left out.
fn index_of(index: &Document, to: &Namespace) -> String {
    format!(
        "index {} of {to}",
        index.get("name").map(definitions::shown).unwrap_or_default()
    )
}

pub(super) fn unusable(to: &Namespace, fault: &bson::error::Error) -> SourceFault {
    SourceFault::Document {
        namespace: to.clone(),
        detail: fault.to_string(),
    }
}
