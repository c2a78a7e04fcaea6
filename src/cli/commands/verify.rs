//! `headwater verify`: whether backups are intact, equal to their source, and can be restored. `check` and `proof` are
//! its former names.

pub mod data;
pub mod restore;

use clap::Subcommand;
use headwater_client::client::Client;
use headwater_client::failure::Outcome;

use crate::cli::commands::verify::data::{VerifyData, VerifySource, VerifyStatus};
use crate::cli::commands::verify::restore::VerifyRestore;
use crate::output::Format;

/// Verify that backups are intact and can be restored.
#[derive(Debug, Subcommand)]
#[command(before_help = "Examples:
  # Check that no stored object is missing
  headwater verify data shop
  # Also verify every checksum
  headwater verify data shop --full
  # Run a replay check
  headwater verify restore shop
  # Compare the backup with the source
  headwater verify source shop
  # Show the results
  headwater verify status shop\n")]
pub enum Verify {
    /// Check that all stored objects exist; with --full, verify every byte
    #[command(before_help = "Examples:
  # Check that no stored object is missing
  headwater verify data shop
  # Also verify every checksum
  headwater verify data shop --full
  headwater verify data shop --full --snapshot ID
  headwater verify data shop --full --copy vault
  # Only one member of a sharded cluster
  headwater verify data shop/sh0\n")]
    Data(VerifyData),
    /// Run a replay check: a point in time is built in two ways, which must agree. `restore --verify` tests with a server
    #[command(before_help = "Examples:
  headwater verify restore shop
  headwater verify restore shop --at -15m
  headwater verify restore shop/sh0\n")]
    Restore(VerifyRestore),
    /// Compare the backup with its source and repair the backup. Covers all definitions and a subset of the documents,
    /// or all with --full
    #[command(before_help = "Examples:
  headwater verify source shop
  headwater verify source shop --full
  headwater verify source shop --full --dry-run\n")]
    Source(VerifySource),
    /// Show recent verifications, their schedule, and known damage
    #[command(before_help = "Examples:\n  headwater verify status shop\n")]
    Status(VerifyStatus),
}

impl Verify {
    /// Runs the command.
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        match self {
            Verify::Data(command) => command.run(client, format).await,
            Verify::Restore(command) => command.run(client, format).await,
            Verify::Source(command) => command.run(client, format).await,
            Verify::Status(command) => command.run(client, format).await,
        }
    }
}
