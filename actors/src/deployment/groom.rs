//! The actor that removes what nothing of a replica set refers to any more.

use std::sync::Arc;

use actix::{Actor, Context, Handler};
use headwater_backup::tasks::groom::GroomWork;
use headwater_node::work::Fault;

use crate::deployment::ownership::Owned;
use crate::tree::{ControlChanged, Place, Role, Steps, Supervised};

pub(crate) struct Groom(Steps<GroomWork>);

impl Actor for Groom {
    type Context = Context<Self>;
}

impl Supervised for Groom {
    const NAME: &'static str = "groom";
    const ROLE: Role = Role::OfDeployment;
    type Given = Arc<Owned>;
    type Work = GroomWork;

    async fn build(owned: Self::Given, place: &Arc<Place>) -> Result<Self, Fault> {
        let work = GroomWork::new(owned.set.clone(), owned.head(), place.has_trouble());
        Ok(Groom(Steps::new(work, place)))
    }

    fn steps(&mut self) -> &mut Steps<GroomWork> {
        &mut self.0
    }
}

impl Handler<ControlChanged> for Groom {
    type Result = ();

    fn handle(&mut self, _: ControlChanged, ctx: &mut Context<Self>) {
        self.wake(ctx);
    }
}
