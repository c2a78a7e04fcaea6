//! The clients of a daemon: [`client`] for commands, and [`transport`] for other daemons. A [`failure`] says what went wrong
//! and has an [`exit`] code. Begin with [`client::Client`].

pub mod ca_certificates;
pub mod client;
pub mod exit;
pub mod failure;
pub mod transport;
