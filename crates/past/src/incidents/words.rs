//! Describes changes for people. Pure.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{Namespace, readable};
use headwater_protocol::incidents::IncidentPart;
use headwater_protocol::past::Operation;

use crate::activity::{Activity, MarkId, MarkIds};
use crate::kind::WHOLE;
use crate::sessions::Writer;
use crate::user_data::holds_accounts_or_views;

/// A summary names at most this many parts, and this many paths of each.
const ITEMS_NAMED: usize = 3;
/// A part names at most this many sessions.
const SESSIONS_NAMED: usize = 8;

/// One part for each collection and operation, in the order of time.
pub(super) fn parts(activity: &Activity<'_>, mark_ids: &MarkIds) -> Vec<IncidentPart> {
    let mut by_name = BTreeMap::<_, Vec<MarkId>>::new();
    for mark_id in mark_ids {
        let kind = activity.kind(*mark_id);
        let is_database = activity.dropped_database(*mark_id).is_some();
        let collection = if is_database { "*" } else { &kind.namespace.coll };

        // The rename of a temporary collection is shown as the drop that it caused.
        let is_temporary = activity
            .definition(*mark_id)
            .is_some_and(|definition| definition.is_temporary);
        if mark_ids.len() == 1 || !is_temporary {
            let name = (&kind.namespace.db, collection, is_database, kind.operation);
            by_name.entry(name).or_default().push(*mark_id);
        }
    }

    let mut parts = Vec::new();
    for ((db, collection, is_database, operation), mark_ids) in by_name {
        let span = activity.span(&mark_ids);
        let kinds = BTreeSet::from_iter(mark_ids.iter().map(|mark_id| activity.kind(*mark_id)));
        let paths = kinds.iter().flat_map(|kind| kind.fields.split(','));
        let paths = BTreeSet::from_iter(paths.filter(|path| !path.is_empty()));

        let mut writers = BTreeSet::from_iter(activity.marks(&mark_ids).map(|mark| mark.writer));
        if writers.len() > SESSIONS_NAMED {
            writers = BTreeSet::from([Writer::Any]);
        }

        parts.push(IncidentPart {
            namespace: Namespace::new(db, collection).to_string(),
            is_database,
            operation,
            count: match operation {
                Operation::Drop if is_database => kinds
                    .iter()
                    .filter(|kind| !holds_accounts_or_views(&kind.namespace))
                    .count() as u64,
                // Every shard logs the same drop or rename.
                Operation::Drop | Operation::Rename => 1,
                _ => span.count,
            },
            is_estimate: false,
            first: span.first.into(),
            last: span.last.into(),
            fields: (!paths.is_empty()).then(|| Vec::from_iter(paths).join(",")),
            sessions: writers.iter().map(Writer::to_string).collect(),
        });
    }
    parts.sort_by_key(|part| part.first);
    parts
}

/// What happened, as a sentence.
pub(crate) fn summary(parts: &[IncidentPart]) -> String {
    let mut texts: Vec<String> = parts.iter().take(ITEMS_NAMED).map(describe_part).collect();
    if parts.len() > ITEMS_NAMED {
        texts.push(format!("{} more", parts.len() - ITEMS_NAMED));
    }
    texts.join("; ")
}

/// A part in words, such as `300 updates of tier in shop.members without a session`.
pub(crate) fn describe_part(part: &IncidentPart) -> String {
    let name = &part.namespace;
    let count = part.count;
    let count_of = |thing: &str| {
        let about = if part.is_estimate { "about " } else { "" };
        format!("{about}{count} {thing}{}", if count == 1 { "" } else { "s" })
    };
    let author = match &Vec::from_iter(part.sessions.iter().map(String::as_str))[..] {
        ["none"] => "without a session",
        [session] if *session != "any" => "by one session",
        _ => "by several sessions",
    };

    match (part.operation, part.fields.as_deref()) {
        (Operation::Drop, _) if part.is_database => {
            format!(
                "drop of the database {}, with {}",
                name.trim_end_matches(".*"),
                count_of("collection")
            )
        }
        (Operation::Drop, _) => format!("drop of {name}"),
        (Operation::Rename, _) => format!("rename of {name}"),
        (Operation::DropIndex, _) => format!("{} in {name}", count_of("index drop")),
        (Operation::CreateIndex, _) => format!("new index in {name}"),
        (Operation::Create, _) => format!("creation of {name}"),
        (Operation::Modify, _) => format!("change of the options of {name}"),
        (Operation::Delete, _) if name.ends_with(".system.views") => {
            format!(
                "drop of {} in {}",
                count_of("view"),
                name.trim_end_matches(".system.views")
            )
        }
        (Operation::Delete, _) => format!("{} in {name} {author}", count_of("deletion")),
        (Operation::Insert, _) => format!("{} in {name} {author}", count_of("insert")),
        (Operation::Update, None) => format!("{} in {name} {author}", count_of("update")),
        (Operation::Update, Some(WHOLE)) => format!("{} in {name} {author}", count_of("replacement")),
        (Operation::Update, Some(fields)) => {
            let paths = readable::some_of(fields.split(',').take(ITEMS_NAMED), fields.split(',').count());
            format!("{} of {paths} in {name} {author}", count_of("update"))
        }
    }
}
