//! The audit log beyond the control state: the leader moves it from the buffer into the store, and any daemon reads it.
//!
//! `crates/store/src/audit_chain.rs` has its objects, and `sealing` its records.

mod sealing;
pub mod writer;

use std::collections::BTreeSet;

use headwater_cluster::audit::AuditRecord;
use headwater_model::audit::AuditObjectName;
use headwater_store::audit_chain::{self, Fault, Wanted};
use headwater_store::objects::{Objects, StoreError, log_failed_cleanup};

use crate::context::NodeContext;
use sealing::{Keys, StoredRecord};

const DAY_MS: i64 = 86_400_000;

/// A record for a reader.
pub struct ReadRecord {
    /// The record.
    pub record: AuditRecord,
    /// Why its details and its outcome are missing, if they are.
    pub unreadable: Option<String>,
}

/// A part of the log.
pub struct LogPage {
    /// The records in the order in which they were made.
    pub records: Vec<ReadRecord>,
    /// The objects that are missing or changed.
    pub faults: BTreeSet<Fault>,
    /// Where the next page begins; `None` after the last.
    pub continues_after: Option<AuditObjectName>,
}

/// Reads the records from a time on. The last page ends with those that the store lacks.
pub async fn read(ctx: &NodeContext, since_ms: i64, after: Option<AuditObjectName>) -> Result<LogPage, StoreError> {
    // The state is read first, so a record that moves to the store meanwhile is in one of the two.
    let state = ctx.control.state();
    let wanted = Wanted {
        since_ms,
        after,
        tip: state.audit_buffer.stored.as_ref(),
        now_ms: ctx.now_ms(),
    };
    let page = audit_chain::read::<StoredRecord>(ctx.objects.as_ref(), wanted).await?;

    let mut keys = Keys::new(ctx, &state);
    let mut records = Vec::new();
    for stored in page.records {
        records.push(keys.unseal(stored).await);
    }

    if page.continues_after.is_none() {
        let mut unstored = Vec::from_iter(state.audit_buffer.records.values().cloned());
        if state.audit_buffer.last == 0 {
            // Entries from before the upgrade enter the buffer with the first new one.
            unstored.extend(state.audit.iter().map(|(&number, entry)| AuditRecord::Entry {
                number,
                entry: Box::new(entry.clone()),
            }));
        }
        records.extend(unstored.into_iter().map(|record| ReadRecord {
            record,
            unreadable: None,
        }));
    }

    records.retain(|read| read.record.newest_ms() >= since_ms);
    Ok(LogPage {
        records,
        faults: page.faults,
        continues_after: page.continues_after,
    })
}

/// For how long an object is kept. Every month counts as a long one, so that the promised months have passed in any case.
fn keep_ms(ctx: &NodeContext) -> i64 {
    i64::from(ctx.tuning.audit_kept_months) * 31 * DAY_MS
}

/// Deletes the expired objects of one store, once a day.
#[derive(Default)]
pub struct DailyExpiry {
    last_ms: Option<i64>,
}

impl DailyExpiry {
    /// Does so if it is due. After a failure, the objects wait for the next day.
    pub async fn turn(&mut self, ctx: &NodeContext, objects: &dyn Objects) {
        let now_ms = ctx.expiry_time_ms();
        let has_log = ctx.control.state().audit_buffer.stored.is_some();
        if !has_log || self.last_ms.is_some_and(|last_ms| (now_ms - last_ms).abs() < DAY_MS) {
            return;
        }

        self.last_ms = Some(now_ms);
        let expired = audit_chain::expire(objects, now_ms, keep_ms(ctx)).await;
        log_failed_cleanup("expired audit entries", expired);
    }
}
