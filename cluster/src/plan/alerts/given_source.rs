//! Finds the connection string that a quickstart was started with, but does not use.

use std::fmt;

use headwater_model::{DeploymentName, redact};

use super::problem::Problem;
use crate::records::alerts::AlertKind;
use crate::state::State;

/// The source that a quickstart was started with, unless its deployment has accepted that.
#[derive(Clone)]
pub struct GivenSource {
    /// The deployment.
    pub name: DeploymentName,
    /// The connection string, with its secrets.
    pub uri: String,
    /// Why it was rejected; `None` while it is being tried.
    pub rejection: Option<String>,
}

impl fmt::Debug for GivenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} for {}", redact::uri(&self.uri), self.name)
    }
}

pub(super) fn problem(state: &State, given: &GivenSource) -> Option<Problem> {
    let stored = &state.deployments.get(&given.name)?.uri;
    if *stored == given.uri {
        return None;
    }

    let with_reason = |reason: &str| Problem::of(AlertKind::SourceIgnored, given.name.to_string(), reason);
    let Some(rejection) = &given.rejection else {
        // The alert of an earlier start lasts until the trial has ended.
        let earlier = state.alerts.get(&with_reason("").id())?;
        return earlier.ended_ms.is_none().then(|| with_reason(earlier.reason()));
    };

    Some(with_reason(&format!(
        "quickstart continues with the stored connection string, {}, instead of the one that it was started with: correct --uri \
         or HEADWATER_SOURCE_URI, and restart it. {} was rejected, since {rejection}",
        redact::uri(stored),
        redact::uri(&given.uri)
    )))
}

#[cfg(test)]
mod tests {
    use super::super::evaluate::tests::{NOW_MS, set, state};
    use super::*;
    use crate::apply::apply;

    fn given(uri: &str, rejection: Option<&str>) -> GivenSource {
        GivenSource {
            name: set().deployment().clone(),
            uri: uri.to_owned(),
            rejection: rejection.map(str::to_owned),
        }
    }

    #[test]
    fn the_alert_lasts_from_a_rejection_until_the_difference_is_gone() {
        let mut state = state();
        let old = "mongodb://ann:secret@old";
        assert_eq!(problem(&state, &given(old, None)), None);

        let found = problem(&state, &given(old, Some("it is gone"))).unwrap();
        assert!(
            found
                .reason
                .ends_with("mongodb://***@old was rejected, since it is gone"),
            "{found:?}"
        );

        apply(&mut state, &found.begin_alert(NOW_MS));
        assert_eq!(
            problem(&state, &given(old, None)),
            Some(found),
            "a restart does not end it"
        );

        let stored = &state.deployments[set().deployment()].uri;
        assert_eq!(problem(&state, &given(stored, Some("it was gone"))), None);
    }
}
