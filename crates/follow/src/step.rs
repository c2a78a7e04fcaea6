//! Moves a target from one point in time to another.
//!
//! Order, and what breaks if it is changed:
//! 1. Collections get the names that they have at the end (see `moves`). All else is then decided by reading, so a foreign collection
//!    or a damaged replacement stops the step while the target has all its documents.
//! 2. The mark gets `to`. After an interruption the same step is repeated: one to a later point would miss what changed back.
//!    If that is impossible, the next step also writes what differs between the abandoned end and its own.
//! 3. Indexes that the end lacks are changed or dropped, since they could reject its documents. Then the documents are written (see
//!    `in_place`).
//! 4. Collections are dropped, and new ones loaded. The ledger has each name before it is created, and until it is gone.
//! 5. New indexes are built, which the old documents might not have fitted.
//! 6. The mark gets `at`.

mod in_place;
mod moves;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use headwater_model::limits::steps::WRITERS;
use headwater_model::{CollectionUuid, Namespace};
use headwater_past::dataset::NewRecords;
use headwater_point_in_time::source::PointInTimeCollection;
use headwater_restore::load::Cursor;
use headwater_restore::read_back;
use headwater_store::blocks::Blocks;

use crate::error::FollowError;
use crate::follower::Watcher;
use crate::loading;
use crate::mark::Mark;
use crate::owned::{Form, Owned, State};
use crate::plan::{self, Action, Changes, Facts, Wanted};
use crate::point::Point;
use crate::refit::Refit;
use crate::renames::Escape;
use crate::standby::{Claimed, Found, Ledger, Listing, Update};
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
    refit: Refit,
    /// Whether its backup was read completely for this decision.
    is_read: bool,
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
        self.rename_all(ledger).boxed().await?;
        let decisions = self.decide_all(ledger).await?;
        let entries = decisions.iter().filter_map(|decision| decision.owned.clone());
        self.begin(ledger, entries.collect()).await?;
        self.change_all(ledger, decisions).await?;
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

    fn has_rule(&self, name: &Namespace) -> bool {
        self.data(name).is_some_and(|data| self.to.has_rule(data))
    }

    /// The collection of the backup whose documents an entry has. For an entry of an older release, its fingerprint shows that.
    fn uuid_in_backup(&self, owned: &Owned) -> Option<CollectionUuid> {
        owned.uuid_in_backup.or_else(|| {
            let points = self.origins().into_iter().chain([self.to]);
            let mut namesakes = points.filter_map(|point| point.followed.get(&owned.name));
            namesakes
                .find(|namesake| namesake.shape.fixed == owned.shape.fixed)?
                .item
                .uuid()
        })
    }

    /// What is known of the changes of a collection. The origin that tells the least decides.
    fn changes(&self, owned: &Owned) -> Changes {
        let Some(new) = self
            .data(&owned.name)
            .filter(|new| self.uuid_in_backup(owned) == Some(new.uuid))
        else {
            return Changes::Unknown;
        };
        let by_origin = self.origins().into_iter().map(|origin| self.changes_since(origin, new));
        by_origin.max().unwrap_or(Changes::Unknown)
    }

    fn changes_since(&self, from: &Point, new: &PointInTimeCollection) -> Changes {
        // Rules go by names.
        let has_same_rule = |old: &PointInTimeCollection| {
            old.namespace == new.namespace || !(from.has_rule(old) || self.to.has_rule(new))
        };
        if !from.collection(new.uuid).is_some_and(has_same_rule) {
            return Changes::Unknown;
        }
        match self.records_since(from, new) {
            Some(records) if records.is_empty() => Changes::None,
            Some(_) => Changes::Records,
            None => Changes::Differences,
        }
    }

    fn records_since(&self, from: &Point, new: &PointInTimeCollection) -> Option<NewRecords<'_>> {
        let old = from.collection(new.uuid)?;
        self.to
            .dataset
            .records_since(&from.dataset, &old.namespace, &new.namespace)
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
            changes: owned.map_or(Changes::Unknown, |owned| self.changes(owned)),
            is_capped: self.data(name).is_some_and(PointInTimeCollection::is_capped),
            has_rule: self.has_rule(name),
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

    /// What the target has under these names, each looked up in the form of its entry if it has one.
    async fn list(&self, ledger: &Ledger, names: Vec<Namespace>) -> Result<Listing, FollowError> {
        let with_form = |name: Namespace| {
            let form = match ledger.owned.get(&name) {
                Some(owned) => owned.shape.form,
                None => self.to.followed[&name].shape.form,
            };
            (name, form)
        };
        self.target.list(names.into_iter().map(with_form).collect()).await
    }

    async fn decide_all(&self, ledger: &Ledger) -> Result<Vec<Decision>, FollowError> {
        let mut planned = BTreeMap::new();
        for name in BTreeSet::from_iter(ledger.owned.keys().chain(self.to.followed.keys())) {
            let action = self.planned(name, ledger.owned.get(name));
            if !matches!(action, Action::Nothing | Action::ContinueLoad) {
                planned.insert(name.clone(), action);
            }
        }

        let listing = self.list(ledger, planned.keys().cloned().collect()).await?;
        let mut deciding = Vec::new();
        for (name, action) in planned {
            let owned = ledger.owned.get(&name).cloned();
            let found = listing.get(&name);
            deciding.push(self.decide(name, action, owned, found).boxed());
        }
        let decisions = concurrently(deciding).await?;

        // A collection that has moved into another database is dropped under one name, and loaded under another.
        let drops_any = decisions.iter().any(|decision| decision.action == Action::Drop);
        for Decision {
            name, action, is_read, ..
        } in &decisions
        {
            if matches!(action, Action::Load | Action::Reload) && ledger.mark.at.is_some() {
                self.try_masks(name).await?;
            }
            if !is_read && (*action == Action::Reload || drops_any && *action == Action::Load) {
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

    /// Corrects a planned action by what the target has.
    async fn decide(
        &self,
        name: Namespace,
        planned: Action,
        owned: Option<Owned>,
        found: Option<&Found>,
    ) -> Result<Decision, FollowError> {
        let mut decision = Decision {
            name,
            action: planned,
            owned: None,
            refit: Refit::default(),
            is_read: false,
        };
        let Some(mut owned) = owned else {
            return match found {
                Some(_) => Err(foreign_collection_error(&decision.name)),
                None => Ok(decision),
            };
        };

        self.adopt_unrecorded(&mut owned, found).await?;
        let needs_collection = !matches!(planned, Action::KeepOutdated | Action::Drop);
        if needs_collection && !self.confirm_presence(&owned, found)? {
            decision.action = Action::Reload;
        }
        if decision.action.is_in_place() {
            match self.refit(&owned, found).await? {
                Some(refit) => decision.refit = refit,
                None => decision.action = Action::Reload,
            }
        }
        if decision.action == Action::Compare {
            decision.action = self.compare(&owned).await?;
            decision.is_read = true;
        }

        decision.owned = Some(self.entry_during_step(owned, &decision));
        Ok(decision)
    }

    /// An entry forgets what is about to change, since an interruption leaves that either way.
    fn entry_during_step(&self, mut owned: Owned, decision: &Decision) -> Owned {
        match decision.action {
            Action::KeepOutdated => {
                return Owned {
                    state: State::Kept,
                    ..owned
                };
            }
            Action::Drop | Action::Reload => {
                return Owned {
                    state: State::Condemned,
                    ..owned
                };
            }
            _ => {}
        }

        let wanted = &self.to.followed[&owned.name];
        if decision.is_read && decision.action == Action::OnlyDefinitions {
            owned.state = State::Loaded(self.number);
            owned.adopt(&wanted.item, self.has_rule(&owned.name));
        }
        if owned.shape.fixed != wanted.shape.fixed {
            owned.uuid_in_backup = self.uuid_in_backup(&owned);
            owned.shape.fixed.clear();
            if owned.shape.form.is_view() {
                owned.state = State::CHANGING_VIEW;
            }
        }
        owned.shape.options.forget_differing(&wanted.shape.options);
        owned.shape.indexes.forget_differing(&wanted.shape.indexes);
        owned
    }

    /// An interrupted load may have created a collection without recording its UUID. It has then written no document yet.
    async fn adopt_unrecorded(&self, owned: &mut Owned, found: Option<&Found>) -> Result<(), FollowError> {
        if let (State::Loading(_), Some(found)) = (owned.state, found)
            && self.target.is_blank(owned).await?
        {
            owned.identity = Some(found.identity.clone());
        }
        Ok(())
    }

    /// Whether the target still has a collection, whose UUID all further commands then name. Fails if another has its name.
    fn confirm_presence(&self, owned: &Owned, found: Option<&Found>) -> Result<bool, FollowError> {
        let Some(found) = found else {
            // Servers do not list a view on buckets.
            return Ok(owned.shape.form == Form::ViewOnBuckets);
        };
        if owned.identity.as_ref() != Some(&found.identity) {
            return Err(foreign_collection_error(&owned.name));
        }

        self.target.bind(owned);
        Ok(true)
    }

    /// Decides by the digests of a collection in the backup and at the target.
    async fn compare(&self, owned: &Owned) -> Result<Action, FollowError> {
        let name = &owned.name;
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
        let is_at = async |digest| {
            let difference = read_back::compare(&self.target.guarded, &collection, digest, None).await;
            difference.map(|difference| difference.is_none())
        };
        if is_at(digest).await? {
            return Ok(Action::OnlyDefinitions);
        }

        // An interrupted step may not have reached a capped collection, whose records then still fit.
        if let Some(from) = self.from
            && let Some(old) = from.collection(data.uuid)
            && owned.is_current()
            && self.abandoned.is_empty()
            && self.changes(owned) == Changes::Records
            && !self.has_rule(name)
            && let Ok(beginning) = from.measure(old).await
            && is_at(beginning.digest).await?
        {
            return Ok(Action::ApplyRecords);
        }
        Ok(Action::Reload)
    }

    /// Opens the step in the mark, and stores these entries in the ledger. This is the first write.
    async fn begin(&self, ledger: &mut Ledger, owned: Vec<Owned>) -> Result<(), FollowError> {
        let mut update = Update {
            owned,
            ..Update::default()
        };
        if !self.is_repeated {
            update.mark = Some(Mark {
                step: self.number,
                to: Some(self.to.position.clone()),
                abandoned: self.abandoned.iter().map(|end| end.position.clone()).collect(),
                ..ledger.mark.clone()
            });
            update.cursor = Some(Cursor::default());
        }
        ledger.save(self.target, update).await
    }

    async fn change_all(&self, ledger: &mut Ledger, decisions: Vec<Decision>) -> Result<(), FollowError> {
        self.watcher.doing("writing changes");
        let mut changing = Vec::new();
        for Decision {
            action, owned, refit, ..
        } in decisions
        {
            if let Some(owned) = owned
                && action.is_in_place()
            {
                changing.push(self.change_or_condemn(owned, action, refit).boxed());
            }
        }
        let update = Update {
            owned: concurrently(changing).await?,
            ..Update::default()
        };
        ledger.save(self.target, update).await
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
        let mut new = Vec::from_iter(self.to.followed.keys().cloned());
        new.retain(|name| !ledger.owned.contains_key(name));
        // Hours may have passed since the decision.
        if let Some(taken) = self.list(ledger, new.clone()).await?.keys().next() {
            return Err(foreign_collection_error(taken));
        }

        let mut update = Update::default();
        for name in new {
            let followed = &self.to.followed[&name];
            let mut owned = Owned::loading(&followed.item, &followed.shape, self.number);
            owned.adopt(&followed.item, self.has_rule(&name));
            update.owned.push(owned);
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
            loading::complete(self.target, self.to, &chosen, &mut changed, &[]).await?;
        }
        Ok(changed)
    }
}
