//! Opens points in time. One that lies ahead of an open one is derived from it, which reads only the oplog between them.
//!
//! A point has one *member* for each replica set. `advance_members` applies the oplog to the members of the earlier point, and
//! `open` assembles the new point. It builds each member that could not be advanced from an image.

use std::sync::Arc;

use async_trait::async_trait;
use futures::FutureExt;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_cluster::{checkpoints, retention};
use headwater_model::limits::steps;
use headwater_model::{Incarnation, Ts};
use headwater_point_in_time::materialize::{Extent, PointInTimeData, Prepared};
use headwater_point_in_time::plan::{Plan, Wanted, plan};
use headwater_protocol::admin::At;
use headwater_protocol::error::{RequestError, RequestErrorKind};
use headwater_restorable::catalog::{Need, Opener, resolve};
use headwater_restorable::inventory::{base_of_restore, shortened};
use headwater_restorable::materialize::{materialize, materialize_refusal};
use headwater_restorable::members::refused;
use headwater_restorable::{Subject, bases, oplog_range, undamaged};
use headwater_store::blocks::Blocks;
use parking_lot::Mutex;

use crate::error::FollowError;
use crate::mark::{Lineage, Order, Position};
use crate::point::{Member, Members, Opened, Point};

/// The backup of one follower.
pub(crate) struct Points<'a> {
    pub subject: &'a Subject,
    pub order: &'a Order,
    pub scratch: &'a Arc<dyn Blocks>,
}

impl Points<'_> {
    /// The end of a new step: `goal`, or an earlier point if the changes since `from` would not fit into memory.
    pub async fn towards(&self, from: Option<&Point>, goal: Ts) -> Result<Point, FollowError> {
        let Some(from) = from else {
            return self.open(goal, None, Members::new()).await;
        };

        let (reached, members) = self.advance_members(from, goal).await?;
        match self.open(reached, None, members).await {
            // Every later step would end at the same unusable point.
            Err(FollowError::NotYet(_)) if reached != goal => self.open(goal, None, Members::new()).await,
            Ok(point) if reached != goal && !point.doubts.is_empty() => self.open(goal, None, Members::new()).await,
            opened => opened,
        }
    }

    /// A position of the mark; `None` if the backup no longer has it.
    pub async fn reopen(&self, position: &Position, from: Option<&Point>) -> Result<Option<Point>, FollowError> {
        let opening = async {
            let members = match from {
                Some(from) => self.advance_members(from, position.ts).await?.1,
                None => Members::new(),
            };
            self.open(position.ts, Some(position), members).await
        };

        match opening.await {
            Ok(point) => Ok(Some(point).filter(|point| point.position == *position)),
            Err(FollowError::NotYet(why) | FollowError::Backup(why)) => {
                tracing::warn!(
                    restore = self.order.record,
                    "the follower cannot open {} again: {why}",
                    position.ts
                );
                Ok(None)
            }
            Err(other) => Err(other),
        }
    }

    /// The same point with its changes in scratch storage; `None` if the backup no longer has it.
    pub async fn flushed(&self, point: &Point) -> Result<Option<Point>, FollowError> {
        let mut members = point.members.clone();
        for member in members.values_mut() {
            member.data = Arc::new(member.data.flushed().await.map_err(materialize_refusal)?);
        }
        match self.open(point.position.ts, Some(&point.position), members).await {
            Err(FollowError::NotYet(_)) => Ok(None),
            opened => Ok(Some(opened?).filter(|flushed| flushed.position == point.position)),
        }
    }

    /// Whether a groom may delete blocks that a point reads.
    pub fn has_expired_image(&self, point: &Point) -> bool {
        let state = self.subject.anchor().ctx.control.state();
        let mut members = point.members.iter();
        members.any(|(id, member)| !retention::has_image(&state, id, member.base.incarnation, &member.base.name))
    }

    /// Whether the same point can be opened from a newer image by now.
    pub async fn has_newer_image(&self, point: &Point) -> bool {
        let mut is_newer = false;
        for set in self.subject.sets() {
            let Some(member) = point.members.get(&set.id) else {
                continue;
            };
            match self.plan(set, member.until, Some(member.lineage.incarnation)).await {
                Ok(plan) if lineage(set, &plan) == member.lineage => is_newer |= plan.base.at > member.base.at,
                _ => return false,
            }
        }
        is_newer
    }

    /// Advances the members of `from` towards `goal`, and returns the position that they have reached together.
    ///
    /// A member stops early if its changes exceed its share of memory, or before an undecided transaction. That lowers
    /// `until` for all, and the next round advances the others again from `from`. A member whose oplog does not lead there
    /// is not advanced.
    async fn advance_members(&self, from: &Point, goal: Ts) -> Result<(Ts, Members), FollowError> {
        let budget = steps::CHANGES_BYTES.get() / from.members.len().clamp(1, steps::SHARES_MAX);
        let mut until = goal;
        let mut members = Members::new();
        loop {
            let until_before_round = until;
            for set in self.subject.sets() {
                let is_there = members.get(&set.id).is_some_and(|member| member.until == until);
                if !is_there
                    && let Some(old) = from.members.get(&set.id)
                    && let Some(new) = apply_oplog(set, old, until, budget).await?
                {
                    // Nobody knows yet what the cluster had once a transaction was prepared whose outcome is not stored.
                    until = new
                        .data
                        .undecided()
                        .map_or(new.until, |undecided| Ts(undecided.from.0 - 1));
                    members.insert(set.id.clone(), new);
                }
            }

            if until == until_before_round {
                return Ok((until, members));
            }
            if until <= from.position.ts {
                // Waiting would never end, so the goal is opened from its own images.
                if self.has_lost_outcome(&members) {
                    return Ok((goal, Members::new()));
                }
                return Err(FollowError::NotYet(format!(
                    "the backup does not have the outcome of a transaction over several shards yet; the last \
                     point in time before it is {}",
                    from.position.ts
                )));
            }
        }
    }

    /// Whether a member has an undecided transaction in an incarnation that has ended, whose oplog will never get the outcome.
    fn has_lost_outcome(&self, members: &Members) -> bool {
        let state = self.subject.anchor().ctx.control.state();
        members.iter().any(|(id, member)| {
            let present = state.replica_sets.get(id).map(|record| record.incarnation);
            member.data.undecided().is_some() && present > Some(member.lineage.incarnation)
        })
    }

    /// Opens the point at `ts`. A `recorded` position of the mark fixes the incarnations. Members in `ready` are reused if
    /// they fit.
    async fn open(&self, ts: Ts, recorded: Option<&Position>, ready: Members) -> Result<Point, FollowError> {
        let opener = MemberOpener {
            points: self,
            ts,
            recorded,
            ready,
            opened: Mutex::default(),
        };
        let opened = opener.open_all().boxed().await.map_err(|error| match error.kind {
            RequestErrorKind::NotRestorable => FollowError::NotYet(error.message),
            _ => error.into(),
        })?;
        Point::new(ts, opener.opened.into_inner(), opened, &self.order.request)
            .boxed()
            .await
    }

    /// The plan in one incarnation, or in the newest that has the position. It may begin with an image that the follower keeps.
    async fn plan(&self, set: &ReplicaSetContext, ts: Ts, only: Option<Incarnation>) -> Result<Plan, RequestError> {
        let (state, record) = set.record()?;
        let mut all_bases = bases(&state, &set.id, &record);
        let restore = state.restores.get(&self.order.record);
        let pinned = Vec::from_iter(restore.into_iter().flat_map(|restore| restore.pinned(&set.id)));
        for image in pinned {
            if all_bases
                .iter()
                .any(|base| base.incarnation == image.incarnation && base.name == image.name)
            {
                continue;
            }
            let mut base = base_of_restore(set, image)?;
            base.damaged_objects = state.damaged_packs(&set.id, base.snapshot.as_ref()).len();
            all_bases.push(base);
        }

        for number in (1..=record.incarnation.0).rev() {
            let incarnation = Incarnation(number);
            let candidates = Vec::from_iter(all_bases.iter().filter(|base| base.incarnation == incarnation).cloned());
            if candidates.is_empty() || only.is_some_and(|only| only != incarnation) {
                continue;
            }
            let ranges = undamaged(&state, &set.id, oplog_range(set, &state, incarnation).await?);
            if let Ok(found) = plan(&candidates, &ranges, incarnation, &Wanted::Position(ts)) {
                return Ok(shortened(&state, &set.id, found));
            }
        }
        Err(refused(format!("{ts} is outside the restorable range of {}", set.id)))
    }
}

/// The lineage of a plan's result. No replay crosses a repair, so it includes exactly the repairs up to the plan's image.
fn lineage(set: &ReplicaSetContext, plan: &Plan) -> Lineage {
    let state = set.ctx.control.state();
    let incarnation = plan.incarnation();
    let repairs = state
        .repairs_of(&set.id)
        .iter()
        .filter(|repair| repair.incarnation == incarnation);
    let repaired = repairs
        .map(|repair| repair.at.ts)
        .filter(|at| *at <= plan.base.at.ts)
        .max();
    Lineage { incarnation, repaired }
}

/// Applies the oplog to a member, up to `until` or to `budget` bytes of changes. `None` if the stored oplog does not lead there.
async fn apply_oplog(
    set: &ReplicaSetContext,
    old: &Member,
    until: Ts,
    budget: usize,
) -> Result<Option<Member>, FollowError> {
    if until <= old.until {
        return Ok((until == old.until).then(|| old.clone()));
    }
    let state = set.ctx.control.state();
    let incarnation = old.lineage.incarnation;
    let ranges = undamaged(&state, &set.id, oplog_range(set, &state, incarnation).await?);
    if !ranges
        .iter()
        .any(|range| range.start <= old.data.at() && until <= range.tip.ts)
    {
        return Ok(None);
    }

    let prepared = if checkpoints::has_shared_checkpoints(&state, &set.id) {
        Prepared::AtCommitTime
    } else {
        Prepared::AtEntry
    };
    let oplog = set.oplog_to_read(incarnation).await?;
    let (data, until) = old
        .data
        .advanced(&oplog, until, prepared, budget)
        .boxed()
        .await
        .map_err(materialize_refusal)?;
    Ok(Some(Member {
        data: Arc::new(data),
        until,
        ..old.clone()
    }))
}

/// Opens each replica set once, with all its documents.
struct MemberOpener<'a> {
    points: &'a Points<'a>,
    ts: Ts,
    recorded: Option<&'a Position>,
    /// The members that the caller has already.
    ready: Members,
    /// The members at `ts` that were asked for, which become those of the point.
    opened: Mutex<Members>,
}

impl MemberOpener<'_> {
    async fn open_all(&self) -> Result<Opened, RequestError> {
        let at = At::Position(self.ts.into());
        Ok(match self.points.subject {
            Subject::Set(set) => Opened::Set(self.member(set, &self.plan(set, &at).await?).await?),
            Subject::Cluster(members) => Opened::Cluster(resolve(members, &at, self).boxed().await?.catalog),
        })
    }

    async fn member(&self, set: &ReplicaSetContext, plan: &Plan) -> Result<Arc<PointInTimeData>, RequestError> {
        let lineage = lineage(set, plan);
        let known = self.opened.lock().get(&set.id).or(self.ready.get(&set.id)).cloned();
        let member = match known.filter(|member| member.until == plan.until && member.lineage == lineage) {
            Some(member) => member,
            None => {
                let data = Arc::new(self.build(set, plan).await?);
                Member {
                    data,
                    base: plan.base.clone(),
                    until: plan.until,
                    lineage,
                }
            }
        };

        // Within an operation on its catalog, a cluster also reads earlier positions.
        if plan.until == self.ts {
            self.opened.lock().insert(set.id.clone(), member.clone());
        }
        Ok(member.data)
    }

    async fn build(&self, set: &ReplicaSetContext, plan: &Plan) -> Result<PointInTimeData, RequestError> {
        let built = materialize(set, plan, self.points.scratch.clone(), Extent::Uncounted)
            .boxed()
            .await;
        let is_kept = retention::has_image(&set.ctx.control.state(), &set.id, plan.incarnation(), &plan.base.name);
        match built {
            Err(error) if !is_kept => Err(RequestError::new(RequestErrorKind::ImageExpired, error.message)),
            built => built,
        }
    }
}

#[async_trait]
impl Opener for MemberOpener<'_> {
    type Data = PointInTimeData;

    async fn plan(&self, set: &ReplicaSetContext, _: &At) -> Result<Plan, RequestError> {
        let lineage = self.recorded.and_then(|position| position.lineages.get(&set.id));
        let incarnation = lineage.map(|lineage| lineage.incarnation);
        self.points.plan(set, self.ts, incarnation).await
    }

    async fn open(
        &self,
        set: &Arc<ReplicaSetContext>,
        plan: &Plan,
        _: Need<'_>,
    ) -> Result<Arc<PointInTimeData>, RequestError> {
        self.member(set, plan).await
    }
}
