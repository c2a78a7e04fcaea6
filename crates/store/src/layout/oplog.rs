//! Keys of the objects of one oplog, all under `oplog/<incarnation>/`.
//!
//! | key | holds |
//! |---|---|
//! | `<ts>-<term>` | the slice after this position: named by its predecessor, so that a position has one successor |
//! | `manifest/<number>` | record: start of the oplog and its segments; the one with the highest number counts |
//! | `segment/<number>-<previous>-<last>` | slices merged for the manifest of this number |
//! | `segment/<number>-<previous>-<last>.2` | the same with a key index |
//!
//! All numbers are 16 hexadecimal digits, a term as two's complement, so that names sort as positions do.

use std::collections::BTreeMap;

use headwater_model::{Incarnation, Optime, Ts};

use crate::objects::ObjectMeta;

pub(crate) const NAME: &str = "oplog";
/// The length of a [`position`]: two numbers and a hyphen.
const POSITION_CHARS: usize = 16 + 1 + 16;

/// The directory of an incarnation.
pub fn directory(prefix: &str, incarnation: Incarnation) -> String {
    format!("{prefix}{NAME}/{:016x}/", incarnation.0)
}

/// A position as part of a key.
pub fn position(at: Optime) -> String {
    format!("{:016x}-{:016x}", at.ts.0, at.term as u64)
}

fn parse_position(text: &str) -> Option<Optime> {
    let (ts, term) = text.split_once('-')?;
    if ts.len() != 16 || term.len() != 16 {
        return None;
    }
    let term = u64::from_str_radix(term, 16).ok()? as i64;
    Some(Optime::new(Ts(u64::from_str_radix(ts, 16).ok()?), term))
}

/// The slice after `previous`.
pub fn slice(directory: &str, previous: Optime) -> String {
    format!("{directory}{}", position(previous))
}

/// The directory of a slice, and the second of its predecessor. `None` for the key of any other object.
pub fn second_of_slice(key: &str) -> Option<(&str, u32)> {
    let (directory, name) = key.split_at(key.rfind('/')? + 1);
    let second = (parse_position(name)?.ts.0 >> 32) as u32;
    (directory.rsplit('/').nth(2) == Some(NAME)).then_some((directory, second))
}

/// A name that sorts before the slices from this second on, and after all earlier ones.
pub fn slices_from(directory: &str, second: u32) -> String {
    format!("{directory}{second:08x}")
}

/// A name that sorts after all slices of a directory, and before its manifests and segments.
pub fn after_all_slices(directory: &str) -> String {
    // `g` sorts after every hexadecimal digit, and before `manifest/` and `segment/`.
    format!("{directory}g")
}

/// A name that sorts before all slices that still exist. It needs only the keys of the manifests and segments, so it also works
/// for an encrypted oplog that cannot be read.
///
/// The slices that the oldest remaining manifest has merged are deleted. So no slice is left before the start of a segment that
/// was made for that manifest, or for an earlier one.
pub fn before_live_slices<'a>(directory: &str, keys: impl Iterator<Item = &'a str> + Clone) -> String {
    let manifests = keys.clone().filter_map(|key| match parse(directory, key)? {
        Kind::Manifest(number) => Some(number),
        _ => None,
    });
    let oldest = manifests.min();

    let segment_start = |key: &str| match parse(directory, key)? {
        Kind::Segment(number) if Some(number) <= oldest => {
            let (_, positions) = key.rsplit('/').next()?.split_once('-')?;
            parse_position(positions.get(..POSITION_CHARS)?)
        }
        _ => None,
    };

    let latest_start = keys.filter_map(segment_start).max();
    slices_from(directory, latest_start.map_or(0, |at| at.ts.seconds()))
}

/// Leaves the slices before [`before_live_slices`] out of a sorted listing, as a bucket does by itself.
pub fn without_merged_slices(listed: Vec<ObjectMeta>) -> Vec<ObjectMeta> {
    let mut starts = BTreeMap::new();
    let is_live = |object: &&ObjectMeta| {
        let Some((directory, _)) = second_of_slice(&object.key) else {
            return true;
        };
        let start = starts.entry(directory.to_owned()).or_insert_with(|| {
            let own = &listed[listed.partition_point(|other| other.key.as_str() < directory)..];
            let keys = own.iter().map(|other| other.key.as_str());
            before_live_slices(directory, keys.take_while(|key| key.starts_with(directory)))
        });
        object.key > *start
    };
    listed.iter().filter(is_live).cloned().collect()
}

/// Whether a key is that of a manifest.
pub fn is_manifest(key: &str) -> bool {
    key.rsplit('/').nth(1) == Some("manifest")
}

/// Whether a key is that of a segment.
pub fn is_segment(key: &str) -> bool {
    key.rsplit('/').nth(1) == Some("segment")
}

/// The directory of the manifests.
pub fn manifests(directory: &str) -> String {
    format!("{directory}manifest/")
}

/// The manifest of this number.
pub fn manifest(directory: &str, number: u64) -> String {
    format!("{}{number:016x}", manifests(directory))
}

/// The segment from `previous` to `last`, made for the manifest of this number.
pub fn segment(directory: &str, number: u64, previous: Optime, last: Optime) -> String {
    format!(
        "{directory}segment/{number:016x}-{}-{}",
        position(previous),
        position(last)
    )
}

/// The key that a [`segment`] has if it ends with a key index.
pub fn with_key_index(segment: &str) -> String {
    format!("{segment}.2")
}

/// The kind of a listed key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A slice, by its predecessor.
    Slice(Optime),
    /// A manifest, by number.
    Manifest(u64),
    /// A segment, by the manifest it was made for.
    Segment(u64),
}

/// Reads a key; `None` if it is not that of an oplog store.
pub fn parse(directory: &str, key: &str) -> Option<Kind> {
    let name = key.strip_prefix(directory)?;
    if let Some(number) = name.strip_prefix("manifest/") {
        return u64::from_str_radix(number, 16).ok().map(Kind::Manifest);
    }
    if let Some(rest) = name.strip_prefix("segment/") {
        return u64::from_str_radix(rest.get(..16)?, 16).ok().map(Kind::Segment);
    }
    parse_position(name).map(Kind::Slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_slices_follow_the_newest_segment_that_the_oldest_manifest_can_have() {
        let at = |second| Optime::new(Ts::new(second, 1), 1);
        let segments = [(3, 10), (4, 20), (5, 30)].map(|(number, from)| segment("f/", number, at(from), at(from + 10)));
        for (manifests, second) in [(&[][..], 0), (&[2], 0), (&[4, 5], 20), (&[5], 30)] {
            let keys = Vec::from_iter(manifests.iter().map(|number| manifest("f/", *number)));
            let start = before_live_slices("f/", keys.iter().chain(&segments).map(String::as_str));
            assert_eq!(start, slices_from("f/", second));
        }
    }

    #[test]
    fn a_listing_loses_only_the_slices_before_the_live_ones() {
        let at = |second| Optime::new(Ts::new(second, 1), 1);
        let oplog = "rs/a/b/oplog/1/";
        let keys = [
            slice(oplog, at(5)),
            slice(oplog, at(10)),
            manifest(oplog, 2),
            segment(oplog, 2, at(10), at(20)),
        ];
        let listed = Vec::from(keys.map(|key| ObjectMeta { key, size: 1 }));
        assert_eq!(without_merged_slices(listed.clone()), listed[1..]);
    }

    #[test]
    fn keys_read_back_what_they_name() {
        let at = Optime::new(Ts::new(7, 9), -1);
        assert_eq!(slice("f/", at), "f/0000000700000009-ffffffffffffffff");
        assert_eq!(parse("f/", &slice("f/", at)), Some(Kind::Slice(at)));
        assert_eq!(parse("f/", &manifest("f/", 3)), Some(Kind::Manifest(3)));
        assert_eq!(parse("f/", &segment("f/", 3, at, at)), Some(Kind::Segment(3)));
        assert_eq!(parse("f/", "f/other"), None);
    }
}
