//! Chooses what leaves a full list that several callers share.

use std::collections::BTreeMap;

/// The least item of the owner that has the most items. A caller that floods the list thus displaces its own.
pub fn victim<Owner: Ord, Item: Ord>(items: impl IntoIterator<Item = (Owner, Item)>) -> Option<Item> {
    let mut owned: BTreeMap<Owner, Vec<Item>> = BTreeMap::new();
    for (owner, item) in items {
        owned.entry(owner).or_default().push(item);
    }
    let most = owned.values().map(Vec::len).max()?;
    owned.into_values().filter(|items| items.len() == most).flatten().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_owner_loses_its_oldest_and_a_tie_goes_by_age() {
        assert_eq!(victim([('a', 1), ('b', 3), ('b', 2)]), Some(2));
        assert_eq!(victim([('a', 2), ('b', 1), ('c', 3)]), Some(1));
    }
}
