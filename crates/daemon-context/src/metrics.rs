//! The metrics that a node accumulates: durations and failures of requests to the store and of the steps of actors.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_store::block_id::BlockNaming;
use headwater_store::objects::{ObjectMeta, Objects, Part, Put, Room, StoreError};
use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts, Registry};
use tokio::time::Instant;

/// Upper bounds of the buckets in seconds: from a read of the page cache to a restore.
const BOUNDS: [f64; 15] = [
    0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 15.0, 60.0, 600.0, 3600.0,
];

/// The metrics of one node. Clones share their state.
#[derive(Clone, Debug)]
pub struct Metrics {
    /// All of them.
    pub registry: Registry,
    requests: HistogramVec,
    request_failures: IntCounterVec,
    steps: HistogramVec,
    step_failures: IntCounterVec,
    restarts: IntCounterVec,
}

/// The metrics of one type of actor.
pub struct ActorMetrics {
    /// The durations of its steps.
    pub steps: Histogram,
    /// Its failures.
    pub failures: IntCounter,
    /// How often it was built again.
    pub restarts: IntCounter,
}

impl Metrics {
    #[rustfmt::skip]
    fn new() -> prometheus::Result<Metrics> {
        let registry = Registry::new();
        let durations = |name: &str, help: &str, label: &str| {
            let family = HistogramVec::new(HistogramOpts::new(name, help).buckets(BOUNDS.to_vec()), &[label])?;
            registry.register(Box::new(family.clone())).map(|()| family)
        };
        let counts = |name: &str, help: &str, label: &str| {
            let family = IntCounterVec::new(Opts::new(name, help), &[label])?;
            registry.register(Box::new(family.clone())).map(|()| family)
        };
        Ok(Metrics {
            requests: durations("headwater_store_request_duration_seconds", "Durations of requests to the store.", "operation")?,
            request_failures: counts("headwater_store_request_failures_total", "Requests to the store that failed.", "operation")?,
            steps: durations("headwater_task_step_duration_seconds", "Durations of the steps of tasks.", "task")?,
            step_failures: counts("headwater_task_failures_total", "Failures of tasks.", "task")?,
            restarts: counts("headwater_actor_restarts_total", "Restarts of actors after a fault or a panic.", "actor")?,
            registry,
        })
    }

    /// The metrics of the actors with this name.
    pub fn of_actor(&self, name: &str) -> ActorMetrics {
        let label = [name.replace(' ', "_")];
        ActorMetrics {
            steps: self.steps.with_label_values(&label),
            failures: self.step_failures.with_label_values(&label),
            restarts: self.restarts.with_label_values(&label),
        }
    }
}

impl Default for Metrics {
    #[expect(clippy::expect_used, reason = "the names are constants")]
    fn default() -> Self {
        Metrics::new().expect("the names of the metrics are valid")
    }
}

/// A store whose requests are measured.
pub(crate) struct TimedObjects {
    pub inner: Arc<dyn Objects>,
    pub metrics: Metrics,
}

impl TimedObjects {
    async fn timed<T>(
        &self,
        operation: &'static str,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let began = Instant::now();
        let answer = request.await;
        super::work::StoreAnswers::record();

        let metrics = &self.metrics;
        let label = [operation];
        metrics
            .requests
            .with_label_values(&label)
            .observe(began.elapsed().as_secs_f64());

        // Callers ask for objects that may not exist, such as the next oplog slice.
        let has_failed = !matches!(answer, Ok(_) | Err(StoreError::NotFound(_)));
        metrics
            .request_failures
            .with_label_values(&label)
            .inc_by(has_failed.into());
        answer
    }
}

#[async_trait]
impl Objects for TimedObjects {
    async fn put_new(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError> {
        self.timed("put", self.inner.put_new(key, bytes)).await
    }

    async fn put_new_uncached(&self, key: &str, bytes: Bytes, room: Room) -> Result<Put, StoreError> {
        self.timed("put", self.inner.put_new_uncached(key, bytes, room)).await
    }

    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.timed("put", self.inner.put(key, bytes)).await
    }

    async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        self.timed("get", self.inner.get(key)).await
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.timed("get", self.inner.get_range(key, range)).await
    }

    async fn list_part(&self, prefix: &str, part: Part<'_>) -> Result<Vec<ObjectMeta>, StoreError> {
        self.timed("list", self.inner.list_part(prefix, part)).await
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.timed("delete", self.inner.delete(key)).await
    }

    async fn size(&self, key: &str) -> Result<u64, StoreError> {
        self.timed("size", self.inner.size(key)).await
    }

    async fn make_durable(&self, key: &str) -> Result<(), StoreError> {
        self.inner.make_durable(key).await
    }

    fn bills_requests(&self, key: &str) -> bool {
        self.inner.bills_requests(key)
    }

    fn naming(&self) -> BlockNaming {
        self.inner.naming()
    }

    fn note_size(&self, object: &ObjectMeta) {
        self.inner.note_size(object);
    }
}
