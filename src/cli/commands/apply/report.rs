//! What `apply` prints.

use headwater_model::DeploymentName;
use serde::Serialize;

use super::plan::{Action, Change, Entry};
use crate::cli::support::preview;

#[derive(Serialize)]
pub struct Report {
    pub dry_run: bool,
    pub deployments: Vec<Entry>,
    pub not_in_file: Vec<DeploymentName>,
}

impl Report {
    pub fn text(&self) -> String {
        let mut lines = Vec::new();
        if self.dry_run {
            lines.push(preview::HEAD.to_owned());
        }

        for entry in &self.deployments {
            let verb = match (entry.action, entry.applied) {
                _ if !entry.errors.is_empty() => "failed",
                (Action::Add, true) => "added",
                (Action::Add, false) => "would be added",
                (Action::Update, true) => "updated",
                (Action::Update, false) => "would be updated",
                (Action::Unchanged, _) => "unchanged",
            };
            lines.push(format!("{}: {verb}", entry.name));
            lines.extend(entry.changes.iter().map(|Change { key, from, to }| match from {
                Some(from) => format!("  {key}: {from} -> {to}"),
                None => format!("  {key}: {to}"),
            }));
            lines.extend(entry.notes.iter().map(|note| format!("  note: {note}")));
            lines.extend(entry.warnings.iter().map(|warning| format!("  warning: {warning}")));
            lines.extend(entry.errors.iter().map(|error| format!("  error: {error}")));
        }

        lines.extend(
            self.not_in_file
                .iter()
                .map(|name| format!("{name}: not in the file, left as it is")),
        );

        if self.deployments.iter().any(|entry| entry.action != Action::Add) {
            lines.push(
                "\nChanges to credentials and connection options take effect too, but are not listed.".to_owned(),
            );
        }
        if self
            .deployments
            .iter()
            .any(|entry| entry.applied && entry.action != Action::Unchanged)
        {
            lines.push("next: headwater status".to_owned());
        }
        lines.join("\n")
    }
}
