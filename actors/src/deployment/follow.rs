//! The actors of the followers of a replica set, one for each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use headwater_backup::replica_set::ReplicaSetContext;
use headwater_cluster::{RestoreState, State, followers};
use headwater_daemon_context::work::WorkError;
use headwater_follow::daemon::{FollowActor, Sources};
use headwater_host::Lane;

use crate::deployment::ownership::Owned;
use crate::tree::{ActorRef, ActorSlot, Child, Role, Subject, Supervised, Wake};

impl Supervised for FollowActor {
    const NAME: &'static str = "follow";
    const ROLE: Role = Role::OfDeployment;
    type Args = (Arc<ReplicaSetContext>, u64, Arc<dyn Sources>);
    type Shared = ();

    async fn build((set, id, sources): Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(FollowActor::new(set, id, sources))
    }
}

/// The running followers of a replica set, by the numbers of their restores. They outlast a resync, and their troubles are not
/// those of the backup.
#[derive(Default)]
pub(super) struct Followers(BTreeMap<u64, (ActorRef<FollowActor>, Child)>);

impl Followers {
    /// Starts, wakes and stops actors, as the control state requires. Returns the followers that have ended.
    pub fn reconcile(
        &mut self,
        state: &State,
        owned: &Owned,
        sources: &Arc<dyn Sources>,
        parent: &ActorSlot,
    ) -> Vec<u64> {
        let set = &owned.set;
        let wanted: BTreeSet<u64> = followers::current(state)
            .filter(|(_, restore, _)| restore.replica_set == set.id && restore.state == RestoreState::Running)
            .map(|(id, ..)| id)
            .collect();
        let ended = self.0.keys().copied().filter(|id| !wanted.contains(id)).collect();
        self.0.retain(|id, _| wanted.contains(id));

        for (offset, id) in (1..).zip(wanted) {
            let (actor, _) = self.0.entry(id).or_insert_with(|| {
                // The head and the restores of the replica set keep their thread, if there are enough.
                let lane = match owned.lane {
                    Lane::Data(own) => Lane::Data(own + offset),
                    other => other,
                };
                let actor = ActorRef::new(&set.ctx.host);
                let child = parent.supervise::<FollowActor>(
                    lane,
                    Subject::Set(set.id.clone()),
                    &actor,
                    (set.clone(), id, sources.clone()),
                );
                (actor, child)
            });
            actor.hint(Wake);
        }
        ended
    }
}
