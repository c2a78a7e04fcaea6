//! The actor that builds the head of a replica set from its initial sync.

use std::sync::Arc;

use actix::{Context, Handler, Message};
use headwater_backup::replica_set::fetches::FetchedDocuments;
use headwater_backup::tasks::initial_sync::SyncActor;
use headwater_daemon_context::work::WorkError;
use tokio::sync::oneshot;

use crate::deployment::ownership::Owned;
use crate::tree::{ActorSlot, Role, Runner, Supervised};

/// The agent answers a request for documents. The reply says whether they were taken.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct DocumentsFetched(pub FetchedDocuments, pub oneshot::Sender<bool>);

impl Supervised for SyncActor {
    const NAME: &'static str = "sync";
    const ROLE: Role = Role::OfDeployment;
    type Args = Arc<Owned>;
    type Shared = ();

    async fn build(owned: Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        SyncActor::open(owned.set.clone()).await
    }
}

impl Handler<DocumentsFetched> for Runner<SyncActor> {
    type Result = ();

    fn handle(&mut self, DocumentsFetched(documents, is_taken): DocumentsFetched, ctx: &mut Context<Self>) {
        // The agent sends a frame again if it gets no answer, so only one may wait for a long step.
        if self.has_changes() {
            return;
        }
        self.tell(ctx, |work| _ = is_taken.send(work.take_fetched(documents)));
    }
}
