//! The state that the connections of one server have in common.

use std::sync::Arc;

use headwater_host::real::TlsAcceptor;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Account;
use crate::cursors::Cursors;
use crate::remote::Remote;

/// Completes the commands that the message of an error advises.
pub type CompleteAdvice = Box<dyn Fn(&str) -> String + Send + Sync>;

/// What all connections use.
pub(crate) struct Server {
    /// The deployment and the point in time, for messages.
    pub title: String,
    pub remote: Arc<Remote>,
    pub cursors: Cursors,
    pub account: Option<Account>,
    pub tls: Option<TlsAcceptor>,
    pub complete_advice: CompleteAdvice,
    pub started: Instant,
    /// The number of running commands.
    pub running: watch::Sender<usize>,
}

/// Keeps the server from counting as idle.
pub(crate) struct Busy<'a>(&'a Server);

impl Server {
    pub fn busy(&self) -> Busy<'_> {
        self.running.send_modify(|running| *running += 1);
        Busy(self)
    }
}

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.running.send_modify(|running| *running -= 1);
    }
}
