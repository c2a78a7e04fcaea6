//! The actor that makes deletions final once their delay is over.

use std::sync::Arc;

use actix::{Actor, Context};
use headwater_node::context::NodeContext;
use headwater_node::work::Fault;

use crate::leader::trash::TrashWork;
use crate::tree::{Place, Role, Steps, Supervised};

pub(crate) struct TrashKeeper(Steps<TrashWork>);

impl Actor for TrashKeeper {
    type Context = Context<Self>;
}

impl Supervised for TrashKeeper {
    const NAME: &'static str = "trash keeper";
    const ROLE: Role = Role::Auxiliary;
    type Given = NodeContext;
    type Work = TrashWork;

    async fn build(ctx: Self::Given, place: &Arc<Place>) -> Result<Self, Fault> {
        Ok(TrashKeeper(Steps::new(TrashWork::new(ctx), place)))
    }

    fn steps(&mut self) -> &mut Steps<TrashWork> {
        &mut self.0
    }
}
