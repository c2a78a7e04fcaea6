//! Chooses the next point in time of a follower.
//!
//! It is the newest restorable point that is old enough for the delay, that the heads have *watched* (checked for sudden
//! losses of data), and that does not lie after a loss which no user has accepted.

use futures::future::try_join_all;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_cluster::followers::Following;
use headwater_cluster::sharding::member_of;
use headwater_cluster::{Hold, HoldCause};
use headwater_model::{Incarnation, Phase, Ts};
use headwater_point_in_time::plan::{Restorable, restorable};
use headwater_protocol::admin::{At, RestoreRequest};
use headwater_protocol::error::RequestError;
use headwater_restorable::{Subject, inventory};

use super::Sources;
use crate::mark::Position;

/// Why a follower stays where it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    Loss,
    NothingNewer,
    Delay,
    Unwatched,
}

impl Obstacle {
    pub fn text(self) -> &'static str {
        match self {
            Obstacle::Loss => "waiting for a user, after a loss at the source",
            Obstacle::NothingNewer => "waiting for a newer point in time in the backup",
            Obstacle::Delay => "waiting for its delay",
            Obstacle::Unwatched => "waiting for the backup to be checked for losses",
        }
    }
}

/// Where a follower is, and how far it could go.
pub(super) struct Horizon {
    at: Ts,
    incarnation: Incarnation,
    /// What can be restored, the oldest first.
    ranges: Vec<Restorable>,
    /// The last position that is old enough for the delay.
    delayed: Ts,
    /// The last position up to which every loss has its hold.
    watched: Ts,
}

impl Horizon {
    pub async fn read(
        sources: &dyn Sources,
        subject: &Subject,
        following: &Following,
        at: &Position,
    ) -> Result<Horizon, RequestError> {
        let anchor = subject.anchor();
        let incarnation = at
            .lineages
            .get(&anchor.id)
            .map_or(Incarnation(1), |lineage| lineage.incarnation);

        let ranges = match subject {
            Subject::Set(set) => {
                let (bases, oplog, _) = inventory(set).await?;
                restorable(&bases, &oplog)
            }
            // Only a step finds the gaps of a cluster. It then waits for a later point.
            Subject::Cluster(_) => vec![Restorable {
                incarnation,
                from: Ts::ZERO,
                to: subject.latest().await?,
            }],
        };

        let mut delayed = Ts::MAX;
        if following.delay_s > 0 {
            // Until an agent has reported the source's clock, only the end of the backup proves that any time has passed.
            let now_ms = match anchor.live_status.source_time_ms() {
                Some(now_ms) => now_ms,
                None => i64::from(subject.latest().await?.seconds()) * 1000,
            };
            // The end of a second is up to a second later than the time.
            let time_ms = now_ms.saturating_sub_unsigned((following.delay_s + 1) * 1000);
            delayed = subject.end_of_second(time_ms).await?.at;
        }

        let watched = watched(sources, subject).await?;
        Ok(Horizon {
            at: at.ts,
            incarnation,
            ranges,
            delayed,
            watched,
        })
    }

    /// The newest point in time that the follower may have. `loss` is the earliest that no user has accepted.
    pub fn goal(&self, loss: Option<&Hold>) -> Result<Ts, Obstacle> {
        let before_loss = loss.map_or(Ts::MAX, |hold| hold.at);
        if self.at >= before_loss {
            return Err(Obstacle::Loss);
        }

        // The bounds are added one by one, so that the obstacle names the first that leaves no newer point.
        self.newest(Ts::MAX).ok_or(Obstacle::NothingNewer)?;
        self.newest(self.delayed).ok_or(Obstacle::Delay)?;
        let bound = self.delayed.min(self.watched);
        self.newest(bound).ok_or(Obstacle::Unwatched)?;
        let (incarnation, goal) = self.newest(bound.min(before_loss)).ok_or(Obstacle::Loss)?;

        // A server that has replaced the source may have lower positions than the loss.
        if incarnation != self.incarnation && loss.is_some_and(|hold| hold.cause == HoldCause::NewIncarnation) {
            return Err(Obstacle::Loss);
        }
        Ok(goal)
    }

    /// The newest restorable point up to a bound, if that is later than the follower's.
    fn newest(&self, bound: Ts) -> Option<(Incarnation, Ts)> {
        let range = self.ranges.iter().rfind(|range| range.from <= bound)?;
        let point = range.to.min(bound);
        let is_later = point != self.at && (range.incarnation, point) > (self.incarnation, self.at);
        is_later.then_some((range.incarnation, point))
    }
}

/// A cluster can be restored only as far as its idlest member has entries, and that one writes a no-op only every ten seconds. So the
/// agents write one at once if a user has written to another member. If that fails, the follower only lags more.
pub(super) async fn advance_idle_shards(sources: &dyn Sources, anchor: &ReplicaSetContext, request: &RestoreRequest) {
    let name = anchor.id.deployment();
    let state = anchor.ctx.control.state();
    let present = state
        .sets_of(name)
        .filter(|set| member_of(&state, set).is_none_or(|member| !member.removed));
    let Ok(positions) = try_join_all(present.map(|set| sources.position(set))).await else {
        return;
    };

    let last_write = positions.iter().filter_map(|position| position.last_write).max();
    let reached = positions.iter().filter_map(|position| Some(position.tip?.ts)).min();
    if last_write > reached && positions.iter().all(|position| position.is_streamed) {
        let latest = RestoreRequest {
            at: At::Latest,
            ..request.clone()
        };
        sources.catch_up(name, &latest).await;
    }
}

/// How far all heads of a subject have looked for losses. Former shards and syncing replica sets do not count.
pub(super) async fn watched(sources: &dyn Sources, subject: &Subject) -> Result<Ts, RequestError> {
    let mut least = Ts::MAX;
    for set in subject.sets() {
        let (state, record) = set.record()?;
        let has_left = member_of(&state, &set.id).is_some_and(|member| member.removed);

        if !has_left && record.phase == Phase::Complete {
            let watched = sources.position(&set.id).await?.watched;
            least = least.min(watched.map_or(Ts::ZERO, |until| until.ts));
        }
    }
    if subject.is_cluster() && least > Ts::ZERO {
        sources
            .record_losses_of_cluster(subject.anchor().id.deployment())
            .await?;
    }
    Ok(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A follower in the first incarnation. Each range is that of the next incarnation.
    fn horizon(at: u64, ranges: &[(u64, u64)]) -> Horizon {
        let ranges = (1..).zip(ranges).map(|(number, (from, to))| Restorable {
            incarnation: Incarnation(number),
            from: Ts(*from),
            to: Ts(*to),
        });
        Horizon {
            at: Ts(at),
            incarnation: Incarnation(1),
            ranges: ranges.collect(),
            delayed: Ts::MAX,
            watched: Ts::MAX,
        }
    }

    fn hold(at: u64, cause: HoldCause) -> Hold {
        Hold {
            at: Ts(at),
            window_hours: 24,
            cause,
            reason: String::new(),
            placed_ms: 0,
            released_ms: None,
            extent: None,
        }
    }

    #[test]
    fn a_follower_goes_as_far_as_the_heads_have_looked_for_losses() {
        let goal = |at, watched| {
            Horizon {
                watched: Ts(watched),
                ..horizon(at, &[(10, 50)])
            }
            .goal(None)
        };
        assert_eq!(goal(20, 60), Ok(Ts(50)));
        assert_eq!(goal(20, 30), Ok(Ts(30)));
        assert_eq!(goal(20, 15), Err(Obstacle::Unwatched));
        assert_eq!(goal(50, 50), Err(Obstacle::NothingNewer));
    }

    #[test]
    fn a_delayed_follower_never_goes_back_and_waits_out_the_gap_of_a_resync() {
        let goal = |at, delayed| {
            Horizon {
                delayed: Ts(delayed),
                ..horizon(at, &[(10, 50), (70, 90)])
            }
            .goal(None)
        };
        assert_eq!(goal(40, 30), Err(Obstacle::Delay));
        assert_eq!(goal(40, 45), Ok(Ts(45)));
        assert_eq!(goal(45, 60), Ok(Ts(50)));
        assert_eq!(goal(50, 65), Err(Obstacle::Delay));
        assert_eq!(goal(50, 75), Ok(Ts(75)));
    }

    #[test]
    fn a_follower_goes_up_to_a_loss_and_stays_if_it_has_passed_it() {
        let goal = |at| horizon(at, &[(10, 50)]).goal(Some(&hold(30, HoldCause::Loss)));
        assert_eq!(
            [20, 30, 40].map(goal),
            [Ok(Ts(30)), Err(Obstacle::Loss), Err(Obstacle::Loss)]
        );
    }

    #[test]
    fn a_new_source_with_lower_positions_is_followed_only_once_a_user_accepts_it() {
        let replaced = horizon(40, &[(10, 50), (20, 30)]);
        assert_eq!(
            replaced.goal(Some(&hold(50, HoldCause::NewIncarnation))),
            Err(Obstacle::Loss)
        );
        assert_eq!(replaced.goal(None), Ok(Ts(30)));
    }
}
