//! The two sides of a comparison: the head, which another actor has, and the source, which the agent reads.
//!
//! Both sides move on while they are compared. So a comparison begins a [`Repair`], which *follows* the head: it sees every entry
//! that the head applies from then on, and collects the corrections. To read the head, a closure is sent to its owner, which runs
//! it between two slices of oplog once the head has reached the position `at_least`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::replica_set::comparison::SourceReads;
use headwater_backup::replica_set::head_requests::{HeadOwner, ReadRequest, RepairKind, RepairRequest};
use headwater_daemon_context::work::WorkError;
use headwater_head::{Head, Repair};
use headwater_model::Ts;
use headwater_protocol::agent::StreamProblem;
use headwater_protocol::comparison::{CompareOrder, CompareOutcome, CompareRead, ComparedMember, ContentDigest};
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// How long the agent may be silent about an order: two of its polls may be lost. One of release 0.1.0 never reports.
const AGENT_TIMEOUT: Duration = Duration::from_secs(25);
/// How long the head may take. It may have to wait 21 s for an entry of an idle source, and then write an image.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);

/// What the agent has read.
pub(super) struct SourceAnswer {
    pub documents: Vec<Bytes>,
    pub digest: ContentDigest,
    /// No oplog entry after this time had an effect on the answer.
    pub until: Ts,
}

/// The position at which the head was read.
#[derive(Clone, Copy)]
pub(super) struct HeadPosition {
    pub ts: Ts,
    /// Whether a transaction was prepared then, which the source may already show at that cluster time.
    has_undecided: bool,
}

impl HeadPosition {
    pub fn of(head: &Head) -> HeadPosition {
        let ts = head.applied().ts;
        HeadPosition {
            ts,
            has_undecided: !head.has_all_until(ts),
        }
    }

    /// Whether the answer may show later entries. [`Sides::await_position`] of its `until` waits for all of those.
    pub fn may_lag(self, answer: &SourceAnswer) -> bool {
        self.has_undecided || answer.until > self.ts
    }
}

/// How a comparison reaches the head and the agent.
#[derive(Clone)]
pub struct Reach {
    /// The owner of the head.
    pub head: Arc<dyn HeadOwner>,
    /// The orders to the agent.
    pub source: Arc<SourceReads>,
}

impl Reach {
    /// Has the owner of the head run `read`, once the head has everything up to `at_least`.
    async fn read<T: Send + 'static>(
        &self,
        set: &ReplicaSetContext,
        at_least: Ts,
        read: impl FnOnce(&mut Head) -> T + Send + 'static,
    ) -> Result<T, WorkError> {
        let (answer, answered) = oneshot::channel();
        let read = Box::new(move |head: &mut Head| _ = answer.send(read(head)));
        await_head(set, self.head.read(ReadRequest { at_least, read }), answered).await
    }
}

/// Access to both sides. Every call fails once the head was opened again, since the repair has missed entries then.
pub(super) struct Sides {
    pub set: Arc<ReplicaSetContext>,
    pub repair: Repair,
    reach: Reach,
    /// The latest position of the source that an answer shows.
    read_until: Mutex<Ts>,
    /// See [`Sides::take_unsettled`].
    has_unsettled: AtomicBool,
}

/// Sends a request to the owner of the head, and waits for the answer. An owner that drops the request has interrupted the work.
async fn await_head<T>(
    set: &ReplicaSetContext,
    request: impl Future<Output = ()>,
    answer: oneshot::Receiver<T>,
) -> Result<T, WorkError> {
    match tokio::time::timeout(HEAD_TIMEOUT, request.then(|()| answer)).await {
        Ok(answer) => answer.map_err(|_| interrupted_error()),
        Err(_) => Err(head_timeout_error(set.live_status.undecided_from())),
    }
}

/// Why the head has not answered. It waits while a transaction is undecided.
fn head_timeout_error(undecided_from: Option<Ts>) -> WorkError {
    WorkError::Retry(match undecided_from {
        Some(prepared) => format!(
            "the transaction that was prepared at {prepared} is neither committed nor aborted; its coordinator may be down"
        ),
        None => "the head does not keep up with the source; see `headwater status`".to_owned(),
    })
}

fn interrupted_error() -> WorkError {
    WorkError::Retry("the head was opened again, or a collection was altered while it was repaired".to_owned())
}

impl Sides {
    pub async fn open(set: &Arc<ReplicaSetContext>, reach: &Reach) -> Result<Sides, WorkError> {
        let repair = reach.read(set, Ts::ZERO, Head::begin_repair).await?;
        let sides = Sides {
            set: set.clone(),
            reach: reach.clone(),
            repair,
            read_until: Mutex::new(Ts::ZERO),
            has_unsettled: AtomicBool::new(false),
        };

        // A transaction that never ends would block the agent's reads, whose error would not name it.
        sides.await_prepared().await?;
        Ok(sides)
    }

    /// Runs a quick read on the head.
    pub async fn read_head<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Head, &Repair) -> T + Send + 'static,
    ) -> Result<T, WorkError> {
        self.read_head_from(Ts::ZERO, read).await
    }

    /// Waits until the repair has followed all entries up to this position, and the ends of the transactions that they prepare.
    pub async fn await_position(&self, at: Ts) -> Result<(), WorkError> {
        self.read_head_from(at, |_, _| ()).await
    }

    /// Waits for the ends of the transactions that are prepared now.
    pub async fn await_prepared(&self) -> Result<(), WorkError> {
        let now = self.read_head(|head, _| head.applied().ts).await?;
        self.await_position(now).await
    }

    async fn read_head_from<T: Send + 'static>(
        &self,
        at_least: Ts,
        read: impl FnOnce(&Head, &Repair) -> T + Send + 'static,
    ) -> Result<T, WorkError> {
        self.change_head(at_least, move |head, repair| {
            head.as_if_without(repair, |head| read(head, repair))
        })
        .await
    }

    /// Runs a quick change on the head, once it has reached a position.
    pub async fn change_head<T: Send + 'static>(
        &self,
        at_least: Ts,
        change: impl FnOnce(&mut Head, &Repair) -> T + Send + 'static,
    ) -> Result<T, WorkError> {
        let repair = self.repair.clone();
        let checked = move |head: &mut Head| head.is_followed_by(&repair).then(|| change(head, &repair));
        self.reach
            .read(&self.set, at_least, checked)
            .await?
            .ok_or_else(interrupted_error)
    }

    /// Lets the corrections take effect, and returns at which position.
    pub async fn publish_repair(&self, kind: RepairKind) -> Result<Ts, WorkError> {
        let repair = self.repair.clone();
        let (answer, answered) = oneshot::channel();
        await_head(
            &self.set,
            self.reach.head.repair(RepairRequest { repair, kind, answer }),
            answered,
        )
        .await
    }

    /// Lets corrections take effect that only add what the head lacks.
    pub async fn publish_additions(&self, kind: RepairKind) -> Result<(), WorkError> {
        // The image must be newer than all others, and than every deletion that the answers have shown.
        let next = self
            .read_head(|head, _| Ts(head.applied().ts.0.saturating_add(1)))
            .await?;
        let read_until = *self.read_until.lock();
        self.await_position(next.max(read_until)).await?;
        self.publish_repair(kind).await.map(drop)
    }

    /// Records that a document was neither found equal nor corrected.
    pub fn mark_unsettled(&self) {
        self.has_unsettled.store(true, Ordering::Relaxed);
    }

    /// Whether a document was marked as unsettled since the last call.
    pub fn take_unsettled(&self) -> bool {
        self.has_unsettled.swap(false, Ordering::Relaxed)
    }

    /// Lets the agent read the state at this position or a later one; `None` if the collection was dropped.
    pub async fn read_source(
        &self,
        member: ComparedMember,
        at: Ts,
        read: CompareRead,
    ) -> Result<Option<SourceAnswer>, WorkError> {
        // The header of a frame is BSON, which has signed numbers only.
        let number = self.set.ctx.host.entropy.number() >> 1;
        let order = CompareOrder {
            number,
            at,
            member,
            read,
        };

        match self.reach.source.ask(order, AGENT_TIMEOUT).await {
            Some((CompareOutcome::Read { digest, until }, documents)) => {
                let mut read_until = self.read_until.lock();
                *read_until = until.max(*read_until);
                Ok(Some(SourceAnswer {
                    documents,
                    digest,
                    until,
                }))
            }
            Some((CompareOutcome::Gone, _)) => {
                self.mark_unsettled();
                Ok(None)
            }
            Some((CompareOutcome::Failed { why }, _)) if member == ComparedMember::Primary => Err(WorkError::Retry(
                format!("a difference is neither confirmed nor repaired: {why}"),
            )),
            Some((CompareOutcome::Failed { why }, _)) => Err(WorkError::Retry(why)),
            Some((CompareOutcome::Reading, _)) | None => {
                Err(agent_timeout_error(self.set.live_status.last_report().fault))
            }
        }
    }
}

/// Why an order got no report. An agent that has lost its source takes no orders, and reports that fault instead.
fn agent_timeout_error(reported: Option<StreamProblem>) -> WorkError {
    WorkError::Retry(match reported {
        Some(problem) => problem.to_string(),
        None => format!(
            "no agent has answered within {} s; is one running, and is it of release 0.2.0 or newer?",
            AGENT_TIMEOUT.as_secs()
        ),
    })
}

/// The error for BSON that cannot be compared.
pub(super) fn malformed(error: impl std::fmt::Display) -> WorkError {
    WorkError::Blocked(format!("a document cannot be compared: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_undecided_transaction_is_not_taken_for_a_slow_head() {
        assert!(
            head_timeout_error(Some(Ts::new(7, 1)))
                .to_string()
                .contains("prepared at 7,1")
        );
        assert!(head_timeout_error(None).to_string().contains("does not keep up"));
    }

    #[test]
    fn an_agent_without_its_source_is_not_called_absent() {
        let detail = "connection refused".to_owned();
        let lost = agent_timeout_error(Some(StreamProblem::Unreachable { detail }));
        assert_eq!(lost.to_string(), "source not reachable: connection refused");
        assert!(agent_timeout_error(None).to_string().starts_with("no agent"));
    }
}
