//! The actor that writes a second copy of all backups.

use std::sync::Arc;

use actix::{Actor, Context};
use headwater_backup::base::context::NodeContext;
use headwater_backup::base::copies::CopyTarget;
use headwater_backup::base::work::Fault;
use headwater_backup::copy::CopyWork;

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
