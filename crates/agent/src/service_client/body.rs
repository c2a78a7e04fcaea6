//! The body of a request.

use bytes::Bytes;

/// Chunks that are sent one after another. Joining them would copy every large document of an initial sync once more.
#[derive(Clone, Debug)]
pub struct Body {
    /// The chunks, in their order.
    pub chunks: Vec<Bytes>,
}

impl Body {
    /// The bytes of all chunks.
    pub fn size(&self) -> usize {
        self.chunks.iter().map(Bytes::len).sum()
    }
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Self {
        Body { chunks: vec![bytes] }
    }
}
