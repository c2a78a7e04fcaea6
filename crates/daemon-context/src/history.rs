//! Checks whether the control state and a store share one history. The same cluster id does not prove that: either may have been
//! set back, or cloned.
//! The proof is a *marker*: a random token that the leader records in the control state, and then writes to the store. An unknown
//! marker shows that the store is ahead, and a missing one that it was set back.
//!
//! Every daemon asks [`agrees`] before it deletes anything, and [`require_writable`] before it opens a replica set. The leader
//! writes the markers that make the check possible ([`marking`]), and records what it finds in the first store ([`first_store`]).

pub mod first_store;
pub mod marking;

use std::time::Duration;

use headwater_cluster::State;
use headwater_cluster::history::{DisagreementKind, Listing, StoreName, describe, judge};
use headwater_model::Feature;
use headwater_store::catalog;
use headwater_store::layout;
use headwater_store::markers::{self, Marker};
use headwater_store::objects::{Objects, StoreError};
use tokio::time::{Instant, sleep};

use crate::context::NodeContext;
use crate::work::WorkError;

/// How old a check may be for deletions that follow from the control state alone. It spares a daemon with many replica sets a
/// listing for each.
pub const RECENT: Duration = Duration::from_secs(10);
/// How long a node that may lag behind the leader waits for the commands that explain what it found: many Raft heartbeats.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(2);
const COMPARE_EVERY: Duration = Duration::from_millis(100);

/// What a store shows now.
pub struct Finding {
    /// The recent markers, and those of former clusters.
    pub markers: Vec<Marker>,
    /// The difference to this node's control state. On a node that lags it is no proof yet.
    pub difference: Option<DisagreementKind>,
}

/// Lists a store, and compares it with the control state of this node.
pub(crate) async fn compare(
    ctx: &NodeContext,
    objects: &dyn Objects,
    store: &StoreName,
) -> Result<Finding, StoreError> {
    let before = ctx.control.state();
    let written_before = before.history.written(store);
    let known = before.history.stores.get(store);
    let oldest = known.and_then(|known| known.issued.keys().next().copied());
    let markers = markers::list_from(objects, &before.cluster, oldest.unwrap_or(0)).await?;

    let own = markers.iter().filter(|marker| marker.cluster == before.cluster);
    let own: Vec<_> = own.map(|marker| (marker.number, marker.token)).collect();
    let catalogs = if own.is_empty() {
        catalog::list(objects).await?
    } else {
        Vec::new()
    };
    let listing = Listing {
        written_before,
        markers: own,
        has_catalogs: !catalogs.is_empty(),
    };

    // A store of an earlier release has no markers, but the names of its catalogs have the index of the log.
    let newest = if *store == StoreName::First {
        catalogs.first().filter(|name| name.recoveries == before.recoveries)
    } else {
        None
    };

    // The store also looks ahead on a node that lags, so that difference counts only if it lasts.
    let deadline = Instant::now() + CAUGHT_UP_WITHIN;
    loop {
        let is_ahead = newest.is_some_and(|name| name.index > ctx.control.figures().applied);
        let difference = judge(&ctx.control.state().history, store, &listing);
        let difference = difference.or(is_ahead.then_some(DisagreementKind::StoreAhead));
        if difference != Some(DisagreementKind::StoreAhead) || Instant::now() >= deadline {
            return Ok(Finding { markers, difference });
        }
        sleep(COMPARE_EVERY).await;
    }
}

/// Whether the leader has recorded a disagreement with the first store.
pub fn is_disputed(state: &State) -> bool {
    state.history.disagreement(&StoreName::First).is_some()
}

/// Whether the control state and the first store share one history, by a check that is younger than `age`.
pub async fn agrees(ctx: &NodeContext, age: Duration) -> Result<bool, StoreError> {
    let began = Instant::now();
    let checked = *ctx.history_checked.lock();
    if is_disputed(&ctx.control.state()) {
        return Ok(false);
    }
    if checked.is_some_and(|at| began.saturating_duration_since(at) < age) {
        return Ok(true);
    }

    let finding = compare(ctx, ctx.objects.as_ref(), &StoreName::First).await?;
    let agrees = finding.difference.is_none();
    *ctx.history_checked.lock() = agrees.then_some(began);
    Ok(agrees)
}

/// Fails unless [`agrees`] by a recent check.
pub async fn require_agreement(ctx: &NodeContext) -> Result<(), WorkError> {
    let reason =
        "nothing is deleted while the control state and the store differ in their history; see `headwater alerts list`";
    if agrees(ctx, RECENT).await? {
        Ok(())
    } else {
        Err(WorkError::Retry(reason.to_owned()))
    }
}

/// Fails while an owner could fence a cluster that runs, or write under an epoch that another history has used.
pub async fn require_writable(ctx: &NodeContext) -> Result<(), StoreError> {
    let state = ctx.control.state();
    let first = StoreName::First;
    let reason = match state.history.disagreement(&first).map(|found| found.kind) {
        Some(kind @ DisagreementKind::OtherWriter) => describe(&state, &first, kind),
        // Below this level, no leader could end the wait.
        None if state.has(Feature::HistoryMarkers) && !agrees(ctx, Duration::MAX).await? => {
            "its history differs from that of the control state, and the leader is finding out why".to_owned()
        }
        _ => return Ok(()),
    };
    Err(StoreError::unavailable(layout::MARKERS, reason))
}
