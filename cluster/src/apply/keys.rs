//! API keys are added and removed.

use headwater_model::limits;

use crate::records::keys::Key;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;

fn is_hexadecimal(text: &str) -> bool {
    text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

pub(crate) fn add(state: &mut State, id: &str, key: &Key) -> Answer {
    if key.hash.len() != 64 || !is_hexadecimal(&key.hash) {
        let message = "send the BLAKE3 hash of the key as 64 hexadecimal digits, not the key itself";
        return Err(Response::refused(RejectionKind::Limit, message));
    }
    if id.is_empty() || id.len() > limits::NAME_MAX_BYTES || !is_hexadecimal(id) {
        let message = "a key id must be a short hexadecimal string";
        return Err(Response::refused(RejectionKind::Limit, message));
    }
    if key.scope.len() > limits::KEY_SCOPE_MAX {
        let message = format!("a key can be limited to at most {} deployments", limits::KEY_SCOPE_MAX);
        return Err(Response::refused(RejectionKind::Limit, message));
    }
    match state.keys.get(id) {
        Some(known) if known.hash == key.hash && known.role == key.role && known.scope == key.scope => {
            return Ok(Response::Done);
        }
        Some(_) => {
            let message = format!("there is another key with the id {id}");
            return Err(Response::refused(RejectionKind::Conflict, message));
        }
        None => {}
    }
    if state.keys.values().any(|known| known.name == key.name) {
        let message = format!(
            "a key named {} already exists; revoke it first, or choose another name",
            key.name
        );
        return Err(Response::refused(RejectionKind::Conflict, message));
    }
    if state.keys.len() >= limits::KEYS_MAX {
        let message = format!(
            "cannot create the key: the limit of {} keys is reached. Revoke one first",
            limits::KEYS_MAX
        );
        return Err(Response::refused(RejectionKind::Limit, message));
    }
    state.keys.insert(id.to_owned(), key.clone());
    Ok(Response::Done)
}

pub(crate) fn remove(state: &mut State, id: &str) -> Answer {
    match state.keys.remove(id) {
        Some(_) => Ok(Response::Done),
        None => Err(Response::refused(RejectionKind::NotFound, "there is no such key")),
    }
}
