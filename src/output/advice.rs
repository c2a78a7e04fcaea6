//! Completes the commands that results and errors advise, so that they work when they are pasted.
//!
//! A daemon does not know the user's command line, and the code that reads a backup writes `NAME` for its deployment. The command
//! that prints their text knows both.

mod scan;

use std::sync::OnceLock;

use headwater_client::exit::Exit;
use headwater_client::failure::CommandError;
use headwater_model::DeploymentName;
use headwater_model::shell::quoted;

use scan::{PROGRAM, Part};

/// The advised commands that never call a daemon.
const LOCAL: &[&str] = &[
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
/// The advised commands that can read a store by themselves.
const STORE_READERS: &[&str] = &["open", "restore", "timeline"];
/// The commands that are advised after damage. Only a daemon runs them.
const CHECKS: &[&str] = &["verify data", "verify status"];
/// The other advised commands whose `NAME` is the deployment that was being read.
const OTHER_READERS: &[&str] = &["changes", "deployment show", "diff"];

static OF_PROCESS: OnceLock<Invocation> = OnceLock::new();

/// The deployment that a command works on.
#[derive(Clone, Debug, Default)]
pub enum Subject {
    /// The command takes no deployment.
    #[default]
    Unknown,
    /// The user has left the name out.
    Omitted,
    /// The deployment has this name.
    Named(String),
}

/// The parts of a command line that advised commands repeat, without secrets.
#[derive(Clone, Debug, Default)]
pub struct Invocation {
    /// What `NAME` stands for.
    pub subject: Subject,
    /// The options with which the command reads a store by itself.
    pub store_options: Vec<String>,
    /// The typed `--service`.
    pub service: Option<String>,
    /// The typed `--key-file`.
    pub key_file: Option<String>,
    /// The typed `--ca-file`.
    pub ca_file: Option<String>,
}

impl Invocation {
    /// The invocation of this process, for a text about one deployment.
    pub fn about(name: &DeploymentName) -> Invocation {
        Invocation {
            subject: Subject::Named(name.to_string()),
            ..of_process().clone()
        }
    }

    /// Makes this the invocation of the process. It must be called before anything is printed.
    pub fn remember(&self) {
        let mut remembered = self.clone();
        // Without a name, a result may be about several deployments, so its advice keeps the placeholder.
        if matches!(self.subject, Subject::Omitted) {
            remembered.subject = Subject::Unknown;
        }
        OF_PROCESS.get_or_init(|| remembered);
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

    /// Completes each command of a text that stands between backticks or after `next:`.
    pub fn complete(&self, text: &str) -> String {
        let completed = scan::parts(text).into_iter().map(|part| match part {
            Part::Text(text) => text.to_owned(),
            Part::NextStep(arguments) => self.command(arguments),
            Part::InSentence(arguments) => self.in_sentence(arguments),
        });
        completed.collect()
    }

    /// A command between backticks. After a read with `--store`, there may be no daemon to run it.
    fn in_sentence(&self, arguments: &str) -> String {
        if self.store_options.is_empty() || is_local(arguments) || is_one_of(STORE_READERS, arguments) {
            format!("`{}`", self.command(arguments))
        } else if is_one_of(CHECKS, arguments) {
            let timeline = self.command("timeline NAME");
            format!("`{timeline}` for other points in time (only a daemon can verify a backup)")
        } else {
            format!("`{}` (needs a daemon)", self.command(arguments))
        }
    }

    fn command(&self, arguments: &str) -> String {
        let mut words = vec![self.with_subject(arguments)];
        words.extend(self.options_missing_in(arguments));
        format!("{PROGRAM}{}", words.join(" "))
    }

    fn with_subject(&self, arguments: &str) -> String {
        let readers = [STORE_READERS, CHECKS, OTHER_READERS].concat();
        let around_name = arguments
            .split_once(" NAME")
            .filter(|(command, rest)| readers.contains(command) && ends_word(rest));

        match (around_name, &self.subject) {
            (Some((command, rest)), Subject::Named(name)) => format!("{command} {name}{rest}"),
            (Some((command, rest)), Subject::Omitted) => format!("{command}{rest}"),
            _ => arguments.to_owned(),
        }
    }

    /// The options that a command lacks to reach the same store or daemons.
    fn options_missing_in(&self, arguments: &str) -> Vec<String> {
        if is_local(arguments) {
            return Vec::new();
        }
        if !self.store_options.is_empty() && is_one_of(STORE_READERS, arguments) {
            return self.store_options.clone();
        }

        // An agent needs a key of its own.
        let key_file = if is_one_of(&["agent"], arguments) {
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
            .filter(|(flag, _)| !has_flag(arguments, flag))
            .filter_map(|(flag, value)| Some(format!("{flag} {}", quoted(value?))))
            .collect()
    }
}

/// A text whose advice is completed for this process.
pub fn completed(text: &str) -> String {
    of_process().complete(text)
}

/// Completes a whole command line, for a place where [`completed`] would not find it.
pub fn command(line: &str) -> String {
    match line.strip_prefix(PROGRAM) {
        Some(arguments) => of_process().command(arguments),
        None => line.to_owned(),
    }
}

fn of_process() -> &'static Invocation {
    OF_PROCESS.get_or_init(Invocation::default)
}

/// Whether a command needs no daemon as it is written.
fn is_local(arguments: &str) -> bool {
    is_one_of(LOCAL, arguments)
        || has_flag(arguments, "--store")
        || has_flag(arguments, "--help")
        || (is_one_of(STORE_READERS, arguments) && has_flag(arguments, "--config"))
}

fn is_one_of(commands: &[&str], arguments: &str) -> bool {
    commands
        .iter()
        .any(|command| arguments.strip_prefix(*command).is_some_and(ends_word))
}

/// Whether a word ends before this rest of a command.
fn ends_word(rest: &str) -> bool {
    rest.is_empty() || rest.starts_with(' ')
}

fn has_flag(arguments: &str, flag: &str) -> bool {
    arguments.split(' ').any(|word| word == flag)
}
