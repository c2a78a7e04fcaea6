//! Keeps a process that has lost a target from writing to it.
//!
//! An ordinary restore needs no guard, since a late batch only repeats what the target has. A follower goes on to apply the
//! oplog, so there a late batch could bring back a document that was deleted since.

use std::sync::Arc;

use async_trait::async_trait;
use bson::RawDocumentBuf;
use bytes::Bytes;
use headwater_point_in_time::naming::{Item, Kind};
use mongodb::error::Error;

use super::data_collection::DataCollection;
use super::{LoadError, Target};

/// Checks each write before it is sent to a target.
#[async_trait]
pub trait Guard: std::fmt::Debug + Send + Sync {
    /// Is asked before each attempt of a command with a write concern, and may add arguments. `Err` says why it must not be sent.
    async fn admit(&self, db: &str, command: &mut RawDocumentBuf) -> Result<(), LoadError>;

    /// Inserts documents into a collection that [`takes_transactions`]. With `may_exist`, an earlier load may have sent some.
    async fn insert(&self, to: &DataCollection, documents: &[Bytes], may_exist: bool) -> Result<(), LoadError>;
}

/// Whether a transaction may write the documents of an item.
pub fn takes_transactions(item: &Item) -> bool {
    let is_capped = item.data.as_ref().is_some_and(|data| data.is_capped());
    let is_of_server = item.to.db == "admin" || item.to.coll.starts_with("system.");
    item.kind == Kind::Collection && !is_capped && !is_of_server
}

impl Target {
    /// The same connection, with a guard before its writes.
    pub fn guarded_by(mut self, guard: Arc<dyn Guard>) -> Target {
        self.guard = Some(guard);
        self
    }

    pub(super) async fn pass_guard(&self, db: &str, mut command: RawDocumentBuf) -> Result<RawDocumentBuf, Error> {
        if let Some(guard) = &self.guard
            && command.get_document("writeConcern").is_ok()
        {
            guard.admit(db, &mut command).await.map_err(Error::custom)?;
        }
        Ok(command)
    }
}
