//! The keys of replica sets: `rs/<deployment>/<set>/<part>/…`.

use std::fmt::Display;

use headwater_model::{Epoch, Incarnation, ReplicaSetId};

use super::{fences, images, number, oplog, sync};

/// The directory of all replica sets.
pub const REPLICA_SETS: &str = "rs/";
/// The part that has the saved listings.
pub(super) const LISTINGS: &str = "listings";

/// The directory of the replica sets of a deployment, by the name that it is stored under.
pub fn deployment(stored_as: impl Display) -> String {
    format!("{REPLICA_SETS}{stored_as}/")
}

/// The directory of a replica set.
pub fn prefix(replica_set: &ReplicaSetId) -> String {
    format!("{}{}/", deployment(replica_set.deployment()), replica_set.set())
}

/// The name under which a check reports the objects in an archive class. No object has it.
pub fn archived(replica_set: &ReplicaSetId) -> String {
    format!("{}archived", prefix(replica_set))
}

/// The saved listing of a directory below `prefix`.
pub(crate) fn saved_listing(prefix: &str, directory: &str) -> String {
    let name = directory
        .strip_prefix(prefix)
        .unwrap_or(directory)
        .trim_end_matches('/');
    format!("{prefix}{LISTINGS}/{}", name.replace('/', "-"))
}

fn part_of(key: &str) -> Option<&str> {
    key.strip_prefix(REPLICA_SETS)?.split('/').nth(2)
}

/// Whether a key lies in this part of a replica set, such as [`oplog::NAME`].
pub(crate) fn is_in_part(key: &str, part: &str) -> bool {
    part_of(key) == Some(part)
}

/// The store that a key belongs to, where oplog and sync slices have stores of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StoreSelector {
    Blocks,
    Oplog,
    Sync,
}

impl StoreSelector {
    pub fn of(key: &str) -> StoreSelector {
        match part_of(key) {
            Some(oplog::NAME) => StoreSelector::Oplog,
            Some(sync::NAME) => StoreSelector::Sync,
            _ => StoreSelector::Blocks,
        }
    }
}

/// Whether all keys with this prefix belong to one store. Those of replica sets do once the name of their part is complete.
pub(crate) fn is_in_one_store(prefix: &str) -> bool {
    match prefix.strip_prefix(REPLICA_SETS) {
        Some(rest) => rest.split('/').count() > 3,
        None => !REPLICA_SETS.starts_with(prefix),
    }
}

/// What a key alone shows about its replica set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence<'a> {
    /// This epoch has owned it.
    Epoch(Epoch),
    /// It has this incarnation.
    Incarnation(Incarnation),
    /// An incarnation has the image of this name.
    Image(Incarnation, &'a str),
    /// The images of an incarnation have a saved listing.
    ListedImages(Incarnation),
}

/// The replica set that a key belongs to, and what else the key shows.
pub fn evidence(key: &str) -> Option<(ReplicaSetId, Option<Evidence<'_>>)> {
    let words = Vec::from_iter(key.strip_prefix(REPLICA_SETS)?.split('/'));
    let [deployment, set, part, name, ref below @ ..] = words[..] else {
        return None;
    };
    let replica_set = format!("{deployment}/{set}").parse().ok()?;

    let incarnation = |digits| number(digits).map(Incarnation);
    let evidence = match (part, below) {
        (fences::NAME, _) => number(name).map(Epoch).map(Evidence::Epoch),
        (images::NAME, &[image, ..]) => incarnation(name).map(|of| Evidence::Image(of, image)),
        (images::NAME | oplog::NAME | sync::NAME, _) => incarnation(name).map(Evidence::Incarnation),
        (LISTINGS, _) => match name.split_once('-') {
            Some((images::NAME, digits)) => incarnation(digits).map(Evidence::ListedImages),
            _ => None,
        },
        _ => None,
    };
    Some((replica_set, evidence))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_its_place_and_a_prefix_may_have_several() {
        for (key, due) in [
            ("rs/d/s/oplog/1/x", StoreSelector::Oplog),
            ("rs/d/s/sync/1/x", StoreSelector::Sync),
            ("rs/d/s/blocks/x", StoreSelector::Blocks),
            ("rs/oplog/sync/blocks/x", StoreSelector::Blocks),
            ("x/d/s/oplog/1", StoreSelector::Blocks),
            ("oplog", StoreSelector::Blocks),
        ] {
            assert_eq!(StoreSelector::of(key), due, "{key}");
        }
        for prefix in ["rs/d/s/oplog/", "rs/d/s/blocks/0", "probe/", "x"] {
            assert!(is_in_one_store(prefix), "{prefix}");
        }
        for prefix in ["", "r", "rs", "rs/", "rs/d/s/", "rs/d/s/op"] {
            assert!(!is_in_one_store(prefix), "{prefix}");
        }
    }
}
