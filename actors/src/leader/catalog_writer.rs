//! The actor that keeps the catalog in the store up to date, so that a cluster can be recovered from the store alone. Before
//! each catalog, and every minute, it checks that the store has this cluster's history.

use std::sync::Arc;
use std::time::Duration;

use headwater_cluster_recovery::catalog::writer::WrittenCatalog;
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::work::{NextStep, Work, WorkError};

use crate::tree::{ActorSlot, Role, Supervised};

/// How often the state is checked. Changes within this time go into one catalog. Large clusters wait longer, since a check
/// copies every record.
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct CatalogWriter {
    ctx: NodeContext,
    written: WrittenCatalog,
}

impl Supervised for CatalogWriter {
    const NAME: &'static str = "catalog writer";
    const ROLE: Role = Role::Auxiliary;
    const FIRST_STEP_AFTER: Duration = CHECK_EVERY;
    type Args = NodeContext;
    type Shared = ();

    async fn build(ctx: Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        let written = WrittenCatalog::default();
        Ok(CatalogWriter { ctx, written })
    }
}

impl Work for CatalogWriter {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        Ok(match self.written.update(&self.ctx).await {
            Ok(()) => NextStep::After(CHECK_EVERY * self.ctx.upkeep_intervals()),
            Err(error) => NextStep::Retry(
                CHECK_EVERY,
                format!("cannot write the catalog to the store; trying again: {error}"),
            ),
        })
    }
}
