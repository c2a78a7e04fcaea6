//! Holds that the owner of a replica set places when it notices a loss at the source.

use std::collections::BTreeSet;

use headwater_cluster::{Command, Hold, HoldCause, State, holds};
use headwater_model::{Namespace, Ts};
use headwater_node::submit::submit;
use headwater_point::naming::Pattern;
use headwater_protocol::error::{RequestError, RequestErrorKind};

use crate::replica_set::ReplicaSetContext;

impl ReplicaSetContext {
    /// Places a hold, so that everything up to a point in time can still be restored in spite of what happened after it.
    /// Fails only if a retry may help.
    pub async fn place_hold(&self, at: Ts, cause: HoldCause, reason: &str) -> Result<(), RequestError> {
        let name = self.id.deployment();
        let state = self.state()?;
        let is_one_of_several = state.sets_of(name).count() > 1;
        let hold = Hold {
            at,
            window_hours: 0,
            cause,
            reason: if is_one_of_several {
                format!("{}: {reason}", self.id.set())
            } else {
                reason.to_owned()
            },
            placed_ms: self.ctx.host.clock.now_ms(),
            released_ms: None,
        };

        let command = Command::PlaceHold {
            name: name.clone(),
            hold,
        };
        match submit(&self.ctx.control, command).await {
            Err(error) if error.kind == RequestErrorKind::Unavailable => Err(error),
            Err(error) => {
                tracing::warn!(set = %self.id, "{reason}, and no hold could be placed: {}", error.message);
                Ok(())
            }
            Ok(_) => Ok(()),
        }
    }

    /// The last point in time before a loss that a hold already covers and that may still go on at `at`.
    pub(crate) fn known_loss(&self, at: Ts) -> Option<Ts> {
        let state = self.state().ok()?;
        let holds = &state.holds.get(self.id.deployment())?.all;
        let losses = holds.values().filter(|hold| hold.cause == HoldCause::Loss);
        let is_near = |known: &Ts| *known <= at && at.seconds() - known.seconds() <= self.ctx.tuning.loss.within_s;
        losses.map(|hold| hold.at).filter(is_near).max()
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
