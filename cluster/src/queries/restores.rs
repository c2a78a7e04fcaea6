//! What the feature level and the limits allow in commands about restores.

use headwater_model::{Feature, limits};

use crate::records::restores::TextPiece;
use crate::state::State;

/// The end time of a restore that ends now. `None` below level 2: Headwater 0.1.0 cannot read a command that has this
/// field.
pub fn end_time(state: &State, now_ms: i64) -> Option<i64> {
    state.has(Feature::RestoreEndTime).then_some(now_ms)
}

impl State {
    /// Whether these pieces fit beside those that all restores have.
    pub fn has_room_for_pieces(&self, new: &[TextPiece]) -> bool {
        let saved = self.restores.values().flat_map(|restore| &restore.text_pieces);
        let all = saved.chain(new.iter().map(|piece| (&piece.name, &piece.text)));
        let bytes: usize = all.map(|(name, text)| name.len() + text.len()).sum();
        bytes <= limits::TEXT_PIECES_MAX_BYTES
    }
}
