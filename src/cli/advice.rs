//! Completes the commands that an error advises.
//!
//! The code that reads a backup knows neither the name of its deployment nor the user's command line, so its advice has the
//! placeholder `NAME`. The command that prints the error knows both.

mod connection;

use clap::{ArgMatches, Command, FromArgMatches};
use headwater_client::failure::CommandError;
use headwater_model::DeploymentName;

use crate::cli::from_store::FromStore;
pub use connection::{Connection, with_connection};

/// The advised commands that can read a store by themselves.
const WITHOUT_DAEMON: [&str; 3] = ["open", "restore", "timeline"];
/// The other advised commands whose `NAME` is the deployment that was being read.
const WITH_DAEMON: [&str; 5] = ["changes", "deployment show", "diff", "verify data", "verify status"];

/// The backup that a command works on.
#[derive(Debug)]
pub struct Subject {
    /// `None` if the user has left the name out, since there is only one deployment.
    deployment: Option<String>,
    /// The options with which the command reads a store by itself.
    store_options: Vec<String>,
}

impl Subject {
    /// A deployment of the running daemons.
    pub fn named(name: &DeploymentName) -> Subject {
        Subject {
            deployment: Some(name.to_string()),
            store_options: Vec::new(),
        }
    }

    /// The subject of a parsed command line, or `None` if its command takes no deployment.
    pub fn of(command: &Command, matches: &ArgMatches) -> Option<Subject> {
        if let Some((name, matches)) = matches.subcommand() {
            return Subject::of(command.find_subcommand(name)?, matches);
        }

        let mut ids = command.get_positionals().map(|argument| argument.get_id().as_str());
        let id = ids.find(|id| ["name", "source"].contains(id))?;
        let typed = matches.get_raw(id).and_then(|mut values| values.next()?.to_str());
        // Not every advised command takes the form NAME/MEMBER.
        let deployment = typed.and_then(|name| name.split('/').next()).map(str::to_owned);

        let store_options = if command.get_groups().any(|group| group.get_id() == "without_daemon") {
            FromStore::from_arg_matches(matches).ok()?.as_typed()
        } else {
            Vec::new()
        };
        Some(Subject {
            deployment,
            store_options,
        })
    }

    /// The text with this subject in the place of each `NAME` that stands for it.
    pub fn complete(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for command in WITHOUT_DAEMON.into_iter().chain(WITH_DAEMON) {
            let start = format!("headwater {command}");
            let mut words = vec![start.clone()];
            words.extend(self.deployment.clone());
            if WITHOUT_DAEMON.contains(&command) {
                words.extend_from_slice(&self.store_options);
            }
            text = text.replace(&format!("{start} NAME"), &words.join(" "));
        }
        text
    }

    /// Completes the message and the help of an error.
    pub fn complete_error(&self, error: &mut CommandError) {
        error.message = self.complete(&error.message);
        error.help = error.help.as_deref().map(|help| self.complete(help));
    }
}

#[cfg(test)]
mod tests {
    use crate::cli::Cli;

    #[test]
    fn advice_gets_the_deployment_and_the_store_of_the_failed_command() {
        let subject = |line: &str| Cli::read(format!("headwater {line}").split(' ')).unwrap().subject;
        let advice = |timeline: &str, verify: &str| {
            format!("`headwater timeline{timeline}`, `headwater verify data{verify}`, `headwater deployment add NAME`")
        };

        for (line, timeline, verify) in [
            ("query shop/rs1 a.b", " shop", " shop"),
            ("query a.b", "", ""),
            ("hold add shop --at latest", " shop", " shop"),
            (
                "restore shop --at latest --to-dir d --store s3://b/p?region=eu",
                " shop --store 's3://b/p?region=eu'",
                " shop",
            ),
        ] {
            let completed = subject(line).unwrap().complete(&advice(" NAME", " NAME"));
            assert_eq!(completed, advice(timeline, verify), "{line}");
        }
        assert!(subject("restores wait 1").is_none());
    }
}
