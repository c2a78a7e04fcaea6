//! Keeps the report of a restore that has read its target back.

use headwater_cluster::restores::VerifiedRestore;
use headwater_cluster::{Command, Restore};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::submit::submit;
use headwater_model::Epoch;
use headwater_protocol::admin::{Destination, Position, RestoreRequest, Topology};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::read_back::{Provenance, ReadBackReport, ReadBackVerdict};
use headwater_restore::read_back::shortened;

use crate::stored::{StoredRequest, stored_request};

/// Where the data of a restore come from, for its plan.
pub fn provenance(ctx: &NodeContext, at: Position, source_version: &str) -> Provenance {
    let age_seconds = ctx.now_ms() / 1000 - i64::from(at.t);
    Provenance {
        store: Some(ctx.tuning.store_uris.0.clone()),
        age_seconds: u64::try_from(age_seconds).unwrap_or_default(),
        source_version: source_version.to_owned(),
        headwater_version: env!("CARGO_PKG_VERSION").to_owned(),
    }
}

/// Records what a user's command has read back from the data directories of a restore.
pub async fn record_of_directories(
    ctx: &NodeContext,
    id: u64,
    restore: &Restore,
    report: ReadBackReport,
) -> Result<(), RequestError> {
    let stored = stored_request(id, restore)?;
    if !(stored.request.verify && stored.request.to.is_streamed()) {
        let message = format!("restore {id} takes no report: it was not ordered with `verify` for a data directory");
        return Err(RequestError::new(RequestErrorKind::Conflict, message));
    }

    let has_difference = report.collections_differing > 0 || !report.differences().is_empty();
    if has_difference != (report.verdict == ReadBackVerdict::Differs) {
        return Err(RequestError::invalid(
            "the verdict of the report contradicts its collections",
        ));
    }
    record(ctx, id, None, stored, &restore.left_out, report).await
}

/// Records a report. `epoch` is that of the owner, if it has read the target itself.
pub async fn record(
    ctx: &NodeContext,
    id: u64,
    epoch: Option<Epoch>,
    stored: StoredRequest,
    left_out: &[String],
    report: ReadBackReport,
) -> Result<(), RequestError> {
    let summary = VerifiedRestore {
        id,
        at: stored.view.at.into(),
        ended_ms: ctx.now_ms(),
        documents: report.documents,
        is_equal: report.verdict == ReadBackVerdict::Equal,
        is_partial: selects_a_part(&stored.request) || !left_out.is_empty(),
    };
    let sets = if stored.whole {
        stored.view.members
    } else {
        vec![stored.view.replica_set]
    };

    let report_json = serde_json::to_string(&shortened(report)).map_err(RequestError::internal)?;
    let command = Command::RecordReadBack {
        epoch,
        sets,
        summary,
        report_json,
    };
    submit(&ctx.control, command).await.map(drop)
}

fn selects_a_part(request: &RestoreRequest) -> bool {
    let is_one_member =
        matches!(&request.to, Destination::Dbpath(Topology::Cluster(cluster)) if cluster.only.is_some());
    is_one_member || request.rules.is_some() || !request.include.is_empty() || !request.exclude.is_empty()
}

/// The report of a restore, if it has one.
pub(crate) fn stored_report(restore: &Restore) -> Result<Option<ReadBackReport>, RequestError> {
    let report = restore.read_back_json.as_deref().map(serde_json::from_str);
    report.transpose().map_err(RequestError::internal)
}
