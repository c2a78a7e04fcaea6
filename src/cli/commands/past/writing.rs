//! The options of the commands that write to the source.

use std::path::PathBuf;

use clap::Args;
use headwater_client::failure::Outcome;
use headwater_model::DeploymentName;
use headwater_protocol::admin::ServerView;

use crate::cli::support::{typed, uri};
use crate::output::advice;

#[derive(Clone, Debug, Args)]
pub(super) struct WriteOptions {
    /// Connection string of the source, with write permission on the collection. Omit the password to be prompted
    #[arg(long, value_name = "URI", env = uri::TARGET.variable, hide_env_values = true, value_parser = typed::text)]
    #[arg(required_unless_present = "to_uri_file")]
    to_uri: Option<String>,
    /// Read --to-uri from this file, which takes precedence; - for standard input
    #[arg(long, value_name = "FILE")]
    to_uri_file: Option<PathBuf>,
    /// Allow a server that is not the source, to rehearse on a copy of it
    #[arg(long)]
    pub allow_other_server: bool,
    /// Show what would be done, without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Skip the confirmation
    #[arg(short, long)]
    pub yes: bool,
}

impl WriteOptions {
    /// The connection string, with its password.
    pub fn uri(&self) -> Outcome<String> {
        let given = uri::from_file_or(self.to_uri_file.as_deref(), self.to_uri.clone())?;
        uri::TARGET.with_password(given.unwrap_or_default())
    }
}

/// The command that takes back the writes of a run.
pub(super) fn undo_command(name: &DeploymentName, run: &str) -> String {
    advice::command(&format!("headwater undo {name} --written-by {run} --to-uri URI"))
}

/// Whether a run wrote to a copy. The backup never gets those writes, so no command takes them back.
pub(super) fn is_rehearsal(server: Option<&ServerView>) -> bool {
    server.is_some_and(|server| server.source_of.is_none())
}
