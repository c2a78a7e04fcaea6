//! The leader's check of the first store: it writes the markers, and records and ends disagreements.
//!
//! A disagreement ends by itself when a check finds no difference any more, or when a user *reclaims* the store, which accepts it
//! as it is. Until then, neither markers nor catalogs are written. The header of `history.rs` explains markers.

use headwater_cluster::State;
use headwater_cluster::history::{DisagreementKind, EPOCH_GAP, StoreName};
use headwater_cluster::integrity::CheckKind;
use headwater_model::{Epoch, Feature};
use headwater_store::fence::Fence;
use headwater_store::layout::prefix;
use headwater_store::markers::{self, KNOCK_ANSWERED_WITHIN};
use headwater_store::objects::StoreError;
use headwater_store::{catalog, ownership};
use serde::Deserialize;
use tokio::time::Instant;

use super::marking::Marking;
use super::{RECENT, agrees, is_disputed};
use crate::context::NodeContext;
use crate::encryption::Location;
use crate::submit::ask_checks;

/// What the leader remembers of the first store's history.
pub struct FirstStoreHistory {
    marking: Marking,
    /// When a recorded disagreement was last examined.
    examined: Option<Instant>,
}

impl Default for FirstStoreHistory {
    fn default() -> Self {
        FirstStoreHistory {
            marking: Marking::new(StoreName::First),
            examined: None,
        }
    }
}

/// The only field of a catalog that is needed here.
#[derive(Deserialize)]
struct CatalogEpoch {
    last_epoch: Epoch,
}

/// An epoch above all that another history can have used in the store.
async fn above_foreign_epochs(ctx: &NodeContext, state: &State) -> Result<Epoch, StoreError> {
    let objects = ctx.objects.as_ref();
    let mut highest = state.last_epoch;
    if let Some(newest) = catalog::list(objects).await?.first() {
        match catalog::read::<CatalogEpoch>(objects, *newest).await {
            Err(StoreError::Damaged { .. }) => {}
            read => highest = highest.max(read?.last_epoch),
        }
    }

    for set in state.replica_sets.keys() {
        let location = Location::of(state, set)?;
        highest = highest.max(Fence::highest(objects, &prefix(&location.id)).await?);
    }
    Ok(Epoch(highest.0.saturating_add(EPOCH_GAP)))
}

impl FirstStoreHistory {
    /// Does what is due. With `precedes_catalog` a marker is due, so that no catalog is newer than the last marker. Returns
    /// whether that catalog may be written.
    pub async fn tend(&mut self, ctx: &NodeContext, precedes_catalog: bool) -> Result<bool, StoreError> {
        let state = ctx.control.state();
        let objects = ctx.objects.as_ref();
        if !state.has(Feature::HistoryMarkers) {
            return Ok(precedes_catalog && agrees(ctx, RECENT).await?);
        }

        let is_reclaimed = state.history.is_reclaimed(&StoreName::First);
        let is_due = if is_disputed(&state) {
            is_reclaimed || self.examined.is_none_or(|at| at.elapsed() >= RECENT)
        } else {
            precedes_catalog || self.marking.is_due(objects).await?
        };
        // The store guard handles a store without this cluster's claim. Nothing is written where no volume is mounted.
        if !is_due || ownership::owner(objects).await?.as_ref() != Some(&state.cluster) {
            return Ok(false);
        }

        self.examined = Some(Instant::now());
        if is_reclaimed {
            self.marking.accept(ctx, objects, Epoch::default()).await?;
        }

        let finding = self.marking.check(ctx, objects).await?;
        let recorded = state
            .history
            .disagreement(&StoreName::First)
            .map(|recorded| recorded.kind);
        match (finding.difference, recorded) {
            // Without markers, the proof was a catalog with an index beyond the Raft log. The log may merely have grown past it
            // since.
            (None, Some(DisagreementKind::StoreAhead)) if finding.markers.is_empty() => return Ok(false),
            (None, _) => {}
            // The recorded other writer explains why the store is ahead.
            (Some(DisagreementKind::StoreAhead), Some(DisagreementKind::OtherWriter)) => return Ok(false),
            (Some(kind), _) if Some(kind) == recorded => return Ok(false),
            (Some(kind), _) => return self.dispute(ctx, kind).await.map(|()| false),
        }

        self.marking.settle(ctx).await?;
        if recorded.is_some() {
            // The control state may name backups that this store never had.
            ask_checks(ctx, CheckKind::Structure).await;
            // Owners that were running have continued the oplog after slices that are gone. Only reading it shows that.
            ask_checks(ctx, CheckKind::Data).await;
        }
        self.marking.write(ctx, objects, &finding).await?;
        Ok(true)
    }

    /// Records a disagreement. A store that is ahead may have another cluster at work, so that is asked first.
    async fn dispute(&self, ctx: &NodeContext, kind: DisagreementKind) -> Result<(), StoreError> {
        *ctx.history_checked.lock() = None;
        let objects = ctx.objects.as_ref();
        let token = ctx.host.entropy.number();
        if kind == DisagreementKind::StoreAhead && markers::has_writer(objects, token, KNOCK_ANSWERED_WITHIN).await? {
            // Higher epochs would lock that cluster out.
            return self
                .marking
                .dispute(ctx, DisagreementKind::OtherWriter, Epoch::default())
                .await;
        }

        let epoch = above_foreign_epochs(ctx, &ctx.control.state()).await?;
        self.marking.dispute(ctx, kind, epoch).await
    }
}
