//! What to run after an undo with conflicts. This module does no I/O.
//!
//! The commands are made from the typed arguments, so that they have every option, also those that name the service.

use std::collections::BTreeSet;

use headwater_model::{DeploymentName, Ts, limits};
use headwater_protocol::redact;
use headwater_protocol::undo::{ConflictKind, UndoConflict};

use super::answer::Facts;
use super::quoted;

/// The arguments of a command, with each value apart from its flag.
pub(super) struct Arguments(Vec<String>);

impl Arguments {
    pub fn of_process() -> Arguments {
        Arguments::of(
            std::env::args_os()
                .skip(1)
                .map(|word| word.to_string_lossy().into_owned()),
        )
    }

    fn of(typed: impl Iterator<Item = String>) -> Arguments {
        let mut words = Vec::new();
        for word in typed {
            match word.split_once('=') {
                Some((flag, value)) if flag.starts_with("--") => words.extend([flag, value].map(str::to_owned)),
                _ if word == "--dry-run" => {}
                _ => words.push(word),
            }
        }
        Arguments(words)
    }

    /// Removes flags with their values, and returns them.
    fn take(&mut self, flags: &[&str]) -> Arguments {
        let mut taken = Vec::new();
        while let Some(index) = self.0.iter().position(|word| flags.contains(&word.as_str())) {
            let end = self.0.len().min(index + 2);
            taken.extend(self.0.drain(index..end));
        }
        Arguments(taken)
    }

    fn add(&mut self, flag: &str, value: impl ToString) {
        self.0.extend([flag.to_owned(), value.to_string()]);
    }

    /// The command for a shell, without passwords.
    fn line(&self) -> String {
        let mut line = "headwater".to_owned();
        let mut previous = "";
        for word in &self.0 {
            let shown = match previous {
                "--to-uri" if redact::has_secret(word) || redact::argument(word).contains("=***") => "URI".to_owned(),
                "--service" => quoted(&redact::argument(word)),
                _ => quoted(word),
            };
            line = format!("{line} {shown}");
            previous = word;
        }
        line
    }
}

/// The advice for an undo of an incident that has left these rows.
pub(super) fn advice_on_rows(typed: &Arguments, rows: &[String]) -> String {
    let command = typed.line();
    let rows = rows.join(",");
    format!(
        "if the rows that are left belong to the mistake:\n  {command} --row {rows}\n\
         if they do not:\n  {command} --except-row {rows}"
    )
}

/// The advice for an undo that has left these conflicts. Each command has a line of its own.
pub(super) fn advice(
    mut typed: Arguments,
    name: &DeploymentName,
    facts: &Facts,
    conflicts: &[&UndoConflict],
) -> String {
    use ConflictKind::*;
    let has = |kinds: &[ConflictKind]| conflicts.iter().any(|conflict| kinds.contains(&conflict.kind));
    let since = facts.from.map(Ts::from).unwrap_or_default();
    let mut lines = vec!["--conflicts FILE lists them all".to_owned()];

    if has(&[ChangedAgain, DeletedLater, InsertedAgain, ChangedLater]) {
        typed.take(&["--prefer", "--id"]);
        // Relative times and an open end would select other changes by now.
        if !typed.take(&["--since", "--until"]).0.is_empty() {
            typed.add("--since", since);
            typed.add("--until", facts.to.map(Ts::from).unwrap_or_default());
        }

        let command = typed.line();
        lines.push(format!(
            "to keep the later writes, and revert everything else:\n  {command} --prefer later"
        ));
        lines.push(format!(
            "to overwrite them with what was there before the mistake:\n  {command} --prefer earlier"
        ));
        if let Some(path) = conflicts.iter().find_map(|conflict| conflict.path.as_deref()) {
            let path = quoted(path);
            lines.push(format!(
                "if {path} is a counter, add --counter {path}; to leave it alone, add --keep-field {path}"
            ));
        }
    }

    let unwritten = conflicts
        .iter()
        .filter(|conflict| matches!(conflict.kind, Ambiguous | Busy | Rejected));
    let names: BTreeSet<&str> = unwritten.map(|conflict| conflict.namespace.as_str()).collect();
    if !names.is_empty() {
        let mut restore = typed.take(&["--service", "--key-file", "--ca-file"]);
        restore.add("restore", name);
        restore.add("--at", since);
        if names.len() <= limits::COLLECTIONS_NAMED {
            names.iter().for_each(|name| restore.add("--ns-include", name));
        }
        restore.add("--to-dir", "./dump");
        lines.push(format!(
            "an undo writes busy or rejected documents once the cause is gone; to get their earlier versions now:\n  {}",
            restore.line()
        ));
    }

    if has(&[Definition]) {
        lines.push("each conflict of a definition names its own next step".to_owned());
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_command(typed: &str, kind: ConflictKind) -> String {
        let conflict = UndoConflict {
            namespace: "shop.orders".to_owned(),
            id: None,
            kind,
            path: None,
            detail: String::new(),
        };
        let facts = Facts {
            from: Some(Ts::new(5, 1).into()),
            to: Some(Ts::new(9, 2).into()),
            ..Facts::default()
        };

        let typed = Arguments::of(typed.split(' ').map(str::to_owned));
        let advice = advice(typed, &"shop".parse().unwrap(), &facts, &[&conflict]);
        advice
            .lines()
            .find_map(|line| line.strip_prefix("  headwater "))
            .unwrap()
            .to_owned()
    }

    #[test]
    fn the_next_command_has_every_option_and_fixed_times_and_no_password() {
        for (typed, next) in [
            (
                "--key-file k undo shop --incident x --counter=n --to-uri mongodb://w@db",
                "--key-file k undo shop --incident x --counter n --to-uri 'mongodb://w@db' --prefer later",
            ),
            (
                "undo shop --since=-1h --filter {a:1} --prefer later --id -7 --to-uri=mongodb://w:secret@db",
                "undo shop --filter '{a:1}' --to-uri URI --since 5,1 --until 9,2 --prefer later",
            ),
        ] {
            assert_eq!(first_command(typed, ConflictKind::ChangedAgain), next);
        }
    }

    #[test]
    fn a_conflict_that_no_option_resolves_does_not_get_the_same_command() {
        assert_eq!(
            first_command(
                "undo shop --incident x --prefer later --key-file k",
                ConflictKind::Rejected
            ),
            "--key-file k restore shop --at 5,1 --ns-include shop.orders --to-dir ./dump"
        );
    }
}
