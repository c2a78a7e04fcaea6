//! Rewrites the parser's errors, so that each leads to the command that the user wanted.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};

use crate::cli::support::{examples, guesses, typed};

/// An error about missing arguments shows so many examples; `--help` has the others.
const EXAMPLES_SHOWN: usize = 3;

/// Improves an error that `program` has given for these arguments.
pub fn improve(error: Error, program: Command, arguments: &[OsString]) -> Error {
    let path = typed_subcommands(&program, arguments);
    let command = path.last().copied().unwrap_or(&program);

    match error.kind() {
        ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument => with_tip(error, command),
        ErrorKind::MissingRequiredArgument => with_examples(error, command),
        // clap prints the help instead only if no option is given, and a variable counts as one.
        ErrorKind::MissingSubcommand => {
            let names = std::iter::once(&program).chain(path).map(Command::get_name);
            let bare = typed::without_set_variables(program.clone());
            bare.try_get_matches_from(names).err().unwrap_or(error)
        }
        _ => error,
    }
}

/// The subcommands that the arguments name, from the outermost one.
fn typed_subcommands<'a>(program: &'a Command, arguments: &[OsString]) -> Vec<&'a Command> {
    let mut path: Vec<&Command> = Vec::new();
    let mut words = arguments.iter().skip(1).map(|word| word.to_string_lossy());
    while let Some(word) = words.next() {
        let command = path.last().copied().unwrap_or(program);
        if let Some(subcommand) = command.find_subcommand(&*word) {
            path.push(subcommand);
            continue;
        }

        // Only the program's own options can stand before a subcommand.
        let name = word.strip_prefix("--").and_then(|flag| flag.split('=').next());
        let Some(option) = program.get_arguments().find(|option| option.get_long() == name) else {
            break;
        };
        if option.get_action().takes_values() && !word.contains('=') {
            words.next();
        }
    }
    path
}

fn with_tip(mut error: Error, command: &Command) -> Error {
    let guess = error
        .get(ContextKind::InvalidSubcommand)
        .or(error.get(ContextKind::InvalidArg));
    let Some(tip) = guess.and_then(|guess| guesses::tip(command, &guess.to_string())) else {
        return error;
    };

    // The usage has clap's suggestion too.
    for misleading in [
        ContextKind::SuggestedSubcommand,
        ContextKind::SuggestedArg,
        ContextKind::Usage,
    ] {
        error.remove(misleading);
    }
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    error
}

fn with_examples(mut error: Error, command: &Command) -> Error {
    if let Some(ContextValue::Strings(missing)) = error.get(ContextKind::InvalidArg) {
        let missing = missing.iter().map(|argument| in_words(argument)).collect();
        error.insert(ContextKind::InvalidArg, ContextValue::Strings(missing));
    }

    let mut examples = examples::commands(command);
    examples.truncate(EXAMPLES_SHOWN);
    if !examples.is_empty() {
        let text = format!("Examples:\n  {}", examples.join("\n  "));
        error.insert(ContextKind::Usage, ContextValue::StyledStr(text.into()));
    }
    error
}

/// Turns clap's `<--a <A>|--b>` into `one of --a, --b`.
fn in_words(argument: &str) -> String {
    if !argument.starts_with("<--") {
        return argument.to_owned();
    }

    let flags = argument
        .split(['<', '>', '|', ' '])
        .filter(|word| word.starts_with("--"));
    format!("one of {}", Vec::from_iter(flags).join(", "))
}

#[cfg(test)]
mod tests {
    use crate::cli::Cli;

    fn error(line: &str) -> String {
        let error = Cli::read(format!("headwater {line}").split_whitespace()).unwrap_err();
        assert_eq!(error.exit_code(), 2, "{line}");
        error.to_string()
    }

    #[test]
    fn a_guess_gets_one_tip_that_fits_its_command() {
        for (line, tip) in [
            ("backup", "snapshot take"),
            ("list restores", "headwater timeline"),
            ("snapshot create", "snapshot take"),
            ("restore --db=shop", "--ns-include 'DB.*'"),
            ("--key-file status restore -d shop", "select a database"),
            ("query --db shop", "as DB.COLLECTION"),
            ("restore --to mongodb://h", "--to-uri URI"),
            ("restore --time 15:00", "--at TIME"),
            ("undo --time 15:00", "--since TIME"),
            ("restore --gzip", "| gzip"),
            ("snapshot take --gzip", "always compressed"),
            ("restore --host h", "--to-uri mongodb"),
            ("deployment add shop --host h", "--uri mongodb"),
            ("restore --dry-rum", "'--dry-run'"),
        ] {
            let shown = error(line);
            assert!(
                shown.contains(tip) && shown.matches("tip:").count() == 1,
                "{line}: {shown}"
            );
        }
    }

    #[test]
    fn a_missing_command_gets_the_help() {
        for line in ["", "--key-file f"] {
            let shown = error(line);
            assert!(
                shown.starts_with("Continuous backup") && shown.contains("\nBack up:\n"),
                "{shown}"
            );
        }
        assert!(error("snapshot --json").starts_with("Take, list and delete snapshots"));
    }

    #[test]
    fn a_restore_without_arguments_names_its_targets_once_and_gives_three_examples() {
        let shown = error("restore");
        assert_eq!(shown.matches("--to-cluster-file").count(), 1, "{shown}");
        assert_eq!(shown.matches("\n  headwater restore shop").count(), 3, "{shown}");
    }
}
