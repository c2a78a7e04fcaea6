//! Makes an [`Ability`] of the outcomes of probes and of work, for daemons and agents.

use std::time::Duration;

use headwater_model::ability::{Ability, Inability};
use headwater_model::redact;
use tokio::time::Instant;

/// The pause between two probes while any process has trouble.
pub const PROBE_EVERY: Duration = Duration::from_secs(5);
/// How long failures last before a process is unable, and how long it must do without them before it is able again. An election
/// at a source or a store takes less, and the work still moves within a minute.
pub const SETTLES_AFTER: Duration = Duration::from_secs(20);
/// Work that fails in rounds has its next failure within this time, after a round that began well.
const WORK_STEADY_AFTER: Duration = Duration::from_secs(10);
/// A failed probe says nothing after this time. That happens if nobody asks for probes any more.
const OUTDATED_AFTER: Duration = Duration::from_secs(60);
/// How long a process stays suspect. Only work can clear it, so this is how often work is tried there again.
const SUSPECT_FOR: Duration = Duration::from_secs(86_400);

/// Failures without a success between them.
#[derive(Debug)]
struct Failures {
    since: Instant,
    last: Instant,
    reason: String,
}

impl Failures {
    fn extend(known: Option<Failures>, began: Instant, reason: &str) -> Failures {
        Failures {
            since: known.map_or(began, |known| known.since),
            last: Instant::now(),
            reason: redact::short_reason(reason),
        }
    }

    fn inability(&self, fails_probes: bool) -> Ability {
        Ability::Unable(Inability {
            lasts_ms: self.since.elapsed().as_millis() as u64,
            reason: self.reason.clone(),
            fails_probes,
        })
    }
}

/// What a process has seen of one need.
#[derive(Debug, Default)]
pub struct AbilityWatch {
    failed_probes: Option<Failures>,
    failed_work: Option<Failures>,
    /// Since when probes pass although the work fails.
    contradicted_since: Option<Instant>,
    /// When the work last failed although probes had passed for long.
    suspected_at: Option<Instant>,
    last_failure: Option<Instant>,
    last_proof: Option<Instant>,
}

impl AbilityWatch {
    /// Records a probe that has passed.
    pub fn probe_passed(&mut self) {
        let now = Instant::now();
        self.failed_probes = None;
        self.last_proof = Some(now);
        if self.failed_work.is_some() {
            self.contradicted_since.get_or_insert(now);
        }
    }

    /// Records a probe that began at this instant, and has failed.
    pub fn probe_failed(&mut self, began: Instant, reason: &str) {
        let known = self.failed_probes.take();
        let known = known.filter(|known| known.last.elapsed() < OUTDATED_AFTER);
        self.failed_probes = Some(Failures::extend(known, began, reason));
        self.contradicted_since = None;
        self.doubt();
    }

    /// Records a failure that may be that of every process, so that only probes decide.
    pub fn doubt(&mut self) {
        self.last_failure = Some(Instant::now());
    }

    /// Records that the work fails.
    pub fn work_failed(&mut self, reason: &str) {
        let now = Instant::now();
        self.failed_work = Some(Failures::extend(self.failed_work.take(), now, reason));
        self.doubt();
        if self
            .contradicted_since
            .is_some_and(|since| now - since >= SETTLES_AFTER)
        {
            self.suspected_at = Some(now);
        }
    }

    /// Records that the work goes on.
    pub fn work_succeeded(&mut self) {
        let failures = self.failed_work.as_ref();
        if failures.is_some_and(|failures| failures.last.elapsed() >= WORK_STEADY_AFTER) {
            self.work_ended();
        }
    }

    /// Records that this process no longer has the work.
    pub fn work_ended(&mut self) {
        self.failed_work = None;
        self.contradicted_since = None;
    }

    /// What follows from all that.
    pub fn ability(&self) -> Ability {
        if let Some(probes) = &self.failed_probes
            && probes.last - probes.since >= SETTLES_AFTER
            && probes.last.elapsed() < OUTDATED_AFTER
        {
            return probes.inability(true);
        }
        if let Some(work) = &self.failed_work
            && self.suspected_at == Some(work.last)
        {
            return work.inability(false);
        }

        let is_within = |at: Option<Instant>, span: Duration| at.is_some_and(|at| at.elapsed() < span);
        let last_failed_probe = self.failed_probes.as_ref().map(|probes| probes.last);
        let is_failing = self.failed_work.is_some() || is_within(last_failed_probe, OUTDATED_AFTER);
        if is_failing || is_within(self.last_failure, SETTLES_AFTER) {
            return Ability::Failing;
        }

        if is_within(self.suspected_at, SUSPECT_FOR) {
            Ability::Suspect
        } else if is_within(self.last_proof, SETTLES_AFTER) {
            Ability::Able
        } else {
            Ability::Unproven
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// Runs so many rounds, one for each probe, and returns the ability after the last.
    async fn after(rounds: u32, watch: &mut AbilityWatch, round: impl Fn(&mut AbilityWatch)) -> Ability {
        for _ in 0..rounds {
            advance(PROBE_EVERY).await;
            round(watch);
        }
        watch.ability()
    }

    fn fail(watch: &mut AbilityWatch) {
        watch.probe_failed(Instant::now(), "refused");
    }

    fn fails_probes(ability: &Ability) -> Option<bool> {
        ability.inability().map(|inability| inability.fails_probes)
    }

    #[tokio::test(start_paused = true)]
    async fn only_what_lasts_changes_the_ability() {
        let watch = &mut AbilityWatch::default();
        assert_eq!(watch.ability(), Ability::Unproven);
        assert_eq!(after(1, watch, AbilityWatch::probe_passed).await, Ability::Able);
        assert_eq!(after(4, watch, fail).await, Ability::Failing);
        assert_eq!(fails_probes(&after(1, watch, fail).await), Some(true));
        assert_eq!(after(3, watch, AbilityWatch::probe_passed).await, Ability::Failing);
        assert_eq!(after(1, watch, AbilityWatch::probe_passed).await, Ability::Able);
        assert_eq!(after(4, watch, |_| {}).await, Ability::Unproven);

        after(5, watch, fail).await;
        assert_eq!(after(12, watch, |_| {}).await, Ability::Unproven, "nobody probes");
    }

    #[tokio::test(start_paused = true)]
    async fn work_that_fails_beside_good_probes_leaves_a_suspicion() {
        let watch = &mut AbilityWatch::default();
        let only_work_fails = |watch: &mut AbilityWatch| {
            watch.work_failed("the upload timed out");
            watch.probe_passed();
        };
        assert_eq!(after(4, watch, only_work_fails).await, Ability::Failing);
        assert_eq!(fails_probes(&after(1, watch, only_work_fails).await), Some(false));

        watch.work_ended();
        assert_eq!(after(4, watch, AbilityWatch::probe_passed).await, Ability::Suspect);
        advance(SUSPECT_FOR).await;
        assert_eq!(after(1, watch, AbilityWatch::probe_passed).await, Ability::Able);
    }

    #[tokio::test(start_paused = true)]
    async fn work_that_recovers_a_little_later_than_the_probes_leaves_none() {
        let watch = &mut AbilityWatch::default();
        let both_fail = |watch: &mut AbilityWatch| {
            watch.work_failed("refused");
            fail(watch);
        };
        after(20, watch, both_fail).await;
        watch.probe_passed();
        after(2, watch, |watch| watch.work_failed("refused")).await;

        let both_succeed = |watch: &mut AbilityWatch| {
            watch.work_succeeded();
            watch.probe_passed();
        };
        assert_eq!(after(4, watch, both_succeed).await, Ability::Able);
    }
}
