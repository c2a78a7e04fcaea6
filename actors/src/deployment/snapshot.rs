//! The actor that takes the snapshots of a replica set, when they are due or requested.

use std::sync::Arc;

use actix::{Actor, Context, Handler};
use headwater_backup::tasks::snapshot::SnapshotWork;
use headwater_node::work::Fault;

use crate::deployment::ownership::Owned;
use crate::tree::{ControlChanged, Place, Role, Steps, Supervised};

pub(crate) struct Snapshot(Steps<SnapshotWork>);

impl Actor for Snapshot {
    type Context = Context<Self>;
}

impl Supervised for Snapshot {
    const NAME: &'static str = "snapshot";
    const ROLE: Role = Role::OfDeployment;
    type Given = Arc<Owned>;
    type Work = SnapshotWork;

    async fn build(owned: Self::Given, place: &Arc<Place>) -> Result<Self, Fault> {
        let work = SnapshotWork::new(owned.set.clone(), owned.head());
        Ok(Snapshot(Steps::new(work, place)))
    }

    fn steps(&mut self) -> &mut Steps<SnapshotWork> {
        &mut self.0
    }
}

impl Handler<ControlChanged> for Snapshot {
    type Result = ();

    fn handle(&mut self, _: ControlChanged, ctx: &mut Context<Self>) {
        self.wake(ctx);
    }
}
