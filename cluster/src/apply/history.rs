//! Markers are issued, and disagreements with a store begin and end.
//!
//! `records/history.rs` explains both terms.

use headwater_model::{Feature, limits};

use super::replica_sets::next_epoch;
use crate::command::HistoryCommand;
use crate::records::history::{StoreHistory, StoreName};
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;

pub(super) fn carry_out(state: &mut State, store: &StoreName, command: &HistoryCommand) -> Answer {
    if let StoreName::Copy(name) = store
        && !state.copies.contains_key(name)
    {
        return Err(Response::refused(
            RejectionKind::NotFound,
            format!("there is no copy {name}"),
        ));
    }

    let history = &mut state.history;
    let known = history.stores.entry(store.clone()).or_default();
    let before = known.disagreement.clone();

    match command {
        HistoryCommand::Issue { token } if known.issued.values().any(|other| other == token) => {}
        HistoryCommand::Issue { token } => {
            history.last_marker = history.last_marker.saturating_add(1);
            known.issued.insert(history.last_marker, *token);
            if known.issued.len() > limits::MARKERS_REMEMBERED {
                known.issued.pop_first();
            }
        }
        HistoryCommand::Written { number } if known.issued.contains_key(number) => {
            known.written = known.written.max(*number)
        }
        HistoryCommand::Written { .. } => {}
        HistoryCommand::SetDisagreement(found) => {
            known.disagreement.clone_from(found);
            known.is_reclaimed &= found.is_some();
            let foreign = found.as_ref().map(|found| found.last_foreign_epoch);
            state.last_epoch = state.last_epoch.max(foreign.unwrap_or_default());
        }
        HistoryCommand::Reclaim => known.is_reclaimed = known.disagreement.is_some(),
        HistoryCommand::Accept { last_marker, .. } if *last_marker <= known.accepted => {}
        HistoryCommand::Accept {
            last_marker,
            last_epoch,
        } => {
            history.last_marker = history.last_marker.max(*last_marker);
            *known = StoreHistory {
                accepted: history.last_marker,
                ..StoreHistory::default()
            };
            state.last_epoch = state.last_epoch.max(*last_epoch);
            if let StoreName::Copy(name) = store
                && state.has(Feature::ReclaimedCopyChecks)
            {
                mark_unchecked(state, name);
            }
        }
    }

    if *store == StoreName::First && state.history.disagreement(store) != before.as_ref() {
        reopen_all(state);
    }
    Ok(Response::Done)
}

/// Records that each replica set of a copy needs a check. One command does that and accepts the copy, so no failover can come between.
fn mark_unchecked(state: &mut State, name: &str) {
    let Some(copy) = state.copies.get_mut(name) else {
        return;
    };
    for set in copy.sets.keys().cloned().collect::<Vec<_>>() {
        copy.sets.get_or_default(&set).is_unchecked = true;
    }
}

/// Gives every replica set a new epoch, so that its owner opens it again. An owner remembers which blocks and oplog the store
/// has, and would otherwise rely on objects that are gone.
fn reopen_all(state: &mut State) {
    for set in state.replica_sets.keys().cloned().collect::<Vec<_>>() {
        let epoch = next_epoch(state);
        if let Some(record) = state.replica_sets.get_mut(&set) {
            record.epoch = epoch;
        }
    }
}
