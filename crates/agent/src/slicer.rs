//! Gathers documents into slices by size.

/// The first allocation of a slice. It is small because most collections are.
const FIRST_CAPACITY: usize = 64 << 10;

/// A closed slice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClosedSlice {
    /// Raw BSON documents, concatenated.
    pub payload: Vec<u8>,
    /// The number of documents.
    pub count: u32,
}

/// Collects documents until they fill a slice.
///
/// A slice closes at `target` bytes and never holds more than `max`. A single document that is larger gets a slice of
/// its own. All documents come out once and in order.
#[derive(Debug)]
pub struct Slicer {
    target: usize,
    max: usize,
    payload: Vec<u8>,
    count: u32,
}

impl Slicer {
    /// `target <= max`, in bytes.
    pub fn new(target: usize, max: usize) -> Self {
        Slicer {
            target,
            max: max.max(target),
            payload: Vec::new(),
            count: 0,
        }
    }

    /// Changes the size at which slices close, the open one too.
    pub fn set_target(&mut self, target: usize) {
        self.target = target.min(self.max);
    }

    /// Call this before each [`Slicer::add`]. If a document of `len` bytes no longer fits, it closes and returns the slice.
    pub fn close_if_full(&mut self, len: usize) -> Option<ClosedSlice> {
        if self.payload.len() + len > self.max {
            self.close()
        } else {
            None
        }
    }

    /// Adds a document. Returns the slice if that completes it.
    pub fn add(&mut self, document: &[u8]) -> Option<ClosedSlice> {
        self.add_together(document.len(), [document])
    }

    /// The same for documents of `len` bytes that must stay in one slice.
    pub fn add_together<'a>(
        &mut self,
        len: usize,
        documents: impl IntoIterator<Item = &'a [u8]>,
    ) -> Option<ClosedSlice> {
        self.grow(len);
        for document in documents {
            self.payload.extend_from_slice(document);
            self.count += 1;
        }
        if self.payload.len() < self.target {
            return None;
        }

        let full = self.close();
        // The next one is likely to fill up too, and growing would copy it.
        self.grow(self.target + FIRST_CAPACITY);
        full
    }

    /// Grows the buffer by doubling, but hardly beyond the size of a slice, since several are in memory at once. The
    /// reserve is for the document that closes the slice; without it nearly every slice would be copied at its end.
    fn grow(&mut self, len: usize) {
        let needed = self.payload.len() + len;
        if needed > self.payload.capacity() {
            let doubled = (2 * self.payload.capacity()).clamp(FIRST_CAPACITY, self.target + FIRST_CAPACITY);
            self.payload.reserve_exact(doubled.max(needed) - self.payload.len());
        }
    }

    /// Closes and returns the slice, if it has documents.
    pub fn close(&mut self) -> Option<ClosedSlice> {
        if self.count == 0 {
            return None;
        }
        Some(ClosedSlice {
            payload: std::mem::take(&mut self.payload),
            count: std::mem::take(&mut self.count),
        })
    }

    /// Whether no document is waiting.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headwater_model::limits::MIB;
    use headwater_protocol::slices::documents;
    use proptest::prelude::*;

    fn document(len: usize, fill: u8) -> Vec<u8> {
        let mut bytes = vec![fill; len];
        bytes[..4].copy_from_slice(&(len as u32).to_le_bytes());
        bytes[len - 1] = 0;
        bytes
    }

    fn slices(mut slicer: Slicer, documents: &[Vec<u8>]) -> Vec<ClosedSlice> {
        let mut closed = Vec::new();
        for document in documents {
            closed.extend(slicer.close_if_full(document.len()));
            closed.extend(slicer.add(document));
        }
        closed.extend(slicer.close());
        assert!(slicer.is_empty());
        closed
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]
        #[test]
        fn slices_hold_every_document_once_in_order_and_within_the_limits(
            sizes in prop::collection::vec(prop_oneof![
                20 => 5usize..2000, 5 => 2000usize..300_000, 2 => 300_000usize..4 * MIB, 1 => Just(16 * MIB),
            ], 0..60),
            target in 1usize..6 * MIB,
            slack in 0usize..2 * MIB,
        ) {
            let given: Vec<Vec<u8>> = sizes.iter().enumerate().map(|(i, len)| document(*len, i as u8)).collect();
            let closed = slices(Slicer::new(target, target + slack), &given);
            let mut back = Vec::new();
            for slice in &closed {
                let within: Vec<&[u8]> = documents(&slice.payload).collect::<Result<_, _>>().unwrap();
                prop_assert_eq!(within.len(), slice.count as usize);
                prop_assert!(slice.count == 1 || slice.payload.len() <= target + slack);
                prop_assert!(slice.payload.capacity() <= slice.payload.len().max(target + FIRST_CAPACITY));
                back.extend(within.into_iter().map(<[u8]>::to_vec));
            }
            prop_assert_eq!(back, given);
        }
    }

    #[test]
    fn a_document_as_large_as_the_space_left_still_fits() {
        let mut slicer = Slicer::new(100, 120);
        assert_eq!(slicer.add(&document(90, 1)), None);
        assert_eq!(slicer.close_if_full(30), None);
        assert_eq!(slicer.close_if_full(31).map(|slice| slice.count), Some(1));
    }
}
