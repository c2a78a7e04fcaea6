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
pub(crate) mod machines;
pub mod member;
pub mod oplog;
pub(crate) mod outsider;
pub mod privileges;

use std::sync::Arc;
use std::time::Duration;

use bson::Binary;
use bson::spec::BinarySubtype;
use headwater_model::{CollectionUuid, Optime, Ts};

pub use batch::{Batch, Batches, Piece};
pub use connect::{Connect, Replies, Servers, Target};
pub use error::SourceError;
pub use hello::Hello;
pub use member::Member;
use oplog::ReadConcern;

use crate::repeats::repeated;

/// How long a member may take to answer before the next one is tried.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// A connected deployment.
pub struct Source {
    servers: Arc<dyn Servers>,
    timeout: Duration,
}

impl Source {
    /// Connects to what the connection string names. `timeout` limits each command.
    pub async fn connect(connect: &dyn Connect, uri: &str, timeout: Duration) -> Result<Source, SourceError> {
        let servers = connect.connect(uri).await?;
        Ok(Source { servers, timeout })
    }

    /// A server to read from: a secondary if there is one that has the indexes of the set.
    pub async fn reader(&self) -> Result<(Member, Hello), SourceError> {
        let (node, hello) = self.choose(Target::Secondary).await?;
        if !hello.lacks_indexes || self.is_direct() {
            return Ok((node, hello));
        }
        match self.other_secondaries(&hello).await.into_iter().next() {
            Some(other) => Ok(other),
            None => self.primary().await,
        }
    }

    /// The `replicaSetId` of the source, if it differs from the known one. A server that hides its id counts as the same.
    pub async fn differing_id(&self, known: &str) -> Result<Option<String>, SourceError> {
        let (member, _) = self.reader().await?;
        let found = member.set_id().await?;
        Ok(found.filter(|found| found != known))
    }

    /// The primary, or a mongos. A direct connection to another member has none: [`SourceError::NoPrimary`].
    pub async fn primary(&self) -> Result<(Member, Hello), SourceError> {
        let (node, hello) = self.primary_or_only_member().await?;
        if hello.primary {
            Ok((node, hello))
        } else if self.is_direct() {
            Err(SourceError::NoPrimary(node.address().to_owned()))
        } else {
            Err(SourceError::Lost(format!(
                "{} is no longer the primary",
                node.address()
            )))
        }
    }

    /// Of the servers that may be asked, the one with the newest data: the primary, or the only one of a direct connection.
    pub async fn primary_or_only_member(&self) -> Result<(Member, Hello), SourceError> {
        self.choose(Target::Primary).await
    }

    /// The secondaries beside the one of `hello` that answer, and that have the indexes of the set.
    async fn other_secondaries(&self, hello: &Hello) -> Vec<(Member, Hello)> {
        let addresses = hello.members.iter().map(|address| address.to_lowercase());
        let others = addresses.filter(|address| ![&hello.me, &hello.leader].contains(&&Some(address.clone())));
        let requests = others.map(async |address| self.secondary(&address).await);
        futures::future::join_all(requests)
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// The member with this address, if it is a secondary that answers and has the indexes of the set.
    async fn secondary(&self, address: &str) -> Option<(Member, Hello)> {
        let node = self.member(address);
        let hello = tokio::time::timeout(ANSWERS_WITHIN, node.hello()).await.ok()?.ok()?;
        (hello.secondary && !hello.lacks_indexes).then_some((node, hello))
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
    pub async fn caught_up_reader(&self, floor: Ts, avoided: Option<&str>) -> Result<(Member, Ts), SourceError> {
        let (primary, _) = self.primary_or_only_member().await?;
        // The primary has everything that is majority-committed. If it is outdated itself, `floor` makes up for that.
        let required = primary.newest(ReadConcern::Local).await?.ts.max(floor);
        Ok((self.reader_at(required, avoided).await?.0, required))
    }

    /// The member with this address, if it is a secondary that answers and reaches a position.
    pub async fn member_if_caught_up(&self, address: &str, at: Ts) -> Option<Member> {
        if self.is_direct() {
            return None;
        }
        let (node, _) = self.secondary(address).await?;
        node.reach_unless_stalled(at).await.is_ok().then_some(node)
    }

    /// A server to read from, once it has reached a position, and its newest entry. If a secondary stands still or is `avoided`,
    /// another one is taken, and at last the primary.
    pub async fn reader_at(&self, at: Ts, avoided: Option<&str>) -> Result<(Member, Optime), SourceError> {
        let (first, hello) = self.reader().await?;
        let is_avoided = |node: &Member| Some(node.address()) == avoided;
        if self.is_direct() || (hello.primary && !is_avoided(&first)) {
            return first.reach(at).await.map(|newest| (first, newest));
        }

        let mut candidates = vec![first];
        let mut has_listed_others = false;
        while let Some(node) = candidates.pop() {
            if !is_avoided(&node) {
                match node.reach_unless_stalled(at).await {
                    Ok(newest) => return Ok((node, newest)),
                    Err(error) if error.is_overloaded() => return Err(error),
                    Err(error) => repeated!(
                        warn,
                        node.address(),
                        "another member than {} is read: {error}",
                        node.address()
                    ),
                }
            }
            if !has_listed_others {
                has_listed_others = true;
                candidates.extend(self.other_secondaries(&hello).await.into_iter().map(|(other, _)| other));
            }
        }

        let (primary, _) = self.primary().await?;
        primary.reach(at).await.map(|newest| (primary, newest))
    }

    /// The version that the source runs now, if no member runs `known` any more. During a rolling change the answer would
    /// otherwise depend on the member that happens to be asked.
    pub async fn changed_version(&self, known: &str) -> Result<Option<String>, SourceError> {
        let (node, hello) = self.reader().await?;
        let version = node.version().await?;
        if version == known {
            return Ok(None);
        }

        for address in &hello.members {
            let answer = tokio::time::timeout(ANSWERS_WITHIN, self.member(address).version()).await;
            if matches!(answer, Ok(Ok(other)) if other == known) {
                return Ok(None);
            }
        }
        Ok(Some(version))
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
