//! Finds incidents: unusual changes that belong together. Pure.
//!
//! 1. `activity` counts every change of the history, as a `series` for each kind.
//! 2. `suspects` are the episodes in them that are not `ordinary`.
//! 3. `groups` joins those of one accident, and `rules` selects exactly these with an `id`.

mod activity;
mod groups;
mod id;
mod ordinary;
mod rules;
mod series;
mod suspects;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{Namespace, Ts, readable};
use headwater_protocol::incidents::{Incident, IncidentPart, IncidentState};
use headwater_protocol::past::Operation;
use headwater_protocol::undo::Selection;

use super::bursts::PAUSE_SECONDS;
use super::selector::{WHOLE, holds_accounts_or_views, session_text};
pub use activity::Activity;
use groups::Group;
pub use id::IncidentId;
use id::Writer;
pub(super) use id::{hash, operation_code};
use ordinary::Background;
use series::Span;
pub(super) use suspects::{MASS, are_related};
use suspects::{Role, Suspect};

/// The history begins this long before the search, so that it shows an hourly job twice.
pub const HISTORY_SECONDS: u32 = 3900;
const DAY_SECONDS: u32 = 86_400;
/// A nightly job can begin this much earlier or later than the night before.
const LATE_SECONDS: u32 = 600;
/// The parts that a summary names, and the paths that it names of each.
const NAMED: usize = 3;
/// A change of a definition ranks like one of so many documents.
const DEFINITION_WEIGHT: u64 = 100;

impl Activity<'_> {
    /// The incidents that have a change which the search selects. Those that are left to take back come first, the gravest at the
    /// top. Their selections keep the filters of the search.
    pub fn incidents(&mut self, search: &Selection) -> Vec<Incident> {
        if self.is_incomplete {
            return Vec::new();
        }
        self.settle();
        let of_documents = self
            .kinds
            .iter()
            .filter(|(kind, _)| kind.operation.is_of_document() && !holds_accounts_or_views(&kind.namespace));
        let episodes: Vec<_> = of_documents
            .map(|(kind, all)| (kind, series::episodes(kind, &all.seconds, [self.begin, self.end])))
            .collect();
        let background = Background::new(self, &episodes);
        let groups = background.groups(background.suspects(&episodes));
        let searched = groups.iter().filter(|group| group.total().is_searched);
        let mut found: Vec<_> = searched
            .map(|group| {
                let incident = background.incident(group, &groups, search);
                let weight: u64 = group.members.iter().map(|one| background.weight(one)).sum();
                let rank = (incident.selection.is_some(), group.role(), weight, incident.first);
                (rank, incident)
            })
            .collect();
        found.sort_by_key(|(rank, _)| Reverse(*rank));
        found.into_iter().map(|(_, incident)| incident).collect()
    }

    /// The time on the day before that shows whether these incidents are nightly jobs, as far as the history lacks it.
    pub fn day_before(&self, incidents: &[Incident]) -> Option<[Ts; 2]> {
        let open = incidents.iter().filter(|one| one.state != IncidentState::Undone);
        let (first, last) = (
            open.clone().map(|one| one.first.t).min()?,
            open.map(|one| one.last.t).max()?,
        );
        // Traffic that began with this time must not look like a job that began on time.
        let margin = LATE_SECONDS + LATE_SECONDS / 2;
        let since = Ts::new(first.checked_sub(DAY_SECONDS + margin)?, 0);
        let until = Ts::new(last - DAY_SECONDS + margin, 0).min(self.begin);
        (since < until).then_some([since, until])
    }
}

impl Background<'_> {
    fn weight(&self, one: &Suspect<'_>) -> u64 {
        match one.kind.operation {
            Operation::Drop => DEFINITION_WEIGHT + self.activity.documents(&one.kind.namespace, one.total.first),
            _ if !one.is_of_documents() => DEFINITION_WEIGHT,
            // A loop is more often intended than a statement.
            _ if one.is_paced() => one.total.count / 4,
            _ => one.total.count,
        }
    }

    fn incident(&self, group: &Group<'_>, all: &[Group<'_>], search: &Selection) -> Incident {
        let (total, parts) = (group.total(), self.parts(group));
        let is_running = group.members.iter().all(Suspect::is_paced) && self.is_ongoing(&total);
        // Writes that go on through another accident are rather those of an application.
        let is_background = is_running
            && all.iter().any(|other| {
                let time = other.total();
                other.role() == Role::Major
                    && !other.members.iter().any(Suspect::is_paced)
                    && (time.overlaps(&total) || other.runs.is_empty() && time.gap(&total) <= 1)
                    && time.last < total.last
            });
        let id = (group.role() > Role::Unclear && !is_background).then(|| rules::id_of(group, self.activity));
        let id = id.flatten().map(|id| id.to_string());
        let certain = |one: &Suspect<'_>| match one.value {
            _ if one.is_estimate => 0,
            Some(_) => one.total.lead,
            None => one.total.count,
        };
        let state = match &id {
            _ if group.runs.is_empty() && id.is_none() => IncidentState::Unclear,
            _ if group.runs.is_empty() => IncidentState::Open,
            _ if self.activity.runs.completed(&group.runs) >= group.members.iter().map(certain).sum() => {
                IncidentState::Undone
            }
            _ => IncidentState::PartlyUndone,
        };
        let gravest = group.members.iter().max_by_key(|one| (one.role, self.weight(one)));
        let mut reason = gravest.map(|one| self.reason(one, group)).unwrap_or_default();
        if is_background {
            reason += " The changes went on to the end of the search, so they may be an application's.";
        } else if is_running && total.seconds > PAUSE_SECONDS {
            reason +=
                " The changes went on to the end of the search; if their cause still runs, stop it and search again.";
        }
        let ends = group.members.iter().flat_map(|one| {
            let of_rename = self.activity.actions.ends_of_renames.get(&one.total.last);
            of_rename.copied().or(self.dropped_database(one))
        });
        Incident {
            summary: summary(&parts),
            reason,
            state,
            undone_by: group.runs.iter().map(ToString::to_string).collect(),
            before: Ts(total.first.0.saturating_sub(1)).into(),
            first: total.first.into(),
            last: ends.fold(total.last, Ts::max).into(),
            selection: id
                .clone()
                .filter(|_| state != IncidentState::Undone)
                .map(|id| Selection {
                    incident: Some(id),
                    filter: search.filter.clone(),
                    filter_before: search.filter_before.clone(),
                    filter_after: search.filter_after.clone(),
                    ..Selection::default()
                }),
            id,
            parts,
        }
    }

    /// One part for each collection and operation, in the order of time.
    fn parts(&self, group: &Group<'_>) -> Vec<IncidentPart> {
        let mut by_name = BTreeMap::<_, Vec<&Suspect<'_>>>::new();
        for one in &group.members {
            let (name, is_database) = (&one.kind.namespace, self.dropped_database(one).is_some());
            let name = if is_database {
                Namespace::new(&name.db, "*")
            } else {
                name.clone()
            };
            // The rename of a temporary collection is shown as the drop that it caused.
            if (one.kind.operation, one.role) != (Operation::Rename, Role::Minor) {
                by_name
                    .entry((name, is_database, one.kind.operation))
                    .or_default()
                    .push(one);
            }
        }
        let part = |((name, is_database, operation), members): ((Namespace, bool, Operation), Vec<&Suspect<'_>>)| {
            let total = Span::sum(members.iter().map(|one| &one.total));
            let paths = members.iter().flat_map(|one| one.kind.fields.split(','));
            let paths = BTreeSet::from_iter(paths.filter(|path| !path.is_empty()));
            let names = members.iter().map(|one| &one.kind.namespace);
            let count = |one: &&Suspect<'_>| {
                one.value
                    .map_or(one.total.count, |_| one.total.count.midpoint(one.total.lead))
            };
            IncidentPart {
                namespace: name.to_string(),
                is_database,
                operation,
                count: match operation {
                    Operation::Drop if is_database => {
                        BTreeSet::from_iter(names.filter(|name| !holds_accounts_or_views(name))).len() as u64
                    }
                    // Every shard logs these.
                    Operation::Drop | Operation::Rename => 1,
                    _ => members.iter().map(count).sum(),
                },
                is_estimate: members.iter().any(|one| one.is_estimate || one.value.is_some()),
                first: total.first.into(),
                last: total.last.into(),
                fields: (!paths.is_empty()).then(|| Vec::from_iter(paths).join(",")),
                sessions: Vec::from_iter(BTreeSet::from_iter(members.iter().map(|one| match one.writer {
                    Writer::Without => "none".to_owned(),
                    Writer::Any => "any".to_owned(),
                    Writer::One(session) => session_text(session),
                }))),
            }
        };
        let mut parts: Vec<_> = by_name.into_iter().map(part).collect();
        parts.sort_by_key(|part| part.first);
        parts
    }

    fn reason(&self, one: &Suspect<'_>, group: &Group<'_>) -> String {
        let history = readable::seconds(self.activity.seconds().into());
        let alike = group
            .members
            .iter()
            .filter(|other| (&other.kind.namespace, other.kind.operation) == (&one.kind.namespace, one.kind.operation));
        let (usual, total) = (
            alike.clone().map(|other| other.usual).sum::<f64>(),
            Span::sum(alike.map(|other| &other.total)),
        );
        let documents = self.activity.documents(&one.kind.namespace, total.first);
        let size = match documents {
            0 | 1 => String::new(),
            _ => format!(" Before, {} had about {documents} documents.", one.kind.namespace),
        };
        match one.role {
            Role::Unclear if one.usual == 0.0 => "A TTL index or a cap can have deleted them.".to_owned(),
            Role::Unclear => {
                format!("That time usually has {usual:.0} such changes, and the oplog does not tell which are which.")
            }
            _ if usual >= 0.5 => format!("That time usually has {usual:.0} such changes.{size}"),
            _ => format!("Nothing like it recurs in {history} of history.{size}"),
        }
    }
}

/// What happened, as a sentence.
fn summary(parts: &[IncidentPart]) -> String {
    let mut texts: Vec<String> = parts.iter().take(NAMED).map(described).collect();
    texts.extend((parts.len() > NAMED).then(|| format!("{} more", parts.len() - NAMED)));
    texts.join("; ")
}

/// A part in words, such as `300 updates of tier in shop.members without a session`.
pub(super) fn described(part: &IncidentPart) -> String {
    let (name, count) = (&part.namespace, part.count);
    let counted = |thing: &str| {
        let about = if part.is_estimate { "about " } else { "" };
        format!("{about}{count} {thing}{}", if count == 1 { "" } else { "s" })
    };
    let by = match &Vec::from_iter(part.sessions.iter().map(String::as_str))[..] {
        ["none"] => "without a session",
        [one] if *one != "any" => "by one session",
        _ => "by several sessions",
    };
    match (part.operation, part.fields.as_deref()) {
        (Operation::Drop, _) if part.is_database => {
            format!(
                "drop of the database {}, with {}",
                name.trim_end_matches(".*"),
                counted("collection")
            )
        }
        (Operation::Drop, _) => format!("drop of {name}"),
        (Operation::Rename, _) => format!("rename of {name}"),
        (Operation::DropIndex, _) => format!("{} in {name}", counted("index drop")),
        (Operation::CreateIndex, _) => format!("new TTL index in {name}"),
        (Operation::Create | Operation::Modify, _) => format!("change of the options of {name}"),
        (Operation::Delete, _) if name.ends_with(".system.views") => {
            format!(
                "drop of {} in {}",
                counted("view"),
                name.trim_end_matches(".system.views")
            )
        }
        (Operation::Delete, _) => format!("{} in {name} {by}", counted("deletion")),
        (Operation::Insert, _) => format!("{} in {name} {by}", counted("insert")),
        (Operation::Update, None) => format!("{} in {name} {by}", counted("update")),
        (Operation::Update, Some(WHOLE)) => format!("{} in {name} {by}", counted("replacement")),
        (Operation::Update, Some(fields)) => {
            let paths = readable::some_of(fields.split(',').take(NAMED), fields.split(',').count());
            format!("{} of {paths} in {name} {by}", counted("update"))
        }
    }
}
