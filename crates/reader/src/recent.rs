//! The instants that a daemon opened lately. Users ask one instant several questions, and only the first replays the oplog.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use headwater_host::Host;
use headwater_model::{ReplicaSetId, eviction, limits};
use headwater_point::materialize::Detached;
use headwater_point::naming::Namespaces;
use headwater_point::plan::Plan;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::reading::Uuids;

/// How long an instant is kept after its last use: about as long as a user examines a mistake.
const KEPT_FOR: Duration = Duration::from_secs(600);

/// Each request makes its own plan first, so an instant that can no longer be restored is never found here.
pub(crate) type Key = (ReplicaSetId, Plan, Namespaces, Uuids);

/// The instants, the last used first.
#[derive(Default)]
pub(crate) struct Recent(Mutex<VecDeque<Kept>>);

struct Kept {
    key: Key,
    instant: Arc<Detached>,
    until: Instant,
}

impl Recent {
    pub fn get(&self, key: &Key) -> Option<Arc<Detached>> {
        let mut all = self.0.lock();
        let place = all.iter().position(|kept| kept.key == *key)?;
        let found = all.remove(place)?;
        let instant = found.instant.clone();
        all.push_front(Kept {
            until: Instant::now() + KEPT_FOR,
            ..found
        });
        Some(instant)
    }

    /// Each collection and each shard has its own entry, and most are small. So their memory is limited, and not their number.
    pub fn keep(self: &Arc<Self>, host: &Host, key: Key, instant: Detached) {
        let mut all = self.0.lock();
        if all.is_empty() {
            let recent = self.clone();
            host.spawn(async move {
                while let Some(next) = recent.expire() {
                    sleep_until(next).await;
                }
            })
            .detach();
        }
        all.push_front(Kept {
            key,
            instant: Arc::new(instant),
            until: Instant::now() + KEPT_FOR,
        });
        let most = limits::PAST_INSTANTS_KEPT * limits::PAST_INSTANT_MAX_BYTES;
        while all.iter().map(|kept| kept.instant.bytes()).sum::<usize>() > most {
            let sized = all
                .iter()
                .enumerate()
                .map(|(place, kept)| (kept.key.0.deployment(), Reverse(place), kept.instant.bytes()));
            let Some(Reverse(place)) = eviction::victim_by_size(sized) else {
                break;
            };
            all.remove(place);
        }
    }

    /// Removes the instants that are due, and returns when the next one is.
    fn expire(&self) -> Option<Instant> {
        let mut all = self.0.lock();
        all.retain(|kept| kept.until > Instant::now());
        all.back().map(|kept| kept.until)
    }
}
