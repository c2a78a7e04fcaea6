//! Turns a time that a user has typed into a position. Restores, reads of the past and holds all ask here.
//!
//! This module reads the slices, and [`headwater_point_in_time::plan::clock`] decides.
//!
//! A time means the end of its second, by the clock of the writes. Positions never go back, so they run ahead of a clock that was
//! set back. The *boundary*, between the last entry of that second and the next entry, is therefore searched in the oplog.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_backup::replica_set::ReplicaSetContext;
use headwater_model::{ClockStep, Incarnation, Optime, Ts, limits};
use headwater_oplog::{entry, write_time};
use headwater_point_in_time::plan::clock::{self, Bisection, Boundary, Doubt, Stamp};
use headwater_point_in_time::plan::{ContiguousRange, NotRestorable, Plan, Reason, Wanted, plan};
use headwater_protocol::admin::At;
use headwater_protocol::error::RequestError;
use headwater_store::oplog_store::OplogStore;
use tokio::time::{Instant, sleep};

use crate::eras::shards_at;
use crate::inventory::{inventory, shortened};
use crate::members::Members;
use crate::not_restorable::{mention_damage, not_restorable};
use crate::subject::Subject;

/// How long to wait for the next entry of an idle source. Every ten seconds it checks whether to write an empty entry,
/// and skips that if anything was written since the last check. So one comes within twenty seconds, and a little more.
const NEXT_ENTRY_TIMEOUT: Duration = Duration::from_secs(25);
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// The position that a time means.
#[derive(Clone, Copy, Debug)]
pub struct Resolved {
    /// The position.
    pub at: Ts,
    /// Why it may be the wrong one.
    pub doubt: Option<Doubt>,
}

/// The end of a second in one stretch of oplog.
#[derive(Clone, Copy)]
pub(crate) struct Located {
    incarnation: Incarnation,
    boundary: Boundary,
    doubt: Option<Doubt>,
}

impl Subject {
    /// Returns the doubt about a time, which must be restorable, and the point in time to plan with. For a cluster, that is its
    /// cluster time. A replica set keeps the time, since a position does not say which incarnation has it.
    pub fn resolve_time<'a>(&'a self, at: &'a At) -> BoxFuture<'a, Result<(At, Option<Doubt>), RequestError>> {
        Box::pin(async move {
            let At::WallClock(ms) = at else {
                return Ok((at.clone(), None));
            };

            match self {
                Subject::Set(set) => {
                    let (_, located) = plan_at_time(set, *ms).await?;
                    Ok((at.clone(), located.doubt))
                }
                Subject::Cluster(members) => {
                    let resolved = of_cluster(members, *ms).await?;
                    Ok((At::Position(resolved.at.into()), resolved.doubt))
                }
            }
        })
    }

    /// The position at which the second of a time ends, as the bound of a search or a hold. It need not be restorable.
    pub fn end_of_second(&self, ms: i64) -> BoxFuture<'_, Result<Resolved, RequestError>> {
        Box::pin(async move {
            let second = Wanted::second(ms.max(0)).unwrap_or(u32::MAX);
            let mut of_members = Vec::new();
            for set in self.sets() {
                let (_, ranges, _) = inventory(set).await?;
                of_members.extend(locate(set, &ranges, second).await?.pop());
            }

            let resolved = combine_members(&of_members);
            Ok(Resolved {
                at: resolved.at.max(Ts::end_of_second(second)),
                ..resolved
            })
        })
    }
}

/// The cluster time that a time means.
pub async fn of_cluster(members: &Members, ms: i64) -> Result<Resolved, RequestError> {
    // The shards cannot change after the last entry of the config servers within that second.
    let (config_plan, of_config) = plan_at_time(&members.config, ms).await?;
    let mut planning = Vec::new();
    for (shard, set) in shards_at(&members.config, &config_plan).await?.sets {
        planning.push(plan_at_time(members.backup_of(&shard, &set)?, ms).boxed());
    }

    let of_shards = members.concurrently(planning).await?;
    let mut of_members = vec![of_config];
    of_members.extend(of_shards.into_iter().map(|(_, located)| located));
    Ok(combine_members(&of_members))
}

fn combine_members(of_members: &[Located]) -> Resolved {
    let boundaries = Vec::from_iter(of_members.iter().map(|located| located.boundary));
    let (at, disagreement) = clock::of_members(&boundaries);
    let member_doubt = of_members.iter().find_map(|located| located.doubt);

    Resolved {
        at,
        doubt: disagreement.or(member_doubt),
    }
}

/// Chooses the image and the oplog for a time. A second is over only once a later entry is stored, so this waits for one.
pub(crate) async fn plan_at_time(set: &ReplicaSetContext, ms: i64) -> Result<(Plan, Located), RequestError> {
    let deadline = Instant::now() + NEXT_ENTRY_TIMEOUT;
    loop {
        let tip = current_tip(set).await?;
        let rejection = match plan_from_stored(set, ms).await? {
            Ok(planned) => return Ok(planned),
            Err(rejection) => rejection,
        };

        let is_too_early = matches!(rejection.reason, Reason::SecondNotOver(_));
        let has_begun = ms / 1000 <= set.ctx.now_ms() / 1000;
        let may_succeed = is_too_early && has_begun && wait_for_entry(set, tip, deadline).await?;
        if !may_succeed {
            return Err(mention_damage(set, not_restorable(rejection)));
        }
    }
}

/// Plans with the oplog that is stored by now. The inner error says why the time is not restorable; the outer is a failed read.
async fn plan_from_stored(
    set: &ReplicaSetContext,
    ms: i64,
) -> Result<Result<(Plan, Located), NotRestorable>, RequestError> {
    let (bases, ranges, current) = inventory(set).await?;
    let located = match Wanted::second(ms) {
        Some(second) => locate(set, &ranges, second).await?,
        None => Vec::new(),
    };

    let found = located
        .iter()
        .map(|located| (located.incarnation, located.boundary))
        .collect();
    let plan = match plan(&bases, &ranges, current, &Wanted::WallClock { ms, found }) {
        Ok(plan) => shortened(&set.ctx.control.state(), &set.id, plan),
        Err(rejection) => return Ok(Err(rejection)),
    };

    let chosen = located.into_iter().rfind(|located| located.boundary.last == plan.until);
    let chosen = chosen.ok_or_else(|| RequestError::internal("the plan for a time ends at another position"))?;
    Ok(Ok((plan, chosen)))
}

async fn current_tip(set: &ReplicaSetContext) -> Result<Option<Optime>, RequestError> {
    let (_, record) = set.record()?;
    set.tip(record.incarnation).await
}

/// Waits for an entry after `tip` as long as an agent streams, and returns whether one came.
async fn wait_for_entry(set: &ReplicaSetContext, tip: Option<Optime>, deadline: Instant) -> Result<bool, RequestError> {
    set.live_status.expect_entries();
    while set.live_status.last_report().is_streamed() && Instant::now() < deadline {
        if current_tip(set).await? != tip {
            return Ok(true);
        }
        sleep(LOOK_AGAIN_AFTER).await;
    }
    Ok(false)
}

/// Finds the end of a second in each stretch of oplog that began before it, the oldest first.
async fn locate(
    set: &ReplicaSetContext,
    ranges: &[ContiguousRange],
    second: u32,
) -> Result<Vec<Located>, RequestError> {
    let (_, record) = set.record()?;
    let now_s = Wanted::second(set.ctx.now_ms()).unwrap_or_default();
    let mut all = Vec::<Located>::new();

    for range in ranges {
        // After a clock was ahead, positions stay later than the times of their writes. So a stretch that begins after the second
        // may still have writes of it. That is searched only if no earlier stretch has the end of the second.
        let seems_later = range.start.ts.seconds() > second;
        if seems_later && all.iter().any(|located| located.boundary.next.is_some()) {
            continue;
        }

        let mut steps = record.clock_steps.clone();
        steps.retain(|step| step.incarnation == range.incarnation);
        let stretch = Stretch {
            oplog: set.oplog_to_read(range.incarnation).await?,
            range: *range,
            steps,
        };
        let located = stretch.locate(second, now_s).await?;
        if !seems_later || located.boundary.last > range.start.ts {
            all.push(located);
        }
    }
    Ok(all)
}

/// Oplog without a gap, and the steps of the clock in its incarnation.
struct Stretch {
    oplog: Arc<OplogStore>,
    range: ContiguousRange,
    steps: Vec<ClockStep>,
}

impl Stretch {
    async fn locate(&self, second: u32, now_s: u32) -> Result<Located, RequestError> {
        let start = Ts::end_of_second(second).max(self.range.start.ts);
        let mut boundary = self.bisect(second, start).await?;
        let mut doubt = None;

        // A clock that was set back may have shown the same second again.
        for back in self.steps_back() {
            if back.at > boundary.last && back.to_s <= second {
                let after = self.bisect(second, back.at).await?;
                let (chosen, further_doubt) = clock::choose(&self.steps, back, second, boundary, after);
                boundary = chosen;
                doubt = further_doubt.or(doubt);
            }
        }

        let ahead_s = self.seconds_in_the_future(boundary, now_s).await?;
        Ok(Located {
            incarnation: self.range.incarnation,
            boundary,
            doubt: doubt.or(clock::while_ahead(&self.steps, second, ahead_s)),
        })
    }

    fn steps_back(&self) -> impl Iterator<Item = &ClockStep> + Send {
        let tip = self.range.tip.ts;
        self.steps.iter().filter(move |step| step.is_back() && step.at <= tip)
    }

    /// Searches from `start` up to where the clock is next set back to that second, or before it.
    async fn bisect(&self, second: u32, start: Ts) -> Result<Boundary, RequestError> {
        let next_back = self.steps_back().find(|step| step.at > start && step.to_s <= second);
        let end = next_back.map_or(self.range.tip.ts, |step| Ts(step.at.0 - 1));

        let mut search = Bisection::new(second, start, end);
        while let Some(after) = search.wanted() {
            let (previous, entries) = self.slice_after(after).await?;
            search.take(previous, &entries);
        }
        Ok(search.boundary())
    }

    /// How far the entry after a boundary, or the newest one, is dated after the present.
    async fn seconds_in_the_future(&self, boundary: Boundary, now_s: u32) -> Result<u32, RequestError> {
        let tip = self.range.tip.ts;
        let may_be_ahead = tip.seconds().saturating_sub(now_s) > limits::CLOCK_STEP_FORWARD_S;
        if !may_be_ahead || tip == self.range.start.ts {
            return Ok(0);
        }

        let (_, newest) = self.slice_after(Ts(tip.0 - 1)).await?;
        let entries = boundary.next.iter().chain(newest.last());
        let latest_s = entries.map(|entry| entry.written_s).max();
        Ok(latest_s.unwrap_or_default().saturating_sub(now_s))
    }

    /// Reads the slice that has the entry after a position, and further ones while the last entry does not tell its time. Returns
    /// the position before them, and their entries.
    async fn slice_after(&self, after: Ts) -> Result<(Ts, Vec<Stamp>), RequestError> {
        let mut reader = self.oplog.read(Optime::new(after, i64::MAX));
        let mut previous = None;
        let mut entries = Vec::new();

        while let Some(slice) = reader.next().await? {
            previous = previous.or(Some(slice.header.previous.ts));
            for bytes in slice.entries(Ts::ZERO, Ts::MAX)? {
                let at = entry::position(&bytes).map_err(RequestError::internal)?.ts;
                entries.push((at, write_time::second(&bytes, at)));
            }

            let ends_with_a_time = entries.last().is_some_and(|(_, second)| second.is_some());
            if ends_with_a_time || slice.header.last >= self.range.tip {
                break;
            }
        }

        let previous =
            previous.ok_or_else(|| RequestError::internal(format!("the oplog ends at {after}, before its tip")))?;
        Ok((previous, clock::stamps(&entries)))
    }
}
