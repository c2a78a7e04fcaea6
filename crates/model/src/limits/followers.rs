//! How many restores may follow their backups, and how far they may fall behind.

/// Followers that run at once. They do not count as running restores, so they never keep one from starting.
pub const RUNNING_MAX: usize = 16;
/// Those of one deployment. They all run on one daemon, and each holds the changes of a step in memory.
pub const RUNNING_PER_DEPLOYMENT: usize = 4;

/// The longest interval between two steps: a day.
pub const EVERY_MAX_SECONDS: u64 = 86_400;
/// A follower may be this late without any fault, beyond its delay and its interval: the store of an idle source gets a new point in
/// time about once a minute.
pub const USUAL_LATENESS_SECONDS: u64 = 75;
/// A follower that is later than this, beyond its delay, keeps nothing from expiry any more. It outlasts a weekend.
pub const PIN_MAX_SECONDS: u64 = 72 * 3600;

const _: () = assert!(EVERY_MAX_SECONDS + USUAL_LATENESS_SECONDS < PIN_MAX_SECONDS);
const _: () = assert!(super::RESTORES_RUNNING_MAX + RUNNING_MAX < super::RESTORES_KEPT);
