//! The actor that owns the head of a replica set once its initial sync is complete.

use std::sync::Arc;

use actix::{Context, Handler, Message};
use async_trait::async_trait;
use headwater_backup::replica_set::head_requests::{HeadOwner, ImageRequest, ReadRequest, RepairRequest};
use headwater_backup::tasks::oplog_apply::OplogApplyActor;
use headwater_daemon_context::work::WorkError;

use crate::deployment::ownership::Owned;
use crate::tree::{ActorRef, ActorSlot, Role, Runner, Supervised};

/// Requests an image.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct WriteImage(ImageRequest);

/// Requests a read of the head.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReadHead(ReadRequest);

/// Requests that a repair takes effect.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ApplyRepair(RepairRequest);

impl Supervised for OplogApplyActor {
    const NAME: &'static str = "oplog apply";
    const ROLE: Role = Role::OfDeployment;
    type Args = Arc<Owned>;
    type Shared = ();

    async fn build(owned: Self::Args, slot: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        OplogApplyActor::open(owned.set.clone(), slot.is_failing()).await
    }
}

impl Handler<WriteImage> for Runner<OplogApplyActor> {
    type Result = ();

    fn handle(&mut self, WriteImage(request): WriteImage, ctx: &mut Context<Self>) {
        self.tell(ctx, |work| work.request_image(request));
    }
}

impl Handler<ReadHead> for Runner<OplogApplyActor> {
    type Result = ();

    fn handle(&mut self, ReadHead(request): ReadHead, ctx: &mut Context<Self>) {
        self.tell(ctx, |work| work.read = Some(request));
    }
}

impl Handler<ApplyRepair> for Runner<OplogApplyActor> {
    type Result = ();

    fn handle(&mut self, ApplyRepair(request): ApplyRepair, ctx: &mut Context<Self>) {
        self.tell(ctx, |work| work.repair = Some(request));
    }
}

#[async_trait]
impl HeadOwner for ActorRef<OplogApplyActor> {
    async fn write_image(&self, request: ImageRequest) {
        self.deliver(WriteImage(request)).await;
    }

    async fn read(&self, request: ReadRequest) {
        self.deliver(ReadHead(request)).await;
    }

    async fn repair(&self, request: RepairRequest) {
        self.deliver(ApplyRepair(request)).await;
    }
}
