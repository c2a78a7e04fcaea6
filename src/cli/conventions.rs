//! Checks what all commands have in common: the form of their help, and the names of their options.

use std::collections::BTreeMap;

use clap::Command;

use crate::cli::Cli;
use crate::output::Format;

/// Every visible command with the words that call it, as on a terminal of 80 columns.
pub fn every_command() -> Vec<(String, Command)> {
    let mut program = Cli::definition().term_width(80).disable_help_subcommand(true);
    program.build();

    let mut found = Vec::new();
    let mut waiting = vec![("headwater".to_owned(), program)];
    while let Some((path, command)) = waiting.pop() {
        for below in command.get_subcommands().filter(|below| !below.is_hide_set()) {
            waiting.push((format!("{path} {}", below.get_name()), below.clone()));
        }
        found.push((path, command));
    }
    assert!(found.len() > 70, "{}", found.len());
    found
}

#[test]
fn every_help_begins_with_what_the_command_does_and_has_its_examples_unbroken() {
    for (path, mut command) in every_command() {
        let about = command.get_about().unwrap().to_string();
        let examples = command.get_before_help().map(ToString::to_string).unwrap_or_default();

        for help in [
            command.render_help().to_string(),
            command.render_long_help().to_string(),
        ] {
            assert!(help.starts_with(&format!("{about:.30}")), "{path}: {help}");
            assert!(help.contains(&examples), "{path}: {help}");
        }
    }
}

#[test]
fn an_option_has_one_placeholder_in_all_commands() {
    // These take another kind of value than their namesakes: a time, a store, or exactly one collection.
    let exceptions = ["diff --to", "store move --to", "store copy --to", "rewind --ns-include"];

    let mut placeholders = BTreeMap::new();
    for (path, command) in every_command() {
        for option in command
            .get_arguments()
            .filter(|option| option.get_action().takes_values())
        {
            let Some(name) = option.get_long() else { continue };
            let call = format!("{path} --{name}");
            if exceptions.iter().any(|exception| call.ends_with(exception)) {
                continue;
            }

            let placeholder = option.get_value_names().unwrap()[0].to_string();
            let is_point = ["at", "since", "until", "from", "keep-newer"].contains(&name);
            assert_eq!(placeholder == "TIME", is_point, "{call}");
            assert_eq!(
                *placeholders.entry(name.to_owned()).or_insert(placeholder.clone()),
                placeholder,
                "{call}"
            );
        }
    }
}

#[test]
fn short_forms_work_in_all_commands() {
    for (path, command) in every_command() {
        let option = |name: &str| command.get_arguments().find(|option| option.get_long() == Some(name));

        assert!(option("json").is_some() && option("ns").is_none(), "{path}");
        assert!(option("yes").is_none_or(|yes| yes.get_short() == Some('y')), "{path}");
        assert!(
            option("ns-include").is_none_or(|include| include.get_all_aliases() == Some(vec!["ns"])),
            "{path}"
        );
    }

    for line in [
        "headwater --json snapshot list",
        "headwater snapshot --json list",
        "headwater restore --at latest --ns a.b --to-dir d -y --json",
        "headwater undo --row r --to-uri mongodb://h --json",
        "headwater rewind --ns a.b --to -5m --to-uri mongodb://h --json",
    ] {
        assert_eq!(
            Cli::read(line.split(' ')).unwrap().global.output,
            Format::Json,
            "{line}"
        );
    }
}
