//! Checks that no history is reported to differ unless something was set back or cloned.

use headwater_cluster::State;

/// A disagreement in a world in which nothing went back in time.
#[derive(Clone, Debug, thiserror::Error)]
#[error("only another history is reported as one: {0}")]
pub struct FalseDisagreement(String);

/// Judges a control state.
pub fn state(state: &State) -> Result<(), FalseDisagreement> {
    let mut stores = state.history.stores.iter();
    match stores.find(|(_, known)| known.disagreement.is_some()) {
        Some(found) => Err(FalseDisagreement(format!("{found:?}"))),
        None => Ok(()),
    }
}
