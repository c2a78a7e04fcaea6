//! Continues with a store that was set back, and takes a copy back from another cluster.

use std::time::Duration;

use headwater_cluster::Command;
use headwater_cluster::history::{DisagreementKind, HistoryCommand, StoreName, describe};
use headwater_daemon_context::error::not_found;
use headwater_daemon_context::submit::submit;
use headwater_protocol::copies::{ReclaimRequest, Reclaimed};
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_second_copy::has_writer;

use crate::Cluster;

/// The leader looks at each store every five seconds, and then needs a few requests.
const RECLAIMED_WITHIN: Duration = Duration::from_secs(40);

impl Cluster {
    /// Asks the leader to continue with a store as it is, and waits until it has done that.
    pub async fn reclaim(&self, request: ReclaimRequest) -> Result<Reclaimed, RequestError> {
        let ctx = &self.ctx;
        let state = self.ctx.control.state();
        let target = request.copy.as_ref().map(|name| {
            let target = ctx.tuning.copies.iter().find(|copy| copy.name == *name);
            target.ok_or_else(|| not_found("copy", name))
        });
        let target = target.transpose()?;
        let store = request.copy.map_or(StoreName::First, StoreName::Copy);

        let Some(disagreement) = state.history.disagreement(&store) else {
            return Ok(Reclaimed { changed: false });
        };

        let conflict = |message: String| Err(RequestError::new(RequestErrorKind::Conflict, message));
        match target {
            _ if disagreement.kind == DisagreementKind::StoreBehind => {}
            // The primary store is not just behind. If this cluster went on, a groom would delete every snapshot that it
            // does not know.
            None => return conflict(describe(&state, &store, disagreement.kind)),
            Some(target) if !request.force && has_writer(ctx, target).await? => {
                let name = &target.name;
                return conflict(format!(
                    "another cluster still writes to copy {name}, and nothing was changed: stop its daemons, or take the \
                     copy from it with `headwater store reclaim --copy {name} --force`"
                ));
            }
            Some(_) => {}
        }

        submit(&ctx.control, Command::History(store.clone(), HistoryCommand::Reclaim)).await?;
        let mut states = ctx.control.watch();
        let settled = states.wait_for(|state| state.history.disagreement(&store).is_none());
        match tokio::time::timeout(RECLAIMED_WITHIN, settled).await {
            Ok(Ok(_)) => Ok(Reclaimed { changed: true }),
            _ => conflict(
                "the leader cannot use that store yet, and keeps trying: `headwater status` shows why".to_owned(),
            ),
        }
    }
}
