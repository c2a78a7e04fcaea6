//! Moves a target from one point in time to another.
//!
//! Order, and what breaks if it is changed:
//! 1. All is decided by reading. A foreign collection or a damaged replacement thus stops the step while the target is still whole.
//! 2. The mark gets `to`. After an interruption the same step is repeated: one to a later point would miss what changed back.
//!    If that is impossible, the next step also writes what differs between the abandoned end and its own.
//! 3. Indexes that the end lacks are dropped, since they could reject its documents. Then the documents are written.
//! 4. Collections are dropped, and new ones loaded. The ledger has each name before it is created, and until it is gone.
//! 5. New indexes are built, which the old documents might not have fitted.
//! 6. The mark gets `at`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use headwater_model::Namespace;
use headwater_model::limits::steps::WRITERS;
use headwater_point::source::PointInTimeCollection;
use headwater_restore::load::Cursor;
use headwater_restore::read_back;
use headwater_store::blocks::Blocks;

use crate::documents::{Setback, Writer};
use crate::error::FollowError;
use crate::follower::Watcher;
use crate::loading;
use crate::mark::Mark;
use crate::owned::{Form, Owned, State};
use crate::plan::{self, Action, Changes, Facts, Wanted};
use crate::point::Point;
use crate::renames::Escape;
use crate::standby::{Claimed, Ledger, Update};
use crate::withheld::{self, Withheld};

/// One attempt at a step.
pub(crate) struct Step<'a> {
    pub target: &'a Claimed,
    pub watcher: &'a dyn Watcher,
    pub scratch: &'a Arc<dyn Blocks>,
    /// `None` if nothing is known of the target's documents.
    pub from: Option<&'a Point>,
    /// See [`Mark::abandoned`].
    pub abandoned: &'a [Point],
    pub to: &'a Point,
    /// See [`Mark::escapes`].
    pub escapes: Vec<Escape>,
    pub number: u64,
    /// Whether the mark has this step as open already, so that an earlier attempt may have written a part of it.
    pub is_repeated: bool,
    /// Whether a promotion takes it. It then checks that the target still has every collection, changed or not.
    pub is_of_promotion: bool,
}

/// What becomes of a name, and its entry in the ledger meanwhile.
struct Decision {
    name: Namespace,
    action: Action,
    owned: Option<Owned>,
}

/// Runs up to `WRITERS` futures at once. After an error it starts no more, but awaits the running ones: the write of a dropped
/// future could arrive during the next attempt.
pub(crate) async fn concurrently<T>(work: Vec<BoxFuture<'_, Result<T, FollowError>>>) -> Result<Vec<T>, FollowError> {
    let mut waiting = work.into_iter();
    let mut running = FuturesUnordered::from_iter(waiting.by_ref().take(WRITERS));
    let mut done = Vec::new();
    while let Some(result) = running.next().await {
        match result {
            Ok(value) => done.push(value),
            Err(error) => {
                while running.next().await.is_some() {}
                return Err(error);
            }
        }
        running.extend(waiting.next());
    }
    Ok(done)
}

fn foreign_collection_error(name: &Namespace) -> FollowError {
    FollowError::Rejected(format!(
        "the target has a {name} that the follower has not created, and it is left as it is; rename or drop it there"
    ))
}

impl Step<'_> {
    /// Returns remarks for users.
    pub async fn run(&self, ledger: &mut Ledger) -> Result<Vec<String>, FollowError> {
        let decisions = self.decide_all(ledger).await?;
        let actions = self.begin(ledger, decisions).await?;
        self.change_all(ledger, &actions).await?;
        self.drop_condemned(ledger).await?;
        self.claim_names(ledger).await?;
        let remarks = loading::load_new(self.target, ledger, self.to, self.watcher)
            .boxed()
            .await?;
        let built = self.build_indexes(ledger).await?;
        let owned = self.with_withheld(ledger, built)?;

        let read_at = self.target.cluster_time().await?;
        let mark = Mark {
            at: Some(self.to.position.clone()),
            to: None,
            abandoned: Vec::new(),
            read_at,
            needs_backup: Some(withheld::needing_backup(&self.to.chosen)),
            escapes: self.escapes.clone(),
            ..ledger.mark.clone()
        };
        ledger
            .save(
                self.target,
                Update {
                    mark: Some(mark),
                    owned,
                    ..Update::default()
                },
            )
            .await?;
        Ok(remarks)
    }

    /// The backup's collection for a name of the target, at the end of the step; `None` for a view.
    fn data(&self, name: &Namespace) -> Option<&PointInTimeCollection> {
        self.to.followed.get(name)?.item.data.as_ref()
    }

    /// The points in time of which the target may have documents; none if that is not known.
    fn origins(&self) -> Vec<&Point> {
        match self.from {
            Some(from) => std::iter::once(from).chain(self.abandoned).collect(),
            None => Vec::new(),
        }
    }

    /// What is known of the changes of a collection. The origin that tells the least decides.
    fn changes(&self, name: &Namespace) -> Changes {
        let by_origin = self
            .origins()
            .into_iter()
            .map(|origin| self.changes_since(origin, name));
        by_origin.max().unwrap_or(Changes::Unknown)
    }

    fn changes_since(&self, from: &Point, name: &Namespace) -> Changes {
        let Some(new) = self.data(name) else {
            return Changes::Unknown;
        };
        let old = from.followed.get(name).and_then(|old| old.item.data.as_ref());
        if old.is_none_or(|old| old.uuid != new.uuid || old.namespace != new.namespace) {
            return Changes::Unknown;
        }
        match self.to.dataset.records_since(&from.dataset, &new.namespace) {
            Some(records) if records.is_empty() => Changes::None,
            Some(_) => Changes::Records,
            None => Changes::Differences,
        }
    }

    /// What the backup and the ledger alone ask for.
    fn planned(&self, name: &Namespace, owned: Option<&Owned>) -> Action {
        let shape = self.to.followed.get(name).map(|followed| &followed.shape);
        let wanted = match shape {
            Some(shape) => Wanted::Defined(shape),
            None if owned.is_some_and(|owned| self.to.withholds(&owned.from)) => Wanted::Unknown,
            None => Wanted::Nothing,
        };
        let action = plan::action(Facts {
            owned,
            wanted,
            changes: self.changes(name),
            is_capped: self.data(name).is_some_and(PointInTimeCollection::is_capped),
            has_rule: self.data(name).is_some_and(|data| self.to.has_rule(data)),
            step: self.number,
            is_repeated: self.is_repeated || !self.abandoned.is_empty(),
        });

        let is_unchanged = action == Action::OnlyDefinitions && owned.map(|owned| &owned.shape) == shape;
        if is_unchanged && !self.is_of_promotion {
            Action::Nothing
        } else {
            action
        }
    }

    async fn decide_all(&self, ledger: &Ledger) -> Result<Vec<Decision>, FollowError> {
        let mut deciding = Vec::new();
        for name in BTreeSet::from_iter(ledger.owned.keys().chain(self.to.followed.keys())) {
            let owned = ledger.owned.get(name);
            let action = self.planned(name, owned);
            if !matches!(action, Action::Nothing | Action::ContinueLoad) {
                deciding.push(self.decide(name.clone(), action, owned.cloned()).boxed());
            }
        }
        let decisions = concurrently(deciding).await?;

        // A renamed collection is dropped under one name, and loaded under another.
        let drops_any = decisions.iter().any(|decision| decision.action == Action::Drop);
        for Decision { name, action, .. } in &decisions {
            if matches!(action, Action::Load | Action::Reload) && ledger.mark.at.is_some() {
                self.try_masks(name).await?;
            }
            if *action == Action::Reload || drops_any && *action == Action::Load {
                self.require_readable(name).await?;
            }
        }
        Ok(decisions)
    }

    /// Fails if the masks of a new collection do. The plan has tried them only on the collections that the source had then.
    async fn try_masks(&self, name: &Namespace) -> Result<(), FollowError> {
        if let Some((ruled, data)) = self.to.ruled.as_ref().zip(self.data(name)) {
            ruled.try_masks(data.uuid).await?;
        }
        Ok(())
    }

    /// Reads the backup of a collection before the target's copy is dropped, which may have documents that the backup has lost.
    async fn require_readable(&self, name: &Namespace) -> Result<(), FollowError> {
        if let Some(data) = self.data(name) {
            self.watcher.doing(&format!("checking the backup of {name}"));
            self.to.measure(data).await?;
        }
        Ok(())
    }

    async fn require_free(&self, name: &Namespace) -> Result<(), FollowError> {
        match self.target.identify(name, self.to.followed[name].shape.form).await? {
            Some(_) => Err(foreign_collection_error(name)),
            None => Ok(()),
        }
    }

    /// Corrects a planned action by what the target has.
    async fn decide(&self, name: Namespace, planned: Action, owned: Option<Owned>) -> Result<Decision, FollowError> {
        let Some(mut owned) = owned else {
            self.require_free(&name).await?;
            return Ok(Decision {
                name,
                action: planned,
                owned: None,
            });
        };

        self.adopt_unrecorded(&mut owned).await?;
        let needs_collection = !matches!(planned, Action::KeepOutdated | Action::Drop);
        let action = if needs_collection && !self.confirm_presence(&owned).await? {
            Action::Reload
        } else if planned == Action::Compare {
            self.compare(&name).await?
        } else {
            planned
        };

        match action {
            Action::KeepOutdated => owned.state = State::Kept,
            Action::Drop | Action::Reload => owned.state = State::Condemned,
            _ => {
                if planned == Action::Compare {
                    owned.state = State::Loaded(self.number);
                }
                let wanted = &self.to.followed[&name].shape;
                owned.shape.options.forget_differing(&wanted.options);
                owned.shape.indexes.forget_differing(&wanted.indexes);
            }
        }
        Ok(Decision {
            name,
            action,
            owned: Some(owned),
        })
    }

    /// An interrupted load may have created a collection without recording its UUID. It has then written no document yet.
    async fn adopt_unrecorded(&self, owned: &mut Owned) -> Result<(), FollowError> {
        if !matches!(owned.state, State::Loading(_)) {
            return Ok(());
        }

        let found = self.target.identify(&owned.name, owned.shape.form).await?;
        if found.is_some() && self.target.is_blank(owned).await? {
            owned.identity = found;
        }
        Ok(())
    }

    /// Whether the target still has a collection, whose UUID all further commands then name. Fails if another has its name.
    async fn confirm_presence(&self, owned: &Owned) -> Result<bool, FollowError> {
        let found = self.target.identify(&owned.name, owned.shape.form).await?;
        if found.is_none() {
            // Servers do not list a view on buckets.
            return Ok(owned.shape.form == Form::ViewOnBuckets);
        }
        if found != owned.identity {
            return Err(foreign_collection_error(&owned.name));
        }

        self.target.bind(owned);
        Ok(true)
    }

    /// Decides by the digests of a collection in the backup and at the target.
    async fn compare(&self, name: &Namespace) -> Result<Action, FollowError> {
        let Some(data) = self.data(name) else {
            return Ok(Action::Reload);
        };
        self.watcher.doing(&format!("comparing {name} with the backup"));
        let digest = match self.to.measure(data).await {
            Ok(measured) => measured.digest,
            // A lost block may be missing at every point in time, and must not make the whole standby useless. An `_id` on two
            // shards stays an error, since an earlier point in time avoids it.
            Err(FollowError::Backup(why)) if self.is_of_promotion && self.to.require_unique_ids().is_ok() => {
                tracing::warn!(collection = %name, "the promotion leaves a collection as it is: {why}");
                return Ok(Action::KeepOutdated);
            }
            Err(error) => return Err(error),
        };

        let collection = self.target.plan_of(&self.to.followed[name].item).data;
        Ok(
            match read_back::compare(&self.target.guarded, &collection, digest, None).await? {
                None => Action::OnlyDefinitions,
                Some(_) => Action::Reload,
            },
        )
    }

    /// Opens the step in the mark, and stores the decisions in the ledger. This is the first write.
    async fn begin(
        &self,
        ledger: &mut Ledger,
        decisions: Vec<Decision>,
    ) -> Result<BTreeMap<Namespace, Action>, FollowError> {
        let mut update = Update::default();
        if !self.is_repeated {
            update.mark = Some(Mark {
                step: self.number,
                to: Some(self.to.position.clone()),
                abandoned: self.abandoned.iter().map(|end| end.position.clone()).collect(),
                ..ledger.mark.clone()
            });
            update.cursor = Some(Cursor::default());
        }

        let mut actions = BTreeMap::new();
        for decision in decisions {
            update.owned.extend(decision.owned);
            actions.insert(decision.name, decision.action);
        }
        ledger.save(self.target, update).await?;
        Ok(actions)
    }

    async fn change_all(&self, ledger: &mut Ledger, actions: &BTreeMap<Namespace, Action>) -> Result<(), FollowError> {
        self.watcher.doing("writing changes");
        let mut changing = Vec::new();
        for (name, action) in actions {
            if matches!(
                action,
                Action::OnlyDefinitions | Action::ApplyRecords | Action::CopyDifferences
            ) {
                changing.push(self.change_or_condemn(ledger.owned[name].clone(), *action).boxed());
            }
        }
        let owned = concurrently(changing).await?;
        ledger
            .save(
                self.target,
                Update {
                    owned,
                    ..Update::default()
                },
            )
            .await
    }

    /// Changes a collection in place, or marks it for a reload if that is impossible. Returns its new entry.
    async fn change_or_condemn(&self, mut owned: Owned, action: Action) -> Result<Owned, FollowError> {
        match self.change(&owned, action).boxed().await {
            Ok(()) => owned.shape.options = self.to.followed[&owned.name].shape.options.clone(),
            Err(Setback::Error(error)) => return Err(error),
            Err(Setback::Reload(why)) => {
                tracing::info!(collection = %owned.name, "the follower loads a collection again: {why}");
                self.require_readable(&owned.name).await?;
                owned.state = State::Condemned;
            }
        }
        Ok(owned)
    }

    async fn change(&self, owned: &Owned, action: Action) -> Result<(), Setback> {
        let wanted = &self.to.followed[&owned.name];
        for index in owned.shape.indexes.differing(&wanted.shape.indexes) {
            self.target.drop_index(&owned.name, index.into()).await?;
        }
        let options = owned.shape.options.differing(&wanted.shape.options);
        if !options.is_empty() {
            self.target.set_options(&wanted.item, &options).await?.or_reload()?;
        }

        let Some((from, data)) = self.from.zip(wanted.item.data.as_ref()) else {
            return Ok(());
        };
        let records = self.to.dataset.records_since(&from.dataset, &data.namespace);
        let writer = Writer::new(self.target, self.to, &wanted.item, data, self.scratch);
        match (action, &records) {
            (Action::OnlyDefinitions, _) => Ok(()),
            (Action::ApplyRecords, Some(records)) => writer.apply_records(records).await,
            _ => writer.copy_differences(&self.origins()).await,
        }
    }

    async fn drop_condemned(&self, ledger: &mut Ledger) -> Result<(), FollowError> {
        let mut update = Update::default();
        for owned in ledger.owned.values() {
            if owned.state == State::Condemned {
                tracing::info!(collection = %owned.name, at = %self.to.position.ts, "the follower drops a \
                                                                                     collection at its target");
                self.target.drop_owned(owned).await?;
                update.forgotten.push(owned.name.clone());
            }
        }

        // An empty database would keep out another one whose name differs only in case.
        let mut emptied = BTreeSet::from_iter(update.forgotten.iter().map(|name| &name.db));
        for name in self.to.followed.keys() {
            emptied.remove(&name.db);
        }
        for db in emptied {
            self.target.drop_database_if_empty(db).await?;
        }
        ledger.save(self.target, update).await
    }

    /// Enters the names that are about to be loaded into the ledger.
    async fn claim_names(&self, ledger: &mut Ledger) -> Result<(), FollowError> {
        let mut update = Update::default();
        for (name, followed) in &self.to.followed {
            if !ledger.owned.contains_key(name) {
                // Hours may have passed since the decision.
                self.require_free(name).await?;
                let ruled = self.data(name).filter(|data| self.to.has_rule(data));
                update.owned.push(Owned {
                    ruled_uuid: ruled.map(|data| data.uuid.to_string()),
                    ..Owned::loading(&followed.item, &followed.shape, self.number)
                });
            }
        }
        ledger.save(self.target, update).await
    }

    /// Adds to these new entries of the ledger what a promotion has to switch on.
    fn with_withheld(&self, ledger: &Ledger, changed: Vec<Owned>) -> Result<Vec<Owned>, FollowError> {
        let mut changed = BTreeMap::from_iter(changed.into_iter().map(|owned| (owned.name.clone(), owned)));
        for (name, followed) in &self.to.followed {
            let complete = followed.complete.as_ref().map(|item| self.target.plan_of(item));
            let withheld = complete.map(|plan| Withheld::of(&plan)).transpose()?;

            let known = changed.get(name).unwrap_or(&ledger.owned[name]);
            if known.withheld != withheld {
                changed.insert(
                    name.clone(),
                    Owned {
                        withheld,
                        ..known.clone()
                    },
                );
            }
        }
        Ok(changed.into_values().collect())
    }

    /// Returns the new entries of the collections whose indexes have changed.
    async fn build_indexes(&self, ledger: &Ledger) -> Result<Vec<Owned>, FollowError> {
        let mut chosen = loading::empty_choice();
        let mut changed = Vec::new();
        for (name, wanted) in &self.to.followed {
            let owned = &ledger.owned[name];
            let indexes = owned.shape.indexes.differing(&wanted.shape.indexes);
            if !indexes.is_empty() && owned.is_current() {
                let mut owned = Owned {
                    shape: wanted.shape.clone(),
                    ..owned.clone()
                };
                indexes.iter().for_each(|index| owned.forget_omission_of(index));
                changed.push(owned);
                chosen.items.push(wanted.item.clone());
            }
        }

        if let Some(first) = chosen.items.first() {
            self.watcher.doing(&format!("building indexes of {}", first.to));
            loading::complete(self.target, self.to, &chosen, &mut changed).await?;
        }
        Ok(changed)
    }
}
