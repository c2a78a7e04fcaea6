//! The `headwater` binary: command line and wiring, no decisions about backups.
//!
//! Begin at [`cli`], which parses the command line and has a module for each command. [`node`] turns settings into a running
//! daemon or agent, and [`output`] prints results. Most commands only call a daemon's HTTP API, through `headwater_client`.

mod at;
mod cli;
mod confirm;
mod cores;
mod diagnosis;
mod keys;
mod local;
mod logging;
mod low_limits;
mod master_keys;
mod node;
mod output;
mod owner;
mod recover;
mod recovery_kit;
mod restore_point;
mod runtime;
mod signals;
mod start;
mod supplied_keys;
mod systemd;
mod unattended;

use std::process::ExitCode;

fn main() -> ExitCode {
    low_limits::apply();
    cli::main()
}
