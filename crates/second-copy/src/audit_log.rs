//! The audit log of a copy. Its objects are copied byte for byte, since their hashes link them, and expire by themselves.

use std::collections::{BTreeSet, VecDeque};

use headwater_daemon_context::audit_log::DailyExpiry;
use headwater_daemon_context::context::NodeContext;
use headwater_model::audit::AuditObjectName;
use headwater_store::audit_chain;
use headwater_store::objects::{Objects, StoreError};

/// The objects of one round. A new copy may need thousands, and its oplog must not wait for them.
const COPIED_AT_ONCE: usize = 32;

/// What the leader remembers of the audit log of one copy.
#[derive(Default)]
pub struct CopiedLog {
    /// Both stores were compared up to this object.
    compared: Option<AuditObjectName>,
    /// The objects that the copy lacks, the oldest first.
    lacking: VecDeque<AuditObjectName>,
    expiry: DailyExpiry,
}

impl CopiedLog {
    /// Copies some new objects, and deletes expired ones.
    pub async fn turn(&mut self, ctx: &NodeContext, copy: &dyn Objects) -> Result<(), StoreError> {
        let first = ctx.objects.as_ref();
        self.expiry.turn(ctx, copy).await;

        let newest = ctx.control.state().audit_buffer.stored.as_ref().map(|link| link.name);
        if self.lacking.is_empty() && self.compared < newest {
            let present = BTreeSet::from_iter(audit_chain::list(copy, self.compared).await?);
            let all = audit_chain::list(first, self.compared).await?;
            self.lacking = all.into_iter().filter(|name| !present.contains(name)).collect();
            self.compared = newest;
        }

        for _ in 0..self.lacking.len().min(COPIED_AT_ONCE) {
            audit_chain::copy(first, copy, self.lacking[0]).await?;
            self.lacking.pop_front();
        }
        Ok(())
    }
}
