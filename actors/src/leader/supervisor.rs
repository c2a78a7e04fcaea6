//! The supervisor of the leader's work. It exists for one term, so a new leader remembers nothing of an earlier one.

use std::sync::Arc;

use headwater_cluster::alerts::AlertInputs;
use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_host::Lane;
use headwater_second_copy::Copier;

use crate::leader::alert_monitor::AlertMonitor;
use crate::leader::audit_writer::AuditWriter;
use crate::leader::catalog_writer::CatalogWriter;
use crate::leader::feature_level::FeatureLevel;
use crate::leader::lock_keeper::LockKeeper;
use crate::leader::rotation_keeper::RotationKeeper;
use crate::leader::store_prober::StoreProber;
use crate::leader::time_keeper::TimeKeeper;
use crate::leader::trash_keeper::TrashKeeper;
use crate::node::{Node, Upcall};
use crate::tree::{ActorSlot, Child, Role, Subject, Supervised};

pub(crate) struct LeaderSupervisor {
    _actors: Vec<Child>,
}

impl Supervised for LeaderSupervisor {
    const NAME: &'static str = "leader supervisor";
    const ROLE: Role = Role::Vital;
    type Args = (Node, Upcall<AlertInputs>);
    type Shared = ();

    async fn build((node, survey): Self::Args, slot: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        let Node { ctx, leadership, .. } = &node;
        let mut actors = vec![
            slot.supervise(
                Lane::Control,
                Subject::Node,
                &leadership.scheduler,
                Arc::new(node.clone()),
            ),
            slot.supervise(
                Lane::Control,
                Subject::Node,
                &leadership.coordinator,
                (ctx.clone(), leadership.clone()),
            ),
            slot.supervise_timer::<FeatureLevel>(Lane::Control, (ctx.clone(), node.peers.clone(), leadership.clone())),
            slot.supervise_timer::<TimeKeeper>(Lane::Control, ctx.clone()),
            // These read every deployment or the whole trash, which would delay pings.
            slot.supervise_timer::<AlertMonitor>(Lane::Data(0), (ctx.clone(), node.peers.clone(), survey)),
            slot.supervise_timer::<CatalogWriter>(Lane::Data(1), ctx.clone()),
            slot.supervise_timer::<AuditWriter>(Lane::Data(1), ctx.clone()),
            slot.supervise_timer::<TrashKeeper>(Lane::Data(1), ctx.clone()),
            slot.supervise_timer::<RotationKeeper>(Lane::Data(1), ctx.clone()),
        ];

        if LockKeeper::is_needed(ctx) {
            actors.push(slot.supervise_timer::<LockKeeper>(Lane::Data(1), ctx.clone()));
        }
        for store in &ctx.tuning.probed_stores {
            actors.push(slot.supervise_timer::<StoreProber>(Lane::Data(1), (ctx.clone(), store.clone())));
        }
        for target in Copier::needed(ctx) {
            actors.push(slot.supervise_timer::<Copier>(Lane::Data(0), (ctx.clone(), target)));
        }
        Ok(LeaderSupervisor { _actors: actors })
    }
}

impl Work for LeaderSupervisor {
    /// Its actors never change. The step shows that the supervisor runs.
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        Ok(NextStep::Idle)
    }
}
