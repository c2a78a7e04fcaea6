//! Holds that the owner of a replica set places when it notices a loss at the source.

use std::collections::BTreeSet;

use headwater_cluster::{Command, Extent, Hold, HoldCause, State, Witness, holds};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::submit::submit;
use headwater_model::{DeploymentName, Feature, Namespace, Ts};
use headwater_point_in_time::naming::Pattern;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use serde::{Deserialize, Serialize};

use crate::loss::Loss;
use crate::replica_set::ReplicaSetContext;

/// Something that users must know of, with the last point in time before it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The last point in time before it.
    pub before: Ts,
    /// Its kind.
    pub cause: HoldCause,
    /// What happened, for users.
    pub reason: String,
    /// See [`Hold::extent`].
    pub extent: Option<Extent>,
}

impl Event {
    /// An event that no counts have shown.
    pub fn new(before: Ts, cause: HoldCause, reason: String) -> Event {
        Event {
            before,
            cause,
            reason,
            extent: None,
        }
    }

    /// A loss in the counts of `witness`.
    pub fn of_loss(Loss { before, until, reason }: Loss, witness: Witness) -> Event {
        Event {
            extent: Some(Extent { until, witness }),
            ..Event::new(before, HoldCause::Loss, reason)
        }
    }

    /// Places its hold, so that everything up to `before` can still be restored in spite of what happened after it.
    pub async fn record(&self, ctx: &NodeContext, name: &DeploymentName) -> Result<(), RequestError> {
        let has_extents = ctx.control.state().has(Feature::LossExtents);
        let hold = Hold {
            at: self.before,
            window_hours: 0,
            cause: self.cause,
            reason: self.reason.clone(),
            placed_ms: ctx.now_ms(),
            released_ms: None,
            extent: if has_extents { self.extent.clone() } else { None },
        };

        let name = name.clone();
        submit(&ctx.control, Command::PlaceHold { name, hold }).await.map(drop)
    }
}

impl ReplicaSetContext {
    /// Records an event of this replica set. Fails only if a retry may help.
    pub async fn place_hold(&self, event: &Event) -> Result<(), RequestError> {
        let name = self.id.deployment();
        let mut event = event.clone();
        if self.state()?.sets_of(name).count() > 1 {
            event.reason = format!("{}: {}", self.id.set(), event.reason);
        }

        let reason = &event.reason;
        match event.record(&self.ctx, name).await {
            Err(error) if error.kind == RequestErrorKind::Unavailable => return Err(error),
            Err(error) => tracing::warn!(set = %self.id, "{reason}, and no hold could be placed: {}", error.message),
            Ok(()) if event.extent.is_some() => tracing::warn!(before = %event.before, "{reason}"),
            Ok(()) => {}
        }
        Ok(())
    }

    /// Whether a release before 0.6.0 has recorded a loss that may still go on at `at`.
    pub(crate) fn has_loss_of_older_release(&self, at: Ts) -> bool {
        let state = self.ctx.control.state();
        let holds = state.holds.get(self.id.deployment());
        let mut all = holds.into_iter().flat_map(|holds| holds.all.values());

        let is_near = |known: Ts| known < at && at.seconds() - known.seconds() <= self.ctx.tuning.loss.within_s;
        all.any(|hold| hold.cause == HoldCause::Loss && hold.extent.is_none() && is_near(hold.at))
    }

    /// Where to begin the search for the deployment's oldest open loss. Losses before `from` are ignored.
    pub fn search_for_loss(&self, from: Ts) -> Option<Ts> {
        let state = self.ctx.control.state();
        let losses = holds::losses(&state, self.id.deployment()).filter(|(_, hold)| hold.at >= from);
        losses.map(|(_, hold)| hold.search_from()).min()
    }

    /// The patterns of collections that users empty on purpose.
    pub fn purges(&self, state: &State) -> BTreeSet<String> {
        let holds = state.holds.get(self.id.deployment());
        holds.map_or_else(BTreeSet::new, |holds| holds.purges.clone())
    }
}

/// Whether a collection or its owner matches one of the patterns.
pub fn matcher(patterns: &BTreeSet<String>) -> impl Fn(&Namespace) -> bool + Send + Sync + 'static {
    let patterns: Vec<Pattern> = patterns.iter().filter_map(|text| Pattern::new(text).ok()).collect();
    move |namespace| patterns.iter().any(|pattern| pattern.selects(namespace))
}
