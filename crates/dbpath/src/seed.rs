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

pub(crate) fn build_id(of: &Definition) -> Binary {
    binary(derived_uuid("index build", &of.uuid.0))
}

impl Builds {
    /// Whether a server can run one more, for a collection of this size. It runs them all at once.
    pub fn has_room(&self, bytes: u64) -> bool {
        self.rows.len() < limits::DBPATH_BUILDS_MAX
            && self.memory + bytes.min(BUILD_BYTES) <= limits::DBPATH_BUILDS_BYTES
    }

    pub fn add(&mut self, of: &Definition, indexes: &[Spec<'_>], bytes: u64) {
        if indexes.is_empty() {
            return;
        }
        let names = indexes
            .iter()
            .map(|index| String::from_utf8_lossy(index.name()).into_owned());
        self.memory += bytes.min(BUILD_BYTES);
        self.rows.push(rawdoc! {
            "_id": build_id(of), "collectionUUID": binary(of.uuid), "commitQuorum": "votingMembers",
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
        let mut configuration = rawdoc! {
            "_id": self.name.as_str(), "version": 1, "term": 1, "protocolVersion": 1_i64, "members": members,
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
        let entry = rawdoc! {
            "op": "n", "ns": "", "o": { "msg": "restored" }, "ts": Timestamp::from(at), "t": 1_i64, "v": 2_i64,
            "wall": DateTime::from_millis(i64::from(at.seconds()) * 1000),
        };
        let vote = rawdoc! { "_id": id, "term": 1_i64, "candidateIndex": -1_i64 };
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
