//! The requests of an initial sync for single documents, and the agent's answers to them.

use std::collections::BTreeMap;

use bytes::Bytes;
use headwater_model::{CollectionUuid, Optime, limits};
use headwater_protocol::agent::FetchRequest;

/// How many bytes of fetched documents may wait for the head. A frame is accepted below this limit, so the sum can
/// exceed it by one frame.
const WAITING_BYTES: usize = 64 * limits::MIB;
/// How many requests the agent gets with one reply.
const AT_ONCE: usize = 4;

/// The answer to a request of a sync or a comparison, or a piece of it.
#[derive(Clone, Debug)]
pub struct FetchedDocuments {
    /// The number of the request.
    pub request: u64,
    /// Whether another piece follows.
    pub more: bool,
    /// Their collection.
    pub collection: CollectionUuid,
    /// The documents found.
    pub documents: Vec<Bytes>,
    /// The optime that the head must pass before an image may be written.
    pub observed: Optime,
}

/// The open requests, and the documents that wait for the head.
#[derive(Debug, Default)]
pub struct Fetches {
    wanted: BTreeMap<u64, FetchRequest>,
    arrived: Vec<FetchedDocuments>,
    arrived_bytes: usize,
}

impl Fetches {
    /// Adds a request.
    pub fn request(&mut self, request: FetchRequest) {
        self.wanted.insert(request.request, request);
    }

    /// The first open requests, for the agent. Sending one twice is harmless.
    pub fn next_requests(&self) -> Vec<FetchRequest> {
        self.wanted.values().take(AT_ONCE).cloned().collect()
    }

    /// Takes an answer; one to no open request is dropped. Returns `false` if the head already has so many documents to take
    /// in that the agent must send this piece again later.
    pub fn answer(&mut self, fetched: FetchedDocuments) -> bool {
        if !self.wanted.contains_key(&fetched.request) {
            return true;
        }
        if self.arrived_bytes >= WAITING_BYTES {
            return false;
        }

        self.arrived_bytes += fetched.documents.iter().map(Bytes::len).sum::<usize>();
        if !fetched.more {
            self.wanted.remove(&fetched.request);
        }
        self.arrived.push(fetched);
        true
    }

    /// Takes the documents that have arrived, and whether no request is open any more.
    pub fn take_arrived(&mut self) -> (Vec<FetchedDocuments>, bool) {
        self.arrived_bytes = 0;
        (std::mem::take(&mut self.arrived), self.wanted.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLLECTION: CollectionUuid = CollectionUuid([1; 16]);

    fn asked(numbers: &[u64]) -> Fetches {
        let mut fetches = Fetches::default();
        for &request in numbers {
            fetches.request(FetchRequest {
                request,
                collection: COLLECTION,
                ids: vec![],
                at: None,
            });
        }
        fetches
    }

    fn piece(request: u64, bytes: usize, more: bool) -> FetchedDocuments {
        let documents = vec![Bytes::from(vec![0; bytes])];
        FetchedDocuments {
            request,
            more,
            collection: COLLECTION,
            documents,
            observed: Optime::ZERO,
        }
    }

    #[test]
    fn a_fetch_is_over_when_every_request_has_its_last_piece() {
        let mut fetches = asked(&[1, 2]);
        assert!(fetches.answer(piece(1, 5, true)) && fetches.answer(piece(1, 5, false)));
        assert!(
            fetches.answer(piece(1, 5, false)),
            "an answer to no open request is dropped"
        );
        assert!(matches!(fetches.take_arrived(), (pieces, false) if pieces.len() == 2));
        assert!(fetches.answer(piece(2, 5, false)));
        assert!(matches!(fetches.take_arrived(), (pieces, true) if pieces.len() == 1));
        assert!(fetches.next_requests().is_empty());
    }

    #[test]
    fn pieces_wait_at_the_agent_while_the_head_has_enough_to_take_in() {
        let mut fetches = asked(&[1]);
        assert!(fetches.answer(piece(1, WAITING_BYTES, true)));
        assert!(!fetches.answer(piece(1, 5, false)));
        assert_eq!(fetches.take_arrived().0.len(), 1);
        assert!(fetches.answer(piece(1, 5, false)));
        assert!(fetches.take_arrived().1);
    }
}
