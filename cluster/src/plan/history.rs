//! Decides whether the control state and a store share one history, and says what to do if they do not.
//!
//! The cluster writes *markers* into a store, each with a rising number and a random token, and remembers them. If the store has
//! acknowledged marker 7 and now lists only 6, the store was set back. If it lists an 8 that was never issued, or a 7 with
//! another token, the control state was set back, or a clone of the cluster has written there.

use headwater_model::BackupState;

use super::alerts::Problem;
use crate::records::alerts::AlertKind;
use crate::records::history::{DisagreementKind, History, StoreHistory, StoreName};
use crate::state::State;

/// What a listing of a store has shown.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// The newest marker that the store had acknowledged before the listing began.
    pub written_before: u64,
    /// The numbers and tokens of this cluster's markers.
    pub markers: Vec<(u64, u64)>,
    /// Whether it has catalogs. An empty store has not gone back in time: it is unmounted, or has lost everything.
    pub has_catalogs: bool,
}

/// What a listing proves. `history` must be at least as new as the listing.
pub fn judge(history: &History, store: &StoreName, listing: &Listing) -> Option<DisagreementKind> {
    let unknown = StoreHistory::default();
    let known = history.stores.get(store).unwrap_or(&unknown);

    // A marker from before the remembered ones proves nothing.
    let oldest = known.issued.keys().next().copied().unwrap_or(history.last_marker + 1);
    let is_foreign = |(number, token): &(u64, u64)| {
        *number > known.accepted && *number >= oldest && known.issued.get(number) != Some(token)
    };
    if listing.markers.iter().any(is_foreign) {
        return Some(DisagreementKind::StoreAhead);
    }

    let newest = match listing.markers.iter().map(|(number, _)| *number).max() {
        Some(number) => number,
        None if listing.has_catalogs => 0,
        None => return None,
    };
    let has_lost_marker = newest < listing.written_before && listing.written_before > known.accepted;
    has_lost_marker.then_some(DisagreementKind::StoreBehind)
}

/// A disagreement with a store, for users.
pub fn describe(state: &State, store: &StoreName, kind: DisagreementKind) -> String {
    const RECOVER: &str =
        "stop all daemons, and run `headwater cluster recover --store URI --dir DIR` with an empty directory";
    let StoreName::Copy(name) = store else {
        return match kind {
            DisagreementKind::StoreBehind => "the store is behind the control state: it was set back, so the newest \
                backups may be missing. Nothing is deleted, and the oplog is stored. Put the right store back, or continue \
                with this one: `headwater store reclaim`"
                .to_owned(),
            DisagreementKind::StoreAhead => format!(
                "the control state is behind the store: the daemons' directories were set back. Nothing is deleted, and \
                 the oplog is stored. To continue with all snapshots of the store, {RECOVER}"
            ),
            DisagreementKind::OtherWriter => format!(
                "a clone of this cluster writes to the same store, so this one stores and deletes nothing. Stop this \
                 cluster if it is the clone; otherwise {RECOVER}"
            ),
        };
    };

    let uri = state.copies.get(name).map_or("", |copy| copy.store.as_str());
    let reclaim = format!("`headwater store reclaim --copy {name}`");
    match kind {
        DisagreementKind::StoreBehind => format!(
            "copy {name} is behind the control state: it was set back, and is not written. Put the right store back, or \
             copy again what it lacks: {reclaim}"
        ),
        DisagreementKind::StoreAhead => format!(
            "the control state is behind copy {name}, which is not written. If the daemons and their store were set \
             back, the copy has the later backups: {RECOVER} and the store {uri}. If a clone of this cluster wrote there, \
             stop it, and run {reclaim}"
        ),
        DisagreementKind::OtherWriter => format!(
            "another cluster with the same deployments has this copy, as after a drill on a cloned store. If the copy \
             belongs here, stop that cluster, and run {reclaim}"
        ),
    }
}

/// The subject of the first store in [`problems`].
pub const FIRST_STORE: &str = "the store";

/// The disagreements that keep every backup from being protected, each with the subject of its alert. A copy that another
/// cluster has is only a problem of that copy.
pub fn problems(state: &State) -> impl Iterator<Item = Problem> {
    state.history.stores.iter().filter_map(|(store, known)| {
        let found = known.disagreement.as_ref()?;
        let subject = match store {
            StoreName::First => FIRST_STORE.to_owned(),
            StoreName::Copy(_) if found.kind == DisagreementKind::OtherWriter => return None,
            StoreName::Copy(name) => format!("copy {name}"),
        };
        Some(Problem {
            state: BackupState::Damaged,
            kind: AlertKind::HistoryDiffers,
            subject,
            key: None,
            since_ms: Some(found.since_ms),
            reason: describe(state, store, found.kind),
        })
    })
}

#[cfg(test)]
mod tests {
    use headwater_model::{Epoch, ReplicaSetId, limits};

    use super::*;
    use crate::Level;
    use crate::apply::apply;
    use crate::command::{Command, HistoryCommand};
    use DisagreementKind::{StoreAhead, StoreBehind};

    fn done(state: &mut State, command: HistoryCommand) {
        let command = Command::History(StoreName::First, command);
        // Any command may arrive twice.
        assert!(!apply(state, &command).is_refused() && !apply(state, &command).is_refused());
    }

    fn issue(state: &mut State, token: u64) -> (u64, u64) {
        done(state, HistoryCommand::Issue { token });
        (state.history.last_marker, token)
    }

    fn write(state: &mut State, token: u64) -> (u64, u64) {
        let (number, token) = issue(state, token);
        done(state, HistoryCommand::Written { number });
        (number, token)
    }

    fn judged(state: &State, markers: &[(u64, u64)]) -> Option<DisagreementKind> {
        let listing = Listing {
            written_before: state.history.written(&StoreName::First),
            markers: markers.to_vec(),
            has_catalogs: true,
        };
        judge(&state.history, &StoreName::First, &listing)
    }

    #[test]
    fn a_crash_between_any_two_steps_is_no_disagreement() {
        let mut state = State::default();
        assert_eq!(judged(&state, &[]), None);
        let (first, lost, late) = (write(&mut state, 7), issue(&mut state, 8), issue(&mut state, 9));
        for markers in [&[first][..], &[first, lost], &[first, late]] {
            assert_eq!(judged(&state, markers), None);
        }
        // A full store takes no marker of many leaders.
        (0..2 * limits::MARKERS_REMEMBERED as u64).for_each(|token| _ = issue(&mut state, 100 + token));
        assert_eq!(judged(&state, &[first]), None);
    }

    #[test]
    fn either_side_that_was_set_back_is_found_also_after_it_has_caught_up() {
        let mut state = State::default();
        let first = write(&mut state, 7);
        let mut earlier = state.clone();
        let second = write(&mut state, 8);
        assert_eq!(judged(&state, &[first]), Some(StoreBehind));
        assert_eq!(judged(&state, &[]), Some(StoreBehind));
        assert_eq!(judged(&State::default(), &[first]), Some(StoreAhead));
        assert_eq!(judged(&earlier, &[first, second]), Some(StoreAhead));
        let own = [write(&mut earlier, 20), write(&mut earlier, 21)];
        assert_eq!(judged(&earlier, &[first, second, own[0], own[1]]), Some(StoreAhead));
    }

    #[test]
    fn an_accepted_copy_has_a_problem_until_it_is_checked() {
        let set: ReplicaSetId = "shop/rs0".parse().unwrap();
        let problem_after_accept = |level, snapshots| {
            let mut state = State {
                level,
                ..State::default()
            };
            let copy = state.copies.entry("vault".to_owned()).or_default();
            copy.sets.get_or_default(&set).snapshots = snapshots;

            let accept = HistoryCommand::Accept {
                last_marker: 50,
                last_epoch: Epoch(9),
            };
            let command = Command::History(StoreName::Copy("vault".to_owned()), accept);
            assert!(!apply(&mut state, &command).is_refused());
            state.copies["vault"].sets[&set].problem(i64::MAX, 0)
        };

        assert!(problem_after_accept(Level::OWN, 1).is_some_and(|problem| problem.contains("not checked")));
        assert_eq!(problem_after_accept(Level::OWN, 0), None, "it offers nothing");
        assert_eq!(
            problem_after_accept(Level(5), 1),
            None,
            "older daemons must reach the same state"
        );
    }

    #[test]
    fn an_accepted_store_counts_from_then_on() {
        let mut state = State::default();
        write(&mut state, 7);
        let (last_marker, last_epoch, foreign) = (50, Epoch(9), (40, 1));
        done(
            &mut state,
            HistoryCommand::Accept {
                last_marker,
                last_epoch,
            },
        );
        assert_eq!((judged(&state, &[foreign]), state.last_epoch), (None, last_epoch));
        let own = write(&mut state, 8);
        assert_eq!(judged(&state, &[foreign, own]), None);
        assert_eq!(judged(&state, &[foreign]), Some(StoreBehind));
    }
}
