//! The repositories that a node reads without owning them. They are kept between requests, since each has read the index of
//! every pack.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use headwater_host::Host;
use headwater_model::{DataKeyId, ReplicaSetId, eviction, limits};
use headwater_store::repository::Repository;
use parking_lot::Mutex;

/// How long a repository is kept after it was opened. Its index only grows, so it is not kept longer for being used.
const KEPT_FOR: Duration = Duration::from_secs(900);

/// The name of the copy (`None` for the first store), the replica set, and its data key. The data key tells a deployment from a
/// removed one of the same name.
type Key = (Option<String>, ReplicaSetId, Option<DataKeyId>);

/// The repositories, the oldest first. Cheap to clone.
#[derive(Clone, Default)]
pub struct Readers(Arc<Mutex<VecDeque<(Key, Repository)>>>);

impl Readers {
    /// The repository that was kept, or a new one.
    pub(crate) fn get_or(&self, host: &Host, key: Key, open: impl FnOnce() -> Repository) -> Repository {
        let mut kept = self.0.lock();
        if let Some((_, repository)) = kept.iter().find(|(kept_key, _)| *kept_key == key) {
            return repository.clone();
        }

        let repository = open();
        kept.push_back((key.clone(), repository.clone()));
        if kept.len() > limits::READERS_KEPT
            && let Some(oldest) = eviction::victim(kept.iter().map(|((_, set, _), _)| set.deployment()).zip(0..))
        {
            kept.remove(oldest);
        }

        let all = self.0.clone();
        host.spawn(async move {
            tokio::time::sleep(KEPT_FOR).await;
            all.lock().retain(|(kept_key, _)| *kept_key != key);
        })
        .detach();
        repository
    }
}
