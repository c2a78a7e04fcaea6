//! How far a load is, in a form that the caller saves and passes back after an interruption. Pure.
//!
//! Each collection passes through the variants of [`Stage`] in their order. A `Watermark` advances it within `Documents`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headwater_model::Namespace;
use headwater_point_in_time::search::SearchIndex;
use headwater_protocol::read_back::CollectionReadBack;
use serde::{Deserialize, Serialize};

use crate::read_back::{Caveat, Findings};

/// How far one collection is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The name was free, or its collection may be replaced. If this load created the collection already, it is empty.
    Claimed,
    /// The collection was created with its options, and all documents up to `after` are durable at the target.
    ///
    /// A load that reads back stays here until it has done so, since releases up to 0.5.0 skip that from the next stage on.
    Documents {
        /// Key of the last row, in hexadecimal; `None` before the first batch.
        after: Option<String>,
        /// Number of documents up to there.
        documents: u64,
        /// Bytes of BSON up to there.
        bytes: u64,
        /// The sum of their digest, if they are read back. Batches after `after` are sent again, and so count once.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sum: Option<u64>,
        /// The UUID that the target gave the collection, in hexadecimal. Saved before the first document is written, so that a
        /// resumed load recognizes its own collection.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        uuid: Option<String>,
    },
    /// All documents were written, and counted or read back.
    Counted {
        /// Number of documents.
        documents: u64,
        /// Bytes of BSON.
        bytes: u64,
        /// As in `Documents`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        uuid: Option<String>,
    },
    /// Indexes and everything else were created too, and the collection has its own name.
    Done {
        /// Number of documents.
        documents: u64,
        /// Bytes of BSON.
        bytes: u64,
        /// As in `Documents`, for the last look at the target.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        uuid: Option<String>,
    },
}

impl Stage {
    /// The stage of a finished view, and of what a load leaves alone.
    pub const NOTHING_TO_LOAD: Stage = Stage::Done {
        documents: 0,
        bytes: 0,
        uuid: None,
    };

    /// Number of documents and bytes at the target.
    pub fn amount(&self) -> (u64, u64) {
        match *self {
            Stage::Claimed => (0, 0),
            Stage::Documents { documents, bytes, .. }
            | Stage::Counted { documents, bytes, .. }
            | Stage::Done { documents, bytes, .. } => (documents, bytes),
        }
    }
}

/// What a load found when it read one collection back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReadBack {
    pub documents: u64,
    pub ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub difference: Option<String>,
}

/// Progress of all collections, by their names at the target. It is valid only for the plan of the load that saved it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    stages: BTreeMap<String, Stage>,
    /// The collections that are written under a temporary name until they are done. Since feature level 3.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    aside: BTreeSet<String>,
    /// What the target rejected, with the reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    left_out: BTreeMap<String, String>,
    /// The search indexes that the target had on the collections that are replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) search_indexes: Vec<SearchIndex>,
    /// The collections that were read back. Since feature level 5.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    read_back: BTreeMap<String, ReadBack>,
    /// What a verdict cannot vouch for, by collection.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    caveats: BTreeMap<String, BTreeSet<Caveat>>,
    /// The version of the server from which they were read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    target_version: Option<String>,
    /// The cursors of the shards, if a new sharded cluster is created.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    shards: BTreeMap<String, Cursor>,
}

impl Cursor {
    /// The stage of a collection; `None` if it was not started.
    pub fn stage(&self, to: &Namespace) -> Option<&Stage> {
        self.stages.get(&to.to_string())
    }

    /// Records how far a collection is. A load skips the work before that stage.
    pub fn set(&mut self, to: &Namespace, stage: Stage) {
        self.stages.insert(to.to_string(), stage);
    }

    /// Whether a collection is written under a temporary name; `None` if it was not started.
    pub(super) fn is_aside(&self, to: &Namespace) -> Option<bool> {
        self.stage(to).map(|_| self.aside.contains(&to.to_string()))
    }

    /// Starts a collection or view, unless an earlier attempt did.
    pub(super) fn claim(&mut self, to: &Namespace, is_aside: bool) {
        if self.stage(to).is_none() {
            self.set(to, Stage::Claimed);
            if is_aside {
                self.aside.insert(to.to_string());
            }
        }
    }

    /// Whether a collection or view has this name.
    pub(super) fn has(&self, name: &str) -> bool {
        self.stages.contains_key(name)
    }

    /// Records that the target has rejected a definition, so that no load tries it again.
    pub fn leave_out(&mut self, what: String, reason: String) {
        self.left_out.insert(what, reason);
    }

    /// What the target rejected, with the reason.
    pub fn left_out(&self) -> &BTreeMap<String, String> {
        &self.left_out
    }

    pub(super) fn record_read_back(&mut self, to: &Namespace, found: ReadBack, target_version: &str) {
        self.read_back.insert(to.to_string(), found);
        self.target_version = Some(target_version.to_owned());
    }

    /// How a collection differed when it was last checked.
    pub(super) fn difference(&self, to: &Namespace) -> Option<&String> {
        self.read_back.get(&to.to_string())?.difference.as_ref()
    }

    /// Overrules an earlier comparison.
    pub(super) fn record_difference(&mut self, to: &Namespace, documents: u64, difference: String) {
        let found = self.read_back.entry(to.to_string()).or_default();
        found.documents = documents;
        found.difference = Some(difference);
    }

    pub(super) fn add_caveat(&mut self, to: &Namespace, caveat: Caveat) {
        self.caveats.entry(to.to_string()).or_default().insert(caveat);
    }

    /// Forgets what is known about a collection that is written or compared again.
    pub(super) fn forget_findings(&mut self, to: &Namespace) {
        self.read_back.remove(&to.to_string());
        self.caveats.remove(&to.to_string());
    }

    /// Notes that any time may have passed since the comparisons so far.
    pub(super) fn note_interruption(&mut self) {
        for name in self.read_back.keys() {
            self.caveats
                .entry(name.clone())
                .or_default()
                .insert(Caveat::ReadEarlier);
        }
    }

    /// What all attempts have read back, from all members.
    pub fn findings(&self) -> Findings {
        // The slash only keeps the cursor of the config servers apart from that of a shard.
        let shards = self.shards.iter();
        let shards = shards.map(|(shard, cursor)| (Some(shard.trim_start_matches('/')), cursor));

        let mut findings = Findings::default();
        let mut by_caveat: BTreeMap<Caveat, BTreeSet<&String>> = BTreeMap::new();
        for (member, cursor) in [(None, self)].into_iter().chain(shards) {
            cursor.add_findings(member, &mut findings);
            for (name, caveat) in cursor.open_caveats() {
                by_caveat.entry(caveat).or_default().insert(name);
            }
        }

        let lines = by_caveat.into_iter();
        findings.unchecked = Vec::from_iter(lines.filter_map(|(caveat, names)| caveat.line(&Vec::from_iter(names))));
        findings
    }

    /// The caveats of the collections that are not known to differ.
    fn open_caveats(&self) -> Vec<(&String, Caveat)> {
        let mut open = Vec::new();
        for (name, stage) in &self.stages {
            match self.read_back.get(name) {
                None if !matches!(stage, Stage::Done { .. }) => open.push((name, Caveat::Unread)),
                Some(ReadBack { difference: None, .. }) => {
                    open.extend(
                        self.caveats
                            .get(name)
                            .into_iter()
                            .flatten()
                            .map(|caveat| (name, *caveat)),
                    );
                }
                _ => {}
            }
        }
        open
    }

    fn add_findings(&self, member: Option<&str>, findings: &mut Findings) {
        findings.versions.extend(self.target_version.clone());
        for (namespace, found) in &self.read_back {
            findings.read_ms += found.ms;
            findings.collections.push(CollectionReadBack {
                namespace: namespace.clone(),
                member: member.map(str::to_owned),
                documents: found.documents,
                difference: found.difference.clone(),
            });
        }
    }

    /// The cursor of a shard; empty if it was not started.
    pub(crate) fn of_shard(&self, shard: &str) -> Cursor {
        self.shards.get(shard).cloned().unwrap_or_default()
    }

    pub(crate) fn set_shard(&mut self, shard: &str, cursor: Cursor) {
        self.shards.insert(shard.to_owned(), cursor);
    }

    /// Number of documents and bytes at the target.
    pub fn amount(&self) -> (u64, u64) {
        let stages = self.stages.values().map(Stage::amount);
        let shards = self.shards.values().map(Cursor::amount);
        stages.chain(shards).fold((0, 0), |total, (documents, bytes)| {
            (total.0 + documents, total.1 + bytes)
        })
    }
}

/// A batch that arrived at the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Arrived {
    pub number: u64,
    pub last_key: Bytes,
    pub documents: u64,
    pub bytes: u64,
    pub sum: Option<u64>,
}

/// The position up to which all batches arrived. They arrive in any order, so it stops before the first one that is still
/// missing.
#[derive(Debug)]
pub(super) struct Watermark {
    /// The number of the first batch that is missing.
    next: u64,
    /// The batches that have overtaken it.
    ahead: BTreeMap<u64, Arrived>,
    after: Option<Bytes>,
    documents: u64,
    bytes: u64,
    sum: Option<u64>,
    uuid: Option<String>,
}

impl Watermark {
    pub fn new(after: Option<Bytes>, documents: u64, bytes: u64, sum: Option<u64>, uuid: Option<String>) -> Self {
        Watermark {
            next: 0,
            ahead: BTreeMap::new(),
            after,
            documents,
            bytes,
            sum,
            uuid,
        }
    }

    pub fn arrive(&mut self, batch: Arrived) {
        self.ahead.insert(batch.number, batch);
        while let Some(batch) = self.ahead.remove(&self.next) {
            self.next += 1;
            self.documents += batch.documents;
            self.bytes += batch.bytes;
            self.sum = batch.sum;
            self.after = Some(batch.last_key);
        }
    }

    pub fn stage(&self) -> Stage {
        Stage::Documents {
            after: self.after.as_ref().map(hex::encode),
            documents: self.documents,
            bytes: self.bytes,
            sum: self.sum,
            uuid: self.uuid.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_arrived_without_a_gap_counts() {
        let batch = |number: u64| Arrived {
            number,
            last_key: Bytes::from(vec![number as u8]),
            documents: 10,
            bytes: 100,
            sum: Some(number),
        };
        let mut watermark = Watermark::new(Some(Bytes::from_static(b"\xee")), 5, 50, Some(9), Some("1f".into()));
        let at = |w: &Watermark| match w.stage() {
            Stage::Documents {
                after,
                documents,
                bytes,
                sum,
                uuid,
            } => {
                assert_eq!(uuid.as_deref(), Some("1f"));
                (after.unwrap(), documents, bytes, sum.unwrap())
            }
            other => panic!("{other:?}"),
        };
        watermark.arrive(batch(1));
        watermark.arrive(batch(3));
        assert_eq!(at(&watermark), ("ee".into(), 5, 50, 9));
        watermark.arrive(batch(0));
        assert_eq!(at(&watermark), ("01".into(), 25, 250, 1));
        watermark.arrive(batch(2));
        assert_eq!(at(&watermark), ("03".into(), 45, 450, 3));
    }

    #[test]
    fn a_cursor_reads_back_what_it_wrote() {
        let mut cursor = Cursor::default();
        let stage = Stage::Documents {
            after: Some("0a".into()),
            documents: 3,
            bytes: 4,
            sum: None,
            uuid: None,
        };
        cursor.set(&Namespace::new("a", "b"), stage);
        cursor.set(
            &Namespace::new("a", "c"),
            Stage::Done {
                documents: 1,
                bytes: 2,
                uuid: None,
            },
        );
        let json = serde_json::to_string(&cursor).unwrap();
        assert_eq!(
            json,
            r#"{"stages":{"a.b":{"documents":{"after":"0a","documents":3,"bytes":4}},"a.c":{"done":{"documents":1,"bytes":2}}}}"#
        );
        assert_eq!(serde_json::from_str::<Cursor>(&json).unwrap(), cursor);
        assert_eq!(cursor.amount(), (4, 6));
        let mut whole = Cursor::default();
        whole.set_shard("sh0", cursor.clone());
        whole.set_shard("sh1", cursor.clone());
        let json = serde_json::to_string(&whole).unwrap();
        assert_eq!(serde_json::from_str::<Cursor>(&json).unwrap(), whole);
        assert_eq!((whole.amount(), whole.of_shard("sh1")), ((8, 12), cursor));
    }
}
