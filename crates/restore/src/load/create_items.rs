//! Creates collections and views, without documents.
//!
//! Another client may take a name after this load claimed it. So only two things are ever dropped: what the user asked to drop,
//! and what an earlier attempt of this load created.
//!
//! All collections are created, and the cursor with their UUIDs is saved, before the first document is written. So after an
//! interruption a collection is ours if it has the UUID in the cursor, or if its name is only claimed there and it is empty.

use bson::{Document, doc};
use headwater_model::Namespace;

use super::create::{self, CreatePlan, without_collation_version};
use super::data_collection::DataCollection;
use super::target::{ExistingItem, code, error_code, majority};
use super::{Load, LoadFault, Stage};
use crate::naming::{Item, Kind};

/// How many `create` commands of an earlier attempt may still arrive and take the name.
const LATE_CREATES: u32 = 3;

impl Load<'_> {
    /// Creates an item's collection, unless an earlier attempt did.
    pub(super) async fn begin(&self, item: &Item, making: &CreatePlan) -> Result<(), LoadFault> {
        let Some(data) = &item.data else { return Ok(()) };
        match self.ledger.stage(&item.to) {
            Some(Stage::Done { .. }) => return Ok(()),
            Some(Stage::Counted { uuid, .. }) => return self.is_still_there(item, uuid).await,
            // Continuing in the middle of a capped collection could change its order. They are usually small, so start it again.
            Some(Stage::Documents { uuid, .. }) if !data.is_capped() => return self.is_still_there(item, uuid).await,
            _ => {}
        }
        let mut late = if self.resumed { LATE_CREATES } else { 0 };
        loop {
            self.drop_existing(item, making).await?;
            match self.create_as(item, making).await {
                // An earlier attempt that was killed may have left a command on its way.
                Err(LoadFault::Taken { .. }) if late > 0 => late -= 1,
                Err(LoadFault::Definition { detail, .. }) => return self.leave_out(item, detail).await,
                created => break created?,
            }
        }
        let stage = Stage::Documents {
            after: None,
            documents: 0,
            bytes: 0,
            uuid: self.made(item, &making.data).await?,
        };
        self.ledger.advance(&item.to, stage).await
    }

    /// Checks that the collection is still the one that the load created. A resumed load must not write into another one that
    /// took the name.
    async fn is_still_there(&self, item: &Item, made: Option<String>) -> Result<(), LoadFault> {
        let there = self.there(item).await?;
        // The cursor has no UUID if an older version saved it, or if the server does not report UUIDs.
        if made.is_none() || there.iter().any(|there| there.uuid == made) {
            return Ok(());
        }
        Err(already_exists(&item.to))
    }

    /// What has the name of an item at the target, or that of its buckets.
    async fn there(&self, item: &Item) -> Result<Vec<ExistingItem>, LoadFault> {
        let (name, buckets) = (&item.to, item.to_data());
        self.target.there(&name.db, &[&name.coll, &buckets.coll]).await
    }

    /// Creates a view.
    pub(super) async fn begin_view(&self, item: &Item, making: &CreatePlan) -> Result<(), LoadFault> {
        self.drop_existing(item, making).await?;
        match self.create(&item.to, making).await {
            Err(LoadFault::Definition { detail, .. }) => self.leave_out(item, detail).await,
            created => created,
        }
    }

    /// Records a collection or view that the target refuses, so that the load reports it at the end and restores everything else.
    async fn leave_out(&self, item: &Item, why: String) -> Result<(), LoadFault> {
        self.ledger.leave_out(item.to.to_string(), why);
        self.ledger
            .advance(&item.to, Stage::Done { documents: 0, bytes: 0 })
            .await
    }

    /// The UUID of a collection that was just created. A `create` also succeeds if a collection with the same options exists: if
    /// it has documents, it is not ours.
    async fn made(&self, item: &Item, data: &DataCollection) -> Result<Option<String>, LoadFault> {
        let there = self.there(item).await?;
        if self.target.is_empty(data).await? {
            Ok(there.into_iter().find_map(|there| there.uuid))
        } else {
            Err(already_exists(&data.name))
        }
    }

    /// Drops what has an item's name, if that is allowed. In a first attempt `create` itself refuses a name that is taken. A
    /// `create` with a UUID would instead rename the other collection, so the name is checked here.
    async fn drop_existing(&self, item: &Item, making: &CreatePlan) -> Result<(), LoadFault> {
        if self.settings.drop {
            // This process may have been paused while another one took over the restore and finished it. Check ownership before
            // dropping anything.
            self.ledger.confirm_ownership().await?;
            return self.drop(item, making).await;
        }
        if !self.resumed && !self.settings.keep_uuids {
            return Ok(());
        }
        let there = self.there(item).await?;
        for there in &there {
            if !self.is_ours(item, making, there).await? {
                return Err(already_exists(&Namespace::new(&item.to.db, &there.name)));
            }
        }
        match there.is_empty() {
            true => Ok(()),
            false => self.drop(item, making).await,
        }
    }

    /// Whether an earlier attempt created this. In doubt, anything with documents is not ours.
    async fn is_ours(&self, item: &Item, making: &CreatePlan, there: &ExistingItem) -> Result<bool, LoadFault> {
        if !self.resumed {
            return Ok(false);
        }
        let seen = there.options.as_ref();
        match (&item.kind, there.kind.as_str()) {
            (Kind::View(view), "view") => {
                let same = |options: &Document| {
                    options.get_str("viewOn").is_ok_and(|on| on == view.view_on)
                        && options.get_array("pipeline").is_ok_and(|p| *p == view.pipeline)
                };
                Ok(seen.is_some_and(same))
            }
            // The buckets, which are in the list too, decide.
            (Kind::TimeSeries, "timeseries") if there.uuid.is_none() => Ok(true),
            (Kind::Collection | Kind::TimeSeries, _) if stores(item, there) => {
                match self.ledger.stage(&item.to) {
                    // An older version saved the cursor without the UUID.
                    Some(Stage::Documents { uuid: None, .. }) => Ok(true),
                    Some(Stage::Documents { uuid, .. }) if there.uuid == uuid => Ok(true),
                    // It was created again, and the load was interrupted before the cursor was saved: no document was written
                    // yet.
                    _ => self.target.is_empty(&making.data).await,
                }
            }
            _ => Ok(false),
        }
    }

    /// Drops what has an item's name, and the buckets.
    async fn drop(&self, item: &Item, making: &CreatePlan) -> Result<(), LoadFault> {
        self.drop_collection(&item.to).await?;
        // If the buckets are addressed by the name of their series, the server has dropped them with it. From 9.0 on it
        // refuses a command that names them.
        match making.data.name == item.to {
            true => Ok(()),
            false => self.drop_collection(&making.data.name).await,
        }
    }

    async fn drop_collection(&self, name: &Namespace) -> Result<(), LoadFault> {
        let command = doc! { "drop": &name.coll, "writeConcern": majority() };
        match self.target.try_run(&name.db, &command).await {
            Err(e) if error_code(&e) != Some(code::NAMESPACE_NOT_FOUND) => {
                Err(self.target.fault(&format!("drop of {name}"), &e))
            }
            _ => Ok(()),
        }
    }

    /// Creates a collection, with its original UUID if the settings ask for that.
    async fn create_as(&self, item: &Item, making: &CreatePlan) -> Result<(), LoadFault> {
        let with_uuid = create::with_uuid(item, making, self.features).filter(|_| self.settings.keep_uuids);
        if let Some(mut command) = with_uuid {
            command.insert("writeConcern", majority());
            self.create_with_what_it_takes(&item.to_data(), &command).await?;
            if item.kind != Kind::TimeSeries {
                return Ok(());
            }
        }
        self.create(&item.to, making).await
    }

    async fn create(&self, name: &Namespace, making: &CreatePlan) -> Result<(), LoadFault> {
        let Some(create) = &making.create else { return Ok(()) };
        let mut command = create.clone();
        command.insert("writeConcern", majority());
        self.create_with_what_it_takes(name, &command).await
    }

    /// Creates a collection. If the target refuses options that the documents do not need, creates it without them.
    async fn create_with_what_it_takes(&self, name: &Namespace, command: &Document) -> Result<(), LoadFault> {
        let refused = match self.run_ignoring_collation(name, command, "create").await {
            Err(LoadFault::Definition { what, detail }) => (what, detail),
            created => return created.map(drop),
        };
        let (what, detail) = refused;
        let Some((bare, without)) = create::bare(command) else {
            return Err(LoadFault::Definition { what, detail });
        };
        self.run_ignoring_collation(name, &bare, "create").await?;
        self.ledger
            .leave_out(format!("{} of {name}", without.join(", ")), detail);
        Ok(())
    }

    /// Runs a command with collations. If the target supports only other versions of them, runs it without the versions.
    pub(super) async fn run_ignoring_collation(
        &self,
        name: &Namespace,
        command: &Document,
        what: &str,
    ) -> Result<Document, LoadFault> {
        let fault = |e: &mongodb::error::Error| self.definition_fault(&format!("{what} of {name}"), e);
        match (
            self.target.try_run(&name.db, command).await,
            without_collation_version(command),
        ) {
            (Err(e), Some(command)) if error_code(&e) == Some(code::COLLATION_VERSION) => {
                self.ledger
                    .add_remark(format!("{name} gets the target's version of its collation: {e}"));
                self.target.try_run(&name.db, &command).await.map_err(|e| fault(&e))
            }
            (result, _) => result.map_err(|e| fault(&e)),
        }
    }
}

/// Whether a collection at the target is where an item's documents go. A time series is listed with a UUID if it is a
/// single collection; else its buckets are listed apart.
fn stores(item: &Item, there: &ExistingItem) -> bool {
    match there.kind.as_str() {
        "collection" => there.name == item.to_data().coll,
        "timeseries" => item.kind == Kind::TimeSeries && there.uuid.is_some(),
        _ => false,
    }
}

fn already_exists(name: &Namespace) -> LoadFault {
    LoadFault::Taken {
        what: format!("create of {name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documents_of_a_series_are_found_however_the_target_stores_it() {
        let item = |kind| Item {
            from: Namespace::new("shop", "ts"),
            to: Namespace::new("shop", "ts"),
            kind,
            data: None,
            databases: None,
        };
        let (series, plain) = (item(Kind::TimeSeries), item(Kind::Collection));
        for (item, name, kind, has_uuid, expected) in [
            (&series, "ts", "timeseries", false, false),
            (&series, "system.buckets.ts", "collection", true, true),
            (&series, "ts", "timeseries", true, true),
            (&series, "ts", "collection", true, false),
            (&plain, "ts", "collection", true, true),
            (&plain, "ts", "timeseries", true, false),
            (&plain, "ts", "view", false, false),
        ] {
            let there = ExistingItem {
                name: name.to_owned(),
                kind: kind.to_owned(),
                options: None,
                uuid: has_uuid.then(|| "ab".to_owned()),
            };
            assert_eq!(stores(item, &there), expected, "{:?} {there:?}", item.kind);
        }
    }
}
