//! The actor of one follower. Each has its own, so that it delays no other restore.
//!
//! The actor works in *turns*. A turn claims the target or confirms its claim, and moves it by at most one step:
//!
//! ```text
//! following:  choose a goal -> announce it in the control state -> move the target -> report its position
//! promotion:  the same, until the control state knows that the target has arrived; then
//!             complete the target -> record the result -> remove the mark -> record the end
//! ```
//!
//! After a failed turn, `setback` decides whether the actor waits, claims the target again, or ends.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use headwater_backup::loss::Loss;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_backup::replica_set::holds::Event;
use headwater_backup::replica_set::scratch::remove_scratch;
use headwater_cluster::followers::{Following, Latest, MarkId, Milestone, Promotion, Standing};
use headwater_cluster::{Restore, RestoreState, Witness};
use headwater_daemon_context::work::{Gauge, NextStep, Progress, Work, WorkError};
use headwater_host::Backoff;
use headwater_model::Ts;
use headwater_protocol::admin::RestoreRequest;
use headwater_protocol::error::RequestError;
use headwater_restorable::Subject;
use headwater_restore_jobs::{stored_request, whole_request};
use tokio::time::Instant;

use super::Sources;
use super::goal::{self, Horizon, Obstacle};
use super::guard::{Guard, Purpose};
use super::orders::{standing, uri_of};
use super::promotions::point::{after_a_loss, confirmed};
use super::reporter::Reporter;
use super::setback::{Reaction, Setback, Setbacks};
use crate::mark::Phase;
use crate::{Claim, FollowError, Follower, Judge, Order, Promoted, Standby, Watcher};

const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
const UNRECORDED: &str = "the report of the promotion: the mark was gone before this promotion had ended; check that the \
                          target has its data, accounts and settings";

/// The actor that moves one target, and promotes it.
pub struct FollowActor {
    set: Arc<ReplicaSetContext>,
    id: u64,
    sources: Arc<dyn Sources>,
    /// `None` while the follower does not run.
    run: Option<Run>,
}

impl FollowActor {
    /// Begins without memory: the order is in the control state, and the position is at the target.
    pub fn new(set: Arc<ReplicaSetContext>, id: u64, sources: Arc<dyn Sources>) -> FollowActor {
        FollowActor {
            set,
            id,
            sources,
            run: None,
        }
    }
}

impl Work for FollowActor {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        let state = self.set.state()?;
        let restore = state
            .restores
            .get(&self.id)
            .filter(|restore| restore.state == RestoreState::Running);
        let Some((restore, following)) = restore.and_then(|restore| Some((restore, restore.following.as_ref()?)))
        else {
            self.run = None;
            return Ok(NextStep::Idle);
        };

        let mut run = self.run.take().unwrap_or_else(|| Run::new(self, restore));
        let mut changes = self.set.ctx.control.watch();
        let ended = changes.wait_for(|state| {
            state
                .restores
                .get(&self.id)
                .is_none_or(|restore| restore.state != RestoreState::Running)
        });
        let pause = tokio::select! {
            biased;
            pause = Box::pin(run.turn_if_due(restore, following)) => pause,
            _ = ended => None,
        };

        if let Some(pause) = pause {
            self.run = Some(run);
            return Ok(NextStep::After(pause));
        }
        drop(run);
        remove_scratch(&self.set.ctx, self.id).await;
        Ok(NextStep::DONE)
    }

    fn gauge(&self) -> Option<Gauge> {
        // A target may build an index for hours, and a follower that stands still has its own alert.
        Some(Box::new(|| Progress {
            achieved: 0,
            activity: None,
        }))
    }
}

/// The result of a promotion whose mark is gone. It is unknown if someone else has removed the mark, as with `--store`.
fn recorded_result(restore: &Restore) -> Option<Promoted> {
    let following = restore.following.as_ref()?;
    let mut left_out = restore.left_out.clone();
    if following.milestone != Some(Milestone::Completed) {
        left_out.insert(0, UNRECORDED.to_owned());
    }

    Some(Promoted {
        at: following.at?,
        is_promoted: true,
        left_out,
        remarks: restore.remarks.clone(),
        verification: None,
        withdrawal: None,
    })
}

/// A target that was checked and claimed.
struct Session {
    guard: Guard,
    follower: Follower,
}

/// A follower, from its start or resumption to its end.
struct Run {
    set: Arc<ReplicaSetContext>,
    id: u64,
    sources: Arc<dyn Sources>,
    reporter: Arc<Reporter>,
    session: Option<Session>,
    /// When the next turn is due. Every change of the control state wakes the actor, also its own reports.
    due: Instant,
    /// The promotion that the last turn knew. A new one is due at once.
    promotion: Option<Promotion>,
    /// A goal that could not be restored yet. The newest point of a busy cluster may always have an undecided transaction.
    premature: Option<Ts>,
    /// The phase in which the last turn has left the mark.
    phase: Option<Phase>,
    /// The result of the promotion, until the control state has it.
    promoted: Option<Promoted>,
    setbacks: Setbacks,
    backoff: Backoff,
}

impl Run {
    fn new(actor: &FollowActor, restore: &Restore) -> Run {
        Run {
            set: actor.set.clone(),
            id: actor.id,
            sources: actor.sources.clone(),
            reporter: Arc::new(Reporter::new(actor.set.clone(), actor.id, restore)),
            session: None,
            due: Instant::now(),
            promotion: None,
            premature: None,
            phase: None,
            promoted: None,
            setbacks: Setbacks::default(),
            backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX),
        }
    }

    /// Takes a turn if one is due. Returns the pause before the next, or `None` once the end of the follower is recorded.
    async fn turn_if_due(&mut self, restore: &Restore, following: &Following) -> Option<Duration> {
        if let Some(promoted) = &self.promoted {
            let recorded = self.reporter.finish(restore, following, promoted).await;
            return recorded.is_err().then_some(BACKOFF_MIN);
        }

        let began = Instant::now();
        let has_new_order = self.promotion != following.promotion;
        self.promotion = following.promotion;
        if has_new_order || began >= self.due {
            self.due = match self.take_turn(restore, following).await {
                Ok(interval) => {
                    self.setbacks = Setbacks::default();
                    self.backoff.reset();
                    began + interval
                }
                Err(setback) => {
                    if self.recover(restore, &setback).await.is_break() {
                        return None;
                    }
                    Instant::now() + self.backoff.next_pause()
                }
            };
        }
        Some(self.due.saturating_duration_since(Instant::now()))
    }

    /// Reacts to an error. Breaks once the control state has recorded that the follower has failed.
    async fn recover(&mut self, restore: &Restore, setback: &Setback) -> ControlFlow<()> {
        let error = setback.to_string();
        if restore.error.as_ref() != Some(&error) {
            tracing::warn!(restore = self.id, error, "a follower is held up");
        }

        let reaction = self.setbacks.react(setback, self.promotion, self.phase, Instant::now());
        if reaction != Reaction::Wait {
            self.session = None;
        }

        match reaction {
            Reaction::Stop => {
                if self.reporter.fail(error).await.is_ok() {
                    return ControlFlow::Break(());
                }
            }
            Reaction::Finish => self.promoted = recorded_result(restore),
            Reaction::Wait | Reaction::Reconnect => {
                self.reporter.set_error(Some(error));
                // The next turn reports again.
                _ = self.reporter.report(None).await;
            }
        }
        ControlFlow::Continue(())
    }

    /// Checks the target, and takes at most one step. Returns the time from the start of this turn to that of the next.
    async fn take_turn(&mut self, restore: &Restore, following: &Following) -> Result<Duration, Setback> {
        let stored = stored_request(self.id, restore)?;
        let name = self.set.id.deployment();
        if following.is_cluster && following.promotion.is_none() && following.delay_s == 0 {
            goal::advance_idle_shards(&*self.sources, &self.set, &stored.request).await;
        }
        let subject = self.sources.open(name, &stored.request).await?;
        let mut session = match self.session.take() {
            Some(session) => self.confirm(session).await?,
            None => self.connect(&subject, restore, following).await?,
        };

        let follower = &mut session.follower;
        let outcome = match following.promotion {
            Some(promotion) => self
                .promote(follower, &subject, restore, following, promotion)
                .await
                .map(|()| Duration::ZERO),
            None => {
                let set = self.set.clone();
                let sources = self.sources.clone();
                tokio::select! {
                    biased;
                    outcome = self.load_or_catch_up(follower, &subject, following, stored.view.at.into()) => outcome,
                    error = session.guard.until_source(&set.ctx, &*sources) => Err(error.into()),
                }
            }
        };
        self.phase = Some(session.follower.mark().phase);
        self.session = Some(session);
        outcome
    }

    /// The last point in time before the earliest loss that no user has accepted.
    fn loss(&self, following: &Following) -> Option<Ts> {
        let state = self.set.ctx.control.state();
        following
            .loss(&state, self.set.id.deployment())
            .map(|(_, hold)| hold.at)
    }

    fn purpose(&self) -> Purpose {
        self.promotion.map_or(Purpose::Following, |_| Purpose::Promotion)
    }

    /// Checks that the target is no protected source, and claims it.
    async fn connect(
        &self,
        subject: &Subject,
        restore: &Restore,
        following: &Following,
    ) -> Result<Session, FollowError> {
        let ctx = &self.set.ctx;
        let name = self.set.id.deployment();
        let request = whole_request(ctx, self.id, restore).await?.request;

        let mut guard = Guard::connect(ctx, name, uri_of(&request)?).await?;
        guard.check(ctx, &*self.sources, self.purpose()).await?;
        let standby = Standby::connect(&ctx.host, name, uri_of(&request)?).await?;

        let epoch = self.set.record()?.1.epoch;
        let claim = match (following.promotion, following.mark) {
            (Some(_), _) => Claim::Promote,
            (None, Some(_)) => Claim::Resume(epoch),
            (None, None) => Claim::Begin(epoch),
        };
        let mark = following.mark.unwrap_or(MarkId {
            restore: self.id,
            created_ms: restore.created_ms,
        });
        let order = Order {
            record: self.id,
            restore: mark.restore,
            created_ms: mark.created_ms,
            blocks_writes: request.follow.is_some_and(|options| options.block_writes),
            // Only the promotion reads back, and not each load.
            request: RestoreRequest {
                verify: false,
                ..request
            },
        };

        let follower = Follower::take_over(standby, subject, order, claim, self.reporter.clone()).await?;
        Ok(Session { guard, follower })
    }

    /// Checks that the target is still ours. A follower that has nothing to write would otherwise show a point that is gone.
    async fn confirm(&self, mut session: Session) -> Result<Session, FollowError> {
        session
            .guard
            .check(&self.set.ctx, &*self.sources, self.purpose())
            .await?;

        let found = session.follower.target.mark().await?.ok_or(FollowError::NoMark)?;
        let own = session.follower.mark();
        if (found.epoch, &found.at) != (own.epoch, &own.at) {
            return Err(FollowError::Fenced);
        }
        Ok(session)
    }

    /// Loads the target at `first`, or moves it as far as it may go. Returns the interval until the next turn.
    ///
    /// A goal that cannot be restored yet is remembered in `premature`, and the next turn tries it again instead of a newer
    /// one. A second failure is a setback, unless the goal is the last point before a loss: the follower then pauses, and
    /// keeps trying.
    async fn load_or_catch_up(
        &mut self,
        follower: &mut Follower,
        subject: &Subject,
        following: &Following,
        first: Ts,
    ) -> Result<Duration, Setback> {
        let mark = follower.mark();
        let open_step_end = mark.to.as_ref().map(|to| to.ts);
        let Some(at) = &mark.at else {
            self.announce(follower, first).await?;
            // No later point can take the place of this one.
            return match self.advance_and_report(follower, subject, first, None).await {
                Err(Setback::Target(FollowError::NotYet(reason))) => Err(FollowError::Backup(reason).into()),
                outcome => outcome.map(|()| Duration::ZERO),
            };
        };

        let interval = Duration::from_secs(following.every_s);
        let horizon = Horizon::read(&*self.sources, subject, following, at).await?;
        let premature = self.premature.take().filter(|goal| *goal > at.ts);
        let choose = || {
            let state = self.set.ctx.control.state();
            let loss = following.loss(&state, self.set.id.deployment());
            let newest = horizon.goal(loss.map(|(_, hold)| hold));
            // An open step is finished in any case. The newer goal takes its place only if the backup cannot give its end.
            newest
                .map(|newest| newest.min(premature.unwrap_or(newest)))
                .or_else(|obstacle| open_step_end.ok_or(obstacle))
        };

        let goal = match choose() {
            Ok(goal) => goal,
            Err(obstacle) => {
                let milestone = match obstacle {
                    Obstacle::Loss => self.loss(following).map(Milestone::BeforeLoss),
                    _ => None,
                };
                self.report_idle(follower, obstacle.text(), milestone).await?;
                return Ok(interval);
            }
        };

        // Such a goal was announced by an earlier turn. Another announcement would clear the milestone that shows the pause.
        let retries_before_loss =
            open_step_end.is_none() && premature == Some(goal) && self.loss(following) == Some(goal);
        if !retries_before_loss {
            self.announce(follower, goal).await?;
        }
        // The announcement has brought this node's control state up to date, so it may show a new loss on another shard.
        if choose() != Ok(goal) {
            return Ok(Duration::ZERO);
        }

        let judge = self.judge(following);
        let outcome = self.advance_and_report(follower, subject, goal, Some(&judge)).await;
        if let Err(Setback::Target(FollowError::Loss(loss))) = outcome {
            self.record_loss(follower, loss).await?;
            self.report_idle(follower, Obstacle::Loss.text(), None).await?;
            return Ok(interval);
        }

        let is_premature = matches!(outcome, Err(Setback::Target(FollowError::NotYet(_))));
        if is_premature && retries_before_loss {
            self.premature = Some(goal);
            self.report_idle(follower, Obstacle::Loss.text(), Some(Milestone::BeforeLoss(goal)))
                .await?;
            return Ok(interval);
        }
        if is_premature && premature.is_none() {
            self.premature = Some(goal);
            self.reporter.report(Some(standing(follower.mark()))).await?;
            return Ok(BACKOFF_MIN);
        }

        outcome?;
        Ok(if follower.at() == Some(goal) {
            interval
        } else {
            Duration::ZERO
        })
    }

    /// Takes a step towards the point of a promotion. It completes the target only once the control state knows of the arrival.
    async fn promote(
        &mut self,
        follower: &mut Follower,
        subject: &Subject,
        restore: &Restore,
        following: &Following,
        promotion: Promotion,
    ) -> Result<(), Setback> {
        if !promotion.has_arrived && follower.mark().phase != Phase::Completing {
            self.announce(follower, promotion.at).await?;
            let judge = promotion.latest.map(|_| self.judge(following));
            let outcome = self
                .advance_and_report(follower, subject, promotion.at, judge.as_ref())
                .await;
            let Err(Setback::Target(FollowError::Loss(loss))) = outcome else {
                return outcome;
            };

            let reason = after_a_loss(&loss.reason, loss.before, promotion.at);
            self.record_loss(follower, loss).await?;
            self.promoted = Some(follower.withdraw(reason).await?);
            return Ok(());
        }

        let request = stored_request(self.id, restore)?.request;
        let confirmation = (promotion.latest == Some(Latest::OfSource))
            .then(|| confirmed(&*self.sources, self.set.id.deployment(), request).boxed());
        let promoting = follower.promote(subject, promotion.at, promotion.verify, confirmation);
        let promoted = self.reporter.during(promoting).await?;
        if promoted.is_promoted {
            self.reporter
                .record_result(restore, &promoted, standing(follower.mark()))
                .await?;
            follower.target.remove_mark().await?;
        }

        tracing::info!(restore = self.id, at = %promoted.at, promoted = promoted.is_promoted, "a promotion has ended");
        self.promoted = Some(promoted);
        Ok(())
    }

    /// Records a goal before its first write. That keeps its images, and stops a former owner.
    async fn announce(&self, follower: &Follower, goal: Ts) -> Result<(), RequestError> {
        self.reporter.doing("reading the backup");
        self.reporter
            .report(Some(Standing {
                to: Some(goal),
                ..standing(follower.mark())
            }))
            .await
    }

    fn judge(&self, following: &Following) -> Judge {
        let state = self.set.ctx.control.state();
        let accepted = following.accepted(&state, self.set.id.deployment());
        Judge {
            limits: self.set.ctx.tuning.loss,
            purges: self.set.purges(&state),
            accepted: accepted.into_iter().cloned().collect(),
        }
    }

    /// Places the hold of a loss that the follower has found itself. It then pauses as before any other.
    async fn record_loss(&self, follower: &Follower, loss: Loss) -> Result<(), RequestError> {
        tracing::warn!(restore = self.id, before = %loss.before, "{}", loss.reason);
        let event = Event::of_loss(loss, Witness::Follower(standing(follower.mark()).mark));
        event.record(&self.set.ctx, self.set.id.deployment()).await
    }

    async fn advance_and_report(
        &self,
        follower: &mut Follower,
        subject: &Subject,
        goal: Ts,
        judge: Option<&Judge>,
    ) -> Result<(), Setback> {
        self.reporter.during(follower.advance(subject, goal, judge)).await?;
        Ok(self.report_idle(follower, "waiting for the next step", None).await?)
    }

    /// Records where the target stands between two steps.
    async fn report_idle(
        &self,
        follower: &Follower,
        activity: &str,
        milestone: Option<Milestone>,
    ) -> Result<(), RequestError> {
        self.reporter.doing(activity);
        self.reporter.set_error(None);
        self.reporter.set_lists(&follower.left_out(), follower.remarks());

        let standing = Standing {
            milestone,
            ..standing(follower.mark())
        };
        self.reporter.report(Some(standing)).await
    }
}
