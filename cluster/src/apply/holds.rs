//! Holds are placed and released.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{DeploymentName, limits};

use crate::queries::deployments;
use crate::records::holds::{Hold, HoldCause};
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;
use crate::text::shorten;

pub(crate) fn place(state: &mut State, name: &DeploymentName, wanted: &Hold) -> Answer {
    deployments::find(state, name)?;
    let window_hours = state.longest_window(name);
    let holds = &mut state.holds.entry(name.clone()).or_default().all;
    let reason = shorten(&wanted.reason, limits::FINDING_MAX_BYTES);

    let is_same = |hold: &&mut Hold| (hold.at, hold.cause) == (wanted.at, wanted.cause);
    if let Some(known) = holds.values_mut().find(is_same) {
        // Only a user can place a hold again that a user has released.
        if wanted.cause == HoldCause::User {
            known.released_ms = None;
        }
        if known.is_active() {
            known.reason = reason;
        }
        return Ok(Response::Done);
    }

    let hold = Hold {
        window_hours,
        reason,
        released_ms: None,
        ..wanted.clone()
    };
    add(holds, name, hold).map(|()| Response::Done)
}

/// Takes the release of a hold back. It gets a new number if its record has made room for another since.
pub(super) fn reinstate(state: &mut State, name: &DeploymentName, hold: Hold) -> Result<(), Response> {
    let holds = &mut state.holds.entry(name.clone()).or_default().all;
    let Some(known) = holds
        .values_mut()
        .find(|known| (known.at, known.cause) == (hold.at, hold.cause))
    else {
        return add(holds, name, hold);
    };

    known.released_ms = None;
    known.window_hours = known.window_hours.max(hold.window_hours);
    Ok(())
}

fn add(holds: &mut BTreeMap<u64, Hold>, name: &DeploymentName, hold: Hold) -> Result<(), Response> {
    if holds.len() >= limits::HOLDS_KEPT {
        let released = holds.iter().find(|(_, hold)| !hold.is_active());
        let Some(number) = released.map(|(number, _)| *number) else {
            let message = format!(
                "{name} has {} holds, which is the limit: choose one from `headwater hold list {name}`, and run \
                 `headwater hold release {name} NUMBER`",
                limits::HOLDS_KEPT
            );
            return Err(Response::refused(RejectionKind::Limit, message));
        };
        holds.remove(&number);
    }

    let number = holds.keys().next_back().map_or(1, |last| last.saturating_add(1));
    holds.insert(number, hold);
    Ok(())
}

pub(crate) fn release(state: &mut State, name: &DeploymentName, number: u64, released_ms: i64) -> Answer {
    deployments::find(state, name)?;
    let hold = state.holds.get_mut(name).and_then(|holds| holds.all.get_mut(&number));
    let Some(hold) = hold else {
        let message = format!("{name} has no hold {number}: `headwater hold list {name}` lists them");
        return Err(Response::refused(RejectionKind::NotFound, message));
    };

    hold.released_ms = hold.released_ms.or(Some(released_ms));
    Ok(Response::Done)
}

pub(crate) fn expect_purges(state: &mut State, name: &DeploymentName, patterns: &BTreeSet<String>) -> Answer {
    deployments::find(state, name)?;
    let is_long = |pattern: &String| pattern.len() > limits::NAMESPACE_MAX_BYTES;
    if patterns.len() > limits::PURGES_MAX || patterns.iter().any(is_long) {
        let message = format!(
            "at most {} patterns of {} bytes each can be given",
            limits::PURGES_MAX,
            limits::NAMESPACE_MAX_BYTES
        );
        return Err(Response::refused(RejectionKind::Limit, message));
    }

    state.holds.entry(name.clone()).or_default().purges.clone_from(patterns);
    Ok(Response::Done)
}

#[cfg(test)]
mod tests {
    use headwater_model::Ts;

    use super::*;
    use crate::apply::apply;
    use crate::command::Command;
    use crate::queries::holds::active;

    fn name() -> DeploymentName {
        DeploymentName::new("shop").unwrap()
    }

    fn state() -> State {
        let mut state = State::default();
        let add = Command::AddDeployment {
            name: name(),
            uri: "mongodb://h".into(),
            snapshot_interval_s: 3600,
            created_ms: 0,
            key: None,
            directory: None,
            filter: None,
        };
        assert!(!apply(&mut state, &add).is_refused());
        state
    }

    fn hold(seconds: u32, cause: HoldCause) -> Hold {
        Hold {
            at: Ts::new(seconds, 1),
            window_hours: 0,
            cause,
            reason: "gone".to_owned(),
            placed_ms: 7,
            released_ms: None,
        }
    }

    #[test]
    fn a_loss_that_is_read_again_after_its_release_places_no_hold() {
        let mut state = state();
        let loss = hold(5, HoldCause::Loss);
        assert_eq!(place(&mut state, &name(), &loss), Ok(Response::Done));
        assert_eq!(place(&mut state, &name(), &loss), Ok(Response::Done));
        assert_eq!(
            active(&state, &name()).map(|(number, _)| number).collect::<Vec<_>>(),
            [1]
        );
        assert_eq!(active(&state, &name()).next().unwrap().1.window_hours, 24);
        assert_eq!(release(&mut state, &name(), 1, 9), Ok(Response::Done));
        assert_eq!(place(&mut state, &name(), &loss), Ok(Response::Done));
        assert_eq!(active(&state, &name()).count(), 0);
        let by_user = hold(5, HoldCause::User);
        for _ in 0..2 {
            assert_eq!(place(&mut state, &name(), &by_user), Ok(Response::Done));
            assert_eq!(
                active(&state, &name()).map(|(number, _)| number).collect::<Vec<_>>(),
                [2]
            );
            assert_eq!(release(&mut state, &name(), 2, 9), Ok(Response::Done));
        }
    }

    #[test]
    fn a_new_hold_replaces_a_released_one_but_never_an_active_one() {
        let mut state = state();
        let most = u32::try_from(limits::HOLDS_KEPT).unwrap();
        for second in 0..most {
            assert!(place(&mut state, &name(), &hold(second, HoldCause::Loss)).is_ok());
        }
        assert!(place(&mut state, &name(), &hold(most, HoldCause::Loss)).is_err());
        assert!(release(&mut state, &name(), 3, 9).is_ok());
        assert!(place(&mut state, &name(), &hold(most, HoldCause::Loss)).is_ok());
        assert!(!state.holds[&name()].all.contains_key(&3));
        assert!(release(&mut state, &name(), 3, 9).is_err());
    }
}
