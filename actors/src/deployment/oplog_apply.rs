//! The actor that owns the head of a replica set once its initial sync is complete.

use std::sync::Arc;

use actix::{Actor, Context, Handler, Message};
use async_trait::async_trait;
use headwater_backup::replica_set::head_requests::{HeadOwner, ImageRequest, ReadRequest, RepairRequest};
use headwater_backup::tasks::oplog_apply::OplogApplyWork;
use headwater_node::work::Fault;

use crate::deployment::ownership::Owned;
use crate::tree::{ControlChanged, Link, Place, Role, Steps, Supervised};

/// A hint: a slice of the oplog is durable.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct OplogStored;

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

pub(crate) struct OplogApply(Steps<OplogApplyWork>);

impl Actor for OplogApply {
    type Context = Context<Self>;
}

impl Supervised for OplogApply {
    const NAME: &'static str = "oplog apply";
    const ROLE: Role = Role::OfDeployment;
    type Given = Arc<Owned>;
    type Work = OplogApplyWork;

    async fn build(owned: Self::Given, place: &Arc<Place>) -> Result<Self, Fault> {
        let work = OplogApplyWork::build(owned.set.clone(), place.has_trouble()).await?;
        Ok(OplogApply(Steps::new(work, place)))
    }

    fn steps(&mut self) -> &mut Steps<OplogApplyWork> {
        &mut self.0
    }
}

impl Handler<OplogStored> for OplogApply {
    type Result = ();

    fn handle(&mut self, _: OplogStored, ctx: &mut Context<Self>) {
        self.wake(ctx);
    }
}

impl Handler<ControlChanged> for OplogApply {
    type Result = ();

    fn handle(&mut self, _: ControlChanged, ctx: &mut Context<Self>) {
        self.wake(ctx);
    }
}

impl Handler<WriteImage> for OplogApply {
    type Result = ();

    fn handle(&mut self, WriteImage(request): WriteImage, ctx: &mut Context<Self>) {
        self.tell(ctx, |work| work.request_image(request));
    }
}

impl Handler<ReadHead> for OplogApply {
    type Result = ();

    fn handle(&mut self, ReadHead(request): ReadHead, ctx: &mut Context<Self>) {
        self.tell(ctx, |work| work.read = Some(request));
    }
}

impl Handler<ApplyRepair> for OplogApply {
    type Result = ();

    fn handle(&mut self, ApplyRepair(request): ApplyRepair, ctx: &mut Context<Self>) {
        self.tell(ctx, |work| work.repair = Some(request));
    }
}

#[async_trait]
impl HeadOwner for Link<OplogApply> {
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
