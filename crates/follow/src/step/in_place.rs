//! Changes the definitions and documents of a collection that stays.

use bson::Document;
use headwater_point_in_time::naming::Kind;
use headwater_restore::load::compare::{comparable_index, comparable_options};

use super::Step;
use crate::documents::{Setback, Writer};
use crate::error::FollowError;
use crate::owned::{Owned, State};
use crate::plan::Action;
use crate::refit::Refit;
use crate::standby::{Found, Verdict};

impl Step<'_> {
    /// How the options that the target lists become the wanted ones; `None` if only a reload can do that.
    pub(super) async fn refit(&self, owned: &Owned, found: Option<&Found>) -> Result<Option<Refit>, FollowError> {
        let wanted = &self.to.followed[&owned.name];
        if owned.shape.fixed == wanted.shape.fixed {
            return Ok(Some(Refit::default()));
        }
        let Some(found) = found else { return Ok(None) };
        if let Kind::View(view) = &wanted.item.kind {
            return Ok(Refit::of_view(view.options(), &found.options));
        }

        // No command names an index whose name is not UTF-8.
        let listed = self.listed_indexes(owned).await?;
        let stored = wanted.item.data.iter().flat_map(|data| data.indexes.iter());
        if stored.chain(&listed).any(|index| index.get_str("name").is_err()) {
            return Ok(None);
        }

        let [wanted, found] = comparable_options(&wanted.item, self.target.features, found.options.clone());
        Ok(Refit::of_options(wanted, found))
    }

    async fn listed_indexes(&self, owned: &Owned) -> Result<Vec<Document>, FollowError> {
        let plan = self.target.plan_of(&self.to.followed[&owned.name].item);
        Ok(self.target.guarded.indexes(&plan.data).await?)
    }

    /// Changes a collection or view, or marks it for a reload if that is impossible. Returns its new entry.
    pub(super) async fn change_or_condemn(
        &self,
        mut owned: Owned,
        action: Action,
        refit: Refit,
    ) -> Result<Owned, FollowError> {
        match Box::pin(self.change(&owned, action, refit)).await {
            Ok(()) => {}
            Err(Setback::Error(error)) => return Err(error),
            Err(Setback::Reload(why)) => {
                tracing::info!(collection = %owned.name, "the follower loads a collection again: {why}");
                self.require_readable(&owned.name).await?;
                owned.state = State::Condemned;
                return Ok(owned);
            }
        }

        let wanted = &self.to.followed[&owned.name];
        if owned.shape.fixed != wanted.shape.fixed {
            owned.adopt(&wanted.item, self.has_rule(&owned.name));
        }
        owned.shape.fixed.clone_from(&wanted.shape.fixed);
        owned.shape.options.clone_from(&wanted.shape.options);
        if owned.state == State::CHANGING_VIEW {
            owned.identity = self.target.identify(&owned.name, owned.shape.form).await?;
            owned.state = State::Loaded(self.number);
        }
        Ok(owned)
    }

    async fn change(&self, owned: &Owned, action: Action, refit: Refit) -> Result<(), Setback> {
        let wanted = &self.to.followed[&owned.name];
        let kept_indexes = self.relax_indexes(owned).await?;
        let options = owned.shape.options.differing(&wanted.shape.options);
        if !options.is_empty() {
            self.target.set_options(&wanted.item, &options).await?.or_reload()?;
        }
        self.modify(owned, refit.before_documents).await?.or_reload()?;

        self.write_documents(owned, action).await?;

        self.modify(owned, refit.after_documents).await?.or_reload()?;
        for (name, changes) in kept_indexes {
            if self.modify(owned, changes).await? != Verdict::Accepted {
                self.target.drop_index(&owned.name, name.into()).await?;
            }
        }
        Ok(())
    }

    /// Runs `collMod` commands until one is rejected.
    async fn modify(&self, owned: &Owned, changes: Vec<Document>) -> Result<Verdict, FollowError> {
        for change in changes {
            if let rejected @ Verdict::Rejected(_) = self.target.modify(&owned.name, change).await? {
                return Ok(rejected);
            }
        }
        Ok(Verdict::Accepted)
    }

    /// Changes or drops the indexes that the end of the step lacks in their present form. Returns the names of the changed ones,
    /// with what they get after the documents. The loader later builds those that are missing.
    async fn relax_indexes(&self, owned: &Owned) -> Result<Vec<(String, Vec<Document>)>, FollowError> {
        let wanted = &self.to.followed[&owned.name];
        let differing = owned.shape.indexes.differing(&wanted.shape.indexes);
        if differing.is_empty() {
            return Ok(Vec::new());
        }

        let listed = self.listed_indexes(owned).await?;
        let stored = wanted.item.data.as_ref().map_or(&[][..], |data| &data.indexes);
        let mut kept = Vec::new();
        for name in differing {
            let has_name = |index: &&Document| index.get_str("name").is_ok_and(|own| own == name);
            let Some(found) = listed.iter().find(has_name) else {
                continue;
            };
            let index = stored.iter().find(has_name);

            if let Some(index) = index.map(|index| comparable_index(index, self.target.features))
                && let Some(refit) = Refit::of_index(&index, found)
                && self.modify(owned, refit.before_documents).await? == Verdict::Accepted
            {
                kept.push((name, refit.after_documents));
            } else {
                self.target.drop_index(&owned.name, name.into()).await?;
            }
        }
        Ok(kept)
    }

    async fn write_documents(&self, owned: &Owned, action: Action) -> Result<(), Setback> {
        let item = &self.to.followed[&owned.name].item;
        let Some((from, data)) = self.from.zip(item.data.as_ref()) else {
            return Ok(());
        };
        if action == Action::OnlyDefinitions {
            return Ok(());
        }

        let records = self.records_since(from, data);
        let writer = Writer::new(self.target, self.to, item, data, self.scratch);
        match (action, &records) {
            (Action::ApplyRecords, Some(records)) => writer.apply_records(records).await,
            _ => writer.copy_differences(&self.origins()).await,
        }
    }
}
