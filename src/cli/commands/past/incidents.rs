//! What `headwater changes` says about incidents, and the commands that it offers for them.

use std::collections::BTreeSet;

use headwater_model::{Namespace, Ts};
use headwater_protocol::incidents::{Evidence, EvidenceCount, Harm, Incident, IncidentState};
use headwater_protocol::undo::Selection;

use super::selection::options;
use super::{printable, quoted};
use crate::cli::support::deployment_name::Named;
use crate::output::{advice, counted, pairs};

/// A command names at most this many collections, and otherwise their databases.
const COLLECTIONS_NAMED: usize = 6;
/// So many additions and small changes get a line.
const LESSER_SHOWN: usize = 5;
/// So many rows that an incident leaves get a line, and the others are counted.
const LEFT_SHOWN: usize = 8;

/// How the table marks the changes of an incident.
pub(super) fn label(number: usize, incident: &Incident) -> String {
    let state = match incident.state {
        IncidentState::Open => "",
        IncidentState::Unclear => ", unclear",
        IncidentState::PartlyUndone => ", partly undone",
        IncidentState::Undone => ", undone",
    };
    match incident.harm {
        Harm::Small if is_lesser(incident) => format!("small change{state}"),
        Harm::Addition if is_lesser(incident) => format!("addition{state}"),
        _ => format!("incident {}{state}", number + 1),
    }
}

/// Whether an incident is a small change or an addition without a selection to undo. It gets a line instead of a paragraph.
pub(super) fn is_lesser(incident: &Incident) -> bool {
    incident.harm != Harm::Destruction && incident.selection.is_none()
}

/// The command that takes back a selection.
pub(super) fn undo_command(source: &Named, selection: &Selection) -> String {
    match source.member {
        // The changes of one shard are only a part of what an undo would select.
        Some(_) => "search the whole deployment to get this command".to_owned(),
        None => advice::command(&format!(
            "headwater undo {} {} --to-uri URI",
            source.deployment,
            options(selection)
        )),
    }
}

/// A line for each reason why changes belong to an incident. The first has the label.
pub(super) fn evidence_lines(label: &'static str, evidence: &[EvidenceCount]) -> Vec<(&'static str, String)> {
    let texts = evidence.iter().map(|count| {
        let reason = match count.kind {
            Evidence::Command => "proof: the same command or transaction",
            Evidence::Expiry => "proof: expiry by the incident's TTL or dates",
            Evidence::Script => "proof: a session that did nothing else",
            Evidence::NewValue => "values: one that the earlier traffic never wrote",
            Evidence::Reference => "values: references between the documents",
            Evidence::Pace => "a guess: the same kind, at the same pace",
        };
        format!("{} by {reason}", counted(count.changes as usize, "change"))
    });
    [label].into_iter().chain(std::iter::repeat("")).zip(texts).collect()
}

/// One paragraph for each incident, and one for all lesser ones.
pub(super) fn paragraphs(source: &Named, incidents: &[Incident]) -> Vec<String> {
    let grave = incidents
        .iter()
        .enumerate()
        .filter(|(_, incident)| !is_lesser(incident));
    let mut paragraphs = Vec::from_iter(grave.map(|(number, incident)| paragraph(source, number, incident)));

    let is_listed = |incident: &&Incident| is_lesser(incident) && incident.state != IncidentState::Undone;
    let lesser = incidents.iter().filter(is_listed).take(LESSER_SHOWN);
    let lines = String::from_iter(lesser.filter_map(|incident| {
        Some(format!(
            "\n  {}: --incident {}",
            printable(&incident.summary),
            incident.id.as_ref()?
        ))
    }));
    if !lines.is_empty() {
        paragraphs.push(format!(
            "Additions and small changes, which are mostly intended:{lines}"
        ));
    }
    paragraphs
}

fn paragraph(source: &Named, number: usize, incident: &Incident) -> String {
    let mut lines = vec![("  why", printable(&incident.reason))];
    if incident.selection.is_some() {
        lines.extend(evidence_lines("  evidence", &incident.evidence));
    }
    if !incident.undone_by.is_empty() {
        lines.push(("  run", incident.undone_by.join(", ")));
    }

    match (&incident.selection, incident.state) {
        (_, IncidentState::Undone) => {}
        (None, _) => lines.push(("  next", "if they are a mistake, give their rows to undo".to_owned())),
        // The same command would end as it did. Its plan says what is left, and which command comes next.
        (Some(selection), IncidentState::PartlyUndone) if source.member.is_none() => {
            lines.push(("  check", format!("{} --dry-run", undo_command(source, selection))));
        }
        (Some(selection), _) => {
            if number == 0 {
                lines.extend(inspection_commands(source, incident));
            }
            lines.push(("  undo", undo_command(source, selection)));
        }
    }

    for left in incident.left.iter().take(LEFT_SHOWN) {
        lines.push(("  left", format!("row {}: {}", left.row, printable(&left.summary))));
    }
    if incident.left.len() > LEFT_SHOWN {
        let more = incident.left.len() - LEFT_SHOWN;
        let rest = format!("{more} more, which --all marks as left; raise --limit if it omits rows");
        lines.push(("  left", rest));
    }
    if !incident.left.is_empty() {
        let hint = "add --row ID for each that belongs to the mistake, and --except-row ID for each other";
        lines.push(("", hint.to_owned()));
    }

    let summary = printable(&incident.summary);
    // The label begins with "incident", which gets a capital here.
    format!(
        "I{}: {summary}\n{}",
        &label(number, incident)[1..],
        pairs(&lines).trim_end()
    )
}

/// The commands that show the collections of an incident as they were before it.
fn inspection_commands(source: &Named, incident: &Incident) -> Vec<(&'static str, String)> {
    let name = &source.deployment;
    let before = Ts::from(incident.before);
    let last = Ts::from(incident.last);

    let is_system = |namespace: &str| {
        namespace
            .split_once('.')
            .is_some_and(|(_, name)| name.starts_with("system."))
    };
    let visible_name =
        |part: &str| Namespace::parse(part).map_or(part.to_owned(), |part| part.as_users_see().to_string());
    let visible_names = incident.parts.iter().map(|part| visible_name(&part.namespace));
    let mut names: BTreeSet<String> = visible_names.filter(|name| !is_system(name)).collect();
    if names.len() > COLLECTIONS_NAMED {
        names = names
            .iter()
            .filter_map(|name| Some(format!("{}.*", name.split_once('.')?.0)))
            .collect();
    }

    let mut lines = Vec::new();
    // A query reads one collection.
    let first_collection = incident
        .parts
        .iter()
        .find(|part| !is_system(&part.namespace) && !part.is_database);
    if let Some(part) = first_collection {
        let namespace = quoted(&part.namespace);
        lines.push((
            "  look",
            advice::command(&format!("headwater query {name} {namespace} --at {before}")),
        ));
    }
    if !names.is_empty() {
        let includes = String::from_iter(names.iter().map(|name| format!(" --ns-include {}", quoted(name))));
        lines.push((
            "  compare",
            advice::command(&format!(
                "headwater diff {name}{includes} --from {before} --to {last} --show"
            )),
        ));
        lines.push((
            "  restore",
            advice::command(&format!(
                "headwater restore {name} --at {before}{includes} --to-dir ./dump"
            )),
        ));
    }
    lines
}
