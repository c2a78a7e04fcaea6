//! Judges two points in time without the entries between them: the ends of a follower's step, or of a resync. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use headwater_daemon_context::settings::LossLimits;
use headwater_head::live::{Counts, is_users};
use headwater_model::Namespace;
use headwater_model::readable::some_of;

use super::MEASURES;

/// A collection at one point in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counted {
    /// About how many documents it has.
    pub documents: u64,
    /// Whether the server removes its documents by itself, by a TTL or a cap.
    pub shrinks_by_itself: bool,
    /// See [`headwater_head::Head::is_derived`].
    pub is_derived: bool,
}

/// The collections of users at one point in time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Census(BTreeMap<Namespace, Counted>);

impl Census {
    /// Adds a collection, unless the server manages it.
    pub fn add(&mut self, name: &Namespace, counted: Counted) {
        if is_users(name) && !name.is_transient() && name.encrypted_owner().is_none() {
            self.0.insert(name.as_users_see().into_owned(), counted);
        }
    }

    /// Leaves out the collections that do not count.
    pub fn without(mut self, is_left_out: impl Fn(&Namespace) -> bool) -> Census {
        self.0.retain(|name, _| !is_left_out(name));
        self
    }

    /// Whether a collection has fewer documents in `later`, and still exists.
    pub fn has_shrunk(&self, name: &Namespace, later: &Census) -> bool {
        let name = name.as_users_see();
        let ends = self.0.get(&*name).zip(later.0.get(&*name));
        ends.is_some_and(|(first, last)| last.documents < first.documents)
    }

    /// Says what `later` lacks, if that is a loss. `when` is the phrase that follows "disappeared".
    pub fn loss(&self, later: &Census, limits: LossLimits, when: &str) -> Option<String> {
        let mut first = self.0.clone();
        let mut last = later.0.clone();

        let is_gone = |name: &Namespace| !later.0.contains_key(name);
        if first.iter().all(|(name, counted)| counted.is_derived || !is_gone(name)) {
            first.retain(|name, _| !is_gone(name));
        }
        for (name, at_last) in &mut last {
            if let Some(at_first) = first.get_mut(name)
                && at_first.shrinks_by_itself
                && at_last.shrinks_by_itself
            {
                at_first.documents = at_first.documents.min(at_last.documents);
            }
        }

        let mut gone = Vec::new();
        for ((measure, from), to) in MEASURES.iter().zip(counts(&first)).zip(counts(&last)) {
            if measure.is_loss(from, to, limits) {
                gone.push(measure.describe(from, to));
            }
        }
        if gone.is_empty() {
            return None;
        }

        let shrunk = shrunk(&first, &last);
        let names = some_of(shrunk.iter(), shrunk.len());
        Some(format!("{} disappeared {when}, from {names}", gone.join(", ")))
    }
}

fn counts(collections: &BTreeMap<Namespace, Counted>) -> Counts {
    let documents: u64 = collections.values().map(|counted| counted.documents).sum();
    let databases = BTreeSet::from_iter(collections.keys().map(|name| &name.db));
    [documents as i64, collections.len() as i64, databases.len() as i64]
}

/// The collections that are gone or have fewer documents, the greatest loss first.
fn shrunk<'a>(first: &'a BTreeMap<Namespace, Counted>, last: &BTreeMap<Namespace, Counted>) -> Vec<&'a Namespace> {
    let mut lost = Vec::new();
    for (name, counted) in first {
        let left = last.get(name).map(|counted| counted.documents);
        if left < Some(counted.documents) {
            lost.push((Reverse(counted.documents - left.unwrap_or(0)), name));
        }
    }
    lost.sort();
    lost.into_iter().map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The name says what kind of collection it is.
    fn loss(first: &[(&str, u64)], last: &[(&str, u64)]) -> Option<String> {
        let census = |collections: &[(&str, u64)]| {
            let mut census = Census::default();
            for (name, documents) in collections {
                let counted = Counted {
                    documents: *documents,
                    shrinks_by_itself: *name == "sessions",
                    is_derived: *name == "result",
                };
                census.add(&Namespace::new("shop", *name), counted);
            }
            census
        };
        census(first).loss(&census(last), LossLimits::default(), "then")
    }

    #[test]
    fn a_deletion_and_a_drop_are_losses_and_a_rename_is_none() {
        let first = [("orders", 300), ("items", 100)];
        assert_eq!(
            loss(&first, &[("items", 90)]).unwrap(),
            "310 of 400 documents disappeared then, from shop.orders, shop.items"
        );
        assert!(loss(&first, &[("orders", 100), ("items", 100)]).is_some());
        assert_eq!(loss(&first, &[("orders", 101), ("items", 100)]), None);
        assert_eq!(loss(&first, &[("archive", 300), ("items", 100)]), None);
        assert!(loss(&[("tiny", 1)], &[]).unwrap().starts_with("1 of 1 collection"));
    }

    #[test]
    fn expiry_and_a_dropped_result_count_only_together_with_a_drop() {
        assert_eq!(loss(&[("sessions", 500)], &[("sessions", 0)]), None);
        assert!(loss(&[("sessions", 500), ("a", 1)], &[("a", 1)]).is_some());

        let first = [("result", 500), ("a", 10), ("b", 10)];
        assert_eq!(loss(&first, &[("a", 10), ("b", 10)]), None);
        assert!(loss(&first, &[("a", 10)]).is_some());
    }
}
