//! An ordered map whose copies share their entries.
//!
//! Readers keep the state that they saw, so every log entry changes a copy. Each replica set submits commands regularly,
//! and whole copies would make that work quadratic in their number.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A map that is cloned in constant time, and encoded like a [`BTreeMap`].
#[derive(Clone, PartialEq, Eq)]
pub struct PersistentMap<K: Ord, V>(RedBlackTreeMapSync<K, V>);

impl<K: Ord + Clone, V: Clone> PersistentMap<K, V> {
    /// The number of entries.
    pub fn len(&self) -> usize {
        self.0.size()
    }

    /// Whether it has no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds or replaces an entry.
    pub fn insert(&mut self, key: K, value: V) {
        self.0.insert_mut(key, value);
    }

    /// Removes an entry, if it exists.
    pub fn remove(&mut self, key: &K) {
        self.0.remove_mut(key);
    }

    /// A value to change; other copies keep theirs.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.0.get_mut(key)
    }

    /// Like [`PersistentMap::get_mut`], but adds a missing value.
    #[expect(clippy::expect_used, reason = "the library has no entry API")]
    pub fn get_or_default(&mut self, key: &K) -> &mut V
    where
        V: Default,
    {
        if !self.contains_key(key) {
            self.insert(key.clone(), V::default());
        }
        self.get_mut(key).expect("the key was just inserted")
    }

    /// The keys whose entries differ between two copies. Entries that they share are not compared.
    pub fn differing<'a>(&'a self, other: &'a Self) -> Vec<&'a K>
    where
        V: PartialEq,
    {
        let mut keys = Vec::new();
        if self.0.ptr_eq(&other.0) {
            return keys;
        }

        // Both maps are walked in the order of their keys. A shared entry has the same address in both, which saves comparing it.
        let mut theirs = other.iter().peekable();
        for (key, ours) in self {
            while let Some((only_theirs, _)) =
                theirs.next_if(|(their_key, _)| !std::ptr::eq(*their_key, key) && *their_key < key)
            {
                keys.push(only_theirs);
            }

            let same = theirs.next_if(|(their_key, _)| std::ptr::eq(*their_key, key) || *their_key == key);
            if same.is_none_or(|(_, value)| !std::ptr::eq(value, ours) && value != ours) {
                keys.push(key);
            }
        }

        keys.extend(theirs.map(|(key, _)| key));
        keys
    }

    /// Removes all entries but those to keep.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
        let before = self.clone();
        for (key, _) in before.iter().filter(|(key, value)| !keep(key, value)) {
            self.remove(key);
        }
    }
}

impl<K: Ord, V> Default for PersistentMap<K, V> {
    fn default() -> Self {
        PersistentMap(RedBlackTreeMapSync::new_sync())
    }
}

impl<K: Ord, V> Deref for PersistentMap<K, V> {
    type Target = RedBlackTreeMapSync<K, V>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<'a, K: Ord, V> IntoIterator for &'a PersistentMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = <&'a RedBlackTreeMapSync<K, V> as IntoIterator>::IntoIter;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for PersistentMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: Ord + Serialize, V: Serialize> Serialize for PersistentMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self)
    }
}

impl<'de, K: Ord + Deserialize<'de>, V: Deserialize<'de>> Deserialize<'de> for PersistentMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let entries = BTreeMap::<K, V>::deserialize(deserializer)?;
        Ok(PersistentMap(entries.into_iter().collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_shares_what_did_not_change_and_keeps_what_did() {
        let mut map = PersistentMap::<u8, u8>::default();
        (1..=3).for_each(|key| map.insert(key, key));
        let copy = map.clone();
        *map.get_or_default(&2) += 5;
        *map.get_or_default(&4) += 5;
        map.retain(|key, _| *key != 3);
        assert!(std::ptr::eq(&map[&1], &copy[&1]));
        assert_eq!(format!("{copy:?}"), "{1: 1, 2: 2, 3: 3}");
        map.get_or_default(&1);
        assert_eq!(
            (map.differing(&copy), copy.differing(&map)),
            (vec![&2, &3, &4], vec![&2, &3, &4])
        );
        let bytes = rmp_serde::to_vec(&BTreeMap::from([(1, 1), (2, 7), (4, 5)])).unwrap();
        assert_eq!(rmp_serde::to_vec(&map).unwrap(), bytes);
        assert_eq!(rmp_serde::from_slice(&bytes).ok(), Some(map));
    }
}
