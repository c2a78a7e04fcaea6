//! The `headwater` binary: command line and wiring, no decisions about backups.

mod at;
mod ca_certificates;
mod cli;
mod client;
mod confirm;
mod diagnosis;
mod exit;
mod failure;
mod keys;
mod local;
mod logging;
mod master_keys;
mod node;
mod notify;
mod output;
mod recover;
mod recovery_kit;
mod restore_point;
mod signals;
mod store_move;
mod systemd;
mod transport;

use std::process::ExitCode;

fn main() -> ExitCode {
    cli::main()
}
