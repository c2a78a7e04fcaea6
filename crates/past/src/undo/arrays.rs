//! The three-way merge of arrays, by element. Pure.
//!
//! A mistake adds the tag `test` to `["train"]`, and a user then adds `reviewed`. The two touch different elements, so the undo
//! writes `["train", "reviewed"]`. An element is known by its `_id` if all have one, and otherwise by its value. As in `merge`,
//! every array of three is `[before, after, wanted]`.

use std::collections::{BTreeMap, BTreeSet};

use headwater_oplog::raw::{self, kind};
use headwater_protocol::undo::Preference;

/// The type and the bytes of a value.
pub(super) type Value<'a> = (u8, &'a [u8]);

/// The elements of an array, each with a different key.
struct Elements<'a> {
    keys: Vec<Value<'a>>,
    values: BTreeMap<Value<'a>, Value<'a>>,
}

impl<'a> Elements<'a> {
    fn has(&self, key: &Value<'a>) -> bool {
        self.values.contains_key(key)
    }

    /// Whether the elements that it shares with `before` have another order.
    fn reorders(&self, before: &Elements<'a>) -> bool {
        let own = self.keys.iter().filter(|key| before.has(key));
        !own.eq(before.keys.iter().filter(|key| self.has(key)))
    }
}

/// Three versions of an array whose elements can be told apart.
struct Versions<'a> {
    arrays: [Elements<'a>; 3],
    /// Whether the keys are `_id`s. Otherwise an edited element looks like one that is removed and one that is added.
    have_ids: bool,
}

impl<'a> Versions<'a> {
    fn of(arrays: [&'a [u8]; 3]) -> Option<Versions<'a>> {
        let arrays = arrays.map(elements);
        let have_ids = arrays.iter().flatten().all(|element| id_of(*element).is_some());

        let keyed = arrays.map(|array| {
            let key = |element: &Value<'a>| match id_of(*element) {
                Some(id) if have_ids => id,
                _ => *element,
            };
            let keys = Vec::from_iter(array.iter().map(key));
            let values = BTreeMap::from_iter(keys.iter().copied().zip(array));
            Elements { keys, values }
        });
        let are_distinct = keyed.iter().all(|array| array.values.len() == array.keys.len());
        are_distinct.then_some(Versions {
            arrays: keyed,
            have_ids,
        })
    }

    /// The three versions of one element.
    fn element(&self, key: &Value<'a>) -> [Option<Value<'a>>; 3] {
        self.arrays.each_ref().map(|array| array.values.get(key).copied())
    }

    fn merge(&self, prefer: Option<Preference>) -> Option<Vec<Value<'a>>> {
        let mut merged = Vec::new();
        for key in self.order()? {
            let [before, after, wanted] = self.element(&key);
            merged.extend(match prefer {
                _ if after == before => wanted,
                _ if wanted == before => after,
                Some(Preference::Earlier) if self.have_ids => wanted,
                Some(Preference::Later) if self.have_ids => after,
                _ => return None,
            });
        }
        Some(merged)
    }

    /// The keys of all three versions in the order of the result; `None` if the two sides do not agree on one.
    fn order(&self) -> Option<Vec<Value<'a>>> {
        let [before, after, wanted] = &self.arrays;
        let (leading, other) = match (after.reorders(before), wanted.reorders(before)) {
            (false, false) => return Some(self.woven_order()),
            (true, false) => (after, wanted),
            (false, true) => (wanted, after),
            (true, true) => return None,
        };

        // In a new order, only the end is still the same place.
        let only_appends = other.keys.iter().is_sorted_by_key(|key| !before.has(key));
        let all = leading.keys.iter().chain(&other.keys).chain(&before.keys);
        only_appends.then(|| without_repetitions(all.copied()))
    }

    /// The keys of `before`, with each new key right behind the one that it follows on its side.
    fn woven_order(&self) -> Vec<Value<'a>> {
        let [before, after, wanted] = &self.arrays;
        let places = BTreeMap::from_iter(before.keys.iter().zip(1..));

        // Of two new elements in one place, the later one lies further out, as after a `$push` to either end.
        let mut placed = Vec::from_iter(places.iter().map(|(key, place)| ((*place, 0), **key)));
        for (side, is_later) in [(wanted, false), (after, true)] {
            let mut place = 0;
            for key in &side.keys {
                match places.get(key) {
                    Some(known) => place = *known,
                    None => {
                        let is_at_front = place == 0 && !before.keys.is_empty();
                        let turn = if is_later == is_at_front { 1 } else { 2 };
                        placed.push(((place, turn), *key));
                    }
                }
            }
        }
        placed.sort_by_key(|(place, _)| *place);
        without_repetitions(placed.into_iter().map(|(_, key)| key))
    }
}

/// The merged array; `None` if both sides touched one element, or if the elements cannot be told apart. A preference decides
/// about single elements only if they have ids.
pub(super) fn merge_arrays(arrays: [&[u8]; 3], prefer: Option<Preference>) -> Option<Vec<u8>> {
    let by_element = Versions::of(arrays).and_then(|versions| versions.merge(prefer));
    let merged = by_element.or_else(|| merge_append(arrays))?;

    let mut out = Vec::new();
    for (index, (kind, value)) in merged.into_iter().enumerate() {
        raw::index(&mut out, kind, index);
        out.extend_from_slice(value);
    }
    Some(document_from_elements(&out))
}

/// Whether `now` has the sound version of each element that the mistake touched. There must be one.
pub(super) fn is_repaired(sound: &[u8], damaged: &[u8], now: &[u8]) -> bool {
    let Some(versions) = Versions::of([damaged, now, sound]) else {
        return false;
    };
    let keys = versions.arrays.iter().flat_map(|array| &array.keys);
    let all = keys.map(|key| versions.element(key));
    let touched = Vec::from_iter(all.filter(|[damaged, _, sound]| damaged != sound));
    !touched.is_empty() && touched.iter().all(|[_, now, sound]| now == sound)
}

/// An append needs no distinct elements, if it means the same for the wanted array: `$addToSet` would skip an element that it
/// has, and `$slice` depends on its length.
fn merge_append(arrays: [&[u8]; 3]) -> Option<Vec<Value<'_>>> {
    let [before, after, wanted] = arrays.map(elements);
    let new = after.strip_prefix(&before[..])?;
    let means_the_same = wanted.len() == before.len() && BTreeSet::from_iter(new).is_disjoint(&wanted.iter().collect());
    means_the_same.then(|| [&wanted[..], new].concat())
}

/// The document or array with these elements.
pub(super) fn document_from_elements(elements: &[u8]) -> Vec<u8> {
    [&(elements.len() as u32 + 5).to_le_bytes(), elements, &[0]].concat()
}

fn elements(array: &[u8]) -> Vec<Value<'_>> {
    let elements = raw::elements(array).flatten();
    elements.map(|element| (element.kind, element.value)).collect()
}

fn id_of(element: Value<'_>) -> Option<Value<'_>> {
    let (kind::DOCUMENT, document) = element else {
        return None;
    };
    let id = raw::find(document, "_id").ok()??;
    Some((id.kind, id.value))
}

fn without_repetitions<'a>(keys: impl Iterator<Item = Value<'a>>) -> Vec<Value<'a>> {
    let mut seen = BTreeSet::new();
    keys.filter(|key| seen.insert(*key)).collect()
}
