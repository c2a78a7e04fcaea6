//! No-op entries that the agent writes to the oplog of a member for a checkpoint of its sharded cluster.
//!
//! The clock of a member is not advanced by `$clusterTime`, since that would need the driver's own bookkeeping. If the
//! entry of a member is earlier than the checkpoint time, the member gets another one once its clock has gone on. That
//! takes at most a second where clocks agree.

use headwater_cluster::{Command, checkpoints};
use headwater_daemon_context::submit::submit;
use headwater_model::Ts;
use headwater_protocol::agent::{NoopEntry, NoopOrder};
use headwater_protocol::error::RequestError;

use crate::replica_set::ReplicaSetContext;

impl ReplicaSetContext {
    /// The order to write a no-op entry, if an open checkpoint needs one.
    pub(crate) async fn wanted_noop(&self) -> Result<Option<NoopOrder>, RequestError> {
        let state = self.ctx.control.state();
        let record = self.record_in(&state)?;
        if checkpoints::wanted_noop(&state, &self.id, Ts::ZERO).is_none() {
            return Ok(None);
        }

        let tip = self.tip(record.incarnation).await?.map_or(Ts::ZERO, |tip| tip.ts);
        // Read the state again after the tip, so that the decision is based on a state at least as new as the tip.
        let state = self.state()?;
        let wanted = checkpoints::wanted_noop(&state, &self.id, tip);
        Ok(wanted.map(|wanted| NoopOrder {
            checkpoint: wanted.checkpoint,
            attempt: wanted.attempt,
            at_least: wanted.at_least,
        }))
    }

    /// Takes the agent's report that it has written a no-op entry.
    pub(crate) async fn record_noop(&self, entry: NoopEntry) -> Result<(), RequestError> {
        let (state, record) = self.record()?;
        // With `Ts::MAX` as the tip, a no-op is wanted only if its position is not recorded yet. So a repeated report is ignored.
        let wanted = checkpoints::wanted_noop(&state, &self.id, Ts::MAX);
        if wanted.is_none_or(|wanted| wanted.checkpoint != entry.checkpoint || wanted.attempt != entry.attempt) {
            return Ok(());
        }

        let command = Command::ReportNoop {
            set: self.id.clone(),
            id: entry.checkpoint,
            attempt: entry.attempt,
            epoch: record.epoch,
            at: entry.at,
        };
        // The agent sends its report again, and an error here would interrupt its stream.
        if let Err(error) = submit(&self.ctx.control, command).await {
            tracing::info!(set = %self.id, "the oplog entry of a checkpoint is rejected: {}", error.message);
        }
        Ok(())
    }
}
