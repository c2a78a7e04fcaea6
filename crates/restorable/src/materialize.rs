//! Rebuilds a replica set at the instant of a plan: the base image, with the oplog applied up to there.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::replica_set::blocks::blocks;
use headwater_backup::replica_set::scratch::scratch_in_memory;
use headwater_cluster::{State, checkpoints, retention};
use headwater_head::{HeadError, Image};
use headwater_model::ReplicaSetId;
use headwater_point_in_time::materialize::{Extent, MaterializeError, PointInTime, PointInTimeData, Prepared};
use headwater_point_in_time::naming::Namespaces;
use headwater_point_in_time::plan::{Base, Plan};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_store::blocks::Blocks;
use headwater_store::objects::StoreError;
use headwater_store::oplog_store::OplogStore;

use crate::fallback;
use crate::not_restorable::refuse_undecided;

/// Opens the base image and applies the oplog up to the plan's instant. `scratch` stores what does not fit in memory.
pub async fn materialize(
    set: &ReplicaSetContext,
    plan: &Plan,
    scratch: Arc<dyn Blocks>,
    extent: Extent,
) -> Result<PointInTimeData, RequestError> {
    let data = materialize_from(set, plan, blocks(set), scratch, extent).await?;
    Ok(data.decoding_in(set.ctx.host.clone()))
}

/// Like [`materialize`], and reads the blocks of the replica set through `repository`.
pub async fn materialize_from(
    set: &ReplicaSetContext,
    plan: &Plan,
    repository: Arc<dyn Blocks>,
    scratch: Arc<dyn Blocks>,
    extent: Extent,
) -> Result<PointInTimeData, RequestError> {
    fallback::build(set, plan, repository, Replay::Documents(scratch, extent)).await
}

/// Like [`materialize`], for a check of the plan's image: no other one stands in for it.
pub async fn materialize_as_planned(
    set: &ReplicaSetContext,
    plan: &Plan,
    scratch: Arc<dyn Blocks>,
    extent: Extent,
) -> Result<PointInTimeData, RequestError> {
    let data = replay_documents(set, plan, blocks(set), scratch, extent).await?;
    Ok(data.decoding_in(set.ctx.host.clone()))
}

/// The names at a plan's instant, and the documents that define something.
pub(super) async fn definitions_at(set: &ReplicaSetContext, plan: &Plan) -> Result<PointInTimeData, RequestError> {
    fallback::build(set, plan, blocks(set), Replay::Definitions).await
}

/// What is built of an instant, from whichever image.
#[derive(Clone)]
pub enum Replay {
    /// The documents of an extent, with scratch storage for them.
    Documents(Arc<dyn Blocks>, Extent),
    /// See [`definitions_at`].
    Definitions,
}

impl Replay {
    /// Replays the oplog of a plan onto its image.
    pub fn run<'a>(
        &self,
        set: &'a ReplicaSetContext,
        plan: &'a Plan,
        repository: Arc<dyn Blocks>,
    ) -> BoxFuture<'a, Result<PointInTimeData, RequestError>> {
        match self.clone() {
            Replay::Documents(scratch, extent) => replay_documents(set, plan, repository, scratch, extent).boxed(),
            Replay::Definitions => replay_definitions(set, plan, repository).boxed(),
        }
    }
}

async fn replay_documents(
    set: &ReplicaSetContext,
    plan: &Plan,
    repository: Arc<dyn Blocks>,
    scratch: Arc<dyn Blocks>,
    extent: Extent,
) -> Result<PointInTimeData, RequestError> {
    let image = image(set, &plan.base).await?;
    let state = set.ctx.control.state();
    // The image of a checkpoint was written after all of its transactions were decided.
    let is_decided = plan.needs_no_oplog() && is_of_checkpoint(&state, &set.id, &plan.base);
    let prepared = if checkpoints::has_shared_checkpoints(&state, &set.id) && !is_decided {
        Prepared::AtCommitTime
    } else {
        Prepared::AtEntry
    };

    // The time of a checkpoint is later than the last entry in its image.
    let (oplog, until) = if !plan.needs_no_oplog() {
        (Some(set.oplog_to_read(plan.incarnation()).await?), plan.until)
    } else if prepared == Prepared::AtEntry {
        (None, image.applied.ts)
    } else {
        (oplog_to_decide(set, &image).await?, image.applied.ts)
    };

    let oplog = oplog.as_ref();
    let instant = PointInTime {
        image,
        oplog,
        until,
        prepared,
        extent,
    };
    let building = headwater_point_in_time::materialize::materialize(repository, scratch, instant);
    let data = building.await.map_err(materialize_refusal)?;

    // A snapshot of one member whose oplog is gone shows what is known. A requested instant must be exact, so undecided
    // transactions are rejected.
    match data.undecided() {
        Some(undecided) if oplog.is_some() || !plan.verbatim => Err(refuse_undecided(set, plan, undecided).await?),
        _ => Ok(data),
    }
}

/// Builds only names and definitions. Prepared transactions are ignored, since none over several shards changes a definition.
async fn replay_definitions(
    set: &ReplicaSetContext,
    plan: &Plan,
    repository: Arc<dyn Blocks>,
) -> Result<PointInTimeData, RequestError> {
    let image = image(set, &plan.base).await?;
    let (oplog, until) = if plan.needs_no_oplog() {
        (None, image.applied.ts)
    } else {
        (Some(set.oplog_to_read(plan.incarnation()).await?), plan.until)
    };

    let instant = PointInTime {
        image,
        oplog: oplog.as_ref(),
        until,
        prepared: Prepared::AtEntry,
        extent: Extent::Named(Namespaces::Nothing, BTreeSet::new()),
    };
    let building =
        headwater_point_in_time::materialize::materialize(repository, scratch_in_memory(set).await?, instant);
    Box::pin(building).await.map_err(materialize_refusal)
}

/// Whether an image belongs to a checkpoint.
fn is_of_checkpoint(state: &State, set: &ReplicaSetId, base: &Base) -> bool {
    let key = base.snapshot.clone().map(|id| (set.clone(), id));
    let snapshot = key.and_then(|key| state.snapshots.get(&key));
    snapshot.is_some_and(|snapshot| snapshot.checkpoint.is_some())
}

/// The oplog after an image with open transactions, if it is stored: it shows which of them belong to the image's instant.
async fn oplog_to_decide(set: &ReplicaSetContext, image: &Image) -> Result<Option<Arc<OplogStore>>, RequestError> {
    let state = set.ctx.control.state();
    if image.open_transactions.is_none() || retention::is_expired(&state, &set.id, image.incarnation) {
        return Ok(None);
    }

    let oplog = match set.oplog_to_read(image.incarnation).await {
        Ok(oplog) => oplog,
        Err(StoreError::Damaged { .. }) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let covers = oplog
        .range()
        .is_some_and(|(start, tip)| start <= image.applied && image.applied <= tip);
    Ok(covers.then_some(oplog))
}

async fn image(set: &ReplicaSetContext, base: &Base) -> Result<Image, RequestError> {
    let bytes = headwater_backup::replica_set::blocks::manifest(set, base.incarnation, &base.name).await?;
    Image::decode(&bytes).map_err(RequestError::internal)
}

/// The error of a replay, for users.
pub fn materialize_refusal(error: MaterializeError) -> RequestError {
    match error {
        MaterializeError::Oplog(error) => error.into(),
        MaterializeError::Head(error) => head_error(error),
        other => RequestError::new(RequestErrorKind::Internal, other.to_string()),
    }
}

/// The error that a caller gets if an image cannot be read.
pub fn head_error(error: HeadError) -> RequestError {
    match error {
        HeadError::Store(error) => error.into(),
        other => RequestError::internal(other),
    }
}
