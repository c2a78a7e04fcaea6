//! The options that every command has.

use std::path::PathBuf;

use clap::Args;
use headwater_client::client::Client;
use headwater_client::failure::Outcome;

use crate::cli::support::typed;
use crate::local;
use crate::output::Format;

/// Options of every command.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Service")]
pub struct Global {
    /// Address of the backup server; with several, the first reachable one is used [default: this user's quickstart,
    /// else http://127.0.0.1:7480]
    #[arg(
        long,
        global = true,
        value_name = "URL[,URL]",
        env = "HEADWATER_SERVICE",
        value_delimiter = ','
    )]
    pub service: Vec<String>,
    /// File with the API key [default: the key of this user's quickstart or login]
    #[arg(long, global = true, value_name = "FILE", env = "HEADWATER_KEY_FILE", value_parser = typed::path())]
    pub key_file: Option<PathBuf>,
    /// PEM file with the CA certificates to trust for an https:// backup server [default: the system's]
    #[arg(long, global = true, value_name = "FILE", env = "HEADWATER_CA_FILE", value_parser = typed::path())]
    pub ca_file: Option<PathBuf>,
    /// Output format
    #[arg(long, global = true, value_enum, ignore_case = true, default_value = "table")]
    pub output: Format,
    /// Short for --output json
    #[arg(long, global = true, conflicts_with = "output")]
    pub json: bool,
}

impl Global {
    /// A client of the service that these options name.
    pub fn client(&self) -> Outcome<Client> {
        let key_file = self.key_file.as_deref();
        let ca_file = self.ca_file.as_deref();
        Client::new(local::access(&self.service, key_file, ca_file, &typed::variable)?)
    }
}
