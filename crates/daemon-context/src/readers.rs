//! The repositories that a node reads without owning them. They are kept between requests, since each has read the index of
//! every pack.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use headwater_host::{Host, Task};
use headwater_model::{DataKeyId, ReplicaSetId, eviction};
use headwater_store::repository::Repository;
use parking_lot::Mutex;

/// Replica sets of other owners whose pack indexes a daemon keeps between requests; each has a block cache too.
const READERS_KEPT: usize = 16;

/// How long a repository is kept after it was opened. Its index only grows, so it is not kept longer for being used.
const KEPT_FOR: Duration = Duration::from_secs(900);

/// The name of the copy (`None` for the first store), the replica set, and its data key. The data key tells a deployment from a
/// removed one of the same name.
type Key = (Option<String>, ReplicaSetId, Option<DataKeyId>);

/// The repositories, the oldest first. Cheap to clone.
#[derive(Clone, Default)]
pub struct Readers(Arc<Mutex<VecDeque<CacheEntry>>>);

struct CacheEntry {
    key: Key,
    repository: Repository,
    /// Removes this entry when its time is over. It ends with the entry, so it never removes a later one of the same key.
    _expiry: Task<()>,
}

impl Readers {
    /// The repository that was kept, or a new one.
    pub(crate) fn get_or(&self, host: &Host, key: Key, open: impl FnOnce() -> Repository) -> Repository {
        let mut entries = self.0.lock();
        if let Some(entry) = entries.iter().find(|entry| entry.key == key) {
            return entry.repository.clone();
        }

        let repository = open();
        entries.push_back(CacheEntry {
            key: key.clone(),
            repository: repository.clone(),
            _expiry: self.expire_later(host, key),
        });

        let deployments = entries.iter().map(|entry| entry.key.1.deployment());
        if entries.len() > READERS_KEPT
            && let Some(oldest) = eviction::victim(deployments.zip(0..))
        {
            entries.remove(oldest);
        }
        repository
    }

    fn expire_later(&self, host: &Host, key: Key) -> Task<()> {
        // The entries own this task, so a strong reference would be a cycle.
        let entries = Arc::downgrade(&self.0);
        host.spawn(async move {
            tokio::time::sleep(KEPT_FOR).await;
            if let Some(entries) = entries.upgrade() {
                entries.lock().retain(|entry| entry.key != key);
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use headwater_store::backend::memory::MemoryObjects;
    use tokio::runtime::Handle;
    use tokio::time::sleep;

    use super::*;

    /// Reads a shard, and returns whether its repository had to be opened.
    fn opens(readers: &Readers, host: &Host, shard: usize) -> bool {
        let set: ReplicaSetId = format!("shop/shard{shard}").parse().unwrap();
        let mut is_opened = false;
        readers.get_or(host, (None, set.clone(), None), || {
            is_opened = true;
            Repository::open_to_read(Arc::new(MemoryObjects::default()), host, &set)
        });
        is_opened
    }

    #[tokio::test(start_paused = true)]
    async fn an_evicted_repository_leaves_no_task() {
        let host = Host::real().unwrap();
        let readers = Readers::default();
        let runtime = Handle::current().metrics();
        let before = runtime.num_alive_tasks();

        for shard in 0..3 * READERS_KEPT {
            assert!(opens(&readers, &host, shard));
        }
        sleep(Duration::from_secs(1)).await;
        assert_eq!(runtime.num_alive_tasks(), before + READERS_KEPT);

        drop(readers);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(runtime.num_alive_tasks(), before);
    }

    #[tokio::test(start_paused = true)]
    async fn a_repository_that_is_opened_again_is_kept_for_the_whole_time() {
        let host = Host::real().unwrap();
        let readers = Readers::default();
        // The last one evicts shard 0.
        for shard in 0..=READERS_KEPT {
            assert!(opens(&readers, &host, shard));
        }

        sleep(KEPT_FOR / 2).await;
        assert!(opens(&readers, &host, 0));

        sleep(KEPT_FOR * 3 / 4).await;
        assert!(!opens(&readers, &host, 0));

        sleep(KEPT_FOR / 2).await;
        assert!(opens(&readers, &host, 0));
    }
}
