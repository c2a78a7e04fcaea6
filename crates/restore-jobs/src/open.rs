//! Opens the data that a restore names.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use futures::FutureExt;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::replica_set::scratch::scratch;
use headwater_cluster::Restore;
use headwater_point_in_time::materialize::Extent;
use headwater_point_in_time::naming::{Chosen, Item};
use headwater_point_in_time::plan::Plan;
use headwater_point_in_time::routing::catalog::Catalog;
use headwater_point_in_time::routing::{Merged, Repeats};
use headwater_point_in_time::rules::{Origin, RuleSet, Ruled, files_of};
use headwater_point_in_time::skipping::Skipped;
use headwater_point_in_time::source::{Source, SourceError};
use headwater_protocol::admin::{At, Destination, RestoreRequest};
use headwater_protocol::error::RequestError;
use headwater_restorable::catalog::{Need, Opener, resolve};
use headwater_restorable::materialize::materialize;
use headwater_restorable::members::Members;
use headwater_restorable::plan::plan_of_restore;
use headwater_restorable::subject::Subject;
use headwater_restore::rebuild::OldCluster;
use headwater_store::blocks::Blocks;
use parking_lot::Mutex;

use super::damage::skip_damage_if_requested;
use super::request::{chosen, selection};
use crate::cluster;
use crate::rules::long;
use crate::stored::stored_request;

/// What a restore writes to one server, dump or data directory.
pub struct RestoreSource {
    /// The documents, after the rules.
    pub source: Arc<dyn Source>,
    /// What the request chooses of them.
    pub chosen: Chosen,
    /// The version of the servers that they came from.
    pub version: String,
    pub(crate) ruled: Option<Arc<Ruled>>,
}

impl RestoreSource {
    /// What the rules have done, for people. The restore must have ended, and a doubt about them may still fail it.
    pub async fn conclude_rules(&self) -> Result<Vec<String>, SourceError> {
        match &self.ruled {
            Some(ruled) => ruled.conclude().await,
            None => Ok(Vec::new()),
        }
    }
}

/// Opens a restore in the control state. What it leaves out is added to `skipped`.
pub async fn source_of(
    set: &Arc<ReplicaSetContext>,
    id: u64,
    restore: &Restore,
    skipped: &Skipped,
) -> Result<RestoreSource, RequestError> {
    let stored = long::whole_request(&set.ctx, id, restore).await?;
    let request = &stored.request;
    let subject = Subject::of_restore(set, stored.whole).await?;
    skipped.follow(request);

    let opening = Opening {
        subject: &subject,
        request,
        restore: Some(restore),
        scratch: scratch(set, id).await?,
        skipped,
    };
    let repeats = match request.to {
        Destination::Archive => Repeats::Kept(skipped.clone()),
        _ if stored.merges_by_key => Repeats::LeftOut(skipped.clone()),
        _ => Repeats::Unnoticed,
    };

    // A partial restore reads the definitions first, to learn which collections it has to replay.
    let mut extent = Extent::Everything;
    if request.skip_collections || !selection(request)?.is_everything() {
        let (names, _) = opening.source(Extent::Definitions, Repeats::Unnoticed).await?;
        let items = chosen(&*names, request).await?.items;
        let mut uuids = BTreeSet::from_iter(items.iter().filter_map(Item::uuid));
        if request.rules.is_some() {
            // A rule may select GridFS chunks by their files, even if those are not restored.
            let all = names.collections();
            uuids.extend(items.iter().filter_map(|item| Some(files_of(item, &all)?.uuid)));
        }
        extent = Extent::Only(uuids);
    }

    let (mut source, version) = opening.source(extent, repeats).await?;
    let mut selected = chosen(&*source, request).await?;
    let mut ruled = None;
    if let Some(rules) = &request.rules {
        let origin = Origin {
            version: &version,
            seconds: stored.view.at.t,
        };
        let rule_set = RuleSet::new(rules, &source.collections(), &selected, origin).map_err(RequestError::invalid)?;
        skipped.ignore_filtered(rule_set.filters());
        let with_rules = Arc::new(Ruled::new(source, rule_set).await?);
        source = with_rules.clone();
        ruled = Some(with_rules);
        // The rules change counts and sizes, which the items must show.
        selected = chosen(&*source, request).await?;
    }

    Ok(RestoreSource {
        source,
        chosen: selected,
        version,
        ruled,
    })
}

/// Opens a restore in the control state member by member, to rebuild it as a new cluster. Also returns the version of its servers.
pub async fn old_cluster(
    set: &Arc<ReplicaSetContext>,
    id: u64,
    restore: &Restore,
    skipped: &Skipped,
) -> Result<(OldCluster, String), RequestError> {
    let request = &stored_request(id, restore)?.request;
    let subject = Subject::of_restore(set, true).await?;
    cluster::check(&subject, request)?;
    let Subject::Cluster(members) = &subject else {
        return Err(RequestError::internal("a cluster was opened as a replica set"));
    };

    let opening = Opening {
        subject: &subject,
        request,
        restore: Some(restore),
        scratch: scratch(set, id).await?,
        skipped,
    };
    let (catalog, version) = opening.catalog(members, Extent::Everything).await?;
    Ok((cluster::divide(catalog, request).await?, version))
}

/// How the documents of a request are read.
pub(super) struct Opening<'a> {
    pub subject: &'a Subject,
    /// The request, whose point in time is already a snapshot or a position.
    pub request: &'a RestoreRequest,
    /// The record in the control state, which names the images to use; `None` while the restore is planned.
    pub restore: Option<&'a Restore>,
    pub scratch: Arc<dyn Blocks>,
    pub skipped: &'a Skipped,
}

impl Opening<'_> {
    /// A replica set, or a cluster as its routers would show it, and the version of its servers.
    pub async fn source(&self, extent: Extent, repeats: Repeats) -> Result<(Arc<dyn Source>, String), RequestError> {
        match self.subject {
            Subject::Set(set) => {
                let plan = plan_of_restore(set, &self.request.at, self.restore).await?;
                let data = materialize(set, &plan, self.scratch.clone(), extent).boxed().await?;
                let version = data.source_version().to_owned();
                Ok((
                    skip_damage_if_requested(Arc::new(data), "", self.request, self.skipped),
                    version,
                ))
            }
            Subject::Cluster(members) => {
                let (catalog, version) = self.catalog(members, extent).await?;
                Ok((Arc::new(Merged::new(&catalog, repeats)), version))
            }
        }
    }

    async fn catalog(&self, members: &Members, extent: Extent) -> Result<(Catalog<dyn Source>, String), RequestError> {
        let opener = MemberOpener {
            opening: self,
            extent,
            version: Mutex::default(),
        };
        let mut catalog = resolve(members, &self.request.at, &opener).boxed().await?.catalog;
        // Damage in the routing tables must be an error, so lost ranges are skipped only now that those are read.
        catalog.config = skip_damage_if_requested(catalog.config, "", self.request, self.skipped);
        Ok((catalog, opener.version.into_inner()))
    }
}

/// Opens the members of a cluster with their documents.
struct MemberOpener<'a> {
    opening: &'a Opening<'a>,
    extent: Extent,
    /// The server version of the config servers.
    version: Mutex<String>,
}

#[async_trait]
impl Opener for MemberOpener<'_> {
    type Data = dyn Source;

    async fn plan(&self, set: &ReplicaSetContext, at: &At) -> Result<Plan, RequestError> {
        plan_of_restore(set, at, self.opening.restore).await
    }

    async fn open(
        &self,
        set: &Arc<ReplicaSetContext>,
        plan: &Plan,
        need: Need<'_>,
    ) -> Result<Arc<dyn Source>, RequestError> {
        let Opening { request, skipped, .. } = *self.opening;
        let build = |extent| materialize(set, plan, self.opening.scratch.clone(), extent);
        let (shard, data) = match (need, &self.extent) {
            // If the config servers are a shard too, they are built again as one.
            (Need::Config, _) => {
                let config = build(Extent::outline()).await?;
                config.source_version().clone_into(&mut self.version.lock());
                return Ok(Arc::new(config));
            }
            (Need::Shard(shard, routing), _) if cluster::is_other_member(request, shard, routing) => {
                (shard, cluster::definitions(set, plan).await?)
            }
            (Need::Shard(shard, _), extent) | (Need::Earlier(shard, _), extent @ Extent::Definitions) => {
                (shard, build(extent.clone()).await?)
            }
            (Need::Earlier(shard, uuids), Extent::Only(wanted)) => (shard, build(Extent::Only(uuids & wanted)).await?),
            (Need::Earlier(shard, uuids), Extent::Sampled(wanted)) => {
                (shard, build(Extent::Sampled(uuids & wanted)).await?)
            }
            (Need::Earlier(shard, uuids), _) => (shard, build(Extent::Only(uuids.clone())).await?),
        };
        Ok(skip_damage_if_requested(Arc::new(data), shard, request, skipped))
    }
}
