//! The keys of the packs of a replica set.

use headwater_model::{Epoch, ReplicaSetId};

use super::number;

const NAME: &str = "blocks";
const EXTENSION: &str = ".pack";

pub(crate) fn directory(prefix: &str) -> String {
    format!("{prefix}{NAME}/")
}

pub(crate) fn key(directory: &str, epoch: Epoch, sequence: u64) -> String {
    format!("{directory}{}{EXTENSION}", stem(epoch, sequence))
}

/// What the name of a pack begins with. It sorts before that pack, and after all earlier ones.
pub(crate) fn stem(epoch: Epoch, sequence: u64) -> String {
    format!("{:016x}-{sequence:08x}", epoch.0)
}

/// The epoch and the sequence number of a pack.
pub(crate) fn parse(directory: &str, key: &str) -> Option<(Epoch, u64)> {
    parse_stem(key.strip_prefix(directory)?.strip_suffix(EXTENSION)?)
}

/// The arguments of [`stem`].
pub(crate) fn parse_stem(stem: &str) -> Option<(Epoch, u64)> {
    let (epoch, sequence) = stem.split_once('-')?;
    Some((Epoch(number(epoch)?), number(sequence)?))
}

/// Whether a key is that of a pack.
pub fn is_pack(key: &str) -> bool {
    key.ends_with(EXTENSION)
}

/// The name under which missing blocks are reported if nobody knows their pack. No object has it.
pub fn unknown(replica_set: &ReplicaSetId) -> String {
    format!("{}{NAME}", super::prefix(replica_set))
}
