//! How long the snapshots and the oplog of a deployment are kept: the value, a change to it, and the table of its periods.
//! Flags, files, limits and views are all made from that table.

use serde::{Deserialize, Serialize};

use crate::{Feature, Level, limits};

/// How long each tier of snapshots is kept. Names and first defaults are those of Ops Manager. 0 switches a tier off.
/// Keep the order of the fields: format 1 needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Retention {
    /// Days that every snapshot is kept.
    pub snapshot_retention_days: u32,
    /// Days that the first snapshot of each day is kept; 0 for no daily snapshots.
    pub daily_snapshot_retention_days: u32,
    /// Weeks that the first snapshot of each week is kept; 0 for no weekly snapshots.
    pub weekly_snapshot_retention_weeks: u32,
    /// Months that the first snapshot of each month is kept; 0 for no monthly snapshots.
    pub monthly_snapshot_retention_months: u32,
    /// Hours back from now in which every point in time can be restored.
    pub point_in_time_window_hours: u32,
    /// Years that the first snapshot of each year is kept; 0 for no yearly snapshots.
    #[serde(default, skip_serializing_if = "is_off")]
    #[cfg_attr(feature = "schema", schemars(!skip_serializing_if))]
    pub yearly_snapshot_retention_years: u32,
}

fn is_off(count: &u32) -> bool {
    *count == 0
}

impl Default for Retention {
    fn default() -> Self {
        Retention {
            snapshot_retention_days: 2,
            daily_snapshot_retention_days: 7,
            weekly_snapshot_retention_weeks: 4,
            monthly_snapshot_retention_months: 13,
            point_in_time_window_hours: 24,
            yearly_snapshot_retention_years: 0,
        }
    }
}

impl Retention {
    /// The newest feature that a daemon needs to read it.
    pub fn feature(&self) -> Option<Feature> {
        let used = PERIODS.iter().filter(|period| period.of(*self) > 0);
        used.filter_map(|period| period.feature)
            .max_by_key(|feature| feature.level())
    }

    /// This retention without the tiers that daemons of a level cannot read.
    pub fn readable_at(mut self, level: Level) -> Retention {
        for period in PERIODS {
            if period.feature.is_some_and(|feature| !level.has(feature)) {
                *(period.in_value)(&mut self) = 0;
            }
        }
        self
    }
}

/// The least protection that every deployment has, whatever an API key asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Floor {
    /// The least length of each period that has one.
    pub retention: RetentionChange,
    /// Whether new deployments must be encrypted.
    pub requires_encryption: bool,
}

impl Floor {
    /// Whether it demands nothing.
    pub fn is_empty(&self) -> bool {
        *self == Floor::default()
    }

    /// The least length of a period.
    pub fn least(&self, period: &Period) -> u32 {
        self.retention.get(period).unwrap_or(0)
    }

    /// The retention that just meets it.
    pub fn least_retention(&self) -> Retention {
        let mut retention = Retention::default();
        for period in PERIODS {
            *(period.in_value)(&mut retention) = self.least(period);
        }
        retention
    }

    /// A retention whose periods are at least as long as it demands.
    pub fn raise(&self, mut retention: Retention) -> Retention {
        for period in PERIODS {
            let count = (period.in_value)(&mut retention);
            *count = self.least(period).max(*count);
        }
        retention
    }

    /// The floor that demands all that either demands.
    pub fn joined(mut self, other: &Floor) -> Floor {
        for period in PERIODS {
            let count = self.retention.get(period).max(other.retention.get(period));
            self.retention.set(period, count);
        }
        self.requires_encryption |= other.requires_encryption;
        self
    }
}

impl std::fmt::Display for Floor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = |period: &Period| {
            Some(format!(
                "{} {}{}",
                period.name,
                self.retention.get(period)?,
                period.unit.suffix()
            ))
        };
        let mut demands = Vec::from_iter(PERIODS.iter().filter_map(text));
        if self.requires_encryption {
            demands.push("encryption".to_owned());
        }
        if demands.is_empty() {
            f.write_str("none")
        } else {
            f.write_str(&demands.join(", "))
        }
    }
}

/// A change to a retention. Periods that are left out stay as they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RetentionChange {
    /// Days that every snapshot is kept.
    #[serde(default)]
    pub snapshot_retention_days: Option<u32>,
    /// Days that the first snapshot of each day is kept; 0 for no daily snapshots.
    #[serde(default)]
    pub daily_snapshot_retention_days: Option<u32>,
    /// Weeks that the first snapshot of each week is kept; 0 for no weekly snapshots.
    #[serde(default)]
    pub weekly_snapshot_retention_weeks: Option<u32>,
    /// Months that the first snapshot of each month is kept; 0 for no monthly snapshots.
    #[serde(default)]
    pub monthly_snapshot_retention_months: Option<u32>,
    /// Years that the first snapshot of each year is kept; 0 for no yearly snapshots.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub yearly_snapshot_retention_years: Option<u32>,
    /// Hours back from now in which every point in time can be restored.
    #[serde(default)]
    pub point_in_time_window_hours: Option<u32>,
}

impl RetentionChange {
    /// Sets a period, or leaves it out.
    pub fn set(&mut self, period: &Period, count: Option<u32>) {
        *(period.in_change)(self) = count;
    }

    /// The new length of a period, if it has one.
    pub fn get(mut self, period: &Period) -> Option<u32> {
        *(period.in_change)(&mut self)
    }

    /// A retention after this change.
    pub fn applied_to(self, mut retention: Retention) -> Retention {
        for period in PERIODS {
            if let Some(count) = self.get(period) {
                *(period.in_value)(&mut retention) = count;
            }
        }
        retention
    }
}

/// The change that sets every period.
impl From<Retention> for RetentionChange {
    fn from(retention: Retention) -> Self {
        let mut change = RetentionChange::default();
        for period in PERIODS {
            change.set(period, Some(period.of(retention)));
        }
        change
    }
}

/// A tier of retention. A snapshot may have several.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Tier {
    /// Every snapshot.
    Base,
    /// The first of a UTC day.
    Daily,
    /// The first of a week, which begins on Monday.
    Weekly,
    /// The first of a month.
    Monthly,
    /// The first of a year.
    Yearly,
}

impl Tier {
    /// Its name for users.
    pub fn name(self) -> &'static str {
        match self {
            Tier::Base => "base",
            Tier::Daily => "daily",
            Tier::Weekly => "weekly",
            Tier::Monthly => "monthly",
            Tier::Yearly => "yearly",
        }
    }
}

/// One setting of a retention: how long a tier is kept, or the point-in-time window.
#[derive(Debug)]
pub struct Period {
    /// Its flag, and its key in files.
    pub name: &'static str,
    /// The help of its flag.
    pub help: &'static str,
    /// The snapshots that it keeps; `None` for the window.
    pub tier: Option<Tier>,
    /// What it is counted in.
    pub unit: Unit,
    /// The feature that it needs unless it is 0.
    pub feature: Option<Feature>,
    /// Its field in a [`Retention`].
    in_value: fn(&mut Retention) -> &mut u32,
    /// Its field in a [`RetentionChange`].
    in_change: fn(&mut RetentionChange) -> &mut Option<u32>,
}

impl Period {
    /// Its length in a retention.
    pub fn of(&self, mut retention: Retention) -> u32 {
        *(self.in_value)(&mut retention)
    }
}

/// All periods, in the order in which users see them.
pub const PERIODS: &[Period] = &[
    Period {
        name: "base",
        help: "Days to keep every snapshot",
        tier: Some(Tier::Base),
        unit: Unit::Days,
        feature: None,
        in_value: |value| &mut value.snapshot_retention_days,
        in_change: |change| &mut change.snapshot_retention_days,
    },
    Period {
        name: "daily",
        help: "Days to keep the first snapshot of each day; 0 disables this tier",
        tier: Some(Tier::Daily),
        unit: Unit::Days,
        feature: None,
        in_value: |value| &mut value.daily_snapshot_retention_days,
        in_change: |change| &mut change.daily_snapshot_retention_days,
    },
    Period {
        name: "weekly",
        help: "Weeks to keep the first snapshot of each week",
        tier: Some(Tier::Weekly),
        unit: Unit::Weeks,
        feature: None,
        in_value: |value| &mut value.weekly_snapshot_retention_weeks,
        in_change: |change| &mut change.weekly_snapshot_retention_weeks,
    },
    Period {
        name: "monthly",
        help: "Months to keep the first snapshot of each month",
        tier: Some(Tier::Monthly),
        unit: Unit::Months,
        feature: None,
        in_value: |value| &mut value.monthly_snapshot_retention_months,
        in_change: |change| &mut change.monthly_snapshot_retention_months,
    },
    Period {
        name: "yearly",
        help: "Years to keep the first snapshot of each year",
        tier: Some(Tier::Yearly),
        unit: Unit::Years,
        feature: Some(Feature::YearlySnapshots),
        in_value: |value| &mut value.yearly_snapshot_retention_years,
        in_change: |change| &mut change.yearly_snapshot_retention_years,
    },
    Period {
        name: "window",
        help: "Point-in-time window: how many hours back any point in time can be restored",
        tier: None,
        unit: Unit::Hours,
        feature: None,
        in_value: |value| &mut value.point_in_time_window_hours,
        in_change: |change| &mut change.point_in_time_window_hours,
    },
];

/// What a period is counted in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Hours.
    Hours,
    /// Days of 24 hours.
    Days,
    /// Weeks.
    Weeks,
    /// Calendar months.
    Months,
    /// Calendar years.
    Years,
}

impl Unit {
    /// Its name, in the singular.
    pub fn name(self) -> &'static str {
        match self {
            Unit::Hours => "hour",
            Unit::Days => "day",
            Unit::Weeks => "week",
            Unit::Months => "month",
            Unit::Years => "year",
        }
    }

    /// What stands behind a number, as in `13mo`.
    pub fn suffix(self) -> &'static str {
        match self {
            Unit::Hours => "h",
            Unit::Days => "d",
            Unit::Weeks => "w",
            Unit::Months => "mo",
            Unit::Years => "y",
        }
    }

    /// The longest period in this unit.
    pub fn limit(self) -> u32 {
        match self {
            Unit::Hours => limits::RETENTION_MAX_HOURS,
            Unit::Days => limits::RETENTION_MAX_DAYS,
            Unit::Weeks => limits::RETENTION_MAX_WEEKS,
            Unit::Months => limits::RETENTION_MAX_MONTHS,
            Unit::Years => limits::RETENTION_MAX_YEARS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_period_changes_its_own_field_and_each_field_has_a_period() {
        let mut change = RetentionChange::default();
        for (count, period) in (100..).zip(PERIODS) {
            change.set(period, Some(count));
        }
        let retention = change.applied_to(Retention::default());

        let fields = bson::serialize_to_document(&retention).unwrap();
        assert_eq!(fields.len(), PERIODS.len());
        assert_eq!(fields, bson::serialize_to_document(&change).unwrap());
        assert_eq!(RetentionChange::default().applied_to(retention), retention);
        assert!(retention.feature().is_some());
        assert_eq!(retention.readable_at(Level::FIRST).feature(), None);
    }
}
