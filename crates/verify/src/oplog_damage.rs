//! Confirms the damage that readers have met in the oplog, and forgets that of oplog which has expired.

use std::sync::Arc;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_cluster::integrity::{CheckKind, Damage, DamageKind};
use headwater_cluster::{State, retention};
use headwater_daemon_context::history;
use headwater_daemon_context::read_damage::{suspect, suspect_oplog};
use headwater_daemon_context::work::WorkError;
use headwater_model::{Incarnation, Optime, ReplicaSetId};
use headwater_store::objects::StoreError;
use headwater_store::oplog_store::Walked;

use super::damage::{clear_damage, count_repairs, repair_or_record};
use super::finding::Finding;
use super::from_copies::{heal_oplog, healed_text};

/// Heals the oplog at the suspected positions from a copy, or else records its damage. After a failure the rest stay suspected.
pub(super) async fn confirm_suspected(set: &Arc<ReplicaSetContext>) -> Result<(), WorkError> {
    let mut positions = set.ctx.read_damage.take_oplog(&set.id);
    let mut repairs = Vec::new();
    while let Some(&(incarnation, after)) = positions.first() {
        match heal_or_record(set, incarnation, after).await {
            Ok(healed) => repairs.extend(healed.iter().map(|key| healed_text(key))),
            Err(error) => {
                for (incarnation, after) in positions {
                    suspect_oplog(&set.ctx, &set.id, incarnation, after);
                }
                return Err(error);
            }
        }
        positions.pop_first();
    }
    count_repairs(set, repairs).await
}

/// Reads the oplog after `suspected` again, heals it from a second copy, and records the damage that remains. Returns the keys of
/// the healed objects.
async fn heal_or_record(
    set: &Arc<ReplicaSetContext>,
    incarnation: Incarnation,
    suspected: Optime,
) -> Result<Vec<String>, WorkError> {
    if let Some(key) = heal_oplog(set, incarnation, suspected).await? {
        return Ok(vec![key]);
    }

    let state = set.state()?;
    // Nothing can be healed while the store is full, but readers still get the entries from the second copy. Recorded damage
    // would make those points in time unrestorable.
    let awaits_space = set.copies.exist() && set.ctx.store_health.is_full();
    // While the history of the store is disputed, nothing is recorded: all its data are checked when the dispute ends.
    if awaits_space || history::is_disputed(&state) || state.is_oplog_damaged_after(&set.id, incarnation, suspected) {
        return Ok(Vec::new());
    }

    let mut healed = Vec::new();
    for walked in read_again(set, incarnation, suspected).await? {
        let Walked::Broken {
            key,
            after,
            until,
            detail,
        } = walked
        else {
            continue;
        };
        if healed.contains(&key) || has_expired(&set.ctx.control.state(), &set.id, incarnation, after, until) {
            continue;
        }
        if let Some(key) = heal_oplog(set, incarnation, after).await? {
            healed.push(key);
            continue;
        }

        let finding = Finding {
            oplog: Some((incarnation, after, until)),
            ..Finding::new(DamageKind::Oplog, &key, &detail)
        };
        // No image was checked, so what is already recorded of this object must stay.
        let is_partial = true;
        repair_or_record(set, finding, is_partial).await?;
    }
    Ok(healed)
}

async fn read_again(
    set: &ReplicaSetContext,
    incarnation: Incarnation,
    after: Optime,
) -> Result<Vec<Walked>, StoreError> {
    let read = async { set.oplog_to_read(incarnation).await?.damage_after(after).await };
    match read.await {
        // The manifest is damaged too.
        Err(error @ StoreError::Damaged { .. }) => {
            suspect(&set.ctx, &set.id, &error, CheckKind::Structure);
            Ok(Vec::new())
        }
        read => read,
    }
}

/// Clears the damage of entries that retention has given up, since it costs no point in time any more.
pub(super) async fn forget_expired(set: &Arc<ReplicaSetContext>) -> Result<(), WorkError> {
    let state = set.state()?;
    let Some(known) = state.integrity_of(&set.id) else {
        return Ok(());
    };
    for (object, damage) in &known.damage {
        if is_obsolete(&state, &set.id, damage) {
            clear_damage(set, object).await?;
        }
    }
    Ok(())
}

fn is_obsolete(state: &State, set: &ReplicaSetId, damage: &Damage) -> bool {
    // The control state names at most `DAMAGE_KEPT_PER_SET` objects. All further ones share one record, so a record of lost oplog
    // may stand for packs and manifests too.
    let affects_images = damage.head || damage.blocks > 0 || !damage.snapshots.is_empty();
    !affects_images
        && damage
            .oplog
            .is_some_and(|(incarnation, after, until)| has_expired(state, set, incarnation, after, until))
}

/// Whether retention has given up all entries after `after` up to `until`.
fn has_expired(state: &State, set: &ReplicaSetId, incarnation: Incarnation, after: Optime, until: Optime) -> bool {
    let mut gaps = retention::oplog_gaps(state, set, incarnation);
    retention::oplog_floor(state, set, incarnation).is_some_and(|floor| floor >= until)
        || gaps.any(|(from, to)| from <= after && until <= to)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn an_entry_that_also_affects_an_image_outlasts_its_oplog() {
        let set: ReplicaSetId = "shop/rs0".parse().unwrap();
        let mut state = State::default();
        let mut damage = Damage {
            kind: DamageKind::Oplog,
            detail: String::new(),
            found_ms: 0,
            blocks: 0,
            snapshots: BTreeSet::new(),
            head: false,
            oplog: Some((Incarnation(1), Optime::ZERO, Optime::LAST)),
            ranges: Vec::new(),
            unreadable: BTreeSet::new(),
        };
        assert!(!is_obsolete(&state, &set, &damage));

        state.oplog_starts.insert((set.clone(), Incarnation(1)), Optime::LAST);
        assert!(is_obsolete(&state, &set, &damage));

        damage.head = true;
        assert!(!is_obsolete(&state, &set, &damage));
    }
}
