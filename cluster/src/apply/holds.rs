//! Holds are placed and released.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{DeploymentName, limits};

use crate::queries::{deployments, followers};
use crate::records::holds::{Hold, HoldCause, Witness};
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;
use crate::text::shorten;

pub(crate) fn place(state: &mut State, name: &DeploymentName, wanted: &Hold) -> Answer {
    deployments::find(state, name)?;
    let wanted = Hold {
        window_hours: state.longest_window(name),
        reason: shorten(&wanted.reason, limits::FINDING_MAX_BYTES),
        released_ms: None,
        ..wanted.clone()
    };
    if wanted.extent.is_some() {
        return record_loss(state, name, wanted).map(|()| Response::Done);
    }

    let holds = &mut state.holds.entry(name.clone()).or_default().all;
    let is_same = |hold: &&mut Hold| (hold.at, hold.cause) == (wanted.at, wanted.cause);
    if let Some(known) = holds.values_mut().find(is_same) {
        // Only a user can place a hold again that a user has released.
        if wanted.cause == HoldCause::User {
            known.released_ms = None;
        }
        if known.is_active() {
            known.reason = wanted.reason;
        }
        return Ok(Response::Done);
    }
    add(holds, name, wanted).map(|()| Response::Done)
}

/// Records a loss, which is reported again as it grows and after every restart. A hold grows with it only until somebody has
/// accepted it. The rest then gets a hold of its own.
fn record_loss(state: &mut State, name: &DeploymentName, mut loss: Hold) -> Result<(), Response> {
    let followers = followers::current(state).filter(|(_, restore, _)| restore.replica_set.deployment() == name);
    let accepted = BTreeSet::from_iter(followers.flat_map(|(.., following)| following.accepted_losses.clone()));

    let holds = &mut state.holds.entry(name.clone()).or_default().all;
    let parts = holds.values_mut().filter(|known| is_part_of(known, &loss));
    if let Some(known) = parts.max_by_key(|known| known.until()) {
        if known.extent.is_some() && known.until() >= loss.until() {
            return Ok(());
        }
        if known.is_active() && !accepted.contains(&known.at) {
            known.reason = loss.reason;
            known.extent = loss.extent;
            return Ok(());
        }
        if known.extent.is_none() {
            return Ok(());
        }
        loss.at = known.until();
    }

    let position = loss.at;
    add(holds, name, loss)?;

    // Followers accept by position, and none has seen this loss yet.
    let restores = state.restores.values_mut();
    for restore in restores.filter(|restore| restore.replica_set.deployment() == name) {
        if let Some(following) = &mut restore.following {
            following.accepted_losses.remove(&position);
        }
    }
    Ok(())
}

/// Whether a hold stands for a loss, or for its beginning.
fn is_part_of(known: &Hold, loss: &Hold) -> bool {
    let begins_there = known.at == loss.at;
    let overlaps = known.at < loss.until() && loss.at < known.until();
    known.cause == loss.cause
        && match known.witness() {
            Some(_) => known.witness() == loss.witness() && (begins_there || overlaps),
            None => begins_there && matches!(loss.witness(), Some(Witness::ReplicaSet(_))),
        }
}

/// Takes the release of a hold back. It gets a new number if its record has made room for another since.
pub(super) fn reinstate(state: &mut State, name: &DeploymentName, hold: Hold) -> Result<(), Response> {
    let holds = &mut state.holds.entry(name.clone()).or_default().all;
    let Some(known) = holds
        .values_mut()
        .find(|known| (known.at, known.cause, known.witness()) == (hold.at, hold.cause, hold.witness()))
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
    use crate::records::holds::Extent;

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
            extent: None,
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

    fn loss(before: u32, until: u32) -> Hold {
        let extent = Extent {
            until: Ts::new(until, 1),
            witness: Witness::ReplicaSet("rs0".to_owned()),
        };
        Hold {
            extent: Some(extent),
            ..hold(before, HoldCause::Loss)
        }
    }

    #[test]
    fn a_hold_grows_with_its_loss_until_it_is_released_and_the_rest_gets_another() {
        let mut state = state();
        let report = |state: &mut State, until| {
            assert_eq!(place(state, &name(), &loss(5, until)), Ok(Response::Done));
            let held = active(state, &name()).map(|(_, hold)| (hold.at.seconds(), hold.until().seconds()));
            Vec::from_iter(held)
        };
        assert_eq!(report(&mut state, 6), [(5, 6)]);
        assert_eq!(report(&mut state, 8), [(5, 8)]);

        assert!(release(&mut state, &name(), 1, 9).is_ok());
        assert_eq!(report(&mut state, 6), [], "a restart reads the same entries again");
        assert_eq!(report(&mut state, 9), [(8, 9)]);
        assert_eq!(report(&mut state, 12), [(8, 12)]);
        assert_eq!(report(&mut state, 8), [(8, 12)]);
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
