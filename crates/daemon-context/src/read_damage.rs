//! Takes the damage that a reader meets in the first store to the owner of the replica set, without holding up that reader.
//!
//! A reader only suspects: its image may have expired, or a merge may have moved its slice. The owner reads the place again,
//! heals it if it can, and records the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headwater_cluster::integrity::CheckKind;
use headwater_model::{Incarnation, Optime, ReplicaSetId};
use headwater_store::objects::StoreError;
use headwater_store::ownership;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::context::NodeContext;
use crate::submit::ask_check;

/// Damaged places of one oplog that wait for the owner to read them again. A scrub finds the others.
const SUSPECTED_OPLOG_PLACES_MAX: usize = 64;
/// Seconds for which one check that a reader has requested suffices. A lost pack fails the reads of thousands of blocks.
const SUSPICION_REST_SECONDS: u64 = 10;
/// The same for the same object. If the last check has not confirmed its damage, another one may read terabytes in vain.
const SAME_SUSPICION_REST_SECONDS: u64 = 3600;

/// Suspected damage in an oplog, each by the last entry before it.
pub type OplogPlaces = BTreeSet<(Incarnation, Optime)>;

/// What the readers of one node have met.
#[derive(Default)]
pub struct ReadDamage {
    oplog: Mutex<BTreeMap<ReplicaSetId, OplogPlaces>>,
    /// The objects for which a check was requested lately, and when.
    requests: Mutex<BTreeMap<ReplicaSetId, BTreeMap<String, Instant>>>,
}

impl ReadDamage {
    /// The suspected places of an oplog since the last call.
    pub fn take_oplog(&self, set: &ReplicaSetId) -> OplogPlaces {
        self.oplog.lock().remove(set).unwrap_or_default()
    }

    /// Whether a check may be requested for `object` now; if so, the request is remembered. Any request is followed by a pause,
    /// and another pause applies to the same object.
    fn admit(&self, set: &ReplicaSetId, object: &str, now: Instant) -> bool {
        let mut requests = self.requests.lock();
        let recent = requests.entry(set.clone()).or_default();
        recent.retain(|_, asked| now < *asked + Duration::from_secs(SAME_SUSPICION_REST_SECONDS));

        let rest = Duration::from_secs(SUSPICION_REST_SECONDS);
        if recent.contains_key(object) || recent.values().any(|asked| now < *asked + rest) {
            return false;
        }

        recent.insert(object.to_owned(), now);
        true
    }
}

/// Reports that the oplog entry after `after` cannot be read.
pub fn suspect_oplog(ctx: &NodeContext, set: &ReplicaSetId, incarnation: Incarnation, after: Optime) {
    let state = ctx.control.state();
    let is_owner = state
        .replica_sets
        .get(set)
        .is_some_and(|record| record.node == ctx.node);
    if is_owner {
        let mut all = ctx.read_damage.oplog.lock();
        let positions = all.entry(set.clone()).or_default();
        if positions.len() < SUSPECTED_OPLOG_PLACES_MAX {
            positions.insert((incarnation, after));
        }
    } else if !state.is_oplog_damaged_after(set, incarnation, after) {
        request_check(ctx, set, CheckKind::Data, &format!("the oplog after {after}"));
    }
}

/// Reports a failed read of a block or a manifest, unless recorded damage explains it. `if_damaged` is the check that would
/// find changed bytes in that object.
pub fn suspect(ctx: &NodeContext, set: &ReplicaSetId, error: &StoreError, if_damaged: CheckKind) {
    let state = ctx.control.state();
    let is_recorded = |key: &String| state.integrity_of(set).is_some_and(|known| known.covers(key));
    match error {
        StoreError::Damaged { key, .. } if !is_recorded(key) => request_check(ctx, set, if_damaged, key),
        // A block that is in no pack has no key by which its loss could be recorded.
        StoreError::NotFound(key) if !state.has_damaged_images(set) => {
            request_check(ctx, set, CheckKind::Structure, key)
        }
        _ => {}
    }
}

/// Requests a check because of one object.
pub fn request_check(ctx: &NodeContext, set: &ReplicaSetId, kind: CheckKind, object: &str) {
    let state = ctx.control.state();
    let mut checks = state
        .integrity_of(set)
        .into_iter()
        .flat_map(|known| known.checks.values());
    let is_running = checks.any(|check| check.is_running() && check.kind == kind && check.snapshot.is_none());
    if is_running || !ctx.read_damage.admit(set, object, Instant::now()) {
        return;
    }

    ctx.host.spawn(submit_request(ctx.clone(), set.clone(), kind)).detach();
}

async fn submit_request(ctx: NodeContext, set: ReplicaSetId, kind: CheckKind) {
    // A store without a claim may only be unmounted. The node reports that, and nothing must be recorded as damage.
    if matches!(ownership::owner(ctx.objects.as_ref()).await, Ok(None)) {
        return;
    }
    if let Err(error) = ask_check(&ctx, &set, kind, ctx.now_ms()).await {
        tracing::warn!(%set, fault = ?error, "a reader has met damage; run `headwater verify data {set} --full`");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_failed_reads_request_few_checks() {
        let damage = ReadDamage::default();
        let began = Instant::now();
        for (second, set, object, is_admitted) in [
            (0, "shop/rs0", "a", true),
            (1, "shop/rs0", "b", false),
            (1, "bank/rs0", "b", true),
            (60, "shop/rs0", "a", false),
            (60, "shop/rs0", "b", true),
            (120, "shop/rs0", "a", false),
            (3660, "shop/rs0", "b", true),
        ] {
            let now = began + Duration::from_secs(second);
            assert_eq!(
                damage.admit(&set.parse().unwrap(), object, now),
                is_admitted,
                "{second} {set} {object}"
            );
        }
    }
}
