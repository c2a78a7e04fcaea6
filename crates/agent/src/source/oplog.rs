//! Reading single positions of the oplog, by the rules of `docs/internals/oplog.md`, "Reading the oplog".

use std::time::Duration;

use bson::{Document, RawDocumentBuf, doc};
use headwater_model::{Optime, Ts};

use super::batch::Batches;
use super::error::SourceError;
use super::member::Member;

/// Which data a read may see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadConcern {
    /// Everything that this server has, even if it may be rolled back.
    Local,
    /// Only what can no longer be rolled back.
    Majority,
}

impl ReadConcern {
    fn to_document(self) -> Document {
        doc! { "level": if self == ReadConcern::Local { "local" } else { "majority" } }
    }
}

/// How long [`Member::reach`] waits for the majority.
const REACH_WITHIN: Duration = Duration::from_secs(60);
/// A secondary that lacks entries and applies none for so long stands still, as one does that is locked for a volume snapshot.
const STALLED_AFTER: Duration = Duration::from_secs(10);
const REACH_STEP: Duration = Duration::from_millis(20);
/// How long the server may hold back an empty batch of the tail.
const AWAIT_DATA: Duration = Duration::from_millis(1000);

impl Member {
    async fn one_entry(
        &self,
        filter: Document,
        direction: i32,
        read_concern: ReadConcern,
    ) -> Result<Option<Optime>, SourceError> {
        let find = doc! {
            "find": "oplog.rs", "filter": filter, "sort": { "$natural": direction }, "limit": 1,
            "singleBatch": true, "projection": { "ts": 1, "t": 1 }, "readConcern": read_concern.to_document(),
        };
        let batch = self.single_batch("local", find).await?;
        match batch.first().and_then(|entry| entry.as_document()) {
            None => Ok(None),
            Some(entry) => super::hello::optime(entry)
                .map(Some)
                .ok_or_else(|| SourceError::answer("an oplog entry has no timestamp")),
        }
    }

    /// The newest entry. With a local read, there may still be holes before it.
    pub async fn newest(&self, read_concern: ReadConcern) -> Result<Optime, SourceError> {
        self.one_entry(doc! {}, -1, read_concern)
            .await?
            .ok_or_else(|| SourceError::answer("the oplog is empty"))
    }

    /// The oldest entry.
    pub async fn oldest(&self) -> Result<Optime, SourceError> {
        self.one_entry(doc! {}, 1, ReadConcern::Majority)
            .await?
            .ok_or_else(|| SourceError::answer("the oplog is empty"))
    }

    /// The newest majority-committed entry before `ts`.
    pub async fn entry_before(&self, ts: Ts) -> Result<Option<Optime>, SourceError> {
        self.one_entry(
            doc! { "ts": { "$lt": bson::Timestamp::from(ts) } },
            -1,
            ReadConcern::Majority,
        )
        .await
    }

    /// The oldest majority-committed entry at or after `ts`.
    pub async fn entry_from(&self, ts: Ts) -> Result<Option<Optime>, SourceError> {
        self.one_entry(
            doc! { "ts": { "$gte": bson::Timestamp::from(ts) } },
            1,
            ReadConcern::Majority,
        )
        .await
    }

    /// Whether this server has exactly this entry, committed by a majority or not.
    pub async fn has(&self, entry: Optime) -> Result<bool, SourceError> {
        let filter = doc! { "ts": { "$gte": bson::Timestamp::from(entry.ts) } };
        Ok(self.one_entry(filter, 1, ReadConcern::Local).await? == Some(entry))
    }

    /// Waits until this server's majority-committed view has reached `ts`, and returns its newest entry. Every later
    /// majority read at this server shows at least that much.
    pub async fn reach(&self, ts: Ts) -> Result<Optime, SourceError> {
        self.reach_while_it_advances(ts, REACH_WITHIN).await
    }

    /// Like [`Member::reach`], but gives up early if the server stands still.
    pub async fn reach_unless_stalled(&self, ts: Ts) -> Result<Optime, SourceError> {
        self.reach_while_it_advances(ts, STALLED_AFTER).await
    }

    async fn reach_while_it_advances(&self, ts: Ts, longest_stall: Duration) -> Result<Optime, SourceError> {
        let began = tokio::time::Instant::now();
        let mut last = None;
        let mut advanced_at = began;
        loop {
            let newest = self.newest(ReadConcern::Majority).await?;
            if newest.ts >= ts {
                return Ok(newest);
            }

            if last.replace(newest) != Some(newest) {
                advanced_at = tokio::time::Instant::now();
            }
            if began.elapsed() >= REACH_WITHIN || advanced_at.elapsed() >= longest_stall {
                return Err(SourceError::Lost(format!(
                    "the majority-committed point of {} stays at {} and does not reach {ts}",
                    self.address(),
                    newest.ts
                )));
            }
            tokio::time::sleep(REACH_STEP).await;
        }
    }

    /// A tailable cursor over majority-committed entries from `ts` on.
    pub async fn tail(&self, ts: Ts, batch_entries: usize) -> Result<Batches, SourceError> {
        let command = doc! {
            "find": "oplog.rs", "filter": { "ts": { "$gte": bson::Timestamp::from(ts) } },
            "tailable": true, "awaitData": true, "batchSize": batch_entries as i32,
            "readConcern": ReadConcern::Majority.to_document(),
        };
        let command = RawDocumentBuf::try_from(&command).map_err(SourceError::answer)?;
        self.batches("local", command, Some(AWAIT_DATA)).await
    }
}
