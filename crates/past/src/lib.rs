//! Reads the past of a deployment without restoring it, and takes changes back at the source.
//!
//! Begin with [`dataset`] for the state at a point in time, and with [`replay`] for the changes between two.
//!
//! * [`dataset`]: a deployment at one instant, as its routers show it; [`query`] searches it, [`diff`] compares two.
//! * [`listing`] and [`scan`]: its definitions and documents as BSON.
//! * [`live`]: the source itself; [`source_diff`] compares an instant with it, [`rewind`] writes the differences back.
//! * [`stretches`]: the parts of the oplog that can be replayed (pure); [`replay`]: their changes, one by one.
//! * [`search`] reads a [`backup`] into an `activity`, lists that as `rows`, and finds its `incidents`; a [`change_set`] is the id
//!   of either. [`versions`]: the changes of one document.
//! * [`selector`] chooses changes (pure), [`journal`] sorts them by document, and [`undo`] takes them back.
//! * [`writer`]: the writes of undo and rewind; [`runs`]: how those are found in the oplog.
//! * [`meter`]: counts what a request reads.
//!
//! Every error here ends a user's request and is never retried, so errors are [`RequestError`]s.

mod activity;
pub mod backup;
pub mod change_set;
pub mod dataset;
pub mod diff;
pub mod dropped_databases;
mod incidents;
pub mod journal;
mod json;
mod kind;
pub mod listing;
pub mod live;
pub mod meter;
pub mod query;
mod renames;
pub mod replay;
pub mod rewind;
mod rows;
pub mod runs;
pub mod scan;
pub mod search;
pub mod selector;
pub mod source_diff;
pub mod stretches;
pub mod undo;
pub mod versions;
pub mod writer;

use std::collections::BTreeSet;

use headwater_head::HeadError;
use headwater_model::{Namespace, limits, readable};
use headwater_oplog::key::DocumentKey;
use headwater_oplog::raw::{self, Element};
use headwater_point::naming::Namespaces;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_protocol::past::{BsonBatch, PastLine};
use headwater_query::Filter;
use tokio::sync::mpsc;

use self::dataset::Dataset;

/// Work on one instant that remembers how far it has come.
pub trait Resumable: Send + Sync {
    /// The collections whose documents it reads.
    fn collections(&self) -> Namespaces;

    /// The keys of all documents of users that it reads, if they are few. The collation of a collection can widen them, so
    /// the answer without a `dataset` is a guess.
    fn keys(&self, dataset: Option<&Dataset>) -> Option<BTreeSet<DocumentKey>>;

    /// Does the remaining work. After an error of the stores it can be called with another dataset of the same instant.
    fn resume(&mut self, dataset: &Dataset, out: &Lines) -> impl Future<Output = Result<(), RequestError>> + Send;
}

/// Takes the lines of an answer.
pub struct Lines(pub mpsc::Sender<PastLine>);

impl Lines {
    /// Sends a line; waits while the reader is behind. Small documents queue up, so that threads need not switch for each. Any other
    /// line may have 16 MiB, and so waits until the queue is empty.
    pub async fn send(&self, line: PastLine) -> Result<(), RequestError> {
        const SMALL_BYTES: usize = 16 << 10;
        let is_small = matches!(&line, PastLine::Document(text) if text.len() <= SMALL_BYTES);
        let slots = if is_small { 1 } else { self.0.max_capacity() };

        let permits = self.0.reserve_many(slots).await;
        let Some(permit) = permits.ok().and_then(|mut permits| permits.next()) else {
            return Err(RequestError::new(
                RequestErrorKind::Conflict,
                "the reader disconnected before the end",
            ));
        };
        permit.send(line);
        Ok(())
    }

    async fn batch(&self, documents: Vec<u8>, resume_token: Option<String>) -> Result<(), RequestError> {
        let batch = BsonBatch {
            bytes: documents.len() as u64,
            resume_token,
            documents: documents.into(),
        };
        self.send(PastLine::Batch(batch)).await
    }

    /// Sends a remark.
    pub async fn warn(&self, text: String) -> Result<(), RequestError> {
        self.send(PastLine::Remark(text)).await
    }
}

/// Parses the name of one collection.
pub fn namespace(text: &str) -> Result<Namespace, RequestError> {
    Namespace::parse(text)
        .ok_or_else(|| RequestError::invalid(format!("{text:?} is not a collection name; write db.collection")))
}

/// The keys of all documents that can match, if a filter names a few values of `_id`.
fn named_keys(filter: &Filter) -> Option<BTreeSet<DocumentKey>> {
    let points = filter
        .id_ranges()
        .into_iter()
        .map(|range| range.from.filter(|from| Some(from) == range.to.as_ref()));
    points
        .collect::<Option<BTreeSet<_>>>()
        .filter(|keys| keys.len() <= limits::INDEXED_KEYS_MAX)
}

/// A document as a value.
fn whole(document: &[u8]) -> Element<'_> {
    Element {
        kind: raw::kind::DOCUMENT,
        name: b"",
        value: document,
    }
}

fn unreadable(error: HeadError) -> RequestError {
    match error {
        HeadError::Store(error) => error.into(),
        lost @ (HeadError::Lost { .. } | HeadError::Partial(_)) => {
            RequestError::new(RequestErrorKind::NotRestorable, lost.to_string())
        }
        other => RequestError::internal(other),
    }
}

/// Rejects a request that holds too much in memory.
fn check_memory(bytes: usize, what: &str, advice: &str) -> Result<(), RequestError> {
    if bytes <= limits::PAST_MEMORY_MAX_BYTES {
        return Ok(());
    }
    let limit = readable::bytes(limits::PAST_MEMORY_MAX_BYTES as u64);
    Err(RequestError::invalid(format!(
        "{what} need more than {limit} of memory; {advice}"
    )))
}
