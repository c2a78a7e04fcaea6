//! Finds the drops that one `dropDatabase` made. Pure.
//!
//! Servers log the drop of each collection, and then the command. A replica set takes no other write for the database in
//! between. A cluster does, but its primary shard logs the begin of the operation.

use std::collections::BTreeMap;

use headwater_model::Ts;

use super::time::{PAUSE, millis};

/// One `dropDatabase`, as one replica set logged it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DroppedDatabase {
    /// Its name.
    pub db: String,
    /// No drop before this position belongs to it.
    pub since: Ts,
    /// The first drop of this replica set, which may be that of `system.views`.
    pub first: Ts,
    /// The entry of the command.
    pub last: Ts,
}

/// Consecutive drops in one database, which may turn out to belong to a `dropDatabase`.
#[derive(Default)]
struct Candidate {
    /// The begin of the operation, in a cluster.
    begun: Option<Ts>,
    /// The first and the last drop.
    drops: Option<(Ts, Ts)>,
}

/// Follows the entries of one replica set.
#[derive(Default)]
pub(super) struct DroppedDatabases {
    candidates: BTreeMap<String, Candidate>,
    pub found: Vec<DroppedDatabase>,
}

impl DroppedDatabases {
    /// A shard begins to coordinate the drop of a database.
    pub fn begin(&mut self, db: &str, at: Ts) {
        let begun = Some(at);
        self.candidates.insert(db.to_owned(), Candidate { begun, drops: None });
    }

    /// A collection is dropped.
    pub fn drop_collection(&mut self, db: &str, at: Ts) {
        let candidate = self.candidates.entry(db.to_owned()).or_default();
        let first = match candidate.drops {
            Some((first, last)) if candidate.begun.is_some() || millis(at) - millis(last) <= PAUSE => first,
            _ => at,
        };
        candidate.drops = Some((first, at));
    }

    /// Whether [`DroppedDatabases::write`] can have an effect.
    pub fn is_waiting(&self) -> bool {
        !self.candidates.is_empty()
    }

    /// Anything else changes in a database.
    pub fn write(&mut self, db: &str) {
        if self
            .candidates
            .get(db)
            .is_some_and(|candidate| candidate.begun.is_none())
        {
            self.candidates.remove(db);
        }
    }

    /// The command is logged.
    pub fn end(&mut self, db: &str, at: Ts) {
        let Some((db, Candidate { begun, drops })) = self.candidates.remove_entry(db) else {
            return;
        };
        self.found.extend(drops.map(|(first, _)| DroppedDatabase {
            db,
            since: begun.unwrap_or(first),
            first,
            last: at,
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One entry in each second: `b`egin, `d`rop, `w`rite, `e`nd, or none. Returns the second of each first drop.
    fn firsts(entries: &str) -> Vec<u32> {
        let mut databases = DroppedDatabases::default();
        for (second, entry) in (0..).zip(entries.chars()) {
            let at = Ts::new(second, 1);
            match entry {
                'b' => databases.begin("d", at),
                'd' => databases.drop_collection("d", at),
                'w' => databases.write("d"),
                'e' => databases.end("d", at),
                _ => databases.write("other"),
            }
        }
        databases.found.iter().map(|found| found.first.seconds()).collect()
    }

    #[test]
    fn a_write_or_a_pause_ends_the_drops_unless_a_shard_coordinates_them() {
        assert_eq!(firsts("dd.de"), [0]);
        assert_eq!(firsts("dwdde"), [2]);
        assert_eq!(firsts("d.......dde"), [8]);
        assert_eq!(firsts("dbdw.......de"), [2]);
        assert_eq!(firsts("ddewde.e"), [0, 4]);
    }
}
