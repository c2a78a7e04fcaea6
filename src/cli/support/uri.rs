//! Connection strings of MongoDB servers. Every user of the machine can read a command line, so their passwords can also come
//! from a file, standard input, the environment or a prompt.

use std::io::{IsTerminal, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_model::written;
use headwater_protocol::redact;

use crate::cli::support::typed;

/// Longer than any connection string. A larger file must be the wrong one.
const FILE_MAX_BYTES: u64 = 64 << 10;

/// The connection string of a source.
#[derive(Clone, Debug, Args)]
pub struct Source {
    /// Connection string of the source. Other local users can see a password here; omit it to be prompted, or use
    /// --uri-file
    #[arg(long, env = "HEADWATER_SOURCE_URI", hide_env_values = true, value_parser = typed::text)]
    #[arg(required_unless_present = "uri_file")]
    uri: Option<String>,
    /// Read --uri from this file; - for standard input
    #[arg(long, value_name = "FILE")]
    uri_file: Option<PathBuf>,
    /// MongoDB user, if the connection string has none; without percent-encoding
    #[arg(long, value_name = "NAME", env = "HEADWATER_SOURCE_USER", value_parser = typed::text)]
    user: Option<String>,
    /// Read --user from this file
    #[arg(long, value_name = "FILE", value_parser = typed::path())]
    user_file: Option<PathBuf>,
    /// Read the password from this file, without percent-encoding; - for standard input. The variable
    /// HEADWATER_SOURCE_PASSWORD can hold it instead
    #[arg(long, value_name = "FILE", value_parser = typed::path())]
    password_file: Option<PathBuf>,
}

impl Source {
    /// Whether a flag gives the connection string or its login, and not only the variable.
    pub fn is_on_command_line(&self) -> bool {
        // The value cannot tell, since a script may pass the variable to the flag.
        let is_flag = |argument: &str| matches!(argument.split('=').next(), Some("--uri" | "--user"));
        [&self.uri_file, &self.user_file, &self.password_file]
            .iter()
            .any(|file| file.is_some())
            || std::env::args_os().any(|argument| is_flag(&argument.to_string_lossy()))
    }

    /// The connection string with its password.
    pub fn read(&self) -> Outcome<String> {
        const NAMES: Names = Names {
            file_flag: "--uri-file",
            variable: "HEADWATER_SOURCE_URI",
        };

        // A file named on the command line counts more than a variable that was set for all commands.
        let is_from_environment = typed::variable(NAMES.variable) == self.uri;
        let uri = match (&self.uri, &self.uri_file) {
            (Some(_), Some(_)) if !is_from_environment => {
                return Err(CommandError::new(
                    Exit::Usage,
                    "--uri and --uri-file cannot be used together",
                ));
            }
            (_, Some(file)) => from_file(file)?,
            (uri, None) => uri.clone().unwrap_or_default(),
        };

        // The variables' login belongs to the variable's source, so it yields to the login of another connection string.
        let is_user_from_environment = self.user.is_some() && typed::variable("HEADWATER_SOURCE_USER") == self.user;
        let has_own_login = (self.uri_file.is_some() || !is_from_environment) && headwater_mongo::has_login(&uri);
        let mut given_user = self.user.clone();
        let mut given_password = secret_in_variable("HEADWATER_SOURCE_PASSWORD");
        if has_own_login && is_user_from_environment {
            given_user = None;
            given_password = None;
        }

        let user = self.user_file.as_deref().map(secret_in_file).transpose()?;
        // A Compose file cannot leave a variable out, only empty.
        let user = user.or(given_user.filter(|user| !user.is_empty()));
        let password = self.password_file.as_deref().map(secret_in_file).transpose()?;
        let password = password.or(given_password);
        let uri = headwater_mongo::with_login(&uri, user.as_deref(), password.as_deref())
            .map_err(|error| CommandError::new(Exit::Usage, format!("cannot add the login: {error}")))?;
        NAMES.with_password(uri)
    }
}

/// A user or a password in a file, without its line end; `-` is standard input.
pub fn secret_in_file(path: &Path) -> Outcome<String> {
    let secret = written::secret(&text_of(path, "read")?).map(str::to_owned);
    secret.ok_or_else(|| CommandError::new(Exit::Usage, format!("{} is empty", path.display())))
}

/// A user or a password in a variable; `None` if it is unset or empty.
pub fn secret_in_variable(name: &str) -> Option<String> {
    written::secret(&std::env::var(name).ok()?).map(str::to_owned)
}

/// The ways to give a connection string, for error messages.
#[derive(Clone, Copy)]
pub struct Names {
    /// The flag that takes a file.
    pub file_flag: &'static str,
    /// The environment variable.
    pub variable: &'static str,
}

/// The ways to name the server that a command writes to.
pub const TARGET: Names = Names {
    file_flag: "--to-uri-file",
    variable: "HEADWATER_TARGET_URI",
};

impl Names {
    /// Adds the password if the connection string has a user without one: asks for it at a terminal, and fails in scripts.
    pub fn with_password(&self, uri: String) -> Outcome<String> {
        let Some(user) = headwater_mongo::user_without_password(&uri) else {
            return Ok(uri);
        };
        if !std::io::stdin().is_terminal() {
            return Err(self.missing_password_error(&user));
        }

        // The prompt names the hosts: the servers of a sharded cluster may have users of the same name.
        let hosts = redact::hosts(&uri);
        let typed = rpassword::prompt_password(format!("Password of the MongoDB user {user} at {hosts}: "));
        let typed =
            typed.map_err(|error| CommandError::new(Exit::Failed, format!("cannot read the password: {error}")))?;
        if typed.is_empty() {
            Err(CommandError::new(
                Exit::Interrupted,
                "no password was entered; nothing was done",
            ))
        } else {
            Ok(headwater_mongo::with_password(&uri, &typed))
        }
    }

    fn missing_password_error(&self, user: &str) -> CommandError {
        let message = format!(
            "the connection string has the user {user} and no password, and there is no terminal to ask for it"
        );
        CommandError::new(Exit::Usage, message).help(format!(
            "pass the whole connection string in the variable {}, in a file with {} FILE, or on standard input with \
             {} -",
            self.variable, self.file_flag, self.file_flag
        ))
    }
}

/// Reads a connection string from a file; `-` is standard input.
pub fn from_file(path: &Path) -> Outcome<String> {
    let text = text_of(path, "read the connection string from")?;
    let uri = written::value(&text);
    if uri.starts_with("mongodb") && !uri.contains('\n') {
        Ok(uri.to_owned())
    } else {
        // The error does not quote the file, which may hold a secret.
        let message = format!("{} does not contain a connection string", path.display());
        Err(CommandError::new(Exit::Usage, message).help("write one line such as mongodb://USER:PASSWORD@HOST:PORT/"))
    }
}

/// The connection string in the file if one is named, else that of the flag.
pub fn from_file_or(file: Option<&Path>, flag: Option<String>) -> Outcome<Option<String>> {
    Ok(file.map(from_file).transpose()?.or(flag))
}

/// A member of a sharded cluster, and the connection string of the replica set that it is restored to.
pub type Target = (String, String);

/// Parses `MEMBER=URI`. An empty text, as between two spaces, gives `None`.
pub fn target(text: &str) -> Result<Option<Target>, String> {
    // With quotes around a list, the first pair begins with a quote and the last one ends with one.
    let text = text.trim().trim_matches(['"', '\'']);
    let pair = text.split_once('=').filter(|(member, _)| !member.is_empty());
    match pair {
        None if text.is_empty() => Ok(None),
        Some((member, uri)) if uri.starts_with("mongodb") => Ok(Some((member.to_owned(), uri.to_owned()))),
        _ => Err(format!(
            "{:?} is not a pair; write MEMBER=mongodb://…",
            redact::uri(text)
        )),
    }
}

/// Reads pairs `MEMBER=URI` from a file, separated by white space; `-` is standard input.
pub fn targets_from_file(path: &Path) -> Outcome<Vec<Target>> {
    const HELP: &str = "write a line such as sh0=mongodb://USER:PASSWORD@HOST:PORT/ for every member of the cluster";
    let mut targets = Vec::new();
    let text = text_of(path, "read the connection string from")?;
    for (line, text) in text.lines().enumerate() {
        for pair in text.split_whitespace() {
            // The error does not quote the file, which may hold a secret.
            let found = target(pair).map_err(|_| {
                let message = format!("line {} of {} is not MEMBER=mongodb://…", line + 1, path.display());
                CommandError::new(Exit::Usage, message).help(HELP)
            })?;
            targets.extend(found);
        }
    }

    if targets.is_empty() {
        let message = format!("{} does not contain connection strings", path.display());
        Err(CommandError::new(Exit::Usage, message).help(HELP))
    } else {
        Ok(targets)
    }
}

/// Reads a small file; `-` is standard input. `action` is for the error.
fn text_of(path: &Path, action: &str) -> Outcome<String> {
    let mut bytes = Vec::new();
    let read = if path.as_os_str() == "-" {
        std::io::stdin().lock().take(FILE_MAX_BYTES).read_to_end(&mut bytes)
    } else {
        std::fs::File::open(path).and_then(|file| file.take(FILE_MAX_BYTES).read_to_end(&mut bytes))
    };
    read.and_then(|_| {
        written::text(&bytes).map_err(|error| std::io::Error::new(std::io::ErrorKind::InvalidData, error))
    })
    .map_err(|error| file_error(action, path, &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_holds_one_connection_string_and_nothing_of_another_file_is_shown() {
        let dir = tempfile::tempdir().unwrap();
        let read = |text: &str| {
            let path = dir.path().join("uri");
            std::fs::write(&path, text).unwrap();
            from_file(&path)
        };
        assert_eq!(read("mongodb://u:p@h/\n").unwrap(), "mongodb://u:p@h/");
        assert_eq!(read(" \"mongodb+srv://u:p@h\"\r\n").unwrap(), "mongodb+srv://u:p@h");
        let utf16: String = "mongodb://h\r\n".chars().flat_map(|c| [c, '\0']).collect();
        assert_eq!(read(&utf16).unwrap(), "mongodb://h");
        for wrong in ["", "hush", "mongodb://a\nmongodb://b\n"] {
            let failure = read(wrong).unwrap_err();
            assert_eq!(failure.exit, Exit::Usage, "{wrong:?}");
            assert!(!failure.to_string().contains("hush"));
        }
    }

    #[test]
    fn a_file_names_a_connection_string_for_every_member_and_nothing_else_is_shown() {
        let dir = tempfile::tempdir().unwrap();
        let read = |text: &str| {
            let path = dir.path().join("uris");
            std::fs::write(&path, text).unwrap();
            targets_from_file(&path)
        };
        let target = |member: &str, uri: &str| (member.to_owned(), uri.to_owned());
        let both = vec![
            target("cfg", "mongodb://u:p@a/?replicaSet=c"),
            target("sh0", "mongodb://u:q@b"),
        ];
        let lines = "cfg=mongodb://u:p@a/?replicaSet=c\r\n\nsh0=mongodb://u:q@b\n";
        assert_eq!(read(lines).unwrap(), both);
        // The form that an environment variable has.
        assert_eq!(
            read("\"cfg=mongodb://u:p@a/?replicaSet=c  sh0=mongodb://u:q@b\"").unwrap(),
            both
        );
        for wrong in ["", "hush", "cfg=mongodb://a\nhush\n", "mongodb://u:hush@a"] {
            let failure = read(wrong).unwrap_err();
            assert_eq!(failure.exit, Exit::Usage, "{wrong:?}");
            assert!(!failure.to_string().contains("hush"), "{failure}");
        }
    }

    #[test]
    fn the_error_about_a_missing_password_shows_three_ways_to_give_it() {
        let help = TARGET.missing_password_error("ann").help.unwrap();
        for way in ["HEADWATER_TARGET_URI", "--to-uri-file FILE", "--to-uri-file -"] {
            assert!(help.contains(way), "{help}");
        }
    }
}
