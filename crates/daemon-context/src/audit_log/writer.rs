//! Moves audit records from the buffer in the control state to the store.
//!
//! Write order: object → command that drops its records from the buffer. After a crash in between, the store gets them twice,
//! which readers do not show.

use std::time::Duration;

use headwater_cluster::{Command, State};
use headwater_model::audit::AuditLink;
use headwater_store::audit_chain::{self, Batch};
use headwater_store::objects::StoreError;
use headwater_store::{layout, ownership};
use tokio::time::Instant;

use super::sealing::{Keys, StoredRecord};
use super::{DailyExpiry, keep_ms};
use crate::context::NodeContext;
use crate::history::{self, RECENT};
use crate::submit::submit;

/// How long records are gathered, so that most actions enter the store once, with their outcome.
const GATHERING: Duration = Duration::from_secs(10);
/// The records of one object, which then has some hundred kilobytes. A full one is written at once.
const BATCH_RECORDS: usize = 512;
/// How long the log waits for a master key, as while a key service restarts. After that, entries are stored without their
/// details, so that one deployment cannot hold up the log of all.
const KEY_PATIENCE: Duration = Duration::from_secs(600);

/// What the leader remembers.
#[derive(Default)]
pub struct LogWriter {
    /// Since when records wait.
    waiting_since: Option<Instant>,
    /// The newest object, if the last write of this leader has created it.
    written: Option<AuditLink>,
    /// The confirmation of that object, until the control state has taken it.
    confirmation: Option<Command>,
    expiry: DailyExpiry,
}

impl LogWriter {
    /// Does what is due. With an empty buffer it writes nothing.
    pub async fn turn(&mut self, ctx: &NodeContext) -> Result<(), StoreError> {
        self.confirm(ctx).await?;
        let state = ctx.control.state();
        if state.recovering || history::is_disputed(&state) {
            return Ok(());
        }
        self.expiry.turn(ctx, ctx.objects.as_ref()).await;

        let buffered = state.audit_buffer.records.len();
        if buffered == 0 {
            return Ok(());
        }
        let waited = self.waiting_since.get_or_insert_with(Instant::now).elapsed();
        if waited < GATHERING && buffered < BATCH_RECORDS {
            return Ok(());
        }

        // The store guard and the check of the history report a store that is not this cluster's.
        let is_claimed = ownership::owner(ctx.objects.as_ref()).await?.as_ref() == Some(&state.cluster);
        if is_claimed && history::agrees(ctx, RECENT).await? {
            self.write(ctx, &state, waited).await?;
        }
        self.confirm(ctx).await
    }

    async fn write(&mut self, ctx: &NodeContext, state: &State, waited: Duration) -> Result<(), StoreError> {
        let objects = ctx.objects.as_ref();
        let previous = match self.written.take() {
            Some(link) => Some(link),
            None => audit_chain::tip(objects, state.recoveries, state.audit_buffer.stored.as_ref()).await?,
        };

        // The expiry time protects against a clock that was set back.
        let now_ms = ctx.now_ms().max(state.expiry_time_ms.unwrap_or_default());
        let mut batch = Batch::<StoredRecord> {
            newest_ms: previous.as_ref().map_or(0, |link| link.newest_ms),
            expires_ms: now_ms.saturating_add(keep_ms(ctx)),
            previous,
            records: Vec::new(),
        };

        let mut keys = Keys::new(ctx, state);
        let mut through = 0;
        for (position, record) in state.audit_buffer.records.iter().take(BATCH_RECORDS) {
            through = *position;
            batch.newest_ms = batch.newest_ms.max(record.newest_ms());
            batch.records.push(keys.seal(record.clone()).await);
        }
        if let Some(reason) = keys.failure()
            && waited < KEY_PATIENCE
            && batch.records.len() < BATCH_RECORDS
        {
            self.written = batch.previous;
            return Err(StoreError::unavailable(layout::AUDIT, reason));
        }

        // If a former leader has taken the name, the next turn continues after its object.
        self.written = audit_chain::append(objects, state.recoveries, &batch).await?;
        if let Some(object) = self.written.clone() {
            self.confirmation = Some(Command::ConfirmAudit { through, object });
            self.waiting_since = None;
        }
        Ok(())
    }

    async fn confirm(&mut self, ctx: &NodeContext) -> Result<(), StoreError> {
        if let Some(command) = self.confirmation.clone() {
            let submitted = submit(&ctx.control, command).await;
            submitted.map_err(|error| StoreError::unavailable("the control state", error.message))?;
            self.confirmation = None;
        }
        Ok(())
    }
}
