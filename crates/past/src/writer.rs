//! Writes documents to a live database, byte for byte, for undo and rewind.
//!
//! A batch is one transaction that reads its documents and then writes them. That is the compare-and-set: an application's
//! write in between aborts the transaction, and a later one waits for it. A condition in the query could not do this, since it
//! takes `1.0` for `1`. The `TransactionWriter` halves a batch that fails, until the cause is one *unit*: writes that must stay
//! together.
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
use headwater_model::limits::transactions::BESIDE_APPLICATIONS;
use headwater_model::{Namespace, limits};
use headwater_oplog::key::DocumentKey;
use headwater_point_in_time::spool::{Rows, Spool};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restore::load::ErrorClass;
use headwater_restore::load::transaction_writer::{Abort, Attempt, Size, TransactionWriter, Work, obstacle};
use tokio::time::Instant;

pub use plan::Writes;
use plan::{Tried, Unit, Write, sequence};
pub use session::Session;
use session::{Found, TransactionError};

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
        let mut units = self.units.read();
        let mut is_last = false;
        let live = session.live;
        let writer = TransactionWriter::new(BESIDE_APPLICATIONS);
        loop {
            let mut round = Round {
                writes: self,
                session,
                purpose,
                units,
                waiting: VecDeque::new(),
                failed: Vec::new(),
                rejected: (!is_last).then(|| Spool::new(&self.scratch)),
                has_written: false,
            };
            writer.write(&live.target, &mut round).await?;

            let Some(again) = round.rejected else { return Ok(()) };
            units = again.finish().read();
            is_last = !round.has_written;
        }
    }
}

/// One pass over the units that are left.
struct Round<'a, 's, P> {
    writes: &'a Writes,
    session: &'a mut Session<'s>,
    purpose: &'a mut P,
    /// The units that no batch has had yet.
    units: Rows,
    /// The units that come before those.
    waiting: VecDeque<Unit>,
    /// The units to which the last abort is due. They come first of all.
    failed: Vec<Unit>,
    /// The units for the next round; `None` in the last one.
    rejected: Option<Spool>,
    has_written: bool,
}

impl<P: Purpose> Work for Round<'_, '_, P> {
    type Error = RequestError;

    async fn attempt(&mut self, size: Size) -> Result<Attempt, RequestError> {
        let failed = std::mem::take(&mut self.failed);
        self.put_back(failed);
        let mut batch = self.next_batch(size.documents).await?;
        if batch.is_empty() {
            return Ok(Attempt::NothingLeft);
        }

        let documents = writes_of(&batch).len();
        if let Some(left) = self.try_plain_inserts(&mut batch).await? {
            self.put_back(left);
            // Nobody waits for these documents, so their time does not count.
            let took = Duration::ZERO;
            return Ok(Attempt::Committed { documents, took });
        }

        loop {
            let began = Instant::now();
            let error = match self.writes.transact(&batch, self.session, self.purpose).await {
                Ok(outcomes) => {
                    let took = began.elapsed();
                    self.record(&batch, outcomes).await?;
                    return Ok(Attempt::Committed { documents, took });
                }
                Err(error) => error,
            };
            self.session.abort().await;

            let (class, message, culprit) = match error {
                TransactionError::BypassChanged => continue,
                TransactionError::Fatal(error) => return Err(error),
                TransactionError::Rejected(reason, number) => (ErrorClass::Content, reason, number),
                TransactionError::Aborted(class, message) => (class, message, None),
            };
            // If the server names the write that it rejected, only that unit has failed.
            if let Some(number) = culprit {
                let others = batch.extract_if(.., |unit| unit.writes.iter().all(|write| write.number != number));
                self.put_back(others.collect());
            }

            self.failed = batch;
            return Ok(Attempt::Aborted(Abort {
                documents,
                is_divisible: self.failed.len() > 1,
                class,
                message,
            }));
        }
    }

    /// A unit that keeps meeting other writers ends as `Busy`, and one that the server rejects waits for the next round. Any other
    /// error ends the whole run.
    async fn give_up(&mut self, abort: Abort) -> Result<(), RequestError> {
        let batch = std::mem::take(&mut self.failed);
        let outcomes = match (abort.class, &batch[..]) {
            (ErrorClass::Conflict, [unit]) => unit.writes.iter().map(|_| Outcome::Busy).collect(),
            (ErrorClass::Content | ErrorClass::TooLarge, [unit]) => self.reject(unit, &abort.message).await?,
            _ => return Err(RequestError::new(RequestErrorKind::Unavailable, obstacle(&abort))),
        };
        self.record(&batch, outcomes).await
    }
}

impl<P: Purpose> Round<'_, '_, P> {
    fn put_back(&mut self, units: Vec<Unit>) {
        for unit in units.into_iter().rev() {
            self.waiting.push_front(unit);
        }
    }

    /// Takes units of one shard until they have `limit` writes: first those that are `waiting` for another attempt,
    /// then new ones.
    async fn next_batch(&mut self, limit: usize) -> Result<Vec<Unit>, RequestError> {
        let waiting = &mut self.waiting;
        let mut batch = Vec::<Unit>::new();
        let mut count = 0;
        let mut bytes = 0;
        while count < limit && bytes < limits::WRITE_BATCH_BYTES {
            if waiting.is_empty() {
                waiting.extend(Unit::read(&mut self.units).await?);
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

    async fn record(&mut self, batch: &[Unit], outcomes: Vec<Outcome<P::Conflict>>) -> Result<(), RequestError> {
        for (write, outcome) in writes_of(batch).into_iter().zip(outcomes) {
            self.has_written |= matches!(outcome, Outcome::Written);
            self.purpose
                .record(&self.writes.destinations[write.destination].name, write, outcome)
                .await?;
        }
        self.purpose.report().await
    }

    /// Writes a batch without a transaction, and returns the units that need one after all. Returns `None`, and writes nothing,
    /// unless the batch has only plain inserts.
    async fn try_plain_inserts(&mut self, batch: &mut Vec<Unit>) -> Result<Option<Vec<Unit>>, RequestError> {
        let destinations = &self.writes.destinations;
        if batch.iter().any(|unit| unit.plain_insert(destinations).is_none()) {
            return Ok(None);
        }

        for units in batch.chunk_by_mut(|a, b| a.writes[0].destination == b.writes[0].destination) {
            let documents = units.iter().filter_map(|unit| unit.plain_insert(destinations).cloned());
            let to = &destinations[units[0].writes[0].destination];
            let rejected = self.session.insert(to, &Vec::from_iter(documents)).await;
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
        self.record(batch, outcomes).await?;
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
}

impl Writes {
    /// Reads, compares and writes a batch in one transaction. Returns the outcome of each write, in order.
    async fn transact<P: Purpose>(
        &self,
        batch: &[Unit],
        session: &mut Session<'_>,
        purpose: &P,
    ) -> Result<Vec<Outcome<P::Conflict>>, TransactionError> {
        let destinations = &self.destinations;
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
        let to = &self.destinations[write.destination];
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
