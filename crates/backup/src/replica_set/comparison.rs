//! Passes the reads of a comparison with the source to the agent, as *orders*, and collects the answers. One task compares at a
//! time and waits for each answer, so there is at most one open order.

use std::time::Duration;

use bytes::Bytes;
use headwater_model::{DeploymentName, limits};
use headwater_protocol::comparison::{CompareOrder, CompareOutcome, CompareReport};
use parking_lot::Mutex;
use tokio::sync::watch;

/// An order to the agent, and what has arrived for it.
#[derive(Debug)]
struct OpenOrder {
    number: u64,
    documents: Vec<Bytes>,
    bytes: usize,
    outcome: watch::Sender<CompareOutcome>,
}

impl OpenOrder {
    fn is_awaited(&self) -> bool {
        !self.outcome.is_closed() && *self.outcome.borrow() == CompareOutcome::Reading
    }
}

/// The open order to the agent.
#[derive(Debug)]
pub struct SourceReads {
    deployment: DeploymentName,
    open: Mutex<Option<OpenOrder>>,
    /// Where the replies to the agent's polls find it.
    published: watch::Sender<Option<CompareOrder>>,
}

/// Withdraws the order, also if its task is interrupted.
struct WithdrawOnDrop<'a>(&'a SourceReads);

impl Drop for WithdrawOnDrop<'_> {
    fn drop(&mut self) {
        *self.0.open.lock() = None;
        self.0.published.send_replace(None);
    }
}

impl SourceReads {
    /// Begins without an order.
    pub fn new(deployment: DeploymentName, published: watch::Sender<Option<CompareOrder>>) -> SourceReads {
        SourceReads {
            deployment,
            open: Mutex::default(),
            published,
        }
    }

    /// Orders a read, and returns its outcome with the documents that were sent; some may have arrived twice. Returns
    /// `None` if no agent reports on it for `patience`.
    pub async fn ask(&self, order: CompareOrder, patience: Duration) -> Option<(CompareOutcome, Vec<Bytes>)> {
        let (outcome, mut reports) = watch::channel(CompareOutcome::Reading);
        *self.open.lock() = Some(OpenOrder {
            number: order.number,
            documents: Vec::new(),
            bytes: 0,
            outcome,
        });
        self.published.send_replace(Some(order));
        let _until_answered = WithdrawOnDrop(self);

        while let Ok(Ok(())) = tokio::time::timeout(patience, reports.changed()).await {
            let outcome = reports.borrow_and_update().clone();
            if outcome != CompareOutcome::Reading {
                return Some((outcome, self.open.lock().take()?.documents));
            }
        }
        None
    }

    /// Changes the open order, if it has this number.
    fn update_order(&self, number: u64, change: impl FnOnce(&mut OpenOrder)) {
        let mut open = self.open.lock();
        if let Some(open) = open.as_mut().filter(|open| open.number == number && open.is_awaited()) {
            change(open);
        }
    }

    /// Keeps documents that the agent has sent, if they belong to the open order.
    pub fn receive(&self, number: u64, documents: &[Bytes]) {
        self.update_order(number, |open| {
            open.bytes += documents.iter().map(Bytes::len).sum::<usize>();
            open.documents.extend_from_slice(documents);
            if open.bytes > limits::COMPARED_ANSWER_MAX_BYTES {
                let why = format!(
                    "there are too many differences; `headwater deployment resync {}` copies the source again",
                    self.deployment
                );
                open.outcome.send_replace(CompareOutcome::Failed { why });
            }
        });
    }

    /// Hands the agent's report to the task that waits for it.
    pub fn report(&self, report: CompareReport) {
        self.update_order(report.number, |open| _ = open.outcome.send_replace(report.outcome));
    }
}

#[cfg(test)]
mod tests {
    use headwater_model::Ts;
    use headwater_protocol::comparison::{CompareRead, ComparedMember};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_order_stays_open_while_the_agent_reports_on_it() {
        let (published, ordered) = watch::channel(None);
        let reads = SourceReads::new("shop".parse().unwrap(), published);
        let patience = Duration::from_secs(10);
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
                report(6, CompareOutcome::Gone);
                report(7, CompareOutcome::Reading);
            }
            assert_eq!(*ordered.borrow(), Some(order(7)));
            reads.receive(6, &sent);
            reads.receive(7, &sent);
            report(7, CompareOutcome::Gone);
        };
        let (answer, ()) = tokio::join!(reads.ask(order(7), patience), agent);
        assert_eq!(answer, Some((CompareOutcome::Gone, sent.to_vec())));
        assert_eq!(reads.ask(order(8), patience).await, None);
        assert_eq!(*ordered.borrow(), None);
    }
}
