//! The audit log: entries are made before the action, and get their outcome afterwards.

use headwater_model::audit::AuditDetails;
use headwater_model::{DeploymentName, Feature, eviction, limits};

use super::audit_buffer;
use crate::command::{Command, FollowCommand};
use crate::records::audit::AuditEntry;
use crate::records::levels::Level;
use crate::records::response::{Answer, RejectionKind, Response};
use crate::records::restores::RestoreState;
use crate::state::State;
use crate::text::shorten;

pub(crate) fn begin(state: &mut State, entry: &AuditEntry) -> Answer {
    if find(state, entry.token).is_some() {
        return Ok(Response::Done);
    }
    if entry.outcome.is_some() || entry.restore.is_some() {
        let message = "an audit entry must begin without an outcome";
        return Err(Response::refused(RejectionKind::OutOfOrder, message));
    }

    let shortened = |text: &str| shorten(text, limits::AUDIT_TEXT_MAX_BYTES);
    let entry = AuditEntry {
        caller: shortened(&entry.caller),
        key: shortened(&entry.key),
        what: shortened(&entry.what),
        path: shortened(&entry.path),
        ..entry.clone()
    };
    state.last_audit += 1;
    state.audit.insert(state.last_audit, entry);
    audit_buffer::add(state, state.last_audit);

    forget_oldest(state);
    Ok(Response::Done)
}

/// Reads of the past have a limit of their own, so that they cannot push out other actions. Daemons of level 1 count them like
/// all other actions.
fn forget_oldest(state: &mut State) {
    let reads_have_own_limit = state.has(Feature::SeparateReadAudit);
    let counts_as_read = |entry: &AuditEntry| entry.is_read() && reads_have_own_limit;

    for (of_reads, limit) in [(false, limits::AUDIT_KEPT), (true, limits::AUDIT_READS_KEPT)] {
        let entries = state
            .audit
            .iter()
            .filter(|(_, entry)| counts_as_read(entry) == of_reads);
        if let Some(number) = entry_to_evict(entries.collect(), limit, state.level) {
            state.audit.remove(&number);
        }
    }
}

/// The entry that has to go if there are more than `kept`.
fn entry_to_evict(mut entries: Vec<(&u64, &AuditEntry)>, kept: usize, level: Level) -> Option<u64> {
    let (oldest, _) = entries.iter().nth_back(kept)?;
    if !level.has(Feature::DeploymentShares) {
        return Some(**oldest);
    }

    // Too many rejected requests displace only each other. Among the candidates, the key with the most entries loses one.
    if entries.iter().filter(|(_, entry)| entry.is_refused()).count() > limits::AUDIT_REFUSALS_KEPT {
        entries.retain(|(_, entry)| entry.is_refused());
    }
    eviction::victim(entries.into_iter().map(|(number, entry)| (&entry.key, *number)))
}

pub(crate) fn end(
    state: &mut State,
    token: u64,
    deployment: Option<&DeploymentName>,
    restore: Option<u64>,
    outcome: &str,
    details: Option<&AuditDetails>,
) -> Answer {
    // A small restore may have ended before its begin is reported.
    let final_outcome = restore.and_then(|id| {
        let restore = state.restores.get(&id)?;
        restore_outcome(id, restore.state, restore.error.as_deref())
    });

    let Some((number, entry)) = find(state, token) else {
        return Err(Response::refused(
            RejectionKind::NotFound,
            "there is no such audit entry",
        ));
    };

    if entry.outcome.is_none() {
        let outcome = final_outcome.as_deref().unwrap_or(outcome);
        entry.outcome = Some(shorten(outcome, limits::AUDIT_TEXT_MAX_BYTES));
        entry.deployment = deployment.cloned().or(entry.deployment.take());
        entry.restore = restore;
        entry.details = details.cloned().map(Box::new).or(entry.details.take());
        let ended = entry.clone();
        audit_buffer::add(state, number);

        if state.has(Feature::SeparateReadAudit) && state.audit.values().any(|other| ended.repeats(other)) {
            state.audit.retain(|_, entry| entry.token != token);
        }
    }
    Ok(Response::Done)
}

/// When a restore ends, its result becomes the outcome of the audit entry that began it.
pub(crate) fn after_command(state: &mut State, command: &Command) {
    let id = match command {
        Command::UpdateRestore { id, .. } | Command::CancelRestore { id, .. } => id,
        Command::Follow(FollowCommand::Report { id, .. }) => id,
        Command::RecordReadBack { summary, .. } => &summary.id,
        _ => return,
    };

    let Some(restore) = state.restores.get(id) else {
        return;
    };
    let Some(outcome) = restore_outcome(*id, restore.state, restore.error.as_deref()) else {
        return;
    };

    let outcome = Some(shorten(&outcome, limits::AUDIT_TEXT_MAX_BYTES));
    if let Some((number, entry)) = newest(state, |entry| entry.restore == Some(*id))
        && entry.outcome != outcome
    {
        entry.outcome = outcome;
        audit_buffer::add(state, number);
    }
}

fn restore_outcome(id: u64, state: RestoreState, error: Option<&str>) -> Option<String> {
    match state {
        RestoreState::Running => None,
        RestoreState::Finished => Some(format!("restore {id} finished")),
        RestoreState::Failed => Some(format!("restore {id} failed: {}", error.unwrap_or_default())),
        RestoreState::Cancelled => Some(format!("restore {id} was cancelled")),
    }
}

fn find(state: &mut State, token: u64) -> Option<(u64, &mut AuditEntry)> {
    newest(state, |entry| entry.token == token)
}

/// Searches from the newest entry, because nearly always the last one is wanted.
fn newest(state: &mut State, is_wanted: impl Fn(&AuditEntry) -> bool) -> Option<(u64, &mut AuditEntry)> {
    let (&number, _) = state.audit.iter().rfind(|(_, entry)| is_wanted(entry))?;
    Some((number, state.audit.get_mut(&number)?))
}
