//! The audit entries that wait for the store.

use headwater_model::audit::AuditLink;
use headwater_model::{Feature, eviction, limits};

use crate::records::audit::{AuditBuffer, AuditEntry, AuditGap, AuditRecord};
use crate::records::response::{Answer, Response};
use crate::state::State;

/// Buffers the recent entry with this number as it is now. The first call also buffers the entries from before the upgrade.
pub(super) fn add(state: &mut State, number: u64) {
    if !state.has(Feature::StoredAudit) {
        return;
    }

    let wanted = if state.audit_buffer.last == 0 {
        0..=u64::MAX
    } else {
        number..=number
    };
    for (&number, entry) in state.audit.range(wanted) {
        let entry = Box::new(entry.clone());
        push(&mut state.audit_buffer, AuditRecord::Entry { number, entry });
    }
    make_room(&mut state.audit_buffer);
}

fn push(buffer: &mut AuditBuffer, record: AuditRecord) {
    let former = buffer
        .records
        .iter()
        .rfind(|(_, known)| known.token() == record.token());
    if let Some(position) = former.map(|(position, _)| *position) {
        buffer.records.remove(&position);
    }

    buffer.last += 1;
    buffer.records.insert(buffer.last, record);
}

/// No action may wait for the store, so a full buffer gives entries up, and counts them.
fn make_room(buffer: &mut AuditBuffer) {
    while buffer.records.len() > limits::AUDIT_BUFFERED_MAX {
        let Some((position, lost)) = victim(buffer) else {
            return;
        };

        let known = buffer.records.values().rev().find_map(|record| match record {
            AuditRecord::Gap(gap) => Some(*gap),
            AuditRecord::Entry { .. } => None,
        });
        let gap = AuditGap {
            token: known.map_or(lost.token, |gap| gap.token),
            entries: known.map_or(0, |gap| gap.entries) + 1,
            first_ms: known.map_or(lost.at_ms, |gap| gap.first_ms.min(lost.at_ms)),
            last_ms: known.map_or(lost.at_ms, |gap| gap.last_ms.max(lost.at_ms)),
        };

        buffer.records.remove(&position);
        push(buffer, AuditRecord::Gap(gap));
    }
}

/// The key with the most entries loses one, and a rejected request first. So a flood of those hides nothing that was done.
fn victim(buffer: &AuditBuffer) -> Option<(u64, &AuditEntry)> {
    let entry_at = |position: u64| match buffer.records.get(&position)? {
        AuditRecord::Entry { entry, .. } => Some((position, &**entry)),
        AuditRecord::Gap(_) => None,
    };

    let entries = buffer.records.keys().filter_map(|position| entry_at(*position));
    let ranked = entries.map(|(position, entry)| (&entry.key, (!entry.is_refused(), position)));
    let (_, position) = eviction::victim(ranked)?;
    entry_at(position)
}

pub(super) fn confirm(state: &mut State, through: u64, object: &AuditLink) -> Answer {
    let buffer = &mut state.audit_buffer;
    buffer.records.retain(|position, _| *position > through);
    if buffer.stored.as_ref().is_none_or(|known| known.name < object.name) {
        buffer.stored = Some(object.clone());
    }
    Ok(Response::Done)
}
