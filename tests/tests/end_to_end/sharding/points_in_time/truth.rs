//! What an instant must have. It comes from the reads of the mongos between the commands and from the writes in the oplogs,
//! and knows nothing of shards.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use bson::{Document, Timestamp};
use headwater_tests::bank::restored::instant;

use super::operations::{NAMES, Window};
use super::oplogs::{Oplogs, Write};
use super::setup::{Contents, Data};

pub struct Truth {
    pub windows: Vec<Window>,
    pub oplogs: Oplogs,
}

/// The state that a name shows inside a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Before,
    After,
    /// Both have the same documents.
    Either,
}

fn increment(documents: &mut BTreeMap<i64, Document>, id: i64, by: i32) {
    if let Some(n) = documents
        .get_mut(&id)
        .and_then(|document| document.get_i32_mut("n").ok())
    {
        *n += by;
    }
}

impl Truth {
    /// The number of the window that has an instant; that of the last one for later instants.
    pub fn window_of(&self, at: Timestamp) -> usize {
        let later = self.windows.partition_point(|window| window.end < at);
        later.min(self.windows.len() - 1)
    }

    /// The documents of a name if its binding is still the old one: those before the command, and the writes since.
    fn before(&self, window: &Window, name: &str, at: Timestamp) -> BTreeMap<i64, Document> {
        let mut documents = window.before.get(name).cloned().unwrap_or_default().documents;
        let counts = |write: &Write| write.ns == name && window.begin < write.at && write.at <= at;
        let inserts = self.oplogs.inserts.values().filter(|(write, _)| counts(write));
        documents.extend(inserts.map(|(write, document)| (write.id, document.clone())));
        for write in self.oplogs.changes.iter().filter(|write| counts(write)) {
            match write.id % 2 {
                0 => increment(&mut documents, write.id, 1),
                _ => _ = documents.remove(&write.id),
            }
        }
        documents
    }

    /// The documents of a name if its binding is already the new one: those after the command, without the later writes.
    fn after(&self, window: &Window, name: &str, at: Timestamp) -> BTreeMap<i64, Document> {
        let mut documents = window.after.get(name).cloned().unwrap_or_default().documents;
        let is_later = |write: &&Write| write.ns == name && at < write.at && write.at <= window.end;
        for write in self.oplogs.changes.iter().filter(is_later) {
            match write.id % 2 {
                0 => increment(&mut documents, write.id, -1),
                _ => documents.extend(
                    self.oplogs
                        .inserts
                        .get(&write.id)
                        .map(|(_, document)| (write.id, document.clone())),
                ),
            }
        }
        documents.retain(|id, _| self.oplogs.inserts.get(id).is_some_and(|(write, _)| write.at <= at));
        documents
    }

    /// MongoDB 6.0 takes writes during a `dropDatabase`. They create a dropped collection again, until that is dropped too.
    fn created_again(&self, window: &Window, name: &str, at: Timestamp) -> Option<BTreeMap<i64, Document>> {
        let creates = self
            .oplogs
            .creates
            .iter()
            .filter(|(when, ns)| ns == name && window.begin < *when && *when <= at);
        let (created, _) = creates.max().filter(|_| window.command.contains_key("dropDatabase"))?;
        let mut documents = self.before(window, name, at);
        documents.retain(|id, _| {
            self.oplogs
                .inserts
                .get(id)
                .is_some_and(|(write, _)| write.at >= *created)
        });
        Some(documents)
    }

    /// Requires that each collection is whole in its old or its new state, with exactly the writes up to the instant. Returns
    /// the side of each of [`NAMES`].
    pub fn judge(&self, at: Timestamp, restored: &Data) -> Result<Vec<Side>> {
        let window = &self.windows[self.window_of(at)];
        // A rename to another database fills an ordinary collection first, which the mongos lists too.
        let is_copy =
            |name: &str| !window.is_atomic && name.starts_with("e.tmp") && name.ends_with(".renameCollection");
        let stranger = restored
            .keys()
            .find(|name| !NAMES.contains(&name.as_str()) && !is_copy(name));
        ensure!(stranger.is_none(), "{stranger:?} is no collection of a user");
        let side = |name: &&str| {
            let found = restored.get(*name).cloned().unwrap_or_default();
            let indexes =
                [&window.before, &window.after].map(|data| data.get(*name).cloned().unwrap_or_default().indexes);
            // A name that is dropped and written to again has no index in between.
            ensure!(
                indexes.contains(&found.indexes) || found == Contents::default(),
                "{name} has the indexes {:?}",
                found.indexes
            );
            let (before, after) = (self.before(window, name, at), self.after(window, name, at));
            let side = match (found.documents == before && at < window.end, found.documents == after) {
                (true, true) => Some(Side::Either),
                (true, false) => Some(Side::Before),
                (false, true) => Some(Side::After),
                (false, false) => {
                    (self.created_again(window, name, at).as_ref() == Some(&found.documents)).then_some(Side::After)
                }
            };
            side.with_context(|| {
                let differs = |id: &&i64| found.documents.get(id) != before.get(id);
                let ids: BTreeSet<&i64> = before.keys().chain(found.documents.keys()).filter(differs).collect();
                let inserted = |id: &&i64| Some((**id, instant(self.oplogs.inserts.get(id)?.0.at)));
                let ids: Vec<_> = ids.iter().take(8).filter_map(inserted).collect();
                let [found, before, after] = [&found.documents, &before, &after].map(BTreeMap::len);
                format!(
                    "{name} has {found} documents, neither the {before} of before nor the {after} of after; see {ids:?}"
                )
            })
        };
        let sides: Vec<Side> = NAMES.iter().map(side).collect::<Result<_>>()?;
        let is_mixed = sides.contains(&Side::Before) && sides.contains(&Side::After);
        ensure!(!(is_mixed && window.is_atomic), "{NAMES:?} are {sides:?}");
        Ok(sides)
    }
}
