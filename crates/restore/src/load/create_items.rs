//! Creates collections, without documents.
//!
//! Another client may take a name after this load claimed it. So only two things are ever dropped: what the user asked to
//! replace, and what an earlier attempt of this load created.
//!
//! All collections are created, and the cursor with their UUIDs is saved, before the first document is written. So after an
//! interruption a collection is ours if it has the UUID in the cursor, or if its name is only claimed there and it is empty.

use bson::{Document, doc};
use headwater_model::Namespace;
use headwater_point::naming::{BUCKETS, Item, Kind};

use super::create::{self, CreatePlan, without_collation_version};
use super::schedule::aside;
use super::target::{ExistingItem, code, error_code, majority};
use super::{Load, LoadError, Stage, Target};

/// What a view reads just before it is dropped, in place of the buckets of a series.
pub const NO_COLLECTION: &str = "headwater-nothing";

/// How many `create` commands of an earlier attempt may still arrive and take the name.
const LATE_CREATES: u32 = 3;

impl Load<'_> {
    /// Creates an item's collection, unless an earlier attempt did.
    pub(super) async fn begin(&self, item: &Item, making: &CreatePlan) -> Result<(), LoadError> {
        let Some(data) = &item.data else { return Ok(()) };
        let made = match self.ledger.stage(&item.to) {
            Some(Stage::Counted { uuid, .. }) => Some(uuid),
            // Continuing in the middle of a capped collection could change its order. They are usually small, so start it again.
            Some(Stage::Documents { uuid, .. }) if !data.is_capped() => Some(uuid),
            _ => None,
        };
        if let Some(made) = made
            && self.continues(item, making, made).await?
        {
            return Ok(());
        }
        let mut late = if self.resumed { LATE_CREATES } else { 0 };
        loop {
            self.drop_existing(item, making).await?;
            match self.create_as(item, making).await {
                // An earlier attempt that was killed may have left a command on its way.
                Err(LoadError::Taken { .. }) if late > 0 => late -= 1,
                Err(LoadError::Definition { detail, .. }) => return self.leave_out(item, detail).await,
                created => break created?,
            }
        }
        let uuid = self.made(item, making).await?;
        if making.drops_automatic_index {
            let command = doc! { "dropIndexes": &making.name.coll, "index": "*", "writeConcern": majority() };
            self.target.run(&making.name.db, &command).await?;
        }
        let stage = Stage::Documents {
            after: None,
            documents: 0,
            bytes: 0,
            sum: None,
            uuid,
        };
        self.ledger.advance(&item.to, stage).await
    }

    /// Whether the collection that an earlier attempt created still exists. A resumed load must not write into another one that
    /// took the name.
    async fn continues(&self, item: &Item, making: &CreatePlan, made: Option<String>) -> Result<bool, LoadError> {
        let there = self.there(item, &making.name).await?;
        // The cursor has no UUID if an older version saved it, or if the server does not report UUIDs.
        if made.is_none() || there.iter().any(|there| there.uuid == made) {
            return Ok(true);
        }
        if making.name != item.to && self.there(item, &item.to).await?.iter().any(|there| there.uuid == made) {
            // That attempt renamed it, and ended before it could save the cursor.
            return self.replace(item, making).await.map(|()| true);
        }
        if there.is_empty() || self.settings.drop {
            Ok(false)
        } else {
            Err(already_exists(&making.name))
        }
    }

    /// What has this name at the target, or that of the buckets which the item would have under it.
    pub(super) async fn there(&self, item: &Item, name: &Namespace) -> Result<Vec<ExistingItem>, LoadError> {
        self.target
            .there(&name.db, &[&name.coll, &item.data_of(name).coll])
            .await
    }

    /// Records a collection or view that the target refuses, so that the load reports it at the end and restores everything else.
    pub(super) async fn leave_out(&self, item: &Item, why: String) -> Result<(), LoadError> {
        self.ledger.leave_out(item.to.to_string(), why);
        self.ledger
            .advance(&item.to, Stage::Done { documents: 0, bytes: 0 })
            .await
    }

    /// The UUID of a collection that was just created. A `create` also succeeds if a collection with the same options exists: if
    /// it has documents, it is not ours.
    async fn made(&self, item: &Item, making: &CreatePlan) -> Result<Option<String>, LoadError> {
        let (there, data) = (self.there(item, &making.name).await?, &making.data);
        if self.target.is_empty(data).await? {
            Ok(there.into_iter().find_map(|there| there.uuid))
        } else {
            Err(already_exists(&data.name))
        }
    }

    /// Drops what has the name of `making`, if that is allowed. In a first attempt `create` itself refuses a name that is taken. A
    /// `create` with a UUID would instead rename the other collection, so the name is checked here.
    pub(super) async fn drop_existing(&self, item: &Item, making: &CreatePlan) -> Result<(), LoadError> {
        if self.settings.drop {
            // This process may have been paused while another one took over the restore and finished it. Check ownership before
            // dropping anything.
            self.ledger.confirm_ownership().await?;
            return self.drop(item, &making.name).await;
        }
        if !self.resumed && !self.settings.keep_uuids {
            return Ok(());
        }
        let there = self.there(item, &making.name).await?;
        for there in &there {
            if !self.is_ours(item, making, there).await? {
                return Err(already_exists(&Namespace::new(&item.to.db, &there.name)));
            }
        }
        if there.is_empty() {
            Ok(())
        } else {
            self.drop(item, &making.name).await
        }
    }

    /// Whether an earlier attempt created this. In doubt, anything with documents is not ours.
    async fn is_ours(&self, item: &Item, making: &CreatePlan, there: &ExistingItem) -> Result<bool, LoadError> {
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

    /// Drops what has a name, and the buckets that the item would have under it.
    pub(super) async fn drop(&self, item: &Item, name: &Namespace) -> Result<(), LoadError> {
        if self.prepare_drop(name).await? {
            self.target.drop_collection(name).await?;
        }
        if *name == item.to {
            self.outcomes.record_absence(name);
        }
        // The server drops the buckets together with their view. Only those without a view are left.
        if item.kind == Kind::TimeSeries && !self.there(item, name).await?.is_empty() {
            self.target.drop_collection(&item.data_of(name)).await?;
        }
        Ok(())
    }

    /// A server does not list a user's view on the buckets of a series, and older ones drop the buckets with it. So such a view
    /// is detached from them first. `false`: the name is free, or the view must stay, and then its name is reported as taken.
    async fn prepare_drop(&self, name: &Namespace) -> Result<bool, LoadError> {
        let buckets = format!("{BUCKETS}{}", name.coll);
        if self.features.drops_views_alone() || !self.target.there(&name.db, &[&name.coll, &buckets]).await?.is_empty()
        {
            return Ok(true);
        }
        let command =
            doc! { "collMod": &name.coll, "viewOn": NO_COLLECTION, "pipeline": [], "writeConcern": majority() };
        match self.target.try_run(&name.db, &command).await {
            Err(e) if error_code(&e).is_none() => Err(self.target.error(&format!("collMod of {name}"), &e)),
            changed => Ok(changed.is_ok()),
        }
    }

    /// Creates a collection, with its original UUID if the settings ask for that.
    async fn create_as(&self, item: &Item, making: &CreatePlan) -> Result<(), LoadError> {
        let with_uuid = create::with_uuid(item, making, self.features).filter(|_| self.settings.keep_uuids);
        if let Some(mut command) = with_uuid {
            command.insert("writeConcern", majority());
            self.create_with_what_it_takes(&item.to, &command).await?;
            if item.kind != Kind::TimeSeries {
                return Ok(());
            }
        }
        self.create(&item.to, making).await
    }

    /// Runs the `create` command of a plan. `name` is that of its item, for messages.
    pub(super) async fn create(&self, name: &Namespace, making: &CreatePlan) -> Result<(), LoadError> {
        let Some(create) = &making.create else { return Ok(()) };
        let mut command = create.clone();
        command.insert("writeConcern", majority());
        self.create_with_what_it_takes(name, &command).await
    }

    /// Creates a collection. If the target refuses options that the documents do not need, creates it without them.
    async fn create_with_what_it_takes(&self, name: &Namespace, command: &Document) -> Result<(), LoadError> {
        let (what, detail) = match self.run_ignoring_collation(name, command, "create").await {
            Err(LoadError::Definition { what, detail }) => (what, detail),
            created => return created.map(drop),
        };
        let Some((bare, without)) = create::bare(command) else {
            return Err(LoadError::Definition { what, detail });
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
    ) -> Result<Document, LoadError> {
        let fault = |e: &mongodb::error::Error| self.definition_error(&format!("{what} of {name}"), e);
        match (
            self.target.try_run(&name.db, command).await,
            without_collation_version(command),
        ) {
            (Err(e), Some(command)) if error_code(&e) == Some(code::COLLATION_VERSION) => {
                self.ledger
                    .add_warning(format!("{name} gets the target's version of its collation: {e}"));
                self.target.try_run(&name.db, &command).await.map_err(|e| fault(&e))
            }
            (result, _) => result.map_err(|e| fault(&e)),
        }
    }
}

impl Target {
    /// Drops a collection or view, if it exists.
    pub async fn drop_collection(&self, name: &Namespace) -> Result<(), LoadError> {
        let drop_of = |name: &Namespace| doc! { "drop": &name.coll, "writeConcern": majority() };
        let mut dropped = self.try_run(&name.db, &drop_of(name)).await;

        // MongoDB 6.0 cannot drop the stored functions, but it can rename them.
        let is_illegal = dropped
            .as_ref()
            .is_err_and(|error| error_code(error) == Some(code::ILLEGAL_OPERATION));
        if is_illegal && name.coll == "system.js" {
            let aside = aside(name);
            let rename = doc! {
                "renameCollection": name.to_string(), "to": aside.to_string(), "dropTarget": true, "writeConcern": majority(),
            };
            self.run("admin", &rename).await?;
            dropped = self.try_run(&name.db, &drop_of(&aside)).await;
        }

        match dropped {
            Err(e) if error_code(&e) != Some(code::NAMESPACE_NOT_FOUND) => {
                Err(self.error(&format!("drop of {name}"), &e))
            }
            _ => Ok(()),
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

pub(super) fn already_exists(name: &Namespace) -> LoadError {
    LoadError::Taken {
        what: format!("create of {name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documents_of_a_series_are_found_however_the_target_stores_it() {
        let item = |kind| crate::examples::item("shop.ts", kind, doc! {}, Vec::new());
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
