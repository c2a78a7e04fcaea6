//! Gives the parser every command that a message of the product names between backticks, whether or not a test provokes it.
//! Also requires that `tests/advice.txt` says which test pastes it.

use std::path::{Path, PathBuf};

use clap::builder::ValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Command};

use crate::cli::Cli;
use crate::cli::conventions::every_command;

const PRODUCT: [&str; 5] = ["src", "actors", "cluster", "config", "crates"];
/// These files describe commands in general, without a state in which they would have to work.
const DESCRIPTIONS: [&str; 4] = [
    "config/src/keys.rs",
    "crates/client/src/exit.rs",
    "src/cli/commands/explain.rs",
    "src/cli/support/guesses.rs",
];
const ROOT: &str = env!("CARGO_MANIFEST_DIR");

fn source_files(path: PathBuf) -> Vec<PathBuf> {
    if path.file_stem().is_some_and(|name| name == "tests" || name == "texts") {
        return Vec::new();
    }
    match path.read_dir() {
        Ok(entries) => entries.flat_map(|entry| source_files(entry.unwrap().path())).collect(),
        Err(_) if path.extension().is_some_and(|extension| extension == "rs") => vec![path],
        Err(_) => Vec::new(),
    }
}

/// The words of each command outside of comments and tests.
fn named_commands(source: &str) -> Vec<Vec<String>> {
    let code: Vec<&str> = source
        .lines()
        .take_while(|line| *line != "mod tests {")
        .filter(|line| !line.trim_start().starts_with("//"))
        .map(|line| line.trim_end_matches('\\'))
        .collect();

    let words = |rest: &str| {
        let arguments = rest.split('`').next().unwrap_or_default().split_whitespace();
        std::iter::once("headwater")
            .chain(arguments)
            .map(str::to_owned)
            .collect()
    };
    code.join(" ").split("`headwater ").skip(1).map(words).collect()
}

/// The source has placeholders where the printed command has values.
fn with_any_values(command: Command) -> Command {
    let relax = |argument: Arg| {
        if argument.get_action().takes_values() {
            argument.value_parser(ValueParser::string())
        } else {
            argument
        }
    };
    command.mut_args(relax).mut_subcommands(with_any_values)
}

/// Every command in a message, with the path of its file.
fn advice() -> Vec<(String, Vec<String>)> {
    let mut found = Vec::new();
    for file in PRODUCT
        .iter()
        .flat_map(|directory| source_files(Path::new(ROOT).join(directory)))
    {
        let path = file.strip_prefix(ROOT).unwrap().display().to_string();
        let commands = named_commands(&std::fs::read_to_string(&file).unwrap());
        found.extend(commands.into_iter().map(|words| (path.clone(), words)));
    }
    assert!(found.len() > 150, "{found:?}");
    found
}

/// The innermost subcommand that these words name, and its full name, such as `hold release`.
fn subcommand<'a>(program: &'a Command, words: &[String]) -> (&'a Command, String) {
    let mut command = program;
    let mut names = Vec::new();
    for word in &words[1..] {
        let Some(inner) = command.find_subcommand(word) else {
            break;
        };
        command = inner;
        names.push(word.as_str());
    }
    (command, names.join(" "))
}

/// Whether a command works only while there is one deployment.
fn lacks_deployment(program: &Command, words: &[String]) -> bool {
    let (command, name) = subcommand(program, words);
    let help = command.get_positionals().next().and_then(Arg::get_help);
    let first_argument = words.get(1 + name.split(' ').count());

    help.is_some_and(|help| help.to_string().contains("the only"))
        && first_argument.is_none_or(|word| word.starts_with('-'))
}

/// A command with its options, and without any values.
fn shape(program: &Command, words: &[String]) -> Vec<String> {
    let (_, name) = subcommand(program, words);
    let options = words.iter().filter(|word| word.starts_with("--")).cloned();
    std::iter::once(name).chain(options).collect()
}

#[test]
fn every_named_command_exists_and_advice_is_complete() {
    let mut parser = with_any_values(Cli::definition());
    let mut mentions: Vec<String> = every_command().into_iter().map(|(name, _)| name).collect();
    mentions.push("headwater COMMAND --help".to_owned());

    let mut problems = Vec::new();
    for (file, words) in advice() {
        let line = words.join(" ");
        let is_description = DESCRIPTIONS.contains(&file.as_str());
        match parser.try_get_matches_from_mut(&words).map_err(|error| error.kind()) {
            Ok(_) if !is_description && lacks_deployment(&parser, &words) => {
                problems.push(format!("{file}: {line}: it names no deployment"));
            }
            Ok(_) | Err(ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) => {}
            Err(_) if is_description && mentions.contains(&line) => {}
            Err(kind) => problems.push(format!("{file}: {line}: {kind}")),
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
}

#[test]
fn all_advice_is_listed_with_the_test_that_pastes_it() {
    let program = Cli::definition();
    let read = |path: &str| std::fs::read_to_string(Path::new(ROOT).join(path)).unwrap_or_default();
    let list = read("tests/advice.txt");

    let mut general = Vec::new();
    let mut listed = Vec::new();
    let mut problems = Vec::new();
    for line in list.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let fields: Vec<&str> = line.split(" | ").collect();
        match fields[..] {
            ["any", command] => general.push(shape(&program, &named_commands(&format!("`headwater {command}`"))[0])),
            [file, command, test] => {
                listed.push(format!("{file} | {command}"));
                let is_pasted = read(&format!("tests/tests/end_to_end/{test}")).contains(&format!("\"{command}\""));
                if !is_pasted {
                    problems.push(format!("the test does not have the command: {line}"));
                }
            }
            _ => problems.push(format!("malformed: {line}")),
        }
    }

    for (file, words) in advice() {
        if DESCRIPTIONS.contains(&file.as_str()) || general.contains(&shape(&program, &words)) {
            continue;
        }
        let (_, name) = subcommand(&program, &words);
        let entry = format!("{file} | {name}");
        match listed.iter().position(|known| *known == entry) {
            Some(index) => drop(listed.remove(index)),
            None => problems.push(format!("missing: {entry} | TEST")),
        }
    }

    problems.extend(listed.iter().map(|entry| format!("no such message: {entry}")));
    assert!(problems.is_empty(), "tests/advice.txt: {problems:#?}");
}
