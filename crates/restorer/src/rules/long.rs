//! Keeps rules that are too long for the control state as an object in the store.
//!
//! The object is durable before the record that names it. The secret stays in the record, since a store may be unencrypted.

use std::collections::BTreeMap;
use std::sync::Arc;

use headwater_cluster::{Restore, RestoreState, State};
use headwater_model::ReplicaSetId;
use headwater_node::context::NodeContext;
use headwater_node::encryption::{Location, Purpose};
use headwater_point::rules::digest;
use headwater_protocol::admin::RestoreRules;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_store::layout::cursors;
use headwater_store::objects::{Objects, StoreError, unless_immutable};

use crate::stored::{StoredRequest, stored_request};

/// An object that no record names may belong to an order that is under way on another daemon, whose clock may differ.
const UNNAMED_KEPT_MS: i64 = 24 * 3_600_000;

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
pub(crate) async fn move_to_store(ctx: &NodeContext, stored: &mut StoredRequest) -> Result<(), RequestError> {
    let Some(mut rules) = stored.request.rules.take_if(|rules| !rules.fit_into_record()) else {
        return Ok(());
    };
    stored.request.rules = Some(RestoreRules {
        secret: rules.secret.take(),
        ..RestoreRules::default()
    });

    let store = RulesStore::of(ctx, &stored.view.replica_set).await?;
    let name = cursors::rules_name(ctx.now_ms(), ctx.host.entropy.number());
    store.objects.put(&store.key(&name), rules.encoded().into()).await?;
    stored.rules_object = Some(name);
    Ok(())
}

/// The stored request of a restore, with all its rules.
pub async fn whole_request(ctx: &NodeContext, id: u64, restore: &Restore) -> Result<StoredRequest, RequestError> {
    let mut stored = stored_request(id, restore)?;
    let Some(name) = &stored.rules_object else {
        return Ok(stored);
    };
    let lost = || {
        let message = format!("the store no longer has the rules of restore {id}; start the restore again");
        RequestError::new(RequestErrorKind::Conflict, message)
    };

    let store = RulesStore::of(ctx, &restore.replica_set).await?;
    let bytes = match store.objects.get(&store.key(name)).await {
        Err(StoreError::NotFound(_)) => return Err(lost()),
        read => read?,
    };

    let mut rules: RestoreRules = serde_json::from_slice(&bytes).map_err(|_| lost())?;
    rules.secret = stored.request.rules.take().and_then(|rest| rest.secret);
    if stored.rules_digest() != Some(&digest(&rules)) {
        return Err(lost());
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
