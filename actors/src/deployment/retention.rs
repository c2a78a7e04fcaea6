//! The actor that removes the expired snapshots and oplog of a replica set.

use std::sync::Arc;

use actix::{Actor, Context};
use headwater_backup::tasks::retention::RetentionWork;
use headwater_node::work::Fault;

use crate::deployment::ownership::Owned;
use crate::tree::{Place, Role, Steps, Supervised};

pub(crate) struct Retention(Steps<RetentionWork>);

impl Actor for Retention {
    type Context = Context<Self>;
}

impl Supervised for Retention {
    const NAME: &'static str = "retention";
    const ROLE: Role = Role::OfDeployment;
    type Given = Arc<Owned>;
    type Work = RetentionWork;

    async fn build(owned: Self::Given, place: &Arc<Place>) -> Result<Self, Fault> {
        let work = RetentionWork::new(owned.set.clone(), place.has_trouble());
        Ok(Retention(Steps::new(work, place)))
    }

    fn steps(&mut self) -> &mut Steps<RetentionWork> {
        &mut self.0
    }
}
