//! Puts complete collections and views in the place of those that the target has.
//!
//! A rename replaces a collection at once, and `collMod` a view. Only if the kind of the object changes, or the fields or the
//! granularity of a time series, the old one is dropped a moment before its replacement gets the name.

use bson::{Document, doc};
use headwater_model::Namespace;
use headwater_point::naming::{Item, Kind};

use super::create::{self, CreatePlan};
use super::create_items::{NO_COLLECTION, already_exists};
use super::schedule::aside;
use super::target::{ExistingItem, majority};
use super::{Load, LoadError, Stage, Step, rights};

impl Load<'_> {
    /// Gives a complete collection its own name, if it has a temporary one.
    pub(super) async fn replace(&self, item: &Item, making: &CreatePlan) -> Result<(), LoadError> {
        let Some(Stage::Counted { documents, bytes, uuid }) = self.ledger.stage(&item.to) else {
            return Ok(());
        };
        if making.name != item.to {
            let is_ours = |there: &[ExistingItem]| there.iter().any(|there| there.uuid == uuid);
            let (new, old) = (self.there(item, &making.name).await?, self.there(item, &item.to).await?);
            if !is_ours(&old) {
                if !is_ours(&new) {
                    return Err(already_exists(&making.name));
                }
                // This process may have been paused while another one took over the restore and finished it.
                self.ledger.confirm_ownership().await?;
                self.make_room(item, &old, &new).await?;
                let mut renamed = self.rename(item, making, &new).await;
                // What takes the name without being listed is a view on buckets.
                if matches!(renamed, Err(LoadError::Taken { .. })) && self.there(item, &item.to).await?.is_empty() {
                    self.drop(item, &item.to).await?;
                    renamed = self.rename(item, making, &new).await;
                }
                // If the answer was lost, the repeated command has found nothing to rename.
                if renamed.is_err() && !is_ours(&self.there(item, &item.to).await?) {
                    return renamed;
                }
            }
            self.outcomes.record_replacement(&item.to);
            if item.kind == Kind::TimeSeries {
                self.drop(item, &making.name).await?;
            }
        }
        self.drop_stale_state(item).await?;
        self.ledger.advance(&item.to, Stage::Done { documents, bytes }).await
    }

    /// The next compaction would take the state of the replaced collection for its own unfinished work.
    async fn drop_stale_state(&self, item: &Item) -> Result<(), LoadError> {
        for state in item.state_collections() {
            if self.settings.drop && self.survey.stale_state.contains(&state) {
                self.ledger.confirm_ownership().await?;
                self.target.drop_collection(&state).await?;
            }
        }
        Ok(())
    }

    /// A rename replaces only a collection, and the buckets of a series need a view that fits them.
    async fn make_room(&self, item: &Item, old: &[ExistingItem], new: &[ExistingItem]) -> Result<(), LoadError> {
        let fits = match item.kind {
            Kind::TimeSeries => series_view(old).is_some_and(|view| Some(view) == series_view(new)),
            _ => old.iter().all(|there| there.kind == "collection"),
        };
        if fits {
            return Ok(());
        }
        self.drop(item, &item.to).await?;
        match item.kind {
            Kind::TimeSeries => {
                self.create(&item.to, &create::making(item, &item.to, self.features))
                    .await
            }
            _ => Ok(()),
        }
    }

    /// Renames the collection that holds the documents. A server may store a series under its own name, without a view.
    async fn rename(&self, item: &Item, making: &CreatePlan, new: &[ExistingItem]) -> Result<(), LoadError> {
        let has_buckets = new.iter().any(|there| there.name != making.name.coll);
        let [from, to] = [&making.name, &item.to].map(|name| {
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
            .map_err(|e| self.target.error(&format!("the rename to {}", item.to), &e))
    }

    /// Like [`Load::replace`], for a collection that is replaced together with the others of `group`, or not at all.
    pub(super) async fn replace_with(
        &self,
        item: &Item,
        making: &CreatePlan,
        group: &[&Namespace],
    ) -> Result<(), LoadError> {
        if making.name != item.to {
            if group.iter().any(|other| self.outcomes.has_failed(other)) {
                return Ok(());
            }
            if let Some(other) = group.iter().find(|other| self.ledger.is_left_out(&other.to_string())) {
                self.drop(item, &making.name).await?;
                return self.leave_out(item, format!("it belongs to {other}")).await;
            }
        }
        self.replace(item, making).await
    }

    /// Rehearses collections that belong together. Returns whether all of them can be delivered, so that the old ones may go.
    pub(super) async fn rehearse_all(&self, group: &[usize]) -> Result<bool, LoadError> {
        self.each(group, Step::Documents, |item, making| self.rehearse(item, making))
            .await?;

        let mut names = group.iter().map(|at| &self.items[*at].0.to);
        let Some(rejected) = names.find(|name| self.ledger.is_left_out(&name.to_string())) else {
            return Ok(self.outcomes.first().is_none());
        };
        self.each(group, Step::Documents, |item, _| {
            self.leave_out(item, format!("it belongs to {rejected}"))
        })
        .await?;
        Ok(false)
    }

    /// Checks that an item can be delivered, before the old one is dropped: the user has the rights, the backup has all its
    /// documents, and the target takes its definition.
    async fn rehearse(&self, item: &Item, making: &CreatePlan) -> Result<(), LoadError> {
        self.survey
            .rights
            .require(rights::needed(item, making, true), self.survey.about.provider)?;
        if let Some(uuid) = item.uuid() {
            let mut rows = self.source.rows(uuid, None).await?;
            while !rows.next_batch().await?.is_empty() {}
        }
        let mut trial = create::making(item, &aside(&item.to), self.features);
        if let Some(create) = trial.create.as_mut().filter(|_| item.is_view_on_buckets()) {
            // A trial on the buckets would stay behind, unlisted, wherever the server rejects the `collMod` that detaches it.
            create.insert("viewOn", NO_COLLECTION);
        }
        match self.create(&item.to, &trial).await {
            Err(LoadError::Definition { detail, .. }) => self.leave_out(item, detail).await,
            // The user may have rights on the item's own name only.
            Err(LoadError::Unauthorized { .. }) => Ok(()),
            Ok(()) | Err(LoadError::Taken { .. }) => self.drop(item, &trial.name).await,
            Err(other) => Err(other),
        }
    }

    /// Creates a view. The collections that it reads need not exist.
    pub(super) async fn view(&self, item: &Item, making: &CreatePlan) -> Result<(), LoadError> {
        let old = if self.settings.drop {
            self.there(item, &item.to).await?.pop()
        } else {
            None
        };
        // The collection that has failed may be the one to which these documents have moved.
        if old.as_ref().is_some_and(|old| old.kind != "view") && self.outcomes.first().is_some() {
            return Ok(());
        }
        let is_changed = match &old {
            Some(old) => self.change_view(item, old).await?,
            None => false,
        };
        if !is_changed {
            if old.is_some() {
                self.rehearse(item, making).await?;
            }
            if self.ledger.is_left_out(&item.to.to_string()) {
                return Ok(());
            }
            self.drop_existing(item, making).await?;
            match self.create(&item.to, making).await {
                Err(LoadError::Definition { detail, .. }) => return self.leave_out(item, detail).await,
                created => created?,
            }
        }
        self.ledger
            .advance(&item.to, Stage::Done { documents: 0, bytes: 0 })
            .await
    }

    /// Changes a view in place; `false` if `old` is none, has another collation, or the user may not.
    async fn change_view(&self, item: &Item, old: &ExistingItem) -> Result<bool, LoadError> {
        let Kind::View(view) = &item.kind else { return Ok(false) };
        let collation = old
            .options
            .as_ref()
            .and_then(|options| options.get_document("collation").ok());
        if old.kind != "view" || collation != view.collation.as_ref() {
            return Ok(false);
        }
        self.ledger.confirm_ownership().await?;
        let command = doc! {
            "collMod": &item.to.coll, "viewOn": &view.view_on, "pipeline": view.pipeline.clone(), "writeConcern": majority(),
        };
        match self.target.try_run(&item.to.db, &command).await {
            Ok(_) => Ok(true),
            Err(e) => match self.definition_error(&format!("collMod of {}", item.to), &e) {
                LoadError::Unauthorized { .. } | LoadError::Definition { .. } => Ok(false),
                other => Err(other),
            },
        }
    }
}

/// The options from which the server derives the view of a series.
fn series_view(there: &[ExistingItem]) -> Option<[Option<&Document>; 2]> {
    let options = there
        .iter()
        .find(|there| there.kind == "timeseries")?
        .options
        .as_ref()?;
    Some(["timeseries", "collation"].map(|name| options.get_document(name).ok()))
}
