//! The points in time that a daemon opened lately. Users ask several questions about one, and only the first replays the oplog.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use headwater_host::Host;
use headwater_model::{ReplicaSetId, eviction, limits};
use headwater_point_in_time::materialize::Detached;
use headwater_point_in_time::naming::Namespaces;
use headwater_point_in_time::plan::Plan;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::reading::Uuids;

/// Points in time of the largest size that a daemon keeps open: both sides of a diff of three shards and their config servers.
const PAST_INSTANTS_KEPT: usize = 8;

/// How long a point in time is kept after its last use: about as long as a user examines a mistake.
const KEPT_FOR: Duration = Duration::from_secs(600);

/// Identifies a point in time, and the collections whose documents it has.
///
/// Each request makes its own plan first, so a point in time that can no longer be restored is never found here.
pub(crate) type Key = (ReplicaSetId, Plan, Namespaces, Uuids);

/// The points in time, the last used first.
#[derive(Default)]
pub(crate) struct Recent(Mutex<VecDeque<CacheEntry>>);

struct CacheEntry {
    key: Key,
    data: Arc<Detached>,
    expires_at: Instant,
}

impl Recent {
    pub fn get(&self, key: &Key) -> Option<Arc<Detached>> {
        let mut entries = self.0.lock();
        let index = entries.iter().position(|kept| kept.key == *key)?;
        let found = entries.remove(index)?;

        let data = found.data.clone();
        entries.push_front(CacheEntry {
            expires_at: Instant::now() + KEPT_FOR,
            ..found
        });
        Some(data)
    }

    /// Adds an entry, and evicts others if necessary.
    ///
    /// Each collection and each shard has its own entry, and most are small. So their memory is limited, and not their number.
    pub fn keep(self: &Arc<Self>, host: &Host, key: Key, data: Detached) {
        let mut entries = self.0.lock();
        if entries.is_empty() {
            // This task ends with the last entry, so the first entry starts a new one.
            let recent = self.clone();
            host.spawn(async move {
                while let Some(next) = recent.expire() {
                    sleep_until(next).await;
                }
            })
            .detach();
        }

        entries.push_front(CacheEntry {
            key,
            data: Arc::new(data),
            expires_at: Instant::now() + KEPT_FOR,
        });

        let max_bytes = PAST_INSTANTS_KEPT * limits::PAST_INSTANT_MAX_BYTES.get();
        while entries.iter().map(|kept| kept.data.bytes()).sum::<usize>() > max_bytes {
            let sized = entries
                .iter()
                .enumerate()
                .map(|(index, kept)| (kept.key.0.deployment(), Reverse(index), kept.data.bytes()));
            let Some(Reverse(index)) = eviction::victim_by_size(sized) else {
                break;
            };
            entries.remove(index);
        }
    }

    /// Removes the entries that are due, and returns when the next one is.
    fn expire(&self) -> Option<Instant> {
        let mut entries = self.0.lock();
        entries.retain(|kept| kept.expires_at > Instant::now());
        entries.back().map(|kept| kept.expires_at)
    }
}
