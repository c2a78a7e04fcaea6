//! A follower: the claim of one target, and the choice of its next step.
//!
//! The mark has `at`, where the last step has ended, and `to` while a step is open. After an interruption, each document of the
//! target may be as either point has it. [`Follower::advance`] then takes the first of these ways that works:
//!
//! 1. It repeats the open step.
//! 2. It *abandons* that step for one to the new goal, which writes whatever differs from `at` or from an abandoned end.
//! 3. It takes a step without a known beginning, which compares digests and reloads the collections that differ.

use std::sync::Arc;

use futures::FutureExt;
use headwater_backup::loss::Loss;
use headwater_backup::replica_set::scratch::{remove_scratch, scratch};
use headwater_model::Ts;
use headwater_model::limits::steps;
use headwater_protocol::admin::{DAYS_AGO, Destination, RestoreRequest};
use headwater_protocol::error::RequestError;
use headwater_restorable::Subject;
use headwater_restore::load::{predict_errors, source_fcv};
use headwater_store::blocks::Blocks;

use crate::error::FollowError;
use crate::judge::{Judge, Ruling};
use crate::loading;
use crate::mark::{Claim, Mark, Order, Phase, Position};
use crate::owned::Owned;
use crate::point::Point;
use crate::points::Points;
use crate::renames;
use crate::standby::{Claimed, Ledger, Standby};
use crate::step::Step;

/// Hears what a follower is busy with.
pub trait Watcher: Send + Sync {
    /// It begins some work, such as `loading shop.orders`.
    fn doing(&self, activity: &str);

    /// The documents and bytes that the present load has written.
    fn loaded(&self, documents: u64, bytes: u64);

    /// Why the target takes no write at present; `None` once it does again.
    fn held_up(&self, reason: Option<&str>);
}

impl Watcher for () {
    fn doing(&self, _: &str) {}

    fn loaded(&self, _: u64, _: u64) {}

    fn held_up(&self, _: Option<&str>) {}
}

/// Rejects the options that a follower cannot honour.
pub fn check_request(request: &RestoreRequest) -> Result<(), RequestError> {
    let rules = request.rules.iter().flat_map(|rules| &rules.rules);
    let mut filters = rules.flat_map(|rule| rule.filter.iter().chain(&rule.spare));
    let is_relative = |filter: &String| {
        filter
            .split(DAYS_AGO)
            .skip(1)
            .any(|rest| rest.trim_start().starts_with('('))
    };

    let message = if !matches!(request.to, Destination::Uri(_)) {
        "--follow needs a running replica set; pass --to-uri"
    } else if request.drop {
        "a follower touches only what it has created; omit --drop, and drop those collections yourself"
    } else if request.skip_damaged {
        "a follower never takes damage for a deletion; omit --skip-damaged"
    } else if request.skip_collections {
        "--skip-collections leaves nothing to follow; omit it"
    } else if request.allow_older_target {
        "a follower needs a target of the same or a newer version; omit --allow-older-target"
    } else if filters.any(is_relative) {
        "a follower looks only at documents that change, so DaysAgo() would keep old ones; write a fixed date"
    } else {
        return Ok(());
    };
    Err(RequestError::invalid(message))
}

/// Whether a step is new, or is the open step of the mark.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    First,
    Repeated,
}

/// Moves one target. After any error but `NotYet` and `Loss`, and after a dropped call, it must be replaced.
pub struct Follower {
    pub(crate) target: Claimed,
    pub(crate) ledger: Ledger,
    pub(crate) watcher: Arc<dyn Watcher>,
    /// The backup at the end of the last step; `None` if it is not opened yet, or cannot serve as the beginning of the next.
    pub(crate) point: Option<Point>,
    order: Order,
    scratch: Arc<dyn Blocks>,
    /// The steps whose changes `point` holds in memory.
    unflushed_steps: u32,
    /// The source's feature compatibility version that the target was last found to take.
    accepted_version: Option<String>,
    has_blocked_writes: bool,
    remarks: Vec<String>,
}

async fn empty_scratch(subject: &Subject, order: &Order) -> Result<Arc<dyn Blocks>, FollowError> {
    remove_scratch(&subject.anchor().ctx, order.record).await;
    Ok(scratch(subject.anchor(), order.record).await?)
}

impl Follower {
    /// Claims a target, which the caller has found to be no source. No other process writes to it from then on.
    pub async fn take_over(
        standby: Standby,
        subject: &Subject,
        order: Order,
        claim: Claim,
        watcher: Arc<dyn Watcher>,
    ) -> Result<Follower, FollowError> {
        check_request(&order.request)?;
        let new = Mark::new(&order, subject.anchor().id.clone(), subject.is_cluster());
        let listener = watcher.clone();
        let standby = standby.with_listener(Arc::new(move |reason| listener.held_up(reason)));
        let (target, ledger) = standby.claim(&new, claim).boxed().await?;
        let scratch = empty_scratch(subject, &order).await?;
        Ok(Follower {
            target,
            ledger,
            watcher,
            point: None,
            order,
            scratch,
            unflushed_steps: 0,
            accepted_version: None,
            has_blocked_writes: false,
            remarks: Vec::new(),
        })
    }

    /// The mark as it is stored.
    pub fn mark(&self) -> &Mark {
        &self.ledger.mark
    }

    /// Where the last complete step has ended.
    pub fn at(&self) -> Option<Ts> {
        self.mark().at.as_ref().map(|at| at.ts)
    }

    /// How the target differs from the source, each as `what: why`.
    pub fn left_out(&self) -> Vec<String> {
        let of_backup = self.point.iter().flat_map(|point| point.chosen.left_out.clone());
        self.ledger
            .owned
            .values()
            .flat_map(Owned::omissions)
            .chain(of_backup)
            .collect()
    }

    /// What the loads of the last step had to say.
    pub fn remarks(&self) -> &[String] {
        &self.remarks
    }

    /// Finishes the open step, or takes one towards `goal`, which may lie in the past. A step can end before `goal`. Without
    /// a `judge`, it passes any loss.
    pub async fn advance(&mut self, subject: &Subject, goal: Ts, judge: Option<&Judge>) -> Result<(), FollowError> {
        if self.mark().phase == Phase::Completing {
            return Err(FollowError::Promoting);
        }
        if self.mark().blocks_writes && !self.has_blocked_writes {
            self.target.block_writes().await?;
            self.has_blocked_writes = true;
        }
        if self.at() == Some(goal) && self.mark().to.is_none() {
            return Ok(());
        }
        self.finish_or_begin_step(subject, goal, judge).boxed().await
    }

    pub(crate) fn points<'a>(&'a self, subject: &'a Subject) -> Points<'a> {
        Points {
            subject,
            order: &self.order,
            scratch: &self.scratch,
        }
    }

    pub(crate) async fn finish_or_begin_step(
        &mut self,
        subject: &Subject,
        goal: Ts,
        judge: Option<&Judge>,
    ) -> Result<(), FollowError> {
        self.watcher.doing("reading the backup");
        self.limit_memory(subject).boxed().await?;
        if self.point.is_none()
            && let Some(at) = &self.ledger.mark.at
        {
            self.point = self.points(subject).reopen(at, None).boxed().await?;
        }

        if let Some(open) = self.mark().to.clone() {
            if self.finish_open_step(subject, open, goal, judge).boxed().await? {
                return Ok(());
            }
            // The target is somewhere between two points, so only digests can tell what it has.
            self.point = None;
        }

        let to = self.points(subject).towards(self.point.as_ref(), goal).boxed().await?;
        let to = self.judged(subject, to, judge).boxed().await?;
        self.attempt_step(subject, &to, &[], Attempt::First).boxed().await?;
        self.point = Some(to);
        Ok(())
    }

    /// The end of a new step: `to`, or an earlier point up to which a loss is accepted. Fails if the step has any other loss.
    async fn judged(&self, subject: &Subject, mut to: Point, judge: Option<&Judge>) -> Result<Point, FollowError> {
        let Some((judge, at)) = judge.zip(self.mark().at.as_ref()) else {
            return Ok(to);
        };

        // No step ends at a point with doubts, at which a collection may only seem to be missing.
        while to.doubts.is_empty()
            && let Some(reason) = judge.loss(&self.target, &self.ledger, self.point.as_ref(), &to).await?
        {
            let loss = FollowError::Loss(Loss {
                before: at.ts,
                until: to.position.ts,
                reason,
            });
            let end = match judge.rule(at, &to.position) {
                Ruling::Accepted => break,
                Ruling::EndAt(end) => end,
                Ruling::Unaccepted => return Err(loss),
            };
            to = match self.points(subject).towards(self.point.as_ref(), end).boxed().await {
                Ok(earlier) if earlier.doubts.is_empty() => earlier,
                Ok(_) | Err(FollowError::NotYet(_)) => return Err(loss),
                Err(other) => return Err(other),
            };
        }
        Ok(to)
    }

    /// Repeats the open step, or else abandons it for one to `goal`. Returns `false` if the backup allows neither.
    async fn finish_open_step(
        &mut self,
        subject: &Subject,
        open: Position,
        goal: Ts,
        judge: Option<&Judge>,
    ) -> Result<bool, FollowError> {
        let mut abandoned = Vec::new();
        for position in self.mark().abandoned.clone() {
            match self.points(subject).reopen(&position, self.point.as_ref()).await? {
                Some(end) => abandoned.push(end),
                None => return Ok(false),
            }
        }
        let Some(end) = self.points(subject).reopen(&open, self.point.as_ref()).await? else {
            return Ok(false);
        };

        let has_other_goal = goal != open.ts && self.at().is_some();
        let can_abandon = has_other_goal && self.point.is_some() && abandoned.len() < steps::ABANDONED_MAX;
        // The open step may build an index for hours, which a promotion to an earlier point would only drop.
        let is_needless = can_abandon && goal < open.ts && self.mark().phase == Phase::Promoting;
        if !is_needless {
            match self
                .attempt_step(subject, &end, &abandoned, Attempt::Repeated)
                .boxed()
                .await
            {
                Ok(()) => {
                    self.point = Some(end);
                    return Ok(true);
                }
                Err(error @ FollowError::Rejected(_)) if !has_other_goal => return Err(error),
                // The comparison of digests would reload collections, which an unknown error must not cost.
                Err(error @ FollowError::Failing(_)) if !can_abandon => return Err(error),
                // A document that no rule or replica set takes stays at that point in time for ever.
                Err(FollowError::Backup(why) | FollowError::Rejected(why) | FollowError::Failing(why)) => {
                    tracing::warn!(
                        restore = self.order.record,
                        "the follower cannot finish its step: {why}"
                    );
                }
                Err(other) => return Err(other),
            }
        }
        if !can_abandon {
            return Ok(false);
        }

        abandoned.push(end);
        let to = self.points(subject).towards(None, goal).boxed().await?;
        let to = self.judged(subject, to, judge).boxed().await?;
        match self
            .attempt_step(subject, &to, &abandoned, Attempt::First)
            .boxed()
            .await
        {
            Err(FollowError::Backup(_)) => return Ok(false),
            moved => moved?,
        }
        self.point = Some(to);
        Ok(true)
    }

    /// Makes one attempt at the step from `self.point` to `to`. The caller then updates `self.point`.
    async fn attempt_step(
        &mut self,
        subject: &Subject,
        to: &Point,
        abandoned: &[Point],
        attempt: Attempt,
    ) -> Result<(), FollowError> {
        // A step would drop a collection that only seems to be missing. The first load has nothing to drop.
        if let Some(doubt) = to.doubts.first()
            && self.at().is_some()
        {
            return Err(FollowError::NotYet(doubt.clone()));
        }
        self.require_version(to).await?;

        let mut escapes = Vec::new();
        if let Some(rules) = &self.order.request.rules {
            escapes = renames::escapes(subject, rules, &self.ledger, self.point.as_ref(), to)
                .boxed()
                .await?;
        }

        let is_repeated = attempt == Attempt::Repeated;
        let step = Step {
            target: &self.target,
            watcher: &*self.watcher,
            scratch: &self.scratch,
            from: self.point.as_ref(),
            abandoned,
            to,
            escapes,
            number: self.ledger.mark.step + u64::from(!is_repeated),
            is_repeated,
            is_of_promotion: self.ledger.mark.phase == Phase::Promoting,
        };
        let outcome = step.run(&mut self.ledger).await;

        let has_expired = self
            .point
            .iter()
            .chain([to])
            .any(|point| self.points(subject).has_expired_image(point));
        self.remarks = match outcome {
            Err(FollowError::Backup(_)) if has_expired => {
                return Err(FollowError::Interrupted(
                    "an image expired while it was read; the next attempt reads another".to_owned(),
                ));
            }
            outcome => outcome?,
        };
        self.unflushed_steps += 1;
        Ok(())
    }

    /// Stops before a point at which the source is newer than the target. The loader would reject it, and so would a promotion.
    async fn require_version(&mut self, point: &Point) -> Result<(), FollowError> {
        let version = source_fcv(&*point.source).await?;
        if version != self.accepted_version {
            predict_errors(
                &*point.source,
                &loading::empty_choice(),
                &self.target.guarded,
                &loading::settings(point),
            )
            .boxed()
            .await?;
            self.accepted_version = version;
        }
        Ok(())
    }

    /// Moves the changes of earlier steps to scratch storage. Once a newer image has them, it frees that too.
    async fn limit_memory(&mut self, subject: &Subject) -> Result<(), FollowError> {
        let Some(point) = &self.point else { return Ok(()) };
        let points = self.points(subject);
        let bytes: usize = point
            .members
            .values()
            .map(|member| member.data.head().memtable_bytes())
            .sum();
        let is_full = steps::CHANGES_BYTES.is_reached_by(bytes) || self.unflushed_steps >= steps::STEPS_IN_MEMORY;

        if (is_full || points.has_expired_image(point)) && points.has_newer_image(point).await {
            self.point = None;
            self.scratch = empty_scratch(subject, &self.order).await?;
            self.unflushed_steps = 0;
        } else if is_full && let Some(flushed) = points.flushed(point).await? {
            self.point = Some(flushed);
            self.unflushed_steps = 0;
        }
        Ok(())
    }
}
