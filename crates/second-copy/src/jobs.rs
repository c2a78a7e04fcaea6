//! The work on a copy that can take hours. One job runs at a time, beside the transfers of oplog, and changes no catalog.

use std::sync::Arc;

use headwater_cluster::State;
use headwater_cluster::copies::Reach;
use headwater_cluster::integrity::CheckKind;
use headwater_daemon_context::context::NodeContext;
use headwater_daemon_context::encryption::{Location, Purpose};
use headwater_daemon_context::read_damage::suspect;
use headwater_head::HeadError;
use headwater_model::erasure::Sweep;
use headwater_model::{Epoch, Feature, Incarnation, ReplicaSetId};
use headwater_store::fence::Fence;
use headwater_store::layout;
use headwater_store::objects::{Objects, StoreError};
use headwater_store::pack::PackSettings;
use headwater_store::repository::Repository;

use super::blocks::{Maintained, Pair, Share, is_damage};
use super::checks::AskedCheck;
use super::contents::{Contents, Group};
use super::oplog::{self, IfMissing, Oplogs};

pub const DAY_MS: i64 = 86_400_000;

/// What a job has achieved, or why it has failed.
pub enum Done {
    /// The copy has the blocks and images of these snapshots.
    Copied(Result<Group, String>),
    /// The replica set is scrubbed and groomed.
    Maintained(Result<Maintained, String>),
}

/// What a job works with.
pub struct Job {
    pub ctx: NodeContext,
    pub objects: Arc<dyn Objects>,
    /// The contents by the newest catalog.
    pub published: Contents,
    /// The snapshots that wait for their oplog. No catalog lists them yet, but their blocks are live.
    pub arrived: Vec<Group>,
    /// No other job has it, so the name of a pack is never used twice.
    pub epoch: Epoch,
}

/// Opens a replica set in one of the two stores, without a fence and without a request.
pub async fn open_unfenced(
    ctx: &NodeContext,
    store: &Arc<dyn Objects>,
    state: &State,
    set: &ReplicaSetId,
) -> Result<Repository, StoreError> {
    let objects = Location::of(state, set)?.objects_in(ctx, store, Purpose::Read).await?;
    Ok(Repository::open_to_read(objects, &ctx.host, set))
}

impl Job {
    /// Reads the index of every pack of the copy, so blocks that it has lost since the last job are copied again.
    async fn open(&self, set: &ReplicaSetId) -> Result<Pair, StoreError> {
        let ctx = &self.ctx;
        let state = &self.published.state;
        let objects = Location::of(state, set)?
            .objects_in(ctx, &self.objects, Purpose::Write)
            .await?;
        let condemned = state
            .grooms
            .get(set)
            .map(|grooming| grooming.condemned.clone())
            .unwrap_or_default();

        let fence = Fence::claim(objects.clone(), &layout::prefix(set), self.epoch).await?;
        Ok(Pair {
            first: open_unfenced(ctx, &ctx.objects, state, set).await?,
            copy: Repository::open_fenced(objects, &ctx.host, set, fence, &condemned, PackSettings::default()).await?,
        })
    }

    async fn copy_group(&self, group: &Group) -> Result<(), HeadError> {
        for (set, snapshot) in &group.members {
            if let Some(image) = &snapshot.image {
                let suspect_first = |error: &StoreError| {
                    let state = self.ctx.control.state();
                    if let Some(named) = state.set_stored_as(set)
                        && state.damage_of(&named, &group.id).is_none()
                    {
                        suspect(&self.ctx, &named, error, CheckKind::Data);
                    }
                };
                self.open(set).await?.transfer(image, suspect_first).await?;
            }
        }
        Ok(())
    }

    /// Copies the next snapshot. If the first store has lost a part of that, it copies the first later one that is whole.
    pub async fn copy(self, mut group: Group, later: Vec<Group>) -> Result<Group, String> {
        let mut later = later.into_iter();
        while let Err(error) = self.copy_group(&group).await {
            let reason = format!("snapshot {} cannot be copied: {error}", group.id);
            tracing::warn!("{reason}");
            match later.next() {
                Some(next) if is_damage(&error) => group = next,
                _ => return Err(reason),
            }
        }
        Ok(group)
    }

    /// The incarnation that the first store has now, unless the replica set has left it.
    fn present_incarnation(&self, set: &ReplicaSetId) -> Option<Incarnation> {
        let state = self.ctx.control.state();
        let named = state.set_stored_as(set)?;
        state.replica_sets.get(&named).map(|record| record.incarnation)
    }

    /// Trims, scrubs and grooms a replica set. The scrub reads the shares of the days since its last maintenance, or what a check
    /// asks for. Known damage is looked for in all of the oplog, so that it stays known.
    pub async fn maintain(
        self,
        set: ReplicaSetId,
        reach: Reach,
        check: Option<AskedCheck>,
        sweep: Option<Sweep>,
    ) -> Result<Maintained, String> {
        let tuning = &self.ctx.tuning;
        let state = &self.published.state;
        let now_ms = self.ctx.now_ms();
        let expiry_time_ms = self.ctx.expiry_time_ms();
        let day_after = |at_ms: i64| (at_ms / DAY_MS + 1) as u64;
        let days = day_after(reach.maintained_ms.unwrap_or(now_ms))..day_after(now_ms);
        let share = if check.as_ref().is_some_and(|check| check.full) {
            Share::all()
        } else {
            Share::of_days(days, tuning.scrub_schedule.cycle_days)
        };

        let arrived = self.arrived.iter().filter_map(|group| group.image_of(&set));
        let images: Vec<_> = self.published.images(&set).chain(arrived).cloned().collect();
        let work = async {
            let pair = self.open(&set).await?;
            let mut done = Maintained::default();
            oplog::trim(&pair.copy, state, reach.aged_ms.unwrap_or(0)).await?;
            let damaged = pair.scrub(&share, &mut done).await?;
            pair.groom(
                &images,
                tuning.groom.thresholds,
                sweep.as_ref(),
                expiry_time_ms,
                &mut done,
            )
            .await?;
            done.condemned.extend(damaged);
            if done.damage.is_empty() && self.ctx.control.state().has(Feature::SavedListings) {
                pair.copy.blocks().save_listing(&done.condemned).await?;
            }

            let mut newest = images.iter().map(|image| image.incarnation).max().unwrap_or_default();
            // A copy that was set back can have oplog of an incarnation whose snapshots it has yet to get again.
            if reach.is_unchecked
                && let Some(present) = self.present_incarnation(&set)
            {
                newest = newest.max(present);
            }

            let share = if reach.damage.is_some() { Share::all() } else { share };
            let oplogs = Oplogs::open(&pair.copy, state, newest).await?;
            let if_missing = if reach.is_unchecked {
                IfMissing::LeaveGap
            } else {
                IfMissing::Report
            };
            oplogs.scrub(&pair, &share, if_missing, &mut done).await?;
            Ok::<_, HeadError>(done)
        };

        let done = work
            .await
            .map_err(|error| format!("it cannot be scrubbed and groomed: {error}"));
        if let Some(check) = check {
            // A check that stays open runs again.
            check.end(&self.ctx, done.as_ref().map_err(String::as_str)).await.ok();
        }
        done
    }
}
