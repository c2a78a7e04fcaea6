//! Restores from a store alone, within a command, where no actors run.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use headwater_backup::base::work::{Fault, Work};
use headwater_backup::tasks::restore::RestoreWork;
use headwater_cluster::RestoreState;
use headwater_protocol::agent::Refusal;

use crate::restores::Restores;

/// How often the control state is read for a new restore.
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Restores {
    /// Carries out the restores to servers, as the owners of the replica sets otherwise do. Returns only with an error.
    pub async fn carry_out_restores(&self) -> Refusal {
        let mut works = BTreeMap::new();
        loop {
            let state = self.ctx.control.state();
            for restore in state
                .restores
                .values()
                .filter(|restore| restore.state == RestoreState::Running)
            {
                let work = match works.entry(restore.replica_set.clone()) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => match self.ownership.to_read(&restore.replica_set).await {
                        Ok(set) => new.insert(RestoreWork::new(set)),
                        Err(refusal) => return refusal,
                    },
                };
                if let Err(Fault::Retry(why) | Fault::Blocked(why) | Fault::Fenced(why)) = work.step().await {
                    return Refusal::internal(why);
                }
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}
