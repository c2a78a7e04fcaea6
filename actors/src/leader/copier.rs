//! The actor that writes a second copy of all backups.

use std::sync::Arc;

use actix::{Actor, Context};
use headwater_copy::CopyWork;
use headwater_node::context::NodeContext;
use headwater_node::copies::CopyTarget;
use headwater_node::work::Fault;

use crate::tree::{Place, Role, Steps, Supervised};

pub(crate) struct Copier(Steps<CopyWork>);

impl Actor for Copier {
    type Context = Context<Self>;
}

impl Supervised for Copier {
    const NAME: &'static str = "copier";
    const ROLE: Role = Role::Auxiliary;
    type Given = (NodeContext, Option<CopyTarget>);
    type Work = CopyWork;

    async fn build((ctx, target): Self::Given, place: &Arc<Place>) -> Result<Self, Fault> {
        Ok(Copier(Steps::new(CopyWork::new(ctx, target), place)))
    }

    fn steps(&mut self) -> &mut Steps<CopyWork> {
        &mut self.0
    }
}
