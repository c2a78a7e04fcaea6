//! API keys are added, exchanged and removed.

use headwater_model::{Feature, limits};

use super::nodes;
use crate::plan::key_files::{self, Verdict};
use crate::records::keys::{Key, RevokedKey, SuppliedKey};
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;

/// An expired key is remembered as revoked, so that no file of a daemon brings it back. Keys of up to a day are not, and neither
/// are those of sign-ins, since they would push all others out of that list.
const BRIEF_KEY_MS: i64 = 86_400_000;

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

    if let Some(RevokedKey { name, .. }) = state.revoked_keys.get(&key.hash) {
        let message = format!("this key was revoked as {name}; `headwater key new --kind api` creates another");
        return Err(Response::refused(RejectionKind::Conflict, message));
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

    // An expired key stays listed until its name or its room is needed.
    let is_full = state.keys.len() >= limits::KEYS_MAX;
    let is_of_same_person = |known: &Key| known.person.is_some() && known.person == key.person;
    let surplus = surplus_key(
        state.keys.values().filter(|known| is_of_same_person(known)),
        key.created_ms,
    );
    let gives_way = |known: &Key| {
        let is_in_the_way = is_full || known.name == key.name || is_of_same_person(known);
        (is_in_the_way && known.is_expired(key.created_ms)) || surplus.as_ref() == Some(&known.hash)
    };
    let staying = || state.keys.values().filter(|known| !gives_way(known));

    if staying().any(|known| known.name == key.name && !is_of_same_person(known)) {
        let message = format!(
            "a key named {} already exists; revoke it first, or choose another name",
            key.name
        );
        return Err(Response::refused(RejectionKind::Conflict, message));
    }
    if staying().count() >= limits::KEYS_MAX {
        let message = format!(
            "cannot create the key: the limit of {} keys is reached. Revoke one first",
            limits::KEYS_MAX
        );
        return Err(Response::refused(RejectionKind::Limit, message));
    }

    for expired in Vec::from_iter(state.keys.values().filter(|known| gives_way(known)).cloned()) {
        if expired.person.is_none() && expired.expires_ms > Some(expired.created_ms.saturating_add(BRIEF_KEY_MS)) {
            remember_revoked(state, expired);
        }
    }
    state.keys.retain(|_, known| !gives_way(known));
    state.keys.insert(id.to_owned(), key.clone());
    Ok(Response::Done)
}

/// The hash of the oldest valid key of a person who has no room for another.
fn surplus_key<'a>(keys: impl Iterator<Item = &'a Key>, now_ms: i64) -> Option<String> {
    let valid = Vec::from_iter(keys.filter(|key| !key.is_expired(now_ms)));
    let oldest = valid.iter().min_by_key(|key| key.created_ms)?;
    (valid.len() >= limits::KEYS_OF_PERSON_MAX).then(|| oldest.hash.clone())
}

pub(crate) fn remove(state: &mut State, id: &str) -> Answer {
    let Some(key) = state.keys.remove(id) else {
        return Err(Response::refused(RejectionKind::NotFound, "there is no such key"));
    };

    if state.has(Feature::KeyFiles) {
        remember_revoked(state, key);
    }
    Ok(Response::Done)
}

/// Remembers a revoked key, so that it cannot be added again.
///
/// A revocation must never fail, so the oldest record makes room. Keys from files have their own limit: an old file easily brings
/// one back by accident, and a script that creates and revokes a key for each job must not push their records out.
fn remember_revoked(state: &mut State, key: Key) {
    let is_from_file = state.key_files.keys().any(|(_, name)| *name == key.name);
    let last_number = state.revoked_keys.values().map(|revoked| revoked.number).max();

    let same_kind = || {
        state
            .revoked_keys
            .iter()
            .filter(|(_, revoked)| revoked.is_from_file == is_from_file)
    };
    let is_full = same_kind().count() >= limits::REVOKED_KEYS_KEPT;
    let oldest = same_kind()
        .min_by_key(|(_, revoked)| revoked.number)
        .map(|(hash, _)| hash.clone());
    if is_full && let Some(hash) = oldest {
        state.revoked_keys.remove(&hash);
    }

    let revoked = RevokedKey {
        name: key.name,
        number: last_number.map_or(0, |last| last + 1),
        is_from_file,
    };
    state.revoked_keys.insert(key.hash, revoked);
}

/// Records the key that a node has read from a key file. A new key replaces the one that the file had before.
pub(crate) fn supply(state: &mut State, supplied: &SuppliedKey) -> Answer {
    nodes::find(state, supplied.node)?;

    match key_files::judge(state, supplied) {
        Verdict::New { replaces } => {
            // The former key must stay if the new one is rejected.
            let mut exchanged = state.clone();
            if let Some(former) = replaces {
                remove(&mut exchanged, &former)?;
            }
            add(&mut exchanged, &supplied.id, &supplied.key)?;
            *state = exchanged;
        }
        Verdict::NamedOtherwise { replaces: Some(former) } => _ = remove(state, &former)?,
        Verdict::NamedOtherwise { replaces: None } | Verdict::Present | Verdict::Outdated => {}
    }

    let file = key_files::updated_record(state, supplied);
    state.key_files.insert((supplied.node, supplied.key.name.clone()), file);
    Ok(Response::Done)
}
