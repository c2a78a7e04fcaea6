//! The records of second copies change.

use super::replica_sets::next_epoch;
use crate::command::CopyCommand;
use crate::records::copies::StoreCopy;
use crate::records::history::StoreName;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;

pub(super) fn carry_out(state: &mut State, command: &CopyCommand) -> Answer {
    match command {
        CopyCommand::Configure { copies, now_ms } => {
            // A copy that was removed, or moved to another store, loses its record and the history of its markers.
            state
                .copies
                .retain(|name, known| copies.get(name).is_some_and(|(store, _)| *store == known.store));
            let is_kept =
                |store: &StoreName| !matches!(store, StoreName::Copy(name) if !state.copies.contains_key(name));
            state.history.stores.retain(|store, _| is_kept(store));

            for (name, (store, interval_s)) in copies {
                let new = || StoreCopy {
                    store: store.clone(),
                    added_ms: *now_ms,
                    ..StoreCopy::default()
                };
                state.copies.entry(name.clone()).or_insert_with(new).interval_s = *interval_s;
            }
        }
        CopyCommand::TakeEpoch(epoch) if state.last_epoch.0.checked_add(1) == Some(epoch.0) => _ = next_epoch(state),
        CopyCommand::TakeEpoch(epoch) => {
            return Err(Response::refused(
                RejectionKind::Conflict,
                format!("epoch {epoch} was given out meanwhile"),
            ));
        }
        CopyCommand::SetProblem { copy, problem } => find(state, copy)?.problem.clone_from(problem),
        CopyCommand::SetReach { copy, set, reach } => match reach {
            Some(reach) => find(state, copy)?.sets.insert(set.clone(), (**reach).clone()),
            None => find(state, copy)?.sets.remove(set),
        },
    }
    Ok(Response::Done)
}

fn find<'a>(state: &'a mut State, name: &str) -> Result<&'a mut StoreCopy, Response> {
    let missing = || Response::refused(RejectionKind::NotFound, format!("there is no copy {name}"));
    state.copies.get_mut(name).ok_or_else(missing)
}
