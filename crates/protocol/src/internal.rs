//! Calls between the daemons of one cluster: `POST /internal/v1/call`. The body is sent unchanged; headers contain the rest.
//!
//! | header | |
//! |---|---|
//! | `headwater-cluster` | the id of the cluster; empty from a node that wants to join one |
//! | `headwater-from`, `headwater-to` | the numbers of the two nodes; 0 if unknown |
//! | `headwater-kind` | the type of the body |
//! | `headwater-nonce` | 16 random bytes, in hexadecimal |
//! | `headwater-seal` | keyed BLAKE3 over all of it, in hexadecimal. Answers have one, too, over nonce and body |
//!
//! The key itself is never sent, and neither calls nor answers can be forged or changed. An attacker can repeat a call, so every
//! call must be harmless when repeated. Without TLS an attacker can also read them: use a private network then.

use std::sync::{Arc, PoisonError, RwLock};

use crate::trash::TrashEntryView;

/// The path of all calls.
pub const PATH: &str = "/internal/v1/call";
/// Header: the id of the cluster.
pub const CLUSTER: &str = "headwater-cluster";
/// Header: the number of the calling node.
pub const FROM: &str = "headwater-from";
/// Header: the number of the called node.
pub const TO: &str = "headwater-to";
/// Header: the type of the body.
pub const KIND: &str = "headwater-kind";
/// Header: the nonce.
pub const NONCE: &str = "headwater-nonce";
/// Header: the seal.
pub const SEAL: &str = "headwater-seal";
/// The kind of the only call that a node outside of the cluster may make.
pub const KIND_JOIN: u8 = 17;

/// Numbers from here on stand for addresses whose nodes are not known yet. No node has such a number.
pub const STRANGERS: u64 = u64::MAX - 1000;

/// The secret that the daemons of one cluster share. [`ClusterKey::replace`] changes it in all clones.
#[derive(Clone)]
pub struct ClusterKey(Arc<RwLock<[u8; 32]>>);

/// What the headers of a call say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The id of the cluster.
    pub cluster: String,
    /// The number of the calling node.
    pub from: u64,
    /// The number of the called node.
    pub to: u64,
    /// The type of the body.
    pub kind: u8,
    /// Random bytes that bind the answer to the call.
    pub nonce: [u8; 16],
}

impl Envelope {
    /// The envelope of a call to `peer`. `caller` is the cluster and the number of the calling node; `None` while it joins.
    pub fn new(caller: Option<&(String, u64)>, peer: u64, kind: u8, nonce: [u8; 16]) -> Envelope {
        let (cluster, from) = caller.cloned().unwrap_or_default();
        Envelope {
            cluster,
            from,
            // A joining node knows addresses, but not the numbers of their nodes.
            to: if peer >= STRANGERS { 0 } else { peer },
            kind,
            nonce,
        }
    }
}

impl ClusterKey {
    /// Derives the key from the text of a key file.
    pub fn new(text: &str) -> Self {
        let secret = blake3::derive_key("headwater 2026-11 calls between daemons", text.as_bytes());
        ClusterKey(Arc::new(RwLock::new(secret)))
    }

    /// Takes the key of another text into use.
    pub fn replace(&self, text: &str) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = ClusterKey::new(text).secret();
    }

    fn secret(&self) -> [u8; 32] {
        *self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The names and values of a call's headers.
    pub fn headers(&self, envelope: &Envelope, body: &[u8]) -> [(&'static str, String); 6] {
        [
            (CLUSTER, envelope.cluster.clone()),
            (FROM, envelope.from.to_string()),
            (TO, envelope.to.to_string()),
            (KIND, envelope.kind.to_string()),
            (NONCE, hex::encode(envelope.nonce)),
            (SEAL, self.seal_call(envelope, body)),
        ]
    }

    /// The seal of a call, in hexadecimal.
    pub fn seal_call(&self, envelope: &Envelope, body: &[u8]) -> String {
        self.call_hash(envelope, body).to_hex().to_string()
    }

    /// Whether the seal belongs to the call. Takes the same time for every wrong seal.
    pub fn is_call(&self, envelope: &Envelope, body: &[u8], seal: &str) -> bool {
        blake3::Hash::from_hex(seal).is_ok_and(|seal| seal == self.call_hash(envelope, body))
    }

    /// The seal of an answer, in hexadecimal.
    pub fn seal_answer(&self, nonce: &[u8; 16], body: &[u8]) -> String {
        self.answer_hash(nonce, body).to_hex().to_string()
    }

    /// Whether the seal belongs to the answer to the call with this nonce.
    pub fn is_answer(&self, nonce: &[u8; 16], body: &[u8], seal: &str) -> bool {
        blake3::Hash::from_hex(seal).is_ok_and(|seal| seal == self.answer_hash(nonce, body))
    }

    /// The seal that permits the purge of one entry of the trash, in hexadecimal.
    pub fn seal_purge(&self, entry: &TrashEntryView) -> String {
        self.purge_hash(entry).to_hex().to_string()
    }

    /// Whether the seal permits the purge of this entry.
    pub fn is_purge(&self, entry: &TrashEntryView, seal: &str) -> bool {
        blake3::Hash::from_hex(seal).is_ok_and(|seal| seal == self.purge_hash(entry))
    }

    /// The hash covers the time of the deletion, since a recovered cluster may have the same key and give an id again.
    fn purge_hash(&self, entry: &TrashEntryView) -> blake3::Hash {
        let deleted = entry.deleted.as_deref().unwrap_or_default();
        blake3::keyed_hash(
            &self.secret(),
            format!("purge {} {} {deleted}", entry.id, entry.deployment).as_bytes(),
        )
    }

    fn call_hash(&self, envelope: &Envelope, body: &[u8]) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.secret());
        hasher.update(b"call");
        hasher.update(&(envelope.cluster.len() as u64).to_le_bytes());
        hasher.update(envelope.cluster.as_bytes());
        hasher.update(&envelope.from.to_le_bytes());
        hasher.update(&envelope.to.to_le_bytes());
        hasher.update(&[envelope.kind]);
        hasher.update(&envelope.nonce);
        hasher.update(body);
        hasher.finalize()
    }

    fn answer_hash(&self, nonce: &[u8; 16], body: &[u8]) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.secret());
        hasher.update(b"answer").update(nonce).update(body);
        hasher.finalize()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn envelope() -> Envelope {
        Envelope {
            cluster: "c".to_owned(),
            from: 1,
            to: 2,
            kind: 3,
            nonce: [4; 16],
        }
    }

    #[test]
    fn a_seal_fits_one_call_of_one_key_only() {
        let key = ClusterKey::new("secret");
        let seal = key.seal_call(&envelope(), b"body");
        assert!(key.is_call(&envelope(), b"body", &seal));
        assert!(!ClusterKey::new("other").is_call(&envelope(), b"body", &seal));
        assert!(!key.is_call(&envelope(), b"bodi", &seal));
        assert!(!key.is_call(&envelope(), b"body", ""));
        let change: [fn(&mut Envelope); 5] = [
            |e| e.cluster = "d".to_owned(),
            |e| e.from = 9,
            |e| e.to = 9,
            |e| e.kind = 9,
            |e| e.nonce = [9; 16],
        ];
        for change in change {
            let mut other = envelope();
            change(&mut other);
            assert!(!key.is_call(&other, b"body", &seal), "{other:?}");
        }
    }

    #[test]
    fn an_answer_fits_its_own_question_only() {
        let key = ClusterKey::new("secret");
        let seal = key.seal_answer(&[1; 16], b"yes");
        assert!(key.is_answer(&[1; 16], b"yes", &seal));
        assert!(!key.is_answer(&[2; 16], b"yes", &seal));
        assert!(!key.is_answer(&[1; 16], b"no", &seal));
        assert!(!key.is_answer(&envelope().nonce, b"body", &key.seal_call(&envelope(), b"body")));
    }
}
