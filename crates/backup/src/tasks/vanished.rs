//! Remembers which collections have shrunk lately, so that a loss can name them. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use headwater_head::live::is_users;
use headwater_model::readable::some_of;
use headwater_model::{Namespace, Ts};
use headwater_oplog::entry::{Entry, Op};
use headwater_oplog::raw;
use serde::{Deserialize, Serialize, Serializer};

/// An image keeps the names of so many collections, those that have shrunk most.
const STORED_MAX: usize = 64;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Shrinkage {
    /// The deletions that no insert has made up for; at least one for a drop.
    documents: u64,
    last: Ts,
}

/// The collections that have shrunk, by the names that the oplog has.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Vanished {
    #[serde(serialize_with = "greatest")]
    collections: BTreeMap<String, Shrinkage>,
    /// The second before which all is forgotten.
    begin_s: u32,
}

fn greatest<S: Serializer>(collections: &BTreeMap<String, Shrinkage>, serializer: S) -> Result<S::Ok, S::Error> {
    let mut all = Vec::from_iter(collections);
    all.sort_by_key(|(_, shrinkage)| Reverse(shrinkage.documents));
    serializer.collect_map(all.into_iter().take(STORED_MAX))
}

impl Vanished {
    pub fn is_empty(&self) -> bool {
        self.collections.is_empty()
    }

    /// Takes an entry that has changed the counts of the head. `removed` is the number of documents that the head has lost by it.
    pub fn observe(&mut self, entry: &[u8], removed: u64) {
        let Ok(entry) = Entry::read(entry) else { return };
        let at = entry.position.ts;

        for operation in entry.operations() {
            match operation.op {
                Op::Delete => self.add(operation.ns, 1, at),
                Op::Insert => {
                    if let Some(shrinkage) = self.collections.get_mut(&*String::from_utf8_lossy(operation.ns)) {
                        shrinkage.documents = shrinkage.documents.saturating_sub(1);
                    }
                }
                Op::Command => {
                    if let Some(name) = dropped_by(&operation) {
                        self.add(&name, removed.max(1), at);
                    }
                }
                _ => {}
            }
        }
    }

    fn add(&mut self, name: &[u8], documents: u64, at: Ts) {
        let name = String::from_utf8_lossy(name).into_owned();
        let shrinkage = self.collections.entry(name).or_default();
        shrinkage.documents += documents;
        shrinkage.last = at;
    }

    /// Forgets the collections that have recovered, or have lost nothing since `second`.
    pub fn forget_before(&mut self, second: u32) {
        if std::mem::replace(&mut self.begin_s, second) != second {
            self.collections
                .retain(|_, shrinkage| shrinkage.documents > 0 && shrinkage.last.seconds() >= second);
        }
    }

    /// The collections that have shrunk after a position, the greatest loss first.
    pub fn names(&self, after: Ts) -> Option<String> {
        let mut shrunk = Vec::from_iter(
            self.collections
                .iter()
                .filter(|(_, shrinkage)| shrinkage.documents > 0 && shrinkage.last > after),
        );
        shrunk.sort_by_key(|(_, shrinkage)| Reverse(shrinkage.documents));

        let names = shrunk.iter().filter_map(|(name, _)| Namespace::parse(name));
        let names = Vec::from_iter(names.filter(is_users));
        if names.is_empty() {
            return None;
        }
        Some(some_of(names.iter().map(Namespace::as_users_see), names.len()))
    }
}

/// The namespace that a command drops. A rename does so only if `dropTarget` has the UUID of a collection that it replaces.
fn dropped_by(entry: &Entry<'_>) -> Option<Vec<u8>> {
    let command = entry.command().ok()?;
    match command.name {
        b"drop" => Some([entry.ns.strip_suffix(b"$cmd")?, command.text()?].concat()),
        b"renameCollection" => {
            raw::find(entry.o, "dropTarget").ok()??.uuid()?;
            Some(raw::find(entry.o, "to").ok()??.text()?.to_vec())
        }
        _ => None,
    }
}
