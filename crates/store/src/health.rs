//! The health of the stores, as the requests of this process show it. No extra request is needed.

mod answers;
mod space;
mod wakes;

use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_model::limits::REJECTED_DELETION_REST_SECONDS;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::block_id::BlockNaming;
use crate::objects::{ObjectMeta, Objects, Part, Put, Room, StoreError};
use answers::{Answers, End, Kind};
use space::Space;
use wakes::Wakes;

/// How long a rejection is shown: twice the pause after a rejected deletion, so that the next attempt can renew it.
const REJECTION_SHOWN_FOR: Duration = Duration::from_secs(2 * REJECTED_DELETION_REST_SECONDS);

/// What keeps a store from taking backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreProblem {
    /// It has no space.
    Full,
    /// It does not answer, or only with this error.
    Silent(Option<String>),
    /// An fsync failed with this error.
    NotDurable(String),
}

/// What the requests to the stores have shown.
#[derive(Debug, Default)]
pub struct StoreHealth {
    space: Space,
    answers: Mutex<Answers>,
    failed_sync: OnceLock<(Instant, String)>,
    /// When the store last rejected a replacement or a deletion, and its reason for the first one.
    rejected: Mutex<Option<(Instant, String)>>,
}

impl StoreHealth {
    /// The worst trouble, and for how long it has lasted.
    pub fn problem(&self) -> Option<(Duration, StoreProblem)> {
        if let Some((at, error)) = self.failed_sync.get() {
            return Some((at.elapsed(), StoreProblem::NotDurable(error.clone())));
        }
        if let Some(duration) = self.space.full_for() {
            return Some((duration, StoreProblem::Full));
        }
        let (duration, error) = self.answers.lock().silence()?;
        Some((duration, StoreProblem::Silent(error)))
    }

    /// A warning with the cause, if the store has lately rejected a replacement or a deletion. It still takes backups.
    pub fn rejection(&self) -> Option<String> {
        let rejected = self.rejected.lock();
        let (_, detail) = rejected.as_ref().filter(|(at, _)| at.elapsed() < REJECTION_SHOWN_FOR)?;
        Some(format!(
            "it does not allow replacing or deleting objects ({detail}); backups continue, and space is freed once it does"
        ))
    }

    /// Whether the store has answered any request since this instant.
    pub fn has_answered_since(&self, since: Instant) -> bool {
        self.answers.lock().last_answer().is_some_and(|at| at >= since)
    }

    /// Whether writes fail for lack of space.
    pub fn is_full(&self) -> bool {
        self.space.full_for().is_some()
    }

    async fn observe<T>(
        &self,
        key: &str,
        kind: Kind,
        bytes: u64,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let wakes = Arc::new(Wakes::default());
        let open = OpenRequest {
            answers: &self.answers,
            number: self.answers.lock().begin(key, kind, bytes, wakes.clone()),
        };
        let outcome = wakes.watch(std::pin::pin!(request)).await;

        self.record_lasting_problem(&outcome);
        let end = match &outcome {
            Err(StoreError::Unavailable { detail, .. }) => End::Failed(detail.clone()),
            Err(error @ StoreError::Archived(_)) => End::Failed(error.to_string()),
            _ => End::Answered,
        };
        self.answers.lock().end(open.number, end);
        outcome
    }

    fn record_lasting_problem<T>(&self, outcome: &Result<T, StoreError>) {
        if let Err(StoreError::NotDurable { detail, .. }) = outcome {
            self.failed_sync.get_or_init(|| (Instant::now(), detail.clone()));
        }

        if let Err(StoreError::Immutable { detail, .. }) = outcome {
            let mut rejected = self.rejected.lock();
            let first = rejected.take().filter(|(at, _)| at.elapsed() < REJECTION_SHOWN_FOR);
            *rejected = Some((Instant::now(), first.map_or_else(|| detail.clone(), |(_, first)| first)));
        }
    }
}

/// Ends a request whose caller stops waiting.
struct OpenRequest<'a> {
    answers: &'a Mutex<Answers>,
    number: u64,
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        self.answers.lock().end(self.number, End::Abandoned);
    }
}

/// A store that records its requests in a [`StoreHealth`].
pub struct Monitored {
    /// The store.
    pub objects: Arc<dyn Objects>,
    /// Where the requests are recorded.
    pub health: Arc<StoreHealth>,
}

impl Monitored {
    async fn create(
        &self,
        key: &str,
        size: usize,
        request: impl Future<Output = Result<Put, StoreError>>,
    ) -> Result<Put, StoreError> {
        let outcome = self.health.observe(key, Kind::Write, size as u64, request).await;
        // If the object existed already, nothing was written.
        if !matches!(outcome, Ok(Put::Exists)) {
            self.health.space.record(key, size, &outcome);
        }
        outcome
    }
}

#[async_trait]
impl Objects for Monitored {
    async fn put_new(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError> {
        self.create(key, bytes.len(), self.objects.put_new(key, bytes)).await
    }

    async fn put_new_uncached(&self, key: &str, bytes: Bytes, room: Room) -> Result<Put, StoreError> {
        let size = bytes.len();
        let request = self.objects.put_new_uncached(key, bytes, room);
        match room {
            Room::Ordinary => self.create(key, size, request).await,
            // Its success does not show that there is space for backups.
            Room::Reserve => self.health.observe(key, Kind::Write, size as u64, request).await,
        }
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        let size = bytes.len();
        let outcome = self
            .health
            .observe(key, Kind::Write, size as u64, self.objects.put(key, bytes))
            .await;
        self.health.space.record(key, size, &outcome);
        outcome
    }

    async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        self.health.observe(key, Kind::Read, 0, self.objects.get(key)).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let bytes = range.end.saturating_sub(range.start);
        self.health
            .observe(key, Kind::Read, bytes, self.objects.get_range(key, range))
            .await
    }

    async fn list_part(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
        self.health
            .observe(prefix, Kind::List, 0, self.objects.list_part(prefix, part))
            .await
    }

    /// A store that rejects deletions still takes backups.
    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        let outcome = self.objects.delete(key).await;
        self.health.record_lasting_problem(&outcome);
        outcome
    }

    async fn size(&self, key: &str) -> Result<u64, StoreError> {
        self.health.observe(key, Kind::Read, 0, self.objects.size(key)).await
    }

    async fn make_durable(&self, key: &str) -> Result<(), StoreError> {
        self.health
            .observe(key, Kind::Write, 0, self.objects.make_durable(key))
            .await
    }

    fn bills_requests(&self, key: &str) -> bool {
        self.objects.bills_requests(key)
    }

    fn naming(&self) -> BlockNaming {
        self.objects.naming()
    }

    fn note_size(&self, object: &ObjectMeta) {
        self.objects.note_size(object);
    }
}
