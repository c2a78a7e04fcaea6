//! Which tiers a snapshot gets when it completes, and so when it expires.
//!
//! Every snapshot is *base*. The first scheduled one of a UTC day is also *daily*, the first of a week (from Monday) *weekly*,
//! the first of a month *monthly*, the first of a year *yearly*. It expires when the last of its tiers ends, by the
//! policy of that moment. So a change of the policy never deletes what exists.
//!
//! A snapshot that lacks collections has a long tier only until its period has a better one, which then takes that tier over.

use std::collections::{BTreeMap, BTreeSet};

use headwater_model::{ReplicaSetId, SnapshotId};
use jiff::civil::{Date, Weekday};
use jiff::tz::Offset;
use jiff::{Span, Timestamp};

use crate::records::retention::{DAY_MS, Retention, Tier};
use crate::records::snapshots::{REPAIR, Snapshot};
use crate::state::State;

/// All tiers but the base tier. Each has one snapshot in a period: a day, a week, a month or a year.
const LONG_TIERS: [Tier; 4] = [Tier::Daily, Tier::Weekly, Tier::Monthly, Tier::Yearly];

/// The tiers of a snapshot, and when the last of them ends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionTags {
    /// Its tiers.
    pub tiers: BTreeSet<Tier>,
    /// Milliseconds since 1970.
    pub end_ms: i64,
}

/// A snapshot, or all snapshots of a checkpoint.
#[derive(Clone, Debug, Default)]
pub struct Candidate {
    /// When it completed.
    pub completed_ms: i64,
    /// Whether it belongs to the schedule.
    pub is_scheduled: bool,
    /// Whether a repair or a copy of collections ended with it.
    pub is_repair: bool,
    /// Whether it is a checkpoint.
    pub is_checkpoint: bool,
    /// The number of collections that it lacks.
    pub missing: u64,
    /// The tiers that it has so far.
    pub tags: RetentionTags,
}

impl Candidate {
    fn of<'a>(mut members: impl Iterator<Item = &'a Snapshot>) -> Option<Candidate> {
        let first = members.next()?;
        Some(Candidate {
            completed_ms: first.completed_ms?,
            is_scheduled: first.is_scheduled(),
            is_repair: first.reason == REPAIR,
            is_checkpoint: first.checkpoint.is_some(),
            missing: members
                .map(Snapshot::missing)
                .fold(first.missing(), u64::saturating_add),
            tags: RetentionTags {
                tiers: first.tiers.clone(),
                end_ms: first.tiers_end_ms.or(first.expires_ms).unwrap_or(i64::MAX),
            },
        })
    }
}

/// The UTC date of a time.
fn date(ms: i64) -> Date {
    let at = Timestamp::from_millisecond(ms).unwrap_or(Timestamp::UNIX_EPOCH);
    Offset::UTC.to_datetime(at).date()
}

/// The first day of the period in which a tier has one snapshot.
fn period(tier: Tier, ms: i64) -> Date {
    let date = date(ms);
    match tier {
        Tier::Base | Tier::Daily => date,
        Tier::Weekly => date.saturating_sub(Span::new().days(date.weekday().since(Weekday::Monday))),
        Tier::Monthly => date.first_of_month(),
        Tier::Yearly => date.first_of_year(),
    }
}

/// When a tier ends for a snapshot that completed at `completed_ms`. A tier that the policy turns off ends at that very time.
pub(super) fn end_ms(retention: &Retention, tier: Tier, completed_ms: i64) -> i64 {
    let days_of_months = |months: u32| {
        let today = date(completed_ms);
        let later = Span::new()
            .try_months(months)
            .map_or(Date::MAX, |months| today.saturating_add(months));
        i64::from(today.until(later).map_or(i32::MAX, |span| span.get_days()))
    };

    let days = match tier {
        Tier::Base => i64::from(retention.snapshot_retention_days),
        Tier::Daily => i64::from(retention.daily_snapshot_retention_days),
        Tier::Weekly => i64::from(retention.weekly_snapshot_retention_weeks.saturating_mul(7)),
        Tier::Monthly => days_of_months(retention.monthly_snapshot_retention_months),
        Tier::Yearly => days_of_months(retention.yearly_snapshot_retention_years.saturating_mul(12)),
    };
    completed_ms.saturating_add(days * DAY_MS)
}

/// The base tier, and those of the `long` ones that the policy has.
fn tags_with(retention: &Retention, long: impl Iterator<Item = Tier>, completed_ms: i64) -> RetentionTags {
    let end = |tier: &Tier| end_ms(retention, *tier, completed_ms);
    let tiers = BTreeSet::from_iter(long.filter(|tier| end(tier) > completed_ms).chain([Tier::Base]));
    RetentionTags {
        end_ms: tiers.iter().map(end).max().unwrap_or(completed_ms),
        tiers,
    }
}

/// The tags of a snapshot that completes, given the others of its replica set.
pub fn assign(retention: &Retention, new: &Candidate, others: &[Candidate]) -> RetentionTags {
    let gets = |tier: &Tier| {
        let own_period = period(*tier, new.completed_ms);
        // The rivals are the earlier snapshots of the same period that have this tier, or could have got it.
        let mut rivals = others.iter().filter(|other| {
            // Someone who turns the yearly tier on in February must not wait for January.
            let competes = (other.is_scheduled && *tier != Tier::Yearly) || other.tags.tiers.contains(tier);
            competes && other.completed_ms <= new.completed_ms && period(*tier, other.completed_ms) == own_period
        });

        // If a nightly job makes a collection that must be copied, the scheduled snapshot may lack it every day. So the snapshot
        // with which that copy ends may take the tier over.
        let may_have_it = new.is_scheduled || (new.is_repair && rivals.clone().any(|other| replaces(new, other)));
        // Without rivals it is the first of its period. Otherwise it must lack fewer collections than each of them.
        may_have_it && rivals.all(|other| other.missing > new.missing)
    };

    tags_with(retention, LONG_TIERS.into_iter().filter(gets), new.completed_ms)
}

/// Whether `new` lacks fewer collections than `other`, and is of the same kind: one member's snapshot cannot replace a
/// checkpoint.
fn replaces(new: &Candidate, other: &Candidate) -> bool {
    other.missing > new.missing && other.is_checkpoint == new.is_checkpoint
}

/// The tags that are left to another snapshot once `new` is tagged; `None` if they stay. It gives up a tier only to one that
/// stays at least as long, which a shorter policy may prevent.
pub fn superseded(retention: &Retention, new: &Candidate, other: &Candidate) -> Option<RetentionTags> {
    if !replaces(new, other) || new.tags.end_ms < other.tags.end_ms {
        return None;
    }

    let is_taken = |tier: &Tier| {
        new.tags.tiers.contains(tier) && period(*tier, new.completed_ms) == period(*tier, other.completed_ms)
    };
    let (taken, left): (Vec<_>, Vec<_>) = LONG_TIERS
        .into_iter()
        .filter(|tier| other.tags.tiers.contains(tier))
        .partition(is_taken);
    if taken.is_empty() {
        return None;
    }

    let tags = tags_with(retention, left.into_iter(), other.completed_ms);
    Some(RetentionTags {
        end_ms: tags.end_ms.min(other.tags.end_ms),
        ..tags
    })
}

/// The tags of a snapshot that is about to enter a state, and the new tags of those that it supersedes.
pub(crate) fn plan(
    state: &State,
    members: &BTreeMap<ReplicaSetId, Snapshot>,
) -> Option<(RetentionTags, Vec<(SnapshotId, RetentionTags)>)> {
    let set = members.keys().next()?;
    let mut own = Candidate::of(members.values())?;
    let deployment = state.deployments.get(set.deployment());
    let retention = deployment.map_or_else(Retention::default, |deployment| deployment.schedule.retention);

    // A checkpoint competes with the other checkpoints, and a single snapshot with those of its replica set.
    let mut groups: BTreeMap<&SnapshotId, Vec<&Snapshot>> = BTreeMap::new();
    for ((other_set, id), other) in state.snapshots_of_deployment(set.deployment()) {
        let is_comparable = if own.is_checkpoint {
            other.checkpoint.is_some()
        } else {
            other_set == set
        };
        if is_comparable {
            groups.entry(id).or_default().push(other);
        }
    }
    let (ids, others): (Vec<_>, Vec<_>) = groups
        .into_iter()
        .filter_map(|(id, group)| Some((id, Candidate::of(group.into_iter())?)))
        .unzip();

    own.tags = assign(&retention, &own, &others);
    let changed = ids.into_iter().zip(&others);
    let changed = changed.filter_map(|(id, other)| Some((id.clone(), superseded(&retention, &own, other)?)));
    let changed = changed.collect();
    Some((own.tags, changed))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(text: &str) -> i64 {
        text.parse::<Timestamp>().unwrap().as_millisecond()
    }

    fn scheduled(completed: &str) -> Candidate {
        Candidate {
            completed_ms: ms(completed),
            is_scheduled: true,
            ..Candidate::default()
        }
    }

    fn tags(retention: &Retention, earlier: &[&str], completed: &str) -> RetentionTags {
        let earlier = Vec::from_iter(earlier.iter().copied().map(scheduled));
        assign(retention, &scheduled(completed), &earlier)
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
            let stamp = tags(&Retention::default(), &earlier, completed);
            assert_eq!(stamp.tiers.into_iter().collect::<Vec<_>>(), tiers, "{completed}");
        }
    }

    #[test]
    fn a_month_is_one_of_the_calendar() {
        let retention = Retention {
            monthly_snapshot_retention_months: 1,
            ..Retention::default()
        };
        let stamp = tags(&retention, &[], "2026-01-31T10:00:00Z");
        assert_eq!(stamp.end_ms, ms("2026-02-28T10:00:00Z"));
    }

    #[test]
    fn a_year_has_one_snapshot_from_the_day_on_which_the_tier_is_turned_on() {
        let retention = Retention {
            yearly_snapshot_retention_years: 7,
            ..Retention::default()
        };
        let mut taken = vec![scheduled("2028-01-01T00:05:00Z")];
        for (completed, end) in [
            ("2028-02-29T00:05:00Z", Some("2035-02-28T00:05:00Z")),
            ("2028-12-31T23:55:00Z", None),
            ("2029-01-01T00:05:00Z", Some("2036-01-01T00:05:00Z")),
            ("2029-01-01T06:05:00Z", None),
        ] {
            let mut own = scheduled(completed);
            own.tags = assign(&retention, &own, &taken);
            let kept_until = own.tags.tiers.contains(&Tier::Yearly).then_some(own.tags.end_ms);
            assert_eq!(kept_until, end.map(ms), "{completed}");
            taken.push(own);
        }
    }

    #[test]
    fn tiers_that_are_off_promote_nothing() {
        let retention = Retention {
            daily_snapshot_retention_days: 0,
            weekly_snapshot_retention_weeks: 0,
            monthly_snapshot_retention_months: 0,
            ..Retention::default()
        };
        let stamp = tags(&retention, &[], "2026-01-31T10:00:00Z");
        assert_eq!(stamp.tiers, BTreeSet::from([Tier::Base]));
        assert_eq!(stamp.end_ms, ms("2026-02-02T10:00:00Z"));
    }

    #[test]
    fn the_snapshot_that_ends_a_copy_takes_the_long_tiers_of_an_incomplete_one() {
        let retention = Retention::default();
        let mut lacking = Candidate {
            missing: 1,
            ..scheduled("2026-03-02T23:55:00Z")
        };
        lacking.tags = assign(&retention, &lacking, &[]);
        assert_eq!(lacking.tags.tiers.len(), 4);
        let mut repair = Candidate {
            is_scheduled: false,
            is_repair: true,
            ..scheduled("2026-03-03T00:05:00Z")
        };
        assert_eq!(assign(&retention, &repair, &[]).tiers, [Tier::Base].into());
        repair.tags = assign(&retention, &repair, std::slice::from_ref(&lacking));
        assert_eq!(repair.tags.tiers, [Tier::Base, Tier::Weekly, Tier::Monthly].into());
        let left = superseded(&retention, &repair, &lacking).unwrap();
        assert_eq!(
            left.tiers,
            [Tier::Base, Tier::Daily].into(),
            "it stays the best of its day"
        );
        assert_eq!(left.end_ms, ms("2026-03-09T23:55:00Z"));
        lacking.is_checkpoint = true;
        assert_eq!(assign(&retention, &repair, &[lacking]).tiers, [Tier::Base].into());
    }
}
