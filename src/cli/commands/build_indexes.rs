//! `headwater build-indexes`, which completes a restore to data directories.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::Args;
use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome, file_error};
use headwater_dbpath::{PENDING_INDEXES, SEARCH_INDEXES};
use headwater_host::errln;
use headwater_point_in_time::search::SearchIndex;
use headwater_restore::dbpath::pending_indexes;
use headwater_restore::load::{LoadError, Target, build_indexes, create_search_index};
use serde_json::json;

use crate::cli::commands::past::printable;
use crate::cli::support::{typed, uri};
use crate::output::Format;

/// Complete the indexes of a restored data directory; exit code 0 means that it is usable.
#[derive(Clone, Debug, Args)]
#[command(before_help = "Examples:\n  headwater build-indexes /var/lib/mongodb --to-uri mongodb://localhost:27017\n")]
pub struct BuildIndexes {
    /// Directories that `restore --to-dbpath` has written
    #[arg(value_name = "DIR", required = true, value_parser = typed::path())]
    directories: Vec<PathBuf>,
    /// Connection string of the server, replica set or mongos that serves these directories; omit the password to be
    /// prompted
    #[arg(long, value_name = "URI", env = "HEADWATER_TARGET_URI", hide_env_values = true, value_parser = typed::text)]
    #[arg(required_unless_present = "to_uri_file")]
    to_uri: Option<String>,
    /// Read --to-uri from this file; - for standard input
    #[arg(long, value_name = "FILE")]
    to_uri_file: Option<PathBuf>,
}

impl BuildIndexes {
    /// Runs the command.
    pub async fn run(self, format: Format) -> Outcome {
        let uri = uri::from_file_or(self.to_uri_file.as_deref(), self.to_uri)?;
        let uri = uri::TARGET.with_password(uri.unwrap_or_default())?;
        let target = Target::new(&uri, 1).await.map_err(server_error)?;

        let mut left_out = Vec::new();
        let mut search_indexes = Vec::new();
        for directory in &self.directories {
            left_out.extend(build_pending(directory, &target, "").await?);
            // The directories of a cluster all have the same search indexes.
            let file = read_list(directory, SEARCH_INDEXES)?;
            if search_indexes.is_empty() && !file.is_empty() {
                let read = serde_json::from_slice::<Vec<SearchIndex>>(&file);
                search_indexes = read.map_err(|error| malformed(directory, SEARCH_INDEXES, &error))?;
            }
        }

        for index in &search_indexes {
            let reason = create_search_index(&target, index).await.map_err(server_error)?;
            left_out.extend(reason.map(|reason| format!("{index}: {reason}")));
        }

        let search_note = match search_indexes.len() {
            0 => "",
            _ => " mongot fills the search indexes in the background.",
        };
        format.print(&json!({ "left_out": left_out }), |_| {
            if left_out.is_empty() {
                format!("All indexes of the backup are built.{search_note}")
            } else {
                left_out
                    .iter()
                    .map(|line| format!("left out: {}\n", printable(line)))
                    .collect()
            }
        })?;

        match left_out.len() {
            0 => Ok(()),
            count => {
                let error = CommandError::new(
                    Exit::Incomplete,
                    format!("the server has rejected {count} of the indexes"),
                );
                Err(error.help("fix the causes above, such as duplicate keys, and run this command again"))
            }
        }
    }
}

/// A file that a restore leaves in a directory; empty if it had nothing to list.
fn read_list(directory: &Path, file: &str) -> Outcome<Vec<u8>> {
    let path = directory.join(file);
    match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound && directory.join("WiredTiger").exists() => Ok(Vec::new()),
        read => read.map_err(|error| {
            file_error("read", &path, &error).help("specify a directory that `restore --to-dbpath` has written")
        }),
    }
}

fn malformed(directory: &Path, file: &str, error: &dyn std::error::Error) -> CommandError {
    CommandError::new(Exit::Failed, format!("{}: {error}", directory.join(file).display()))
}

/// Builds the indexes that a directory lists, and returns those that the server has rejected. `set` is the replica set of a
/// directory whose server runs as a standalone.
pub async fn build_pending(directory: &Path, target: &Target, set: &str) -> Outcome<Vec<String>> {
    let pending = pending_indexes(&read_list(directory, PENDING_INDEXES)?)
        .map_err(|error| malformed(directory, PENDING_INDEXES, &error))?;
    let on_start = |name: &str| errln!("building indexes of {}", printable(name));
    build_indexes(&pending, target, set, on_start)
        .await
        .map_err(server_error)
}

/// The failure of work on a server.
pub fn server_error(error: LoadError) -> CommandError {
    let exit = match error {
        LoadError::Uri { .. } => Exit::Usage,
        LoadError::Unfit { .. } => Exit::Conflict,
        _ => Exit::Failed,
    };
    CommandError::new(exit, error.to_string())
}
