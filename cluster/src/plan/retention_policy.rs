//! Which snapshots stay, and which oplog between them. The first store and each copy use this planner.
//!
//! A snapshot stays until its expiry, which [`super::tiers`] or a user has set, and beyond that while a [`KeepReason`]
//! applies: for example, a user has marked it, or it is the last good one.
//!
//! The *base* of a period is the last snapshot before it, from which restores replay the oplog. With snapshots at 00:00 and 06:00
//! and a point-in-time window that begins at 04:00, the one of 00:00 stays even if it has expired, and so does all oplog after
//! it. The window spans all incarnations, and each has a base of its own. A hold keeps an earlier stretch of oplog in the same
//! way, and the oplog between such stretches may go.
//!
//! The point-in-time window and the ages of snapshots are measured from the newest data if that is behind the
//! [`super::expiry_time`]. So both stretch while a head lags, a source is silent or an initial sync runs. Snapshots of a stopped
//! deployment age by the expiry time alone.

use std::collections::BTreeSet;

use headwater_model::{Incarnation, KeepReason, Optime, SnapshotId, Ts};

use crate::records::holds::RetainedPeriod;

const HOUR_MS: i64 = 3_600_000;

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
    /// Whether a repair took effect with it, so that no earlier snapshot gives the points in time after it.
    pub is_repair: bool,
    /// Whether it lacks collections that its filter keeps.
    pub is_incomplete: bool,
    /// The last position to which it leads before a gap; its own if the oplog after it has expired. `None` below level 4.
    pub leads_to: Option<Optime>,
}

/// What happens to the snapshots and the oplog of one replica set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionPlan {
    /// Snapshots that stay, each with all reasons.
    pub kept: Vec<(SnapshotId, BTreeSet<KeepReason>)>,
    /// Snapshots to be removed.
    pub dropped: Vec<SnapshotId>,
    /// No restorable point in time needs oplog of the present incarnation before this position; `None`: all is needed.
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
            .extend(staying.map(|id| (id, BTreeSet::from([KeepReason::Trash]))));

        // An empty list of stretches means that no oplog may be removed.
        let needed = match (self.oplog_needed(), other.oplog_needed()) {
            (Some(own), Some(others)) => [own, others].concat(),
            _ => Vec::new(),
        };
        self.set_oplog_needed(needed);
    }

    /// The stretches of oplog that are needed; `None` if all is.
    fn oplog_needed(&self) -> Option<Vec<(Optime, Optime)>> {
        // A needed stretch ends where an unneeded one begins, and the next begins where that ends.
        let (ends, begins): (Vec<_>, Vec<_>) = self.oplog_unneeded.iter().copied().unzip();
        let begins = [self.oplog_needed_from?].into_iter().chain(begins);
        Some(begins.zip(ends.into_iter().chain([Optime::LAST])).collect())
    }

    /// Keeps these stretches, which may overlap, and gives up the oplog before and between them. Without any, all oplog stays.
    fn set_oplog_needed(&mut self, mut needed: Vec<(Optime, Optime)>) {
        needed.sort_unstable();
        self.oplog_needed_from = needed.first().map(|(from, _)| *from);
        self.oplog_unneeded = gaps_between(&needed);
    }
}

/// The position from which a head can be opened again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryImagePosition {
    /// The position of its recovery image.
    pub at: Optime,
    /// The position from which the oplog must be read to continue from it.
    pub replay_from: Optime,
}

/// What the planner knows of a replica set besides its snapshots.
#[derive(Clone, Debug)]
pub struct RetentionInputs {
    /// The present incarnation.
    pub incarnation: Incarnation,
    /// The ended incarnations whose oplog has not expired.
    pub ended: Vec<Incarnation>,
    /// The head; `None` during an initial sync.
    pub head: Option<RecoveryImagePosition>,
    /// The position of the newest data: that of the head, or else of the newest snapshot.
    pub newest: Option<Optime>,
    /// Whether the backup is kept current: its deployment is not stopped, and it is no removed shard.
    pub follows: bool,
    /// Whether a repair also stays for the oplog before the point-in-time window, as it does from level 6 on.
    pub keeps_repairs_by_reach: bool,
}

impl RetentionInputs {
    /// The end of the second of the newest data, or `now_ms` if that is earlier.
    fn newest_ms(&self, now_ms: i64) -> i64 {
        self.newest.map_or(now_ms, |at| now_ms.min(seconds(at) * 1000 + 999))
    }

    /// The time by which snapshots age.
    pub(crate) fn retention_now_ms(&self, now_ms: i64) -> i64 {
        if self.follows { self.newest_ms(now_ms) } else { now_ms }
    }
}

/// The latest snapshot from which every point in time from `from_ms` on can be restored. If there is none, the earliest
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
pub fn plan(
    inputs: &RetentionInputs,
    window_hours: u32,
    snapshots: &[CompletedSnapshot],
    holds: &[RetainedPeriod],
    now_ms: i64,
) -> RetentionPlan {
    let window_start_ms = inputs
        .newest_ms(now_ms)
        .saturating_sub(i64::from(window_hours) * HOUR_MS);
    let retention_now_ms = inputs.retention_now_ms(now_ms);
    let bases = window_bases(inputs, snapshots, window_start_ms);

    let is_held = |snapshot: &CompletedSnapshot| holds.iter().any(|hold| seconds(snapshot.at) * 1000 <= hold.to_ms);
    let by_age = |a: &&CompletedSnapshot, b: &&CompletedSnapshot| {
        (a.incarnation, a.at, &a.id).cmp(&(b.incarnation, b.at, &b.id))
    };
    let last_good = snapshots
        .iter()
        .filter(|snapshot| !snapshot.is_incomplete)
        .max_by(by_age);
    let newest = snapshots.iter().max_by(by_age);

    let mut plan = RetentionPlan::default();
    for snapshot in snapshots {
        let is_same = |other: Option<&CompletedSnapshot>| other.is_some_and(|other| other.id == snapshot.id);
        let reasons = [
            (KeepReason::Keep, snapshot.keep),
            (
                KeepReason::NotExpired,
                snapshot.expires_ms.is_none_or(|until| until > retention_now_ms),
            ),
            (KeepReason::Window, bases.iter().any(|base| is_same(Some(base)))),
            (
                KeepReason::Repair,
                snapshot.is_repair && is_repair_needed(inputs, snapshot, snapshots, &bases),
            ),
            (KeepReason::LastGood, is_same(last_good)),
            (KeepReason::Newest, snapshot.is_incomplete && is_same(newest)),
            (KeepReason::InUse, snapshot.in_use),
            (KeepReason::Hold, is_held(snapshot)),
        ];
        let reasons: BTreeSet<KeepReason> = reasons
            .into_iter()
            .filter(|(_, applies)| *applies)
            .map(|(reason, _)| reason)
            .collect();

        if reasons.is_empty() {
            plan.dropped.push(snapshot.id.clone());
        } else {
            plan.kept.push((snapshot.id.clone(), reasons));
        }
    }

    let base = base_of(of_incarnation(snapshots, inputs.incarnation), window_start_ms);
    if let Some(base) = base
        && let Some(head) = inputs.head
    {
        let held = holds
            .iter()
            .filter_map(|hold| held_oplog(snapshots, inputs.incarnation, hold));
        let window = (base.replay_from.min(head.replay_from), Optime::LAST);
        plan.set_oplog_needed(held.chain([window]).collect());
    }
    plan
}

/// Whether a restore could replay past a repair if its snapshot were gone, and so lack what the repair brought. The bases of the
/// window are not enough: an ended incarnation keeps older oplog, which is still offered, and a user may make the window longer.
fn is_repair_needed(
    inputs: &RetentionInputs,
    repair: &CompletedSnapshot,
    snapshots: &[CompletedSnapshot],
    bases: &[&CompletedSnapshot],
) -> bool {
    let is_earlier = |other: &CompletedSnapshot| other.incarnation == repair.incarnation && other.at < repair.at;
    let leads_to_repair = |other: &CompletedSnapshot| is_earlier(other) && other.leads_to >= Some(repair.at);

    let follows_base = bases.iter().copied().any(is_earlier);
    let is_reached = inputs.keeps_repairs_by_reach && snapshots.iter().any(leads_to_repair);
    follows_base || is_reached
}

fn of_incarnation(
    snapshots: &[CompletedSnapshot],
    incarnation: Incarnation,
) -> impl Iterator<Item = &CompletedSnapshot> + Clone {
    snapshots
        .iter()
        .filter(move |snapshot| snapshot.incarnation == incarnation)
}

/// The snapshots with which restores within the point-in-time window begin: at least one for each incarnation.
fn window_bases<'a>(
    inputs: &RetentionInputs,
    snapshots: &'a [CompletedSnapshot],
    window_start_ms: i64,
) -> Vec<&'a CompletedSnapshot> {
    let mut bases = Vec::new();
    for incarnation in inputs.ended.iter().chain([&inputs.incarnation]) {
        bases.extend(base_of(of_incarnation(snapshots, *incarnation), window_start_ms));
    }

    // After the window was made longer, it may reach back beyond expired oplog. Then each stretch that is left needs a base.
    let stretches: BTreeSet<(Incarnation, Optime)> = snapshots
        .iter()
        .filter_map(|snapshot| Some((snapshot.incarnation, snapshot.leads_to?)))
        .filter(|(_, end)| seconds(*end) * 1000 + 999 >= window_start_ms)
        .collect();
    for (incarnation, end) in stretches {
        let within = of_incarnation(snapshots, incarnation).filter(|snapshot| snapshot.leads_to == Some(end));
        bases.extend(base_of(within, window_start_ms));
    }
    bases
}

/// The stretch of an incarnation's oplog that a hold needs; `None` if the hold ends before the first snapshot.
fn held_oplog(
    snapshots: &[CompletedSnapshot],
    incarnation: Incarnation,
    hold: &RetainedPeriod,
) -> Option<(Optime, Optime)> {
    let before = of_incarnation(snapshots, incarnation).filter(|snapshot| seconds(snapshot.at) * 1000 <= hold.to_ms);
    let base = base_of(before, hold.from_ms)?;

    let last_second = u32::try_from(hold.to_ms / 1000).unwrap_or(u32::MAX);
    Some((base.replay_from, Optime::new(Ts::new(last_second, u32::MAX), i64::MAX)))
}

/// The gaps between stretches that are sorted by their first position.
fn gaps_between(stretches: &[(Optime, Optime)]) -> Vec<(Optime, Optime)> {
    let mut gaps = Vec::new();
    let mut end: Option<Optime> = None;
    for (from, until) in stretches {
        if let Some(end) = end
            && end < *from
        {
            gaps.push((end, *from));
        }
        end = end.max(Some(*until));
    }
    gaps
}

fn seconds(at: Optime) -> i64 {
    i64::from(at.ts.seconds())
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::plan::tiers::{Candidate, assign};
    use crate::records::retention::Retention;

    fn ms(text: &str) -> i64 {
        text.parse::<Timestamp>().unwrap().as_millisecond()
    }

    fn at(ms: i64) -> Optime {
        Optime {
            ts: Ts::new((ms / 1000) as u32, 1),
            term: 1,
        }
    }

    fn head(at: Optime) -> RecoveryImagePosition {
        RecoveryImagePosition { at, replay_from: at }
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
            is_incomplete: false,
            leads_to: None,
        }
    }

    fn backup(head: Option<RecoveryImagePosition>) -> RetentionInputs {
        RetentionInputs {
            incarnation: Incarnation(1),
            ended: Vec::new(),
            head,
            newest: head.map(|head| head.at),
            follows: true,
            keeps_repairs_by_reach: true,
        }
    }

    fn default_plan(
        snapshots: &[CompletedSnapshot],
        head: Option<RecoveryImagePosition>,
        now_ms: i64,
    ) -> RetentionPlan {
        plan(&backup(head), 24, snapshots, &[], now_ms)
    }

    /// Takes snapshots at an interval, and returns the ages of those that are left at the end, newest first, in whole
    /// hours.
    fn ages(retention: &Retention, interval_ms: i64, snapshots: i64) -> Vec<i64> {
        let start = ms("2024-01-01T00:00:00Z");
        let mut there: Vec<CompletedSnapshot> = Vec::new();
        let mut now = start;
        for _ in 0..snapshots {
            let scheduled = |completed_ms| Candidate {
                completed_ms,
                is_scheduled: true,
                ..Candidate::default()
            };
            let others = Vec::from_iter(there.iter().map(|s| scheduled(seconds(s.at) * 1000)));
            there.push(held(now, Some(assign(retention, &scheduled(now), &others).end_ms)));
            let plan = default_plan(&there, None, now);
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
                (id(0), vec![KeepReason::Keep]),
                (id(2), vec![KeepReason::InUse]),
                (id(4), vec![KeepReason::Window]),
                (id(6), vec![KeepReason::LastGood]),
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
            let backup = RetentionInputs {
                follows,
                ..backup(Some(head(at(today))))
            };
            plan(&backup, 24, &snapshots, &[], now).dropped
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
