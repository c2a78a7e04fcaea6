//! Adds the typed `--service`, `--key-file` and `--ca-file` to advised commands, so that they reach the same daemons.
//!
//! Values from environment variables are left out, since a pasted command inherits them.

use std::sync::OnceLock;

use clap::ArgMatches;
use clap::parser::ValueSource;
use headwater_client::exit::Exit;
use headwater_client::failure::CommandError;
use headwater_model::shell::quoted;
use headwater_protocol::redact;

/// In two parts, since the test that collects all advice from the source would take it for a command.
const COMMAND_START: &str = concat!("`", "headwater ");
/// The advised commands that never call a daemon.
const LOCAL_COMMANDS: [&str; 9] = [
    "build-indexes",
    "cluster recover",
    "daemon",
    "explain",
    "key new",
    "quickstart",
    "store copy",
    "store history",
    "store move",
];

static OF_PROCESS: OnceLock<Connection> = OnceLock::new();

/// The typed options that lead to the daemons, without secrets.
#[derive(Clone, Debug, Default)]
pub struct Connection {
    service: Option<String>,
    key_file: Option<String>,
    ca_file: Option<String>,
}

impl Connection {
    /// The options of a parsed command line.
    pub fn of(matches: &ArgMatches) -> Connection {
        let typed = |id: &str| {
            if matches.value_source(id) != Some(ValueSource::CommandLine) {
                return None;
            }
            let values = matches.get_raw(id)?;
            Some(Vec::from_iter(values.map(|value| value.to_string_lossy())).join(","))
        };

        // The key of an agent permits no other command.
        let is_agent = matches.subcommand_name() == Some("agent");
        Connection {
            service: typed("service").as_deref().map(shown_addresses),
            key_file: if is_agent { None } else { typed("key_file") },
            ca_file: typed("ca_file"),
        }
    }

    /// Lets [`with_connection`] use these options from now on.
    pub fn remember(&self) {
        OF_PROCESS.get_or_init(|| self.clone());
    }

    /// Completes the message and the help of an error.
    pub fn complete_error(mut self, error: &mut CommandError) {
        // After a key was rejected, the advised command needs another one.
        if error.exit == Exit::Auth {
            self.key_file = None;
        }

        error.message = self.complete(&error.message);
        error.help = error.help.as_deref().map(|help| self.complete(help));
    }

    fn complete(&self, text: &str) -> String {
        let mut parts = text.split(COMMAND_START);
        let mut completed = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let mut part = part.to_owned();
            if let Some(end) = closing_backtick(&part) {
                let options = self.options_missing_in(&part[..end]);
                part.insert_str(end, &options);
            }
            completed.push_str(COMMAND_START);
            completed.push_str(&part);
        }
        completed
    }

    /// The options that a command needs and lacks, each after a space.
    fn options_missing_in(&self, command: &str) -> String {
        let has = |flag: &str| command.split(' ').any(|word| word == flag);
        if LOCAL_COMMANDS.iter().any(|local| command.starts_with(local)) || has("--store") || has("--help") {
            return String::new();
        }

        // An agent needs a key of its own.
        let key_file = if command.starts_with("agent") {
            None
        } else {
            self.key_file.as_ref()
        };
        let options = [
            ("--service", self.service.as_ref()),
            ("--key-file", key_file),
            ("--ca-file", self.ca_file.as_ref()),
        ];
        options
            .into_iter()
            .filter(|(flag, _)| !has(flag))
            .filter_map(|(flag, value)| Some(format!(" {flag} {}", quoted(value?))))
            .collect()
    }
}

/// A message of a daemon, with the typed options of this process in the commands that it advises.
pub fn with_connection(text: &str) -> String {
    OF_PROCESS
        .get()
        .map_or_else(|| text.to_owned(), |connection| connection.complete(text))
}

/// A list with a login becomes a placeholder, since a comma may be part of its password.
fn shown_addresses(list: &str) -> String {
    if list.contains('@') {
        return "URL".to_owned();
    }
    Vec::from_iter(list.split(',').map(redact::argument)).join(",")
}

/// Where a command ends. A backtick within a quoted argument, such as the name of a collection, does not end it.
fn closing_backtick(text: &str) -> Option<usize> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    for (index, character) in text.char_indices() {
        match character {
            _ if is_escaped => is_escaped = false,
            '\'' => is_quoted = !is_quoted,
            '\\' if !is_quoted => is_escaped = true,
            '`' if !is_quoted => return Some(index),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;

    fn typed(line: &str) -> Connection {
        Cli::read(format!("headwater {line}").split(' ')).unwrap().connection
    }

    #[test]
    fn an_advised_command_gets_the_typed_options_that_it_needs() {
        let connection = typed("--key-file k$ alerts list --service=http://a:1,http://b:2 --ca-file c");
        let all = " --service http://a:1,http://b:2 --key-file 'k$' --ca-file c";

        for (command, added) in [
            ("hold release shop 1", all),
            (r"changes shop --ns 'a.Ann'\''s `list`'", all),
            ("agent --service URL", " --ca-file c"),
            ("timeline shop --store file:s", ""),
            ("daemon", ""),
        ] {
            let text = format!("it's `headwater {command}`, or `headwater status`.");
            let expected = format!("it's `headwater {command}{added}`, or `headwater status{all}`.");
            assert_eq!(connection.complete(&text), expected);
            assert_eq!(typed("alerts list").complete(&text), text);
        }
    }

    #[test]
    fn advice_has_neither_a_password_nor_a_key_that_cannot_work() {
        for (line, exit, added) in [
            (
                "status --service http://ann:se,cret@a:1",
                Exit::Failed,
                " --service URL",
            ),
            ("status --key-file k", Exit::Failed, " --key-file k"),
            ("status --key-file k --ca-file c", Exit::Auth, " --ca-file c"),
            ("agent --key-file k", Exit::Failed, ""),
        ] {
            let mut error = CommandError::new(exit, "`headwater doctor`").help("`headwater doctor`");
            typed(line).complete_error(&mut error);
            assert_eq!(error.message, format!("`headwater doctor{added}`"), "{line}");
            assert_eq!(error.help, Some(error.message.clone()));
        }
    }
}
