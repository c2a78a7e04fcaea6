//! Writes documents to a live database, byte for byte, for undo and rewind.
//!
//! A batch is one transaction that reads its documents and then writes them. That is the compare-and-set: an application's
//! write in between aborts the transaction, and a later one waits for it. A condition in the query could not do this, since it
//! takes `1.0` for `1`. A batch that fails is halved until the cause is one *unit*: writes that must stay together.
//!
//! Inserts are several times faster without a transaction, so only those that fail there get one.

mod commands;
pub(super) mod graph;
pub(super) mod plan;
mod session;
mod unique;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use headwater_model::{Namespace, limits};
use headwater_oplog::key::DocumentKey;
use headwater_protocol::error::RequestError;
use tokio::time::Instant;

use super::spool::{Rows, Sorted, Spool};
pub use plan::Writes;
use plan::{Tried, Unit, Write, sequence};
pub use session::Session;
use session::{Found, TransactionError};

/// The pause after a failed attempt is this, times the attempts so far: half a second in all, longer than most transactions.
const PAUSE: Duration = Duration::from_millis(10);

/// What became of a write.
pub(super) enum Outcome<C> {
    Written,
    AlreadyRight,
    /// The document has changed since the plan, and stays as it is.
    Changed(C),
    /// Another document of its unit has changed since the plan.
    HeldBack,
    /// Applications wrote to its unit during every attempt.
    Busy,
    /// The server rejected its unit, for this reason.
    Rejected(String),
}

/// What undo and rewind do differently.
pub(super) trait Purpose: Send + Sync {
    /// Why a document that has changed stays as it is.
    type Conflict: Send;

    /// Whether a document with the same `_id` and another shard key is the same document.
    const FOLLOWS_MOVES: bool;

    /// The state to write, now that the document is `live` and no longer as the plan saw it.
    fn reconcile(&self, write: &Write, live: Option<&Bytes>) -> Result<Option<Bytes>, Self::Conflict>;

    /// Takes the outcome of a write, once for each.
    fn record(
        &mut self,
        name: &Namespace,
        write: &Write,
        outcome: Outcome<Self::Conflict>,
    ) -> impl Future<Output = Result<(), RequestError>> + Send;

    /// Reports the progress after a batch.
    fn report(&mut self) -> impl Future<Output = Result<(), RequestError>> + Send;
}

impl Writes {
    /// Carries out the writes. Those that the server rejects are tried again while others succeed, since the plan does not
    /// know every value that a unique index takes for equal.
    pub(super) async fn carry_out(
        &self,
        session: &mut Session<'_>,
        purpose: &mut impl Purpose,
    ) -> Result<(), RequestError> {
        // After a round without any success, one last round records the rejections.
        let mut rejected = None;
        let mut is_last = false;
        loop {
            let mut round = Round {
                writes: self,
                rejected: (!is_last).then(|| Spool::new(&self.scratch)),
                has_written: false,
            };
            round
                .run(rejected.as_ref().unwrap_or(&self.units), session, purpose)
                .await?;

            let Some(again) = round.rejected else { return Ok(()) };
            rejected = Some(again.finish());
            is_last = !round.has_written;
        }
    }
}

/// One pass over the units that are left.
struct Round<'a> {
    writes: &'a Writes,
    /// The units for the next round; `None` in the last one.
    rejected: Option<Spool>,
    has_written: bool,
}

impl Round<'_> {
    /// Writes the units in batches. A failed batch goes back to the front of `waiting`, and the next one is half as large.
    ///
    /// A single unit that keeps meeting other writers ends as `Busy`, and one that the server rejects waits for the next round.
    /// Too many transient errors in a row end the whole run.
    async fn run(
        &mut self,
        units: &Sorted,
        session: &mut Session<'_>,
        purpose: &mut impl Purpose,
    ) -> Result<(), RequestError> {
        let mut rows = units.read();
        let mut waiting = VecDeque::new();
        let mut batch_limit = limits::WRITE_BATCH_FIRST_DOCUMENTS;
        // The attempts since the last outcome that met another writer, and those that had a transient error.
        let mut contended = 0;
        let mut transient_errors = 0;

        loop {
            let mut batch = self.next_batch(&mut waiting, &mut rows, batch_limit).await?;
            let count: usize = batch.iter().map(|unit| unit.writes.len()).sum();
            if batch.is_empty() {
                return Ok(());
            }

            if let Some(left) = self.try_plain_inserts(&mut batch, session, purpose).await? {
                batch_limit = (batch_limit * 2).min(limits::WRITE_BATCH_DOCUMENTS);
                waiting = left.into_iter().chain(waiting).collect();
                continue;
            }

            let began = Instant::now();
            let attempt = self.transact(&batch, session, purpose).await;
            batch_limit = match &attempt {
                Ok(_) => next_size(batch_limit, began.elapsed()),
                Err(_) => {
                    session.abort().await;
                    (count.min(batch_limit) / 2).max(1)
                }
            };

            // If the server names the write that it rejected, only that unit stays in the batch, and the others are tried again.
            if let Err(TransactionError::Rejected(_, Some(number))) = &attempt {
                let others = batch.extract_if(.., |unit| unit.writes.iter().all(|write| write.number != *number));
                waiting = others.chain(waiting).collect();
            }

            contended += u32::from(batch.len() == 1 && matches!(attempt, Err(TransactionError::Contended)));
            transient_errors += u32::from(matches!(attempt, Err(TransactionError::Transient(_))));
            let outcomes = match (attempt, &batch[..]) {
                (Ok(outcomes), _) => outcomes,
                (Err(TransactionError::Fatal(error)), _) => return Err(error),
                (Err(TransactionError::Transient(error)), _) if transient_errors == limits::WRITE_ATTEMPTS => {
                    return Err(error);
                }
                (Err(TransactionError::Contended), _) if contended == limits::WRITE_ATTEMPTS => {
                    (0..count).map(|_| Outcome::Busy).collect()
                }
                (Err(TransactionError::Rejected(reason, _)), [unit]) => self.reject(unit, &reason).await?,
                (Err(_), _) => {
                    waiting = batch.into_iter().chain(waiting).collect();
                    tokio::time::sleep(PAUSE * (contended + transient_errors)).await;
                    continue;
                }
            };

            contended = 0;
            transient_errors = 0;
            self.record(&batch, outcomes, purpose).await?;
        }
    }

    /// Takes units of one shard until they have `limit` writes: first those that are `waiting` for another attempt,
    /// then new ones.
    async fn next_batch(
        &self,
        waiting: &mut VecDeque<Unit>,
        rows: &mut Rows<'_>,
        limit: usize,
    ) -> Result<Vec<Unit>, RequestError> {
        let mut batch = Vec::<Unit>::new();
        let mut count = 0;
        let mut bytes = 0;
        while count < limit && bytes < limits::WRITE_BATCH_BYTES {
            if waiting.is_empty() {
                waiting.extend(Unit::read(rows).await?);
            }
            let Some(unit) = waiting.pop_front() else { break };

            let shard = |unit: &Unit| unit.writes.first()?.shard(&self.writes.destinations);
            if batch.first().is_some_and(|first| shard(first) != shard(&unit)) {
                waiting.push_front(unit);
                break;
            }

            count += unit.writes.len();
            bytes += unit.writes.iter().map(Write::bytes).sum::<usize>();
            batch.push(unit);
        }
        Ok(batch)
    }

    async fn record<P: Purpose>(
        &mut self,
        batch: &[Unit],
        outcomes: Vec<Outcome<P::Conflict>>,
        purpose: &mut P,
    ) -> Result<(), RequestError> {
        for (write, outcome) in writes_of(batch).into_iter().zip(outcomes) {
            self.has_written |= matches!(outcome, Outcome::Written);
            purpose
                .record(&self.writes.destinations[write.destination].name, write, outcome)
                .await?;
        }
        purpose.report().await
    }

    /// Writes a batch without a transaction, and returns the units that need one after all. Returns `None`, and writes nothing,
    /// unless the batch has only plain inserts.
    async fn try_plain_inserts(
        &mut self,
        batch: &mut Vec<Unit>,
        session: &mut Session<'_>,
        purpose: &mut impl Purpose,
    ) -> Result<Option<Vec<Unit>>, RequestError> {
        let destinations = &self.writes.destinations;
        if batch.iter().any(|unit| unit.plain_insert(destinations).is_none()) {
            return Ok(None);
        }

        for units in batch.chunk_by_mut(|a, b| a.writes[0].destination == b.writes[0].destination) {
            let documents = units.iter().filter_map(|unit| unit.plain_insert(destinations).cloned());
            let to = &destinations[units[0].writes[0].destination];
            let rejected = session.insert(to, &Vec::from_iter(documents)).await;
            for (number, unit) in units.iter_mut().enumerate() {
                unit.tried = match &rejected {
                    None => Tried::Unknown,
                    Some(rejected) if rejected.contains(&number) => Tried::Rejected,
                    Some(_) => Tried::Never,
                };
            }
        }

        // A unit that is still `Tried::Never` had no failed attempt, so it is written.
        let left = batch.extract_if(.., |unit| unit.tried != Tried::Never).collect();
        let outcomes = batch.iter().map(|_| Outcome::Written).collect();
        self.record(batch, outcomes, purpose).await?;
        Ok(Some(left))
    }

    /// The outcomes of a rejected unit: none yet, if another round follows.
    async fn reject<C>(&mut self, unit: &Unit, reason: &str) -> Result<Vec<Outcome<C>>, RequestError> {
        let Some(again) = &mut self.rejected else {
            return Ok(unit
                .writes
                .iter()
                .map(|_| Outcome::Rejected(reason.to_owned()))
                .collect());
        };
        for write in &unit.writes {
            again.push(unit.key.to_vec(), write.encode()).await?;
        }
        Ok(Vec::new())
    }

    /// Reads, compares and writes a batch in one transaction. Returns the outcome of each write, in order.
    async fn transact<P: Purpose>(
        &self,
        batch: &[Unit],
        session: &mut Session<'_>,
        purpose: &P,
    ) -> Result<Vec<Outcome<P::Conflict>>, TransactionError> {
        let destinations = &self.writes.destinations;
        session.begin().await?;
        let found = session.read(&writes_of(batch), destinations).await?;

        let mut outcomes = Vec::new();
        let mut writes = Vec::new();
        for unit in batch {
            // An insert with an unknown result counts as written if its document is there.
            if let (Tried::Unknown, [write]) = (unit.tried, &unit.writes[..])
                && self.live_documents(write, &found).first() == write.wanted.as_ref()
            {
                outcomes.push(Outcome::Written);
                continue;
            }

            let decided: Vec<_> = unit
                .writes
                .iter()
                .map(|write| self.decide(write, &found, purpose))
                .collect();
            let is_whole = decided.iter().all(Result::is_ok);
            outcomes.extend(decided.into_iter().map(|decided| match decided {
                Err(conflict) => Outcome::Changed(conflict),
                Ok(write) if write.present == write.wanted => Outcome::AlreadyRight,
                Ok(_) if !is_whole => Outcome::HeldBack,
                Ok(write) => {
                    writes.push(write);
                    Outcome::Written
                }
            }));
        }

        session.write(&sequence(writes, destinations), destinations).await?;
        session.commit().await?;
        Ok(outcomes)
    }

    /// The live documents with the `_id` of a write.
    fn live_documents<'f>(&self, write: &Write, found: &'f Found) -> &'f [Bytes] {
        let key = DocumentKey::of_document(write.document()).ok();
        key.and_then(|key| found.get(&(write.destination, key)))
            .map_or(&[], Vec::as_slice)
    }

    /// A write as it applies to the live document.
    fn decide<P: Purpose>(&self, write: &Write, found: &Found, purpose: &P) -> Result<Write, P::Conflict> {
        let to = &self.writes.destinations[write.destination];
        let found = self.live_documents(write, found);
        let live = found
            .iter()
            .find(|live| to.shard_key(live) == to.shard_key(write.document()));
        let live = if P::FOLLOWS_MOVES { live.or(found.first()) } else { live };

        let wanted = if live == write.present.as_ref() {
            write.wanted.clone()
        } else {
            purpose.reconcile(write, live)?
        };
        Ok(Write {
            present: live.cloned(),
            wanted,
            ..*write
        })
    }
}

fn writes_of(batch: &[Unit]) -> Vec<&Write> {
    batch.iter().flat_map(|unit| &unit.writes).collect()
}

/// The size of the next transaction, after one that has committed.
fn next_size(size: usize, took: Duration) -> usize {
    let aim = Duration::from_millis(limits::WRITE_BATCH_MILLISECONDS);
    let fitting = (size as f64 * aim.div_duration_f64(took)) as usize;
    fitting
        .clamp(limits::WRITE_BATCH_FIRST_DOCUMENTS, limits::WRITE_BATCH_DOCUMENTS)
        .min(size * 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_grow_only_while_they_are_quick() {
        for (size, milliseconds, wanted) in [
            (1, 900, 2),
            (100, 0, 200),
            (800, 50, 1000),
            (1000, 500, 500),
            (200, 5000, 100),
        ] {
            assert_eq!(next_size(size, Duration::from_millis(milliseconds)), wanted);
        }
    }
}
