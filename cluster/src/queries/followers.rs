//! Which followers there are, and which loss each must not pass.

use headwater_model::{DeploymentName, Ts};

use super::holds;
use crate::records::followers::{Following, Milestone};
use crate::records::holds::{Hold, HoldCause, Witness};
use crate::records::restores::{Restore, RestoreState};
use crate::state::State;

/// The followers that run or have failed, with their numbers. Nobody has cancelled them, so users still count on their targets.
pub fn current(state: &State) -> impl Iterator<Item = (u64, &Restore, &Following)> {
    state.restores.iter().filter_map(|(id, restore)| {
        let following = restore.following.as_ref()?;
        let is_current = matches!(restore.state, RestoreState::Running | RestoreState::Failed)
            && state.deployments.contains_key(restore.replica_set.deployment());
        is_current.then_some((*id, restore, following))
    })
}

/// The age of a point in time, in seconds.
pub fn age_s(at: Ts, now_ms: i64) -> u64 {
    u64::try_from(now_ms / 1000 - i64::from(at.seconds())).unwrap_or(0)
}

impl Following {
    /// The earliest loss that no user has accepted, with the number of its hold.
    pub fn loss<'a>(&self, state: &'a State, name: &DeploymentName) -> Option<(u64, &'a Hold)> {
        holds::losses(state, name)
            .filter(|(_, hold)| self.heeds(hold) && !self.accepted_losses.contains(&hold.at))
            .min_by_key(|(_, hold)| hold.at)
    }

    /// The losses that a user has accepted for this follower, or for all by releasing their holds.
    pub fn accepted<'a>(&self, state: &'a State, name: &DeploymentName) -> Vec<&'a Hold> {
        let all = state.holds.get(name).into_iter().flat_map(|holds| holds.all.values());
        let losses = all.filter(|hold| hold.cause != HoldCause::User && self.heeds(hold));
        losses
            .filter(|hold| !hold.is_active() || self.accepted_losses.contains(&hold.at))
            .collect()
    }

    /// What another follower has found concerns only the collections of that one.
    fn heeds(&self, hold: &Hold) -> bool {
        match hold.witness() {
            Some(Witness::Follower(mark)) => Some(*mark) == self.mark,
            _ => true,
        }
    }

    /// Why follower `id` waits for a user, with the choices; `None` unless it is as close to a loss as it can get.
    pub fn pause(&self, id: u64, state: &State, name: &DeploymentName) -> Option<String> {
        if self.promotion.is_some() {
            return None;
        }

        let (_, loss) = self.loss(state, name)?;
        let is_closest = self.milestone == Some(Milestone::BeforeLoss(loss.at));
        let at = self.at.filter(|at| *at >= loss.at || is_closest)?;

        let place = if at <= loss.at { "before" } else { "after" };
        Some(format!(
            "it has paused {place} a loss at the source. To use the data from before the loss, run \
             `headwater promote {name} --restore {id} --at {}`. To let the target lose them too, run `headwater restores resume {id}`",
            loss.at.min(at)
        ))
    }

    /// By how many seconds the target is older than the delay and the interval explain.
    pub fn lateness_s(&self, now_ms: i64) -> Option<u64> {
        let expected_s = self.delay_s.saturating_add(self.every_s);
        Some(age_s(self.at?, now_ms).saturating_sub(expected_s))
    }
}
