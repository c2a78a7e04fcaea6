//! Writers that insert, update and delete numbered documents while the catalog changes. Their errors are ignored: the oplogs say what was written.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use bson::{Bson, Document, doc};
use mongodb::{Client, Collection};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{RngExt, SeedableRng};
use tokio::sync::RwLock;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The writers. Dropping it stops them.
pub struct Load {
    shared: Arc<Shared>,
    writers: JoinSet<()>,
}

struct Shared {
    client: Client,
    /// The collections to write to. A writer holds the lock until its write has ended.
    targets: RwLock<Vec<String>>,
    last_id: AtomicI64,
    /// The last documents that were made, in whichever collection they are now.
    recent: Mutex<VecDeque<Document>>,
}

impl Load {
    pub fn start(client: &Client, seed: u64) -> Load {
        let shared = Arc::new(Shared {
            client: client.clone(),
            targets: RwLock::default(),
            last_id: AtomicI64::new(0),
            recent: Mutex::default(),
        });
        let mut writers = JoinSet::new();
        for number in 0..4 {
            let rng = SmallRng::seed_from_u64(seed * 4 + number);
            writers.spawn(write(shared.clone(), rng, number == 0));
        }
        Load { shared, writers }
    }

    /// Waits for the writes in progress. No other begins until the guard is dropped, by which the caller sets the targets.
    pub async fn pause(&self) -> tokio::sync::RwLockWriteGuard<'_, Vec<String>> {
        self.shared.targets.write().await
    }

    /// Stops the writers between two writes.
    pub async fn stop(&mut self) {
        let _paused = self.shared.targets.write().await;
        self.writers.shutdown().await;
    }

    /// Inserts enough documents for every chunk to get some.
    pub async fn fill(&self, name: &str, rng: &mut SmallRng) -> Result<()> {
        let documents: Vec<Document> = (0..30).map(|_| self.shared.document(rng)).collect();
        self.shared.collection(name)?.insert_many(documents).await?;
        Ok(())
    }
}

impl Shared {
    fn collection(&self, name: &str) -> Result<Collection<Document>> {
        let (db, collection) = name.split_once('.').context("a namespace")?;
        Ok(self.client.database(db).collection(collection))
    }

    /// The shard keys are `k`, which has mixed types or is missing, and `q`.
    fn document(&self, rng: &mut SmallRng) -> Document {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let mut document = doc! { "_id": id, "n": 0, "q": rng.random_range(-1000..1000) };
        let k = rng.random_range(-100..100);
        let k = match rng.random_range(0..8) {
            0 => None,
            1 => Some(Bson::String(k.to_string())),
            2 => Some(Bson::Double(f64::from(k) + 0.5)),
            _ => Some(Bson::Int32(k)),
        };
        document.extend(k.map(|k| ("k".to_owned(), k)));
        let mut recent = self.recent.lock();
        recent.push_front(document.clone());
        recent.truncate(60);
        document
    }

    /// Increments `n` of a document with an even `_id`, or deletes one with an odd one.
    async fn change(&self, name: &str, rng: &mut SmallRng) -> Result<()> {
        let document = self.recent.lock().iter().choose(rng).cloned().context("no document")?;
        let [id, k, q] = ["_id", "k", "q"].map(|field| document.get(field).cloned().unwrap_or(Bson::Null));
        let (filter, collection) = (doc! { "_id": id, "k": k, "q": q }, self.collection(name)?);
        match document.get_i64("_id")? % 2 {
            0 => _ = collection.update_one(filter, doc! { "$inc": { "n": 1 } }).await?,
            _ => _ = collection.delete_one(filter).await?,
        }
        Ok(())
    }

    /// Some transactions abort, and some stay open, so that an operation waits for them on one shard.
    async fn transaction(&self, name: &str, rng: &mut SmallRng) -> Result<()> {
        let mut session = self.client.start_session().await?;
        session.start_transaction().await?;
        // One document is on one shard, and ten are on several.
        let count = if rng.random_bool(0.3) { 1 } else { 10 };
        let documents: Vec<Document> = (0..count).map(|_| self.document(rng)).collect();
        self.collection(name)?
            .insert_many(documents)
            .session(&mut session)
            .await?;
        sleep(Duration::from_millis(if rng.random_ratio(1, 4) { 400 } else { 0 })).await;
        if rng.random_ratio(1, 5) {
            session.abort_transaction().await?
        } else {
            session.commit_transaction().await?
        }
        Ok(())
    }
}

async fn write(shared: Arc<Shared>, mut rng: SmallRng, has_transactions: bool) {
    loop {
        sleep(Duration::from_millis(60)).await;
        let targets = shared.targets.read().await;
        let Some(name) = targets.choose(&mut rng) else { continue };
        if has_transactions {
            _ = shared.transaction(name, &mut rng).await;
        } else if rng.random_bool(0.5) {
            _ = shared.change(name, &mut rng).await;
        } else if let Ok(collection) = shared.collection(name) {
            _ = collection.insert_one(shared.document(&mut rng)).await;
        }
    }
}
