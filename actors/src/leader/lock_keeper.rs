//! The actor that extends the object locks of the stores.

use std::sync::Arc;

use actix::{Actor, Context};
use headwater_node::context::NodeContext;
use headwater_node::work::Fault;

use crate::leader::locks::LockWork;
use crate::tree::{Place, Role, Steps, Supervised};

pub(crate) struct LockKeeper(Steps<LockWork>);

impl Actor for LockKeeper {
    type Context = Context<Self>;
}

impl Supervised for LockKeeper {
    const NAME: &'static str = "lock keeper";
    const ROLE: Role = Role::Auxiliary;
    type Given = NodeContext;
    type Work = LockWork;

    async fn build(ctx: Self::Given, place: &Arc<Place>) -> Result<Self, Fault> {
        Ok(LockKeeper(Steps::new(LockWork::new(ctx), place)))
    }

    fn steps(&mut self) -> &mut Steps<LockWork> {
        &mut self.0
    }
}
