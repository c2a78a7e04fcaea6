//! Tries a new connection string that a user gave for an existing deployment: whether it leads to a replica set or
//! sharded cluster that this agent can stream, and whether the oplog there still has the last entry that is stored.

use std::time::Duration;

use futures::future::try_join_all;
use headwater_model::Optime;
use headwater_protocol::agent::{EVERY_MEMBER_NEEDED, SourceTrial, SourceTried, StreamProblem};

use crate::access::{self, Access, Demand};
use crate::context::StreamError;
use crate::sharding;
use crate::source::{Connect, Source, SourceError, machines, outsider};
use crate::stream::set_of;
use crate::tail::resume_point::{ResumePoint, locate};

/// The limit for a trial. The driver needs 10 s to report that no server answers, for a cluster and again for its members.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(24);
/// How long a member may lag behind the last stored entry before that entry counts as lost.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Tries the connection string; `timeout` limits each command.
pub async fn carry_out(connect: &dyn Connect, timeout: Duration, order: SourceTrial) -> SourceTried {
    let mut result = SourceTried {
        trial: order.trial,
        deployment: order.deployment.clone(),
        set: None,
        cluster: None,
        fault: None,
        machines: Vec::new(),
        source_id: None,
    };

    let fault = match tokio::time::timeout(TRIAL_TIMEOUT, inspect_source(connect, timeout, &order, &mut result)).await {
        Ok(Ok(())) => None,
        Ok(Err(StreamError::Fault(problem))) => Some(problem),
        Ok(Err(StreamError::Reopen(reason))) => Some(StreamProblem::Unreachable { detail: reason }),
        Err(_) => Some(StreamProblem::Unreachable {
            detail: format!(
                "the source did not complete the connection test within {} s",
                TRIAL_TIMEOUT.as_secs()
            ),
        }),
    };
    SourceTried { fault, ..result }
}

async fn inspect_source(
    connect: &dyn Connect,
    timeout: Duration,
    order: &SourceTrial,
    result: &mut SourceTried,
) -> Result<(), StreamError> {
    let source = match Source::connect(connect, &order.uri, timeout).await {
        Ok(source) => source,
        Err(error) => return Err(outsider::explain(error, connect, &order.uri, timeout).await),
    };
    let (node, hello) = source.reader().await?;

    if hello.router || hello.config_server {
        let report = sharding::read_topology(&source, &order.deployment).await?;
        result.cluster = Some(report.cluster);
        let stored = report
            .members
            .iter()
            .filter_map(|member| Some((member.clone(), *order.members.get(&member.set)?)));
        let checks = stored.map(|(member, after)| async move {
            let uri = headwater_mongo::member_uri(&order.uri, &member.set, &member.hosts);
            let source = Source::connect(connect, &uri, timeout).await;
            let source = source.map_err(|error| match sharding::member_error(&member.set, error) {
                SourceError::Lost(reason) => SourceError::Lost(format!("{reason}. {EVERY_MEMBER_NEEDED}")),
                other => other,
            })?;
            require_id(&source, order.member_ids.get(&member.set)).await?;
            require_entry(&source, after).await
        });
        return try_join_all(checks).await.map(drop);
    }

    result.set = Some(set_of(&node, &hello, &order.uri).await?.clone());
    access::require_oplog(&node).await?;
    result.source_id = node.set_id().await?;
    let demand = Demand {
        filter: order.filter.clone(),
        may_leave_out: true,
    };
    if let Some(problem) = Access::of(&node, demand).await?.lack {
        return Err(StreamError::Fault(problem));
    }

    result.machines = machines::of_members(&source, &node, &hello).await;
    let Some(after) = order.after else {
        return Ok(());
    };
    require_id(&source, order.source_id.as_ref()).await?;
    require_entry(&source, after).await
}

/// Fails if the replica set has another `replicaSetId`; an unknown id proves nothing. The last stored entry is no proof by itself:
/// two unrelated sets have the same position whenever they write in the same second and the same term.
async fn require_id(source: &Source, known: Option<&String>) -> Result<(), StreamError> {
    let Some(known) = known else {
        return Ok(());
    };
    let Some(found) = source.differing_id(known).await? else {
        return Ok(());
    };

    let detail = format!("it is another replica set, or a restored one: its replicaSetId is {found}, not {known}");
    Err(StreamError::Fault(StreamProblem::OplogLost { detail }))
}

/// Waits for a member that has the entry. Fails if there is none.
async fn require_entry(source: &Source, after: Optime) -> Result<(), StreamError> {
    let deadline = tokio::time::Instant::now() + CATCH_UP_WITHIN;
    loop {
        let detail = match locate(source, after, false).await? {
            ResumePoint::At(_) | ResumePoint::AtPeer { .. } => return Ok(()),
            ResumePoint::Wait(detail) if tokio::time::Instant::now() < deadline => detail,
            // If the primary has the entry, it only waits for a majority, as the tail would: after a restart that can
            // take minutes.
            ResumePoint::Wait(_) if source.primary_or_only_member().await?.0.has(after).await? => return Ok(()),
            ResumePoint::Wait(detail) | ResumePoint::Unknown(detail) | ResumePoint::Lost(detail) => {
                return Err(StreamError::Fault(StreamProblem::OplogLost { detail }));
            }
        };
        tracing::debug!(%detail, "the source is behind the backup; looking again");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
