//! The keys of the fence of a replica set: one for each epoch that has claimed it.

use headwater_model::Epoch;

pub(super) const NAME: &str = "fence";

/// Their directory.
pub fn directory(prefix: &str) -> String {
    format!("{prefix}{NAME}/")
}

pub(crate) fn key(directory: &str, epoch: Epoch) -> String {
    format!("{directory}{:016x}", epoch.0)
}

pub(crate) fn parse(directory: &str, key: &str) -> Option<Epoch> {
    super::number(key.strip_prefix(directory)?).map(Epoch)
}
