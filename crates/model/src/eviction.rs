//! Chooses what leaves a full list that several callers share.

use std::collections::BTreeMap;

/// The item to evict: the one that sorts first among those of the owner with the most items. A caller that floods the list thus
/// displaces only its own items.
pub fn victim<Owner: Ord, Item: Ord>(items: impl IntoIterator<Item = (Owner, Item)>) -> Option<Item> {
    victim_by_size(items.into_iter().map(|(owner, item)| (owner, item, 1)))
}

/// Like [`victim`], for items of different sizes: the owner with the greatest sum loses.
pub fn victim_by_size<Owner: Ord, Item: Ord>(items: impl IntoIterator<Item = (Owner, Item, usize)>) -> Option<Item> {
    let mut by_owner: BTreeMap<Owner, (usize, Vec<Item>)> = BTreeMap::new();
    for (owner, item, size) in items {
        let (sum, items) = by_owner.entry(owner).or_default();
        *sum += size;
        items.push(item);
    }

    let largest_sum = by_owner.values().map(|(sum, _)| *sum).max()?;
    by_owner
        .into_values()
        .filter(|(sum, _)| *sum == largest_sum)
        .flat_map(|(_, items)| items)
        .min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_owner_loses_its_oldest_and_a_tie_goes_by_age() {
        assert_eq!(victim([('a', 1), ('b', 3), ('b', 2)]), Some(2));
        assert_eq!(victim([('a', 2), ('b', 1), ('c', 3)]), Some(1));
        assert_eq!(victim_by_size([('a', 1, 2), ('a', 2, 2), ('b', 3, 5)]), Some(3));
    }
}
