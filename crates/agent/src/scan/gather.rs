//! Turns the pieces that a scan reads into slices of plain documents, in the order of the scan. Pure.

use bson::Document;
use headwater_model::limits;

use super::read::ScannedRun;
use crate::slicer::{ClosedSlice, Slicer};

/// The documents of one slice, and the position at which the scan continues after it.
#[derive(Debug)]
pub struct Gathered {
    /// The documents.
    pub slice: ClosedSlice,
    /// See [`mod@super::plan`].
    pub resume: Document,
    /// Whether this is the end of the part.
    pub last: bool,
}

/// Makes the slices of one part. A slice ends with a piece, since only pieces have positions.
pub struct Gatherer {
    slicer: Slicer,
    /// The position after the pieces so far.
    resume: Document,
}

impl Gatherer {
    /// A slice is closed at this size.
    pub fn new(slice_bytes: usize) -> Self {
        Gatherer {
            slicer: Slicer::new(slice_bytes, limits::SYNC_SLICE_MAX_BYTES),
            resume: Document::new(),
        }
    }

    /// Takes the next piece, and returns the slices that are complete now.
    pub fn add(&mut self, ScannedRun { piece, resume, last }: ScannedRun) -> Vec<Gathered> {
        let previous_resume = std::mem::replace(&mut self.resume, resume.clone());
        let mut slices = Vec::new();
        if let Some(slice) = self.slicer.close_if_full(piece.bytes) {
            slices.push(Gathered {
                slice,
                resume: previous_resume,
                last: false,
            });
        }

        if let Some(slice) = self.slicer.add_together(piece.bytes, piece.documents()) {
            slices.push(Gathered { slice, resume, last });
        } else if last {
            // The end of a part is sent even without documents.
            let slice = self.slicer.close().unwrap_or_default();
            slices.push(Gathered { slice, resume, last });
        }
        slices
    }
}

#[cfg(test)]
mod tests {
    use bson::{doc, rawdoc};
    use headwater_model::limits::MIB;

    use super::*;
    use crate::source::Piece;

    #[test]
    fn a_slice_has_the_position_of_its_last_piece_and_exceeds_the_limit_only_with_a_single_document() {
        let (mut gatherer, mut slices) = (Gatherer::new(10 * MIB), Vec::new());
        let sizes = [6, 5, 1, 15, 8, 8, 0];
        for (read, mib) in (1..).zip(sizes) {
            let piece = Piece::of((mib > 0).then(|| rawdoc! { "_id": read, "text": "x".repeat(mib * MIB) }));
            let (resume, last) = (doc! { "read": read }, mib == 0);
            slices.extend(gatherer.add(ScannedRun { piece, resume, last }));
        }
        let shown = |one: &Gathered| {
            (
                one.slice.payload.len() / MIB,
                one.resume.get_i32("read").unwrap(),
                one.last,
            )
        };
        assert_eq!(
            slices.iter().map(shown).collect::<Vec<_>>(),
            [
                (11, 2, false),
                (1, 3, false),
                (15, 4, false),
                (8, 5, false),
                (8, 7, true)
            ]
        );
    }
}
