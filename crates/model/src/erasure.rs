//! When deleted and overwritten data is rewritten away, whatever that costs.
//!
//! Such data stays in two places that are otherwise rewritten only if it pays: in the bottom layer of its collection, and then in
//! a pack that is mostly alive. So every collection, and the packs of every replica set, get one *turn* in each *period*, which is
//! the longest retention. A hash of the name places the turn within the period. That spreads the work, and nobody has to record
//! the age of each change.

use serde::{Deserialize, Serialize};

use crate::retention::{PERIODS, Retention, Unit};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

/// The shortest period. With less, a deployment that keeps almost nothing would be rewritten all the time.
pub const PERIOD_MIN_MS: i64 = DAY_MS;

/// The time between two turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ErasurePeriod {
    ms: i64,
}

impl ErasurePeriod {
    /// The longest period of a retention, and at least `least_ms`. Months and years count as long ones.
    pub fn of(retention: Retention, least_ms: i64) -> ErasurePeriod {
        let unit_ms = |unit| match unit {
            Unit::Hours => HOUR_MS,
            Unit::Days => DAY_MS,
            Unit::Weeks => 7 * DAY_MS,
            Unit::Months => 31 * DAY_MS,
            Unit::Years => 366 * DAY_MS,
        };
        let lengths = PERIODS
            .iter()
            .map(|period| i64::from(period.of(retention)) * unit_ms(period.unit));
        ErasurePeriod {
            ms: lengths.fold(least_ms.max(1), i64::max),
        }
    }

    /// Whether the thing of this name has a turn after `since_ms`, and not after `now_ms`.
    pub fn has_turn(self, name: &str, since_ms: i64, now_ms: i64) -> bool {
        let offset = (spread(name) % self.ms.unsigned_abs()).cast_signed();
        let turns_until = |ms: i64| ms.saturating_sub(offset).div_euclid(self.ms);
        turns_until(now_ms) > turns_until(since_ms)
    }
}

/// FNV-1a, whose high bits are then mixed into the low ones. It must never change, or an upgrade would move every turn.
fn spread(name: &str) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325, step);
    (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// The progress of the *sweep* of one replica set in one store: on its turn, grooms rewrite every pack that has a dead block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sweep {
    /// When the last sweep began, or else when turns began to count, in milliseconds since 1970.
    pub since_ms: i64,
    /// While that sweep is unfinished, the key of the newest pack at its beginning.
    pub last_pack: Option<String>,
}

impl Sweep {
    /// The record from which the turns of a replica set count.
    pub fn counting_from(now_ms: i64) -> Sweep {
        Sweep {
            since_ms: now_ms,
            last_pack: None,
        }
    }

    /// Whether the next groom of this replica set must sweep. A record from the future would otherwise prevent that until then.
    pub fn is_due(&self, period: ErasurePeriod, set: &str, now_ms: i64) -> bool {
        let is_misdated = self.since_ms > now_ms.saturating_add(DAY_MS);
        self.last_pack.is_some() || is_misdated || period.has_turn(set, self.since_ms, now_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_has_one_turn_in_each_period_and_the_turns_are_spread() {
        let period = ErasurePeriod::of(Retention::default(), PERIOD_MIN_MS);
        assert_eq!(period.ms, 403 * DAY_MS);

        let mut turns_by_month = [0; 13];
        for number in 0..1300 {
            let name = format!("shop/rs{number}");
            let has_turn = |month: &i64| {
                let began_ms = 1_800_000_000_000 + month * 31 * DAY_MS;
                period.has_turn(&name, began_ms, began_ms + 31 * DAY_MS)
            };
            let months = Vec::from_iter((0..26).filter(has_turn));
            assert_eq!(months, [months[0], months[0] + 13]);
            turns_by_month[months[0] as usize] += 1;
        }
        assert!(
            turns_by_month.iter().all(|turns| (60..140).contains(turns)),
            "{turns_by_month:?}"
        );
    }
}
