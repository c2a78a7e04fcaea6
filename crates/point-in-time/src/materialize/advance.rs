//! Derives a later instant from an open one, at the cost of the oplog between them.

use std::sync::Arc;

use headwater_head::{ApplyError, Head};
use headwater_model::Ts;
use headwater_store::oplog_store::OplogStore;

use super::{
    MaterializeError, PointInTimeData, Prepared, Undecided, apply_prepared_transactions, describe_all,
    flush_and_compact,
};

impl PointInTimeData {
    /// Applies the oplog to a copy of `self`, up to `until`. Stops earlier once the changes take `budget` bytes of memory.
    /// Returns the copy and the position that it has reached. The changes stay in memory, for [`Head::tables_since`].
    ///
    /// `self` must have the documents of all collections. `prepared` says whether the result shows a transaction that is prepared
    /// before that position, and whose commit entry comes after it.
    pub async fn advanced(
        &self,
        oplog: &Arc<OplogStore>,
        until: Ts,
        prepared: Prepared,
        budget: usize,
    ) -> Result<(PointInTimeData, Ts), MaterializeError> {
        let mut head = self.head.fork().ok_or(ApplyError::Broken)?;
        let reached = apply_within(&mut head, oplog, until, budget).await?;
        let undecided = match prepared {
            Prepared::AtCommitTime => apply_prepared_transactions(&mut head, oplog, reached).await?,
            Prepared::AtEntry => None,
        };

        // Remove all that capped collections hold beyond their limits, with no slack.
        head.trim_capped(0).await?;
        head.freeze();
        Ok((self.with_head(head, undecided).await?, reached))
    }

    /// The same instant with its changes in scratch storage.
    pub async fn flushed(&self) -> Result<PointInTimeData, MaterializeError> {
        let mut head = self.head.fork().ok_or(ApplyError::Broken)?;
        flush_and_compact(&mut head).await?;
        self.with_head(head, self.undecided).await
    }

    /// Wraps a fork of this head. It gets no stand-in, since that rebuilds only the instant for which it was made.
    async fn with_head(&self, head: Head, undecided: Option<Undecided>) -> Result<PointInTimeData, MaterializeError> {
        // Counting the documents would read every block that has changed.
        let is_counted = false;
        let collections = describe_all(&head, is_counted).await?;
        Ok(PointInTimeData {
            head,
            collections,
            source_version: self.source_version.clone(),
            undecided,
            host: self.host.clone(),
            stand_in: None,
            sorts_in_scratch: self.sorts_in_scratch,
        })
    }
}

/// Applies the oplog up to `until`, or until the changes in memory have grown by `budget`. Returns the position reached.
async fn apply_within(
    head: &mut Head,
    oplog: &Arc<OplogStore>,
    until: Ts,
    budget: usize,
) -> Result<Ts, MaterializeError> {
    let limit = head.memtable_bytes().saturating_add(budget);
    let mut entries = oplog.read(head.applied()).entries(head.applied().ts, until);
    while let Some(slice) = entries.next().await? {
        for entry in slice {
            let at = head.apply(entry)?;
            if head.memtable_bytes() >= limit {
                return Ok(at.ts);
            }
        }
    }

    match entries.early_end() {
        Some(tip) => Err(MaterializeError::OplogEnds { tip, until }),
        None => Ok(until),
    }
}
