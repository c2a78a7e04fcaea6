//! Renames the collections that the source has renamed.
//!
//! The ledger has both names while the target renames, and a step passes over an entry whose collection is missing. So an
//! interruption costs nothing: the next attempt finds the collection under one of them.

use std::collections::BTreeMap;

use headwater_model::Namespace;
use headwater_point_in_time::naming::{ASIDE, Item};

use super::Step;
use crate::error::FollowError;
use crate::owned::{Form, Owned};
use crate::standby::{Ledger, Update, Verdict};

/// A present name, and the next one.
type Move = (Namespace, Namespace);

/// Orders renames so that each name is left before it is taken. A cycle is opened by a temporary name.
fn in_order(mut wanted: BTreeMap<Namespace, Namespace>, step: u64) -> Vec<Move> {
    let mut moves = Vec::new();
    loop {
        let free = wanted.iter().find(|(_, to)| !wanted.contains_key(to));
        if let Some(next) = free
            .map(|(from, _)| from.clone())
            .and_then(|from| wanted.remove_entry(&from))
        {
            moves.push(next);
        } else if let Some((from, to)) = wanted.pop_first() {
            let aside = Namespace::new(&from.db, format!("{ASIDE}{step}.{}", moves.len()));
            wanted.insert(aside.clone(), to);
            moves.push((from, aside));
        } else {
            return moves;
        }
    }
}

/// Whether a server renames it alone, and like any other collection.
fn is_plain(item: &Item) -> bool {
    !item.is_encrypted() && item.owner.is_none() && !item.to.coll.starts_with("system.")
}

impl Step<'_> {
    /// Opens the step and renames, if there is anything to rename.
    pub(super) async fn rename_all(&self, ledger: &mut Ledger) -> Result<(), FollowError> {
        let moves = in_order(self.renamed(ledger).await?, self.number);
        if !moves.is_empty() {
            self.begin(ledger, Vec::new()).await?;
        }
        for (from, to) in moves {
            self.rename(ledger, &from, &to).await?;
        }
        Ok(())
    }

    /// The item that has the documents of an entry at the end of the step, if its name is another.
    fn item_under_other_name(&self, owned: &Owned) -> Option<&Item> {
        let item = self.to.item(self.uuid_in_backup(owned)?)?;
        (item.to != owned.name).then_some(item)
    }

    /// The new names of the collections that the target can rename.
    async fn renamed(&self, ledger: &Ledger) -> Result<BTreeMap<Namespace, Namespace>, FollowError> {
        let mut wanted = BTreeMap::new();
        for owned in ledger.owned.values() {
            if let Some(item) = self.item_under_other_name(owned)
                && owned.is_current()
                && owned.shape.form == Form::Collection
                && owned.may_become(&self.to.followed[&item.to].shape)
                && !owned.name.coll.starts_with("system.")
                // Into another database, a server copies.
                && item.to.db == owned.name.db
                && is_plain(item)
            {
                wanted.insert(owned.name.clone(), item.to.clone());
            }
        }

        let both_names = wanted.iter().flat_map(|(from, to)| [from, to]);
        let listing = self.list(ledger, both_names.cloned().collect()).await?;
        let is_own = |name: &Namespace| {
            let owned = ledger.owned.get(name).and_then(|owned| owned.identity.as_ref());
            listing.get(name).map(|found| Some(&found.identity) == owned)
        };
        wanted.retain(|from, to| is_own(from) == Some(true) && is_own(to) != Some(false));

        for to in wanted.values() {
            self.try_masks(to).await?;
            // What has that name is dropped, and perhaps loaded under another.
            if let Some(displaced) = ledger.owned.get(to)
                && !wanted.contains_key(to)
                && let Some(item) = self.item_under_other_name(displaced)
            {
                self.require_readable(&item.to).await?;
            }
        }
        Ok(wanted)
    }

    async fn rename(&self, ledger: &mut Ledger, from: &Namespace, to: &Namespace) -> Result<(), FollowError> {
        // A temporary name has no entry if the rename to it was rejected.
        let Some(owned) = ledger.owned.get(from).cloned() else {
            return Ok(());
        };
        if let Some(displaced) = ledger.owned.get(to) {
            tracing::info!(collection = %to, "the follower drops a collection whose name another takes");
            self.target.drop_owned(displaced).await?;
        }

        let mut renamed = Owned {
            name: to.clone(),
            uuid_in_backup: self.uuid_in_backup(&owned),
            ..owned.clone()
        };
        renamed.shape.fixed.clear();
        let both = Update {
            owned: vec![renamed],
            ..Update::default()
        };
        ledger.save(self.target, both).await?;

        let unused = match self.target.rename(&owned, to).await? {
            Verdict::Accepted => from,
            Verdict::Rejected(why) => {
                tracing::info!(collection = %to, "the follower loads a renamed collection again: {why}");
                to
            }
        };
        let one = Update {
            forgotten: vec![unused.clone()],
            ..Update::default()
        };
        ledger.save(self.target, one).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chains_and_cycles_end_under_their_names_and_displace_nothing_that_moves() {
        let name = |letter: char| Namespace::new("shop", letter);
        for pairs in ["ab", "ab bc", "bc ab cd", "ab ba", "ab bc ca de ed fg"] {
            let pairs = pairs.split(' ').map(|pair| Vec::from_iter(pair.chars().map(name)));
            let wanted = BTreeMap::from_iter(pairs.map(|pair| (pair[0].clone(), pair[1].clone())));

            // Each collection is known by the name that it should get.
            let mut target = wanted.clone();
            for (from, to) in in_order(wanted.clone(), 7) {
                let collection = target.remove(&from).unwrap();
                assert_eq!(target.insert(to, collection), None, "{wanted:?}");
            }
            assert!(target.iter().all(|(has, should)| has == should), "{target:?}");
        }
    }
}
