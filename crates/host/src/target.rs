//! The way to the target of a restore in a simulation, which has no sockets and where MongoDB's driver cannot run.

use std::fmt::Debug;
use std::io;

use futures::future::BoxFuture;

/// Takes commands to the one target of such an environment.
pub trait TargetTransport: Debug + Send + Sync {
    /// A number that no other transaction has.
    fn new_transaction(&self) -> u64;

    /// Sends a command and returns its reply, both as BSON. The first batch of a cursor has all its documents.
    ///
    /// After an error, the command may have had its effect, or may still get it.
    fn send(&self, db: &str, command: &[u8], transaction: Option<u64>) -> BoxFuture<'static, io::Result<Vec<u8>>>;
}
