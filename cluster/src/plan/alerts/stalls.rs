//! The rule that reports every lasting stop of a backup, also one whose cause nobody has foreseen.
//!
//! Other alerts depend on somebody who reports a problem. This one needs no report: the leader requires evidence that each backup
//! advances, and raises the alert when it has had none for too long.

use std::collections::BTreeMap;

use headwater_model::{BackupState, DeploymentName, Incarnation, Phase, Ts};

use super::evaluate::AlertInputs;
use super::problem::{Problem, state_of};
use crate::queries::sharding::member_of;
use crate::records::alerts::{Alert, AlertKind, deployment_of_subject};
use crate::state::State;

/// The least time without an advance that counts, in milliseconds. An idle source can go that long without a stored entry.
const STALL_MIN_MS: u64 = 60_000;

/// What the owner of a replica set shows of its progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Progress {
    /// Nothing.
    #[default]
    Unknown,
    /// The backup needs no advance now, since it has all that the source has. Also for a phase of the initial sync whose owner is
    /// too old to show its progress.
    Content,
    /// After the initial sync: the last stored entry.
    Stored(Incarnation, Ts),
    /// During the initial sync: a number that changes with its work. The oplog is stored meanwhile, and proves nothing.
    Syncing(Phase, u64),
}

#[derive(Clone, Copy, Debug)]
struct Sighting {
    progress: Progress,
    /// When it last advanced, or else when it was first seen.
    since_ms: u64,
    has_advanced: bool,
}

/// How long a backup has not been seen to advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standstill {
    /// The span in milliseconds.
    pub lasts_ms: u64,
    /// Whether this leader has ever seen it advance. If not, the standstill may be much older.
    pub has_advanced: bool,
}

/// The standstills of all backups that should advance.
#[derive(Clone, Debug)]
pub struct Standstills {
    /// By the subjects of their alerts.
    pub of_backups: BTreeMap<String, Standstill>,
    /// How long one may last, in seconds.
    pub threshold_s: u64,
}

/// What a leader has seen of the backups, by the subjects of their alerts.
#[derive(Debug, Default)]
pub struct ProgressWatch(BTreeMap<String, Sighting>);

impl ProgressWatch {
    /// Takes the result of a survey, at a time of a monotonic clock. Returns the standstill of every backup that should advance.
    pub fn observe(&mut self, state: &State, inputs: &AlertInputs, at_ms: u64) -> BTreeMap<String, Standstill> {
        let mut former = std::mem::take(&mut self.0);
        for (subject, progress) in expected_to_advance(state, inputs) {
            let mut sighting = former.remove(&subject).unwrap_or(Sighting {
                progress,
                since_ms: at_ms,
                has_advanced: false,
            });

            let is_comparable = ![progress, sighting.progress].contains(&Progress::Unknown);
            if progress == Progress::Content || (is_comparable && progress != sighting.progress) {
                sighting.since_ms = at_ms;
                sighting.has_advanced = true;
            }
            if progress != Progress::Unknown {
                sighting.progress = progress;
            }
            self.0.insert(subject, sighting);
        }

        let standstill = |sighting: &Sighting| Standstill {
            lasts_ms: at_ms.saturating_sub(sighting.since_ms),
            has_advanced: sighting.has_advanced,
        };
        let all = self.0.iter();
        all.map(|(subject, sighting)| (subject.clone(), standstill(sighting)))
            .collect()
    }

    /// Whether every backup has been seen to advance, or has an alert. A leader that is restarted again and again never sees a
    /// standstill last, so it must not post the heartbeat before this holds.
    pub fn accounts_for_all(&self, state: &State) -> bool {
        let has_alert = |subject: &str| {
            let mut open = state.alerts.iter().filter(|(_, alert)| alert.ended_ms.is_none());
            open.any(|(id, alert)| {
                deployment_of_subject(&alert.subject) == deployment_of_subject(subject) && state_of(id, alert).is_some()
            })
        };
        let mut all = self.0.iter();
        all.all(|(subject, sighting)| sighting.has_advanced || has_alert(subject))
    }
}

/// The replica sets of active deployments, and the deployments of which a replica set has never been reached.
fn expected_to_advance(state: &State, inputs: &AlertInputs) -> Vec<(String, Progress)> {
    let mut expected = Vec::new();
    for (name, _) in state.deployments.iter().filter(|(_, deployment)| deployment.active) {
        let sets = state.sets_of(name);
        for set in sets.filter(|set| member_of(state, set).is_none_or(|member| !member.removed)) {
            let progress = inputs.sets.get(set).map(|health| health.progress);
            expected.push((set.to_string(), progress.unwrap_or_default()));
        }
        if lacks_a_set(state, name) {
            expected.push((name.to_string(), Progress::Unknown));
        }
    }
    expected
}

fn lacks_a_set(state: &State, name: &DeploymentName) -> bool {
    let deployment = state.deployments.get(name);
    match deployment.and_then(|deployment| deployment.sharding.as_ref()) {
        Some(sharding) => sharding
            .present()
            .any(|(member, _)| state.sets_of(name).all(|set| set.set() != member)),
        None => state.sets_of(name).next().is_none(),
    }
}

/// Whether an alert of this kind says why a backup has stopped.
fn explains_a_stop(kind: &AlertKind) -> bool {
    matches!(
        kind,
        AlertKind::OplogBehind | AlertKind::BackupProblem | AlertKind::AgentDown
    )
}

/// The backups that have stood still for too long, unless one of the problems in `found`, or an open alert, says why.
pub(super) fn problems(state: &State, inputs: &AlertInputs, found: &[Problem], now_ms: i64) -> Vec<Problem> {
    let Some(standstills) = &inputs.standstills else {
        return Vec::new();
    };
    let threshold_ms = standstills.threshold_s.saturating_mul(1000).max(STALL_MIN_MS);
    let open_alerts = || state.alerts.values().filter(|alert| alert.ended_ms.is_none());

    let mut stalls = Vec::new();
    for (subject, standstill) in &standstills.of_backups {
        let is_own = |alert: &&Alert| alert.kind == AlertKind::Stalled && alert.subject == *subject;
        let has_alert = || open_alerts().any(|alert| is_own(&alert));
        let is_stalled = standstill.lasts_ms >= threshold_ms || (!standstill.has_advanced && has_alert());
        if !is_stalled {
            continue;
        }

        let present = found.iter().map(|problem| (&problem.kind, &problem.subject));
        let mut reported = present.chain(open_alerts().map(|alert| (&alert.kind, &alert.subject)));
        let is_about_it = |other: &String| other == subject || other == deployment_of_subject(subject);
        if reported.any(|(kind, other)| explains_a_stop(kind) && is_about_it(other)) {
            continue;
        }

        let reason = format!("the backup does not advance: {}", what_is_known(state, inputs, subject));
        let since_ms = now_ms.saturating_sub_unsigned(standstill.lasts_ms);
        stalls.push(Problem {
            kind: AlertKind::Stalled,
            ..Problem::new(BackupState::Behind, Some(since_ms), reason).about(subject)
        });
    }
    stalls
}

/// The condition of a backup whose alert of this kind is open. Only the leader can tell when that ends.
pub fn stall(state: &State, subject: &str) -> Option<Problem> {
    let alert = state.alerts.get(&format!("{}:{subject}", AlertKind::Stalled))?;
    alert.ended_ms.is_none().then(|| Problem {
        kind: AlertKind::Stalled,
        ..Problem::new(BackupState::Behind, Some(alert.begun_ms), alert.reason().to_owned())
    })
}

fn what_is_known(state: &State, inputs: &AlertInputs, subject: &str) -> String {
    let mut sets = state.replica_sets.iter();
    let Some((set, record)) = sets.find(|(set, _)| set.to_string() == subject) else {
        return "no agent has opened the stream of its replica set, or of each shard; see the agent's log".to_owned();
    };

    let node = record.node;
    if let Some(reason) = inputs.unanswered.get(set) {
        return format!("node {node} owns it, and gives no status ({reason}); see `headwater cluster status`");
    }

    let reported = inputs.sets.get(set).into_iter().flat_map(|health| &health.problems);
    let mut causes = reported.filter(|problem| explains_a_stop(&problem.kind));
    match causes.next() {
        Some(cause) => cause.reason.clone(),
        None => format!(
            "its phase is \"{}\", and no error is known. See the logs of the agent and of node {node}, and report this with the \
             file that `headwater support bundle` writes",
            record.phase.text()
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::evaluate::tests::{NOW_MS, seeing, set, state};
    use super::super::{Thresholds, evaluate, plan};
    use super::*;
    use crate::apply::apply;

    const ID: &str = "stalled:shop/rs0";

    fn showing(progress: Progress) -> AlertInputs {
        let mut inputs = seeing(Vec::new());
        inputs.sets.get_mut(&set()).unwrap().progress = progress;
        inputs
    }

    /// Runs the leader's check at this second, and returns the text of the open alert.
    fn check(watch: &mut ProgressWatch, state: &mut State, mut inputs: AlertInputs, at_s: u64) -> Option<String> {
        let now_ms = NOW_MS + at_s as i64 * 1000;
        inputs.standstills = Some(Standstills {
            of_backups: watch.observe(state, &inputs, at_s * 1000),
            threshold_s: 300,
        });
        let problems = evaluate(state, &inputs, &Thresholds::default(), now_ms);
        for command in plan(state, &inputs, &problems, now_ms) {
            apply(state, &command);
        }

        let open = state.alerts.get(ID).filter(|alert| alert.ended_ms.is_none());
        open.map(|alert| alert.text.clone())
    }

    #[test]
    fn a_stop_without_any_known_cause_has_an_alert_until_the_backup_advances() {
        let (watch, state) = (&mut ProgressWatch::default(), &mut state());
        let syncing = |activity| showing(Progress::Syncing(Phase::Building, activity));
        assert_eq!(check(watch, state, syncing(1), 0), None);
        assert!(!watch.accounts_for_all(state));
        assert_eq!(check(watch, state, syncing(2), 200), None);
        assert!(watch.accounts_for_all(state));
        assert_eq!(check(watch, state, syncing(2), 499), None);
        assert!(
            check(watch, state, syncing(2), 500)
                .unwrap()
                .contains("no error is known")
        );

        let successor = &mut ProgressWatch::default();
        assert!(check(successor, state, syncing(2), 505).is_some());
        assert!(check(successor, state, AlertInputs::default(), 510).is_some());
        assert_eq!(check(successor, state, syncing(3), 515), None);
    }

    #[test]
    fn an_owner_that_gives_no_status_is_a_stop() {
        let (watch, state) = (&mut ProgressWatch::default(), &mut state());
        let silent = || AlertInputs {
            unanswered: [(set(), "it is still being opened".to_owned())].into(),
            ..AlertInputs::default()
        };
        assert_eq!(check(watch, state, showing(Progress::Content), 0), None);
        assert_eq!(check(watch, state, showing(Progress::Content), 1000), None);
        assert_eq!(check(watch, state, silent(), 1299), None);
        assert!(
            check(watch, state, silent(), 1300)
                .unwrap()
                .contains("still being opened")
        );

        let of_another_node = plan(state, &showing(Progress::Content), &[], NOW_MS);
        assert_eq!(of_another_node, [], "only the leader's watch ends it");
    }

    #[test]
    fn a_stop_has_one_alert_even_if_its_problem_never_ages() {
        let (watch, state) = (&mut ProgressWatch::default(), &mut state());
        let with = |since_s: i64| seeing(vec![Problem::hindered(NOW_MS + since_s * 1000, "locked".to_owned())]);
        check(watch, state, with(0), 0);
        assert!(check(watch, state, with(300), 300).unwrap().ends_with("locked"));
        assert_eq!(check(watch, state, with(300), 400), None);
        assert!(state.alerts.contains_key("behind:shop/rs0"));
    }

    #[test]
    fn a_deployment_whose_stream_is_never_opened_is_a_stop() {
        let (watch, state) = (&mut ProgressWatch::default(), &mut state());
        state.replica_sets = Default::default();
        check(watch, state, AlertInputs::default(), 0);
        check(watch, state, AlertInputs::default(), 300);
        assert!(state.alerts.contains_key("stalled:shop"));
    }
}
