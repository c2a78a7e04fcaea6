//! Orders things that depend on each other. Pure, and without recursion, since a chain can have a million members.

use std::collections::{BTreeMap, BTreeSet};

/// Nodes, each with those that it needs.
#[derive(Clone, Default)]
pub(crate) struct Graph(BTreeSet<(u64, u64)>);

impl Graph {
    pub fn add(&mut self, node: u64, needs: u64) {
        if node != needs {
            self.0.insert((node, needs));
        }
    }

    /// Makes two nodes need each other.
    pub fn tie(&mut self, node: u64, other: u64) {
        self.add(node, other);
        self.add(other, node);
    }

    pub fn edges(&self) -> usize {
        self.0.len()
    }

    pub fn needs(&self, node: u64) -> impl Iterator<Item = u64> {
        self.0.range((node, 0)..=(node, u64::MAX)).map(|(_, needed)| *needed)
    }

    /// The roots and all that they need, without the nodes in `seen`. Outside cycles, each comes after those that it needs.
    pub fn reach(&self, roots: impl IntoIterator<Item = u64>, seen: &mut BTreeSet<u64>) -> Vec<u64> {
        let mut order = Vec::new();
        // A depth-first search. `path` is its stack: each node with those of its needs that were not tried yet.
        let mut path = Vec::new();
        for root in roots {
            if seen.insert(root) {
                path.push((root, self.needs(root)));
            }
            while let Some((node, needs)) = path.last_mut() {
                match needs.find(|needed| seen.insert(*needed)) {
                    Some(needed) => path.push((needed, self.needs(needed))),
                    None => {
                        order.push(*node);
                        path.pop();
                    }
                }
            }
        }
        order
    }

    /// The groups of nodes that need each other, by Kosaraju's algorithm. Each has a level above those that it needs.
    pub fn components(&self) -> Vec<(u64, Vec<u64>)> {
        let reversed = Graph(self.0.iter().map(|(node, needed)| (*needed, *node)).collect());
        let order = reversed.reach(reversed.0.iter().map(|(node, _)| *node), &mut BTreeSet::new());

        let mut seen = BTreeSet::new();
        let mut levels = BTreeMap::new();
        let mut components = Vec::new();
        // In this order, all that a group needs outside itself is seen already. So each search finds just one group, or nothing.
        for root in order.into_iter().rev() {
            let members = self.reach([root], &mut seen);
            let needed = members.iter().flat_map(|member| self.needs(*member));
            let level = needed
                .filter_map(|node| levels.get(&node))
                .max()
                .map_or(0, |below| below + 1);
            levels.extend(members.iter().map(|member| (*member, level)));
            if !members.is_empty() {
                components.push((level, members));
            }
        }
        components
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cycle_is_one_component_between_what_it_needs_and_what_needs_it() {
        let mut graph = Graph::default();
        for (node, needs) in [(1, 2), (2, 3), (3, 4), (4, 2), (4, 5), (6, 5), (7, 7)] {
            graph.add(node, needs);
        }
        let mut components = graph.components();
        components.iter_mut().for_each(|(_, members)| members.sort_unstable());
        components.sort();
        assert_eq!(
            components,
            [(0, vec![5]), (1, vec![2, 3, 4]), (1, vec![6]), (2, vec![1])]
        );
    }
}
