//! The commands for a target that this process has claimed. Whatever has returned is on a majority of its members.
//!
//! Two things protect the target. The fence stops this process once another has claimed the mark. And a collection can be
//! *bound*: commands for it then carry its UUID, so that they fail if someone has put another collection under its name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bson::raw::cstr;
use bson::spec::BinarySubtype;
use bson::{Binary, Bson, Document, doc};
use bytes::Bytes;
use headwater_model::owner::Role;
use headwater_model::{Namespace, Ts};
use headwater_point_in_time::definitions;
use headwater_point_in_time::naming::{Item, Kind};
use headwater_restore::load::create::{CreatePlan, plan_creation};
use headwater_restore::load::data_collection::DataCollection;
use headwater_restore::load::features::Features;
use headwater_restore::load::target::{code, error_code, majority};
use headwater_restore::load::{ErrorClass, NO_COLLECTION, Target, takes_transactions};

use super::Standby;
use super::commands::{Batch, Update, by_id, id_of};
use super::failure::{Failure, Verdict, count_in, error_of};
use super::fence::Fence;
use crate::error::FollowError;
use crate::owned::{Form, Owned, encoded, fingerprint};

const INDEX_NOT_FOUND: i32 = 27;

/// A collection or view that a target lists.
pub(crate) struct Found {
    /// See [`Owned::identity`].
    pub identity: String,
    pub options: Document,
}

/// What a target has under some names.
pub(crate) type Listing = BTreeMap<Namespace, Found>;

/// A target with a fence before its writes.
pub(crate) struct Claimed {
    standby: Standby,
    fence: Arc<Fence>,
    pub features: Features,
    /// The connection that checks the claim before each write.
    pub guarded: Target,
}

fn is_clustered(item: &Item) -> bool {
    item.kind == Kind::TimeSeries || item.data.as_ref().is_some_and(|data| data.is_clustered())
}

impl Claimed {
    pub(super) fn new(standby: Standby, fence: Fence) -> Claimed {
        let fence = Arc::new(fence);
        Claimed {
            features: Features::of(&standby.about),
            guarded: standby.target.clone().guarded_by(fence.clone()),
            standby,
            fence,
        }
    }

    pub fn version(&self) -> &str {
        &self.standby.about.version
    }

    pub async fn mark(&self) -> Result<Option<crate::Mark>, FollowError> {
        self.standby.mark().await
    }

    /// How an item is created and written on a server of this version.
    pub fn plan_of(&self, item: &Item) -> CreatePlan {
        plan_creation(item, &item.to, self.features)
    }

    pub(super) async fn save(&self, update: &Update) -> Result<(), FollowError> {
        let commands = update.commands(&self.standby.marks)?;
        if commands.is_empty() {
            return Ok(());
        }
        self.fence.require(&commands).await
    }

    /// A cluster time at which a reader sees all writes so far.
    pub async fn cluster_time(&self) -> Result<Option<Ts>, FollowError> {
        let hello = self.guarded.run("admin", &doc! { "hello": 1 }).await?;
        let last = hello
            .get_document("lastWrite")
            .and_then(|last| last.get_document("opTime"));
        Ok(last.and_then(|last| last.get_timestamp("ts")).ok().map(Ts::from))
    }

    /// The [`Owned::identity`] of the collection or view that the target has under `name`; `None` if the server lists none.
    pub async fn identify(&self, name: &Namespace, form: Form) -> Result<Option<String>, FollowError> {
        let mut listing = self.list(vec![(name.clone(), form)]).await?;
        Ok(listing.remove(name).map(|found| found.identity))
    }

    /// Looks names up, with one command for a thousand of each database.
    pub async fn list(&self, names: Vec<(Namespace, Form)>) -> Result<Listing, FollowError> {
        let buckets_of = |name: &Namespace, form: Form| (form == Form::TimeSeries).then(|| Role::Buckets.of(name));
        let mut asked = Vec::new();
        for (name, form) in &names {
            asked.push(name.clone());
            asked.extend(buckets_of(name, *form));
        }
        let existing = self.guarded.existing_among(asked).await?;

        let mut listing = Listing::new();
        for (name, form) in names {
            let own = existing.get(&name);
            let buckets = buckets_of(&name, form).and_then(|buckets| existing.get(&buckets));
            let Some(entry) = own.or(buckets) else { continue };

            let options = entry.options.clone().unwrap_or_default();
            let identity = match entry
                .uuid
                .as_ref()
                .or(buckets.and_then(|buckets| buckets.uuid.as_ref()))
            {
                Some(uuid) => uuid.clone(),
                // Only views lack a UUID.
                None => fingerprint(&encoded(&options)?),
            };
            listing.insert(name, Found { identity, options });
        }
        Ok(listing)
    }

    /// Whether a name has what an interrupted load may have created without recording it: a view, or an empty collection.
    pub async fn is_blank(&self, owned: &Owned) -> Result<bool, FollowError> {
        let listed = self.guarded.existing_items(&owned.name.db, &[&owned.name.coll]).await?;
        if listed.iter().any(|entry| entry.kind == "view") {
            return Ok(owned.shape.form.is_view());
        }
        Ok(self
            .guarded
            .is_empty(&DataCollection::ordinary(owned.name.clone()))
            .await?)
    }

    /// Lets all further commands for a collection name its UUID, where the server allows that.
    pub fn bind(&self, owned: &Owned) {
        let name = match owned.shape.form {
            Form::Collection if !owned.name.coll.starts_with("system.") => owned.name.clone(),
            Form::TimeSeries => Role::Buckets.of(&owned.name),
            _ => return,
        };
        if self.features.guards_writes()
            && let Some(Ok(uuid)) = owned.identity.as_ref().map(hex::decode)
        {
            self.fence.uuids.lock().insert(name, uuid);
        }
    }

    /// Drops a collection or view, unless it is gone or another has its name.
    pub async fn drop_owned(&self, owned: &Owned) -> Result<(), FollowError> {
        let name = &owned.name;
        let mut parts = vec![name.clone()];
        match owned.shape.form {
            // An interrupted drop can leave the buckets without their view.
            Form::TimeSeries => parts.push(Role::Buckets.of(name)),
            // Servers do not list a view on buckets, so anything that is listed under its name is not ours.
            Form::ViewOnBuckets if self.identify(name, Form::View).await?.is_none() => {
                // Older servers would drop the buckets with it.
                let detach = doc! { "collMod": &name.coll, "viewOn": NO_COLLECTION, "pipeline": [] };
                self.run_ignoring_missing(name, detach).await?;
                self.guarded.drop_collection(name).await?;
            }
            _ => {}
        }

        self.bind(owned);
        // A time series is dropped without its UUID, which `bind` has registered only for writes to its buckets.
        self.fence.uuids.lock().remove(&Role::Buckets.of(name));
        for part in parts {
            // After a lost reply the drop is repeated, and fails since its UUID is gone. So an error counts only if the
            // collection stays.
            if self.still_exists(owned).await?
                && let Err(error) = self.guarded.drop_collection(&part).await
                && self.still_exists(owned).await?
            {
                return Err(error.into());
            }
        }
        self.fence.forget(name);
        Ok(())
    }

    /// Gives a collection a free name in its database.
    pub async fn rename(&self, owned: &Owned, to: &Namespace) -> Result<Verdict, FollowError> {
        let mut command =
            doc! { "renameCollection": owned.name.to_string(), "to": to.to_string(), "writeConcern": majority() };
        if self.features.guards_writes()
            && let Some(Ok(bytes)) = owned.identity.as_ref().map(hex::decode)
        {
            let subtype = BinarySubtype::Uuid;
            command.insert("collectionUUID", Binary { subtype, bytes });
        }

        // After a lost reply the rename is repeated, and fails although it is done.
        if let Err(error) = self.guarded.try_run("admin", &command).await
            && self.identify(to, owned.shape.form).await? != owned.identity
        {
            // A user may have the rights to drop and to load, and lack this one.
            if error_code(&error) == Some(code::UNAUTHORIZED) {
                return Ok(Verdict::Rejected("the user may not rename it".to_owned()));
            }
            return Failure::of_error(&self.guarded, &format!("the rename to {to}"), &error).verdict();
        }
        self.fence.forget(&owned.name);
        Ok(Verdict::Accepted)
    }

    /// Drops a database that has no collection or view.
    pub async fn drop_database_if_empty(&self, db: &str) -> Result<(), FollowError> {
        let list = doc! { "listCollections": 1, "nameOnly": true };
        let listed = self.guarded.listed(db, &list).await;
        let listed = listed.map_err(|error| error_of(&self.guarded, "listCollections", &error))?;
        if listed
            .iter()
            .any(|entry| entry.get_str("name").ok() != Some("system.views"))
        {
            return Ok(());
        }

        // The role `restore` may not drop databases. An empty one does no harm until its name is needed.
        let drop = doc! { "dropDatabase": 1, "writeConcern": majority() };
        match self.guarded.try_run(db, &drop).await {
            Err(error) if error_code(&error) != Some(code::UNAUTHORIZED) => {
                Err(error_of(&self.guarded, &format!("dropDatabase of {db}"), &error))
            }
            _ => Ok(()),
        }
    }

    /// Whether the name still belongs to the very collection or view that the follower has created.
    async fn still_exists(&self, owned: &Owned) -> Result<bool, FollowError> {
        Ok(owned.identity.is_some() && self.identify(&owned.name, owned.shape.form).await? == owned.identity)
    }

    pub async fn drop_index(&self, of: &Namespace, index: Bson) -> Result<(), FollowError> {
        self.run_ignoring_missing(of, doc! { "dropIndexes": &of.coll, "index": index })
            .await
    }

    /// Runs a command, and takes a missing collection or index for success.
    async fn run_ignoring_missing(&self, name: &Namespace, mut command: Document) -> Result<(), FollowError> {
        command.insert("writeConcern", majority());
        match self.guarded.try_run(&name.db, &command).await {
            Err(error) if !matches!(error_code(&error), Some(INDEX_NOT_FOUND | code::NAMESPACE_NOT_FOUND)) => {
                Err(error_of(&self.guarded, &format!("a change of {name}"), &error))
            }
            _ => Ok(()),
        }
    }

    /// Runs `collMod`.
    pub async fn modify(&self, name: &Namespace, changes: Document) -> Result<Verdict, FollowError> {
        let mut command = doc! { "collMod": &name.coll, "writeConcern": majority() };
        // A stored command may have the name from before a rename.
        command.extend(changes.into_iter().filter(|(field, _)| field != "collMod"));
        match self.guarded.try_run(&name.db, &command).await {
            Ok(_) => Ok(Verdict::Accepted),
            Err(error) if error_code(&error) == Some(INDEX_NOT_FOUND) => {
                Ok(Verdict::Rejected("the index is missing".to_owned()))
            }
            Err(error) => Failure::of_error(&self.guarded, &format!("collMod of {name}"), &error).verdict(),
        }
    }

    /// Gives some options the values that an item has, or their defaults.
    pub async fn set_options(&self, item: &Item, names: &BTreeSet<String>) -> Result<Verdict, FollowError> {
        let mut values = doc! {
            "validator": {},
            "validationLevel": "strict",
            "validationAction": "error",
            "changeStreamPreAndPostImages": { "enabled": false },
        };
        values.extend(self.plan_of(item).create.unwrap_or_default());
        let changes = Document::from_iter(values.into_iter().filter(|(name, _)| names.contains(name)));
        self.modify(&item.to, changes).await
    }

    /// Whether [`Claimed::read`] finds several documents without a scan.
    pub fn can_read_many_ids(item: &Item) -> bool {
        !is_clustered(item)
    }

    /// Reads the target's documents that have the same `_id`s as `documents`, as many as one reply holds.
    pub async fn read(&self, from: &DataCollection, documents: &[Bytes]) -> Result<Vec<Bytes>, FollowError> {
        let ids = documents
            .iter()
            .map(|document| id_of(document))
            .collect::<Result<Vec<_>, _>>()?;
        let filter = match &ids[..] {
            [only] => by_id(only.clone()),
            _ => doc! { "_id": { "$in": ids } },
        };
        let find = from.reading(doc! {
            "find": &from.name.coll,
            "filter": filter,
            "batchSize": documents.len() as i32 + 1,
            "singleBatch": true,
            "readConcern": { "level": "local" },
            "maxTimeMS": 0,
        });

        let found = self.guarded.documents(&from.name.db, find).await;
        let found = found.map_err(|error| error_of(&self.guarded, &format!("find in {}", from.name), &error))?;
        Ok(found.into_iter().map(|document| document.into_bytes().into()).collect())
    }

    /// Writes a batch in its order. If it is rejected, a first part of it may be written.
    pub async fn write(&self, item: &Item, to: &DataCollection, batch: &Batch) -> Result<Verdict, FollowError> {
        if takes_transactions(item) {
            return self.fence.write(to, is_clustered(item), batch).await;
        }

        let concern = definitions::encode(&majority()).map_err(FollowError::unreadable)?;
        for mut command in batch.commands(to, is_clustered(item))? {
            command.body.append(cstr!("writeConcern"), concern.clone());
            let failure = match self.guarded.run_raw(&command.db, &command.body).await {
                // A resent write may collide with its own first attempt. That must not count as a rejection, which costs a
                // reload.
                Ok((reply, true)) if Failure::of_reply(&reply, &command).is_some() => Some(
                    FollowError::Interrupted(format!("the connection was lost during a write to {}", to.name)).into(),
                ),
                Ok((reply, _)) => Failure::of_reply(&reply, &command),
                Err(error) => Some(Failure::of_error(
                    &self.guarded,
                    &format!("a write to {}", to.name),
                    &error,
                )),
            };
            if let Some(failure) = failure {
                return failure.verdict();
            }
        }
        Ok(Verdict::Accepted)
    }

    /// The number of documents by the server's statistics.
    pub async fn count(&self, name: &Namespace) -> Result<u64, FollowError> {
        Ok(count_in(
            &self.guarded.run(&name.db, &doc! { "count": &name.coll }).await?,
        ))
    }

    /// The same for the documents that the backup has of a collection, which are buckets for a time series.
    pub async fn count_stored(&self, owned: &Owned) -> Result<u64, FollowError> {
        match owned.shape.form {
            // Newer servers have no collection of buckets. They then count as none, so that no loss is made up.
            Form::TimeSeries => Ok(self.count(&Role::Buckets.of(&owned.name)).await.unwrap_or(0)),
            _ => self.count(&owned.name).await,
        }
    }

    /// Builds an index of an ordinary collection.
    pub async fn create_index(&self, of: &Namespace, index: Document) -> Result<Verdict, FollowError> {
        let command = doc! { "createIndexes": &of.coll, "indexes": [index], "writeConcern": majority() };
        match self.guarded.try_run(&of.db, &command).await {
            Ok(_) => Ok(Verdict::Accepted),
            Err(error) if ErrorClass::of(&error) == ErrorClass::Assertion => {
                Ok(Verdict::Rejected(self.guarded.message(&error)))
            }
            Err(error) => Failure::of_error(&self.guarded, &format!("createIndexes of {of}"), &error).verdict(),
        }
    }

    /// Keeps the writes of applications out.
    pub async fn block_writes(&self) -> Result<(), FollowError> {
        self.fence.confirm().await?;
        self.set_write_block(true).await?;

        // Nobody else would lift a block that stops the follower too, or that has arrived after a promotion.
        let probe = self.fence.probe().await;
        let is_harmful = match &probe {
            Err(FollowError::Rejected(_) | FollowError::Failing(_)) => true,
            Err(FollowError::Fenced) => self.standby.mark().await?.is_none(),
            _ => false,
        };
        if is_harmful {
            self.set_write_block(false).await?;
        }
        probe
    }

    pub async fn allow_writes(&self) -> Result<(), FollowError> {
        self.fence.confirm().await?;
        self.set_write_block(false).await
    }

    async fn set_write_block(&self, is_blocked: bool) -> Result<(), FollowError> {
        self.guarded
            .run("admin", &doc! { "setUserWriteBlockMode": 1, "global": is_blocked })
            .await?;
        Ok(())
    }

    /// Removes the mark with the fences, so that no follower writes again.
    pub async fn remove_mark(&self) -> Result<(), FollowError> {
        self.fence.confirm().await?;
        // The guard would reject the second attempt after a lost reply.
        Ok(self.standby.target.drop_collection(&self.standby.marks).await?)
    }
}
