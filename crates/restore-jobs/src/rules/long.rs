//! Keeps rules that are too long for the control state as an object in the store.
//!
//! The object is durable before the record that names it. The secret stays in the record, since a store may be unencrypted.
//!
//! A full store must still serve restores. The rules then follow their record into the control state, in pieces, and the restore waits
//! for the last one. That is the exception because the control state is not encrypted, and rules may list people.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headwater_cluster::command::TextPiece;
use headwater_cluster::{Command, Restore, RestoreState, State};
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::encryption::{Location, Purpose};
use headwater_daemon_context::submit::submit;
use headwater_model::{Feature, ReplicaSetId, limits};
use headwater_point_in_time::rules::digest;
use headwater_protocol::admin::RestoreRules;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_store::layout::cursors;
use headwater_store::objects::{Objects, StoreError, unless_immutable};

use crate::stored::{StoredRequest, stored_request};

/// An object that no record names may belong to an order that is under way on another daemon, whose clock may differ.
const UNNAMED_KEPT_MS: i64 = 24 * 3_600_000;
/// How long a restore waits for the next piece of its rules: several elections. After that, the daemon that sent them has died.
const PIECE_PATIENCE: Duration = Duration::from_secs(30);

/// Where the long rules of a replica set's restores are.
struct RulesStore {
    objects: Arc<dyn Objects>,
    directory: String,
}

impl RulesStore {
    async fn of(ctx: &NodeContext, set: &ReplicaSetId) -> Result<RulesStore, StoreError> {
        let location = Location::of(&ctx.control.state(), set)?;
        let objects: Arc<dyn Objects> = match &ctx.private_objects {
            Some(private) => Arc::new(private.clone()),
            // There is a backup to restore, so the store has its wrapped key already.
            None => location.objects_in(ctx, &ctx.objects, Purpose::Read).await?,
        };
        Ok(RulesStore {
            objects,
            directory: cursors::rules_directory(&location.id),
        })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.directory)
    }
}

/// Moves long rules out of a record. What is left of them rejects every collection.
///
/// Returns the pieces for [`commit_pieces`], if the store is full. A follower gets none: it needs its rules for months, and has
/// nothing to follow until the store has room again.
pub(crate) async fn move_out(
    ctx: &NodeContext,
    stored: &mut StoredRequest,
    is_follower: bool,
) -> Result<Vec<TextPiece>, RequestError> {
    let Some(mut rules) = stored.request.rules.take_if(|rules| !rules.fit_into_record()) else {
        return Ok(Vec::new());
    };
    stored.request.rules = Some(RestoreRules {
        secret: rules.secret.take(),
        ..RestoreRules::default()
    });

    let store = RulesStore::of(ctx, &stored.view.replica_set).await?;
    let name = cursors::rules_name(ctx.now_ms(), ctx.host.entropy.number());
    let encoded = Bytes::from(rules.encoded());
    match store.objects.put(&store.key(&name), encoded.clone()).await {
        Ok(()) => {
            stored.rules_object = Some(name);
            Ok(Vec::new())
        }
        Err(StoreError::Full(_)) if !is_follower && ctx.control.state().has(Feature::TextPieces) => {
            let pieces = pieces(&String::from_utf8_lossy(&encoded));
            stored.rules_pieces = Some(pieces.len());
            Ok(pieces)
        }
        Err(error) => Err(error.into()),
    }
}

fn piece_name(number: usize) -> String {
    format!("{}{number}", TextPiece::OF_RULES)
}

fn pieces(text: &str) -> Vec<TextPiece> {
    let parts = TextPiece::cut(text, limits::RESTORE_TEXT_MAX_BYTES).enumerate();
    Vec::from_iter(parts.map(|(number, part)| TextPiece {
        name: piece_name(number),
        text: part.to_owned(),
    }))
}

/// Adds the pieces of its rules to a restore that has just been recorded.
pub(crate) async fn commit_pieces(
    ctx: &NodeContext,
    id: u64,
    set: &ReplicaSetId,
    pieces: Vec<TextPiece>,
) -> Result<(), RequestError> {
    for piece in pieces {
        let epoch = ctx.control.state().replica_sets.get(set).ok_or_else(|| lost(id))?.epoch;
        submit(&ctx.control, Command::SaveTextPiece { id, epoch, piece }).await?;
    }
    Ok(())
}

fn lost(id: u64) -> RequestError {
    let message = format!("the rules of restore {id} are no longer kept; start the restore again");
    RequestError::new(RequestErrorKind::Conflict, message)
}

/// Joins the pieces of rules, each as soon as the control state has it.
async fn read_pieces(ctx: &NodeContext, id: u64, count: usize) -> Result<Bytes, RequestError> {
    let mut states = ctx.control.watch();
    let mut joined = String::new();

    for name in (0..count).map(piece_name) {
        let is_settled = |state: &Arc<State>| {
            let running = state
                .restores
                .get(&id)
                .filter(|restore| restore.state == RestoreState::Running);
            running.is_none_or(|restore| restore.text_pieces.contains_key(&name))
        };
        drop(tokio::time::timeout(PIECE_PATIENCE, states.wait_for(is_settled)).await);

        let state = ctx.control.state();
        let piece = state
            .restores
            .get(&id)
            .and_then(|restore| restore.text_pieces.get(&name));
        joined.push_str(piece.ok_or_else(|| lost(id))?);
    }
    Ok(joined.into())
}

/// The stored request of a restore, with all its rules.
pub async fn whole_request(ctx: &NodeContext, id: u64, restore: &Restore) -> Result<StoredRequest, RequestError> {
    let mut stored = stored_request(id, restore)?;
    let bytes = match (&stored.rules_object, stored.rules_pieces) {
        (None, None) => return Ok(stored),
        (None, Some(count)) => read_pieces(ctx, id, count).await?,
        (Some(name), _) => {
            let store = RulesStore::of(ctx, &restore.replica_set).await?;
            match store.objects.get(&store.key(name)).await {
                Err(StoreError::NotFound(_)) => return Err(lost(id)),
                read => read?,
            }
        }
    };

    let mut rules: RestoreRules = serde_json::from_slice(&bytes).map_err(|_| lost(id))?;
    rules.secret = stored.request.rules.take().and_then(|rest| rest.secret);
    if stored.rules_digest() != Some(&digest(&rules)) {
        return Err(lost(id));
    }
    stored.request.rules = Some(rules);
    Ok(stored)
}

/// The objects that the restores of a replica set name, and whether each may still be read.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct NamedRules(BTreeMap<String, bool>);

impl NamedRules {
    pub fn of(state: &State, set: &ReplicaSetId) -> NamedRules {
        let mut named = BTreeMap::new();
        for (id, restore) in state.restores.iter() {
            // This runs in every step of an actor, so most records are not even parsed.
            if restore.replica_set == *set
                && restore.request_json.contains("\"rules_object\"")
                && let Ok(stored) = stored_request(*id, restore)
                && let Some(name) = stored.rules_object
            {
                let can_resume = restore.state == RestoreState::Failed && !stored.request.to.is_streamed();
                named.insert(name, restore.state == RestoreState::Running || can_resume);
            }
        }
        NamedRules(named)
    }

    fn is_needed(&self, name: &str, now_ms: i64) -> bool {
        match self.0.get(name) {
            Some(may_be_read) => *may_be_read,
            None => cursors::rules_written_ms(name).is_none_or(|ms| now_ms.saturating_sub(ms) < UNNAMED_KEPT_MS),
        }
    }

    /// Deletes the objects that nobody will read, since they may contain personal data.
    pub async fn remove_unneeded(&self, ctx: &NodeContext, set: &ReplicaSetId) -> Result<(), StoreError> {
        let store = RulesStore::of(ctx, set).await?;
        for object in store.objects.list(&store.directory).await? {
            let name = object.key.strip_prefix(&store.directory).unwrap_or_default();
            if !self.is_needed(name, ctx.expiry_time_ms()) {
                unless_immutable(store.objects.delete(&object.key).await)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_stay_while_their_restore_can_go_on_or_their_order_may_be_under_way() {
        let [running, ended, unnamed] = [1, 2, 3].map(|random| cursors::rules_name(0, random));
        let named = NamedRules([(running.clone(), true), (ended.clone(), false)].into());

        let needed_at = |now_ms| [&running, &ended, &unnamed].map(|name| named.is_needed(name, now_ms));
        assert_eq!(needed_at(1000), [true, false, true]);
        assert_eq!(needed_at(UNNAMED_KEPT_MS), [true, false, false]);
    }
}
