//! Requests of the task that compares the backup with its source: to the child that has the head, and to the agent. One
//! task compares at a time, and waits for each answer, so a request replaces the one before.

use std::time::Duration;

use bytes::Bytes;
use headwater_head::{Head, Repair};
use headwater_model::{Ts, limits};
use headwater_protocol::comparison::{CompareOrder, CompareOutcome, CompareReport};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};

/// How long the answer to a poll waits for the next order, which usually takes a tenth of that. Without the wait, each
/// range would cost a pause between two polls.
const NEXT_ORDER_WITHIN: Duration = Duration::from_millis(250);

/// Reads something from the head, and sends it to the task that wants it.
type HeadRead = Box<dyn FnOnce(&mut Head) + Send>;

/// The request to let a repair take effect.
pub struct RepairRequest {
    /// The corrections.
    pub repair: Repair,
    /// One of the differences, for users. `None` if the corrections only bring back what the head has lost.
    pub example: Option<String>,
    /// Gets the position of the repair once it is published.
    pub answer: oneshot::Sender<Ts>,
}

/// Requests that wait for the child that has the head.
#[derive(Default)]
pub struct HeadRequests {
    read: Mutex<Option<(Ts, HeadRead)>>,
    repair: Mutex<Option<RepairRequest>>,
}

impl HeadRequests {
    /// Requests a read for when the head has reached a position. It must be quick, since no oplog is applied meanwhile.
    pub fn read<T: Send + 'static>(
        &self,
        at_least: Ts,
        read: impl FnOnce(&mut Head) -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (answer, receiver) = oneshot::channel();
        *self.read.lock() = Some((at_least, Box::new(move |head| _ = answer.send(read(head)))));
        receiver
    }

    /// Requests a repair. The receiver fails if the repair is out of date or was interrupted.
    pub fn repair(&self, repair: Repair, example: Option<String>) -> oneshot::Receiver<Ts> {
        let (answer, receiver) = oneshot::channel();
        *self.repair.lock() = Some(RepairRequest {
            repair,
            example,
            answer,
        });
        receiver
    }

    /// Whether no request waits.
    pub fn is_empty(&self) -> bool {
        self.read.lock().is_none() && self.repair.lock().is_none()
    }

    /// Carries out the read, if the head is far enough.
    pub fn answer_reads(&self, head: &mut Head) {
        let due = self.read.lock().take_if(|(at_least, _)| *at_least <= head.applied().ts);
        if let Some((_, read)) = due {
            read(head);
        }
    }

    /// Takes the repair, if it is possible now and its task still waits.
    pub fn take_repair_if(&self, is_possible: impl FnOnce() -> bool) -> Option<RepairRequest> {
        let request = self.repair.lock().take_if(|_| is_possible());
        request.filter(|request| !request.answer.is_closed())
    }
}

/// An order to the agent, and what has arrived for it.
#[derive(Debug)]
struct Open {
    order: CompareOrder,
    documents: Vec<Bytes>,
    bytes: usize,
    outcome: watch::Sender<CompareOutcome>,
}

impl Open {
    fn waits(&self) -> bool {
        !self.outcome.is_closed() && *self.outcome.borrow() == CompareOutcome::Reading
    }
}

/// The open order to the agent.
#[derive(Debug, Default)]
pub struct SourceReads {
    open: Mutex<Option<Open>>,
    ordered: Notify,
}

impl SourceReads {
    /// Orders a read, and returns its outcome with the documents that were sent; some may have arrived twice. Returns
    /// `None` if no agent reports on it for `patience`.
    pub async fn ask(&self, order: CompareOrder, patience: Duration) -> Option<(CompareOutcome, Vec<Bytes>)> {
        let (outcome, mut reports) = watch::channel(CompareOutcome::Reading);
        *self.open.lock() = Some(Open {
            order,
            documents: Vec::new(),
            bytes: 0,
            outcome,
        });
        self.ordered.notify_waiters();
        while let Ok(Ok(())) = tokio::time::timeout(patience, reports.changed()).await {
            let outcome = reports.borrow_and_update().clone();
            if outcome != CompareOutcome::Reading {
                return Some((outcome, self.open.lock().take()?.documents));
            }
        }
        *self.open.lock() = None;
        None
    }

    /// The order for the agent.
    pub fn order(&self) -> Option<CompareOrder> {
        let open = self.open.lock();
        open.as_ref().filter(|open| open.waits()).map(|open| open.order.clone())
    }

    /// Changes the open order, if it has this number. Returns whether it has.
    fn answer(&self, number: u64, change: impl FnOnce(&mut Open)) -> bool {
        let mut open = self.open.lock();
        let open = open.as_mut().filter(|open| open.order.number == number && open.waits());
        open.map(change).is_some()
    }

    /// Keeps documents that the agent has sent. Returns whether they belong to the open order.
    pub fn receive(&self, number: u64, documents: &[Bytes]) -> bool {
        self.answer(number, |open| {
            open.bytes += documents.iter().map(Bytes::len).sum::<usize>();
            open.documents.extend_from_slice(documents);
            if open.bytes > limits::COMPARED_ANSWER_MAX_BYTES {
                let why = "too much differs; `headwater deployment resync` copies the source again".to_owned();
                open.outcome.send_replace(CompareOutcome::Failed { why });
            }
        })
    }

    /// Hands the agent's report to the task that waits for it, and gives that task a moment for its next order.
    pub async fn report(&self, report: CompareReport) {
        let (is_last, next) = (report.outcome != CompareOutcome::Reading, self.ordered.notified());
        if self.answer(report.number, |open| _ = open.outcome.send_replace(report.outcome)) && is_last {
            let _ = tokio::time::timeout(NEXT_ORDER_WITHIN, next).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use headwater_protocol::comparison::{CompareRead, ComparedMember};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_order_stays_open_while_the_agent_reports_on_it() {
        let (reads, patience) = (SourceReads::default(), Duration::from_secs(10));
        let order = |number| CompareOrder {
            number,
            at: Ts::ZERO,
            member: ComparedMember::Secondary,
            read: CompareRead::Definitions,
        };
        let report = |number, outcome| reads.report(CompareReport { number, outcome });
        let sent = [Bytes::from_static(b"document")];
        let agent = async {
            for _ in 0..5 {
                tokio::time::sleep(patience / 2).await;
                report(6, CompareOutcome::Gone).await;
                report(7, CompareOutcome::Reading).await;
            }
            assert_eq!(reads.order(), Some(order(7)));
            assert!(!reads.receive(6, &sent) && reads.receive(7, &sent));
            report(7, CompareOutcome::Gone).await;
        };
        let (answer, ()) = tokio::join!(reads.ask(order(7), patience), agent);
        assert_eq!(answer, Some((CompareOutcome::Gone, sent.to_vec())));
        assert_eq!(reads.ask(order(8), patience).await, None);
        assert_eq!(reads.order(), None);
    }
}
