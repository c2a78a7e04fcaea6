//! Changes of a collection's options and index specs, with the result that `listCollections` and `listIndexes` would
//! show afterwards. Pure functions on raw documents; the code that applies [`crate::Effect`]s stores the results.

mod canonical;
mod fields;
mod modify;
mod series;

use bytes::Bytes;

use crate::raw::{self, BsonError, Element, kind};

pub use canonical::Canonical;
pub use modify::{Modified, apply_coll_mod, with_pre_images};
pub use series::{Converted, SeriesForm, convert_series, is_time_series, names_buckets, shows_mixed_schema};

/// The index specs of a new collection, from its options and the spec in its `create` entry.
pub fn initial_indexes(options: &[u8], id_index: Option<&[u8]>) -> Result<Vec<Bytes>, BsonError> {
    if let Some(spec) = id_index {
        return Ok(vec![Bytes::copy_from_slice(spec)]);
    }

    match raw::find(options, "clusteredIndex")? {
        Some(Element {
            kind: kind::DOCUMENT,
            value,
            ..
        }) => return Ok(vec![Bytes::copy_from_slice(value)]),
        Some(clustered) if clustered.is_true() => return Ok(Vec::new()),
        _ => {}
    }

    if raw::find(options, "autoIndexId")?.is_some_and(|auto| !auto.is_true()) {
        return Ok(Vec::new());
    }
    Ok(vec![id_index_v1()])
}

/// `{v: 1, key: {_id: 1}, name: "_id_"}`, the index that an entry without `idIndex` implies.
fn id_index_v1() -> Bytes {
    let spec = bson::rawdoc! { "v": 1, "key": { "_id": 1 }, "name": "_id_" };
    spec.into_bytes().into()
}

/// The options after a rename: without `temp`, unless the collection stays temporary.
pub fn renamed(options: &Bytes, stay_temp: bool) -> Result<Bytes, BsonError> {
    if stay_temp {
        return Ok(options.clone());
    }
    Ok(raw::filtered(options, |option| option.name != b"temp")?.into())
}

/// Whether the collection is temporary, and so left out of a restore.
pub fn is_temporary(options: &[u8]) -> Result<bool, BsonError> {
    Ok(raw::find(options, "temp")?.is_some_and(|temp| temp.is_true()))
}

/// The name of an index spec. Servers accept any bytes as a name.
pub fn index_name(spec: &[u8]) -> Result<&[u8], BsonError> {
    let name = raw::find(spec, "name")?.and_then(|name| name.text());
    name.ok_or(BsonError::NoField("name"))
}

/// Adds the specs whose names are not taken.
pub fn add_indexes(indexes: &mut Vec<Bytes>, specs: &[Bytes]) -> Result<(), BsonError> {
    for spec in specs {
        if position(indexes, index_name(spec)?)?.is_none() {
            indexes.push(Bytes::copy_from_slice(spec));
        }
    }
    Ok(())
}

/// Removes the index with this name, if there is one.
pub fn drop_index(indexes: &mut Vec<Bytes>, name: &[u8]) -> Result<(), BsonError> {
    if let Some(at) = position(indexes, name)? {
        indexes.remove(at);
    }
    Ok(())
}

fn position(indexes: &[Bytes], name: &[u8]) -> Result<Option<usize>, BsonError> {
    for (at, spec) in indexes.iter().enumerate() {
        if index_name(spec)? == name {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

/// The bounds of a capped collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capped {
    /// The most bytes of all documents together.
    pub size: u64,
    /// The most documents; 0 if unlimited.
    pub max: u64,
}

impl Capped {
    /// The bounds in these options; `None` when the collection is not capped.
    pub fn of(options: &[u8]) -> Result<Option<Capped>, BsonError> {
        if !raw::find(options, "capped")?.is_some_and(|capped| capped.is_true()) {
            return Ok(None);
        }

        let number = |name| {
            let number = raw::find(options, name)?
                .and_then(|number| number.number())
                .unwrap_or(0);
            Ok::<_, BsonError>(u64::try_from(number).unwrap_or(0))
        };
        Ok(Some(Capped {
            // The server rounds the requested size in the same way.
            size: number("size")?.next_multiple_of(256).max(4096),
            max: number("max")?,
        }))
    }

    /// How many of the oldest documents are removed, given the sizes of all, newest first. Servers before 5.0 do this
    /// after every insert, without logging it. The newest document always stays.
    pub fn overflow(&self, newest_first: impl Iterator<Item = u64>) -> u64 {
        let mut bytes = 0u64;
        let mut kept = 0u64;
        let mut total = 0u64;
        let mut full = false;
        for size in newest_first {
            total += 1;
            bytes = bytes.saturating_add(size);
            let has_too_many = self.max > 0 && total > self.max;
            full |= total > 1 && (bytes > self.size || has_too_many);
            kept += u64::from(!full);
        }
        total - kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_fall_out_of_a_full_capped_collection() {
        let capped = Capped { size: 100, max: 3 };
        assert_eq!(capped.overflow([40, 40].into_iter()), 0);
        assert_eq!(capped.overflow([40, 40, 40].into_iter()), 1);
        assert_eq!(capped.overflow([1, 1, 1, 1, 1].into_iter()), 2);
        assert_eq!(
            capped.overflow([200, 1].into_iter()),
            1,
            "one that is larger than all stays alone"
        );
    }
}
