//! The actor that moves the audit log from the control state to the store, and deletes what has expired there.

use std::sync::Arc;
use std::time::Duration;

use headwater_daemon_context::audit_log::writer::LogWriter;
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::work::{NextStep, Work, WorkError};

use crate::tree::{ActorSlot, Role, Supervised};

/// How often the buffer is checked. With an empty one, the check reads only the control state.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The pause after a failure. The buffer lasts far longer.
const RETRY_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct AuditWriter {
    ctx: NodeContext,
    writer: LogWriter,
}

impl Supervised for AuditWriter {
    const NAME: &'static str = "audit writer";
    const ROLE: Role = Role::Auxiliary;
    type Args = NodeContext;
    type Shared = ();

    async fn build(ctx: Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        let writer = LogWriter::default();
        Ok(AuditWriter { ctx, writer })
    }
}

impl Work for AuditWriter {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        Ok(match self.writer.turn(&self.ctx).await {
            Ok(()) => NextStep::After(CHECK_EVERY),
            Err(error) => NextStep::Retry(
                RETRY_AFTER,
                format!("cannot write the audit log to the store; trying again: {error}"),
            ),
        })
    }
}
