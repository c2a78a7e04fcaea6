//! Opens a deployment at a point in time, with the images that a restore would choose.
//!
//! The control state does not keep these images for the reader: that would take two commands for each query. An image
//! that expires meanwhile stays readable until a groom, and after that the request continues with another image.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use futures::TryFutureExt;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::replica_set::blocks::blocks;
use headwater_model::{CollectionUuid, Namespace, Ts};
use headwater_oplog::key::DocumentKey;
use headwater_past::dataset::Dataset;
use headwater_past::live::LiveDatabase;
use headwater_past::meter::Meter;
use headwater_past::{Lines, Resumable, diff, source_diff};
use headwater_point_in_time::materialize::{Extent, PointInTimeData, Recorder, select};
use headwater_point_in_time::naming::Namespaces;
use headwater_point_in_time::plan::{Base, Plan};
use headwater_protocol::admin::At;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::DiffRequest;
use headwater_restorable::catalog::{ClusterAtTime, Need, Opener, doubts, reject_incomplete, resolve};
use headwater_restorable::eras::cluster_time;
use headwater_restorable::inventory::image_ref;
use headwater_restorable::materialize::materialize_from;
use headwater_restorable::members::Members;
use headwater_restorable::plan::{differed, oplog_of, plan_at};
use headwater_restorable::retry_if_expired;
use headwater_restorable::subject::Subject;
use headwater_store::blocks::Blocks;
use parking_lot::Mutex;

use crate::recent::Recent;
use crate::shortcuts::Shortcuts;

/// The keys of the documents that a request reads.
pub type Keys = BTreeSet<DocumentKey>;

/// Collections that are read whatever their names.
pub(crate) type Uuids = BTreeSet<CollectionUuid>;

/// The context of one request that reads the past.
pub struct Reading {
    /// The replica set or the cluster that it reads.
    pub subject: Subject,
    /// Counts what it has read.
    pub meter: Arc<Meter>,
    /// Takes what does not fit into memory.
    pub scratch: Arc<dyn Blocks>,
    /// Decides whether a window image or a snapshot is read, and notices damage in the former.
    shortcuts: Shortcuts,
    /// The daemon's cache of the points in time that were opened last.
    recent: Arc<Recent>,
    /// The images that this attempt has opened; see [`Reading::with_cause`].
    opened: Mutex<Vec<(Arc<ReplicaSetContext>, Base)>>,
}

impl Reading {
    pub(crate) fn new(subject: Subject, scratch: Arc<dyn Blocks>, meter: Arc<Meter>, recent: Arc<Recent>) -> Reading {
        Reading {
            subject,
            meter,
            scratch,
            recent,
            shortcuts: Shortcuts::default(),
            opened: Mutex::default(),
        }
    }

    /// The same request with a newer view of its subject.
    pub fn of(&self, subject: Subject) -> Reading {
        Reading::new(subject, self.scratch.clone(), self.meter.clone(), self.recent.clone())
    }

    /// The subject at a point in time, with the documents of some collections.
    pub async fn open(&self, at: &At, names: &Namespaces) -> Result<Dataset, RequestError> {
        self.open_subject(at, names, None).await
    }

    /// Like [`Reading::open`], for a reader of the documents with these keys. Other documents may be out of date.
    pub async fn open_keys(&self, at: &At, name: &Namespace, keys: &Keys) -> Result<Dataset, RequestError> {
        let names = Namespaces::One(name.clone());
        let dataset = self.open_subject(at, &names, Some(keys)).await?;
        // Before 5.0, only all inserts into a capped collection show which documents it has lost.
        if dataset.is_capped(name) {
            self.open(at, &names).await
        } else {
            Ok(dataset)
        }
    }

    async fn open_subject(&self, at: &At, names: &Namespaces, keys: Option<&Keys>) -> Result<Dataset, RequestError> {
        let (at, time_doubt) = self.subject.resolve_time(at).await?;
        let mut dataset = match &self.subject {
            Subject::Set(set) => self.open_set(set, &at, names, keys).await?,
            Subject::Cluster(members) => self.open_cluster(members, &at, names, keys).await?,
        };

        dataset.remarks.extend(time_doubt.map(|doubt| doubt.to_string()));
        Ok(dataset)
    }

    async fn open_cluster(
        &self,
        members: &Members,
        at: &At,
        names: &Namespaces,
        keys: Option<&Keys>,
    ) -> Result<Dataset, RequestError> {
        let time = cluster_time(members, at).await?;
        let reader = MemberOpener {
            reading: self,
            names,
            keys,
        };
        let ClusterAtTime { catalog, plans, .. } = resolve(members, &time, &reader).await?;

        let mut incomplete = catalog
            .collections
            .iter()
            .filter(|(_, collection)| collection.incomplete.is_some());
        let needed = incomplete.find_map(|(name, collection)| names.contains(name).then_some(collection));
        reject_incomplete(members, &plans, needed).await?;

        let until = plans.first().map_or(Ts::ZERO, |(_, plan)| plan.until);
        let remarks = doubts(members, at, &catalog);
        let mut dataset = Dataset::of_cluster(until, catalog);
        dataset.remarks = remarks;
        dataset.doubts = plans.iter().filter_map(|(set, plan)| differed(set, plan)).collect();
        Ok(dataset)
    }

    /// Runs `work` on a point in time. If its image is removed meanwhile, the same point is built from another one.
    pub async fn run(&self, at: At, work: impl Resumable, out: &Lines) -> Result<(), RequestError> {
        // The first attempt fixes the position, so that `latest` does not move with a further one.
        let announced = OnceLock::new();
        let work = tokio::sync::Mutex::new(work);
        let attempt = || async {
            let mut work = work.lock().await;
            let dataset = self.open_for(announced.get().unwrap_or(&at), &*work).await?;
            if announced.set(At::Position(dataset.at.into())).is_ok() {
                dataset.announce(out).await?;
            }
            work.resume(&dataset, out).await
        };
        self.despite_grooms(attempt).await
    }

    /// Compares two points in time, and like [`Reading::run`] continues after the last document that was sent.
    pub async fn diff(&self, request: DiffRequest, names: &Namespaces, out: &Lines) -> Result<(), RequestError> {
        let requested = [request.from, request.to];
        let fixed = OnceLock::new();
        let progress = tokio::sync::Mutex::new(diff::Progress::default());
        let attempt = || async {
            let [from, to] = fixed.get().unwrap_or(&requested);
            let from = self.open(from, names).await?;
            let to = self.open(to, names).await?;
            fixed.get_or_init(|| [At::Position(from.at.into()), At::Position(to.at.into())]);

            let mut progress = progress.lock().await;
            diff::run(names, &from, &to, request.show, &mut progress, out).await
        };
        self.despite_grooms(attempt).await
    }

    /// Like [`Reading::diff`], between a point in time and the live database.
    pub async fn diff_to_source(
        &self,
        request: &DiffRequest,
        names: &Namespaces,
        live: &LiveDatabase,
        out: &Lines,
    ) -> Result<(), RequestError> {
        let fixed = OnceLock::new();
        let progress = tokio::sync::Mutex::new(diff::Progress::default());
        let attempt = || async {
            let from = self.open(fixed.get().unwrap_or(&request.from), names).await?;
            fixed.get_or_init(|| At::Position(from.at.into()));

            let mut progress = progress.lock().await;
            source_diff::run(names, &from, live, request.show, &self.meter, &mut progress, out).await
        };
        self.despite_grooms(attempt).await
    }

    /// Runs work, and starts it again if an image that it has opened is removed meanwhile.
    pub async fn despite_grooms<T, F>(&self, work: impl Fn() -> F) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        retry_if_expired(move || work().map_err(move |error| self.with_cause(error))).await
    }

    /// Opens no more of a point in time than `work` reads.
    async fn open_for(&self, at: &At, work: &impl Resumable) -> Result<Dataset, RequestError> {
        let names = work.collections();
        if let Some(keys) = work.keys(None) {
            let dataset = match &names {
                Namespaces::One(name) => self.open_keys(at, name, &keys).await?,
                _ => self.open_subject(at, &names, Some(&keys)).await?,
            };
            // The collation of the collection can widen the keys, and is known only now.
            if work.keys(Some(&dataset)) == Some(keys) {
                return Ok(dataset);
            }
        }
        self.open(at, &names).await
    }

    async fn open_set(
        &self,
        set: &Arc<ReplicaSetContext>,
        at: &At,
        names: &Namespaces,
        keys: Option<&Keys>,
    ) -> Result<Dataset, RequestError> {
        let plan = plan_at(set, at).await?;
        let data = self.open_cached(set, &plan, names, Uuids::new(), keys).await?;
        let mut dataset = Dataset::of_replica_set(plan.until, data);
        dataset.doubts.extend(differed(set, &plan));
        Ok(dataset)
    }

    /// Opens a point in time that is only read. It comes from the cache of recent ones, or is built and then put there.
    async fn open_cached(
        &self,
        set: &Arc<ReplicaSetContext>,
        plan: &Plan,
        names: &Namespaces,
        uuids: Uuids,
        keys: Option<&Keys>,
    ) -> Result<PointInTimeData, RequestError> {
        let plan = &self.shortcuts.choose(set, plan).await?;
        let key = (set.id.clone(), plan.clone(), names.clone(), uuids.clone());

        if let Some(data) = self
            .recent
            .get(&key)
            .and_then(|kept| kept.attach(self.image_blocks(set, plan)))
        {
            return Ok(data);
        }

        // A point in time with only a few keys serves no other request, so it is not cached.
        if let Some(keys) = keys
            && !plan.needs_no_oplog()
        {
            return self.materialize_keys(set, plan, keys).await;
        }

        let recorder = Recorder::new(self.scratch.clone());
        let data = self.materialize(set, plan, names, uuids, recorder.clone()).await?;
        if let Some(detached) = recorder.detach(&data) {
            self.recent.keep(&set.ctx.host, key, detached);
        }
        Ok(data)
    }

    /// Replays the oplog for the collections with these names or UUIDs: once, or twice if one got its name by a rename.
    pub(crate) async fn materialize(
        &self,
        set: &Arc<ReplicaSetContext>,
        plan: &Plan,
        names: &Namespaces,
        uuids: Uuids,
        scratch: Arc<dyn Blocks>,
    ) -> Result<PointInTimeData, RequestError> {
        let plan = &self.shortcuts.choose(set, plan).await?;
        let (_, oplog_bytes) = oplog_of(set, plan).await?;
        let replay = |wanted| {
            let extent = Extent::Named(names.clone(), wanted);
            let scratch = scratch.clone();
            Box::pin(async move {
                self.meter.add(oplog_bytes).await;
                materialize_from(set, plan, self.image_blocks(set, plan), scratch, extent).await
            })
        };

        let first = replay(uuids.clone()).await?;
        let renamed = first.without_documents(names);
        if renamed.is_empty() {
            return Ok(first);
        }
        replay(&uuids | &renamed).await
    }

    /// Replays only the slices that the key index names.
    pub(crate) async fn materialize_keys(
        &self,
        set: &Arc<ReplicaSetContext>,
        plan: &Plan,
        keys: &Keys,
    ) -> Result<PointInTimeData, RequestError> {
        let plan = &self.shortcuts.choose(set, plan).await?;
        let oplog = set.oplog_to_read(plan.incarnation()).await?;
        let selection = select(&oplog, plan.base.at, plan.until, keys).await?;
        self.meter.add(selection.bytes).await;

        let extent = Extent::Keys(keys.clone(), selection.skips);
        Box::pin(materialize_from(
            set,
            plan,
            self.image_blocks(set, plan),
            self.scratch.clone(),
            extent,
        ))
        .await
    }

    /// The blocks of a plan's image. Their reads are counted, and the image is noted for [`Reading::with_cause`].
    fn image_blocks(&self, set: &Arc<ReplicaSetContext>, plan: &Plan) -> Arc<dyn Blocks> {
        self.opened.lock().push((set.clone(), plan.base.clone()));
        self.meter.counting(self.shortcuts.watching(plan, blocks(set)))
    }

    /// Turns an error that may come from the stores into `ImageExpired`, after which the work is tried again. This happens if an
    /// image has expired since it was opened, or if it is damaged and a snapshot can stand in for it.
    pub(crate) fn with_cause(&self, error: RequestError) -> RequestError {
        let may_lack_object = matches!(
            error.kind,
            RequestErrorKind::Internal | RequestErrorKind::NotFound | RequestErrorKind::NotRestorable
        );
        if !may_lack_object {
            return error;
        }

        let mut opened = self.opened.lock();
        let shortcut_failed = self.shortcuts.take_failure();
        let cause = if opened.iter().any(|(set, base)| image_ref(set, base).is_err()) {
            "an image expired while it was read"
        } else if shortcut_failed && self.shortcuts.give_up() {
            "an image is damaged"
        } else {
            return error;
        };

        // These images must not explain an error of the next attempt.
        opened.clear();
        let message = format!("{cause}: {}", error.message);
        RequestError::new(RequestErrorKind::ImageExpired, message)
    }
}

/// Opens the members of a cluster with the documents that a request reads.
struct MemberOpener<'a> {
    reading: &'a Reading,
    names: &'a Namespaces,
    keys: Option<&'a Keys>,
}

#[async_trait]
impl Opener for MemberOpener<'_> {
    type Data = PointInTimeData;

    async fn open(
        &self,
        set: &Arc<ReplicaSetContext>,
        plan: &Plan,
        need: Need<'_>,
    ) -> Result<Arc<Self::Data>, RequestError> {
        let (names, uuids, keys) = match need {
            Need::Config => (&Namespaces::Nothing, Uuids::new(), None),
            Need::Shard(_, routing) => {
                // A shard's part of a collection is found by the UUID that the routing table gives it.
                let rows = routing.rows().filter(|(name, _)| self.names.contains(name));
                (self.names, rows.map(|(_, uuid)| uuid).collect(), self.keys)
            }
            Need::Earlier(..) => (self.names, Uuids::new(), self.keys),
        };
        self.reading
            .open_cached(set, plan, names, uuids, keys)
            .await
            .map(Arc::new)
    }
}
