//! Limits the memory for calls of other daemons until the caller is verified. A call has a *seal*, an authentication code that is
//! made with the cluster's key. It covers the body, so the whole body must be read first. Callers without that key must neither
//! fill the memory nor use up the budget of the cluster's nodes.
//!
//! Short calls need no budget, so votes, heartbeats and pings always get through; with all connections in use they take 64 MiB. A
//! valid seal proves that there is a node at the caller's address, and longer calls from such addresses have a budget of their
//! own.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use headwater_model::limits;
use headwater_protocol::internal::KIND_JOIN;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::ApiError;

/// The largest call, which contains the whole control state.
const CALL_MAX_BYTES: usize = limits::CONTROL_STATE_MAX_BYTES + limits::MIB;
/// The largest call from an address without a known node. It contains a frame.
const UNVERIFIED_MAX_BYTES: usize = limits::FRAME_MAX_BYTES + limits::MIB;
/// Calls up to this length need no budget. Everything that a node sends before its first long call is shorter.
const SHORT_MAX_BYTES: usize = 64 << 10;
/// The most addresses that are remembered. Beyond that all are forgotten, and the next pings add the nodes again.
const VERIFIED_MAX: usize = 4 * limits::NODES_MAX;

/// A part of the memory budget, released when dropped.
pub(crate) type BodyPermit = OwnedSemaphorePermit;

/// The known callers and the memory budgets; shared by all workers of a process.
pub(crate) struct BodyBudget {
    /// Addresses from which a call with a valid seal came.
    verified: Mutex<BTreeSet<IpAddr>>,
    /// The budget for calls from known addresses, in MiB.
    nodes: Arc<Semaphore>,
    /// The budget for all other calls, in MiB.
    unauthenticated: Arc<Semaphore>,
}

impl Default for BodyBudget {
    fn default() -> Self {
        BodyBudget {
            verified: Mutex::default(),
            nodes: Arc::new(Semaphore::new(2 * mib(CALL_MAX_BYTES))),
            unauthenticated: Arc::new(Semaphore::new(2 * mib(UNVERIFIED_MAX_BYTES))),
        }
    }
}

impl BodyBudget {
    /// The most bytes that a call may have.
    pub(crate) fn limit(&self, from: Option<IpAddr>, kind: u8) -> usize {
        match kind {
            KIND_JOIN => SHORT_MAX_BYTES,
            _ if self.is_verified(from) => CALL_MAX_BYTES,
            _ => UNVERIFIED_MAX_BYTES,
        }
    }

    /// Waits until the budget allows a call of this length; `None` if it needs no budget.
    pub(crate) async fn reserve(&self, from: Option<IpAddr>, length: usize) -> Result<Option<BodyPermit>, ApiError> {
        if length <= SHORT_MAX_BYTES {
            return Ok(None);
        }

        let budget = if self.is_verified(from) {
            &self.nodes
        } else {
            &self.unauthenticated
        };
        let permit = budget.clone().acquire_many_owned(mib(length) as u32).await;
        permit.map(Some).map_err(|_| ApiError::still_starting())
    }

    /// Records that a call with a valid seal came from this address.
    pub(crate) fn record_verified(&self, from: Option<IpAddr>) {
        let Some(from) = from else { return };
        let mut verified = self.verified.lock();
        if verified.len() >= VERIFIED_MAX && !verified.contains(&from) {
            verified.clear();
        }
        verified.insert(from);
    }

    fn is_verified(&self, from: Option<IpAddr>) -> bool {
        let verified = self.verified.lock();
        from.is_some_and(|from| verified.contains(&from))
    }
}

const fn mib(bytes: usize) -> usize {
    bytes.div_ceil(limits::MIB)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const NODE: Option<IpAddr> = Some(IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1)));
    const STRANGER: Option<IpAddr> = Some(IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2)));
    const RAFT: u8 = 1;

    fn callers() -> BodyBudget {
        let callers = BodyBudget::default();
        callers.record_verified(NODE);
        callers
    }

    fn reserve(callers: &BodyBudget, from: Option<IpAddr>, length: usize) -> Option<Option<BodyPermit>> {
        callers
            .reserve(from, length)
            .now_or_never()
            .map(|permit| permit.ok().unwrap())
    }

    #[test]
    fn strangers_that_take_all_they_get_keep_no_node_out() {
        let callers = callers();
        let held: Vec<_> = std::iter::from_fn(|| reserve(&callers, STRANGER, UNVERIFIED_MAX_BYTES)).collect();
        assert_eq!(held.len(), 2);
        assert!(reserve(&callers, STRANGER, limits::MIB).is_none(), "it waits");
        assert!(reserve(&callers, None, limits::MIB).is_none(), "it waits");
        assert!(reserve(&callers, NODE, CALL_MAX_BYTES).unwrap().is_some());
        assert!(
            reserve(&callers, STRANGER, SHORT_MAX_BYTES).unwrap().is_none(),
            "a vote needs no free place"
        );
        drop(held);
        assert!(reserve(&callers, STRANGER, limits::MIB).unwrap().is_some());
    }

    #[test]
    fn only_a_node_may_send_a_whole_control_state_and_a_join_request_must_be_short() {
        let callers = callers();
        assert_eq!(callers.limit(NODE, RAFT), CALL_MAX_BYTES);
        assert_eq!(callers.limit(STRANGER, RAFT), UNVERIFIED_MAX_BYTES);
        assert_eq!(callers.limit(None, RAFT), UNVERIFIED_MAX_BYTES);
        assert_eq!(callers.limit(NODE, KIND_JOIN), SHORT_MAX_BYTES);
    }

    #[test]
    fn addresses_that_come_and_go_do_not_pile_up() {
        let callers = callers();
        for n in 0..10_000_u32 {
            let from = Some(IpAddr::V4((0x0b00_0000 + n).into()));
            callers.record_verified(from);
            assert!(callers.is_verified(from));
        }
        assert!(callers.verified.lock().len() <= VERIFIED_MAX);
    }
}
