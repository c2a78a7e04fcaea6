//! Checks that commands, flags, their variables and exit codes of earlier releases still work.
//!
//! `HEADWATER_INTERFACES=write` writes the lists of this version. Review that change line by line.

#[path = "../../tests/src/released.rs"]
#[expect(dead_code, reason = "the other lists are made by the end-to-end tests")]
mod released;

use clap::{Arg, ArgAction, Command};
use released::List;

use super::*;

/// The properties of a flag or positional argument that users rely on.
fn facts(argument: &Arg) -> Vec<String> {
    let mut facts = Vec::new();
    let mut fact = |applies: bool, text: &str| {
        if applies {
            facts.push(text.to_owned());
        }
    };

    let takes_value = argument.get_action().takes_values();
    let is_repeatable = matches!(argument.get_action(), ArgAction::Append);
    fact(takes_value, "takes a value");
    fact(!takes_value, "takes no value");
    fact(is_repeatable, "may be repeated");
    fact(argument.is_required_set(), "required");
    fact(is_of_every_command(argument), "of every command");

    if takes_value {
        let placeholders = argument.get_value_names().into_iter().flatten();
        facts.extend(placeholders.map(|name| format!("({name})")));
    }
    if let Some(separator) = argument.get_value_delimiter() {
        facts.push(format!("separates values by {separator:?}"));
    }
    if let Some(variable) = argument.get_env() {
        facts.push(format!("variable {}", variable.to_string_lossy()));
    }
    if takes_value {
        let allowed = argument.get_possible_values().into_iter();
        facts.extend(allowed.map(|value| format!("one of {}", value.get_name())));
        let defaults = argument.get_default_values().iter();
        facts.extend(defaults.map(|value| format!("default {}", value.to_string_lossy())));
    }
    facts
}

fn is_of_every_command(argument: &Arg) -> bool {
    argument.is_global_set() || matches!(argument.get_action(), ArgAction::Help)
}

/// Every way to write an argument: its names with dashes, or its position.
fn names(argument: &Arg) -> Vec<String> {
    if let Some(index) = argument.get_index() {
        return vec![format!("<{index}>")];
    }
    let long = argument
        .get_long()
        .into_iter()
        .chain(argument.get_all_aliases().into_iter().flatten());
    let short = argument
        .get_short()
        .into_iter()
        .chain(argument.get_all_short_aliases().into_iter().flatten());
    long.map(|name| format!("--{name}"))
        .chain(short.map(|name| format!("-{name}")))
        .collect()
}

/// Adds a command under each of its names, with its subcommands.
fn add(list: &mut List, path: &str, command: &Command) {
    let is_whole = !command.is_subcommand_required_set();
    list.add(path, is_whole.then_some("a command"));

    let flags = command.get_arguments().filter(|argument| {
        // Options of every command are listed once, with the program.
        !is_of_every_command(argument) || !path.contains(' ')
    });
    for argument in flags {
        for name in names(argument) {
            list.add(&format!("{path} {name}"), facts(argument));
        }
    }

    for subcommand in command
        .get_subcommands()
        .filter(|subcommand| subcommand.get_name() != "help")
    {
        for name in std::iter::once(subcommand.get_name()).chain(subcommand.get_all_aliases()) {
            add(list, &format!("{path} {name}"), subcommand);
        }
    }
}

#[test]
fn commands_and_flags_are_those_of_every_release() {
    let mut command = Cli::command();
    command.build();
    let mut present = List::default();
    add(&mut present, "headwater", &command);
    released::require("commands", "Commands and their arguments", &present).unwrap();
}

/// Commands with their present names, and as an earlier release had them.
const RENAMED: [(&str, &str); 8] = [
    ("verify data shop --full --no-wait", "check shop --data --no-wait"),
    ("verify data --snapshot snap-1", "check --snapshot snap-1"),
    ("verify status shop", "check status shop"),
    ("verify restore shop/sh0 --at latest", "proof run shop/sh0 --at latest"),
    ("cluster undrain 2", "cluster add 2"),
    (
        "schedule set shop --reference-time 02:00",
        "schedule set shop --reference 02:00",
    ),
    (
        "schedule set shop --reference-time 02:00",
        "schedule set shop --at 02:00",
    ),
    (
        "schedule set shop --monthly 13mo --window 2d",
        "schedule set shop --monthly 13 --window 48",
    ),
];

/// The exit code for this command line when nothing listens at the address of the service.
fn ended(arguments: &str) -> Exit {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(key.path(), "key").unwrap();
    let service = format!("--service http://127.0.0.1:1 --key-file {}", key.path().display());
    match Cli::read(format!("headwater {arguments} {service}").split(' ')) {
        Ok(cli) => run(cli).map_or_else(|error| error.exit, |()| Exit::Ok),
        Err(error) if error.use_stderr() => Exit::Usage,
        Err(_) => Exit::Ok,
    }
}

#[test]
fn commands_end_alike_under_their_present_and_their_former_names() {
    for (present, former) in RENAMED {
        for arguments in [present, former] {
            assert_eq!(ended(arguments), Exit::Unreachable, "{arguments}");
            assert_eq!(
                ended(&format!("{arguments} --no-such-flag")),
                Exit::Usage,
                "{arguments}"
            );
            assert_eq!(ended(&format!("{arguments} --help")), Exit::Ok, "{arguments}");
        }
    }
}

#[test]
fn help_shows_present_names_only() {
    let help = |arguments: &str| {
        let arguments = format!("headwater {arguments} --help");
        Cli::read(arguments.split_whitespace()).unwrap_err().to_string()
    };
    for (of, present, former) in [
        ("", "  verify ", "  check "),
        ("", "  verify ", "  proof "),
        ("verify data", "--full", "--data"),
        ("cluster", "  undrain ", "  add "),
        ("schedule set", "--reference-time <", "--reference <"),
    ] {
        let shown = help(of);
        assert!(shown.contains(present) && !shown.contains(former), "{shown}");
    }
    assert!(help("check").contains("headwater verify data"));
    assert!(help("proof").contains("headwater verify restore"));
}

#[test]
fn exit_codes_are_those_of_every_release() {
    let mut present = List::default();
    for exit in Exit::ALL {
        present.add(&exit.code().to_string(), [exit.name()]);
    }
    released::require("exits", "Exit codes, with their names in JSON", &present).unwrap();
}
