//! Whether the key in a file of a node is newer or older than the key that the cluster has.
//!
//! A key has no date, so only the order of events can tell. Suppose that the cluster has key A, and a node supplies B. If that
//! node's file had A before, a user has replaced it, and B is new. If only the files of other nodes had A, B is outdated.

use headwater_model::Feature;

use crate::command::Command;
use crate::records::keys::{KeyFile, SuppliedKey};
use crate::state::State;

/// What the key in a file is to the cluster.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It is valid under the name of the file.
    Present,
    /// It is valid under another name, which it keeps. The key with this id was the file's until now.
    NamedOtherwise { replaces: Option<String> },
    /// It becomes valid, in place of the key with this id.
    New { replaces: Option<String> },
    /// It was revoked, or nothing shows that it came after the present key.
    Outdated,
}

pub(crate) fn judge(state: &State, supplied: &SuppliedKey) -> Verdict {
    let SuppliedKey { node, id, key } = supplied;
    if let Some(known) = state.keys.get(id)
        && known.hash == key.hash
        && known.role == key.role
    {
        return if known.name == key.name {
            Verdict::Present
        } else {
            Verdict::NamedOtherwise {
                replaces: former_key(state, supplied),
            }
        };
    }

    if state.revoked_keys.contains_key(&key.hash) {
        return Verdict::Outdated;
    }
    let Some((present_id, present)) = state.keys.iter().find(|(_, known)| known.name == key.name) else {
        return Verdict::New { replaces: None };
    };

    // The holders are the nodes whose file has had the present key.
    let holders: Vec<_> = state
        .key_files
        .iter()
        .filter(|(_, file)| file.accepted.as_ref() == Some(&present.hash))
        .map(|((holder, _), _)| holder)
        .collect();

    // Without a holder, as after an upgrade, no file could ever replace the key.
    if holders.is_empty() || holders.contains(&node) {
        Verdict::New {
            replaces: Some(present_id.clone()),
        }
    } else {
        Verdict::Outdated
    }
}

/// The id of the valid key that this very file has supplied before.
fn former_key(state: &State, supplied: &SuppliedKey) -> Option<String> {
    if !state.has(Feature::CreatedKeyInFile) {
        return None;
    }

    let accepted = record(state, supplied).accepted?;
    let mut keys = state.keys.iter();
    let (id, _) = keys.find(|(_, known)| known.name == supplied.key.name && known.hash == accepted)?;
    Some(id.clone())
}

fn record(state: &State, supplied: &SuppliedKey) -> KeyFile {
    let known = state.key_files.get(&(supplied.node, supplied.key.name.clone()));
    known.cloned().unwrap_or_default()
}

/// The record of the file once the cluster knows that it has this key.
pub(crate) fn updated_record(state: &State, supplied: &SuppliedKey) -> KeyFile {
    let mut file = record(state, supplied);
    file.outdated_in = None;

    match judge(state, supplied) {
        Verdict::Present | Verdict::New { .. } => file.accepted = Some(supplied.key.hash.clone()),
        Verdict::Outdated => file.outdated_in = state.nodes.get(&supplied.node).map(|node| node.start),
        Verdict::NamedOtherwise { .. } => {}
    }
    file
}

/// The commands that tell the cluster of a file; none if they would change nothing.
pub fn plan(state: &State, supplied: SuppliedKey) -> Vec<Command> {
    if state.has(Feature::KeyFiles) {
        let revokes = matches!(judge(state, &supplied), Verdict::NamedOtherwise { replaces: Some(_) });
        if !revokes && updated_record(state, &supplied) == record(state, &supplied) {
            return Vec::new();
        }
        return vec![Command::SupplyKey(supplied)];
    }

    // Older daemons record nothing by which a file could be found outdated.
    let Verdict::New { replaces } = judge(state, &supplied) else {
        return Vec::new();
    };
    let SuppliedKey { id, key, .. } = supplied;
    let removal = replaces
        .filter(|former| *former != id)
        .map(|id| Command::RemoveKey { id });
    removal.into_iter().chain([Command::AddKey { id, key }]).collect()
}
