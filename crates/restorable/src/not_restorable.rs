//! Explains to users why something cannot be restored.

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_cluster::times::rfc3339;
use headwater_cluster::{ReplicaSet, State, sharding};
use headwater_model::{DeploymentName, Incarnation, ReplicaSetId, Ts};
use headwater_point_in_time::materialize::Undecided;
use headwater_point_in_time::plan::{Base, ContiguousRange, NotRestorable, Plan, Reason, Wanted};
use headwater_protocol::admin::{At, UNDECIDED};
use headwater_protocol::error::{RequestError, RequestErrorKind};

use super::inventory::inventory;

/// Rejects a snapshot of which damage has left nothing, and names what can be restored instead.
pub(super) fn refuse_damaged(
    set: &ReplicaSetContext,
    at: &At,
    bases: &[Base],
    ranges: &[ContiguousRange],
    current: Incarnation,
) -> Result<(), RequestError> {
    let At::Snapshot(id) = at else { return Ok(()) };
    let state = set.state()?;
    if bases.iter().any(|base| base.snapshot.as_ref() == Some(id)) {
        return Ok(());
    }
    let Some((object, damage)) = state.damage_of(&set.id, id) else {
        return Ok(());
    };

    let snapshot = state.snapshots.get(&(set.id.clone(), id.clone()));
    let at = snapshot
        .and_then(|snapshot| snapshot.image.as_ref())
        .map_or(Ts::MAX, |image| image.at.ts);
    let instead = match headwater_point_in_time::plan::plan(bases, ranges, current, &Wanted::Position(at)) {
        Ok(_) => format!("the same point in time can be restored from elsewhere: --at {at}"),
        Err(error) => nearest(error.before, error.after),
    };
    let message = format!("snapshot {id} is damaged ({object}: {}); {instead}", damage.detail);
    Err(RequestError::new(RequestErrorKind::NotRestorable, message))
}

/// The error for an instant at which some transactions are not decided, with the nearest earlier instant.
/// The result is `Err` only if the backup cannot be read for that message.
pub(super) async fn refuse_undecided(
    set: &ReplicaSetContext,
    plan: &Plan,
    undecided: Undecided,
) -> Result<RequestError, RequestError> {
    let (state, record) = set.record()?;
    let (bases, ranges, current) = inventory(set).await?;
    let before = last_decided(&bases, &ranges, current, undecided);
    let is_growing = is_still_growing(&state, &set.id, &record, plan.incarnation());
    let message = describe_undecided(undecided.count, plan.until, before, is_growing);
    Ok(RequestError::new(RequestErrorKind::NotRestorable, message))
}

/// The last restorable instant before the first undecided transaction was prepared.
fn last_decided(bases: &[Base], ranges: &[ContiguousRange], current: Incarnation, undecided: Undecided) -> Option<Ts> {
    let before = Ts(undecided.from.0.saturating_sub(1));
    match headwater_point_in_time::plan::plan(bases, ranges, current, &Wanted::Position(before)) {
        Ok(_) => Some(before),
        Err(error) => error.before,
    }
}

/// Whether more oplog of an incarnation is to come.
fn is_still_growing(state: &State, set: &ReplicaSetId, record: &ReplicaSet, incarnation: Incarnation) -> bool {
    let deployment = state.deployments.get(set.deployment());
    let removed = sharding::member_of(state, set).is_some_and(|member| member.removed);
    incarnation == record.incarnation && deployment.is_some_and(|deployment| deployment.active) && !removed
}

fn describe_undecided(count: usize, until: Ts, before: Option<Ts>, is_growing: bool) -> String {
    let (stored, later) = if is_growing {
        ("so far", ", or try again in a moment")
    } else {
        ("of this incarnation, which has ended", "")
    };
    let transactions = match count {
        1 => "1 transaction over several shards was prepared by".to_owned(),
        _ => format!("{count} transactions over several shards were prepared by"),
    };
    let nearest = match before {
        Some(_) => nearest(before, None),
        None => "no earlier point in time can be restored".to_owned(),
    };
    format!("{transactions} {until} and {UNDECIDED} {stored}: {nearest}{later}")
}

/// Mentions known damage and an entry that stops the head, which may be why an instant cannot be restored.
pub(super) fn mention_damage(set: &ReplicaSetContext, mut error: RequestError) -> RequestError {
    let Ok((state, record)) = set.record() else {
        return error;
    };

    if let Some(stop) = record.head_stop() {
        error.message += &format!("; {}", stop.reason);
    }
    let damaged = state.integrity_of(&set.id).map_or(0, |known| known.damage.len());
    if damaged > 0 {
        error.message += &describe_damage(damaged, set.id.deployment());
    }
    error
}

fn describe_damage(count: usize, name: &DeploymentName) -> String {
    let objects = match count {
        1 => "1 object of the backup is".to_owned(),
        _ => format!("{count} objects of the backup are"),
    };
    format!("; {objects} damaged, see `headwater verify status {name}`")
}

pub(super) fn not_restorable(error: NotRestorable) -> RequestError {
    RequestError::new(RequestErrorKind::NotRestorable, describe(&error))
}

/// Why an instant cannot be restored, and which ones near it can, with times in a form for users.
fn describe(error: &NotRestorable) -> String {
    let reason = match &error.reason {
        Reason::OutsideClock(ms) => format!("{} is outside the restorable range", rfc3339(*ms)),
        Reason::SecondNotOver(ms) => format!(
            "the stored oplog does not reach the end of {}: try again ten seconds after it, or restore the latest \
             point in time",
            rfc3339(*ms)
        ),
        other => other.to_string(),
    };
    format!("{reason}; {}", nearest(error.before, error.after))
}

fn nearest(before: Option<Ts>, after: Option<Ts>) -> String {
    match (before, after) {
        (None, None) => "nothing can be restored yet: wait for the first snapshot".to_owned(),
        (Some(before), None) => format!("the nearest restorable point in time is {}", before.in_both_forms()),
        (None, Some(after)) => format!("the first restorable point in time is {}", after.in_both_forms()),
        (Some(before), Some(after)) => {
            let before = before.in_both_forms();
            let after = after.in_both_forms();
            format!("the nearest restorable points in time are {before} and {after}")
        }
    }
}

#[cfg(test)]
mod tests {
    use headwater_cluster::{Command, NodeId, apply};
    use headwater_model::Optime;

    use super::*;

    fn at(second: u32) -> Optime {
        Optime::new(Ts::new(second, 1), 1)
    }

    #[test]
    fn an_undecided_instant_is_refused_with_the_last_one_before_the_first_prepare() {
        let base = |n: u32| Base {
            name: format!("image {n}"),
            snapshot: None,
            incarnation: Incarnation(1),
            at: at(n),
            documents: 0,
            bytes: 0,
            damaged_objects: 0,
        };
        let range = ContiguousRange {
            incarnation: Incarnation(1),
            start: at(5),
            tip: at(50),
        };
        let before = |bases: &[u32], from: u32| {
            let bases: Vec<Base> = bases.iter().map(|n| base(*n)).collect();
            let from = Ts::new(from, 1);
            last_decided(&bases, &[range], Incarnation(2), Undecided { count: 1, from })
        };
        for (bases, from, want) in [
            (&[10][..], 40, Some(Ts::new(40, 0))),
            (&[10, 45], 40, Some(Ts::new(40, 0))),
            // An image without oplog after it, which ends before the prepare.
            (&[2, 45], 40, Some(Ts::new(2, 1))),
            (&[45], 40, None),
        ] {
            assert_eq!(before(bases, from), want, "{bases:?} {from}");
        }
    }

    #[test]
    fn an_ended_incarnation_gives_no_advice_to_retry() {
        let (until, before) = (Ts::new(1_795_343_600, 1), Ts::new(1_795_343_591, 42));
        assert_eq!(
            describe_undecided(2, until, Some(before), true),
            "2 transactions over several shards were prepared by 1795343600,1 and not decided in the oplog stored so \
             far: the nearest restorable point in time is 2026-11-22T10:33:11Z,42 (1795343591,42), or try again in a \
             moment"
        );
        assert_eq!(
            describe_undecided(1, until, None, false),
            "1 transaction over several shards was prepared by 1795343600,1 and not decided in the oplog stored of \
             this incarnation, which has ended: no earlier point in time can be restored"
        );
        let set: ReplicaSetId = "shop/rs0".parse().unwrap();
        let mut state = State::default();
        let add = Command::AddDeployment {
            name: set.deployment().clone(),
            uri: "mongodb://h".into(),
            snapshot_interval_s: 3600,
            created_ms: 0,
            key: None,
            directory: None,
            filter: None,
        };
        let register = Command::RegisterReplicaSet {
            set: set.clone(),
            node: NodeId(1),
            source_version: "6.0.5".into(),
        };
        for command in [add, register] {
            assert!(!apply(&mut state, &command).is_refused());
        }
        let record = state.replica_sets[&set].clone();
        let now = |state: &State, incarnation| is_still_growing(state, &set, &record, incarnation);
        assert!(now(&state, record.incarnation));
        assert!(!now(&state, Incarnation(0)), "an earlier one");
        state.deployments.get_mut(set.deployment()).unwrap().active = false;
        assert!(!now(&state, record.incarnation), "the backup was stopped");
    }

    #[test]
    fn a_refused_instant_is_shown_as_a_time_with_the_nearest_ones() {
        let refused = |reason, before, after| describe(&NotRestorable { reason, before, after });
        let (before, after) = (Some(Ts::new(1_795_343_591, 42)), Some(Ts::new(1_795_343_600, 1)));
        assert_eq!(
            refused(Reason::OutsideClock(1_795_343_595_500), before, after),
            "2026-11-22T10:33:15Z is outside the restorable range; the nearest restorable points in time are \
             2026-11-22T10:33:11Z,42 (1795343591,42) and 2026-11-22T10:33:20Z,1 (1795343600,1)"
        );
        let not_over = refused(Reason::SecondNotOver(1_795_343_591_000), before, None);
        assert!(
            not_over.contains("end of 2026-11-22T10:33:11Z") && not_over.contains("latest"),
            "{not_over}"
        );
    }

    #[test]
    fn one_damaged_object_is_named_in_the_singular() {
        let name = DeploymentName::new("shop").unwrap();
        assert!(describe_damage(1, &name).contains("1 object of the backup is damaged"));
        assert!(describe_damage(2, &name).contains("2 objects of the backup are damaged"));
    }
}
