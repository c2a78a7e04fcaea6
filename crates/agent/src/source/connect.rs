//! Interfaces for reaching a source. The product uses [`super::driver`]; a simulation uses a model of a replica set.

use std::time::Duration;

use async_trait::async_trait;
use bson::{Document, RawDocumentBuf};
use std::sync::Arc;

use super::error::SourceError;

/// Which server a command is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// A secondary if there is one.
    Secondary,
    /// The primary.
    Primary,
    /// The member with this address, in lower case.
    Member(String),
    /// The only server of a direct connection.
    Only,
}

/// Connects to deployments.
#[async_trait]
pub trait Connect: Send + Sync {
    /// Connects to what a connection string names.
    async fn connect(&self, uri: &str) -> Result<Arc<dyn Servers>, SourceError>;
}

/// The servers of one deployment. The caller limits the time of each call.
#[async_trait]
pub trait Servers: Send + Sync {
    /// Whether only one server is read: the connection string asks for that, or the other members cannot be reached.
    fn is_direct(&self) -> bool;

    /// A direct connection to another server, with the same login and options.
    async fn connect_beside(&self, address: &str) -> Result<Arc<dyn Servers>, SourceError> {
        Err(SourceError::Lost(format!("there is no direct connection to {address}")))
    }

    /// Runs a command whose reply is small.
    async fn command(&self, to: &Target, db: &str, command: Document) -> Result<Document, SourceError>;

    /// Runs a command that returns a cursor; `wait` is how long the server may hold back an empty batch of an awaitData cursor.
    /// A `batchSize` of the command holds for all batches.
    async fn cursor(
        &self,
        to: &Target,
        db: &str,
        command: RawDocumentBuf,
        wait: Option<Duration>,
    ) -> Result<Box<dyn Replies>, SourceError>;
}

/// A cursor. Dropping it closes it at its server.
#[async_trait]
pub trait Replies: Send {
    /// The next reply, its batch possibly empty; `None` at the end. Can be dropped and called again without losing anything.
    async fn next(&mut self) -> Option<Result<Reply, SourceError>>;
}

/// One reply of a cursor: `{cursor: {firstBatch or nextBatch, …}}`.
pub enum Reply {
    /// A reply of the driver, as it came from the network.
    Driver(super::driver::Reply),
    /// A reply made in this process, by a model.
    Made(RawDocumentBuf),
}

impl AsRef<[u8]> for Reply {
    fn as_ref(&self) -> &[u8] {
        match self {
            Reply::Driver(reply) => reply.as_raw_document().as_bytes(),
            Reply::Made(reply) => reply.as_bytes(),
        }
    }
}
