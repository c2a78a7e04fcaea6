//! Small documents whose keys ascend, as those of a bulk load do. They lie back to back in chunks: in a search tree each would
//! take two allocations and about 200 bytes more.

use headwater_model::limits;

/// The size of a full chunk.
const CHUNK_BYTES: usize = limits::LEAF_TARGET_BYTES;
/// The most bytes of a key and its document, so that at most a sixteenth of a chunk stays unused.
const ENTRY_MAX_BYTES: usize = CHUNK_BYTES / 16;

/// Documents in the order of their keys.
#[derive(Debug, Default)]
pub struct Appended {
    /// Each has at least one document.
    chunks: Vec<Chunk>,
    len: usize,
}

#[derive(Debug, Default)]
struct Chunk {
    bytes: Vec<u8>,
    /// For each entry, the offsets of its key, of its document, and of its end.
    spans: Vec<[u32; 3]>,
}

impl Chunk {
    fn entry(&self, &[key, document, end]: &[u32; 3]) -> (&[u8], &[u8]) {
        self.bytes[key as usize..end as usize].split_at((document - key) as usize)
    }

    fn last_key(&self) -> Option<&[u8]> {
        self.spans.last().map(|span| self.entry(span).0)
    }
}

impl Appended {
    /// Whether [`Appended::push`] may be called: the entry is small, and its key is above all others.
    pub fn accepts(&self, key: &[u8], document: &[u8]) -> bool {
        let last_key = self.chunks.last().and_then(Chunk::last_key);
        key.len() + document.len() <= ENTRY_MAX_BYTES && last_key.is_none_or(|last| last < key)
    }

    /// Copies a document to the end.
    pub fn push(&mut self, key: &[u8], document: &[u8]) {
        let len = key.len() + document.len();
        let open = self.chunks.pop_if(|last| last.bytes.len() + len <= CHUNK_BYTES);
        let mut chunk = open.unwrap_or_else(|| match self.chunks.last() {
            Some(full) => Chunk {
                bytes: Vec::with_capacity(CHUNK_BYTES),
                spans: Vec::with_capacity(full.spans.len()),
            },
            // The first chunk grows, since thousands of collections may have a few documents each.
            None => Chunk::default(),
        });

        let at = chunk.bytes.len();
        chunk.spans.push([at, at + key.len(), at + len].map(|at| at as u32));
        chunk.bytes.extend_from_slice(key);
        chunk.bytes.extend_from_slice(document);
        self.len += 1;
        self.chunks.push(chunk);
    }

    /// The document with this key.
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let (found, document) = self.iter_from(key).next()?;
        (found == key).then_some(document)
    }

    /// Keys and documents from a key on.
    pub fn iter_from<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let chunks = &self.chunks[self.chunks.partition_point(|chunk| chunk.last_key() < Some(key))..];
        let before = |chunk: &Chunk| chunk.spans.partition_point(|span| chunk.entry(span).0 < key);
        let first_span = chunks.first().map_or(0, before);
        chunks.iter().enumerate().flat_map(move |(index, chunk)| {
            let start = if index == 0 { first_span } else { 0 };
            let spans = &chunk.spans[start..];
            spans.iter().map(|span| chunk.entry(span))
        })
    }

    /// The number of documents.
    pub fn len(&self) -> usize {
        self.len
    }
}
