//! The actor that measures the directories that this daemon writes to. The others learn the result when they ping it.

use std::sync::Arc;
use std::time::Duration;

use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_host::real::adjust_ballast;

use crate::node::failure_detector::Peers;
use crate::tree::{ActorSlot, Role, Supervised};

/// Disks take minutes to fill, even at the quickest.
const MEASURE_EVERY: Duration = Duration::from_secs(10);

pub(crate) struct DiskMonitor(Arc<Peers>);

impl Supervised for DiskMonitor {
    const NAME: &'static str = "disk monitor";
    const ROLE: Role = Role::Auxiliary;
    type Args = Arc<Peers>;
    type Shared = ();

    async fn build(peers: Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(DiskMonitor(peers))
    }
}

impl Work for DiskMonitor {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let DiskMonitor(peers) = self;
        let ctx = &peers.member.ctx;
        if let Some(directory) = ctx.tuning.ballast_directory.clone() {
            ctx.host.blocking(move || adjust_ballast(&directory)).await;
        }

        if let Some(measure) = ctx.tuning.directories.0.clone() {
            // In a blocking task, since a file system on the network may take long.
            let directories = ctx.host.blocking(move || measure()).await;
            peers.own_directories.send_replace(directories);
        }
        Ok(NextStep::After(MEASURE_EVERY))
    }
}
