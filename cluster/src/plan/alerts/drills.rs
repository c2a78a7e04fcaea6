//! The alerts about drills: the last one has failed, or the next one is overdue.

use headwater_model::DeploymentName;

use super::problem::Problem;
use crate::records::alerts::AlertKind;
use crate::records::deployments::Deployment;
use crate::times::{is_misdated, rfc3339};

/// `interval_s` is how often a drill is expected; 0 for never.
pub(super) fn problems(name: &DeploymentName, deployment: &Deployment, interval_s: u64, now_ms: i64) -> Vec<Problem> {
    let late = late(name, deployment, interval_s, now_ms);
    failed(name, deployment).into_iter().chain(late).collect()
}

fn failed(name: &DeploymentName, deployment: &Deployment) -> Option<Problem> {
    let drill = deployment.drills.last.as_ref()?;
    let failure = drill.failure.as_ref()?;
    let details = match drill.restore {
        Some(id) => format!("`headwater restores show {id}` and the drill's log have the details"),
        None => "The drill's log has the details".to_owned(),
    };

    let ended = rfc3339(drill.ended_ms);
    let text = format!("the drill failed at {ended}: {failure}. {details}; the next drill that passes ends this alert");
    Some(Problem::of(AlertKind::DrillFailed, name.to_string(), &text))
}

fn late(name: &DeploymentName, deployment: &Deployment, interval_s: u64, now_ms: i64) -> Option<Problem> {
    if interval_s == 0 || !deployment.active {
        return None;
    }

    // A quarter more than the interval, since drills begin at random delays and take different times.
    let allowed_ms = i64::try_from(interval_s.saturating_mul(1250)).unwrap_or(i64::MAX);
    let last_ms = deployment.drills.last.as_ref().map(|drill| drill.ended_ms);
    let last_ms = last_ms.filter(|ms| !is_misdated(*ms, now_ms));
    if now_ms.saturating_sub(last_ms.unwrap_or(deployment.created_ms)) <= allowed_ms {
        return None;
    }

    let finding = match last_ms {
        Some(ms) => format!("no drill has ended since {}", rfc3339(ms)),
        None => "no drill has ended yet".to_owned(),
    };
    let text = format!("{finding}, although checks.drillInterval expects one: check its timer or CronJob, and its log");
    Some(Problem::of(AlertKind::DrillLate, name.to_string(), &text))
}
