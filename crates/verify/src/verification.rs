//! Replay check: one point in time is rebuilt in two ways, and both must give the same documents.
//!
//! It shows two things. The image nearest to that point, which the daily work made by applying, flushing and compacting,
//! equals an older image with the oplog replayed on top. And manifests, the oplog, and blocks that changed in between are
//! readable. It does not show that the source has the same data, nor that blocks which both images share are whole; a
//! check of the data does that. Collections whose layers have the same blocks in both are equal, and are not read.

use std::collections::BTreeSet;
use std::sync::Arc;

use headwater_backup::replica_set::{ReplicaSetContext, scratch};
use headwater_cluster::integrity::{DamageKind, VerificationBase, VerificationResult};
use headwater_daemon_context::work::WorkError;
use headwater_head::{Digest, HeadError};
use headwater_host::TaskEnded;
use headwater_host::spawn::caught;
use headwater_model::{CollectionUuid, Feature, Ts};
use headwater_point_in_time::materialize::{Extent, PointInTimeData};
use headwater_point_in_time::plan::Plan;
use headwater_point_in_time::plan::verification::{self, VerificationPlans};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::integrity::ONLY_ONE_WAY;
use headwater_restorable::inventory;
use headwater_restorable::materialize::materialize_as_planned;
use headwater_store::objects::StoreError;
use tokio::sync::oneshot;

use super::finding::Finding;
use super::run::Run;

/// The object name under which a mismatch is recorded.
const OBJECT: &str = "proof";

impl Run {
    /// Verifies the requested point in time, or one chosen at random.
    pub async fn check_replay(&mut self, wanted: Option<Ts>) -> Result<(), WorkError> {
        let mut found = inventory(&self.set).await.map_err(work_error)?;
        found.0.retain(|base| !base.is_damaged());
        let (bases, ranges, current) = &found;
        let at = match wanted {
            Some(at) => at,
            None => {
                let spans = verification::provable_ranges(bases, ranges, *current);
                verification::pick(&spans, self.set.ctx.host.entropy.number()).ok_or_else(only_one_plan)?
            }
        };

        let plans = verification::verification_plans(bases, ranges, *current, at).ok_or_else(only_one_plan)?;
        let comparison = self.compare_in_task(plans.clone()).await?;
        self.progress.counts.bytes = comparison.bytes;
        let differing = comparison.differing;

        self.progress.verification = Some(VerificationResult {
            at,
            ways: format!("{} and {}", describe_plan(&plans.near), describe_plan(&plans.far)),
            // A daemon of an older release could not read them.
            bases: if self.set.ctx.control.state().has(Feature::VerificationBases) {
                vec![base(&plans.near), base(&plans.far)]
            } else {
                Vec::new()
            },
            agree: differing.is_empty(),
            documents: comparison.documents,
            bytes: comparison.bytes,
        });

        if differing.is_empty() {
            self.record_intact(OBJECT).await
        } else {
            let detail = format!(
                "two independent restores of {at} produce different data: {}",
                differing.join("; ")
            );
            self.record_finding(Finding::new(DamageKind::RestoreVerification, OBJECT, &detail))
                .await
        }
    }

    /// Runs [`compare`] in a task of its own, which removes its scratch files however the comparison ends.
    async fn compare_in_task(&self, plans: VerificationPlans) -> Result<Compared, WorkError> {
        let set = self.set.clone();
        let number = self.set.ctx.host.entropy.number();
        let (mut answer, answered) = oneshot::channel();
        let proving = async move {
            let comparison = tokio::select! {
                biased;
                () = answer.closed() => Err(TaskEnded::Aborted),
                comparison = caught(compare(&set, &plans, number)) => comparison,
            };
            for way in [0, 1] {
                scratch::remove_scratch(&set.ctx, scratch_number(number, way)).await;
            }
            let _ = answer.send(comparison);
        };

        // The comparison ends with this actor. The task is detached only to remove the scratch files then.
        self.set.ctx.host.spawn(proving).detach();
        answered.await.unwrap_or(Err(TaskEnded::Aborted))?
    }
}

fn only_one_plan() -> WorkError {
    WorkError::Blocked(format!(
        "{ONLY_ONE_WAY}: a replay check needs two images of the current incarnation at or before it, with the \
         oplog from the older one on; take a snapshot, or wait for the next"
    ))
}

fn work_error(error: RequestError) -> WorkError {
    match error.kind {
        RequestErrorKind::Unavailable | RequestErrorKind::StoreFull => WorkError::Retry(error.message),
        _ => WorkError::Blocked(error.message),
    }
}

fn base(plan: &Plan) -> VerificationBase {
    VerificationBase {
        snapshot: plan.base.snapshot.clone(),
        at: plan.base.at.ts,
    }
}

fn describe_plan(plan: &Plan) -> String {
    let base = match &plan.base.snapshot {
        Some(id) => format!("snapshot {id}"),
        None => "the head's recovery image".to_owned(),
    };
    if plan.needs_no_oplog() {
        base
    } else {
        format!("{base} with the oplog from {} on", plan.base.at.ts)
    }
}

/// Numbers of temporary directories, in a range that restores do not use.
/// `number` is random, since each replica set counts its own checks.
fn scratch_number(number: u64, way: u64) -> u64 {
    (1 << 63) | (number << 1) | way
}

#[derive(Default)]
struct Compared {
    documents: u64,
    bytes: u64,
    differing: Vec<String>,
}

async fn compare(set: &Arc<ReplicaSetContext>, plans: &VerificationPlans, number: u64) -> Result<Compared, WorkError> {
    let near = materialize(set, &plans.near, scratch_number(number, 0)).await?;
    let far = materialize(set, &plans.far, scratch_number(number, 1)).await?;

    let mut compared = Compared::default();
    let uuids =
        |data: &PointInTimeData| -> Vec<CollectionUuid> { data.head().collections().map(|c| c.uuid()).collect() };
    let all: BTreeSet<CollectionUuid> = uuids(&near).into_iter().chain(uuids(&far)).collect();
    if near.at() != far.at() {
        compared
            .differing
            .push(format!("one ends at {}, the other at {}", near.at(), far.at()));
    }

    for uuid in all {
        match (near.head().collection(uuid), far.head().collection(uuid)) {
            (Some(in_near), Some(in_far)) => {
                let shape =
                    |c: &headwater_head::Collection| (c.namespace().clone(), c.options().clone(), c.indexes().to_vec());
                if shape(in_near) != shape(in_far) {
                    compared
                        .differing
                        .push(format!("{} is defined differently", in_near.namespace()));
                }
                if in_near.layers() == in_far.layers() || in_near.is_partial() || in_far.is_partial() {
                    continue;
                }

                let digest = near.head().digest(uuid).await.map_err(digest_error)?;
                let again = far.head().digest(uuid).await.map_err(digest_error)?;
                compared.documents += digest.documents;
                compared.bytes += digest.bytes + again.bytes;
                if digest != again {
                    compared.differing.push(format!(
                        "{}: {}",
                        in_near.namespace(),
                        describe_difference(&digest, &again)
                    ));
                }
            }
            (Some(only), None) | (None, Some(only)) => {
                compared.differing.push(format!("only one has {}", only.namespace()));
            }
            (None, None) => {}
        }
    }
    Ok(compared)
}

fn describe_difference(one: &Digest, other: &Digest) -> String {
    if one.documents == other.documents {
        format!("{} documents, some of which differ", one.documents)
    } else {
        format!("{} documents where the other has {}", one.documents, other.documents)
    }
}

/// Damage ends the verification, also if a block is in no pack. What is damaged, and which snapshots need it, is then
/// found as for any other reader, or by the next check.
fn digest_error(error: HeadError) -> WorkError {
    match error {
        HeadError::Store(StoreError::NotFound(missing)) => WorkError::Blocked(format!("{missing} is missing")),
        other => other.into(),
    }
}

async fn materialize(set: &Arc<ReplicaSetContext>, plan: &Plan, scratch: u64) -> Result<PointInTimeData, WorkError> {
    let scratch = scratch::scratch(set, scratch).await;
    let scratch = scratch.map_err(|error| work_error(error.into()))?;
    materialize_as_planned(set, plan, scratch, Extent::Everything)
        .await
        .map_err(work_error)
}
