//! Gives the parser every command that a message of the product names between backticks, whether or not a test provokes it.

use std::path::{Path, PathBuf};

use clap::builder::ValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Command};

use crate::cli::Cli;
use crate::cli::conventions::every_command;

const PRODUCT: [&str; 5] = ["src", "actors", "cluster", "config", "crates"];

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

#[test]
fn every_named_command_exists_and_is_complete_if_it_has_arguments() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut parser = with_any_values(Cli::described());
    let mut mentions: Vec<String> = every_command().into_iter().map(|(name, _)| name).collect();
    mentions.push("headwater COMMAND --help".to_owned());

    let mut parsed = 0;
    let mut faults = Vec::new();
    for file in PRODUCT.iter().flat_map(|directory| source_files(root.join(directory))) {
        for words in named_commands(&std::fs::read_to_string(&file).unwrap()) {
            let line = words.join(" ");
            match parser.try_get_matches_from_mut(&words).map_err(|error| error.kind()) {
                Ok(_) | Err(ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) => parsed += 1,
                Err(_) if mentions.contains(&line) => {}
                Err(kind) => faults.push(format!("{}: {line}: {kind}", file.display())),
            }
        }
    }

    assert!(faults.is_empty(), "{faults:#?}");
    assert!(parsed > 150, "{parsed}");
}
