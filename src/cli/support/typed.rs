//! Parses values of flags and variables. Blanks and quotes around them are removed, since some tools pass on the quotes of a
//! file with variables.

use std::ffi::OsStr;
use std::path::PathBuf;

use clap::Command;
use clap::builder::{OsStringValueParser, TypedValueParser};
use headwater_model::written;

/// Ignores empty environment variables of flags: `HEADWATER_KEY_FILE=` in a file with variables means that there is none.
pub fn without_empty_variables(command: Command) -> Command {
    without_variables(command, is_set_to_nothing)
}

/// Ignores the environment altogether.
pub fn without_set_variables(command: Command) -> Command {
    without_variables(command, |variable| std::env::var_os(variable).is_some())
}

fn without_variables(command: Command, is_ignored: fn(&OsStr) -> bool) -> Command {
    let command = command.mut_args(|argument| {
        if argument.get_env().is_some_and(is_ignored) {
            argument.env(None::<&'static str>)
        } else {
            argument
        }
    });
    command.mut_subcommands(|subcommand| without_variables(subcommand, is_ignored))
}

fn is_set_to_nothing(variable: &OsStr) -> bool {
    let value = std::env::var_os(variable);
    value.is_some_and(|value| value.to_str().is_some_and(|text| written::value(text).is_empty()))
}

/// The value of a variable; `None` if it is unset or empty.
pub fn variable(name: &str) -> Option<String> {
    let text = std::env::var(name).ok()?;
    Some(written::value(&text).to_owned()).filter(|value| !value.is_empty())
}

/// Parses a text.
pub fn text(typed: &str) -> Result<String, String> {
    Ok(written::value(typed).to_owned())
}

/// Parses a path. One that is not UTF-8 is taken unchanged.
pub fn path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().try_map(|typed| {
        let path = typed
            .to_str()
            .map_or_else(|| PathBuf::from(&typed), |text| written::value(text).into());
        if path.as_os_str().is_empty() {
            Err("the path is empty")
        } else {
            Ok(path)
        }
    })
}
