//! The keys of the cursors and the rules of restores that are too long for the control state.

use headwater_model::ReplicaSetId;

pub(super) const NAME: &str = "restores";

/// Their directory.
pub fn directory(replica_set: &ReplicaSetId) -> String {
    format!("{}{NAME}/", super::prefix(replica_set))
}

/// The cursor of a restore. `version` is empty, or from [`version`].
pub fn key(replica_set: &ReplicaSetId, restore: u64, version: &str) -> String {
    format!("{}{restore}/cursor.json{version}", directory(replica_set))
}

/// What tells the versions of a cursor apart, in a store that forbids replacing it.
pub fn version(random: u64) -> String {
    format!(".{random:016x}")
}

/// The restore that a key belongs to.
pub fn restore_of(directory: &str, key: &str) -> Option<u64> {
    key.strip_prefix(directory)?.split('/').next()?.parse().ok()
}

/// The directory of long rules. They are written before their restore has a number.
pub fn rules_directory(replica_set: &ReplicaSetId) -> String {
    format!("{}rules/", directory(replica_set))
}

/// The name of an object in that directory.
pub fn rules_name(written_ms: i64, random: u64) -> String {
    format!("{written_ms}.{random:016x}")
}

/// The time in such a name.
pub fn rules_written_ms(name: &str) -> Option<i64> {
    name.split_once('.')?.0.parse().ok()
}
