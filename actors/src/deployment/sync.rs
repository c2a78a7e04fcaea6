//! The actor that builds the head of a replica set from its initial sync.

use std::sync::Arc;

use actix::{Actor, Context, Handler, Message};
use headwater_backup::replica_set::fetches::FetchedDocuments;
use headwater_backup::tasks::initial_sync::SyncWork;
use headwater_node::work::Fault;
use tokio::sync::oneshot;

use crate::deployment::ownership::Owned;
use crate::tree::{ControlChanged, Place, Role, Steps, Supervised};

/// A hint: a slice of the scan or of the oplog is durable.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SliceStored;

/// The agent answers a request for documents. The reply says whether they were taken.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct DocumentsFetched(pub FetchedDocuments, pub oneshot::Sender<bool>);

pub(crate) struct Sync(Steps<SyncWork>);

impl Actor for Sync {
    type Context = Context<Self>;
}

impl Supervised for Sync {
    const NAME: &'static str = "sync";
    const ROLE: Role = Role::OfDeployment;
    type Given = Arc<Owned>;
    type Work = SyncWork;

    async fn build(owned: Self::Given, place: &Arc<Place>) -> Result<Self, Fault> {
        Ok(Sync(Steps::new(SyncWork::build(owned.set.clone()).await?, place)))
    }

    fn steps(&mut self) -> &mut Steps<SyncWork> {
        &mut self.0
    }
}

impl Handler<SliceStored> for Sync {
    type Result = ();

    fn handle(&mut self, _: SliceStored, ctx: &mut Context<Self>) {
        self.wake(ctx);
    }
}

impl Handler<ControlChanged> for Sync {
    type Result = ();

    fn handle(&mut self, _: ControlChanged, ctx: &mut Context<Self>) {
        self.wake(ctx);
    }
}

impl Handler<DocumentsFetched> for Sync {
    type Result = ();

    fn handle(&mut self, DocumentsFetched(documents, is_taken): DocumentsFetched, ctx: &mut Context<Self>) {
        // The agent sends a frame again if it gets no answer, so only one may wait for a long step.
        if self.0.has_changes() {
            return;
        }
        self.tell(ctx, |work| _ = is_taken.send(work.take_fetched(documents)));
    }
}
