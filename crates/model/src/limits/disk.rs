//! What stays free on a disk, so that a daemon can still make room there.

const MIB: u64 = super::MIB as u64;

/// Backups leave this much free on the file system of a directory store.
pub const FREE_AFTER_BACKUPS: u64 = 64 * MIB;
/// A groom leaves this much free, so it has room for two packs when backups have stopped.
pub const FREE_AFTER_GROOMS: u64 = 24 * MIB;
/// Small records leave this much free: two segments of the control state's database. They may use more of the disk than grooms,
/// since nothing can be deleted without writing them.
pub const FREE_AFTER_RECORDS: u64 = 16 * MIB;

/// The ballast: space that a daemon reserves in case another program fills its disk. Backups cannot use it once it is released.
pub const BALLAST_BYTES: u64 = FREE_AFTER_BACKUPS;
/// The ballast is released when less is free: no pack of a groom would fit.
pub const BALLAST_RELEASED_BELOW: u64 = FREE_AFTER_GROOMS + super::PACK_TARGET_BYTES as u64 + MIB;
/// The ballast is reserved when this much is free, so that taking it does not fill the store.
pub const BALLAST_TAKEN_FROM: u64 = BALLAST_BYTES + 2 * FREE_AFTER_BACKUPS;
