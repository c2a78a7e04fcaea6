//! The collections that make a directory a member of a new replica set. Pure.
//!
//! Every member has the configuration and the same single entry in its oplog. So they elect a primary by themselves, and
//! none needs an initial sync.

use bson::oid::ObjectId;
use bson::{Binary, DateTime, RawArrayBuf, RawDocumentBuf, Timestamp, cstr, rawdoc};
use headwater_model::{Ts, limits};
use serde::{Deserialize, Serialize};

use crate::definition::{Definition, binary, derived_id, derived_uuid};
use crate::index::Spec;

/// MongoDB lets so many members vote.
const VOTERS_MAX: i32 = 7;
/// The memory that a server gives to the sort of one build by default.
const BUILD_BYTES: u64 = 200 << 20;

/// More elections than a replica set holds after its last image: one every ten seconds for three months.
const TERM_STEP: i64 = 1_000_000;

/// The term in which a new set begins, if `newest` is the highest one in any image of its source.
///
/// Drivers reject a primary whose term is below one that they have seen, so running applications need a higher one. The result
/// is rounded, so that commands for different members find the same.
pub fn term_after(newest: i64) -> i64 {
    (newest.max(0) / TERM_STEP + 1).saturating_mul(TERM_STEP)
}

/// A new replica set.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Seed {
    /// Its name.
    pub name: String,
    /// Its members, as `HOST:PORT`.
    pub members: Vec<String>,
    /// Whether they are the config servers of a sharded cluster.
    pub is_config: bool,
}

/// Builds of indexes that the members find unfinished, and so begin again at their start.
#[derive(Default)]
pub(crate) struct Builds {
    rows: Vec<RawDocumentBuf>,
    memory: u64,
}

pub(crate) fn build_id(definition: &Definition) -> Binary {
    binary(derived_uuid("index build", &definition.uuid.0))
}

impl Builds {
    /// Whether a server can run one more, for a collection of this size. It runs them all at once.
    pub fn has_room(&self, bytes: u64) -> bool {
        self.rows.len() < limits::DBPATH_BUILDS_MAX
            && self.memory + bytes.min(BUILD_BYTES) <= limits::DBPATH_BUILDS_BYTES
    }

    pub fn add(&mut self, definition: &Definition, indexes: &[Spec<'_>], bytes: u64) {
        if indexes.is_empty() {
            return;
        }

        let names = indexes
            .iter()
            .map(|index| String::from_utf8_lossy(index.name()).into_owned());
        self.memory += bytes.min(BUILD_BYTES);
        // A member that starts after the commit finishes its own build when it reads that entry.
        self.rows.push(rawdoc! {
            "_id": build_id(definition), "collectionUUID": binary(definition.uuid), "commitQuorum": "majority",
            "indexNames": names.collect::<RawArrayBuf>(),
        });
    }
}

impl Seed {
    /// The collections with their documents.
    ///
    /// The id of the set follows from `content`, a digest of all other collections. Members reject one with another id, so
    /// a directory with other data cannot join and silently differ.
    pub(crate) fn collections(
        &self,
        at: Ts,
        term: i64,
        content: &[u8],
        builds: Builds,
        oplog_bytes: u64,
    ) -> [(Definition, Vec<RawDocumentBuf>); 4] {
        let mut salt = format!("{at} {}/{}", self.name, self.members.join(",")).into_bytes();
        salt.extend(content.iter().chain(builds.rows.iter().flat_map(|row| row.as_bytes())));
        let id = ObjectId::from_bytes(derived_id("replica set", &salt));

        let member = |(number, host): (i32, &String)| {
            let votes = i32::from(number < VOTERS_MAX);
            rawdoc! { "_id": number, "host": host.as_str(), "votes": votes, "priority": votes }
        };
        let members: RawArrayBuf = (0..).zip(&self.members).map(member).collect();
        // Some drivers compare the version before the term. Half of its range is left for reconfigurations.
        let version = term.clamp(TERM_STEP, i64::from(i32::MAX / 2)) as i32;
        let mut configuration = rawdoc! {
            "_id": self.name.as_str(), "version": version, "term": 1, "protocolVersion": 1_i64, "members": members,
            "settings": { "replicaSetId": id },
        };
        if self.is_config {
            configuration.append(cstr!("configsvr"), true);
        }

        let oplog = Definition {
            options: rawdoc! { "capped": true, "size": oplog_bytes as i64, "autoIndexId": false },
            indexes: Vec::new(),
            ..Definition::generated("local", "oplog.rs", &salt)
        };
        // No write has term 0, so an agent never takes this entry for the source's own at that position.
        let entry = rawdoc! {
            "op": "n", "ns": "", "o": { "msg": "restored" }, "ts": Timestamp::from(at), "t": 0_i64, "v": 2_i64,
            "wall": DateTime::from_millis(i64::from(at.seconds()) * 1000),
        };

        let vote = rawdoc! { "_id": id, "term": term.max(TERM_STEP), "candidateIndex": -1_i64 };
        [
            (oplog, vec![entry]),
            (
                Definition::generated("local", "system.replset", &salt),
                vec![configuration],
            ),
            (Definition::generated("local", "replset.election", &salt), vec![vote]),
            (
                Definition::generated("config", "system.indexBuilds", &salt),
                builds.rows,
            ),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elections_do_not_change_the_first_term_and_each_restore_raises_it() {
        let first = term_after(1);
        assert_eq!(term_after(5000), first);
        assert!(first > 5000 && term_after(first + 1) >= 2 * first);
    }
}
