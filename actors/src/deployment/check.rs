//! The actor that verifies the stored data of a replica set, and compares it with the source.

use std::sync::Arc;

use actix::{Actor, AsyncContext, Context, Handler, Message};
use futures::stream;
use headwater_backup::replica_set::comparison::SourceReads;
use headwater_backup::replica_set::fetches::FetchedDocuments;
use headwater_check::{CheckWork, Reach};
use headwater_node::work::Fault;
use headwater_protocol::comparison::CompareReport;
use tokio::sync::{oneshot, watch};

use crate::deployment::ownership::Owned;
use crate::tree::{ControlChanged, Place, Role, Steps, Supervised};

/// A hint: a reader has met a damaged block.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReadFailed;

/// The agent reports on the order of a comparison. It repeats that while the order is open.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SourceReport(pub CompareReport);

/// The agent sends documents for that order. The reply comes once they are kept.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SourceDocuments(pub FetchedDocuments, pub oneshot::Sender<bool>);

pub(crate) struct Check {
    steps: Steps<CheckWork>,
    /// Shared with the running step, which waits there for the agent.
    source: Arc<SourceReads>,
    read_errors: watch::Receiver<()>,
}

impl Actor for Check {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.add_message_stream(stream::unfold(self.read_errors.clone(), async |mut errors| {
            errors.changed().await.ok().map(|()| (ReadFailed, errors))
        }));
    }
}

impl Supervised for Check {
    const NAME: &'static str = "check";
    const ROLE: Role = Role::OfDeployment;
    type Given = Arc<Owned>;
    type Work = CheckWork;

    async fn build(owned: Self::Given, place: &Arc<Place>) -> Result<Self, Fault> {
        let source = Arc::new(SourceReads::new(owned.set.live_status.compare_order.clone()));
        let reach = Reach {
            head: owned.head(),
            source: source.clone(),
        };
        Ok(Check {
            steps: Steps::new(CheckWork::new(owned.set.clone(), reach), place),
            source,
            read_errors: owned.set.repository.blocks().watch_read_errors(),
        })
    }

    fn steps(&mut self) -> &mut Steps<CheckWork> {
        &mut self.steps
    }
}

impl Handler<ControlChanged> for Check {
    type Result = ();

    fn handle(&mut self, _: ControlChanged, ctx: &mut Context<Self>) {
        self.wake(ctx);
    }
}

impl Handler<ReadFailed> for Check {
    type Result = ();

    fn handle(&mut self, _: ReadFailed, ctx: &mut Context<Self>) {
        self.wake(ctx);
    }
}

impl Handler<SourceReport> for Check {
    type Result = ();

    fn handle(&mut self, SourceReport(report): SourceReport, _: &mut Context<Self>) {
        self.source.report(report);
    }
}

impl Handler<SourceDocuments> for Check {
    type Result = ();

    fn handle(&mut self, SourceDocuments(fetched, is_taken): SourceDocuments, _: &mut Context<Self>) {
        self.source.receive(fetched.request, &fetched.documents);
        let _ = is_taken.send(true);
    }
}
