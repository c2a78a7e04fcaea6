//! The health of a backup: one state for `headwater status`, the web page, metrics and alerts. Pure; `api/survey.rs`
//! gathers the facts.
//!
//! A *condition* is a [`Problem`]: one reason why the backup is not protected, with the state that it causes.
//! [`HealthInputs::problems`] finds them, and [`of`] takes the worst state.

use std::time::Duration;

use headwater_cluster::alerts::Problem;
use headwater_cluster::times::rfc3339;
use headwater_model::{BackupState, Optime};
use headwater_protocol::admin::{Health, ProblemView};
use headwater_protocol::agent::StreamProblem;
use tokio::time::Instant;

use crate::replica_set::live_status::AgentReport;

/// The silence after which an agent or a source counts as gone; a shorter one is only slow. Another agent takes over
/// after 4 s, so 30 s mean that none did.
const SILENT: Duration = Duration::from_secs(30);
/// Agents find a daemon that was just started within seconds.
const FOUND_WITHIN: Duration = Duration::from_secs(10);
/// Silence up to this is the usual pause between two reports, and does not count as lag.
pub const REPORTS_WITHIN: Duration = Duration::from_secs(5);
/// Work that has failed for less than this usually recovers by itself.
const HINDERED_FOR: Duration = Duration::from_secs(60);
/// A backup counts as behind from this lag on, in seconds, even if its alert opens later. A burst of writes causes less lag.
const BEHIND_S: u64 = 300;

/// What the owner of a replica set knows of its backup. Spans are measured by this node's monotonic clock, so the
/// clocks of other machines do not matter.
pub struct HealthInputs<'a> {
    /// The present time.
    pub now: Instant,
    /// The present time by the wall clock, in milliseconds since 1970.
    pub now_ms: i64,
    /// When this node became the owner.
    pub owned: Instant,
    /// When the backup last began again, after a stop or with a new incarnation.
    pub restarted: Option<Instant>,
    /// Whether the initial sync is over.
    pub is_complete: bool,
    /// The newest stored entry.
    pub tip: Option<Optime>,
    /// The last report of an agent.
    pub report: &'a AgentReport,
    /// The host of that agent; empty if it is not known.
    pub host: &'a str,
    /// The conditions that the store causes.
    pub of_store: Vec<Problem>,
    /// Why work fails, and for how long it has.
    pub trouble: Option<(Duration, String)>,
    /// The conditions whose alerts are open. They count only until the reports of an agent can decide.
    pub open: Vec<Problem>,
    /// The lag from which an alert opens, in seconds.
    pub behind_s: u64,
}

impl HealthInputs<'_> {
    /// The time of an instant by the wall clock.
    fn wall_clock_ms(&self, since: Instant) -> i64 {
        self.time_before_ms(self.silence(since))
    }

    /// The time by the wall clock that lies this far in the past.
    fn time_before_ms(&self, span: Duration) -> i64 {
        self.now_ms - i64::try_from(span.as_millis()).unwrap_or(0)
    }

    fn silence(&self, since: Instant) -> Duration {
        self.now.saturating_duration_since(since)
    }

    /// How much older the newest stored entry is than the newest one at the source. It grows while the source is
    /// silent, because there may be newer entries.
    pub fn lag_s(&self) -> Option<u64> {
        let tip = self.tip?.ts;
        let tip_s = tip.seconds();
        match self.report.newest().zip(self.report.source_heard) {
            Some((newest, heard)) => {
                let silence = self.silence(heard);
                let unknown = if silence > REPORTS_WITHIN { silence.as_secs() } else { 0 };
                let by_positions = u64::from(newest.ts.seconds().saturating_sub(tip_s));
                let first_seen = self.report.sightings.first_after(tip).unwrap_or(heard);
                let by_sightings = heard.saturating_duration_since(first_seen).as_secs();
                Some(by_positions.max(by_sightings) + unknown)
            }
            // After a restart of this daemon no report has come yet, so only the clocks can show the lag. The source's may be ahead.
            None if self.silence(self.owned) >= FOUND_WITHIN => {
                let by_clocks = u64::try_from(self.now_ms / 1000 - i64::from(tip_s)).unwrap_or(0);
                Some(by_clocks.max(self.silence(self.owned).as_secs()))
            }
            None => None,
        }
    }

    /// What keeps an active backup from being protected, except damage.
    pub fn problems(&self) -> Vec<Problem> {
        let mut found = self.of_store.clone();
        // A problem of the store also makes work fail and the backup fall behind, so it is reported as their cause.
        let is_store_healthy = found.is_empty();
        if let Some((span, text)) = &self.trouble
            && is_store_healthy
            && *span >= HINDERED_FOR
        {
            found.push(Problem::hindered(self.time_before_ms(*span), text.clone()));
        }

        if self.report.received.is_none() && self.silence(self.owned) < FOUND_WITHIN {
            // No agent has reported yet whether the conditions that were known before this daemon started still hold.
            let by_agent = BackupState::SourceRefuses..=BackupState::NoMajority;
            found.extend(self.open.iter().filter(|open| by_agent.contains(&open.state)).cloned());
            return found;
        }

        found.extend(self.source_problem());
        if let Some(lag) = self.lag_s()
            && self.is_complete
            && lag >= self.behind_s.min(BEHIND_S)
        {
            let tip = self.tip.unwrap_or_default().ts;
            let fix = match (is_store_healthy, &self.report.only_secondary) {
                (true, Some(member)) => {
                    format!("the agent reads only {member}; check whether that member lags or is delayed")
                }
                (true, None) => "check the load and the network of source, agent and daemon".to_owned(),
                (false, _) => "the store does not accept them".to_owned(),
            };
            let reason = format!("the source's changes are stored up to {} only: {fix}", tip.dated());
            let since_ms = Some(self.time_before_ms(Duration::from_secs(lag)));
            found.push(Problem::new(BackupState::Behind, since_ms, reason));
        }
        found
    }

    /// What keeps an agent from reading the source.
    fn source_problem(&self) -> Option<Problem> {
        let report = self.report;
        if let Some(problem) = self.missing_agent() {
            return Some(problem);
        }

        let fault_ms = report.fault_since.map(|since| self.wall_clock_ms(since));
        if let Some(problem) = report.fault.as_ref().and_then(|fault| stream_problem(fault, fault_ms)) {
            return Some(problem);
        }
        if let Some(heard) = report.source_heard.filter(|heard| self.silence(*heard) >= SILENT) {
            let reason = "the source does not answer: check that it runs and that the agent can reach it".to_owned();
            return Some(Problem::new(
                BackupState::SourceUnreachable,
                Some(self.wall_clock_ms(heard)),
                reason,
            ));
        }

        // The source answers, but its majority may lag behind its primary. An open alert need not wait for that gap to last
        // again.
        let since_ms = i64::from(report.unconfirmed_since()?) * 1000;
        let is_known = self.open.iter().any(|open| open.state == BackupState::NoMajority);
        if !is_known && !report.has_lasting_gap() {
            return None;
        }

        let reason = format!(
            "no majority of the source's members has acknowledged the writes since {}, so they can still be rolled \
             back and are not backed up: start the members that are down",
            rfc3339(since_ms)
        );
        Some(Problem::new(
            BackupState::NoMajority,
            Some(since_ms.min(self.now_ms)),
            reason,
        ))
    }

    /// The problem that no agent reports, if that has lasted long enough.
    fn missing_agent(&self) -> Option<Problem> {
        // Before the first report of an agent, the silence counts from when this daemon became the owner.
        let (heard, allowed_silence) = match self.report.received {
            Some(received) => (received, SILENT),
            None => (self.owned, FOUND_WITHIN),
        };
        if self.silence(heard) < allowed_silence {
            return None;
        }

        let alert = self.open.iter().find(|open| open.state == BackupState::NoAgent);
        let alert_since_ms = alert.and_then(|alert| alert.since_ms);
        if let Some(restarted) = self.restarted
            && self.silence(restarted) < FOUND_WITHIN
        {
            let reason = "the backup has just been restarted, and an agent needs a few seconds to notice";
            let since_ms = alert_since_ms.unwrap_or(self.wall_clock_ms(restarted));
            return Some(Problem::new(BackupState::NoAgent, Some(since_ms), reason.to_owned()));
        }

        // Without any report, an open alert knows better when the silence began.
        let since_ms = match alert_since_ms {
            Some(since_ms) if self.report.received.is_none() => since_ms,
            _ => self.wall_clock_ms(heard),
        };
        Some(no_agent(self.host, since_ms))
    }
}

/// The condition that no agent reports.
pub fn no_agent(host: &str, since_ms: i64) -> Problem {
    let since = rfc3339(since_ms);
    let reason = match host {
        "" => {
            format!("no agent has reported since {since}: start one with `headwater agent --key-file AGENT_KEY_FILE`")
        }
        host => format!("the agent on {host} has not reported since {since}: start it, or another one"),
    };
    Problem::new(BackupState::NoAgent, Some(since_ms), reason)
}

/// The condition for a fault that an agent reported. A lost oplog is none, since a new initial sync begins by itself.
pub fn stream_problem(fault: &StreamProblem, since_ms: Option<i64>) -> Option<Problem> {
    let state = match fault {
        StreamProblem::OplogLost { .. } => return None,
        StreamProblem::Unreachable { .. } => BackupState::SourceUnreachable,
        StreamProblem::Refused { .. } => BackupState::SourceRefuses,
    };
    Some(Problem::new(state, since_ms, fault.to_string()))
}

/// Makes one state of all conditions: the worst one.
pub fn of(mut problems: Vec<Problem>, is_complete: bool, now_ms: i64) -> Health {
    problems.sort_by(Problem::by_severity);
    problems.dedup();
    let healthy_state = if is_complete {
        BackupState::Protected
    } else {
        BackupState::Copying
    };
    Health {
        state: problems.first().map_or(healthy_state, |worst| worst.state),
        troubles: views(problems, now_ms),
    }
}

fn views(problems: Vec<Problem>, now_ms: i64) -> Vec<ProblemView> {
    problems.into_iter().map(|problem| view(problem, now_ms)).collect()
}

/// A condition in the form in which other daemons and users get it.
pub fn view(problem: Problem, now_ms: i64) -> ProblemView {
    ProblemView {
        state: problem.state,
        kind: problem.kind,
        since: problem.since_ms.map(rfc3339),
        lasts_seconds: problem
            .since_ms
            .and_then(|since_ms| u64::try_from((now_ms - since_ms) / 1000).ok()),
        reason: problem.reason,
    }
}

/// Clocks that are synchronized differ by less than this.
const CLOCKS_AGREE_MS: i64 = 5_000;

/// Conditions that another daemon reported.
pub fn problems(views: &[ProblemView], now_ms: i64) -> Vec<Problem> {
    views.iter().map(|view| problem(view, now_ms)).collect()
}

/// One condition that another daemon reported. If the clocks of the two nodes differ, its duration counts and not its `since`.
pub fn problem(view: &ProblemView, now_ms: i64) -> Problem {
    let reported: Option<jiff::Timestamp> = view.since.as_ref().and_then(|since| since.parse().ok());
    let lasts_ms = view
        .lasts_seconds
        .map(|lasts| i64::try_from(lasts * 1000).unwrap_or(i64::MAX));

    let since_ms = match (reported.map(jiff::Timestamp::as_millisecond), lasts_ms) {
        (Some(reported), Some(lasts)) if (now_ms - lasts - reported).abs() > CLOCKS_AGREE_MS => Some(now_ms - lasts),
        (reported, _) => reported,
    };
    Problem {
        kind: view.kind.clone(),
        ..Problem::new(view.state, since_ms, view.reason.clone())
    }
}

#[cfg(test)]
mod tests {
    use headwater_model::Ts;

    use super::*;
    use crate::replica_set::live_status::LiveStatus;

    const NOW_MS: i64 = 1_795_400_000_000;

    fn at(ago_s: i64) -> Option<Optime> {
        Some(Optime::new(Ts::new((NOW_MS / 1000 - ago_s) as u32, 1), 1))
    }

    fn ago(now: Instant, seconds: u64) -> Instant {
        now.checked_sub(Duration::from_secs(seconds)).unwrap()
    }

    /// An agent that reported so many seconds ago, and a source whose newest entry was a second old then.
    fn report(now: Instant, seconds: u64) -> AgentReport {
        let newest = at(seconds as i64 + 1);
        AgentReport {
            agent: "a".to_owned(),
            received: Some(ago(now, seconds)),
            source_last: newest,
            source_newest: newest,
            source_heard: Some(ago(now, seconds)),
            ..AgentReport::default()
        }
    }

    fn facts(now: Instant, report: &AgentReport) -> HealthInputs<'_> {
        HealthInputs {
            now,
            now_ms: NOW_MS,
            owned: ago(now, 3600),
            restarted: None,
            is_complete: true,
            tip: report.source_newest,
            report,
            host: "db1",
            of_store: Vec::new(),
            trouble: None,
            open: Vec::new(),
            behind_s: 300,
        }
    }

    fn states(facts: &HealthInputs<'_>) -> Vec<BackupState> {
        let found = facts.problems().into_iter();
        found.map(|problem| problem.state).collect()
    }

    #[test]
    fn the_lag_grows_while_the_source_is_unknown() {
        let now = Instant::now();
        for (silent_s, lag) in [(0, 0), (5, 0), (82, 82)] {
            assert_eq!(facts(now, &report(now, silent_s)).lag_s(), Some(lag), "{silent_s}");
        }
        let unheard = AgentReport::default();
        let restarted = |owned_s: u64| HealthInputs {
            owned: ago(now, owned_s),
            tip: at(100),
            ..facts(now, &unheard)
        };
        assert_eq!(restarted(1).lag_s(), None);
        assert_eq!(restarted(10).lag_s(), Some(100));
        let in_the_future = HealthInputs {
            tip: at(-7200),
            ..restarted(400)
        };
        assert_eq!(in_the_future.lag_s(), Some(400));
        // The clocks of this daemon and of the source do not matter while an agent is heard.
        let mut ahead = report(now, 0);
        ahead.source_newest = at(-7200);
        assert_eq!(facts(now, &ahead).lag_s(), Some(0));
    }

    #[test]
    fn the_lag_grows_while_the_cluster_time_stays_in_one_second() {
        let now = Instant::now();
        let position = |increment: u64| Some(Optime::new(Ts::new(u32::MAX, increment as u32), 1));
        let live = LiveStatus::default();
        for second in 0..=400 {
            live.record_agent_report(AgentReport {
                source_last: position(second),
                source_newest: position(second),
                ..report(now, 400 - second)
            });
        }

        let report = live.last_report();
        let stored = |increment| HealthInputs {
            tip: position(increment),
            ..facts(now, &report)
        };
        assert_eq!(
            [400, 395, 305, 5].map(|tip| stored(tip).lag_s()),
            [0, 0, 90, 390].map(Some)
        );
        assert_eq!(states(&stored(5)), [BackupState::Behind]);
    }

    #[test]
    fn a_silent_agent_and_a_silent_source_are_distinguished() {
        let now = Instant::now();
        let after = |seconds: u64| states(&facts(now, &report(now, seconds)));
        assert_eq!(after(29), []);
        assert_eq!(after(30), [BackupState::NoAgent]);
        assert_eq!(after(301), [BackupState::NoAgent, BackupState::Behind]);
        let mut silent = report(now, 0);
        silent.source_heard = Some(ago(now, 30));
        assert_eq!(states(&facts(now, &silent)), [BackupState::SourceUnreachable]);
        silent.fault = Some(StreamProblem::Refused {
            detail: "authentication failed.".to_owned(),
            cure: "check the password".to_owned(),
        });
        let found = facts(now, &silent).problems();
        assert_eq!(
            found[0].reason,
            "source refuses: authentication failed; check the password"
        );
        assert_eq!(found[0].state, BackupState::SourceRefuses);
    }

    #[test]
    fn a_restart_of_the_daemon_ends_no_trouble() {
        let now = Instant::now();
        let unheard = AgentReport::default();
        let known = no_agent("", NOW_MS - 600_000);
        let restarted = |owned_s: u64| HealthInputs {
            owned: ago(now, owned_s),
            tip: None,
            open: vec![known.clone()],
            ..facts(now, &unheard)
        };
        assert_eq!(restarted(1).problems(), std::slice::from_ref(&known));
        assert_eq!(restarted(10).problems()[0].since_ms, known.since_ms);
        let heard = report(now, 0);
        let back = HealthInputs {
            open: vec![known.clone()],
            ..facts(now, &heard)
        };
        assert_eq!(back.problems(), []);
    }

    #[test]
    fn an_agent_gets_time_to_notice_a_restart_of_the_backup() {
        let now = Instant::now();
        for report in [AgentReport::default(), report(now, 200)] {
            let after = |seconds: u64| {
                let inputs = HealthInputs {
                    restarted: Some(ago(now, seconds)),
                    ..facts(now, &report)
                };
                inputs.problems().remove(0)
            };

            assert!(after(1).reason.contains("needs a few seconds"));
            assert_eq!(after(1).since_ms, Some(NOW_MS - 1000));
            assert!(after(10).reason.contains("start it"));
        }
    }

    #[test]
    fn writes_that_no_majority_confirms_count_as_lag() {
        let now = Instant::now();
        let mut report = report(now, 0);
        report.source_last = at(90);
        report.gap_since = Some(ago(now, 80));
        let facts = HealthInputs {
            tip: at(90),
            ..facts(now, &report)
        };
        assert_eq!(states(&facts), [BackupState::NoMajority]);
        assert_eq!(facts.lag_s(), Some(89));
    }

    #[test]
    fn the_first_entry_after_a_pause_has_time_to_reach_a_majority() {
        let now = Instant::now();
        let live = LiveStatus::default();
        let after_report = |ago_s, confirmed_ago_s| {
            live.record_agent_report(AgentReport {
                source_last: at(confirmed_ago_s),
                ..report(now, ago_s)
            });
            states(&facts(now, &live.last_report()))
        };

        assert_eq!(after_report(25, 46), []);
        assert_eq!(after_report(24, 25), []);
        assert_eq!(after_report(5, 25), [], "this is another gap");

        let first_report = live.last_report();
        let new_owner = HealthInputs {
            open: vec![Problem::new(BackupState::NoMajority, None, String::new())],
            ..facts(now, &first_report)
        };
        assert_eq!(states(&new_owner), [BackupState::NoMajority], "an open alert stays");

        assert_eq!(after_report(0, 25), [BackupState::NoMajority]);
    }

    #[test]
    fn work_that_fails_for_a_minute_and_a_full_store_are_named() {
        let now = Instant::now();
        let report = report(now, 0);
        let failing = |seconds: u64| HealthInputs {
            trouble: Some((Duration::from_secs(seconds), "snapshot: io error".to_owned())),
            ..facts(now, &report)
        };
        assert_eq!(states(&failing(59)), []);
        assert_eq!(states(&failing(60)), [BackupState::Behind]);
        let full = HealthInputs {
            of_store: vec![Problem::new(BackupState::StoreFull, None, String::new())],
            ..failing(60)
        };
        assert_eq!(states(&full), [BackupState::StoreFull]);
    }

    #[test]
    fn the_worst_is_shown_and_all_are_listed() {
        let new = |state| Problem::new(state, None, String::new());
        let of = |problems, is_complete| super::of(problems, is_complete, NOW_MS);
        assert_eq!(of(vec![], true).state, BackupState::Protected);
        assert_eq!(of(vec![], false).state, BackupState::Copying);
        let health = of(vec![new(BackupState::Behind), new(BackupState::Damaged)], true);
        assert_eq!((health.state, health.troubles.len()), (BackupState::Damaged, 2));
        let known = no_agent("db1", NOW_MS - 60_000);
        let reported = view(known.clone(), NOW_MS);
        assert_eq!(problem(&reported, NOW_MS + 1000), known);
        // The clock of this daemon is two hours ahead of that of the daemon that reported the condition.
        let here_ms = NOW_MS + 7_200_000;
        assert_eq!(problem(&reported, here_ms).since_ms, Some(here_ms - 60_000));
    }
}
