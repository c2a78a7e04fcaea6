//! Combines the cursors and the progress of several shards into one.

use std::collections::BTreeMap;

use async_trait::async_trait;
use parking_lot::Mutex;

use crate::load::{Cursor, LoadError, Observer, Step};

/// The state of the restore of a whole cluster.
pub(super) struct ClusterLoad<'a> {
    state: Mutex<State>,
    /// Locked while saving, so that an older cursor never overwrites a newer one.
    save_lock: tokio::sync::Mutex<()>,
    observer: &'a dyn Observer,
}

struct State {
    cursor: Cursor,
    /// The documents and bytes that each shard has so far.
    amounts: BTreeMap<String, (u64, u64)>,
}

/// The observer of one shard's load.
pub(super) struct ShardObserver<'a> {
    cluster: &'a ClusterLoad<'a>,
    shard: String,
}

impl<'a> ClusterLoad<'a> {
    pub fn new(cursor: Cursor, observer: &'a dyn Observer) -> Self {
        let amounts = BTreeMap::new();
        ClusterLoad {
            state: Mutex::new(State { cursor, amounts }),
            save_lock: tokio::sync::Mutex::new(()),
            observer,
        }
    }

    pub fn of_shard(&'a self, shard: &str) -> ShardObserver<'a> {
        ShardObserver {
            cluster: self,
            shard: shard.to_owned(),
        }
    }

    pub fn cursor_of(&self, shard: &str) -> Cursor {
        self.state.lock().cursor.of_shard(shard)
    }

    pub fn step(&self, step: Step) {
        let (documents, bytes) = self.amount();
        self.observer.progress(step, documents, bytes);
    }

    pub async fn persist(&self) -> Result<(), LoadError> {
        self.save_cursor().await.map_err(LoadError::ProgressNotSaved)
    }

    async fn save_cursor(&self) -> Result<(), String> {
        let _guard = self.save_lock.lock().await;
        let cursor = self.state.lock().cursor.clone();
        self.observer.persist(&cursor).await
    }

    fn amount(&self) -> (u64, u64) {
        let state = self.state.lock();
        let amounts = state.amounts.values();
        amounts.fold((0, 0), |total, (documents, bytes)| {
            (total.0 + documents, total.1 + bytes)
        })
    }
}

#[async_trait]
impl Observer for ShardObserver<'_> {
    async fn persist(&self, cursor: &Cursor) -> Result<(), String> {
        self.cluster.state.lock().cursor.set_shard(&self.shard, cursor.clone());
        self.cluster.save_cursor().await
    }

    fn progress(&self, step: Step, documents: u64, bytes: u64) {
        let mut state = self.cluster.state.lock();
        state.amounts.insert(self.shard.clone(), (documents, bytes));
        drop(state);

        // Other shards are still being loaded when one is verified.
        let step = match step {
            Step::Verifying => Step::Indexes,
            other => other,
        };
        self.cluster.step(step);
    }
}
