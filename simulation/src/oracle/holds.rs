//! Checks that every hold has a cause that really occurred.

use headwater_cluster::{HoldCause, State};

/// A hold for something that never happened.
#[derive(Clone, Debug, thiserror::Error)]
#[error("a hold says what happened: no member of the source ever ran alone, but: {0}")]
pub struct SpuriousHold(String);

/// While every change of the source is in its oplog, no hold may say otherwise.
pub fn state(state: &State) -> Result<(), SpuriousHold> {
    let mut holds = state.holds.values().flat_map(|holds| holds.all.values());
    match holds.find(|hold| hold.cause == HoldCause::ChangedWithoutOplog) {
        Some(hold) => Err(SpuriousHold(hold.reason.clone())),
        None => Ok(()),
    }
}
