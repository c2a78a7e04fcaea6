//! Decides whether the source is still the one that this incarnation backs up, and begins the next one if it is not.
//!
//! A restored replica set may have the last stored oplog entry and other data. Only its `replicaSetId` shows that:
//! `rs.initiate()` and a restore to a data directory choose it, and no upgrade, election or reconfiguration changes it.

use std::time::Duration;

use headwater_cluster::{Command, HoldCause, Level, ReplicaSet};
use headwater_daemon_context::submit::submit;
use headwater_model::{Feature, Phase};
use headwater_protocol::error::RequestError;

use crate::replica_set::ReplicaSetContext;
use crate::replica_set::holds::Event;

/// How long a report waits for the control state to take what it says of the source.
const RECORDED_WITHIN: Duration = Duration::from_secs(1);

impl ReplicaSetContext {
    /// Ends the incarnation if the source has another id, and returns whether it did. An unknown id proves nothing.
    pub(super) async fn begin_again_if_replaced(
        &self,
        record: &ReplicaSet,
        id: Option<&str>,
    ) -> Result<bool, RequestError> {
        let Some((known, found)) = record.source_id.as_deref().zip(id) else {
            return Ok(false);
        };
        if known == found {
            return Ok(false);
        }

        let reason = format!(
            "the replica set was restored or replaced, so a new initial sync began: its replicaSetId was {known}, and \
             is {found} now"
        );
        self.begin_again(record, &reason).await.map(|()| true)
    }

    /// Begins a new incarnation, and keeps the backups of the ended one under a hold.
    pub(super) async fn begin_again(&self, record: &ReplicaSet, reason: &str) -> Result<(), RequestError> {
        tracing::warn!(set = %self.id, "a new incarnation begins: {reason}");
        if record.phase == Phase::Complete
            && let Some(tip) = self.tip(record.incarnation).await?
        {
            let event = Event::new(tip.ts, HoldCause::NewIncarnation, reason.to_owned());
            self.place_hold(&event).await?;
        }
        self.start_incarnation(record.incarnation).await
    }

    /// Stores where the source was seen, and its id. The backup must go on without a leader, and the next report tries again.
    pub(super) async fn record_source(
        &self,
        level: Level,
        record: &ReplicaSet,
        members: Vec<String>,
        id: Option<String>,
    ) {
        let set = self.id.clone();
        let incarnation = record.incarnation;
        let command = if let Some(id) = id
            && level.has(Feature::SourceIdentity)
            && record.source_id.is_none()
        {
            Command::RecordSourceId { set, incarnation, id }
        } else if level.has(Feature::SourceMembers) && !members.is_empty() && members != record.members {
            Command::RecordMembers {
                set,
                incarnation,
                members,
            }
        } else {
            return;
        };

        if let Ok(Err(error)) = tokio::time::timeout(RECORDED_WITHIN, submit(&self.ctx.control, command)).await {
            tracing::debug!(set = %self.id, "what the agent saw of the source was not recorded: {}", error.message);
        }
    }
}
