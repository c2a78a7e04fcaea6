//! Whether this agent can stream a source, so that the leader can give the lease to one that can.
//!
//! A stream shows its failures here. The service then orders this agent and the standbys to *probe* the source: to connect as a
//! stream does, without opening one.

use std::sync::Arc;
use std::time::Duration;

use headwater_host::ability::{AbilityWatch, PROBE_EVERY};
use headwater_protocol::agent::StreamProblem;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::access;
use crate::context::StreamError;
use crate::finder::SourceFinder;
use crate::stream::set_of;

/// The limit for a probe. The driver needs 10 s to report that no server answers, for the connection string and again for the
/// members that were last seen.
const PROBE_TIMEOUT: Duration = Duration::from_secs(24);

/// What the stream and the probes of one replica set have shown. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SourceWatch(pub(crate) Arc<Mutex<AbilityWatch>>);

impl SourceWatch {
    /// Records the present problem of the stream, or that it has none.
    pub(crate) fn record(&self, problem: Option<&StreamProblem>) {
        let mut watch = self.0.lock();
        match problem {
            Some(StreamProblem::Unreachable { detail }) => watch.work_failed(detail),
            // A source usually refuses every agent alike, but a certificate or a role of the machine may be missing.
            Some(StreamProblem::Refused { .. }) => watch.doubt(),
            // The source answers, and a new initial sync follows.
            Some(StreamProblem::OplogLost { .. }) | None => watch.work_succeeded(),
        }
    }
}

/// Probes a source without end. To stop it, drop the future.
pub(crate) async fn probe_regularly(mut finder: SourceFinder, watch: SourceWatch) -> ! {
    loop {
        let began = Instant::now();
        let failure = match timeout(PROBE_TIMEOUT, probe(&mut finder)).await {
            Ok(Ok(())) => None,
            Ok(Err(StreamError::Fault(StreamProblem::Unreachable { detail }) | StreamError::Reopen(detail))) => {
                Some(detail)
            }
            Ok(Err(StreamError::Fault(problem))) => Some(problem.to_string()),
            Err(_) => Some(format!("no answer within {} s", PROBE_TIMEOUT.as_secs())),
        };

        match failure {
            Some(reason) => watch.0.lock().probe_failed(began, &reason),
            None => watch.0.lock().probe_passed(),
        }
        sleep(PROBE_EVERY).await;
    }
}

async fn probe(finder: &mut SourceFinder) -> Result<(), StreamError> {
    let (source, node, hello) = finder.find().await?;
    // Checkpoints, and the question what a majority has confirmed, need the primary.
    source.primary_or_only_member().await?;
    if !hello.router {
        set_of(&node, &hello, &finder.order().uri).await?;
        access::require_oplog(&node).await?;
    }
    Ok(())
}
