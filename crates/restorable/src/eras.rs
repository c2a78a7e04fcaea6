//! Which members a sharded cluster had when, and what follows for its instants.
//!
//! Only `config.shards` at an instant says that, through [`shards_at`]. The control state knows the members of today.
//! An *era* is a span of time in which the shards did not change.

use std::collections::BTreeSet;

use futures::FutureExt;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_daemon_context::eras::Era;
use headwater_model::{Incarnation, Ts};
use headwater_point_in_time::plan::{Base, ContiguousRange, Plan, Restorable, Wanted, plan, restorable};
use headwater_point_in_time::routing::Shards;
use headwater_point_in_time::routing::history::Watched;
use headwater_protocol::admin::{At, Range};
use headwater_protocol::error::{RequestError, RequestErrorKind};

use super::expiry::{attribute_to_expiry, retry_if_expired};
use super::history::steps;
use super::inventory::inventory;
use super::materialize::definitions_at;
use super::members::{Members, refused};
use super::shared::{coalesce, intersect};
use crate::not_restorable::not_restorable;

/// The shards of a cluster at an instant of its config servers.
pub async fn shards_at(config: &ReplicaSetContext, plan: &Plan) -> Result<Shards, RequestError> {
    Ok(Shards::read(&definitions_at(config, plan).await?).await?)
}

/// One incarnation of the config servers.
struct ConfigBackup<'a> {
    config: &'a ReplicaSetContext,
    incarnation: Incarnation,
    bases: Vec<Base>,
    ranges: Vec<ContiguousRange>,
}

impl ConfigBackup<'_> {
    fn plan(&self, at: Ts) -> Result<Plan, RequestError> {
        plan(&self.bases, &self.ranges, self.incarnation, &Wanted::Position(at)).map_err(not_restorable)
    }

    async fn shards(&self, at: Ts) -> Result<Shards, RequestError> {
        shards_at(self.config, &self.plan(at)?).await
    }

    /// Continues eras up to an instant. Where the shards differ between two images, a bisection finds the neighbouring ones,
    /// so that only the oplog between those is read.
    async fn continue_to(&self, eras: &mut Vec<Era>, end: Ts) -> Result<(), RequestError> {
        // A stack of instants with their shards, the earliest on top. The eras are complete up to the end of their last one.
        let mut pending = vec![(end, self.shards(end).await?)];
        while let (Some(last), Some((to, shards))) = (eras.last_mut(), pending.last()) {
            let from = last.to;
            let to = *to;
            if last.shards == *shards {
                last.to = to;
                pending.pop();
                continue;
            }

            let images = self.bases.iter().map(|base| base.at.ts);
            let between: Vec<Ts> = images.filter(|at| from < *at && *at < to).collect();
            if let Some(middle) = between.get(between.len() / 2) {
                pending.push((*middle, self.shards(*middle).await?));
                continue;
            }

            let steps = steps(self.config, &self.plan(from)?.base, to).await?;
            let of_shards = steps.iter().filter(|step| step.watched() == Some(Watched::Shards));
            // A repair changes an image without an entry, so the end counts as a step too.
            let changes: BTreeSet<Ts> = of_shards.map(|step| step.at).chain([to]).collect();
            for at in changes.into_iter().filter(|at| *at > from) {
                extend(eras, at, self.shards(at).await?);
            }
            pending.pop();
        }
        Ok(())
    }
}

/// Records that the cluster has `shards` at `at`. The last era must have lasted until just before that.
fn extend(eras: &mut Vec<Era>, at: Ts, shards: Shards) {
    match eras.last_mut() {
        Some(last) if last.shards == shards => last.to = at,
        last => {
            if let Some(last) = last {
                last.to = Ts(at.0.saturating_sub(1));
            }
            eras.push(Era {
                from: at,
                to: at,
                shards,
            });
        }
    }
}

/// The eras within a range that can be restored of the config servers.
async fn eras(config: &ReplicaSetContext, range: Restorable) -> Result<Vec<Era>, RequestError> {
    let attempt = || async {
        let before = config.ctx.control.state();
        let found = find_eras(config, range).await;
        found.map_err(|error| attribute_to_expiry(error, &before, [config]))
    };

    let mut eras = retry_if_expired(attempt).await?;
    eras.retain(|era| era.from <= range.to);
    eras.iter_mut().for_each(|era| era.to = era.to.min(range.to));
    Ok(eras)
}

/// Like [`eras`], but skips the start of the range if damage hides its shards. Each attempt skips half of the images.
pub async fn readable_eras(config: &ReplicaSetContext, mut range: Restorable) -> Result<Vec<Era>, RequestError> {
    loop {
        match eras(config, range).await {
            Err(error) if error.kind != RequestErrorKind::Unavailable => {
                tracing::warn!(set = %config.id, from = %range.from, "the shards cannot be read: {}", error.message);
            }
            found => return found,
        }

        let later = images_after(config, range).await?;
        let Some(middle) = later.get(later.len() / 2) else {
            return Ok(Vec::new());
        };
        range.from = *middle;
    }
}

/// The instants of the images in a range, but for its first one.
async fn images_after(config: &ReplicaSetContext, range: Restorable) -> Result<Vec<Ts>, RequestError> {
    let (bases, ..) = inventory(config).await?;
    let of_incarnation = bases.iter().filter(|base| base.incarnation == range.incarnation);
    Ok(of_incarnation
        .map(|base| base.at.ts)
        .filter(|at| range.from < *at && *at <= range.to)
        .collect())
}

/// The eras from the begin of a range, at least up to its end.
async fn find_eras(config: &ReplicaSetContext, range: Restorable) -> Result<Vec<Era>, RequestError> {
    let key = (config.repository.replica_set().clone(), range.incarnation);
    let incarnation = range.incarnation;
    let (mut bases, ranges, _) = inventory(config).await?;
    bases.retain(|base| base.incarnation == incarnation);
    let stored = ConfigBackup {
        config,
        incarnation,
        bases,
        ranges,
    };

    let mut eras = config.ctx.eras.since(&key, range.from);
    if eras.is_empty() {
        extend(&mut eras, range.from, stored.shards(range.from).await?);
    }
    if eras.last().is_some_and(|last| last.to < range.to) {
        stored.continue_to(&mut eras, range.to).await?;
    }
    config.ctx.eras.keep(key, eras.clone());
    Ok(eras)
}

/// The instants of eras at which each of their shards can be restored. `ranges_of` takes the name of a replica set.
pub fn cluster_ranges(eras: &[Era], ranges_of: impl Fn(&str) -> Vec<Range>) -> Vec<Range> {
    let of_era = |era: &Era| {
        let all = vec![Range {
            from: era.from.into(),
            to: era.to.into(),
        }];
        let sets = era.shards.sets.values();
        sets.fold(all, |common, set| intersect(&common, &ranges_of(set)))
    };
    coalesce(eras.iter().flat_map(of_era).collect())
}

/// Translates an instant into the one snapshot or cluster time that all members are restored to.
pub async fn cluster_time(members: &Members, at: &At) -> Result<At, RequestError> {
    match at {
        At::Position(_) => Ok(at.clone()),
        At::Snapshot(id) => {
            let state = members.config.ctx.control.state();
            let has_own_snapshot = |set: &&std::sync::Arc<ReplicaSetContext>| {
                let snapshot = state.snapshots.get(&(set.id.clone(), id.clone()));
                snapshot.is_some_and(|snapshot| snapshot.checkpoint.is_none())
            };
            match members.sets.values().find(has_own_snapshot) {
                Some(set) => Err(refused(format!(
                    "snapshot {id} has only the member {0}: specify {0} instead of the cluster, or choose a snapshot \
                     of the cluster",
                    set.id
                ))),
                None => Ok(at.clone()),
            }
        }
        At::WallClock(ms) => Ok(At::Position(crate::time::of_cluster(members, *ms).await?.at.into())),
        At::Latest => latest(members).await,
    }
}

/// The newest cluster time at which the config servers and all shards of that time can be restored.
async fn latest(members: &Members) -> Result<At, RequestError> {
    let mut all = Vec::new();
    let listing = Vec::from_iter(members.sets.values().map(|set| inventory(set).boxed()));
    for (name, (bases, ranges, _)) in members.sets.keys().zip(members.concurrently(listing).await?) {
        all.extend(restorable(&bases, &ranges).into_iter().map(|range| (name, range)));
    }

    let ranges_of = |set: &str| -> Vec<Restorable> {
        all.iter()
            .filter(|(owner, _)| *owner == set)
            .map(|(_, range)| *range)
            .collect()
    };
    let as_range = |range: Restorable| Range {
        from: range.from.into(),
        to: range.to.into(),
    };

    let mut of_config = ranges_of(members.config.id.set());
    of_config.sort_by_key(|range| range.to);
    for range in of_config.into_iter().rev() {
        // From the newest image backwards, by 1, 2, 4, … images, so that old ones are read only if they are needed.
        let images = images_after(&members.config, range).await?;
        let steps = std::iter::successors(Some(1), |back: &usize| back.checked_mul(2));
        let begins: Vec<Ts> = steps
            .map_while(|back| Some(images[images.len().checked_sub(back)?]))
            .collect();
        for from in begins.into_iter().chain([range.from]) {
            let eras = eras(&members.config, Restorable { from, ..range }).await?;
            let common = cluster_ranges(&eras, |set| ranges_of(set).into_iter().map(as_range).collect());
            if let Some(newest) = common.last() {
                return Ok(At::Position(newest.to));
            }
        }
    }

    let message = "there is no point in time yet at which every member can be restored: wait for the first checkpoint";
    Err(refused(message.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instant_needs_only_the_shards_of_its_era() {
        let range = |from: u64, to: u64| Range {
            from: Ts(from).into(),
            to: Ts(to).into(),
        };
        let mut eras = Vec::new();
        for (at, sets) in [(10, "a"), (15, "a"), (20, "a b"), (40, "b"), (50, "b c"), (60, "b c")] {
            let mut shards = Shards::default();
            shards
                .sets
                .extend(sets.split(' ').map(|set| (set.to_owned(), set.to_owned())));
            extend(&mut eras, Ts(at), shards);
        }
        let ranges_of = |set: &str| match set {
            "a" => vec![range(12, 41)],
            "b" => vec![range(25, 58)],
            _ => vec![],
        };
        assert_eq!(cluster_ranges(&eras, ranges_of), [range(12, 19), range(25, 49)]);
    }
}
