//! How long the snapshots and the oplog of a deployment are kept.

use serde::{Deserialize, Serialize};

pub(crate) const DAY_MS: i64 = 86_400_000;

/// How long each tier of snapshots is kept. Names and first defaults are those of Ops Manager. 0 switches a tier off.
/// Keep the order of the fields: format 1 needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Every snapshot, in days.
    pub snapshot_retention_days: u32,
    /// The first of a day, in days.
    pub daily_snapshot_retention_days: u32,
    /// The first of a week, in weeks.
    pub weekly_snapshot_retention_weeks: u32,
    /// The first of a month, in months.
    pub monthly_snapshot_retention_months: u32,
    /// How far back every instant can be restored, in hours.
    pub point_in_time_window_hours: u32,
    /// The first of a year, in years.
    #[serde(default, skip_serializing_if = "is_off")]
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
