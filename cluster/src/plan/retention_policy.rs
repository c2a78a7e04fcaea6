//! How long snapshots are kept, and the oplog between them.
//!
//! When a scheduled snapshot completes, the policy of that moment gives it its tiers and its expiry, once. Every
//! snapshot is *base*; the first of a UTC day is also *daily*, the first of a week (from Monday) *weekly*, the first of
//! a month *monthly*. It expires when the last of its tiers ends. So a change of the policy never deletes what exists.
//! A snapshot stays beyond its expiry while a [`Reason`] applies: for example, a user has marked it, or it is the last
//! good one.
//!
//! Snapshots on demand get no tier but *base*. They stay as long as every snapshot does, unless a user sets another
//! expiry.
//!
//! The point-in-time window and the ages of snapshots are measured from the head's position if that is behind the
//! clock. So both stretch while a head lags or a source is silent, and a clock that was set forward removes nothing.
//! Snapshots of a stopped deployment age by the clock.

use std::collections::BTreeSet;

use headwater_model::{Incarnation, Optime, SnapshotId, Ts};
use jiff::civil::{Date, Weekday};
use jiff::tz::Offset;
use jiff::{Span, Timestamp};

use crate::records::holds::Kept;
use crate::records::retention::{Retention, Tier};

const DAY_MS: i64 = 86_400_000;
const HOUR_MS: i64 = 3_600_000;

/// The tiers and the expiry that a snapshot gets when it completes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetentionTags {
    /// Its tiers.
    pub tiers: BTreeSet<Tier>,
    /// When it expires, milliseconds since 1970.
    pub expires_ms: i64,
}

impl RetentionTags {
    /// The stamp of a snapshot outside the schedule: the base tier only.
    pub fn base_only(retention: &Retention, completed_ms: i64) -> RetentionTags {
        RetentionTags {
            tiers: BTreeSet::from([Tier::Base]),
            expires_ms: completed_ms.saturating_add(i64::from(retention.snapshot_retention_days) * DAY_MS),
        }
    }
}

/// A complete snapshot, as the policy needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompletedSnapshot {
    /// Its id.
    pub id: SnapshotId,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The position that it shows.
    pub at: Optime,
    /// The position from which the oplog must be read to continue from it.
    pub replay_from: Optime,
    /// When it expires; `None`: never.
    pub expires_ms: Option<i64>,
    /// Whether a user marked it to be kept beyond its expiry.
    pub keep: bool,
    /// Whether a running restore reads it.
    pub in_use: bool,
    /// Whether a repair took effect with it, so that no earlier snapshot gives the instants after it.
    pub is_repair: bool,
}

/// Why a snapshot stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// A user marked it to be kept.
    Keep,
    /// It has not expired.
    NotExpired,
    /// Restores to the first instants of the point-in-time window begin with it.
    Window,
    /// It is the last good one of its replica set.
    LastGood,
    /// A restore reads it.
    InUse,
    /// A hold keeps it until a user releases the hold.
    Hold,
    /// Restores to the instants after a repair within the point-in-time window begin with it.
    Repair,
    /// It would stay but for a deletion that waits in the trash.
    Trash,
    /// A second copy does not have it yet.
    Copy,
}

/// What happens to the snapshots and the oplog of one replica set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionPlan {
    /// Snapshots that stay, each with all reasons.
    pub kept: Vec<(SnapshotId, BTreeSet<Reason>)>,
    /// Snapshots to be removed.
    pub dropped: Vec<SnapshotId>,
    /// No restorable instant needs oplog of the present incarnation before this position; `None`: all is needed.
    pub oplog_needed_from: Option<Optime>,
    /// Oplog of the present incarnation that is not needed although earlier oplog is: it lies between what a hold keeps
    /// and what the point-in-time window needs. Each stretch begins after its first position and ends with its second.
    pub oplog_unneeded: Vec<(Optime, Optime)>,
}

impl RetentionPlan {
    /// Also keeps what `other` keeps, which is the plan without the deletions in the trash.
    pub(crate) fn keep_for_trash(&mut self, other: &RetentionPlan) {
        let staying = self.dropped.extract_if(.., |id| !other.dropped.contains(id));
        self.kept
            .extend(staying.map(|id| (id, BTreeSet::from([Reason::Trash]))));
        let both = self.oplog_needed().zip(other.oplog_needed());
        self.need_oplog(both.map(|(own, others)| [own, others].concat()).unwrap_or_default());
    }

    /// The stretches of oplog that are needed; `None` if all is.
    fn oplog_needed(&self) -> Option<Vec<(Optime, Optime)>> {
        let (ends, begins): (Vec<_>, Vec<_>) = self.oplog_unneeded.iter().copied().unzip();
        let begins = [self.oplog_needed_from?].into_iter().chain(begins);
        Some(begins.zip(ends.into_iter().chain([Optime::LAST])).collect())
    }

    fn need_oplog(&mut self, mut needed: Vec<(Optime, Optime)>) {
        needed.sort_unstable();
        self.oplog_needed_from = needed.first().map(|(from, _)| *from);
        self.oplog_unneeded = between(&needed);
    }
}

/// The UTC date of an instant.
fn date(ms: i64) -> Date {
    let at = Timestamp::from_millisecond(ms).unwrap_or(Timestamp::UNIX_EPOCH);
    Offset::UTC.to_datetime(at).date()
}

fn week(date: Date) -> Date {
    let since_monday = date.weekday().since(Weekday::Monday);
    date.saturating_sub(Span::new().days(since_monday))
}

/// Stamps a snapshot that completes at `completed_ms`; `earlier` are the times at which the other scheduled snapshots
/// of the replica set completed, without those that were removed.
pub fn stamp(retention: &Retention, earlier: impl IntoIterator<Item = i64>, completed_ms: i64) -> RetentionTags {
    let today = date(completed_ms);
    let (mut first_of_day, mut first_of_week, mut first_of_month) = (true, true, true);
    for other in earlier.into_iter().filter(|other| *other <= completed_ms).map(date) {
        first_of_day &= other != today;
        first_of_week &= week(other) != week(today);
        first_of_month &= other.first_of_month() != today.first_of_month();
    }
    let days = |count: u32| completed_ms.saturating_add(i64::from(count) * DAY_MS);
    let months = Span::new().try_months(retention.monthly_snapshot_retention_months);
    let months_later = months.map_or(Date::MAX, |months| today.saturating_add(months));
    let in_days = i64::from(today.until(months_later).map_or(i32::MAX, |span| span.get_days()));
    let tiers = [
        (Tier::Base, true, days(retention.snapshot_retention_days)),
        (Tier::Daily, first_of_day, days(retention.daily_snapshot_retention_days)),
        (
            Tier::Weekly,
            first_of_week,
            days(retention.weekly_snapshot_retention_weeks.saturating_mul(7)),
        ),
        (
            Tier::Monthly,
            first_of_month,
            completed_ms.saturating_add(in_days * DAY_MS),
        ),
    ];
    let given = tiers
        .into_iter()
        .filter(|(tier, first, until)| *first && (*tier == Tier::Base || *until > completed_ms));
    let (tiers, ends): (BTreeSet<Tier>, Vec<i64>) = given.map(|(tier, _, until)| (tier, until)).unzip();
    RetentionTags {
        tiers,
        expires_ms: ends.into_iter().max().unwrap_or(completed_ms),
    }
}

/// The position from which a head can be opened again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadAt {
    /// The position of its recovery image.
    pub at: Optime,
    /// The position from which the oplog must be read to continue from it.
    pub replay_from: Optime,
    /// Whether it follows its source, and was not stopped.
    pub follows: bool,
}

impl HeadAt {
    /// The end of the second that the head shows, or `now_ms` if that is earlier.
    fn newest_ms(self, now_ms: i64) -> i64 {
        now_ms.min(seconds(self.at) * 1000 + 999)
    }
}

/// The time by which snapshots age. While the head follows its source, a clock that was set forward removes nothing.
pub(crate) fn today_ms(head: Option<HeadAt>, now_ms: i64) -> i64 {
    head.filter(|head| head.follows)
        .map_or(now_ms, |head| head.newest_ms(now_ms))
}

/// The latest snapshot from which every instant from `from_ms` on can be restored. If there is none, the earliest
/// snapshot, since everything that exists is later.
fn base_of<'a>(
    snapshots: impl Iterator<Item = &'a CompletedSnapshot> + Clone,
    from_ms: i64,
) -> Option<&'a CompletedSnapshot> {
    let by_optime = |a: &&CompletedSnapshot, b: &&CompletedSnapshot| a.at.cmp(&b.at);
    let before = snapshots
        .clone()
        .filter(|snapshot| seconds(snapshot.at) * 1000 <= from_ms);
    before.max_by(by_optime).or_else(|| snapshots.min_by(by_optime))
}

/// Decides what stays. While there is no head, all oplog stays.
///
/// The window is measured from the head's position if that is earlier than the clock, and so are ages while the head
/// follows its source; the module says why.
pub fn plan(
    retention: &Retention,
    held: &[CompletedSnapshot],
    holds: &[Kept],
    incarnation: Incarnation,
    head: Option<HeadAt>,
    now_ms: i64,
) -> RetentionPlan {
    let newest_ms = head.map_or(now_ms, |head| head.newest_ms(now_ms));
    let window_ms = newest_ms.saturating_sub(i64::from(retention.point_in_time_window_hours) * HOUR_MS);
    let today_ms = today_ms(head, now_ms);
    let of_incarnation = || held.iter().filter(|snapshot| snapshot.incarnation == incarnation);
    let base = base_of(of_incarnation(), window_ms);
    let is_held = |snapshot: &CompletedSnapshot| holds.iter().any(|hold| seconds(snapshot.at) * 1000 <= hold.to_ms);
    let last_good = held
        .iter()
        .max_by_key(|snapshot| (snapshot.incarnation, snapshot.at, &snapshot.id));
    let mut plan = RetentionPlan::default();
    for snapshot in held {
        let is = |other: Option<&CompletedSnapshot>| other.is_some_and(|other| other.id == snapshot.id);
        let is_after = |other: &CompletedSnapshot| other.incarnation == snapshot.incarnation && other.at < snapshot.at;
        let reasons = [
            (Reason::Keep, snapshot.keep),
            (
                Reason::NotExpired,
                snapshot.expires_ms.is_none_or(|until| until > today_ms),
            ),
            (Reason::Window, is(base)),
            (Reason::Repair, snapshot.is_repair && base.is_some_and(is_after)),
            (Reason::LastGood, is(last_good)),
            (Reason::InUse, snapshot.in_use),
            (Reason::Hold, is_held(snapshot)),
        ];
        let reasons: BTreeSet<Reason> = reasons
            .into_iter()
            .filter(|(_, holds)| *holds)
            .map(|(reason, _)| reason)
            .collect();
        if reasons.is_empty() {
            plan.dropped.push(snapshot.id.clone());
        } else {
            plan.kept.push((snapshot.id.clone(), reasons));
        }
    }
    if let (Some(base), Some(head)) = (base, head) {
        // A hold on an instant before this incarnation needs nothing of its oplog.
        let held = holds.iter().filter_map(|hold| {
            let before = of_incarnation().filter(|snapshot| seconds(snapshot.at) * 1000 <= hold.to_ms);
            let base = base_of(before, hold.from_ms)?;
            let last_second = u32::try_from(hold.to_ms / 1000).unwrap_or(u32::MAX);
            Some((base.replay_from, Optime::new(Ts::new(last_second, u32::MAX), i64::MAX)))
        });
        let window = (base.replay_from.min(head.replay_from), Optime::LAST);
        plan.need_oplog(held.chain([window]).collect());
    }
    plan
}

/// The gaps between stretches that are sorted by their begin.
fn between(stretches: &[(Optime, Optime)]) -> Vec<(Optime, Optime)> {
    let mut gaps = Vec::new();
    let mut end: Option<Optime> = None;
    for (from, until) in stretches {
        gaps.extend(end.filter(|end| end < from).map(|end| (end, *from)));
        end = end.max(Some(*until));
    }
    gaps
}

fn seconds(at: Optime) -> i64 {
    i64::from(at.ts.seconds())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(text: &str) -> i64 {
        text.parse::<Timestamp>().unwrap().as_millisecond()
    }

    fn at(ms: i64) -> Optime {
        Optime {
            ts: Ts::new((ms / 1000) as u32, 1),
            term: 1,
        }
    }

    fn head(at: Optime) -> HeadAt {
        HeadAt {
            at,
            replay_from: at,
            follows: true,
        }
    }

    fn held(completed_ms: i64, expires_ms: Option<i64>) -> CompletedSnapshot {
        CompletedSnapshot {
            id: SnapshotId::new(&format!("s{completed_ms}")).unwrap(),
            incarnation: Incarnation(1),
            at: at(completed_ms),
            replay_from: at(completed_ms - 60_000),
            expires_ms,
            keep: false,
            in_use: false,
            is_repair: false,
        }
    }

    fn default_plan(snapshots: &[CompletedSnapshot], head: Option<HeadAt>, now_ms: i64) -> RetentionPlan {
        plan(&Retention::default(), snapshots, &[], Incarnation(1), head, now_ms)
    }

    /// Takes snapshots at an interval, and returns the ages of those that are left at the end, newest first, in whole
    /// hours.
    fn ages(retention: &Retention, interval_ms: i64, snapshots: i64) -> Vec<i64> {
        let start = ms("2024-01-01T00:00:00Z");
        let mut there: Vec<CompletedSnapshot> = Vec::new();
        let mut now = start;
        for _ in 0..snapshots {
            let stamp = stamp(retention, there.iter().map(|s| seconds(s.at) * 1000), now);
            there.push(held(now, Some(stamp.expires_ms)));
            let plan = plan(retention, &there, &[], Incarnation(1), None, now);
            there.retain(|snapshot| !plan.dropped.contains(&snapshot.id));
            now += interval_ms;
        }
        let end = now - interval_ms;
        there
            .iter()
            .rev()
            .map(|s| (end - seconds(s.at) * 1000) / HOUR_MS)
            .collect()
    }

    #[test]
    fn after_years_the_default_policy_keeps_what_its_names_say() {
        let ages = ages(&Retention::default(), 6 * HOUR_MS, 4 * 365 * 3);
        let base = ages.iter().filter(|age| **age < 48).count();
        assert_eq!(base, 8, "two days of every six hours");
        let within = |from: i64, to: i64| ages.iter().filter(|age| (from * 24..to * 24).contains(*age)).count();
        assert_eq!(within(2, 7), 5, "then one a day");
        assert!((3..=4).contains(&within(7, 29)), "then one a week: {ages:?}");
        assert!((12..=13).contains(&within(29, 400)), "then one a month: {ages:?}");
        assert_eq!(within(400, 4000), 0);
    }

    #[test]
    fn the_first_of_a_period_is_promoted() {
        // 2026-03-01 is a Sunday.
        let table = [
            (
                "2026-03-01T00:05:00Z",
                vec!["2026-02-28T23:55:00Z"],
                vec![Tier::Base, Tier::Daily, Tier::Monthly],
            ),
            ("2026-03-01T06:05:00Z", vec!["2026-03-01T00:05:00Z"], vec![Tier::Base]),
            (
                "2026-03-02T00:05:00Z",
                vec!["2026-03-01T18:05:00Z"],
                vec![Tier::Base, Tier::Daily, Tier::Weekly],
            ),
            (
                "2026-03-02T00:05:00Z",
                vec![],
                vec![Tier::Base, Tier::Daily, Tier::Weekly, Tier::Monthly],
            ),
        ];
        for (completed, earlier, tiers) in table {
            let stamp = stamp(&Retention::default(), earlier.into_iter().map(ms), ms(completed));
            assert_eq!(stamp.tiers.into_iter().collect::<Vec<_>>(), tiers, "{completed}");
        }
    }

    #[test]
    fn a_month_is_one_of_the_calendar() {
        let retention = Retention {
            monthly_snapshot_retention_months: 1,
            ..Retention::default()
        };
        let stamp = stamp(&retention, [], ms("2026-01-31T10:00:00Z"));
        assert_eq!(stamp.expires_ms, ms("2026-02-28T10:00:00Z"));
    }

    #[test]
    fn tiers_that_are_off_promote_nothing() {
        let retention = Retention {
            daily_snapshot_retention_days: 0,
            weekly_snapshot_retention_weeks: 0,
            monthly_snapshot_retention_months: 0,
            ..Retention::default()
        };
        let stamp = stamp(&retention, [], ms("2026-01-31T10:00:00Z"));
        assert_eq!(stamp.tiers, BTreeSet::from([Tier::Base]));
        assert_eq!(stamp.expires_ms, ms("2026-02-02T10:00:00Z"));
    }

    #[test]
    fn the_last_good_the_kept_the_used_and_the_base_of_the_window_outlive_their_expiry() {
        let now = ms("2026-03-10T00:00:00Z");
        let hours_ago = |hours: i64| now - hours * HOUR_MS;
        let mut snapshots: Vec<CompletedSnapshot> = [100, 60, 50, 40, 30, 20, 10]
            .into_iter()
            .map(|hours| held(hours_ago(hours), Some(hours_ago(1))))
            .collect();
        snapshots[0].keep = true;
        snapshots[2].in_use = true;
        let plan = default_plan(&snapshots, Some(head(at(hours_ago(1)))), now);
        let kept: Vec<_> = plan
            .kept
            .iter()
            .map(|(id, reasons)| (id.clone(), reasons.iter().copied().collect::<Vec<_>>()))
            .collect();
        let id = |index: usize| snapshots[index].id.clone();
        assert_eq!(
            kept,
            [
                (id(0), vec![Reason::Keep]),
                (id(2), vec![Reason::InUse]),
                (id(4), vec![Reason::Window]),
                (id(6), vec![Reason::LastGood]),
            ]
        );
        assert_eq!(plan.dropped, [id(1), id(3), id(5)]);
        assert_eq!(plan.oplog_needed_from, Some(snapshots[4].replay_from));
    }

    #[test]
    fn a_clock_that_was_set_forward_expires_nothing_while_the_head_follows_its_source() {
        let today = ms("2026-03-10T00:00:00Z");
        let next_year = ms("2027-03-10T00:00:00Z");
        let snapshots: Vec<CompletedSnapshot> = [60, 40, 20, 10]
            .map(|hours| held(today - hours * HOUR_MS, Some(today + HOUR_MS)))
            .into();
        let dropped = |follows, now| {
            let head = HeadAt {
                follows,
                ..head(at(today))
            };
            default_plan(&snapshots, Some(head), now).dropped
        };
        assert_eq!(dropped(true, next_year), []);
        assert_eq!(
            dropped(false, next_year).len(),
            2,
            "what is stopped grows old by the clock"
        );
    }

    #[test]
    fn the_oplog_is_kept_for_a_head_that_lags_and_whole_while_there_is_none() {
        let now = ms("2026-03-10T00:00:00Z");
        let snapshots = [held(now - 30 * HOUR_MS, None), held(now - HOUR_MS, None)];
        let needed = |head| default_plan(&snapshots, head, now).oplog_needed_from;
        let lagging = at(now - 90 * HOUR_MS);
        assert_eq!(needed(Some(head(lagging))), Some(lagging));
        assert_eq!(needed(None), None);
        let none = default_plan(&[], Some(head(lagging)), now);
        assert_eq!(
            none.oplog_needed_from, None,
            "without a snapshot every entry may be needed"
        );
    }

    #[test]
    fn the_last_good_snapshot_of_an_older_incarnation_expires_once_the_new_one_has_one() {
        let now = ms("2026-03-10T00:00:00Z");
        let mut old = held(now - 90 * HOUR_MS, Some(now - HOUR_MS));
        old.incarnation = Incarnation(0);
        let alone = default_plan(std::slice::from_ref(&old), None, now);
        assert_eq!(alone.dropped, []);
        let new = held(now - HOUR_MS, None);
        let both = default_plan(&[old.clone(), new], None, now);
        assert_eq!(both.dropped, [old.id]);
    }
}
