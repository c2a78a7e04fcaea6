//! Grooms are requested, and condemn and remove packs.

use headwater_model::erasure::Sweep;
use headwater_model::{Epoch, ReplicaSetId, limits};

use super::replica_sets::{self, check_epoch};
use crate::records::grooms::{Asked, GroomReport, PACKS_PER_COMMAND};
use crate::records::response::{Answer, RejectionKind, Response};
use crate::state::State;
use crate::text::shorten;

/// The longest key of a pack, in bytes.
const KEY_MAX_BYTES: usize = 400;

pub(crate) fn request(state: &mut State, set: &ReplicaSetId, dry_run: bool, at_ms: i64) -> Answer {
    replica_sets::find(state, set)?;
    let grooming = state.grooms.get_or_default(set);
    grooming.asked = Some(Asked { dry_run, at_ms });
    Ok(Response::Done)
}

pub(crate) fn condemn(state: &mut State, set: &ReplicaSetId, epoch: Epoch, packs: &[String]) -> Answer {
    check_epoch(set, replica_sets::find(state, set)?, epoch)?;
    if packs.len() > PACKS_PER_COMMAND || packs.iter().any(|key| key.is_empty() || key.len() > KEY_MAX_BYTES) {
        let message = format!("at most {PACKS_PER_COMMAND} packs can be condemned at once");
        return Err(Response::refused(RejectionKind::Limit, message));
    }

    let grooming = state.grooms.get_or_default(set);
    grooming.condemned.extend(packs.iter().cloned());
    Ok(Response::Done)
}

pub(crate) fn removed(state: &mut State, set: &ReplicaSetId, epoch: Epoch, packs: &[String]) -> Answer {
    check_epoch(set, replica_sets::find(state, set)?, epoch)?;

    if let Some(grooming) = state.grooms.get_mut(set) {
        grooming.condemned.retain(|key| !packs.contains(key));
    }

    // Damage of a removed pack no longer matters.
    if let Some(known) = state.integrity.get_mut(set) {
        known.damage.retain(|object, _| !packs.contains(object));
    }
    Ok(Response::Done)
}

pub(crate) fn record_groom(state: &mut State, set: &ReplicaSetId, epoch: Epoch, report: &GroomReport) -> Answer {
    check_epoch(set, replica_sets::find(state, set)?, epoch)?;

    let grooming = state.grooms.get_or_default(set);
    if grooming.asked.is_some_and(|asked| Some(asked.at_ms) == report.asked_ms) {
        grooming.asked = None;
    }

    grooming.last = Some(GroomReport {
        why: shorten(&report.why, limits::PROBLEM_MAX_BYTES),
        error: report
            .error
            .as_deref()
            .map(|text| shorten(text, limits::PROBLEM_MAX_BYTES)),
        ..report.clone()
    });
    Ok(Response::Done)
}

pub(crate) fn record_sweep(state: &mut State, set: &ReplicaSetId, epoch: Epoch, sweep: &Sweep) -> Answer {
    check_epoch(set, replica_sets::find(state, set)?, epoch)?;
    state.grooms.get_or_default(set).sweep = Some(sweep.clone());
    Ok(Response::Done)
}
