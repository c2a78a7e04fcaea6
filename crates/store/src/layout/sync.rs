//! The keys of the initial sync of an incarnation.

use headwater_model::{CollectionUuid, Incarnation};

pub(crate) const NAME: &str = "sync";
/// The name of the object that lists the collections.
pub(crate) const BEGIN: &str = "begin";
/// The name of the record that ends the scan.
pub(crate) const END: &str = "end";
/// The name of the mark that stays when the slices are removed.
pub(crate) const REMOVED: &str = "removed";
const SLICES: &str = "slice/";

/// Their directory.
pub fn directory(prefix: &str, incarnation: Incarnation) -> String {
    format!("{prefix}{NAME}/{:016x}/", incarnation.0)
}

pub(crate) fn slice(directory: &str, collection: CollectionUuid, part: u32, number: u32) -> String {
    format!("{directory}{SLICES}{collection}/{part:08x}/{number:08x}")
}

/// Collection, part and number of a slice, from its name within the directory.
pub(crate) fn parse_slice(name: &str) -> Option<(CollectionUuid, u32, u32)> {
    let mut words = name.strip_prefix(SLICES)?.split('/');
    let collection = CollectionUuid::from_hex(words.next()?)?;
    let part = u32::from_str_radix(words.next()?, 16).ok()?;
    let number = u32::from_str_radix(words.next()?, 16).ok()?;
    words.next().is_none().then_some((collection, part, number))
}
