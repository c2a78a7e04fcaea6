//! Decides what a follower does after an error. Pure.

use std::time::Duration;

use headwater_cluster::followers::Promotion;
use headwater_protocol::error::RequestError;
use tokio::time::Instant;

use crate::{FollowError, Phase};

/// An obstacle that the follower has established stops it at this attempt. Before that, it may be a race with expiry or an election.
const ATTEMPTS: u32 = 3;
/// A user waits for a promotion, so that ends if its target keeps failing for longer than an election and a restart take.
const PROMOTION_PATIENCE: Duration = Duration::from_secs(30);

/// Why a turn of the actor has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Setback {
    /// Between two steps, the control state, the store or another daemon gave no answer.
    #[error("{}", .0.message)]
    Daemon(RequestError),
    #[error(transparent)]
    Target(#[from] FollowError),
}

impl From<RequestError> for Setback {
    fn from(error: RequestError) -> Setback {
        Setback::Daemon(error)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reaction {
    /// Try again with the same connection.
    Wait,
    /// Check the target and claim it again.
    Reconnect,
    /// Fail, until a user resumes or promotes.
    Stop,
    /// The promotion has removed the mark, but its owner could not record that.
    Finish,
}

/// The errors since the last success.
#[derive(Default)]
pub(super) struct Setbacks {
    /// How many of them need a person.
    established: u32,
    /// When the target first failed the promotion.
    failing_since: Option<Instant>,
}

impl Setbacks {
    /// `phase` is that of the mark when this actor last saw it.
    pub fn react(
        &mut self,
        setback: &Setback,
        promotion: Option<Promotion>,
        phase: Option<Phase>,
        now: Instant,
    ) -> Reaction {
        let Setback::Target(error) = setback else {
            return Reaction::Wait;
        };
        // In this state the promotion itself may have removed the mark.
        let was_ending = promotion.is_some_and(|promotion| promotion.has_arrived)
            && phase.is_none_or(|phase| phase == Phase::Completing);

        match error {
            FollowError::NoMark if was_ending => Reaction::Finish,
            FollowError::NoMark | FollowError::Promoting => Reaction::Stop,
            FollowError::Interrupted(_) | FollowError::Fenced => Reaction::Reconnect,
            FollowError::Failing(_)
                if promotion.is_some() && now - *self.failing_since.get_or_insert(now) >= PROMOTION_PATIENCE =>
            {
                Reaction::Stop
            }
            FollowError::Failing(_) => Reaction::Reconnect,
            FollowError::Loss(_) => Reaction::Wait,
            // Unlike a promotion, a follower can go on to a later point.
            FollowError::NotYet(_) if promotion.is_none() => Reaction::Wait,
            FollowError::NotYet(_) | FollowError::Backup(_) | FollowError::Rejected(_) => {
                self.established += 1;
                match error {
                    _ if self.established >= ATTEMPTS => Reaction::Stop,
                    // A new claim would be that of the promotion, after which the target could not follow again.
                    FollowError::NotYet(_) => Reaction::Wait,
                    _ => Reaction::Reconnect,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use headwater_model::Ts;

    use super::Reaction::{Finish, Reconnect, Stop, Wait};
    use super::*;

    fn reactions(error: FollowError, has_arrived: Option<bool>) -> [Reaction; 3] {
        let promotion = has_arrived.map(|has_arrived| Promotion {
            at: Ts(1),
            verify: false,
            has_arrived,
            latest: None,
        });
        let setback = Setback::Target(error);
        let mut setbacks = Setbacks::default();
        let began = Instant::now();
        [0, 20, 86_400].map(|seconds| setbacks.react(&setback, promotion, None, began + Duration::from_secs(seconds)))
    }

    #[test]
    fn an_outage_is_waited_out_and_damage_stops() {
        assert_eq!(reactions(FollowError::Interrupted(String::new()), None), [Reconnect; 3]);
        assert_eq!(
            reactions(FollowError::Backup(String::new()), None),
            [Reconnect, Reconnect, Stop]
        );
        assert_eq!(reactions(FollowError::NotYet(String::new()), None), [Wait; 3]);
        assert_eq!(
            reactions(FollowError::NotYet(String::new()), Some(false)),
            [Wait, Wait, Stop]
        );
    }

    #[test]
    fn an_error_of_unknown_cause_ends_only_a_promotion() {
        let failing = || FollowError::Failing(String::new());
        assert_eq!(reactions(failing(), None), [Reconnect; 3]);
        assert_eq!(reactions(failing(), Some(false)), [Reconnect, Reconnect, Stop]);
    }

    #[test]
    fn a_missing_mark_is_a_success_only_at_the_end_of_a_promotion() {
        let first = |has_arrived| reactions(FollowError::NoMark, has_arrived)[0];
        assert_eq!([None, Some(false), Some(true)].map(first), [Stop, Stop, Finish]);

        let arrived = Some(Promotion {
            at: Ts(1),
            verify: true,
            has_arrived: true,
            latest: None,
        });
        let seen_in =
            |phase| Setbacks::default().react(&FollowError::NoMark.into(), arrived, Some(phase), Instant::now());
        assert_eq!([Phase::Promoting, Phase::Completing].map(seen_in), [Stop, Finish]);
    }
}
