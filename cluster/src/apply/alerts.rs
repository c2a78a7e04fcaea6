//! Alerts: begin, notification, acknowledgement and end.

use headwater_model::{Feature, eviction, limits};

use crate::records::alerts::{Alert, AlertKind, deployment_of_subject};
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;
use crate::text::shorten;

pub(crate) fn begin(state: &mut State, id: &str, kind: &AlertKind, subject: &str, text: &str, begun_ms: i64) -> Answer {
    match state.alerts.get(id) {
        Some(existing) if existing.ended_ms.is_none() => return Ok(Response::Done),
        // The same command may come again after the alert has ended, and must not open it again.
        Some(existing) if existing.begun_ms == begun_ms => return Ok(Response::Done),
        _ => {}
    }
    if text.len() > limits::PROBLEM_MAX_BYTES
        || id.len() + kind.name().len() + subject.len() > limits::ALERT_ID_MAX_BYTES
    {
        return Err(Response::refused(
            RejectionKind::Limit,
            "the text of an alert is too long",
        ));
    }

    let mut alert = Alert::begun(kind, subject, text, begun_ms);
    if state.has(Feature::AlertDelivery)
        && let Some(former) = state.alerts.get(id)
    {
        alert.earlier = undelivered_episodes(former.clone(), begun_ms);
    }
    state.alerts.insert(id.to_owned(), alert);

    forget_oldest(state);
    Ok(Response::Done)
}

/// The former occurrences (episodes) of an alert that begins again at `begun_ms`, of whose end people still must be notified.
fn undelivered_episodes(mut former: Alert, begun_ms: i64) -> Vec<Alert> {
    let mut episodes = std::mem::take(&mut former.earlier);
    episodes.push(former);
    episodes.retain(|episode| !episode.end_delivered && episode.begun_ms != begun_ms);

    let surplus = episodes.len().saturating_sub(limits::ALERT_EPISODES_KEPT);
    episodes.drain(..surplus);
    episodes
}

/// Beyond the limit, removes the alerts that ended longest ago, but never an open one. With `DeploymentShares`, they are taken
/// from the deployment that has the most.
fn forget_oldest(state: &mut State) {
    while state.alerts.len() > limits::ALERTS_KEPT {
        let ended = state.alerts.iter().filter_map(|(id, alert)| {
            let owner = state
                .has(Feature::DeploymentShares)
                .then(|| deployment_of_subject(&alert.subject));
            Some((owner, (alert.ended_ms?, id.clone())))
        });
        let Some((_, oldest)) = eviction::victim(ended) else {
            break;
        };
        state.alerts.remove(&oldest);
    }
}

pub(crate) fn reword(state: &mut State, id: &str, text: &str) -> Answer {
    find(state, id)?.text = shorten(text, limits::PROBLEM_MAX_BYTES);
    Ok(Response::Done)
}

pub(crate) fn end(state: &mut State, id: &str, ended_ms: i64) -> Answer {
    let alert = find(state, id)?;
    alert.ended_ms = alert.ended_ms.or(Some(ended_ms));
    Ok(Response::Done)
}

pub(crate) fn acknowledge(state: &mut State, id: &str, message: &str) -> Answer {
    find(state, id)?.acknowledged = Some(shorten(message, limits::FINDING_MAX_BYTES));
    Ok(Response::Done)
}

pub(crate) fn record_delivery_result(
    state: &mut State,
    id: &str,
    begun_ms: i64,
    end: bool,
    failure: Option<&str>,
) -> Answer {
    if let Some(alert) = episode(find(state, id)?, begun_ms) {
        alert.undelivered = failure.map(|reason| shorten(reason, limits::FINDING_MAX_BYTES));
        match (failure, end) {
            (Some(_), _) => {}
            (None, true) => alert.end_delivered = true,
            (None, false) => alert.begin_delivered = true,
        }
    }
    Ok(Response::Done)
}

pub(crate) fn mark_notified(state: &mut State, id: &str, begun_ms: i64, end: bool, recipients: &[String]) -> Answer {
    if let Some(alert) = episode(find(state, id)?, begun_ms) {
        for recipient in recipients {
            *alert.told.entry(recipient.clone()).or_default() |= end;
        }
    }
    Ok(Response::Done)
}

/// The occurrence of an alert that began at `begun_ms`: the present one, or an earlier one.
fn episode(alert: &mut Alert, begun_ms: i64) -> Option<&mut Alert> {
    if alert.begun_ms == begun_ms {
        Some(alert)
    } else {
        alert.earlier.iter_mut().find(|earlier| earlier.begun_ms == begun_ms)
    }
}

fn find<'a>(state: &'a mut State, id: &str) -> Result<&'a mut Alert, Response> {
    let missing = || Response::refused(RejectionKind::NotFound, format!("there is no alert {id}"));
    state.alerts.get_mut(id).ok_or_else(missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_notification_is_sent_again_and_keeps_its_reason() {
        let mut state = State::default();
        assert!(begin(&mut state, "a", &AlertKind::Damage, "shop/rs0", "text", 5).is_ok());
        let mut deliver = |begun_ms, end, failure| {
            assert!(super::record_delivery_result(&mut state, "a", begun_ms, end, failure).is_ok());
            let alert = &state.alerts["a"];
            (alert.begin_delivered, alert.end_delivered, alert.undelivered.clone())
        };
        let why = Some("UnknownIssuer".to_owned());
        assert_eq!(deliver(5, false, Some("UnknownIssuer")), (false, false, why.clone()));
        assert_eq!(
            deliver(4, false, None),
            (false, false, why),
            "the alert began at another time"
        );
        assert_eq!(deliver(5, false, None), (true, false, None));
        assert_eq!(deliver(5, true, None), (true, true, None));
    }
}
