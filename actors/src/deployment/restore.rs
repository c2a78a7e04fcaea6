//! The actor that carries out the restores of a replica set to servers.

use std::sync::Arc;

use actix::{Actor, Context, Handler};
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_node::work::Fault;
use headwater_restorer::runner::RestoreWork;

use crate::tree::{ControlChanged, Place, Role, Steps, Supervised};

pub(crate) struct Restore(Steps<RestoreWork>);

impl Actor for Restore {
    type Context = Context<Self>;
}

impl Supervised for Restore {
    const NAME: &'static str = "restore";
    const ROLE: Role = Role::OfDeployment;
    type Given = Arc<ReplicaSetContext>;
    type Work = RestoreWork;

    async fn build(set: Self::Given, place: &Arc<Place>) -> Result<Self, Fault> {
        let work = RestoreWork::new(set);
        Ok(Restore(Steps::new(work, place)))
    }

    fn steps(&mut self) -> &mut Steps<RestoreWork> {
        &mut self.0
    }
}

impl Handler<ControlChanged> for Restore {
    type Result = ();

    fn handle(&mut self, _: ControlChanged, ctx: &mut Context<Self>) {
        self.wake(ctx);
    }
}
