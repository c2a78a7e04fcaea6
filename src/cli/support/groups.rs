//! Groups the commands by task in `headwater --help`. clap has only one heading for all subcommands.

use clap::Command;

use crate::cli::support::examples;
use crate::output::wrapped;

/// Headings and their commands, in the order of the help.
const GROUPS: &[(&str, &[&str])] = &[
    ("Run Headwater", &["quickstart", "daemon", "agent"]),
    ("Back up", &["deployment", "apply", "schedule", "snapshot"]),
    ("Monitor", &["status", "alerts", "verify", "doctor"]),
    (
        "Inspect past data",
        &["timeline", "changes", "history", "diff", "query", "open"],
    ),
    (
        "Restore",
        &["undo", "rewind", "restore", "restores", "promote", "build-indexes"],
    ),
    ("Manage storage", &["hold", "trash", "groom", "store"]),
    ("Administer", &["login", "cluster", "access", "key"]),
    ("Get help", &["explain", "support", "completions"]),
];

/// clap does not wrap the text of a template, so the list is wrapped for the narrowest usual terminal.
const COLUMNS: usize = 80;

/// Replaces the list of commands in the program's help. Completions and man pages are not affected.
pub fn group_commands(program: Command) -> Command {
    let styles = program.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let names = GROUPS.iter().flat_map(|(_, names)| *names);
    let width = names.map(|name| name.len()).max().unwrap_or(0);
    let indent = " ".repeat(width + 4);

    let mut template = examples::template_head(&program);
    for (heading, names) in GROUPS {
        template += &format!("\n{header}{heading}:{header:#}\n");
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            let about = wrapped(&summary(command), COLUMNS - indent.len()).join(&format!("\n{indent}"));
            template += &format!("  {literal}{:width$}{literal:#}  {about}\n", command.get_name());
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    program.help_template(template)
}

fn summary(command: &Command) -> String {
    let mut text = command.get_about().map(ToString::to_string).unwrap_or_default();
    text.extend(command.get_visible_aliases().map(|alias| format!(" [alias: {alias}]")));
    text
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let program = Cli::command();
        let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
        let mut commands: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }
}
