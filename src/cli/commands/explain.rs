//! `headwater explain`: emergencies, exit codes, connection options and settings.

use clap::Subcommand;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_config::keys::{FORMER, KEYS, variable};
use headwater_config::settings::EXAMPLE;
use serde_json::json;

use crate::cli::support::runbook::{self, Emergency};
use crate::output::{Format, wrapped};

/// Explain emergencies, exit codes, connection options and settings.
#[derive(Debug, Subcommand)]
#[command(
    before_help = "Examples:\n  headwater explain connection\n  headwater explain exit 8\n  headwater explain settings > headwater.yaml\n"
)]
pub enum Explain {
    /// Explain an exit code
    #[command(before_help = "Examples:\n  headwater explain exit 8\n  headwater explain exit $?\n")]
    Exit {
        /// Exit code
        code: u8,
    },
    /// Explain how commands find the backup server, and the global options
    Connection,
    /// Print a settings file for `daemon --config` with every setting, its meaning and its default
    Settings,
    /// Print the steps after a bad write, a lost database, a lost backup machine, or the loss of both
    Runbook {
        /// What has happened [default: all cases]
        case: Option<Emergency>,
    },
}

impl Explain {
    /// Runs the command.
    pub fn run(self, format: Format) -> Outcome {
        match self {
            Explain::Exit { code } => exit(code, format),
            Explain::Connection => connection(format),
            Explain::Settings => settings(format),
            Explain::Runbook { case } => {
                let steps = runbook::steps(case);
                format.print(&json!({ "text": steps }), |_| runbook::plain(&steps))
            }
        }
    }
}

/// Options that every command has: flag, variable, meaning.
const OPTIONS: [(&str, Option<&str>, &str); 4] = [
    (
        "--service URL[,URL]",
        Some("HEADWATER_SERVICE"),
        "Address of the backup server, such as https://backup1:7480. With several, the first reachable one is used. \
         Default: this user's quickstart, else http://127.0.0.1:7480",
    ),
    (
        "--key-file FILE",
        Some("HEADWATER_KEY_FILE"),
        "File with the API key. A daemon writes the admin key to admin.key in its directory; `headwater access \
         create` creates more keys. Default: the key of this user's quickstart",
    ),
    (
        "--ca-file FILE",
        Some("HEADWATER_CA_FILE"),
        "PEM file with the CA certificates to trust for an https:// backup server. Default: the system's certificates",
    ),
    (
        "--output table|json",
        None,
        "Output format; `query` also supports csv. Results go to standard output, everything else to standard error. \
         With json, errors are JSON too. --json is short for --output json",
    ),
];

fn connection(format: Format) -> Outcome {
    let document =
        OPTIONS.map(|(flag, variable, meaning)| json!({ "option": flag, "variable": variable, "meaning": meaning }));
    format.print(&document, |_| connection_text())
}

fn connection_text() -> String {
    let describe = |(flag, variable, meaning): (&str, Option<&str>, &str)| {
        let variable = variable.map_or_else(String::new, |name| format!(", or the variable {name}"));
        format!("{flag}{variable}\n    {}", wrapped(meaning, 76).join("\n    "))
    };
    format!(
        "Every command takes these options:\n\n{}",
        OPTIONS.map(describe).join("\n\n")
    )
}

fn settings(format: Format) -> Outcome {
    let describe =
        |path: &str, meaning: String| json!({ "setting": path, "variable": variable(path), "meaning": meaning });
    let present = KEYS.iter().map(|key| describe(key.path, key.meaning.to_owned()));
    let former = FORMER
        .iter()
        .map(|(path, key)| describe(path, format!("former name of {}", key.path)));
    let all: Vec<_> = present.chain(former).collect();
    format.print(&all, |_| EXAMPLE.to_owned())
}

fn exit(code: u8, format: Format) -> Outcome {
    let Some(exit) = Exit::ALL.into_iter().find(|exit| exit.code() == code) else {
        let known = Exit::ALL.map(|exit| exit.code().to_string()).join(", ");
        let error = CommandError::new(Exit::Usage, format!("headwater never exits with {code}"));
        return Err(error.help(format!("the exit codes are {known}")));
    };
    let (meaning, help) = exit.explanation();
    let document = json!({ "exit": code, "kind": exit.name(), "meaning": meaning, "cure": help });
    format.print(&document, |_| exit_text(exit))
}

fn exit_text(exit: Exit) -> String {
    let (meaning, help) = exit.explanation();
    format!("{} ({}): {meaning}\nhelp: {help}", exit.code(), exit.name())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::texts::assert_snapshot;

    #[test]
    fn explanations_match_their_snapshots() {
        assert_snapshot("explain-connection", &connection_text());
        assert_snapshot("explain-exit", &Exit::ALL.map(exit_text).join("\n\n"));
    }
}
