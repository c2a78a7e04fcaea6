//! The replica set, through a [`Connect`]: the official driver in [`driver`], or a model. Only [`driver`] and [`error`]
//! use types of `mongodb`.
//!
//! Every read goes to a [`Member`]: one server, chosen once. That matters because another server may not have the data
//! yet that the first one has shown. After a change of servers, call [`Member::reach`] on the new one before reading.

pub mod batch;
pub mod connect;
pub mod driver;
pub mod error;
pub mod hello;
pub mod member;
pub mod oplog;
pub mod privileges;
pub mod redact;

use std::sync::Arc;
use std::time::Duration;

use bson::Binary;
use bson::spec::BinarySubtype;
use headwater_model::{CollectionUuid, Ts};

pub use batch::{Batch, Batches, Piece};
pub use connect::{Connect, Replies, Servers, Target};
pub use error::SourceError;
pub use hello::Hello;
pub use member::Member;
use oplog::ReadConcern;
pub use redact::Redactor;

/// A connected deployment.
pub struct Source {
    servers: Arc<dyn Servers>,
    timeout: Duration,
}

impl Source {
    /// Parses the connection string; connections are made when first needed. `timeout` limits each command.
    pub async fn connect(connect: &dyn Connect, uri: &str, timeout: Duration) -> Result<Source, SourceError> {
        let servers = connect.connect(uri).await?;
        Ok(Source { servers, timeout })
    }

    /// A server to read from: a secondary if there is one.
    pub async fn reader(&self) -> Result<(Member, Hello), SourceError> {
        self.choose(Target::Secondary).await
    }

    /// The primary. A direct connection always returns its only server.
    pub async fn primary(&self) -> Result<(Member, Hello), SourceError> {
        self.choose(Target::Primary).await
    }

    /// The member with this address.
    pub fn member(&self, address: &str) -> Member {
        let to = if self.is_direct() {
            Target::Only
        } else {
            Target::Member(address.to_lowercase())
        };
        self.node(to, address)
    }

    /// A server to read from that already has everything that any server has shown as majority-committed, at least up
    /// to `floor`. Also returns the position that it has reached.
    pub async fn level(&self, floor: Ts) -> Result<(Member, Ts), SourceError> {
        let (primary, _) = self.primary().await?;
        // The primary has everything that is majority-committed. If it is outdated itself, `floor` makes up for that.
        let mark = primary.newest(ReadConcern::Local).await?.ts.max(floor);
        let (node, _) = self.reader().await?;
        node.reach(mark).await?;
        Ok((node, mark))
    }

    /// Whether the connection string asks for this one server only.
    pub fn is_direct(&self) -> bool {
        self.servers.is_direct()
    }

    async fn choose(&self, preference: Target) -> Result<(Member, Hello), SourceError> {
        let to = if self.is_direct() { Target::Only } else { preference };
        let hello = self.node(to, "any member").hello().await?;
        let node = match &hello.me {
            Some(me) => self.member(me),
            None => self.node(Target::Only, "the server"),
        };
        Ok((node, hello))
    }

    fn node(&self, to: Target, address: &str) -> Member {
        Member::new(self.servers.clone(), to, address, self.timeout)
    }
}

/// A collection's UUID, which commands accept in place of a name.
pub fn uuid(collection: CollectionUuid) -> Binary {
    Binary {
        subtype: BinarySubtype::Uuid,
        bytes: collection.0.to_vec(),
    }
}
