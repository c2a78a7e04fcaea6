//! The actor that verifies the stored data of a replica set, and compares it with the source.

use std::sync::Arc;

use actix::{AsyncContext, Context, Handler, Message};
use futures::stream;
use headwater_backup::replica_set::comparison::SourceReads;
use headwater_backup::replica_set::fetches::FetchedDocuments;
use headwater_daemon_context::work::WorkError;
use headwater_protocol::comparison::CompareReport;
use headwater_verify::{CheckActor, Reach};
use tokio::sync::oneshot;

use crate::deployment::ownership::Owned;
use crate::tree::{ActorSlot, Role, Runner, Supervised, Wake};

/// The agent reports on the order of a comparison. It repeats that while the order is open.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SourceReport(pub CompareReport);

/// The agent sends documents for that order. The reply comes once they are kept.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SourceDocuments(pub FetchedDocuments, pub oneshot::Sender<bool>);

impl Supervised for CheckActor {
    const NAME: &'static str = "check";
    const ROLE: Role = Role::OfDeployment;
    type Args = Arc<Owned>;
    /// Where the running step waits for the agent's answers. The handlers put them there without waiting for the end of the step.
    type Shared = Option<Arc<SourceReads>>;

    async fn build(owned: Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        let deployment = owned.set.id.deployment().clone();
        let source = Arc::new(SourceReads::new(
            deployment,
            owned.set.live_status.compare_order.clone(),
        ));
        let head = owned.head();
        Ok(CheckActor::new(owned.set.clone(), Reach { head, source }))
    }

    fn started(&self, source: &mut Self::Shared, ctx: &mut Context<Runner<Self>>) {
        *source = Some(self.source_reads());

        // A reader that meets a damaged block wakes this actor at once.
        ctx.add_message_stream(stream::unfold(self.read_errors(), async |mut errors| {
            errors.changed().await.ok().map(|()| (Wake, errors))
        }));
    }
}

impl Handler<SourceReport> for Runner<CheckActor> {
    type Result = ();

    fn handle(&mut self, SourceReport(report): SourceReport, _: &mut Context<Self>) {
        if let Some(source) = &self.shared {
            source.report(report);
        }
    }
}

impl Handler<SourceDocuments> for Runner<CheckActor> {
    type Result = ();

    fn handle(&mut self, SourceDocuments(fetched, is_taken): SourceDocuments, _: &mut Context<Self>) {
        if let Some(source) = &self.shared {
            source.receive(fetched.request, &fetched.documents);
            let _ = is_taken.send(true);
        }
    }
}
