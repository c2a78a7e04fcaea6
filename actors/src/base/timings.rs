//! Measures how long steps of tasks and requests to the store take, for the metrics.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use headwater_store::block_id::BlockNaming;
use headwater_store::objects::{ObjectMeta, Objects, Put, StoreError};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Upper bounds of the buckets in seconds: from a read of the page cache to a restore.
pub const BOUNDS: [f64; 15] = [
    0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 15.0, 60.0, 600.0, 3600.0,
];

/// The durations of one kind of work.
#[derive(Clone, Debug, Default)]
pub struct Histogram {
    /// For each of [`BOUNDS`], how many took at most so long.
    pub buckets: [u64; BOUNDS.len()],
    pub count: u64,
    pub seconds: f64,
    pub failures: u64,
}

/// Histograms by the name of the work. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Timings(Arc<Mutex<BTreeMap<&'static str, Histogram>>>);

impl Timings {
    pub(crate) fn record(&self, name: &'static str, took: Duration) {
        let seconds = took.as_secs_f64();
        let mut all = self.0.lock();
        let histogram = all.entry(name).or_default();
        histogram.count += 1;
        histogram.seconds += seconds;
        for (bucket, bound) in histogram.buckets.iter_mut().zip(BOUNDS) {
            *bucket += u64::from(seconds <= bound);
        }
    }

    pub(crate) fn record_failure(&self, name: &'static str) {
        self.0.lock().entry(name).or_default().failures += 1;
    }

    pub(crate) fn all(&self) -> BTreeMap<&'static str, Histogram> {
        self.0.lock().clone()
    }
}

/// A store whose requests are measured.
pub struct TimedObjects {
    pub inner: Arc<dyn Objects>,
    pub timings: Timings,
}

impl TimedObjects {
    async fn timed<T>(
        &self,
        operation: &'static str,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let began = Instant::now();
        let answer = request.await;
        self.timings.record(operation, began.elapsed());
        // Callers ask for objects that may not exist, such as the next oplog slice.
        if !matches!(answer, Ok(_) | Err(StoreError::NotFound(_))) {
            self.timings.record_failure(operation);
        }
        answer
    }
}

#[async_trait]
impl Objects for TimedObjects {
    async fn put_new(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError> {
        self.timed("put", self.inner.put_new(key, bytes)).await
    }

    async fn put_new_uncached(&self, key: &str, bytes: Bytes) -> Result<Put, StoreError> {
        self.timed("put", self.inner.put_new_uncached(key, bytes)).await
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

    async fn list(&self, prefix: &str) -> Result<Vec<ObjectMeta>, StoreError> {
        self.timed("list", self.inner.list(prefix)).await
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
}
