//! The keys of a store. Only this module builds and parses them; `docs/internals/formats.md` lists what they hold.
//!
//! This file has the top level. Everything of a replica set lies below its [`prefix`], in the directories of [`packs`],
//! [`images`], [`oplog`], [`sync`], [`fences`] and [`cursors`]. `listing` tells a backend which keys it may skip. Every
//! directory ends with `/`, and numbers have a fixed count of hexadecimal digits, so that they sort numerically.

pub mod cursors;
pub mod data_keys;
pub mod fences;
pub mod images;
pub(crate) mod listing;
pub mod oplog;
pub mod packs;
mod replica_set;
pub mod sync;

use std::fmt::Display;

use headwater_model::audit::AuditObjectName;
pub use replica_set::{Evidence, REPLICA_SETS, archived, deployment, evidence, prefix};
pub(crate) use replica_set::{StoreSelector, is_in_one_store, is_in_part, saved_listing};

/// The record that names the cluster of a store.
pub const CLAIM: &str = "cluster";
/// The record that names the oldest release that may work with a store.
pub const RELEASE: &str = "release";
/// The record that describes the last exported recovery kit.
pub const KIT: &str = "kit";
/// The directory of the catalogs.
pub const CATALOGS: &str = "catalog/";
/// The directory of the names up to which catalogs were deleted.
pub(crate) const CATALOG_FLOORS: &str = "catalog-floor/";
/// The directory of the audit log.
pub const AUDIT: &str = "audit/";
/// The directory of the markers.
pub const MARKERS: &str = "markers/";
/// The object that asks a living leader for a new marker.
pub(crate) const KNOCK: &str = "knock";
/// What a temporary store has in place of the [`prefix`] of a replica set.
pub const SCRATCH: &str = "scratch/";
/// The directory of the objects that test the store.
pub(crate) const PROBES: &str = "probe/";
const LEFT: &str = "left-";

fn number(digits: &str) -> Option<u64> {
    u64::from_str_radix(digits, 16).ok()
}

/// An object that tests the store.
pub fn probe(run: u64, step: impl Display) -> String {
    format!("{PROBES}{run:016x}-{step}")
}

/// Whether an object only tests the store. A store with nothing else counts as empty.
pub(crate) fn is_probe(key: &str) -> bool {
    key.starts_with(PROBES)
}

/// The record that says where a part, `oplog` or `sync`, was moved.
pub(crate) fn moved_part(part: &str) -> String {
    format!("{LEFT}{part}")
}

/// A revision of the record `key`, for a store that forbids replacing it.
pub(crate) fn revision(key: &str, revision: u32) -> String {
    match revision {
        0 => key.to_owned(),
        _ => format!("{key}.{revision}"),
    }
}

/// Whether an object is the record `key`, in any revision.
pub(crate) fn is_revision_of(key: &str, object: &str) -> bool {
    let revision = object.strip_prefix(key);
    revision.is_some_and(|rest| rest.is_empty() || rest.strip_prefix('.').is_some_and(|n| n.parse::<u32>().is_ok()))
}

/// Whether an object describes the store itself and is no part of a backup.
pub(crate) fn describes_store(key: &str) -> bool {
    is_revision_of(CLAIM, key) || key.starts_with(LEFT) || is_probe(key)
}

/// Whether an object is one of the few small records that a daemon needs to start, to restore and to delete.
pub(crate) fn is_bookkeeping(key: &str) -> bool {
    if !key.starts_with(REPLICA_SETS) {
        // A probe must fail where a backup would, so it may not use the space that is reserved for bookkeeping.
        // The audit log can wait in the control state, and any key could fill that space with it.
        return !is_probe(key) && !key.starts_with(AUDIT);
    }

    let is_removal_mark = is_in_part(key, sync::NAME) && key.ends_with(sync::REMOVED);
    is_in_part(key, fences::NAME) || is_in_part(key, cursors::NAME) || oplog::is_manifest(key) || is_removal_mark
}

/// Whether an object can change without changing its length. Almost all keys are written only once.
pub(crate) fn may_change(key: &str) -> bool {
    is_revision_of(RELEASE, key)
        || is_revision_of(KIT, key)
        || key.starts_with(data_keys::ALL)
        || is_in_part(key, cursors::NAME)
        || is_in_part(key, replica_set::LISTINGS)
}

pub(crate) fn catalog(recoveries: u64, index: u64) -> String {
    format!("{CATALOGS}{recoveries:08x}-{index:016x}")
}

/// The arguments of [`catalog`].
pub(crate) fn parse_catalog(key: &str) -> Option<(u64, u64)> {
    let (recoveries, index) = key.strip_prefix(CATALOGS)?.split_once('-')?;
    let recoveries = number(recoveries)?;
    let index = number(index)?;
    (catalog(recoveries, index) == key).then_some((recoveries, index))
}

/// An object of the audit log.
pub fn audit(name: AuditObjectName) -> String {
    format!("{AUDIT}{:08x}-{:016x}", name.recoveries, name.number)
}

/// The argument of [`audit`].
pub fn parse_audit(key: &str) -> Option<AuditObjectName> {
    let (recoveries, digits) = key.strip_prefix(AUDIT)?.split_once('-')?;
    let name = AuditObjectName {
        recoveries: number(recoveries)?,
        number: number(digits)?,
    };
    (audit(name) == key).then_some(name)
}

pub(crate) fn floor_of_catalog(catalog: &str) -> String {
    catalog.replacen(CATALOGS, CATALOG_FLOORS, 1)
}

pub(crate) fn catalog_of_floor(floor: &str) -> String {
    floor.replacen(CATALOG_FLOORS, CATALOGS, 1)
}

/// A name that sorts before the markers of a cluster from this number on.
pub(crate) fn markers_from(cluster: &str, number: u64) -> String {
    format!("{MARKERS}{cluster}-{number:016x}")
}

pub(crate) fn marker(cluster: &str, number: u64, token: u64) -> String {
    format!("{}-{token:016x}", markers_from(cluster, number))
}

/// The arguments of [`marker`].
pub(crate) fn parse_marker(key: &str) -> Option<(&str, u64, u64)> {
    let (rest, token) = key.strip_prefix(MARKERS)?.rsplit_once('-')?;
    let (cluster, digits) = rest.rsplit_once('-')?;
    Some((cluster, number(digits)?, number(token)?))
}
