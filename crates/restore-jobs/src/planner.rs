//! Plans the restore of a replica set or a sharded cluster: outlines the point in time, and chooses from it.
//!
//! An *outline* has the names, definitions and counts of all collections, but no documents of users. `plan_once` builds it,
//! selects the requested collections, tries the rules, and notes the images that the restore must keep from expiry.

pub mod point_only;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use futures::FutureExt;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::replica_set::scratch::scratch_in_memory;
use headwater_cluster::State;
use headwater_cluster::command::PinnedImage;
use headwater_head::LostRange;
use headwater_model::ids::CONFIG_SHARD;
use headwater_model::{Feature, ReplicaSetId};
use headwater_point_in_time::materialize::Extent;
use headwater_point_in_time::plan::Plan;
use headwater_point_in_time::routing::catalog::Catalog;
use headwater_point_in_time::routing::{Merged, Repeats};
use headwater_point_in_time::skipping::Skipped;
use headwater_point_in_time::source::Source;
use headwater_protocol::admin::{At, Behind, RestorePlanView, RestoreRequest};
use headwater_protocol::error::RequestError;
use headwater_restorable::catalog::{ClusterAtTime, Need, Opener, resolve};
use headwater_restorable::eras::cluster_time;
use headwater_restorable::expiry::{attribute_to_expiry, retry_if_expired};
use headwater_restorable::inventory::image_ref;
use headwater_restorable::materialize::materialize;
use headwater_restorable::plan::{oplog_until, plan_at};
use headwater_restorable::subject::Subject;
use parking_lot::Mutex;

use super::damage::{left_out, lost_despite_stand_in, lost_ranges, skip_damage_if_requested};
use super::read_back::provenance;
use super::request::{chosen, selection};
use super::sharding::ShardingAdvice;
use super::target::{RestoreContents, refuse_stray_database};
use crate::plan_view::view;
use crate::rules::plan::Trial;
use crate::stored::StoredRequest;
use crate::{cluster, losses};

/// A plan.
pub struct Planned {
    /// What users see of it.
    pub view: RestorePlanView,
    /// What a target is checked against.
    pub contents: RestoreContents,
    /// What an order needs of it.
    pub fixed: FixedPlan,
    /// Whether it lies after a loss, and would bring nothing.
    is_futile: bool,
}

impl Planned {
    /// Rejects a restore after a loss that would bring nothing of what was asked for.
    pub fn require_contents(&self) -> Result<(), RequestError> {
        if self.is_futile {
            return Err(losses::nothing_left(&self.view));
        }
        Ok(())
    }
}

/// A request with its point in time fixed, and the images that it needs.
#[derive(Clone)]
pub struct FixedPlan {
    pub(super) stored: StoredRequest,
    pub(super) uses: BTreeMap<ReplicaSetId, PinnedImage>,
}

impl FixedPlan {
    /// Whether no member is known to be damaged. Otherwise a new plan may choose other images, or be rejected.
    pub fn is_undamaged(&self, state: &State) -> bool {
        let mut known = self.uses.keys().filter_map(|set| state.integrity_of(set));
        known.all(|known| known.damage.is_empty())
    }

    /// What users see of it, without most of its lists.
    pub fn view(&self) -> &RestorePlanView {
        &self.stored.view
    }

    /// Records what it may lack of the present.
    pub fn set_behind(&mut self, behind: Option<Behind>) {
        self.stored.view.behind = behind;
    }
}

/// How far a plan is.
#[derive(Default)]
pub struct PlanProgress {
    /// How many replica sets the cluster has; 0 for a replica set, and until the config servers are read.
    members: AtomicUsize,
    /// How many of them are outlined.
    read: AtomicUsize,
}

impl std::fmt::Display for PlanProgress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let members = self.members.load(Ordering::Relaxed);
        let read = self.read.load(Ordering::Relaxed);
        match (read, members.max(1)) {
            (0, 1) => f.write_str("the oplog since the last image is being read"),
            (read, members) if read < members => write!(f, "the oplog of {read} of {members} replica sets is read"),
            _ => f.write_str("the oplog is read, and the collections are being checked"),
        }
    }
}

/// Opens members with their names, definitions and counts.
struct Outliner<'a> {
    request: &'a RestoreRequest,
    progress: &'a PlanProgress,
    skipped: Skipped,
    /// The documents that known damage has cost, by shard.
    lost: Mutex<Vec<(String, Vec<LostRange>)>>,
    /// The server version of the replica set, or of the config servers.
    version: Mutex<String>,
}

impl Outliner<'_> {
    /// `shard` is empty for a replica set, and for the config servers.
    async fn outline(
        &self,
        set: &ReplicaSetContext,
        plan: &Plan,
        shard: &str,
    ) -> Result<Arc<dyn Source>, RequestError> {
        let data = materialize(set, plan, scratch_in_memory(set).await?, Extent::outline()).await?;
        if shard.is_empty() {
            data.source_version().clone_into(&mut self.version.lock());
        }
        // Config servers that are a shard too were surveyed already, under the empty name.
        if shard != CONFIG_SHARD && plan.base.is_damaged() {
            let mut lost = lost_ranges(set, &data).await?;
            // A follower compares the trees of two points in time, so no other image can stand in.
            if self.request.follow.is_none() {
                lost = lost_despite_stand_in(set, plan, &data, lost).await?;
            }
            self.lost.lock().push((shard.to_owned(), lost));
        }
        Ok(Arc::new(data))
    }
}

#[async_trait]
impl Opener for Outliner<'_> {
    type Data = dyn Source;

    async fn open(
        &self,
        set: &Arc<ReplicaSetContext>,
        plan: &Plan,
        need: Need<'_>,
    ) -> Result<Arc<dyn Source>, RequestError> {
        let (shard, source) = match need {
            Need::Config => return self.outline(set, plan, "").await,
            Need::Shard(shard, routing) => {
                // The config servers are read by now.
                self.progress.read.fetch_max(1, Ordering::Relaxed);
                self.progress
                    .members
                    .store(routing.shards().len() + 1, Ordering::Relaxed);
                let source = if cluster::is_other_member(self.request, shard, routing) {
                    Arc::new(cluster::definitions(set, plan).await?)
                } else {
                    self.outline(set, plan, shard).await?
                };
                self.progress.read.fetch_add(1, Ordering::Relaxed);
                (shard, source)
            }
            Need::Earlier(shard, _) => (shard, self.outline(set, plan, shard).await?),
        };
        Ok(skip_damage_if_requested(source, shard, self.request, &self.skipped))
    }
}

/// The outline of a subject at one point in time.
struct Outline {
    /// The snapshot or position by which the plans can be made again.
    at: At,
    /// The plan of each replica set, that of the config servers first.
    plans: Vec<(Arc<ReplicaSetContext>, Plan)>,
    source: Arc<dyn Source>,
    catalog: Option<Catalog<dyn Source>>,
}

impl Outliner<'_> {
    async fn outline_subject(&self, subject: &Subject, at: &At) -> Result<Outline, RequestError> {
        let request = self.request;
        let members = match subject {
            Subject::Cluster(members) => members,
            Subject::Set(set) => {
                let plan = plan_at(set, at).await?;
                let source = skip_damage_if_requested(self.outline(set, &plan, "").await?, "", request, &self.skipped);
                self.progress.read.store(1, Ordering::Relaxed);
                return Ok(Outline {
                    at: if plan.verbatim {
                        at.clone()
                    } else {
                        At::Position(plan.until.into())
                    },
                    plans: vec![(set.clone(), plan)],
                    source,
                    catalog: None,
                });
            }
        };

        let at = cluster_time(members, at).await?;
        let ClusterAtTime { mut catalog, at, plans } = resolve(members, &at, self).await?;
        cluster::check_new_cluster(members, request, &catalog).await?;
        // Damage in the routing tables must be an error, so lost ranges are skipped only now that those are read.
        catalog.config = skip_damage_if_requested(catalog.config, "", request, &self.skipped);
        Ok(Outline {
            at,
            plans,
            source: Arc::new(Merged::new(&catalog, Repeats::Unnoticed)),
            catalog: Some(catalog),
        })
    }
}

/// Plans a restore, and again if an image expires or a member moves to another daemon while it is read.
pub async fn plan(
    subject: &Subject,
    request: &RestoreRequest,
    progress: &PlanProgress,
) -> Result<Planned, RequestError> {
    // An invalid request is rejected before anything is waited for.
    selection(request)?;
    cluster::check(subject, request)?;

    let attempt = || async {
        let reopened = subject.reopened_if_moved().await?;
        let subject = reopened.as_ref().unwrap_or(subject);
        let before = subject.anchor().ctx.control.state();
        let planned = plan_once(subject, request, progress).boxed().await;
        planned.map_err(|error| {
            // A member that has moved to another daemon can no longer use the images that it had opened.
            if subject.has_moved() {
                return error.after_expiry();
            }
            attribute_to_expiry(error, &before, subject.sets().into_iter().map(Arc::as_ref))
        })
    };
    retry_if_expired(attempt).await
}

async fn plan_once(
    subject: &Subject,
    request: &RestoreRequest,
    progress: &PlanProgress,
) -> Result<Planned, RequestError> {
    progress.read.store(0, Ordering::Relaxed);
    let outliner = Outliner {
        request,
        progress,
        skipped: Skipped::of(request),
        lost: Mutex::default(),
        version: Mutex::default(),
    };

    let (at, time_doubt) = subject.resolve_time(&request.at).await?;
    let outline = outliner.outline_subject(subject, &at).await?;
    let earlier_losses = losses::before(subject, &at, &outline.plans).await?;

    let chosen = chosen(&*outline.source, request).await;
    let chosen = chosen.map_err(|error| losses::explain_choice(&earlier_losses, &*outline.source, request, error))?;

    let mut view = view(request, &outline.plans, &chosen).await?;
    view.time_doubt = time_doubt.map(|doubt| doubt.to_string());
    let mut sharding = ShardingAdvice::default();
    if let (Subject::Cluster(members), Some(catalog)) = (subject, &outline.catalog) {
        cluster::describe(members, request, catalog, &outline.plans, &chosen, &mut view).await?;
        sharding = ShardingAdvice::of(&*catalog.config, &chosen, request).await?;
    }

    let lost = outliner.lost.into_inner();
    let version = outliner.version.into_inner();
    let lost = lost.iter().map(|(shard, ranges)| (&**shard, &ranges[..]));
    view.lost = left_out(lost, &chosen, request, &outliner.skipped)?;
    refuse_stray_database(request, &chosen)?;

    let request = RestoreRequest {
        at: outline.at,
        ..request.clone()
    };
    view.after_losses = earlier_losses;

    let contents = RestoreContents {
        source: outline.source,
        version,
        chosen,
        sharding,
    };
    let is_futile = try_contents(subject, &request, &contents, &mut view).await? == TrialOutcome::NoneAfterLoss;
    if request.verify {
        view.verify = Some(provenance(&subject.anchor().ctx, view.at, &contents.version));
    }

    let mut uses = BTreeMap::new();
    for (set, plan) in &outline.plans {
        let image = image_ref(set, &plan.base)?;
        let until = oplog_until(plan, &image);
        uses.insert(set.id.clone(), PinnedImage { image, until });
    }

    let stored = StoredRequest {
        merges_by_key: subject.is_cluster() && subject.anchor().ctx.control.state().has(Feature::MergeByKey),
        ..StoredRequest::new(request, view.clone(), subject.is_cluster())
    };
    Ok(Planned {
        view,
        contents,
        fixed: FixedPlan { stored, uses },
        is_futile,
    })
}

#[derive(PartialEq, Eq)]
enum TrialOutcome {
    AsPlanned,
    /// Nothing of what was asked for.
    NoneAfterLoss,
}

/// Asks the two questions that may need documents, from one replay: whether a loss has left any, and whether the rules fit them.
async fn try_contents(
    subject: &Subject,
    request: &RestoreRequest,
    contents: &RestoreContents,
    view: &mut RestorePlanView,
) -> Result<TrialOutcome, RequestError> {
    let needs_documents =
        !view.after_losses.is_empty() && !losses::brings_wanted_accounts(subject, request, &contents.chosen);
    let mut filled = BTreeSet::new();
    if needs_documents {
        filled = losses::filled(request, &contents.chosen);
        if filled.is_empty() {
            return Ok(TrialOutcome::NoneAfterLoss);
        }
    }

    if let Some(rules) = &request.rules {
        let trial = Trial {
            subject,
            request,
            rules,
        };
        let ruled = trial.open(contents, view, &filled).await?;
        if needs_documents && !losses::keep_anything(&ruled, &filled).await? {
            return Ok(TrialOutcome::NoneAfterLoss);
        }
        trial.run(&ruled, view).await?;
    }
    Ok(TrialOutcome::AsPlanned)
}
