//! The instants that a daemon opened lately. Users ask one instant several questions, and only the first replays the oplog.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use headwater_host::Host;
use headwater_model::{ReplicaSetId, limits};
use headwater_restore::materialize::Detached;
use headwater_restore::naming::Namespaces;
use headwater_restore::plan::Plan;
use parking_lot::Mutex;

/// How long an instant is kept: about as long as a user examines a mistake.
const KEPT_FOR: Duration = Duration::from_secs(600);

/// Each request makes its own plan first, so an instant that can no longer be restored is never found here.
pub(super) type Key = (ReplicaSetId, Plan, Namespaces);

/// The instants, newest first.
#[derive(Default)]
pub(super) struct Recent(Mutex<VecDeque<(Key, Arc<Detached>)>>);

impl Recent {
    pub fn get(&self, key: &Key) -> Option<Arc<Detached>> {
        let kept = self.0.lock();
        kept.iter()
            .find(|(of, _)| of == key)
            .map(|(_, instant)| instant.clone())
    }

    pub fn keep(self: &Arc<Self>, host: &Host, key: Key, instant: Detached) {
        let mut kept = self.0.lock();
        kept.push_front((key.clone(), Arc::new(instant)));
        kept.truncate(limits::PAST_INSTANTS_KEPT);
        let recent = self.clone();
        host.spawn(async move {
            tokio::time::sleep(KEPT_FOR).await;
            recent.0.lock().retain(|(of, _)| *of != key);
        });
    }
}
