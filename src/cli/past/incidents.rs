//! What `headwater changes` says about incidents, and the commands that it offers for them.

use std::collections::BTreeSet;

use headwater_model::{Namespace, Ts};
use headwater_protocol::incidents::{Incident, IncidentState};

use super::selection::options;
use super::{printable, quoted};
use crate::cli::deployment_name::Named;
use crate::output::pairs;

/// A command names so many collections, and otherwise their databases.
const COLLECTIONS_NAMED: usize = 6;

/// How the table marks the changes of an incident.
pub(super) fn label(number: usize, incident: &Incident) -> String {
    let state = match incident.state {
        IncidentState::Open => "",
        IncidentState::Unclear => ", unclear",
        IncidentState::PartlyUndone => ", partly undone",
        IncidentState::Undone => ", undone",
    };
    format!("incident {}{state}", number + 1)
}

/// One paragraph for each incident.
pub(super) fn advice(source: &Named, incidents: &[Incident]) -> String {
    if incidents.is_empty() {
        return "Nothing stands out. If you know of a mistake, narrow the search with --ns, --op, --fields or --filter until\n\
                it shows only that, and give the same options to undo."
            .to_owned();
    }
    let paragraphs = incidents.iter().enumerate().map(|(number, incident)| {
        let mut lines = vec![("  why", printable(&incident.reason))];
        lines.extend((!incident.undone_by.is_empty()).then(|| ("  run", incident.undone_by.join(", "))));
        match &incident.selection {
            Some(selection) => {
                if number == 0 {
                    lines.extend(ways_to_read(source, incident));
                }
                lines.push(match source.member {
                    // The changes of one shard are only a part of what an undo would select.
                    Some(_) => ("  undo", "search the whole deployment to get this command".to_owned()),
                    None => (
                        "  undo",
                        format!(
                            "headwater undo {} {} --to-uri URI",
                            source.deployment,
                            options(selection)
                        ),
                    ),
                });
            }
            None if incident.state == IncidentState::Undone => {}
            None => {
                let hint = "if they are a mistake, select them with --session or --filter, here and in undo";
                lines.push(("  next", hint.to_owned()));
            }
        }
        format!(
            "I{}: {}\n{}",
            &label(number, incident)[1..],
            printable(&incident.summary),
            pairs(&lines)
        )
    });
    Vec::from_iter(paragraphs).join("\n")
}

/// The commands that show the collections of an incident as they were before it.
fn ways_to_read(source: &Named, incident: &Incident) -> Vec<(&'static str, String)> {
    let (name, before, last) = (&source.deployment, Ts::from(incident.before), Ts::from(incident.last));
    let is_system = |namespace: &str| {
        namespace
            .split_once('.')
            .is_some_and(|(_, name)| name.starts_with("system."))
    };
    let parts = || incident.parts.iter().filter(|part| !is_system(&part.namespace));
    let whole = |part: &str| Namespace::parse(part).map_or(part.to_owned(), |part| part.as_users_see().to_string());
    let wholes = incident.parts.iter().map(|part| whole(&part.namespace));
    let mut names: BTreeSet<String> = wholes.filter(|name| !is_system(name)).collect();
    if names.len() > COLLECTIONS_NAMED {
        names = names
            .iter()
            .filter_map(|name| Some(format!("{}.*", name.split_once('.')?.0)))
            .collect();
    }
    let each = |flag: &str| String::from_iter(names.iter().map(|name| format!(" --{flag} {}", quoted(name))));
    // A query reads one collection.
    let look = parts()
        .find(|part| !part.is_database)
        .map(|part| quoted(&part.namespace));
    let mut lines = Vec::from_iter(look.map(|ns| ("  look", format!("headwater query {name} {ns} --at {before}"))));
    if !names.is_empty() {
        lines.extend([
            (
                "  compare",
                format!("headwater diff {name}{} --from {before} --to {last} --show", each("ns")),
            ),
            (
                "  restore",
                format!(
                    "headwater restore {name} --at {before}{} --to-dir ./dump",
                    each("ns-include")
                ),
            ),
        ]);
    }
    lines
}
