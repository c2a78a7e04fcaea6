//! The leader's markers in one store. Write order: comparison, command that issues the marker, object, command that confirms it.

use std::time::Duration;

use bytes::Bytes;
use headwater_cluster::history::{Disagreement, DisagreementKind, HistoryCommand, StoreName};
use headwater_cluster::{Command, Response};
use headwater_model::{Epoch, Feature, limits};
use headwater_store::layout;
use headwater_store::markers::{self, KNOCK_HEARD_WITHIN, Marker};
use headwater_store::objects::{Objects, StoreError};
use tokio::time::Instant;

use super::{Finding, compare};
use crate::context::NodeContext;

/// How far new markers begin above those of another history, whose leader may still write a few.
const MARKER_GAP: u64 = 1000;

/// Writes the markers of one store, for one leader.
pub struct Marking {
    store: StoreName,
    /// The token of a marker that is not confirmed yet. If its write fails, as in a full store, the next attempt uses the same
    /// token, and so need not issue another marker.
    pending: Option<u64>,
    /// When the last marker was written; `None` makes one due.
    last_write: Option<Instant>,
    last_knock_check: Option<Instant>,
    /// The contents of the last knock that was seen, so that each is answered once.
    answered_knock: Option<Bytes>,
}

impl Marking {
    /// Starts without memory, so a marker is due.
    pub fn new(store: StoreName) -> Marking {
        Marking {
            store,
            pending: None,
            last_write: None,
            last_knock_check: None,
            answered_knock: None,
        }
    }

    /// The store that it marks.
    pub fn store(&self) -> &StoreName {
        &self.store
    }

    /// Only a leader succeeds, and its control state is current afterwards.
    async fn submit(&self, ctx: &NodeContext, command: HistoryCommand) -> Result<(), StoreError> {
        match ctx.control.submit(Command::History(self.store.clone(), command)).await {
            Ok(Response::Refused { message, .. }) => Err(StoreError::unavailable("the control state", message)),
            answer => answer
                .map(drop)
                .map_err(|error| StoreError::unavailable("the control state", error)),
        }
    }

    /// Whether the last marker is old, or another process has *knocked*: it has written an object to ask whether this cluster
    /// runs, and a new marker is the answer.
    pub async fn is_due(&mut self, objects: &dyn Objects) -> Result<bool, StoreError> {
        if self
            .last_knock_check
            .is_none_or(|at| at.elapsed() >= KNOCK_HEARD_WITHIN / 2)
        {
            let knock = markers::last_knock(objects).await?;
            self.last_knock_check = Some(Instant::now());
            if knock.is_some() && knock != self.answered_knock {
                self.answered_knock = knock;
                self.last_write = None;
            }
        }

        let interval = Duration::from_secs(limits::MARKER_INTERVAL_SECONDS);
        Ok(self.last_write.is_none_or(|at| at.elapsed() >= interval))
    }

    /// Compares the store with the control state. A difference is checked again with a state that is known to be current.
    pub async fn check(&self, ctx: &NodeContext, objects: &dyn Objects) -> Result<Finding, StoreError> {
        let finding = compare(ctx, objects, &self.store).await?;
        if finding.difference.is_none() || !ctx.control.state().has(Feature::HistoryMarkers) {
            return Ok(finding);
        }

        // This node may have lost the lead to one that wrote the marker, and may not know that yet.
        // A command without any effect finds that out.
        self.submit(ctx, HistoryCommand::Written { number: 0 }).await?;
        compare(ctx, objects, &self.store).await
    }

    /// Writes a marker, after a check without a difference.
    pub async fn write(
        &mut self,
        ctx: &NodeContext,
        objects: &dyn Objects,
        checked: &Finding,
    ) -> Result<(), StoreError> {
        if !ctx.control.state().has(Feature::HistoryMarkers) {
            return Ok(());
        }

        let token = *self.pending.get_or_insert_with(|| ctx.host.entropy.number());
        let issued = || {
            let state = ctx.control.state();
            let mut issued = state.history.stores.get(&self.store)?.issued.iter();
            let (number, _) = issued.find(|(_, other)| **other == token)?;
            Some(Marker {
                cluster: state.cluster.clone(),
                number: *number,
                token,
            })
        };
        if issued().is_none() {
            self.submit(ctx, HistoryCommand::Issue { token }).await?;
        }

        let marker =
            issued().ok_or_else(|| StoreError::unavailable(layout::MARKERS, "another leader has taken over"))?;
        markers::write(objects, &marker, &checked.markers).await?;
        self.submit(ctx, HistoryCommand::Written { number: marker.number })
            .await?;

        self.pending = None;
        self.last_write = Some(Instant::now());
        Ok(())
    }

    /// Records a disagreement, unless one of its kind is recorded.
    pub async fn dispute(
        &self,
        ctx: &NodeContext,
        kind: DisagreementKind,
        last_foreign_epoch: Epoch,
    ) -> Result<(), StoreError> {
        let recorded_kind = ctx
            .control
            .state()
            .history
            .disagreement(&self.store)
            .map(|known| known.kind);
        if recorded_kind == Some(kind) {
            return Ok(());
        }

        let found = Disagreement {
            kind,
            since_ms: ctx.now_ms(),
            last_foreign_epoch,
        };
        self.submit(ctx, HistoryCommand::SetDisagreement(Some(found))).await
    }

    /// Ends a disagreement whose cause is gone, as when the right store is back.
    pub async fn settle(&self, ctx: &NodeContext) -> Result<(), StoreError> {
        match ctx.control.state().history.disagreement(&self.store) {
            Some(_) => self.submit(ctx, HistoryCommand::SetDisagreement(None)).await,
            None => Ok(()),
        }
    }

    /// Accepts the store as it is, with whatever another history has written. New markers begin well above those in it.
    pub async fn accept(
        &mut self,
        ctx: &NodeContext,
        objects: &dyn Objects,
        last_epoch: Epoch,
    ) -> Result<(), StoreError> {
        let listed = markers::list(objects).await?;
        let state = ctx.control.state();
        let own = listed.iter().filter(|marker| marker.cluster == state.cluster);
        let newest = own
            .map(|marker| marker.number)
            .fold(state.history.last_marker, u64::max);
        let last_marker = newest.saturating_add(MARKER_GAP);

        *self = Marking::new(self.store.clone());
        self.submit(
            ctx,
            HistoryCommand::Accept {
                last_marker,
                last_epoch,
            },
        )
        .await
    }
}
