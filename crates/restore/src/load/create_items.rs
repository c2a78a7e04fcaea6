//! Creates collections, without documents.
//!
//! Another client may take a name after this load claimed it. So only two things are ever dropped: what the user asked to
//! replace, and what an earlier attempt of this load created.
//!
//! All collections are created, and the cursor with their UUIDs is saved, before the first document is written. So after an
//! interruption a collection is ours if it has the UUID in the cursor, or if its name is only claimed there and it is empty.

use bson::{Document, doc};
use headwater_model::Namespace;
use headwater_point_in_time::naming::{BUCKETS, Item, Kind};
use mongodb::error::Error;

use super::create::{self, CreatePlan, without_collation_version};
use super::documents::first_write_error;
use super::error_class::ErrorClass;
use super::schedule::temporary_name;
use super::target::{ExistingItem, code, error_code, majority};
use super::{Load, LoadError, Stage, Target};

/// What a view reads just before it is dropped, in place of the buckets of a series.
pub const NO_COLLECTION: &str = "headwater-nothing";

/// How many `create` commands of an earlier attempt may still arrive and take the name.
const LATE_CREATES: u32 = 3;

impl Load<'_> {
    /// Creates an item's collection, unless an earlier attempt did.
    pub(super) async fn create_collection(&self, item: &Item, plan: &CreatePlan) -> Result<(), LoadError> {
        let Some(data) = &item.data else { return Ok(()) };
        let created_uuid = match self.progress.stage(&item.to) {
            Some(Stage::Counted { uuid, .. }) => Some(uuid),
            // Continuing in the middle of a capped collection could change its order. They are usually small, so start it again.
            Some(Stage::Documents { uuid, .. }) if !data.is_capped() => Some(uuid),
            _ => None,
        };
        if let Some(created_uuid) = created_uuid
            && self.can_continue(item, plan, created_uuid).await?
        {
            return Ok(());
        }

        let mut retries_left = if self.resumed { LATE_CREATES } else { 0 };
        loop {
            self.drop_existing(item, plan).await?;
            match self.create_with_uuid_if_kept(item, plan).await {
                // An earlier attempt that was killed may have left a command on its way.
                Err(LoadError::Taken { .. }) if retries_left > 0 => retries_left -= 1,
                Err(LoadError::Definition { detail, .. }) => return self.leave_out(item, detail).await,
                created => break created?,
            }
        }

        self.progress.forget_findings(&item.to);
        let uuid = self.uuid_of_created(item, plan).await?;
        if plan.drops_automatic_index {
            let command = doc! { "dropIndexes": &plan.name.coll, "index": "*", "writeConcern": majority() };
            self.target.run(&plan.name.db, &command).await?;
        }
        self.shard(item, plan).await?;
        self.place_chunks(item, plan).await?;

        let stage = Stage::Documents {
            after: None,
            documents: 0,
            bytes: 0,
            sum: None,
            uuid,
        };
        self.progress.advance(&item.to, stage).await
    }

    /// Whether the collection that an earlier attempt created still exists. A resumed load must not write into another one that
    /// took the name.
    async fn can_continue(
        &self,
        item: &Item,
        plan: &CreatePlan,
        created_uuid: Option<String>,
    ) -> Result<bool, LoadError> {
        let existing = self.existing(item, &plan.name).await?;
        // The cursor has no UUID if an older version saved it, or if the server does not report UUIDs.
        if created_uuid.is_none() || existing.iter().any(|existing| existing.uuid == created_uuid) {
            return Ok(true);
        }

        if plan.name != item.to
            && self
                .existing(item, &item.to)
                .await?
                .iter()
                .any(|existing| existing.uuid == created_uuid)
        {
            // That attempt renamed it, and ended before it could save the cursor.
            return self.replace(item, plan).await.map(|()| true);
        }

        // If the collection was lost, a repeated index build may have created an empty one.
        if existing.is_empty() || self.settings.drop || self.target.is_empty(&plan.data).await? {
            Ok(false)
        } else {
            Err(already_exists(&plan.name))
        }
    }

    /// What has this name at the target, or that of the buckets which the item would have under it.
    pub(super) async fn existing(&self, item: &Item, name: &Namespace) -> Result<Vec<ExistingItem>, LoadError> {
        self.target
            .existing_items(&name.db, &[&name.coll, &item.data_of(name).coll])
            .await
    }

    /// Records a collection or view that the target rejects, so that the load reports it at the end and restores everything else.
    pub(super) async fn leave_out(&self, item: &Item, reason: String) -> Result<(), LoadError> {
        self.progress.leave_out(item.to.to_string(), reason);
        self.progress.advance(&item.to, Stage::NOTHING_TO_LOAD).await
    }

    /// The UUID of a collection that was just created. A `create` also succeeds if a collection with the same options exists: if
    /// it has documents, it is not ours.
    async fn uuid_of_created(&self, item: &Item, plan: &CreatePlan) -> Result<Option<String>, LoadError> {
        let existing = self.existing(item, &plan.name).await?;
        let data = &plan.data;
        if self.target.is_empty(data).await? {
            Ok(existing.into_iter().find_map(|existing| existing.uuid))
        } else {
            Err(already_exists(&data.name))
        }
    }

    /// Drops what has the name of `plan`, if that is allowed. In a first attempt `create` itself rejects a name that is taken. A
    /// `create` with a UUID would instead rename the other collection, so the name is checked here.
    pub(super) async fn drop_existing(&self, item: &Item, plan: &CreatePlan) -> Result<(), LoadError> {
        if self.settings.drop && self.survey.can_drop(&plan.name) {
            // This process may have been paused while another one took over the restore and finished it. Check ownership before
            // dropping anything.
            self.progress.confirm_ownership().await?;
            return self.drop(item, &plan.name).await;
        }
        if !self.resumed && !self.settings.keep_uuids {
            return Ok(());
        }

        let existing = self.existing(item, &plan.name).await?;
        for existing in &existing {
            if !self.is_ours(item, plan, existing).await? {
                return Err(already_exists(&Namespace::new(&item.to.db, &existing.name)));
            }
        }

        if existing.is_empty() {
            Ok(())
        } else {
            self.drop(item, &plan.name).await
        }
    }

    /// Whether an earlier attempt created this. In doubt, anything with documents is not ours.
    async fn is_ours(&self, item: &Item, plan: &CreatePlan, existing: &ExistingItem) -> Result<bool, LoadError> {
        if !self.resumed {
            return Ok(false);
        }

        let existing_options = existing.options.as_ref();
        match (&item.kind, existing.kind.as_str()) {
            (Kind::View(view), "view") => {
                let same = |options: &Document| {
                    options.get_str("viewOn").is_ok_and(|on| on == view.view_on)
                        && options.get_array("pipeline").is_ok_and(|p| *p == view.pipeline)
                };
                Ok(existing_options.is_some_and(same))
            }
            // This is only the view of the series. Its buckets are listed too, and are checked on their own.
            (Kind::TimeSeries, "timeseries") if existing.uuid.is_none() => Ok(true),
            (Kind::Collection | Kind::TimeSeries, _) if holds_documents_of(item, existing) => {
                match self.progress.stage(&item.to) {
                    // An older version saved the cursor without the UUID.
                    Some(Stage::Documents { uuid: None, .. }) => Ok(true),
                    Some(Stage::Documents { uuid, .. }) if existing.uuid == uuid => Ok(true),
                    // It was created again, and the load was interrupted before the cursor was saved: no document was written
                    // yet.
                    _ => self.target.is_empty(&plan.data).await,
                }
            }
            _ => Ok(false),
        }
    }

    /// Drops what has a name, and the buckets that the item would have under it.
    pub(super) async fn drop(&self, item: &Item, name: &Namespace) -> Result<(), LoadError> {
        if self.prepare_drop(name).await? {
            self.drop_or_empty(name).await?;
        }
        if *name == item.to {
            self.outcomes.record_absence(name);
        }

        // The server drops the buckets together with their view. Only those without a view are left.
        if item.kind == Kind::TimeSeries && !self.existing(item, name).await?.is_empty() {
            self.target.drop_collection(&item.data_of(name)).await?;
        }
        Ok(())
    }

    /// Drops a collection. In `admin`, a mongos can only empty it, and a `create` with the same options then succeeds too.
    pub(super) async fn drop_or_empty(&self, name: &Namespace) -> Result<(), LoadError> {
        if self.survey.can_drop(name) {
            return self.target.drop_collection(name).await;
        }

        let all = doc! { "delete": &name.coll, "deletes": [{ "q": {}, "limit": 0 }], "writeConcern": majority() };
        let reply = self.target.run(&name.db, &all).await?;
        match first_write_error(&reply) {
            Some(detail) => Err(LoadError::of_content(format!("delete in {name}"), detail)),
            None => Ok(()),
        }
    }

    /// Makes it safe to drop `name`. A user's view on the buckets of a series is not listed by the server, and older
    /// servers would drop the buckets with it. So an unlisted name is first pointed at [`NO_COLLECTION`], in case it is
    /// such a view.
    ///
    /// Returns whether to send the `drop`. If not, the name is free, or the view could not be changed and the `create` will fail.
    async fn prepare_drop(&self, name: &Namespace) -> Result<bool, LoadError> {
        let buckets = format!("{BUCKETS}{}", name.coll);
        if self.features.drops_views_alone()
            || !self
                .target
                .existing_items(&name.db, &[&name.coll, &buckets])
                .await?
                .is_empty()
        {
            return Ok(true);
        }

        let command =
            doc! { "collMod": &name.coll, "viewOn": NO_COLLECTION, "pipeline": [], "writeConcern": majority() };
        match self.target.try_run(&name.db, &command).await {
            Err(error) if error_code(&error).is_none() => Err(self.target.error(&format!("collMod of {name}"), &error)),
            changed => Ok(changed.is_ok()),
        }
    }

    /// Creates a collection, with its original UUID if the settings ask for that.
    async fn create_with_uuid_if_kept(&self, item: &Item, plan: &CreatePlan) -> Result<(), LoadError> {
        if self.settings.keep_uuids
            && let Some(mut command) = create::with_uuid(item, plan, self.features)
        {
            command.insert("writeConcern", majority());
            self.create_with_accepted_options(&item.to, &command).await?;
            // For a time series, that has created only the buckets. The ordinary `create` adds their view.
            if item.kind != Kind::TimeSeries {
                return Ok(());
            }
        }
        self.create(&item.to, plan).await
    }

    /// Runs the `create` command of a plan. `name` is that of its item, for messages.
    pub(super) async fn create(&self, name: &Namespace, plan: &CreatePlan) -> Result<(), LoadError> {
        let Some(create) = &plan.create else { return Ok(()) };
        let mut command = create.clone();
        command.insert("writeConcern", majority());
        self.create_with_accepted_options(name, &command).await
    }

    /// Creates a collection. If the target rejects options that the documents do not need, creates it without them.
    async fn create_with_accepted_options(&self, name: &Namespace, command: &Document) -> Result<(), LoadError> {
        let Err(error) = self.run_ignoring_collation(name, command).await else {
            return Ok(());
        };
        let what = format!("create of {name}");
        // Only a known error leaves out a collection, with all its documents.
        let is_view = command.contains_key("viewOn");
        let final_error = |error: &Error| match ErrorClass::of(error) {
            ErrorClass::Assertion if !is_view => self.target.error(&what, error),
            _ => self.definition_error(&what, error),
        };

        let rejection = self.definition_error(&what, &error);
        let (LoadError::Definition { detail, .. }, Some((bare, without))) =
            (rejection, create::strip_optional(command))
        else {
            return Err(final_error(&error));
        };
        let created = self.run_ignoring_collation(name, &bare).await;
        created.map_err(|error| final_error(&error))?;
        self.progress
            .leave_out(format!("{} of {name}", without.join(", ")), detail);
        Ok(())
    }

    /// Runs a command with collations. If the target supports only other versions of them, runs it without the versions.
    pub(super) async fn run_ignoring_collation(&self, name: &Namespace, command: &Document) -> Result<(), Error> {
        let mut result = self.target.try_run(&name.db, command).await;
        if let Err(error) = &result
            && error_code(error) == Some(code::COLLATION_VERSION)
            && let Some(command) = without_collation_version(command)
        {
            self.progress
                .add_warning(format!("{name} gets the target's version of its collation: {error}"));
            result = self.target.try_run(&name.db, &command).await;
        }
        result.map(drop)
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
            let aside = temporary_name(name);
            let rename = doc! {
                "renameCollection": name.to_string(), "to": aside.to_string(), "dropTarget": true, "writeConcern": majority(),
            };
            self.run("admin", &rename).await?;
            dropped = self.try_run(&name.db, &drop_of(&aside)).await;
        }

        match dropped {
            Err(error) if error_code(&error) != Some(code::NAMESPACE_NOT_FOUND) => {
                Err(self.error(&format!("drop of {name}"), &error))
            }
            _ => Ok(()),
        }
    }
}

/// Whether a collection at the target is where an item's documents go. A time series is listed with a UUID if it is a
/// single collection; else its buckets are listed apart.
fn holds_documents_of(item: &Item, existing: &ExistingItem) -> bool {
    match existing.kind.as_str() {
        "collection" => existing.name == item.to_data().coll,
        "timeseries" => item.kind == Kind::TimeSeries && existing.uuid.is_some(),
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
            assert_eq!(holds_documents_of(item, &there), expected, "{:?} {there:?}", item.kind);
        }
    }
}
