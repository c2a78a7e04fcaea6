//! Decides from figures alone when packs are groomed.
//!
//! Counting live blocks is cheap, since it reads no leaf of data; rewriting packs is not. So the count runs whenever
//! much may be dead, or the last one is three days old. It ends the groom unless a quarter of a pack, and 64 MiB in
//! all, are dead. A groom that a user asks for removes everything dead. Ops Manager's thresholds, 45 % and 2 GB, save
//! reads of leaves, which this count does not make.

use headwater_cluster::GroomReport;
use headwater_daemon_context::settings::GroomRules;
use headwater_model::readable::{bytes, seconds};

/// The rest between two grooms of a full store. The backup stands still, and a snapshot may have expired meanwhile.
const FULL_REST_MS: i64 = 300_000;

const SWEEP: &str = "it is time to erase all deleted data, as once in each longest retention";

/// The facts for a decision.
#[derive(Clone, Copy, Debug)]
pub struct GroomInputs<'a> {
    /// Whether a user asked for one.
    pub asked: bool,
    /// The report of the last groom that ended.
    pub last: Option<&'a GroomReport>,
    /// Bytes of all packs.
    pub packs_bytes: u64,
    /// Whether the store is full.
    pub is_full: bool,
    /// Whether it is the turn of all dead blocks to go, however few they are.
    pub must_sweep: bool,
    /// The present time in milliseconds since 1970.
    pub now_ms: i64,
}

/// The figures that [`decide`] compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Figures {
    /// How many bytes of the packs may be dead: those that were at the last count, and those written since.
    pub dead_bytes_max: u64,
    /// How many bytes must be dead before packs are rewritten.
    pub dead_bytes_threshold: u64,
    /// How many percent of all bytes must be dead.
    pub dead_percent_threshold: u64,
    /// When the last count is too old, in milliseconds since 1970; `None` before the first count.
    pub count_due_ms: Option<i64>,
}

/// The figures of a replica set.
pub fn figures(rules: &GroomRules, inputs: &GroomInputs<'_>) -> Figures {
    Figures {
        dead_bytes_max: inputs
            .packs_bytes
            .saturating_sub(inputs.last.map_or(0, |last| last.living_bytes)),
        dead_bytes_threshold: rules.thresholds.dead_min_bytes,
        dead_percent_threshold: 100 - rules.thresholds.living_percent.min(100),
        count_due_ms: inputs.last.map(|last| last.ended_ms + rules.count_max_age_ms),
    }
}

/// What to do, with the reason for users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Count, and groom what passes the thresholds.
    Run {
        /// The reason.
        why: String,
    },
    /// Not now.
    Wait {
        /// The reason.
        why: String,
    },
}

/// Decides whether to groom now.
pub fn decide(rules: &GroomRules, inputs: &GroomInputs<'_>) -> Decision {
    let run = |why: &str| Decision::Run { why: why.to_owned() };
    let wait = |why: String| Decision::Wait { why };
    if inputs.asked {
        return run("a user asked for it");
    }

    // A dry run frees nothing, so no rest follows it. Otherwise frequent ones would keep every groom from running.
    let has_rested = |last: &GroomReport| last.dry_run || !(0..FULL_REST_MS).contains(&(inputs.now_ms - last.ended_ms));
    if inputs.is_full && inputs.last.is_none_or(has_rested) {
        return run("the store is full");
    }

    let dead_min_bytes = rules.thresholds.dead_min_bytes;
    let Some(last) = inputs.last else {
        return if inputs.must_sweep {
            run(SWEEP)
        } else if inputs.packs_bytes > dead_min_bytes {
            run("unused data was never counted")
        } else {
            wait(format!(
                "{} are stored; unused data is counted once there are {}",
                bytes(inputs.packs_bytes),
                bytes(dead_min_bytes)
            ))
        };
    };

    let age_ms = inputs.now_ms - last.ended_ms;
    let rest_ms = if inputs.is_full {
        FULL_REST_MS.min(rules.rest_ms)
    } else {
        rules.rest_ms
    };

    // The age is negative if the clock was set back, which must not delay the groom.
    if !last.dry_run && (0..rest_ms).contains(&age_ms) {
        let outcome = match &last.error {
            Some(error) => format!("failed: {error}"),
            None => "was a moment ago".to_owned(),
        };
        let left = readable_span(rest_ms - age_ms);
        return wait(format!("the last one {outcome}; next check in {left}"));
    }

    if last.error.is_some() {
        return run("the last one failed");
    }
    if inputs.must_sweep {
        return run(SWEEP);
    }
    if !(0..rules.count_max_age_ms).contains(&age_ms) {
        return run("the last count is too old");
    }

    let Figures {
        dead_bytes_max: may_be_dead,
        dead_percent_threshold: percent,
        ..
    } = figures(rules, inputs);
    if may_be_dead >= dead_min_bytes.max(1) && may_be_dead * 100 > inputs.packs_bytes * percent {
        return run("much may be unused since the last count");
    }
    wait(format!(
        "at most {} of {} are unused; a groom starts at {} and {percent} %, next count in {}",
        bytes(may_be_dead),
        bytes(inputs.packs_bytes),
        bytes(dead_min_bytes),
        readable_span(rules.count_max_age_ms - age_ms)
    ))
}

fn readable_span(left_ms: i64) -> String {
    seconds(u64::try_from(left_ms / 1000).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use headwater_store::pack::groom::Thresholds;

    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    fn decided(asked: bool, last: Option<&GroomReport>, packs_bytes: u64, now_ms: i64) -> Result<String, String> {
        let rules = GroomRules {
            thresholds: Thresholds {
                living_percent: 75,
                dead_min_bytes: 1000,
                small_bytes: 0,
            },
            ..GroomRules::default()
        };
        let seen = GroomInputs {
            asked,
            last,
            packs_bytes,
            is_full: false,
            must_sweep: false,
            now_ms,
        };
        match decide(&rules, &seen) {
            Decision::Run { why } => Ok(why),
            Decision::Wait { why } => Err(why),
        }
    }

    #[test]
    fn each_rule_decides_on_both_sides_of_its_threshold() {
        let last = GroomReport {
            living_bytes: 10_000,
            ..GroomReport::default()
        };
        let failed = GroomReport {
            error: Some("no".to_owned()),
            ..last.clone()
        };
        let dry_run = GroomReport {
            dry_run: true,
            ..last.clone()
        };
        let table = [
            (true, None, 0, 0, true),
            (true, Some(&last), 0, 1, true),
            (false, None, 1000, 0, false),
            (false, None, 1001, 0, true),
            (false, Some(&last), 20_000, HOUR_MS - 1, false),
            (false, Some(&last), 20_000, HOUR_MS, true),
            (false, Some(&last), 20_000, -1, true),
            (false, Some(&failed), 10_000, HOUR_MS - 1, false),
            (false, Some(&failed), 10_000, HOUR_MS, true),
            (false, Some(&dry_run), 20_000, 1, true),
            (false, Some(&dry_run), 10_000, 1, false),
            // A quarter of 13 334 bytes may be dead.
            (false, Some(&last), 13_333, 2 * HOUR_MS, false),
            (false, Some(&last), 13_334, 2 * HOUR_MS, true),
            (false, Some(&last), 10_000, 72 * HOUR_MS - 1, false),
            (false, Some(&last), 10_000, 72 * HOUR_MS, true),
        ];
        for (asked, last, bytes, now_ms, runs) in table {
            let decided = decided(asked, last, bytes, now_ms);
            assert_eq!(decided.is_ok(), runs, "{asked} {last:?} {bytes} {now_ms}: {decided:?}");
        }
    }

    #[test]
    fn a_full_store_is_groomed_every_five_minutes() {
        let runs = [FULL_REST_MS - 1, FULL_REST_MS].map(|now_ms| {
            let seen = GroomInputs {
                asked: false,
                last: Some(&GroomReport::default()),
                packs_bytes: 1,
                is_full: true,
                must_sweep: false,
                now_ms,
            };
            matches!(decide(&GroomRules::default(), &seen), Decision::Run { .. })
        });
        assert_eq!(runs, [false, true]);
    }

    #[test]
    fn sizes_and_times_have_units() {
        let last = GroomReport {
            living_bytes: 5 << 20,
            ..GroomReport::default()
        };
        let why = decided(false, Some(&last), 6 << 20, 2 * HOUR_MS).unwrap_err();
        assert_eq!(
            why,
            "at most 1.0 MiB of 6.0 MiB are unused; a groom starts at 1000 B and 25 %, next count in 2 d"
        );
        let why = decided(false, Some(&last), 6 << 20, 0).unwrap_err();
        assert_eq!(why, "the last one was a moment ago; next check in 60 min");
        let why = decided(false, None, 10, 0).unwrap_err();
        assert_eq!(why, "10 B are stored; unused data is counted once there are 1000 B");
    }

    #[test]
    fn little_that_is_dead_is_left_alone() {
        let last = GroomReport {
            living_bytes: 1,
            ..GroomReport::default()
        };
        assert!(decided(false, Some(&last), 1000, 2 * HOUR_MS).is_err());
        assert!(decided(false, Some(&last), 1001, 2 * HOUR_MS).is_ok());
    }
}
