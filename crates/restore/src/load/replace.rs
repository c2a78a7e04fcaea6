//! Puts complete collections and views in the place of those that the target has.
//!
//! A rename replaces a collection at once, and `collMod` a view. Only if the kind of the object changes, or the fields or the
//! granularity of a time series, or if the name has zones, the old one is dropped a moment before its replacement gets the
//! name.
//!
//! Where the old object must be dropped before the new one can be written, a *rehearsal* first checks that the new one will
//! succeed.

use bson::{Document, doc};
use headwater_model::Namespace;
use headwater_point_in_time::naming::{Item, Kind};

use super::create::{self, CreatePlan};
use super::create_items::{NO_COLLECTION, already_exists};
use super::schedule::temporary_name;
use super::target::{ExistingItem, majority};
use super::{Load, LoadError, Stage, Step, rights, sharding};

impl Load<'_> {
    /// Gives a complete collection its own name, if it has a temporary one.
    pub(super) async fn replace(&self, item: &Item, plan: &CreatePlan) -> Result<(), LoadError> {
        let Some(Stage::Counted { documents, bytes, uuid }) = self.progress.stage(&item.to) else {
            return Ok(());
        };

        if plan.name != item.to {
            self.rename_over_old(item, plan, &uuid).await?;
            self.outcomes.record_replacement(&item.to);
            if item.kind == Kind::TimeSeries {
                self.drop(item, &plan.name).await?;
            }
        }

        self.drop_stale_state(item).await?;
        self.progress
            .advance(&item.to, Stage::Done { documents, bytes, uuid })
            .await
    }

    /// Renames the collection with this UUID from its temporary name to its own, unless an earlier attempt did.
    async fn rename_over_old(&self, item: &Item, plan: &CreatePlan, uuid: &Option<String>) -> Result<(), LoadError> {
        let is_ours = |listed: &[ExistingItem]| listed.iter().any(|existing| existing.uuid == *uuid);
        let new = self.existing(item, &plan.name).await?;
        let old = self.existing(item, &item.to).await?;
        if is_ours(&old) {
            return Ok(());
        }
        if !is_ours(&new) {
            return Err(already_exists(&plan.name));
        }

        // This process may have been paused while another one took over the restore and finished it.
        self.progress.confirm_ownership().await?;
        self.make_room(item, &old, &new).await?;

        let mut result = self.rename(item, plan, &new).await;
        // A name that is taken but not listed belongs to a user's view on buckets.
        if matches!(result, Err(LoadError::Taken { .. })) && self.existing(item, &item.to).await?.is_empty() {
            self.drop(item, &item.to).await?;
            result = self.rename(item, plan, &new).await;
        }

        // If the reply to a successful rename was lost, its retry has failed, and yet the collection is in place.
        if result.is_err() && !is_ours(&self.existing(item, &item.to).await?) {
            return result;
        }
        Ok(())
    }

    /// Drops the leftover state collections of a replaced encrypted collection. The next compaction would take them for its own
    /// unfinished work.
    async fn drop_stale_state(&self, item: &Item) -> Result<(), LoadError> {
        for state in item.state_collections() {
            if self.settings.drop && self.survey.stale_state.contains(&state) {
                self.progress.confirm_ownership().await?;
                self.target.drop_collection(&state).await?;
            }
        }
        Ok(())
    }

    /// Drops what a rename cannot replace: anything but a collection, a time series whose view does not fit the new buckets, and
    /// a collection with zones.
    async fn make_room(&self, item: &Item, old: &[ExistingItem], new: &[ExistingItem]) -> Result<(), LoadError> {
        let fits = match item.kind {
            Kind::TimeSeries => series_view(old).is_some_and(|view| Some(view) == series_view(new)),
            _ => old.iter().all(|existing| existing.kind == "collection"),
        };
        if fits && !self.survey.has_zones(item, &item.to) {
            return Ok(());
        }

        self.drop(item, &item.to).await?;
        match item.kind {
            Kind::TimeSeries => {
                self.create(&item.to, &create::plan_creation(item, &item.to, self.features))
                    .await
            }
            _ => Ok(()),
        }
    }

    /// Renames the collection that holds the documents. A server may store a series under its own name, without a view.
    async fn rename(&self, item: &Item, plan: &CreatePlan, new: &[ExistingItem]) -> Result<(), LoadError> {
        let has_buckets = new.iter().any(|existing| existing.name != plan.name.coll);
        let [from, to] = [&plan.name, &item.to].map(|name| {
            if has_buckets {
                item.data_of(name).to_string()
            } else {
                name.to_string()
            }
        });

        let command = doc! { "renameCollection": from, "to": to, "dropTarget": true, "writeConcern": majority() };
        let renamed = self.target.try_run("admin", &command).await;
        renamed
            .map(drop)
            .map_err(|error| self.target.error(&format!("the rename to {}", item.to), &error))
    }

    /// Like [`Load::replace`], for a collection that is replaced together with the others of `group`, or not at all.
    pub(super) async fn replace_in_group(
        &self,
        item: &Item,
        plan: &CreatePlan,
        group: &[&Namespace],
    ) -> Result<(), LoadError> {
        if plan.name != item.to {
            if group.iter().any(|other| self.outcomes.has_failed(other)) {
                return Ok(());
            }
            if let Some(other) = group.iter().find(|other| self.progress.is_left_out(&other.to_string())) {
                self.drop(item, &plan.name).await?;
                return self.leave_out(item, format!("it belongs to {other}")).await;
            }
        }
        self.replace(item, plan).await
    }

    /// Runs [`Load::rehearse`] for a group. Returns whether all of them can be delivered, so that the old ones may go.
    pub(super) async fn rehearse_all(&self, group: &[usize]) -> Result<bool, LoadError> {
        self.for_each_item(group, Step::Documents, |item, plan| self.rehearse(item, plan))
            .await?;

        let mut names = group.iter().map(|index| &self.items[*index].0.to);
        let Some(rejected) = names.find(|name| self.progress.is_left_out(&name.to_string())) else {
            return Ok(self.outcomes.first_error().is_none());
        };
        self.for_each_item(group, Step::Documents, |item, _| {
            self.leave_out(item, format!("it belongs to {rejected}"))
        })
        .await?;
        Ok(false)
    }

    /// Checks that an item can be delivered, before the old one is dropped: the user has the rights, the backup has all its
    /// documents, and the target takes its definition and its shard key.
    async fn rehearse(&self, item: &Item, plan: &CreatePlan) -> Result<(), LoadError> {
        self.survey
            .rights
            .require(rights::needed(item, plan, true), self.survey.about.provider)?;

        if let Some(uuid) = item.uuid() {
            let mut rows = self.source.rows(uuid, None).await?;
            while !rows.next_batch().await?.is_empty() {}
        }

        let mut trial = create::plan_creation(item, &temporary_name(&item.to), self.features);
        sharding::add_to(&mut trial, item, self.survey);
        if item.is_view_on_buckets()
            && let Some(create) = &mut trial.create
        {
            // The trial view must not read the buckets, or it might not be possible to drop it again; see `prepare_drop`.
            create.insert("viewOn", NO_COLLECTION);
        }
        match self.create(&item.to, &trial).await {
            Err(LoadError::Definition { detail, .. }) => self.leave_out(item, detail).await,
            // The user may have rights on the item's own name only.
            Err(LoadError::Unauthorized { .. }) => Ok(()),
            Err(LoadError::Taken { .. }) => self.drop(item, &trial.name).await,
            Ok(()) => {
                let sharded = self.shard(item, &trial).await;
                self.drop(item, &trial.name).await?;
                match sharded {
                    Err(LoadError::Unauthorized { .. }) => Ok(()),
                    other => other,
                }
            }
            Err(other) => Err(other),
        }
    }

    /// Creates a view. The collections that it reads need not exist.
    pub(super) async fn create_view(&self, item: &Item, plan: &CreatePlan) -> Result<(), LoadError> {
        let old = if self.settings.drop {
            self.existing(item, &item.to).await?.pop()
        } else {
            None
        };
        // After a failure no collection gives way to a view: the backup may have its documents in the collection that failed.
        if old.as_ref().is_some_and(|old| old.kind != "view") && self.outcomes.first_error().is_some() {
            return Ok(());
        }

        let is_changed = match &old {
            Some(old) => self.change_view(item, old).await?,
            None => false,
        };
        if !is_changed {
            if old.is_some() {
                self.rehearse(item, plan).await?;
            }
            if self.progress.is_left_out(&item.to.to_string()) {
                return Ok(());
            }
            self.drop_existing(item, plan).await?;
            match self.create(&item.to, plan).await {
                Err(LoadError::Definition { detail, .. }) => return self.leave_out(item, detail).await,
                created => created?,
            }
        }

        self.progress.advance(&item.to, Stage::NOTHING_TO_LOAD).await
    }

    /// Changes a view in place; `false` if `old` is no view, has another collation, or the user may not.
    async fn change_view(&self, item: &Item, old: &ExistingItem) -> Result<bool, LoadError> {
        let Kind::View(view) = &item.kind else { return Ok(false) };
        let collation = old
            .options
            .as_ref()
            .and_then(|options| options.get_document("collation").ok());
        if old.kind != "view" || collation != view.collation.as_ref() {
            return Ok(false);
        }

        self.progress.confirm_ownership().await?;
        let command = doc! {
            "collMod": &item.to.coll, "viewOn": &view.view_on, "pipeline": view.pipeline.clone(), "writeConcern": majority(),
        };
        match self.target.try_run(&item.to.db, &command).await {
            Ok(_) => Ok(true),
            Err(error) => match self.definition_error(&format!("collMod of {}", item.to), &error) {
                LoadError::Unauthorized { .. } | LoadError::Definition { .. } => Ok(false),
                other => Err(other),
            },
        }
    }
}

/// The options from which the server derives the view of a series.
fn series_view(existing: &[ExistingItem]) -> Option<[Option<&Document>; 2]> {
    let options = existing
        .iter()
        .find(|existing| existing.kind == "timeseries")?
        .options
        .as_ref()?;
    Some(["timeseries", "collation"].map(|name| options.get_document(name).ok()))
}
