//! Offers an entry to the leader until it accepts it.
//!
//! openraft refuses to write unless a majority has answered a call that was sent within the lease. That is never so after a slow
//! flush, or just after an election. Neither does it change the members before the leader's first entry is committed. Both pass with
//! the next heartbeat, and neither is a reason to look for another leader.

use std::time::Duration;

use openraft::errors::{ChangeMembershipError, ClientWriteError, ForwardReason, RaftError};
use openraft::raft::ClientWriteResponse;
use tokio::time::sleep;

use super::TypeConfig;

/// The pause before an entry is offered again.
const OFFER_PAUSE: Duration = Duration::from_millis(20);

pub(crate) type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;
pub(crate) type WriteResult = Result<ClientWriteResponse<TypeConfig>, WriteError>;

/// Repeats `write` while it comes too early. On a leader that is cut off, that is for ever, so the caller sets a time limit.
pub(crate) async fn until_accepted<F: Future<Output = WriteResult>>(write: impl Fn() -> F) -> WriteResult {
    loop {
        match write().await {
            Err(RaftError::APIError(error)) if is_too_early(&error) => sleep(OFFER_PAUSE).await,
            result => return result,
        }
    }
}

fn is_too_early(error: &ClientWriteError<TypeConfig>) -> bool {
    match error {
        ClientWriteError::ForwardToLeader(to) => to.reason == ForwardReason::LeaseExpired,
        ClientWriteError::ChangeMembershipError(ChangeMembershipError::UncommittedLeaderLog(_)) => true,
        // The entry was made from metrics that did not show the newest membership yet.
        ClientWriteError::PreconditionFailed(_) => true,
        _ => false,
    }
}
